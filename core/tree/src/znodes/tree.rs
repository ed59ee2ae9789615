//! [`Tree`]: all znodes by path, and the indexes that are derived from them.
//!
//! | structure | holds | for |
//! |---|---|---|
//! | `nodes` | path -> znode, by the path's hash; for look-ups only, its order means nothing | every access |
//! | in each znode | ordered paths of its children | listing, walks |
//! | `ephemerals` | session -> ordered paths | end of a session, `Read::Ephemerals` |
//! | `due` | (tick, path) of childless container and TTL znodes | the leader's sweep |
//! | `quotas` | path -> limits and usage | rules.md 29 |
//!
//! All are persistent structures: a clone is O(1) and shares everything until one side changes.
//! [`Tree::replace`] and [`Tree::update`] are the only mutators. They keep the indexes, the counts
//! and the digest up to date, and a change is undone by replacing the znode with its old version. A
//! znode that no clone shares is updated in place. The code that adds or removes a child also
//! updates the parent's list of children and its counters.
//!
//! Not here: permissions, versions, the order of checks (`edit.rs`).

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use imbl::{OrdMap, OrdSet, shared_ptr::DefaultSharedPtr};
use quorate_model::{Acl, SessionId, Zxid, namespace, path};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    types::{config::CONFIG_PATH, digest::Digest},
    znodes::{
        acl::{AclList, Acls},
        quota::{self, Limits, Quota, Quotas},
        znode::{Data, Kind, Paths, Znode, data_hash},
    },
};

static KEY_SEED: OnceLock<u64> = OnceLock::new();

/// Sets the secret seed for the keys of this process. An attacker who could predict the keys could
/// choose thousands of names with the same key, and make every look-up among them slow. Call it
/// once, before there is any state. Without it the keys are the same in every process. Nothing
/// replicated depends on them.
///
/// Panics: when it is called again.
pub fn set_key_seed(seed: u64) {
    KEY_SEED.set(seed).expect("the keys are in use already");
}

/// Returns the key of a path. A look-up compares numbers in the map's own nodes and touches only
/// one znode, at its end. The parent's hash comes first, so that siblings are next to each other:
/// creating, setting or listing them stays in the same few nodes of the map. Unit tests use only a
/// few keys, so that znodes share them all the time.
fn key(path: &str) -> u64 {
    let seed = KEY_SEED.get().copied().unwrap_or_default();
    let bytes = path.as_bytes();
    let slash = bytes.iter().rposition(|&byte| byte == b'/').unwrap_or(0);
    let (parent, name) = bytes.split_at(slash);
    let hash = xxh3_64_with_seed(parent, seed) << 32 | xxh3_64_with_seed(name, seed) >> 32;
    if cfg!(test) { hash % 8 } else { hash }
}

/// Returns the znode with this path among those that share a key.
fn of_path<'a>(first: &'a Arc<Znode>, path: &str) -> Option<&'a Arc<Znode>> {
    std::iter::successors(Some(first), |node| node.next_same_key()).find(|node| &*node.path == path)
}

/// Does the same for a change. Znodes before it in the chain are copied if other trees share them.
fn of_path_mut<'a>(first: &'a mut Arc<Znode>, path: &str) -> Option<&'a mut Arc<Znode>> {
    let mut at = first;
    while *at.path != *path {
        at.next_same_key()?;
        at = Arc::make_mut(at).next_same_key_mut()?;
    }
    Some(at)
}

/// Znodes of a snapshot that are not in the tree yet, by key.
#[derive(Default)]
pub(crate) struct Loaded(Vec<(u64, Arc<Znode>)>);

/// The values of a znode from which the indexes are built.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct IndexKeys {
    owner: Option<SessionId>,
    due: Option<u64>,
    /// Bytes of its data.
    bytes: u64,
}

impl IndexKeys {
    fn of(node: &Znode) -> Self {
        Self { owner: node.owner(), due: node.due(), bytes: node.data_len() as u64 }
    }
}

/// The znodes and their indexes.
#[derive(Clone, Default)]
pub(crate) struct Tree {
    nodes: OrdMap<u64, Arc<Znode>>,
    count: usize,
    ephemerals: OrdMap<SessionId, Paths>,
    due: OrdSet<(u64, Arc<str>)>,
    quotas: Quotas,
    /// During a multi: the quotas that it has removed. Their usage is still counted, so that a
    /// multi that removes and creates a quota many times walks its subtree once.
    removed_quotas: Option<Quotas>,
    pub(crate) acls: Acls,
    digest: Digest,
    data_bytes: u64,
    ephemeral_count: usize,
}

