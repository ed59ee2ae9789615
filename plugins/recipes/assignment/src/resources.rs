//! Resources and settings: `create`, `configure`, `pin`, `freeze` and `maintenance`.
//!
//! Not here: which members get the partitions, and `delete` (`removal.rs`).

use quorate_guest::{Args, Failure, Json, Lifetime, object, tree};
use quorate_planner::{
    Strategy,
    layout::{Group, Maintenance, Names, REPLICAS_MAX, Settings, entry_bytes, resize_page},
};

use crate::{
    external, loads,
    members::{self, ZONES},
    names,
    page::page_path,
    propose::TALLY_LENGTH,
    removal::still_deleting,
    store::{self, Cost, Held, Store, damaged},
    together,
};

/// Maximum number of partitions of one resource.
pub(crate) const PARTITIONS_MAX: u64 = 32_768;

/// Maximum size of all pages of one resource, in bytes. One plan must have room for them.
const PAGES_MAX_BYTES: usize = 900_000;

/// Maximum number of partitions for a change of the number of replicas, because one call writes all
/// of them.
const RESIZED_MAX: u32 = 4_096;

/// What changing the number of replicas needs for one page.
const RESIZING_PAGE: Cost = Cost { fuel: 90_000, writes: 1 };

/// Maximum number of resources in the `apart` of one resource. Each is read for each piece of a
/// plan.
const APART_MAX: usize = 16;

/// Maximum number of pins of one resource, and the length of their ids together, in bytes.
const PINS_MAX: usize = 1_024;
const PINS_MAX_BYTES: usize = 24 * 1024;

/// Default time for a leader to release a partition, in ms.
const HANDOVER_MS: u64 = 30_000;

/// Maximum of this time, in ms: one day.
const HANDOVER_MAX_MS: u64 = 24 * 3600 * 1000;

/// Minimum time for a member to confirm an order, in ms. Clients check it once in a second.
const CONFIRM_MIN_MS: u64 = 1_000;

/// The strategy with which a program of the user plans.
const EXTERNAL: &str = "external";

const STRATEGIES: [(&str, Strategy); 4] = [
    ("range", Strategy::Range),
    ("round-robin", Strategy::RoundRobin),
    ("sticky", Strategy::Sticky),
    ("weighted", Strategy::Weighted),
];

/// Returns the name of a strategy, as users write it.
pub(crate) fn strategy_name(settings: &Settings) -> &'static str {
    if settings.external {
        return EXTERNAL;
    }
    STRATEGIES.iter().find(|(_, known)| *known == settings.strategy).map_or("", |(name, _)| name)
}

/// Takes the required argument `partition`.
pub(crate) fn take_partition(args: &mut Args) -> Result<u32, Failure> {
    let partition = args.number("partition", 0..=u64::from(u32::MAX))?;
    Ok(args.need("partition", partition)? as u32)
}

pub(crate) fn check_partition(held: &Held, partition: u32) -> Result<(), Failure> {
    let count = held.settings().partitions;
    if partition < count {
        return Ok(());
    }
    Err(Failure::not_found(format!(
        "no partition {partition}: there are {count}, from 0 to {}",
        count - 1
    )))
}

