//! Chooses which replica of each partition leads: the one in the first place.
//!
//! Leaders change by reordering the members of a partition, so no replica moves. A partition whose
//! leader is lost is led by a member that had a replica before, if there is one.
//!
//! Members are compared as in `counts.rs`, but by leaderships instead of replicas.

use core::cmp::Ordering;

use crate::counts::{Aim, Counts, sums};
use crate::lists::Lists;
use crate::planner::Planner;
use crate::state::{NONE, Slot, State};
use crate::{Reason, Standing};

/// Leaderships by member, and the partitions of each leader.
pub(crate) struct Leaders {
    /// Leaderships by member, of the current resource and of all resources.
    held: Vec<u32>,
    total: Vec<u32>,
    sums: (u64, u64),
    lists: Lists,
    /// The leader of each partition of all resources.
    of: Vec<u16>,
    seen: Vec<bool>,
    /// The partition over which the search reached each member.
    by: Vec<usize>,
    queue: Vec<u16>,
}

impl Leaders {
    pub(crate) fn new(members: usize, partitions: usize) -> Leaders {
        Leaders {
            held: vec![0; members],
            total: vec![0; members],
            sums: (0, 0),
            lists: Lists::new(members, partitions),
            of: Vec::new(),
            seen: vec![false; members],
            by: vec![0; members],
            queue: Vec::with_capacity(members),
        }
    }

    fn counts<'a>(&'a self, state: &'a State) -> Counts<'a> {
        Counts {
            aim: Aim::Group,
            held: &self.held,
            total: &self.total,
            shares: &state.shares,
            sums: self.sums,
        }
    }

    fn change(&mut self, partition: usize, to: u16) {
        let from = core::mem::replace(&mut self.of[partition], to);
        if from != NONE {
            self.held[usize::from(from)] -= 1;
            self.total[usize::from(from)] -= 1;
            self.lists.remove(partition, from);
        }
        if to != NONE {
            self.held[usize::from(to)] += 1;
            self.total[usize::from(to)] += 1;
            self.lists.insert(partition, to);
        }
    }
}

