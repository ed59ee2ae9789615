//! [`MissedChanges`]: finds the changes that a watch has missed, without reading the whole history
//! for each watch.
//!
//! A client that connects again resumes all its watches at once, and each of them concerns few of
//! the changes that it has missed. When that has cost as much as an index of the history by path,
//! the index is built. It is local to this node, and is dropped when the burst is over.
//!
//! Not here: which of the changes at or below its path a watch gets (`watches.rs`).

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use quorate_model::{Zxid, limits::HISTORY_MAX_CHANGES};
use quorate_tree::{Change, State};

use super::work::count_visits;

/// The index is built after this many changes have been read without it.
const READ_BEFORE_INDEX: usize = 4 * HISTORY_MAX_CHANGES;

/// So few missed changes are read without the index.
const FEW_CHANGES: usize = 32;

/// With more changes at and below a path, reading the history in order is as fast as sorting them.
const FOUND_MAX: usize = 1_024;

/// A position in the history: a zxid, and the index of a change within that entry.
type Cursor = (Zxid, u32);

/// Changes in the order of the history.
pub(super) type Changes<'a> = Box<dyn Iterator<Item = &'a Arc<Change>> + 'a>;

/// See the module documentation.
#[derive(Default)]
pub(super) struct MissedChanges {
    /// Number of changes that were handed out without the index.
    read: usize,
    by_path: BTreeMap<Arc<str>, Vec<Arc<Change>>>,
    /// The last change in the index.
    indexed: Cursor,
}

impl MissedChanges {
    /// Returns changes after a cursor, among them all at or below a path. `None`: the history
    /// doesn't reach back to it.
    pub(super) fn after<'a>(
        &'a mut self,
        state: &'a State,
        cursor: Cursor,
        path: &str,
    ) -> Option<Changes<'a>> {
        let all = state.history().from_cursor(cursor.0, cursor.1)?;
        let count = all.size_hint().1.unwrap_or(HISTORY_MAX_CHANGES);
        if count <= FEW_CHANGES {
            return Some(Box::new(all));
        }
        if self.read < READ_BEFORE_INDEX {
            self.read += count;
            return Some(Box::new(all));
        }

        self.extend_index(state);
        Some(match self.find(cursor, path) {
            Some(found) => Box::new(found.into_iter()),
            None => Box::new(all),
        })
    }

    /// Adds the changes that were applied since the last call.
    fn extend_index(&mut self, state: &State) {
        let history = state.history();
        let newer: Changes<'_> = match history.from_cursor(self.indexed.0, self.indexed.1) {
            Some(newer) => Box::new(newer),
            None => {
                self.by_path.clear();
                // All that it has, including the rest of an entry whose first changes were dropped.
                Box::new(history.after(Zxid(0)))
            }
        };

        for change in newer {
            count_visits(1);
            self.by_path.entry(change.path.clone()).or_default().push(change.clone());
        }
        self.indexed = (state.last_zxid(), u32::MAX);
    }

    /// Returns the changes after a cursor at or below a path; `None` if there are too many to sort.
    fn find(&self, cursor: Cursor, path: &str) -> Option<Vec<&Arc<Change>>> {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let below = self.by_path.range::<str, _>((Bound::Excluded(&*prefix), Bound::Unbounded));
        let below =
            below.take_while(|(other, _)| other.starts_with(&prefix)).map(|(_, changes)| changes);

        let mut found = Vec::new();
        for (visited, changes) in self.by_path.get(path).into_iter().chain(below).enumerate() {
            let missed =
                &changes[changes.partition_point(|change| (change.zxid, change.index) <= cursor)..];
            count_visits(1 + missed.len());
            if visited + found.len() + missed.len() > FOUND_MAX {
                return None;
            }
            found.extend(missed);
        }

        found.sort_unstable_by_key(|change| (change.zxid, change.index));
        Some(found)
    }
}
