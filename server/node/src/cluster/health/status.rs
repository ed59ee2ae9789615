//! The status of the cluster: what this node knows, and what the others answer.
//!
//! A node that does not answer within a second is shown as unreachable; the call itself never fails
//! for that. Not here: histories (metrics have them).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use quorate_common::{access::LOOPBACK_WARNING, error::RequestError};
use quorate_model::{Code, NodeId};
use quorate_proto::v1;
use quorate_tree::{Digest, State};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    cluster::{
        admin::service::member,
        wire::{self, NodeStatus},
    },
    node::{Active, NodeContext},
    replication::leader::read_state,
};

/// Maximum time that an unreachable node delays the answer.
const ASK_DEADLINE: Duration = Duration::from_secs(1);

/// Feature levels that this build can run, lowest and highest (rules.md 5).
pub const LEVELS: (u32, u32) =
    (quorate_tree::FEATURE_LEVEL_INITIAL, quorate_tree::FEATURE_LEVEL_LATEST);

/// Size of a backup's chunk in one message, in bytes.
const CHUNK_BYTES: usize = 256 * 1024;

/// Collects the status, asking every other member.
///
/// Errors: only while the node closes. A dormant node answers with an empty cluster.
pub async fn status(context: &Arc<NodeContext>) -> Result<v1::StatusReply, RequestError> {
    let Some(active) = context.active() else {
        return Ok(dormant_status(context));
    };

    let handle = &active.handle;
    let state = read_state(handle, |state| {
        (
            state.last_zxid(),
            state.digest(),
            state.stats(),
            state.feature_level(),
            state.access().is_required(),
        )
    });
    let (zxid, digest, stats, feature_level, grants_required) = state.await.ok_or(Code::Closing)?;
    let instance_problems =
        read_state(handle, State::instance_problems).await.ok_or(Code::Closing)?;
    let leadership = *handle.leadership().borrow();
    let progress = handle.metrics();
    let own = active.identity.node;

    let members = handle.membership().members.into_iter().map(|seen| async {
        let id = seen.id;
        let mut member = member(handle, seen);
        let (status, name) = if id == own {
            (Some(own_status(&active, zxid.0, digest)), context.options().name.clone())
        } else {
            futures::future::join(status_of(&active, id), name(&active, id)).await
        };
        member.name = name;
        let level = status.as_ref().map(|status| (id, status.levels.1));
        if let Some(status) = status {
            member.reachable = true;
            member.applied_zxid = status.applied;
            member.version = status.version;
            member.disk_low = status.disk_low;
            member.digest = Digest(status.digest.0, status.digest.1).to_string();
            member.digest_zxid = status.applied;
            // Only the leader tracks replication; on other nodes the difference of the zxids is
            // about the same.
            member.lag_entries = member.lag_entries.max(zxid.0.saturating_sub(status.applied));
        }
        (member, level)
    });

    let would_answer = active.reader.would_answer(Instant::now() + ASK_DEADLINE);
    let plan_warnings = crate::recipes::plan_failures::warnings_of_leader(&active, ASK_DEADLINE);
    let (members, healthy, plan_warnings) =
        futures::future::join3(futures::future::join_all(members), would_answer, plan_warnings)
            .await;

    let levels: Vec<(NodeId, u32)> = members.iter().filter_map(|(_, level)| *level).collect();
    let members: Vec<v1::Member> = members.into_iter().map(|(member, _)| member).collect();
    let groups = handle.voter_groups();
    let margin = fault_margin(&groups, |id| {
        members.iter().any(|member| member.id == id.0 && member.reachable)
    });

    let mut warnings = context.options().warnings.clone();
    warnings.extend(context.tls().warnings());
    warnings.extend(plan_warnings);
    if grants_required && context.options().administrators.everybody && !context.options().insecure
    {
        warnings.push(LOOPBACK_WARNING.into());
    }
    if let Some(leader) = leadership.leader.filter(|_| !healthy) {
        warnings.push(format!(
            "node {own} can't serve reads or writes: no quorum confirms that node {leader} is the \
             leader, or this node can't reach it"
        ));
    }
    warnings.extend(member_warnings(&members));
    warnings.extend(crate::cluster::health::warnings::of_instances(&instance_problems));
    warnings.extend(crate::cluster::health::warnings::of_releases(&levels));
    warnings.extend(active.keys.warnings());
    warnings.extend(active.alarms.lock().iter().cloned());
    warnings.extend(context.notice());

    Ok(v1::StatusReply {
        cluster: active.identity.cluster.to_be_bytes().to_vec().into(),
        node: own.0,
        leader: leadership.leader.map_or(0, |leader| leader.0),
        term: leadership.term,
        applied_zxid: zxid.0,
        committed_index: progress.committed,
        applied_index: progress.applied,
        digest: digest.to_string(),
        members,
        sessions: stats.sessions as u64,
        znodes: stats.znodes as u64,
        data_bytes: stats.data_bytes,
        watches: active.watches.lock().count() as u64,
        warnings,
        version: env!("CARGO_PKG_VERSION").into(),
        feature_level,
        healthy,
        joint: groups.len() > 1,
        fault_margin: Some(margin),
    })
}

/// Returns the status of a node that belongs to no cluster: it only says what the node waits for.
fn dormant_status(context: &NodeContext) -> v1::StatusReply {
    let mut warnings = context.options().warnings.clone();
    warnings.extend(context.tls().warnings());
    warnings.push(
        context.waits_for().unwrap_or_else(|| "not initialised: run `quorate cluster init`".into()),
    );

    v1::StatusReply { warnings, version: env!("CARGO_PKG_VERSION").into(), ..Default::default() }
}

