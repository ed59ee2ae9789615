//! Members: joining, taking over, leaving and draining.
//!
//! State of a member: `n/<number>`, its description as JSON for clients; its seat in the roster,
//! for planning; `m/<id>`, an ephemeral znode whose czxid is its token, or `a/<id>` without a
//! session. Not here: lost members (`loss.rs`), and what these changes mean for partitions
//! (`sweep.rs`).

use quorate_guest::{Args, Failure, Json, Lifetime, SessionId, context, events, object, tree};
use quorate_planner::{
    Standing,
    layout::{
        DIMENSIONS_MAX, MEMBERS_MAX, Maintenance, Seat, backlog, free_number, retire, set_token,
        token,
    },
};

use crate::{
    late, loads, loss, names,
    store::{self, Store},
    sweep::{self, Cause},
};

/// Maximum grace period, in ms: one day.
const GRACE_MAX_MS: u64 = 24 * 3600 * 1000;

/// Levels of zones, the widest first.
pub(crate) const ZONES: [&str; 3] = ["region", "zone", "rack"];

/// What `join` says about a member.
struct Joining {
    seat: Seat,
    grace: Option<u64>,
    shown: Json,
}

fn joining(store: &mut Store, args: &mut Args) -> Result<Joining, Failure> {
    let share = args.number("capacity", 1..=1_000_000)?;
    let max = args.number("max", 1..=u64::from(u32::MAX))?;
    let grace = args.number("grace-ms", 1..=GRACE_MAX_MS)?;
    let mut seat = Seat {
        standing: Some(Standing::Present),
        share: share.unwrap_or(1) as u32,
        max: max.unwrap_or_default() as u32,
        capacity: [u64::MAX; DIMENSIONS_MAX],
        ..Seat::default()
    };
    let mut shown =
        object([("capacity", share.into()), ("max", max.into()), ("grace-ms", grace.into())]);

    let zones = [args.text(ZONES[0])?, args.text(ZONES[1])?, args.text(ZONES[2])?];
    seat.zones = names::zones(store, &zones)?;
    for (field, zone) in ZONES.into_iter().zip(zones) {
        shown.set(field, zone);
    }
    if let Some(tags) = args.json("tags") {
        seat.tags = names::tag_bits(store, "tags", &tags, 0)?;
        shown.set("tags", tags);
    }
    if let Some(limits) = args.json("limits") {
        let wrong = || {
            Failure::bad_arguments(
                "`limits` has an integer for each dimension, such as {\"disk\":500}",
            )
        };
        let Json::Object(fields) = &limits else { return Err(wrong()) };
        for (name, room) in fields {
            seat.capacity[names::dimension(store, name)?] = room.as_u64().ok_or_else(wrong)?;
        }
        loads::include_capacities_of(store, &seat)?;
        shown.set("limits", limits);
    }

    store.record.head.limited |= seat.max > 0 || seat.capacity != [u64::MAX; DIMENSIONS_MAX];
    Ok(Joining { seat, grace, shown })
}

/// Returns the number of a member and its session, which is `None` during the grace period.
pub(crate) fn find(store: &Store, id: &str) -> Result<Option<(u16, Option<SessionId>)>, Failure> {
    for folder in ["/m/", "/a/"] {
        if let Some(node) = tree::find(&[&store.path, folder, id].concat())? {
            return Ok(Some((number_in(&node.data), node.stat.ephemeral_owner)));
        }
    }
    Ok(None)
}

/// Returns the number with which a member's znode begins.
pub(crate) fn number_in(data: &[u8]) -> u16 {
    data.first_chunk().map_or(0, |two| u16::from_le_bytes(*two))
}

/// Returns the number of a member that belongs to the caller's session.
pub(crate) fn own(store: &Store, id: &str) -> Result<u16, Failure> {
    let session = context::session()?;
    match find(store, id)? {
        Some((number, Some(owner))) if owner == session => Ok(number),
        _ => Err(Failure::not_owner(format!(
            "this session is not the member `{id}`: it left, or was taken over"
        ))),
    }
}

/// Returns the number of a member, also during its grace period.
pub(crate) fn member(store: &Store, id: &str) -> Result<u16, Failure> {
    let found = find(store, id)?.map(|(number, _)| number);
    found.ok_or_else(|| {
        Failure::not_found(format!("the group `{}` has no member `{id}`", store.name))
    })
}

