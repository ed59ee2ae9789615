//! How recipes change the state: calls, hooks, timers, instances, components.
//!
//! Each run has a scope of its own and is all or nothing. One entry may run several: first the
//! instance's pending hooks, in order, then the call (rules.md 22). Each run gets full fuel, as
//! long as the entry's fuel lasts. What doesn't fit stays in the state and is run by a later
//! [`crate::Body::Wake`], which the leader proposes while there is something to run. At most one
//! call runs per entry, so the entry's zxid identifies it.
//!
//! An activation that changes the layout of the state runs the new component's migration
//! (`migration.rs`), in this entry and, if it doesn't fit, in later ones.
//!
//! A hook that fails changes nothing, stays first in its instance's queue and is tried again. If it
//! was too large for one run, it is split or gets a larger budget (`large_hooks.rs`). After
//! [`FAULTS_MAX`] failures in a row such a hook is set aside, and any other one suspends the
//! instance. A call that fails affects only its caller.
//!
//! Not here: the execution itself (the port [`Recipes`]), and the records
//! (`recipes/recipe_state.rs`).

mod commands;
mod execution;
mod hooks;
mod large_hooks;
mod namespaces;
mod queries;

use std::sync::Arc;

use quorate_model::{Acks, Call, Code, Identity, PluginId, Reply, SessionId, limits};

use crate::{
    recipes::{
        port::Recipes,
        recipe_state::{Instance, Pending, Plugin, Status, Ticket, TicketState},
        scope::RunContext,
    },
    state::{FEATURE_LEVEL_RELEASE_WHEN_FULL, Meta, State},
    types::{
        applied::Applied,
        command::Caller,
        effects::CallerView,
        recipe::{Done, ENTRY_FUEL, ENTRY_RUNS, Export, LostReason, RUN_FUEL},
    },
    znodes::edit::Changed,
};
use execution::{answer_of, principal};

pub use queries::{InstanceInfo, InstanceProblem};

/// An entry that is being applied: its changes, and what its runs have used.
pub(crate) struct ApplyContext<'a> {
    recipes: &'a dyn Recipes,
    /// What it has changed so far.
    pub(crate) changes: Changed,
    fuel: u64,
    runs: u32,
    seed: u64,
    /// Whether a call has run.
    called: bool,
    /// Whether the entry is a [`crate::Body::Wake`], for which no client waits.
    is_wake: bool,
}

impl<'a> ApplyContext<'a> {
    pub(crate) fn new(recipes: &'a dyn Recipes, seed: u64) -> Self {
        Self {
            recipes,
            changes: Changed::new(),
            fuel: ENTRY_FUEL,
            runs: 0,
            seed,
            called: false,
            is_wake: false,
        }
    }

    /// Whether the entry has enough fuel for another run.
    fn may_run(&self) -> bool {
        self.fuel >= RUN_FUEL && self.runs < ENTRY_RUNS
    }

    /// Returns the fuel that its runs have used.
    pub(crate) fn used_fuel(&self) -> u64 {
        ENTRY_FUEL.saturating_sub(self.fuel)
    }

    /// Counts one run, and returns its time, seed and caller.
    pub(crate) fn next_run_context(
        &mut self,
        meta: &Meta,
        caller: Option<CallerView>,
    ) -> RunContext {
        self.runs += 1;
        // Each run of each entry gets its own sequence of random numbers.
        let seed = self.seed
            ^ meta.last_zxid.0.rotate_left(32)
            ^ u64::from(self.runs).wrapping_mul(0xd6e8_feb8_6659_fd93);
        RunContext {
            zxid: meta.last_zxid,
            wall_ms: meta.wall_ms,
            tick_ms: meta.tick_ms,
            seed,
            caller,
        }
    }
}

/// The recipe's method that receives the result of a planner.
const PROPOSE: &str = "propose";

/// The recipe's query that computes a plan.
const PLAN: &str = "plan";

/// The znode below an instance's root whose children ask for planning. The name of each child is
/// the argument `group`.
const PLANNING: &str = "planning";

impl State {
    // ---- calls of sessions

