//! An agenda: any number of items, each with a time at which it is due, and a single timer for all
//! of them.
//!
//! Each item is a znode in a folder of the recipe. Its name begins with the time, so the first item
//! is found with one read. The timer has the folder's name and is set for the first item. A timer
//! for each item wouldn't be enough: an instance can have 10 000 timers, but more leases, grace
//! periods and delays. Removing an item doesn't change the timer: it fires, finds nothing that is
//! due, and is set for the next item.
//!
//! Not here: the meaning of an item. A recipe's timer function calls [`due`], handles the items,
//! then calls [`arm`].

use crate::{context, timers, tree, Failure, Lifetime, TreeError};

/// Adds an item. Returns its name, with which it can be removed. `tail` distinguishes it from other
/// items that are due at the same time; `what` is the item's data.
///
/// # Errors
/// The tree's errors, and `Limit` if the folder needs a timer and the instance already has 10 000.
pub fn add(folder: &str, at_ms: u64, tail: &str, what: &[u8]) -> Result<String, Failure> {
    let name = format!("{at_ms:020}-{tail}");
    let first = tree::children(folder, None, 1)?.pop();
    tree::create(&format!("{folder}/{name}"), what, Lifetime::Persistent)?;
    if first.is_none_or(|first| name < first) {
        timers::set(folder, at_ms.max(context::now_ms()), b"")?;
    }
    Ok(name)
}

/// Removes an item. A missing item is no error.
///
/// # Errors
/// The tree's errors.
pub fn strike(folder: &str, name: &str) -> Result<(), Failure> {
    match tree::delete(&format!("{folder}/{name}"), None) {
        Ok(()) | Err(TreeError::NoNode) => Ok(()),
        Err(other) => Err(other.into()),
    }
}

/// Removes the items that are due, at most `limit`. Returns their data, the earliest first.
///
/// # Errors
/// The tree's errors.
pub fn due(folder: &str, limit: u32) -> Result<Vec<Vec<u8>>, Failure> {
    let now = context::now_ms();
    let is_due =
        |name: &str| name.get(..20).and_then(|at| at.parse().ok()).is_some_and(|at: u64| at <= now);
    let found = match tree::scan(folder, None, limit) {
        Err(TreeError::NoNode) => return Ok(Vec::new()),
        found => found?,
    };

    let mut list = Vec::with_capacity(found.len());
    for child in found.into_iter().take_while(|child| is_due(&child.name)) {
        strike(folder, &child.name)?;
        list.push(child.node.data);
    }
    Ok(list)
}

/// Sets the timer for the first item that is left.
///
/// # Errors
/// The same as for [`add`].
pub fn arm(folder: &str) -> Result<(), Failure> {
    let first = match tree::children(folder, None, 1) {
        Err(TreeError::NoNode) => return Ok(()),
        first => first?.pop(),
    };
    let at = first.and_then(|first| first.get(..20)?.parse::<u64>().ok());
    match at {
        Some(at) => Ok(timers::set(folder, at.max(context::now_ms()), b"")?),
        None => Ok(()),
    }
}
