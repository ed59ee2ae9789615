//! [`History`]: all revisions of the keys, copied from the nodes before they are compacted.
//!
//! The first node that shows a revision defines it, and the others must show the same. Not here:
//! whether the requests explain the revisions (`checks/calls.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_etcd_proto::mvccpb::KeyValue;
use quorate_keys::Keys;
use tokio::time::Instant;

use crate::cluster::Cluster;

/// The keys that exist at one revision.
pub(super) type Contents = BTreeMap<Bytes, KeyValue>;

/// One revision.
pub(super) struct Revision {
    /// Its new versions and deletions, in order.
    pub(super) changes: Vec<KeyValue>,
    /// The keys after it.
    pub(super) contents: Contents,
    /// At this time or before it, a node has applied it.
    pub(super) seen: Instant,
}

/// The revisions from 1, which has no changes, to the newest that any node has shown.
pub(super) struct History {
    revisions: Vec<Revision>,
    /// For each node, the boundary and the revision that it had when it was last read.
    positions: BTreeMap<usize, (i64, i64)>,
    /// The first case in which a node has shown something else.
    pub(super) disagreement: Option<String>,
}

impl Default for History {
    fn default() -> Self {
        let first = Revision { changes: vec![], contents: Contents::new(), seen: Instant::now() };
        History { revisions: vec![first], positions: BTreeMap::new(), disagreement: None }
    }
}

pub(super) fn is_deletion(change: &KeyValue) -> bool {
    change.version == 0
}

impl History {
    pub(super) fn newest(&self) -> i64 {
        self.revisions.len() as i64
    }

    /// Returns the newest revision that a node is known to have applied before this time.
    pub(super) fn newest_before(&self, time: Instant) -> i64 {
        self.revisions.partition_point(|revision| revision.seen < time) as i64
    }

    pub(super) fn get(&self, number: i64) -> Option<&Revision> {
        self.revisions.get(usize::try_from(number - 1).ok()?)
    }

    /// Returns the revisions with changes, and their numbers.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (i64, &Revision)> {
        self.revisions.iter().enumerate().skip(1).map(|(at, revision)| (at as i64 + 1, revision))
    }

    /// Returns the version that a change has replaced or deleted.
    pub(super) fn previous(&self, change: &KeyValue) -> Option<&KeyValue> {
        self.get(change.mod_revision - 1)?.contents.get(&change.key)
    }

    /// Adds and compares what the running nodes have applied.
    pub(super) fn update(&mut self, cluster: &Cluster) {
        for (node, active) in cluster.alive() {
            if let Err(message) = self.read(node, active.handle.newest_view().keys()) {
                self.disagreement.get_or_insert(format!("n{node} {message}"));
            }
        }
    }

    fn read(&mut self, node: usize, keys: &Keys) -> Result<(), String> {
        // After a compaction or a restart, all that is left is compared again.
        let boundary = keys.boundary();
        let first = match self.positions.insert(node, (boundary, keys.revision())) {
            Some((before, read)) if before == boundary && read <= keys.revision() => read + 1,
            _ => boundary.max(2),
        };

        let changes = keys.changes_from(first).expect("this is not below the boundary");
        let mut changes = changes.map(|change| KeyValue::from(&change.version)).peekable();
        for number in first..=keys.revision() {
            let next = || changes.next_if(|change| change.mod_revision == number);
            let shown: Vec<KeyValue> = std::iter::from_fn(next).collect();
            match self.get(number) {
                Some(known) if known.changes == shown => {}
                None if number == self.newest() + 1 && !shown.is_empty() => self.push(shown),
                known => {
                    let known = known.map(|known| &known.changes);
                    return Err(format!("has {shown:?} at {number} instead of {known:?}"));
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, changes: Vec<KeyValue>) {
        let mut contents = self.revisions[self.revisions.len() - 1].contents.clone();
        for change in &changes {
            if is_deletion(change) {
                contents.remove(&change.key);
            } else {
                contents.insert(change.key.clone(), change.clone());
            }
        }
        self.revisions.push(Revision { changes, contents, seen: Instant::now() });
    }
}
