//! The query `plan`: what the built-in planner proposes for a group, as arguments for `propose`.
//!
//! The cluster's leader runs it, with more fuel than other queries, when `planning/<group>` was
//! written. Its memory, fuel and result are limited, so a large group needs several plans
//! (`parts.rs`). Not here: the planner itself (`core/planner`), and carrying out a plan
//! (`propose.rs`).

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use quorate_guest::{Args, Failure, Json, context, tree};
use quorate_planner::{
    Bounds, NOBODY, Plan, Problem, Strategy,
    layout::{DIMENSIONS_MAX, Group, Proposal, SEAT_BYTES, Snapshot, Stored, entry_bytes},
};

use crate::{
    external,
    loads::{self, Sums},
    members::number_in,
    page::Page,
    parts::{Part, PartEnd},
    store::{self, Held, Store, damaged},
    together,
};

/// Memory for the resources of one plan, by estimate, in bytes. A run has 16 MiB, and doesn't reuse
/// what it frees.
const RESOURCES_MAX_BYTES: usize = 8 * 1024 * 1024;

/// Memory that a partition needs in addition if the planner works on a copy, in bytes.
const COPY_BYTES: usize = 128;

/// Number of znodes that one plan reads for its resources. A run can call the host 10,000 times.
const READS_MAX: usize = 7_000;

/// Number of times that the planner may ask whether it must stop. Each is a call of the host.
const QUESTIONS_MAX: u32 = 2_500;

/// The planner stops when it has less fuel left. It needs some to reach its next question, and to
/// finish the plan.
const FINISHING_FUEL: u64 = 800_000_000;

/// If a plan leaves this much fuel, the next one has enough for four times as many resources.
const EASY_FUEL: u64 = 1_700_000_000;

/// Size at which no further piece is added to a plan, in bytes.
const PLAN_MAX_BYTES: usize = 512 * 1024;

/// Returns the calls that carry out the plan, each after its length (4 bytes, little-endian).
pub(crate) fn plan(args: &mut Args) -> Result<Json, Failure> {
    let name = args.key("group")?;
    let cause = tree::find(&format!("planning/{name}"))?;
    let cause =
        cause.map(|node| String::from_utf8_lossy(&node.data).into_owned()).unwrap_or_default();
    let store = Store::open(&name)?;
    let part = Part::next_of(&store)?;

    let Read { snapshot, count, first_unread } = read_snapshot(&store, part.first_read)?;
    let mut problem = snapshot.problem();
    problem.steps_in = external::is_stepping_in(&store)?;
    if part.first_read > 0 || first_unread.is_some() {
        if let Some(sums) = loads::stored_sums(&store)? {
            leave_room_for_unread(&mut problem, &sums);
        }
    }

    let resources = &snapshot.resources[..count];
    let first = resources.partition_point(|stored| stored.id < part.first_planned);
    let planned = first..count.min(first + usize::from(part.width));
    let (plan, was_stopped) = plan_within_fuel(&problem, planned.clone());

    // A part that was narrowed for a difficult resource grows again after it.
    let was_easy = context::fuel_left() > EASY_FUEL;
    let width = if was_easy { part.width.saturating_mul(4) } else { part.width };
    let is_narrowed = was_stopped && planned.len() > 1;
    let next = match resources.get(planned.end) {
        _ if is_narrowed => Some(Part { width: planned.len().div_ceil(4) as u16, ..part }),
        Some(stored) => Some(Part { first_planned: stored.id, width, ..part }),
        None => first_unread.map(Part::starting_at),
    };

    // The narrower parts plan the same resources again, so they need no further round.
    let end = PartEnd { next, is_unfinished: was_stopped && !is_narrowed };
    Ok(Json::Raw(encode(&snapshot, (&name, &cause), &plan, end)))
}

/// Plans some resources. Also returns whether the planner had to stop early.
fn plan_within_fuel(problem: &Problem, resources: Range<usize>) -> (Plan, bool) {
    let questions = Cell::new(0);
    let was_stopped = Cell::new(false);
    let must_stop = || {
        questions.set(questions.get() + 1);
        was_stopped.set(questions.get() > QUESTIONS_MAX || context::fuel_left() < FINISHING_FUEL);
        was_stopped.get()
    };

    let plan = quorate_planner::plan_within(problem, &Bounds { resources, must_stop: &must_stop });
    (plan, was_stopped.get())
}

