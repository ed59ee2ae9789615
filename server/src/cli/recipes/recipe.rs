//! `recipe`: manages the components and instances of a cluster.
//!
//! A component is identified by the hash of its bytes in the log, or by the first digits of the
//! hash if they are unique. Not here: building components (`author.rs`).

use std::{path::PathBuf, time::Duration};

use clap::Subcommand;
use quorate_cli::{
    Globals,
    access::with_credentials,
    context,
    exit::{Exit, Failure, Outcome},
    files,
    output::Output,
};
use quorate_client::admin::{Admin, Instance, MIGRATING, Migration, Plugin};
use quorate_model::namespace::split_instance;
use quorate_model::{PluginId, limits::PLUGIN_MAX_BYTES};
use quorate_node::recipes::standard::STANDARD;
use serde_json::{Value, json};

use super::sign;

/// Default time limit. Every voter compiles a component before it is activated, which can take
/// long.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);

/// How often to report the progress of a migration.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Digits of a hash that tables show.
const SHORT: usize = 12;

/// Commands for components and instances.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// List the instances, or the installed components.
    ///
    /// Example: quorate recipe list --components
    List {
        /// List the components, also unused ones.
        #[arg(long)]
        components: bool,
    },
    /// Show an instance with its component's methods.
    ///
    /// Example: quorate recipe describe lock
    Describe {
        /// Name of the instance.
        instance: String,
    },
    /// Install a component: check it, and replicate it to all nodes. Installing it again changes
    /// nothing.
    ///
    /// Example: quorate recipe install ./my-recipe.wasm
    Install {
        /// The file with the component; - reads standard input.
        #[arg(required_unless_present = "standard", conflicts_with = "standard")]
        file: Option<PathBuf>,
        /// Install the standard recipe of this name that comes with this version of Quorate.
        #[arg(long, value_name = "NAME")]
        standard: Option<String>,
        /// File with the signature; by default FILE.sig in the same folder, if it exists.
        #[arg(long, value_name = "FILE")]
        signature: Option<PathBuf>,
    },
    /// Create an instance of an installed component, or upgrade or downgrade an existing instance
    /// to it.
    ///
    /// Without --component, it is the component with the instance's name that the instance doesn't
    /// have yet.
    ///
    /// Example: quorate recipe activate my-recipe
    Activate {
        /// Name of the instance.
        instance: String,
        /// Hash of the component, or the beginning of the hash.
        #[arg(long, value_name = "HASH")]
        component: Option<String>,
        /// File with the configuration of a new instance; - reads standard input.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Return an instance to its previous component.
    ///
    /// Example: quorate recipe rollback my-recipe
    Rollback {
        /// Name of the instance.
        instance: String,
    },
    /// Refuse calls to an instance. Locks and everything else that is held stay held.
    ///
    /// Example: quorate recipe suspend my-recipe
    Suspend {
        /// Name of the instance.
        instance: String,
    },
    /// Accept calls to an instance again, after `suspend` or after it has failed too often.
    ///
    /// Example: quorate recipe resume my-recipe
    Resume {
        /// Name of the instance.
        instance: String,
    },
    /// Remove the component from an instance. Its calls fail, but its znodes are kept.
    ///
    /// Example: quorate recipe deactivate my-recipe
    Deactivate {
        /// Name of the instance.
        instance: String,
    },
    /// Remove a component that no instance uses or can roll back to.
    ///
    /// Example: quorate recipe uninstall 3f2a9c
    Uninstall {
        /// Hash of the component, or the beginning of the hash.
        component: String,
    },
    /// Create and remove further instances of a recipe.
    #[command(subcommand)]
    Instance(InstanceCommands),
}

