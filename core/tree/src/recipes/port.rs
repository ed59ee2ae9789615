//! [`Recipes`]: the port through which apply runs recipes, and an implementation without an engine.

use std::{ops::RangeInclusive, sync::Arc};

use quorate_model::PluginId;

use crate::{
    recipes::scope::Scope,
    types::recipe::{EPOCH_FIRST, Export, NodeFault, Ran},
};

/// Runs components. `recipe.rs` describes what an implementation must guarantee.
pub trait Recipes: Send + Sync {
    /// The engine epochs that this build can run.
    fn epochs(&self) -> RangeInclusive<u32>;

    /// Starts to prepare a component in the background, and returns at once. Repeating it is
    /// harmless.
    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>);

    /// Releases a component that is no longer installed.
    fn forget(&self, plugin: PluginId);

    /// Runs one export, after waiting for the component to be ready if necessary. The scope is
    /// always returned; the caller decides by the result whether its effects count.
    fn run(
        &self,
        plugin: PluginId,
        component: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>);
}

/// An implementation without an engine, for states without recipes.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoRecipes;

impl Recipes for NoRecipes {
    fn epochs(&self) -> RangeInclusive<u32> {
        EPOCH_FIRST..=EPOCH_FIRST
    }

    fn prepare(&self, _: PluginId, _: &Arc<[u8]>) {}

    fn forget(&self, _: PluginId) {}

    fn run(
        &self,
        plugin: PluginId,
        _: &Arc<[u8]>,
        _: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        (scope, Err(NodeFault(format!("it has no engine for component {plugin}"))))
    }
}
