//! [`Planner::assign_in_order`]: assigns partitions by range or round robin.
//!
//! All replicas form one sequence: first one replica of each partition, then the second ones, and
//! so on. Each member gets a contiguous piece of it. No piece is longer than the number of
//! partitions, so no member has a partition twice. The same is true of the pieces of one zone
//! together, so no zone has a partition twice either.
//!
//! The result depends on the members and the resource, not on the current assignment. It is used if
//! all partitions can have it; otherwise the resource is balanced by count. While a member is away,
//! all partitions stay where they are.

use core::ops::Range;

use crate::counts::Aim;
use crate::heaps;
use crate::planner::Planner;
use crate::state::{NONE, Slot};
use crate::{Reason, Standing, Strategy};

/// The intended assignment of a resource. The vectors are reused for the next resource.
#[derive(Default)]
pub(crate) struct Sequence {
    /// Replicas by member, of all resources so far.
    pub(crate) total: Vec<u32>,
    /// Replicas by member and by zone.
    quotas: Vec<u32>,
    zones: Vec<u32>,
    members: Vec<u16>,
    /// The sequence itself: one member for each replica.
    replicas: Vec<u16>,
    /// The position of each partition's first replica.
    columns: Vec<u32>,
    turns: Vec<u32>,
    /// The members of all places.
    target: Vec<u16>,
    owners: Vec<u16>,
}

/// Whether partitions were given to their intended members.
#[derive(Clone, Copy, PartialEq)]
enum Adopted {
    Yes,
    NoRoom,
    TooManyMoves,
}

