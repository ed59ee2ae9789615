//! Hand-over: `confirm`, overdue releases, and the check of epochs.
//!
//! Not here: which members should have a partition (`propose.rs`), and the steps of a single
//! partition (`quorate_planner::layout`).

use quorate_guest::{Args, Failure, Json, object};
use quorate_planner::layout::{Entry, Presence, presence, token};

use crate::{
    late,
    members::own,
    request::List,
    store::{Cost, Lookup, Store},
    sweep,
};

/// The partitions in one `confirm`.
pub(crate) const CONFIRMED: List =
    List { field: "partitions", row: Some(2), limit: 150, content: "[partition, epoch]" };

/// Fuel for sorting, or for storing again, one overdue partition.
const OVERDUE_FUEL: usize = 300;

/// What counting the overdue releases of one run needs.
const COUNTING: Cost = Cost { fuel: 10_000, writes: 1 };

/// Handles a member's confirmation: it has released partitions that it leads, or is ready to
/// follow.
pub(crate) fn confirm(mut store: Store, args: &mut Args, rows: &[u64]) -> Result<Json, Failure> {
    let id = args.key("id")?;
    let resource = args.key("resource")?;
    let pair = |row: &[u64]| Some((u32::try_from(row[0]).ok()?, row[1]));
    let mut confirmed: Vec<(u32, u64)> =
        rows.chunks_exact(2).map(pair).collect::<Option<_>>().ok_or_else(|| CONFIRMED.wrong())?;
    confirmed.sort_unstable();
    confirmed.dedup_by_key(|(partition, _)| *partition);

    let number = own(&store, &id)?;
    let held = store.resource(&resource)?;
    let partitions = confirmed.iter().map(|(partition, _)| *partition);
    let partitions: Vec<u32> =
        partitions.filter(|partition| *partition < held.settings().partitions).collect();

    let mut done = 0_u64;
    let mut stale = Vec::new();
    let mut is_any_renewed = false;
    let mut is_any_settled = false;
    let handled = store.edit(&held, &partitions, |store, at, entry| {
        let (partition, epoch) = confirmed[at];
        let presence = store.presence();
        let is_current = entry.epoch == epoch;

        if is_current && entry.leader() == Some(number) && entry.released(&presence, store.zxid) {
            done += 1;
        } else if is_current && is_early(store, (held.id, partition), entry, number) {
            entry.renew(&presence, store.zxid);
            is_any_renewed = true;
            stale.push(Json::from(partition));
        } else if is_current && entry.joined(number) {
            entry.advance(&presence, store.zxid);
            done += 1;
        } else {
            return stale.push(Json::from(partition));
        }
        is_any_settled |= entry.is_settled();
    })?;

    if handled < partitions.len() {
        return Err(Failure::limit(
            "too much to confirm in one call of this group: limit 50 partitions on 16 pages of 256; sort them, and send \
             them in several calls",
        ));
    }
    if done == 0 && !is_any_renewed && !confirmed.is_empty() {
        return Err(Failure::stale_fence(format!(
            "`{id}` is asked nothing under these epochs: the partitions have moved since"
        )));
    }

    if is_any_settled {
        store.plan_remaining_moves()?;
    }
    store.save()?;
    Ok(object([
        ("confirmed", done.into()),
        ("stale", if stale.is_empty() { Json::Null } else { stale.into() }),
    ]))
}

/// Returns whether a new follower confirms before the sweep for its takeover has reached the
/// partition. The sweep would take it for its predecessor and remove it, so it has to confirm again
/// in a new epoch.
fn is_early(store: &Store, position: sweep::Position, entry: &Entry, member: u16) -> bool {
    sweep::may_name_predecessor(store, position, entry.epoch, member)
        && entry.joining().any(|one| one == member)
}

/// Replaces leaders that haven't released their partitions (resource, partition, epoch) in time.
/// The new epoch fences their late writes. Returns the partitions that the run couldn't afford.
pub(crate) fn overdue(
    store: &mut Store,
    mut partitions: Vec<(u16, u32, u64)>,
) -> Result<Vec<(u16, u32, u64)>, Failure> {
    partitions.sort_unstable();
    let reserved = store.reserved;
    store.reserved = reserved + Cost::fuel(OVERDUE_FUEL * partitions.len()) + COUNTING;

    let mut done = 0;
    let mut taken = 0;
    for of_resource in partitions.chunk_by(|a, b| a.0 == b.0) {
        let handled = match store.look_up(of_resource[0].0, Cost::default())? {
            Lookup::Later => 0,
            Lookup::Missing => of_resource.len(),
            Lookup::Found(held) => {
                let partitions: Vec<u32> =
                    of_resource.iter().map(|(_, partition, _)| *partition).collect();
                store.edit(&held, &partitions, |store, at, entry| {
                    let is_current = entry.epoch == of_resource[at].2;
                    taken += u64::from(is_current && entry.released(&store.presence(), store.zxid));
                })?
            }
        };

        done += handled;
        if handled < of_resource.len() {
            break;
        }
    }

    store.reserved = reserved;
    if taken > 0 {
        late::count_overdue(store, taken)?;
        store.plan_remaining_moves()?;
    }
    Ok(partitions.split_off(done))
}

/// Checks that a partition, given as its stored bytes, is led in this epoch: by a certain member,
/// or by any.
pub(crate) fn check_epoch(
    store: &Store,
    raw: &[u8],
    member: Option<u16>,
    epoch: u64,
) -> Result<(), Failure> {
    let (current, leader) = Entry::epoch_and_leader(raw);
    let leader =
        leader.filter(|leader| current == epoch && member.is_none_or(|member| member == *leader));
    let Some(leader) = leader else {
        return Err(Failure::stale_fence(format!(
            "epoch {epoch} is over: the partition is in epoch {current}"
        )));
    };

    // The seat shows a loss or a takeover at once, and the partition only when the sweep has
    // reached it.
    if presence(store.roster(), leader) != Presence::Present
        || epoch < token(store.roster(), leader)
    {
        return Err(Failure::stale_fence(format!(
            "epoch {epoch} is over: its owner was lost or taken over"
        )));
    }
    Ok(())
}
