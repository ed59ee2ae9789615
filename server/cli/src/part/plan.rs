//! `part plan`: shows what the planner would change and why, optionally with members that are
//! assumed to be drained, lost or added.
//!
//! The plan is calculated in this process from the state of the group. `--apply` proposes it to the
//! recipe, like any planner; the recipe leaves out partitions that have changed since. Not here:
//! the moves themselves.

use quorate_client::recipes::assignment::{
    Assignment, TableState,
    planner::{
        self, Change, Cost, NOBODY, Plan, Reason, Standing,
        layout::{Maintenance, Seat, free_number},
    },
};
use quorate_common::json::partitions;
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
        let proposed =
            if apply { Some(propose(&assignment, &state, &plan, &drain).await?) } else { None };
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
        let mut seat = Seat::read(&state.snapshot.roster, number);
        seat.standing = Some(Standing::Drained);
        seat.write(&mut state.snapshot.roster, number);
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

/// Proposes a plan, and returns how many changes were applied, outdated and refused.
async fn propose(
    assignment: &Assignment,
    state: &TableState,
    plan: &Plan,
    drained: &[String],
) -> Outcome<Value> {
    let cause = match drained {
        [] => "an operator applied a plan".to_owned(),
        drained => format!("an operator applied a plan that drains {}", drained.join(", ")),
    };

    let mut applied = 0;
    let mut outdated = 0;
    let mut refused = serde_json::Map::new();
    for proposal in state.snapshot.proposals(assignment.group(), &cause, plan) {
        let done = assignment.propose(&proposal).await?;
        applied += done["applied"].as_u64().unwrap_or_default();
        outdated += done["outdated"].as_u64().unwrap_or_default();
        for (rule, count) in done["refused"].as_object().into_iter().flatten() {
            let known = refused.get(rule).and_then(Value::as_u64).unwrap_or_default();
            refused.insert(rule.clone(), (known + count.as_u64().unwrap_or_default()).into());
        }
    }

    Ok(json!({"applied": applied, "outdated": outdated, "refused": refused}))
}

/// Returns why a partition changes: a name for programs, a short text for people.
fn reason(output: Output, reason: Reason) -> String {
    let (name, text) = match reason {
        Reason::Unassigned => ("unassigned", "a replica has no member"),
        Reason::Drained => ("drained", "a member is drained"),
        Reason::Rule(rule) => (rule.name(), "a rule is not kept"),
        Reason::Balance => ("balance", "others have less"),
        Reason::Leaders => ("leaders", "others lead less"),
    };
    match reason {
        _ if output.is_json() => name.into(),
        Reason::Rule(_) => format!("{text}: {name}"),
        _ => text.into(),
    }
}

fn ids(state: &TableState, numbers: &[u16]) -> Vec<String> {
    let known = |number: &u16| {
        if state.members.contains_key(number) { state.id_of(*number) } else { "(lost)".into() }
    };
    numbers.iter().filter(|number| **number != NOBODY).map(known).collect()
}

fn change_row(output: Output, state: &TableState, change: &Change) -> Value {
    let stored = state.snapshot.resources.iter().find(|stored| stored.id == change.resource);
    let before = stored.map(|stored| ids(state, stored.entry(change.partition).targets()));
    json!({
        "resource": state.name_of(change.resource),
        "partition": change.partition,
        "from": before,
        "to": ids(state, &change.owners),
        "reason": reason(output, change.reason),
    })
}

/// A part of a cost: its name, what it means, and its value.
type CostPart = (&'static str, &'static str, fn(&Cost) -> u32);

const COSTS: [CostPart; 5] = [
    ("unassigned", "replicas without a member", |cost| cost.unassigned),
    ("moves", "replicas that move", |cost| cost.moves),
    ("leader_moves", "leaders that change without a move", |cost| cost.leader_moves),
    ("imbalance", "load of the most loaded member, in % of its fair share", |cost| cost.imbalance),
    ("leader_imbalance", "the same of partitions that are led", |cost| cost.leader_imbalance),
];

fn show(output: Output, state: &TableState, plan: &Plan, proposed: Option<Value>) -> Outcome {
    let moves: Vec<Value> =
        plan.changes.iter().map(|change| change_row(output, state, change)).collect();
    let problems: Vec<Value> =
        plan.violations.iter().map(|violation| partitions::violation(state, violation)).collect();

    if output.is_json() {
        let cost = |cost: &Cost| -> Value {
            COSTS
                .iter()
                .map(|(name, _, number)| ((*name).to_owned(), Value::from(number(cost))))
                .collect()
        };
        return output.show(&json!({
            "moves": moves,
            "before": cost(&plan.before),
            "after": cost(&plan.after),
            "problems": problems,
            "more": plan.more,
            "proposed": proposed,
        }));
    }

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
