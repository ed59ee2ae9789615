//! Runs one export of a recipe: with an instance in its initial state, limited fuel and memory, and
//! a decision about who is to blame for an error.
//!
//! Nothing of a run is kept except its scope. The next run begins with the component's initial
//! memory.
//!
//! Not here: what imports do (`imports.rs`), and how errors are classified (`error.rs`).

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::Failure;
use quorate_tree::recipe::{
    self, CloseReason, Done, Export, LostReason, NodeFault, Park, RUN_FUEL, Ran, Scope, Stop,
};
use wasmtime::{
    Engine, Result, Store,
    component::{
        Component, ComponentExportIndex, ComponentNamedList, Instance, InstancePre, Lift, Lower,
    },
};

use crate::{
    Log,
    bindings::{
        RecipePre,
        exports::quorate::recipe::handler::{self, Outcome, Progress},
        quorate::recipe::types,
    },
    error::{self, Part},
    imports,
    instances::{CallExport, Guest, Idle, Sandbox},
    reset,
};

/// A component that is ready to run.
///
/// By default, the bindings check the types of all exports whenever an instance is created, which
/// is slow for small runs. Here this happens once, when a component is admitted ([`describe`]). A
/// run only checks the export that it calls.
pub(crate) struct Ready {
    recipe: RecipePre<Guest>,
    init: ComponentExportIndex,
    call: ComponentExportIndex,
    query: ComponentExportIndex,
    session_closed: ComponentExportIndex,
    call_lost: ComponentExportIndex,
    timer: ComponentExportIndex,
    migrate: ComponentExportIndex,
    /// The export that resets an instance, and its argument.
    reset: Option<(ComponentExportIndex, Vec<u8>)>,
}

impl Ready {
    /// Looks up the exports of a component. `reset_data` is given if the host has added its own
    /// export.
    ///
    /// Errors: an export of a recipe is missing.
    pub(crate) fn new(
        component: &Component,
        pre: InstancePre<Guest>,
        reset_data: Option<Vec<u8>>,
    ) -> Result<Self> {
        let recipe = RecipePre::new(pre)?;
        let handler = component.get_export_index(None, HANDLER);
        let find = |name: &str| {
            let found = handler
                .as_ref()
                .and_then(|handler| component.get_export_index(Some(handler), name));
            found.ok_or_else(|| wasmtime::format_err!("no export `{name}`"))
        };

        Ok(Self {
            recipe,
            init: find("init")?,
            call: find("call")?,
            query: find("query")?,
            session_closed: find("on-session-closed")?,
            call_lost: find("on-call-lost")?,
            timer: find("on-timer")?,
            migrate: find("migrate")?,
            reset: component.get_export_index(None, reset::EXPORT).zip(reset_data),
        })
    }
}

/// The interface that a recipe exports.
const HANDLER: &str = "quorate:recipe/handler@1.0.0";

/// Runs one export.
pub(crate) fn run(
    idle: &Idle,
    recipe: &Ready,
    export: &Export,
    scope: Scope,
    log: &Arc<Log>,
) -> (Scope, Result<Ran, NodeFault>) {
    let component = recipe.recipe.instance_pre().component();
    let limit = scope.fuel(export);
    let mut sandbox = idle.take(component).unwrap_or_else(|| Sandbox::new(component.engine(), log));
    sandbox.begin(scope, limit);

    let returned = match sandbox.instance(recipe.recipe.instance_pre()) {
        Ok(instance) => {
            call(&mut sandbox, instance, recipe, export).map_err(|error| (error, Part::Call))
        }
        Err(error) => Err((error, Part::Instantiate)),
    };
    let (scope, left) = sandbox.end();

    // An instance that has trapped can't be entered again.
    if returned.is_ok()
        && let Some((reset, data)) = &recipe.reset
        && let Some(sandbox) = sandbox.reset(reset, data)
    {
        idle.put(component, sandbox);
    }

    let result = match returned {
        Ok(answer) => Ok(answer.map_err(error::failure)),
        Err((error, part)) => error::classify(&error, part).map(Err),
    };
    let fuel = match &result {
        Ok(Err(Stop::Fuel)) => limit,
        _ => limit - left.min(limit),
    };
    (scope, result.map(|result| Ran { result, fuel }))
}

/// The result of an export.
type Answer<T> = Result<T, types::Failure>;

/// Calls an export.
///
/// Errors: a trap, or a fault of this node; `error.rs` distinguishes them.
fn call_export<P, T>(
    store: &mut Store<Guest>,
    instance: &Instance,
    export: &ComponentExportIndex,
    args: P,
) -> Result<Answer<T>>
where
    P: ComponentNamedList + Lower,
    (Answer<T>,): ComponentNamedList + Lift,
{
    let function = instance.get_typed_func::<P, (Answer<T>,)>(&mut *store, export)?;
    let (answer,) = function.call(store, args)?;
    Ok(answer)
}

