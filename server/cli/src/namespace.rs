//! `namespace`: isolated namespaces, each with its own znodes, locks, queues, elections and groups.
//!
//! Not here: their grants (`access.rs`) and quotas (`quota.rs`).

use clap::Subcommand;
use quorate_model::namespace;
use serde_json::json;

use crate::{
    Globals,
    access::admin,
    exit::{Failure, Outcome},
};

/// Commands of `namespace`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// List the isolated namespaces and their recipes.
    ///
    /// Example: quorate namespace ls
    Ls,
    /// Create an isolated namespace. Repeat the command to add recipes that were installed since.
    ///
    /// Clients use it with ?namespace=NAME in their connection string.
    ///
    /// Example: quorate namespace create prod
    Create {
        /// Name of the namespace: letters, digits, - and _.
        name: String,
    },
    /// Remove an isolated namespace with all its znodes, locks, queues and groups.
    ///
    /// Example: quorate namespace rm staging --force
    Rm {
        /// Name of the namespace.
        name: String,
        /// Confirm that everything in it is deleted.
        #[arg(long)]
        force: bool,
    },
}

/// Runs a `namespace` command.
///
/// Errors: Usage for an invalid name; NotFound; Denied without the permission `recipes`.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let admin = admin(globals)?;
    let output = globals.output();

    match command {
        Commands::Ls => {
            let rows = admin.namespaces().await?.into_iter().map(|(name, recipes)| {
                json!({"namespace": name, "root": namespace::root(&name), "recipes": recipes})
            });
            output.show(&rows.collect::<Vec<_>>())
        }
        Commands::Create { name } => {
            // A new cluster may still be installing the recipes that the namespace gets.
            admin.standard_recipes().await?;
            let instances = admin.create_namespace(&name).await?;

            let root = namespace::root(&name);
            output.show(&json!({"namespace": name, "root": root, "new_instances": instances}))?;
            output.remark(&format!(
                "Connect with ?namespace={name}, grant it as namespace:{name}, and limit it with \
                 `quorate quota set {root}`. Clients with the plain path /{name} stay outside: \
                 they share neither its znodes nor its locks."
            ));
            Ok(())
        }
        Commands::Rm { name, force: false } => Err(Failure::usage(format!(
            "this deletes all znodes, locks, queues and groups of {name}; add --force to do it"
        ))),
        Commands::Rm { name, force: true } => {
            let instances = admin.remove_namespace(&name).await?;
            output.show(&json!({"removed": name, "instances": instances}))
        }
    }
}
