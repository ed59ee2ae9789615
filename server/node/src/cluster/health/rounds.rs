//! Checks that every node does each second: its disk and its digest. The leader also decides
//! whether writes are accepted, and whether the feature level and the engine epoch can rise.
//!
//! Disk (rules.md 4): while the disks of a majority of voters are low (`disk.rs`), the leader
//! refuses writes, except deletes and the closing of sessions. The other nodes learn of it and
//! refuse them at admission. Both begin and end by themselves, within a second or two.
//!
//! Digest (rules.md 26): if a node's state differs from the majority's, it hands leadership over,
//! dumps its state and gives up its identity. If there is no majority, all writes are refused, even
//! after restarts, until a majority agrees with this node.
//!
//! Not here: how digests are compared (`digests.rs`), how a node comes back (`joining.rs`).

use std::{
    io,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use quorate_model::{Code, Identity, NodeId};
use quorate_raft as raft;
use quorate_tree::{
    AccessOrder, Body, FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_SIGNED_RECIPES, Origin, RecipeCommand,
    recipe::EPOCH_FIRST,
};
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    digests::{self, Verdict},
    disk,
    instance_log::InstanceLog,
    memory,
    status::{fault_margin, status_of},
};
use crate::{
    cluster::{
        membership::levels::{self, next_level},
        wire::{self, Abilities, NodeStatus},
    },
    node::{Active, Neighbours, NodeContext, NodeOptions},
    recipes::engine::EPOCHS,
    replication::leader::{propose, read_state},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::rounds";

/// Time between two rounds.
const EVERY: Duration = Duration::from_secs(1);

/// Maximum time that a member without an answer delays the round.
const ABILITIES_DEADLINE: Duration = Duration::from_secs(1);

/// Runs while a node is active.
pub async fn run(context: Weak<NodeContext>) {
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    // If a split was stored before a restart, writes stay refused from the first round on.
    let mut split = context.upgrade().and_then(|context| context.split().ok()).flatten();
    let mut rounds_ahead = 0_u32;
    let mut instance_log = InstanceLog::default();
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        // The node stores its services right after it has started this task.
        let Some(active) = context.active() else { continue };

        disk::watch(&context, &active).await;
        let applied = active.handle.zxid().0;
        let statuses = ask_members(&active).await;
        report_missing_voters(&active, &statuses);
        let mut alarms = Vec::new();

        let leaders = leaders_zxid(&active, &statuses);
        let conflict = active.handle.is_in_conflict();
        let behind = leaders.filter(|leaders| *leaders < applied);
        rounds_ahead = if behind.is_some() { rounds_ahead + 1 } else { 0 };
        if let Some(leaders) = behind.filter(|_| conflict || rounds_ahead >= AHEAD_ROUNDS) {
            alarms.push(ahead_warning(active.identity.node, applied, leaders));
        }
        if conflict && leaders.is_some() && behind.is_none() {
            return leave(
                &context,
                &active,
                applied,
                "the leader lacks changes that were committed here".into(),
            )
            .await;
        }

        let verdict = compare(&active, &statuses);
        if let Verdict::Outvoted { zxid, right } = &verdict {
            hand_over(&active, right).await;
            let why = format!("its state differs from that of a majority at zxid {zxid}");
            return leave(&context, &active, *zxid, why).await;
        }

        let node = active.identity.node;
        match verdict {
            Verdict::Split { zxid } if split.is_none() => {
                tracing::error!(
                    target: LOG_TARGET,
                    %node,
                    zxid,
                    "the nodes' states differ and no majority agrees: writes are stopped"
                );
                keep_split(&context, Some(zxid));
                split = Some(zxid);
                dump(&context, &active, zxid).await;
            }
            Verdict::Alike if split.is_some() => {
                tracing::warn!(
                    target: LOG_TARGET,
                    %node,
                    "a majority agrees with this node again: writes are accepted"
                );
                keep_split(&context, None);
                split = None;
            }
            _ => {}
        }

        let own_refusal = match split {
            Some(zxid) => {
                alarms.push(format!(
                    "digest-split: the nodes' states differ at zxid {zxid} and no majority agrees; \
                     writes are stopped, each node dumped its state: compare the dumps, then \
                     restore the right one"
                ));
                Some(Code::DigestSplit)
            }
            None => disk_refusal(&active, &statuses, &mut alarms),
        };
        alarms.extend(memory::watch(&context, &active));
        alarms.extend(context.meters().audit.write_error());
        refuse_writes(&active, &statuses, own_refusal);
        *active.alarms.lock() = alarms;

        lead(&context, &active, &statuses).await;
        instance_log.update(&active).await;
    }
}

