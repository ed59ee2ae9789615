//! Planners of users: their election, the requests for their plans, and the time after which the
//! built-in planner steps in.
//!
//! | znode of the group | content |
//! |---|---|
//! | `planner` | the name of the elected planner; ephemeral, and its czxid is the token |
//! | `due` | since when a plan is due (8 bytes), and why. Its mzxid identifies the request |
//! | `deadline` | the name of the agenda's item that lets the built-in planner step in |
//! | `step-in` | exists from then until the built-in planner has completed a plan |
//! | `failure` | why the last plan has failed |
//!
//! Not here: checking and applying the pieces of a plan (`propose.rs`).

use quorate_guest::{Args, Failure, Json, Lifetime, agenda, context, object, tree};
use quorate_planner::Rule;

use crate::{
    due::{self, Due},
    origins,
    propose::{self, Outcome},
    store::{self, Store},
};

/// Asks the external planner for a plan, and sets the time at which the built-in one steps in.
pub(crate) fn request(store: &Store, cause: &str) -> Result<(), Failure> {
    let was_due = mark_due(store, cause)?;

    // Further changes don't extend the time of a planner that hasn't answered the first one.
    let path = store.child("deadline");
    match tree::find(&path)? {
        Some(_) if was_due => return Ok(()),
        Some(node) => agenda::strike(due::FOLDER, &String::from_utf8_lossy(&node.data))?,
        None => {}
    }

    let at = context::now_ms() + store.time_limits()?.step_in_ms;
    let item = due::add(at, &Due::StepIn { group: store.name.clone() })?;
    store::put(&path, item.as_bytes())
}

/// Writes the request. Returns whether there was one already, whose time and cause stay.
fn mark_due(store: &Store, cause: &str) -> Result<bool, Failure> {
    let path = store.child("due");
    if let Some(node) = tree::find(&path)? {
        tree::set(&path, &node.data, None)?;
        return Ok(true);
    }

    let data = [&context::now_ms().to_le_bytes(), cause.as_bytes()].concat();
    tree::create(&path, &data, Lifetime::Persistent)?;
    Ok(false)
}

/// Forgets the time at which the built-in planner steps in, so that the next request sets it.
pub(crate) fn cancel_deadline(store: &Store) -> Result<(), Failure> {
    let path = store.child("deadline");
    if let Some(node) = tree::find(&path)? {
        agenda::strike(due::FOLDER, &String::from_utf8_lossy(&node.data))?;
        tree::delete(&path, None)?;
    }
    Ok(())
}

/// Handles an item of the agenda that [`request`] has added.
pub(crate) fn time_is_over(store: &mut Store, item: &str) -> Result<(), Failure> {
    let path = store.child("deadline");
    if store::data_of(&path)? != item.as_bytes() {
        return Ok(());
    }

    tree::delete(&path, None)?;
    store::put(&store.child("step-in"), b"")?;
    store.want_built_in_plan("the built-in planner stepped in")
}

/// Returns whether the built-in planner has to assign external partitions without an owner.
pub(crate) fn is_stepping_in(store: &Store) -> Result<bool, Failure> {
    Ok(store.record.head.has_external && tree::exists(&store.child("step-in"))?.is_some())
}

/// Makes the caller the group's planner, unless there is one.
pub(crate) fn elect(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let name = args.key("name")?;
    if !store.record.head.has_external {
        return Err(Failure::bad_arguments(format!(
            "the group `{}` has no resource with the strategy `external`; create or configure one",
            store.name
        )));
    }

    let path = store.child("planner");
    if let Some(node) = tree::find(&path)? {
        let other = String::from_utf8_lossy(&node.data);
        return Err(Failure::conflict(format!("the group has the planner `{other}`")));
    }
    tree::create(&path, name.as_bytes(), Lifetime::Ephemeral(context::session()?))?;

    // A new planner may have other logic than the one before.
    mark_due(store, "a planner was elected")?;
    Ok(object([("token", store.zxid.into()), ("path", path.into())]))
}

/// Ends the caller's time as the planner.
pub(crate) fn resign(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let name = args.key("name")?;
    let session = context::session()?;
    let path = store.child("planner");

    let is_own = tree::find(&path)?.is_some_and(|node| {
        node.stat.ephemeral_owner == Some(session) && node.data == name.as_bytes()
    });
    if !is_own {
        return Err(not_the_planner());
    }
    tree::delete(&path, None)?;
    Ok(object([]))
}

fn not_the_planner() -> Failure {
    Failure::not_owner("this session is not the group's planner")
}

/// Returns the name of the planner, if the caller is the one with this token.
pub(crate) fn own_name(store: &Store, token: u64) -> Result<String, Failure> {
    let session = context::session()?;
    let node = tree::find(&store.child("planner"))?
        .filter(|node| node.stat.czxid == token && node.stat.ephemeral_owner == Some(session));
    Ok(String::from_utf8_lossy(&node.ok_or_else(not_the_planner)?.data).into_owned())
}

/// Records the end of a plan. It answers the request if `request` is still the newest one.
pub(crate) fn planned(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let token = args.number("token", 0..=u64::MAX)?;
    let name = own_name(store, args.need("token", token)?)?;
    let request = args.number("request", 0..=u64::MAX)?;
    let outcome = take_outcome(args)?;

    if let Some(error) = args.text("error")? {
        let failure = format!("{name}: {}", propose::shortened(&error));
        store::put(&store.child("failure"), failure.as_bytes())?;
        return Ok(object([]));
    }
    store::discard(&store.child("failure"))?;

    let path = store.child("due");
    let due = tree::find(&path)?;
    if !outcome.is_empty() {
        let cause = due.as_ref().and_then(|due| due.data.get(8..)).unwrap_or_default();
        let cause = format!("{}: {}", origins::shortened(&name), String::from_utf8_lossy(cause));
        propose::remember(store, &cause, &outcome.shown())?;
    }

    if due.is_some_and(|due| Some(due.stat.mzxid) == request) {
        tree::delete(&path, None)?;
    }
    Ok(object([]))
}

/// Takes the sums of a plan's pieces.
fn take_outcome(args: &mut Args) -> Result<Outcome, Failure> {
    let count = |args: &mut Args, name: &str| {
        args.number(name, 0..=u64::from(u32::MAX)).map(|count| count.unwrap_or(0) as u32)
    };
    let mut outcome = Outcome {
        applied: count(args, "applied")?,
        outdated: count(args, "outdated")?,
        ..Outcome::default()
    };

    if let Some(refused) = args.json("refused") {
        let mut refused = args.of(refused)?;
        for rule in Rule::ALL {
            outcome.refused[rule as usize] = count(&mut refused, rule.name())?;
        }
        refused.finish()?;
    }
    Ok(outcome)
}

/// Adds the state of the external planner to the answer of the query `group`.
pub(crate) fn describe(store: &Store, answer: &mut Json) -> Result<(), Failure> {
    if !store.record.head.has_external {
        return Ok(());
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

    for (field, name) in [("planner", "planner"), ("planner-failure", "failure")] {
        answer.set(field, tree::find(&store.child(name))?.map(|node| text(&node.data)));
    }
    if let Some((since, cause)) = store::data_of(&store.child("due"))?.split_first_chunk() {
        answer.set("planner-due", text(cause));
        answer.set("planner-due-ms", context::now_ms().saturating_sub(u64::from_le_bytes(*since)));
    }
    Ok(())
}
