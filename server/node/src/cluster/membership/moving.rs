//! Handles nodes whose addresses differ from the membership: restored from a backup under a default
//! address, with a new IP address, or started with other flags.
//!
//! Every second each node compares its own entry in the membership with the addresses that it
//! listens on. If they differ, it reports its addresses to all members that it can find, and to
//! those of `--join`, since the others may have moved, too. A node that receives the report checks
//! it, and connects to the new address from now on; the leader records it in the membership. A
//! leader whose own entry is wrong corrects it itself. A node without contact to a leader sends a
//! report, too, so that an outdated one is corrected.
//!
//! A node reports only itself, and with TLS its certificate has to be for that member. A report is
//! accepted if the new address answers as that node, while the old one does not: otherwise two
//! nodes that run on copies of one directory could not be distinguished.
//!
//! Not here: which address is used until the membership is changed
//! (`server/raft/src/addresses.rs`), nodes that belong to no cluster (`joining.rs`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::{join, join_all};
use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId};
use quorate_raft::{Member, PeerError};
use tokio::time::timeout;

use super::{
    joining::{in_contact, info, members},
    members::request_error,
};
use crate::{
    cluster::wire::{self, AddressReport, Info, Refused},
    node::{Active, NodeContext},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::moving";

/// Time between two comparisons.
const EVERY: Duration = Duration::from_secs(1);

/// A report is answered once the leader has recorded it, which may have to wait for another change
/// of membership.
const REPORT_DEADLINE: Duration = Duration::from_secs(5);

/// Runs while a node belongs to a cluster.
pub async fn run(context: Weak<NodeContext>) {
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    // Log index of the membership that is stored in the node's identity.
    let mut stored_index = None;
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        // The node stores its services right after it has started this task.
        let Some(active) = context.active() else { continue };

        check_addresses(&context, &active).await;
        let index = members(&active).map(|members| members.index);
        if index.is_some() && index != stored_index {
            let now = active
                .handle
                .membership()
                .members
                .into_iter()
                .map(|seen| (seen.id, seen.member))
                .collect();
            match context.keep_members(active.identity.node, now).await {
                Ok(()) => stored_index = index,
                Err(error) => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        node = %active.identity.node,
                        %error,
                        "the members cannot be stored beside the log"
                    );
                }
            }
        }
    }
}

/// Compares this node's addresses with the membership, and reports them if they differ.
async fn check_addresses(context: &Arc<NodeContext>, active: &Active) {
    let node = active.identity.node;
    let own = context.address();
    let recorded = recorded(active, node);
    if recorded.as_ref() == Some(&own) {
        context.set_notice(None);
        if !in_contact(active) {
            report(context, active, &own).await;
        }
        return;
    }

    let outcome = correct(context, active).await;
    let Some(recorded) = recorded else { return };
    let why = match outcome {
        Ok(()) if self::recorded(active, node).as_ref() == Some(&own) => {
            return context.set_notice(None);
        }
        // The change has not reached this node's log yet.
        Ok(()) if in_contact(active) => return,
        Ok(()) => "no leader has recorded it yet".to_owned(),
        Err(error) => error.detail,
    };

    context.set_notice(Some(format!(
        "node {node} is reached at {}, but the membership says {}: {why}",
        differing_addresses(&own, &recorded),
        differing_addresses(&recorded, &own)
    )));
}

/// Reports this node's addresses to the other members, and records them if it leads itself.
///
/// Errors: other members cannot reach it there; then nothing is recorded.
pub(crate) async fn correct(
    context: &Arc<NodeContext>,
    active: &Active,
) -> Result<(), RequestError> {
    let node = active.identity.node;
    let own = context.address();
    if recorded(active, node).as_ref() == Some(&own) {
        return Ok(());
    }

    let answers = report(context, active, &own).await;
    if !answers.iter().any(Result::is_ok)
        && let Some(Err(refusal)) = answers.into_iter().find(Result::is_err)
    {
        return Err(refusal);
    }

    if active.handle.leadership().borrow().is_leader {
        let _changing = active.admission.changing.lock().await;
        record(active, node, &own).await?;
    }
    Ok(())
}

fn recorded(active: &Active, node: NodeId) -> Option<Member> {
    active
        .handle
        .membership()
        .members
        .into_iter()
        .find(|seen| seen.id == node)
        .map(|seen| seen.member)
}

/// Returns the addresses that differ from those of `other`, as text.
fn differing_addresses(member: &Member, other: &Member) -> String {
    let named = [
        ("peer", &member.peer, &other.peer),
        ("client", &member.client, &other.client),
        ("http", &member.http, &other.http),
    ];
    let differ = named.into_iter().filter(|(_, here, there)| here != there);
    let texts = differ
        .map(|(name, here, _)| format!("{name} {}", if here.is_empty() { "(none)" } else { here }));
    texts.collect::<Vec<_>>().join(", ")
}

