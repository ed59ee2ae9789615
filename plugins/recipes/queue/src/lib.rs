//! The queue: priorities, delays, deduplication, visibility timeouts, dead letters, a maximum size,
//! and fair order.
//!
//! State of a queue, below `q/<key>` with its settings: `i/<id>` has the items' bodies;
//! `r/<rank>-<id>` the ready items, by rank (999 minus the priority) and age, with the attempts so
//! far; `f/<id>` the items in flight, ephemeral in the taker's session, with the czxid as token;
//! `t` the agenda of delays and visibility timeouts; `u/<dedup>` the item with this dedup key;
//! `x/<id>` the dead letters; `w` and `p` the lines of takers, and of putters that wait for room
//! (see `quorate_guest::line`).
//!
//! Promises (docs/recipes/queue.md): an item belongs to one taker at a time, and is given out again
//! until it is acknowledged or dead; of two items with the same priority, the older one goes first,
//! also after it was returned; takers and putters are served in order. Not here: exactly-once work.
//! If a taker fails after its work and before its acknowledgement, another one gets the item.

mod backlog;
mod methods;
mod state;

use quorate_guest::{
    Args, Closed, Descriptor, Failure, Interest, Json, Lifetime, LostCall, Method, Opaque, Outcome,
    Recipe, agenda, budget, context, export, line, object, page, timers, tree,
};

use state::QueueState;

/// The recipe `queue`.
#[derive(Debug)]
pub struct Queue;
export!(Queue);

const METHODS: &[Method] = &[
    Method::parks(
        "put",
        "key, data or items, priority?, delay-ms?, dedup?, wait-ms?, holder? -> ids, duplicates; parks while full",
    ),
    Method::parks(
        "take",
        "key, max?, visibility-ms?, wait-ms?, holder? -> items; parks until there is one",
    ),
    Method::call("ack", "key, id and token, or items -> acked, stale?"),
    Method::call(
        "nack",
        "key, id, token, delay-ms?, reason?, unused? -> dead; unused: not counted as an attempt",
    ),
    Method::call("extend", "key, id, token, visibility-ms? -> due-ms"),
    Method::call(
        "configure",
        "key, max?, visibility-ms?, attempts?, dead-max?, retry-delay-ms?, retry-delay-max-ms? -> the settings; makes it if need be",
    ),
    Method::call("revive", "key, id -> {}; a dead letter is an item again"),
    Method::call("drop", "key, id -> {}; a dead letter is forgotten"),
    Method::call("purge", "key, next?, up-to? -> purged, up-to, next?; ready and delayed items"),
    Method::call("delete", "key -> {}; only an empty queue"),
    Method::query(
        "stats",
        "key -> ready, delayed, in-flight, dead, dead-dropped, takers, putters and the settings",
    ),
    Method::query("peek", "key, after?, limit? -> items, next?; the ready items, in order"),
    Method::query("dead-letters", "key, after?, limit? -> items, next?"),
];

// The folders of a queue. Their names are short because every byte of a path costs fuel.
const ITEMS: &str = "i";
const READY: &str = "r";
const IN_FLIGHT: &str = "f";
const AGENDA: &str = "t";
const DEDUP_KEYS: &str = "u";
const DEAD_LETTERS: &str = "x";
const TAKERS: &str = "w";
const PUTTERS: &str = "p";
const FOLDERS: [&str; 8] =
    [ITEMS, READY, IN_FLIGHT, AGENDA, DEDUP_KEYS, DEAD_LETTERS, TAKERS, PUTTERS];

// What an entry of the agenda is for.
const DELAY_ENDS: &str = "d";
const DELIVERY_ENDS: &str = "f";

const PRIORITY_MAX: u64 = 999;
/// Maximum number of items in one call. The call writes four znodes for each of them, and those of
/// served waiters.
const BATCH_MAX: usize = 24;
/// Maximum size of an item, of a put and of an answer, encoded, in bytes. The fuel of a call allows
/// no more.
const ITEM_MAX_BYTES: usize = 32 * 1024;
const BATCH_MAX_BYTES: usize = 32 * 1024;
/// Maximum size of a put that waits for room, in bytes. A later run has to take it apart again. It
/// is also the size up to which the fuel is enough for every put with several items.
const WAITING_MAX_BYTES: usize = 16 * 1024;
/// Maximum delay and visibility timeout, in ms: 30 days.
const DELAY_MAX_MS: u64 = 30 * 24 * 3600 * 1000;

