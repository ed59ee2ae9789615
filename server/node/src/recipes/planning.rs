//! Creates plans for recipes that need them, such as the assignment: on the leader, outside the
//! log.
//!
//! A recipe that has the query `plan` and the method `propose` requests a plan by writing a znode
//! below `planning`. The leader then runs `plan` on a view of the state, on a thread of its own and
//! with more fuel than a call has, and proposes the result piece by piece, each as one call of
//! `propose`. Requests that are written within a short time lead to one plan. A plan that fails
//! changes nothing, is reported (`plan_failures.rs`), and is tried again.
//!
//! Not here: the content of a plan, and whether it is still valid; the recipe knows both.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use quorate_common::error::RequestError;
use quorate_model::{CallAnswer, Code, Zxid};
use quorate_seam::{Worker, WorkerKind};
use quorate_tree::{RecipeCommand, State, View, recipe::Recipes};
use tokio::{
    sync::oneshot,
    time::{Instant, MissedTickBehavior},
};

use super::plan_failures::{GroupKey, reason_of};
use crate::{
    cluster::admin::recipes::propose_command,
    node::{Active, NodeContext},
    recipes::{engine::STACK_BYTES, partitions::AssignmentLayout},
    replication::leader::read_state,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::planning";

/// While members still join or are lost, only partitions without an owner are planned, and they
/// wait no longer than this. Everything else waits until the changes stop, because the next plan
/// would move it again.
const UNOWNED_WAIT_MAX: Duration = Duration::from_millis(300);

/// After this time everything is planned, even if changes keep coming.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// After this time the rest of a plan is dropped if other groups wait for one. The next plan
/// contains it again.
const TURN_MAX: Duration = Duration::from_secs(1);

/// The first wait after a plan that failed; it doubles up to [`AGAIN_MAX`].
const AGAIN_FIRST: Duration = Duration::from_millis(500);

/// The longest wait after a plan that failed.
const AGAIN_MAX: Duration = Duration::from_secs(30);

/// What the leader reads from a recipe's own znodes and proposals, to plan urgent work first and
/// for its metrics.
///
/// A recipe with an unknown layout still gets its plans, each as a whole.
pub(super) trait GroupLayout: Sync {
    /// Whether some partitions of the group have no owner.
    fn has_unowned(&self, view: &View, group: &GroupKey) -> bool;

    /// Whether some partitions of the group are still moving to the members of the plan.
    fn is_moving(&self, view: &View, group: &GroupKey) -> bool;

    /// Returns how many partitions one piece of a plan moves.
    fn moves(&self, proposal: &[u8]) -> u64;
}

/// The only layout that is known.
const LAYOUT: &dyn GroupLayout = &AssignmentLayout;

struct Job {
    view: View,
    instance: String,
    args: Bytes,
    reply: oneshot::Sender<Result<CallAnswer, RequestError>>,
}

/// The thread that runs plans.
pub struct Planner(Worker<Job>);

impl std::fmt::Debug for Planner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Planner")
    }
}

/// When a failed plan is tried again.
#[derive(Clone, Copy, Debug)]
struct Failed {
    requested: Zxid,
    at: Instant,
    /// The wait for the same request, and that for a newer one.
    wait: Duration,
    least_wait: Duration,
}

impl Failed {
    /// Records a failure after the one before. `took`: how long the plan has kept other groups
    /// waiting.
    fn after(before: Option<Failed>, requested: Zxid, took: Duration) -> Failed {
        let least_wait = (2 * took).clamp(AGAIN_FIRST, AGAIN_MAX);
        let doubled =
            before.filter(|before| before.requested == requested).map(|before| 2 * before.wait);
        let wait = doubled.unwrap_or_default().clamp(least_wait, AGAIN_MAX);
        Failed { requested, at: Instant::now(), wait, least_wait }
    }

    fn is_waiting(&self, requested: Zxid) -> bool {
        self.at.elapsed() < if requested == self.requested { self.wait } else { self.least_wait }
    }
}

/// What the leader remembers about the requests for plans.
#[derive(Debug, Default)]
struct Requests {
    failed: BTreeMap<GroupKey, Failed>,
    /// Since when groups have been changing.
    unsettled: BTreeMap<GroupKey, Instant>,
    /// Requests that wait until changes stop: the last change that was seen, and since when they
    /// wait.
    put_off: BTreeMap<GroupKey, (Zxid, Instant)>,
}

