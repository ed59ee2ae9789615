//! The election: candidates with data and priority, one leader, hand-over, and a stream of changes.
//!
//! State of an election that has a leader or candidates: `k/<key>` with `{"ordinal"}`; the
//! ephemeral znode `leader` with its owner and data, whose czxid is the fencing token; and the
//! candidates (see `quorate_guest::line`), ordered by priority, then by age: their names begin with
//! 999 minus the priority.
//!
//! Promises (docs/recipes/election.md): there is at most one leader; the next one is elected in the
//! entry in which the old one goes, or by a timer right after it if that entry has too much to do;
//! every change is an event under the election's topic, in order. Not here: terms of office. A
//! leader leads until it resigns or its session ends. The ordinal is for display; the token is the
//! fence.

use quorate_guest::{
    Args, Closed, Descriptor, Failure, Interest, Json, Lifetime, LostCall, Method, Node, Opaque,
    Outcome, Owner, Recipe, TreeError, budget, calls, context, events, export, line, object, page,
    timers, tree,
};

/// The recipe `election`.
#[derive(Debug)]
pub struct Election;
export!(Election);

const METHODS: &[Method] = &[
    Method::parks(
        "campaign",
        "key, holder, data?, priority?, wait-ms? -> token, ordinal, path; parks until elected",
    ),
    Method::call("resign", "key, holder -> {}"),
    Method::call(
        "proclaim",
        "key, holder, data -> token, ordinal, path; changes the leader's data",
    ),
    Method::call(
        "hand-over",
        "key, holder, to, to-session? -> leader; the candidate `to` leads next",
    ),
    Method::call("depose", "key, reason, token? -> deposed; takes the lead from the leader"),
    Method::query(
        "leader",
        "key -> leader: token, ordinal, session, holder, data; none where nobody leads",
    ),
    Method::query("candidates", "key, after?, limit? -> candidates, next?"),
];

/// Maximum priority.
const PRIORITY_MAX: u64 = 999;

/// Fuel for electing the largest candidate, and for leaving the other elections of a hook to
/// timers.
const STEP_FUEL: u64 = 650_000;

/// The fields that this recipe only stores.
const OPAQUE: Opaque = &["data", "reason"];

