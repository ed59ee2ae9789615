//! The names in a group's record, and their limits: resources, zones, tags and dimensions.
//!
//! Every run reads the record, at one unit of fuel for each byte. So each list is limited in bytes
//! too. The limits apply only to new names. Not here: what the names mean.

use quorate_guest::{Failure, Json, KEY_MAX_BYTES};
use quorate_planner::layout::{DIMENSIONS_MAX, Names, TAGS_MAX};

use crate::store::Store;

/// A list of names with its limits.
struct Limits {
    list: Names,
    /// What it contains, for errors.
    what: &'static str,
    count: usize,
    /// Maximum length of all names together, in bytes.
    bytes: usize,
}

const RESOURCES: Limits =
    Limits { list: Names::Resources, what: "resources", count: 1_000, bytes: 96 * 1024 };
const ZONES: Limits = Limits { list: Names::Zones, what: "zones", count: 2_048, bytes: 32 * 1024 };
const TAGS: Limits = Limits { list: Names::Tags, what: "tags", count: TAGS_MAX, bytes: 4 * 1024 };
const DIMENSIONS: Limits = Limits {
    list: Names::Dimensions,
    what: "dimensions of capacity",
    count: DIMENSIONS_MAX,
    bytes: 1024,
};

/// Checks the length of a name that isn't part of a path.
pub(crate) fn check_length(what: &str, name: &str) -> Result<(), Failure> {
    if name.len() > KEY_MAX_BYTES {
        let length = name.len();
        return Err(Failure::limit(format!(
            "a name of {what} is too long: {length} bytes, limit {KEY_MAX_BYTES}"
        )));
    }
    Ok(())
}

/// Stores a new name at a position of its list.
fn add(store: &mut Store, limits: &Limits, position: usize, name: &str) -> Result<usize, Failure> {
    let Limits { list, what, count, bytes } = *limits;
    check_length(what, name)?;
    if position >= count {
        return Err(Failure::limit(format!(
            "too many {what} in this group: limit {count}, `{name}` is one more"
        )));
    }
    if store.record.name_bytes(list) + name.len() > bytes {
        return Err(Failure::limit(format!(
            "the names of this group's {what} are too long together: limit {bytes} bytes; use shorter names, or another \
             group"
        )));
    }

    store.record.set_name(list, position, name);
    Ok(position)
}

/// Returns the positions of names in their list, and appends those that are new.
fn positions_of(store: &mut Store, limits: &Limits, names: &[&str]) -> Result<Vec<usize>, Failure> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let first_new = store.record.count(limits.list);
    let known = store.record.positions(limits.list, names);

    // A new name can be given twice.
    let position = |(name, known): (&&str, Option<usize>)| match known
        .or_else(|| store.record.position_from(limits.list, first_new, name))
    {
        Some(position) => Ok(position),
        None => add(store, limits, store.record.count(limits.list), name),
    };
    names.iter().zip(known).map(position).collect()
}

/// Gives a new resource the lowest free id.
pub(crate) fn add_resource(store: &mut Store, name: &str) -> Result<(), Failure> {
    let free =
        store.record.position(Names::Resources, "").unwrap_or(usize::from(store.resource_ids()));
    add(store, &RESOURCES, free, name).map(drop)
}

/// Returns the numbers of a region, a zone and a rack, from 1. Those that aren't given are 0.
pub(crate) fn zones(store: &mut Store, names: &[Option<String>; 3]) -> Result<[u16; 3], Failure> {
    let given: Vec<&str> = names.iter().flatten().map(String::as_str).collect();
    let mut numbers =
        positions_of(store, &ZONES, &given)?.into_iter().map(|position| position as u16 + 1);
    Ok(names.each_ref().map(|name| name.as_ref().and_then(|_| numbers.next()).unwrap_or(0)))
}

/// Returns the position of a dimension among the group's dimensions of capacity.
pub(crate) fn dimension(store: &mut Store, name: &str) -> Result<usize, Failure> {
    Ok(positions_of(store, &DIMENSIONS, &[name])?[0])
}

/// Returns the bits of tags, from a list of names.
pub(crate) fn tag_bits(store: &mut Store, field: &str, tags: &Json) -> Result<u64, Failure> {
    let wrong = || Failure::bad_arguments(format!("`{field}` is a list of names"));
    let tags = tags.as_list().ok_or_else(wrong)?;
    if tags.len() > TAGS_MAX {
        return Err(Failure::limit(format!(
            "too many tags in `{field}`: {}, limit {TAGS_MAX}",
            tags.len()
        )));
    }

    let names = tags.iter().map(|tag| tag.as_text().filter(|tag| !tag.is_empty()));
    let names: Vec<&str> = names.collect::<Option<_>>().ok_or_else(wrong)?;
    Ok(positions_of(store, &TAGS, &names)?
        .into_iter()
        .fold(0, |bits, position| bits | (1 << position)))
}