/// How much of a plan is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    Whole,
    /// Only the first piece, which has the partitions without an owner.
    Urgent,
}

impl Requests {
    /// Updates what is known about the groups from the current requests. Returns how long groups
    /// took to settle.
    fn update(&mut self, view: &View, wanted: &BTreeMap<GroupKey, Zxid>) -> Vec<Duration> {
        self.failed.retain(|key, _| wanted.contains_key(key));
        // The urgent part may have been the whole plan.
        self.put_off.retain(|key, _| wanted.contains_key(key));
        for key in wanted.keys() {
            self.unsettled.entry(key.clone()).or_insert_with(Instant::now);
        }

        let mut settled = Vec::new();
        self.unsettled.retain(|key, since| {
            let is_unsettled = wanted.contains_key(key) || LAYOUT.is_moving(view, key);
            settled.extend((!is_unsettled).then(|| since.elapsed()));
            is_unsettled
        });
        settled
    }

    /// Returns how much to plan for a request now; `None` if it has to wait.
    fn due_extent(&mut self, view: &View, key: &GroupKey, requested: Zxid) -> Option<Extent> {
        if self.failed.get(key).is_some_and(|failed| failed.is_waiting(requested)) {
            return None;
        }

        let (seen, since) = self.put_off.remove(key).unwrap_or((Zxid(0), Instant::now()));
        if seen == requested || since.elapsed() >= WAIT_MAX {
            return Some(Extent::Whole);
        }
        self.put_off.insert(key.clone(), (requested, since));
        (since.elapsed() >= UNOWNED_WAIT_MAX && LAYOUT.has_unowned(view, key))
            .then_some(Extent::Urgent)
    }
}

impl Planner {
    /// Starts the thread.
    ///
    /// Errors: the system can't start one.
    pub fn spawn(kind: &WorkerKind, recipes: Arc<dyn Recipes>) -> std::io::Result<Self> {
        let worker = Worker::spawn(kind, "planner", STACK_BYTES, move |jobs: &mut Vec<Job>| {
            for Job { view, instance, args, reply } in jobs.drain(..) {
                let answer = view.plan(&*recipes, &instance, args);
                // The receiver is gone if the node closes.
                let _ = reply.send(
                    answer.map_err(|fault| RequestError::new(Code::Overloaded, fault.to_string())),
                );
            }
        })?;
        Ok(Self(worker))
    }

    async fn plan(&self, view: View, instance: &str, name: &str) -> Result<Bytes, RequestError> {
        let (reply, answer) = oneshot::channel();
        let args = serde_json::json!({ "group": name }).to_string().into();
        let job = Job { view, instance: instance.to_owned(), args, reply };
        self.0.send(job).map_err(|_| RequestError::from(Code::Closing))?;
        let answer = answer.await.map_err(|_| RequestError::from(Code::Closing))??;
        answer.map_err(|failure| RequestError::new(failure.code, failure.detail))
    }
}

/// Plans while this node leads; runs until the node closes.
pub async fn run(context: Weak<NodeContext>, planner: Planner, every: Duration) {
    let mut tick = tokio::time::interval(every);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut requests = Requests::default();
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        let Some(active) = context.active() else { continue };
        if !active.handle.leadership().borrow().is_leader {
            requests = Requests::default();
            active.plan_failures.retain(|_| false);
            continue;
        }

        let Some(view) = read_state(&active.handle, State::view).await else { return };
        let wanted = wanted_plans(&view);
        active.plan_failures.retain(|key| wanted.contains_key(key));
        requests
            .update(&view, &wanted)
            .into_iter()
            .for_each(|took| context.meters().part_settle.time(took));

        for (key, requested) in wanted {
            let Some(extent) = requests.due_extent(&view, &key, requested) else { continue };
            let begun = Instant::now();
            let result = carry_out(&active, &planner, &key, requested, extent).await;

            let before = requests.failed.remove(&key);
            match &result {
                Ok(moves) => {
                    context.meters().part_moves.fetch_add(*moves, Relaxed);
                    context.meters().plan.time(begun.elapsed());
                }
                Err(_) => drop(
                    requests
                        .failed
                        .insert(key.clone(), Failed::after(before, requested, begun.elapsed())),
                ),
            }
            report(&active, &key, result.err(), extent);
        }
    }
}

