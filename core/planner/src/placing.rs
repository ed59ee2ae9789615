//! Finds members for replicas: for empty places, replicas of drained members, and replicas that
//! break a rule.
//!
//! A replica goes to the least loaded member that may have it. If all of these are full,
//! [`Planner::make_room`] moves other replicas. Not here: balancing.

use crate::heaps::{self, Key};
use crate::planner::Planner;
use crate::state::{NONE, Slot, Soft};
use crate::{Reason, Rule, Standing, Strategy};

/// Members in up to this many zones have one heap for each zone.
const ZONES_MAX: usize = 32;

impl Planner<'_> {
    /// Returns the load of a member for comparisons: first what the resource's strategy balances,
    /// then all replicas. Members that are equal in both have a different order each time. So the
    /// same members don't always share partitions, and if one is lost, many others can take over.
    pub(crate) fn key(&self, member: u16) -> Key {
        let state = &self.state;
        let at = usize::from(member);
        let per_share = |load: u64, bits: u32| match state.shares[at] {
            // Most members have this share, and divisions are slow.
            1 => load << bits,
            share => (load << bits).checked_div(share).unwrap_or(u64::MAX),
        };
        let held = state.held[at];
        let first = match state.given(state.resource).strategy {
            Strategy::Weighted => per_share(state.weighed[at], 8),
            _ => per_share(2 * u64::from(held) + 1, 20),
        };
        let order = (u32::from(member) + 1).wrapping_mul(0x9E37_79B9)
            ^ (held + 1).wrapping_mul(0x85EB_CA6B);
        let order = (order ^ (order >> 15)).wrapping_mul(0x2C1B_3C6D);
        heaps::key(first, per_share(2 * u64::from(state.total[at]) + 1, 20), order ^ (order >> 12))
    }

    /// Starts with a resource, and sorts its members by load.
    pub(crate) fn enter(&mut self, resource: usize) {
        self.enter_unsorted(resource);
        self.sort();
    }

    fn enter_unsorted(&mut self, resource: usize) {
        self.state.enter(resource);
        self.search.open_all();
        self.available = None;
    }

    /// Sorts the members that may get more of the resource by load.
    fn sort(&mut self) {
        let state = &self.state;
        let resource = self.state.resource;
        let members = 0..state.members.len() as u16;
        let zones = match state.zone_count(resource) {
            zones if zones <= ZONES_MAX => zones,
            // Examining all heaps takes longer than skipping the few members in the wrong zones.
            _ => 1,
        };
        self.heaps.reset(
            zones,
            members.clone().map(|member| if zones > 1 { state.zone(resource, member) } else { 0 }),
        );
        for member in members {
            self.sort_again(member);
        }
    }

    /// Sorts a member again after its load has changed.
    pub(crate) fn sort_again(&mut self, member: u16) {
        if self.state.open[usize::from(member)] {
            let key = self.key(member);
            self.heaps.set(member, key);
        }
    }

    /// Returns the least loaded member that may have a replica, and has room for it.
    pub(crate) fn choose(&mut self, slot: Slot, except: u16, soft: Soft) -> Option<u16> {
        let state = &self.state;
        let heaps = &mut self.heaps;
        let skipped = &mut self.search.skipped;
        let spread =
            state.spreads(slot.resource, soft) && heaps.zones() == state.zone_count(slot.resource);

        let mut best: Option<u16> = None;
        for zone in 0..heaps.zones() {
            let Some(first) = heaps.first(zone) else { continue };
            if best.is_some_and(|best| heaps.key(best) <= heaps.key(first))
                || (spread && state.is_taken(slot, zone as u16))
            {
                continue;
            }

            while let Some(member) = heaps.first(zone) {
                // Full members stay full while replicas are placed. Members that lose a replica are
                // sorted again.
                let full = state.is_full(slot.resource, member);
                if !full
                    && member != except
                    // If each zone has its own heap, there is no other replica in this zone.
                    && (spread || state.fits(slot, member, soft))
                    && state.lacks(slot, member, None).is_none()
                {
                    if best.is_none_or(|best| heaps.key(member) < heaps.key(best)) {
                        best = Some(member);
                    }
                    break;
                }
                heaps.pop(zone);
                if !full {
                    skipped.push(member);
                }
            }
        }

        while let Some(member) = skipped.pop() {
            heaps.set(member, heaps.key(member));
        }
        best
    }

    /// Gives an empty place to the best available member, and returns it. The member `except`
    /// doesn't get it.
    fn assign(&mut self, slot: Slot, except: u16, reason: Reason) -> Option<u16> {
        for soft in [Soft::Keep, Soft::Ignore] {
            // A replica that shares a zone doesn't move to a place where it shares one again.
            if soft == Soft::Ignore
                && (!self.state.has_soft || reason == Reason::Rule(Rule::Spread))
            {
                break;
            }

            let mut member = self.choose(slot, except, soft);
            if member.is_none() {
                member = self.make_room(slot, except, soft, reason);
                if member.is_some() {
                    self.sort();
                }
            }
            if let Some(member) = member {
                self.state.put(slot, member);
                self.sort_again(member);
                return Some(member);
            }
        }
        None
    }

    /// Moves a replica to another member. Returns whether there was one.
    pub(crate) fn relocate(&mut self, slot: Slot, reason: Reason) -> Option<bool> {
        let member = self.state.owners[slot.place];
        if !self.state.may_move(u32::from(self.state.had(slot, member))) {
            return None;
        }
        self.state.take(slot);
        let found = self.assign(slot, member, reason).is_some();
        if found {
            self.state.record_reason(slot, reason);
            self.search.open_all();
        } else {
            self.state.put(slot, member);
        }
        self.sort_again(member);
        Some(found)
    }

    /// Fills the empty places of a resource.
    pub(crate) fn recover(&mut self, resource: usize) {
        if !self.state.owners_of(resource).contains(&NONE) {
            return;
        }

        self.enter_unsorted(resource);
        if self.fill() {
            return;
        }

        self.sort();
        self.find(resource, |planner, slot| planner.state.owners[slot.place] == NONE);
        for at in 0..self.slots.len() {
            if !self.state.may_place() {
                return;
            }

            let slot = self.slots[at];
            let pin = self.state.pin(slot);
            let pinned = pin != NONE
                && self.state.members[usize::from(pin)].standing == Standing::Present
                && !self.state.owners_at(slot).contains(&pin)
                && self.state.has_room(slot, pin);
            if pinned {
                self.state.put(slot, pin);
                self.sort_again(pin);
            } else if self.assign(slot, NONE, Reason::Unassigned).is_none() {
                self.report_cause(slot);
                continue;
            }
            self.state.record_reason(slot, Reason::Unassigned);
        }
    }

    /// Moves the replicas of drained members.
    pub(crate) fn drain(&mut self, resource: usize) {
        let drained = |planner: &Self, slot: Slot| {
            let owner = planner.state.owners[slot.place];
            owner != NONE && planner.state.members[usize::from(owner)].standing == Standing::Drained
        };
        if !self.find(resource, drained) {
            return;
        }
        self.enter(resource);
        for at in 0..self.slots.len() {
            if !self.state.may_place() {
                return;
            }
            let slot = self.slots[at];
            if self.relocate(slot, Reason::Drained) == Some(false) {
                self.report_cause(slot);
            }
        }
    }

    /// Collects places of a resource. If weights matter, the heaviest replicas come first.
    pub(crate) fn find(&mut self, resource: usize, wanted: impl Fn(&Self, Slot) -> bool) -> bool {
        let mut slots = core::mem::take(&mut self.slots);
        slots.clear();
        let empty = self.state.owners_of(resource).iter().filter(|owner| **owner == NONE).count();
        slots.reserve_exact(empty);
        for partition in 0..self.state.parts[resource].partitions {
            slots.extend(self.state.slots(resource, partition).filter(|slot| wanted(self, *slot)));
        }
        if self.state.given(resource).strategy == Strategy::Weighted {
            slots.sort_unstable_by_key(|slot| {
                (core::cmp::Reverse(self.state.weight(*slot)), slot.place)
            });
        }
        self.slots = slots;
        !self.slots.is_empty()
    }
}
