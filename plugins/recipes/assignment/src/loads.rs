//! [`Loads`]: what each member should have in all, for the rules `max`, `capacity` and `apart`.
//!
//! No call can add up all partitions, so groups with such rules store the sums, and `propose` keeps
//! them up to date:
//!
//! | znode | content |
//! |---|---|
//! | `loads` | where counting continues, and the dimensions that are counted, as bits |
//! | `loads/members` | for each member number its replicas (4 bytes) and its load in each dimension (8 bytes each) |
//! | `r/<resource>/c` | for each member number its replicas of this resource (2 bytes) |
//!
//! Other weights or fewer replicas discard the sums. The next proposal counts again, in timers if
//! the group is large, and is outdated until that is done. Not here: rules about single partitions
//! (`rules.rs`).

use std::collections::{BTreeMap, btree_map};

use quorate_guest::{Failure, tree};
use quorate_planner::{
    NOBODY, Rule,
    layout::{
        DIMENSIONS_MAX, Entry, PAGE_PARTITIONS, PLACES, Presence, Retarget, SEAT_BYTES, Seat,
        presence,
    },
};

use crate::{
    page::Page,
    store::{self, Cost, Held, Lookup, Store},
    sweep::{Position, decode_position, encode_position},
    work,
};

/// The position when all partitions are counted.
const COUNTED: Position = (u16::MAX, 0);

/// Size of the sums of one member, in bytes.
const ROW_BYTES: usize = 4 + 8 * DIMENSIONS_MAX;

/// Fuel for reading or writing a znode beside its bytes, and for looking at a seat.
const ZNODE_FUEL: usize = 3_000;
const SEAT_FUEL: usize = 120;

/// Fuel for counting one replica, and for each dimension of its weight.
const REPLICA_FUEL: usize = 160;
const DIMENSION_FUEL: usize = 60;

/// How far the loads of a group are counted.
#[derive(Clone, Copy, Debug)]
struct Progress {
    next: Position,
    /// The dimensions in which a member has a capacity, as bits.
    dimensions: u8,
}

impl Progress {
    fn read(store: &Store) -> Result<Option<Progress>, Failure> {
        if !store.record.head.limited {
            return Ok(None);
        }

        let data = tree::find(&progress_path(store))?.map(|node| node.data);
        Ok(data.map(|data| Progress {
            next: decode_position(&data),
            dimensions: data.last().copied().unwrap_or(0),
        }))
    }

    fn write(self, store: &Store) -> Result<(), Failure> {
        store::put(
            &progress_path(store),
            &[&encode_position(self.next)[..], &[self.dimensions]].concat(),
        )
    }
}

fn progress_path(store: &Store) -> String {
    format!("{}/loads", store.path)
}

fn rows_path(store: &Store) -> String {
    format!("{}/loads/members", store.path)
}

fn counts_path(resource_path: &str) -> String {
    [resource_path, "/c"].concat()
}

/// Returns the path of a resource's weights in one dimension.
pub(crate) fn weights_path(held: &Held, dimension: usize) -> String {
    format!("{}/w{dimension}", held.path)
}

fn seats(store: &Store) -> usize {
    store.roster().len() / SEAT_BYTES
}

/// Returns the positions of the bits that are set.
fn each_dimension(bits: u8) -> impl Iterator<Item = usize> {
    (0..DIMENSIONS_MAX).filter(move |dimension| bits >> dimension & 1 == 1)
}

/// Returns the dimensions in which a member has a capacity, as bits.
fn limited_dimensions(seat: &Seat) -> u8 {
    let limited = seat
        .capacity
        .iter()
        .enumerate()
        .filter(|(_, room)| seat.standing.is_some() && **room != u64::MAX);
    limited.fold(0, |bits, (dimension, _)| bits | 1 << dimension)
}

/// Reads a znode that may be missing, and fills it up with zeros to this size.
fn read_padded(path: &str, size: usize) -> Result<Vec<u8>, Failure> {
    let mut bytes = tree::find(path)?.map(|node| node.data).unwrap_or_default();
    bytes.resize(size.max(bytes.len()), 0);
    Ok(bytes)
}

