//! [`State`]: the owners during planning, with counts and loads by member, and the checks of all
//! rules.
//!
//! Members are identified by their index, so flat vectors can store everything about them. Each
//! vector is allocated once per plan, because the allocator of recipes doesn't reuse memory.
//!
//! Not here: decisions. The other modules choose which replica moves.

mod changes;
mod checks;

use core::ops::Range;

use crate::effort::Effort;
use crate::lists::Lists;
use crate::separation::Separation;
use crate::tables::{Apart, Zones};
use crate::{Member, NOBODY, Problem, Reason, Resource, Standing, Strategy};

/// No member, as an index.
pub(crate) const NONE: u16 = u16::MAX;

/// Where the places and partitions of a resource begin in the flat vectors.
pub(crate) struct Part {
    pub(crate) first_place: usize,
    pub(crate) first_partition: usize,
    pub(crate) partitions: usize,
    pub(crate) replicas: usize,
    /// The table of zones that applies.
    zones: usize,
    /// The row of `rows` with the number of replicas by member, if a rule needs it.
    row: Option<usize>,
}

/// How a soft rule for the spread over zones is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Soft {
    /// It is kept like any other rule.
    Keep,
    /// Replicas may share a zone.
    Ignore,
}

/// One place for a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    pub(crate) resource: usize,
    pub(crate) partition: usize,
    pub(crate) place: usize,
}

pub(crate) struct State<'a> {
    pub(crate) problem: &'a Problem,
    /// The resources that are planned.
    pub(crate) planned: Range<usize>,
    pub(crate) effort: Effort<'a>,
    pub(crate) members: Vec<&'a Member>,
    /// The members' shares, scaled down to 16 bits so that products with counts and loads fit into
    /// 64 bits.
    pub(crate) shares: Vec<u64>,
    /// Whether all members have the same share.
    pub(crate) equal_shares: bool,
    /// Whether each member is present.
    pub(crate) present: Vec<bool>,
    pub(crate) parts: Vec<Part>,
    /// The members of all places, of all resources.
    pub(crate) owners: Vec<u16>,
    /// The same before planning. Lost members are [`NONE`].
    pub(crate) before: Vec<u16>,
    /// The member that a partition is pinned to, for the partitions of all resources.
    pub(crate) pins: Vec<u16>,
    /// Why each partition changes.
    pub(crate) reasons: Vec<Option<Reason>>,
    /// Replicas by member, of all resources.
    pub(crate) total: Vec<u32>,
    /// Weights by member, of all resources with [`Strategy::Weighted`].
    pub(crate) weighed: Vec<u64>,
    /// The resource that is being planned, its replicas by member, and the members that may get
    /// more of it.
    pub(crate) resource: usize,
    pub(crate) held: Vec<u32>,
    pub(crate) open: Vec<bool>,
    pub(crate) lists: Lists,
    /// Whether something was left out because of a limit on moves.
    pub(crate) more: bool,
    /// Replicas that were taken from available members.
    pub(crate) moved: u32,
    /// Replicas that each member gets in this plan. Giving them to other members costs no further
    /// move.
    pub(crate) moving: Vec<u32>,
    limit: Option<u32>,
    zones: Vec<Zones>,
    rows: Vec<u32>,
    pub(crate) apart: Apart,
    /// Whether a member has a limit on all its replicas.
    pub(crate) has_max: bool,
    pub(crate) separation: Separation,
    /// Whether any resource has a soft rule for the spread over zones.
    pub(crate) has_soft: bool,
    dimensions: usize,
    loads: Vec<u64>,
    /// The minimum that a replica needs of each dimension.
    least: Vec<u32>,
    /// Number of bits by which weights are shifted, so that their sum stays below 2^44.
    shift: u32,
}

