//! What operators see of the keys: the values of their metrics, and warnings in the status.
//!
//! Not here: the names of the metrics (`metrics/keys.rs`), the verdicts of `quorate check`.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_common::{
    counters::Histogram,
    warnings::{KEYS, KEYS_FULL},
};
use quorate_etcd::{Backend, Finished};

use super::{KeyService, compaction::COMPACT_FROM_PERCENT};
use crate::metrics::KeyNumbers;

/// Writes that have timed out are reported for this long, and a compaction that takes longer.
const REPORT_AFTER: Duration = Duration::from_secs(60);

/// Counts the calls of etcd's clients.
#[derive(Default)]
pub(super) struct Calls {
    /// By method and gRPC code.
    counts: Mutex<BTreeMap<(&'static str, u8), u64>>,
    times: Histogram,
}

impl Calls {
    pub(super) fn add(&self, call: &Finished<'_>) {
        *self.counts.lock().entry((call.method, call.code)).or_default() += 1;
        self.times.time(call.elapsed);
    }
}

impl KeyService {
    /// Returns the values of the metrics.
    pub(crate) fn numbers(&self) -> KeyNumbers {
        let keys = self.backend.keys();
        let watches = self.service.watches();
        let calls = &self.backend.calls;
        KeyNumbers {
            keys: keys.len(),
            bytes: keys.bytes(),
            live_bytes: keys.live_bytes(),
            quota_bytes: self.backend.settings.quota_bytes,
            revision: keys.revision().unsigned_abs(),
            compacted_revision: keys.boundary().max(0).unsigned_abs(),
            leases: keys.leases().len() as u64,
            watches: watches.open,
            lagging_watches: watches.lagging,
            requests: calls.counts.lock().iter().map(|(key, count)| (*key, *count)).collect(),
            request_us: calls.times.read(),
        }
    }

    /// Returns the warnings for the status of this node.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let backend = &self.backend;
        let node = backend.consensus.handle.id();
        let mut warnings = Vec::from_iter(self.quota_warning());

        if backend.writer.since_failure().is_some_and(|age| age < REPORT_AFTER) {
            warnings.push(format!(
                "{KEYS}writes through node {node} have timed out in the last minute; check its \
                 connection to the leader"
            ));
        }
        if backend.compaction.duration().is_some_and(|duration| duration > REPORT_AFTER) {
            warnings.push(format!(
                "{KEYS}a compaction has not freed its memory on node {node} within a minute; check \
                 that the cluster accepts writes"
            ));
        }

        let lagging = self.service.watches().lagging;
        if lagging > 0 {
            warnings.push(format!(
                "{KEYS}{lagging} watches on node {node} lag behind, and a compaction may cancel \
                 them; check their clients"
            ));
        }
        warnings
    }

    fn quota_warning(&self) -> Option<String> {
        let keys = self.backend.keys();
        let quota = self.backend.settings.quota_bytes;
        let advice = "delete keys, or raise etcd.quota_bytes on every node";

        // History alone is no reason for a warning, because the leader compacts it.
        if keys.bytes() >= quota {
            Some(format!(
                "{KEYS_FULL} of {quota} bytes is reached, and puts are refused; compact, {advice}"
            ))
        } else if keys.live_bytes() >= quota / 100 * COMPACT_FROM_PERCENT {
            Some(format!(
                "{KEYS}they take more than {COMPACT_FROM_PERCENT} % of {quota} bytes; {advice}"
            ))
        } else {
            None
        }
    }
}