impl Tree {
    /// Returns a tree without any znode, into which a snapshot is read.
    pub(crate) fn empty() -> Self {
        Self::default()
    }

    /// Returns ZooKeeper's fresh tree. As there, these four don't count as created children, so `/`
    /// has cversion -1, and the ACL of `/zookeeper/config` has version -1.
    pub(crate) fn fresh() -> Self {
        let mut tree = Self::empty();
        let open = tree.acls.intern(Acl::open());
        let config = tree.acls.intern(Acl::read_only());
        for (path, acl, children, aversion) in [
            ("/", &open, &["/zookeeper"][..], 0),
            ("/zookeeper", &open, &[CONFIG_PATH, quota::QUOTA_ROOT], 0),
            (quota::QUOTA_ROOT, &open, &[], 0),
            (CONFIG_PATH, &config, &[], -1),
        ] {
            tree.replace(&Arc::from(path), Some(Arc::new(built_in(path, acl, children, aversion))));
        }
        tree
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Arc<Znode>> {
        of_path(self.nodes.get(&key(path))?, path)
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    pub(crate) fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    pub(crate) fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }

    pub(crate) fn children(&self, path: &str) -> Option<&Paths> {
        self.get(path)?.children()
    }

    pub(crate) fn ephemerals(&self, session: SessionId) -> Option<&Paths> {
        self.ephemerals.get(&session)
    }

    /// Container and TTL znodes that were due before `tick_ms`, ordered by the time at which they
    /// were due.
    pub(crate) fn due(&self, tick_ms: u64) -> impl Iterator<Item = &Arc<str>> {
        self.due.iter().take_while(move |(after, _)| *after < tick_ms).map(|(_, path)| path)
    }

    pub(crate) fn quota(&self, path: &str) -> Option<&Quota> {
        self.quotas.get(path)
    }

    /// Whether some quota at or above `path` refuses this growth.
    pub(crate) fn over_quota(&self, path: &str, count: i64, bytes: i64) -> bool {
        !self.quotas.is_empty()
            && !path::is_under(path, "/zookeeper")
            && quota::with_ancestors(path)
                .chain(quota::refusing_namespace(path).as_deref())
                .any(|limited| self.quota(limited).is_some_and(|quota| quota.refuses(count, bytes)))
    }

    /// Keeps the usage of quotas that are removed from now on, until [`Tree::end_multi`].
    pub(crate) fn begin_multi(&mut self) {
        self.removed_quotas = Some(Quotas::new());
    }

    /// Forgets the quotas that were removed since [`Tree::begin_multi`].
    pub(crate) fn end_multi(&mut self) {
        self.removed_quotas = None;
    }

    /// Returns the same tree without quotas, in O(1).
    pub(crate) fn without_quotas(&self) -> Self {
        Self { quotas: Quotas::new(), ..self.clone() }
    }

    /// The digest of the znodes at and below `top`, in time proportional to their number.
    pub(crate) fn sum_under(&self, top: &str) -> Digest {
        let mut digest = Digest::default();
        self.walk(top).for_each(|node| digest.add(node.term()));
        digest
    }

    /// The znode at `top` and all below it, each before its children, siblings in order.
    pub(crate) fn walk<'a>(&'a self, top: &str) -> impl Iterator<Item = &'a Arc<Znode>> {
        /// Number of siblings that are looked up at once, so that the processor fetches their
        /// memory in parallel.
        const TOGETHER: usize = 32;
        type Siblings<'a> =
            (imbl::ordset::Iter<'a, Arc<str>, DefaultSharedPtr>, VecDeque<&'a Arc<Znode>>);