/// The stored weights of a resource, in the dimensions that are counted.
#[derive(Debug, Default)]
pub(crate) struct Weights([Vec<u8>; DIMENSIONS_MAX]);

impl Weights {
    fn read(held: &Held, dimensions: u8) -> Result<Weights, Failure> {
        let mut weights = Weights::default();
        for dimension in each_dimension(dimensions) {
            weights.0[dimension] = read_padded(&weights_path(held, dimension), 0)?;
        }
        Ok(weights)
    }

    fn reading_cost(held: &Held, dimensions: u8) -> Result<Cost, Failure> {
        let sizes = each_dimension(dimensions)
            .map(|dimension| store::size_of(&weights_path(held, dimension)));
        sizes.map(|size| Ok(ZNODE_FUEL + size?)).sum::<Result<usize, Failure>>().map(Cost::fuel)
    }

    /// Returns what a replica of a partition needs of each dimension.
    pub(crate) fn of(&self, partition: u32) -> [u32; DIMENSIONS_MAX] {
        std::array::from_fn(|dimension| {
            let given =
                self.0[dimension].get(4 * partition as usize..).and_then(<[u8]>::first_chunk);
            given.map_or(u32::from(dimension == 0), |four| u32::from_le_bytes(*four))
        })
    }
}

/// What a change of one partition does to the loads.
#[derive(Debug)]
pub(crate) struct Move {
    resource: u16,
    weights: [u32; DIMENSIONS_MAX],
    /// The members that get a replica, and those that lose one.
    to: Vec<u16>,
    from: Vec<u16>,
}

impl Move {
    pub(crate) fn new(
        roster: &[u8],
        change: &Retarget,
        entry: &Entry,
        weights: [u32; DIMENSIONS_MAX],
    ) -> Move {
        let gets = |member: &u16| *member != NOBODY && !entry.is_wanted_by(*member);
        // The sweep clears the sums of members that have left.
        let loses = |member: &u16| {
            presence(roster, *member) != Presence::Gone && !change.targets.contains(member)
        };

        let to = change.targets.iter().copied().filter(gets).collect();
        let from = entry.targets().iter().copied().filter(loses).collect();
        Move { resource: change.resource, weights, to, from }
    }
}

/// The sums of all members.
#[derive(Debug)]
pub(crate) struct Sums {
    rows: Vec<u8>,
    dimensions: u8,
}

impl Sums {
    fn read(store: &Store, dimensions: u8) -> Result<Sums, Failure> {
        Ok(Sums { rows: read_padded(&rows_path(store), seats(store) * ROW_BYTES)?, dimensions })
    }

    /// Returns the number of a member's replicas.
    pub(crate) fn replicas(&self, member: u16) -> u32 {
        let row = self.rows.get(usize::from(member) * ROW_BYTES..);
        row.and_then(<[u8]>::first_chunk).map_or(0, |four| u32::from_le_bytes(*four))
    }

    /// Returns the load of a member in one dimension.
    pub(crate) fn load(&self, member: u16, dimension: usize) -> u64 {
        let load = self.rows.get(usize::from(member) * ROW_BYTES + 4 + 8 * dimension..);
        load.and_then(<[u8]>::first_chunk).map_or(0, |eight| u64::from_le_bytes(*eight))
    }

    /// Adds a replica to a member's sums and to its count of the resource (`sign` 1), or subtracts
    /// one (-1).
    #[inline]
    fn add(&mut self, counts: &mut [u8], member: u16, weights: &[u32; DIMENSIONS_MAX], sign: i16) {
        let member = usize::from(member);
        if let Some(count) = counts.get_mut(2 * member..).and_then(<[u8]>::first_chunk_mut) {
            *count = u16::from_le_bytes(*count).wrapping_add_signed(sign).to_le_bytes();
        }

        let row = self.rows.get_mut(member * ROW_BYTES..(member + 1) * ROW_BYTES);
        let Some((replicas, loads)) = row.and_then(<[u8]>::split_first_chunk_mut) else { return };
        *replicas = u32::from_le_bytes(*replicas).wrapping_add_signed(sign.into()).to_le_bytes();
        for dimension in each_dimension(self.dimensions) {
            if let Some(load) = loads[8 * dimension..].first_chunk_mut() {
                let weight = i64::from(weights[dimension]) * i64::from(sign);
                *load = u64::from_le_bytes(*load).wrapping_add_signed(weight).to_le_bytes();
            }
        }
    }
}

