//! Balance by count: [`Planner::balance_by_count`] for resources with [`crate::Strategy::Sticky`].
//!
//! A replica moves if this makes the resource more even, or all resources together without making
//! this one less even. When no chain of moves does that, nothing is left to improve: the number of
//! replicas by member is then as even as the rules allow.
//!
//! Leaders are balanced in `leaders.rs`, with the same comparison.

use core::cmp::{Ordering, Reverse};

use crate::planner::Planner;
use crate::search::Scope;
use crate::state::{NONE, Soft, State};
use crate::{Reason, Standing, Strategy};

/// After this many failed attempts to give a member a replica, [`Planner::level_out`] leaves it to
/// longer chains.
const REFUSALS: u32 = 4;

/// With more zones than this, [`Planner::level_out`] treats all members as one zone. Each zone has
/// too few members for it then, and a replica fits into nearly all of them.
const ZONES_MAX: usize = 32;

/// What is being balanced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aim {
    /// The resource.
    Resource,
    /// The resource, and all together as far as this one allows it. Only members that exceed their
    /// fair share of the total by at least one replica give some away, and only members below their
    /// fair share get some.
    Excess,
    /// The same, but all members above their fair share give some away.
    Group,
}

/// Returns the sums of the replicas and of the shares of all members that are present.
pub(crate) fn sums(state: &State, total: &[u32]) -> (u64, u64) {
    let present = |member: &usize| state.members[*member].standing == Standing::Present;
    let members = (0..state.members.len()).filter(present);
    members.fold((0, 0), |(sum, shares), member| {
        (sum + u64::from(total[member]), shares + state.shares[member])
    })
}

/// What members have, of one resource and of all.
pub(crate) struct Counts<'a> {
    pub(crate) aim: Aim,
    pub(crate) held: &'a [u32],
    pub(crate) total: &'a [u32],
    pub(crate) shares: &'a [u64],
    /// The number of all replicas, and the sum of all shares.
    pub(crate) sums: (u64, u64),
}

impl Counts<'_> {
    /// Returns whether the distribution becomes more even if one member gives a replica to another.
    ///
    /// The sum of `count² / share` is least for the most even distribution. One replica less saves
    /// `(2 count - 1) / share`, and one more costs `(2 count + 1) / share`.
    pub(crate) fn gains(&self, from: u16, to: u16) -> bool {
        let from = usize::from(from);
        let to = usize::from(to);
        let compare = |counts: &[u32]| {
            let saved = (2 * u64::from(counts[from])).saturating_sub(1) * self.shares[to];
            saved.cmp(&((2 * u64::from(counts[to]) + 1) * self.shares[from]))
        };

        let fair = |member: usize, less: u32| {
            let total = u64::from(self.total[member].saturating_sub(less));
            (total * self.sums.1).cmp(&(self.sums.0 * self.shares[member]))
        };
        let together = match self.aim {
            Aim::Resource => false,
            Aim::Excess => fair(from, 1).is_ge() && fair(to, 0).is_lt(),
            Aim::Group => fair(from, 0).is_gt() && fair(to, 0).is_lt(),
        };

        let gain = compare(self.held);
        self.held[from] > 0
            && (gain.is_gt() || (together && gain.is_eq() && compare(self.total).is_gt()))
    }

    /// Returns whether one member should give a replica away before another one.
    pub(crate) fn gives_before(&self, one: u16, other: u16) -> bool {
        let one = usize::from(one);
        let other = usize::from(other);
        let compare = |counts: &[u32]| {
            let saved = |member: usize| (2 * u64::from(counts[member])).saturating_sub(1);
            (saved(one) * self.shares[other]).cmp(&(saved(other) * self.shares[one]))
        };
        compare(self.held).then_with(|| compare(self.total)).is_gt()
    }

    /// Returns whether one member should get a replica before another one.
    pub(crate) fn gets_before(&self, one: u16, other: u16) -> bool {
        let one = usize::from(one);
        let other = usize::from(other);
        let compare = |counts: &[u32]| {
            let cost = |member: usize| 2 * u64::from(counts[member]) + 1;
            (cost(one) * self.shares[other]).cmp(&(cost(other) * self.shares[one]))
        };
        self.shares[one] > 0 && compare(self.held).then_with(|| compare(self.total)).is_lt()
    }

    /// Returns whether no member differs from its fair share by more than the tolerance, in
    /// hundredths.
    pub(crate) fn within(
        &self,
        tolerance: u32,
        members: impl Iterator<Item = u16> + Clone,
    ) -> bool {
        let sum = |of: &dyn Fn(usize) -> u64| {
            members.clone().map(|member| of(usize::from(member))).sum::<u64>()
        };
        let held = sum(&|member| u64::from(self.held[member]));
        let shares = sum(&|member| self.shares[member]).max(1);
        members.clone().all(|member| {
            // In hundredths of a replica.
            let fair = 100 * held * self.shares[usize::from(member)] / shares;
            let allowed = (fair / 100 * u64::from(tolerance)).max(100);
            (100 * u64::from(self.held[usize::from(member)])).abs_diff(fair) <= allowed
        })
    }
}

