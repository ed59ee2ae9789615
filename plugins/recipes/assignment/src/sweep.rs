//! The sweep: updates the partitions of members that have left, are away or have returned, over as
//! many runs as needed.
//!
//! Such a member has a [`Backlog`] in its seat. One pass over all partitions of the group serves
//! all these members together, and a member that changes during a pass gets another one.
//! `g/<group>/sweep` stores the position. Until the pass reaches a partition, the member's seat
//! shows that the partition's epoch is over (`handover.rs`).
//!
//! Not here: why members change (`members.rs`), and when the sweep gets fuel (`work.rs`).

use quorate_guest::{Failure, tree};
use quorate_planner::{
    NOBODY,
    layout::{
        Backlog, Entry, PAGE_PARTITIONS, PLACES, Presence, SEAT_BYTES, Seat, backlog, entry_bytes,
        next_with, presence, set_backlog, token,
    },
};

use crate::{
    loads,
    page::Page,
    store::{self, CHANGE, Cost, Held, Lookup, Store},
};

/// The id of a resource and the number of a partition.
pub(crate) type Position = (u16, u32);

/// The position after all partitions.
const END: Position = (u16::MAX, 0);

/// What reading a page and finding the partitions of the members needs at most.
const SEARCHING_PAGE: Cost = Cost { fuel: 130_000, writes: 0 };

/// Fuel for looking at a seat, and for changing its backlog between two passes.
const SEAT_FUEL: usize = 30;
const BACKLOG_FUEL: usize = 250;

/// Reads where the sweep of a group continues.
pub(crate) fn read_position(group_path: &str) -> Result<Option<Position>, Failure> {
    let node = tree::find(&format!("{group_path}/sweep"))?;
    Ok(node.map(|node| decode_position(&node.data)))
}

/// Stores where the sweep of a group continues.
pub(crate) fn write_position(group_path: &str, position: Option<Position>) -> Result<(), Failure> {
    let path = format!("{group_path}/sweep");
    match position {
        Some(position) => store::put(&path, &encode_position(position)),
        None => store::discard(&path),
    }
}

pub(crate) fn encode_position((resource, partition): Position) -> Vec<u8> {
    [&resource.to_le_bytes()[..], &partition.to_le_bytes()].concat()
}

/// Decodes the position with which the bytes begin. Without one, it is the first partition.
pub(crate) fn decode_position(bytes: &[u8]) -> Position {
    match bytes.first_chunk::<6>() {
        Some(&[low, high, ref partition @ ..]) => {
            (u16::from_le_bytes([low, high]), u32::from_le_bytes(*partition))
        }
        None => (0, 0),
    }
}

/// Why the partitions of a member have to be updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has left, is away, or is back after all its partitions have shown it as away.
    Presence,
    /// Another process has its id now. New epochs fence the process that had the partitions before.
    Replaced,
}

/// Notes that the partitions of a member have to be updated.
pub(crate) fn request(store: &mut Store, number: u16, cause: Cause) {
    set_backlog(
        store.roster_mut(),
        number,
        Some(Backlog { in_pass: false, replaced: cause == Cause::Replaced }),
    );
    store.sweep.get_or_insert(END);
}

/// Sweeps in a call or a hook, unless timers are sweeping already. Then many lost members cost one
/// pass, and don't keep the calls of other groups waiting.
pub(crate) fn start(store: &mut Store) -> Result<(), Failure> {
    if store.stored_sweep.is_none() { run(store) } else { Ok(()) }
}

/// Sweeps as far as the run can afford it.
pub(crate) fn run(store: &mut Store) -> Result<(), Failure> {
    let seats = store.roster().len() / SEAT_BYTES;
    if store.sweep.is_none() || !store.affords(Cost::fuel(2 * SEAT_FUEL * seats)) {
        return Ok(());
    }
    let mut members: Vec<u16> =
        (1..seats as u16).filter(|number| backlog(store.roster(), *number).is_some()).collect();

    while let Some(position) = store.sweep {
        if position != END {
            store.sweep = Some(continue_pass(store, position, &members)?);
        }

        let ending = Cost::fuel(BACKLOG_FUEL * members.len() + store.roster().len())
            + loads::forgetting_cost(store);
        if store.sweep != Some(END) || !store.affords(ending) {
            break;
        }
        end_pass(store, &mut members)?;
        store.sweep = (!members.is_empty()).then_some((0, 0));
    }
    Ok(())
}

/// Completes the members of a pass, and leaves in `members` those of the next one.
fn end_pass(store: &mut Store, members: &mut Vec<u16>) -> Result<(), Failure> {
    let roster = store.roster_mut();
    let mut freed = Vec::new();
    members.retain(|&number| {
        let next = backlog(roster, number).filter(|backlog| !backlog.in_pass);
        set_backlog(roster, number, next.map(|backlog| Backlog { in_pass: true, ..backlog }));
        if next.is_none() && presence(roster, number) == Presence::Gone {
            // No partition names the number any more, so it becomes free.
            Seat::default().write(roster, number);
            freed.push(number);
        }
        next.is_some()
    });

    loads::forget_members(store, &freed)
}