/// What a resource demands of the members that get its replicas.
#[derive(Debug)]
struct Demands {
    path: String,
    member_max: u32,
    apart: Vec<u16>,
}

/// The loads of a group during a proposal.
#[derive(Debug)]
pub(crate) struct Loads {
    sums: Sums,
    /// Replicas by member, of the resources that change and of those that must be apart from them.
    counts: BTreeMap<u16, Vec<u8>>,
    changing: BTreeMap<u16, Demands>,
}

/// Returns the sums of a group if they are counted, without counting them.
pub(crate) fn stored_sums(store: &Store) -> Result<Option<Sums>, Failure> {
    let progress = Progress::read(store)?.filter(|progress| progress.next == COUNTED);
    progress.map(|progress| Sums::read(store, progress.dimensions)).transpose()
}

/// Returns the loads of a group, and counts them if necessary. Returns `None` if timers have to
/// finish that.
pub(crate) fn counted(store: &Store) -> Result<Option<Loads>, Failure> {
    if Progress::read(store)?.is_none() {
        if !store.affords(Cost { fuel: SEAT_FUEL * seats(store), writes: 1 }) {
            return Ok(None);
        }
        let of_members = (1..seats(store) as u16)
            .map(|number| limited_dimensions(&Seat::read(store.roster(), number)));
        Progress { next: (0, 0), dimensions: of_members.fold(0, |all, one| all | one) }
            .write(store)?;
    }

    if !continue_count(store)? {
        work::schedule(&store.name)?;
        return Ok(None);
    }
    if !store.affords(rows_cost(store) + rows_cost(store)) {
        return Ok(None);
    }
    Ok(stored_sums(store)?.map(|sums| Loads {
        sums,
        counts: BTreeMap::new(),
        changing: BTreeMap::new(),
    }))
}

/// Continues to count the loads as far as the run can afford it. Returns whether nothing is left to
/// count.
pub(crate) fn continue_count(store: &Store) -> Result<bool, Failure> {
    let Some(mut progress) = Progress::read(store)?.filter(|progress| progress.next != COUNTED)
    else {
        return Ok(true);
    };
    if !store.affords(rows_cost(store) + rows_cost(store)) {
        return Ok(false);
    }

    let mut sums = Sums::read(store, progress.dimensions)?;
    progress.next = count_from(store, &mut sums, progress.next)?;
    store::put(&rows_path(store), &sums.rows)?;
    progress.write(store)?;
    Ok(progress.next == COUNTED)
}

/// Adds the partitions from a position on to the sums. Returns the position at which the run has
/// stopped.
fn count_from(store: &Store, sums: &mut Sums, from: Position) -> Result<Position, Failure> {
    let saving = rows_cost(store) + counts_cost(store);
    let replica_fuel = REPLICA_FUEL + DIMENSION_FUEL * sums.dimensions.count_ones() as usize;

    for id in from.0..store.resource_ids() {
        let first = if id == from.0 { from.1 } else { 0 };
        let held = match store.look_up(id, saving)? {
            Lookup::Found(held) => held,
            Lookup::Missing => continue,
            Lookup::Later => return Ok((id, first)),
        };
        if !store
            .affords(saving + counts_cost(store) + Weights::reading_cost(&held, sums.dimensions)?)
        {
            return Ok((id, first));
        }

        let weights = Weights::read(&held, sums.dimensions)?;
        let path = counts_path(&held.path);
        let mut counts = if first == 0 {
            vec![0; 2 * seats(store)]
        } else {
            read_padded(&path, 2 * seats(store))?
        };
        let replicas = usize::from(held.settings().replicas);

        let mut next = first;
        while next < held.settings().partitions {
            // A quarter of a page fits into a run, whatever else the run has had to read.
            let end = held.settings().partitions.min((next / 64 + 1) * 64);
            let counting = Cost::fuel((end - next) as usize * (1 + replicas) * replica_fuel);
            if !store.affords(saving + Page::READING + counting) {
                break;
            }
            let page = Page::read(&held, next / PAGE_PARTITIONS)?;
            for partition in next..end {
                let targets =
                    page.raw(partition).get(PLACES..PLACES + 2 * replicas).unwrap_or_default();
                let members =
                    targets.chunks_exact(2).map(|two| u16::from_le_bytes([two[0], two[1]]));
                let weights = weights.of(partition);
                for member in
                    members.filter(|member| presence(store.roster(), *member) != Presence::Gone)
                {
                    sums.add(&mut counts, member, &weights, 1);
                }
            }
            next = end;
        }

        store::put(&path, &counts)?;
        if next < held.settings().partitions {
            return Ok((id, next));
        }
    }
    Ok(COUNTED)
}

