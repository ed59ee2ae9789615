//! Changes of the membership and of the leader, and the state of the members.
//!
//! A change of voters takes two entries of the log: first a joint membership, in which the old and
//! the new voters must both have a majority, then the new one alone. This module guarantees that no
//! joint membership stays: a change runs in a task of the node, so that it continues when the
//! client that requested it has disconnected, and a leader that finds a joint membership of an
//! earlier leader completes it ([`complete_joint_memberships`]).
//!
//! A leader that hands over accepts no writes meanwhile. If the other voter does not take over in
//! time, this node starts an election, since openraft never cancels a transfer.
//!
//! Not here: which nodes may be added or removed, and when
//! (`server/node/src/cluster/membership/members.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::raft::ChangeMembershipRequest;
use openraft::{ChangeMembers, Precondition, ServerState};
use quorate_model::NodeId;

use crate::{
    Consensus, Error, Handle, Leadership, MemberStatus, MembershipStatus, closed,
    types::{Member, Vote, VoteRequest},
    write_error,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::membership";

/// Maximum time to wait until a committed membership appears in the metrics.
const METRICS_DEADLINE: Duration = Duration::from_secs(1);

/// Pause between two attempts to end a transfer.
const VOTE_PAUSE: Duration = Duration::from_millis(20);

/// Pause before each attempt to complete a joint membership.
const JOINT_PAUSE: Duration = Duration::from_millis(200);

impl Handle {
    /// Creates a new cluster with these voters. Called once, on one of them.
    ///
    /// Errors: `Refused` if the log already has entries, or this node is not among the voters.
    pub async fn initialize(&self, members: BTreeMap<NodeId, Member>) -> Result<(), Error> {
        self.inner.raft.initialize(members).await.map_err(|e| match e {
            RaftError::APIError(InitializeError::NotAllowed(_)) => Error::Refused(
                "this node has a log already, so it cannot create a new cluster".into(),
            ),
            RaftError::APIError(InitializeError::NotInMembers(_)) => {
                Error::Refused("this node is not among the members of the new cluster".into())
            }
            RaftError::Fatal(fatal) => closed(fatal),
        })
    }

    /// Adds a member without a vote, or changes a member's address. Returns when that is committed.
    ///
    /// Errors: as [`Handle::propose_wait`]; `Refused` during another change.
    pub async fn add_learner(&self, id: NodeId, member: Member) -> Result<u64, Error> {
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, member)])), true, None).await
    }

    /// Gives votes to learners.
    ///
    /// Errors: as [`Handle::add_learner`]; `Refused` for a node that is not a member.
    pub async fn promote(&self, ids: BTreeSet<NodeId>) -> Result<u64, Error> {
        self.change(ChangeMembers::AddVoterIds(ids), true, None).await
    }

    /// Removes a member, voter or not.
    ///
    /// Errors: as [`Handle::add_learner`]; `Refused` for the last voter.
    pub async fn remove(&self, id: NodeId) -> Result<u64, Error> {
        let voter = self.membership().members.iter().any(|m| m.id == id && m.voter);
        let ids = BTreeSet::from([id]);
        // A voter that loses its vote is also removed from the membership.
        let change =
            if voter { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        self.change(change, false, None).await
    }

    /// Gives the vote of `old` to the learner `new` in one joint change, so that no quorum is ever
    /// counted with both or neither (rules.md 1). With `expected`, only while the membership of
    /// that log index is in force.
    ///
    /// Errors: as [`Handle::promote`].
    pub async fn replace(
        &self,
        old: NodeId,
        new: NodeId,
        expected: Option<u64>,
    ) -> Result<u64, Error> {
        self.exchange(BTreeSet::from([old]), BTreeSet::from([new]), expected).await
    }

    /// As [`Handle::replace`], for several nodes: some voters leave, and some learners become
    /// voters; one of the two sets may be empty.
    ///
    /// Errors: as [`Handle::replace`].
    pub async fn exchange(
        &self,
        old: BTreeSet<NodeId>,
        new: BTreeSet<NodeId>,
        expected: Option<u64>,
    ) -> Result<u64, Error> {
        let added = (!new.is_empty()).then_some(ChangeMembers::AddVoterIds(new));
        let removed = (!old.is_empty()).then_some(ChangeMembers::RemoveVoters(old));
        self.change(
            ChangeMembers::Batch(added.into_iter().chain(removed).collect()),
            false,
            expected,
        )
        .await
    }

    async fn change(
        &self,
        change: ChangeMembers<NodeId, Member>,
        retain: bool,
        expected: Option<u64>,
    ) -> Result<u64, Error> {
        let mut request = ChangeMembershipRequest::new(change, retain);
        if let Some(expected) = expected {
            let at = *self.inner.raft.server_metrics().borrow_watched().membership_config.log_id();
            if at.map(|id| id.index) != Some(expected) {
                return Err(Error::Refused(format!(
                    "the membership has changed since log index {expected}; look again"
                )));
            }
            request = request.with_preconditions([Precondition::LastMembershipLogId {
                last_membership_log_id: at,
            }]);
        }

        let raft = self.inner.raft.clone();
        let under_way = ChangeInProgress::begin(&self.inner.changes);
        // openraft proposes the second entry from this future, so it must continue when the caller
        // stops waiting.
        let running = tokio::spawn(async move {
            let _under_way = under_way;
            raft.change_membership_with_payload(request).await
        });

        let stopping = |_| Error::Closed("while the membership was changed".into());
        let outcome = running.await.map_err(stopping)?.map_err(write_error)?;
        let index = outcome.uniform.log_id.index;

        let mut server = self.inner.raft.server_metrics();
        let metrics_caught_up = async {
            while server.borrow_and_update().membership_config.log_id().map(|id| id.index)
                < Some(index)
                && server.changed().await.is_ok()
            {}
        };
        // The change is committed; [`Handle::membership`] shows it after the next round of
        // consensus.
        let _ = tokio::time::timeout(METRICS_DEADLINE, metrics_caught_up).await;
        Ok(index)
    }

    /// Hands the leadership to a voter and waits until it leads, for two of the longest election
    /// timeouts at most. If it does not take over in time, the voters elect a leader: this node or
    /// another one.
    ///
    /// Errors: `NotLeader`; `Timeout` if another node than `to` leads afterwards, which may be this
    /// one.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), Error> {
        let handle = self.clone();
        // A leader that is handing over accepts no writes. So the transfer must be finished or
        // ended even if the client that requested it has disconnected.
        let running = tokio::spawn(async move { handle.hand_over(to).await });
        running.await.map_err(|_| Error::Closed("while the leadership was handed over".into()))?
    }

    async fn hand_over(&self, to: NodeId) -> Result<(), Error> {
        let mut leadership = self.leadership();
        let now = *leadership.borrow_and_update();
        if now.leader == Some(to) {
            return Ok(());
        }
        if now.leader != Some(self.id()) {
            return Err(Error::NotLeader(now.leader));
        }

        self.inner.raft.trigger().transfer_leader(to).await.map_err(closed)?;
        let limit = 2 * self.longest_election();
        let settled = |l: &Leadership| l.leader.is_some_and(|leader| leader != self.id());
        let settled = tokio::time::timeout(limit, leadership.wait_for(settled)).await;

        match settled.map(|now| now.map(|now| *now)) {
            Ok(Ok(now)) if now.leader == Some(to) => Ok(()),
            Ok(Ok(now)) => Err(Error::Timeout(format!(
                "node {to} did not take over in time; node {} leads instead",
                now.leader.unwrap_or_default()
            ))),
            Ok(Err(_)) => Err(Error::Closed("while the leadership was handed over".into())),
            Err(_) => {
                self.end_transfer(now.term, to).await?;
                Err(Error::Timeout(format!(
                    "node {to} did not take over within {} ms; the voters elect a leader again",
                    limit.as_millis()
                )))
            }
        }
    }

    /// Ends a leadership of this node that is stuck in a transfer, and starts an election.
    ///
    /// openraft has no call for it. So this node votes for `to` in the next term, as if `to` had
    /// requested that: a vote is a promise not to vote for another node in that term, which is
    /// always allowed.
    async fn end_transfer(&self, term: u64, to: NodeId) -> Result<(), Error> {
        let raft = &self.inner.raft;
        tracing::warn!(
            target: LOG_TARGET,
            node = %self.id(),
            term,
            %to,
            "the leadership was not taken over; the voters elect again"
        );

        while self.leadership().borrow().leader == Some(self.id())
            && self.leadership().borrow().term == term
        {
            // Nothing is appended during a transfer, so the metrics soon show the last entry; a
            // vote needs it.
            let last = raft.data_metrics().borrow_watched().last_log;
            let mut request = VoteRequest::new(Vote::new(term + 1, to), last);
            request.leadership_transfer = true;
            if raft
                .vote(request)
                .await
                .map_err(|error| Error::Closed(error.to_string()))?
                .vote_granted
            {
                break;
            }
            tokio::time::sleep(VOTE_PAUSE).await;
        }

        // With a round of pre-votes, so that another node that leads by now is not disturbed.
        raft.trigger().elect(true).await.map_err(closed)
    }

    /// Returns the groups of voters that must each have a majority: two while the voters change,
    /// else one.
    pub fn voter_groups(&self) -> Vec<BTreeSet<NodeId>> {
        self.inner
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .get_joint_config()
            .clone()
    }

    /// Returns the membership in force here. Only the leader knows the progress of the members.
    pub fn membership(&self) -> MembershipStatus {
        let server = self.inner.raft.server_metrics();
        let data = self.inner.raft.data_metrics();
        let server = server.borrow_watched();
        let data = data.borrow_watched();
        let now = &server.membership_config;
        let voters: BTreeSet<NodeId> = now.voter_ids().collect();

        let status = |(&id, member): (&NodeId, &Member)| MemberStatus {
            id,
            member: member.clone(),
            voter: voters.contains(&id),
            matched: data.replication.as_ref().and_then(|r| r.get(&id)?.as_ref().map(|l| l.index)),
            silent: data.heartbeat.as_ref().and_then(|h| {
                use openraft::Instant;
                h.get(&id)?.as_ref().map(|at| at.elapsed())
            }),
        };

        MembershipStatus {
            index: now.log_id().map(|id| id.index),
            joint: now.get_joint_config().len() > 1,
            members: now.nodes().map(status).collect(),
        }
    }
}