/// Reports this node's addresses to every node that may be a member. Returns the answers of those
/// that know it as one.
async fn report(
    context: &Arc<NodeContext>,
    active: &Active,
    own: &Member,
) -> Vec<Result<(), RequestError>> {
    // The member that is expected at each address; at the addresses of `--join`, any node may
    // answer.
    let mut targets: BTreeMap<String, Option<NodeId>> =
        context.options().join.iter().map(|peer| (peer.clone(), None)).collect();
    let recorded =
        active.handle.membership().members.into_iter().map(|seen| (seen.id, seen.member));
    let dialled = active.peers.members();
    let known = active.identity.members.iter().cloned().chain(recorded);
    let known = known.chain(dialled.iter().map(|(id, member)| (*id, member.clone())));
    targets.extend(
        known
            .filter(|(id, _)| *id != active.identity.node)
            .map(|(id, member)| (member.peer, Some(id))),
    );
    targets.remove(&own.peer);

    let report = wire::encode(&AddressReport { node: active.identity.node, address: own.clone() });
    let calls = targets.into_iter().map(|(peer, id)| {
        let report = report.clone();
        async move {
            let call =
                active.peers.call_at(&peer, id, wire::ADDRESS_REPORT, report, REPORT_DEADLINE);
            // A host name that can't be resolved must not delay the other answers.
            match timeout(REPORT_DEADLINE, call).await.ok()? {
                Ok(answer) => {
                    let result = wire::decode::<Result<(), Refused>>(&answer)
                        .ok()?
                        .map_err(RequestError::from);
                    result
                        .as_ref()
                        .err()
                        .is_none_or(|refusal| refusal.code == Code::BadArguments)
                        .then_some(result)
                }
                // The peer belongs to another cluster, or its version knows no reports.
                Err(PeerError::Refused { reason, .. }) => {
                    tracing::debug!(
                        target: LOG_TARGET,
                        %peer,
                        reason,
                        "a report of this node's address was not accepted"
                    );
                    None
                }
                Err(_) => None,
            }
        }
    });

    join_all(calls).await.into_iter().flatten().collect()
}

/// Handles a member's report that its addresses have changed.
///
/// Errors: a sentence for the operator of that node; then nothing was changed.
pub async fn handle_report(
    context: &Arc<NodeContext>,
    from: NodeId,
    report: AddressReport,
) -> Result<(), RequestError> {
    let AddressReport { node, address } = report;
    if from != node {
        return Err(RequestError::new(
            Code::NoAuth,
            format!("node {from} may not change the address of node {node}"),
        ));
    }

    let active = context.require_active()?;
    let recorded = recorded(&active, node).ok_or(Code::NotInitialized)?;
    let dialled = active.peers.members().get(&node).cloned();
    if dialled.as_ref() != Some(&address) {
        confirm(context, &active, node, &recorded, &address).await?;
        active.peers.report(node, address.clone());
    }

    if recorded != address && active.handle.leadership().borrow().is_leader {
        let _changing = active.admission.changing.lock().await;
        record(&active, node, &address).await?;
    }
    Ok(())
}

/// Checks that a member can be reached at its new address.
///
/// Errors: it can't be, or another process is running under its id.
async fn confirm(
    context: &Arc<NodeContext>,
    active: &Active,
    node: NodeId,
    recorded: &Member,
    address: &Member,
) -> Result<(), RequestError> {
    let is_the_member =
        |info: &Info| info.cluster == Some(active.identity.cluster) && info.node == Some(node);
    let (there, before) =
        join(info(context, &address.peer, Some(node)), info(context, &recorded.peer, Some(node)))
            .await;
    let own = active.identity.node;

    match there {
        Some(info) if is_the_member(&info) => {}
        Some(info) => {
            let found =
                info.node.map_or("a node without an id".to_owned(), |id| format!("node {id}"));
            return Err(refuse(format!(
                "node {own} dialled {} and found {found}; set listen.advertise_peer to an address \
                 at which others reach it",
                address.peer
            )));
        }
        None => {
            return Err(refuse(format!(
                "node {own} gets no answer at {}; set listen.advertise_peer to an address at which \
                 others reach it",
                address.peer
            )));
        }
    }

    match before {
        Some(info) if is_the_member(&info) && info.address != *address => Err(refuse(format!(
            "node {node} is running at {} too: stop one of the two, and never start a copy of a \
             data directory",
            recorded.peer
        ))),
        _ => Ok(()),
    }
}

/// Writes a member's addresses into the membership, as the leader. The caller holds the lock on
/// changes of membership.
///
/// Errors: `NoLeader` if this node no longer leads; a sentence if the node is no longer a member.
pub(crate) async fn record(
    active: &Active,
    node: NodeId,
    address: &Member,
) -> Result<(), RequestError> {
    let before =
        recorded(active, node).ok_or_else(|| refuse(format!("node {node} is no member")))?;
    if before == *address {
        return Ok(());
    }
    active.handle.add_learner(node, address.clone()).await.map_err(request_error)?;
    let old = differing_addresses(&before, address);
    let new = differing_addresses(address, &before);
    tracing::info!(target: LOG_TARGET, member = %node, old, new, "a member has another address");
    Ok(())
}

fn refuse(detail: String) -> RequestError {
    RequestError::new(Code::BadArguments, detail)
}
