//! The semaphore: a limited number of permits, acquired in any quantity and in fair order.
//!
//! State of a semaphore that is in use or pinned: `k/<key>` with `{"limit","used","pinned"}`, one
//! ephemeral znode `h<session>.<holder>` for each holder with `{"permits",...}`, whose czxid is the
//! fencing token, and the waiters (see `quorate_guest::line`). The agenda `t` has the ends of
//! leases.
//!
//! Promises (docs/recipes/semaphore.md): clients never hold more permits than the limit. If the
//! limit was lowered, permits are granted again only when enough were released. First come, first
//! served, so a client that wants many permits doesn't starve. Not here: permits that outlive their
//! session.

use quorate_guest::{
    Args, Child, Closed, Descriptor, Failure, Interest, Json, Lifetime, LostCall, Method, Opaque,
    Outcome, Owner, Recipe, SERVED_MAX, TreeError, agenda, budget, calls, context, events, export,
    line, object, page, timers, tree,
};

/// The recipe `semaphore`.
#[derive(Debug)]
pub struct Semaphore;
export!(Semaphore);

const METHODS: &[Method] = &[
    Method::parks(
        "acquire",
        "key, holder, permits?, limit?, lease-ms?, wait-ms?, meta? -> token, permits, path; parks until granted",
    ),
    Method::call("release", "key, holder -> permits given back"),
    Method::call(
        "resize",
        "key, limit -> limit, used; makes it if need be, and keeps it while nobody uses it",
    ),
    Method::call("delete", "key -> {}; only while nobody uses it"),
    Method::query("state", "key -> limit, used, pinned"),
    Method::query("holders", "key, after?, limit? -> holders, next?"),
    Method::query("waiters", "key, after?, limit? -> waiters, next?"),
];

/// Maximum number of permits of one semaphore.
const PERMITS_MAX: u64 = 1_000_000_000;
/// The agenda, which has the ends of leases.
const LEASES: &str = "t";
/// Maximum length of a lease, in ms: one day. It can be renewed.
const LEASE_MAX_MS: u64 = 24 * 3600 * 1000;

/// Fuel for serving the largest waiter, or for ending the lease of the largest holder.
const STEP_FUEL: u64 = 450_000;

/// Fuel for leaving a semaphore to a timer.
const TIMER_FUEL: u64 = 4_000;

/// The fields that this recipe only stores.
const OPAQUE: Opaque = &["meta"];

impl Recipe for Semaphore {
    fn describe() -> Descriptor {
        Descriptor {
            name: "semaphore",
            version: "1.1.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            session_closed: Some(Interest::Touched),
        }
    }

    fn init() -> Result<(), Failure> {
        Ok(["k", LEASES].into_iter().try_for_each(tree::ensure)?)
    }

