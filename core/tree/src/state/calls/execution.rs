//! One run of a recipe: in a scope of its own, within its limits, and all or nothing.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{CallAnswer, Failure, Identity, Notice, PluginId, SessionId, limits};

use super::ApplyContext;
use crate::{
    recipes::{
        recipe_state::{Plugin, StoredNotice, Ticket, TicketState, Timer},
        scope::{Mode, NOTE_MAX_BYTES, Scope, TimerReserve},
    },
    state::{FEATURE_LEVEL_BOUNDED_HOOKS, State},
    types::{
        applied::Applied,
        effects::{CallerView, Effect},
        recipe::{CURSOR_MAX_BYTES, Done, Export, Stop, clip},
    },
};

/// Converts the result of a run into the answer for its caller.
pub(super) fn answer_of(result: Result<Done, Stop>) -> CallAnswer {
    match result {
        Ok(Done::Reply(reply)) => Ok(reply),
        Ok(_) => Ok(Bytes::new()),
        Err(stop) => Err(stop.failure()),
    }
}

/// Returns the first identity that was authenticated. Addresses authenticate no client.
pub(super) fn principal(identities: &[Identity]) -> Option<String> {
    let proven = |identity: &&Identity| !matches!(identity.scheme.as_str(), "ip" | "world");
    identities.iter().find(proven).map(|identity| [&identity.scheme, ":", &identity.id].concat())
}

