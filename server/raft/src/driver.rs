//! Decides when to take a snapshot and what to purge. openraft's own policy is switched off,
//! because it purges without regard to what is applied here, and counts only entries, never bytes.
//!
//! Guarantees: a purge reaches neither beyond what this node has applied nor beyond its newest
//! snapshot, so that no queued apply can meet a purged entry (openraft issue 2116). The log stays
//! bounded by entries and by bytes, or by half the size of the state if that is more: a snapshot
//! costs in proportion to the state, so its share of the cost of a write stays the same however
//! large the state grows. An idle node takes a snapshot after fewer entries, so that a restart has
//! little to replay. A node whose disk is low takes one as soon as that frees space, and keeps no
//! log that it covers.
//!
//! Not here: how snapshots and purges are done.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::NodeId;

use crate::{
    Consensus, SnapshotPolicy,
    log_store::{Log, LogStore},
    snapshot_store::{Store, ZNODE_BYTES},
    snapshots::Snapshots,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::driver";

/// Time between two checks.
const PERIOD: Duration = Duration::from_millis(200);

/// A node is quiet when it has applied next to nothing for this many periods: 5 s.
const QUIET_PERIODS: u32 = 25;

/// Maximum number of entries per period that count as next to nothing: the ticks and expiries of an
/// idle cluster.
const QUIET_ENTRIES: u64 = 20;

/// The values on which the decisions are based. Indexes are 0 if there is no such entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Facts {
    applied: u64,
    snapshot: u64,
    purged: u64,
    last: u64,
    /// Size of the commands that were applied since the newest snapshot, in bytes.
    fresh_bytes: u64,
    /// Size of the unpurged log, in bytes.
    log_bytes: u64,
    /// Number of znodes, all of which a snapshot has to write.
    znodes: u64,
    /// Size of their data, and of the keys with their history, in bytes.
    data_bytes: u64,
    /// Whether hardly anything was applied lately.
    quiet: bool,
    /// Whether the disk is low.
    low: bool,
    /// Estimated difference between the newest snapshot and a smaller next one, in bytes.
    shrunk_bytes: u64,
}

fn snapshot_is_due(facts: Facts, policy: SnapshotPolicy) -> bool {
    let fresh = facts.applied.saturating_sub(facts.snapshot);
    let entries = policy.entries.max(facts.znodes / 2);
    let entries = if facts.quiet { entries / 10 } else { entries };
    let state_bytes = facts.data_bytes + ZNODE_BYTES * facts.znodes;
    let frees = facts.low && facts.fresh_bytes + facts.shrunk_bytes >= policy.bytes / 4;
    fresh >= entries
        || (fresh > 0 && (frees || facts.fresh_bytes >= policy.bytes.max(state_bytes / 2)))
}

/// Returns the last index to purge, if any entry may be purged.
fn purge_upto(facts: Facts, policy: SnapshotPolicy) -> Option<u64> {
    let entries = facts.last.saturating_sub(facts.purged);
    // Assumes that the entries of a log have similar sizes: keeps as many as fit into the bytes on
    // average.
    let fit = (u128::from(entries) * u128::from(policy.keep_bytes)
        / u128::from(facts.log_bytes.max(1))) as u64;
    let keep = if facts.low { 0 } else { policy.keep_entries.min(fit) };
    let upto = facts.last.saturating_sub(keep).min(facts.applied).min(facts.snapshot);
    (upto > facts.purged).then_some(upto)
}

/// Logs that the log has begun to wait for a resource, or with `None` that it continues.
fn log_shortage(node: NodeId, shortage: Option<String>) {
    match shortage {
        Some(reason) => {
            tracing::error!(target: LOG_TARGET, %node, %reason, "the log waits for its next segment")
        }
        None => tracing::warn!(target: LOG_TARGET, %node, "the log continues"),
    }
}