/// Returns the groups that request a plan, each with the zxid of its request.
fn wanted_plans(view: &View) -> BTreeMap<GroupKey, Zxid> {
    view.planning_requests()
        .into_iter()
        .map(|(instance, name, zxid)| ((instance, name), zxid))
        .collect()
}

/// Records the result of a plan for the status and the metrics, and logs it if it has changed.
fn report(active: &Active, key: &GroupKey, error: Option<RequestError>, extent: Extent) {
    let node = active.identity.node;
    match error.as_ref().map(reason_of) {
        Some(reason) if active.plan_failures.record(key, &reason) => {
            tracing::warn!(
                target: LOG_TARGET,
                %node,
                instance = key.0,
                group = key.1,
                reason,
                "no plan; it is tried again"
            );
        }
        // A first piece can succeed although later ones fail.
        None if extent == Extent::Whole && active.plan_failures.remove(key) => {
            tracing::info!(
                target: LOG_TARGET,
                %node,
                instance = key.0,
                group = key.1,
                "the group has a plan again"
            );
        }
        _ => {}
    }
}

/// Creates a plan and proposes it. Returns how many partitions it moves to other members.
/// `requested` is the zxid of the request.
async fn carry_out(
    active: &Active,
    planner: &Planner,
    key: &GroupKey,
    requested: Zxid,
    extent: Extent,
) -> Result<u64, RequestError> {
    // The plans of other groups may have taken a while, so the view is a new one.
    let view = read_state(&active.handle, State::view).await.ok_or(Code::Closing)?;
    let (instance, name) = key;
    let begun = Instant::now();
    let plan = planner.plan(view, instance, name).await?;

    // Proposing gets at least as long as planning took, so that a large group doesn't spend its
    // turns on planning.
    let turn_ends = Instant::now() + TURN_MAX.max(begun.elapsed());
    let mut moves = 0;
    for args in pieces(&plan)? {
        moves += LAYOUT.moves(&args);
        propose_command(active, RecipeCommand::Propose { instance: instance.clone(), args })
            .await?;

        if extent == Extent::Urgent {
            break;
        }
        if begun.elapsed() > UNOWNED_WAIT_MAX
            && is_superseded(active, key, requested, turn_ends).await
        {
            break;
        }
    }
    Ok(moves)
}

/// Returns whether the rest of a plan is left to the next one: because there is a newer request and
/// some partitions have no owner, or because its turn has ended and another group waits.
async fn is_superseded(
    active: &Active,
    key: &GroupKey,
    requested: Zxid,
    turn_ends: Instant,
) -> bool {
    let Some(view) = read_state(&active.handle, State::view).await else { return true };
    let wanted = wanted_plans(&view);

    let has_newer_request = wanted.get(key).is_some_and(|zxid| *zxid > requested);
    let is_another_waiting = || {
        let failing = active.plan_failures.groups();
        wanted.keys().any(|other| other != key && !failing.contains(other))
    };
    (has_newer_request && LAYOUT.has_unowned(&view, key))
        || (Instant::now() >= turn_ends && is_another_waiting())
}

/// Splits a plan into the arguments of `propose`; each comes after its length.
fn pieces(plan: &Bytes) -> Result<Vec<Bytes>, RequestError> {
    let wrong = || RequestError::new(Code::RecipeFailed, "`plan` returned no list of proposals");
    let mut rest = plan.clone();
    let mut pieces = Vec::new();
    while !rest.is_empty() {
        let length = rest
            .get(..4)
            .and_then(|four| four.try_into().ok())
            .map(u32::from_le_bytes)
            .ok_or_else(wrong)?;

        let end = 4 + length as usize;
        if end > rest.len() {
            return Err(wrong());
        }
        pieces.push(rest.slice(4..end));
        rest = rest.slice(end..);
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_taken_apart_or_refused() {
        let plan = Bytes::from_static(b"\x02\0\0\0ab\0\0\0\0\x01\0\0\0c");
        let pieces_of = |plan: &Bytes| pieces(plan).map_err(|error| error.code);
        assert_eq!(
            pieces_of(&plan),
            Ok(vec![Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"c")])
        );
        assert_eq!(pieces_of(&Bytes::new()), Ok(Vec::new()));
        for cut in [plan.slice(..5), plan.slice(..3), plan.slice(..plan.len() - 1)] {
            assert_eq!(pieces_of(&cut), Err(Code::RecipeFailed));
        }
    }
}
