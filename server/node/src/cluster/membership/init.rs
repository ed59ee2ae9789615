//! Creates a cluster (rules.md 6): `cluster init` asks every node of `--join` for a promise. Only
//! when all have promised, on disk, does the node that received the command start consensus.
//!
//! An interrupted init is finished by running it again: promises to the same cluster are kept, and
//! the founder initialises consensus whenever it starts with an empty log. Init fails if a peer
//! cannot be reached, belongs to a cluster, has promised to belong to another one, or was started
//! with other peers.
//!
//! Not here: later joins (`members.rs`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId};
use quorate_raft::Member;

use super::members::number;
use crate::{
    cluster::wire::{self, Info, Promise},
    node::{NodeContext, identity::Identity},
};

/// If a peer does not answer within this time, init fails and names it as unreachable.
const ASK_DEADLINE: Duration = Duration::from_secs(5);

/// Before it answers, a peer writes its promise to disk, and allocates, writes and syncs its log:
/// on a slow disk this takes many seconds. A failed peer was already found by the question before.
const PROMISE_DEADLINE: Duration = Duration::from_secs(60);

/// Creates the cluster from this node.
///
/// Errors: `BadArguments` with a sentence that names the peer and what to do.
pub async fn init(context: &Arc<NodeContext>, single: bool) -> Result<Identity, RequestError> {
    let founding = context.clone();
    context.run_to_completion(async move { create_cluster(&founding, single).await }).await
}

async fn create_cluster(
    context: &Arc<NodeContext>,
    single: bool,
) -> Result<Identity, RequestError> {
    if let Some(what) = context.waits_for().filter(|_| context.is_starting()) {
        return Err(RequestError::new(Code::Behind, what));
    }
    if let Some(identity) = context.identity()?
        && context.info().await.alive
    {
        return Err(refuse(format!(
            "this node belongs to cluster {:032x} already",
            identity.cluster
        )));
    }
    if let Some(Identity { lost: Some(_), cluster, .. }) = context.identity()? {
        return Err(refuse(lost_data_message(cluster)));
    }

    let own = context.address();
    let mut addresses = context.options().join.clone();
    if addresses.is_empty() || single {
        if !single {
            return Err(refuse(
                "this node was started without --join; list all nodes there, or ask for a single \
                 node",
            ));
        }
        addresses = vec![own.peer.clone()];
    }

    let mut infos = Vec::new();
    for address in &addresses {
        infos.push((address.clone(), info_of(context, address).await?));
    }
    if !infos.iter().any(|(_, info)| info.address == own) {
        return Err(refuse(format!(
            "--join does not list this node itself: its peer address is {}",
            own.peer
        )));
    }

    let listed: BTreeSet<&String> = addresses.iter().collect();
    for (address, info) in &infos {
        if info.alive {
            let cluster = info.cluster.unwrap_or_default();
            return Err(refuse(format!(
                "{address} belongs to the running cluster {cluster:032x}; start it on an empty \
                 directory"
            )));
        }
        if !single && info.join.iter().collect::<BTreeSet<_>>() != listed {
            return Err(refuse(format!(
                "{address} was started with --join {}, this node with {}; start all nodes with the \
                 same list",
                info.join.join(","),
                addresses.join(",")
            )));
        }
    }

    let members = assign_ids(context, &infos).await?;

    // An interrupted init has left promises: its cluster id is used again, so that they remain
    // valid.
    let before = infos.iter().find_map(|(_, info)| info.cluster);
    let cluster = before.unwrap_or_else(|| context.random_u128());
    for ((node, _), (address, info)) in members.iter().zip(&infos) {
        if info.cluster.is_some_and(|promised| promised != cluster) {
            return Err(refuse(format!(
                "{address} has agreed to join cluster {:032x}; start it on an empty directory",
                info.cluster.unwrap_or_default()
            )));
        }
        if info.address == own {
            continue;
        }
        let promise = Promise { cluster, node: *node, members: members.clone() };
        let answer = context
            .peers()
            .call_address(address, wire::PROMISE, wire::encode(&promise), PROMISE_DEADLINE)
            .await;
        answer.map_err(|error| refuse(format!("{address} did not agree to join: {error}")))?;
    }

    let node = members
        .iter()
        .find(|(_, member)| *member == own)
        .map(|(node, _)| *node)
        .expect("checked above");
    let identity = Identity { cluster, node, members, founder: true, ..Identity::default() };
    let _identity_lock = context.identity_lock().lock().await;
    context.promise(identity.clone()).await?;
    Ok(identity)
}

/// Gives each founding node its id.
///
/// Errors: two certificates are for the same member.
async fn assign_ids(
    context: &NodeContext,
    infos: &[(String, Info)],
) -> Result<Vec<(NodeId, Member)>, RequestError> {
    let mut members: Vec<(NodeId, Member)> = Vec::new();
    for (at, (address, info)) in infos.iter().enumerate() {
        // With TLS a node's certificate has its member number; otherwise its position in the list
        // decides.
        let node = NodeId(number(context, address, None).await?.unwrap_or(at as u64 + 1));
        if let Some((_, other)) = members.iter().find(|(seen, _)| *seen == node) {
            return Err(refuse(format!(
                "the certificates of {} and {address} are both for member {node}: make a new one \
                 for one of the two with `quorate cert node`",
                other.peer
            )));
        }
        members.push((node, info.address.clone()));
    }

    Ok(members)
}

/// Stores this node's promise to belong to a new cluster.
///
/// Errors: `BadArguments` if this node belongs to another cluster or has promised something else.
pub async fn promise(context: &Arc<NodeContext>, promise: Promise) -> Result<(), RequestError> {
    let promising = context.clone();
    context.run_to_completion(async move { store_promise(&promising, promise).await }).await
}

async fn store_promise(context: &Arc<NodeContext>, promise: Promise) -> Result<(), RequestError> {
    let identity = Identity {
        cluster: promise.cluster,
        node: promise.node,
        members: promise.members,
        ..Identity::default()
    };

    let _identity_lock = context.identity_lock().lock().await;
    match context.identity()? {
        Some(Identity { lost: Some(_), cluster, .. }) => Err(refuse(lost_data_message(cluster))),
        Some(before) if before.cluster != identity.cluster => Err(refuse(format!(
            "this node has agreed to join cluster {:032x}, not {:032x}",
            before.cluster, identity.cluster
        ))),
        Some(before) if before.node != identity.node || before.members != identity.members => {
            Err(refuse(format!(
                "this node has agreed to join as node {} with another list of members",
                before.node
            )))
        }
        Some(_) => Ok(()),
        None => context.promise(identity).await,
    }
}

/// Asks a node for its state.
///
/// Errors: `BadArguments` if it can't be reached.
pub(crate) async fn info_of(
    context: &Arc<NodeContext>,
    address: &str,
) -> Result<Info, RequestError> {
    if address == context.address().peer {
        return Ok(context.info().await);
    }
    let answer = context
        .peers()
        .call_address(address, wire::INFO, bytes::Bytes::new(), ASK_DEADLINE)
        .await
        .map_err(|error| {
            refuse(format!("{error}; start it with the same --join line and ask again"))
        })?;
    wire::decode(&answer)
}

fn lost_data_message(cluster: u128) -> String {
    format!(
        "this node has lost its data of cluster {cluster:032x} and waits until that cluster adds \
         it again; to give this up, start it on an empty directory"
    )
}

fn refuse(detail: impl Into<String>) -> RequestError {
    RequestError::new(Code::BadArguments, detail)
}