impl Planner<'_> {
    /// Begins a round with the replicas of the resources before those that are planned. So a
    /// resource is meant for the same members, whether it is planned alone or with them.
    pub(crate) fn count_earlier_sequences(&mut self) {
        self.sequence.total.clear();
        self.sequence.total.resize(self.state.members.len(), 0);

        let state = &self.state;
        let is_in_order = |at: &usize| {
            matches!(state.given(*at).strategy, Strategy::Range | Strategy::RoundRobin)
        };
        let earlier = (0..state.planned.start.min(state.parts.len())).filter(is_in_order);
        for owner in earlier.flat_map(|resource| state.owners_of(resource)) {
            if let Some(total) = self.sequence.total.get_mut(usize::from(*owner)) {
                *total += 1;
            }
        }
    }

    /// Gives each partition to the members that range or round robin intend for it.
    pub(crate) fn assign_in_order(&mut self, resource: usize) {
        if self.state.members.iter().any(|member| member.standing == Standing::Away) {
            return;
        }
        self.enter(resource);
        let mut sequence = core::mem::take(&mut self.sequence);
        let partitions = self.state.parts[resource].partitions;
        // All partitions change at once, because a member may be full until others have taken
        // something from it.
        let adopted = match self.compute_targets(resource, &mut sequence) {
            true => self.adopt(resource, 0..partitions, &mut sequence),
            false => Adopted::NoRoom,
        };
        let mut progress = adopted == Adopted::TooManyMoves;
        while progress && self.state.may_pass_over(resource) {
            progress = false;
            for partition in 0..partitions {
                progress |= self.differs(resource, partition, &sequence.target)
                    && self.adopt(resource, partition..partition + 1, &mut sequence)
                        == Adopted::Yes;
            }
        }
        self.sequence = sequence;
        if adopted == Adopted::NoRoom {
            self.balance_by_count(resource, Aim::Resource);
        }

        // Pins and limits keep replicas from their intended members. Later resources go by where
        // the replicas are, as they do in a plan that leaves this resource out.
        if adopted != Adopted::TooManyMoves {
            let Sequence { total, quotas, .. } = &mut self.sequence;
            for ((total, quota), held) in total.iter_mut().zip(&*quotas).zip(&self.state.held) {
                *total = *total - quota + held;
            }
        }
    }

    /// Calculates how many replicas each member should have. Returns whether there is a member for
    /// each replica.
    fn compute_quotas(&mut self, resource: usize, sequence: &mut Sequence) -> bool {
        let state = &self.state;
        let sorted = &mut self.heaps;
        let part = &state.parts[resource];
        let given = state.given(resource);

        sequence.quotas.clear();
        sequence.quotas.resize(state.members.len(), 0);
        sequence.zones.clear();
        sequence.zones.resize(state.zone_count(resource), 0);

        let partitions = part.partitions as u32;
        let most = partitions.min(given.member_max.unwrap_or(u32::MAX));
        let key = |quota: u32, total: u32, member: u16| {
            let share = state.shares[usize::from(member)];
            let per_share = |count: u32| {
                ((2 * u64::from(count) + 1) << 20).checked_div(share).unwrap_or(u64::MAX)
            };
            heaps::key(per_share(quota), per_share(total), u32::from(member))
        };

        let zones = sequence.zones.len();
        sorted.reset(
            zones,
            (0..state.members.len() as u16).map(|member| state.zone(resource, member)),
        );
        for member in
            (0..state.members.len() as u16).filter(|member| state.open[usize::from(*member)])
        {
            sorted.set(member, key(0, sequence.total[usize::from(member)], member));
        }

        for _ in 0..part.partitions * part.replicas {
            if !state.effort.allows(zones) {
                return false;
            }
            let open = |zone: &usize| given.spread == 0 || sequence.zones[*zone] < partitions;
            let firsts = (0..zones).filter(open).filter_map(|zone| sorted.first(zone));
            let Some(member) = firsts.min_by_key(|member| sorted.key(*member)) else {
                return false;
            };

            let at = usize::from(member);
            let zone = usize::from(state.zone(resource, member));
            sequence.quotas[at] += 1;
            sequence.zones[zone] += 1;
            sequence.total[at] += 1;
            if sequence.quotas[at] < most {
                sorted.set(member, key(sequence.quotas[at], sequence.total[at], member));
            } else {
                sorted.pop(zone);
            }
        }
        true
    }

    /// Finds the members of all places of a resource. Returns `false` if some would have none.
    fn compute_targets(&mut self, resource: usize, sequence: &mut Sequence) -> bool {
        if !self.compute_quotas(resource, sequence) {
            return false;
        }

        let state = &self.state;
        let part = &state.parts[resource];
        sequence.members.clear();
        sequence.members.extend(0..state.members.len() as u16);
        sequence.members.sort_unstable_by_key(|member| (state.zone(resource, *member), *member));
        sequence.replicas.clear();
        for member in &sequence.members {
            sequence.replicas.extend(core::iter::repeat_n(
                *member,
                sequence.quotas[usize::from(*member)] as usize,
            ));
        }

        sequence.columns.clear();
        sequence.columns.extend(0..part.partitions as u32);
        if state.given(resource).strategy == Strategy::RoundRobin {
            // The first partition of each member comes first, then the second ones.
            sequence.turns.clear();
            for (at, member) in sequence.replicas[..part.partitions].iter().enumerate() {
                let again = at > 0 && sequence.replicas[at - 1] == *member;
                sequence.turns.push(if again { sequence.turns[at - 1] + 1 } else { 0 });
            }
            sequence
                .columns
                .sort_unstable_by_key(|column| (sequence.turns[*column as usize], *column));
        }

        sequence.target.clear();
        for column in &sequence.columns {
            let places =
                (0..part.replicas).map(|replica| replica * part.partitions + *column as usize);
            sequence.target.extend(places.map(|place| sequence.replicas[place]));
        }
        true
    }

    fn wanted<'t>(&self, slot: Slot, target: &'t [u16]) -> &'t [u16] {
        let replicas = self.state.parts[slot.resource].replicas;
        &target[slot.partition * replicas..(slot.partition + 1) * replicas]
    }

    /// Returns whether a replica isn't at an intended member. Pinned partitions stay where they
    /// are.
    fn is_misplaced(&self, slot: Slot, target: &[u16]) -> bool {
        self.state.pin(slot) == NONE
            && !self.wanted(slot, target).contains(&self.state.owners[slot.place])
    }

    fn differs(&self, resource: usize, partition: usize, target: &[u16]) -> bool {
        let mut slots = self.state.slots(resource, partition);
        slots.any(|slot| self.is_misplaced(slot, target))
    }

    /// Gives partitions to their intended members, either all or none.
    fn adopt(
        &mut self,
        resource: usize,
        partitions: Range<usize>,
        sequence: &mut Sequence,
    ) -> Adopted {
        let mut slots = core::mem::take(&mut self.slots);
        slots.clear();
        for partition in partitions {
            slots.extend(
                self.state
                    .slots(resource, partition)
                    .filter(|slot| self.is_misplaced(*slot, &sequence.target)),
            );
        }

        sequence.owners.clear();
        sequence.owners.extend(slots.iter().map(|slot| self.state.owners[slot.place]));
        let moved = self.state.moved;
        let adopted = match self.replace(&slots, &sequence.target) {
            false => Adopted::NoRoom,
            true if self.state.moved > moved && self.state.moves_too_many() => {
                Adopted::TooManyMoves
            }
            true => Adopted::Yes,
        };

        if adopted == Adopted::Yes {
            for slot in &slots {
                self.state.record_reason(*slot, Reason::Balance);
            }
        } else {
            self.put_all(&slots, &sequence.owners);
        }
        self.slots = slots;
        adopted
    }

    /// Replaces unintended members by the missing ones. Returns whether all of them have room.
    fn replace(&mut self, slots: &[Slot], target: &[u16]) -> bool {
        self.put_all(slots, &[]);
        slots.iter().all(|slot| {
            let missing = self
                .wanted(*slot, target)
                .iter()
                .find(|member| !self.state.owners_at(*slot).contains(member));
            let member = missing.copied().filter(|member| self.state.has_room(*slot, *member));
            if let Some(member) = member {
                self.state.put(*slot, member);
            }
            member.is_some()
        })
    }

    /// Empties places, and gives them to these members.
    fn put_all(&mut self, slots: &[Slot], members: &[u16]) {
        for slot in slots {
            if self.state.owners[slot.place] != NONE {
                self.state.take(*slot);
            }
        }
        for (slot, member) in slots.iter().zip(members) {
            if *member != NONE {
                self.state.put(*slot, *member);
            }
        }
    }
}