/// Commands of `recipe instance`.
#[derive(Clone, Debug, Subcommand)]
pub enum InstanceCommands {
    /// Create an instance with the component of another instance.
    ///
    /// Example: quorate recipe instance create team-locks --of lock
    Create {
        /// Name of the new instance.
        instance: String,
        /// Name of the other instance.
        #[arg(long, visible_alias = "like", value_name = "INSTANCE")]
        of: String,
        /// File with the configuration; - reads standard input.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Remove an instance with its znodes. Everything that is held in it is released, and waiting
    /// calls are removed.
    ///
    /// Example: quorate recipe instance rm team-locks
    Rm {
        /// Name of the instance.
        instance: String,
    },
    /// Show an instance with its component's methods.
    ///
    /// Example: quorate recipe instance describe team-locks
    Describe {
        /// Name of the instance.
        instance: String,
    },
}

/// Runs a command for components and instances.
///
/// Errors: Usage for a file that isn't a component or is refused, with the reason; NotFound;
/// Conflict.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    let timeout = globals.timeout.unwrap_or(TIMEOUT_DEFAULT);
    let admin =
        with_credentials(globals, Admin::new(&context::endpoints(globals)?)?.timeout(timeout))?;
    match command {
        Commands::List { components } => list(&admin, output, components).await,
        Commands::Describe { instance }
        | Commands::Instance(InstanceCommands::Describe { instance }) => {
            describe(&admin, output, &instance).await
        }
        Commands::Install { file, standard, signature } => {
            install(&admin, output, file, standard, signature).await
        }
        Commands::Activate { instance, component, config } => {
            let config = config.as_deref().map(files::read).transpose()?.unwrap_or_default();
            let listed = admin.list_recipes(None).await?;
            let current = listed
                .instances
                .iter()
                .find(|found| found.name == instance)
                .map(|found| &found.plugin);
            let plugin = match component {
                Some(prefix) => by_prefix(&listed.plugins, &prefix)?,
                None => {
                    let (recipe, _) = split_instance(&instance);
                    by_name(&listed.plugins, recipe, current.map(String::as_str))?
                }
            };

            let begun = admin.activate(&instance, plugin, config).await?;
            output.show(&instance_json(&settled(&admin, output, begun).await?))
        }
        Commands::Rollback { instance } => {
            let begun = admin.rollback(&instance).await?;
            output.show(&instance_json(&settled(&admin, output, begun).await?))
        }
        Commands::Suspend { instance } => {
            output.show(&instance_json(&admin.suspend(&instance).await?))
        }
        Commands::Resume { instance } => {
            output.show(&instance_json(&admin.resume(&instance).await?))
        }
        Commands::Deactivate { instance } => {
            output.show(&instance_json(&admin.deactivate(&instance).await?))
        }
        Commands::Uninstall { component: prefix } => {
            let plugin = by_prefix(&admin.list_recipes(None).await?.plugins, &prefix)?;
            output.show(&component(&admin.uninstall(plugin).await?, &str::to_owned))
        }
        Commands::Instance(InstanceCommands::Create { instance, of, config }) => {
            let config = config.as_deref().map(files::read).transpose()?.unwrap_or_default();
            output.show(&instance_json(&admin.create_instance(&instance, &of, config).await?))
        }
        Commands::Instance(InstanceCommands::Rm { instance }) => {
            output.show(&instance_json(&admin.remove_instance(&instance).await?))
        }
    }
}

/// Lists the instances, or with `--components` the components.
async fn list(admin: &Admin, output: Output, components: bool) -> Outcome {
    let listed = admin.list_recipes(None).await?;
    let short = |hash: &str| {
        if output.is_json() { hash.to_owned() } else { shortened(hash).to_owned() }
    };
    let rows: Vec<Value> = if components {
        listed.plugins.iter().map(|plugin| component(plugin, &short)).collect()
    } else {
        let of =
            |instance: &Instance| listed.plugins.iter().find(|plugin| plugin.id == instance.plugin);
        listed.instances.iter().map(|instance| line(instance, of(instance), &short)).collect()
    };
    output.show(&rows)?;

    let others: Vec<&str> = listed
        .instances
        .iter()
        .filter(|instance| !instance.shipped.is_empty())
        .map(|instance| instance.name.as_str())
        .collect();
    if let [first, ..] = others[..] {
        let (recipe, _) = split_instance(first);
        output.remark(&format!(
            "this version has other components for {}; they are not replaced \
             automatically: `quorate recipe install --standard {recipe}`, then `quorate \
             recipe activate {first}`",
            others.join(", ")
        ));
    }
    Ok(())
}

async fn describe(admin: &Admin, output: Output, instance: &str) -> Outcome {
    let listed = admin.list_recipes(Some(instance)).await?;
    let found = listed.instances.iter().find(|found| found.name == instance);
    let found = found.ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("no recipe instance {instance:?}; see `quorate recipe list`"),
        )
    })?;
    let plugin = listed.plugins.iter().find(|plugin| plugin.id == found.plugin);

    if output.is_json() {
        let mut described = instance_json(found);
        described["component"] =
            plugin.map(|plugin| component(plugin, &str::to_owned)).unwrap_or_default();
        described["methods"] = plugin.map(methods).unwrap_or_default().into();
        return output.show(&described);
    }

    output.show(&instance_json(found))?;
    let rows = plugin.map(methods).unwrap_or_default();
    if !rows.is_empty() {
        output.line("")?;
    }
    output.show(&rows)
}

