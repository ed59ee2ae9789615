//! [`numbers`]: the state of this node as its metrics report it.
//!
//! Not here: their names and formats (`metrics/export.rs`).

use std::{
    sync::atomic::Ordering,
    time::{Duration, UNIX_EPOCH},
};

use quorate_common::counters::Distribution;
use quorate_model::Code;
use quorate_tree::recipe::InstanceProblem;
use tokio::time::Instant;

use crate::{
    metrics::{FailingRecipe, Numbers},
    node::NodeContext,
    recipes::{backlogs::Backlogs, partitions},
};

/// Maximum time that the metrics wait for a state.
const READ_DEADLINE: Duration = Duration::from_secs(5);

/// Returns the numbers; `None` if this node belongs to no cluster yet.
pub async fn numbers(context: &NodeContext) -> Option<Numbers> {
    let active = context.active()?;
    let raft = active.handle.metrics();
    let leadership = *active.handle.leadership().borrow();
    let membership = active.handle.membership();
    let view = active.reader.view(Instant::now() + READ_DEADLINE).await.ok()?;
    let state = view.state_stats();

    let own = active.identity.node;
    let others = membership.members.iter().filter(|seen| seen.id != own);
    let lag = others
        .filter_map(|seen| Some((seen.id.0, raft.last_log.saturating_sub(seen.matched?))))
        .collect();

    let seconds = |us: u64| us as f64 / 1e6;
    let connections = active.registry.connections();
    let neighbours = active.neighbours.lock().clone();
    let snapshots = active.handle.snapshots();
    let written = snapshots
        .iter()
        .filter_map(|snapshot| std::fs::metadata(snapshot.path()).ok()?.modified().ok())
        .max();
    let snapshot_age_seconds = written.map(|at| at.elapsed().unwrap_or_default().as_secs());
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;

    Some(Numbers {
        has_leader: leadership.leader.is_some() && active.reader.in_service(),
        is_leader: leadership.leader == Some(own),
        term: raft.term,
        last_index: raft.last_log,
        commit_index: raft.committed,
        applied_index: raft.applied,
        snapshot_index: raft.snapshot,
        snapshot_age_seconds,
        log_bytes: raft.log_bytes,
        lag,
        syncs: raft.log.syncs,
        sync_us: Distribution { buckets: raft.log.sync_us_below, sum: raft.log.total_sync_us },
        sync_max_seconds: seconds(raft.log.max_sync_us),
        written_bytes: raft.log.bytes,
        zxid: view.zxid().0,
        znodes: state.znodes as u64,
        data_bytes: state.data_bytes,
        sessions: state.sessions as u64,
        ephemerals: state.ephemerals as u64,
        connections: connections.len() as u64,
        fault_margin: neighbours.fault_margin,
        peers: neighbours
            .answered
            .iter()
            .map(|(node, took)| (node.0, took.as_secs_f64()))
            .collect(),
        stored_bytes: raft.log.segments * context.options().log_segment_bytes
            + snapshots.iter().map(|snapshot| snapshot.length()).sum::<u64>(),
        inflight: connections.iter().map(|connection| connection.inflight()).sum(),
        slow_readers: connections.iter().filter(|c| c.outbox.behind.load(Ordering::Relaxed)).count()
            as u64,
        attached: active.registry.attached().len() as u64,
        watches: active.watches.lock().by_kind(),
        digest_split: active.registry.proposer().write_refusal() == Some(Code::DigestSplit),
        disk_low: active.disk_low.load(Ordering::Relaxed),
        certificates: context.tls().expiries(),
        disk_free_bytes: context.seams().disk.free_bytes(&context.options().data).ok(),
        groups: partitions::groups_with_failing(&view, &active.plan_failures.groups()),
        backlogs: Backlogs::count(&view, now_ms),
        keys: active.keys.numbers(),
        failing_recipes: view.instance_problems().into_iter().map(failing_recipe).collect(),
    })
}

fn failing_recipe(problem: InstanceProblem) -> FailingRecipe {
    let reason = problem.fault.map_or("operator", |code| code.name());
    FailingRecipe { name: problem.name, status: problem.status, reason }
}
