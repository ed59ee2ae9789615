//! Finds the differences from the assignment that was given.

use super::State;
use crate::state::NONE;
use crate::{Change, NOBODY, Owners, Plan, Reason};

impl State<'_> {
    /// Adds all partitions with different owners to a plan, and counts the moves. An empty place
    /// that stays empty is no change, unless the given assignment still names a lost member there.
    pub(crate) fn add_changes(&self, plan: &mut Plan) {
        let counts: Vec<usize> =
            (0..self.parts.len()).map(|resource| self.count_changes(resource)).collect();
        // This allocates only once, because the list can be larger than all other data.
        plan.changes.reserve_exact(counts.iter().sum());
        let numbers: Vec<u16> = self.members.iter().map(|member| member.number).collect();
        for (resource, _) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            match self.parts[resource].replicas {
                // This does the same, but with a constant, the compiler removes the loops over
                // replicas.
                1 => self.add_changes_of(resource, 1, &numbers, plan),
                replicas => self.add_changes_of(resource, replicas, &numbers, plan),
            }
        }
    }

    /// Returns how many partitions of a resource can have changed at most.
    fn count_changes(&self, resource: usize) -> usize {
        let places = self.owners_of(resource).iter().zip(self.before_of(resource));
        places
            .filter(|(owner, before)| differs(**owner, **before))
            .count()
            .min(self.parts[resource].partitions)
    }

    // Without this, the constant isn't known in the function.
    #[inline(always)]
    fn add_changes_of(&self, resource: usize, replicas: usize, numbers: &[u16], plan: &mut Plan) {
        let given = self.given(resource);
        let owners = self.owners_of(resource);
        let before = self.before_of(resource);
        let partitions = owners.chunks_exact(replicas).zip(before.chunks_exact(replicas));
        let partitions = partitions.zip(given.owners.chunks_exact(replicas));
        let reasons = &self.reasons[self.parts[resource].first_partition..];

        for (partition, (((owners, before), given_owners), reason)) in
            partitions.zip(reasons).enumerate()
        {
            if !owners.iter().zip(before).any(|(owner, before)| differs(*owner, *before)) {
                continue;
            }
            let now = owners
                .iter()
                .map(|owner| numbers.get(usize::from(*owner)).copied().unwrap_or(NOBODY));
            let now: Owners = now.collect();
            if now.iter().eq(given_owners) {
                continue;
            }

            // `contains` is optimized for long slices, and is slower for so few places.
            #[allow(clippy::manual_contains)]
            let had = |owner: u16| before.iter().any(|before| *before == owner);
            let moves = owners.iter().filter(|owner| **owner != NONE && !had(**owner)).count();
            plan.after.moves += moves as u32;
            plan.after.leader_moves +=
                u32::from(owners[0] != before[0] && owners[0] != NONE && had(owners[0]));

            plan.changes.push(Change {
                resource: given.id,
                partition: partition as u32,
                owners: now,
                reason: if had(NONE) {
                    Reason::Unassigned
                } else {
                    reason.unwrap_or(Reason::Leaders)
                },
            });
        }
    }
}

/// Returns whether a place may have another member than the given assignment. Empty places and
/// places of lost members are [`NONE`] before planning, so these count as different.
fn differs(owner: u16, before: u16) -> bool {
    owner != before || before == NONE
}
