//! One page of a list, for queries with the arguments `after` and `limit`.
//!
//! A page ends early when the fuel gets low. It then has `next`, like a full one, so the caller
//! asks for the rest.
//!
//! Not here: how an entry is shown, which the recipe decides.

use crate::{context, object, tree, Args, Child, Failure, Json, TreeError};

/// Number of znodes that are read at once. Reading costs fuel for each byte, also of znodes that
/// aren't used.
const BATCH: u32 = 8;

/// Fuel for reading a batch of the largest znodes of the standard recipes.
const BATCH_FUEL: u64 = 350_000;

/// Fuel for showing an entry, for each byte of its name and data.
const SHOWING_BYTE_FUEL: u64 = 100;

/// Fuel for copying an entry into the reply, for each byte.
const REPLY_BYTE_FUEL: u64 = 12;

/// The part of a list that a caller asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The page begins after this name.
    pub after: Option<String>,
    /// Maximum number of znodes that it covers.
    pub limit: u32,
}

impl Request {
    /// Takes the arguments `after` and `limit`, which is 100 by default and at most 1,000.
    ///
    /// # Errors
    /// `BadArguments` if one of them has another type or is out of range.
    pub fn take(args: &mut Args) -> Result<Request, Failure> {
        let after = args.text("after")?;
        let limit = args.number("limit", 1..=1000)?.unwrap_or(100) as u32;
        Ok(Request { after, limit })
    }
}

/// Lists the znodes of a folder whose names begin with `prefix`. Returns an object with the entries
/// in the field `field`, and `next` if there may be more. `show` converts a znode to an entry; for
/// `Null` it is left out. A missing folder is an empty one.
///
/// # Errors
/// The tree's errors, and those of `show`.
pub fn list(
    field: &str,
    folder: &str,
    prefix: &str,
    request: Request,
    mut show: impl FnMut(&Child) -> Result<Json, Failure>,
) -> Result<Json, Failure> {
    let mut last = request.after.or_else(|| (!prefix.is_empty()).then(|| prefix.into()));
    let mut entries = Vec::new();
    let mut covered = 0;
    let mut reply_fuel = 0;

    let is_complete = 'page: loop {
        let wanted = BATCH.min(request.limit - covered);
        if wanted == 0 {
            break false;
        }
        let batch = match tree::scan(folder, last.as_deref(), wanted) {
            Err(TreeError::NoNode) => break true,
            batch => batch?,
        };

        let is_last_batch = batch.len() < wanted as usize;
        for child in batch {
            if !child.name.starts_with(prefix) {
                break 'page true;
            }
            let showing_fuel =
                SHOWING_BYTE_FUEL * (child.name.len() + child.node.data.len()) as u64;
            if covered > 0 && context::fuel_left() < showing_fuel + reply_fuel + BATCH_FUEL {
                break 'page false;
            }

            let entry = show(&child)?;
            if entry != Json::Null {
                let encoded = entry.encode();
                reply_fuel += REPLY_BYTE_FUEL * encoded.len() as u64;
                entries.push(Json::Raw(encoded));
            }
            covered += 1;
            last = Some(child.name);
        }

        if is_last_batch {
            break true;
        }
        if context::fuel_left() < reply_fuel + BATCH_FUEL + BATCH_FUEL / 2 {
            break false;
        }
    };

    let next = last.filter(|_| !is_complete);
    Ok(object([(field, entries.into()), ("next", next.into())]))
}
