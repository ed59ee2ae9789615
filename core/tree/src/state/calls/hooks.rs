//! Hooks of an instance (ended sessions, timers, lost calls): runs them in order, and handles their
//! failures.

use std::sync::Arc;

use quorate_model::{Code, SessionId};

use super::ApplyContext;
use super::execution::answer_of;
use super::large_hooks::portions;
use crate::{
    recipes::{
        recipe_state::{Component, Pending, Status, Ticket, TicketState},
        scope::Scope,
    },
    state::{FEATURE_LEVEL_RELEASE_WHEN_FULL, State},
    types::{
        applied::Applied,
        effects::Child,
        recipe::{
            CloseReason, Done, ENTRY_RUNS, Export, FAULTS_MAX, LostCall, LostReason, Park,
            RECIPES_ROOT,
        },
    },
};

impl State {
    /// Queues the hook that reports a lost call to the recipe.
    pub(super) fn lost(&mut self, ticket: &Ticket, reason: LostReason) {
        if let TicketState::Parked { id, park } = &ticket.state {
            let Park { tag, note, .. } = park.clone();
            let lost = LostCall { id: *id, session: ticket.session, tag, note, reason };
            self.recipe_state.push_pending(&ticket.instance, Pending::Hook(Export::CallLost(lost)));
        }
    }

    /// Removes the tickets and notices of sessions that end now, and queues the hooks that report
    /// it. The caller removes their znodes. Returns the instances that got hooks, in order.
    pub(crate) fn remove_session_calls(
        &mut self,
        sessions: &[SessionId],
        why: CloseReason,
    ) -> Vec<Arc<str>> {
        if self.recipe_state.is_empty() {
            return Vec::new();
        }

        let mut notified = Vec::new();
        for &session in sessions {
            self.recipe_state.restart_migrations_of_session(session);

            let mut touched: std::collections::BTreeMap<Arc<str>, (Vec<Child>, Vec<LostCall>)> =
                Default::default();
            for path in self.tree.ephemerals(session).into_iter().flatten() {
                let Some(below) =
                    path.strip_prefix(RECIPES_ROOT).and_then(|rest| rest.strip_prefix('/'))
                else {
                    continue;
                };
                let Some((name, rest)) = below.split_once('/') else { continue };
                let Some(node) = self.tree.get(path) else { continue };
                let removed = Child { name: rest.to_owned(), node: Scope::node(node) };
                touched.entry(name.into()).or_default().0.push(removed);
            }

            let tickets: Vec<Arc<Ticket>> =
                self.recipe_state.tickets_of(session).cloned().collect();
            for ticket in tickets {
                self.recipe_state.remove_ticket((session, ticket.seq));
                if let TicketState::Parked { id, park } = &ticket.state {
                    let Park { tag, note, .. } = park.clone();
                    let lost =
                        LostCall { id: *id, session, tag, note, reason: LostReason::SessionClosed };
                    touched.entry(Arc::clone(&ticket.instance)).or_default().1.push(lost);
                }
            }
            self.recipe_state
                .acknowledge_notices(session, (quorate_model::Zxid(u64::MAX), u32::MAX));

            for name in self.recipe_state.session_end_listeners() {
                touched.entry(Arc::clone(name)).or_default();
            }

            for (name, (removed, mut lost)) in touched {
                let component = if self.meta.feature_level >= FEATURE_LEVEL_RELEASE_WHEN_FULL {
                    Component::CurrentOrLast
                } else {
                    Component::Current
                };
                if !self.recipe_state.wants_session_ends(&name, component) {
                    continue;
                }
                lost.sort_unstable_by_key(|call| call.id);
                let bytes_max = self.hook_portion_bytes();
                for (removed, lost) in portions(removed, lost, bytes_max) {
                    self.recipe_state.push_pending(
                        &name,
                        Pending::Hook(Export::SessionClosed { session, why, removed, lost }),
                    );
                }
                notified.push(name);
            }
        }

        notified.sort_unstable();
        notified.dedup();
        notified
    }

    // ---- runs

    /// Runs an instance's pending hooks and calls in order, until all are done, one fails, or fuel
    /// is short.
    pub(crate) fn run_pending(
        &mut self,
        name: &str,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        while self.run_one(name, context, applied) {}
    }

