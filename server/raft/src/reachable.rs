//! [`Reachable`]: the peers that replication cannot reach. It logs one line when a peer is lost and
//! one when it answers again, however often replication tries in between.
//!
//! Not here: when a peer is tried (openraft's backoff), and which peers count as alive
//! (`acknowledgements.rs`).

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_model::NodeId;
use tokio::time::Instant;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::reachable";

/// The unreachable peers, and since when.
#[derive(Debug, Default)]
pub(super) struct Reachable {
    lost: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Reachable {
    /// Records that a peer could not be reached; logs only the first failure in a row.
    pub(super) fn note_failure(
        &self,
        me: NodeId,
        peer: NodeId,
        address: &str,
        reason: &dyn std::fmt::Display,
    ) {
        let mut lost = self.lost.lock();
        if lost.contains_key(&peer) {
            return;
        }
        lost.insert(peer, Instant::now());
        drop(lost);
        tracing::warn!(target: LOG_TARGET, node = %me, %peer, address, %reason, "peer lost");
    }

    /// Records that a peer has answered.
    pub(super) fn note_answer(&self, me: NodeId, peer: NodeId) {
        let since = self.lost.lock().remove(&peer);
        if let Some(since) = since {
            tracing::info!(
                target: LOG_TARGET,
                node = %me,
                %peer,
                seconds = since.elapsed().as_secs(),
                "peer found again"
            );
        }
    }

    /// Removes peers that are no longer members.
    pub(super) fn retain(&self, is_member: impl Fn(NodeId) -> bool) {
        self.lost.lock().retain(|peer, _| is_member(*peer));
    }
}