/// Runs until the node stops.
pub(super) async fn run(
    raft: Consensus,
    log: Weak<Log>,
    store: Store,
    snapshots: Arc<Snapshots>,
    policy: SnapshotPolicy,
) {
    let published = snapshots.published();
    let mut tick = tokio::time::interval(PERIOD);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut bytes_at_snapshot = 0;
    let mut newest = 0;
    let mut last_logged = 0;
    let mut seen = 0;
    let mut quiet_periods = 0u32;
    let mut waits = false;

    loop {
        tick.tick().await;
        let Some(log) = log.upgrade() else { return };

        let (snapshot, length) = store.newest().map_or((0, 0), |s| (s.last().index, s.length()));
        let bytes = published.bytes.load(Ordering::Relaxed);
        if snapshot != newest {
            newest = snapshot;
            bytes_at_snapshot = bytes;
        }

        let Ok(purged) = LogStore::new(log.clone(), published.clone()).purged() else { return };
        let purged = purged.map_or(0, |id| id.index);
        let applied = *published.applied.borrow();
        let quiet = applied.saturating_sub(seen) <= QUIET_ENTRIES;
        quiet_periods = if quiet { quiet_periods.saturating_add(1) } else { 0 };
        seen = applied;

        let facts = Facts {
            applied,
            snapshot,
            purged,
            last: log.wal.last().map_or(purged, |(index, _)| index),
            fresh_bytes: bytes - bytes_at_snapshot,
            log_bytes: log.wal.bytes(),
            znodes: published.znodes.load(Ordering::Relaxed),
            data_bytes: published.data_bytes.load(Ordering::Relaxed)
                + published.key_bytes.load(Ordering::Relaxed),
            quiet: quiet_periods >= QUIET_PERIODS,
            low: store.disk_space().is_low(),
            shrunk_bytes: length.saturating_sub(snapshots.next_bytes()),
        };

        let shortage = log.wal.waits_for();
        if waits != shortage.is_some() {
            waits = shortage.is_some();
            log_shortage(published.node, shortage);
        }

        if facts.low && store.older_bytes() + log.wal.spare_bytes() > 0 {
            store.remove_older(move || log.wal.remove_spares());
        } else {
            drop(log);
        }

        let trigger = raft.trigger();
        // Both in the same round: under load a snapshot is always due, and must not delay the
        // purge.
        if let Some(upto) = purge_upto(facts, policy) {
            if trigger.purge_log(upto).await.is_err() {
                return;
            }
            let node = published.node;
            // Under load there is something to purge in each round, so only larger steps are logged
            // at `info`.
            if upto >= last_logged + policy.entries {
                last_logged = upto;
                tracing::info!(
                    target: LOG_TARGET,
                    %node,
                    upto,
                    snapshot = facts.snapshot,
                    "log purged"
                );
            } else {
                tracing::debug!(
                    target: LOG_TARGET,
                    %node,
                    upto,
                    snapshot = facts.snapshot,
                    "log purged"
                );
            }
        }

        if snapshot_is_due(facts, policy) {
            snapshots.due();
        }

        // openraft must learn of the newest snapshot.
        let known = raft.data_metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
        if known < snapshot && trigger.snapshot().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: SnapshotPolicy = SnapshotPolicy {
        entries: 100,
        bytes: 1000,
        keep_entries: 50,
        keep_bytes: 2000,
        keep_snapshots: 2,
    };
    const FACTS: Facts = Facts {
        applied: 500,
        snapshot: 450,
        purged: 100,
        last: 510,
        fresh_bytes: 10,
        log_bytes: 410,
        znodes: 10,
        data_bytes: 100,
        quiet: false,
        low: false,
        shrunk_bytes: 0,
    };

    #[test]
    fn snapshot_is_due_by_entries_or_bytes_but_never_without_new_entries() {
        assert!(!snapshot_is_due(FACTS, POLICY));
        assert!(snapshot_is_due(Facts { applied: 550, ..FACTS }, POLICY));
        assert!(snapshot_is_due(Facts { fresh_bytes: 1100, ..FACTS }, POLICY));
        assert!(!snapshot_is_due(Facts { applied: 450, fresh_bytes: 1100, ..FACTS }, POLICY));
    }

    #[test]
    fn snapshot_of_a_large_state_is_rarer_and_of_a_quiet_one_sooner() {
        let large = Facts { znodes: 1000, data_bytes: 4000, ..FACTS };
        assert!(!snapshot_is_due(Facts { applied: 949, fresh_bytes: 51_999, ..large }, POLICY));
        assert!(snapshot_is_due(Facts { applied: 950, ..large }, POLICY));
        assert!(snapshot_is_due(Facts { fresh_bytes: 52_000, ..large }, POLICY));
        assert!(snapshot_is_due(Facts { quiet: true, ..large }, POLICY));
        assert!(!snapshot_is_due(Facts { quiet: true, applied: 455, ..FACTS }, POLICY));
    }

    #[test]
    fn a_low_disk_gets_an_early_snapshot_if_that_frees_space() {
        let low = Facts { low: true, ..FACTS };
        assert!(!snapshot_is_due(low, POLICY), "it would free nothing");
        assert!(snapshot_is_due(Facts { fresh_bytes: 250, ..low }, POLICY), "a part of the log");
        let shrunk = Facts { shrunk_bytes: 250, ..low };
        assert!(snapshot_is_due(shrunk, POLICY), "data that were deleted since the last one");
        assert!(!snapshot_is_due(Facts { low: false, ..shrunk }, POLICY));
        assert!(!snapshot_is_due(Facts { applied: 450, ..shrunk }, POLICY), "nothing is new");
        assert_eq!(
            purge_upto(Facts { purged: 440, ..low }, POLICY),
            Some(450),
            "nothing is kept behind it"
        );
    }

    #[test]
    fn purge_stays_behind_applied_and_snapshot_and_keeps_what_fits() {
        assert_eq!(purge_upto(FACTS, POLICY), Some(450));
        assert_eq!(purge_upto(Facts { applied: 300, ..FACTS }, POLICY), Some(300));
        assert_eq!(purge_upto(Facts { last: 480, ..FACTS }, POLICY), Some(430));
        assert_eq!(purge_upto(Facts { snapshot: 100, ..FACTS }, POLICY), None);
        assert_eq!(purge_upto(Facts { snapshot: 0, purged: 0, ..FACTS }, POLICY), None);
        // 410 entries have 41 000 bytes: twenty fit.
        let large = Facts { log_bytes: 41_000, snapshot: 500, ..FACTS };
        assert_eq!(purge_upto(large, POLICY), Some(490));
    }
}
