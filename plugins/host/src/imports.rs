//! The imports of a recipe. One wrapper for all of them charges fuel, calls the [`Scope`] and
//! converts the values.
//!
//! Host calls cost fuel like instructions; otherwise a listing would be almost free. The price is
//! [`CALL_FUEL`] for each call, [`BYTE_FUEL`] for each byte of arguments and answer, and
//! [`ENTRY_FUEL`] for each entry of a listing. It only depends on the arguments and the answer, so
//! it is the same on every node.
//!
//! Not here: decisions. The scope decides what a run may do, and applies its effects.

use bytes::Bytes;
use quorate_model::{Code, Failure, SessionId, Stat, Zxid};
use quorate_tree::recipe::{self, OverLimit, Scope};
use wasmtime::{
    Error, Result, StoreContextMut, Trap,
    component::{Linker, LinkerInstance},
};

use crate::{
    bindings::quorate::recipe::{budget, calls, context, timers, types},
    error,
    instances::Guest,
};

/// Fuel for a host call.
pub(crate) const CALL_FUEL: u64 = 300;

/// Fuel for each byte that a host call transfers.
pub(crate) const BYTE_FUEL: u64 = 1;

/// Fuel for each entry of a listing, in addition to that for its bytes.
pub(crate) const ENTRY_FUEL: u64 = 50;

/// Maximum length of a log line, in characters. The rest is cut off.
const LOG_MAX_CHARS: usize = 1024;

type Store<'a> = StoreContextMut<'a, Guest>;

/// Subtracts fuel. If there isn't enough left, the run ends.
fn charge(store: &mut Store<'_>, fuel: u64) -> Result<()> {
    let left = store.get_fuel()?;
    match left.checked_sub(fuel) {
        Some(left) => store.set_fuel(left),
        None => {
            store.set_fuel(0)?;
            Err(Trap::OutOfFuel.into())
        }
    }
}

/// Charges for the call and its arguments, calls the scope, and charges for the answer.
fn call_scope<T>(
    store: &mut Store<'_>,
    bytes: usize,
    call_scope: impl FnOnce(&mut Scope) -> Result<T, OverLimit>,
    answer_fuel: impl FnOnce(&T) -> u64,
) -> Result<T> {
    charge(store, CALL_FUEL + BYTE_FUEL * bytes as u64)?;
    let answer =
        call_scope(store.data_mut().scope()).map_err(|OverLimit| Error::from(error::Over))?;
    charge(store, answer_fuel(&answer))?;
    Ok(answer)
}

fn free<T>(_: &T) -> u64 {
    0
}

fn stat(stat: Stat) -> types::Stat {
    types::Stat {
        czxid: stat.czxid.0,
        mzxid: stat.mzxid.0,
        pzxid: stat.pzxid.0,
        version: stat.version as u32,
        cversion: stat.cversion as u32,
        num_children: stat.num_children,
        data_length: stat.data_length,
        ephemeral_owner: (stat.ephemeral_owner.0 != 0).then_some(stat.ephemeral_owner.0),
    }
}

pub(crate) fn node(node: recipe::Node) -> types::Node {
    types::Node { data: node.data.into(), stat: stat(node.stat) }
}

fn to_lifetime(life: types::Lifetime) -> recipe::Lifetime {
    match life {
        types::Lifetime::Persistent => recipe::Lifetime::Persistent,
        types::Lifetime::Ephemeral(session) => recipe::Lifetime::Ephemeral(SessionId(session)),
        types::Lifetime::TtlMs(ms) => recipe::Lifetime::Ttl(ms),
    }
}

fn parked(call: recipe::ParkedCall) -> calls::Parked {
    calls::Parked {
        id: call.id.0,
        session: call.session.0,
        tag: call.tag,
        deadline_ms: call.deadline_ms,
        note: call.note.into(),
    }
}

fn text(value: Option<&String>) -> usize {
    value.map_or(0, String::len)
}

/// Adds all imports to the linker.
///
/// Errors: an import is defined twice, which is a bug in this file.
pub(crate) fn link(linker: &mut Linker<Guest>) -> Result<()> {
    linker.instance("quorate:recipe/types@1.0.0")?;
    link_context(linker)?;
    link_tree(linker)?;
    link_calls(linker)?;
    link_timers(linker)?;
    link_events(linker)?;
    link_budget(linker)
}

