//! Plans a group with resources that the planner doesn't place itself: `external` ones, which a
//! program of the user plans, and those that are `together` with an anchor.
//!
//! The planner works on a copy of the problem, in which each anchor has the weights and the rules
//! of its followers. A follower gets the members that its anchor has now, so it moves one plan
//! later. Not here: when the planner steps in, which the recipe decides.

use std::collections::BTreeMap;

use crate::planner::plan_directly;
use crate::state::State;
use crate::{
    Bounds, Change, Cost, NOBODY, Plan, Problem, Reason, Resource, Rule, Standing, Violation, cost,
};

/// Returns the resource that another one is together with, unless the rule can't be kept: the
/// anchor must exist, follow no other, and have the same replicas and at least as many partitions.
pub fn anchor_of<'a>(problem: &'a Problem, follower: &Resource) -> Option<&'a Resource> {
    let id = follower.together?;
    problem.resources.iter().find(|anchor| anchor.id == id).filter(|anchor| {
        anchor.together.is_none()
            && anchor.replicas == follower.replicas
            && anchor.partitions() >= follower.partitions()
    })
}

/// Gives partitions the members that changes name. Changes that don't fit are ignored.
pub fn apply(problem: &mut Problem, changes: &[Change]) {
    for changes in changes.chunk_by(|one, other| one.resource == other.resource) {
        // In a valid problem, ids are unique. Otherwise the first resource gets the changes.
        let found = problem.resources.iter_mut().find(|known| known.id == changes[0].resource);
        let Some(resource) = found else { continue };

        for change in changes {
            let first = change.partition as usize * usize::from(resource.replicas);
            if let Some(places) = resource.owners.get_mut(first..first + change.owners.len()) {
                places.copy_from_slice(&change.owners);
            }
        }
    }
}

/// Returns the plan that consists of these changes, with its costs. It doesn't check any rule.
pub fn evaluate(problem: &Problem, changes: Vec<Change>) -> Plan {
    let measure = |problem: &Problem| {
        let state = State::new(problem);
        cost::measure(&state, &state.before)
    };
    let mut changed = problem.clone();
    apply(&mut changed, &changes);

    let (moves, leader_moves) = count_moves(problem, &changes);
    let after = Cost { moves, leader_moves, ..measure(&changed) };
    Plan { changes, before: measure(problem), after, ..Plan::default() }
}

/// Returns the replicas that changes move, and the leaders that they change without a move.
fn count_moves(problem: &Problem, changes: &[Change]) -> (u32, u32) {
    let mut moves = 0;
    let mut leader_moves = 0;
    for change in changes {
        let before = owners_before(problem, change);
        let members = change.owners.iter().filter(|member| **member != NOBODY);
        moves += members.filter(|member| !before.contains(member)).count() as u32;

        let leader = change.owners.first().filter(|leader| **leader != NOBODY);
        leader_moves += u32::from(
            leader != before.first() && leader.is_some_and(|leader| before.contains(leader)),
        );
    }
    (moves, leader_moves)
}

/// Returns the members that the partition of a change has in a problem.
fn owners_before<'a>(problem: &'a Problem, change: &Change) -> &'a [u16] {
    let partition = change.partition as usize;
    let resource = problem.resources.iter().find(|resource| resource.id == change.resource);
    resource
        .filter(|resource| partition < resource.partitions())
        .map_or(&[], |resource| resource.owners_of(partition))
}

/// Plans the resources within the bounds.
pub(crate) fn plan(problem: &Problem, bounds: &Bounds) -> Plan {
    let standings: BTreeMap<u16, Standing> =
        problem.members.iter().map(|member| (member.number, member.standing)).collect();

    // External resources come last, so that each kind is one range of the copy.
    let is_placed = |at: &usize| anchor_of(problem, &problem.resources[*at]).is_none();
    let mut placed: Vec<usize> = (0..problem.resources.len()).filter(is_placed).collect();
    placed.sort_by_key(|at| problem.resources[*at].external);
    let bounds_of = |external: bool| {
        let position = |limit: usize| {
            placed.partition_point(|at| (problem.resources[*at].external, *at) < (external, limit))
        };
        let resources = position(bounds.resources.start)..position(bounds.resources.end);
        Bounds { resources, must_stop: bounds.must_stop }
    };
    let given = |id: u16| &problem.resources[placed[usize::from(id)]];

    let mut merged = merge(problem, &placed);
    let mut plan = plan_directly(&merged, &bounds_of(false));
    plan.changes.retain(|change| !given(change.resource).external);

    if problem.steps_in && !bounds_of(true).resources.is_empty() {
        apply(&mut merged, &plan.changes);
        merged.frozen = true;
        let recovery = plan_directly(&merged, &bounds_of(true));
        let is_unowned = |change: &Change| {
            given(change.resource).external
                && !owners_before(&merged, change).iter().any(|one| standings.contains_key(one))
        };
        plan.changes.extend(recovery.changes.into_iter().filter(is_unowned));
        let is_external = |violation: &Violation| given(violation.resource).external;
        plan.violations.extend(recovery.violations.into_iter().filter(is_external));
    }

    plan.changes.iter_mut().for_each(|change| change.resource = given(change.resource).id);
    plan.violations.iter_mut().for_each(|one| one.resource = given(one.resource).id);
    for resource in problem.resources.iter().take(bounds.resources.end).skip(bounds.resources.start)
    {
        follow(problem, resource, &standings, &mut plan);
    }

    plan.changes.sort_unstable_by_key(|change| (change.resource, change.partition));
    plan.violations.sort_by_key(|violation| (violation.resource, violation.rule));
    plan.violations.dedup_by_key(|violation| (violation.resource, violation.rule));
    (plan.after.moves, plan.after.leader_moves) = count_moves(problem, &plan.changes);
    plan
}

