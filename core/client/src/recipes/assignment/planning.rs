//! [`Assignment::plan_with`]: runs a planner of the user for the resources with the strategy
//! `external`.
//!
//! The recipe elects one planner, and writes a znode when a plan is due. The loop watches both, so
//! it doesn't poll. Not here: what a planner gets (`problem.rs`), and which changes its plan means
//! (`difference.rs`).

use std::{collections::BTreeMap, panic::AssertUnwindSafe, time::Duration};

use futures::{FutureExt, Stream, StreamExt, stream};
use quorate_model::{Code, Retry, Zxid};
use quorate_planner::layout::PLANNER_MARK;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::{
    Assignment, Plan, Problem, TableState,
    difference::{Difference, is_planned_externally},
};
use crate::{
    recipes::{Args, Guard, check_key, guard::Grant},
    types::error::{Error, Result},
};

/// Why a planner has failed.
pub type PlannerError = Box<dyn std::error::Error + Send + Sync>;

/// The pause before a plan, so that changes that happen together lead to one plan.
const GATHERING: Duration = Duration::from_millis(100);

/// The first pause after a failure; it doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// Maximum number of characters of an error that are sent to the recipe.
const ERROR_MAX_CHARS: usize = 500;

/// Options of [`Assignment::plan_with`].
#[derive(Clone, Debug)]
pub struct PlannerOptions {
    name: String,
    time_limit: Duration,
}

impl Default for PlannerOptions {
    fn default() -> Self {
        Self { name: "planner".into(), time_limit: Duration::from_secs(30) }
    }
}

impl PlannerOptions {
    /// The name of the logic, which `part why` and `part describe` show; `planner` by default. All
    /// processes with the same logic should use the same name.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// How long one plan may take; 30 s by default.
    pub fn time_limit(mut self, time_limit: Duration) -> Self {
        self.time_limit = time_limit;
        self
    }
}

/// The result of proposing a plan, or a piece of it.
#[derive(Debug, Default, Deserialize)]
struct Proposed {
    applied: u64,
    outdated: u64,
    #[serde(default)]
    refused: BTreeMap<String, u64>,
}

/// What follows a plan.
enum Next {
    /// The request is answered, or the next plan continues.
    Continue,
    /// The plan has left out moves, because too many are under way.
    WaitForMoves,
    /// The planner has failed, so another process may try.
    Resign,
}

/// One process that plans, or waits to be elected.
struct Planning<'a, F> {
    assignment: &'a Assignment,
    options: PlannerOptions,
    planner: F,
    /// The guard while this process is elected.
    elected: Option<Guard>,
    /// Whether the group was found once. After that, it may be deleted and created again.
    has_found_group: bool,
    retry_pause: Duration,
}

impl Assignment {
    /// Plans the resources with the strategy `external` with a function, until `stop` completes.
    ///
    /// Any number of processes can call this; one of them is elected. Its function is called after
    /// the election, and whenever members, resources or weights have changed, unless no member is
    /// available. The changes that it returns are proposed in pieces, and those that break a hard
    /// rule are refused. If the function fails, panics or takes too long, nothing changes: the
    /// reason is stored for `part describe`, and the election is open again. Its future is dropped
    /// when the time is over or the election is lost. Outages and lost sessions don't end the loop.
    ///
    /// Errors: `NotFound`: there is no such group; `BadArguments`: it has no external resource;
    /// `UnknownMethod`: the recipe is too old; `NoAuth`; `ClientClosed`.
    pub async fn plan_with<F, Fut>(
        &self,
        options: PlannerOptions,
        stop: impl Future<Output = ()>,
        planner: F,
    ) -> Result<()>
    where
        F: FnMut(Problem) -> Fut,
        Fut: Future<Output = std::result::Result<Plan, PlannerError>>,
    {
        check_key("name", &options.name)?;
        if options.time_limit.is_zero() {
            return Err(Error::argument("time limit", "is at least 1 ms"));
        }
        let mut planning = Planning {
            assignment: self,
            options,
            planner,
            elected: None,
            has_found_group: false,
            retry_pause: RETRY_MIN,
        };

        let result = tokio::select! {
            () = stop => Ok(()),
            error = planning.run() => Err(error),
        };
        planning.resign().await;
        result
    }
}