        let mut first = self.get(top);
        let mut stack: Vec<Siblings<'a>> = Vec::new();
        std::iter::from_fn(move || {
            let node = match first.take() {
                Some(node) => node,
                None => loop {
                    let (paths, found) = stack.last_mut()?;
                    if let Some(node) = found.pop_front() {
                        break node;
                    }
                    // The lists of children are derived from the znodes, so each of them exists
                    // (`invariants`).
                    found.extend(paths.by_ref().take(TOGETHER).filter_map(|path| self.get(path)));
                    // Callers of a walk also read the data. Reading the first byte of each fetches
                    // that memory in parallel as well.
                    let byte = |node: &&Arc<Znode>| {
                        node.data.as_ref().and_then(|data| data.first().copied())
                    };
                    std::hint::black_box(found.iter().filter_map(byte).fold(0, u8::wrapping_add));
                    if found.is_empty() {
                        stack.pop();
                    }
                },
            };

            stack.extend(node.children().map(|children| (children.iter(), VecDeque::new())));
            Some(node)
        })
    }

    /// Returns at most `limit` paths at and below `top`, each after everything below it, siblings
    /// in order.
    pub(crate) fn deepest_first(&self, top: &Arc<str>, limit: usize) -> Vec<Arc<str>> {
        let none = Paths::new();
        let below = |path: &str| self.children(path).unwrap_or(&none).iter();
        let mut found = Vec::new();
        let mut stack = vec![(top, below(top))];
        while let Some((path, rest)) = stack.last_mut() {
            if found.len() == limit {
                break;
            }
            match rest.next() {
                Some(child) => stack.push((child, below(child))),
                None => {
                    found.push(Arc::clone(path));
                    stack.pop();
                }
            }
        }
        found
    }

    /// Replaces the znode at `path`, or removes it if `new` is `None`. Returns the old znode.
    ///
    /// Before: `new` has this path; its parent exists; a removed znode has no children
    /// (`invariants` checks it).
    ///
    /// After: indexes, counts and digest match the new tree.
    pub(crate) fn replace(
        &mut self,
        path: &Arc<str>,
        new: Option<Arc<Znode>>,
    ) -> Option<Arc<Znode>> {
        let old = match &new {
            Some(new) => self.put(Arc::clone(new)),
            None => self.take(path),
        };

        if let Some(old) = &old {
            self.digest.sub(old.term());
            self.count -= 1;
        }
        if let Some(new) = &new {
            self.digest.add(new.term());
            self.count += 1;
        }

        self.index(path, old.as_deref().map(IndexKeys::of), new.as_deref());
        old
    }

    /// Changes a znode, but not its path, and returns the new version; `None` if there is no such
    /// znode.
    ///
    /// After: as after [`Tree::replace`].
    pub(crate) fn update(
        &mut self,
        path: &str,
        change: impl FnOnce(&mut Znode),
    ) -> Option<Arc<Znode>> {
        let shared = of_path_mut(self.nodes.get_mut(&key(path))?, path)?;
        let keys = IndexKeys::of(shared);
        let term = shared.term();
        let node = Arc::make_mut(shared);
        change(node);
        let new = Arc::clone(shared);
        self.digest.sub(term);
        self.digest.add(new.term());
        self.index(&new.path, Some(keys), Some(&new));
        Some(new)
    }

    /// Adds a znode to those with its key, or replaces the one with its path.
    fn put(&mut self, mut new: Arc<Znode>) -> Option<Arc<Znode>> {
        let key = key(&new.path);
        let Some(first) = self.nodes.get(&key) else {
            self.nodes.insert(key, new);
            return None;
        };

        let old = of_path(first, &new.path).cloned();
        let next_same_key = match &old {
            Some(old) => old.next_same_key().cloned(),
            None => Some(Arc::clone(first)),
        };
        if next_same_key.is_some() || new.next_same_key().is_some() {
            Arc::make_mut(&mut new).set_next_same_key(next_same_key);
        }

        let place = match &old {
            Some(old) => self.nodes.get_mut(&key).and_then(|first| of_path_mut(first, &old.path)),
            None => self.nodes.get_mut(&key),
        };
        *place.expect("found above") = new;
        old
    }

    /// Removes the znode with this path from those with its key.
    fn take(&mut self, path: &str) -> Option<Arc<Znode>> {
        let key = key(path);
        let first = self.nodes.get(&key)?;
        let old = Arc::clone(of_path(first, path)?);

        if !Arc::ptr_eq(first, &old) {
            let mut at = self.nodes.get_mut(&key)?;
            while at.next_same_key().is_some_and(|next_same_key| !Arc::ptr_eq(next_same_key, &old))
            {
                at = Arc::make_mut(at).next_same_key_mut()?;
            }
            Arc::make_mut(at).set_next_same_key(old.next_same_key().cloned());
        } else if let Some(next_same_key) = old.next_same_key() {
            self.nodes.insert(key, Arc::clone(next_same_key));
        } else {
            self.nodes.remove(&key);
        }
        Some(old)
    }

    /// Updates the indexes after a znode was added, changed or removed.
    fn index(&mut self, path: &Arc<str>, old: Option<IndexKeys>, new: Option<&Znode>) {
        let keys = new.map(IndexKeys::of);
        self.index_kind(path, old.unwrap_or_default(), keys.unwrap_or_default());
        self.index_quota(path, old, keys, new);
    }

    /// Counts a znode of a snapshot and adds it to `loaded`. Returns true if it is a limits node,
    /// whose quota can only be added after everything is loaded.
    pub(crate) fn load(&mut self, node: Znode, loaded: &mut Loaded) -> bool {
        self.digest.add(node.term());
        self.count += 1;
        let limits_node = quota::limited_by(&node.path).is_some();
        self.index_kind(&node.path, IndexKeys::default(), IndexKeys::of(&node));
        loaded.0.push((key(&node.path), Arc::new(node)));
        limits_node
    }

    /// Adds the collected znodes to the tree. Inserting them in the order of their keys takes half
    /// the time.
    pub(crate) fn load_all(&mut self, mut loaded: Loaded) {
        loaded.0.sort_unstable_by_key(|(key, _)| *key);
        loaded.0.dedup_by(|(key, node), (before, first)| {
            let same_key = key == before;
            if same_key {
                Arc::make_mut(node).set_next_same_key(Some(Arc::clone(first)));
                *first = Arc::clone(node);
            }
            same_key
        });
        self.nodes = loaded.0.into_iter().collect();
    }

    /// Adds the quota of a limits node, after all znodes and children are loaded.
    pub(crate) fn load_quota(&mut self, limits_node: &str) {
        let node = self.get(limits_node).cloned();
        if let (Some(limited), Some(node)) = (quota::limited_by(limits_node), node) {
            self.limit(limited, Some(&node));
        }
    }

    /// Updates the bytes of data, and the indexes of ephemerals and due znodes if their values
    /// changed.
    fn index_kind(&mut self, path: &Arc<str>, old: IndexKeys, new: IndexKeys) {
        self.data_bytes = self.data_bytes + new.bytes - old.bytes;
        if old.owner != new.owner {
            if let Some(owner) = old.owner
                && let Some(owned) = self.ephemerals.get_mut(&owner)
            {
                owned.remove(path);
                self.ephemeral_count -= 1;
                if owned.is_empty() {
                    self.ephemerals.remove(&owner);
                }
            }
            if let Some(owner) = new.owner {
                let mut owned = self.ephemerals.remove(&owner).unwrap_or_default();
                owned.insert(Arc::clone(path));
                self.ephemerals.insert(owner, owned);
                self.ephemeral_count += 1;
            }
        }

        if old.due != new.due {
            if let Some(after) = old.due {
                self.due.remove(&(after, Arc::clone(path)));
            }
            if let Some(after) = new.due {
                self.due.insert((after, Arc::clone(path)));
            }
        }
    }

    /// Updates the limits and usage of quotas, if there are any.
    fn index_quota(
        &mut self,
        path: &str,
        old: Option<IndexKeys>,
        new: Option<IndexKeys>,
        node: Option<&Znode>,
    ) {
        if let Some(limited) = quota::limited_by(path) {
            self.limit(limited, node);
        } else if !self.quotas.is_empty()
            || self.removed_quotas.as_ref().is_some_and(|removed| !removed.is_empty())
        {
            let size = |keys: Option<IndexKeys>| keys.map_or((0, 0), |keys| (1, keys.bytes as i64));
            let before = size(old);
            let after = size(new);

            let namespace = quota::counting_namespace(path);
            for above in quota::with_ancestors(path).chain(namespace.as_deref()) {
                if let Some(quota) = self
                    .quotas
                    .get_mut(above)
                    .or_else(|| self.removed_quotas.as_mut()?.get_mut(above))
                {
                    quota.count += after.0 - before.0;
                    quota.bytes += after.1 - before.1;
                }
            }
        }
    }

    /// Updates the quota of a path after its limits node was created, set or removed.
    fn limit(&mut self, limited: &str, node: Option<&Znode>) {
        let Some(node) = node else {
            if let (Some(quota), Some(removed)) =
                (self.quotas.remove(limited), &mut self.removed_quotas)
            {
                removed.insert(Arc::from(limited), quota);
            }
            return;
        };

        let limits = Limits::parse(node.data.as_deref().unwrap_or_default());
        if let Some(quota) = self.quotas.get_mut(limited) {
            quota.limits = limits;
            return;
        }

        let removed = self.removed_quotas.as_mut().and_then(|removed| removed.remove(limited));
        let (count, bytes) =
            removed.map_or_else(|| self.usage(limited), |quota| (quota.count, quota.bytes));
        self.quotas.insert(Arc::from(limited), Quota { limits, count, bytes });
    }

    fn usage(&self, path: &str) -> (i64, i64) {
        #[cfg(test)]
        crate::types::work_test::step();

        let is_counted = |instance: &&Arc<str>| {
            quota::counting_namespace(instance).is_some_and(|root| root == path)
        };
        let instances = namespace::of_znode(path).and(self.children(namespace::RECIPES_ROOT));
        let of_instances =
            instances.into_iter().flatten().filter(is_counted).flat_map(|root| self.walk(root));

        self.walk(path)
            .chain(of_instances)
            .fold((0, 0), |(count, bytes), node| (count + 1, bytes + node.data_len() as i64))
    }

    /// The digest of the znodes from scratch, by a walk from the root.
    pub(crate) fn recompute_digest(&self) -> Digest {
        self.sum_under("/")
    }

    /// Checks every index and count against the znodes.
    pub(crate) fn invariants(&self) -> Result<(), String> {
        let mut seen = Self::empty();
        let mut nodes = 0;
        let mut indexed_children = 0;
        let mut limited = 0;

        for node in self.walk("/") {
            let path = &node.path;
            path::validate(path).map_err(|error| error.to_string())?;
            nodes += 1;
            let children = node.children().map_or(0, Paths::len);
            indexed_children += children;

            if node.children().is_some() && children == 0 {
                return Err(format!("{path}: an empty list of children"));
            }
            if let Some(stray) = node
                .children()
                .iter()
                .flat_map(|list| list.iter())
                .find(|c| path::parent_of(c) != Some(path))
            {
                return Err(format!("{path}: {stray} is no child of it"));
            }
            if matches!(node.kind(), Kind::Ephemeral(_)) && children > 0 {
                return Err(format!("{path}: an ephemeral with {children} children"));
            }
            if node.data_hash != data_hash(node.data.as_deref()) {
                return Err(format!("{path}: data hash is not that of the data"));
            }
            if node.acl.hash != AclList::new(Arc::clone(&node.acl.entries)).hash
                || node.acl.entries.is_empty()
            {
                return Err(format!("{path}: bad ACL list"));
            }
            if node.czxid > node.mzxid || node.czxid > node.pzxid {
                return Err(format!(
                    "{path}: czxid {} after mzxid {} or pzxid {}",
                    node.czxid, node.mzxid, node.pzxid
                ));
            }

            seen.index_kind(path, IndexKeys::default(), IndexKeys::of(node));
            limited += usize::from(quota::limited_by(path).is_some());
        }

        let chain_length = |first: &Arc<Znode>| {
            std::iter::successors(Some(first), |node| node.next_same_key()).count()
        };
        equal("znodes kept", self.nodes.values().map(chain_length).sum::<usize>(), self.len())?;
        equal("znodes reached from the root", nodes, self.len())?;
        equal("indexed children and the root", indexed_children + 1, self.len())?;
        equal("bytes of data", seen.data_bytes, self.data_bytes)?;
        equal("ephemerals", seen.ephemeral_count, self.ephemeral_count)?;
        if seen.ephemerals != self.ephemerals || seen.due != self.due {
            return Err("the index of ephemerals or of due znodes is not that of the znodes".into());
        }

        for (limited, quota) in &self.quotas {
            let node = self
                .get(&quota::limits_node(limited))
                .ok_or(format!("{limited}: a quota without its node"))?;
            let limits = Limits::parse(node.data.as_deref().unwrap_or_default());
            let (count, bytes) = self.usage(limited);
            equal("a quota", Quota { limits, count, bytes }, *quota)?;
        }
        equal("limits nodes", limited, self.quotas.len())
    }

    /// Sessions that own ephemerals, in order.
    pub(crate) fn owners(&self) -> impl Iterator<Item = &SessionId> {
        self.ephemerals.keys()
    }
}

fn equal<T: PartialEq + std::fmt::Debug>(what: &str, counted: T, stored: T) -> Result<(), String> {
    if counted == stored {
        Ok(())
    } else {
        Err(format!("{what}: counted {counted:?}, kept {stored:?}"))
    }
}

fn built_in(path: &str, acl: &Arc<AclList>, children: &[&str], aversion: i32) -> Znode {
    let mut node = Znode {
        path: Arc::from(path),
        data: Some(Data::from(&[][..])),
        data_hash: data_hash(Some(&[])),
        acl: Arc::clone(acl),
        czxid: Zxid(0),
        mzxid: Zxid(0),
        pzxid: Zxid(0),
        ctime: 0,
        mtime: 0,
        version: 0,
        aversion,
        created: 0,
        extras: None,
    };
    node.set_children(children.iter().map(|path| Arc::from(*path)).collect());
    node
}
