//! Queries for people and for clients in any language: groups, members, resources and partitions as
//! JSON.
//!
//! Clients that need the whole table read its pages, which docs/recipes/assignment.md describes.
//! Not here: plans.

use std::collections::BTreeMap;

use quorate_guest::{Args, Failure, Json, object, tree};
use quorate_planner::{
    NOBODY, Standing,
    layout::{Maintenance, Names, PAGE_PARTITIONS, Seat},
};

use crate::{
    external, late,
    listing::{Listing, write_name, write_number},
    members::{ZONES, shown_path, with_fields},
    page::Page,
    resources::strategy_name,
    store::{self, Held, Store, damaged},
    together,
};

/// Fuel for listing one name, one member, and one partition with the ids of all its members, at
/// most.
const NAME_FUEL: usize = 20_000;
const MEMBER_FUEL: usize = 200_000;
const PARTITION_FUEL: usize = 650_000;

/// Fuel that the query `group` needs after the names of the resources.
const GROUP_FUEL: usize = 200_000;

/// Maximum number of partitions in one answer.
const PARTITIONS_MAX: u64 = 50;

fn page(args: &mut Args) -> Result<(Option<String>, u32), Failure> {
    Ok((args.text("after")?, args.number("limit", 1..=1000)?.unwrap_or(100) as u32))
}

/// Takes `after`, and returns the first partition of the requested page.
pub(crate) fn first(args: &mut Args) -> Result<u32, Failure> {
    let Some(after) = args.text("after")? else { return Ok(0) };
    let number = after.parse::<u32>().ok().and_then(|after| after.checked_add(1));
    number.ok_or_else(|| {
        Failure::bad_arguments(format!(
            "`after` is the number of a partition, as text, not `{after}`"
        ))
    })
}

pub(crate) fn groups(args: &mut Args) -> Result<Json, Failure> {
    let (after, limit) = page(args)?;
    let names = tree::children("g", after.as_deref(), limit)?;

    let mut listing = Listing::new("groups");
    let mut next = names.last().filter(|_| names.len() == limit as usize);
    for (at, name) in names.iter().enumerate() {
        if at > 0 && !listing.has_room_for(NAME_FUEL) {
            next = names.get(at - 1);
            break;
        }
        if store::group_exists(name)? {
            listing.push_name(name);
        }
    }
    Ok(listing.finish(next.cloned()))
}

/// Returns the settings of a group and the names of its resources. Only if many names need escapes,
/// the answer has `next`, and further answers have the other names.
pub(crate) fn group(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let plans = tree::find(&format!("{}/plans", store.path))?.map(|node| Json::Raw(node.data));
    let planning = tree::find(&format!("planning/{}", store.name))?;

    let mut listing = Listing::new("resources");
    let mut next = None;
    for id in first(args)? as usize..usize::from(store.resource_ids()) {
        if !listing.has_room_for(NAME_FUEL + GROUP_FUEL) {
            next = Some((id - 1).to_string());
            break;
        }
        match store.record.name(Names::Resources, id) {
            "" => {}
            name => listing.push_name(name),
        }
    }

    let group = &store.record.head;
    let maintenance = match group.maintenance {
        Maintenance::Off => Json::Null,
        Maintenance::Manual => "manual".into(),
        Maintenance::Automatic => "automatic".into(),
    };
    let mut answer = listing.finish(next);
    answer.set("maintenance", maintenance);
    answer.set("frozen", group.frozen);
    answer.set("handover-ms", group.handover_ms);
    answer.set("moves-max", group.moves_max);
    answer.set("lost-max", group.lost_max);
    answer.set("planning", planning.map(|node| String::from_utf8_lossy(&node.data).into_owned()));
    answer.set("plans", plans);

    let limits = store.time_limits()?;
    answer.set("step-in-ms", limits.step_in_ms);
    answer.set("confirm-ms", limits.confirm_ms);
    answer.set("overdue-releases", late::overdue_releases(store)?);
    external::describe(store, &mut answer)?;
    Ok(answer)
}

