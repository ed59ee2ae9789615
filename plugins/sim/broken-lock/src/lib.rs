//! A lock with an intentional bug: the test fixture of the recipe simulator. Never use it for
//! anything else.
//!
//! State: `<key>` is the grant, an ephemeral znode of its holder's session; waiting clients are
//! parked calls with the key as their tag. The bug: if a holder dies, its key becomes free, but no
//! waiting call gets it. Each call by itself is correct, and a session that ends normally releases
//! its keys first, so the bug only shows if a holder dies while another client is waiting. Not
//! here: everything else that a real lock needs.

use quorate_guest::{
    Args, Descriptor, Failure, Lifetime, Method, Outcome, Owner, Park, Recipe, SessionId, calls,
    context, export, object, tree,
};

/// The recipe with the bug.
#[derive(Debug)]
pub struct BrokenLock;
export!(BrokenLock);

const METHODS: &[Method] = &[
    Method::parks("acquire", "key, holder, wait-ms? -> token; parks until granted"),
    Method::call("release", "key, holder -> {}"),
];

impl Recipe for BrokenLock {
    fn describe() -> Descriptor {
        Descriptor {
            name: "broken-lock",
            version: "0.1.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            // The bug: this should be `Some(Interest::Touched)`, with a hook that grants the
            // released keys.
            session_closed: None,
        }
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        let key = args.key("key")?;
        let owner = args.owner()?;
        match method {
            "acquire" => {
                let wait = args.wait()?;
                if tree::exists(&key)?.is_none() && calls::list(Some(&key), None, 1).is_empty() {
                    grant(&key, owner.session, &owner.holder)?;
                    return Ok(object([("token", context::zxid().into())]).into());
                }

                let deadline_ms = wait.deadline(|| "it is held".into())?;
                Ok(Outcome::Park(Park { tag: key, deadline_ms, note: owner.name().into_bytes() }))
            }
            "release" => {
                let held = tree::find(&key)?;
                let mine = |data: &[u8], session| {
                    data == owner.holder.as_bytes() && session == Some(owner.session)
                };
                if !held.is_some_and(|node| mine(&node.data, node.stat.ephemeral_owner)) {
                    return Err(Failure::not_owner("this holder does not hold it"));
                }

                tree::delete(&key, None)?;
                while let Some(call) = calls::list(Some(&key), None, 1).pop() {
                    let next = Owner::parse(std::str::from_utf8(&call.note).unwrap_or_default());
                    let next = next.ok_or_else(|| Failure::internal("a note names no owner"))?;
                    if calls::complete(call.id, Ok(object([("token", context::zxid().into())]))) {
                        grant(&key, next.session, &next.holder)?;
                        break;
                    }
                }
                Ok(object([]).into())
            }
            _ => Err(Failure::unknown_method(method)),
        }
    }
}

fn grant(key: &str, session: SessionId, holder: &str) -> Result<(), Failure> {
    tree::create(key, holder.as_bytes(), Lifetime::Ephemeral(session))?;
    Ok(())
}