/// Installs the component in a file, or a standard recipe of this build.
async fn install(
    admin: &Admin,
    output: Output,
    file: Option<PathBuf>,
    standard: Option<String>,
    signature: Option<PathBuf>,
) -> Outcome {
    let file = file.unwrap_or_else(|| PathBuf::from(standard.clone().unwrap_or_default()));
    let bytes = match &standard {
        Some(name) => shipped(name)?,
        None => files::read(&file)?,
    };
    if bytes.len() > PLUGIN_MAX_BYTES {
        return Err(Failure::usage(format!(
            "{}: too large: {} bytes, limit {PLUGIN_MAX_BYTES}",
            file.display(),
            bytes.len()
        )));
    }

    let signature = match (&standard, &signature) {
        (Some(_), None) => Vec::new(),
        _ => sign::signature_of(&file, signature.as_deref())?,
    };

    let plugin = admin.install_signed(bytes, signature).await?;
    output.show(&component(&plugin, &str::to_owned))?;
    output.remark(&format!(
        "installed; make an instance of it: quorate recipe activate {}",
        plugin.name
    ));
    Ok(())
}

/// Waits for the end of a migration, and reports its progress.
///
/// Errors: why it failed. The instance then still has its previous component.
async fn settled(admin: &Admin, output: Output, begun: Instance) -> Outcome<Instance> {
    if begun.status != MIGRATING {
        return Ok(begun);
    }
    output.remark(&format!(
        "{}: its state is being migrated; calls wait, queries are answered",
        begun.name
    ));

    let mut last_shown = tokio::time::Instant::now();
    let ended = admin.migrated(&begun.name, |migration| {
        if last_shown.elapsed() >= PROGRESS_EVERY {
            last_shown = tokio::time::Instant::now();
            let Migration { steps, restarts, .. } = migration;
            output.remark(&format!("{}: {steps} steps, restarted {restarts} times", begun.name));
        }
    });

    ended.await.map_err(|error| {
        let failure = Failure::from(error);
        let text = format!(
            "{}; `quorate recipe describe {}` shows how it is now",
            failure.text, begun.name
        );
        Failure { text, ..failure }
    })
}

/// Returns a standard recipe of this build.
///
/// Errors: Usage if there is none of this name.
fn shipped(name: &str) -> Outcome<Vec<u8>> {
    let found = STANDARD.iter().find(|(known, _)| *known == name);
    found.map(|(_, bytes)| bytes.to_vec()).ok_or_else(|| {
        let names: Vec<&str> = STANDARD.iter().map(|(name, _)| *name).collect();
        Failure::usage(format!("no standard recipe {name:?}; there are {}", names.join(", ")))
    })
}

/// Returns the component whose hash begins with `prefix`.
///
/// Errors: Usage if this isn't a hash, or several components match; NotFound.
fn by_prefix(plugins: &[Plugin], prefix: &str) -> Outcome<PluginId> {
    if prefix.is_empty()
        || prefix.len() > 64
        || !prefix.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        return Err(Failure::usage(format!(
            "{prefix:?} is no hash; `quorate recipe list --components` shows them"
        )));
    }

    let prefix = prefix.to_ascii_lowercase();
    let found: Vec<&Plugin> =
        plugins.iter().filter(|plugin| plugin.id.starts_with(&prefix)).collect();
    match found[..] {
        [plugin] => hash(plugin),
        [] => Err(Failure::new(Exit::NotFound, format!("no component {prefix} is installed"))),
        _ => Err(Failure::usage(format!(
            "{prefix} is the beginning of {} hashes; give more of it",
            found.len()
        ))),
    }
}

/// Returns the component of this name that an instance can move to.
///
/// Errors: NotFound if there is none; Usage if there are several.
fn by_name(plugins: &[Plugin], name: &str, current: Option<&str>) -> Outcome<PluginId> {
    let named: Vec<&Plugin> = plugins.iter().filter(|plugin| plugin.name == name).collect();
    let fresh: Vec<&Plugin> =
        named.iter().copied().filter(|plugin| Some(plugin.id.as_str()) != current).collect();

    match (&fresh[..], &named[..]) {
        // If the instance already has the only component, activating it again changes nothing and
        // shows the instance.
        ([], [plugin]) | ([plugin], _) => hash(plugin),
        ([], _) => Err(Failure::new(
            Exit::NotFound,
            format!(
                "no component of the name {name} is installed; install it, or name one with \
                 --component"
            ),
        )),
        (several, _) => {
            let several: Vec<String> = several
                .iter()
                .map(|plugin| format!("{} (version {})", shortened(&plugin.id), plugin.version))
                .collect();
            Err(Failure::usage(format!(
                "several components have this name: {}; use --component",
                several.join(", ")
            )))
        }
    }
}

