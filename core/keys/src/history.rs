//! [`History`]: the versions of one key.
//!
//! Most keys have one version, which needs no further allocation. One key can also have 100,000, so
//! the others are in a persistent vector. Not here: when versions are dropped (`keys.rs`).

use imbl::Vector;
use triomphe::Arc;

use crate::{Revision, Version};

/// The versions of one key, with its deletions, in the order of their revisions.
#[derive(Clone)]
pub(crate) struct History {
    newest: Version,
    /// Never empty.
    older: Option<Arc<Vector<Version>>>,
}

impl History {
    pub(crate) fn new(version: Version) -> Self {
        Self { newest: version, older: None }
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.newest.key()
    }

    /// The newest version, which may be a deletion.
    pub(crate) fn newest(&self) -> &Version {
        &self.newest
    }

    /// Returns the version that a read at `revision` sees.
    pub(crate) fn at(&self, revision: Revision) -> Option<&Version> {
        self.written_until(revision).filter(|version| !version.is_deletion())
    }

    /// Returns the last version or deletion that was written at or before `revision`.
    pub(crate) fn written_until(&self, revision: Revision) -> Option<&Version> {
        if self.newest.mod_revision() <= revision {
            return Some(&self.newest);
        }

        let older = self.older.as_deref()?;
        match older.binary_search_by_key(&revision, Version::mod_revision) {
            Ok(at) => older.get(at),
            Err(after) => older.get(after.checked_sub(1)?),
        }
    }

    /// All versions and deletions, the oldest first.
    pub(crate) fn versions(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.older.iter().flat_map(|older| older.iter()).chain([&self.newest])
    }

    pub(crate) fn push(&mut self, version: Version) {
        let replaced = std::mem::replace(&mut self.newest, version);
        Arc::make_mut(self.older.get_or_insert_default()).push_back(replaced);
    }

    /// Removes the oldest version and returns it, unless it is the only one.
    pub(crate) fn pop_older(&mut self) -> Option<Version> {
        let older = Arc::make_mut(self.older.as_mut()?);
        let oldest = older.pop_front();
        if older.is_empty() {
            self.older = None;
        }
        oldest
    }
}
