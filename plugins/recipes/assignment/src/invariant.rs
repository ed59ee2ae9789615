//! The query `invariant`: searches for states that must never exist, for the simulator and for
//! operators.
//!
//! It checks as much as its fuel allows, and returns `next` if something is left. That is
//! `<group>/m/<id>` or `<group>/a/<id>` among the members, and `<group>/p/<resource>-<partition>`
//! among the partitions. Not here: rules about who may own what. A member that joins or leaves can
//! break them for a while.

use quorate_guest::{Args, Child, Failure, Json, context, object, tree};
use quorate_planner::{
    NOBODY,
    layout::{Entry, PAGE_PARTITIONS, Presence, Seat, backlog, token},
};

use crate::{
    members::{number_in, shown_path},
    page::Page,
    store::{self, Cost, Lookup, Store},
    views::id_in,
};

/// What checking one member, or one partition, needs at most.
const CHECKING: Cost = Cost { fuel: 80_000, writes: 0 };

/// Checks all groups, or what follows `after`.
pub(crate) fn check(args: &mut Args) -> Result<Json, Failure> {
    let after = args.text("after")?.unwrap_or_default();
    let (first, mut place) = after.split_once('/').unwrap_or_default();
    let next_group =
        |after: Option<&str>| tree::children("g", after, 1).map(|mut names| names.pop());

    let mut group = if first.is_empty() { next_group(None)? } else { Some(first.to_owned()) };
    while let Some(name) = group {
        if !store::opening_cost(&name)?.is_affordable() {
            return Ok(object([("next", format!("{name}/{place}").into())]));
        }
        if store::group_exists(&name)? {
            if let Some(place) = check_group(&Store::open(&name)?, place)? {
                return Ok(object([("next", format!("{name}/{place}").into())]));
            }
        }

        group = next_group(Some(&name))?;
        place = "";
    }
    Ok(object([]))
}

/// Checks a group from a place on. Returns the place at which to continue, if the fuel isn't
/// enough.
fn check_group(store: &Store, place: &str) -> Result<Option<String>, Failure> {
    let (first_folder, mut after) = place.split_once('/').unwrap_or(("m", ""));

    for folder in ["m", "a"].into_iter().skip_while(|folder| *folder != first_folder) {
        if let Some(id) = check_members(store, folder, std::mem::take(&mut after))? {
            return Ok(Some(format!("{folder}/{id}")));
        }
    }

    let (resource, partition) = after.split_once('-').unwrap_or_default();
    check_partitions(store, resource.parse().unwrap_or(0), partition.parse().unwrap_or(0))
}

/// Checks the members in a folder that follow an id. Returns the last one that was checked, if the
/// fuel isn't enough.
fn check_members(store: &Store, folder: &str, after: &str) -> Result<Option<String>, Failure> {
    let path = format!("{}/{folder}", store.path);
    let mut after = after.to_owned();

    while CHECKING.is_affordable() {
        let Some(member) =
            tree::scan(&path, Some(after.as_str()).filter(|id| !id.is_empty()), 1)?.pop()
        else {
            return Ok(None);
        };
        check_member(store, folder, &member)?;
        after = member.name;
    }
    Ok(Some(after))
}

fn check_member(store: &Store, folder: &str, member: &Child) -> Result<(), Failure> {
    let number = number_in(&member.node.data);
    let Some(shown) = tree::find(&shown_path(store, number))? else {
        return Err(Failure::internal(format!(
            "{} has the number {number}, and nobody is shown",
            member.name
        )));
    };

    // A member without a session isn't away yet while its loss waits for a timer.
    let seat = Seat::read(store.roster(), number);
    let has_its_id = id_in(&shown.data) == Some(&Json::from(member.name.as_str()).encode());
    if seat.standing.is_none() || (seat.away && folder == "m") || !has_its_id {
        return Err(Failure::internal(format!(
            "{} is {folder} with the seat {number}: {seat:?}",
            member.name
        )));
    }
    Ok(())
}

/// Checks the partitions from this one of this resource on. Returns where to continue, if the fuel
/// isn't enough.
fn check_partitions(
    store: &Store,
    first_resource: u16,
    first_partition: u32,
) -> Result<Option<String>, Failure> {
    for id in first_resource..store.resource_ids() {
        let first = if id == first_resource { first_partition } else { 0 };
        let held = match store.look_up(id, CHECKING)? {
            Lookup::Found(held) => held,
            Lookup::Missing => continue,
            Lookup::Later => return Ok(Some(format!("p/{id}-{first}"))),
        };

        for number in first / PAGE_PARTITIONS..held.pages() {
            let page = Page::read(&held, number)?;
            let end = held.settings().partitions.min((number + 1) * PAGE_PARTITIONS);
            for partition in first.max(number * PAGE_PARTITIONS)..end {
                if !CHECKING.is_affordable() {
                    return Ok(Some(format!("p/{id}-{partition}")));
                }
                let entry = page.entry(partition);
                if let Err(what) = check_partition(store, &entry) {
                    return Err(Failure::internal(format!(
                        "{}, partition {partition}: {what}: {entry:?}",
                        held.path
                    )));
                }
            }
        }
    }
    Ok(None)
}

fn check_partition(store: &Store, entry: &Entry) -> Result<(), &'static str> {
    let presence = store.presence();
    let is_named = |member: &&u16| **member != NOBODY;
    let holders: Vec<u16> = entry.holders().iter().filter(is_named).copied().collect();
    if holders.iter().enumerate().any(|(at, one)| holders[..at].contains(one)) {
        return Err("a member has it twice");
    }
    if entry.epoch > context::zxid() {
        return Err("its epoch has not begun yet");
    }

    let named = || holders.iter().chain(entry.targets()).filter(is_named);
    if store.sweep.is_some() && named().any(|member| backlog(store.roster(), *member).is_some()) {
        // The sweep may still have to reach it.
        return Ok(());
    }

    if entry.leader().is_some_and(|leader| presence(leader) != Presence::Present) {
        return Err("its leader is not there");
    }
    if entry.leader().is_some_and(|leader| entry.epoch < token(store.roster(), leader)) {
        return Err("its leader has the epoch of an earlier process");
    }
    if entry.leader().is_none()
        && holders.iter().any(|holder| presence(*holder) == Presence::Present)
    {
        return Err("who has it does not lead it");
    }
    if named().any(|member| presence(*member) == Presence::Gone) {
        return Err("it names somebody who has left");
    }
    Ok(())
}
