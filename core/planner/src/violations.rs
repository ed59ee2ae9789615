//! Finds the rule because of which a replica has no member, or that it breaks, with numbers that
//! show why.
//!
//! Not here: moving replicas.

use crate::planner::Planner;
use crate::state::{Slot, Soft, State};
use crate::{Rule, Standing};

/// The number of members and zones that a resource can use.
#[derive(Clone, Copy)]
pub(crate) struct Available {
    pub(crate) members: u64,
    pub(crate) tagged: u64,
    pub(crate) apart: u64,
    pub(crate) zones: u64,
}

impl Available {
    fn count(state: &State) -> Available {
        let resource = state.resource;
        let members = 0..state.members.len() as u16;
        let present = members
            .clone()
            .filter(|m| state.members[usize::from(*m)].standing == Standing::Present);
        let open = members.filter(|member| state.open[usize::from(*member)]);
        let mut zones = vec![false; state.zone_count(resource)];
        for member in open.clone() {
            zones[usize::from(state.zone(resource, member))] = true;
        }
        Available {
            members: present.clone().count() as u64,
            tagged: present.filter(|member| state.has_tags(resource, *member)).count() as u64,
            apart: open.count() as u64,
            zones: zones.iter().filter(|used| **used).count() as u64,
        }
    }
}

impl Planner<'_> {
    /// Returns the members and zones that the current resource can use.
    pub(crate) fn available(&mut self) -> Available {
        *self.available.get_or_insert_with(|| Available::count(&self.state))
    }

    /// Reports the rule because of which no member can take a replica.
    pub(crate) fn report_cause(&mut self, slot: Slot) {
        let available = self.available();
        let (rule, wanted, available) = reason(&self.state, slot, available);
        self.report(slot, rule, wanted, available);
    }
}

fn reason(state: &State, slot: Slot, available: Available) -> (Rule, u64, u64) {
    let given = state.given(slot.resource);
    let replicas = u64::from(given.replicas);
    let counts = [
        (Rule::Members, available.members),
        (Rule::Tags, available.tagged),
        (Rule::Apart, available.apart),
        (
            Rule::Spread,
            if state.spreads(slot.resource, Soft::Ignore) { available.zones } else { u64::MAX },
        ),
    ];
    if let Some((rule, available)) = counts.into_iter().find(|(_, available)| *available < replicas)
    {
        return (rule, replicas, available);
    }

    // There are enough members, so those that could have the replica are full.
    let open = (0..state.members.len() as u16).filter(|member| state.open[usize::from(*member)]);
    let mut lacking: Option<(usize, u64)> = None;
    for member in open
        .clone()
        .filter(|m| state.fits(slot, *m, Soft::Ignore) && !state.is_full(slot.resource, *m))
    {
        if let Some(dimension) = state.lacks(slot, member, None) {
            let capacity =
                state.members[usize::from(member)].capacity[dimension].unwrap_or(u64::MAX);
            let free = capacity.saturating_sub(state.load(dimension, member));
            if lacking.is_none_or(|(_, most)| free > most) {
                lacking = Some((dimension, free));
            }
        }
    }
    if let Some((dimension, free)) = lacking {
        return (Rule::Capacity, u64::from(given.weight(dimension, slot.partition)), free);
    }

    let most = |member: u16| {
        let max = state.members[usize::from(member)].max.unwrap_or(u32::MAX);
        u64::from(max.min(given.member_max.unwrap_or(u32::MAX)))
    };
    (Rule::Max, replicas * state.parts[slot.resource].partitions as u64, open.map(most).sum())
}
