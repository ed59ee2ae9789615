//! [`Difference`]: the changes that lead from a group as it is to the plan of a user's planner.
//!
//! It keeps to `freeze` and `moves-max`, as the built-in planner does. Not here: the hard rules,
//! which the recipe checks when the changes are proposed.

use std::collections::BTreeMap;

use quorate_planner::{
    Change, NOBODY, Reason, Rule,
    layout::{Entry, Stored},
};

use super::{Member, Plan, TableState};

/// What a plan changes.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// The changes, in the order of resources and partitions.
    pub(super) plan: quorate_planner::Plan,
    /// Number of changes that break a rule for which the recipe needn't be asked.
    pub(super) refused: BTreeMap<String, u64>,
}

/// Returns whether a resource is planned by the elected planner.
pub(super) fn is_planned_externally(stored: &Stored) -> bool {
    stored.settings.external && stored.together.is_none_or(|anchor| anchor == u16::MAX)
}

impl Difference {
    /// Compares a plan with the state from which it was made.
    ///
    /// Errors: what the plan names that the planner wasn't asked about.
    pub(super) fn between(state: &TableState, plan: &Plan) -> Result<Self, String> {
        let placements = plan.by_partition();
        let members: BTreeMap<&str, &Member> =
            state.members.values().map(|member| (member.id.as_str(), member)).collect();
        let moves_max = state.snapshot.group.moves_max as usize;
        let mut moving = state.snapshot.under_way() as usize;
        let mut difference = Self::default();

        let mut stored: Option<&Stored> = None;
        for (&(resource, partition), ids) in &placements {
            if stored.is_none_or(|stored| state.name_of(stored.id) != resource) {
                stored = state.resource(resource);
            }
            let stored = planned_resource(stored, resource, partition)?;
            let entry = stored.entry(partition);

            if !is_planned_externally(stored) {
                // The built-in planner lets it follow its anchor.
                let anchor = state.name_of(stored.together.unwrap_or(u16::MAX));
                if placements.get(&(anchor, partition)) != Some(ids) {
                    difference.refuse(Rule::Together);
                }
                continue;
            }
            let Some(targets) = targets(&members, &entry, ids) else {
                difference.refuse(Rule::Members);
                continue;
            };
            if targets == entry.targets() {
                continue;
            }

            // Recovery comes before the limits.
            let standing = |number: &u16| state.members.get(number).map(|member| member.drained);
            let is_recovery = entry.targets().iter().any(|number| standing(number).is_none());
            let is_drain = entry.targets().iter().any(|number| standing(number) == Some(true));
            if (state.snapshot.group.frozen || stored.settings.frozen) && !is_recovery && !is_drain
            {
                continue;
            }

            let empty = entry.targets().iter().filter(|number| standing(number).is_none()).count();
            let new = targets.iter().filter(|new| **new != NOBODY && !entry.is_wanted_by(**new));
            let moves = new.count().saturating_sub(empty);
            // A single change may exceed the limit, or it could never be made.
            if moves_max > 0 && moves > 0 && moving > 0 && moving + moves > moves_max {
                difference.plan.more = true;
                continue;
            }
            moving += moves;

            difference.plan.changes.push(Change {
                resource: stored.id,
                partition,
                owners: targets.into_iter().collect(),
                reason: Reason::Balance,
            });
        }
        Ok(difference)
    }

    fn refuse(&mut self, rule: Rule) {
        *self.refused.entry(rule.name().into()).or_default() += 1;
    }
}

/// Checks that a plan may name a partition.
fn planned_resource<'a>(
    stored: Option<&'a Stored>,
    name: &str,
    partition: u32,
) -> Result<&'a Stored, String> {
    let Some(stored) = stored else {
        return Err(format!("the plan names the resource `{name}`, which doesn't exist"));
    };
    if !stored.settings.external && stored.together.is_none() {
        return Err(format!("the plan names `{name}`, whose strategy is not `external`"));
    }

    let count = stored.settings.partitions;
    if partition >= count {
        return Err(format!("the plan names partition {partition} of `{name}`, which has {count}"));
    }
    Ok(stored)
}

/// Returns the numbers of members, one for each replica. Returns `None` if there are too many, or
/// if one is unknown, or is drained and would get the partition.
fn targets(members: &BTreeMap<&str, &Member>, entry: &Entry, ids: &[String]) -> Option<Vec<u16>> {
    let number = |id: &String| {
        let member = members.get(id.as_str())?;
        (!member.drained || entry.is_wanted_by(member.number)).then_some(member.number)
    };
    let replicas = entry.targets().len();
    let mut targets: Vec<u16> = ids.iter().map(number).collect::<Option<_>>()?;
    (targets.len() <= replicas).then(|| {
        targets.resize(replicas, NOBODY);
        targets
    })
}
