//! The assignment: shares partitions, with their replicas and leaders, among the members of a
//! group.
//!
//! | to | read |
//! |---|---|
//! | know what is stored, and how partitions are handed over | `core/planner/src/layout` |
//! | follow a member that joins, leaves or is lost | `members.rs`, `loss.rs`, `sweep.rs` |
//! | follow a plan | `plan.rs`, `parts.rs`, `propose.rs`, `rules.rs`, `loads.rs` |
//! | follow a planner of a user | `external.rs`, `origins.rs` |
//! | follow a hand-over, and see how former owners are fenced | `handover.rs`, `guards.rs` |
//! | see resources, offsets and queries | `resources.rs`, `removal.rs`, `offsets.rs`, `views.rs` |
//! | know how work is bounded and continued | `store.rs`, `work.rs` |
//!
//! Recovery needs no plan: it begins in the entry that ends a session, and other replicas lead what
//! the member led. Balance needs a plan: the cluster's leader runs the planner outside apply and
//! calls `propose` with the result, just like a planner of a user. Promises and limits:
//! docs/recipes/assignment.md.

mod due;
mod external;
mod guards;
mod handover;
mod invariant;
mod late;
mod listing;
mod loads;
mod loss;
mod members;
mod names;
mod offsets;
mod origins;
mod page;
mod parts;
mod plan;
mod propose;
mod removal;
mod request;
mod resources;
mod rules;
mod scanner;
mod store;
mod sweep;
mod together;
mod views;
mod weights;
mod work;

use quorate_guest::{
    Args, Closed, Descriptor, Failure, Interest, Json, Method, Outcome, Recipe, export, tree,
};

use crate::store::Store;

/// The recipe `assignment`.
#[derive(Debug)]
pub struct Assignment;
export!(Assignment);

const METHODS: &[Method] = &[
    Method::call("create", "group, resource, partitions, replicas?, strategy?, spread?, ... -> {}"),
    Method::call("configure", "group, resource?, and what `create` takes -> {}"),
    Method::call("weigh", "group, resource, dimension?, first?, weights -> {}"),
    Method::call("report", "group, id, resource, dimension?, loads: [[partition, load]] -> stored"),
    Method::call("delete", "group, resource? -> {}"),
    Method::call(
        "join",
        "group, id, region?, zone?, rack?, capacity?, limits?, tags?, meta?, grace-ms?, takeover? -> number, token, returned",
    ),
    Method::call("leave", "group, id -> {}"),
    Method::call("drain", "group, id, undo?, stopping? -> {}"),
    Method::call("late", "group, id, orders, waited-ms? -> {}; a member has unconfirmed orders"),
    Method::call(
        "confirm",
        "group, id, resource, partitions: [[partition, epoch]] -> confirmed, stale?",
    ),
    Method::call("guard", "group, id, resource, partition, epoch -> path, token"),
    Method::call("pin", "group, resource, partition, id? -> {}; without an id the pin is removed"),
    Method::call("freeze", "group, resource?, undo? -> {}"),
    Method::call("maintenance", "group, undo? -> {}"),
    Method::call("propose", "a piece of a plan, in bytes -> applied, outdated, refused?"),
    Method::call("elect", "group, name -> token, path; the caller is the planner"),
    Method::call("resign", "group, name -> {}"),
    Method::call("planned", "group, token, request, applied?, outdated?, refused?, error? -> {}"),
    Method::call("set-offsets", "group, resource, offsets: [[partition, offset]] -> {}"),
    Method::call("commit", "group, resource, offsets: [[partition, offset, epoch]], rewind? -> {}"),
    Method::call("ends", "group, resource, offsets: [[partition, end]], reset? -> {}"),
    Method::query("invariant", "after? -> next?, or what must not be"),
    Method::query("groups", "after?, limit? -> groups, next?"),
    Method::query("group", "group, after? -> resources, next?, maintenance?, plans?, ..."),
    Method::query("members", "group, after?, limit? -> members, next?"),
    Method::query("resource", "group, resource -> its settings"),
    Method::query("partitions", "group, resource, after?, limit? -> partitions, next?"),
    Method::query("offsets", "group, resource, after?, limit? -> offsets, next?"),
    Method::query(
        "plan",
        "group -> arguments for `propose`, each after its length; the leader asks it",
    ),
];

