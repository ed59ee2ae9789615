//! The loop `assignment.plan`: each plan is a task, whose input is the problem and whose result is
//! a list of partitions with their members.
//!
//! Unlike the other loops, it doesn't wait for a function that it has cancelled: a planner holds
//! nothing, and one that hangs must do no harm.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use quorate_client::{
    Client as CoreClient,
    recipes::{
        assignment::{Plan, PlannerError, PlannerOptions, Problem},
        queue::Outcome,
    },
    service::Service as CoreService,
};

use super::{Subject, Tasks};
use crate::{
    requests::{Args, assignment, problem_to_json},
    values::Result,
};

/// Cancels and forgets a task when the loop drops its future.
struct Unfinished<'a> {
    tasks: &'a Tasks,
    id: u32,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.tasks.cancel(self.id, "its plan is no longer wanted");
        self.tasks.running().by_id.remove(&self.id);
    }
}

/// Lets the SDK make one plan.
async fn make_plan(tasks: &Tasks, problem: Problem) -> std::result::Result<Plan, PlannerError> {
    let (id, finished) = tasks.start(Subject::Plan, problem_to_json(&problem).get());
    let _unfinished = Unfinished { tasks, id };

    match finished.await {
        Ok((Outcome::Done, plan)) => serde_json::from_str(&plan).map_err(|why| {
            let problem = format!("the planner's result is no plan: {why}");
            tasks.report(&problem);
            problem.into()
        }),
        Ok((Outcome::Failed(reason), _)) => Err(reason.into()),
        Ok((Outcome::Cancelled, _)) | Err(_) => Err("the planner was cancelled".into()),
    }
}

/// Returns the loop. Its own arguments are `name` and `time_limit_ms`.
pub(super) fn plan(
    client: &CoreClient,
    args: &Args,
    core: CoreService,
    tasks: Arc<Tasks>,
) -> Result<BoxFuture<'static, quorate_client::Result<()>>> {
    let assignment = assignment(client, args)?;
    let mut options = PlannerOptions::default();
    if let Some(name) = args.optional_text("name")? {
        options = options.name(name);
    }
    if let Some(time_limit) = args.duration("time_limit_ms")? {
        options = options.time_limit(time_limit);
    }

    let planning = async move {
        let planner = |problem| make_plan(&tasks, problem);
        match assignment.plan_with(options, core.stopping(), planner).await {
            Err(error) if error.code() == quorate_client::model::Code::ClientClosed => Ok(()),
            ended => ended,
        }
    };
    Ok(planning.boxed())
}