impl<'a> State<'a> {
    pub(crate) fn new(problem: &'a Problem) -> State<'a> {
        let (members, index) = index_members(problem);
        let shares = scaled_shares(&members);
        let apart = Apart::new(&problem.resources);

        let mut zones = Vec::new();
        let mut parts = Vec::with_capacity(problem.resources.len());
        let mut places = 0;
        let mut partitions = 0;
        let mut rows = 0;
        for (resource, given) in problem.resources.iter().enumerate() {
            let replicas = usize::from(given.replicas);
            let count = if replicas == 0 { 0 } else { given.partitions() };
            let tracked = given.member_max.is_some() || apart.from(resource).next().is_some();
            parts.push(Part {
                first_place: places,
                first_partition: partitions,
                partitions: count,
                replicas,
                zones: Zones::find(&mut zones, &members, given.spread),
                row: tracked.then_some(rows),
            });
            places += count * replicas;
            partitions += count;
            rows += usize::from(tracked);
        }

        let sum = total_weight(problem, places);
        let limited = |member: &&Member| {
            member.capacity.iter().rposition(Option::is_some).map_or(0, |last| last + 1)
        };
        let dimensions = members.iter().map(limited).max().unwrap_or(0);

        let mut state = State {
            problem,
            planned: 0..problem.resources.len(),
            effort: Effort::new(&|| false),
            equal_shares: shares.iter().all(|share| *share > 0 && *share == shares[0]),
            present: members.iter().map(|member| member.standing == Standing::Present).collect(),
            shares,
            parts,
            owners: vec![NONE; places],
            before: Vec::new(),
            pins: vec![NONE; partitions],
            reasons: vec![None; partitions],
            total: vec![0; members.len()],
            weighed: vec![0; members.len()],
            resource: usize::MAX,
            held: vec![0; members.len()],
            open: vec![false; members.len()],
            lists: Lists::new(members.len(), places),
            more: false,
            moved: 0,
            moving: vec![0; members.len()],
            limit: (problem.moves_max > 0)
                .then(|| problem.moves_max.saturating_sub(problem.moving)),
            zones,
            rows: vec![0; rows * members.len()],
            separation: Separation::new(problem.resources.len(), members.len(), &apart),
            apart,
            has_max: members.iter().any(|member| member.max.is_some()),
            has_soft: problem
                .resources
                .iter()
                .any(|resource| resource.spread_soft && resource.spread > 0),
            least: (0..dimensions).map(|dimension| least_weight(problem, dimension)).collect(),
            dimensions,
            loads: vec![0; dimensions * members.len()],
            shift: (u64::BITS - sum.leading_zeros()).saturating_sub(44),
            members,
        };
        state.fill_in(&index);
        state
    }

    /// Copies the owners and pins of the problem. Invalid ones count as an empty place or as no
    /// pin.
    fn fill_in(&mut self, index: &[u16]) {
        let find = |number: u16| index.get(usize::from(number)).copied().unwrap_or(NONE);
        for resource in 0..self.parts.len() {
            let given = &self.problem.resources[resource];
            let part = &self.parts[resource];
            let first = part.first_place;
            let replicas = part.replicas;
            let counts_only =
                part.row.is_none() && self.dimensions == 0 && given.strategy != Strategy::Weighted;

            for (place, number) in given.owners[..part.partitions * replicas].iter().enumerate() {
                let member = find(*number);
                let partition = if replicas > 1 || !counts_only { place / replicas } else { place };
                let others = first + partition * replicas..first + place;
                if member == NONE || self.owners[others].contains(&member) {
                    continue;
                }
                self.owners[first + place] = member;
                if counts_only {
                    self.total[usize::from(member)] += 1;
                } else {
                    self.count(Slot { resource, partition, place: first + place }, member, true);
                }
            }

            for (partition, number) in &given.pins {
                let partition = *partition as usize;
                if partition < self.parts[resource].partitions {
                    let pin = &mut self.pins[self.parts[resource].first_partition + partition];
                    if *pin == NONE {
                        *pin = find(*number);
                    }
                }
            }
        }

        self.before = self.owners.clone();
    }

    /// Counts a pass over all members and over the places of a resource. Returns `false` if the
    /// planner must stop.
    pub(crate) fn may_pass_over(&self, resource: usize) -> bool {
        self.effort.allows(self.members.len() + self.places(resource).len())
    }

    /// Counts the search for a member that takes one replica. Returns `false` if the planner must
    /// stop.
    pub(crate) fn may_place(&self) -> bool {
        // Most searches end at the first member, but some examine all.
        self.effort.allows(16 + self.members.len() / 4)
    }

    /// Counts a pass over all members and over the replicas of one. Returns `false` if the planner
    /// must stop.
    pub(crate) fn may_improve(&self, member: u16) -> bool {
        self.effort.allows(self.members.len() + self.held[usize::from(member)] as usize / 8)
    }

    /// Returns the resource as it is in the problem.
    pub(crate) fn given(&self, resource: usize) -> &'a Resource {
        &self.problem.resources[resource]
    }

