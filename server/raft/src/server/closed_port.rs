//! Replaces a leader whose process has ended, without waiting for a timeout.
//!
//! When a line of the current leader closes and its port refuses connections, the other nodes agree
//! on the lowest other voter and elect it at once, or one with a longer log. An address at which
//! the leader was never found doesn't cause that.
//!
//! Not here: a leader that has gone silent (`silence.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::NodeId;

use super::{LOG_TARGET, Node};
use crate::types::{LogId, TransferRequest, Vote, VoteRequest};

/// Number of attempts to find the port of a failed leader closed: it closes a moment after the
/// streams do.
const HINT_TRIES: u32 = 4;
const HINT_PAUSE: Duration = Duration::from_millis(5);

/// Time for one election after a leader has failed: a round trip, and a sync of the vote on both
/// sides.
const ELECTION_TURN: Duration = Duration::from_millis(25);

impl Node {
    /// Connects to the leader of a term, unless it was found at its address already.
    pub(super) fn probe_leader(self: &Arc<Self>, leader: NodeId, term: u64) {
        let members = self.peers.members();
        let Some(member) = members.get(&leader) else { return };
        if !self.leader_address.begin_probe(term, &member.peer) {
            return;
        }

        let node = self.clone();
        let address = member.peer.clone();
        tokio::spawn(async move {
            if node.peers.is_listening_at(leader, &address).await {
                node.leader_address.confirm(term, &address);
            }
        });
    }

    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect()
    }

    /// Starts an election if `leader` leads and its port refuses connections. Every node that
    /// notices this proposes the same successor and drops the lease, and the successor starts an
    /// election at once. It still needs a quorum and the longest log, so a wrong conclusion costs
    /// an election, never safety: no read relies on a lease, and sessions outlive one
    /// (`server/node/src/session/expiry.rs`).
    pub(super) async fn elect_if_refused(self: Arc<Self>, leader: NodeId) {
        let vote = self.vote();
        let me = self.peers.identity().id;
        if !vote.is_committed() || vote.leader_id().voted_for != leader || leader == me {
            return;
        }
        let Some(address) = self.leader_address.confirmed(vote.leader_id().term) else { return };

        // Once per term: the lines for entries and for heartbeats close together.
        if self.hinted.fetch_max(vote.leader_id().term, Ordering::Relaxed) >= vote.leader_id().term
        {
            return;
        }

        for attempt in 0.. {
            if self.peers.is_refused_at(&address).await == Some(true) {
                break;
            }
            if attempt == HINT_TRIES {
                // The leader is alive, or its state is unclear: check again when another of its
                // lines closes.
                let _ = self.hinted.compare_exchange(
                    vote.leader_id().term,
                    vote.leader_id().term - 1,
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                );
                return;
            }
            tokio::time::sleep(HINT_PAUSE).await;
        }

        for to in self.voters().into_iter().filter(|&id| id != leader) {
            if to != me && self.peers.refuses(to).await == Some(true) {
                continue;
            }
            tracing::info!(
                target: LOG_TARGET,
                %leader,
                successor = %to,
                "the leader's port refuses connections; a successor is elected at once"
            );
            // Fails only while this node stops.
            let _ = self.raft.handle_transfer_leader(TransferRequest::new(vote, to, None)).await;
            return;
        }
    }

    /// Starts an election after this node has refused its vote to a failed leader's successor,
    /// whose log is shorter than `last`. Otherwise the cluster would wait for the election timeout.
    /// The successor may still win with other votes, so it gets one turn, and so does each voter
    /// with a lower id, which may be doing the same.
    pub(super) async fn replace_successor(self: Arc<Self>, refused: Vote, last: Option<LogId>) {
        let me = self.peers.identity().id;
        let before = self.vote();
        let successor = refused.leader_id().voted_for;
        let leader = before.leader_id().voted_for;
        let earlier =
            self.voters().range(..me).filter(|id| ![leader, successor].contains(id)).count();

        tokio::time::sleep(ELECTION_TURN * (1 + earlier as u32)).await;
        let has_failed =
            before.is_committed() && leader != me && self.peers.refuses(leader).await == Some(true);
        if !has_failed || self.vote() != before {
            return;
        }

        // The successor has voted for itself in its term, so this node needs the one after it. It
        // enters the successor's term with a vote that is never sent: the successor's own requests
        // are still refused for their shorter log.
        let mut request = VoteRequest::new(refused, last);
        request.leadership_transfer = true;
        if self.raft.vote(request).await.is_ok_and(|reply| reply.vote_granted) {
            tracing::info!(
                target: LOG_TARGET,
                %leader,
                %successor,
                "the successor's log is shorter; this node starts an election"
            );
            // With a round of pre-votes, so that a node that leads by now is not disturbed. Fails
            // only while this node stops.
            let _ = self.raft.trigger().elect(true).await;
        }
    }
}