/// A follower may have applied a change just before its leader did, but not for this many rounds.
const AHEAD_ROUNDS: u32 = 5;

/// Returns the zxid that the leader has applied, if another node leads and has answered.
fn leaders_zxid(active: &Active, statuses: &MemberStatuses) -> Option<u64> {
    let leader = active.handle.leadership().borrow().leader?;
    let (_, status) = statuses.iter().find(|(member, _)| member.id == leader)?;
    status.as_ref().map(|status| status.applied)
}

fn ahead_warning(node: NodeId, applied: u64, leaders: u64) -> String {
    format!(
        "node {node} has changes up to zxid {applied}, and the leader only up to {leaders}: other \
         nodes run on old copies of their data; node {node} rejoins by itself once the leader has \
         passed that zxid, and keeps its state in a dump"
    )
}

/// Stores the zxid of a split. If that fails, writes stay refused only while this process is
/// running.
fn keep_split(context: &NodeContext, zxid: Option<u64>) {
    if let Err(error) = context.note_split(zxid) {
        tracing::error!(
            target: LOG_TARGET,
            %error,
            "the result of the digest comparison cannot be stored"
        );
    }
}

/// Each other member and its status, if it answered.
type MemberStatuses = Vec<(raft::MemberStatus, Option<NodeStatus>)>;

/// Asks all other members for their status.
async fn ask_members(active: &Active) -> MemberStatuses {
    let own = active.identity.node;
    let others: Vec<_> =
        active.handle.membership().members.into_iter().filter(|seen| seen.id != own).collect();
    let answers = join_all(others.iter().map(|seen| async {
        let begun = Instant::now();
        (status_of(active, seen.id).await, begun.elapsed())
    }))
    .await;

    let answered = others
        .iter()
        .zip(&answers)
        .filter(|(_, (status, _))| status.is_some())
        .map(|(seen, (_, took))| (seen.id, *took));
    let answered: Vec<_> = answered.collect();

    let here = |id: NodeId| {
        id == own
            || others
                .iter()
                .zip(&answers)
                .any(|(seen, (status, _))| seen.id == id && status.is_some())
    };
    let fault_margin = fault_margin(&active.handle.voter_groups(), here);
    *active.neighbours.lock() = Neighbours { answered, fault_margin };
    others.into_iter().zip(answers.into_iter().map(|(status, _)| status)).collect()
}

/// Has `NoLeader` name the voters that didn't answer, if the others are too few for a quorum. While
/// there is a quorum, the cause of that error is an election, not a missing node.
fn report_missing_voters(active: &Active, statuses: &MemberStatuses) {
    let missing: Vec<String> = statuses
        .iter()
        .filter(|(seen, status)| seen.voter && status.is_none())
        .map(|(seen, _)| format!("node {} ({})", seen.id, seen.member.peer))
        .collect();
    let has_quorum = active.neighbours.lock().fault_margin >= 0;

    let text = if has_quorum || missing.is_empty() {
        String::new()
    } else {
        format!("{} cannot be reached", missing.join(", "))
    };
    active.registry.proposer().set_missing(text);
}

fn voters(active: &Active) -> (usize, bool) {
    let members = active.handle.membership().members;
    let voters = members.iter().filter(|seen| seen.voter).count();
    (voters, members.iter().any(|seen| seen.voter && seen.id == active.identity.node))
}

fn compare(active: &Active, statuses: &MemberStatuses) -> Verdict {
    let (voters, votes) = voters(active);
    let points: Vec<_> = statuses
        .iter()
        .filter(|(seen, _)| seen.voter)
        .filter_map(|(seen, status)| Some((seen.id, status.as_ref()?.recent.clone())))
        .collect();
    digests::judge(&active.points.list(), votes, &points, voters)
}

/// Hands leadership over to a node with the majority's state, if this node leads.
async fn hand_over(active: &Active, right: &[NodeId]) {
    if active.handle.leadership().borrow().leader == Some(active.identity.node)
        && let Some(successor) = right.first()
        && let Err(error) = active.handle.transfer_leader(*successor).await
    {
        // The node stops its services next, which ends its leadership, too.
        tracing::warn!(
            target: LOG_TARGET,
            node = %active.identity.node,
            %error,
            "a leader with a different state could not hand over"
        );
    }
}