impl<F, Fut> Planning<'_, F>
where
    F: FnMut(Problem) -> Fut,
    Fut: Future<Output = std::result::Result<Plan, PlannerError>>,
{
    /// Plans until an error occurs that waiting can't cure.
    async fn run(&mut self) -> Error {
        loop {
            let result = self.serve_term().await;
            self.elected = None;

            if let Err(error) = result {
                if let Some(reason) = self.assignment.instance.client.end_reason() {
                    return reason;
                }
                if !self.is_temporary(&error) {
                    return super::explain_old_recipe(error);
                }
                tracing::debug!(%error, "planning is interrupted; it is tried again");
            }
            sleep(self.retry_pause).await;
            self.retry_pause = RETRY_MAX.min(2 * self.retry_pause);
        }
    }

    fn is_temporary(&self, error: &Error) -> bool {
        match error.code() {
            Code::NotFound | Code::NoNode | Code::BadArguments => self.has_found_group,
            Code::SessionExpired
            | Code::UnknownSession
            | Code::WrongCluster
            | Code::NotOwner
            | Code::Suspended
            | Code::Inactive => true,
            _ => error.retry() != Retry::Never,
        }
    }

    async fn resign(&mut self) {
        if let Some(guard) = self.elected.take()
            && let Err(error) = guard.release().await
        {
            tracing::debug!(%error, "the planner has not resigned; it does with its session");
        }
    }

    /// Waits for the election, and plans until it is lost or a plan has failed.
    async fn serve_term(&mut self) -> Result<()> {
        // The watches are armed before anything is read, so that no change is missed in between.
        let client = &self.assignment.instance.client;
        let mut elections = client.watch(&self.assignment.path("/planner")).await?;
        let guard = loop {
            if let Some(guard) = self.try_election().await? {
                break guard;
            }
            next_change(&mut elections).await?;
        };
        let requests = client.watch(&self.assignment.path("/due")).await?;

        let token = guard.token();
        let lost = guard.ended();
        self.elected = Some(guard);
        tokio::select! {
            _ = lost => Ok(()),
            result = self.answer_requests(token, stream::select(elections, requests)) => result,
        }
    }

    /// Returns `None` if another process is the planner.
    async fn try_election(&mut self) -> Result<Option<Guard>> {
        let instance = self.assignment.instance.clone();
        let limit = Some(instance.client.inner.operation_timeout);
        let holder = self.options.name.clone();
        let args = self.assignment.args()?.with("name", holder.as_str());
        let acquire = ("elect", args.clone());
        let grant = Grant { instance, acquire, release: ("resign", args), holder, lease: None };

        let guard = match grant.obtain(limit).await {
            Err(error) if error.code() == Code::Conflict => None,
            obtained => Some(obtained?.0),
        };
        self.has_found_group = true;
        Ok(guard)
    }

    /// Makes a plan whenever one is due, for as long as this process is the planner.
    async fn answer_requests<T>(
        &mut self,
        token: Zxid,
        mut changes: impl Stream<Item = Result<T>> + Unpin,
    ) -> Result<()> {
        let assignment = self.assignment;
        let stat =
            async |name: &str| assignment.instance.client.exists(assignment.path(name)).await;

        loop {
            sleep(GATHERING).await;
            while let Some(change) = changes.next().now_or_never() {
                change.ok_or_else(watch_ended)??;
            }

            // The znode is gone if the group was deleted.
            if stat("/planner").await?.is_none_or(|planner| planner.czxid != token) {
                return Ok(());
            }
            let Some(request) = stat("/due").await? else {
                next_change(&mut changes).await?;
                continue;
            };

            match self.make_plan(token, request.mzxid).await? {
                Next::Continue => {}
                Next::Resign => return Ok(()),
                Next::WaitForMoves => {
                    let mut table = assignment.table().await?;
                    let moving = table.now().snapshot.under_way();
                    let has_room =
                        |state: &TableState| moving == 0 || state.snapshot.under_way() < moving;
                    tokio::select! {
                        result = table.wait_for(has_room) => result?,
                        result = next_change(&mut changes) => result?,
                    }
                }
            }
            self.retry_pause = RETRY_MIN;
        }
    }

    /// Calls the planner, proposes its plan, and reports the result.
    async fn make_plan(&mut self, token: Zxid, request: Zxid) -> Result<Next> {
        let state = self.assignment.read_for_planning().await?;
        let report = self.assignment.args()?.with("token", token.0);

        let planned = self.call_planner(&state).await;
        let difference = match planned.and_then(|plan| Difference::between(&state, &plan)) {
            Ok(difference) => difference,
            Err(why) => {
                let group = self.assignment.group();
                tracing::warn!(group, error = why, "the planner has failed; it is tried again");
                let why: String = why.chars().take(ERROR_MAX_CHARS).collect();
                self.assignment.call("planned", report.with("error", why)).await?;
                return Ok(Next::Resign);
            }
        };

        let has_more = difference.plan.more;
        let proposed = propose(self.assignment, token, &state, difference).await?;
        if !proposed.refused.is_empty() {
            let group = self.assignment.group();
            tracing::warn!(group, refused = ?proposed.refused, "changes of a plan break rules");
        }

        // A change can be refused for lack of room that a later piece has made.
        let lacked_room =
            ["capacity", "max"].iter().any(|rule| proposed.refused.contains_key(*rule));
        let is_complete =
            !has_more && proposed.outdated == 0 && !(lacked_room && proposed.applied > 0);
        let report: Args = report
            .with("request", is_complete.then_some(request.0))
            .with("applied", proposed.applied)
            .with("outdated", proposed.outdated)
            .with_json("refused", &proposed.refused);
        self.assignment.call("planned", report).await?;
        Ok(if has_more { Next::WaitForMoves } else { Next::Continue })
    }

    /// Returns the planner's plan, or why there is none.
    async fn call_planner(&mut self, state: &TableState) -> std::result::Result<Plan, String> {
        let problem = Problem::of_resources(state, is_planned_externally);
        if problem.resources.is_empty() || problem.available().next().is_none() {
            return Ok(Plan::default());
        }

        let time_limit = self.options.time_limit;
        let planner = &mut self.planner;
        let planning = AssertUnwindSafe(async move { planner(problem).await }).catch_unwind();
        match timeout(time_limit, planning).await {
            Ok(Ok(result)) => result.map_err(|error| error.to_string()),
            Ok(Err(_)) => Err("it has panicked".into()),
            Err(_) => Err(format!("it has made no plan within {time_limit:?}")),
        }
    }
}

