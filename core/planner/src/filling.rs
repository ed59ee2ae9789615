//! Fills all empty places of a resource at once, if no rule restricts who can have them.
//!
//! It first calculates how many replicas each member gets. Then the members take turns, so that
//! consecutive partitions go to different members. The numbers are the same as if `placing.rs`
//! chose a member for each place, which it does whenever a rule applies.

use core::ops::Range;

use crate::Strategy;
use crate::planner::Planner;
use crate::state::{NONE, State};

/// How many replicas members get. The vectors are reused for the next resource.
#[derive(Default)]
pub(crate) struct Filling {
    /// Replicas that each member gets.
    gets: Vec<u32>,
    /// Replicas of all resources that each member has afterwards, or [`u32::MAX`] if it may not get
    /// one more.
    totals: Vec<u32>,
    /// Members that still get replicas, and how many.
    takers: Vec<(u16, u32)>,
}

impl Planner<'_> {
    /// Fills all empty places of the current resource, if any member may have any of them. Returns
    /// whether it did.
    pub(crate) fn fill(&mut self) -> bool {
        let state = &mut self.state;
        let Filling { gets, totals, takers } = &mut self.filling;
        if !is_free(state) {
            return false;
        }

        let places = state.places(state.resource);
        let empty =
            state.owners[places.clone()].iter().filter(|owner| **owner == NONE).count() as u32;
        let Some(least) = least(state, empty) else { return false };

        let members = || state.open.iter().zip(&state.held);
        gets.clear();
        gets.extend(
            members().map(|(open, held)| if *open { least.saturating_sub(*held) } else { 0 }),
        );
        let left = empty - gets.iter().sum::<u32>();
        if left > 0 {
            let may = members().map(|(open, held)| *open && *held <= least);
            let total = |((may, total), gets): ((bool, &u32), &u32)| {
                if may { total + gets } else { u32::MAX }
            };
            totals.clear();
            totals.extend(may.zip(&state.total).zip(&*gets).map(total));
            give_one_more(gets, totals, left);
        }

        takers.clear();
        takers.extend(
            (0..gets.len() as u16)
                .zip(&*gets)
                .filter(|(_, gets)| **gets > 0)
                .map(|(member, gets)| (member, *gets)),
        );
        for (member, gets) in &*takers {
            state.count_new(*member, *gets);
        }

        let mut next = 0;
        for owner in state.owners[places].iter_mut().filter(|owner| **owner == NONE) {
            if next == takers.len() {
                takers.retain(|(_, gets)| *gets > 0);
                next = 0;
            }
            let (member, gets) = &mut takers[next];
            *owner = *member;
            *gets -= 1;
            next += 1;
        }
        true
    }
}

/// Returns whether all members that may get the current resource can have any of its replicas, in
/// any number.
fn is_free(state: &State) -> bool {
    let given = state.given(state.resource);
    given.replicas == 1
        && given.strategy != Strategy::Weighted
        && given.pins.is_empty()
        && given.member_max.is_none()
        && state.equal_shares
        && !state.has_max
        && !state.has_capacities()
}

/// Returns how many replicas of the current resource each member can have at least if this many are
/// added, or `None` if no member may get any.
fn least(state: &State, added: u32) -> Option<u32> {
    let sum = |of: &dyn Fn(u32) -> u32| {
        let members = state.open.iter().zip(&state.held);
        members.map(|(open, held)| if *open { of(*held) } else { 0 }).sum::<u32>()
    };
    let missing = |least: u32| sum(&|held| least.saturating_sub(held));
    let mean = (sum(&|held| held) + added).checked_div(sum(&|_| 1))?;
    // If a member has more than the mean, there aren't enough replicas for all others to reach it.
    let is_enough = missing(mean) <= added;
    Some(if is_enough { mean } else { first(0..mean, |least| missing(least + 1) > added) })
}

/// Gives one more replica to this many members: those with the smallest totals first, then by
/// position.
fn give_one_more(gets: &mut [u32], totals: &[u32], members: u32) {
    let count = |most: u32| totals.iter().map(|total| u32::from(*total <= most)).sum::<u32>();
    let least = totals.iter().copied().min().unwrap_or(0);
    let greatest =
        totals.iter().map(|total| if *total == u32::MAX { 0 } else { *total }).max().unwrap_or(0);
    let most = first(least..greatest, |most| count(most) >= members);
    let mut equal = members - most.checked_sub(1).map_or(0, count);
    for (gets, total) in gets.iter_mut().zip(totals) {
        let is_next = *total < most || (*total == most && equal > 0);
        *gets += u32::from(is_next);
        equal -= u32::from(is_next && *total == most);
    }
}

/// Returns the first number of the range for which `holds` is true, or its end. It must be true for
/// all later ones.
fn first(mut range: Range<u32>, holds: impl Fn(u32) -> bool) -> u32 {
    while !range.is_empty() {
        let middle = range.start + (range.end - range.start) / 2;
        match holds(middle) {
            true => range.end = middle,
            false => range.start = middle + 1,
        }
    }
    range.start
}
