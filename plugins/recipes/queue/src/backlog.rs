//! `peek` and `purge`: show and remove the items that wait in a queue.
//!
//! Both do as much as their fuel allows, and return where to continue. Not here: items in flight
//! and dead letters, which they leave alone.

use quorate_guest::{Args, Child, Failure, Json, Outcome, budget, context, object, tree};

use crate::{
    AGENDA, BATCH_MAX_BYTES, DATA_FUEL, DELAY_ENDS, ITEM_FUEL, ITEM_WRITES, ITEMS, READY, number,
    state::QueueState, text, unpack,
};

/// Returns the child of a queue's folder that follows a name.
fn next_child(queue: &QueueState, folder: &str, after: &str) -> Result<Option<Child>, Failure> {
    let after = Some(after).filter(|after| !after.is_empty());
    Ok(tree::scan(&queue.folder(folder), after, 1)?.pop())
}

/// Returns the id in the name of a ready item, which begins with its rank.
fn id_of(ready: &Child) -> &str {
    &ready.name[4..]
}

/// Lists the ready items in the order in which they would be taken.
pub(crate) fn peek(queue: &QueueState, args: &mut Args) -> Result<Json, Failure> {
    let mut after = args.text("after")?.unwrap_or_default();
    let limit = args.number("limit", 1..=100)?.unwrap_or(10) as usize;

    let mut items = Vec::new();
    let mut bytes = 0;
    let has_fuel = |items: usize| context::fuel_left() > 2 * DATA_FUEL + ITEM_FUEL * items as u64;
    while items.len() < limit && bytes < BATCH_MAX_BYTES && has_fuel(items.len()) {
        let Some(ready) = next_child(queue, READY, &after)? else {
            return Ok(object([("items", items.into())]));
        };
        let stored = tree::get(&queue.path(ITEMS, id_of(&ready)))?.data;
        let (body, data) = unpack(&stored)?;

        bytes += stored.len();
        items.push(object([
            ("id", id_of(&ready).into()),
            ("data", Json::Raw(data.into())),
            ("priority", number(&body, "priority").into()),
            ("attempts", Json::stored(&ready.node.data)?.as_u64().unwrap_or(0).into()),
        ]));
        after = ready.name;
    }
    Ok(object([("items", items.into()), ("next", after.into())]))
}

/// Deletes the delayed and the ready items that were put up to a zxid.
pub(crate) fn purge(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let up_to = args.number("up-to", 0..=u64::MAX)?.unwrap_or_else(context::zxid);
    let is_old = |id: &str| id.get(..20).and_then(|zxid| zxid.parse().ok()) <= Some(up_to);

    // Delayed items come first, so that none is missed because its delay ends between two calls.
    let next = args.text("next")?;
    let (mut folder, mut after) = match next.as_deref().map(|next| next.split_once('/')) {
        None => (AGENDA, String::new()),
        Some(Some((AGENDA, after))) => (AGENDA, after.to_owned()),
        Some(Some((READY, after))) => (READY, after.to_owned()),
        Some(_) => return Err(Failure::bad_arguments("`next` is that of the previous reply")),
    };

    let mut purged = 0_u64;
    let mut is_complete = false;
    while !is_complete && budget::allows(2 * ITEM_FUEL + DATA_FUEL, ITEM_WRITES) {
        let Some(child) = next_child(queue, folder, &after)? else {
            is_complete = folder == READY;
            folder = READY;
            after.clear();
            continue;
        };

        if let Some(id) = waiting_id(folder, &child)?.filter(|id| is_old(id)) {
            tree::delete(&queue.path(folder, &child.name), None)?;
            let (body, _) = unpack(&tree::get(&queue.path(ITEMS, &id))?.data)?;
            queue.forget(&id, &body)?;
            purged += 1;
        }
        after = child.name;
    }

    // Waiting puts may have room now.
    queue.serve()?;
    let next = (!is_complete).then(|| format!("{folder}/{after}"));
    Ok(object([("purged", purged.into()), ("up-to", up_to.into()), ("next", next.into())]).into())
}

/// Returns the id of the item that a child of a folder stands for, unless the item is in flight.
fn waiting_id(folder: &str, child: &Child) -> Result<Option<String>, Failure> {
    if folder == READY {
        return Ok(Some(id_of(child).to_owned()));
    }
    let due = Json::stored(&child.node.data)?;
    Ok((text(&due, "what") == DELAY_ENDS).then(|| text(&due, "id").to_owned()))
}