impl Planner<'_> {
    /// Balances a resource by count.
    pub(crate) fn balance_by_count(&mut self, resource: usize, aim: Aim) {
        self.aim = aim;
        self.state.enter(resource);
        if aim == Aim::Resource && self.is_even(&self.state.held) {
            return;
        }
        let tolerance = self.state.given(resource).tolerance;
        if self.extremes().is_none() || (tolerance > 0 && self.is_within(tolerance)) {
            return;
        }
        self.state.list(Some(resource));
        // Replicas that move anyway are used first. So if a member is lost, the others keep what
        // they have. This makes no difference if everything moves, or nothing.
        let before = self.state.before_of(resource);
        if before != self.state.owners_of(resource) && before.iter().any(|owner| *owner != NONE) {
            self.improve_all(Scope::Moving);
        }
        self.improve_all(Scope::Resource);
    }

    /// Returns whether members with equal shares differ by at most one replica. This check is fast,
    /// and the answer is yes for most resources.
    fn is_even(&self, counts: &[u32]) -> bool {
        let state = &self.state;
        let counts = || counts.iter().zip(&state.present);
        let most =
            counts().map(|(count, present)| if *present { *count } else { 0 }).max().unwrap_or(0);
        let least = counts()
            .map(|(count, present)| if *present { *count } else { u32::MAX })
            .min()
            .unwrap_or(0);
        state.equal_shares && most <= least.saturating_add(1)
    }

    /// Balances all resources together, as far as each of them allows it.
    pub(crate) fn balance_group(&mut self) {
        if self.state.parts.len() < 2 {
            return;
        }
        self.sums = sums(&self.state, &self.state.total);
        for aim in [Aim::Excess, Aim::Group] {
            for resource in self.state.planned.clone() {
                if !self.state.may_pass_over(resource) || self.is_even(&self.state.total) {
                    return;
                }
                if self.state.given(resource).strategy == Strategy::Sticky {
                    self.balance_by_count(resource, aim);
                }
            }
        }
    }

    fn counts(&self) -> Counts<'_> {
        let state = &self.state;
        let aim = self.aim;
        Counts {
            aim,
            held: &state.held,
            total: &state.total,
            shares: &state.shares,
            sums: self.sums,
        }
    }

    fn is_within(&self, tolerance: u32) -> bool {
        let members = 0..self.state.members.len() as u16;
        self.counts()
            .within(tolerance, members.filter(|member| self.state.open[usize::from(*member)]))
    }

    /// Returns the members that should give first and get first, if a move between them is an
    /// improvement.
    fn extremes(&self) -> Option<(u16, u16)> {
        let state = &self.state;
        let counts = self.counts();
        let mut gives = None;
        let mut gets = None;
        for member in 0..state.members.len() as u16 {
            if self.may_give(member) && gives.is_none_or(|known| counts.gives_before(member, known))
            {
                gives = Some(member);
            }
            if self.may_get(member) && gets.is_none_or(|known| counts.gets_before(member, known)) {
                gets = Some(member);
            }
        }
        let gives = gives?;
        let gets = gets?;
        counts.gains(gives, gets).then_some((gives, gets))
    }

    fn improve_all(&mut self, scope: Scope) {
        if self.aim == Aim::Resource {
            self.level_out(scope);
        }
        while let Some((gives, gets)) = self.extremes() {
            if !self.state.may_improve(gives) {
                return;
            }
            let improved = self.hand_over(gives, gets, scope)
                || self.improve_zones(scope)
                || self.improve_any(scope, gets);
            if !improved {
                return;
            }
        }
    }

    /// Moves one replica in each zone where that is an improvement. Members of the same zone can
    /// always exchange replicas, even if each partition has one in each zone.
    fn improve_zones(&mut self, scope: Scope) -> bool {
        let resource = self.state.resource;
        let count = self.state.zone_count(resource);
        if count < 2 {
            return false;
        }

        let mut extremes = core::mem::take(&mut self.extremes);
        extremes.clear();
        extremes.resize(count, (NONE, NONE));
        let counts = self.counts();
        for member in 0..self.state.members.len() as u16 {
            let (gives, gets) = &mut extremes[usize::from(self.state.zone(resource, member))];
            if self.may_give(member) && (*gives == NONE || counts.gives_before(member, *gives)) {
                *gives = member;
            }
            if self.may_get(member) && (*gets == NONE || counts.gets_before(member, *gets)) {
                *gets = member;
            }
        }

        let mut improved = false;
        for (gives, gets) in &extremes {
            let gains = *gives != NONE && *gets != NONE && self.counts().gains(*gives, *gets);
            improved |= gains && self.hand_over(*gives, *gets, scope);
        }
        self.extremes = extremes;
        improved
    }

    fn may_give(&self, member: u16) -> bool {
        let at = usize::from(member);
        self.state.held[at] > 0 && self.state.members[at].standing == Standing::Present
    }

    fn may_get(&self, member: u16) -> bool {
        self.state.open[usize::from(member)] && !self.state.is_full(self.state.resource, member)
    }

    /// Lets the members of each zone that have more than their fair share give replicas to those
    /// that have less, until one of the two has its share: of the zone's replicas, and of all
    /// replicas.
    ///
    /// If many members have joined, this does nearly all of the work. Looking for the extremes
    /// before each replica would take most of the time then.
    fn level_out(&mut self, scope: Scope) {
        let resource = self.state.resource;
        let all = self.replicas_and_shares(|_| true);
        let zones =
            Some(self.state.zone_count(resource)).filter(|zones| *zones <= ZONES_MAX).unwrap_or(1);

        for zone in 0..zones.max(1) {
            if !self.state.effort.allows(self.state.members.len()) {
                return;
            }
            let is_inside =
                |member: u16| zones == 1 || usize::from(self.state.zone(resource, member)) == zone;
            let fair = [all, self.replicas_and_shares(is_inside)];

            let members = (0..self.state.members.len() as u16).filter(|member| is_inside(*member));
            let mut gives: Vec<u16> =
                members.clone().filter(|member| self.has_too_many(*member, fair)).collect();
            let mut gets: Vec<u16> =
                members.filter(|member| self.has_too_few(*member, fair)).collect();
            let held = |member: &u16| self.state.held[usize::from(*member)];
            gives.sort_by_key(|member| Reverse(held(member)));
            gets.sort_by_key(held);

            let mut next = 0;
            for to in gets {
                let mut refused = 0;
                while refused < REFUSALS && !gives.is_empty() && self.has_too_few(to, fair) {
                    next %= gives.len();
                    if !self.has_too_many(gives[next], fair) {
                        gives.swap_remove(next);
                        continue;
                    }
                    refused = if self.hand_over(gives[next], to, scope) { 0 } else { refused + 1 };
                    // The next replica comes from another member, so that no two members share many
                    // partitions.
                    next += 1;
                }
            }
        }
    }

    /// Returns how many replicas of the resource some of the members have, and the sum of their
    /// shares.
    fn replicas_and_shares(&self, is_meant: impl Fn(u16) -> bool) -> (u64, u64) {
        let state = &self.state;
        let meant = (0..state.members.len())
            .filter(|member| state.present[*member] && is_meant(*member as u16));
        meant.fold((0, 0), |(held, shares), at| {
            (held + u64::from(state.held[at]), shares + state.shares[at])
        })
    }

    /// Returns whether a member has at least one replica more than its share, by each of these
    /// sums.
    fn has_too_many(&self, member: u16, fair: [(u64, u64); 2]) -> bool {
        let held = self.state.held[usize::from(member)];
        let share = self.state.shares[usize::from(member)];
        let is_over = |(all, shares): (u64, u64)| u64::from(held) * shares >= all * share + shares;
        self.may_give(member) && fair.into_iter().all(is_over)
    }

    /// Returns whether a member has at least one replica less than its share, by each of these
    /// sums.
    fn has_too_few(&self, member: u16, fair: [(u64, u64); 2]) -> bool {
        let held = self.state.held[usize::from(member)];
        let share = self.state.shares[usize::from(member)];
        let is_under = |(all, shares): (u64, u64)| (u64::from(held) + 1) * shares <= all * share;
        self.may_get(member) && fair.into_iter().all(is_under)
    }

    /// Moves one replica from one member to another, if the rules allow it for any of them.
    fn hand_over(&mut self, from: u16, to: u16, scope: Scope) -> bool {
        let state = &mut self.state;
        // Replicas that move anyway go first.
        let has_moving = state.moving[usize::from(from)] > 0;
        if scope == Scope::Moving && !has_moving {
            return false;
        }

        let mut next = state.lists.first(from);
        let mut found = None;
        while let Some(place) = next.filter(|_| state.effort.allows(1)) {
            next = state.lists.next(place);
            let slot = state.slot(place);
            let moving = !state.had(slot, from);
            if (moving || (scope == Scope::Resource && found.is_none()))
                && state.pin(slot) != from
                && state.fits(slot, to, Soft::Keep)
                && state.has_room(slot, to)
            {
                found = Some(slot);
                if moving || !has_moving {
                    break;
                }
            }
        }

        let Some(slot) = found else { return false };
        let may = state.may_move(u32::from(state.had(slot, from)));
        if may {
            state.take(slot);
            state.put(slot, to);
            state.record_reason(slot, Reason::Balance);
        }
        may
    }

    /// Searches for any chain of moves that is an improvement, starting with the most loaded
    /// member.
    ///
    /// Members that were reached without a result aren't examined again: they are no goal for
    /// members with fewer replicas either.
    fn improve_any(&mut self, scope: Scope, least: u16) -> bool {
        // Sorting the members takes about this many steps.
        if !self.state.effort.allows(8 * self.state.members.len()) {
            return false;
        }

        let mut order = core::mem::take(&mut self.order);
        let state = &self.state;
        let present =
            |member: &u16| state.members[usize::from(*member)].standing == Standing::Present;
        order.clear();
        order.extend((0..state.members.len() as u16).filter(present));
        let counts = self.counts();
        order.sort_by(|one, other| match counts.gives_before(*one, *other) {
            true => Ordering::Less,
            false if counts.gives_before(*other, *one) => Ordering::Greater,
            false => Ordering::Equal,
        });
        self.search.reset(state, state.resource, |member| state.open[usize::from(member)]);
        let mut improved = false;
        for from in &order {
            if !self.counts().gains(*from, least) {
                break;
            }
            // With capacities, a member that couldn't exchange a replica may still be able to give
            // one away.
            if self.search.has_seen(*from) && !self.state.has_capacities() {
                continue;
            }
            self.search.begin(*from);
            let state = &self.state;
            let held = &state.held;
            let total = &state.total;
            let shares = &state.shares;
            let counts = Counts { aim: self.aim, held, total, shares, sums: self.sums };
            if self.search.run(state, scope, |to| counts.gains(*from, to)) {
                improved = self.follow(true);
                break;
            }
            self.search.forget_queue();
        }
        self.order = order;
        improved
    }
}