/// Counts a membership change that this node is carrying out, until it is dropped.
struct ChangeInProgress(Arc<AtomicUsize>);

impl ChangeInProgress {
    fn begin(changes: &Arc<AtomicUsize>) -> Self {
        changes.fetch_add(1, Relaxed);
        Self(changes.clone())
    }
}

impl Drop for ChangeInProgress {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Completes joint memberships when this node leads and has no change of its own in progress. A
/// joint membership remains if the leader that began the change failed in the middle. Ends when
/// consensus stops.
pub(super) async fn complete_joint_memberships(
    raft: Consensus,
    id: NodeId,
    changes: Arc<AtomicUsize>,
) {
    let mut server = raft.server_metrics();
    loop {
        let joint = {
            let now = server.borrow_and_update();
            let found = now.state == ServerState::Leader
                && now.membership_config.get_joint_config().len() > 1;
            found.then(|| *now.membership_config.log_id())
        };

        let Some(found) = joint else {
            if server.changed().await.is_err() {
                return;
            }
            continue;
        };

        tokio::time::sleep(JOINT_PAUSE).await;
        let committed = raft.data_metrics().borrow_watched().cluster_committed;
        if changes.load(Relaxed) > 0 || committed < found {
            if raft.metrics().borrow_watched().running_state.is_err() {
                return;
            }
            continue;
        }

        // Adding no voter to a joint membership results in the new voters alone. Nodes that lost
        // their vote are removed, too, as in every change that removes a vote.
        let request =
            ChangeMembershipRequest::new(ChangeMembers::AddVoterIds(BTreeSet::new()), false)
                .with_preconditions([Precondition::LastMembershipLogId {
                    last_membership_log_id: found,
                }]);
        match raft.change_membership_with_payload(request).await {
            Ok(_) => {
                tracing::info!(
                    target: LOG_TARGET,
                    node = %id,
                    "a change of voters that an earlier leader began is complete"
                )
            }
            Err(RaftError::Fatal(_)) => return,
            // There was another change or a new leader first: the next round checks again.
            Err(error) => {
                tracing::debug!(
                    target: LOG_TARGET,
                    node = %id,
                    %error,
                    "a joint membership is not complete yet"
                )
            }
        }
    }
}
