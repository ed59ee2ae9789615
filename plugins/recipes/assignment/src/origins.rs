//! The names of the plans that clients have proposed, so that each partition can say which one has
//! chosen its members.
//!
//! `g/<group>/origins` has the names, and a partition has the number of one. Names are never
//! removed, because any partition may refer to them. Not here: the latest plans (`propose.rs`).

use quorate_guest::Failure;
use quorate_planner::layout::{ORIGIN_OTHER, plan_names};

use crate::store::{self, Store};

/// Maximum length of a stored name, in bytes.
const NAME_MAX_BYTES: usize = 64;

/// Number of names up to which that of an elected planner is stored.
pub(crate) const PLANNERS_MAX: usize = 64;

/// The same for the cause of a single proposal. Causes may all differ, so they leave room for
/// planners.
pub(crate) const CAUSES_MAX: usize = 32;

/// Returns as much of a name as is stored.
pub(crate) fn shortened(name: &str) -> &str {
    let end = (0..=name.len().min(NAME_MAX_BYTES)).rfind(|end| name.is_char_boundary(*end));
    &name[..end.unwrap_or(0)]
}

/// Returns the number of a name. A new one is stored if there are fewer than `limit`.
pub(crate) fn number_of(store: &Store, name: &str, limit: usize) -> Result<u8, Failure> {
    let name = shortened(name).as_bytes();
    let path = store.child("origins");
    let mut names = store::data_of(&path)?;
    if let Some(position) = plan_names(&names).position(|known| known == name) {
        return Ok(position as u8 + 1);
    }

    let count = plan_names(&names).count();
    if count >= limit {
        return Ok(ORIGIN_OTHER);
    }
    names.push(name.len() as u8);
    names.extend_from_slice(name);
    store::put(&path, &names)?;
    Ok(count as u8 + 1)
}
