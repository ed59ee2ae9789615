//! `part plan`: shows what the planner would change and why, optionally with members that are
//! assumed to be drained, lost or added.
//!
//! The plan is calculated in this process from the state of the group. `--apply` proposes it to the
//! recipe, like any planner; the recipe leaves out partitions that have changed since. Not here:
//! the moves themselves.

use quorate_client::recipes::assignment::{
    TableState,
    planner::{
        self, Change, Plan,
        layout::{Maintenance, free_number},
    },
};
use quorate_common::{
    json::partitions,
    plans::{self, COSTS},
};
use serde_json::{Value, json};

use super::{Target, member::MemberSettings, not_found, show_rows};
use crate::{
    Globals, connect,
    exit::{Failure, Outcome},
    output::Output,
};

/// Arguments of `plan`.
#[derive(Clone, Debug, clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    target: Target,
    /// Assume that these members are drained, separated by commas. With --apply, they really are.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    drain: Vec<String>,
    /// Assume that these members are lost, separated by commas.
    #[arg(long, value_name = "IDS", value_delimiter = ',', conflicts_with = "apply")]
    without: Vec<String>,
    /// Assume another member with these settings, such as zone=b,capacity=2; repeat the flag for
    /// several.
    #[arg(long, value_name = "KEY=VALUE,...", conflicts_with = "apply")]
    add: Vec<MemberSettings>,
    /// Propose the plan to the cluster.
    #[arg(long)]
    apply: bool,
}

pub(super) async fn plan(globals: &Globals, args: PlanArgs) -> Outcome {
    let PlanArgs { target, drain, without, add, apply } = args;
    let client =
        if apply { connect::writer(globals).await? } else { connect::reader(globals).await? };
    let assignment = target.group(&client);

    let planned = async {
        if apply {
            for id in &drain {
                assignment.drain(id).await?;
            }
        }
        let mut state = assignment.read_for_planning().await?;
        apply_assumptions(&mut state, &drain, &without, &add)?;
        let plan = planner::plan(&state.snapshot.problem());
        let proposed = if apply {
            Some(plans::propose(&assignment, &state, &plan, &drain).await?)
        } else {
            None
        };
        Ok((state, plan, proposed))
    };

    let planned: Outcome<_> = planned.await;
    client.close().await;
    let (state, plan, proposed) = planned?;
    show(globals.output(), &state, &plan, proposed)
}

/// Applies the assumptions to the state of a group.
///
/// Errors: NotFound for an unknown member; Usage for more members, tags or dimensions than a group
/// can have.
pub(super) fn apply_assumptions(
    state: &mut TableState,
    drain: &[String],
    without: &[String],
    add: &[MemberSettings],
) -> Outcome {
    let find = |state: &TableState, id: &String| {
        let found =
            state.members.values().find(|member| member.id == *id).map(|member| member.number);
        found.ok_or_else(|| {
            let ids: Vec<&str> =
                state.members.values().map(|member| member.id.as_str()).take(20).collect();
            let known = if ids.is_empty() {
                "it has none".into()
            } else {
                format!("it has {}", ids.join(", "))
            };
            not_found(format!("the group has no member `{id}`; {known}"))
        })
    };

    for id in drain {
        let number = find(state, id)?;
        plans::assume_drained(state, number);
    }

    for id in without {
        let number = find(state, id)?;
        planner::layout::retire(&mut state.snapshot.roster, number);
        state.snapshot.members.retain(|(_, known)| *known != number);
    }

    for (at, settings) in add.iter().enumerate() {
        let seat = settings.seat(&mut state.snapshot.group).map_err(Failure::usage)?;
        let number = free_number(&state.snapshot.roster);
        let number =
            number.ok_or_else(|| Failure::usage("the group has as many members as it can"))?;
        seat.write(&mut state.snapshot.roster, number);
        let id = format!("new-{}", at + 1);
        let member =
            quorate_client::recipes::assignment::Member { id, number, ..Default::default() };
        state.members.insert(number, member);
    }

    Ok(())
}

fn show(output: Output, state: &TableState, plan: &Plan, proposed: Option<Value>) -> Outcome {
    if output.is_json() {
        let mut json = plans::to_json(state, plan);
        json["proposed"] = proposed.into();
        return output.show(&json);
    }

    let row = |change: &Change| {
        let mut row = plans::change(state, change);
        row["reason"] = plans::reason_text(change.reason).into();
        row
    };
    let moves: Vec<Value> = plan.changes.iter().map(row).collect();
    let problems: Vec<Value> =
        plan.violations.iter().map(|violation| partitions::violation(state, violation)).collect();

    if moves.is_empty() {
        output.line("Nothing moves.")?;
    }
    show_rows(output, moves)?;

    output.line("")?;
    let mut costs = Vec::with_capacity(COSTS.len());
    for (_, about, number) in COSTS {
        costs.push(
            json!({"cost": about, "before": number(&plan.before), "after": number(&plan.after)}),
        );
    }
    show_rows(output, costs)?;

    if !problems.is_empty() {
        output.line("\nRules that cannot be kept:")?;
        show_rows(output, problems)?;
    }

    if plan.more {
        output.remark(
            "More moves follow when these are done: the number of replicas that move at once is \
             limited.",
        );
    }
    if state.snapshot.group.maintenance != Maintenance::Off {
        output
            .remark("The group is in maintenance: only partitions without an owner are assigned.");
    }

    match proposed {
        Some(proposed) => {
            output.line("\nProposed:")?;
            output.show(&proposed)
        }
        None => Ok(()),
    }
}
