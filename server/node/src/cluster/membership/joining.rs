//! How a node joins a running cluster by itself: with a one-time token, or in place of the member
//! that it was before its data were lost (rules.md 1).
//!
//! A node that is not active asks the addresses of `--join` and of the members it once knew, every
//! second. A running cluster adds it under a new id, as a learner. Once it has caught up, it asks
//! again and gets its vote, in one joint change with the id that it replaces. A node that lost its
//! data has no vote until then, so it counts in no quorum: without a majority of the others it
//! stays dormant, serves no clients, and reports why.
//!
//! This module also finds out that the node is no longer a member, or never became one: it asks the
//! members that it knows, and accepts the answer of a majority.
//!
//! Not here: the leader's part (`members.rs`), creating a cluster (`init.rs`), what counts as
//! damage (`server/raft/src/`, the log).

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId};
use tokio::time::Instant;

use super::members;
use crate::{
    cluster::wire::{self, Info, Join, JoinRequest, LeaderRequest, Members, Refused},
    node::{Active, NodeContext, identity::Identity},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::joining";

/// Time between two attempts.
const EVERY: Duration = Duration::from_secs(1);

/// A member without contact to a leader for this long, in ms, asks each second whether it is still
/// a member.
const SILENCE_MS: u64 = 3_000;

/// A member with contact to a leader asks only every so many seconds.
const ASK_EVERY: u32 = 5;

/// If a majority has not known a joining node for this long, it was not added. The node is asked to
/// join only after a majority has logged it as a member, so one answer would be enough; the time is
/// for a leader that is about to try again.
const UNKNOWN_FOR: Duration = Duration::from_secs(3);

/// A node that does not answer within this time is skipped.
const INFO_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum time for adding a node, until it is asked to join.
pub(crate) const ADD_DEADLINE: Duration = Duration::from_secs(60);

/// Returns the notice of a node that waits because it must not use its identity again.
pub fn waiting(identity: &Identity) -> String {
    format!(
        "node {} must not use its id again: {}; it waits until a majority of cluster {:032x} adds \
         it under a new id; if the majority is lost for good, run `quorate recover \
         --force-new-cluster` on a surviving node",
        identity.node,
        identity.lost.as_deref().unwrap_or("its data are lost"),
        identity.cluster
    )
}

/// Runs until the node closes.
pub async fn run(context: Weak<NodeContext>) {
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    // Whether this node has become the member that it was to be, and since when the other members
    // do not know it.
    let mut belonged = false;
    let mut unknown = None;
    let mut rounds = 0_u32;
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        let Some(active) = context.active() else {
            (belonged, unknown) = (false, None);
            ask_to_join(&context).await;
            continue;
        };

        rounds += 1;
        belonged = belonged || has_become_member(&active);
        // Checked before anything that waits for a leader: a leader that does not know this node
        // never answers it.
        let checks_membership =
            rounds.is_multiple_of(ASK_EVERY) || !belongs(&active) || !in_contact(&active);
        if !checks_membership || !was_removed(&context, &active, belonged).await {
            unknown = None;
            settle(&context, &active).await;
            continue;
        }

        let since = *unknown.get_or_insert_with(Instant::now);
        let node = active.identity.node;
        let cluster = active.identity.cluster;
        if belonged {
            context.leave(format!("node {node} is no member of cluster {cluster:032x} any more"));
        } else if since.elapsed() >= UNKNOWN_FOR {
            let why = format!(
                "cluster {cluster:032x} does not know node {node}: it was not added after all"
            );
            // In a task of its own, so that this loop does not wait until the services have
            // stopped.
            let leaving = context.clone();
            context.spawn(async move { leaving.abandon_join(why).await });
        }
    }
}

/// Whether this node's own log has it as the member that it was to become. If it was promised a
/// vote and never got it, adding it may have been cancelled, and it asks again to be added.
fn has_become_member(active: &Active) -> bool {
    let Identity { node, joiner, votes, .. } = active.identity;
    !joiner
        || active
            .handle
            .membership()
            .members
            .iter()
            .any(|seen| seen.id == node && (seen.voter || !votes))
}

/// Whether this node had contact with a leader that has a quorum lately.
pub(crate) fn in_contact(active: &Active) -> bool {
    active.reader.contact().age_ms() < SILENCE_MS
}

fn belongs(active: &Active) -> bool {
    active.handle.membership().members.iter().any(|seen| seen.id == active.identity.node)
}

