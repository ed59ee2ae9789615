//! The lock: fair, fenced, shared or exclusive, on one key or on several at once.
//!
//! State of a key that is held or waited for: `k/<key>`, with one ephemeral znode
//! `h<session>.<holder>` for each holder, whose czxid is the fencing token, and the waiters (see
//! `quorate_guest::line`). A waiter for several keys is in all their lines under the same number.
//! So the oldest waiter is first in all its lines and waits only for holders: waiters never block
//! each other in a circle.
//!
//! Promises (docs/recipes/lock.md): an exclusive holder is alone; the order is first come, first
//! served, also between modes, so writers don't starve; a release and the next grant are one log
//! entry; a free key leaves no state. Not here: locks that outlive their session, and re-entrance,
//! because each acquire has another owner (rules.md 19).

use quorate_guest::{
    Args, Child, Closed, Descriptor, Failure, Interest, Json, Lifetime, LostCall, Method, Node,
    Opaque, Outcome, Owner, Recipe, SERVED_MAX, TreeError, budget, calls, context, events, export,
    key, line, object, page, timers, tree,
};

/// The recipe `lock`.
#[derive(Debug)]
pub struct Lock;
export!(Lock);

const METHODS: &[Method] = &[
    Method::parks(
        "acquire",
        "key or keys, holder, mode?, wait-ms?, meta? -> token, mode, paths; parks until granted",
    ),
    Method::call("release", "key or keys, holder -> released"),
    Method::call("downgrade", "key or keys, holder -> token, mode; from exclusive to shared"),
    Method::call("break", "key, reason, token? -> broken; takes the lock from its holders"),
    Method::query("holders", "key, after?, limit? -> holders, next?"),
    Method::query("waiters", "key, after?, limit? -> waiters, next?"),
];

/// Maximum number of keys in one acquire. One call must be able to grant all of them.
const KEYS_MAX: usize = 16;

/// Maximum size of the names of these keys together, as JSON, in bytes. A parked call keeps them in
/// a note of 4 KiB.
const KEYS_MAX_BYTES: usize = 4058;

/// Fuel for serving a waiter, and for each byte of its znode. That includes the names of its keys.
const GRANT_FUEL: u64 = 60_000;
const GRANT_BYTE_FUEL: u64 = 100;

/// Fuel for each key of a waiter with several.
const KEY_FUEL: u64 = 35_000;

/// Fuel for reading the first holder and the first waiter of a key.
const LOOK_FUEL: u64 = 40_000;

/// Fuel for leaving a key to a timer.
const TIMER_FUEL: u64 = 4_000;

/// Maximum size of the holders that one `break` reports, in bytes. Its event and its reply have
/// them all.
const BROKEN_MAX_BYTES: usize = 12 * 1024;

/// Fuel that `break` needs for another holder, and for its reply and event.
const BREAK_FUEL: u64 = 900_000;

/// The fields that this recipe only stores.
const OPAQUE: Opaque = &["meta", "reason"];

impl Recipe for Lock {
    fn describe() -> Descriptor {
        Descriptor {
            name: "lock",
            version: "1.1.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            session_closed: Some(Interest::Touched),
        }
    }

    fn init() -> Result<(), Failure> {
        Ok(tree::ensure("k")?)
    }