pub(crate) fn members(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let (mut after, limit) = page(args)?;
    let folder = format!("{}/n", store.path);

    let is_any_late = late::is_any_late(store)?;

    let mut listing = Listing::new("members");
    for _ in 0..limit {
        if !listing.has_room_for(MEMBER_FUEL) {
            break;
        }
        let Some(member) = tree::scan(&folder, after.as_deref(), 1)?.pop() else {
            return Ok(listing.finish(None));
        };

        let seat = Seat::read(store.roster(), member.name.parse().unwrap_or_default());
        let mut state = format!(
            r#""drained":{},"present":{},"#,
            seat.standing == Some(Standing::Drained),
            !seat.away
        );
        if is_any_late {
            let orders = late::unconfirmed(store, &decoded_id(&member.node.data))?;
            state += &format!(r#""unconfirmed":{orders},"#);
        }
        listing.push(&with_fields(&state, &member.node.data));
        after = Some(member.name);
    }
    Ok(listing.finish(after))
}

pub(crate) fn resource(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let held = store.resource(&args.key("resource")?)?;
    let settings = held.record.without_pins().map_err(damaged)?;

    let tags = |bits: u64| {
        let set = (0..store.record.count(Names::Tags)).filter(|at| bits >> at & 1 == 1);
        let names: Vec<Json> = set.map(|at| store.record.name(Names::Tags, at).into()).collect();
        if names.is_empty() { Json::Null } else { names.into() }
    };
    let states = settings
        .states
        .iter()
        .map(|(name, count)| Json::List(vec![name.as_str().into(), u64::from(*count).into()]));
    let apart = settings
        .apart
        .iter()
        .map(|id| store.record.name(Names::Resources, usize::from(*id)).into());
    let apart: Vec<Json> = apart.collect();
    let spread =
        usize::from(settings.spread).checked_sub(1).and_then(|level| ZONES.get(level).copied());

    Ok(object([
        ("id", u64::from(held.id).into()),
        ("partitions", settings.partitions.into()),
        ("replicas", u64::from(settings.replicas).into()),
        ("strategy", strategy_name(&settings).into()),
        ("spread", spread.into()),
        ("spread-soft", settings.spread_soft.into()),
        ("frozen", settings.frozen.into()),
        ("tags", tags(settings.tags)),
        ("near", tags(settings.near)),
        ("member-max", settings.member_max.into()),
        ("tolerance", settings.tolerance.into()),
        ("apart", if apart.is_empty() { Json::Null } else { apart.into() }),
        ("together", together::anchor_name(&held)?.into()),
        ("pins", pins(&held)),
        ("states", states.collect::<Vec<_>>().into()),
        (
            "config",
            if settings.config.is_empty() { Json::Null } else { Json::Raw(settings.config) },
        ),
    ]))
}

/// Returns the pins of a resource as an object with the ids by partition, or null.
fn pins(held: &Held) -> Json {
    if held.record.pin_count() == 0 {
        return Json::Null;
    }

    let mut out = Vec::with_capacity(2 * held.record.size());
    for (partition, id) in held.record.pins() {
        out.extend_from_slice(if out.is_empty() { b"{\"" } else { b",\"" });
        write_number(partition.into(), &mut out);
        out.extend_from_slice(b"\":");
        write_name(id, &mut out);
    }
    out.push(b'}');
    Json::Raw(out)
}

/// The ids of members. Each is looked up only once.
struct Ids<'a> {
    store: &'a Store,
    known: BTreeMap<u16, Json>,
}

/// Returns the id in a member's JSON as it is encoded there. Only numbers precede it, because keys
/// are sorted.
pub(crate) fn id_in(member: &[u8]) -> Option<&[u8]> {
    const KEY: &[u8] = b"\"id\":";
    let start = member.windows(KEY.len()).position(|bytes| bytes == KEY)? + KEY.len();

    let mut escaped = false;
    let is_end = |byte: &u8| {
        let end = *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        end
    };
    let end = member.get(start + 1..)?.iter().position(is_end)?;
    Some(&member[start..start + end + 2])
}

/// Returns the id in a member's JSON.
pub(crate) fn decoded_id(member: &[u8]) -> String {
    let id = id_in(member).and_then(|id| Json::decode(id).ok());
    id.as_ref().and_then(Json::as_text).unwrap_or_default().to_owned()
}

impl Ids<'_> {
    fn of(&mut self, number: u16) -> Result<Json, Failure> {
        if let Some(id) = self.known.get(&number) {
            return Ok(id.clone());
        }

        // A member that has just left has no description any more.
        let shown =
            tree::find(&shown_path(self.store, number))?.map(|node| node.data).unwrap_or_default();
        let id = id_in(&shown).map_or(Json::Null, |id| Json::Raw(id.to_vec()));
        self.known.insert(number, id.clone());
        Ok(id)
    }

    fn of_all(&mut self, numbers: &[u16]) -> Result<Json, Failure> {
        let ids = numbers.iter().filter(|number| **number != NOBODY).map(|number| self.of(*number));
        let mut ids = ids.collect::<Result<Vec<Json>, Failure>>()?;
        ids.retain(|id| *id != Json::Null);
        Ok(ids.into())
    }
}

pub(crate) fn partitions(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let held = store.resource(&args.key("resource")?)?;
    let first = first(args)?;
    let limit =
        args.number("limit", 1..=1000)?.unwrap_or(PARTITIONS_MAX).min(PARTITIONS_MAX) as u32;
    let end = first.saturating_add(limit).min(held.settings().partitions);

    let mut ids = Ids { store, known: BTreeMap::new() };
    let mut listing = Listing::new("partitions");
    let mut page = Page::read(&held, first.min(end) / PAGE_PARTITIONS)?;
    let mut partition = first;
    while partition < end && listing.has_room_for(PARTITION_FUEL) {
        if page.number != partition / PAGE_PARTITIONS {
            page = Page::read(&held, partition / PAGE_PARTITIONS)?;
        }

        let entry = page.entry(partition);
        listing.push(&object([
            ("partition", partition.into()),
            ("epoch", Some(entry.epoch).filter(|epoch| *epoch > 0).into()),
            ("leader", entry.leader().map(|leader| ids.of(leader)).transpose()?.into()),
            ("members", ids.of_all(entry.holders())?),
            ("targets", if entry.is_settled() { Json::Null } else { ids.of_all(entry.targets())? }),
        ]));
        partition += 1;
    }

    Ok(listing
        .finish((partition < held.settings().partitions).then(|| (partition - 1).to_string())))
}
