//! Moves replicas that break a rule because the rules or the members have changed since they were
//! assigned.
//!
//! If a replica breaks a rule and can't go anywhere else, it stays where it is, and the rule is
//! reported: a partition doesn't lose its data because of a rule. Replicas of unavailable members
//! stay as well.

use crate::planner::Planner;
use crate::state::{NONE, Slot, Soft, State};
use crate::{Reason, Rule, Standing};

impl Planner<'_> {
    /// Gives each pinned partition to the member that it is pinned to.
    pub(crate) fn keep_pins(&mut self, resource: usize) {
        let given = self.state.given(resource);
        if given.pins.is_empty() {
            return;
        }

        self.enter(resource);
        let mut known = None;
        for (partition, number) in &given.pins {
            if !self.state.may_place() {
                return;
            }

            let inside = (*partition as usize) < self.state.parts[resource].partitions;
            let partition = if inside { *partition as usize } else { usize::MAX };
            let slot = inside.then(|| self.state.slots(resource, partition).next()).flatten();
            let kept = slot.is_some_and(|slot| {
                let pin = self.state.pin(slot);
                // If a partition has two pins, the first one counts.
                let counts = pin != NONE && self.state.members[usize::from(pin)].number == *number;
                counts && (known == Some(partition) || self.keep_pin(slot, pin))
            });

            known = Some(partition);
            if !kept {
                let slot = slot.unwrap_or(Slot { resource, partition, place: 0 });
                self.report(slot, Rule::Pin, 1, 0);
            }
        }
    }

    /// Returns whether the partition is at the member that it is pinned to, or will be.
    fn keep_pin(&mut self, first: Slot, pin: u16) -> bool {
        let standing = self.state.members[usize::from(pin)].standing;
        if self.state.owners_at(first).contains(&pin) {
            return standing != Standing::Drained;
        }
        if standing != Standing::Present {
            return false;
        }

        // It replaces the replica with which it can't share the partition, or the last one.
        let mut slots = self.state.slots(first.resource, first.partition).rev();
        let empty = slots.clone().find(|slot| self.state.owners[slot.place] == NONE);
        let fitting = slots.clone().find(|slot| self.state.fits(*slot, pin, Soft::Keep));
        let Some(slot) = empty.or(fitting).or(slots.next()) else { return false };

        let owner = self.state.owners[slot.place];
        if owner != NONE && !self.state.may_move(u32::from(self.state.had(slot, owner))) {
            return true;
        }
        if owner != NONE {
            self.state.take(slot);
        }

        let has_room = self.state.has_room(slot, pin)
            || (self.make_room_at(slot, &[pin], NONE, Soft::Keep).is_some() && self.follow(true));
        if has_room {
            self.state.put(slot, pin);
            self.state.record_reason(slot, Reason::Rule(Rule::Pin));
            self.search.open_all();
        } else if owner != NONE {
            self.state.put(slot, owner);
        }
        has_room
    }

    /// Moves the replicas of a resource that break a rule.
    pub(crate) fn keep_rules(&mut self, resource: usize) {
        let rules = RULES.map(|rule| can_break(&self.state, resource, rule).then_some(rule));
        let is_broken = |planner: &Self, slot: Slot| {
            let present = is_present(&planner.state, planner.state.owners[slot.place]);
            present && rules.iter().flatten().any(|rule| breaks(&planner.state, slot, *rule))
        };
        if rules == [None; RULES.len()] || !self.find(resource, is_broken) {
            return;
        }

        self.enter(resource);
        // The leader comes last. If another replica of the partition can go instead, the leader
        // stays.
        for at in (0..self.slots.len()).rev() {
            if !self.state.may_place() {
                return;
            }

            let slot = self.slots[at];
            let Some(rule) = RULES.into_iter().find(|rule| breaks(&self.state, slot, *rule)) else {
                continue;
            };
            if self.relocate(slot, Reason::Rule(rule)) == Some(false) {
                for rule in RULES {
                    // Replicas may share a zone if the spread is a soft rule.
                    let is_soft =
                        rule == Rule::Spread && !self.state.spreads(resource, Soft::Ignore);
                    if !is_soft && breaks(&self.state, slot, rule) {
                        let (wanted, available) = self.numbers(slot, rule);
                        self.report(slot, rule, wanted, available);
                    }
                }
            }
        }
    }

    fn numbers(&mut self, slot: Slot, rule: Rule) -> (u64, u64) {
        let available = self.available();
        let state = &self.state;
        let given = state.given(slot.resource);
        let replicas = u64::from(given.replicas);
        let owner = state.owners[slot.place];
        let member = state.members[usize::from(owner)];

        match rule {
            Rule::Members | Rule::Pin | Rule::Together => (replicas, available.members),
            Rule::Tags => (replicas, available.tagged),
            Rule::Apart => (replicas, available.apart),
            Rule::Spread => (replicas, available.zones),
            Rule::Max => match member.max.filter(|max| state.total[usize::from(owner)] > *max) {
                Some(max) => (u64::from(state.total[usize::from(owner)]), u64::from(max)),
                None => (
                    u64::from(state.held[usize::from(owner)]),
                    u64::from(given.member_max.unwrap_or(0)),
                ),
            },
            Rule::Capacity => {
                let dimension = overloaded(state, slot, owner).unwrap_or(0);
                let capacity = member.capacity.get(dimension).copied().flatten().unwrap_or(0);
                (state.load(dimension, owner), capacity)
            }
        }
    }
}

