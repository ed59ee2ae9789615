//! Creates, lists and removes isolated namespaces.
//!
//! Not here: connecting to one, which the parameter `namespace` of a connection string does.

use std::collections::BTreeMap;

use quorate_model::{Code, namespace};
use quorate_proto::v1::NamespaceRequest;

use super::Admin;
use crate::types::error::{Error, Result};

impl Admin {
    /// Creates an isolated namespace with its own znodes, and its own instance of each recipe.
    /// Repeating it adds the recipes that were installed since. Returns the new instances.
    ///
    /// Errors: `BadArguments` for the name; `Unimplemented` while a node runs an older release.
    pub async fn create_namespace(&self, name: &str) -> Result<Vec<String>> {
        let request = NamespaceRequest { name: name.into() };
        let created =
            self.recipes(move |mut node| async move { node.create_namespace(request).await });
        Ok(created.await.map_err(name_old_release)?.instances)
    }

    /// Removes an isolated namespace with everything in it. Returns the instances that it had.
    ///
    /// Errors: `NotFound`.
    pub async fn remove_namespace(&self, name: &str) -> Result<Vec<String>> {
        let request = NamespaceRequest { name: name.into() };
        let removed =
            self.recipes(move |mut node| async move { node.remove_namespace(request).await });
        Ok(removed.await.map_err(name_old_release)?.instances)
    }

    /// Returns the isolated namespaces, each with the names of its recipes.
    pub async fn namespaces(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let mut namespaces = BTreeMap::<String, Vec<String>>::new();
        for instance in self.list_recipes(None).await?.instances {
            if let (recipe, Some(name)) = namespace::split_instance(&instance.name) {
                namespaces.entry(name.into()).or_default().push(recipe.into());
            }
        }
        Ok(namespaces)
    }
}

/// Explains the refusal of a node that doesn't know the call.
fn name_old_release(error: Error) -> Error {
    if error.code() == Code::Unimplemented && !error.detail().contains("namespaces") {
        return error
            .with_remark("this node's release has no isolated namespaces; upgrade all nodes");
    }
    error
}