/// Encodes as many pieces of a plan as fit into the result, and what the group has to plan next.
fn encode(
    snapshot: &Snapshot,
    (name, cause): (&str, &str),
    plan: &Plan,
    mut end: PartEnd,
) -> Vec<u8> {
    let mut out =
        Vec::with_capacity(PLAN_MAX_BYTES.min(1024 + 32 * plan.changes.len()) + 16 * 1024);
    let append = |out: &mut Vec<u8>, piece: &[u8]| {
        out.extend_from_slice(&(piece.len() as u32).to_le_bytes());
        out.extend_from_slice(piece);
    };

    for mut piece in snapshot.pieces(name, cause, plan) {
        if piece.last && end == PartEnd::default() {
            append(&mut out, &piece.encode());
            return out;
        }
        if out.len() >= PLAN_MAX_BYTES {
            end.is_unfinished = true;
            break;
        }
        piece.last = false;
        append(&mut out, &piece.encode());
    }

    let inputs = snapshot.group.inputs;
    let last = Proposal {
        group: name.into(),
        inputs,
        last: true,
        cause: cause.into(),
        ..Proposal::default()
    };
    append(&mut out, &[end.encode(), last.encode()].concat());
    out
}

/// What the resources of a plan need of its limits, by estimate.
#[derive(Debug, Default)]
struct Usage {
    bytes: usize,
    reads: usize,
    /// The resources for which the planner counts the replicas of each member.
    counted: BTreeSet<u16>,
}

impl Usage {
    /// Adds a resource. Returns whether the plan is still within its limits.
    fn add(&mut self, held: &Held, dimensions: usize, seats: usize) -> bool {
        let settings = held.settings();
        let partition_bytes = 64 + 44 * usize::from(settings.replicas) + 12 * dimensions;
        self.bytes += 1024 + 2 * held.record.size() + 64 * held.record.pin_count();
        self.bytes += settings.partitions as usize * partition_bytes;
        self.reads += 1 + held.pages() as usize + dimensions + 3 * usize::from(settings.follows);

        if settings.member_max > 0 || !settings.apart.is_empty() {
            self.counted.extend(settings.apart.iter().chain([&held.id]));
        }
        self.bytes + 6 * seats * self.counted.len() <= RESOURCES_MAX_BYTES
            && self.reads <= READS_MAX
    }
}

/// What one plan has read of a group.
struct Read {
    snapshot: Snapshot,
    /// Number of resources that belong to this part. The others are anchors from other parts.
    count: usize,
    /// The id of the first resource that is left out.
    first_unread: Option<u16>,
}

/// Reads a group with as many resources as one plan can have, from an id on.
fn read_snapshot(store: &Store, first: u16) -> Result<Read, Failure> {
    let group = Group::decode(&tree::get(&store.path)?.data).map_err(damaged)?;
    let seats = store.roster().len() / SEAT_BYTES;

    let mut resources = Vec::with_capacity(usize::from(store.resource_ids()));
    let mut usage = Usage::default();
    let mut first_unread = None;
    let mut anchors = BTreeMap::new();
    for id in first..store.resource_ids() {
        let Some(path) = store.resource_path(id) else { continue };
        let held = store::read_resource(id, path)?;

        // Weights matter only for capacities, and for the balance of the first dimension.
        let is_weighted = held.settings().strategy == Strategy::Weighted;
        let dimensions =
            if group.limited { group.dimensions.len() } else { usize::from(is_weighted) };
        let is_unread =
            |anchor: &Held| !(first..id).contains(&anchor.id) && !anchors.contains_key(&anchor.id);
        let anchor = together::anchor(store, &held)?.filter(is_unread);
        if let Some(anchor) = &anchor {
            usage.add(anchor, dimensions, seats);
        }
        // With `external` or `together`, the planner works on a copy and may plan twice.
        if group.has_external || group.has_together {
            usage.bytes += held.settings().partitions as usize * COPY_BYTES;
        }
        if !usage.add(&held, dimensions, seats) && !resources.is_empty() {
            first_unread = Some(id);
            break;
        }
        resources.push(read_stored(store, &held, dimensions.min(DIMENSIONS_MAX))?);
        anchors.remove(&id);
        anchors.extend(anchor.map(|anchor| (anchor.id, anchor)));
    }

    let count = resources.len();
    for anchor in anchors.values() {
        let dimensions = if group.limited { group.dimensions.len() } else { 0 };
        resources.push(read_stored(store, anchor, dimensions.min(DIMENSIONS_MAX))?);
    }

    let has_pins = resources.iter().any(|stored| !stored.settings.pins.is_empty());
    let members = if has_pins { read_ids(store)? } else { Vec::new() };
    let snapshot = Snapshot { group, roster: store.roster().to_vec(), members, resources };
    Ok(Read { snapshot, count, first_unread })
}