/// Rules that an assigned replica can break.
const RULES: [Rule; 5] = [Rule::Capacity, Rule::Max, Rule::Spread, Rule::Tags, Rule::Apart];

/// Returns whether a member is present. The replicas of other members aren't moved.
fn is_present(state: &State, member: u16) -> bool {
    member != NONE && state.members[usize::from(member)].standing == Standing::Present
}

/// Returns whether any replica of a resource can break a rule. This is fast, and avoids examining
/// each replica.
fn can_break(state: &State, resource: usize, rule: Rule) -> bool {
    let any = |broken: &dyn Fn(u16) -> bool| (0..state.members.len() as u16).any(broken);
    match rule {
        Rule::Capacity => state.has_capacities() && any(&|member| state.is_overloaded(member)),
        Rule::Max => {
            (state.has_max || state.given(resource).member_max.is_some())
                && any(&|member| state.has_too_many(resource, member))
        }
        Rule::Spread => state.spreads(resource, Soft::Keep) && state.shares_zones(resource),
        Rule::Tags => state.given(resource).tags != 0,
        Rule::Apart => {
            state.apart.from(resource).next().is_some()
                && any(&|member| state.meets_apart(resource, member))
        }
        Rule::Members | Rule::Pin | Rule::Together => false,
    }
}

/// Returns whether a replica breaks a rule. Pins have priority over all rules except capacity and
/// max.
fn breaks(state: &State, slot: Slot, rule: Rule) -> bool {
    let owner = state.owners[slot.place];
    let pinned = state.pin(slot) == owner;
    match rule {
        Rule::Capacity => overloaded(state, slot, owner).is_some(),
        Rule::Max => state.has_too_many(slot.resource, owner),
        Rule::Spread => !pinned && !state.fits(slot, owner, Soft::Keep),
        Rule::Tags => !pinned && !state.has_tags(slot.resource, owner),
        Rule::Apart => !pinned && state.meets_apart(slot.resource, owner),
        Rule::Members | Rule::Pin | Rule::Together => false,
    }
}

/// Returns the dimension in which a member is overloaded, if this replica contributes to it.
fn overloaded(state: &State, slot: Slot, member: u16) -> Option<usize> {
    let capacity = &state.members[usize::from(member)].capacity;
    let given = state.given(slot.resource);
    capacity.iter().enumerate().position(|(dimension, capacity)| {
        capacity.is_some_and(|capacity| state.load(dimension, member) > capacity)
            && given.weight(dimension, slot.partition) > 0
    })
}