/// Returns the membership, if this node knows that it is committed and not changing.
pub fn members(active: &Active) -> Option<Members> {
    let now = active.handle.membership();
    let index =
        now.index.filter(|index| *index <= active.handle.metrics().committed && !now.joint)?;
    Some(Members {
        index,
        voters: now.members.iter().filter(|seen| seen.voter).map(|seen| seen.id).collect(),
        all: now.members.iter().map(|seen| seen.id).collect(),
    })
}

/// Whether the cluster has removed this node: a majority of the voters of a later membership says
/// so. Its own log may not show it, because the end of the change is not sent to it. Silence of the
/// leader does not show it either, because the link stays open.
async fn was_removed(context: &Arc<NodeContext>, active: &Active, belonged: bool) -> bool {
    let own = active.identity.node;
    let here = belongs(active);
    let known = active.handle.membership();

    let promised = active.identity.members.iter().map(|(id, member)| (member.peer.clone(), *id));
    let mut targets: BTreeMap<String, NodeId> = promised.collect();
    targets.extend(known.members.iter().map(|seen| (seen.member.peer.clone(), seen.id)));
    targets.retain(|peer, id| *peer != context.address().peer && *id != own);

    let ask_member = |(peer, id): (String, NodeId)| async move {
        let call =
            context.peers().call_at(&peer, Some(id), wire::MEMBERS, Bytes::new(), INFO_DEADLINE);
        let (members, info) = futures::future::join(call, info(context, &peer, Some(id))).await;
        let info = info.filter(|info| info.cluster == Some(active.identity.cluster))?;
        Some((info.node?, wire::decode::<Option<Members>>(&members.ok()?).ok()??))
    };
    let answers: Vec<(NodeId, Members)> =
        join_all(targets.into_iter().map(ask_member)).await.into_iter().flatten().collect();

    majority_removed(
        own,
        if belonged && here {
            known.index.map_or(0, |index| index + 1)
        } else {
            known.index.unwrap_or(0)
        },
        &answers,
    )
}

/// Whether a majority of the voters of the latest membership, at `least` or later, says that a node
/// is not a member.
fn majority_removed(node: NodeId, least: u64, answers: &[(NodeId, Members)]) -> bool {
    let later = answers.iter().map(|(_, members)| members).filter(|members| members.index >= least);
    let Some(latest) = later.max_by_key(|members| members.index) else { return false };
    let agree = answers
        .iter()
        .filter(|(voter, members)| latest.voters.contains(voter) && !members.all.contains(&node))
        .count();
    !latest.all.contains(&node) && agree > latest.voters.len() / 2
}

/// Asks a running cluster to add this node, if there is one and this node has a reason to join it.
async fn ask_to_join(context: &Arc<NodeContext>) {
    let Ok(identity) = context.identity() else { return };
    if identity.as_ref().is_some_and(|identity| identity.lost.is_none()) {
        // It has promised to belong to a cluster, and is about to become active.
        return;
    }

    let own = context.address();
    // The member that is expected at each address; at the addresses of `--join`, any node may
    // answer.
    let mut targets: BTreeMap<&String, Option<NodeId>> =
        context.options().join.iter().map(|peer| (peer, None)).collect();
    let former_members = identity.iter().flat_map(|identity| &identity.members);
    targets.extend(former_members.map(|(id, member)| (&member.peer, Some(*id))));
    targets.remove(&own.peer);
    let cluster = identity.as_ref().map(|identity| identity.cluster);
    let token = context.options().join_token.clone();

    let infos = join_all(targets.iter().map(|(address, id)| info(context, address, *id))).await;
    let member = |info: &Info| info.members.iter().any(|(_, member)| member.peer == own.peer);
    let alive: Vec<(&String, Option<NodeId>)> = targets
        .into_iter()
        .zip(infos)
        .filter_map(|(target, info)| Some((target, info?)))
        .filter(|(_, info)| {
            info.alive && cluster.is_none_or(|cluster| info.cluster == Some(cluster))
        })
        .filter(|(_, info)| token.is_some() || cluster.is_some() || member(info))
        .map(|(target, _)| target)
        .collect();

    let why = match &identity {
        Some(identity) => waiting(identity),
        None => {
            "this node is empty, but a member of a running cluster is expected at its address: \
            it waits until a majority adds it under a new id; if the majority is lost for good, \
            run `quorate recover --force-new-cluster` on a surviving node"
                .to_owned()
        }
    };

    let mut last_answer = None;
    for (address, id) in alive {
        let request = LeaderRequest::JoinRequest(JoinRequest {
            address: own.clone(),
            node: None,
            was: identity.as_ref().map(|identity| identity.node),
            token: token.clone(),
        });
        let answer = context
            .peers()
            .call_at(address, id, wire::ADMIN, wire::encode(&request), ADD_DEADLINE)
            .await;
        if context.active().is_some() {
            return;
        }
        match answer.map(|bytes| wire::decode::<Result<String, Refused>>(&bytes)) {
            Ok(Ok(Ok(_))) => return,
            Ok(Ok(Err(refused))) => last_answer = Some(refused.detail),
            Ok(Err(error)) => last_answer = Some(error.detail),
            Err(error) => last_answer = Some(error.to_string()),
        }
    }

    if let Some(last_answer) = last_answer {
        context.set_notice(Some(format!("{why} (last answer: {last_answer})")));
    }
}

