//! Checks whether a member can have a replica, with one function for each part of the question.
//!
//! Not here: whether it should have the replica. That is a matter of balance.

use super::{Slot, Soft, State};
use crate::Standing;
use crate::state::NONE;

impl State<'_> {
    /// Returns the zone of a member, at the level at which a resource spreads its replicas.
    pub(crate) fn zone(&self, resource: usize, member: u16) -> u16 {
        self.zones[self.parts[resource].zones].of[usize::from(member)]
    }

    /// Returns how many zones there are at the level at which a resource spreads its replicas.
    pub(crate) fn zone_count(&self, resource: usize) -> usize {
        self.zones[self.parts[resource].zones].count
    }

    /// Returns whether two resources spread their replicas at the same level.
    pub(crate) fn has_same_zones(&self, one: usize, other: usize) -> bool {
        self.parts[one].zones == self.parts[other].zones
    }

    /// Returns whether a member may get replicas of a resource at all: it is available, has the
    /// tags, and has no resource that must be apart from this one.
    pub(crate) fn admits(&self, resource: usize, member: u16) -> bool {
        self.members[usize::from(member)].standing == Standing::Present
            && self.has_tags(resource, member)
            && !self.meets_apart(resource, member)
    }

    pub(crate) fn has_tags(&self, resource: usize, member: u16) -> bool {
        let tags = self.problem.resources[resource].tags;
        self.members[usize::from(member)].tags & tags == tags
    }

    /// Returns whether a member has a resource that must be apart from this one, or is reserved for
    /// such a resource.
    pub(crate) fn meets_apart(&self, resource: usize, member: u16) -> bool {
        !self.separation.admits(resource, member)
            || self.apart.from(resource).any(|other| self.tracked(other, member) > 0)
    }

    /// Returns the resource because of which a member can't have this one.
    pub(crate) fn apart_from(&self, resource: usize, member: u16) -> Option<usize> {
        let has = |other: &usize| self.tracked(*other, member) > 0;
        let free = || {
            (!self.separation.admits(resource, member)).then(|| self.apart.from(resource).next())
        };
        self.apart.from(resource).find(has).or_else(|| free().flatten())
    }

    /// Returns a member's number of replicas of a resource. It is known only for resources with a
    /// rule that needs it.
    pub(crate) fn tracked(&self, resource: usize, member: u16) -> u32 {
        let row = self.parts[resource].row;
        row.map_or(0, |row| self.rows[row * self.members.len() + usize::from(member)])
    }

    /// Returns whether replicas of a partition must be in different zones.
    pub(crate) fn spreads(&self, resource: usize, soft: Soft) -> bool {
        let given = &self.problem.resources[resource];
        given.spread > 0 && !(given.spread_soft && soft == Soft::Ignore)
    }

    /// Returns whether any partition has two replicas in the same zone.
    pub(crate) fn shares_zones(&self, resource: usize) -> bool {
        let part = &self.parts[resource];
        let zones = &self.zones[part.zones].of;
        let zone = |owner: &u16| zones.get(usize::from(*owner));
        self.owners_of(resource).chunks_exact(part.replicas.max(1)).any(|owners| {
            let shares = |(at, owner): (usize, &u16)| {
                zone(owner).is_some() && owners[..at].iter().any(|other| zone(other) == zone(owner))
            };
            owners.iter().enumerate().any(shares)
        })
    }

    /// Returns whether another replica of the partition is in a zone.
    pub(crate) fn is_taken(&self, slot: Slot, zone: u16) -> bool {
        let zones = &self.zones[self.parts[slot.resource].zones].of;
        let range = self.range(slot);
        let mut places = range.clone().zip(&self.owners[range]);
        places.any(|(place, owner)| {
            place != slot.place && *owner != NONE && zones[usize::from(*owner)] == zone
        })
    }

    /// Returns whether a member can share the partition with the members in the other places.
    pub(crate) fn fits(&self, slot: Slot, member: u16, soft: Soft) -> bool {
        let zones = &self.zones[self.parts[slot.resource].zones];
        let zone = zones.of[usize::from(member)];
        let spread = self.spreads(slot.resource, soft);
        let range = self.range(slot);
        range.clone().zip(&self.owners[range]).all(|(place, owner)| {
            let other = place != slot.place && *owner != NONE;
            !other || (*owner != member && !(spread && zones.of[usize::from(*owner)] == zone))
        })
    }

    /// Returns whether a member has its maximum number of replicas, regardless of their weight.
    pub(crate) fn is_full(&self, resource: usize, member: u16) -> bool {
        self.is_at_max(member) || self.is_at_resource_max(resource, member)
    }

    /// Returns whether a member has its maximum number of replicas of all resources.
    pub(crate) fn is_at_max(&self, member: u16) -> bool {
        self.members[usize::from(member)]
            .max
            .is_some_and(|max| self.total[usize::from(member)] >= max)
    }

    /// Returns whether a member has its maximum number of replicas of a resource.
    pub(crate) fn is_at_resource_max(&self, resource: usize, member: u16) -> bool {
        let most = self.problem.resources[resource].member_max;
        most.is_some_and(|most| self.tracked(resource, member) >= most)
    }

    /// Returns whether a member has more replicas than its maximum.
    pub(crate) fn has_too_many(&self, resource: usize, member: u16) -> bool {
        let most = self.problem.resources[resource].member_max;
        self.members[usize::from(member)]
            .max
            .is_some_and(|max| self.total[usize::from(member)] > max)
            || most.is_some_and(|most| self.tracked(resource, member) > most)
    }

    /// Returns the dimension in which a member has no capacity for a replica, if another one leaves
    /// at the same time.
    pub(crate) fn lacks(&self, slot: Slot, member: u16, leaves: Option<Slot>) -> Option<usize> {
        let capacity = &self.members[usize::from(member)].capacity;
        let weight = |slot: Slot, dimension| {
            u64::from(self.problem.resources[slot.resource].weight(dimension, slot.partition))
        };
        (0..self.dimensions.min(capacity.len())).find(|dimension| {
            let load = self.load(*dimension, member)
                - leaves.map_or(0, |leaves| weight(leaves, *dimension));
            // A replica that needs nothing of a dimension fits, even if the dimension is
            // overloaded.
            let more = weight(slot, *dimension);
            more > 0 && capacity[*dimension].is_some_and(|capacity| load + more > capacity)
        })
    }

    /// Returns whether any member has a limited capacity.
    pub(crate) fn has_capacities(&self) -> bool {
        self.dimensions > 0
    }

    /// Returns whether a member has nothing left of a dimension that every replica needs.
    pub(crate) fn is_exhausted(&self, member: u16) -> bool {
        let capacity = &self.members[usize::from(member)].capacity;
        (0..self.dimensions.min(capacity.len())).any(|dimension| {
            let left = capacity[dimension]
                .map(|capacity| capacity.saturating_sub(self.load(dimension, member)));
            left.is_some_and(|left| left < u64::from(self.least[dimension]))
        })
    }

    /// Returns whether a member's replicas need more of a dimension than it has.
    pub(crate) fn is_overloaded(&self, member: u16) -> bool {
        let capacity = &self.members[usize::from(member)].capacity;
        let over = |dimension: usize| {
            capacity[dimension].is_some_and(|capacity| self.load(dimension, member) > capacity)
        };
        (0..self.dimensions.min(capacity.len())).any(over)
    }

    /// Returns how much of a limited dimension a member's replicas need.
    pub(crate) fn load(&self, dimension: usize, member: u16) -> u64 {
        self.loads[usize::from(member) * self.dimensions + dimension]
    }

    /// Returns whether a member can take one more replica.
    pub(crate) fn has_room(&self, slot: Slot, member: u16) -> bool {
        !self.is_full(slot.resource, member) && self.lacks(slot, member, None).is_none()
    }
}