/// Reads a resource with its partitions, and with its weights in the first dimensions.
fn read_stored(store: &Store, held: &Held, dimensions: usize) -> Result<Stored, Failure> {
    let mut settings = held.record.without_pins().map_err(damaged)?;
    settings.pins = held
        .record
        .pins()
        .map(|(partition, id)| (partition, String::from_utf8_lossy(id).into()))
        .collect();

    let mut entries =
        Vec::with_capacity(settings.partitions as usize * entry_bytes(settings.replicas));
    for number in 0..held.pages() {
        let end = entries.len() + held.page_bytes(number);
        entries.extend_from_slice(Page::read(held, number)?.bytes());
        // Partitions that no plan has changed aren't stored yet.
        entries.resize(end, 0);
    }

    let mut weights = Vec::with_capacity(dimensions);
    for dimension in 0..dimensions {
        let data = tree::find(&loads::weights_path(held, dimension))?
            .map(|node| node.data)
            .unwrap_or_default();
        let given = data
            .chunks_exact(4)
            .map(|four| u32::from_le_bytes([four[0], four[1], four[2], four[3]]));
        weights.push(given.collect());
    }
    let together = together::anchor_id(store, held)?;
    Ok(Stored { id: held.id, settings, entries, weights, together })
}

/// Returns the ids of all members with their numbers.
fn read_ids(store: &Store) -> Result<Vec<(String, u16)>, Failure> {
    const AT_ONCE: usize = 500;

    let mut ids: Vec<(String, u16)> = Vec::with_capacity(store.roster().len() / SEAT_BYTES);
    for folder in ["m", "a"].map(|folder| format!("{}/{folder}", store.path)) {
        let mut after = None;
        loop {
            let found = tree::scan(&folder, after.as_deref(), AT_ONCE as u32)?;
            after = found.last().filter(|_| found.len() == AT_ONCE).map(|last| last.name.clone());
            ids.extend(found.into_iter().map(|child| (child.name, number_in(&child.node.data))));
            if after.is_none() {
                break;
            }
        }
    }
    Ok(ids)
}

/// Lowers the limits of members by what they have of the resources that a plan hasn't read.
fn leave_room_for_unread(problem: &mut Problem, sums: &Sums) {
    let mut read: BTreeMap<u16, (u32, [u64; DIMENSIONS_MAX])> = BTreeMap::new();
    for resource in &problem.resources {
        for (place, member) in
            resource.owners.iter().enumerate().filter(|(_, member)| **member != NOBODY)
        {
            let (replicas, loads) = read.entry(*member).or_default();
            *replicas += 1;
            for (dimension, load) in loads.iter_mut().enumerate() {
                *load +=
                    u64::from(resource.weight(dimension, place / usize::from(resource.replicas)));
            }
        }
    }

    for member in &mut problem.members {
        let number = member.number;
        let (replicas, loads) = read.get(&number).copied().unwrap_or_default();
        member.max = member
            .max
            .map(|max| max.saturating_sub(sums.replicas(number).saturating_sub(replicas)));
        for (dimension, (room, load)) in member.capacity.iter_mut().zip(loads).enumerate() {
            *room = room
                .map(|room| room.saturating_sub(sums.load(number, dimension).saturating_sub(load)));
        }
    }
}