    fn opaque(_method: &str) -> Opaque {
        OPAQUE
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        match method {
            "acquire" => acquire(args),
            "release" => {
                let folder = folder(args)?;
                let owner = args.owner()?;
                let mut state = State::need(&folder)?;
                let permits = state.take_back(&folder, &owner)?;
                let (permits, _) =
                    permits.ok_or_else(|| Failure::not_owner("this holder has no permits here"))?;
                serve(&folder, state, 0)?;
                Ok(object([("permits", permits.into())]).into())
            }
            "resize" => {
                let folder = folder(args)?;
                let limit = args.number("limit", 1..=PERMITS_MAX)?;
                let limit = args.need("limit", limit)?;

                tree::ensure(&folder)?;
                let mut state =
                    State::find(&folder)?.unwrap_or(State { limit, used: 0, pinned: true });
                (state.limit, state.pinned) = (limit, true);
                state.save(&folder)?;
                serve(&folder, state, 0)?;
                Ok(State::need(&folder)?.json().into())
            }
            "delete" => {
                let folder = folder(args)?;
                State::need(&folder)?;
                match tree::delete(&folder, None) {
                    Err(TreeError::NotEmpty) => {
                        Err(Failure::conflict("it is in use; `holders` and `waiters` name by whom"))
                    }
                    other => Ok(other.map(|()| object([]).into())?),
                }
            }
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        let folder = folder(args)?;
        if method == "state" {
            return Ok(State::need(&folder)?.json());
        }

        let request = page::Request::take(args)?;
        match method {
            "holders" => page::list(method, &folder, "h", request, |child| {
                let owner = Owner::parse(&child.name[1..]);
                let owner = owner.ok_or_else(|| Failure::internal("a grant names no owner"))?;
                Ok(shown(
                    &owner,
                    &Json::stored_with(&child.node.data, OPAQUE)?,
                    ("token", child.node.stat.czxid),
                ))
            }),
            "waiters" => page::list(method, &folder, "q", request, |child| {
                let waiter = line::waiter_with(&child.name, &child.node.data, OPAQUE)?;
                Ok(shown(&waiter.owner, waiter.request(), ("call", waiter.call)))
            }),
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn session_closed(closed: &Closed) -> Result<(), Failure> {
        // The permits are taken back first, because only this run knows them.
        let mut changed = Vec::new();
        let mut gone = closed.removed.iter().peekable();
        // Removed znodes are sorted by path, so those of one semaphore are next to each other.
        while let Some(first) = gone.next() {
            let Some(folder) = line::folder_of(first) else { continue };
            let mut given_back = permits_of(first)?;
            while let Some(next) =
                gone.next_if(|next| line::folder_of(next).as_deref() == Some(&folder))
            {
                given_back += permits_of(next)?;
            }
            if let Some(mut state) = State::find(&folder)? {
                state.used = state.used.saturating_sub(given_back);
                state.save(&folder)?;
                changed.push((folder, state));
            }
        }

        let mut others = changed.len() as u64;
        for (folder, state) in changed {
            others -= 1;
            if budget::allows(STEP_FUEL + TIMER_FUEL * others, 0) {
                serve(&folder, state, TIMER_FUEL * others)?;
            } else {
                timers::set(&folder, context::now_ms(), b"")?;
            }
        }
        Ok(())
    }

    fn call_lost(lost: &LostCall) -> Result<(), Failure> {
        let (name, folders) = line::waits_in(&lost.note)?;
        line::leave(&name, &folders)?;
        for folder in &folders {
            if let Some(state) = State::find(folder)? {
                serve(folder, state, 0)?;
            }
        }
        Ok(())
    }

    fn timer(name: &str, _payload: &[u8]) -> Result<(), Failure> {
        if name != LEASES {
            return State::find(name)?.map_or(Ok(()), |state| serve(name, state, 0));
        }

        while budget::allows(STEP_FUEL, 3) {
            let Some(due) = agenda::due(LEASES, 1)?.pop() else { break };
            let due = Json::stored(&due)?;
            let folder = due.get("in").as_text().unwrap_or_default();
            let Some(owner) = due.get("owner").as_text().and_then(Owner::parse) else { continue };
            let Some(mut state) = State::find(folder)? else { continue };
            let Some(token) = state.take_back(folder, &owner)?.map(|(_, token)| token) else {
                continue;
            };

            let notice = [
                ("lost", "semaphore".into()),
                ("key", folder[2..].into()),
                ("holder", owner.holder.as_str().into()),
                ("token", token.into()),
                ("reason", "the lease is over".into()),
            ];
            events::notify(owner.session, &object(notice));
            state.save(folder)?;
            // Waiters are served in another entry, because many leases can end in this one.
            timers::set(folder, context::now_ms(), b"")?;
        }

        agenda::arm(LEASES)
    }
}

/// The stored state of a semaphore.
struct State {
    limit: u64,
    used: u64,
    /// Whether `resize` has created or changed it. Then it is kept while it is unused.
    pinned: bool,
}

impl State {
    fn find(folder: &str) -> Result<Option<State>, Failure> {
        let Some(node) = tree::find(folder)? else { return Ok(None) };
        if node.data.is_empty() {
            return Ok(None);
        }
        let json = Json::stored(&node.data)?;
        let number = |name| json.get(name).as_u64().unwrap_or(0);
        Ok(Some(State {
            limit: number("limit"),
            used: number("used"),
            pinned: json.get("pinned").as_bool() == Some(true),
        }))
    }

    fn need(folder: &str) -> Result<State, Failure> {
        State::find(folder)?.ok_or_else(|| {
            Failure::not_found("there is no such semaphore; `acquire` or `resize` makes it")
        })
    }

    fn json(&self) -> Json {
        object([
            ("limit", self.limit.into()),
            ("used", self.used.into()),
            ("pinned", self.pinned.into()),
        ])
    }

    fn save(&self, folder: &str) -> Result<(), Failure> {
        tree::set(folder, &self.json().encode(), None)?;
        Ok(())
    }

    fn has_room_for(&self, permits: u64) -> bool {
        self.used.saturating_add(permits) <= self.limit
    }

    /// Ends a grant. Returns its permits and its token. The caller must serve waiters or save the
    /// state.
    fn take_back(&mut self, folder: &str, owner: &Owner) -> Result<Option<(u64, u64)>, Failure> {
        let path = grant_path(folder, owner);
        let Some(node) = tree::find(&path)? else { return Ok(None) };
        tree::delete(&path, None)?;
        let permits = cancel_lease(&Json::stored_with(&node.data, OPAQUE)?)?;
        self.used = self.used.saturating_sub(permits);
        Ok(Some((permits, node.stat.czxid)))
    }
}

fn folder(args: &mut Args) -> Result<String, Failure> {
    Ok(format!("k/{}", args.key("key")?))
}

fn grant_path(folder: &str, owner: &Owner) -> String {
    format!("{folder}/h{}", owner.name())
}

/// Removes the end of a grant's lease from the agenda. Returns the grant's permits.
fn cancel_lease(grant: &Json) -> Result<u64, Failure> {
    if let Some(due) = grant.get("due").as_text() {
        agenda::strike(LEASES, due)?;
    }
    Ok(grant.get("permits").as_u64().unwrap_or(0))
}

/// Returns the permits of a znode that was removed with its session. Waiters have none.
fn permits_of(removed: &Child) -> Result<u64, Failure> {
    let grant = removed.name.rsplit('/').next().is_some_and(|name| name.starts_with('h'));
    if grant { cancel_lease(&Json::stored_with(&removed.node.data, OPAQUE)?) } else { Ok(0) }
}

fn acquire(args: &mut Args) -> Result<Outcome, Failure> {
    let folder = folder(args)?;
    let owner = args.owner()?;
    let permits = args.number("permits", 1..=PERMITS_MAX)?.unwrap_or(1);
    let limit = args.number("limit", 1..=PERMITS_MAX)?;
    let lease = args.number("lease-ms", 1..=LEASE_MAX_MS)?;
    let wait = args.wait()?;
    let request = object([
        ("permits", permits.into()),
        ("lease-ms", lease.into()),
        ("meta", args.meta("meta")?.into()),
    ]);

    let mut state = match State::find(&folder)? {
        Some(state) => state,
        None => {
            let state = State { limit: limit.unwrap_or(permits), used: 0, pinned: false };
            tree::create(&folder, &state.json().encode(), Lifetime::Persistent)?;
            state
        }
    };

    if let Some(limit) = limit.filter(|limit| *limit != state.limit) {
        return Err(Failure::conflict(format!(
            "it has {} permits and not {limit}; `resize` changes that",
            state.limit
        )));
    }
    if permits > state.limit {
        return Err(Failure::limit(format!(
            "{permits} permits are wanted of {} in all",
            state.limit
        )));
    }

    // An acquire can be repeated: this owner may have its permits already.
    if let Some(node) = tree::find(&grant_path(&folder, &owner))? {
        let mut held = Json::stored_with(&node.data, OPAQUE)?;
        if held.get("permits").as_u64() != Some(permits) {
            return Err(Failure::conflict(
                "this holder id has another number of permits; use a new holder id",
            ));
        }
        // A repeated acquire renews the lease.
        cancel_lease(&held)?;
        held.set("lease-ms", lease);
        start_lease(&folder, &owner, &mut held)?;
        tree::set(&grant_path(&folder, &owner), &held.encode(), None)?;
        return Ok(granted(&folder, &owner, permits, node.stat.czxid).into());
    }

    if let Some(old) = line::find(&folder, &owner) {
        return line::take_over(&old, wait.deadline(|| "it waits already".into())?);
    }

    if state.has_room_for(permits) && line::head_name(&folder)?.is_none() {
        grant(&folder, &owner, &request)?;
        state.used += permits;
        state.save(&folder)?;
        return Ok(granted(&folder, &owner, permits, context::zxid()).into());
    }

    let deadline = wait.deadline(|| {
        format!("{} of {} permits are out, or others wait before", state.used, state.limit)
    })?;
    let folders = [folder];
    line::join(&folders, &owner, &request)?;
    Ok(line::park(&folders, &owner, &line::name(context::zxid()), deadline))
}

fn grant(folder: &str, owner: &Owner, request: &Json) -> Result<(), Failure> {
    let mut grant =
        object(["permits", "lease-ms", "meta"].map(|name| (name, request.get(name).clone())));
    start_lease(folder, owner, &mut grant)?;
    tree::create(&grant_path(folder, owner), &grant.encode(), Lifetime::Ephemeral(owner.session))?;
    Ok(())
}

/// Adds the end of a lease to the agenda, if the grant has a lease.
fn start_lease(folder: &str, owner: &Owner, grant: &mut Json) -> Result<(), Failure> {
    let due = match grant.get("lease-ms").as_u64() {
        Some(lease) => {
            let what = object([("in", folder.into()), ("owner", owner.name().into())]).encode();
            // In one entry, an owner gets at most one lease in a folder, but several folders can be
            // served.
            let tail = format!("{:020}-{}-{}", context::zxid(), owner.name(), &folder[2..]);
            Some(agenda::add(LEASES, context::now_ms() + lease, &tail, &what)?)
        }
        None => None,
    };
    grant.set("due", due);
    Ok(())
}

fn granted(folder: &str, owner: &Owner, permits: u64, token: u64) -> Json {
    object([
        ("token", token.into()),
        ("permits", permits.into()),
        ("path", grant_path(folder, owner).into()),
    ])
}

/// Grants free permits, the oldest waiter first, and saves. A timer continues if this is too much
/// for one entry. At least `reserve` fuel is left afterwards.
fn serve(folder: &str, mut state: State, reserve: u64) -> Result<(), Failure> {
    let mut empty = false;
    let mut served = 0;
    while let Some(head) = line::head_znode(folder)? {
        if served == SERVED_MAX || !budget::allows(reserve + STEP_FUEL, 3) {
            timers::set(folder, context::now_ms(), b"")?;
            break;
        }

        let waiter = line::waiter_with(&head.name, &head.node.data, OPAQUE)?;
        let permits = waiter.request().get("permits").as_u64().unwrap_or(0);
        // After a `resize`, a waiter can want more permits than exist.
        let never = permits > state.limit;
        if !never && !state.has_room_for(permits) {
            break;
        }

        served += 1;
        line::leave(&waiter.name, &[folder.to_owned()])?;
        if never {
            let why =
                format!("{permits} permits are wanted of {} in all, since a resize", state.limit);
            calls::complete(waiter.call, Err(Failure::limit(why)));
        } else if calls::complete(
            waiter.call,
            Ok(granted(folder, &waiter.owner, permits, context::zxid())),
        ) {
            grant(folder, &waiter.owner, waiter.request())?;
            state.used += permits;
        }
    }
    if state.used == 0 && !state.pinned {
        empty = !matches!(tree::delete(folder, None), Err(TreeError::NotEmpty));
    }
    if empty { Ok(()) } else { state.save(folder) }
}

fn shown(owner: &Owner, data: &Json, (field, number): (&str, u64)) -> Json {
    object([
        ("session", owner.session.into()),
        ("holder", owner.holder.as_str().into()),
        ("permits", data.get("permits").clone()),
        ("lease-ms", data.get("lease-ms").clone()),
        ("meta", data.get("meta").clone()),
        (field, number.into()),
    ])
}

#[cfg(test)]
mod tests;