    /// Returns the members of all places of a resource.
    pub(crate) fn owners_of(&self, resource: usize) -> &[u16] {
        &self.owners[self.places(resource)]
    }

    /// Returns the same members before planning.
    pub(crate) fn before_of(&self, resource: usize) -> &[u16] {
        &self.before[self.places(resource)]
    }

    pub(crate) fn places(&self, resource: usize) -> Range<usize> {
        let part = &self.parts[resource];
        part.first_place..part.first_place + part.partitions * part.replicas
    }

    /// Returns the places of a partition.
    pub(crate) fn slots(
        &self,
        resource: usize,
        partition: usize,
    ) -> impl DoubleEndedIterator<Item = Slot> + Clone + use<> {
        let part = &self.parts[resource];
        let first = part.first_place + partition * part.replicas;
        (first..first + part.replicas).map(move |place| Slot { resource, partition, place })
    }

    /// Returns the place with this number.
    pub(crate) fn slot(&self, place: usize) -> Slot {
        let current = self.parts.get(self.resource);
        let inside = current.is_some_and(|part| {
            place >= part.first_place && place < part.first_place + part.partitions * part.replicas
        });
        let resource = match inside {
            true => self.resource,
            // A resource without places begins where the next one begins.
            false => self.parts.partition_point(|part| part.first_place <= place) - 1,
        };
        let part = &self.parts[resource];
        Slot { resource, partition: (place - part.first_place) / part.replicas, place }
    }

    /// Returns the members of the partition that a place belongs to.
    pub(crate) fn owners_at(&self, slot: Slot) -> &[u16] {
        &self.owners[self.range(slot)]
    }

    /// Returns whether a member had a replica of the partition before planning.
    pub(crate) fn had(&self, slot: Slot, member: u16) -> bool {
        self.before[self.range(slot)].contains(&member)
    }

    fn range(&self, slot: Slot) -> Range<usize> {
        let part = &self.parts[slot.resource];
        let first = part.first_place + slot.partition * part.replicas;
        first..first + part.replicas
    }

    /// Returns the member that a partition is pinned to.
    pub(crate) fn pin(&self, slot: Slot) -> u16 {
        self.pins[self.parts[slot.resource].first_partition + slot.partition]
    }

    /// Records why a partition changes, unless a more urgent reason was recorded already.
    pub(crate) fn record_reason(&mut self, slot: Slot, reason: Reason) {
        let known = &mut self.reasons[self.parts[slot.resource].first_partition + slot.partition];
        *known = Some(known.map_or(reason, |known| known.min(reason)));
    }

    /// Starts with a resource: counts its replicas and finds the members that may get some.
    pub(crate) fn enter(&mut self, resource: usize) {
        // Changes in the current resource are counted immediately.
        if self.resource != resource {
            self.resource = resource;
            self.held.fill(0);
            let part = &self.parts[resource];
            for owner in
                &self.owners[part.first_place..part.first_place + part.partitions * part.replicas]
            {
                if let Some(held) = self.held.get_mut(usize::from(*owner)) {
                    *held += 1;
                }
            }
        }

        if self.given(resource).tags == 0 && self.apart.from(resource).next().is_none() {
            self.open.copy_from_slice(&self.present);
        } else {
            for member in 0..self.members.len() {
                self.open[member] = self.admits(resource, member as u16);
            }
        }
        self.lists.clear();
    }

    /// Lists the places of each member, of one resource or of all.
    pub(crate) fn list(&mut self, resource: Option<usize>) {
        let places = match resource {
            Some(resource) => {
                let part = &self.parts[resource];
                part.first_place..part.first_place + part.partitions * part.replicas
            }
            None => 0..self.owners.len(),
        };
        self.lists.fill(places, &self.owners);
    }

    /// Gives an empty place to a member.
    pub(crate) fn put(&mut self, slot: Slot, member: u16) {
        self.owners[slot.place] = member;
        self.count(slot, member, true);
        self.lists.insert(slot.place, member);
        match self.had(slot, member) {
            true => self.moved = self.moved.saturating_sub(1),
            false => self.moving[usize::from(member)] += 1,
        }
    }

    /// Empties a place and returns the member that had it.
    pub(crate) fn take(&mut self, slot: Slot) -> u16 {
        let member = core::mem::replace(&mut self.owners[slot.place], NONE);
        self.count(slot, member, false);
        self.lists.remove(slot.place, member);
        match self.had(slot, member) {
            true => self.moved += 1,
            false => self.moving[usize::from(member)] -= 1,
        }
        member
    }

