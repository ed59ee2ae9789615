//! The group: a list of members with metadata and tags, and a stream of its changes.
//!
//! State: `g/<group>/m<id>` is a member: an ephemeral znode of its session, whose czxid is the
//! fencing token of the membership. `g/<group>/a<id>` is a member without a session: a persistent
//! znode until its grace period is over. The agenda `t` has the ends of grace periods.
//!
//! Promises (docs/recipes/group.md): one member for each id; one event `left` for every `joined`,
//! in order; no event if a member returns within its grace period; an empty group leaves no state.
//! Not here: which member does which work. The recipe `assignment` decides that.

use quorate_guest::{
    Args, Child, Closed, Descriptor, Failure, Interest, Json, Lifetime, Method, Node, Opaque,
    Outcome, Recipe, SessionId, TreeError, agenda, budget, context, events, export, key, line,
    object, page, tree,
};

/// The recipe `group`.
#[derive(Debug)]
pub struct Group;
export!(Group);

const METHODS: &[Method] = &[
    Method::call("join", "group, id, meta?, tags?, grace-ms?, takeover? -> token, path, returned"),
    Method::call("update", "group, id, meta?, tags? -> token"),
    Method::call("leave", "group, id -> {}"),
    Method::call("expel", "group, id, reason -> {}; a member, or one that is away"),
    Method::query("members", "group, tag?, after?, limit? -> members, next?"),
    Method::query("member", "group, id -> member?"),
    Method::query("groups", "after?, limit? -> groups, next?"),
];

/// Maximum grace period, in ms: one day.
const GRACE_MAX_MS: u64 = 24 * 3600 * 1000;
/// The agenda, which has the paths of members without a session.
const AGENDA: &str = "t";
/// Maximum number of tags of one member.
const TAGS_MAX: usize = 32;
/// Maximum size of these tags as JSON, in bytes. Only tags with many quotes or backslashes exceed
/// it.
const TAGS_MAX_BYTES: usize = 7 * 1024;

/// Fuel for ending the grace period of the largest member.
const STEP_FUEL: u64 = 800_000;

/// The fields that this recipe only stores.
const OPAQUE: Opaque = &["meta", "tags", "reason"];

impl Recipe for Group {
    fn describe() -> Descriptor {
        Descriptor {
            name: "group",
            version: "1.1.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            session_closed: Some(Interest::Touched),
        }
    }

    fn init() -> Result<(), Failure> {
        Ok(["g", AGENDA].into_iter().try_for_each(tree::ensure)?)
    }

    fn opaque(_method: &str) -> Opaque {
        // Tags are decoded once, to check them.
        &["meta", "reason"]
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        let folder = format!("g/{}", args.key("group")?);
        let id = args.key("id")?;
        let path = format!("{folder}/m{id}");
        let reply = match method {
            "join" => return join(&folder, &id, args),
            "update" => {
                let node = own(&path)?;
                let mut member = decode(&node.data)?;
                for (field, value) in [("meta", args.meta("meta")?), ("tags", tags(args)?)] {
                    if let Some(value) = value {
                        member.set(field, value);
                    }
                }

                tree::set(&path, &member.encode(), None)?;
                emit_event(&folder, "updated", &id, &member, node.stat.czxid, Json::Null);
                object([("token", node.stat.czxid.into())])
            }
            "leave" => {
                let node = own(&path)?;
                tree::delete(&path, None)?;
                emit_event(
                    &folder,
                    "left",
                    &id,
                    &decode(&node.data)?,
                    node.stat.czxid,
                    "left".into(),
                );
                delete_if_empty(&folder)?;
                object([])
            }
            "expel" => {
                let reason = args.meta("reason")?;
                let reason = args.need("reason", reason)?;
                let absent_path = format!("{folder}/a{id}");
                let (path, node) = match (tree::find(&path)?, tree::find(&absent_path)?) {
                    (Some(node), _) => (path, node),
                    (None, Some(node)) => (absent_path, node),
                    (None, None) => {
                        return Err(Failure::not_found(format!("the group has no member `{id}`")));
                    }
                };

                tree::delete(&path, None)?;
                let member = decode(&node.data)?;
                cancel_grace(&member)?;
                let token = token(&member, &node);
                if let Some(session) = node.stat.ephemeral_owner {
                    notify(session, &folder, &id, token, reason.clone());
                }

                emit_event(&folder, "left", &id, &member, token, reason);
                delete_if_empty(&folder)?;
                object([])
            }
            _ => return Err(Failure::unknown_method(method)),
        };
        Ok(reply.into())
    }