/// Returns the path of a member's description.
pub(crate) fn shown_path(store: &Store, number: u16) -> String {
    format!("{}/n/{number:05}", store.path)
}

/// Returns an encoded object that has at least one field, with more fields at its beginning. These
/// end with a comma.
pub(crate) fn with_fields(fields: &str, object: &[u8]) -> Json {
    Json::Raw([b"{", fields.as_bytes(), object.get(1..).unwrap_or_default()].concat())
}

/// Who had the id of a joining member before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Predecessor {
    None,
    /// The caller's session, which only describes the member again.
    SameSession,
    /// Another session, which loses the membership.
    OtherSession(SessionId),
    /// A member in its grace period.
    Away,
}

/// Returns the number for a joining member, and who has it now.
fn number_for(
    store: &mut Store,
    id: &str,
    session: SessionId,
) -> Result<(u16, Predecessor), Failure> {
    let mut known = find(store, id)?;
    if let Some((number, None)) = known {
        if loss::handle_postponed(store, id, number)? {
            known = find(store, id)?;
        }
    }

    match known {
        Some((number, Some(owner))) if owner == session => Ok((number, Predecessor::SameSession)),
        Some((number, Some(owner))) => Ok((number, Predecessor::OtherSession(owner))),
        Some((number, None)) => Ok((number, Predecessor::Away)),
        None => match free_number(store.roster()) {
            Some(number) => Ok((number, Predecessor::None)),
            None => Err(Failure::limit(format!(
                "the group `{}` has as many members as it can: limit {MEMBERS_MAX}, with those that have just left",
                store.name
            ))),
        },
    }
}