/// The fields that the queue only stores.
const OPAQUE: Opaque = &["data", "reason"];

/// Fuel for checking one item of a put, and for adding it, without its data.
const CHECK_FUEL: u64 = 16_000;
const ADMIT_FUEL: u64 = 22_000;
/// Fuel for taking or returning one item, without its data.
const ITEM_FUEL: u64 = 40_000;
/// Fuel for reading and copying the data of the largest item, as a dead letter or an answer needs
/// it.
const DATA_FUEL: u64 = 400_000;
/// Fuel for each byte of a waiting put, which has to be taken apart.
const WAITING_BYTE_FUEL: u64 = 60;
/// A run with this much fuel has done nothing yet. It can add the largest waiting put, whatever the
/// estimates say.
const FRESH_FUEL: u64 = 1_900_000;
/// Maximum number of znodes that are written for one item.
const ITEM_WRITES: u32 = 8;

impl Recipe for Queue {
    fn describe() -> Descriptor {
        Descriptor {
            name: "queue",
            version: "1.1.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            session_closed: Some(Interest::Touched),
        }
    }

    fn init() -> Result<(), Failure> {
        Ok(tree::ensure("q")?)
    }

    fn opaque(_method: &str) -> Opaque {
        OPAQUE
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        let name = args.key("key")?;
        if matches!(method, "put" | "take" | "configure") {
            create_if_missing(&name)?;
        }

        let queue = QueueState::find(&name)?;
        match method {
            "put" => methods::put(&queue, args),
            "take" => methods::take(&queue, args),
            "ack" => methods::ack(&queue, args),
            "nack" => methods::nack(&queue, args),
            "extend" => methods::extend(&queue, args),
            "configure" => methods::configure(&queue, &name, args),
            "revive" => methods::revive(&queue, args),
            "drop" => methods::drop_dead_letter(&queue, args),
            "purge" => backlog::purge(&queue, args),
            "delete" => methods::delete(&queue, &name),
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        let queue = QueueState::find(&args.key("key")?)?;
        match method {
            "stats" => {
                let [all, ready, in_flight, dead, takers, putters] = [
                    queue.count(ITEMS)?,
                    queue.count(READY)?,
                    queue.count(IN_FLIGHT)?,
                    queue.count(DEAD_LETTERS)?,
                    queue.count(TAKERS)?,
                    queue.count(PUTTERS)?,
                ];
                Ok(object([
                    ("ready", ready.into()),
                    ("delayed", all.saturating_sub(ready + in_flight).into()),
                    ("in-flight", in_flight.into()),
                    ("dead", dead.into()),
                    ("takers", takers.into()),
                    ("putters", putters.into()),
                    ("max", queue.max.into()),
                    ("visibility-ms", queue.visibility.into()),
                    ("attempts", queue.attempts.into()),
                    ("dead-max", queue.dead_max.into()),
                    ("dead-dropped", queue.dead_dropped()?.into()),
                    ("retry-delay-ms", queue.retry_delay_first.into()),
                    ("retry-delay-max-ms", queue.retry_delay_max.into()),
                ]))
            }
            "peek" => backlog::peek(&queue, args),
            "dead-letters" => {
                let after = args.text("after")?;
                let limit = args.number("limit", 1..=100)?.unwrap_or(10) as u32;
                page::list(
                    "items",
                    &queue.folder(DEAD_LETTERS),
                    "",
                    page::Request { after, limit },
                    |child| {
                        let (mut dead_letter, data) = unpack(&child.node.data)?;
                        dead_letter.set("data", Json::Raw(data.into()));
                        dead_letter.set("id", child.name.as_str());
                        Ok(dead_letter)
                    },
                )
            }
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn session_closed(closed: &Closed) -> Result<(), Failure> {
        let mut names: Vec<&str> = Vec::new();
        for (done, gone) in closed.removed.iter().enumerate() {
            let [_, name, folder, id] = gone.name.split('/').collect::<Vec<_>>()[..] else {
                continue;
            };
            if folder == IN_FLIGHT {
                let others = (closed.removed.len() - done) as u64;
                take_from_ended_session(name, id, &Json::stored(&gone.node.data)?, others)?;
            }
            if names.last() != Some(&name) {
                names.push(name);
            }
        }

        // Each queue is served in its own entry, because a session can have items of many queues.
        names
            .into_iter()
            .try_for_each(|name| Ok(timers::set(&format!("q/{name}"), context::now_ms(), b"")?))
    }

    fn call_lost(lost: &LostCall) -> Result<(), Failure> {
        let (name, folders) = line::waits_in(&lost.note)?;
        line::leave(&name, &folders)?;
        // Putters behind a put with many items may have room now.
        match folders.first().and_then(|folder| folder.split('/').nth(1)) {
            Some(name) => QueueState::find(name)?.serve(),
            None => Ok(()),
        }
    }

    fn timer(name: &str, _payload: &[u8]) -> Result<(), Failure> {
        let Some(key) = name.split('/').nth(1).filter(|_| tree::exists(name) != Ok(None)) else {
            return Ok(());
        };

        let queue = QueueState::find(key)?;
        if !name.ends_with("/t") || name.split('/').count() < 3 {
            return queue.serve();
        }

        while budget::allows(ITEM_FUEL + DATA_FUEL, ITEM_WRITES) {
            let Some(due) = agenda::due(name, 1)?.pop() else { break };
            queue.handle_due(key, &Json::stored(&due)?)?;
        }
        agenda::arm(name)?;
        queue.serve()
    }
}

/// Why an item returns, for its dead letter.
const SESSION_ENDED: &str = "the session of its taker has ended";

/// Returns an item whose taker's session has ended. That needs the item's data, so it is left to
/// the agenda if the budget might not be enough for the `others` of this hook afterwards.
fn take_from_ended_session(
    name: &str,
    id: &str,
    delivery: &Json,
    others: u64,
) -> Result<(), Failure> {
    let agenda = ["q/", name, "/", AGENDA].concat();
    agenda::strike(&agenda, text(delivery, "due"))?;

    let attempts = number(delivery, "attempts");
    if budget::allows(ITEM_FUEL * others + DATA_FUEL, ITEM_WRITES + 2 * others as u32) {
        return QueueState::find(name)?.requeue(id, attempts, 0, SESSION_ENDED.into()).map(drop);
    }
    let due = object([
        ("what", DELAY_ENDS.into()),
        ("id", id.into()),
        ("attempts", attempts.into()),
        ("ended", true.into()),
    ]);
    agenda::add(&agenda, context::now_ms(), id, &due.encode()).map(drop)
}

fn number(json: &Json, field: &str) -> u64 {
    json.get(field).as_u64().unwrap_or(0)
}

fn text<'a>(json: &'a Json, field: &str) -> &'a str {
    json.get(field).as_text().unwrap_or_default()
}

/// Returns an item as it is stored: a line with what the queue needs, then the data, which it never
/// decodes.
fn pack(known: &Json, data: &[u8]) -> Vec<u8> {
    let mut bytes = known.encode();
    bytes.push(b'\n');
    bytes.extend_from_slice(data);
    bytes
}

/// Returns what the queue knows about an item, and the item's data.
fn unpack(bytes: &[u8]) -> Result<(Json, &[u8]), Failure> {
    let end = bytes
        .iter()
        .position(|byte| *byte == b'\n')
        .ok_or_else(|| Failure::internal("an item can't be decoded"))?;
    Ok((Json::stored_with(&bytes[..end], OPAQUE)?, &bytes[end + 1..]))
}

/// Returns the encoded data of an item that is being put.
fn data_of(item: &Json) -> &[u8] {
    if let Json::Raw(data) = item.get("data") { data } else { b"null" }
}

fn create_if_missing(name: &str) -> Result<(), Failure> {
    let base = format!("q/{name}");
    if tree::exists(&base)?.is_none() {
        // The delay is stored, so that queues which exist without it keep returning their items at
        // once.
        tree::create(&base, br#"{"retry-delay-ms":1000}"#, Lifetime::Persistent)?;
        for folder in FOLDERS {
            tree::create(&format!("{base}/{folder}"), b"", Lifetime::Persistent)?;
        }
    }
    Ok(())
}

fn too_many(items: usize, max: u64) -> Failure {
    Failure::limit(format!("{items} items for a queue of {max}"))
}

fn stale() -> Failure {
    Failure::stale_fence(
        "not in flight with this session under this token: acknowledged, given back, or its time was over",
    )
}

#[cfg(test)]
mod tests;