fn hash(plugin: &Plugin) -> Outcome<PluginId> {
    PluginId::parse(&plugin.id)
        .ok_or_else(|| Failure::failed(format!("the server returned no hash: {:?}", plugin.id)))
}

fn shortened(hash: &str) -> &str {
    hash.get(..SHORT).unwrap_or(hash)
}

fn component(plugin: &Plugin, hash: &dyn Fn(&str) -> String) -> Value {
    json!({
        "component": hash(&plugin.id),
        "name": plugin.name,
        "version": plugin.version,
        "state_version": plugin.state_version,
        "bytes": plugin.bytes,
        "author_hash": hash(&plugin.author_hash),
    })
}

fn line(instance: &Instance, plugin: Option<&Plugin>, hash: &dyn Fn(&str) -> String) -> Value {
    json!({
        "instance": instance.name,
        "recipe": plugin.map(|plugin| &plugin.name),
        "version": plugin.map(|plugin| &plugin.version),
        "status": instance.status,
        "parked": instance.parked,
        "timers": instance.timers,
        "component": hash(&instance.plugin),
    })
}

fn instance_json(instance: &Instance) -> Value {
    let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let migration = instance.migration.as_ref().map(|migration| {
        let state = if migration.failure == 0 { "under way" } else { migration.detail.as_str() };
        format!("to {}, {} steps: {state}", shortened(&migration.to), migration.steps)
    });

    json!({
        "instance": instance.name,
        "root": instance.root,
        "status": instance.status,
        "component": some(&instance.plugin),
        "previous": some(&instance.previous),
        "state_version": instance.state_version,
        "parked": instance.parked,
        "timers": instance.timers,
        "pending": instance.pending,
        "faults": instance.faults,
        "last_fault": some(&instance.last_fault),
        "shipped": some(&instance.shipped),
        "migration": migration,
    })
}

fn methods(plugin: &Plugin) -> Vec<Value> {
    let kind = |read_only, may_park| match (read_only, may_park) {
        (true, _) => "query",
        (_, true) => "call, waits",
        _ => "call",
    };
    let methods = plugin.methods.iter();
    methods
        .map(|method| {
            json!({
                "method": method.name,
                "kind": kind(method.read_only, method.may_park),
                "about": method.doc,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugin(id: &str, name: &str, version: &str) -> Plugin {
        let id = format!("{id:0<64}");
        Plugin { id, name: name.into(), version: version.into(), ..Plugin::default() }
    }

    #[test]
    fn components_are_found_by_what_is_enough_of_their_hash() {
        let plugins = [plugin("ab1", "a", "1"), plugin("ab2", "a", "2"), plugin("c", "b", "1")];
        assert_eq!(by_prefix(&plugins, "AB1").expect("one").to_string(), plugins[0].id);
        assert_eq!(by_prefix(&plugins, "ab").expect_err("two").exit, Exit::Usage);
        assert_eq!(by_prefix(&plugins, "d").expect_err("none").exit, Exit::NotFound);
        assert_eq!(by_prefix(&plugins, "xyz").expect_err("no hash").exit, Exit::Usage);
    }

    #[test]
    fn an_instance_moves_to_the_other_component_of_its_name() {
        let plugins = [
            plugin("a1", "a", "1"),
            plugin("a2", "a", "2"),
            plugin("b", "b", "1"),
            plugin("a3", "a", "3"),
        ];
        let failure = by_name(&plugins, "a", None).expect_err("three");
        assert!(failure.text.contains("a20000000000 (version 2)"), "{failure}");
        assert_eq!(
            by_name(&plugins[..2], "a", Some(&plugins[0].id)).expect("one").to_string(),
            plugins[1].id
        );
        assert_eq!(
            by_name(&plugins, "b", Some(&plugins[2].id)).expect("itself").to_string(),
            plugins[2].id
        );
        assert_eq!(by_name(&plugins, "z", None).expect_err("none").exit, Exit::NotFound);
    }
}
