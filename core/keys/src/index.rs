//! [`Index`]: a persistent B+ tree from each key to its versions.
//!
//! Every Range must report the number of keys in its whole range, even with a limit. So each
//! subtree stores its number of live keys and its newest revision: if it hasn't changed since the
//! revision that is read, it is counted without a visit. imbl's trees have no such sums.
//!
//! A clone is O(1), and a change copies only the nodes on its path. Not here: filters and sorting
//! (`rows.rs`).

use std::sync::Arc;

use crate::{KeyRange, Revision, Version, history::History};

/// Greatest number of keys in a leaf, and of children of an inner node.
const WIDTH: usize = 32;

#[derive(Clone)]
enum Node {
    Leaf(Vec<History>),
    Inner(Vec<Child>),
}

#[derive(Clone)]
struct Child {
    /// Above all keys of the children before it, and not above any of its own. It means nothing for
    /// the first child of a node.
    separator: Arc<[u8]>,
    subtree: Subtree,
}

#[derive(Clone)]
struct Subtree {
    node: Arc<Node>,
    /// The number of keys whose newest version is no deletion.
    live: u64,
    /// No version in it is newer.
    newest: Revision,
}

/// Returns the position of the child that has `key`, or would get it.
fn child_for(children: &[Child], key: &[u8]) -> usize {
    children[1..].partition_point(|child| *child.separator <= *key)
}

/// Returns the position of `key` in a leaf, or else where it would be inserted.
fn search(leaf: &[History], key: &[u8]) -> Result<usize, usize> {
    leaf.binary_search_by(|history| history.key().cmp(key))
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.len(),
            Self::Inner(children) => children.len(),
        }
    }

    /// Returns the number of live keys and the newest revision.
    fn sums(&self) -> (u64, Revision) {
        let add = |(live, newest): (u64, Revision), (more, revision): (u64, Revision)| {
            (live + more, newest.max(revision))
        };
        match self {
            Self::Leaf(leaf) => leaf
                .iter()
                .map(History::newest)
                .map(|version| (u64::from(!version.is_deletion()), version.mod_revision()))
                .fold((0, 0), add),
            Self::Inner(children) => children
                .iter()
                .map(|child| (child.subtree.live, child.subtree.newest))
                .fold((0, 0), add),
        }
    }
}

impl Subtree {
    fn of(node: Node) -> Self {
        let (live, newest) = node.sums();
        Self { node: Arc::new(node), live, newest }
    }

    /// Adds the newest version of a key. Returns the live version that it replaces.
    fn push(&mut self, version: Version) -> Option<Version> {
        self.newest = self.newest.max(version.mod_revision());
        self.live += u64::from(!version.is_deletion());

        let replaced = match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => match search(leaf, version.key()) {
                Ok(at) => {
                    let replaced = leaf[at].at(Revision::MAX).cloned();
                    leaf[at].push(version);
                    replaced
                }
                Err(at) => {
                    leaf.insert(at, History::new(version));
                    None
                }
            },
            Node::Inner(children) => {
                let at = child_for(children, version.key());
                let replaced = children[at].subtree.push(version);
                if let Some(upper) = children[at].subtree.split_if_full() {
                    children.insert(at + 1, upper);
                }
                replaced
            }
        };