impl State {
    /// Runs one export of the instance's component, and applies its effects if it succeeds.
    ///
    /// Before: the instance has a component.
    pub(super) fn run(
        &mut self,
        name: &str,
        export: &Export,
        caller: Option<CallerView>,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<Done, Stop> {
        let (name, instance) =
            self.recipe_state.instance(name).expect("the caller has checked that it exists");
        let name = Arc::clone(name);
        let instance = Arc::clone(instance);
        let id = instance.facts.plugin.expect("an instance that runs has a component");

        context.called |= matches!(export, Export::Call { .. });
        let is_hook = matches!(
            export,
            Export::SessionClosed { .. } | Export::CallLost(_) | Export::Timer { .. }
        );
        let budget_factor = if is_hook { self.hook_budget(&instance.facts) } else { 1 };

        let run_context = context.next_run_context(&self.meta, caller);
        let before = context.changes.len();
        let mut scope = Scope::new(
            Mode::Write,
            std::mem::take(&mut self.tree),
            self.sessions.clone(),
            self.recipe_state.clone(),
            (Arc::clone(&name), instance),
            run_context,
            std::mem::take(&mut context.changes),
        );
        if self.meta.feature_level >= FEATURE_LEVEL_BOUNDED_HOOKS {
            scope.multiply_budget(budget_factor);
            scope.allow_timers(if is_hook { TimerReserve::Any } else { TimerReserve::DueNow });
        }

        let (mut scope, result) = self.launch(&name, id, export, scope, context);
        if result.is_err() {
            scope.undo_changes(before);
        }

        let (tree, changes, effects) = scope.into_parts();
        self.tree = tree;
        context.changes = changes;
        for effect in effects {
            self.perform(&name, effect, context, applied);
        }
        result
    }

    /// Runs an export in a scope, and returns the scope with the effects of the run.
    ///
    /// A fault of this node stops the process (rules.md 25).
    pub(crate) fn launch(
        &self,
        name: &str,
        id: PluginId,
        export: &Export,
        scope: Scope,
        context: &mut ApplyContext<'_>,
    ) -> (Scope, Result<Done, Stop>) {
        let epoch = self.recipe_state.epoch();
        assert!(
            context.recipes.epochs().contains(&epoch),
            "this build cannot run engine epoch {epoch}; use the one that can"
        );

        let plugin = self.recipe_state.plugin(id).expect("a component in use stays installed");
        let (scope, ran) = context.recipes.run(id, &plugin.component, export, scope);
        let ran = ran.unwrap_or_else(|fault| panic!("{fault}; component {id}, instance {name}"));
        context.fuel = context.fuel.saturating_sub(ran.fuel);

        let result = ran.result.and_then(|done| self.check_result(name, plugin, export, done));
        let result = result.map_err(|stop| match stop {
            Stop::Failure(Failure { code, mut detail }) => {
                clip(&mut detail);
                Stop::Failure(Failure { code, detail })
            }
            stop => stop,
        });
        (scope, result)
    }

    /// Checks the result of an export against its limits.
    pub(super) fn check_result(
        &self,
        name: &str,
        plugin: &Plugin,
        export: &Export,
        done: Done,
    ) -> Result<Done, Stop> {
        match &done {
            Done::Reply(reply) if reply.len() > limits::CALL_REPLY_MAX_BYTES => Err(Stop::Limit),
            Done::More(cursor) if cursor.len() > CURSOR_MAX_BYTES => Err(Stop::Limit),
            Done::Park(park) => {
                let may_park = match export {
                    Export::Call { method, .. } => {
                        plugin.descriptor.method(method).is_some_and(|method| method.may_park)
                    }
                    _ => false,
                };
                let parked = self
                    .recipe_state
                    .instance(name)
                    .map_or(0, |(_, instance)| instance.parked.len());
                let is_within_limits = park.tag.len() <= limits::RECIPE_NAME_MAX_BYTES
                    && park.note.len() <= NOTE_MAX_BYTES
                    && parked < limits::PARKED_MAX;

                if !may_park {
                    Err(Stop::Trap)
                } else if is_within_limits {
                    Ok(done)
                } else {
                    Err(Stop::Limit)
                }
            }
            _ => Ok(done),
        }
    }

    /// Applies one effect of a run that succeeded.
    pub(crate) fn perform(
        &mut self,
        name: &Arc<str>,
        effect: Effect,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        match effect {
            // The tree has these changes already.
            Effect::Create { .. } | Effect::Set { .. } | Effect::Delete { .. } => {}
            Effect::Complete { call, answer } => {
                if let Some(key) =
                    self.recipe_state.parked(call).map(|(ticket, _)| (ticket.session, ticket.seq))
                {
                    self.complete(key, answer, applied);
                }
            }
            Effect::SetTimer { name: timer, at_ms, payload } => {
                self.recipe_state.set_timer(name, &timer, Timer { at_ms, payload });
            }
            Effect::CancelTimer { name: timer } => {
                drop(self.recipe_state.cancel_timer(name, &timer))
            }
            Effect::Emit { topic, payload } => {
                let root = self
                    .recipe_state
                    .instance(name)
                    .map(|(_, instance)| Arc::clone(&instance.facts.root));
                if let Some(root) = root {
                    self.edit_as_server(context, |edit| edit.emit(&root, &topic, payload));
                }
            }
            Effect::Notify { session, payload } => {
                let zxid = self.meta.last_zxid;
                let note = StoredNotice { instance: Arc::clone(name), payload: Some(payload) };
                let (index, note) = self.recipe_state.add_notice(session, zxid, note);
                let notice = Notice {
                    zxid,
                    index,
                    instance: note.instance.to_string(),
                    payload: note.payload,
                };
                applied.notices.push((session, notice));
            }
        }
    }

    /// Answers a deferred call.
    pub(super) fn complete(
        &mut self,
        (session, seq): (SessionId, u64),
        answer: CallAnswer,
        applied: &mut Applied,
    ) {
        let Some(ticket) = self.recipe_state.remove_ticket((session, seq)) else { return };
        let zxid = self.meta.last_zxid;
        applied.completions.push((session, seq, zxid, answer.clone()));
        let state = TicketState::Answered { zxid, answer };
        self.recipe_state.put_ticket(Ticket {
            session,
            seq,
            instance: Arc::clone(&ticket.instance),
            state,
        });
    }
}
