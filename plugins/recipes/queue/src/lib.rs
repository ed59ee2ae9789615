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

use quorate_guest::{
    Args, Child, Closed, Descriptor, Failure, Interest, Json, Lifetime, LostCall, Method, Opaque,
    Outcome, Owner, Recipe, SessionId, TreeError, agenda, budget, calls, context, events, export,
    key, line, object, page, timers, tree,
};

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
    Method::call("delete", "key -> {}; only an empty queue"),
    Method::query(
        "stats",
        "key -> ready, delayed, in-flight, dead, dead-dropped, takers, putters and the settings",
    ),
    Method::query("dead-letters", "key, after?, limit? -> items, next?"),
];

const FOLDERS: [&str; 8] = ["i", "r", "f", "t", "u", "x", "w", "p"];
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
            make(&name)?;
        }

        let queue = At::find(&name)?;
        match method {
            "put" => put(&queue, args),
            "take" => take(&queue, args),
            "ack" => ack(&queue, args),
            "nack" => {
                let (id, flight) = queue.named_flight(args)?;
                let delay = args.number("delay-ms", 0..=DELAY_MAX_MS)?;
                let reason = args.meta("reason")?.unwrap_or_else(|| "nack".into());
                let unused = args.flag("unused")?;

                tree::delete(&queue.at("f", &id), None)?;
                agenda::strike(&queue.folder("t"), text(&flight, "due"))?;
                let attempts = number(&flight, "attempts").saturating_sub(u64::from(unused));
                let delay =
                    delay.unwrap_or_else(|| if unused { 0 } else { queue.retry_delay(attempts) });
                let dead = queue.give_back(&id, attempts, delay, reason)?;
                queue.serve()?;
                Ok(object([("dead", dead.into())]).into())
            }
            "extend" => {
                let (id, mut flight) = queue.named_flight(args)?;
                let due =
                    args.number("visibility-ms", 1..=DELAY_MAX_MS)?.unwrap_or(queue.visibility);
                let due = context::now_ms() + due;
                agenda::strike(&queue.folder("t"), text(&flight, "due"))?;
                flight.set("due", queue.plan("f", &id, due)?);
                tree::set(&queue.at("f", &id), &flight.encode(), None)?;
                Ok(object([("due-ms", due.into())]).into())
            }
            "configure" => {
                let settings = object([
                    ("max", args.number("max", 1..=10_000_000)?.unwrap_or(queue.max).into()),
                    (
                        "visibility-ms",
                        args.number("visibility-ms", 1..=DELAY_MAX_MS)?
                            .unwrap_or(queue.visibility)
                            .into(),
                    ),
                    (
                        "attempts",
                        args.number("attempts", 1..=1_000_000)?.unwrap_or(queue.attempts).into(),
                    ),
                    (
                        "dead-max",
                        args.number("dead-max", 0..=10_000)?.unwrap_or(queue.dead_max).into(),
                    ),
                    (
                        "retry-delay-ms",
                        args.number("retry-delay-ms", 0..=DELAY_MAX_MS)?
                            .unwrap_or(queue.retry_delay_first)
                            .into(),
                    ),
                    (
                        "retry-delay-max-ms",
                        args.number("retry-delay-max-ms", 0..=DELAY_MAX_MS)?
                            .unwrap_or(queue.retry_delay_max)
                            .into(),
                    ),
                ]);
                tree::set(&queue.base, &settings.encode(), None)?;
                At::find(&name)?.serve()?;
                Ok(settings.into())
            }
            "revive" => {
                let (id, stored) = queue.letter(args)?;
                let (letter, data) = unpack(&stored)?;
                tree::delete(&queue.at("x", &id), None)?;
                let known = object([("priority", letter.get("priority").clone())]);
                tree::create(&queue.at("i", &id), &pack(&known, data), Lifetime::Persistent)?;
                queue.ready(&id, number(&known, "priority"), 0)?;
                queue.serve()?;
                Ok(object([]).into())
            }
            "drop" => {
                let (id, _) = queue.letter(args)?;
                tree::delete(&queue.at("x", &id), None)?;
                Ok(object([]).into())
            }
            "delete" => {
                for folder in FOLDERS {
                    match tree::delete(&queue.folder(folder), None) {
                        Err(TreeError::NotEmpty) => {
                            return Err(Failure::conflict(format!(
                                "the queue `{name}` is in use; `stats` tells by what"
                            )));
                        }
                        other => other?,
                    }
                }

                tree::delete(&queue.base, None)?;
                timers::cancel(&queue.folder("t"));
                Ok(object([]).into())
            }
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        let queue = At::find(&args.key("key")?)?;
        match method {
            "stats" => {
                let [all, ready, flying, dead, takers, putters] = [
                    queue.count("i")?,
                    queue.count("r")?,
                    queue.count("f")?,
                    queue.count("x")?,
                    queue.count("w")?,
                    queue.count("p")?,
                ];
                Ok(object([
                    ("ready", ready.into()),
                    ("delayed", all.saturating_sub(ready + flying).into()),
                    ("in-flight", flying.into()),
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
            "dead-letters" => {
                let after = args.text("after")?;
                let limit = args.number("limit", 1..=100)?.unwrap_or(10) as u32;
                page::list(
                    "items",
                    &queue.folder("x"),
                    "",
                    page::Request { after, limit },
                    |child| {
                        let (mut letter, data) = unpack(&child.node.data)?;
                        letter.set("data", Json::Raw(data.into()));
                        letter.set("id", child.name.as_str());
                        Ok(letter)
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
            if folder == "f" {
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
            Some(name) => At::find(name)?.serve(),
            None => Ok(()),
        }
    }

    fn timer(name: &str, _payload: &[u8]) -> Result<(), Failure> {
        let Some(key) = name.split('/').nth(1).filter(|_| tree::exists(name) != Ok(None)) else {
            return Ok(());
        };

        let queue = At::find(key)?;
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
    flight: &Json,
    others: u64,
) -> Result<(), Failure> {
    let agenda = ["q/", name, "/t"].concat();
    agenda::strike(&agenda, text(flight, "due"))?;

    let attempts = number(flight, "attempts");
    if budget::allows(ITEM_FUEL * others + DATA_FUEL, ITEM_WRITES + 2 * others as u32) {
        return At::find(name)?.give_back(id, attempts, 0, SESSION_ENDED.into()).map(drop);
    }
    let due = object([
        ("what", "d".into()),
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
        .ok_or_else(|| Failure::internal("an item does not read"))?;
    Ok((Json::stored_with(&bytes[..end], OPAQUE)?, &bytes[end + 1..]))
}

/// Returns the encoded data of an item that is being put.
fn data_of(item: &Json) -> &[u8] {
    if let Json::Raw(data) = item.get("data") { data } else { b"null" }
}

fn make(name: &str) -> Result<(), Failure> {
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

/// Returns the caller's holder id. Without one, it gets an id for this call, which can't be
/// repeated then.
fn owner(args: &mut Args) -> Result<Owner, Failure> {
    let holder = args.text("holder")?.unwrap_or_else(|| format!("call-{}", context::zxid()));
    Owner::new(context::session()?, &holder)
}

/// A queue and its settings.
struct At {
    base: String,
    max: u64,
    visibility: u64,
    attempts: u64,
    dead_max: u64,
    /// The delay after an item's first failure, and the longest one, in ms.
    retry_delay_first: u64,
    retry_delay_max: u64,
}

impl At {
    fn find(name: &str) -> Result<At, Failure> {
        let base = format!("q/{name}");
        let none = || {
            Failure::not_found(format!(
                "there is no queue `{name}`; `put`, `take` or `configure` makes it"
            ))
        };

        let settings = Json::stored(&tree::find(&base)?.ok_or_else(none)?.data)?;
        let or = |field, default| settings.get(field).as_u64().unwrap_or(default);
        Ok(At {
            base,
            max: or("max", 100_000),
            visibility: or("visibility-ms", 30_000),
            attempts: or("attempts", 5),
            dead_max: or("dead-max", 1000),
            retry_delay_first: or("retry-delay-ms", 0),
            retry_delay_max: or("retry-delay-max-ms", 300_000),
        })
    }

    /// Returns the delay after this many failed attempts, in ms. It doubles with each one. Up to a
    /// quarter is added at random, so that items which have failed together don't return together.
    fn retry_delay(&self, attempts: u64) -> u64 {
        // The first delay is below 2^32, so this doesn't overflow.
        let delay = self.retry_delay_first << attempts.saturating_sub(1).min(30);
        let jitter = context::random() % (delay / 4 + 1);
        (delay + jitter).min(self.retry_delay_max)
    }

    /// Returns the number of dead letters that were dropped because of `dead-max`. It is the data
    /// of their folder.
    fn dead_dropped(&self) -> Result<u64, Failure> {
        let data = tree::get(&self.folder("x"))?.data;
        Ok(if data.is_empty() { 0 } else { Json::stored(&data)?.as_u64().unwrap_or(0) })
    }

    fn folder(&self, folder: &str) -> String {
        [&self.base, "/", folder].concat()
    }

    fn at(&self, folder: &str, name: &str) -> String {
        [&self.base, "/", folder, "/", name].concat()
    }

    fn count(&self, folder: &str) -> Result<u64, Failure> {
        Ok(tree::exists(&self.folder(folder))?.map_or(0, |stat| u64::from(stat.num_children)))
    }

    fn ready(&self, id: &str, priority: u64, attempts: u64) -> Result<(), Failure> {
        let name = format!("{:03}-{id}", PRIORITY_MAX.saturating_sub(priority));
        let data = Json::from(attempts).encode();
        tree::create(&self.at("r", &name), &data, Lifetime::Persistent)?;
        Ok(())
    }

    /// Adds the end of a delay or of a visibility timeout to the agenda.
    fn plan(&self, what: &str, id: &str, due: u64) -> Result<String, Failure> {
        agenda::add(
            &self.folder("t"),
            due,
            id,
            &object([("what", what.into()), ("id", id.into())]).encode(),
        )
    }

    /// Returns the number for the next id that begins with `entry`. One log entry can add the items
    /// of several puts.
    fn next_number(&self, entry: &str) -> Result<u64, Failure> {
        let added = tree::children(&self.folder("i"), Some(entry), 1000)?;
        let last = added.last().and_then(|id| id.strip_prefix(entry)?.parse::<u64>().ok());
        Ok(last.map_or(0, |last| last + 1))
    }

    /// Adds all items of a put. Returns their ids.
    fn admit(&self, items: &[Json]) -> Result<Json, Failure> {
        let mut ids = Vec::new();
        let mut duplicates = 0u64;
        let entry = format!("{:020}-", context::zxid());
        for (item, at) in items.iter().zip(self.next_number(&entry)?..) {
            let id = format!("{entry}{at:03}");
            let dedup = item.get("dedup").as_text().map(|dedup| self.at("u", dedup));
            if let Some(known) = dedup.as_ref().map_or(Ok(None), |dedup| tree::find(dedup))? {
                ids.push(String::from_utf8_lossy(&known.data).into_owned().into());
                duplicates += 1;
                continue;
            }

            if let Some(dedup) = dedup {
                tree::create(&dedup, id.as_bytes(), Lifetime::Persistent)?;
            }

            let known = object(["priority", "dedup"].map(|field| (field, item.get(field).clone())));
            let body = pack(&known, data_of(item));
            tree::create(&self.at("i", &id), &body, Lifetime::Persistent)?;
            match number(item, "delay-ms") {
                0 => self.ready(&id, number(item, "priority"), 0)?,
                delay => drop(self.plan("d", &id, context::now_ms() + delay)?),
            }
            ids.push(id.into());
        }

        Ok(object([("ids", ids.into()), ("duplicates", duplicates.into())]))
    }

    /// Returns the first items that are ready, as many as the request allows and fit into one
    /// answer and into the run's budget: their znodes in the folder `r`, and the answer for the
    /// taker. Returns `None` if no item is ready, so that the taker has to wait for one.
    fn first(&self, wish: &Json) -> Result<Option<(Vec<Child>, Json)>, Failure> {
        let ready = tree::scan(&self.folder("r"), None, number(wish, "max") as u32)?;
        let due = context::now_ms() + number(wish, "visibility-ms");

        let mut taken = Vec::new();
        let mut items = Vec::new();
        let mut bytes = 0;
        for child in ready {
            // The items are moved into flight afterwards.
            let count = taken.len() as u32 + 1;
            if count > 1 && !budget::allows(DATA_FUEL + ITEM_FUEL * u64::from(count), 3 * count) {
                break;
            }

            let id = &child.name[4..];
            let stored = tree::get(&self.at("i", id))?.data;
            bytes += stored.len();
            if bytes > BATCH_MAX_BYTES && !items.is_empty() {
                break;
            }

            let (body, data) = unpack(&stored)?;
            items.push(object([
                ("id", id.into()),
                ("token", context::zxid().into()),
                ("data", Json::Raw(data.into())),
                ("priority", number(&body, "priority").into()),
                ("attempts", (Json::stored(&child.node.data)?.as_u64().unwrap_or(0) + 1).into()),
                ("due-ms", due.into()),
            ]));
            taken.push(child);
        }
        Ok((!taken.is_empty()).then(|| (taken, object([("items", items.into())]))))
    }

    /// Moves ready items into flight, for this session.
    fn fly(&self, taken: &[Child], session: SessionId, wish: &Json) -> Result<(), Failure> {
        for child in taken {
            let id = &child.name[4..];
            tree::delete(&self.at("r", &child.name), None)?;
            let attempts = Json::stored(&child.node.data)?.as_u64().unwrap_or(0) + 1;
            let due = self.plan("f", id, context::now_ms() + number(wish, "visibility-ms"))?;
            let flight = object([("attempts", attempts.into()), ("due", due.into())]);
            tree::create(&self.at("f", id), &flight.encode(), Lifetime::Ephemeral(session))?;
        }
        Ok(())
    }

    /// Returns an item's flight, if it belongs to the caller's session and has this token.
    fn flight(&self, id: &str, token: u64) -> Result<Option<Json>, Failure> {
        key("id", id)?;
        let session = context::session()?;
        let found = tree::find(&self.at("f", id))?;
        let found = found
            .filter(|node| node.stat.czxid == token && node.stat.ephemeral_owner == Some(session));
        found.map(|node| Json::stored(&node.data)).transpose()
    }

    fn named_flight(&self, args: &mut Args) -> Result<(String, Json), Failure> {
        let id = args.key("id")?;
        let token = args.number("token", 0..=u64::MAX)?;
        let flight = self.flight(&id, args.need("token", token)?)?;
        Ok((id, flight.ok_or_else(stale)?))
    }

    /// Handles an entry of the agenda: the end of a delay, or of a visibility timeout.
    fn handle_due(&self, key: &str, due: &Json) -> Result<(), Failure> {
        let id = text(due, "id");
        if due.get("ended").as_bool() == Some(true) {
            return self.give_back(id, number(due, "attempts"), 0, SESSION_ENDED.into()).map(drop);
        }
        if text(due, "what") == "d" {
            let (body, _) = unpack(&tree::get(&self.at("i", id))?.data)?;
            return self.ready(id, number(&body, "priority"), number(due, "attempts"));
        }

        let Some(node) = tree::find(&self.at("f", id))? else { return Ok(()) };
        tree::delete(&self.at("f", id), None)?;
        if let Some(session) = node.stat.ephemeral_owner {
            let notice = object([
                ("lost", "queue".into()),
                ("key", key.into()),
                ("id", id.into()),
                ("token", node.stat.czxid.into()),
                ("reason", "its visibility timeout is over".into()),
            ]);
            events::notify(session, &notice);
        }

        let attempts = number(&Json::stored(&node.data)?, "attempts");
        self.give_back(id, attempts, 0, "its visibility timeout was over".into()).map(drop)
    }

    /// Makes an item ready again after this many attempts, at once or after a delay, or makes it a
    /// dead letter. Returns whether it is dead. The znode of its flight and the flight's entry in
    /// the agenda must have been deleted before.
    fn give_back(&self, id: &str, attempts: u64, delay: u64, why: Json) -> Result<bool, Failure> {
        if attempts < self.attempts && delay > 0 {
            let what =
                object([("what", "d".into()), ("id", id.into()), ("attempts", attempts.into())]);
            agenda::add(&self.folder("t"), context::now_ms() + delay, id, &what.encode())?;
            return Ok(false);
        }

        let stored = tree::get(&self.at("i", id))?.data;
        let (body, data) = unpack(&stored)?;
        if attempts < self.attempts {
            self.ready(id, number(&body, "priority"), attempts)?;
            return Ok(false);
        }

        self.forget(id, &body)?;
        events::emit(
            self.base.split('/').nth(1).unwrap_or_default(),
            &object([("event", "dead".into()), ("id", id.into()), ("reason", why.clone())]),
        );
        if self.dead_max > 0 {
            let mut letter = body;
            letter.set("attempts", attempts);
            letter.set("reason", why);
            tree::create(&self.at("x", id), &pack(&letter, data), Lifetime::Persistent)?;
            if self.count("x")? <= self.dead_max {
                return Ok(true);
            }
            let oldest = tree::children(&self.folder("x"), None, 1)?;
            oldest.iter().try_for_each(|oldest| tree::delete(&self.at("x", oldest), None))?;
        }

        tree::set(&self.folder("x"), &Json::from(self.dead_dropped()? + 1).encode(), None)?;
        Ok(true)
    }

    /// Deletes the body and the dedup key of an item.
    fn forget(&self, id: &str, body: &Json) -> Result<(), Failure> {
        tree::delete(&self.at("i", id), None)?;
        match body.get("dedup").as_text() {
            Some(dedup) => Ok(tree::delete(&self.at("u", dedup), None)?),
            None => Ok(()),
        }
    }

    fn letter(&self, args: &mut Args) -> Result<(String, Vec<u8>), Failure> {
        let id = args.key("id")?;
        let none = || Failure::not_found(format!("there is no dead letter `{id}`"));
        let letter = tree::find(&self.at("x", &id))?.ok_or_else(none)?.data;
        Ok((id, letter))
    }

    /// Gives ready items to waiting takers, and adds waiting puts while there is room. A timer
    /// continues if this is too much for one entry.
    fn serve(&self) -> Result<(), Failure> {
        // Takers are also served if putters have to wait for the timer, so that neither side holds
        // up the other.
        let putters_served = self.serve_putters()?;
        let takers_served = self.serve_takers()?;
        if !(putters_served && takers_served) {
            timers::set(&self.base, context::now_ms(), b"")?;
        }
        Ok(())
    }

    /// Adds waiting puts while there is room. Returns `false` if the run's budget has ended before
    /// that.
    fn serve_putters(&self) -> Result<bool, Failure> {
        let putters = [self.folder("p")];
        while let Some(head) = line::head_znode(&putters[0])? {
            let size = head.node.data.len() as u64;
            let is_fresh = context::fuel_left() >= FRESH_FUEL;
            if !is_fresh && !budget::allows(ITEM_FUEL + WAITING_BYTE_FUEL * size, 1) {
                return Ok(false);
            }
            let putter = line::waiter_with(&head.name, &head.node.data, OPAQUE)?;
            let items = putter.wish.get("items").as_list().unwrap_or_default();
            let count = items.len() as u64;

            // After a change of `max`, a put can have more items than the queue will ever have room
            // for.
            let never = count > self.max;
            if !never && self.count("i")? + count > self.max {
                break;
            }
            if !is_fresh && !budget::allows(ADMIT_FUEL * count + 4 * size, 1 + 3 * count as u32) {
                return Ok(false);
            }

            line::leave(&putter.name, &putters)?;
            if never {
                calls::complete(putter.call, Err(too_many(items.len(), self.max)));
            } else if line::find(&putters[0], &putter.owner)
                .is_some_and(|parked| parked.id == putter.call)
            {
                calls::complete(putter.call, Ok(self.admit(items)?));
            }
        }
        Ok(true)
    }

    /// Gives ready items to waiting takers. Returns `false` if the run's budget has ended before
    /// that.
    fn serve_takers(&self) -> Result<bool, Failure> {
        let takers = [self.folder("w")];
        while let Some(taker) = line::head(&takers[0])? {
            if !budget::allows(ITEM_FUEL + DATA_FUEL, ITEM_WRITES) {
                return Ok(self.count("r")? == 0);
            }
            let Some((taken, reply)) = self.first(&taker.wish)? else { break };

            line::leave(&taker.name, &takers)?;
            if calls::complete(taker.call, Ok(reply)) {
                self.fly(&taken, taker.owner.session, &taker.wish)?;
            }
        }
        Ok(true)
    }
}

fn too_many(items: usize, max: u64) -> Failure {
    Failure::limit(format!("{items} items for a queue of {max}"))
}

fn too_large_together(bytes: usize) -> Failure {
    Failure::limit(format!(
        "items too large: {bytes} bytes together, limit {WAITING_MAX_BYTES}; put fewer at a time"
    ))
}

fn stale() -> Failure {
    Failure::stale_fence(
        "not in flight with this session under this token: acknowledged, given back, or its time was over",
    )
}

fn put(queue: &At, args: &mut Args) -> Result<Outcome, Failure> {
    let owner = owner(args)?;
    let wait = args.wait()?;
    let items = match args.json("items") {
        None => vec![item(args)?],
        Some(Json::List(list)) if (1..=BATCH_MAX).contains(&list.len()) => {
            // Several items may have more than the documented size, as they always could, as long
            // as the fuel lasts.
            if !budget::allows(CHECK_FUEL * list.len() as u64, 0) {
                return Err(too_large_together(list.iter().map(|item| data_of(item).len()).sum()));
            }
            let read = |item: Json| {
                let mut args = args.of(item)?;
                let item = self::item(&mut args)?;
                args.finish().map(|()| item)
            };
            list.into_iter().map(read).collect::<Result<Vec<_>, _>>()?
        }
        Some(_) => {
            return Err(Failure::bad_arguments(format!(
                "`items` is a list of 1 to {BATCH_MAX} items"
            )));
        }
    };

    let bytes: usize = items.iter().map(|item| data_of(item).len()).sum();
    if bytes > BATCH_MAX_BYTES {
        return Err(Failure::bad_arguments(format!(
            "items too large: {bytes} bytes together, limit {BATCH_MAX_BYTES}"
        )));
    }
    if items.len() as u64 > queue.max {
        return Err(too_many(items.len(), queue.max));
    }
    let is_oversized = items.len() > 1 && bytes > WAITING_MAX_BYTES;
    if is_oversized && !budget::allows(ADMIT_FUEL * items.len() as u64 + 4 * bytes as u64, 0) {
        return Err(too_large_together(bytes));
    }

    // A put can be repeated while it waits.
    let putters = [queue.folder("p")];
    if let Some(old) = line::find(&putters[0], &owner) {
        return line::take_over(&old, wait.deadline(|| "it waits already".into())?);
    }

    if queue.count("i")? + items.len() as u64 <= queue.max
        && line::head_name(&putters[0])?.is_none()
    {
        let reply = queue.admit(&items)?;
        queue.serve()?;
        return Ok(reply.into());
    }

    let deadline = wait.deadline(|| format!("the queue is full: limit {} items", queue.max))?;
    if bytes > WAITING_MAX_BYTES {
        return Err(Failure::would_block(format!(
            "the queue is full, and a put of {bytes} bytes cannot wait: limit {WAITING_MAX_BYTES}; try again later"
        )));
    }
    let name = line::join(&putters, &owner, &object([("items", items.into())]))?;
    Ok(line::park(&putters, &owner, &name, deadline))
}

fn item(args: &mut Args) -> Result<Json, Failure> {
    let data = args.bounded("data", ITEM_MAX_BYTES)?;
    let data = args.need("data", data)?;
    let dedup = args.text("dedup")?;
    if let Some(dedup) = &dedup {
        key("dedup", dedup)?;
    }
    Ok(object([
        ("data", data),
        ("priority", args.number("priority", 0..=PRIORITY_MAX)?.unwrap_or(0).into()),
        ("delay-ms", args.number("delay-ms", 0..=DELAY_MAX_MS)?.into()),
        ("dedup", dedup.into()),
    ]))
}

fn take(queue: &At, args: &mut Args) -> Result<Outcome, Failure> {
    let owner = owner(args)?;
    let wait = args.wait()?;
    let max = args.number("max", 1..=BATCH_MAX as u64)?.unwrap_or(1);
    let visibility = args.number("visibility-ms", 1..=DELAY_MAX_MS)?.unwrap_or(queue.visibility);
    let wish = object([("max", max.into()), ("visibility-ms", visibility.into())]);
    let takers = [queue.folder("w")];
    if let Some(old) = line::find(&takers[0], &owner) {
        return line::take_over(&old, wait.deadline(|| "it waits already".into())?);
    }

    if line::head_name(&takers[0])?.is_none() {
        if let Some((taken, reply)) = queue.first(&wish)? {
            queue.fly(&taken, owner.session, &wish)?;
            return Ok(reply.into());
        }
    }

    let deadline = wait.deadline(|| "nothing is ready".into())?;
    let name = line::join(&takers, &owner, &wish)?;
    Ok(line::park(&takers, &owner, &name, deadline))
}

fn ack(queue: &At, args: &mut Args) -> Result<Outcome, Failure> {
    let items = match args.json("items") {
        Some(Json::List(list)) if (1..=BATCH_MAX).contains(&list.len()) => list,
        Some(_) => {
            return Err(Failure::bad_arguments(format!(
                "`items` is a list of 1 to {BATCH_MAX} items"
            )));
        }
        None => {
            let id = args.key("id")?;
            let token = args.number("token", 0..=u64::MAX)?;
            vec![object([("id", id.into()), ("token", args.need("token", token)?.into())])]
        }
    };

    let mut acked = 0u64;
    let mut gone = Vec::new();
    for item in &items {
        let id = text(item, "id");
        let Some(flight) = queue.flight(id, number(item, "token"))? else {
            gone.push(Json::from(id));
            continue;
        };
        tree::delete(&queue.at("f", id), None)?;
        agenda::strike(&queue.folder("t"), text(&flight, "due"))?;
        let (body, _) = unpack(&tree::get(&queue.at("i", id))?.data)?;
        queue.forget(id, &body)?;
        acked += 1;
    }

    if acked == 0 {
        return Err(stale());
    }
    queue.serve()?;
    let stale = (!gone.is_empty()).then_some(gone);
    Ok(object([("acked", acked.into()), ("stale", stale.into())]).into())
}

#[cfg(test)]
mod tests;