    /// Counts replicas of the current resource that a member gets and didn't have before. This is
    /// only for resources without weights and capacities.
    pub(crate) fn count_new(&mut self, member: u16, replicas: u32) {
        let member = usize::from(member);
        self.total[member] += replicas;
        self.held[member] += replicas;
        self.moving[member] += replicas;
        if let Some(row) = self.parts[self.resource].row {
            self.rows[row * self.members.len() + member] += replicas;
        }
    }

    fn count(&mut self, slot: Slot, member: u16, more: bool) {
        let member = usize::from(member);
        let add = |count: &mut u32| *count = if more { *count + 1 } else { *count - 1 };

        add(&mut self.total[member]);
        if slot.resource == self.resource {
            add(&mut self.held[member]);
        }
        if let Some(row) = self.parts[slot.resource].row {
            add(&mut self.rows[row * self.members.len() + member]);
        }

        let given = &self.problem.resources[slot.resource];
        if given.strategy == Strategy::Weighted {
            let weight = self.weight(slot);
            let load = &mut self.weighed[member];
            *load = if more { *load + weight } else { *load - weight };
        }

        for dimension in 0..self.dimensions {
            let weight = u64::from(given.weight(dimension, slot.partition));
            let load = &mut self.loads[member * self.dimensions + dimension];
            *load = if more { *load + weight } else { *load - weight };
        }
    }

    /// Returns the weight, which [`Strategy::Weighted`] balances.
    pub(crate) fn weight(&self, slot: Slot) -> u64 {
        u64::from(self.problem.resources[slot.resource].weight(0, slot.partition)) >> self.shift
    }

    /// Returns whether this many more replicas may leave available members. If not, records that
    /// there is more to do.
    pub(crate) fn may_move(&mut self, replicas: u32) -> bool {
        let may = replicas == 0
            || self.limit.is_none_or(|limit| self.moved.saturating_add(replicas) <= limit);
        self.more |= !may;
        may
    }

    /// Returns whether too many replicas have left available members. If so, records that there is
    /// more to do.
    pub(crate) fn moves_too_many(&mut self) -> bool {
        let too_many = self.limit.is_some_and(|limit| self.moved > limit);
        self.more |= too_many;
        too_many
    }
}

/// Returns the valid members, and the index of each by its number. If a number is listed twice,
/// the first one counts.
fn index_members(problem: &Problem) -> (Vec<&Member>, Vec<u16>) {
    let numbers = problem.members.iter().map(|member| usize::from(member.number) + 1);
    let mut index = vec![NONE; numbers.max().unwrap_or(0)];

    let mut members: Vec<&Member> = Vec::with_capacity(problem.members.len());
    for member in &problem.members {
        let known = &mut index[usize::from(member.number)];
        if member.number != NOBODY && *known == NONE {
            *known = members.len() as u16;
            members.push(member);
        }
    }
    (members, index)
}

/// Returns the members' shares in 16 bits. A share above zero stays above zero.
fn scaled_shares(members: &[&Member]) -> Vec<u64> {
    let largest = members.iter().map(|member| member.share).max().unwrap_or(0);
    let scale = (u32::BITS - largest.leading_zeros()).saturating_sub(16);
    members.iter().map(|m| u64::from((m.share >> scale).max(u32::from(m.share > 0)))).collect()
}

/// Returns the weights of all replicas of weighted resources, plus one for each place.
fn total_weight(problem: &Problem, places: usize) -> u64 {
    let weighted =
        problem.resources.iter().filter(|resource| resource.strategy == Strategy::Weighted);
    weighted.fold(places as u64, |sum, resource| {
        let weights = resource
            .weights
            .first()
            .into_iter()
            .flatten()
            .map(|weight| u64::from(*weight))
            .sum::<u64>();
        sum.saturating_add(weights.saturating_mul(u64::from(resource.replicas)))
    })
}

/// Returns the minimum that a replica needs of a dimension.
fn least_weight<'a>(problem: &'a Problem, dimension: usize) -> u32 {
    let weights = |resource: &'a Resource| {
        let given = resource.weights.get(dimension).map_or(&[][..], |weights| weights);
        let rest = given.len() < resource.partitions();
        given.iter().copied().chain(rest.then_some(u32::from(dimension == 0)))
    };
    problem.resources.iter().flat_map(weights).min().unwrap_or(0)
}