        self.live -= u64::from(replaced.is_some());
        replaced
    }

    /// Splits off the upper half, if the node has grown too wide.
    fn split_if_full(&mut self) -> Option<Child> {
        if self.node.len() <= WIDTH {
            return None;
        }

        let (separator, upper) = match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => {
                let upper = leaf.split_off(WIDTH / 2);
                leaf.shrink_to(WIDTH / 2);
                (Arc::from(upper[0].key()), Node::Leaf(upper))
            }
            Node::Inner(children) => {
                let upper = children.split_off(WIDTH / 2);
                (Arc::clone(&upper[0].separator), Node::Inner(upper))
            }
        };
        (self.live, self.newest) = self.node.sums();
        Some(Child { separator, subtree: Self::of(upper) })
    }

    /// Removes the oldest version of a key. Its only version is removed only if it is a deletion,
    /// so the number of live keys stays.
    fn pop_oldest(&mut self, key: &[u8]) -> Option<Version> {
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => {
                let at = search(leaf, key).ok()?;
                leaf[at].pop_older().or_else(|| {
                    leaf[at].newest().is_deletion().then(|| leaf.remove(at).newest().clone())
                })
            }
            Node::Inner(children) => {
                let at = child_for(children, key);
                let oldest = children[at].subtree.pop_oldest(key);
                refill(children, at);
                oldest
            }
        }
    }

    /// Appends the next subtree of the same height.
    fn append(&mut self, next: Child) {
        self.live += next.subtree.live;
        self.newest = self.newest.max(next.subtree.newest);

        match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(next.subtree.node)) {
            (Node::Leaf(leaf), Node::Leaf(more)) => leaf.extend(more),
            (Node::Inner(children), Node::Inner(mut more)) => {
                more[0].separator = next.separator;
                children.extend(more);
            }
            _ => unreachable!("all leaves have the same depth"),
        }
    }

    /// Counts the keys that exist at `revision` between two limits. `None` stands for a limit that
    /// is known to be outside of this subtree.
    fn count(&self, from: Option<&[u8]>, until: Option<&[u8]>, revision: Revision) -> u64 {
        if from.is_none() && until.is_none() && self.newest <= revision {
            return self.live;
        }

        match &*self.node {
            Node::Leaf(leaf) => {
                let position = |key: &[u8]| leaf.partition_point(|history| history.key() < key);
                let inside = &leaf[from.map_or(0, position)..until.map_or(leaf.len(), position)];
                inside.iter().filter(|history| history.at(revision).is_some()).count() as u64
            }
            Node::Inner(children) => {
                let first = from.map_or(0, |key| child_for(children, key));
                let last = until.map_or(children.len() - 1, |key| child_for(children, key));
                let count = |at: usize| {
                    let from = from.filter(|_| at == first);
                    let until = until.filter(|_| at == last);
                    children[at].subtree.count(from, until, revision)
                };
                (first..=last).map(count).sum()
            }
        }
    }

    /// Whether its sums and widths are right, and all its keys are between two limits.
    fn is_consistent(&self, from: &[u8], until: Option<&[u8]>) -> bool {
        let (live, newest) = self.node.sums();
        let has_its_keys = match &*self.node {
            Node::Leaf(leaf) => {
                let is_inside = |key: &[u8]| key >= from && until.is_none_or(|until| key < until);
                leaf.is_sorted_by(|left, right| left.key() < right.key())
                    && leaf.iter().map(History::key).all(is_inside)
            }
            Node::Inner(children) => children.iter().enumerate().all(|(at, child)| {
                let from = if at == 0 { from } else { &child.separator };
                let until = children.get(at + 1).map(|next| &*next.separator).or(until);
                child.subtree.node.len() >= WIDTH / 4 && child.subtree.is_consistent(from, until)
            }),
        };
        has_its_keys && live == self.live && newest <= self.newest && self.node.len() <= WIDTH
    }
}

/// Joins a child that has become narrow with a neighbour, and splits the two again if necessary.
fn refill(children: &mut Vec<Child>, at: usize) {
    if children[at].subtree.node.len() >= WIDTH / 4 {
        return;
    }

    let left = at.saturating_sub(1);
    let right = children.remove(left + 1);
    children[left].subtree.append(right);
    if let Some(upper) = children[left].subtree.split_if_full() {
        children.insert(left + 1, upper);
    }
}

/// All keys with their versions; see the module documentation.
#[derive(Clone)]
pub(crate) struct Index(Subtree);

impl Default for Index {
    fn default() -> Self {
        Self(Subtree::of(Node::Leaf(Vec::new())))
    }
}