    /// Runs or defers a client's call.
    pub(crate) fn call(
        &mut self,
        caller: &Caller,
        call: &Call,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<Reply, Code> {
        self.acknowledge(caller.session, &call.acks);

        let may_park = self.callable(&call.instance, &call.method, &caller.identities)?;
        let (tickets, bytes) = self.recipe_state.held_by(caller.session);
        let full =
            tickets >= limits::SESSION_CALLS_MAX || bytes >= limits::SESSION_ANSWERS_MAX_BYTES;
        if full && (may_park || self.meta.feature_level < FEATURE_LEVEL_RELEASE_WHEN_FULL) {
            return Err(Code::LimitExceeded);
        }
        self.check_namespace_quota(call)?;

        self.run_pending(&call.instance, context, applied);
        // A hook that just failed may have suspended the instance.
        self.callable(&call.instance, &call.method, &caller.identities)?;
        let Some((name, instance)) = self.recipe_state.instance(&call.instance) else {
            return Err(Code::UnknownInstance);
        };

        // The call is queued if something else has to run first, or if this entry can run no more.
        let name = Arc::clone(name);
        let waits = instance.migrates() || !instance.pending.is_empty();
        let view = CallerView {
            session: caller.session,
            principal: principal(&caller.identities),
            cxid: caller.seq,
        };
        if waits || context.called || !context.may_run() {
            if instance.queued >= limits::QUEUED_CALLS_MAX {
                return Err(Code::LimitExceeded);
            }
            let state = TicketState::Queued {
                method: call.method.clone(),
                args: call.args.clone(),
                caller: view,
            };
            let ticket = Ticket {
                session: caller.session,
                seq: caller.seq,
                instance: Arc::clone(&name),
                state,
            };
            self.recipe_state.put_ticket(ticket);
            self.recipe_state
                .push_pending(&name, Pending::Call { session: caller.session, seq: caller.seq });
            return Ok(Reply::Parked);
        }

        let export = Export::Call { method: call.method.clone(), args: call.args.clone() };
        match self.run(&name, &export, Some(view), context, applied) {
            Ok(Done::Park(park)) => {
                let state = TicketState::Parked { id: self.meta.last_zxid, park };
                self.recipe_state.put_ticket(Ticket {
                    session: caller.session,
                    seq: caller.seq,
                    instance: name,
                    state,
                });
                Ok(Reply::Parked)
            }
            result => Ok(Reply::Called(answer_of(result))),
        }
    }

    /// Returns whether the method may park its calls. Refuses a call that the instance doesn't
    /// accept from these identities.
    fn callable(&self, name: &str, method: &str, identities: &[Identity]) -> Result<bool, Code> {
        let (_, instance) = self.recipe_state.instance(name).ok_or(Code::UnknownInstance)?;
        let (_, plugin) = callable(&self.tree, &self.recipe_state, instance, method, identities)?;
        Ok(plugin.descriptor.method(method).is_some_and(|method| method.may_park))
    }

    /// Cancels a deferred call.
    pub(crate) fn cancel(
        &mut self,
        session: SessionId,
        seq: u64,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<Reply, Code> {
        let ticket = self.recipe_state.remove_ticket((session, seq)).ok_or(Code::UnknownCall)?;
        let answer = match &ticket.state {
            TicketState::Answered { zxid, answer } => Some((*zxid, answer.clone())),
            TicketState::Queued { .. } => None,
            TicketState::Parked { .. } => {
                self.lost(&ticket, LostReason::Cancelled);
                self.run_pending(&ticket.instance, context, applied);
                None
            }
        };
        Ok(Reply::Cancelled { answer })
    }

    /// Removes the answers and notices that a client has acknowledged.
    pub(crate) fn acknowledge(&mut self, session: SessionId, acks: &Acks) {
        for &seq in &acks.calls {
            let answered =
                |ticket: &Arc<Ticket>| matches!(ticket.state, TicketState::Answered { .. });
            if self.recipe_state.ticket_of(session, seq).is_some_and(answered) {
                self.recipe_state.remove_ticket((session, seq));
            }
        }
        self.recipe_state.acknowledge_notices(session, acks.notices);
    }
}

/// Returns the component that runs this call. Refuses a call that the instance doesn't accept from
/// these identities.
fn callable(
    tree: &crate::znodes::tree::Tree,
    recipe_state: &crate::recipes::recipe_state::RecipeState,
    instance: &Instance,
    method: &str,
    identities: &[Identity],
) -> Result<(PluginId, Arc<Plugin>), Code> {
    match instance.facts.status {
        Status::Active => {}
        Status::Suspended => return Err(Code::Suspended),
        Status::Inactive => return Err(Code::Inactive),
        // The old component still answers queries, and calls wait.
        Status::Migrating => {}
    }

    let root = tree.get(&instance.facts.root).ok_or(Code::UnknownInstance)?;
    if !crate::znodes::acl::allows(&root.acl.entries, identities, quorate_model::Permissions::READ)
    {
        return Err(Code::NoAuth);
    }

    let id = instance.facts.plugin.ok_or(Code::Inactive)?;
    let plugin = recipe_state.plugin(id).ok_or(Code::Inactive)?;
    match plugin.descriptor.method(method) {
        Some(_) => Ok((id, Arc::clone(plugin))),
        None => Err(Code::UnknownMethod),
    }
}
