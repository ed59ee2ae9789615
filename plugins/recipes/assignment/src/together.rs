//! The rule `together`: each partition of a follower has the members of the partition with the same
//! number in its anchor.
//!
//! `r/<follower>/together` has the anchor's name. Not here: planning the moves that keep the rule
//! (`core/planner/src/delegated.rs`).

use quorate_guest::Failure;
use quorate_planner::{
    NOBODY,
    layout::{Entry, Names, Presence, Settings, presence},
};

use crate::store::{self, Held, Store};

fn path(resource_path: &str) -> String {
    [resource_path, "/together"].concat()
}

/// Returns the name of a resource's anchor.
pub(crate) fn anchor_name(held: &Held) -> Result<Option<String>, Failure> {
    if !held.settings().follows {
        return Ok(None);
    }
    Ok(Some(String::from_utf8_lossy(&store::data_of(&path(&held.path))?).into_owned()))
}

/// Returns the id of a resource's anchor, or `u16::MAX` if that was deleted.
pub(crate) fn anchor_id(store: &Store, held: &Held) -> Result<Option<u16>, Failure> {
    let id = |name: String| store.record.position(Names::Resources, &name);
    Ok(anchor_name(held)?.map(|name| id(name).map_or(u16::MAX, |id| id as u16)))
}

fn fits(anchor: &Settings, follower: &Settings) -> bool {
    !anchor.follows
        && anchor.replicas == follower.replicas
        && anchor.partitions >= follower.partitions
}

/// Returns the anchor of a resource, unless it was deleted or doesn't fit any more.
pub(crate) fn anchor(store: &Store, held: &Held) -> Result<Option<Held>, Failure> {
    let Some(id) = anchor_id(store, held)? else { return Ok(None) };
    let anchor = store.resource_path(id).map(|path| store::read_resource(id, path)).transpose()?;
    Ok(anchor.filter(|anchor| fits(anchor.settings(), held.settings())))
}

/// Checks that a resource with these settings can be together with an anchor.
pub(crate) fn check(
    store: &Store,
    (name, settings): (&str, &Settings),
    anchor_name: &str,
) -> Result<(), Failure> {
    let anchor = store.resource(anchor_name)?;
    if name == anchor_name || !fits(anchor.settings(), settings) {
        return Err(Failure::bad_arguments(format!(
            "`{name}` can't be together with `{anchor_name}`: that must be another resource with \
             the same replicas and at least as many partitions, and not be together with a third"
        )));
    }
    Ok(())
}

/// Stores the name of a resource's anchor. An empty one removes it.
pub(crate) fn write(resource_path: &str, anchor_name: &str) -> Result<(), Failure> {
    match anchor_name {
        "" => store::discard(&path(resource_path)),
        name => store::put(&path(resource_path), name.as_bytes()),
    }
}

/// Returns whether targets are those of the anchor's partition.
pub(crate) fn is_kept(roster: &[u8], anchor: &Entry, targets: &[u16]) -> bool {
    let known = |member: &u16| match presence(roster, *member) {
        Presence::Gone => NOBODY,
        _ => *member,
    };
    anchor.targets().iter().map(known).eq(targets.iter().copied())
}
