//! Replaces a leader that has gone silent, as when its machine or its network fails.
//!
//! openraft waits for the leader's lease and then for an election timeout, which takes three to
//! four times `election_min_ms`. Here a follower calls the leader when half of `election_min_ms`
//! has passed without a request. If the call stays unanswered for the other half, the leader counts
//! as silent. When a majority agrees, the voter with the longest log starts an election that
//! ignores the lease.
//!
//! Guarantees: a minority never starts an election this way, and neither do followers that were
//! paused themselves. A leader that is late but answers keeps its lease. A wrong conclusion costs
//! an election, never safety: no read relies on a lease, and sessions outlive one
//! (`server/node/src/session/expiry.rs`).
//!
//! Not here: a leader whose process has ended (`closed_port.rs`). openraft's own timeouts cover all
//! cases in which the voters don't agree (docs/decisions/0043).

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_model::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use super::{LOG_TARGET, Node};
use crate::{
    PeerError, Timing,
    codec::{self, Position},
    network::kind,
    types::{LogId, TransferRequest, Vote},
};

/// The wait for the leader's answer consists of this many sleeps. A pause of this process then uses
/// up only one of them, and an answer that has arrived meanwhile is still read.
const WAIT_STEPS: u32 = 6;

/// First pause between two polls of the other voters. It doubles up to the time of a heartbeat.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(5);

/// When this node last had a request from a leader.
pub(super) struct LeaderContact(Mutex<Contact>);

#[derive(Clone, Copy)]
struct Contact {
    /// The highest term of any request.
    term: u64,
    at: Instant,
    /// The term whose leader has been found silent since.
    silent_term: Option<u64>,
}

impl LeaderContact {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Contact { term: 0, at: Instant::now(), silent_term: None }))
    }

    /// Records a request from the leader of `term`.
    pub(super) fn note_request(&self, term: u64) {
        let mut contact = self.0.lock();
        if term >= contact.term {
            *contact = Contact { term, at: Instant::now(), silent_term: None };
        }
    }

    fn last_request_at(&self) -> Instant {
        self.0.lock().at
    }

    /// Records that the leader of `term` is silent, unless a request has come after `since`.
    fn note_silence(&self, term: u64, since: Instant) {
        let mut contact = self.0.lock();
        if contact.at == since {
            contact.silent_term = Some(term);
        }
    }

    fn is_silent(&self, term: u64) -> bool {
        self.0.lock().silent_term == Some(term)
    }
}

/// A voter's answer to the question whether the leader is silent.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Opinion {
    is_silent: bool,
    /// The end of the voter's log.
    last: Option<Position>,
}

impl Node {
    /// Watches the leader, and replaces it when it goes silent. Runs until it is aborted.
    pub(crate) async fn watch_leader(self: Arc<Self>, timing: Timing) {
        let half_timeout = Duration::from_millis(timing.election_min_ms) / 2;
        let heartbeat = Duration::from_millis(timing.heartbeat_ms);

        loop {
            let last_request_at = self.leader_contact.last_request_at();
            sleep_until(last_request_at + half_timeout).await;
            if self.leader_contact.last_request_at() != last_request_at {
                continue;
            }

            if let Some(leader) = self.followed_leader()
                && !self.leader_answers(leader, half_timeout).await
            {
                self.leader_contact.note_silence(leader.leader_id().term, last_request_at);
                self.elect_when_agreed(leader, half_timeout, heartbeat).await;
            }
            sleep(heartbeat).await;
        }
    }

    /// Returns what this node knows about the leader of `term`.
    pub(super) fn opinion(&self, term: u64) -> Opinion {
        let last = self.raft.data_metrics().borrow_watched().last_log;
        Opinion {
            is_silent: self.leader_contact.is_silent(term),
            last: last.as_ref().map(Position::from),
        }
    }

    /// Returns the vote of the leader, if this node is a voter that follows one.
    fn followed_leader(&self) -> Option<Vote> {
        let vote = self.vote();
        let me = self.peers.identity().id;
        let follows = vote.is_committed() && vote.leader_id().voted_for != me;
        (follows && self.voters().contains(&me)).then_some(vote)
    }

    /// Whether the leader's process answers a call within `limit`. A refusal is an answer, too.
    async fn leader_answers(&self, leader: Vote, limit: Duration) -> bool {
        let answered = async {
            let question = codec::encode(&leader.leader_id().term);
            let to = leader.leader_id().voted_for;
            let answer = self.peers.call(to, kind::SILENCE, question, Duration::MAX).await;
            if let Err(PeerError::Unreachable { .. }) = answer {
                future::pending::<()>().await;
            }
        };
        let waited = async {
            for _ in 0..WAIT_STEPS {
                sleep(limit / WAIT_STEPS).await;
            }
        };

        tokio::select! { biased;
            () = answered => true,
            () = waited => false,
        }
    }