/// Returns what reading or writing the sums of all members needs.
fn rows_cost(store: &Store) -> Cost {
    Cost { fuel: 4 * ZNODE_FUEL + seats(store) * ROW_BYTES, writes: 2 }
}

/// Returns what reading or writing the counts of one resource needs.
pub(crate) fn counts_cost(store: &Store) -> Cost {
    Cost { fuel: ZNODE_FUEL + 4 * seats(store), writes: 1 }
}

impl Loads {
    /// Returns what [`save`](Loads::save) needs without the counts of resources.
    pub(crate) fn saving_cost(&self) -> Cost {
        Cost { fuel: ZNODE_FUEL + self.sums.rows.len(), writes: 1 }
    }

    /// Returns what [`prepare`](Loads::prepare) needs.
    pub(crate) fn preparing_cost(&self, store: &Store, held: &Held) -> Result<Cost, Failure> {
        let counts = Cost::fuel((1 + held.settings().apart.len()) * counts_cost(store).fuel);
        Ok(counts + Weights::reading_cost(held, self.sums.dimensions)?)
    }

    /// Reads what moves of a resource's replicas are checked against, and returns its weights.
    pub(crate) fn prepare(&mut self, store: &Store, held: &Held) -> Result<Weights, Failure> {
        let mut apart = held.settings().apart.clone();
        apart.retain(|other| *other != held.id);

        for id in apart.iter().chain([&held.id]) {
            if let (btree_map::Entry::Vacant(place), Some(path)) =
                (self.counts.entry(*id), store.resource_path(*id))
            {
                place.insert(read_padded(&counts_path(&path), 2 * seats(store))?);
            }
        }

        let demands =
            Demands { path: held.path.clone(), member_max: held.settings().member_max, apart };
        self.changing.insert(held.id, demands);
        Weights::read(held, self.sums.dimensions)
    }

    /// Adds the moves that keep the limits. Returns for each move the rule that it would break.
    pub(crate) fn admit(&mut self, roster: &[u8], moves: &[Move]) -> Vec<Option<Rule>> {
        // The moves are tried together first, so that members without room for another replica can
        // still exchange some.
        moves.iter().for_each(|one| self.apply(one, 1));
        if moves.iter().all(|one| self.broken_rule(roster, one).is_none()) {
            return vec![None; moves.len()];
        }
        moves.iter().for_each(|one| self.apply(one, -1));

        let admit_alone = |one: &Move| {
            self.apply(one, 1);
            self.broken_rule(roster, one).inspect(|_| self.apply(one, -1))
        };
        moves.iter().map(admit_alone).collect()
    }

    /// Carries out a move (`sign` 1), or takes it back (-1).
    fn apply(&mut self, one: &Move, sign: i16) {
        let Some(counts) = self.counts.get_mut(&one.resource) else { return };
        one.to.iter().for_each(|member| self.sums.add(counts, *member, &one.weights, sign));
        one.from.iter().for_each(|member| self.sums.add(counts, *member, &one.weights, -sign));
    }