impl Planner<'_> {
    /// Chooses the leaders of all resources. In the first round of a plan, partitions that have a
    /// new leader anyway get the best one.
    pub(crate) fn choose_leaders(&mut self, first: bool) {
        // Without a second replica, no other member can lead.
        if self.state.parts.iter().all(|part| part.replicas < 2) {
            return;
        }

        self.leaders.total.fill(0);
        self.leaders.of.resize(self.state.pins.len(), NONE);
        for (resource, part) in self.state.parts.iter().enumerate() {
            let leaders = self.state.owners_of(resource).iter().step_by(part.replicas.max(1));
            for (of, leader) in self.leaders.of[part.first_partition..].iter_mut().zip(leaders) {
                *of = *leader;
                if let Some(total) = self.leaders.total.get_mut(usize::from(*leader)) {
                    *total += 1;
                }
            }
        }

        for resource in self.state.planned.clone() {
            self.lead(resource, first);
        }
    }

    fn lead(&mut self, resource: usize, first: bool) {
        let part = &self.state.parts[resource];
        let partitions = part.partitions;
        let offset = part.first_partition;
        if part.replicas < 2 {
            return;
        }

        self.leaders.sums = sums(&self.state, &self.leaders.total);
        self.leaders.held.fill(0);
        self.leaders.lists.clear();
        for leader in &self.leaders.of[offset..offset + partitions] {
            if let Some(held) = self.leaders.held.get_mut(usize::from(*leader)) {
                *held += 1;
            }
        }

        let mut found = core::mem::take(&mut self.slots);
        found.clear();
        let places =
            (0..partitions).filter_map(|partition| self.state.slots(resource, partition).next());
        found.extend(places.filter(|slot| self.needs_leader(*slot, first)));
        for slot in &found {
            self.leaders.change(offset + slot.partition, NONE);
        }
        for slot in &found {
            let leader = self.best_leader(*slot);
            self.leaders.change(offset + slot.partition, leader);
        }
        self.slots = found;

        if !self.state.problem.frozen && self.state.may_pass_over(resource) {
            self.balance_leaders(resource);
        }

        let first = self.state.parts[resource].first_place;
        let replicas = self.state.parts[resource].replicas;
        for partition in 0..partitions {
            if self.state.owners[first + partition * replicas]
                != self.leaders.of[offset + partition]
            {
                self.put_first(resource, partition);
            }
        }
    }

    /// Returns whether another member should lead, regardless of balance.
    fn needs_leader(&self, slot: Slot, first: bool) -> bool {
        let state = &self.state;
        let leader = state.owners[slot.place];
        if leader == NONE || state.members[usize::from(leader)].standing == Standing::Drained {
            return true;
        }
        let is_new = first && state.before[slot.place] != leader;
        let given = state.given(slot.resource);
        if given.pins.is_empty() && given.near == 0 {
            return is_new;
        }
        let pin = leading_pin(state, slot);
        let away = state.members[usize::from(leader)].standing == Standing::Away;
        let unsuitable = pin.map_or(!away && !can_lead(state, slot, leader), |pin| pin != leader);
        is_new || (unsuitable && !state.problem.frozen)
    }

    fn best_leader(&self, slot: Slot) -> u16 {
        let state = &self.state;
        let owners = state.owners_at(slot).iter().copied().filter(|owner| *owner != NONE);
        let standing = |member: u16| state.members[usize::from(member)].standing;
        if let Some(pin) = leading_pin(state, slot) {
            return pin;
        }

        let counts = self.leaders.counts(state);
        let rank = |member: u16| {
            (standing(member), !can_lead(state, slot, member), !state.had(slot, member))
        };

        let mut best = None;
        for owner in owners {
            let rank = rank(owner);
            let better = |known: u16, known_rank| match rank.cmp(&known_rank) {
                Ordering::Less => true,
                Ordering::Equal => counts.gets_before(owner, known),
                Ordering::Greater => false,
            };
            if best.is_none_or(|(known, known_rank)| better(known, known_rank)) {
                best = Some((owner, rank));
            }
        }
        best.map_or(NONE, |(member, _)| member)
    }

    /// Balances leaderships with chains of changes. `improve_any` in `counts.rs` explains the
    /// order.
    fn balance_leaders(&mut self, resource: usize) {
        let state = &self.state;
        let leaders = &mut self.leaders;
        let part = &state.parts[resource];
        let range = part.first_partition..part.first_partition + part.partitions;
        let present =
            |member: &u16| state.members[usize::from(*member)].standing == Standing::Present;
        let members = || (0..state.members.len() as u16).filter(present);

        let tolerance = state.given(resource).tolerance;
        if tolerance > 0 && leaders.counts(state).within(tolerance, members()) {
            return;
        }

        let mut listed = false;
        while state.effort.allows(4 * state.members.len()) {
            let counts = leaders.counts(state);
            let least = members()
                .reduce(|one, other| if counts.gets_before(other, one) { other } else { one });
            let most = members()
                .reduce(|one, other| if counts.gives_before(other, one) { other } else { one });
            let (Some(least), Some(most)) = (least, most) else { return };
            if !counts.gains(most, least) {
                return;
            }

            if !listed {
                leaders.lists.fill(range.clone(), &leaders.of);
                listed = true;
            }
            let counts = leaders.counts(state);
            self.order.clear();
            self.order.extend(members().filter(|member| counts.gains(*member, least)));
            self.order.sort_unstable_by(|one, other| {
                let before = |one, other| counts.gives_before(one, other);
                before(*other, *one).cmp(&before(*one, *other)).then(one.cmp(other))
            });

            // Each member gives one away, those that lead most first, so that none gives more than
            // necessary.
            let mut found = false;
            for from in &self.order {
                found |= leaders.hand_over(state, resource, *from);
            }
            if !found {
                leaders.seen.fill(false);
                for from in &self.order {
                    found |= leaders.hand_over_in_chain(state, resource, *from);
                }
            }
            if !found {
                return;
            }
        }
    }

    /// Moves the leader of a partition to the first place.
    fn put_first(&mut self, resource: usize, partition: usize) {
        let leader = self.leaders.of[self.state.parts[resource].first_partition + partition];
        let mut slots = self.state.slots(resource, partition);
        let Some(first) = slots.next() else { return };
        if self.state.owners[first.place] != leader {
            if let Some(other) = slots.find(|slot| self.state.owners[slot.place] == leader) {
                self.state.owners.swap(first.place, other.place);
                self.state.record_reason(first, Reason::Leaders);
            }
        }
    }
}