    /// Polls the other voters while the leader stays silent, and starts an election if they agree
    /// and this node is the successor.
    async fn elect_when_agreed(&self, leader: Vote, call_limit: Duration, pause_max: Duration) {
        let me = self.peers.identity().id;
        let term = leader.leader_id().term;
        let mut pause = POLL_PAUSE_MIN;

        while self.leader_contact.is_silent(term) && self.vote() == leader {
            let opinions = self.poll_voters(leader, call_limit).await;
            if successor(&opinions, &self.voter_groups()) == Some(me) {
                tracing::info!(
                    target: LOG_TARGET,
                    leader = %leader.leader_id().voted_for,
                    successor = %me,
                    "the leader is silent for a majority; a successor is elected at once"
                );
                // Fails only while this node stops. It does nothing if the vote has changed.
                let request = TransferRequest::new(leader, me, None);
                let _ = self.raft.handle_transfer_leader(request).await;
                return;
            }

            sleep(pause).await;
            pause = (pause * 2).min(pause_max);
        }
    }

    /// Returns the opinions of this node and of the other followers that answer within `limit`.
    async fn poll_voters(&self, leader: Vote, limit: Duration) -> Vec<(NodeId, Opinion)> {
        let me = self.peers.identity().id;
        let term = leader.leader_id().term;
        let ask = async |voter| {
            let answer = self.peers.call(voter, kind::SILENCE, codec::encode(&term), limit).await;
            Some((voter, codec::decode("opinion", &answer.ok()?).ok()?))
        };

        let mut others = self.voters();
        others.retain(|voter| ![me, leader.leader_id().voted_for].contains(voter));
        let answers = future::join_all(others.into_iter().map(ask)).await;
        answers.into_iter().flatten().chain([(me, self.opinion(term))]).collect()
    }

    /// Returns the voters; as two groups while the membership changes.
    fn voter_groups(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }
}

/// Returns the voter that starts the election, if a majority of each group agrees.
///
/// That is the one with the longest log, and among equals with the lowest id. Voters that don't
/// agree yet count for this choice, too, so that all make the same one and votes don't split.
fn successor(opinions: &[(NodeId, Opinion)], groups: &[BTreeSet<NodeId>]) -> Option<NodeId> {
    let has_majority = |group: &BTreeSet<NodeId>| {
        let agreeing =
            opinions.iter().filter(|(voter, opinion)| opinion.is_silent && group.contains(voter));
        agreeing.count() > group.len() / 2
    };
    if !groups.iter().all(has_majority) {
        return None;
    }

    let (best, opinion) = opinions
        .iter()
        .max_by_key(|(voter, opinion)| (opinion.last.map(LogId::from), Reverse(*voter)))?;
    opinion.is_silent.then_some(*best)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the successor. An opinion is the voter, whether it agrees, and its last index.
    fn successor_of(opinions: &[(u64, bool, u64)], groups: &[&[u64]]) -> Option<u64> {
        let opinion = |&(voter, is_silent, index)| {
            (NodeId(voter), Opinion { is_silent, last: Some(Position { term: 1, index }) })
        };
        let opinions: Vec<_> = opinions.iter().map(opinion).collect();
        let groups: Vec<_> =
            groups.iter().map(|group| group.iter().copied().map(NodeId).collect()).collect();
        successor(&opinions, &groups).map(|NodeId(voter)| voter)
    }

    #[test]
    fn a_majority_of_each_group_must_agree() {
        let two_agree = [(2, true, 9), (3, true, 9)];
        assert_eq!(successor_of(&two_agree, &[&[1, 2, 3]]), Some(2));
        assert_eq!(successor_of(&two_agree, &[&[1, 2, 3, 4]]), None);
        assert_eq!(successor_of(&two_agree, &[&[1, 2, 3], &[1, 3, 4]]), None);
        assert_eq!(successor_of(&[(2, true, 9), (3, false, 9)], &[&[1, 2, 3]]), None);
    }

    #[test]
    fn the_longest_log_is_chosen_as_soon_as_its_voter_agrees() {
        let five: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
        let opinions = |agrees| [(2, true, 8), (3, true, 8), (4, agrees, 9), (5, true, 9)];
        assert_eq!(successor_of(&opinions(true), five), Some(4));
        assert_eq!(successor_of(&opinions(false), five), None);
    }
}
