//! [`Card`]: the costs of a recipe's exports in all runs: fuel, host calls, and microseconds on
//! this machine.
//!
//! Fuel and host calls are the same on every machine. The microseconds are only for information.
//! Not here: the runs on the second replica, which would count everything twice.

use std::{
    collections::BTreeMap,
    fmt,
    ops::RangeInclusive,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use quorate_model::PluginId;
use quorate_tree::recipe::{Export, NodeFault, Ran, Recipes, Scope};

/// The costs of one export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Number of runs.
    pub runs: u64,
    /// Fuel of all runs, and of the most expensive one.
    pub fuel: (u64, u64),
    /// Host calls of all runs, and the most in a single one.
    pub host_calls: (u64, u64),
    /// Microseconds of all runs, and of the slowest one.
    pub micros: (u64, u64),
}

/// Costs by export, such as `call acquire` or `on-timer`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Card(pub BTreeMap<String, Cost>);

/// A table for people, with means, and maximums in parentheses.
impl fmt::Display for Card {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<26} {:>9} {:>18} {:>14} {:>14}",
            "export", "runs", "fuel", "host calls", "us"
        )?;
        for (name, cost) in &self.0 {
            let pair = |(sum, most): (u64, u64)| format!("{} ({most})", sum / cost.runs.max(1));
            let fuel = pair(cost.fuel);
            let calls = pair(cost.host_calls);
            let micros = pair(cost.micros);
            writeln!(f, "{name:<26} {:>9} {fuel:>18} {calls:>14} {micros:>14}", cost.runs)?;
        }
        Ok(())
    }
}

/// Runs recipes and records the costs of one instance.
pub struct Meter {
    recipes: Arc<dyn Recipes>,
    instance: String,
    costs: Mutex<Card>,
}

impl Meter {
    /// Returns a meter for the instance with this name.
    pub fn new(recipes: Arc<dyn Recipes>, instance: &str) -> Self {
        Self { recipes, instance: instance.to_owned(), costs: Mutex::default() }
    }

    /// Returns the costs of all runs so far.
    pub fn card(&self) -> Card {
        self.costs.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meter").field("instance", &self.instance).finish_non_exhaustive()
    }
}

pub(crate) fn name_of(export: &Export) -> String {
    match export {
        Export::Init => "init".into(),
        Export::Call { method, .. } => format!("call {method}"),
        Export::Query { method, .. } | Export::Plan { method, .. } => format!("query {method}"),
        Export::SessionClosed { .. } => "on-session-closed".into(),
        Export::CallLost(_) => "on-call-lost".into(),
        Export::Timer { .. } => "on-timer".into(),
        Export::Migrate { .. } => "migrate".into(),
    }
}

impl Recipes for Meter {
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
        let since = Instant::now();
        let (scope, ran) = self.recipes.run(plugin, component, export, scope);
        let micros = u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX);

        if let Ok(ran) = &ran
            && scope.instance_name() == self.instance
        {
            let mut card = self.costs.lock().unwrap_or_else(PoisonError::into_inner);
            let cost = card.0.entry(name_of(export)).or_default();
            cost.runs += 1;
            let measured = [
                (&mut cost.fuel, ran.fuel),
                (&mut cost.host_calls, scope.calls_made().into()),
                (&mut cost.micros, micros),
            ];
            for ((sum, most), measured) in measured {
                *sum += measured;
                *most = (*most).max(measured);
            }
        }

        (scope, ran)
    }
}
