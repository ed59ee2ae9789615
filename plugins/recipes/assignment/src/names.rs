//! The names in a group's record, and their limits: resources, zones, tags and dimensions.
//!
//! Every run reads the record, at one unit of fuel for each byte. So each list is limited in bytes
//! too. The limits apply only to new names. Not here: what the names mean.

use quorate_guest::{Failure, Json, KEY_MAX_BYTES};
use quorate_planner::layout::{self, DIMENSIONS_MAX, Names, Presence, SEAT_BYTES, TAGS_MAX};

use crate::store::{self, Cost, Lookup, Store};

/// Fuel that the rest of a call may need after it has searched for unused names, and fuel for
/// looking at one seat or name.
const FINISHING_FUEL: usize = 400_000;
const SEARCH_FUEL: usize = 150;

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
    let replaced = store.record.name(list, position).len();
    if store.record.name_bytes(list) - replaced + name.len() > bytes {
        return Err(Failure::limit(format!(
            "the names of this group's {what} are too long together: limit {bytes} bytes; use shorter names, or another \
             group"
        )));
    }

    store.record.set_name(list, position, name);
    Ok(position)
}

/// Returns the positions of names in their list, and stores those that are new. If the list is
/// full, they replace names that are neither in use nor at the positions in `kept`.
fn positions_of(
    store: &mut Store,
    limits: &Limits,
    names: &[&str],
    kept: &[usize],
) -> Result<Vec<usize>, Failure> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let known = store.record.positions(limits.list, names);
    let mut unused: Option<Vec<usize>> = None;
    let mut first_new = store.record.count(limits.list);

    let mut positions = Vec::with_capacity(names.len());
    for (name, position) in names.iter().zip(&known) {
        // A new name can be given twice.
        let earlier = || store.record.position_from(limits.list, first_new, name);
        if let Some(position) = position.or_else(earlier) {
            positions.push(position);
            continue;
        }

        let mut position = store.record.count(limits.list);
        if position >= limits.count
            || store.record.name_bytes(limits.list) + name.len() > limits.bytes
        {
            if unused.is_none() {
                let needed = known.iter().flatten().chain(kept).chain(&positions);
                unused = Some(unused_positions(store, limits.list, needed.copied())?);
            }
            let moving = Cost::fuel(FINISHING_FUEL + store.record.size() / 4);
            let free = unused.as_mut().and_then(Vec::pop).filter(|_| store.affords(moving));
            position = free.unwrap_or(position);
        }
        first_new = first_new.min(position);
        positions.push(add(store, limits, position, name)?);
    }
    Ok(positions)
}

/// Returns the positions of the zones or tags that no member and no resource has, and that aren't
/// `needed`. There are none if the run can't afford to find out.
fn unused_positions(
    store: &Store,
    list: Names,
    needed: impl Iterator<Item = usize>,
) -> Result<Vec<usize>, Failure> {
    let path = store.child("roster");
    let roster_bytes = store::size_of(&path)?;
    let count = store.record.count(list);
    let searching = roster_bytes + SEARCH_FUEL * (roster_bytes / SEAT_BYTES + count);
    if list == Names::Dimensions || !store.affords(Cost::fuel(FINISHING_FUEL + searching)) {
        return Ok(Vec::new());
    }

    let mut used: Vec<usize> = needed.collect();
    let mut tags = 0;
    let roster = store::data_of(&path)?;
    for number in 1..(roster.len() / SEAT_BYTES) as u16 {
        match (layout::presence(&roster, number), list) {
            (Presence::Gone, _) => {}
            (_, Names::Tags) => tags |= layout::tags(&roster, number),
            _ => {
                let zones = layout::zones(&roster, number).into_iter();
                used.extend(zones.filter_map(|zone| usize::from(zone).checked_sub(1)));
            }
        }
    }

    for id in (0..store.resource_ids()).filter(|_| list == Names::Tags) {
        match store.look_up(id, Cost::fuel(FINISHING_FUEL))? {
            Lookup::Found(held) => tags |= held.settings().tags | held.settings().near,
            Lookup::Missing => {}
            Lookup::Later => return Ok(Vec::new()),
        }
    }

    let mut is_used = vec![false; count];
    for position in used.into_iter().chain(positions_in(tags)).filter(|at| *at < count) {
        is_used[position] = true;
    }
    Ok((0..count).filter(|position| !is_used[*position]).collect())
}

/// Returns the positions of the tags with these bits.
fn positions_in(bits: u64) -> impl Iterator<Item = usize> {
    (0..TAGS_MAX).filter(move |position| bits >> position & 1 == 1)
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
        positions_of(store, &ZONES, &given, &[])?.into_iter().map(|position| position as u16 + 1);
    Ok(names.each_ref().map(|name| name.as_ref().and_then(|_| numbers.next()).unwrap_or(0)))
}

/// Returns the position of a dimension among the group's dimensions of capacity.
pub(crate) fn dimension(store: &mut Store, name: &str) -> Result<usize, Failure> {
    Ok(positions_of(store, &DIMENSIONS, &[name], &[])?[0])
}

/// Returns the bits of tags, from a list of names. The tags with the bits `kept` stay.
pub(crate) fn tag_bits(
    store: &mut Store,
    field: &str,
    tags: &Json,
    kept: u64,
) -> Result<u64, Failure> {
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
    let kept: Vec<usize> = positions_in(kept).collect();
    Ok(positions_of(store, &TAGS, &names, &kept)?
        .into_iter()
        .fold(0, |bits, position| bits | (1 << position)))
}