    fn opaque(_method: &str) -> Opaque {
        OPAQUE
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        match method {
            "acquire" => acquire(args),
            "release" => release(args),
            "downgrade" => downgrade(args),
            "break" => break_lock(args),
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        let folder = folder(&args.key("key")?);
        let request = page::Request::take(args)?;
        match method {
            "holders" => page::list(method, &folder, "h", request, shown_holder),
            "waiters" => page::list(method, &folder, "q", request, |child| {
                let waiter = line::waiter_with(&child.name, &child.node.data, &["in", "meta"])?;
                Ok(shown(&waiter.owner, waiter.request(), ("call", waiter.call)))
            }),
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn session_closed(closed: &Closed) -> Result<(), Failure> {
        let mut folders: Vec<String> = closed.removed.iter().filter_map(line::folder_of).collect();
        // Removed znodes are sorted by path, so duplicates are next to each other.
        folders.dedup();
        serve(folders)
    }

    fn call_lost(lost: &LostCall) -> Result<(), Failure> {
        let (name, folders) = line::waits_in(&lost.note)?;
        line::leave(&name, &folders)?;
        serve(folders)
    }

    fn timer(name: &str, _payload: &[u8]) -> Result<(), Failure> {
        serve(vec![name.to_owned()])
    }
}

fn folder(key: &str) -> String {
    ["k/", key].concat()
}

fn grant_path(folder: &str, owner: &Owner) -> String {
    [folder, "/h", &owner.name()].concat()
}

/// Returns the folders of the requested keys, sorted.
fn folders(args: &mut Args) -> Result<Vec<String>, Failure> {
    let Some(keys) = args.json("keys") else { return Ok(vec![folder(&args.key("key")?)]) };
    let keys = keys.as_list().unwrap_or_default();
    if keys.is_empty() || keys.len() > KEYS_MAX {
        return Err(Failure::bad_arguments(format!("`keys` is a list of 1 to {KEYS_MAX} names")));
    }

    let mut folders: Vec<String> = Vec::with_capacity(keys.len());
    for name in keys {
        let name = name.as_text().ok_or_else(|| Failure::bad_arguments("`keys` holds names"))?;
        key("keys", name)?;
        let folder = folder(name);
        match folders.binary_search(&folder) {
            Ok(_) => return Err(Failure::bad_arguments(format!("`keys` names `{name}` twice"))),
            Err(at) => folders.insert(at, folder),
        }
    }
    Ok(folders)
}

fn acquire(args: &mut Args) -> Result<Outcome, Failure> {
    let owner = args.owner()?;
    let folders = folders(args)?;
    let mode = args.text("mode")?.unwrap_or_else(|| "exclusive".into());
    if mode != "exclusive" && mode != "shared" {
        return Err(Failure::bad_arguments("`mode` is `exclusive` or `shared`"));
    }
    let wait = args.wait()?;
    let mut request = object([("mode", mode.into()), ("meta", args.meta("meta")?.into())]);

    let firsts = folders.iter().map(|folder| first(folder)).collect::<Result<Vec<_>, _>>()?;
    // An acquire can be repeated: this owner may hold all keys already, or wait for them.
    let mut held = None;
    for (at, (folder, first)) in folders.iter().zip(&firsts).enumerate() {
        match (own_grant(folder, &owner, first.as_ref())?, &held) {
            (Some(node), None) if at == 0 => held = Some(node),
            (None, None) => {}
            (Some(node), Some(first)) if node.stat.czxid == first.stat.czxid => {}
            _ => {
                return Err(Failure::conflict(
                    "this holder id holds only some of these keys; use a new holder id",
                ));
            }
        }
    }

    if let Some(node) = held {
        if is_shared(&node) != wants_shared(&request) {
            return Err(Failure::conflict(
                "this holder id holds it in the other mode; release it first, or use a new holder id",
            ));
        }
        return Ok(granted(node.stat.czxid, &request, &folders, &owner).into());
    }

    // A waiter has a znode in the folder of its first key.
    let waits = firsts[0].as_ref().and_then(|_| line::find(&folders[0], &owner));
    if let Some(old) = waits {
        if line::waits_in(&old.note)?.1 != folders {
            return Err(Failure::conflict(
                "this holder id waits for other keys; use a new holder id",
            ));
        }
        return line::take_over(&old, wait.deadline(|| "it waits already".into())?);
    }

    let mut free = true;
    for (folder, first) in folders.iter().zip(&firsts) {
        free = free
            && match first {
                None => true,
                Some(first) => admits(first, &request) && line::head_name(folder)?.is_none(),
            };
    }
    let deadline = if free {
        None
    } else {
        wait.deadline(|| "held or waited for by others; `holders` and `waiters` name them".into())?
    };

    for (folder, first) in folders.iter().zip(&firsts) {
        if first.is_none() {
            tree::ensure(folder)?;
        }
    }
    if free {
        let token = grant(&folders, &owner, &request)?;
        return Ok(granted(token, &request, &folders, &owner).into());
    }

    if folders.len() > 1 {
        let keys =
            Json::List(folders.iter().map(|folder| folder.as_str().into()).collect()).encode();
        if keys.len() > KEYS_MAX_BYTES {
            return Err(Failure::limit(format!(
                "the keys have {} bytes as JSON, limit {KEYS_MAX_BYTES} for a call that waits; use shorter names",
                keys.len()
            )));
        }
        request.set("in", Json::Raw(keys));
    }
    let name = line::join(&folders, &owner, &request)?;
    Ok(line::park(&folders, &owner, &name, deadline))
}

/// Returns the first znode in a key's folder: a holder if there is one, because the names of
/// holders sort before those of waiters, or else the oldest waiter.
fn first(folder: &str) -> Result<Option<Child>, Failure> {
    match tree::scan(folder, None, 1) {
        Err(TreeError::NoNode) => Ok(None),
        found => Ok(found?.pop()),
    }
}

fn is_holder(child: &Child) -> bool {
    child.name.starts_with('h')
}

/// The end of a grant's data in each mode. The mode is the last field, so it is found without
/// reading the metadata.
const SHARED_ENDING: &[u8] = br#""mode":"shared"}"#;
const EXCLUSIVE_ENDING: &[u8] = br#""mode":"exclusive"}"#;

fn is_shared(grant: &Node) -> bool {
    grant.data.ends_with(SHARED_ENDING)
}

fn wants_shared(request: &Json) -> bool {
    request.get("mode").as_text() == Some("shared")
}

/// Returns whether the holders of a key allow this request. `first` is the first znode in the key's
/// folder.
fn admits(first: &Child, request: &Json) -> bool {
    !is_holder(first) || wants_shared(request) && is_shared(&first.node)
}

/// Returns this owner's grant of a key.
fn own_grant(folder: &str, owner: &Owner, first: Option<&Child>) -> Result<Option<Node>, Failure> {
    let Some(first) = first.filter(|first| is_holder(first)) else { return Ok(None) };
    if first.name[1..] == owner.name() {
        return Ok(Some(first.node.clone()));
    }
    // An exclusive holder is alone.
    if is_shared(&first.node) { Ok(tree::find(&grant_path(folder, owner))?) } else { Ok(None) }
}

/// Grants the keys. Returns the fencing token.
fn grant(folders: &[String], owner: &Owner, request: &Json) -> Result<u64, Failure> {
    let data =
        object([("mode", request.get("mode").clone()), ("meta", request.get("meta").clone())])
            .encode();
    let mut token = 0;
    for folder in folders {
        token =
            tree::create(&grant_path(folder, owner), &data, Lifetime::Ephemeral(owner.session))?
                .czxid;
    }
    Ok(token)
}

fn granted(token: u64, request: &Json, folders: &[String], owner: &Owner) -> Json {
    let paths: Vec<Json> = folders.iter().map(|folder| grant_path(folder, owner).into()).collect();
    object([
        ("token", token.into()),
        ("mode", request.get("mode").clone()),
        ("paths", paths.into()),
    ])
}

/// Releases the owner's grants of the requested keys, and serves their waiters in the same entry.
fn release(args: &mut Args) -> Result<Outcome, Failure> {
    let owner = args.owner()?;
    let folders = folders(args)?;

    let mut released = 0u64;
    for folder in &folders {
        match tree::delete(&grant_path(folder, &owner), None) {
            Ok(()) => released += 1,
            // The lock was broken in the meantime, perhaps for only one of several keys.
            Err(TreeError::NoNode) => {}
            Err(other) => return Err(other.into()),
        }
    }
    if released == 0 {
        return Err(Failure::not_owner(
            "this holder does not hold it: released, broken, or never granted",
        ));
    }

    serve(folders)?;
    Ok(object([("released", released.into())]).into())
}

fn downgrade(args: &mut Args) -> Result<Outcome, Failure> {
    let owner = args.owner()?;
    let folders = folders(args)?;
    let mut token = 0;
    for folder in &folders {
        let path = grant_path(folder, &owner);
        let Node { mut data, stat } =
            tree::find(&path)?.ok_or_else(|| Failure::not_owner("this holder does not hold it"))?;
        if data.ends_with(EXCLUSIVE_ENDING) {
            data.truncate(data.len() - EXCLUSIVE_ENDING.len());
            data.extend_from_slice(SHARED_ENDING);
        }
        token = stat.czxid;
        tree::set(&path, &data, None)?;
    }

    let reply = granted(token, &object([("mode", "shared".into())]), &folders, &owner);
    let reply = Json::Raw(reply.encode());
    serve(folders)?;
    Ok(reply.into())
}

fn break_lock(args: &mut Args) -> Result<Outcome, Failure> {
    let name = args.key("key")?;
    let folder = folder(&name);
    let token = args.number("token", 0..=u64::MAX)?;
    let reason = args.meta("reason")?;
    let reason = args.need("reason", reason)?;
    if !first(&folder)?.is_some_and(|first| is_holder(&first)) {
        return Err(Failure::not_found(format!("nobody holds `{name}`")));
    }

    let mut broken = Vec::new();
    for child in holders_to_break(&folder, token)? {
        if !broken.is_empty() && !budget::allows(BREAK_FUEL, 1) {
            break;
        }
        let fence = child.node.stat.czxid;
        // The next holder would be granted the lock in the same entry, and would get the same
        // token.
        if fence == context::zxid() {
            return Err(Failure::conflict("it was granted in the same log entry; try again"));
        }

        let owner = owner(&child.name)?;
        tree::delete(&format!("{folder}/{}", child.name), None)?;
        let notice = object([
            ("lost", "lock".into()),
            ("key", name.as_str().into()),
            ("holder", owner.holder.as_str().into()),
            ("token", fence.into()),
            ("reason", reason.clone()),
        ]);
        events::notify(owner.session, &notice);
        broken.push(shown_holder(&child)?);
    }
    if broken.is_empty() {
        return Err(Failure::stale_fence(format!("`{name}` is held under another token")));
    }

    let broken = Json::Raw(Json::List(broken).encode());
    events::emit(
        &name,
        &object([("event", "broken".into()), ("holders", broken.clone()), ("reason", reason)]),
    );
    let reply = Json::Raw(object([("broken", broken)]).encode());
    serve(vec![folder])?;
    Ok(reply.into())
}

/// Returns the first holders of a key that have this token, or any token: as many as one call can
/// report.
fn holders_to_break(folder: &str, token: Option<u64>) -> Result<Vec<Child>, Failure> {
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut after = None;

    while budget::allows(BREAK_FUEL, 0) {
        let batch = tree::scan(folder, after.as_deref(), 32)?;
        let Some(last) = batch.last() else { return Ok(found) };
        after = Some(last.name.clone());

        for child in batch {
            if !is_holder(&child) {
                return Ok(found);
            }
            if token.is_none_or(|token| token == child.node.stat.czxid) {
                bytes += child.node.data.len();
                found.push(child);
            }
            if found.len() == SERVED_MAX || bytes > BROKEN_MAX_BYTES {
                return Ok(found);
            }
        }
    }

    if found.is_empty() {
        return Err(Failure::limit(
            "it has too many holders to search for a token; close the holder's session instead",
        ));
    }
    Ok(found)
}

/// Grants these keys to waiters, the oldest first. Timers continue if this is too much for one
/// entry.
fn serve(mut folders: Vec<String>) -> Result<(), Failure> {
    let mut served = 0;
    let mut is_first = true;
    while let Some(folder) = folders.pop() {
        // Whatever a step does, the other keys must still get their timers.
        let reserve = TIMER_FUEL * (folders.len() + KEYS_MAX) as u64;
        let may_look = is_first || served < SERVED_MAX && budget::allows(reserve + LOOK_FUEL, 1);
        let step = if may_look { serve_first(&folder, reserve)? } else { Step::Postponed };
        is_first = false;

        match step {
            Step::Idle => {}
            Step::Postponed => {
                folders.push(folder);
                return folders
                    .iter()
                    .try_for_each(|folder| Ok(timers::set(folder, context::now_ms(), b"")?));
            }
            Step::Served { keys, others_may_follow } => {
                served += keys.len();
                if others_may_follow {
                    folders.extend(keys);
                    folders.dedup();
                }
            }
        }
    }
    Ok(())
}

/// What [`serve_first`] has done.
enum Step {
    /// No waiter can be served now.
    Idle,
    /// The run has too little budget left.
    Postponed,
    /// The first waiter has left the lines of these keys.
    Served { keys: Vec<String>, others_may_follow: bool },
}

/// Grants a key to its first waiter, if that waiter can have all its keys. Deletes the folder of a
/// key that is free. At least `reserve` fuel is left afterwards.
fn serve_first(folder: &str, reserve: u64) -> Result<Step, Failure> {
    let Some(front) = first(folder)? else {
        return match tree::delete(folder, None) {
            Ok(()) | Err(TreeError::NotEmpty | TreeError::NoNode) => Ok(Step::Idle),
            Err(other) => Err(other.into()),
        };
    };
    if is_holder(&front) && !is_shared(&front.node) {
        return Ok(Step::Idle);
    }

    let behind_holders = if is_holder(&front) { line::head_znode(folder)? } else { None };
    let Some(head) = behind_holders.as_ref().or(Some(&front).filter(|front| !is_holder(front)))
    else {
        return Ok(Step::Idle);
    };
    let decoding_fuel = GRANT_FUEL + GRANT_BYTE_FUEL * head.node.data.len() as u64;
    if !budget::allows(reserve + decoding_fuel, 2 * KEYS_MAX as u32) {
        return Ok(Step::Postponed);
    }

    let waiter = line::waiter_with(&head.name, &head.node.data, OPAQUE)?;
    let keys: Vec<String> = match waiter.request().get("in").as_list() {
        Some(list) => list.iter().filter_map(|folder| Some(folder.as_text()?.to_owned())).collect(),
        None => vec![folder.to_owned()],
    };
    if !admits(&front, waiter.request()) {
        return Ok(Step::Idle);
    }
    if keys.len() > 1 && !budget::allows(reserve + KEY_FUEL * keys.len() as u64, 0) {
        return Ok(Step::Postponed);
    }
    for other in keys.iter().filter(|other| *other != folder) {
        let is_first = line::head_name(other)?.is_some_and(|name| name == waiter.name);
        if !is_first || !first(other)?.is_some_and(|first| admits(&first, waiter.request())) {
            return Ok(Step::Idle);
        }
    }

    line::leave(&waiter.name, &keys)?;
    let reply = granted(context::zxid(), waiter.request(), &keys, &waiter.owner);
    // If the waiter's call is gone, its own hook runs later, and its place is free.
    let is_waiting = calls::complete(waiter.call, Ok(reply));
    if is_waiting {
        grant(&keys, &waiter.owner, waiter.request())?;
    }

    // With a new exclusive holder, no further waiter can be served.
    Ok(Step::Served { keys, others_may_follow: !is_waiting || wants_shared(waiter.request()) })
}

fn owner(name: &str) -> Result<Owner, Failure> {
    Owner::parse(&name[1..]).ok_or_else(|| Failure::internal(format!("`{name}` names no owner")))
}

fn shown(owner: &Owner, data: &Json, (field, number): (&str, u64)) -> Json {
    object([
        ("session", owner.session.into()),
        ("holder", owner.holder.as_str().into()),
        ("mode", data.get("mode").clone()),
        ("meta", data.get("meta").clone()),
        (field, number.into()),
    ])
}

fn shown_holder(grant: &Child) -> Result<Json, Failure> {
    let data = Json::stored_with(&grant.node.data, OPAQUE)?;
    Ok(shown(&owner(&grant.name)?, &data, ("token", grant.node.stat.czxid)))
}

#[cfg(test)]
mod tests;