/// Applies the settings that are given, and leaves the others as they are.
fn take(
    store: &mut Store,
    args: &mut Args,
    config: Option<Json>,
    settings: &mut Settings,
) -> Result<(), Failure> {
    if let Some(partitions) = args.number("partitions", 1..=PARTITIONS_MAX)? {
        if (partitions as u32) < settings.partitions {
            let have = settings.partitions;
            return Err(Failure::conflict(format!(
                "{partitions} partitions: there are {have}, and none can be removed"
            )));
        }
        settings.partitions = partitions as u32;
    }
    if let Some(replicas) = args.number("replicas", 1..=u64::from(REPLICAS_MAX))? {
        settings.replicas = replicas as u8;
    }

    if let Some(name) = args.text("strategy")? {
        settings.external = name == EXTERNAL;
        store.record.head.has_external |= settings.external;
        let built_in = if settings.external { "sticky" } else { &name };
        let found = STRATEGIES.iter().find(|(known, _)| *known == built_in);
        let unknown = || {
            let names: Vec<&str> =
                STRATEGIES.iter().map(|(name, _)| *name).chain([EXTERNAL]).collect();
            Failure::bad_arguments(format!("no strategy `{name}`: there are {}", names.join(", ")))
        };
        settings.strategy = found.ok_or_else(unknown)?.1;
    }

    if let Some(level) = args.text("spread")? {
        let found = ZONES.iter().position(|known| *known == level).map(|at| at as u8 + 1);
        let none = if level == "none" { Some(0) } else { None };
        let unknown = || {
            Failure::bad_arguments(format!("`spread` is region, zone, rack or none, not `{level}`"))
        };
        settings.spread = found.or(none).ok_or_else(unknown)?;
    }
    if let Some(soft) = args.json("spread-soft") {
        let wrong = || Failure::bad_arguments("`spread-soft` is true or false");
        settings.spread_soft = soft.as_bool().ok_or_else(wrong)?;
    }

    if let Some(tags) = args.json("tags") {
        settings.tags = names::tag_bits(store, "tags", &tags, settings.near)?;
    }
    if let Some(tags) = args.json("near") {
        settings.near = names::tag_bits(store, "near", &tags, settings.tags)?;
    }

    if let Some(max) = args.number("member-max", 0..=u64::from(u32::MAX))? {
        settings.member_max = max as u32;
    }
    if let Some(tolerance) = args.number("tolerance", 0..=1000)? {
        settings.tolerance = tolerance as u32;
    }
    if let Some(apart) = args.json("apart") {
        settings.apart = self::apart(store, &apart)?;
    }
    store.record.head.limited |= settings.member_max > 0 || !settings.apart.is_empty();

    if let Some(states) = args.json("states") {
        settings.states = self::states(&states)?;
    }
    if let Some(config) = config {
        settings.config = config.encode();
    }
    Ok(())
}

/// Returns the ids of the resources that `apart` names.
fn apart(store: &Store, names: &Json) -> Result<Vec<u16>, Failure> {
    let wrong = || Failure::bad_arguments("`apart` is a list of resources");
    let names = names.as_list().ok_or_else(wrong)?;
    if names.len() > APART_MAX {
        let count = names.len();
        return Err(Failure::limit(format!(
            "{count} resources in `apart`: limit {APART_MAX}; separate them by `tags`"
        )));
    }

    let names: Vec<&str> =
        names.iter().map(Json::as_text).collect::<Option<_>>().ok_or_else(wrong)?;
    let positions = store.record.positions(Names::Resources, &names);
    let id = |(name, position): (&&str, Option<usize>)| match position {
        Some(position) if !name.is_empty() => Ok(position as u16),
        _ => store.resource_id(name),
    };
    names.iter().zip(positions).map(id).collect()
}

fn states(states: &Json) -> Result<Vec<(String, u8)>, Failure> {
    let wrong = || {
        let what = "`states` is a list of [name, count] such as [[\"leader\",1],[\"follower\",2]]";
        Failure::bad_arguments(format!("{what}; the first one has one member"))
    };
    let one = |state: &Json| match state.as_list() {
        Some([name, count]) => {
            let count =
                count.as_u64().filter(|count| (1..=u64::from(REPLICAS_MAX)).contains(count))?;
            Some((name.as_text()?.to_owned(), count as u8))
        }
        _ => None,
    };
    let states: Option<Vec<(String, u8)>> =
        states.as_list().ok_or_else(wrong)?.iter().map(one).collect();
    let states = states
        .filter(|states| states.first().is_some_and(|(_, count)| *count == 1))
        .ok_or_else(wrong)?;

    if states.len() > usize::from(REPLICAS_MAX) {
        return Err(Failure::limit(format!(
            "{} states: limit {REPLICAS_MAX}, one for each replica",
            states.len()
        )));
    }
    states.iter().try_for_each(|(name, _)| names::check_length("states", name))?;
    Ok(states)
}

/// Applies `together` if it is given, and returns it.
fn take_together(
    store: &mut Store,
    args: &mut Args,
    name: &str,
    settings: &mut Settings,
) -> Result<Option<String>, Failure> {
    let Some(anchor) = args.text("together")? else { return Ok(None) };
    settings.follows = !anchor.is_empty();
    if settings.follows {
        together::check(store, (name, settings), &anchor)?;
        store.record.head.has_together = true;
    }
    Ok(Some(anchor))
}

