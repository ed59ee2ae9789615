//! The feature level of the cluster (rules.md 5): raises it, and refuses requests that need a
//! higher one.
//!
//! Consensus drops every command above the level, whichever node proposes it. The check here comes
//! first, on the node of the client, so that the client learns which members must be upgraded.
//!
//! Not here: which command needs which level (`Body::feature_level`).

use futures::future::join_all;
use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId};
use quorate_tree::{
    Body, FEATURE_LEVEL_BOUNDED_HOOKS, FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_ISSUERS,
    FEATURE_LEVEL_KEYS, FEATURE_LEVEL_NAMES, FEATURE_LEVEL_PLANNING, FEATURE_LEVEL_SIGNED_RECIPES,
    Origin, OriginReply,
};
use tokio::time::{Instant, timeout_at};

use crate::{
    cluster::health::status::{LEVELS, status_of},
    node::Active,
    replication::leader,
};

/// Proposes a command of an administrator, and waits until this node has applied it. `make` gets
/// the command's ticket.
///
/// Errors: those of [`require`], before anything is proposed; `NoLeader` at the deadline.
pub(crate) async fn propose_and_wait(
    active: &Active,
    deadline: Instant,
    make: impl Fn(Origin) -> Body,
) -> Result<OriginReply, RequestError> {
    let needed = make(Origin::default()).feature_level();
    require(active, needed, deadline).await?;
    active.registry.propose_and_wait(None, deadline, make).await
}

/// Returns when the cluster has this feature level. If all members support it, the level rises
/// within a second or two.
///
/// Errors: `Unimplemented`, with the members that have an older release or don't answer; those of a
/// read barrier.
pub(crate) async fn require(
    active: &Active,
    needed: u32,
    deadline: Instant,
) -> Result<(), RequestError> {
    let is_reached = || active.handle.feature_level() >= needed;
    if is_reached() {
        return Ok(());
    }

    // This node may only be behind.
    active.reader.barrier(deadline).await?;
    if is_reached() {
        return Ok(());
    }

    let supported = supported_levels(active).await;
    let obstacles: Vec<String> = supported
        .iter()
        .filter_map(|(id, levels)| match levels {
            None => Some(format!("node {id} doesn't answer")),
            Some((_, highest)) if *highest < needed => {
                Some(format!("node {id} runs an older release"))
            }
            Some(_) => None,
        })
        .collect();
    if !obstacles.is_empty() {
        let detail = format!(
            "the cluster has no {} yet: {}; try again when all members are upgraded and running",
            feature_name(needed),
            obstacles.join(", "),
        );
        return Err(RequestError::new(Code::Unimplemented, detail));
    }

    let mut applied = active.handle.applied();
    raise(active, supported.into_iter().map(|(_, levels)| levels));
    let reached = async { while !is_reached() && applied.changed().await.is_ok() {} };
    match timeout_at(deadline, reached).await {
        Ok(()) if is_reached() => Ok(()),
        _ => Err(active.registry.proposer().no_leader()),
    }
}

/// Returns what a feature level has introduced, for error messages.
fn feature_name(level: u32) -> String {
    match level {
        FEATURE_LEVEL_SIGNED_RECIPES => "signatures of recipes and no reconfig".into(),
        FEATURE_LEVEL_PLANNING => "planners".into(),
        FEATURE_LEVEL_GRANTS => "grants".into(),
        FEATURE_LEVEL_BOUNDED_HOOKS => "support for recipes that import `budget`".into(),
        FEATURE_LEVEL_NAMES => "isolated namespaces and no grants by name".into(),
        FEATURE_LEVEL_ISSUERS => "issuers of JWTs and no grants for devices".into(),
        FEATURE_LEVEL_KEYS => "keys of etcd's API".into(),
        other => format!("feature level {other}"),
    }
}

/// Asks each other member for the lowest and the highest level that it supports; `None` if it
/// doesn't answer.
async fn supported_levels(active: &Active) -> Vec<(NodeId, Option<(u32, u32)>)> {
    let members = active.handle.membership().members;
    let others =
        members.into_iter().map(|member| member.id).filter(|id| *id != active.identity.node);
    join_all(
        others
            .map(|id| async move { (id, status_of(active, id).await.map(|status| status.levels)) }),
    )
    .await
}

/// Proposes the next feature level, if this node leads and all other members have reported that
/// they support it. Returns whether it has proposed one.
pub(crate) fn raise(active: &Active, others: impl Iterator<Item = Option<(u32, u32)>>) -> bool {
    let leadership = *active.handle.leadership().borrow();
    let ranges: Option<Vec<(u32, u32)>> = others.chain([Some(LEVELS)]).collect();
    let next = ranges.and_then(|ranges| next_level(active.handle.feature_level(), &ranges));
    let Some(level) = next.filter(|_| leadership.is_leader) else { return false };

    let body = Body::SetFeature { level, origin: Origin::default() };
    leader::propose(&active.handle, &active.stamper, leadership.term, &body);
    true
}

/// Returns the next level, once every member, including learners, supports it.
pub(crate) fn next_level(now: u32, ranges: &[(u32, u32)]) -> Option<u32> {
    let common = ranges.iter().map(|(_, highest)| *highest).min()?;
    (common > now && ranges.iter().all(|(lowest, _)| *lowest <= common)).then_some(common)
}