impl Recipe for Election {
    fn describe() -> Descriptor {
        Descriptor {
            name: "election",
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
        let key = args.key("key")?;
        let folder = format!("k/{key}");
        match method {
            "campaign" => campaign(&folder, args),
            "resign" => {
                leads(&folder, &args.owner()?)?;
                tree::delete(&leader_path(&folder), None)?;
                elect(&folder, None, "resigned".into())?;
                Ok(object([]).into())
            }
            "proclaim" => {
                let owner = args.owner()?;
                let data = args.meta("data")?;
                let data = args.need("data", data)?;
                let (mut leader, node) = leads(&folder, &owner)?;
                leader.set("data", data);

                tree::set(&leader_path(&folder), &leader.encode(), None)?;
                emit_event(&folder, "proclaimed", &shown(&leader, node.stat.czxid), Json::Null);
                Ok(elected(&folder, &leader, node.stat.czxid).into())
            }
            "hand-over" => {
                leads(&folder, &args.owner()?)?;
                let to = args.text("to")?;
                let to = args.need("to", to)?;
                let session = args.number("to-session", 0..=u64::MAX)?;
                let next = candidate(&folder, &to, session)?;

                tree::delete(&leader_path(&folder), None)?;
                elect(&folder, Some(next), "handed over".into())?;
                let leader = leader(&folder)?.map(|(leader, node)| shown(&leader, node.stat.czxid));
                Ok(object([("leader", leader.into())]).into())
            }
            "depose" => {
                let token = args.number("token", 0..=u64::MAX)?;
                let reason = args.meta("reason")?;
                let reason = args.need("reason", reason)?;

                let (leader, node) = leader(&folder)?
                    .ok_or_else(|| Failure::not_found(format!("nobody leads `{key}`")))?;
                let fence = node.stat.czxid;
                if token.is_some_and(|token| token != fence) {
                    return Err(Failure::stale_fence(format!("the leader's token is {fence}")));
                }
                if fence == context::zxid() {
                    return Err(Failure::conflict(
                        "it was elected in the same log entry; try again",
                    ));
                }

                tree::delete(&leader_path(&folder), None)?;
                if let Some(owner) = leader.get("owner").as_text().and_then(Owner::parse) {
                    let notice = object([
                        ("lost", "election".into()),
                        ("key", key.into()),
                        ("holder", owner.holder.into()),
                        ("token", fence.into()),
                        ("reason", reason.clone()),
                    ]);
                    events::notify(owner.session, &notice);
                }

                elect(&folder, None, reason)?;
                Ok(object([("deposed", shown(&leader, fence))]).into())
            }
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        let folder = format!("k/{}", args.key("key")?);
        match method {
            "leader" => {
                let leader = leader(&folder)?.map(|(leader, node)| shown(&leader, node.stat.czxid));
                Ok(object([("leader", leader.into())]))
            }
            "candidates" => page::list(method, &folder, "q", page::Request::take(args)?, |child| {
                let candidate = line::waiter_with(&child.name, &child.node.data, OPAQUE)?;
                Ok(object([
                    ("session", candidate.owner.session.into()),
                    ("holder", candidate.owner.holder.as_str().into()),
                    ("priority", candidate.request().get("priority").clone()),
                    ("data", candidate.request().get("data").clone()),
                ]))
            }),
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn session_closed(closed: &Closed) -> Result<(), Failure> {
        let mut folders: Vec<String> = closed.removed.iter().filter_map(line::folder_of).collect();
        folders.dedup();
        folders.iter().try_for_each(|folder| elect(folder, None, "its session has ended".into()))
    }

    fn call_lost(lost: &LostCall) -> Result<(), Failure> {
        let (name, folders) = line::waits_in(&lost.note)?;
        line::leave(&name, &folders)?;
        folders.iter().try_for_each(|folder| elect(folder, None, Json::Null))
    }

    fn timer(name: &str, payload: &[u8]) -> Result<(), Failure> {
        let reason = if payload.is_empty() { Json::Null } else { Json::Raw(payload.into()) };
        elect(name, None, reason)
    }
}

fn leader_path(folder: &str) -> String {
    format!("{folder}/leader")
}

fn leader(folder: &str) -> Result<Option<(Json, Node)>, Failure> {
    let Some(node) = tree::find(&leader_path(folder))? else { return Ok(None) };
    Ok(Some((Json::stored_with(&node.data, OPAQUE)?, node)))
}

fn is_owner(leader: &Json, owner: &Owner) -> bool {
    leader.get("owner").as_text() == Some(owner.name().as_str())
}

/// Returns the leader, if it is this owner.
fn leads(folder: &str, owner: &Owner) -> Result<(Json, Node), Failure> {
    let found = leader(folder)?.filter(|(leader, _)| is_owner(leader, owner));
    found.ok_or_else(|| {
        Failure::not_owner("this holder does not lead: resigned, deposed, or not elected yet")
    })
}

fn campaign(folder: &str, args: &mut Args) -> Result<Outcome, Failure> {
    let owner = args.owner()?;
    let priority = args.number("priority", 0..=PRIORITY_MAX)?.unwrap_or(0);
    let wait = args.wait()?;
    // Lists contain the complete request, so its data have the same limit as other metadata.
    let request = object([("priority", priority.into()), ("data", args.meta("data")?.into())]);

    // A campaign can be repeated: this owner may lead already, or be a candidate.
    let current = leader(folder)?;
    if let Some((leader, node)) = current.as_ref().filter(|(leader, _)| is_owner(leader, &owner)) {
        return Ok(elected(folder, leader, node.stat.czxid).into());
    }
    if let Some(old) = line::find(folder, &owner) {
        return line::take_over(&old, wait.deadline(|| "it is a candidate already".into())?);
    }

    tree::ensure(folder)?;
    // If there are candidates but no leader, a timer is about to elect one of them.
    if current.is_none() && line::head_name(folder)?.is_none() {
        let leader = make_leader(folder, &owner, &request, Json::Null)?;
        return Ok(elected(folder, &leader, context::zxid()).into());
    }

    let deadline = wait.deadline(|| "another one leads; the query `leader` names it".into())?;
    let folders = [folder.to_owned()];
    let name = format!("q{:03}-{:020}", PRIORITY_MAX - priority, context::zxid());
    line::join_as(&name, &folders, &owner, &request)?;
    Ok(line::park(&folders, &owner, &name, deadline))
}

/// Makes an owner the leader. Returns what is stored about it.
fn make_leader(folder: &str, owner: &Owner, request: &Json, why: Json) -> Result<Json, Failure> {
    let node = tree::get(folder)?;
    let ordinal = if node.data.is_empty() {
        0
    } else {
        Json::stored(&node.data)?.get("ordinal").as_u64().unwrap_or(0)
    } + 1;
    tree::set(folder, &object([("ordinal", ordinal.into())]).encode(), None)?;

    let leader = object([
        ("owner", owner.name().into()),
        ("ordinal", ordinal.into()),
        ("data", request.get("data").clone()),
    ]);
    tree::create(&leader_path(folder), &leader.encode(), Lifetime::Ephemeral(owner.session))?;
    emit_event(folder, "elected", &shown(&leader, context::zxid()), why);
    Ok(leader)
}

/// Elects `next`, or else the first candidate, if there is no leader. Deletes an election without
/// candidates. A timer continues if this is too much for one entry.
fn elect(folder: &str, mut next: Option<line::Waiter>, why: Json) -> Result<(), Failure> {
    if tree::exists(&leader_path(folder))?.is_some() {
        return Ok(());
    }

    loop {
        if next.is_none() && !budget::allows(STEP_FUEL, 3) {
            let reason = if why == Json::Null { Vec::new() } else { why.encode() };
            return Ok(timers::set(folder, context::now_ms(), &reason)?);
        }
        let Some(candidate) =
            next.take().map_or_else(|| first_candidate(folder), |next| Ok(Some(next)))?
        else {
            break;
        };

        line::leave(&candidate.name, &[folder.to_owned()])?;
        // The ordinal is known before the call is answered, because no one else can be elected in
        // between.
        let node = tree::get(folder)?;
        let before = if node.data.is_empty() {
            0
        } else {
            Json::stored(&node.data)?.get("ordinal").as_u64().unwrap_or(0)
        };
        let next_leader = object([("ordinal", (before + 1).into())]);
        if calls::complete(candidate.call, Ok(elected(folder, &next_leader, context::zxid()))) {
            make_leader(folder, &candidate.owner, candidate.request(), why)?;
            return Ok(());
        }
    }

    match tree::delete(folder, None) {
        // There was neither a leader nor a candidate before.
        Err(TreeError::NoNode) => Ok(()),
        other => {
            emit_event(folder, "vacant", &Json::Null, why);
            Ok(other?)
        }
    }
}

fn first_candidate(folder: &str) -> Result<Option<line::Waiter>, Failure> {
    line::head_znode(folder)?
        .map(|head| line::waiter_with(&head.name, &head.node.data, OPAQUE))
        .transpose()
}

/// Returns the candidate with this holder id. If the session is given, this needs no search.
fn candidate(folder: &str, holder: &str, session: Option<u64>) -> Result<line::Waiter, Failure> {
    if let Some(session) = session {
        let owner = Owner::new(session, holder)?;
        if let Some(parked) = line::find(folder, &owner) {
            let (name, _) = line::waits_in(&parked.note)?;
            return line::waiter_with(&name, &tree::get(&format!("{folder}/{name}"))?.data, OPAQUE);
        }
    } else {
        // The owner is the last text in a candidate's data, so the data before it aren't read.
        let owner_ending = format!(".{holder}\",\"priority\":");
        let mut after = "q".to_owned();
        loop {
            if !budget::allows(STEP_FUEL + STEP_FUEL / 2, 0) {
                return Err(Failure::limit(
                    "there are too many candidates to search; name the session in `to-session`",
                ));
            }
            let batch = tree::scan(folder, Some(&after), 16)?;
            for child in &batch {
                let digits = child.node.data.iter().rev().take_while(|byte| **byte != b':').count();
                if child.node.data[..child.node.data.len() - digits]
                    .ends_with(owner_ending.as_bytes())
                {
                    let found = line::waiter_with(&child.name, &child.node.data, OPAQUE)?;
                    if found.owner.holder == holder {
                        return Ok(found);
                    }
                }
            }
            let Some(last) = batch.into_iter().next_back() else { break };
            after = last.name;
        }
    }

    Err(Failure::not_found(format!(
        "no candidate has the holder id `{holder}`; `candidates` lists them"
    )))
}

fn elected(folder: &str, leader: &Json, token: u64) -> Json {
    object([
        ("token", token.into()),
        ("ordinal", leader.get("ordinal").clone()),
        ("path", leader_path(folder).into()),
    ])
}

fn shown(leader: &Json, token: u64) -> Json {
    let owner = leader.get("owner").as_text().and_then(Owner::parse);
    object([
        ("token", token.into()),
        ("ordinal", leader.get("ordinal").clone()),
        ("session", owner.as_ref().map(|owner| owner.session).into()),
        ("holder", owner.map(|owner| owner.holder).into()),
        ("data", leader.get("data").clone()),
    ])
}

fn emit_event(folder: &str, what: &str, leader: &Json, why: Json) {
    events::emit(
        &folder[2..],
        &object([("event", what.into()), ("leader", leader.clone()), ("reason", why)]),
    );
}

#[cfg(test)]
mod tests;