/// Returns a problem with the resources at these positions, whose ids are their new positions. They
/// have the weights and the rules of their followers too.
fn merge(problem: &Problem, placed: &[usize]) -> Problem {
    let mut resources: Vec<Resource> =
        placed.iter().map(|at| problem.resources[*at].clone()).collect();
    let mut positions: BTreeMap<u16, u16> =
        resources.iter().map(|resource| resource.id).zip(0..).collect();

    let mut sizes = vec![1; resources.len()];
    for follower in &problem.resources {
        let anchor = anchor_of(problem, follower).and_then(|anchor| positions.get(&anchor.id));
        if let Some(at) = anchor.copied() {
            add_follower(&mut resources[usize::from(at)], follower);
            sizes[usize::from(at)] += 1;
            positions.insert(follower.id, at);
        }
    }

    for (resource, id) in resources.iter_mut().zip(0..) {
        let apart = resource.apart.iter().filter_map(|other| positions.get(other).copied());
        resource.apart = apart.filter(|other| *other != id).collect();
        resource.id = id;
    }

    // A replica of an anchor stands for several. Counting every replica like that keeps `max`.
    let largest = sizes.into_iter().max().unwrap_or(1);
    let mut members = problem.members.clone();
    members.iter_mut().for_each(|member| member.max = member.max.map(|max| max / largest));
    Problem { members, resources, ..*problem }
}

/// Adds what a follower needs to its anchor.
fn add_follower(anchor: &mut Resource, follower: &Resource) {
    let sum = |dimension: usize, partition: usize| {
        let is_shared = partition < follower.partitions();
        let added = if is_shared { follower.weight(dimension, partition) } else { 0 };
        anchor.weight(dimension, partition).saturating_add(added)
    };
    let dimensions = anchor.weights.len().max(follower.weights.len()).max(1);
    let weights = (0..dimensions)
        .map(|dimension| (0..anchor.partitions()).map(|at| sum(dimension, at)).collect());
    anchor.weights = weights.collect();

    if follower.spread > 0 && !follower.spread_soft {
        // Replicas in different zones of a wider level are in different narrow ones too.
        let is_hard = anchor.spread > 0 && !anchor.spread_soft;
        anchor.spread = if is_hard { anchor.spread.min(follower.spread) } else { follower.spread };
        anchor.spread_soft = false;
    }
    anchor.tags |= follower.tags;
    anchor.member_max = anchor.member_max.into_iter().chain(follower.member_max).min();
    anchor.apart.extend(&follower.apart);
}

/// Adds the changes that give a resource the members of its anchor, if it has one.
fn follow(
    problem: &Problem,
    follower: &Resource,
    standings: &BTreeMap<u16, Standing>,
    plan: &mut Plan,
) {
    let Some(anchor) = anchor_of(problem, follower) else {
        plan.violations.extend(follower.together.map(|_| Violation {
            resource: follower.id,
            rule: Rule::Together,
            partitions: follower.partitions() as u32,
            wanted: 1,
            available: 0,
        }));
        return;
    };

    let known = |member: &u16| if standings.contains_key(member) { *member } else { NOBODY };
    for partition in 0..follower.partitions() {
        let before = follower.owners_of(partition);
        let wanted = || anchor.owners_of(partition).iter().map(known);

        // An unavailable member can't get a further replica until it is back.
        let must_wait = |member: u16| {
            standings.get(&member) == Some(&Standing::Away) && !before.contains(&member)
        };
        let is_same = wanted().eq(before.iter().map(known));
        if is_same || wanted().all(|member| member == NOBODY) || wanted().any(must_wait) {
            continue;
        }

        plan.changes.push(Change {
            resource: follower.id,
            partition: partition as u32,
            owners: wanted().collect(),
            reason: Reason::Rule(Rule::Together),
        });
    }
}
