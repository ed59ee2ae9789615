//! [`Usage`]: counts the runs, the fuel and the failures of each instance on this node.
//!
//! The counts begin with the process, and include the log that it has applied again. Not here:
//! queries and plans, which run outside of apply.

use std::{collections::HashMap, ops::RangeInclusive, sync::Arc};

use parking_lot::Mutex;
use quorate_model::{Code, PluginId};
use quorate_tree::recipe::{Export, NodeFault, Ran, Recipes, Scope, Stop};

/// Maximum number of instances that are counted. It is twice as many as a cluster can have, because
/// the counts of removed instances stay. At this number, all counts begin again.
const INSTANCES_MAX: usize = 20_000;

/// The counts of one instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Number of runs of calls and hooks.
    pub runs: u64,
    /// Fuel of all runs.
    pub fuel: u64,
    /// Fuel of the most expensive run.
    pub most_fuel: u64,
    /// Number of runs that have crashed or exceeded a limit. A recipe's own refusals, such as that
    /// of a lock that is held, aren't failures.
    pub failures: u64,
    /// The code of the last failure.
    pub last_failure: Option<Code>,
}

/// Runs recipes, and counts their runs by instance.
pub struct Usage {
    recipes: Arc<dyn Recipes>,
    counts: Mutex<HashMap<String, Count>>,
}

impl std::fmt::Debug for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Usage").finish_non_exhaustive()
    }
}

impl Usage {
    /// Counts the runs of this engine.
    pub fn new(recipes: Arc<dyn Recipes>) -> Self {
        Self { recipes, counts: Mutex::default() }
    }

    /// Returns the counts of an instance.
    pub fn of(&self, instance: &str) -> Count {
        self.counts.lock().get(instance).copied().unwrap_or_default()
    }

    fn count(&self, instance: &str, ran: &Ran) {
        let mut counts = self.counts.lock();
        if let Some(count) = counts.get_mut(instance) {
            return count.add(ran);
        }

        if counts.len() == INSTANCES_MAX {
            counts.clear();
        }
        counts.entry(instance.to_owned()).or_default().add(ran);
    }
}

impl Count {
    fn add(&mut self, ran: &Ran) {
        self.runs += 1;
        self.fuel = self.fuel.saturating_add(ran.fuel);
        self.most_fuel = self.most_fuel.max(ran.fuel);

        let code = match &ran.result {
            Ok(_) => return,
            Err(Stop::Failure(failure)) if failure.code != Code::RecipeFailed => return,
            Err(stop) => stop.clone().failure().code,
        };
        self.failures += 1;
        self.last_failure = Some(code);
    }
}

impl Recipes for Usage {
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
            self.count(scope.instance_name(), ran);
        }
        (scope, ran)
    }
}

#[cfg(test)]
mod tests {
    use quorate_tree::recipe::{Done, NoRecipes};

    use super::*;

    #[test]
    fn crashes_are_failures_and_refusals_are_not() {
        let usage = Usage::new(Arc::new(NoRecipes));
        let results =
            [Ok(Done::Through), Err(Stop::Fuel), Err(Stop::Failure(Code::WouldBlock.into()))];
        for (result, fuel) in results.into_iter().zip([10, 200, 30]) {
            usage.count("it", &Ran { result, fuel });
        }

        let last_failure = Some(Code::OutOfFuel);
        let expected = Count { runs: 3, fuel: 240, most_fuel: 200, failures: 1, last_failure };
        assert_eq!(usage.of("it"), expected);
        assert_eq!(usage.of("another"), Count::default());
    }
}