/// Returns warnings about the members that can't be reached, then about those with a low disk.
fn member_warnings(members: &[v1::Member]) -> Vec<String> {
    let unreachable = members
        .iter()
        .filter(|member| !member.reachable)
        .map(|member| format!("node {} at {} is not reachable", member.id, member.peer_address));
    let low = members
        .iter()
        .filter(|member| member.disk_low)
        .map(|member| format!("node {}: disk space is low", member.id));
    unreachable.chain(low).collect()
}

/// Returns how many voters may still fail before writes stop; negative: they have stopped.
/// `available`: which voters are available. While the voters change, each group needs a majority of
/// its own.
pub(crate) fn fault_margin(groups: &[BTreeSet<NodeId>], available: impl Fn(NodeId) -> bool) -> i64 {
    let margin = |group: &BTreeSet<NodeId>| {
        group.iter().filter(|id| available(**id)).count() as i64 - (group.len() / 2 + 1) as i64
    };
    groups.iter().map(margin).min().unwrap_or(-1)
}

/// Returns the status that this node reports to the others.
pub fn own_status(active: &Active, applied: u64, digest: Digest) -> NodeStatus {
    NodeStatus {
        applied,
        digest: (digest.0, digest.1),
        recent: active.points.list(),
        version: env!("CARGO_PKG_VERSION").into(),
        levels: LEVELS,
        disk_low: active.disk_low.load(std::sync::atomic::Ordering::Relaxed),
        write_refusal: active.registry.proposer().write_refusal().map(Code::number),
    }
}

pub(crate) async fn status_of(active: &Active, id: NodeId) -> Option<NodeStatus> {
    let answer = active.peers.call(id, wire::STATUS, Bytes::new(), ASK_DEADLINE).await.ok()?;
    wire::decode(&answer).ok()
}

/// Returns the name of another member; empty if it has none, doesn't answer, or has an older
/// version.
async fn name(active: &Active, id: NodeId) -> String {
    let answer = active.peers.call(id, wire::NAME, Bytes::new(), ASK_DEADLINE).await;
    answer.ok().and_then(|name| wire::decode(&name).ok()).unwrap_or_default()
}

/// Interval of empty chunks to a client that waits for its backup, so that it knows that the node
/// is still working.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

/// Creates a snapshot and sends it in chunks; the file can be used as a backup (rules.md 7). While
/// a large one is written to this node's disk, empty chunks are sent.
pub fn snapshot(
    context: &Arc<NodeContext>,
    active: &Arc<Active>,
) -> impl Stream<Item = Result<v1::SnapshotChunk, Status>> + Send + use<> {
    let context = context.clone();
    let active = active.clone();
    let mut written = Box::pin(async move { written(&context, &active).await });
    let (sender, receiver) = tokio::sync::mpsc::channel(2);

    // If the client disconnects, sending the next chunk fails and the task ends.
    tokio::spawn(async move {
        let chunks = loop {
            tokio::select! {
                chunks = &mut written => break chunks,
                () = tokio::time::sleep(KEEPALIVE_EVERY) => {
                    if sender.send(Ok(v1::SnapshotChunk::default())).await.is_err() {
                        return;
                    }
                }
            }
        };

        let mut chunks = match chunks {
            Ok(chunks) => chunks,
            Err(error) => {
                return drop(sender.send(Err(crate::cluster::admin::service::status(error))).await);
            }
        };
        while let Some(chunk) = chunks.next().await {
            if sender.send(chunk).await.is_err() {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Returns the chunks of a snapshot that is on this node's disk.
///
/// Errors: disk I/O.
async fn written(
    context: &Arc<NodeContext>,
    active: &Arc<Active>,
) -> Result<BoxStream<'static, Result<v1::SnapshotChunk, Status>>, RequestError> {
    let failed = |error: String| {
        RequestError::new(Code::DataInconsistency, format!("the snapshot failed: {error}"))
    };

    let snapshot = active.handle.snapshot_now().await.map_err(|error| failed(error.to_string()))?;
    let disk = context.seams().disk.clone();
    let file = disk
        .open(snapshot.path(), quorate_seam::Open::Read)
        .map_err(|error| failed(error.to_string()))?;
    let total = snapshot.length();

    let chunks = stream::unfold(0, move |offset| {
        let file = file.clone();
        async move {
            if offset >= total {
                return None;
            }
            let take = CHUNK_BYTES.min((total - offset) as usize);
            // A positioned read of a page-cached file: short enough for the runtime.
            let mut data = vec![0; take];
            let chunk = file.read_exact_at(&mut data, offset).map(|()| v1::SnapshotChunk {
                data: data.into(),
                offset,
                total,
                ..Default::default()
            });
            Some((chunk.map_err(|error| Status::internal(error.to_string())), offset + take as u64))
        }
    });
    Ok(chunks.boxed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fault_margin_is_that_of_the_weaker_group() {
        let group = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let four = group(&[1, 2, 3, 4]);
        let five = group(&[1, 2, 3, 4, 5]);
        assert_eq!(fault_margin(std::slice::from_ref(&five), |_| true), 2);
        assert_eq!(fault_margin(&[four.clone(), five.clone()], |_| true), 1);
        // Three of the five new voters are enough, but two of the old four are not.
        assert_eq!(fault_margin(&[four, five], |id| id.0 > 2), -1);
    }
}
