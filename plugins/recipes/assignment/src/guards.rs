//! Guards: the znodes with which a transaction checks that a member still leads a partition.
//!
//! `r/<resource>/k/<partition>` is the guard. It is deleted in the entry that ends its epoch. Each guard is also listed
//! under its process in `k/<member>-<token>-<resource>-<partition>`, so that a takeover finds the guards of the old
//! process without reading any partition. Both znodes end with their session. Not here: when epochs end (`store.rs`).

use quorate_guest::{Args, Failure, Json, Lifetime, SessionId, TreeError, context, object, tree};
use quorate_planner::layout::{PAGE_PARTITIONS, token};

use crate::{
    handover::check_epoch,
    members::own,
    page::Page,
    resources::{check_partition, take_partition},
    store::{self, Cost, Held, Store},
};

/// Number of listed guards that are read at once.
const LISTED_AT_ONCE: usize = 8;

/// What deleting one guard, or its listing, needs at most.
const DELETING: Cost = Cost { fuel: 8_000, writes: 1 };

fn guard_path(held: &Held, partition: u32) -> String {
    format!("{}/k/{partition}", held.path)
}

/// Returns how the names of all listings of a member's current process begin.
fn listing_prefix(store: &Store, member: u16) -> String {
    format!("{member}-{}-", token(store.roster(), member))
}

fn listing_path(store: &Store, member: u16, resource: u16, partition: u32) -> String {
    format!("{}/k/{}{resource}-{partition}", store.path, listing_prefix(store, member))
}

/// Creates the guard of a partition that the caller leads.
pub(crate) fn guard(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let session = context::session()?;
    let id = args.key("id")?;
    let resource = args.key("resource")?;
    let partition = take_partition(args)?;
    let epoch = args.number("epoch", 1..=u64::MAX)?;
    let epoch = args.need("epoch", epoch)?;

    let number = own(&store, &id)?;
    let held = store.resource(&resource)?;
    check_partition(&held, partition)?;
    let mut page = Page::read(&held, partition / PAGE_PARTITIONS)?;
    store.change(&held, &mut page, partition, |_, entry| entry.set_guarded(true))?;
    check_epoch(&store, page.raw(partition), Some(number), epoch)?;
    page.write()?;

    let path = guard_path(&held, partition);
    let token = match tree::exists(&path)? {
        Some(stat) if stat.ephemeral_owner == Some(session) => stat.czxid,
        _ => {
            tree::ensure(&format!("{}/k", held.path))?;
            create_again(&path, b"", session)?;
            store.zxid
        }
    };

    let listing = listing_path(&store, number, held.id, partition);
    if tree::exists(&listing)?.is_none_or(|stat| stat.czxid < token) {
        tree::ensure(&format!("{}/k", store.path))?;
        create_again(&listing, path.as_bytes(), session)?;
    }

    store.save()?;
    Ok(object([("path", path.into()), ("token", token.into())]))
}

/// Creates an ephemeral znode in place of an existing one.
fn create_again(path: &str, data: &[u8], session: SessionId) -> Result<(), Failure> {
    store::discard(path)?;
    tree::create(path, data, Lifetime::Ephemeral(session))?;
    Ok(())
}

/// Deletes the guard of a partition whose epoch ends. It may be gone already, with its session or by a takeover.
pub(crate) fn delete(held: &Held, partition: u32) -> Result<(), Failure> {
    store::discard(&guard_path(held, partition))
}

/// Deletes the listings of deleted guards (member, resource, partition) as far as the run can afford it. The others do
/// no harm, and end with their session.
pub(crate) fn unlist(store: &Store, guards: &[(u16, u16, u32)]) -> Result<(), Failure> {
    for (member, resource, partition) in guards.iter().take_while(|_| store.affords(DELETING)) {
        store::discard(&listing_path(store, *member, *resource, *partition))?;
    }
    Ok(())
}

/// Deletes the guards of a member's current process, which is being replaced, as far as the run can afford it. The sweep
/// deletes the others, each before the successor gets its partition.
pub(crate) fn delete_all_of(store: &Store, member: u16) -> Result<(), Failure> {
    let folder = format!("{}/k", store.path);
    let prefix = listing_prefix(store, member);
    let portion = Cost { fuel: LISTED_AT_ONCE * DELETING.fuel, writes: LISTED_AT_ONCE * DELETING.writes };

    let mut after = prefix.clone();
    while store.affords(portion) {
        let listed = match tree::scan(&folder, Some(&after), LISTED_AT_ONCE as u32) {
            Err(TreeError::NoNode) => break,
            listed => listed?,
        };
        let is_last_portion = listed.len() < LISTED_AT_ONCE;

        for listing in listed {
            if !listing.name.starts_with(&prefix) {
                return Ok(());
            }
            // A guard that is newer than its listing belongs to a later owner of the partition.
            let path = std::str::from_utf8(&listing.node.data).unwrap_or_default();
            if tree::exists(path)?.is_some_and(|guard| guard.czxid <= listing.node.stat.czxid) {
                tree::delete(path, None)?;
            }
            after = listing.name;
        }
        if is_last_portion {
            break;
        }
    }
    Ok(())
}
