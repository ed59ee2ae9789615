//! Compaction: the boundary moves at once, and the memory is freed in portions afterwards.
//!
//! The changes at the boundary stay, also the deletions, because a watch can begin there. They only
//! lose their previous versions. Not here: when to compact, which clients and the leader decide.

use super::Keys;
use crate::{Error, Revision};

/// Greatest number of changes that one call of [`Keys::free`] handles.
pub const FREED_CHANGES_MAX: usize = 2000;

impl Keys {
    /// Makes the revisions before `revision` unreadable. [`free`](Self::free) releases their
    /// memory.
    ///
    /// Errors: `Compacted` at or below the boundary, `FutureRevision`.
    pub fn compact(&mut self, revision: Revision) -> Result<(), Error> {
        if revision <= self.boundary() {
            return Err(Error::Compacted);
        }
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }

        self.counters.boundary = revision;
        Ok(())
    }

    /// Whether [`free`](Self::free) has work to do.
    pub fn has_garbage(&self) -> bool {
        self.has_change_to_drop() || self.has_change_to_trim()
    }

    fn has_change_to_drop(&self) -> bool {
        self.changes.front().is_some_and(|change| change.revision() < self.boundary())
    }

    fn has_change_to_trim(&self) -> bool {
        let next = self.changes.get(self.counters.trimmed);
        next.is_some_and(|change| change.revision() <= self.boundary())
    }

    /// Frees the next portion of the compacted history.
    pub fn free(&mut self) {
        for _ in 0..FREED_CHANGES_MAX {
            if self.has_change_to_drop() {
                self.drop_first_change();
            } else if self.has_change_to_trim() {
                self.trim_next_change();
            } else {
                return;
            }
        }
    }

    fn trim_next_change(&mut self) {
        if let Some(previous) = self.changes[self.counters.trimmed].previous.take() {
            self.drop_oldest_version(previous.key());
        }
        self.counters.trimmed += 1;
    }

    fn drop_first_change(&mut self) {
        let Some(change) = self.changes.pop_front() else { return };
        self.counters.trimmed = self.counters.trimmed.saturating_sub(1);

        if change.previous.is_some() {
            self.drop_oldest_version(change.version.key());
        }
        if change.version.is_deletion() {
            self.drop_oldest_version(change.version.key());
        }
    }

    fn drop_oldest_version(&mut self, key: &[u8]) {
        if let Some(oldest) = self.index.pop_oldest(key) {
            self.stored.subtract(&oldest);
        }
    }

    /// Returns the lowest boundary that brings [`bytes`](Self::bytes) down to `target`, or else the
    /// highest one up to `newest_allowed` that frees anything. `None` if no compaction would free
    /// more than the last one. One call looks at no more than 100,000 changes.
    pub fn boundary_for_bytes(&self, target: u64, newest_allowed: Revision) -> Option<Revision> {
        let mut remaining = self.bytes();
        let mut boundary = None;
        for change in self.changes.iter().take(100_000) {
            if remaining <= target || change.revision() > newest_allowed {
                break;
            }
            if let Some(previous) = &change.previous {
                remaining -= previous.bytes();
                boundary = Some(change.revision());
            }
        }

        // After a long run of creations, the next call has to begin further on.
        let last_seen =
            self.changes.get(100_000).map(|change| change.revision().min(newest_allowed));
        let has_history = self.bytes() > target && self.bytes() > self.live_bytes();
        boundary
            .or(last_seen.filter(|_| has_history))
            .filter(|revision| *revision > self.boundary())
    }
}
