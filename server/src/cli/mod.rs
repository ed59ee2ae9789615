//! The list of all commands, and the commands that need more than a client.
//!
//! Only `serve` and `dev` start nodes, and only `snapshot restore` and `recover` touch a data
//! directory, which they lock. `recipe` needs the engine for recipes.
//!
//! Not here: the commands that only need a client (`quorate_cli`), benchmarks and migration
//! (`quorate_tools`). Their modules are exported here, too.

pub mod cert;
pub mod config;
pub mod debug;
pub mod dev;
pub mod help;
pub mod logs;
pub mod monitoring;
mod ports;
pub mod recipes;
pub mod serve;
pub mod snapshot;
mod systemd;

use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand};
use quorate_cli::block_on;

use exit::{Failure, Outcome};
use output::Output;

pub use quorate_cli::{
    Globals, access, acl, admin, audit, check, cluster, connect, context, data, exit, export,
    files, flags, import, keys, large_files, namespace, output, part, quota, session, settings,
    txn, watch, zkcli,
};
pub use quorate_tools::{bench, migrate};

/// The name of [`large_files`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `large_files`")]
pub mod parts {
    pub use quorate_cli::large_files::*;
}

/// The command line as a whole.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "quorate",
    version,
    about = "A coordination server and its command line",
    after_help = "First steps: quorate dev, then quorate create /hello world. Global flags: \
                  quorate options.",
    max_term_width = 100
)]
pub struct Cli {
    /// Flags of every command.
    #[command(flatten)]
    pub globals: Globals,
    /// The command to run.
    #[command(subcommand)]
    pub command: Commands,
}

