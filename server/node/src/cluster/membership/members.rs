//! Adds and removes members: always as a learner first, always through the leader, one change at a
//! time.
//!
//! Any node accepts a request and passes it to the leader. A node that joins later shows a one-time
//! token (rules.md 6), or is found at the address of the member that it was (rules.md 1): then its
//! new id replaces the old one in one joint change. A voter is removed only if the remaining voters
//! that answer are a quorum without it. The leader hands leadership over before it is removed or
//! replaced. Ids are drawn at random and never used again. With TLS, the number in a node's
//! certificate is part of its id, so that the certificate stays valid for it.
//!
//! Tokens are kept hashed in the leader's memory: a new leader knows none of them, and the operator
//! has to create another. Not here: creating a cluster (`init.rs`), the joining node's own part
//! (`joining.rs`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_common::{error::RequestError, tls::MEMBERS_MAX};
use quorate_model::{Code, NodeId};
use quorate_raft::{self as raft, MemberStatus};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::{config, joining::settled, moving, reconfig};
use crate::{
    cluster::wire::{self, Info, Join, JoinRequest, LeaderRequest, Refused},
    node::{Active, NodeContext},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::members";

/// How long a join token is valid, in seconds.
pub const TOKEN_SECONDS: u32 = 3_600;

/// Maximum number of unused tokens.
const TOKENS_MAX: usize = 100;

/// Maximum time for a change of membership, which may have to wait for a learner to catch up.
pub(crate) const CHANGE_DEADLINE: Duration = Duration::from_secs(60);

/// How long a request waits for a leader.
const LEADER_DEADLINE: Duration = Duration::from_secs(10);

/// A node that does not answer within this time counts as unavailable.
const ASK_DEADLINE: Duration = Duration::from_secs(3);

/// Maximum time for a node to join: it has to create an empty log before it answers.
const JOIN_DEADLINE: Duration = Duration::from_secs(40);

/// A learner with at most this lag, in entries, has caught up: the rest arrives while the change is
/// agreed.
const LAG_MAX_ENTRIES: u64 = 64;

/// A change of membership or leadership that an administrator requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// Adds the node that listens at a peer address.
    Add {
        /// `host:port`.
        peer: String,
        /// Whether it becomes a voter when it has caught up.
        voter: bool,
    },
    /// Makes a learner a voter.
    Promote(NodeId),
    /// Removes a member.
    Remove(NodeId),
    /// Replaces a voter by a learner, in one joint change.
    Replace {
        /// The voter to remove.
        old: NodeId,
        /// The learner that gets its vote.
        new: NodeId,
    },
    /// Hands leadership over to this voter; 0 means the voter that is most up to date.
    Transfer(NodeId),
}

/// What a leader needs to change its membership: the locks for one change at a time, and the join
/// tokens that it created.
#[derive(Debug, Default)]
pub struct Admission {
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Locked during all changes of one `reconfig`.
    pub(crate) reconfiguring: tokio::sync::Mutex<()>,
    /// Expiry of each token, in ms of the boot clock, by the token's SHA-256.
    tokens: Mutex<BTreeMap<[u8; 32], u64>>,
}

/// Returns the voter that should lead when this node hands over: the one that lags least among
/// those that answer.
pub fn successor(active: &Active) -> Option<NodeId> {
    successor_among(active, |_| true)
}

/// As [`successor`], among the nodes for which `may` returns true.
pub(crate) fn successor_among(active: &Active, may: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let members = active.handle.membership().members;
    members
        .into_iter()
        .filter(|member| {
            member.voter
                && member.id != active.identity.node
                && may(member.id)
                && answers(active, member)
        })
        .max_by_key(|member| member.matched)
        .map(|member| member.id)
}

