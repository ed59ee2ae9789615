//! Gives `on-session-closed` full portions. The clients of a seed hold only a few things at a time,
//! but one session of a real service can hold many.
//!
//! For each action, two sessions each make as many calls as a portion has items. Usually the first
//! session then holds something and the second one waits for it. Then they end, in either order.
//! Not here: faults, and the rules of the oracle. Calls may fail, because the plan wasn't written
//! for so many of them.

use std::{
    ops::RangeInclusive,
    sync::{Arc, Mutex, PoisonError},
};

use quorate_model::{Call, Identity, PluginId, SessionId, Write, Zxid};
use quorate_tree::{
    Body, Caller, Command, FEATURE_LEVEL_LATEST, Origin, Stamp, State,
    command::OpenSession,
    recipe::{Export, HOOK_PORTION, NodeFault, Ran, Recipes, Scope},
};
use serde_json::Value;

use crate::{
    Action, Rule, Subject, Violation,
    plan::{self, Variables},
    random::Random,
};

/// Maximum number of entries for the hooks and timers that are due after a session has ended. A
/// recipe that never comes to rest is found by the seeds.
const WAKES_MAX: u32 = 1_000;

/// What `on-session-closed` has needed for large portions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Portions {
    /// Number of items in the largest portion; 0 if sessions leave nothing for this hook.
    pub items: usize,
    /// Fuel of the most expensive run that has succeeded.
    pub fuel: u64,
    /// Number of items in the smallest portion that was too much work, so that the host split it.
    pub split_at: Option<usize>,
}

/// The keys that the calls of a session use.
#[derive(Clone, Copy)]
enum Keys {
    /// Each call has another key, so the hook has to look at many keys.
    Distinct,
    /// The few keys of the plan, so the hook finds long lines.
    OfPlan,
}

pub(crate) fn run(subject: &Subject) -> Result<Portions, Violation> {
    let recipes = Observed { recipes: &*subject.recipes, seen: Mutex::default() };

    for action in subject.plan.actions.iter().filter(|action| action.weight > 0) {
        for keys in [Keys::Distinct, Keys::OfPlan] {
            let mut cluster = Cluster::new(subject, &recipes);
            let first = cluster.session_with_calls(action, keys);
            let second = cluster.session_with_calls(action, keys);

            cluster.clone().end([first, second], action)?;
            cluster.end([second, first], action)?;
        }
    }

    Ok(recipes.seen.into_inner().unwrap_or_else(PoisonError::into_inner).portions)
}

/// A single state machine whose time stands still.
#[derive(Clone)]
struct Cluster<'a> {
    subject: &'a Subject,
    recipes: &'a Observed<'a>,
    state: State,
    /// Number of values that `$id` has had.
    ids: u64,
}

impl<'a> Cluster<'a> {
    fn new(subject: &'a Subject, recipes: &'a Observed<'a>) -> Self {
        let mut cluster = Self { subject, recipes, state: subject.base.clone(), ids: 0 };
        cluster.apply(Body::SetFeature { level: FEATURE_LEVEL_LATEST, origin: Origin::default() });
        cluster
    }

    fn apply(&mut self, body: Body) -> Zxid {
        let zxid = Zxid(self.state.last_zxid().0 + 1);
        let stamp = Stamp { wall_ms: crate::WALL_MS, tick_ms: self.subject.tick_ms, seed: zxid.0 };
        self.state.apply(zxid, 1, &Command { stamp, body }, self.recipes);
        zxid
    }

    /// Opens a session that calls the action once for each item of a portion.
    fn session_with_calls(&mut self, action: &Action, keys: Keys) -> SessionId {
        let open = OpenSession {
            nonce: self.state.last_zxid().0.into(),
            secret_hash: [0; 32],
            timeout_ms: 10_000,
            origin: Origin::default(),
        };
        let session = SessionId(self.apply(Body::Open(open)).0);

        let mut random = Random::new(session.0);
        let variables = Variables { args: &Value::Null, reply: &Value::Null };
        for seq in 1..=HOOK_PORTION as u64 {
            let keys = match keys {
                Keys::Distinct => vec![format!("key-{seq}")],
                Keys::OfPlan => self.subject.plan.keys.clone(),
            };
            let args = plan::fill(&action.args, &keys, &variables, &mut self.ids, &mut random);
            let call = Call {
                instance: self.subject.instance.clone(),
                method: action.method.clone(),
                args: args.to_string().into(),
                ..Call::default()
            };

            let identities = [Identity::new("ip", "127.0.0.1")].into();
            let caller = Caller { session, generation: 1, seq, acked: seq - 1, identities };
            self.apply(Body::Write { caller, write: Write::Call(call) });
        }
        session
    }

    /// Lets the sessions expire, one after the other, and runs all hooks that follow.
    fn end(mut self, sessions: [SessionId; 2], action: &Action) -> Result<(), Violation> {
        for session in sessions {
            self.apply(Body::Expire { term: 1, sessions: vec![(session, 1)] });
            self.check_hooks(action)?;

            for _ in 0..WAKES_MAX {
                if self.state.next_wake().is_none_or(|due| due > self.state.tick_ms()) {
                    break;
                }
                self.apply(Body::Wake);
                self.check_hooks(action)?;
            }
        }
        Ok(())
    }

    fn check_hooks(&self, action: &Action) -> Result<(), Violation> {
        let instance = self.state.instance(&self.subject.instance);
        if instance.is_none_or(|instance| instance.facts.faults == 0) {
            return Ok(());
        }

        let seen = self.recipes.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let what = format!(
            "a hook failed after the end of a session that had called `{}` {HOOK_PORTION} times: {}",
            action.method, seen.last_failure
        );
        Err(Violation { rule: Rule::Own, what, zxid: self.state.last_zxid(), at_ms: 0 })
    }
}

/// Runs recipes, and notes the results of hooks.
struct Observed<'a> {
    recipes: &'a dyn Recipes,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    portions: Portions,
    last_failure: String,
}

impl Seen {
    fn note(&mut self, export: &Export, ran: &Ran) {
        if let (Err(stop), false) = (&ran.result, matches!(export, Export::Call { .. })) {
            self.last_failure = stop.clone().failure().to_string();
        }

        let Export::SessionClosed { removed, lost, .. } = export else { return };
        let items = removed.len() + lost.len();
        let portions = &mut self.portions;
        portions.items = portions.items.max(items);
        if ran.result.is_ok() {
            portions.fuel = portions.fuel.max(ran.fuel);
        } else {
            portions.split_at = Some(portions.split_at.map_or(items, |least| least.min(items)));
        }
    }
}

impl Recipes for Observed<'_> {
    fn epochs(&self) -> RangeInclusive<u32> {
        self.recipes.epochs()
    }

    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>) {
        self.recipes.prepare(plugin, component);
    }

    fn forget(&self, plugin: PluginId) {
        self.recipes.forget(plugin);
    }

    fn run(
        &self,
        plugin: PluginId,
        component: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        let (scope, ran) = self.recipes.run(plugin, component, export, scope);
        if let Ok(ran) = &ran {
            self.seen.lock().unwrap_or_else(PoisonError::into_inner).note(export, ran);
        }
        (scope, ran)
    }
}
