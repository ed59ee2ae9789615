//! Creates and removes isolated namespaces, each in several commands that are harmless to repeat.
//!
//! Clients take a namespace for existing if it has its root, so that is created last. Not here:
//! what the commands do (core/tree).

use futures::future::try_join_all;
use quorate_common::error::RequestError;
use quorate_model::{Code, namespace};
use quorate_tree::{RecipeCommand, View, recipe::InstanceInfo};

use super::recipes::{propose_command, view};
use crate::node::Active;

fn check_name(name: &str) -> Result<(), RequestError> {
    namespace::check_name(name).map_err(|why| RequestError::new(Code::BadArguments, why))
}

/// Returns the activation that copies an instance into a namespace, if the instance is named like
/// its recipe.
fn copy_of(view: &View, model: InstanceInfo, name: &str) -> Option<(String, RecipeCommand)> {
    let plugin = model.facts.plugin?;
    let instance = namespace::instance_in(name, &model.name);
    let activation = RecipeCommand::Activate {
        instance: instance.clone(),
        plugin,
        config: model.facts.config,
        new: false,
    };
    (view.plugin(plugin)?.descriptor.name == model.name).then_some((instance, activation))
}

fn instances_in(view: &View, name: &str) -> Vec<String> {
    let names = view.instances().map(|instance| instance.name);
    names.filter(|full| namespace::split_instance(full).1 == Some(name)).collect()
}

/// Creates a namespace, or what it is missing. Returns the names of the new instances.
///
/// Errors: `BadArguments` for the name; `LimitExceeded` for too many instances; `Unimplemented`
/// while a member runs an older release.
pub(super) async fn create(active: &Active, name: &str) -> Result<Vec<String>, RequestError> {
    check_name(name)?;

    let view = view(active).await?;
    let existing = instances_in(&view, name);
    let (created, activations): (Vec<_>, Vec<_>) = view
        .instances()
        .filter_map(|model| copy_of(&view, model, name))
        .filter(|(instance, _)| !existing.contains(instance))
        .unzip();

    // Their components are in use already, so all nodes have compiled them.
    try_join_all(activations.into_iter().map(|command| propose_command(active, command))).await?;
    propose_command(active, RecipeCommand::CreateNamespace { name: name.into() }).await?;
    Ok(created)
}

/// Removes a namespace with all that is in it. Returns the names of its instances.
///
/// Errors: `NotFound`; `BadArguments` for the name.
pub(super) async fn remove(active: &Active, name: &str) -> Result<Vec<String>, RequestError> {
    check_name(name)?;

    let before = view(active).await?;
    let instances = instances_in(&before, name);
    if instances.is_empty() && !before.has_namespace(name) {
        let detail = format!("there is no namespace {name}; `quorate namespace ls` shows them");
        return Err(RequestError::new(Code::NotFound, detail));
    }
    drop(before);

    let removals = instances.iter().map(|instance| async {
        match propose_command(active, RecipeCommand::Remove { instance: instance.clone() }).await {
            // The command was repeated after a change of the leader.
            Err(error) if error.code == Code::UnknownInstance => Ok(()),
            removed => removed,
        }
    });
    try_join_all(removals).await?;

    while view(active).await?.has_namespace(name) {
        propose_command(active, RecipeCommand::RemoveNamespace { name: name.into() }).await?;
    }
    Ok(instances)
}
