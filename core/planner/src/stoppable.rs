//! [`stoppable`]: what happens if a member stops now.
//!
//! It is meant for operators who are about to restart a member, and for scripts that restart all of
//! them one after the other. Not here: whether the member's clients notice anything.

use crate::{NOBODY, Problem, Standing, Violation, plan};

/// What happens if a member stops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stoppable {
    /// Partitions without another running member, by resource. They are unavailable until the
    /// member is back or they are assigned again.
    pub unavailable: Vec<Affected>,
    /// Other partitions that have fewer replicas then, by resource.
    pub reduced: Vec<Affected>,
    /// Rules that can be kept with the member, but not without it.
    pub violations: Vec<Violation>,
}

/// The number of affected partitions of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Affected {
    /// The resource's id.
    pub resource: u16,
    /// The number of partitions.
    pub partitions: u32,
}

impl Stoppable {
    /// Returns whether all partitions stay available and all rules can be kept.
    pub fn is_safe(&self) -> bool {
        self.unavailable.is_empty() && self.violations.is_empty()
    }
}

/// Finds out what happens if a member stops now and doesn't come back. An unknown member has no
/// effect.
///
/// Members that are away count as stopped: while one member restarts, another one with the same
/// partitions isn't safe to stop.
pub fn stoppable(problem: &Problem, member: u16) -> Stoppable {
    let mut result = Stoppable::default();
    if member == NOBODY || !problem.members.iter().any(|known| known.number == member) {
        return result;
    }

    let mut running = vec![false; usize::from(u16::MAX) + 1];
    for known in &problem.members {
        running[usize::from(known.number)] =
            known.standing != Standing::Away && known.number != member;
    }
    running[usize::from(NOBODY)] = false;

    for resource in problem.resources.iter().filter(|resource| resource.replicas > 0) {
        let mine = (0..resource.partitions()).map(|partition| resource.owners_of(partition));
        let mine = mine.filter(|owners| owners.contains(&member));
        let is_left = |owners: &&[u16]| owners.iter().any(|owner| running[usize::from(*owner)]);
        let (reduced, unavailable): (Vec<_>, Vec<_>) = mine.partition(is_left);
        for (affected, partitions) in
            [(&mut result.reduced, reduced), (&mut result.unavailable, unavailable)]
        {
            if !partitions.is_empty() {
                affected
                    .push(Affected { resource: resource.id, partitions: partitions.len() as u32 });
            }
        }
    }

    let mut without = problem.clone();
    without.members.retain(|known| known.number != member);
    let known = plan(problem).violations;
    result.violations = plan(&without).violations;
    result.violations.retain(|new| {
        let same =
            known.iter().find(|known| known.resource == new.resource && known.rule == new.rule);
        same.is_none_or(|known| known.partitions < new.partitions)
    });
    result
}