    /// Returns a rule that a member breaks after it has got a replica by this move.
    fn broken_rule(&self, roster: &[u8], one: &Move) -> Option<Rule> {
        let demands = self.changing.get(&one.resource)?;
        let exceeds = |resource: &u16, most: u32| {
            let counts = self.counts.get(resource).map_or(&[][..], Vec::as_slice);
            let count = |member: u16| counts.get(2 * usize::from(member)..)?.first_chunk().copied();
            one.to
                .iter()
                .filter_map(|member| count(*member))
                .any(|two| u32::from(u16::from_le_bytes(two)) > most)
        };
        if demands.member_max > 0 && exceeds(&one.resource, demands.member_max) {
            return Some(Rule::Max);
        }
        if demands.apart.iter().any(|other| exceeds(other, 0)) {
            return Some(Rule::Apart);
        }

        one.to.iter().find_map(|member| {
            let seat = Seat::read(roster, *member);
            if seat.max > 0 && self.sums.replicas(*member) > seat.max {
                return Some(Rule::Max);
            }
            let is_overloaded =
                |dimension: usize| self.sums.load(*member, dimension) > seat.capacity[dimension];
            each_dimension(self.sums.dimensions).any(is_overloaded).then_some(Rule::Capacity)
        })
    }

    pub(crate) fn save(self, store: &Store) -> Result<(), Failure> {
        for (id, demands) in &self.changing {
            store::put(
                &counts_path(&demands.path),
                self.counts.get(id).map_or(&[], Vec::as_slice),
            )?;
        }
        store::put(&rows_path(store), &self.sums.rows)
    }
}

/// Discards the sums, because replicas have gone without a proposal.
pub(crate) fn discard(store: &Store) -> Result<(), Failure> {
    store::discard(&rows_path(store))?;
    store::discard(&progress_path(store))
}

/// Discards the sums if they depend on the weights in this dimension.
pub(crate) fn discard_dimension(store: &Store, dimension: usize) -> Result<(), Failure> {
    let is_counted =
        Progress::read(store)?.is_some_and(|progress| progress.dimensions >> dimension & 1 == 1);
    if is_counted { discard(store) } else { Ok(()) }
}

/// Discards the sums if a member has a capacity in a dimension that they leave out.
pub(crate) fn include_capacities_of(store: &Store, seat: &Seat) -> Result<(), Failure> {
    let lacks = Progress::read(store)?
        .is_some_and(|progress| limited_dimensions(seat) & !progress.dimensions != 0);
    if lacks { discard(store) } else { Ok(()) }
}

/// Returns what [`uncount`] needs for one resource.
pub(crate) fn uncounting_cost(store: &Store, members: &[u16]) -> Cost {
    if members.is_empty() {
        return Cost::default();
    }
    counts_cost(store) + counts_cost(store) + Cost::fuel(DIMENSION_FUEL * members.len())
}

/// Clears what members that have left have of a resource, before their numbers are used again.
pub(crate) fn uncount(held: &Held, members: &[u16]) -> Result<(), Failure> {
    clear_rows(&counts_path(&held.path), 2, members)
}

/// Returns what [`forget_members`] needs.
pub(crate) fn forgetting_cost(store: &Store) -> Cost {
    if store.record.head.limited { rows_cost(store) + rows_cost(store) } else { Cost::default() }
}

/// Clears the sums of members whose numbers have become free.
pub(crate) fn forget_members(store: &Store, members: &[u16]) -> Result<(), Failure> {
    if store.record.head.limited {
        clear_rows(&rows_path(store), ROW_BYTES, members)
    } else {
        Ok(())
    }
}

/// Sets the rows of these members to 0 in a znode that may be missing.
fn clear_rows(path: &str, row_bytes: usize, members: &[u16]) -> Result<(), Failure> {
    if members.is_empty() {
        return Ok(());
    }
    let Some(mut node) = tree::find(path)? else { return Ok(()) };

    for start in members.iter().map(|member| usize::from(*member) * row_bytes) {
        if let Some(row) = node.data.get_mut(start..start + row_bytes) {
            row.fill(0);
        }
    }
    tree::set(path, &node.data, None)?;
    Ok(())
}