    fn query(method: &str, args: &mut Args) -> Result<Json, Failure> {
        if method == "groups" {
            return page::list(method, "g", "", page::Request::take(args)?, |child| {
                Ok(child.name.as_str().into())
            });
        }

        let folder = format!("g/{}", args.key("group")?);
        match method {
            "member" => {
                let id = args.key("id")?;
                let mut found = None;
                for kind in ["m", "a"] {
                    let name = format!("{kind}{id}");
                    if let Some(node) = tree::find(&format!("{folder}/{name}"))? {
                        found = Some(shown(&Child { name, node })?);
                    }
                }
                Ok(object([("member", found.into())]))
            }
            "members" => {
                let tag = args.text("tag")?.map(|tag| Json::Text(tag).encode());
                page::list(method, &folder, "", page::Request::take(args)?, |child| {
                    let member = shown(child)?;
                    let is_wanted = tag.as_ref().is_none_or(|tag| has_tag(&member, tag));
                    Ok(if is_wanted { member } else { Json::Null })
                })
            }
            _ => Err(Failure::unknown_method(method)),
        }
    }

    fn session_closed(closed: &Closed) -> Result<(), Failure> {
        for gone in &closed.removed {
            let (Some(folder), Some(id)) = (line::folder_of(gone), gone.name.rsplit("/m").next())
            else {
                continue;
            };

            let mut member = decode(&gone.node.data)?;
            let token = gone.node.stat.czxid;
            match member.get("grace-ms").as_u64() {
                Some(grace) => {
                    let until = context::now_ms() + grace;
                    member.set("token", token);
                    member.set("until-ms", until);
                    // If another member of this session was the group's last one, the folder
                    // doesn't exist any more.
                    tree::ensure(&folder)?;
                    let path = format!("{folder}/a{id}");
                    // Several sessions can end in one entry, but members join in entries of their
                    // own.
                    let tail = format!("{token:020}");
                    member.set("due", agenda::add(AGENDA, until, &tail, path.as_bytes())?);
                    tree::create(&path, &member.encode(), Lifetime::Persistent)?;
                }
                None => {
                    emit_event(&folder, "left", id, &member, token, "its session has ended".into());
                    delete_if_empty(&folder)?;
                }
            }
        }
        Ok(())
    }

    fn timer(_name: &str, _payload: &[u8]) -> Result<(), Failure> {
        while budget::allows(STEP_FUEL, 3) {
            let Some(path) = agenda::due(AGENDA, 1)?.pop() else { break };
            let path = String::from_utf8_lossy(&path);
            let (Some(node), Some((folder, name))) = (tree::find(&path)?, path.rsplit_once('/'))
            else {
                continue;
            };

            let member = decode(&node.data)?;
            tree::delete(&path, None)?;
            emit_event(
                folder,
                "left",
                &name[1..],
                &member,
                token(&member, &node),
                "its grace is over".into(),
            );
            delete_if_empty(folder)?;
        }
        agenda::arm(AGENDA)
    }
}

/// Removes the end of a member's grace period from the agenda.
fn cancel_grace(member: &Json) -> Result<(), Failure> {
    member.get("due").as_text().map_or(Ok(()), |due| agenda::strike(AGENDA, due))
}

/// Decodes a member's znode.
fn decode(data: &[u8]) -> Result<Json, Failure> {
    Json::stored_with(data, OPAQUE)
}

/// Takes the argument `tags`, and returns it in the canonical encoding, which [`has_tag`] relies
/// on.
fn tags(args: &mut Args) -> Result<Option<Json>, Failure> {
    let Some(tags) = args.json("tags") else { return Ok(None) };
    let list = tags.as_list().filter(|list| list.len() <= TAGS_MAX);
    for tag in list.ok_or_else(|| {
        Failure::bad_arguments(format!("`tags` is a list of at most {TAGS_MAX} names"))
    })? {
        key("tags", tag.as_text().unwrap_or_default())?;
    }

    let encoded = tags.encode();
    if encoded.len() > TAGS_MAX_BYTES {
        let bytes = encoded.len();
        return Err(Failure::bad_arguments(format!(
            "`tags` too large: {bytes} bytes as JSON, limit {TAGS_MAX_BYTES}"
        )));
    }
    Ok(Some(Json::Raw(encoded)))
}

/// Returns whether a member has a tag, which is given as JSON text.
fn has_tag(member: &Json, tag: &[u8]) -> bool {
    let Json::Raw(tags) = member.get("tags") else { return false };

    // The list is `["a","b"]`. Each round begins at the opening quote of a tag.
    let mut rest = tags.get(1..).unwrap_or_default();
    while rest.first() == Some(&b'"') {
        if rest.starts_with(tag) {
            return true;
        }
        let mut end = 1;
        while let Some(byte) = rest.get(end).filter(|byte| **byte != b'"') {
            end += if *byte == b'\\' { 2 } else { 1 };
        }
        rest = rest.get(end + 2..).unwrap_or_default();
    }
    false
}