/// Applies the time limits that are given.
fn take_time_limits(store: &Store, args: &mut Args) -> Result<(), Failure> {
    let step_in_ms = args.number("step-in-ms", 0..=HANDOVER_MAX_MS)?;
    let confirm_ms = args.number("confirm-ms", 0..=HANDOVER_MAX_MS)?;
    if let Some(ms) = confirm_ms.filter(|ms| (1..CONFIRM_MIN_MS).contains(ms)) {
        return Err(Failure::bad_arguments(format!(
            "`confirm-ms` is at least {CONFIRM_MIN_MS}, or 0 for no limit, not {ms}"
        )));
    }
    if step_in_ms.is_none() && confirm_ms.is_none() {
        return Ok(());
    }

    let mut limits = store.time_limits()?;
    if step_in_ms.is_some_and(|ms| ms != limits.step_in_ms) {
        external::cancel_deadline(store)?;
    }
    limits.step_in_ms = step_in_ms.unwrap_or(limits.step_in_ms);
    limits.confirm_ms = confirm_ms.unwrap_or(limits.confirm_ms);
    store::put(&store.child("times"), &limits.encode())
}

fn take_group(store: &mut Store, args: &mut Args) -> Result<(), Failure> {
    take_time_limits(store, args)?;

    let group = &mut store.record.head;
    if let Some(ms) = args.number("handover-ms", 1..=HANDOVER_MAX_MS)? {
        group.handover_ms = ms;
    }
    if let Some(moves) = args.number("moves-max", 0..=u64::from(u32::MAX))? {
        group.moves_max = moves as u32;
    }
    if let Some(lost) = args.number("lost-max", 0..=u64::from(u32::MAX))? {
        group.lost_max = lost as u32;
    }
    Ok(())
}

/// Creates a group unless it exists.
fn ensure_group(name: &str) -> Result<(), Failure> {
    let path = format!("g/{name}");
    match tree::exists(&path)? {
        Some(stat) if stat.data_length == 0 => return Err(still_deleting("group", name)),
        Some(_) => return Ok(()),
        None => {}
    }

    let dimensions = vec!["load".into()];
    let group = Group {
        handover_ms: HANDOVER_MS,
        tally: vec![0; TALLY_LENGTH],
        dimensions,
        ..Group::default()
    };
    tree::create(&path, &group.encode(), Lifetime::Persistent)?;
    for folder in ["roster", "m", "a", "n", "r"] {
        tree::create(&format!("{path}/{folder}"), b"", Lifetime::Persistent)?;
    }
    Ok(())
}

pub(crate) fn create(name: &str, args: &mut Args, config: Option<Json>) -> Result<Json, Failure> {
    let resource = args.key("resource")?;
    ensure_group(name)?;
    let mut store = Store::open_without_roster(name)?;
    if store.record.position(Names::Resources, &resource).is_some() {
        return Err(Failure::conflict(format!(
            "the group `{name}` has a resource `{resource}`; `configure` changes it"
        )));
    }
    let path = format!("{}/r/{resource}", store.path);
    if tree::exists(&path)?.is_some() {
        return Err(still_deleting("resource", &resource));
    }

    let states = vec![("leader".into(), 1), ("follower".into(), REPLICAS_MAX)];
    let mut settings =
        Settings { replicas: 1, strategy: Strategy::Sticky, states, ..Settings::default() };
    take(&mut store, args, config, &mut settings)?;
    take_group(&mut store, args)?;
    args.need("partitions", Some(settings.partitions).filter(|count| *count > 0))?;
    check_size(&settings)?;
    let anchor = take_together(&mut store, args, &resource, &mut settings)?;

    names::add_resource(&mut store, &resource)?;
    tree::create(&path, &settings.encode(), Lifetime::Persistent)?;
    tree::create(&format!("{path}/p"), b"", Lifetime::Persistent)?;
    anchor.map_or(Ok(()), |anchor| together::write(&path, &anchor))?;
    store.want_plan(&format!("{resource} was created"))?;
    changed(store, &resource)
}

/// Checks the size of a resource's pages.
fn check_size(settings: &Settings) -> Result<(), Failure> {
    let most = PAGES_MAX_BYTES / entry_bytes(settings.replicas);
    if settings.partitions as usize > most {
        let Settings { partitions, replicas, .. } = settings;
        return Err(Failure::limit(format!(
            "{partitions} partitions with {replicas} replicas: limit {most}; make several resources"
        )));
    }
    Ok(())
}

pub(crate) fn changed(store: Store, resource: &str) -> Result<Json, Failure> {
    store.emit(&object([("event", "configured".into()), ("resource", resource.into())]));
    store.save()?;
    Ok(object([]))
}