/// All commands.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Start a cluster of three nodes on this machine, for development.
    Dev(dev::Args),
    /// Run one node of a cluster.
    Serve(serve::Args),
    /// Convert configuration files of ZooKeeper.
    #[command(subcommand)]
    Config(config::Commands),
    /// Create a cluster, show its state, transfer leadership.
    #[command(subcommand)]
    Cluster(cluster::Commands),
    /// List, add, promote, replace and remove nodes.
    #[command(subcommand)]
    Member(cluster::MemberCommands),
    /// List and close sessions of clients.
    #[command(subcommand)]
    Session(session::Commands),
    /// Commands for znodes.
    #[command(flatten)]
    Data(data::Commands),
    /// Commands with zkCli's names.
    #[command(flatten)]
    ZkCli(zkcli::Commands),
    /// Print every change of a znode, or of all znodes below it.
    Watch(watch::WatchArgs),
    /// Make several changes in one transaction.
    Txn(txn::TxnArgs),
    /// Read, write and watch the keys of etcd's API.
    #[command(subcommand)]
    Key(keys::Commands),
    /// Show and set the access control list of a znode.
    #[command(subcommand)]
    Acl(acl::Commands),
    /// Grant and revoke permissions for paths and for the cluster.
    #[command(subcommand)]
    Access(access::Commands),
    /// Manage roles: named sets of grants.
    #[command(subcommand)]
    Role(access::RoleCommands),
    /// Create and revoke tokens for programs and devices.
    #[command(subcommand)]
    Token(access::TokenCommands),
    /// Show the audit log: denied requests and administration.
    #[command(subcommand)]
    Audit(audit::Commands),
    /// Show and set quotas.
    #[command(subcommand)]
    Quota(quota::Commands),
    /// Create namespaces that have their own znodes, locks and queues.
    #[command(subcommand)]
    Namespace(namespace::Commands),
    /// Run a command under a lock; show or break locks.
    #[command(subcommand)]
    Lock(recipes::lock::Commands),
    /// Run a command with permits of a semaphore.
    #[command(subcommand)]
    Semaphore(recipes::semaphore::Commands),
    /// Run a command as the elected leader; show who leads.
    #[command(subcommand)]
    Elect(recipes::elect::Commands),
    /// Put items into a queue and process them.
    #[command(subcommand)]
    Queue(recipes::queue::Commands),
    /// Barriers, gates and latches: let processes wait for each other.
    #[command(subcommand)]
    Barrier(recipes::barrier::Commands),
    /// Numbers, shared values, rate limits and ids.
    #[command(subcommand)]
    Counter(recipes::counter::Commands),
    /// Join a group; show and watch its members.
    #[command(subcommand)]
    Group(recipes::group::Commands),
    /// Share partitions with replicas and leaders among the members of a group.
    #[command(subcommand)]
    Part(part::Commands),
    /// Write, test, install and upgrade recipes.
    #[command(subcommand)]
    Recipe(recipes::RecipeCommands),
    /// Call a method of a recipe.
    Call(recipes::call::CallArgs),
    /// Call a read-only method of a recipe.
    Query(recipes::call::QueryArgs),
    /// Run a command, and kill it with everything that it has started when the parent of this
    /// process exits.
    #[command(hide = true)]
    Keeper(recipes::keeper::KeeperArgs),
    /// Show, change, export and erase the settings of an app's users.
    #[command(subcommand)]
    Settings(settings::Commands),
    /// Feature flags and settings: check, publish and evaluate them.
    #[command(subcommand)]
    Flags(flags::Commands),
    /// Import a folder of files as znodes.
    #[command(subcommand)]
    Import(import::Commands),
    /// Export znodes as files.
    #[command(subcommand)]
    Export(export::Commands),
    /// Move the data of a running ZooKeeper ensemble or etcd into this cluster.
    #[command(subcommand)]
    Migrate(migrate::Commands),
    /// Save, verify and restore backups.
    #[command(subcommand)]
    Snapshot(snapshot::Commands),
    /// Create a new cluster from one surviving node.
    ///
    /// Only if the majority of the nodes is lost for good.
    Recover(snapshot::RecoverArgs),
    /// Check the cluster's health, for Nagios and other monitors.
    ///
    /// Exit code: 0 ok, 1 warning, 2 critical, 3 unknown.
    Check(check::Args),
    /// Collect what is needed to find a fault.
    #[command(subcommand)]
    Debug(debug::Commands),
    /// Print alert rules for Prometheus and a dashboard for Grafana.
    #[command(subcommand)]
    Monitoring(monitoring::Commands),
    /// Measure throughput and latency.
    Bench(bench::Args),
    /// Create certificates for TLS.
    #[command(subcommand)]
    Cert(cert::Commands),
    /// Save clusters by name, and choose one.
    #[command(subcommand)]
    Context(context::Commands),
    /// Print a completion script for your shell.
    ///
    /// Example: quorate completion bash > ~/.local/share/bash-completion/completions/quorate
    Completion {
        /// bash, zsh, fish, elvish or powershell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a folder.
    ///
    /// Example: quorate man /usr/local/share/man/man1
    Man {
        /// The folder for the pages.
        folder: PathBuf,
    },
    /// List the global flags and all configuration keys.
    Options,
    /// Print the version.
    Version,
}