fn join(folder: &str, id: &str, args: &mut Args) -> Result<Outcome, Failure> {
    let session = context::session()?;
    let grace = args.number("grace-ms", 1..=GRACE_MAX_MS)?;
    // A member with a grace period that returns before its old session has ended is the same
    // member.
    let takeover = args.flag("takeover")? || grace.is_some();
    let meta = args.meta("meta")?;
    let tags = tags(args)?;
    let member = object([("meta", meta.into()), ("tags", tags.into()), ("grace-ms", grace.into())]);

    let path = format!("{folder}/m{id}");
    let absent_path = format!("{folder}/a{id}");
    tree::ensure(folder)?;
    // The known member with this id: in this session, in another one, or without a session.
    let known = match tree::find(&path)? {
        Some(node) if node.stat.ephemeral_owner == Some(session) => {
            let data = member.encode();
            tree::set(&path, &data, None)?;
            if node.data != data {
                emit_event(folder, "updated", id, &member, node.stat.czxid, Json::Null);
            }
            return Ok(joined(&path, node.stat.czxid, false));
        }
        Some(_) if !takeover => {
            return Err(Failure::conflict(format!(
                "`{id}` is a member by another session; `takeover` ends that one"
            )));
        }
        Some(node) => {
            tree::delete(&path, None)?;
            if let Some(session) = node.stat.ephemeral_owner {
                notify(
                    session,
                    folder,
                    id,
                    node.stat.czxid,
                    "taken over by another session".into(),
                );
            }
            Some(decode(&node.data)?)
        }
        None => {
            let before = tree::find(&absent_path)?.map(|node| decode(&node.data)).transpose()?;
            if let Some(before) = &before {
                tree::delete(&absent_path, None)?;
                cancel_grace(before)?;
            }
            before
        }
    };

    tree::create(&path, &member.encode(), Lifetime::Ephemeral(session))?;
    match &known {
        None => emit_event(folder, "joined", id, &member, context::zxid(), Json::Null),
        Some(before) => {
            if before.get("meta") != member.get("meta") || before.get("tags") != member.get("tags")
            {
                emit_event(folder, "updated", id, &member, context::zxid(), Json::Null);
            }
        }
    }
    Ok(joined(&path, context::zxid(), known.is_some()))
}

fn joined(path: &str, token: u64, returned: bool) -> Outcome {
    object([("token", token.into()), ("path", path.into()), ("returned", returned.into())]).into()
}

/// Returns the znode of a member, if it belongs to the caller's session.
fn own(path: &str) -> Result<Node, Failure> {
    let session = context::session()?;
    let found = tree::find(path)?.filter(|node| node.stat.ephemeral_owner == Some(session));
    found.ok_or_else(|| {
        Failure::not_owner("this session is not that member: it left, was expelled or taken over")
    })
}

/// Returns the token of a membership. Without a session, it is the token that the member had
/// before.
fn token(member: &Json, node: &Node) -> u64 {
    member.get("token").as_u64().unwrap_or(node.stat.czxid)
}

fn shown(child: &Child) -> Result<Json, Failure> {
    let member = decode(&child.node.data)?;
    Ok(object([
        ("id", child.name[1..].into()),
        ("present", child.name.starts_with('m').into()),
        ("session", child.node.stat.ephemeral_owner.into()),
        ("token", token(&member, &child.node).into()),
        ("meta", member.get("meta").clone()),
        ("tags", member.get("tags").clone()),
        ("until-ms", member.get("until-ms").clone()),
    ]))
}

fn emit_event(folder: &str, what: &str, id: &str, member: &Json, token: u64, why: Json) {
    let event = object([
        ("event", what.into()),
        ("id", id.into()),
        ("token", token.into()),
        ("meta", member.get("meta").clone()),
        ("tags", member.get("tags").clone()),
        ("reason", why),
    ]);
    events::emit(&folder[2..], &event);
}

fn notify(session: SessionId, folder: &str, id: &str, token: u64, why: Json) {
    let notice = object([
        ("lost", "group".into()),
        ("group", folder[2..].into()),
        ("id", id.into()),
        ("token", token.into()),
        ("reason", why),
    ]);
    events::notify(session, &notice);
}

/// Deletes the folder of a group, if it is empty.
fn delete_if_empty(folder: &str) -> Result<(), Failure> {
    match tree::delete(folder, None) {
        Ok(()) | Err(TreeError::NotEmpty | TreeError::NoNode) => Ok(()),
        Err(other) => Err(other.into()),
    }
}

#[cfg(test)]
mod tests;
