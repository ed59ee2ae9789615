//! `part why` and `part stoppable`: explain why a partition is where it is, and what happens if a
//! member stops.
//!
//! Both are calculated in this process from the current state of the group. Not here: earlier
//! plans. `part describe` lists the latest.

use quorate_client::recipes::assignment::{
    TableState,
    planner::{self, Affected, NOBODY, Problem},
};
use quorate_common::json::partitions;
use serde_json::{Value, json};

use super::{
    Target, not_found, resources,
    show::{check_partition, plan_failure},
    show_rows,
};
use crate::{
    Globals, connect,
    exit::{Failure, Outcome},
};

/// Arguments of `why`.
#[derive(Clone, Debug, clap::Args)]
pub struct WhyArgs {
    #[command(flatten)]
    target: Target,
    /// Number of the partition, from 0.
    partition: u32,
}

/// Arguments of `stoppable`.
#[derive(Clone, Debug, clap::Args)]
pub struct StoppableArgs {
    #[command(flatten)]
    target: Target,
    /// Id of the member.
    member: String,
}

pub(super) async fn why(globals: &Globals, args: WhyArgs) -> Outcome {
    let WhyArgs { target, partition } = args;
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let state = target.group(&client).read_for_planning().await?;

    let resource = target.resource(&resources(&state))?;
    let stored =
        state.resource(&resource).ok_or_else(|| not_found(format!("{resource} was deleted")))?;
    check_partition(&resource, partition, stored.settings.partitions)?;

    let explained = partitions::explanation(&state, &resource, partition);
    let mut all =
        explained.ok_or_else(|| not_found(format!("{resource} has no partition {partition}")))?;
    all["no_plan"] = plan_failure(globals, &target).await.into();

    if output.is_json() {
        return output.show(&all);
    }

    let tables = ["members", "others"]
        .map(|name| remove(&mut all, name).as_array().cloned().unwrap_or_default());
    for name in ["held_back", "plan", "no_plan"] {
        if all[name].is_null() {
            remove(&mut all, name);
        }
    }

    output.show(&all)?;
    for rows in tables.into_iter().filter(|rows| !rows.is_empty()) {
        output.line("")?;
        show_rows(output, rows)?;
    }
    Ok(())
}

/// Removes a field of an object, and returns it.
fn remove(object: &mut Value, name: &str) -> Value {
    object.as_object_mut().and_then(|fields| fields.shift_remove(name)).unwrap_or_default()
}

/// Returns the group with the current owners of the partitions instead of the planned ones.
fn present(state: &TableState) -> Problem {
    let mut problem = state.snapshot.problem();
    for (resource, stored) in problem.resources.iter_mut().zip(&state.snapshot.resources) {
        let replicas = usize::from(resource.replicas);
        for (places, entry) in
            resource.owners.chunks_exact_mut(replicas.max(1)).zip(stored.partitions())
        {
            if entry.holders().iter().any(|holder| *holder != NOBODY) {
                // A follower that has replaced another one is in the spare place, behind an empty
                // one.
                let mut holders =
                    entry.holders().iter().copied().filter(|holder| *holder != NOBODY);
                places.fill_with(|| holders.next().unwrap_or(NOBODY));
            }
        }
    }
    problem
}

pub(super) async fn stoppable(globals: &Globals, args: StoppableArgs) -> Outcome {
    let StoppableArgs { target, member } = args;
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let state = target.group(&client).read_for_planning().await?;

    let group = &target.name.group;
    let known = state.members.values().find(|known| known.id == member);
    let known =
        known.ok_or_else(|| not_found(format!("the group `{group}` has no member `{member}`")))?;
    let result = planner::stoppable(&present(&state), known.number);

    let count =
        |affected: &[Affected]| affected.iter().map(|affected| affected.partitions).sum::<u32>();
    let rows = |affected: &[Affected]| -> Vec<Value> {
        let row = |part: &Affected| {
            json!({
                "resource": state.name_of(part.resource),
                "partitions": part.partitions,
            })
        };
        affected.iter().map(row).collect()
    };
    let problems: Vec<Value> = result
        .violations
        .iter()
        .map(|violation| partitions::violation(&state, violation))
        .collect();
    let unavailable = count(&result.unavailable);
    let reduced = count(&result.reduced);

    if output.is_json() {
        output.show(&json!({
            "member": member, "stoppable": result.is_safe(),
            "unavailable": rows(&result.unavailable),
            "reduced": rows(&result.reduced),
            "problems": problems,
        }))?;
    } else {
        output.show(&json!({
            "member": member, "stoppable": result.is_safe(),
            "partitions without a running member": unavailable,
            "partitions with fewer replicas": reduced,
        }))?;
        if !problems.is_empty() {
            output.line("\nRules that cannot be kept without it:")?;
            show_rows(output, problems)?;
        }
    }

    if result.is_safe() {
        return Ok(());
    }
    let why = match unavailable {
        0 => "rules could not be kept without it; add members or change the rules first".to_owned(),
        count => {
            let next = format!("`quorate part drain {group} {member} --wait` moves them first");
            format!("{count} partitions would have no running member; {next}")
        }
    };
    Err(Failure::failed(format!("{member} is not safe to stop: {why}")))
}