/// Runs a command.
///
/// Errors: a [`Failure`] with the exit code and one sentence.
pub fn run(cli: Cli) -> Outcome {
    let Cli { globals, command } = cli;
    match command {
        Commands::Dev(args) => dev::run(&globals, args),
        Commands::Serve(args) => serve::run(&globals, args),
        Commands::Config(command) => config::run(&globals, command),
        Commands::Cluster(command) => block_on(cluster::run(&globals, command)),
        Commands::Member(command) => block_on(cluster::run_member(&globals, command)),
        Commands::Session(command) => block_on(session::run(&globals, command)),
        Commands::Data(command) => block_on(data::run(&globals, command)),
        Commands::ZkCli(command) => block_on(zkcli::run(&globals, command)),
        Commands::Watch(args) => block_on(watch::run(&globals, args)),
        Commands::Txn(args) => block_on(txn::run(&globals, args)),
        Commands::Key(command) => block_on(keys::run(&globals, command)),
        Commands::Acl(command) => block_on(acl::run(&globals, command)),
        Commands::Access(command) => block_on(access::run(&globals, command)),
        Commands::Role(command) => block_on(access::run_role(&globals, command)),
        Commands::Token(command) => block_on(access::run_token(&globals, command)),
        Commands::Audit(command) => block_on(audit::run(&globals, command)),
        Commands::Quota(command) => block_on(quota::run(&globals, command)),
        Commands::Namespace(command) => block_on(namespace::run(&globals, command)),
        Commands::Lock(command) => block_on(recipes::lock::run(&globals, command)),
        Commands::Semaphore(command) => block_on(recipes::semaphore::run(&globals, command)),
        Commands::Elect(command) => block_on(recipes::elect::run(&globals, command)),
        Commands::Queue(command) => block_on(recipes::queue::run(&globals, command)),
        Commands::Barrier(command) => block_on(recipes::barrier::run(&globals, command)),
        Commands::Counter(command) => block_on(recipes::counter::run(&globals, command)),
        Commands::Group(command) => block_on(recipes::group::run(&globals, command)),
        Commands::Part(command) => block_on(part::run(&globals, command)),
        Commands::Recipe(recipes::RecipeCommands::Author(command)) => {
            recipes::author::run(&globals, command)
        }
        Commands::Recipe(recipes::RecipeCommands::Cluster(command)) => {
            block_on(recipes::recipe::run(&globals, command))
        }
        Commands::Recipe(recipes::RecipeCommands::Signing(command)) => {
            recipes::sign::run(&globals, command)
        }
        Commands::Recipe(recipes::RecipeCommands::Recordings(command)) => {
            recipes::replay::run(&globals, command)
        }
        Commands::Call(args) => block_on(recipes::call::call(&globals, args)),
        Commands::Query(args) => block_on(recipes::call::query(&globals, args)),
        Commands::Keeper(args) => block_on(recipes::keeper::keep(args)),
        Commands::Settings(command) => block_on(settings::run(&globals, command)),
        Commands::Flags(command) => block_on(flags::run(&globals, command)),
        Commands::Import(command) => block_on(import::run(&globals, command)),
        Commands::Export(command) => block_on(export::run(&globals, command)),
        Commands::Migrate(command) => block_on(migrate::run(&globals, command)),
        Commands::Snapshot(command) => snapshot::run(&globals, command),
        Commands::Recover(args) => snapshot::recover(&globals, args),
        Commands::Check(args) => block_on(check::run(&globals, args)),
        Commands::Debug(command) => block_on(debug::run(&globals, command)),
        Commands::Monitoring(command) => monitoring::run(&globals, command),
        Commands::Bench(args) => bench::run(&globals, args),
        Commands::Cert(command) => cert::run(&globals, command),
        Commands::Context(command) => context::run(&globals, command),
        Commands::Completion { shell } => {
            // Written into memory first, because the generator panics if standard output is a
            // closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
            globals.output().raw(&script)
        }
        Commands::Man { folder } => std::fs::create_dir_all(&folder)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &folder))
            .map_err(|error| Failure::failed(format!("{}: {error}", folder.display()))),
        Commands::Options => options(globals.output()),
        Commands::Version => {
            globals.output().show(&serde_json::json!({"version": env!("CARGO_PKG_VERSION")}))
        }
    }
}

fn options(output: Output) -> Outcome {
    let keys: Vec<_> = quorate_node::config::KEYS
        .iter()
        .map(|key| serde_json::json!({"key": key.name, "default": key.default, "about": key.about}))
        .collect();
    if output.is_json() {
        return output.show(&keys);
    }

    let command = Cli::command();
    let mut text = String::from("Flags of every command:\n");
    for argument in command.get_arguments().filter(|argument| argument.is_global_set()) {
        let (Some(long), Some(help)) = (argument.get_long(), argument.get_help()) else { continue };
        let short =
            argument.get_short().map_or_else(|| "    ".into(), |short| format!("-{short}, "));
        text += &format!("  {short}--{long:<15} {help}\n");
    }

    text += "\nKeys of the configuration (file: [section] key; environment: QUORATE_SECTION__KEY; \
             flag: --set KEY=VALUE):\n";
    for key in quorate_node::config::KEYS {
        let default = if key.default.is_empty() { "-" } else { key.default };
        text += &format!("  {:<26} {default:<18} {}\n", key.name, key.about);
    }

    output.line(text.trim_end())
}

#[cfg(test)]
#[path = "cli_test.rs"]
mod tests;
