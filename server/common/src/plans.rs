//! Plans that an operator makes for a group, with `quorate part plan` or in the web console: their
//! JSON form, and how they are proposed.
//!
//! Not here: planning itself (`core/planner`), and the plans of the leader.

use quorate_client::{
    Error,
    recipes::assignment::{
        Assignment, TableState,
        planner::{Change, Cost, NOBODY, Plan, Reason, Standing, layout::Seat},
    },
};
use serde_json::{Value, json};

use crate::json::partitions;

/// A part of a cost: its name, what it means, and its value.
pub type CostPart = (&'static str, &'static str, fn(&Cost) -> u32);

/// The parts of a cost.
pub const COSTS: [CostPart; 5] = [
    ("unassigned", "replicas without a member", |cost| cost.unassigned),
    ("moves", "replicas that move", |cost| cost.moves),
    ("leader_moves", "leaders that change without a move", |cost| cost.leader_moves),
    ("imbalance", "load of the most loaded member, in % of its fair share", |cost| cost.imbalance),
    ("leader_imbalance", "the same of partitions that are led", |cost| cost.leader_imbalance),
];

/// Changes a copy of a group's state as if the member with this number were drained.
pub fn assume_drained(state: &mut TableState, number: u16) {
    let mut seat = Seat::read(&state.snapshot.roster, number);
    seat.standing = Some(Standing::Drained);
    seat.write(&mut state.snapshot.roster, number);
}

/// Proposes a plan, and returns how many changes were applied, outdated and refused.
///
/// Errors: those of the recipe's method `propose`.
pub async fn propose(
    assignment: &Assignment,
    state: &TableState,
    plan: &Plan,
    drained: &[String],
) -> Result<Value, Error> {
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

/// Returns a plan with its moves, its costs, and the rules that it can't keep.
pub fn to_json(state: &TableState, plan: &Plan) -> Value {
    let cost = |cost: &Cost| -> Value {
        COSTS.iter().map(|(name, _, part)| ((*name).to_owned(), Value::from(part(cost)))).collect()
    };
    let moves: Value = plan.changes.iter().map(|one| change(state, one)).collect();
    let problems: Value =
        plan.violations.iter().map(|violation| partitions::violation(state, violation)).collect();

    json!({
        "moves": moves,
        "before": cost(&plan.before),
        "after": cost(&plan.after),
        "problems": problems,
        "more": plan.more,
    })
}

/// Returns the move of one partition.
pub fn change(state: &TableState, change: &Change) -> Value {
    let stored = state.snapshot.resources.iter().find(|stored| stored.id == change.resource);
    let before = stored.map(|stored| ids(state, stored.entry(change.partition).targets()));
    let reason = match change.reason {
        Reason::Unassigned => "unassigned",
        Reason::Drained => "drained",
        Reason::Rule(rule) => rule.name(),
        Reason::Balance => "balance",
        Reason::Leaders => "leaders",
    };

    json!({
        "resource": state.name_of(change.resource),
        "partition": change.partition,
        "from": before,
        "to": ids(state, &change.owners),
        "reason": reason,
    })
}

/// Returns why a partition moves, for people.
pub fn reason_text(reason: Reason) -> String {
    match reason {
        Reason::Unassigned => "a replica has no member".into(),
        Reason::Drained => "a member is drained".into(),
        Reason::Rule(rule) => format!("a rule is not kept: {}", rule.name()),
        Reason::Balance => "others have less".into(),
        Reason::Leaders => "others lead less".into(),
    }
}

fn ids(state: &TableState, numbers: &[u16]) -> Vec<String> {
    let known = |number: &u16| {
        if state.members.contains_key(number) { state.id_of(*number) } else { "(lost)".into() }
    };
    numbers.iter().filter(|number| **number != NOBODY).map(known).collect()
}
