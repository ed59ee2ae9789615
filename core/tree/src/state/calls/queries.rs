//! Read access to recipes: instances, components, answers, and queries to the recipes themselves.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{
    CallAnswer, Code, Identity, Notice, PluginId, Query, Refusal, SessionId, limits, path,
};

use super::execution::{answer_of, principal};
use super::{PLAN, PLANNING, PROPOSE, callable};
use crate::{
    recipes::{
        migration::MigrationFacts,
        port::Recipes,
        recipe_state::{Instance, InstanceFacts, Pending, Plugin, Status, TicketState},
        scope::{Mode, RunContext, Scope},
    },
    state::{State, query::View},
    types::{
        applied::Subject,
        effects::CallerView,
        recipe::{Export, FAULTS_MAX, NodeFault},
        trust::{self},
    },
    znodes::edit::Changed,
};

impl State {
    // ---- for the server

    /// When recipes have something to run, or compacted keys must be freed, in replicated ms: 0
    /// for now; `None` if no timer or deadline is set.
    pub fn next_wake(&self) -> Option<u64> {
        if self.keys().has_garbage() { Some(0) } else { self.recipe_state.next_wake() }
    }

    /// Starts to prepare all components, after a state was loaded.
    pub fn prepare(&self, recipes: &dyn Recipes) {
        self.recipe_state.plugins().for_each(|(id, plugin)| recipes.prepare(id, &plugin.component));
    }

    /// The engine epoch that the log may require (rules.md 25); 0 while the standard recipes are
    /// not all installed.
    pub fn engine_epoch(&self) -> u32 {
        self.recipe_state.epoch_set()
    }

    /// Keys whose signatures are trusted, in order. If there are none, components need no
    /// signature.
    pub fn trusted_keys(&self) -> Vec<trust::Key> {
        self.recipe_state.keys().copied().collect()
    }

    /// Whether a component is installed.
    pub fn has_plugin(&self, plugin: PluginId) -> bool {
        self.recipe_state.plugin(plugin).is_some()
    }

    /// The instance with this name.
    pub fn instance(&self, name: &str) -> Option<InstanceInfo> {
        self.recipe_state.instance(name).map(|(name, instance)| InstanceInfo::of(name, instance))
    }

    /// The instances that are suspended or whose hooks fail, by name.
    pub fn instance_problems(&self) -> Vec<InstanceProblem> {
        self.recipe_state
            .instances()
            .filter_map(|(name, instance)| InstanceProblem::of(name, instance))
            .collect()
    }

    /// Answers of a session's deferred calls that are not acknowledged: number of the call, entry,
    /// answer.
    pub fn answered(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = (u64, quorate_model::Zxid, &CallAnswer)> {
        self.recipe_state.tickets_of(session).filter_map(|ticket| match &ticket.state {
            TicketState::Answered { zxid, answer } => Some((ticket.seq, *zxid, answer)),
            _ => None,
        })
    }

    /// Whether a client may receive messages from an instance. Answers of parked calls and notices
    /// come long after the call, so its permissions may have changed.
    pub fn may_receive_from(&self, identities: &[Identity], instance: &str) -> bool {
        self.access.allows_some_call(identities, instance)
    }

    /// Whether a client may receive the answer of a session's parked call.
    pub fn may_receive_answer(
        &self,
        identities: &[Identity],
        session: SessionId,
        seq: u64,
    ) -> bool {
        let ticket = self.recipe_state.ticket_of(session, seq);
        ticket.is_none_or(|ticket| self.may_receive_from(identities, &ticket.instance))
    }

    /// Notices from recipes to a session that it has not acknowledged, in order.
    pub fn notices(&self, session: SessionId) -> impl Iterator<Item = Notice> {
        self.recipe_state.notices_of(session).map(|(zxid, index, note)| Notice {
            zxid,
            index,
            instance: note.instance.to_string(),
            payload: note.payload.clone(),
        })
    }
}

/// Information about an instance, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceInfo {
    /// Its name.
    pub name: String,
    /// Its component, configuration and status.
    pub facts: InstanceFacts,
    /// Number of parked calls.
    pub parked: usize,
    /// Number of timers.
    pub timers: usize,
    /// Number of hooks and calls that wait to be run.
    pub pending: usize,
    /// Number of hooks that are set aside, because they have exceeded their largest budget.
    pub set_aside: usize,
    /// Its migration that is under way, or the last one if it failed.
    pub migration: Option<MigrationFacts>,
}