    /// Runs the first pending hook or call of an instance, or the next step of its migration.
    /// Returns `false` if the instance can do no more in this entry.
    pub(super) fn run_one(
        &mut self,
        name: &str,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> bool {
        let Some((name, instance)) = self.recipe_state.instance(name) else { return false };
        let migrates = instance.migrates();
        if !(migrates || instance.runs()) || !context.may_run() {
            return false;
        }

        let name = Arc::clone(name);
        let has_hooks_for_old_component = instance.has_hooks_for_old_component();
        if migrates && !has_hooks_for_old_component {
            self.step(&name, context, applied);
            return true;
        }

        self.recipe_state.restart_migration(&name);
        let Some((number, pending)) = self.recipe_state.first_pending(&name) else { return false };
        match &*pending {
            Pending::Hook(export) => self.run_hook(&name, number, export, context, applied),
            Pending::SetAside { .. } => unreachable!("such a hook is never in the queue"),
            &Pending::Call { session, seq } => {
                let ticket = self.recipe_state.ticket_of(session, seq).cloned();
                let Some(TicketState::Queued { method, args, caller }) =
                    ticket.map(|ticket| ticket.state.clone())
                else {
                    self.recipe_state.remove_pending(&name, number);
                    return true;
                };

                if context.called {
                    return false;
                }

                self.recipe_state.remove_pending(&name, number);
                let export = Export::Call { method, args };
                match self.run(&name, &export, Some(caller), context, applied) {
                    Ok(Done::Park(park)) => {
                        let state = TicketState::Parked { id: self.meta.last_zxid, park };
                        self.recipe_state.put_ticket(Ticket {
                            session,
                            seq,
                            instance: name,
                            state,
                        });
                    }
                    result => self.complete((session, seq), answer_of(result), applied),
                }
                true
            }
        }
    }

    /// Runs the hook that is first in an instance's queue, under this number. Returns `false` if
    /// the instance can do no more in this entry.
    fn run_hook(
        &mut self,
        name: &Arc<str>,
        number: u64,
        hook: &Export,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> bool {
        // A run with a larger budget is slow, so it doesn't happen in the entry of a client.
        let is_large = self
            .recipe_state
            .instance(name)
            .is_some_and(|(_, instance)| self.hook_budget(&instance.facts) > 1);
        if is_large && !context.is_wake {
            return false;
        }

        let Err(stop) = self.run(name, hook, None, context, applied) else {
            self.recipe_state.remove_pending(name, number);
            self.clear_faults(name, context);
            return true;
        };

        let code = stop.failure().code;
        if self.split_hook(name, number, hook, code)
            || self.set_hook_aside(name, number, hook, code, context)
        {
            return true;
        }
        self.fault(name, code, context, applied);
        false
    }

    /// Counts the failure of a hook, and suspends the instance after too many.
    pub(super) fn fault(
        &mut self,
        name: &Arc<str>,
        code: Code,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        self.recipe_state.update(name, |facts| {
            facts.faults += 1;
            facts.last_fault = Some(code);
            if facts.faults >= FAULTS_MAX {
                facts.status = Status::Suspended;
            }
        });
        self.answer_queued(name, Code::Suspended, applied);
        self.write_status(name, context);
    }

    /// Resets the count of failures after a hook succeeded.
    pub(super) fn clear_faults(&mut self, name: &Arc<str>, context: &mut ApplyContext<'_>) {
        if self.recipe_state.instance(name).is_some_and(|(_, instance)| instance.facts.faults > 0) {
            self.recipe_state.update(name, |facts| facts.faults = 0);
            self.write_status(name, context);
        }
    }

    /// Answers the queued calls of an instance with this code, if it is neither active nor
    /// migrating.
    pub(crate) fn answer_queued(&mut self, name: &str, code: Code, applied: &mut Applied) {
        let Some((_, instance)) = self.recipe_state.instance(name) else { return };
        if instance.runs() || instance.migrates() || instance.queued == 0 {
            return;
        }

        let calls: Vec<(u64, (SessionId, u64))> = instance
            .pending
            .iter()
            .filter_map(|(number, pending)| match **pending {
                Pending::Call { session, seq } => Some((*number, (session, seq))),
                Pending::Hook(_) | Pending::SetAside { .. } => None,
            })
            .collect();

        let name: Arc<str> = name.into();
        for (number, key) in calls {
            self.recipe_state.remove_pending(&name, number);
            self.complete(key, Err(code.into()), applied);
        }
    }

    /// Runs everything that is due: deadlines, timers, pending hooks and calls.
    pub(crate) fn wake(&mut self, context: &mut ApplyContext<'_>, applied: &mut Applied) {
        context.is_wake = true;
        let tick_ms = self.meta.tick_ms;
        for key in self.recipe_state.due_calls(tick_ms, ENTRY_RUNS as usize) {
            let Some(ticket) = self.recipe_state.ticket_of(key.0, key.1).cloned() else { continue };
            self.complete(key, Err(Code::DeadlinePassed.into()), applied);
            self.lost(&ticket, LostReason::Deadline);
        }

        for (name, timer) in self.recipe_state.due_timers(tick_ms, ENTRY_RUNS as usize) {
            if let Some(what) = self.recipe_state.cancel_timer(&name, &timer) {
                let hook = Export::Timer { name: timer.to_string(), payload: what.payload.clone() };
                self.recipe_state.push_pending(&name, Pending::Hook(hook));
            }
        }

        // One run for each instance in turn, starting with another instance in each entry, so that
        // none starves the others.
        let mut busy = self.recipe_state.busy();
        if !busy.is_empty() {
            let first = (self.meta.last_zxid.0 % busy.len() as u64) as usize;
            busy.rotate_left(first);
        }
        while !busy.is_empty() {
            busy.retain(|name| self.run_one(name, context, applied));
        }
    }
}