/// Resolves when a member does not answer, or reports that it is about to stop: it can't take the
/// leadership over.
pub async fn wait_until_unavailable(active: &Active, node: NodeId) {
    loop {
        if active.peers.call(node, wire::STATUS, bytes::Bytes::new(), ASK_DEADLINE).await.is_err() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Carries out an administrator's request, from any node.
///
/// Errors: a sentence with the next step; `NoLeader` if there was no leader in time (nothing was
/// done), `OperationTimeout` if it may still happen.
pub async fn carry_out(
    context: &Arc<NodeContext>,
    change: MembershipChange,
) -> Result<(), RequestError> {
    send_to_leader(context, LeaderRequest::MembershipChange(change), CHANGE_DEADLINE)
        .await
        .map(drop)
}

/// Creates a token with which one node may join within [`TOKEN_SECONDS`]: 128 random bits in
/// hexadecimal.
///
/// Errors: as [`carry_out`]; `LimitExceeded` if there are too many unused ones.
pub async fn token(context: &Arc<NodeContext>) -> Result<String, RequestError> {
    send_to_leader(context, LeaderRequest::Token, CHANGE_DEADLINE).await
}

/// Handles a request that another node sent to this one as the leader. It is not passed on if this
/// node does not lead: the sender then looks for the leader again.
///
/// Errors: as [`carry_out`].
pub async fn handle_request(
    context: &Arc<NodeContext>,
    request: LeaderRequest,
) -> Result<String, RequestError> {
    match request {
        // A node that asks to be added cannot know the leader.
        LeaderRequest::JoinRequest(request) if request.node.is_none() => {
            send_to_leader(context, LeaderRequest::JoinRequest(request), JOIN_DEADLINE).await
        }
        request => {
            let active = context.require_active()?;
            if !active.handle.leadership().borrow().is_leader {
                return Err(Code::NoLeader.into());
            }
            lead_in_task(context, &active, request).await
        }
    }
}

/// Passes a request to the leader, and again if the leader has just changed.
pub(crate) async fn send_to_leader(
    context: &Arc<NodeContext>,
    request: LeaderRequest,
    limit: Duration,
) -> Result<String, RequestError> {
    let deadline = Instant::now() + LEADER_DEADLINE.min(limit);
    let active = context.require_active()?;
    let mut leadership = active.handle.leadership();
    loop {
        let now = *leadership.borrow_and_update();
        let outcome = match now.leader {
            Some(leader) if leader == active.identity.node && now.is_leader => {
                lead_in_task(context, &active, request.clone()).await
            }
            Some(leader) if leader != active.identity.node => {
                ask_leader(&active, leader, &request, limit).await
            }
            _ => Err(active.registry.proposer().no_leader()),
        };

        match outcome {
            Err(error) if error.code == Code::NoLeader && Instant::now() < deadline => {
                // Elections and hand-overs take a moment; `NoLeader` means that nothing was done.
                let _ =
                    tokio::time::timeout(Duration::from_millis(100), leadership.changed()).await;
            }
            outcome => return outcome,
        }
    }
}

async fn ask_leader(
    active: &Active,
    leader: NodeId,
    request: &LeaderRequest,
    limit: Duration,
) -> Result<String, RequestError> {
    match active.peers.call(leader, wire::ADMIN, wire::encode(request), limit).await {
        Ok(answer) => wire::decode::<Result<String, Refused>>(&answer)?.map_err(RequestError::from),
        Err(raft::PeerError::Unknown(_) | raft::PeerError::Refused { .. }) => {
            Err(Code::NoLeader.into())
        }
        Err(error) => Err(RequestError::new(
            Code::OperationTimeout,
            format!("{error}; it may have been done: look at `quorate member ls`"),
        )),
    }
}

/// Carries out a request in a task of the node, so that a change is finished even if the client
/// disconnects.
async fn lead_in_task(
    context: &Arc<NodeContext>,
    active: &Arc<Active>,
    request: LeaderRequest,
) -> Result<String, RequestError> {
    let of_task = context.clone();
    let active = active.clone();
    context.run_to_completion(async move { lead(&of_task, &active, request).await }).await
}

async fn lead(
    context: &Arc<NodeContext>,
    active: &Active,
    request: LeaderRequest,
) -> Result<String, RequestError> {
    if request != LeaderRequest::Token {
        ask_silent_voters(active).await;
    }

    match request {
        LeaderRequest::Token => return create_join_token(context, active),
        LeaderRequest::Reconfig(request) => return reconfig::lead(context, active, request).await,
        LeaderRequest::JoinRequest(request) => handle_join(context, active, request).await?,
        LeaderRequest::MembershipChange(MembershipChange::Transfer(node)) => {
            return execute_change(context, active, MembershipChange::Transfer(node))
                .await
                .map(|()| String::new());
        }
        LeaderRequest::MembershipChange(change) => execute_change(context, active, change).await?,
    }

    // `/zookeeper/config` should show the change when the client gets its answer.
    config::publish_later(context, active).await;
    Ok(String::new())
}

async fn execute_change(
    context: &Arc<NodeContext>,
    active: &Active,
    change: MembershipChange,
) -> Result<(), RequestError> {
    let handle = &active.handle;
    match change {
        MembershipChange::Add { peer, voter } => {
            let (node, votes, replaces) = match added_before(context, active, &peer).await {
                Some((node, replaces))
                    if replaces.is_some() || (voter && !member(active, node)?.voter) =>
                {
                    (node, true, replaces)
                }
                // This refuses a member for which nothing is left to do.
                _ => add_as_learner(context, active, &peer, voter, None).await?,
            };
            if votes { make_voter(active, node, replaces, CHANGE_DEADLINE).await } else { Ok(()) }
        }
        MembershipChange::Promote(node) => {
            if member(active, node)?.voter {
                return Err(refuse(format!("node {node} votes already")));
            }
            make_voter(active, node, None, Duration::from_secs(10)).await
        }
        MembershipChange::Remove(node) => {
            let _changing = active.admission.changing.lock().await;
            if member(active, node)?.voter {
                quorum_without(active, &[node], &[])?;
                hand_over_if_leaving(active, node).await?;
            }
            handle.remove(node).await.map(drop).map_err(request_error)
        }
        MembershipChange::Replace { old, new } => {
            if !member(active, old)?.voter {
                return Err(refuse(format!(
                    "node {old} does not vote: remove it, and promote node {new}"
                )));
            }
            if member(active, new)?.voter {
                return Err(refuse(format!("node {new} votes already: remove node {old} instead")));
            }
            make_voter(active, new, Some(old), Duration::from_secs(10)).await
        }
        MembershipChange::Transfer(NodeId(0)) => match successor(active) {
            Some(successor) => handle.transfer_leader(successor).await.map_err(request_error),
            None => Err(refuse("there is no other voter that could lead; add one first")),
        },
        MembershipChange::Transfer(node) => {
            if !member(active, node)?.voter {
                return Err(refuse(format!(
                    "node {node} does not vote, so it cannot lead: promote it first"
                )));
            }
            if node != active.identity.node && !answers(active, &member(active, node)?) {
                return Err(refuse(format!(
                    "node {node} does not answer, so it cannot lead: choose another"
                )));
            }
            handle.transfer_leader(node).await.map_err(request_error)
        }
    }
}

/// Returns the id of the node at an address if it is a member with this address already, and the
/// voter that it has still to replace. A repeated `member add` then does only what is left.
async fn added_before(
    context: &NodeContext,
    active: &Active,
    peer: &str,
) -> Option<(NodeId, Option<NodeId>)> {
    let members = active.handle.membership().members;
    let expected = members.iter().find(|seen| seen.member.peer == peer).map(|seen| seen.id);
    let answer = context
        .peers()
        .call_at(peer, expected, wire::INFO, bytes::Bytes::new(), ASK_DEADLINE)
        .await
        .ok()?;

    let info: Info = wire::decode(&answer).ok()?;
    let node =
        info.node.filter(|_| !info.dormant && info.cluster == Some(active.identity.cluster))?;

    let at_its_address = || members.iter().filter(|seen| seen.member.peer == info.address.peer);
    let is_member = at_its_address().any(|seen| seen.id == node);
    let replaces = at_its_address().find(|seen| seen.voter && seen.id != node).map(|seen| seen.id);
    is_member.then_some((node, replaces))
}

/// Handles a request of a joining node: to be added, or to get its vote.
async fn handle_join(
    context: &Arc<NodeContext>,
    active: &Active,
    request: JoinRequest,
) -> Result<(), RequestError> {
    if let Some(node) = request.node {
        let found = member(active, node)?;
        if found.member.peer != request.address.peer {
            return Err(refuse(format!(
                "node {node} is at {}, not at {}",
                found.member.peer, request.address.peer
            )));
        }
        if settled(active, node, request.was) {
            return Ok(());
        }
        if let Some(old) = request.was {
            check_replaceable(
                active,
                old,
                &request.address.peer,
                Some(node.0 % MEMBERS_MAX).filter(|_| context.tls().peer().is_some()),
            )?;
        }
        return make_voter(active, node, request.was, Duration::from_secs(10)).await;
    }

    let at_its_place = |seen: &MemberStatus| seen.member.peer == request.address.peer;
    let known = active.handle.membership().members.iter().any(at_its_place);
    let hash = match &request.token {
        Some(token) => Some(known_token(context, active, token)).flatten(),
        None => None,
    };
    if !known && hash.is_none() {
        let detail = format!(
            "no member is expected at {}, and its join token is missing, used, expired or of an \
             earlier leader: get one with `quorate cluster token`, or run `quorate member add {}`",
            request.address.peer, request.address.peer
        );
        return Err(RequestError::new(Code::AuthFailed, detail));
    }

    add_as_learner(context, active, &request.address.peer, true, request.was).await?;
    if let Some(hash) = hash {
        active.admission.tokens.lock().remove(&hash);
    }
    Ok(())
}

/// Gives the node at an address a new id, adds it as a learner and asks it to join. Returns its id,
/// whether it is to vote, and the member that it replaces: `was`, or the one at the same address,
/// which has lost its data.
pub(crate) async fn add_as_learner(
    context: &Arc<NodeContext>,
    active: &Active,
    peer: &str,
    votes: bool,
    was: Option<NodeId>,
) -> Result<(NodeId, bool, Option<NodeId>), RequestError> {
    // The new node looks for its leader at the addresses in the membership.
    moving::correct(context, active).await?;
    let _changing = active.admission.changing.lock().await;

    // The recorded address is called, not one that the sender names: only the node that listens
    // there can be the one. If a member at this address has lost its data, its certificate is still
    // valid for that member, and perhaps not for the host's address.
    let members = active.handle.membership().members;
    let lost = members.iter().find(|seen| seen.member.peer == peer).map(|seen| seen.id);
    let answer =
        context.peers().call_at(peer, lost, wire::INFO, bytes::Bytes::new(), ASK_DEADLINE).await;
    let info: Info = wire::decode(
        &answer
            .map_err(|error| refuse(format!("{error}; start it first, on an empty directory")))?,
    )?;

    if !info.dormant {
        return Err(refuse(match info.cluster {
            Some(cluster) if cluster == active.identity.cluster => {
                format!("{peer} is node {} of this cluster already", info.node.unwrap_or_default())
            }
            Some(cluster) => {
                format!(
                    "{peer} belongs to cluster {cluster:032x}; start it on an empty directory and \
                     ask again"
                )
            }
            None => format!("{peer} is about to join a cluster; look at `quorate member ls`"),
        }));
    }

    let number = number(context, peer, lost).await?;
    if let Some(old) = was {
        check_replaceable(active, old, &info.address.peer, number)?;
    }

    let same = |seen: &MemberStatus| seen.member.peer == info.address.peer || was == Some(seen.id);
    let (before, stale): (Vec<_>, Vec<_>) =
        active.handle.membership().members.into_iter().filter(same).partition(|seen| seen.voter);
    if let Some(lost) = before.iter().find(|seen| seen.id == active.identity.node) {
        return Err(refuse(format!(
            "node {} leads and is healthy; {peer} is its own address",
            lost.id
        )));
    }

    if let Some(number) = number
        && let Some(other) = active.handle.membership().members.iter().find(|seen| {
            seen.id.0 % MEMBERS_MAX == number
                && seen.member.peer != info.address.peer
                && was != Some(seen.id)
        })
    {
        return Err(refuse(format!(
            "the certificate of {peer} is for member {number}, and so is that of node {} at {}: \
             make another one for it with `quorate cert node`",
            other.id, other.member.peer
        )));
    }

    // Learners at this address have lost their data, too, or have never finished joining.
    for seen in stale {
        active.handle.remove(seen.id).await.map_err(request_error)?;
    }

    let replaces = before.first().map(|seen| seen.id);
    let votes = votes || replaces.is_some();
    let node = fresh_id(context, active, number);
    active.handle.add_learner(node, info.address.clone()).await.map_err(request_error)?;

    let members =
        active.handle.membership().members.into_iter().map(|seen| (seen.id, seen.member)).collect();
    let join = Join { cluster: active.identity.cluster, node, members, votes, replaces };
    if let Err(error) =
        context.peers().call_at(peer, lost, wire::JOIN, wire::encode(&join), JOIN_DEADLINE).await
    {
        // It may have joined nevertheless; then it asks for its vote, learns that it is not a
        // member, and gets none.
        active.handle.remove(node).await.map_err(request_error)?;
        return Err(refuse(format!("{error}; it was not added: try again")));
    }

    tracing::info!(target: LOG_TARGET, %node, %peer, ?replaces, "a node joins");
    Ok((node, votes, replaces))
}

/// Checks whether the node at `peer` may replace a member: it must be the same machine, or the
/// member must be unavailable, and with TLS the certificate must have that member's number. A token
/// lets a node in, but removes no running member.
///
/// Errors: `BadArguments` with the next step.
fn check_replaceable(
    active: &Active,
    old: NodeId,
    peer: &str,
    number: Option<u64>,
) -> Result<(), RequestError> {
    let Some(seen) = active.handle.membership().members.into_iter().find(|seen| seen.id == old)
    else {
        return Ok(());
    };

    if seen.member.peer == peer {
        return Ok(());
    }
    if answers(active, &seen) {
        return Err(refuse(format!(
            "node {old} at {} is running, so the node at {peer} cannot replace it; start that one \
             on an empty directory",
            seen.member.peer
        )));
    }

    match number {
        Some(number) if number != old.0 % MEMBERS_MAX => Err(refuse(format!(
            "the certificate of {peer} is for member {number}, so it cannot replace node {old}; \
             start it on an empty directory, or use `quorate member replace`"
        ))),
        _ => Ok(()),
    }
}

/// Returns the member number in the certificate of the node at an address; `None` without TLS.
/// `lost`: the member that is expected there.
///
/// Errors: `BadArguments` if the certificate is not trusted, or has no such number.
pub(crate) async fn number(
    context: &NodeContext,
    address: &str,
    lost: Option<NodeId>,
) -> Result<Option<u64>, RequestError> {
    let certificate = if address == context.address().peer {
        context.tls().peer().map(|endpoint| endpoint.certificate())
    } else {
        context
            .peers()
            .certificate(address, lost)
            .await
            .map_err(|error| refuse(error.to_string()))?
    };

    let Some(certificate) = certificate else { return Ok(None) };
    let number = certificate.members.first().copied().ok_or_else(|| {
        refuse(format!(
            "the certificate of {address} names no member from 1 to {}: make one with `quorate \
             cert node`",
            MEMBERS_MAX - 1
        ))
    })?;
    Ok(Some(number))
}

/// Returns an unused id: 31 random bits, and below them the number in the certificate, if there is
/// one.
fn fresh_id(context: &NodeContext, active: &Active, number: Option<u64>) -> NodeId {
    let members = active.handle.membership().members;
    loop {
        let drawn = context.seams().random.next_u64() >> 33;
        let id = NodeId(number.map_or(drawn, |number| drawn * MEMBERS_MAX + number));
        if drawn > 0 && members.iter().all(|seen| seen.id != id) {
            return id;
        }
    }
}

/// Makes a learner a voter once it has caught up, in place of another if one is named.
async fn make_voter(
    active: &Active,
    node: NodeId,
    replaces: Option<NodeId>,
    limit: Duration,
) -> Result<(), RequestError> {
    caught_up(active, node, limit).await?;
    let _changing = active.admission.changing.lock().await;
    let now = active.handle.membership();
    let replaces = replaces.filter(|old| now.members.iter().any(|seen| seen.id == *old));

    if member(active, node)?.voter {
        // Another request has already done it; the old id may still have to be removed.
        return match replaces {
            Some(old) => active.handle.remove(old).await.map(drop).map_err(request_error),
            None => Ok(()),
        };
    }

    let Some(old) = replaces else {
        return active.handle.promote([node].into()).await.map(drop).map_err(request_error);
    };

    quorum_without(active, &[old], &[node])?;
    hand_over_if_leaving(active, old).await?;
    active.handle.replace(old, node, now.index).await.map(drop).map_err(request_error)
}

/// Waits until a learner has caught up.
///
/// Errors: `NoLeader` if this node no longer leads, `OperationTimeout` with the next step.
pub(crate) async fn caught_up(
    active: &Active,
    node: NodeId,
    limit: Duration,
) -> Result<(), RequestError> {
    let deadline = Instant::now() + limit;
    loop {
        let seen = member(active, node)?;
        let last = active.handle.metrics().last_log;
        let lag = last.saturating_sub(seen.matched.unwrap_or(0));
        if seen.voter || (lag <= LAG_MAX_ENTRIES && answers(active, &seen)) {
            return Ok(());
        }

        if !active.handle.leadership().borrow().is_leader {
            return Err(Code::NoLeader.into());
        }
        if Instant::now() >= deadline {
            return Err(RequestError::new(
                Code::OperationTimeout,
                format!(
                    "node {node} is a learner and lags by {lag} entries, more than \
                     {LAG_MAX_ENTRIES}; it gets its vote when it has caught up: watch `quorate \
                     member ls`, then `quorate member promote {node}`"
                ),
            ));
        }

        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Hands the leadership over if this node itself is to be removed. The error `NoLeader` then sends
/// the caller to the new leader.
async fn hand_over_if_leaving(active: &Active, removed: NodeId) -> Result<(), RequestError> {
    if removed != active.identity.node {
        return Ok(());
    }
    let successor = successor(active)
        .ok_or_else(|| refuse("the last voter cannot be removed; add another first"))?;
    active.handle.transfer_leader(successor).await.map_err(request_error)?;
    Err(Code::NoLeader.into())
}

/// Checks that a quorum of the voters without `going` and with `coming` answers.
///
/// Errors: `NewConfigNoQuorum` if there would be no voters, or too few of them answer.
pub(crate) fn quorum_without(
    active: &Active,
    removed: &[NodeId],
    added: &[NodeId],
) -> Result<(), RequestError> {
    let members = active.handle.membership().members;
    let voters: Vec<&MemberStatus> = members
        .iter()
        .filter(|seen| (seen.voter && !removed.contains(&seen.id)) || added.contains(&seen.id))
        .collect();

    let here = voters.iter().filter(|seen| answers(active, seen)).count();
    if here > voters.len() / 2 {
        return Ok(());
    }
    Err(RequestError::new(
        Code::NewConfigNoQuorum,
        match voters.len() {
            0 => "the last voter cannot be removed; add another first, with `quorate member add`"
                .to_owned(),
            voters => format!(
                "only {here} of the {voters} remaining voters answer, {} are needed; start the \
                 others or add new ones first",
                voters / 2 + 1
            ),
        },
    ))
}

/// A leader that was elected a moment ago has had contact with few voters, which says nothing about
/// the others. So they are asked, and if they answer, this waits for their next acknowledgement.
/// Otherwise a request would fail for lack of a quorum in a healthy cluster.
async fn ask_silent_voters(active: &Active) {
    let is_silent = |node: NodeId| {
        let members = active.handle.membership().members;
        members.iter().any(|seen| seen.id == node && seen.voter && seen.silent.is_none())
    };

    let wait_for_answer = async |node: NodeId| {
        if active.peers.call(node, wire::STATUS, bytes::Bytes::new(), ASK_DEADLINE).await.is_err() {
            return;
        }
        let deadline = Instant::now() + ASK_DEADLINE;
        while is_silent(node)
            && active.handle.leadership().borrow().is_leader
            && Instant::now() < deadline
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };

    let others = active.handle.membership().members.into_iter().map(|seen| seen.id);
    let silent = others.filter(|id| *id != active.identity.node && is_silent(*id));
    futures::future::join_all(silent.map(wait_for_answer)).await;
}

/// Whether the leader has had an answer of a member lately.
pub(crate) fn answers(active: &Active, seen: &MemberStatus) -> bool {
    seen.id == active.identity.node
        || seen.silent.is_some_and(|silent| silent < Duration::from_secs(3))
}

fn member(active: &Active, node: NodeId) -> Result<MemberStatus, RequestError> {
    let members = active.handle.membership().members;
    let known: Vec<String> = members.iter().map(|seen| seen.id.to_string()).collect();
    members.into_iter().find(|seen| seen.id == node).ok_or_else(|| {
        refuse(format!("node {node} is no member; the members are {}", known.join(", ")))
    })
}

fn create_join_token(context: &NodeContext, active: &Active) -> Result<String, RequestError> {
    let token = format!("{:032x}", context.random_u128());
    let now = context.seams().clock.boot_ms();
    let mut tokens = active.admission.tokens.lock();
    tokens.retain(|_, until| *until > now);
    if tokens.len() >= TOKENS_MAX {
        return Err(RequestError::new(
            Code::LimitExceeded,
            format!(
                "there are {TOKENS_MAX} unused join tokens already; use them, or wait until they \
                 expire"
            ),
        ));
    }

    tokens.insert(Sha256::digest(&token).into(), now + u64::from(TOKEN_SECONDS) * 1_000);
    Ok(token)
}

/// Returns the hash of a token that is valid now. Looked up by hash, so that the time of the
/// comparison reveals nothing about the token.
fn known_token(context: &NodeContext, active: &Active, token: &str) -> Option<[u8; 32]> {
    let hash: [u8; 32] = Sha256::digest(token.trim()).into();
    let now = context.seams().clock.boot_ms();
    active.admission.tokens.lock().get(&hash).is_some_and(|until| *until > now).then_some(hash)
}

fn refuse(detail: impl Into<String>) -> RequestError {
    RequestError::new(Code::BadArguments, detail)
}

pub(crate) fn request_error(error: raft::Error) -> RequestError {
    let code = match &error {
        raft::Error::NotLeader(_) | raft::Error::NoQuorum(_) => Code::NoLeader,
        raft::Error::Refused(_) => Code::ReconfigInProgress,
        raft::Error::Closed(_) => Code::Closing,
        raft::Error::Timeout(_) => Code::OperationTimeout,
    };
    RequestError::new(code, error.to_string())
}
