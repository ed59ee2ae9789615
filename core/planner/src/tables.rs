//! Tables for frequent look-ups: the zones of members, and the resources that must be apart from
//! each other.
//!
//! Both are created once per plan. They don't depend on the assignment.

use crate::{Member, Resource};

/// The zone of each member at one level. Two members are in one zone if all zones down to this
/// level are equal.
pub(crate) struct Zones {
    pub(crate) level: u8,
    pub(crate) count: usize,
    pub(crate) of: Vec<u16>,
}

impl Zones {
    /// Returns the position of the table for a level. Creates the table if there is none.
    pub(crate) fn find(tables: &mut Vec<Zones>, members: &[&Member], level: u8) -> usize {
        if let Some(known) = tables.iter().position(|zones| zones.level == level) {
            return known;
        }
        let place = |member: usize| {
            let zones = &members[member].zones;
            &zones[..zones.len().min(usize::from(level))]
        };
        let mut order: Vec<usize> = (0..members.len()).collect();
        order.sort_unstable_by(|one, other| place(*one).cmp(place(*other)).then(one.cmp(other)));
        let mut of = vec![0; members.len()];
        let mut last = 0;
        for (at, member) in order.iter().enumerate() {
            last += u16::from(at > 0 && place(order[at - 1]) != place(*member));
            of[*member] = last;
        }
        tables.push(Zones { level, count: usize::from(last) + 1, of });
        tables.len() - 1
    }
}

/// Pairs of resources that can't have a member in common, in both directions, in order.
pub(crate) struct Apart(Vec<(usize, usize)>);

impl Apart {
    pub(crate) fn new(resources: &[Resource]) -> Apart {
        let mut pairs = Vec::new();
        if resources.iter().all(|resource| resource.apart.is_empty()) {
            return Apart(pairs);
        }

        let mut ids: Vec<(u16, usize)> =
            resources.iter().enumerate().map(|(at, known)| (known.id, at)).collect();
        ids.sort_unstable();

        for (one, resource) in resources.iter().enumerate() {
            for id in &resource.apart {
                let first = ids.partition_point(|(known, _)| known < id);
                let same = ids[first..].iter().take_while(|(known, _)| known == id);
                for (_, other) in same.filter(|(_, other)| *other != one) {
                    pairs.extend([(one, *other), (*other, one)]);
                }
            }
        }

        pairs.sort_unstable();
        pairs.dedup();
        Apart(pairs)
    }

    /// Returns the resources that must be apart from one.
    pub(crate) fn from(&self, resource: usize) -> impl Iterator<Item = usize> + '_ {
        let first = self.0.partition_point(|(one, _)| *one < resource);
        self.0[first..].iter().take_while(move |(one, _)| *one == resource).map(|(_, other)| *other)
    }
}
