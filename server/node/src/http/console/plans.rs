//! Dry runs of the planner, and applying their plans, like `quorate part plan`.
//!
//! Not here: the leader's own plans (`recipes/planning.rs`).

use axum::{
    Json,
    extract::{Path, Query, State},
};
use quorate_client::recipes::assignment::{
    Assignment, TableState,
    planner::{self, Plan},
};
use quorate_common::{error::RequestError, plans};
use quorate_model::Code;
use serde::Deserialize;

use super::{Answer, Console, Refused, Visitor, client, partitions::InGroup, writes::Change};

/// Number of moves that are shown. Their number is always complete.
const MOVES_SHOWN: usize = 200;

#[derive(Deserialize)]
pub(super) struct PlanQuery {
    instance: Option<String>,
    /// Assume that this member is drained.
    drain: Option<String>,
}

/// Returns what the planner would change now.
pub(super) async fn dry_run(
    State(console): State<Console>,
    visitor: Visitor,
    Path(group): Path<String>,
    Query(query): Query<PlanQuery>,
) -> Answer {
    let client = client::reader(&console.context, &visitor).await?;
    let group = client.assignment(group).on(query.instance.as_deref().unwrap_or("assignment"));
    let (state, mut plan) = make_plan(&console, &group, query.drain.as_deref()).await?;

    let count = plan.changes.len();
    plan.changes.truncate(MOVES_SHOWN);
    let mut json = plans::to_json(&state, &plan);
    for (at, change) in plan.changes.iter().enumerate() {
        json["moves"][at]["because"] = plans::reason_text(change.reason).into();
    }
    json["count"] = count.into();
    Ok(Json(json))
}

#[derive(Deserialize)]
pub(super) struct Apply {
    /// Drain this member first.
    drain: Option<String>,
}

/// Makes a plan, and proposes it to the recipe.
pub(super) async fn apply(change: Change<InGroup<Apply>>) -> Answer {
    let console = change.console.clone();
    change
        .make(|client, request| async move {
            let group = request.group(&client);
            let drained = request.what.drain;
            if let Some(member) = &drained {
                group.drain(member).await?;
            }

            let (state, plan) = make_plan(&console, &group, None).await?;
            Ok(plans::propose(&group, &state, &plan, drained.as_slice()).await?)
        })
        .await
}

async fn make_plan(
    console: &Console,
    group: &Assignment,
    drained: Option<&str>,
) -> Result<(TableState, Plan), Refused> {
    let mut state = group.read_for_planning().await?;
    if let Some(id) = drained {
        let member = state.members.values().find(|member| member.id == id);
        let unknown =
            || RequestError::new(Code::NotFound, format!("the group has no member `{id}`"));
        let number = member.ok_or_else(unknown)?.number;
        plans::assume_drained(&mut state, number);
    }

    let plan = move || {
        let plan = planner::plan(&state.snapshot.problem());
        (state, plan)
    };
    Ok(console.compute(plan).await)
}