/// Writes a dump of this node's state, which differs from that of the other nodes, and gives up its
/// identity.
async fn leave(context: &Arc<NodeContext>, active: &Arc<Active>, zxid: u64, why: String) {
    dump(context, active, zxid).await;
    let leaving = context.clone();
    // In a task of the context, because `give_up` aborts the active node's tasks, including this
    // one.
    context.spawn(async move { leaving.give_up(why).await });
}

async fn dump(context: &NodeContext, active: &Active, zxid: u64) {
    let Some(state) = read_state(&active.handle, Clone::clone).await else { return };
    let node = active.identity.node;
    let path = context.options().data.join(format!("dump-{zxid}.qs"));
    let disk = context.seams().disk.clone();
    let at = path.clone();
    let written = spawn_blocking(move || raft::dump(&*disk, &at, &state)).await;

    match written.map_err(io::Error::other).and_then(|written| written) {
        Ok(()) => {
            tracing::error!(
                target: LOG_TARGET,
                %node,
                zxid,
                path = %path.display(),
                "the state was dumped"
            )
        }
        Err(error) => {
            tracing::error!(
                target: LOG_TARGET,
                %node,
                zxid,
                path = %path.display(),
                %error,
                "the state could not be dumped"
            )
        }
    }
}

/// Returns the code with which writes are refused because of low disks. Only the leader decides
/// that.
fn disk_refusal(
    active: &Active,
    statuses: &MemberStatuses,
    alarms: &mut Vec<String>,
) -> Option<Code> {
    let (voters, votes) = voters(active);
    let own = votes && active.disk_low.load(Ordering::Relaxed);
    let low = statuses
        .iter()
        .filter(|(seen, status)| {
            seen.voter && status.as_ref().is_some_and(|status| status.disk_low)
        })
        .count();

    if low + usize::from(own) <= voters / 2 {
        return None;
    }
    alarms.push(
        "disk space is low on a majority of voters: only deletes are accepted; free some space \
         there"
            .into(),
    );
    active.handle.leadership().borrow().is_leader.then_some(Code::DiskLow)
}

/// Refuses writes if the leader does, or if this node itself has found a reason.
fn refuse_writes(active: &Active, statuses: &MemberStatuses, own: Option<Code>) {
    let leader = active.handle.leadership().borrow().leader;
    let leader_refusal = statuses
        .iter()
        .find(|(seen, _)| Some(seen.id) == leader)
        .and_then(|(_, status)| Code::from_number(status.as_ref()?.write_refusal?));
    active.registry.proposer().refuse_writes(own.or(leader_refusal));
}

/// The leader's part of a round: the next point for digests, the feature level, settings that all
/// members have to agree on, and `/zookeeper/config`.
async fn lead(context: &NodeContext, active: &Active, statuses: &MemberStatuses) {
    let leadership = *active.handle.leadership().borrow();
    if !leadership.is_leader {
        return;
    }

    let Some(zxid) = read_state(&active.handle, |state| state.last_zxid().0).await else { return };
    let supported = statuses.iter().map(|(_, status)| status.as_ref().map(|status| status.levels));
    if !levels::raise(active, supported) && active.points.newest() < zxid {
        propose(&active.handle, &active.stamper, leadership.term, &Body::Tick);
    }

    if let Some(order) = agreed(context, active, statuses).await {
        let body = Body::Recipe { order, origin: Origin::default() };
        propose(&active.handle, &active.stamper, leadership.term, &body);
    }

    if let Some(required) = grants_required(context, active, statuses).await {
        let order = AccessOrder::Require(required);
        let by = [Identity::new("super", "")].into();
        let body = Body::Access { order, by, origin: Origin::default() };
        propose(&active.handle, &active.stamper, leadership.term, &body);
    }

    let answers = |id| statuses.iter().any(|(seen, status)| seen.id == id && status.is_some());
    crate::cluster::membership::config::keep_published(context, active, leadership.term, answers)
        .await;
}

/// Returns whether grants are required, if the configurations of all members agree on it and differ
/// from the state.
async fn grants_required(
    context: &NodeContext,
    active: &Active,
    statuses: &MemberStatuses,
) -> Option<bool> {
    let own = context.options().grants_required?;
    let state =
        read_state(&active.handle, |state| (state.feature_level(), state.access().is_required()));
    let (level, now) = state.await?;
    if level < FEATURE_LEVEL_GRANTS || now == own {
        return None;
    }

    let answers = statuses.iter().map(|(seen, _)| async move {
        let answer = active
            .peers
            .call(seen.id, wire::GRANTS_REQUIRED, Bytes::new(), ABILITIES_DEADLINE)
            .await
            .ok()?;
        wire::decode::<Option<bool>>(&answer).ok()?
    });
    join_all(answers).await.into_iter().all(|answer| answer == Some(own)).then_some(own)
}