/// Updates the partitions of these members from a position on. Returns the position at which the
/// run has stopped.
fn continue_pass(store: &mut Store, from: Position, members: &[u16]) -> Result<Position, Failure> {
    let mut left = Vec::new();
    if store.record.head.limited {
        left.extend(
            members.iter().filter(|number| presence(store.roster(), **number) == Presence::Gone),
        );
    }

    for id in from.0..store.resource_ids() {
        let first = if id == from.0 { from.1 } else { 0 };
        let held = match store.look_up(id, loads::uncounting_cost(store, &left))? {
            Lookup::Found(held) => held,
            Lookup::Missing => continue,
            Lookup::Later => return Ok((id, first)),
        };
        if first == 0 {
            loads::uncount(&held, &left)?;
        }

        for page in first / PAGE_PARTITIONS..held.pages() {
            if let Some(partition) =
                sweep_page(store, &held, first.max(page * PAGE_PARTITIONS), members)?
            {
                return Ok((id, partition));
            }
        }
    }
    Ok(END)
}

/// Updates the partitions of these members from one on to the end of its page. Returns the
/// partition at which to continue if the run can't afford all.
fn sweep_page(
    store: &mut Store,
    held: &Held,
    from: u32,
    members: &[u16],
) -> Result<Option<u32>, Failure> {
    if !store.affords(SEARCHING_PAGE + CHANGE) {
        return Ok(Some(from));
    }
    let mut page = Page::read(held, from / PAGE_PARTITIONS)?;
    let first = page.number * PAGE_PARTITIONS;

    let found = find_in_page(
        store.roster(),
        page.bytes(),
        held.settings().replicas,
        (from - first) as usize,
        members,
    );
    let mut stopped = None;
    for partition in found.into_iter().map(|at| first + at as u32) {
        if !store.affords(CHANGE) {
            stopped = Some(partition);
            break;
        }
        store.change(held, &mut page, partition, |store, entry| {
            entry.advance(&store.presence(), store.zxid)
        })?;
    }

    page.write()?;
    Ok(stopped)
}

/// Returns the entries of a page, starting at `from`, that name a member with a backlog. `members`
/// are all of those.
fn find_in_page(
    roster: &[u8],
    page: &[u8],
    replicas: u8,
    from: usize,
    members: &[u16],
) -> Vec<usize> {
    let length = entry_bytes(replicas);
    let names_one = |at: &usize| {
        let places = page.get(at * length + PLACES..(at + 1) * length).unwrap_or_default();
        places
            .chunks_exact(2)
            .any(|two| backlog(roster, u16::from_le_bytes([two[0], two[1]])).is_some())
    };

    match members {
        // A single member is the usual case, and can be searched for much faster.
        [member] => {
            let next = |from: usize| next_with(*member, page, replicas, from);
            std::iter::successors(next(from), |at| next(at + 1)).filter(names_one).collect()
        }
        _ => (from..page.len() / length).filter(names_one).collect(),
    }
}

/// Returns whether a partition in this epoch may still mean an earlier process when it names a
/// member.
pub(crate) fn may_name_predecessor(
    store: &Store,
    position: Position,
    epoch: u64,
    member: u16,
) -> bool {
    let Some(Backlog { in_pass, replaced: true }) = backlog(store.roster(), member) else {
        return false;
    };
    let joined = token(store.roster(), member);
    let is_swept = in_pass && store.sweep.is_some_and(|next| position < next);

    // An epoch can have begun earlier in the entry of the takeover.
    !is_swept && (epoch < joined || joined == store.zxid)
}

/// Takes a partition away from processes that were replaced, as if they had been away for a moment.
pub(crate) fn fence_replaced(store: &Store, position: Position, entry: &mut Entry) {
    let epoch = entry.epoch;
    let outdated_leader = entry.leader().filter(|leader| epoch < token(store.roster(), *leader));
    if outdated_leader.is_none() && store.sweep.is_none() {
        return;
    }

    let is_replaced = |member: u16| {
        member != NOBODY
            && (outdated_leader == Some(member)
                || may_name_predecessor(store, position, epoch, member))
    };
    if entry.holders().iter().any(|holder| is_replaced(*holder)) {
        let presence = store.presence();
        let without_them = |member: u16| match presence(member) {
            Presence::Present if is_replaced(member) => Presence::Away,
            other => other,
        };
        entry.advance(&without_them, store.zxid);
        entry.advance(&presence, store.zxid);
    }
}