impl InstanceInfo {
    /// The status in one word, like [`InstanceFacts::status_name`]. It is also `degraded` while
    /// hooks are set aside.
    pub fn status_name(&self) -> &'static str {
        status_name(&self.facts, self.set_aside)
    }

    pub(super) fn of(name: &str, instance: &Instance) -> Self {
        Self {
            name: name.to_owned(),
            facts: instance.facts.clone(),
            parked: instance.parked.len(),
            timers: instance.timers.len(),
            pending: instance.pending.len(),
            set_aside: instance.set_aside.len(),
            migration: instance.migration.as_ref().map(|migration| migration.facts.clone()),
        }
    }
}

/// An instance that is suspended, or has a hook that fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceProblem {
    /// The name of the instance.
    pub name: String,
    /// `suspended`, or `degraded` while a hook is tried again or set aside.
    pub status: &'static str,
    /// Why the hook has failed; `None` if an operator has suspended the instance.
    pub fault: Option<Code>,
    /// What that hook reports, such as `the end of session 7`; `None` if no hook waits.
    pub hook: Option<String>,
    /// Whether calls run. Then the hook is the oldest one that is set aside.
    pub runs_calls: bool,
    /// Number of hooks that are set aside.
    pub set_aside: usize,
}

impl InstanceProblem {
    fn of(name: &str, instance: &Instance) -> Option<Self> {
        let facts = &instance.facts;
        let next = instance.pending.get_min().map(|(_, pending)| &**pending);
        let oldest_set_aside = instance.set_aside.first().map(|hook| &**hook);
        let (fault, failed) = match (facts.status, oldest_set_aside) {
            (Status::Suspended, _) => {
                (facts.last_fault.filter(|_| facts.faults >= FAULTS_MAX), next)
            }
            (Status::Active, _) if facts.faults > 0 => (facts.last_fault, next),
            (Status::Active, Some(Pending::SetAside { code, .. })) => {
                (Some(*code), oldest_set_aside)
            }
            (Status::Active | Status::Inactive | Status::Migrating, _) => return None,
        };

        Some(Self {
            name: name.to_owned(),
            status: status_name(facts, instance.set_aside.len()),
            fault,
            hook: failed.and_then(subject_of),
            runs_calls: instance.runs() && facts.faults == 0,
            set_aside: instance.set_aside.len(),
        })
    }
}

/// Returns what a hook reports, for operators.
fn subject_of(pending: &Pending) -> Option<String> {
    let (Pending::Hook(hook) | Pending::SetAside { hook, .. }) = pending else { return None };
    match hook {
        Export::SessionClosed { session, .. } => Some(format!("the end of session {session}")),
        Export::CallLost(call) => Some(format!("a lost call of session {}", call.session)),
        // The name of a timer may contain a key, and the status is for every client.
        Export::Timer { .. } => Some("a timer".into()),
        _ => None,
    }
}

/// Returns the status of an instance that has this many hooks set aside.
pub(super) fn status_name(facts: &InstanceFacts, set_aside: usize) -> &'static str {
    if facts.status == Status::Active && set_aside > 0 { "degraded" } else { facts.status_name() }
}

impl InstanceFacts {
    /// The status in one word: `active`, `degraded` (hooks fail and are tried again), `suspended`,
    /// `inactive`, `migrating`.
    pub fn status_name(&self) -> &'static str {
        match self.status {
            Status::Active if self.faults > 0 => "degraded",
            Status::Active => "active",
            Status::Suspended => "suspended",
            Status::Inactive => "inactive",
            Status::Migrating => "migrating",
        }
    }
}

impl View {
    /// Queries a recipe, on this node only.
    ///
    /// Errors: the outer error is a fault of this node, which says nothing about the state. The
    /// inner one is a refusal: UnknownInstance, Suspended, Inactive, NoAuth, UnknownMethod,
    /// Unsupported (the method changes things).
    pub fn run_query(
        &self,
        recipes: &dyn Recipes,
        subject: &Subject,
        query: &Query,
    ) -> Result<Result<CallAnswer, Refusal>, NodeFault> {
        let refuse = |code: Code| Ok(Err(code.into()));
        if !self.access.allows_query(&subject.identities, query) {
            return refuse(Code::NoAuth);
        }

        let Some((name, instance)) = self.recipe_state.instance(&query.instance) else {
            return refuse(Code::UnknownInstance);
        };
        let (id, plugin) = match callable(
            &self.tree,
            &self.recipe_state,
            instance,
            &query.method,
            &subject.identities,
        ) {
            Ok(found) => found,
            Err(code) => return refuse(code),
        };
        if !plugin.descriptor.method(&query.method).is_some_and(|method| method.read_only) {
            return refuse(Code::Unsupported);
        }

        let caller = subject.session.map(|session| CallerView {
            session,
            principal: principal(&subject.identities),
            cxid: 0,
        });
        let zxid = self.zxid();
        let run_context =
            RunContext { zxid, wall_ms: self.wall_ms, tick_ms: self.tick_ms, seed: zxid.0, caller };
        let scope = Scope::new(
            Mode::Read,
            self.tree.clone(),
            self.sessions.clone(),
            self.recipe_state.clone(),
            (Arc::clone(name), Arc::clone(instance)),
            run_context,
            Changed::new(),
        );

        let export = Export::Query { method: query.method.clone(), args: query.args.clone() };
        let (_, ran) = recipes.run(id, &plugin.component, &export, scope);
        let answer = answer_of(ran?.result).and_then(|reply| match reply.len() {
            0..=limits::CALL_REPLY_MAX_BYTES => Ok(reply),
            _ => Err(Code::LimitExceeded.into()),
        });
        Ok(Ok(answer))
    }

