//! Members that don't confirm their orders.
//!
//! A member's client knows which orders its program has left unconfirmed, and reports them with
//! `late`. So a healthy member causes no writes. `g/<group>/u/<id>` has their number, and is
//! ephemeral. `g/<group>/overdue` counts the releases that weren't confirmed within the time for a
//! hand-over. Not here: what happens to those partitions (`handover.rs`).

use quorate_guest::{Args, Failure, Json, Lifetime, context, object, tree};

use crate::{
    members::{self, own},
    store::{self, Store},
    sweep,
};

fn path(store: &Store, id: &str) -> String {
    [&store.path, "/u/", id].concat()
}

/// Records how many orders a member hasn't confirmed. It is expelled if the oldest one has waited
/// for longer than the group allows.
pub(crate) fn late(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let id = args.key("id")?;
    let orders = args.number("orders", 0..=u64::from(u32::MAX))?;
    let orders = args.need("orders", orders)?;
    let waited_ms = args.number("waited-ms", 0..=u64::MAX)?.unwrap_or(0);
    let number = own(&store, &id)?;

    forget(&store, &id)?;
    if orders == 0 {
        return Ok(object([]));
    }

    let limit_ms = store.time_limits()?.confirm_ms;
    if limit_ms == 0 || waited_ms < limit_ms {
        tree::ensure(&store.child("u"))?;
        let lifetime = Lifetime::Ephemeral(context::session()?);
        tree::create(&path(&store, &id), &orders.to_le_bytes(), lifetime)?;
        return Ok(object([]));
    }

    let why = format!("it has not confirmed an order within {limit_ms} ms");
    members::take_away(&store, &id, context::session()?, &why)?;
    members::remove(&mut store, &id, number, &why)?;
    sweep::start(&mut store)?;
    store.save()?;
    Ok(object([]))
}

/// Removes the report of a process that is no longer the member.
pub(crate) fn forget(store: &Store, id: &str) -> Result<(), Failure> {
    store::discard(&path(store, id))
}

fn read_number(path: &str) -> Result<u64, Failure> {
    Ok(store::data_of(path)?.first_chunk().map_or(0, |eight| u64::from_le_bytes(*eight)))
}

/// Returns whether any member has unconfirmed orders.
pub(crate) fn is_any_late(store: &Store) -> Result<bool, Failure> {
    Ok(tree::exists(&store.child("u"))?.is_some_and(|folder| folder.num_children > 0))
}

/// Returns the number of orders that a member has reported as unconfirmed.
pub(crate) fn unconfirmed(store: &Store, id: &str) -> Result<u64, Failure> {
    read_number(&path(store, id))
}

/// Returns the number of releases that were ever overdue in the group.
pub(crate) fn overdue_releases(store: &Store) -> Result<u64, Failure> {
    read_number(&store.child("overdue"))
}

/// Counts releases that were overdue.
pub(crate) fn count_overdue(store: &Store, releases: u64) -> Result<(), Failure> {
    store::put(&store.child("overdue"), &(overdue_releases(store)? + releases).to_le_bytes())
}
