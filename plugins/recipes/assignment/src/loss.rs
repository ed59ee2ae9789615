//! Lost members: the end of a session, and the end of a grace period.
//!
//! A member without a session has the znode `a/<id>`, with its number and the name of its item in
//! the agenda. If the hook can't afford to open the member's group, it only creates this znode,
//! with an item that is due at once. The seat then shows that the loss is still to be handled: it
//! isn't away. Not here: the member's partitions (`sweep.rs`).

use quorate_guest::{Child, Closed, Failure, Lifetime, agenda, context, object, tree};
use quorate_planner::{
    Standing,
    layout::{Maintenance, Presence, Seat, presence, set_token, token},
};

use crate::{
    due::{self, Due},
    members::{number_in, remove, shown_path},
    store::{self, Cost, Store},
    sweep::{self, Cause},
};

/// What the hook needs to leave one member to a timer.
const POSTPONING: Cost = Cost { fuel: 22_000, writes: 2 };

/// Handles the end of a session, which ends its memberships.
pub(crate) fn session_closed(closed: &Closed) -> Result<(), Failure> {
    let memberships: Vec<(&str, &str, u16)> =
        closed.removed.iter().filter_map(membership).collect();

    for (at, (group, id, number)) in memberships.iter().enumerate() {
        if !store::group_exists(group)? {
            continue;
        }
        let others = memberships.len() - at - 1;
        let reserved = Cost { fuel: others * POSTPONING.fuel, writes: others * POSTPONING.writes };
        if !(reserved + store::opening_cost(group)?).is_affordable() {
            wait_for_return(group, id, *number, 0)?;
            continue;
        }

        let mut store = Store::open(group)?;
        store.reserved = reserved;
        lose(&mut store, id, *number)?;
        sweep::start(&mut store)?;
        store.save()?;
    }
    Ok(())
}

/// Returns group, id and number if a removed znode is that of a member, `g/<group>/m/<id>`. Guards
/// need no handling.
fn membership(removed: &Child) -> Option<(&str, &str, u16)> {
    let (group, rest) = removed.name.strip_prefix("g/")?.split_once('/')?;
    Some((group, rest.strip_prefix("m/")?, number_in(&removed.node.data)))
}

/// Records that a member has no session, and when that has to be handled.
fn wait_for_return(group: &str, id: &str, number: u16, wait_ms: u64) -> Result<(), Failure> {
    let item =
        due::add(context::now_ms() + wait_ms, &Due::Grace { group: group.into(), id: id.into() })?;
    let data = [&number.to_le_bytes(), item.as_bytes()].concat();
    tree::create(&format!("g/{group}/a/{id}"), &data, Lifetime::Persistent)?;
    Ok(())
}

/// Stops waiting for a member that has no session.
pub(crate) fn stop_waiting(store: &Store, id: &str) -> Result<(), Failure> {
    let path = format!("{}/a/{id}", store.path);
    let node = tree::get(&path)?;
    tree::delete(&path, None)?;
    agenda::strike(due::FOLDER, &String::from_utf8_lossy(node.data.get(2..).unwrap_or_default()))
}

/// Returns the grace period in a member's JSON without decoding the rest. Keys are sorted, so at
/// most the capacity precedes it.
fn grace_ms(member: &[u8]) -> Option<u64> {
    let mut fields = member.get(1..)?.split(|byte| *byte == b',');
    let field = fields.find(|field| !field.starts_with(b"\"capacity\":"))?;
    std::str::from_utf8(field.strip_prefix(b"\"grace-ms\":")?).ok()?.parse().ok()
}

/// Returns whether a member has a grace period.
pub(crate) fn has_grace(store: &Store, number: u16) -> Result<bool, Failure> {
    Ok(grace_ms(&tree::get(&shown_path(store, number))?.data).is_some())
}

/// Handles a member whose session has ended: its grace period begins, or it is removed.
pub(crate) fn lose(store: &mut Store, id: &str, number: u16) -> Result<(), Failure> {
    let group = &mut store.record.head;
    group.lost += 1;
    if group.lost_max > 0 && group.lost > group.lost_max && group.maintenance == Maintenance::Off {
        group.maintenance = Maintenance::Automatic;
        let event = object([("event", "maintenance".into()), ("lost", group.lost.into())]);
        store.emit(&event);
    }

    let Some(grace) = grace_ms(&tree::get(&shown_path(store, number))?.data) else {
        return remove(store, id, number, "its session has ended");
    };
    wait_for_return(&store.name, id, number, grace)?;

    let mut seat = Seat::read(store.roster(), number);
    seat.away = true;
    if seat.standing == Some(Standing::Present) {
        seat.standing = Some(Standing::Away);
    }
    seat.write(store.roster_mut(), number);
    sweep::request(store, number, Cause::Presence);

    store.emit(&object([
        ("event", "away".into()),
        ("id", id.into()),
        ("number", u64::from(number).into()),
    ]));
    Ok(())
}

/// Handles the loss of a member without a session, if the hook has left that to a timer. Returns
/// whether it had.
pub(crate) fn handle_postponed(store: &mut Store, id: &str, number: u16) -> Result<bool, Failure> {
    if presence(store.roster(), number) != Presence::Present {
        return Ok(false);
    }

    stop_waiting(store, id)?;
    lose(store, id, number)?;
    Ok(true)
}

/// Handles an item of the agenda that [`wait_for_return`] has added.
pub(crate) fn time_is_over(store: &mut Store, id: &str, item: &str) -> Result<(), Failure> {
    let path = format!("{}/a/{id}", store.path);
    // The member may have returned since the item became due.
    let Some(node) = tree::find(&path)?.filter(|node| node.data.get(2..) == Some(item.as_bytes()))
    else {
        return Ok(());
    };

    let number = number_in(&node.data);
    if handle_postponed(store, id, number)? {
        return Ok(());
    }
    tree::delete(&path, None)?;
    remove(store, id, number, "its grace is over")
}

/// Takes over a sweep that version 1.0.0 of the recipe has begun.
pub(crate) fn adopt_sweep(store: &mut Store, number: u16, renewed: bool) {
    let is_present = presence(store.roster(), number) == Presence::Present;
    if is_present && renewed && token(store.roster(), number) == 0 {
        // That version stored no token. With this one, all partitions of the member get a new
        // epoch.
        let zxid = store.zxid;
        set_token(store.roster_mut(), number, zxid);
    }

    sweep::request(store, number, if is_present { Cause::Replaced } else { Cause::Presence });
}