pub(crate) fn join(mut store: Store, args: &mut Args, meta: Option<Json>) -> Result<Json, Failure> {
    let session = context::session()?;
    let id = args.key("id")?;
    let takeover = args.flag("takeover")?;
    let Joining { mut seat, grace, mut shown } = joining(&mut store, args)?;

    let (number, predecessor) = number_for(&mut store, &id, session)?;
    if matches!(predecessor, Predecessor::OtherSession(_)) && !takeover && grace.is_none() {
        return Err(Failure::conflict(format!(
            "`{id}` is a member by another session; `takeover` ends that one"
        )));
    }

    let before = Seat::read(store.roster(), number);
    if before.standing == Some(Standing::Drained)
        && (predecessor == Predecessor::SameSession || !is_drained_for_stop(&store, number)?)
    {
        seat.standing = Some(Standing::Drained);
    }
    seat.write(store.roster_mut(), number);
    if predecessor == Predecessor::None {
        store.want_plan(&format!("{id} joined"))?;
    } else if before != seat {
        store.want_plan(&format!("{id} returned"))?;
    }

    let path = format!("{}/m/{id}", store.path);
    if predecessor != Predecessor::SameSession {
        end_predecessor(&mut store, &id, number, predecessor)?;
        tree::create(&path, &number.to_le_bytes(), Lifetime::Ephemeral(session))?;
        count_arrival(&mut store);
    }
    let token = tree::get(&path)?.stat.czxid;

    shown.set("id", id.as_str());
    shown.set("number", u64::from(number));
    shown.set("meta", meta);
    let shown = shown.encode();
    store::put(&shown_path(&store, number), &shown)?;
    store.emit(&with_fields(&format!(r#""event":"joined","token":{token},"#), &shown));

    if predecessor != Predecessor::SameSession {
        // From here on, lower epochs are refused, also in partitions that the sweep hasn't reached.
        set_token(store.roster_mut(), number, token);
    }
    sweep::start(&mut store)?;
    store.save()?;

    let returned = matches!(predecessor, Predecessor::OtherSession(_) | Predecessor::Away);
    Ok(object([
        ("number", u64::from(number).into()),
        ("token", token.into()),
        ("path", path.into()),
        ("returned", returned.into()),
    ]))
}

/// Ends the membership or the grace period of the process that had an id before.
fn end_predecessor(
    store: &mut Store,
    id: &str,
    number: u16,
    predecessor: Predecessor,
) -> Result<(), Failure> {
    match predecessor {
        Predecessor::OtherSession(session) => {
            take_away(store, id, session, "taken over by another session")?;
            sweep::request(store, number, Cause::Replaced);
        }
        Predecessor::Away => {
            loss::stop_waiting(store, id)?;
            let is_swept = backlog(store.roster(), number).is_none();
            sweep::request(store, number, if is_swept { Cause::Presence } else { Cause::Replaced });
        }
        Predecessor::None | Predecessor::SameSession => {}
    }
    Ok(())
}

/// Takes a membership away from its session, which gets a notice with the reason.
pub(crate) fn take_away(
    store: &Store,
    id: &str,
    session: SessionId,
    reason: &str,
) -> Result<(), Failure> {
    let path = format!("{}/m/{id}", store.path);
    let notice = object([
        ("lost", "assignment".into()),
        ("group", store.name.as_str().into()),
        ("id", id.into()),
        ("token", tree::get(&path)?.stat.czxid.into()),
        ("reason", reason.into()),
    ]);

    tree::delete(&path, None)?;
    events::notify(session, &notice);
    late::forget(store, id)
}

/// Returns the path of the znode that says which process has drained itself in order to stop.
fn stopping_path(store: &Store, number: u16) -> String {
    format!("{}/s/{number}", store.path)
}

/// Returns whether the latest process of a drained member has drained it in order to stop.
fn is_drained_for_stop(store: &Store, number: u16) -> Result<bool, Failure> {
    let stopping = store::data_of(&stopping_path(store, number))?;
    Ok(stopping == token(store.roster(), number).to_le_bytes())
}

/// Ends automatic maintenance when as many members have joined as were lost. Then the cause was a
/// network problem or a restart.
fn count_arrival(store: &mut Store) {
    let group = &mut store.record.head;
    group.lost = group.lost.saturating_sub(1);
    if group.lost == 0 && group.maintenance == Maintenance::Automatic {
        group.maintenance = Maintenance::Off;
    }
}

/// Removes a member for good.
pub(crate) fn remove(store: &mut Store, id: &str, number: u16, why: &str) -> Result<(), Failure> {
    retire(store.roster_mut(), number);
    tree::delete(&shown_path(store, number), None)?;
    sweep::request(store, number, Cause::Presence);

    store.want_plan(&format!("{id} left: {why}"))?;
    store.emit(&object([
        ("event", "left".into()),
        ("id", id.into()),
        ("number", u64::from(number).into()),
        ("reason", why.into()),
    ]));
    Ok(())
}

/// Ends the caller's membership. A member with a grace period keeps its place for that time, unless
/// it is drained.
pub(crate) fn leave(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let id = args.key("id")?;
    let number = own(&store, &id)?;

    tree::delete(&format!("{}/m/{id}", store.path), None)?;
    late::forget(&store, &id)?;
    let is_drained = Seat::read(store.roster(), number).standing == Some(Standing::Drained);
    if !is_drained && loss::has_grace(&store, number)? {
        loss::lose(&mut store, &id, number)?;
    } else {
        remove(&mut store, &id, number, "it said so")?;
    }

    sweep::start(&mut store)?;
    store.save()?;
    Ok(object([]))
}

/// Drains a member, so that its partitions move to others, or ends the draining.
pub(crate) fn drain(mut store: Store, args: &mut Args) -> Result<Json, Failure> {
    let id = args.key("id")?;
    let undo = args.flag("undo")?;
    let is_stopping = args.flag("stopping")?;
    let number = if is_stopping { own(&store, &id)? } else { member(&store, &id)? };
    let mut seat = Seat::read(store.roster(), number);

    // A drain for a stop ends with its process. That of an operator lasts.
    let path = stopping_path(&store, number);
    if !is_stopping || undo {
        store::discard(&path)?;
    } else if seat.standing != Some(Standing::Drained) {
        tree::ensure(&store.child("s"))?;
        store::put(&path, &token(store.roster(), number).to_le_bytes())?;
    }

    seat.standing = Some(match (undo, seat.away) {
        (false, _) => Standing::Drained,
        (true, true) => Standing::Away,
        (true, false) => Standing::Present,
    });
    seat.write(store.roster_mut(), number);

    store.want_plan(&format!("{id} {}", if undo { "takes part again" } else { "is drained" }))?;
    store.emit(&object([
        ("event", "drained".into()),
        ("id", id.into()),
        ("number", u64::from(number).into()),
        ("undone", undo.into()),
    ]));
    store.save()?;
    Ok(object([]))
}