fn call(
    sandbox: &mut Sandbox,
    instance: Instance,
    recipe: &Ready,
    export: &Export,
) -> Result<Answer<Done>> {
    let store = &mut sandbox.store;
    let through = |result: Result<Answer<()>>| result.map(|answer| answer.map(|()| Done::Through));
    match export {
        Export::Init => through(call_export(store, &instance, &recipe.init, ())),
        Export::Call { method, args } => {
            let function: CallExport<'_> = match sandbox.call {
                Some(function) => function,
                None => *sandbox.call.insert(instance.get_typed_func(&mut *store, recipe.call)?),
            };
            function.call(store, (method.as_str(), args.as_ref())).map(|(answer,)| {
                answer.map(|outcome| match outcome {
                    Outcome::Reply(reply) => Done::Reply(reply.into()),
                    Outcome::Park(park) => Done::Park(Park {
                        tag: park.tag,
                        deadline_ms: park.deadline_ms,
                        note: park.note.into(),
                    }),
                })
            })
        }
        Export::Query { method, args } | Export::Plan { method, args } => {
            let queried =
                call_export(store, &instance, &recipe.query, (method.as_str(), args.as_ref()));
            queried.map(|answer: Answer<Vec<u8>>| answer.map(|reply| Done::Reply(reply.into())))
        }
        Export::SessionClosed { session, why, removed, lost } => {
            let why = match why {
                CloseReason::Expired => handler::CloseReason::Expired,
                CloseReason::Closed => handler::CloseReason::Closed,
            };
            let child = |child: &recipe::Child| types::Child {
                name: child.name.clone(),
                node: imports::node(child.node.clone()),
            };

            let removed: Vec<types::Child> = removed.iter().map(child).collect();
            let lost: Vec<handler::LostCall> = lost.iter().map(lost_call).collect();
            let args = (session.0, why, removed.as_slice(), lost.as_slice());
            through(call_export(store, &instance, &recipe.session_closed, args))
        }
        Export::CallLost(lost) => {
            through(call_export(store, &instance, &recipe.call_lost, (&lost_call(lost),)))
        }
        Export::Timer { name, payload } => {
            through(call_export(store, &instance, &recipe.timer, (name.as_str(), payload.as_ref())))
        }
        Export::Migrate { from, cursor } => {
            let migrated =
                call_export(store, &instance, &recipe.migrate, (*from, cursor.as_deref()));
            migrated.map(|answer: Answer<Progress>| {
                answer.map(|progress| match progress {
                    Progress::Done => Done::Through,
                    Progress::More(cursor) => Done::More(Bytes::from(cursor)),
                })
            })
        }
    }
}

fn lost_call(lost: &recipe::LostCall) -> handler::LostCall {
    handler::LostCall {
        id: lost.id.0,
        session: lost.session.0,
        tag: lost.tag.clone(),
        note: lost.note.to_vec(),
        reason: match lost.reason {
            LostReason::SessionClosed => handler::LostReason::SessionClosed,
            LostReason::Deadline => handler::LostReason::Deadline,
            LostReason::Cancelled => handler::LostReason::Cancelled,
        },
    }
}

/// Returns the description of a component, and checks the types of all its exports.
pub(crate) fn describe(
    engine: &Engine,
    recipe: &Ready,
    log: &Arc<Log>,
) -> Result<Result<recipe::Descriptor, Failure>, NodeFault> {
    let mut sandbox = Sandbox::new(engine, log);
    sandbox.begin(Scope::describe(), RUN_FUEL);
    let mut store = sandbox.store;

    let described = match recipe.recipe.instantiate(&mut store) {
        Ok(instance) => instance
            .quorate_recipe_handler()
            .call_describe(&mut store)
            .map_err(|error| (error, Part::Call)),
        Err(error) => Err((error, Part::Instantiate)),
    };

    match described {
        Ok(descriptor) => Ok(Ok(descriptor_of(descriptor))),
        Err((error, part)) => error::classify(&error, part).map(|stop| Err(stop.failure())),
    }
}

fn descriptor_of(descriptor: handler::Descriptor) -> recipe::Descriptor {
    recipe::Descriptor {
        name: descriptor.name,
        version: descriptor.version,
        state_version: descriptor.state_version,
        min_state_version: descriptor.min_state_version,
        methods: descriptor
            .methods
            .into_iter()
            .map(|method| recipe::Method {
                name: method.name,
                read_only: method.read_only,
                may_park: method.may_park,
                doc: method.doc,
            })
            .collect(),
        wants: descriptor
            .wants
            .into_iter()
            .map(|want| recipe::Want {
                name: want.name,
                rights: rights(want.rights),
                doc: want.doc,
            })
            .collect(),
        session_closed: descriptor.session_closed.map(|interest| match interest {
            handler::Interest::All => recipe::Interest::All,
            handler::Interest::Touched => recipe::Interest::Touched,
        }),
    }
}

/// Converts the rights to bits in the order of the WIT: read 1, create 2, write 4, delete 8.
fn rights(rights: handler::Rights) -> u8 {
    let named = [
        (handler::Rights::READ, 1),
        (handler::Rights::CREATE, 2),
        (handler::Rights::WRITE, 4),
        (handler::Rights::DELETE, 8),
    ];
    named.into_iter().filter(|(right, _)| rights.contains(*right)).map(|(_, bit)| bit).sum()
}
