//! Balance by weight: [`Planner::balance_by_weight`] for resources with
//! [`crate::Strategy::Weighted`].
//!
//! All these resources count together. Replicas move only while a member is outside of the
//! tolerance: weights are measurements, and following each small difference would move replicas
//! forever.
//!
//! The result is good, but not the optimum, which would take exponential time to find.

use core::ops::RangeInclusive;

use crate::Reason;
use crate::planner::Planner;
use crate::state::{NONE, Slot, Soft, State};

/// The minimum tolerance, in hundredths of a member's fair share.
const TOLERANCE: u32 = 5;

/// How many of the least loaded members are tried for an exchange of two replicas.
const EXCHANGES: usize = 8;

/// Bits by which loads are shifted before they are divided by shares.
const SCALE: u32 = 16;

/// The result of an attempt.
#[derive(PartialEq)]
enum MoveResult {
    /// A replica has moved from one member to another.
    Moved(u16, u16),
    Nothing,
    TooManyMoves,
}

impl State<'_> {
    /// Returns the weight of a member's replicas for each of its shares.
    fn weight_ratio(&self, member: usize) -> u64 {
        (self.weighed[member] << SCALE).checked_div(self.shares[member]).unwrap_or(u64::MAX)
    }
}

impl Planner<'_> {
    /// Balances a resource by weight.
    pub(crate) fn balance_by_weight(&mut self, resource: usize) {
        self.state.enter(resource);
        let state = &self.state;
        let open = || (0..state.members.len()).filter(|member| state.open[*member]);
        let shares = open().map(|member| state.shares[member]).sum::<u64>();
        let load = open().map(|member| state.weighed[member]).sum::<u64>();
        if shares == 0 || load == 0 {
            return;
        }

        let tolerance = u64::from(state.given(resource).tolerance.max(TOLERANCE));
        // Loads are below 2^44 and shares below 2^16.
        let fair = (load << SCALE) / shares;
        let part = (fair / 100).saturating_mul(tolerance);
        let allowed = fair.saturating_sub(part)..=fair.saturating_add(part);

        self.ratios.clear();
        self.ratios.extend((0..state.members.len()).map(|member| state.weight_ratio(member)));
        self.settled_members.fill(false);
        if self.furthest(&allowed).is_some() {
            self.state.list(Some(resource));
        }

        while let Some(member) = self.furthest(&allowed) {
            if !self.state.may_improve(member) {
                return;
            }
            let over = self.ratios[usize::from(member)] > *allowed.end();
            match if over { self.reduce_load(member) } else { self.increase_load(member) } {
                MoveResult::Moved(one, other) => {
                    for member in [one, other].map(usize::from) {
                        self.ratios[member] = self.state.weight_ratio(member);
                    }
                }
                MoveResult::Nothing => self.settled_members[usize::from(member)] = true,
                MoveResult::TooManyMoves => return,
            }
        }
    }

    /// Returns the member that is furthest above the allowed range, or else the one that is
    /// furthest below it.
    fn furthest(&self, allowed: &RangeInclusive<u64>) -> Option<u16> {
        let state = &self.state;
        let mut above = None;
        let mut below = None;
        for (member, ratio) in self.ratios.iter().enumerate() {
            if allowed.contains(ratio)
                || !state.open[member]
                || self.settled_members[member]
                || state.shares[member] == 0
            {
                continue;
            }

            if ratio < allowed.start() {
                if below.is_none_or(|(least, _)| *ratio < least) {
                    below = Some((*ratio, member));
                }
            } else if state.held[member] > 0 && above.is_none_or(|(most, _)| *ratio > most) {
                above = Some((*ratio, member));
            }
        }

        above.or(below).map(|(_, member)| member as u16)
    }

    /// Returns the weight that has to move from one member to another, until both have the same for
    /// their shares.
    fn difference(&self, from: u16, to: u16) -> u64 {
        let from = usize::from(from);
        let to = usize::from(to);
        let weighed = &self.state.weighed;
        let shares = &self.state.shares;
        let more = (weighed[from] * shares[to]).saturating_sub(weighed[to] * shares[from]);
        more / (shares[from] + shares[to]).max(1)
    }

    /// Returns the replica of a member whose move makes it most similar to another one, if the
    /// rules allow it.
    fn nearest(&self, from: u16, to: u16) -> Option<Slot> {
        let state = &self.state;
        let difference = self.difference(from, to);
        if difference == 0 || !state.effort.allows(state.held[usize::from(from)] as usize) {
            return None;
        }

        let mut best: Option<(u64, Slot)> = None;
        let mut next = state.lists.first(from);
        while let Some(place) = next {
            next = state.lists.next(place);
            let slot = state.slot(place);
            let weight = state.weight(slot);
            // With more than twice the difference, the two members would only change places.
            let distance = weight.abs_diff(difference);
            if weight > 0
                && weight < 2 * difference
                && best.is_none_or(|(least, _)| distance < least)
                && state.pin(slot) != from
                && state.fits(slot, to, Soft::Keep)
                && state.has_room(slot, to)
            {
                best = Some((distance, slot));
            }
        }
        best.map(|(_, slot)| slot)
    }

    fn move_replica(&mut self, slot: Slot, to: u16) -> MoveResult {
        let from = self.state.owners[slot.place];
        if !self.state.may_move(u32::from(self.state.had(slot, from))) {
            return MoveResult::TooManyMoves;
        }
        self.state.take(slot);
        self.state.put(slot, to);
        self.state.record_reason(slot, Reason::Balance);
        MoveResult::Moved(from, to)
    }

    /// Finds a replica that can go between a member and another one, and returns it with the other
    /// one.
    ///
    /// The members with the most different load are tried first. They may be in a zone that all its
    /// partitions have already, so a member of the same zone comes next, and all others after that.
    fn find_replica(
        &self,
        order: &mut Vec<u16>,
        member: u16,
        wanted: impl Fn(&State, usize) -> bool,
        rank: impl Fn(u64) -> u64,
        nearest: impl Fn(u16) -> Option<Slot>,
    ) -> Option<(Slot, u16)> {
        let state = &self.state;
        let zone = |member: u16| state.zone(state.resource, member);
        let may = |other: &u16| {
            let at = usize::from(*other);
            *other != member && state.open[at] && wanted(state, at)
        };
        let key = |other: &u16| (rank(self.ratios[usize::from(*other)]), *other);
        let others = || (0..state.members.len() as u16).filter(may);

        let first = others().min_by_key(key);
        let beside = || others().filter(|other| zone(*other) == zone(member)).min_by_key(key);
        let attempt = |other: u16| Some((nearest(other)?, other));
        if let Some(found) = first.and_then(attempt).or_else(|| beside().and_then(attempt)) {
            return Some(found);
        }

        order.clear();
        // Sorting the members takes about this many steps.
        if !state.effort.allows(8 * state.members.len()) {
            return None;
        }
        order.extend(others());
        order.sort_unstable_by_key(key);
        order.iter().find_map(|other| attempt(*other))
    }

    /// Takes a replica away from a member with too much load.
    fn reduce_load(&mut self, from: u16) -> MoveResult {
        let mut order = core::mem::take(&mut self.order);
        let found = self.find_replica(
            &mut order,
            from,
            |_, _| true,
            |ratio| ratio,
            |to| self.nearest(from, to),
        );
        self.order = order;
        if let Some((slot, to)) = found {
            return self.move_replica(slot, to);
        }

        // The members are sorted now.
        for at in 0..self.order.len().min(EXCHANGES) {
            let exchanged = self.exchange(from, self.order[at]);
            if exchanged != MoveResult::Nothing {
                return exchanged;
            }
        }
        MoveResult::Nothing
    }

    /// Gives a replica to a member with too little load.
    fn increase_load(&mut self, to: u16) -> MoveResult {
        let holds = |state: &State, member: usize| state.held[member] > 0;
        let mut order = core::mem::take(&mut self.order);
        let most = |ratio: u64| u64::MAX - ratio;
        let found = self.find_replica(&mut order, to, holds, most, |from| self.nearest(from, to));
        self.order = order;
        match found {
            Some((slot, _)) => self.move_replica(slot, to),
            None => MoveResult::Nothing,
        }
    }

    /// Exchanges two replicas so that the loads of both members become more similar.
    fn exchange(&mut self, from: u16, to: u16) -> MoveResult {
        let state = &self.state;
        let difference = self.difference(from, to);

        let mut best: Option<(u64, Slot, Slot)> = None;
        let mut next = state.lists.first(from);
        while let Some(place) = next {
            next = state.lists.next(place);
            if !state.effort.allows(state.held[usize::from(to)] as usize) {
                break;
            }
            let heavy = state.slot(place);
            if state.pin(heavy) == from || !state.fits(heavy, to, Soft::Keep) {
                continue;
            }

            let mut other = state.lists.first(to);
            while let Some(place) = other {
                other = state.lists.next(place);
                let light = state.slot(place);
                let more = state.weight(heavy).saturating_sub(state.weight(light));
                let distance = more.abs_diff(difference);
                if more > 0
                    && more < 2 * difference
                    && best.is_none_or(|(least, ..)| distance < least)
                    && state.pin(light) != to
                    && light.partition != heavy.partition
                    && state.fits(light, from, Soft::Keep)
                    && state.lacks(heavy, to, Some(light)).is_none()
                    && state.lacks(light, from, Some(heavy)).is_none()
                {
                    best = Some((distance, heavy, light));
                }
            }
        }

        let Some((_, heavy, light)) = best else { return MoveResult::Nothing };
        let leaving = u32::from(state.had(heavy, from)) + u32::from(state.had(light, to));
        if !self.state.may_move(leaving) {
            return MoveResult::TooManyMoves;
        }

        for (slot, member) in [(heavy, NONE), (light, from), (heavy, to)] {
            if self.state.owners[slot.place] != NONE {
                self.state.take(slot);
            }
            if member != NONE {
                self.state.put(slot, member);
                self.state.record_reason(slot, Reason::Balance);
            }
        }
        MoveResult::Moved(from, to)
    }
}