fn link_context(linker: &mut Linker<Guest>) -> Result<()> {
    let mut context = linker.instance("quorate:recipe/context@1.0.0")?;
    context.func_wrap("now-ms", |mut store: Store<'_>, ()| {
        Ok((call_scope(&mut store, 0, Scope::now_ms, free)?,))
    })?;
    context.func_wrap("current-zxid", |mut store: Store<'_>, ()| {
        Ok((call_scope(&mut store, 0, Scope::zxid, free)?.0,))
    })?;

    context.func_wrap("get-caller", |mut store: Store<'_>, ()| {
        let caller = call_scope(&mut store, 0, Scope::caller, free)?;
        Ok((caller.map(|caller| context::Caller {
            session: caller.session.0,
            principal: caller.principal,
            cxid: caller.cxid,
        }),))
    })?;

    context.func_wrap("instance", |mut store: Store<'_>, ()| {
        Ok((call_scope(&mut store, 0, Scope::instance, free)?,))
    })?;
    context.func_wrap("config", |mut store: Store<'_>, ()| {
        let config =
            call_scope(&mut store, 0, Scope::config, |config| BYTE_FUEL * config.len() as u64)?;
        Ok((Vec::from(config),))
    })?;

    context.func_wrap("session-alive", |mut store: Store<'_>, (session,): (u64,)| {
        Ok((call_scope(&mut store, 0, |scope| scope.session_alive(SessionId(session)), free)?,))
    })?;
    context.func_wrap("random", |mut store: Store<'_>, ()| {
        Ok((call_scope(&mut store, 0, Scope::random, free)?,))
    })?;

    context.func_wrap("log", |mut store: Store<'_>, (level, text): (u8, String)| {
        call_scope(&mut store, text.len(), Scope::charge_log_line, free)?;
        let text: String = text.chars().take(LOG_MAX_CHARS).collect();
        store.data_mut().log(level, &text);
        Ok(())
    })
}

fn link_tree(linker: &mut Linker<Guest>) -> Result<()> {
    let mut tree = linker.instance("quorate:recipe/tree@1.0.0")?;
    link_tree_reads(&mut tree)?;
    link_tree_writes(&mut tree)
}

fn link_tree_reads(tree: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    tree.func_wrap("get", |mut store: Store<'_>, (path,): (String,)| {
        let found = call_scope(
            &mut store,
            path.len(),
            |scope| scope.get(&path),
            |found| found.as_ref().map_or(0, |node| BYTE_FUEL * node.data.len() as u64),
        )?;
        Ok((found.map(node).map_err(error::tree),))
    })?;

    tree.func_wrap("exists", |mut store: Store<'_>, (path,): (String,)| {
        let found = call_scope(&mut store, path.len(), |scope| scope.exists(&path), free)?;
        Ok((found.map(|found| found.map(stat)).map_err(error::tree),))
    })?;
    tree.func_wrap(
        "children",
        |mut store: Store<'_>, (path, after, limit): (String, Option<String>, u32)| {
            let bytes = path.len() + text(after.as_ref());
            let found = call_scope(
                &mut store,
                bytes,
                |scope| scope.children(&path, after.as_deref(), limit),
                |found| {
                    found
                        .iter()
                        .flatten()
                        .map(|name| ENTRY_FUEL + BYTE_FUEL * name.len() as u64)
                        .sum()
                },
            )?;
            Ok((found.map_err(error::tree),))
        },
    )?;

    tree.func_wrap(
        "scan",
        |mut store: Store<'_>, (path, after, limit): (String, Option<String>, u32)| {
            let bytes = path.len() + text(after.as_ref());
            let found = call_scope(
                &mut store,
                bytes,
                |scope| scope.scan(&path, after.as_deref(), limit),
                |found| {
                    let cost = |child: &recipe::Child| {
                        2 * ENTRY_FUEL
                            + BYTE_FUEL * (child.name.len() + child.node.data.len()) as u64
                    };
                    found.iter().flatten().map(cost).sum()
                },
            )?;
            let child =
                |child: recipe::Child| types::Child { name: child.name, node: node(child.node) };
            Ok((found
                .map(|found| found.into_iter().map(child).collect::<Vec<_>>())
                .map_err(error::tree),))
        },
    )
}