impl Leaders {
    /// Returns the first place of a partition.
    fn slot(state: &State, resource: usize, partition: usize) -> Slot {
        let part = &state.parts[resource];
        let partition = partition - part.first_partition;
        Slot { resource, partition, place: part.first_place + partition * part.replicas }
    }

    /// Gives one leadership of a member to the member that leads least, if that makes leaderships
    /// more even.
    fn hand_over(&mut self, state: &State, resource: usize, from: u16) -> bool {
        if !state.effort.allows(self.held[usize::from(from)] as usize) {
            return false;
        }

        let counts = self.counts(state);
        let mut best: Option<(usize, u16)> = None;
        let mut listed = self.lists.first(from);
        while let Some(partition) = listed {
            listed = self.lists.next(partition);
            let slot = Leaders::slot(state, resource, partition);
            for owner in state.owners_at(slot) {
                if *owner != NONE
                    && counts.gains(from, *owner)
                    && best.is_none_or(|(_, best)| counts.gets_before(*owner, best))
                    && state.pin(slot) != from
                    && can_lead(state, slot, *owner)
                {
                    best = Some((partition, *owner));
                }
            }
        }
        if let Some((partition, to)) = best {
            self.change(partition, to);
        }
        best.is_some()
    }

    /// Changes leaders in a chain that begins at a member, if that makes leaderships more even.
    /// Members that were reached without a result are left out, because they are no goal for
    /// members that lead less.
    fn hand_over_in_chain(&mut self, state: &State, resource: usize, from: u16) -> bool {
        if core::mem::replace(&mut self.seen[usize::from(from)], true) {
            return false;
        }

        self.queue.clear();
        self.queue.push(from);
        let mut next = 0;
        while let Some(member) = self.queue.get(next).copied() {
            if !state.effort.allows(1 + self.held[usize::from(member)] as usize) {
                return false;
            }

            next += 1;
            let mut listed = self.lists.first(member);
            while let Some(partition) = listed {
                listed = self.lists.next(partition);
                let slot = Leaders::slot(state, resource, partition);
                if state.pin(slot) == member {
                    continue;
                }
                for owner in state.owners_at(slot) {
                    if *owner == NONE
                        || self.seen[usize::from(*owner)]
                        || !can_lead(state, slot, *owner)
                    {
                        continue;
                    }
                    self.seen[usize::from(*owner)] = true;
                    self.by[usize::from(*owner)] = partition;
                    self.queue.push(*owner);
                    if self.counts(state).gains(from, *owner) {
                        self.follow(from, *owner);
                        for member in &self.queue {
                            self.seen[usize::from(*member)] = false;
                        }
                        return true;
                    }
                }
            }
        }
        false
    }

    fn follow(&mut self, from: u16, to: u16) {
        let mut member = to;
        while member != from {
            let partition = self.by[usize::from(member)];
            let leader = self.of[partition];
            self.change(partition, member);
            member = leader;
        }
    }
}

/// Returns the member that a partition is pinned to, if its replica there can stay.
fn leading_pin(state: &State, slot: Slot) -> Option<u16> {
    let pin = state.pin(slot);
    let stays = pin != NONE && state.members[usize::from(pin)].standing != Standing::Drained;
    (stays && state.owners_at(slot).contains(&pin)).then_some(pin)
}

/// Returns whether a member can lead: it must be available, and near if another member of the
/// partition is near.
fn can_lead(state: &State, slot: Slot, member: u16) -> bool {
    let near = state.given(slot.resource).near;
    let can_lead = |member: u16, near: u64| {
        let member = state.members[usize::from(member)];
        member.standing == Standing::Present && member.tags & near == near
    };
    if can_lead(member, near) {
        return true;
    }
    let is_near = |owner: &u16| *owner != NONE && can_lead(*owner, near);
    near != 0 && can_lead(member, 0) && !state.owners_at(slot).iter().any(is_near)
}
