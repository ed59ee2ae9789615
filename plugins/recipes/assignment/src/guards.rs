//! Guards: the znodes with which a transaction checks that a member still leads a partition.
//!
//! `r/<resource>/k/<partition>` is the guard. It is deleted in the entry that ends its epoch, or
//! with its session. It depends on the znode of its member, so all guards of a process fail from
//! the entry in which it leaves or is replaced, long before the sweep has deleted them. Not here:
//! when epochs end (`store.rs`).

use quorate_guest::{Args, Failure, Json, Lifetime, context, object, tree};
use quorate_planner::layout::PAGE_PARTITIONS;

use crate::{
    handover::check_epoch,
    members::own,
    page::Page,
    resources::{check_partition, take_partition},
    store::{self, Held, Store},
};

fn guard_path(held: &Held, partition: u32) -> String {
    format!("{}/k/{partition}", held.path)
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
    let data = tree::depends_on(&format!("{}/m/{id}", store.path));
    let token = match tree::find(&path)? {
        Some(node) if node.stat.ephemeral_owner == Some(session) => {
            // The guards of version 1.0.0 have no data.
            if node.data != data {
                tree::set(&path, &data, None)?;
            }
            node.stat.czxid
        }
        _ => {
            tree::ensure(&format!("{}/k", held.path))?;
            store::discard(&path)?;
            tree::create(&path, &data, Lifetime::Ephemeral(session))?;
            store.zxid
        }
    };

    store.save()?;
    Ok(object([("path", path.into()), ("token", token.into())]))
}

/// Deletes the guard of a partition whose epoch ends. It may be gone already, with its session.
pub(crate) fn delete(held: &Held, partition: u32) -> Result<(), Failure> {
    store::discard(&guard_path(held, partition))
}
