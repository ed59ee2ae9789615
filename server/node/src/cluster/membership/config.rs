//! `/zookeeper/config`: the leader writes to the state who the members are, and where ZooKeeper's
//! clients reach them.
//!
//! After each change of membership and once a second, the leader asks every member for the address
//! of its ZooKeeper port, and proposes the list if it differs from the current one. So the list
//! also follows a member that comes back at another port, and if a leader fails before it has
//! published a change, the next leader does. The last known address of a member that does not
//! answer is kept. A cluster that never had a second member leaves the list empty, as a standalone
//! server does.
//!
//! Not here: the text and when it changes (core/tree `config.rs`), the feature level below which
//! nothing is proposed.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId};
use quorate_raft::MembershipStatus;
use quorate_tree::{
    Body, FEATURE_LEVEL_SIGNED_RECIPES, Origin,
    config::{Config, Server},
};
use tokio::time::Instant;

use crate::{
    cluster::wire,
    node::{Active, NodeContext},
    replication::leader::{propose, read_state},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::config";

/// If a member doesn't report the address of its ZooKeeper port within this time, the last known
/// one is kept.
const ASK_DEADLINE: Duration = Duration::from_secs(1);

/// Time between two checks whether a change has been applied here.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Maximum time to publish a change, including elections.
const PUBLISH_DEADLINE: Duration = Duration::from_secs(10);

/// Updates `/zookeeper/config` once the membership is applied here, if this node leads and the list
/// has changed. Returns when the new list is applied, too. The caller holds the lock on changes of
/// membership, so that an older list never follows a newer one.
///
/// Errors: `NoLeader` if it could not be published in time; the leader tries again within a second
/// or two.
pub(crate) async fn publish(context: &NodeContext, active: &Active) -> Result<(), RequestError> {
    let deadline = Instant::now() + PUBLISH_DEADLINE;
    while settled(active).is_none() {
        if Instant::now() > deadline {
            return Err(active.registry.proposer().no_leader());
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    let Some(servers) = changed_servers(context, active, |_| true).await else { return Ok(()) };
    let make = |origin| Body::Config { servers: servers.clone(), origin };
    super::levels::propose_and_wait(active, deadline, make).await.map(drop)
}

/// Publishes a finished change of membership. If that fails now, the change is still valid and is
/// published later.
pub(crate) async fn publish_later(context: &NodeContext, active: &Active) {
    let _changing = active.admission.changing.lock().await;
    if reconfiguring(active) {
        return;
    }
    if let Err(error) = publish(context, active).await {
        tracing::info!(
            target: LOG_TARGET,
            node = %active.identity.node,
            reason = %error,
            "/zookeeper/config is updated later"
        );
    }
}

/// Proposes the current list without waiting, in the leader's rounds; asks only the members that
/// are known to answer.
pub(crate) async fn keep_published(
    context: &NodeContext,
    active: &Active,
    term: u64,
    answer: impl Fn(NodeId) -> bool,
) {
    // A running change of membership publishes its result itself.
    let Ok(_changing) = active.admission.changing.try_lock() else { return };
    if reconfiguring(active) {
        return;
    }
    if let Some(servers) = changed_servers(context, active, answer).await {
        let body = Body::Config { servers, origin: Origin::default() };
        propose(&active.handle, &active.stamper, term, &body);
    }
}

/// Whether a `reconfig` is in progress; it publishes all of its changes at its end.
fn reconfiguring(active: &Active) -> bool {
    active.admission.reconfiguring.try_lock().is_err()
}

/// Returns the membership, unless it is changing or not applied here yet.
fn settled(active: &Active) -> Option<MembershipStatus> {
    let now = active.handle.membership();
    let applied = now.index.is_some_and(|index| index <= *active.handle.applied().borrow());
    (applied && !now.joint).then_some(now)
}

/// Returns the published list; `None` if the feature level has none.
async fn published_config(active: &Active) -> Result<Option<Config>, RequestError> {
    read_state(&active.handle, |state| {
        (state.feature_level() >= FEATURE_LEVEL_SIGNED_RECIPES).then(|| state.config())
    })
    .await
    .ok_or_else(|| Code::Closing.into())
}

/// Returns the current list, if it differs from the published one.
async fn changed_servers(
    context: &NodeContext,
    active: &Active,
    answer: impl Fn(NodeId) -> bool,
) -> Option<Vec<Server>> {
    let now = settled(active)?;
    if !active.handle.leadership().borrow().is_leader {
        return None;
    }

    let before = published_config(active).await.ok().flatten()?;
    if before.servers.is_empty() && now.members.len() < 2 {
        return None;
    }

    let own = active.identity.node;
    let members = now.members.iter().map(|seen| seen.id).filter(|id| *id == own || answer(*id));
    let answers =
        join_all(members.map(|id| async move { Some((id, reached(context, active, id).await?)) }))
            .await;
    let clients: BTreeMap<NodeId, Option<String>> = answers.into_iter().flatten().collect();

    let known = |id: NodeId, peer: &str| {
        before.servers.iter().find(|server| server.id == id && server.peer == peer)?.client.clone()
    };
    let servers: Vec<Server> = now
        .members
        .into_iter()
        .map(|seen| {
            let client =
                clients.get(&seen.id).cloned().unwrap_or_else(|| known(seen.id, &seen.member.peer));
            Server { id: seen.id, peer: seen.member.peer, voter: seen.voter, client }
        })
        .collect();

    (Config { servers: servers.clone(), version: before.version }.text() != before.text())
        .then_some(servers)
}

/// Returns the address at which ZooKeeper's clients reach a member, if it has one; the outer
/// `None`: it does not answer.
async fn reached(context: &NodeContext, active: &Active, id: NodeId) -> Option<Option<String>> {
    if id == active.identity.node {
        return Some(context.zookeeper_advertised());
    }
    let answer = active.peers.call(id, wire::ZOOKEEPER, Bytes::new(), ASK_DEADLINE).await.ok()?;
    wire::decode(&answer).ok()
}
