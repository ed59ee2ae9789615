//! What a node does for recipes outside the state machine: the engine, the standard components,
//! signatures, recordings and plans.
//!
//! Not here: calls and hooks (`core/tree`), the sandbox (`plugins/host`), installation
//! (`cluster/admin/recipes.rs`).

pub mod backlogs;
pub mod engine;
pub mod partitions;
pub mod plan_failures;
pub mod planning;
pub mod recording;
pub mod signature;
pub mod standard;
pub mod usage;

use quorate_tree::{View, recipe::InstanceInfo};

/// Returns the instances of the recipe with this name, in all namespaces.
fn instances_of(view: &View, recipe: &'static str) -> impl Iterator<Item = InstanceInfo> {
    view.instances().filter(move |instance| {
        let plugin = instance.facts.plugin.and_then(|id| view.plugin(id));
        plugin.is_some_and(|plugin| plugin.descriptor.name == recipe)
    })
}