    /// What recipes want to have planned: instance, name of the group, and the last entry that
    /// changed the request.
    pub fn planning_requests(&self) -> Vec<(String, String, quorate_model::Zxid)> {
        let mut wanted = Vec::new();
        for (name, instance) in self.recipe_state.instances() {
            let plugin = instance.facts.plugin.and_then(|id| self.recipe_state.plugin(id));
            let plans = |plugin: &Arc<Plugin>| {
                let has = |method: &str, read_only| {
                    plugin
                        .descriptor
                        .method(method)
                        .is_some_and(|method| method.read_only == read_only)
                };
                has(PLAN, true) && has(PROPOSE, false)
            };
            if instance.facts.status != Status::Active || !plugin.is_some_and(plans) {
                continue;
            }

            let folder = path::join(&instance.facts.root, PLANNING);
            for child in self.tree.children(&folder).into_iter().flatten() {
                if let Some(node) = self.tree.get(child) {
                    wanted.push((
                        name.to_string(),
                        path::name_of(child).to_owned(),
                        node.stat().mzxid,
                    ));
                }
            }
        }
        wanted
    }

    /// Runs the planning query of a recipe, with the fuel and the memory of planners
    /// ([`crate::types::recipe::PLAN_FUEL`]).
    ///
    /// Errors: the outer error is a fault of this node. The inner one is the recipe's answer,
    /// `UnknownInstance` or `Inactive`.
    pub fn plan(
        &self,
        recipes: &dyn Recipes,
        instance: &str,
        args: Bytes,
    ) -> Result<CallAnswer, NodeFault> {
        let Some((name, instance)) = self.recipe_state.instance(instance) else {
            return Ok(Err(Code::UnknownInstance.into()));
        };
        let Some(id) = instance.facts.plugin else { return Ok(Err(Code::Inactive.into())) };
        let Some(plugin) = self.recipe_state.plugin(id) else {
            return Ok(Err(Code::Inactive.into()));
        };

        let zxid = self.zxid();
        let run_context = RunContext {
            zxid,
            wall_ms: self.wall_ms,
            tick_ms: self.tick_ms,
            seed: zxid.0,
            caller: None,
        };
        let scope = Scope::new(
            Mode::Read,
            self.tree.clone(),
            self.sessions.clone(),
            self.recipe_state.clone(),
            (Arc::clone(name), Arc::clone(instance)),
            run_context,
            Changed::new(),
        );

        let export = Export::Plan { method: PLAN.into(), args };
        let (_, ran) = recipes.run(id, &plugin.component, &export, scope);
        Ok(answer_of(ran?.result))
    }

    /// Installed components, by hash.
    pub fn plugins(&self) -> impl Iterator<Item = (PluginId, &Arc<Plugin>)> {
        self.recipe_state.plugins()
    }

    /// The installed component with this hash.
    pub fn plugin(&self, id: PluginId) -> Option<&Arc<Plugin>> {
        self.recipe_state.plugin(id)
    }

    /// All instances, by name.
    pub fn instances(&self) -> impl Iterator<Item = InstanceInfo> {
        self.recipe_state.instances().map(|(name, instance)| InstanceInfo::of(name, instance))
    }

    /// The same as [`State::instance_problems`].
    pub fn instance_problems(&self) -> Vec<InstanceProblem> {
        self.recipe_state
            .instances()
            .filter_map(|(name, instance)| InstanceProblem::of(name, instance))
            .collect()
    }

    /// The engine epoch that the log may require (rules.md 25); 0 while the standard recipes are
    /// not all installed.
    pub fn engine_epoch(&self) -> u32 {
        self.recipe_state.epoch_set()
    }
}