/// Returns this node's answer to [`wire::ABILITIES`].
pub(crate) fn abilities(options: &NodeOptions) -> Abilities {
    let mut trusted: Vec<_> = options.trusted_keys.iter().map(|key| key.bytes()).collect();
    trusted.sort_unstable();
    trusted.dedup();
    Abilities { epochs: EPOCHS, trusted }
}

/// Returns the command that sets the engine epoch or the trusted keys, if all members, including
/// learners, support or configure the same.
async fn agreed(
    context: &NodeContext,
    active: &Active,
    statuses: &MemberStatuses,
) -> Option<RecipeCommand> {
    let state = read_state(&active.handle, |state| {
        (state.feature_level(), state.engine_epoch(), state.trusted_keys())
    })
    .await?;
    let (level, epoch, trusted) = state;
    if level < FEATURE_LEVEL_SIGNED_RECIPES {
        return None;
    }
    // The standard recipes have to be installed first: they have no signatures, and the first epoch
    // marks that they are installed.
    if context.options().standard_recipes && epoch < EPOCH_FIRST {
        return None;
    }

    let now = epoch.max(EPOCH_FIRST);
    let own = abilities(context.options());
    if own.epochs.1 <= now && own.trusted == trusted {
        return None;
    }

    let answers = statuses.iter().map(|(seen, _)| async move {
        let answer = active
            .peers
            .call(seen.id, wire::ABILITIES, Bytes::new(), ABILITIES_DEADLINE)
            .await
            .ok()?;
        wire::decode::<Abilities>(&answer).ok()
    });

    let mut all: Vec<Abilities> = join_all(answers).await.into_iter().collect::<Option<_>>()?;
    all.push(own);
    next_command(now, &trusted, &all)
}

/// Returns the command for the next epoch, or for keys that all members configure and the state
/// doesn't have.
fn next_command(epoch: u32, trusted: &[[u8; 32]], all: &[Abilities]) -> Option<RecipeCommand> {
    let ranges: Vec<(u32, u32)> = all.iter().map(|abilities| abilities.epochs).collect();
    if let Some(epoch) = next_level(epoch, &ranges) {
        return Some(RecipeCommand::SetEpoch { epoch });
    }
    let named = &all.first()?.trusted;
    let differs = named != trusted && all.iter().all(|abilities| abilities.trusted == *named);
    differs.then(|| RecipeCommand::Trust { keys: named.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_05_the_level_rises_only_when_all_members_can() {
        assert_eq!(next_level(1, &[(1, 2), (1, 2), (1, 3)]), Some(2));
        assert_eq!(next_level(1, &[(1, 2), (1, 1), (1, 3)]), None);
        assert_eq!(next_level(2, &[(1, 2), (1, 2)]), None);
        assert_eq!(next_level(1, &[(1, 2), (3, 4)]), None);
    }

    #[test]
    fn rule_25_the_epoch_rises_and_keys_are_taken_over_only_when_all_members_agree() {
        let member = |highest, keys: &[u8]| Abilities {
            epochs: (1, highest),
            trusted: keys.iter().map(|key| [*key; 32]).collect(),
        };
        let epoch = |epoch| Some(RecipeCommand::SetEpoch { epoch });
        assert_eq!(next_command(1, &[], &[member(2, &[]), member(3, &[])]), epoch(2));
        assert_eq!(
            next_command(1, &[], &[member(2, &[]), member(1, &[]), member(3, &[])]),
            None,
            "one cannot"
        );
        assert_eq!(
            next_command(1, &[], &[Abilities { epochs: (3, 4), ..member(4, &[]) }, member(2, &[])]),
            None
        );

        let keys = Some(RecipeCommand::Trust { keys: vec![[7; 32]] });
        assert_eq!(next_command(1, &[], &[member(1, &[7]), member(1, &[7])]), keys);
        assert_eq!(next_command(1, &[[7; 32]], &[member(1, &[7]), member(1, &[7])]), None);
        assert_eq!(
            next_command(1, &[[7; 32]], &[member(1, &[7, 8]), member(1, &[7])]),
            None,
            "they differ"
        );
        assert_eq!(
            next_command(1, &[[7; 32]], &[member(1, &[])]),
            Some(RecipeCommand::Trust { keys: Vec::new() })
        );
    }
}