fn link_tree_writes(tree: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    tree.func_wrap(
        "create",
        |mut store: Store<'_>, (path, data, life): (String, Vec<u8>, types::Lifetime)| {
            let bytes = path.len() + data.len();
            let created = call_scope(
                &mut store,
                bytes,
                |scope| scope.create(&path, data.into(), to_lifetime(life)),
                free,
            )?;
            Ok((created.map(stat).map_err(error::tree),))
        },
    )?;

    tree.func_wrap(
        "create-seq",
        |mut store: Store<'_>, (prefix, data, life): (String, Vec<u8>, types::Lifetime)| {
            let bytes = prefix.len() + data.len();
            let created = call_scope(
                &mut store,
                bytes,
                |scope| scope.create_sequential(&prefix, data.into(), to_lifetime(life)),
                free,
            )?;
            Ok((created.map_err(error::tree),))
        },
    )?;

    tree.func_wrap(
        "set",
        |mut store: Store<'_>, (path, data, version): (String, Vec<u8>, Option<u32>)| {
            let bytes = path.len() + data.len();
            let set = call_scope(
                &mut store,
                bytes,
                |scope| scope.set(&path, data.into(), version),
                free,
            )?;
            Ok((set.map(stat).map_err(error::tree),))
        },
    )?;

    tree.func_wrap("delete", |mut store: Store<'_>, (path, version): (String, Option<u32>)| {
        let deleted =
            call_scope(&mut store, path.len(), |scope| scope.delete(&path, version), free)?;
        Ok((deleted.map_err(error::tree),))
    })?;

    tree.func_wrap("delete-tree", |mut store: Store<'_>, (path,): (String,)| {
        let deleted = call_scope(
            &mut store,
            path.len(),
            |scope| scope.delete_tree(&path),
            |deleted| deleted.as_ref().map_or(0, |deleted| CALL_FUEL * u64::from(*deleted)),
        )?;
        Ok((deleted.map_err(error::tree),))
    })
}

fn link_calls(linker: &mut Linker<Guest>) -> Result<()> {
    let mut calls = linker.instance("quorate:recipe/calls@1.0.0")?;
    calls.func_wrap(
        "complete",
        |mut store: Store<'_>, (id, answer): (u64, Result<Vec<u8>, types::Failure>)| {
            let bytes = answer.as_ref().map_or_else(|failure| failure.detail.len(), Vec::len);
            let answer = answer.map(Bytes::from).map_err(|failure| Failure {
                code: error::code(failure.code),
                detail: failure.detail,
            });
            Ok((call_scope(&mut store, bytes, |scope| scope.complete(Zxid(id), answer), free)?,))
        },
    )?;

    calls.func_wrap(
        "list-parked",
        |mut store: Store<'_>, (tag, after, limit): (Option<String>, Option<u64>, u32)| {
            let found = call_scope(
                &mut store,
                text(tag.as_ref()),
                |scope| scope.parked(tag.as_deref(), after.map(Zxid), limit),
                |found| {
                    let cost = |call: &recipe::ParkedCall| {
                        ENTRY_FUEL + BYTE_FUEL * (call.tag.len() + call.note.len()) as u64
                    };
                    found.iter().map(cost).sum()
                },
            )?;
            Ok((found.into_iter().map(parked).collect::<Vec<_>>(),))
        },
    )
}

fn link_timers(linker: &mut Linker<Guest>) -> Result<()> {
    let mut timers = linker.instance("quorate:recipe/timers@1.0.0")?;
    timers.func_wrap(
        "set",
        |mut store: Store<'_>, (name, at_ms, payload): (String, u64, Vec<u8>)| {
            let bytes = name.len() + payload.len();
            let set = call_scope(
                &mut store,
                bytes,
                |scope| scope.set_timer(&name, at_ms, payload.into()),
                free,
            )?;
            Ok((set.map_err(|refused| match refused {
                recipe::TimerError::TooMany => timers::TimerError::TooMany,
                recipe::TimerError::TooSoon => timers::TimerError::TooSoon,
                recipe::TimerError::TooLarge => timers::TimerError::TooLarge,
            }),))
        },
    )?;

    timers.func_wrap("cancel", |mut store: Store<'_>, (name,): (String,)| {
        Ok((call_scope(&mut store, name.len(), |scope| scope.cancel_timer(&name), free)?,))
    })
}

fn link_events(linker: &mut Linker<Guest>) -> Result<()> {
    let mut events = linker.instance("quorate:recipe/events@1.0.0")?;
    events.func_wrap("emit", |mut store: Store<'_>, (topic, payload): (String, Vec<u8>)| {
        let bytes = topic.len() + payload.len();
        call_scope(&mut store, bytes, |scope| scope.emit(&topic, payload.into()), free)
    })?;
    events.func_wrap("notify", |mut store: Store<'_>, (session, payload): (u64, Vec<u8>)| {
        call_scope(
            &mut store,
            payload.len(),
            |scope| scope.notify(SessionId(session), payload.into()),
            free,
        )
    })
}

fn link_budget(linker: &mut Linker<Guest>) -> Result<()> {
    let mut budget = linker.instance("quorate:recipe/budget@1.0.0")?;
    budget.func_wrap("left", |mut store: Store<'_>, ()| {
        let recipe::Remaining { writes, events, completions } =
            call_scope(&mut store, 0, Scope::remaining, free)?;
        Ok((budget::Remaining { fuel: store.get_fuel()?, writes, events, completions },))
    })
}

/// Recipes can only return these codes.
const _: () = assert!(Failure::CODES.len() == 10);
const _: fn(types::FailureCode) -> Code = error::code;