impl Recipe for Assignment {
    fn describe() -> Descriptor {
        Descriptor {
            name: "assignment",
            version: "1.1.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            session_closed: Some(Interest::Touched),
        }
    }

    fn init() -> Result<(), Failure> {
        Ok(["g", "planning", due::FOLDER].into_iter().try_for_each(tree::ensure)?)
    }

    fn call_bytes(method: &str, args: &[u8]) -> Option<Result<Json, Failure>> {
        Some(match method {
            "propose" => propose::propose(args),
            "create" => with_data(args, "config", resources::create),
            "configure" => with_data(args, "config", |group, args, config| {
                resources::configure(Store::open_without_roster(group)?, args, config)
            }),
            "join" => with_data(args, "meta", |group, args, meta| {
                members::join(Store::open(group)?, args, meta)
            }),
            "weigh" => with_list(args, &weights::WEIGHTS, |group, args, weights| {
                weights::weigh(Store::open_without_roster(group)?, args, weights)
            }),
            "report" => with_list(args, &weights::LOADS, |group, args, rows| {
                weights::report(Store::open(group)?, args, rows)
            }),
            "set-offsets" => with_list(args, &offsets::SET, |group, args, rows| {
                offsets::set(Store::open(group)?, args, rows)
            }),
            "confirm" => with_list(args, &handover::CONFIRMED, |group, args, rows| {
                handover::confirm(Store::open(group)?, args, rows)
            }),
            "commit" => with_list(args, &offsets::COMMITTED, |group, args, rows| {
                offsets::commit(Store::open(group)?, args, rows)
            }),
            "ends" => with_list(args, &offsets::ENDS, |group, args, rows| {
                offsets::ends(&Store::open_without_roster(group)?, args, rows)
            }),
            _ => return None,
        })
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        let group = args.key("group")?;
        let reply = match method {
            "leave" => members::leave(Store::open(&group)?, args),
            "drain" => members::drain(Store::open(&group)?, args),
            "late" => late::late(Store::open(&group)?, args),
            "elect" => external::elect(&Store::open_without_roster(&group)?, args),
            "resign" => external::resign(&Store::open_without_roster(&group)?, args),
            "planned" => external::planned(&Store::open_without_roster(&group)?, args),
            "guard" => guards::guard(Store::open(&group)?, args),
            "delete" => removal::delete(Store::open_without_roster(&group)?, args),
            "pin" => resources::pin(Store::open_without_roster(&group)?, args),
            "freeze" => resources::freeze(Store::open_without_roster(&group)?, args),
            "maintenance" => resources::maintenance(Store::open_without_roster(&group)?, args),
            _ => Err(Failure::unknown_method(method)),
        };
        reply.map(Outcome::Reply)
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        match method {
            "groups" => return views::groups(args),
            "plan" => return plan::plan(args),
            "invariant" => return invariant::check(args),
            _ => {}
        }

        let group = args.key("group")?;
        match method {
            "group" => views::group(&Store::open_without_roster(&group)?, args),
            "members" => views::members(&Store::open(&group)?, args),
            "resource" => views::resource(&Store::open_without_roster(&group)?, args),
            "partitions" => views::partitions(&Store::open_without_roster(&group)?, args),
            "offsets" => offsets::list(&Store::open_without_roster(&group)?, args),
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn session_closed(closed: &Closed) -> Result<(), Failure> {
        loss::session_closed(closed)
    }

    fn timer(name: &str, _payload: &[u8]) -> Result<(), Failure> {
        work::timer(name)
    }
}

/// Runs a method whose arguments have a field with data of the application.
fn with_data(
    bytes: &[u8],
    field: &str,
    method: impl FnOnce(&str, &mut Args, Option<Json>) -> Result<Json, Failure>,
) -> Result<Json, Failure> {
    let (mut args, data) = request::with_data(bytes, field)?;
    let reply = method(&args.key("group")?, &mut args, data)?;
    args.finish().map(|()| reply)
}

/// Runs a method whose arguments have a long list of integers.
fn with_list(
    bytes: &[u8],
    list: &request::List,
    method: impl FnOnce(&str, &mut Args, &[u64]) -> Result<Json, Failure>,
) -> Result<Json, Failure> {
    let (mut args, numbers) = request::with_list(bytes, list)?;
    let reply = method(&args.key("group")?, &mut args, &numbers)?;
    args.finish().map(|()| reply)
}

#[cfg(test)]
mod tests;
