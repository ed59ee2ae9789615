//! The leader's own compactions: before the quota is reached, and by age (`etcd.history`).
//!
//! Keys have no times, so every node notes which revision it had when. A node that has just started
//! knows of no old revision, and compacts later than it could. Not here: freeing the memory, which
//! apply does in steps.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_keys::{Keys, Revision};
use quorate_tree::keys::KeyCommand;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Consensus, LOG_TARGET, backend::NodeBackend, body};
use crate::replication::leader::propose;

/// Time between two checks.
const EVERY: Duration = Duration::from_secs(1);

/// From this percentage of the quota on, history is compacted.
pub(super) const COMPACT_FROM_PERCENT: u64 = 80;

/// It is compacted down to this percentage, so that the next compaction doesn't follow at once.
const COMPACT_TO_PERCENT: u64 = 60;

/// Number of notes within an age. History may be older than that age by one step.
const STEPS: u32 = 60;

/// Finds the revision that the keys had a fixed time ago.
struct Past {
    age: Duration,
    notes: VecDeque<(Instant, Revision)>,
}

impl Past {
    fn new(age_ms: u64) -> Self {
        Self { age: Duration::from_millis(age_ms), notes: VecDeque::new() }
    }

    /// Notes the current revision, and returns the newest one that is old enough.
    fn advance(&mut self, now: Instant, revision: Revision) -> Option<Revision> {
        if self.notes.back().is_none_or(|(at, _)| now - *at >= self.age / STEPS) {
            self.notes.push_back((now, revision));
        }

        let is_old = |(at, _): &&(Instant, Revision)| now - *at >= self.age;
        while self.notes.get(1).filter(is_old).is_some() {
            self.notes.pop_front();
        }
        self.notes.front().filter(is_old).map(|(_, revision)| *revision)
    }
}

/// The boundary whose history is being freed, and since when.
#[derive(Default)]
pub(super) struct Progress(Mutex<Option<(Revision, Instant)>>);

impl Progress {
    /// Returns how long the current compaction has been freeing memory.
    pub(super) fn duration(&self) -> Option<Duration> {
        self.0.lock().map(|(_, since)| since.elapsed())
    }

    fn update(&self, keys: &Keys) {
        let mut current = self.0.lock();
        let same = current.filter(|(boundary, _)| *boundary == keys.boundary());
        *current = keys.has_garbage().then(|| same.unwrap_or((keys.boundary(), Instant::now())));
    }
}

/// Runs while the node is active.
pub(super) async fn run(backend: Arc<NodeBackend>) {
    let Consensus { handle, stamper, .. } = &backend.consensus;
    let settings = &backend.settings;
    let mut protected = Past::new(settings.protected_history_ms);
    let mut expired = (settings.history > 0).then(|| Past::new(settings.history));
    let mut check = interval(EVERY);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        check.tick().await;
        let keys = handle.newest_view().keys().clone();
        if !keys.is_used() {
            continue;
        }

        backend.compaction.update(&keys);
        let now = Instant::now();
        let newest_allowed = protected.advance(now, keys.revision());
        let by_age = expired.as_mut().and_then(|past| past.advance(now, keys.revision()));
        let leadership = *handle.leadership().borrow();
        if !leadership.is_leader || keys.is_importing() {
            continue;
        }

        let for_quota =
            newest_allowed.and_then(|newest| for_quota(&keys, settings.quota_bytes, newest));
        if let Some(revision) = for_quota {
            tracing::warn!(
                target: LOG_TARGET,
                node = %handle.id(),
                revision,
                bytes = keys.bytes(),
                quota = settings.quota_bytes,
                "old history of keys is compacted, because it nears etcd.quota_bytes"
            );
        }
        if let Some(revision) = for_quota.max(by_age).filter(|revision| *revision > keys.boundary())
        {
            propose(handle, stamper, leadership.term, &body(KeyCommand::Compact(revision)));
        }
    }
}

/// Returns the revision at which to compact, if the keys near their quota and that frees anything.
fn for_quota(keys: &Keys, quota_bytes: u64, newest_allowed: Revision) -> Option<Revision> {
    // The size still includes what an earlier compaction is about to free.
    if keys.has_garbage() || keys.bytes() < quota_bytes / 100 * COMPACT_FROM_PERCENT {
        return None;
    }
    let target = quota_bytes / 100 * COMPACT_TO_PERCENT;
    keys.boundary_for_bytes(target, newest_allowed).filter(|revision| *revision > keys.boundary())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_past_revision_is_never_too_young_and_few_notes_are_kept() {
        let start = Instant::now();
        let mut past = Past::new(600_000);

        for second in 0..3_000 {
            let found = past.advance(start + Duration::from_secs(second as u64), second);
            match found {
                None => assert!(second < 600),
                Some(revision) => assert!((600..=610).contains(&(second - revision))),
            }
            assert!(past.notes.len() <= STEPS as usize + 2);
        }
    }
}