/// Proposes the changes in pieces, and returns the sums.
async fn propose(
    assignment: &Assignment,
    token: Zxid,
    state: &TableState,
    Difference { plan, refused }: Difference,
) -> Result<Proposed> {
    let instance = &assignment.instance;
    let mut sums = Proposed { refused, ..Proposed::default() };

    let mut pieces = state.snapshot.proposals(assignment.group(), "", &plan);
    pieces.retain(|piece| !piece.changes.is_empty());
    for piece in pieces {
        let bytes = [&[PLANNER_MARK][..], &token.0.to_le_bytes(), &piece.encode()].concat();
        let called = instance.client.call(&instance.name, "propose", bytes).await?;
        let proposed: Proposed = instance.read("propose", &called.reply)?;

        sums.applied += proposed.applied;
        sums.outdated += proposed.outdated;
        for (rule, count) in proposed.refused {
            *sums.refused.entry(rule).or_default() += count;
        }
    }
    Ok(sums)
}

async fn next_change<T>(changes: &mut (impl Stream<Item = Result<T>> + Unpin)) -> Result<()> {
    changes.next().await.ok_or_else(watch_ended)?.map(drop)
}

fn watch_ended() -> Error {
    Error::not_done(Code::ConnectionLoss, "", "the watch of the planner has ended")
}