pub(crate) fn configure(
    mut store: Store,
    args: &mut Args,
    config: Option<Json>,
) -> Result<Json, Failure> {
    take_group(&mut store, args)?;
    let Some(name) = args.text("resource")? else {
        if config.is_some() {
            return Err(Failure::bad_arguments("unknown argument `config`"));
        }
        store.want_plan("the group was configured")?;
        return changed(store, "");
    };

    let held = store.resource(&name)?;
    let mut settings = held.record.without_pins().map_err(damaged)?;
    take(&mut store, args, config, &mut settings)?;
    check_size(&settings)?;

    let before = held.settings();
    let is_resized =
        settings.partitions != before.partitions || settings.replicas != before.replicas;
    match take_together(&mut store, args, &name, &mut settings)? {
        Some(_) if settings.follows && held.record.pin_count() > 0 => return Err(no_pins(&name)),
        Some(anchor) => together::write(&held.path, &anchor)?,
        None => {
            if let Some(anchor) = together::anchor_name(&held)?.filter(|_| is_resized) {
                together::check(&store, (&name, &settings), &anchor)?;
            }
        }
    }

    tree::set(&held.path, &held.record.encode_with(&settings), None)?;
    if settings.replicas != held.settings().replicas {
        resize(&store, &held, &settings)?;
        loads::discard(&store)?;
    }

    store.want_plan(&format!("{name} was configured"))?;
    changed(store, &name)
}

/// Writes the pages again for another number of replicas. Members without a place lose the
/// partition in the same way as by a plan, the leader last.
fn resize(store: &Store, held: &Held, settings: &Settings) -> Result<(), Failure> {
    let count = settings.partitions;
    if count > RESIZED_MAX {
        let what = format!(
            "the number of replicas of {count} partitions cannot be changed: limit {RESIZED_MAX}"
        );
        return Err(Failure::limit(format!("{what}; create another resource")));
    }

    for path in (0..held.pages()).map(|number| page_path(held, 'p', number)) {
        if !store.affords(RESIZING_PAGE) {
            return Err(Failure::limit(
                "too much for one call: change `replicas` without the other settings",
            ));
        }
        if let Some(page) = tree::find(&path)? {
            tree::set(
                &path,
                &resize_page(&page.data, held.settings().replicas, settings.replicas),
                None,
            )?;
        }
    }
    Ok(())
}

pub(crate) fn pin(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let name = args.key("resource")?;
    let id = args.text("id")?;
    let held = store.resource(&name)?;
    let partition = take_partition(args)?;
    check_partition(&held, partition)?;
    if let Some(id) = &id {
        members::member(&store, id)?;
        if held.settings().follows {
            return Err(no_pins(&name));
        }
        check_room_for_pin(&held, partition, id)?;
    }

    tree::set(&held.path, &held.record.encode_with_pin(partition, id.as_deref()), None)?;
    let cause = match &id {
        Some(id) => format!("{name} {partition} was pinned to {id}"),
        None => format!("{name} {partition} is not pinned any more"),
    };
    store.want_plan(&cause)?;
    changed(store, &name)
}

fn no_pins(follower: &str) -> Failure {
    Failure::bad_arguments(format!(
        "`{follower}` can't have pins and be together with another resource; pin the other one"
    ))
}

/// Checks the limits on the pins of a resource. Above them, a pin can still go to an id that isn't
/// longer.
fn check_room_for_pin(held: &Held, partition: u32, id: &str) -> Result<(), Failure> {
    let mut count = 1;
    let mut bytes = id.len();
    for (pinned, other) in held.record.pins() {
        if pinned != partition {
            count += 1;
            bytes += other.len();
        } else if id.len() <= other.len() {
            return Ok(());
        }
    }

    if count > PINS_MAX || bytes > PINS_MAX_BYTES {
        return Err(Failure::limit(format!(
            "too many pins in this resource: limit {PINS_MAX}, with ids of {PINS_MAX_BYTES} bytes together; remove \
             some, or place partitions by `tags`"
        )));
    }
    Ok(())
}

pub(crate) fn freeze(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let undo = args.flag("undo")?;
    match args.text("resource")? {
        Some(name) => {
            let held = store.resource(&name)?;
            let settings =
                Settings { frozen: !undo, ..held.record.without_pins().map_err(damaged)? };
            tree::set(&held.path, &held.record.encode_with(&settings), None)?;
            store.want_plan(&format!("{name} was {}", if undo { "thawed" } else { "frozen" }))?;
            changed(store, &name)
        }
        None => {
            store.record.head.frozen = !undo;
            store.want_plan(if undo { "the group was thawed" } else { "the group was frozen" })?;
            changed(store, "")
        }
    }
}

pub(crate) fn maintenance(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let undo = args.flag("undo")?;
    store.record.head.maintenance = if undo { Maintenance::Off } else { Maintenance::Manual };
    store.record.head.lost = 0;
    store.want_plan(if undo { "maintenance is over" } else { "maintenance began" })?;
    changed(store, "")
}