impl Index {
    /// The number of keys that exist now.
    pub(crate) fn live(&self) -> u64 {
        self.0.live
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&History> {
        let mut node = &*self.0.node;
        loop {
            match node {
                Node::Leaf(leaf) => return search(leaf, key).ok().map(|at| &leaf[at]),
                Node::Inner(children) => node = &children[child_for(children, key)].subtree.node,
            }
        }
    }

    /// Returns the current version of a key.
    pub(crate) fn current(&self, key: &[u8]) -> Option<&Version> {
        self.get(key)?.at(Revision::MAX)
    }

    /// Adds the newest version of a key. Returns the live version that it replaces.
    pub(crate) fn push(&mut self, version: Version) -> Option<Version> {
        let replaced = self.0.push(version);
        if let Some(upper) = self.0.split_if_full() {
            let lower = Child { separator: Arc::default(), subtree: self.0.clone() };
            self.0 = Subtree::of(Node::Inner(vec![lower, upper]));
        }
        replaced
    }

    /// Removes the oldest version of a key and returns it, unless that is its current value.
    pub(crate) fn pop_oldest(&mut self, key: &[u8]) -> Option<Version> {
        let oldest = self.0.pop_oldest(key);
        if let Node::Inner(children) = &*self.0.node
            && let [only] = &children[..]
        {
            self.0 = only.subtree.clone();
        }
        oldest
    }

    /// Counts the keys of a range that exist at `revision`.
    pub(crate) fn count(&self, range: &KeyRange, revision: Revision) -> u64 {
        if range.is_single() {
            return self.get(&range.key).and_then(|history| history.at(revision)).map_or(0, |_| 1);
        }
        if range.is_empty() {
            return 0;
        }
        self.0.count(Some(&range.key), range.upper_limit().as_deref(), revision)
    }

    /// Returns the versions that a read of a range sees at `revision`, in the order of their keys.
    pub(crate) fn scan(&self, range: &KeyRange, revision: Revision) -> Scan {
        let mut path = Vec::new();
        let mut node = Arc::clone(&self.0.node);
        loop {
            match &*node {
                Node::Leaf(leaf) => {
                    let (Ok(at) | Err(at)) = search(leaf, &range.key);
                    path.push((node, at));
                    return Scan { path, range: range.clone(), revision };
                }
                Node::Inner(children) => {
                    let at = child_for(children, &range.key);
                    let child = Arc::clone(&children[at].subtree.node);
                    path.push((std::mem::replace(&mut node, child), at + 1));
                }
            }
        }
    }

    /// The histories of all keys in order, also of deleted ones.
    pub(crate) fn histories(&self) -> impl Iterator<Item = &History> {
        let mut waiting = vec![&*self.0.node];
        let leaves = std::iter::from_fn(move || {
            loop {
                match waiting.pop()? {
                    Node::Leaf(leaf) => return Some(leaf),
                    Node::Inner(children) => {
                        waiting.extend(children.iter().rev().map(|child| &*child.subtree.node));
                    }
                }
            }
        });
        leaves.flatten()
    }

    /// Whether the tree is in order and its sums are right. It visits every key.
    pub(crate) fn is_consistent(&self) -> bool {
        self.0.is_consistent(&[], None)
    }
}

/// An iterator over a range. It owns the nodes that it needs, so the index can change meanwhile.
pub(crate) struct Scan {
    /// The nodes from the root down, each with the position that is visited next.
    path: Vec<(Arc<Node>, usize)>,
    range: KeyRange,
    revision: Revision,
}

impl Iterator for Scan {
    type Item = Version;

    fn next(&mut self) -> Option<Version> {
        loop {
            let (node, next) = self.path.last_mut()?;
            let at = *next;
            *next += 1;

            match &**node {
                _ if at >= node.len() => drop(self.path.pop()),
                Node::Leaf(leaf) if self.range.ends_before(leaf[at].key()) => self.path.clear(),
                Node::Leaf(leaf) => {
                    if let Some(version) = leaf[at].at(self.revision) {
                        return Some(version.clone());
                    }
                }
                Node::Inner(children)
                    if self.range.ends_before(&children[at].separator) && at > 0 =>
                {
                    self.path.clear();
                }
                // Subtrees of deleted keys are skipped as a whole, so they don't slow down writes.
                Node::Inner(children) => {
                    let subtree = &children[at].subtree;
                    if subtree.live > 0 || subtree.newest > self.revision {
                        let child = Arc::clone(&subtree.node);
                        self.path.push((child, 0));
                    }
                }
            }
        }
    }
}