/// Returns what the node at an address reports about itself, if it answers in time. `member`: the
/// member that is expected there.
pub(crate) async fn info(
    context: &NodeContext,
    address: &str,
    member: Option<NodeId>,
) -> Option<Info> {
    let answer = context
        .peers()
        .call_at(address, member, wire::INFO, Bytes::new(), INFO_DEADLINE)
        .await
        .ok()?;
    wire::decode(&answer).ok()
}

/// Asks for the vote that a joining node was promised, until it has it.
async fn settle(context: &Arc<NodeContext>, active: &Active) {
    let identity = &active.identity;
    if !identity.joiner || !identity.votes || settled(active, identity.node, identity.replaces) {
        return;
    }
    let request = JoinRequest {
        address: context.address(),
        node: Some(identity.node),
        was: identity.replaces,
        token: None,
    };

    // A failure is normal here: the leader knows why the node can't vote yet, and this node asks
    // again.
    if let Err(error) =
        members::send_to_leader(context, LeaderRequest::JoinRequest(request), ADD_DEADLINE).await
    {
        tracing::info!(
            target: LOG_TARGET,
            node = %identity.node,
            reason = %error,
            "this node does not vote yet"
        );
    }
}

/// Whether a member votes and the one that it replaces is removed, as far as this node knows.
pub(crate) fn settled(active: &Active, node: NodeId, replaces: Option<NodeId>) -> bool {
    let now = active.handle.membership();
    !now.joint
        && now.members.iter().any(|member| member.id == node && member.voter)
        && replaces.is_none_or(|old| now.members.iter().all(|member| member.id != old))
}

/// Joins a cluster at the request of its leader.
///
/// Errors: `BadArguments` if this node already belongs to a cluster; disk I/O.
pub async fn join(context: &Arc<NodeContext>, join: Join) -> Result<(), RequestError> {
    let joining = context.clone();
    context.run_to_completion(async move { become_member(&joining, join).await }).await
}

async fn become_member(context: &Arc<NodeContext>, join: Join) -> Result<(), RequestError> {
    let _identity_lock = context.identity_lock().lock().await;
    let before = context.identity()?;
    if context.active().is_some() || before.as_ref().is_some_and(|before| before.lost.is_none()) {
        return Err(RequestError::new(
            Code::BadArguments,
            format!(
                "the node at {} belongs to a cluster already; start it on an empty directory",
                context.address().peer
            ),
        ));
    }

    let identity = Identity {
        cluster: join.cluster,
        node: join.node,
        members: join.members,
        joiner: true,
        votes: join.votes,
        replaces: join.replaces,
        mismatches: before.map_or(0, |before| before.mismatches),
        ..Identity::default()
    };
    context.promise(identity).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_removed_by_a_majority_of_a_later_membership() {
        let members = |index, ids: &[u64]| {
            let ids: Vec<NodeId> = ids.iter().copied().map(NodeId).collect();
            Members { index, voters: ids.clone(), all: ids }
        };
        let node = NodeId(3);
        let old = members(5, &[1, 2, 3]);
        let new = members(9, &[1, 2]);

        assert!(majority_removed(node, 6, &[(NodeId(1), new.clone()), (NodeId(2), new.clone())]));
        assert!(
            !majority_removed(node, 6, &[(NodeId(1), new.clone()), (NodeId(2), old.clone())]),
            "one of two is no majority"
        );
        assert!(
            !majority_removed(node, 6, &[(NodeId(1), new.clone()), (NodeId(4), new.clone())]),
            "a stranger does not count"
        );
        assert!(
            !majority_removed(node, 10, &[(NodeId(1), new.clone()), (NodeId(2), new)]),
            "it has seen a later one itself"
        );
        assert!(
            !majority_removed(node, 5, &[(NodeId(1), old.clone()), (NodeId(2), old)]),
            "it is there"
        );
        assert!(!majority_removed(node, 0, &[]));
        assert!(
            majority_removed(node, 6, &[(NodeId(1), members(9, &[1]))]),
            "all that are left say so"
        );
    }
}
