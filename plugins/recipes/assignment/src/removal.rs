//! `delete`: a resource or a group is gone at once, and its znodes are removed over as many runs as
//! needed.
//!
//! Meanwhile a group has an empty record, and a resource has no name in its group's record. Its
//! name can be used again when the last znode is removed. Not here: when the removal gets fuel
//! (`work.rs`).

use quorate_guest::{Args, Failure, Json, object, tree};
use quorate_planner::layout::Names;

use crate::{
    due::Due,
    external, loads,
    store::{self, Cost, Store},
    work,
};

/// Number of names that are read at once.
const NAMES_AT_ONCE: u32 = 16;

/// What removing one znode, and listing its children before, needs at most.
const REMOVING: Cost = Cost { fuel: 20_000, writes: 1 };

/// What leaving the rest to a timer needs.
const POSTPONING: Cost = Cost { fuel: 40_000, writes: 6 };

/// Deletes a resource, or a group without members.
pub(crate) fn delete(store: Store, args: &mut Args) -> Result<Json, Failure> {
    match args.text("resource")? {
        Some(name) => delete_resource(store, &name)?,
        None => delete_group(&store)?,
    }
    Ok(object([]))
}

fn delete_group(store: &Store) -> Result<(), Failure> {
    if !tree::children(&format!("{}/m", store.path), None, 1)?.is_empty() {
        return Err(Failure::conflict(format!(
            "the group `{}` has members; they leave first",
            store.name
        )));
    }

    store.emit(&object([("event", "deleted".into())]));
    store::discard(&format!("planning/{}", store.name))?;
    external::cancel_deadline(store)?;
    tree::set(&store.path, b"", None)?;

    if !continue_group(&store.name, POSTPONING)? {
        work::add_turn(&store.name)?;
    }
    Ok(())
}

fn delete_resource(mut store: Store, name: &str) -> Result<(), Failure> {
    let id = store.resource_id(name)?;
    store.record.set_name(Names::Resources, usize::from(id), "");
    loads::discard(&store)?;
    store.want_plan(&format!("{name} was deleted"))?;
    store.emit(&object([("event", "deleted".into()), ("resource", name.into())]));

    store.reserved = POSTPONING;
    if !continue_resource(&store, name)? {
        work::add_item(name, &Due::Removal { group: store.name.clone(), resource: name.into() })?;
    }
    store.save()
}

/// Removes znodes of a deleted group, and leaves `reserved` of the run. Returns whether all are
/// gone.
pub(crate) fn continue_group(name: &str, reserved: Cost) -> Result<bool, Failure> {
    remove_tree(&format!("g/{name}"), &|| (REMOVING + reserved).is_affordable())
}

/// Removes znodes of a deleted resource as far as the run can afford it. Returns whether all are
/// gone.
pub(crate) fn continue_resource(store: &Store, name: &str) -> Result<bool, Failure> {
    // The name may belong to a new resource by now.
    if store.record.position(Names::Resources, name).is_some() {
        return Ok(true);
    }
    remove_tree(&format!("{}/r/{name}", store.path), &|| store.affords(REMOVING))
}

/// Removes a znode with everything below it, for as long as `may_continue` allows. Returns whether
/// all is gone.
fn remove_tree(path: &str, may_continue: &dyn Fn() -> bool) -> Result<bool, Failure> {
    let Some(stat) = tree::exists(path)? else { return Ok(true) };

    let mut children = stat.num_children;
    while children > 0 {
        if !may_continue() {
            return Ok(false);
        }
        for name in tree::children(path, None, NAMES_AT_ONCE)? {
            if !remove_tree(&[path, "/", &name].concat(), may_continue)? {
                return Ok(false);
            }
        }
        children = children.saturating_sub(NAMES_AT_ONCE);
    }

    if !may_continue() {
        return Ok(false);
    }
    tree::delete(path, None)?;
    Ok(true)
}

/// Returns the error for a name that can't be used again yet.
pub(crate) fn still_deleting(what: &str, name: &str) -> Failure {
    Failure::would_block(format!(
        "the {what} `{name}` is still being deleted; try again in a moment"
    ))
}
