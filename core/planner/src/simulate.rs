//! [`simulate`]: what a series of events would do to a group, without a cluster.
//!
//! After each event, plans are made and carried out until nothing is left to do. Time isn't
//! simulated: how long a move takes depends on what the partitions contain.

use crate::{Cost, Member, NOBODY, Plan, Problem, Resource, Standing, Violation, apply, plan};

/// Maximum number of plans after one event. With a limit on moves, each plan moves only a few
/// replicas.
const PLANS_MAX: u32 = 10_000;

/// An event in a group. Unknown members and zones have no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member is restarted and back within the grace.
    Restart(u16),
    /// A member is restarted and back after the grace: until then, it counts as lost.
    SlowRestart(u16),
    /// A member is lost.
    Loss(u16),
    /// All members of a zone are lost, which are those whose zones begin like this. An empty list
    /// means all members.
    ZoneLoss(Vec<u16>),
    /// A member is drained.
    Drain(u16),
    /// Members join. Numbers that are taken already are ignored.
    Members(Vec<Member>),
    /// A resource is added. It is ignored if its id is taken already.
    Resource(Resource),
}

/// The effects of one event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Partitions that had no running member immediately after the event.
    pub unavailable: u32,
    /// Replicas that moved to another member.
    pub moves: u32,
    /// Leaders that changed without a replica moving.
    pub leader_moves: u32,
    /// Number of plans that were made.
    pub plans: u32,
    /// The quality of the assignment in the end. Moves aren't counted here.
    pub after: Cost,
    /// Rules that can't be kept in the end.
    pub violations: Vec<Violation>,
}

/// The effects of a series of events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Simulation {
    /// The effects of planning before the first event, if something was unassigned or uneven.
    pub start: Outcome,
    /// The effects of each event.
    pub outcomes: Vec<Outcome>,
    /// The group after all events.
    pub end: Problem,
}

/// Returns the events of a rolling restart: each available member restarts once, in order and
/// within its grace period.
pub fn rolling_restart(problem: &Problem) -> Vec<Event> {
    let present = problem.members.iter().filter(|member| member.standing == Standing::Present);
    present.map(|member| Event::Restart(member.number)).collect()
}

/// Applies events to a group, one after the other.
pub fn simulate(problem: &Problem, events: &[Event]) -> Simulation {
    simulate_with(problem, events, &mut plan)
}

/// Does the same as [`simulate`] with another planner.
pub fn simulate_with(
    problem: &Problem,
    events: &[Event],
    planner: &mut dyn FnMut(&Problem) -> Plan,
) -> Simulation {
    let mut simulation = Simulation { end: problem.clone(), ..Simulation::default() };
    let group = &mut simulation.end;
    settle(group, planner, &mut simulation.start);
    for event in events {
        let mut outcome = Outcome::default();
        apply_event(group, event, planner, &mut outcome);
        settle(group, planner, &mut outcome);
        simulation.outcomes.push(outcome);
    }
    simulation
}

fn apply_event(
    group: &mut Problem,
    event: &Event,
    planner: &mut dyn FnMut(&Problem) -> Plan,
    outcome: &mut Outcome,
) {
    match event {
        Event::Restart(number) => {
            let Some(at) = find(group, *number) else { return };
            let standing = core::mem::replace(&mut group.members[at].standing, Standing::Away);
            settle(group, planner, outcome);
            group.members[at].standing = standing;
        }
        Event::SlowRestart(number) => {
            let Some(at) = find(group, *number) else { return };
            let member = group.members.remove(at);
            settle(group, planner, outcome);
            group.members.insert(at, member);
        }
        Event::Loss(number) => group.members.retain(|member| member.number != *number),
        Event::ZoneLoss(zone) => group.members.retain(|member| !member.zones.starts_with(zone)),
        Event::Drain(number) => {
            if let Some(at) = find(group, *number) {
                group.members[at].standing = Standing::Drained;
            }
        }
        Event::Members(members) => {
            for member in members {
                if find(group, member.number).is_none() {
                    group.members.push(member.clone());
                }
            }
            group.members.sort_by_key(|member| member.number);
        }
        Event::Resource(resource) => {
            if !group.resources.iter().any(|known| known.id == resource.id) {
                group.resources.push(resource.clone());
                group.resources.sort_by_key(|resource| resource.id);
            }
        }
    }
}

fn find(group: &Problem, number: u16) -> Option<usize> {
    group.members.iter().position(|member| member.number == number)
}

/// Plans and carries out the plans, until nothing is left to do.
fn settle(group: &mut Problem, planner: &mut dyn FnMut(&Problem) -> Plan, outcome: &mut Outcome) {
    // All replicas that were moving have arrived.
    group.moving = 0;
    outcome.unavailable = outcome.unavailable.max(unavailable(group));

    for _ in 0..PLANS_MAX {
        let next = planner(group);
        outcome.plans += u32::from(!next.changes.is_empty());
        outcome.moves += next.after.moves;
        outcome.leader_moves += next.after.leader_moves;
        // A resource follows its anchor one plan later.
        let has_followers = group.resources.iter().any(|resource| resource.together.is_some());
        let done = !(next.more || has_followers) || next.changes.is_empty();

        apply(group, &next.changes);
        outcome.after = Cost { moves: 0, leader_moves: 0, ..next.after };
        outcome.violations = next.violations;
        if done {
            return;
        }
    }
}

/// Counts partitions that were assigned and have no running member.
fn unavailable(group: &Problem) -> u32 {
    let mut running = vec![false; usize::from(u16::MAX) + 1];
    for member in &group.members {
        running[usize::from(member.number)] = member.standing != Standing::Away;
    }
    running[usize::from(NOBODY)] = false;
    let partitions = |resource: &Resource| {
        let owners = (0..resource.partitions()).map(|partition| resource.owners_of(partition));
        let assigned = owners.filter(|owners| owners.iter().any(|owner| *owner != NOBODY));
        assigned.filter(|owners| !owners.iter().any(|owner| running[usize::from(*owner)])).count()
            as u32
    };
    group.resources.iter().map(partitions).sum()
}
