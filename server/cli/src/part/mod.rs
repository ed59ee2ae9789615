//! `part`: partitions with replicas and leaders, shared among the members of a group.
//!
//! | to | read |
//! |---|---|
//! | change settings | `create.rs`, `operate.rs` |
//! | show groups, partitions, members and owners | `show.rs` |
//! | join, and have a command do the work | `join.rs`, `worker.rs`, `process.rs` |
//! | see what would move, and why | `plan.rs`, `why.rs` |
//! | try out settings and failures without a cluster | `simulate.rs`, `scenario.rs`, `external.rs` |
//! | commit offsets | `offsets.rs` |
//!
//! Not here: how partitions are assigned (`core/planner`) and handed over
//! (`plugins/recipes/assignment`).

use std::str::FromStr;

use clap::Subcommand;
use quorate_client::{
    Client,
    recipes::assignment::{Assignment, TableState},
};
use serde_json::Value;

use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
    output::Output,
};

pub mod create;
mod external;
pub mod join;
pub mod member;
pub mod offsets;
pub mod operate;
pub mod plan;
mod process;
mod scenario;
pub mod show;
pub mod simulate;
pub mod why;
pub mod worker;

/// Commands of `part`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Create a resource with partitions. The first one also creates the group.
    ///
    /// Example: quorate part create orders --partitions 64 --replicas 2 --strategy sticky --spread
    /// zone
    Create(create::Create),
    /// Change settings of a resource or of its group. All other settings stay unchanged.
    ///
    /// Example: quorate part configure orders --replicas 3 --moves-max 10
    Configure(create::Configure),
    /// Set the load of each partition, for `--strategy weighted` and for members with limits.
    ///
    /// Example: quorate part weigh orders 10,10,250,10
    Weigh(create::Weigh),
    /// Delete a group with its resources, or one resource.
    ///
    /// Example: quorate part delete orders/returns
    Delete(create::Delete),
    /// Join a group, and let a command work on the partitions of this member.
    ///
    /// The command reads orders as JSON lines on standard input, such as
    /// {"order":"acquire","resource":"orders","partition":17,"epoch":"4711","state":"leader"}. It
    /// confirms each order by writing the same line to standard output, or {"confirm":17}. Its
    /// other output is passed on. QUORATE_GROUP contains the group, and QUORATE_MEMBER the member's
    /// id. The command gets SIGTERM when the membership is about to be lost, and SIGKILL before
    /// another member can get its partitions. Exit code: that of the command; 1 the membership was
    /// lost; 4 another session has the id; 6 no such group.
    ///
    /// Example: quorate part join orders --id w1 --meta zone=a,capacity=4 -- ./worker.sh
    Join(join::Join),
    /// List the partitions with their owners, or without a name the groups.
    ///
    /// Example: quorate part ls orders
    Ls(show::Ls),
    /// Show settings, members, rules that can't be met, and the latest plans.
    ///
    /// Example: quorate part describe orders
    Describe(show::Describe),
    /// List the members of a group with their partitions.
    ///
    /// Example: quorate part members orders
    Members(show::Members),
    /// Show the owner of a key or of a partition.
    ///
    /// A key belongs to the same partition as with Kafka's Java producer, or with librdkafka and
    /// `partitioner=murmur2_random`. Exit code 6: the partition has no owner.
    ///
    /// Example: quorate part route orders --key customer-42
    Route(show::Route),
    /// Show why a partition is where it is, and why it is not somewhere else.
    ///
    /// Example: quorate part why orders 17
    Why(why::WhyArgs),
    /// Check whether a member can stop without harm: exit code 0 if it can, 1 if not.
    ///
    /// It can if each of its partitions has another running member, and all rules can be met
    /// without it.
    ///
    /// Example: quorate part stoppable orders w1
    Stoppable(why::StoppableArgs),
    /// Show what would move and why, without changing anything.
    ///
    /// Example: quorate part plan orders --drain w1
    Plan(plan::PlanArgs),
    /// Move all partitions of a member to other members. It stays a member without partitions.
    ///
    /// Example: quorate part drain orders w1 --wait
    Drain(operate::Drain),
    /// Let a certain member lead a partition whenever it is available.
    ///
    /// Example: quorate part pin orders 17 w2
    Pin(operate::Pin),
    /// Stop moving partitions for balance. Failed members are still replaced.
    ///
    /// GROUP freezes all resources of the group, GROUP/RESOURCE only that one.
    ///
    /// Example: quorate part freeze orders
    Freeze(operate::Freeze),
    /// Begin or end maintenance, in which only partitions without an owner are assigned.
    ///
    /// Example: quorate part maintenance on
    Maintenance(operate::Maintenance),
    /// Simulate restarts, failures and new members without a cluster. Shows moves and imbalance
    /// after each event.
    ///
    /// Example: quorate part simulate scenario.toml
    Simulate(simulate::Simulate),
    /// Commit, set and list the offsets of partitions.
    #[command(subcommand)]
    Offsets(offsets::Commands),
}

/// Runs a `part` command.
///
/// Errors: NotFound for an unknown group, resource, partition or member; Conflict if it exists
/// already, or the epoch is outdated.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Create(args) => create::create(globals, args).await,
        Commands::Configure(args) => create::configure(globals, args).await,
        Commands::Weigh(args) => create::weigh(globals, args).await,
        Commands::Delete(args) => create::delete(globals, args).await,
        Commands::Join(args) => join::join(globals, args).await,
        Commands::Ls(args) => show::ls(globals, args).await,
        Commands::Describe(args) => show::describe(globals, args).await,
        Commands::Members(args) => show::members(globals, args).await,
        Commands::Route(args) => show::route(globals, args).await,
        Commands::Why(args) => why::why(globals, args).await,
        Commands::Stoppable(args) => why::stoppable(globals, args).await,
        Commands::Plan(args) => plan::plan(globals, args).await,
        Commands::Drain(args) => operate::drain(globals, args).await,
        Commands::Pin(args) => operate::pin(globals, args).await,
        Commands::Freeze(args) => operate::freeze(globals, args).await,
        Commands::Maintenance(args) => operate::maintenance(globals, args).await,
        Commands::Simulate(args) => simulate::run(globals, args),
        Commands::Offsets(command) => offsets::run(globals, command).await,
    }
}

/// A group, and optionally one of its resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    group: String,
    resource: Option<String>,
}

impl FromStr for Name {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (group, resource) = match text.split_once('/') {
            Some((group, resource)) => (group, Some(resource.to_owned())),
            None => (text, None),
        };
        if group.is_empty()
            || resource.as_ref().is_some_and(|name| name.is_empty() || name.contains('/'))
        {
            return Err("expected GROUP or GROUP/RESOURCE, such as orders or orders/returns".into());
        }
        Ok(Self { group: group.into(), resource })
    }
}

/// The group and resource of a command.
#[derive(Clone, Debug, clap::Args)]
pub struct Target {
    /// GROUP or GROUP/RESOURCE. Without a slash, the resource has the same name as the group.
    #[arg(value_name = "GROUP[/RESOURCE]")]
    name: Name,
    #[command(flatten)]
    instance: Instance,
}

/// The recipe instance of a command.
#[derive(Clone, Debug, clap::Args)]
pub struct Instance {
    /// Name of the recipe instance; by default that of the recipe.
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
}

impl Instance {
    fn name(&self) -> &str {
        self.instance.as_deref().unwrap_or("assignment")
    }

    fn group(&self, client: &Client, group: &str) -> Assignment {
        client.assignment(group).on(self.name())
    }
}

impl Target {
    fn group(&self, client: &Client) -> Assignment {
        self.instance.group(client, &self.name.group)
    }

    /// Returns the name of the one resource that is meant, among those of the group.
    ///
    /// Errors: NotFound if there is none of this name; Usage if there are several and none has the
    /// group's name.
    fn resource(&self, known: &[String]) -> Outcome<String> {
        let group = &self.name.group;
        let name = self.name.resource.as_ref().unwrap_or(group);
        if known.contains(name) {
            return Ok(name.clone());
        }

        match (&self.name.resource, known) {
            (None, [only]) => Ok(only.clone()),
            (_, []) => Err(not_found(format!(
                "the group `{group}` has no resource; `quorate part create` makes one"
            ))),
            (None, _) => {
                let names: Vec<String> =
                    known.iter().map(|name| format!("{group}/{name}")).collect();
                Err(Failure::usage(format!(
                    "`{group}` has several resources: name one, {}",
                    names.join(", ")
                )))
            }
            (Some(name), _) => {
                let names = known.join(", ");
                Err(not_found(format!(
                    "the group `{group}` has no resource `{name}`; it has {names}"
                )))
            }
        }
    }

    /// Like [`Target::resource`], for commands that haven't read the group.
    async fn find_resource(&self, assignment: &Assignment) -> Outcome<String> {
        self.resource(&assignment.info().await?.resources)
    }
}

/// Names of the resources of a group, in order of their ids.
fn resources(state: &TableState) -> Vec<String> {
    state.snapshot.resources.iter().map(|stored| state.name_of(stored.id).to_owned()).collect()
}

/// Calls a method of a group, and closes the session.
async fn write<T>(
    globals: &Globals,
    instance: &Instance,
    group: &str,
    call: impl AsyncFnOnce(&Assignment) -> Outcome<T>,
) -> Outcome<T> {
    let client = connect::writer(globals).await?;
    let done = call(&instance.group(&client, group)).await;
    client.close().await;
    done
}

/// Columns that are shown even if they are empty, because that is information, too.
const ALWAYS_SHOWN: [&str; 2] = ["leader", "offset"];

/// Prints rows. Tables omit other columns without any value; JSON has all fields.
fn show_rows(output: Output, mut rows: Vec<Value>) -> Outcome {
    if !output.is_json() {
        let empty = |value: Option<&Value>| match value {
            None | Some(Value::Null) => true,
            Some(Value::Array(items)) => items.is_empty(),
            Some(_) => false,
        };

        // The first column is the name of the row. Numbers in it are converted to text, so that
        // they are aligned like names.
        for name in rows.iter_mut().filter_map(|row| row.as_object_mut()?.values_mut().next()) {
            if name.is_number() {
                *name = name.to_string().into();
            }
        }

        let names = rows.first().and_then(Value::as_object).into_iter().flat_map(|row| row.keys());
        let names = names.filter(|name| !ALWAYS_SHOWN.contains(&name.as_str()));
        let unused = names.filter(|name| rows.iter().all(|row| empty(row.get(name.as_str()))));
        for name in unused.cloned().collect::<Vec<_>>() {
            rows.iter_mut()
                .filter_map(Value::as_object_mut)
                .for_each(|row| drop(row.shift_remove(&name)));
        }
    }

    output.show(&rows)
}

fn not_found(text: String) -> Failure {
    Failure::new(Exit::NotFound, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(name: &str) -> Target {
        Target { name: name.parse().expect("a name"), instance: Instance { instance: None } }
    }

    #[test]
    fn a_name_without_a_slash_means_the_resource_of_that_name_or_the_only_one() {
        let known =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let found = |name: &str, names: &[&str]| {
            target(name).resource(&known(names)).map_err(|failure| failure.exit)
        };
        assert_eq!(found("orders", &["returns", "orders"]), Ok("orders".into()));
        assert_eq!(found("orders", &["returns"]), Ok("returns".into()));
        assert_eq!(found("orders", &["a", "b"]), Err(Exit::Usage));
        assert_eq!(found("orders", &[]), Err(Exit::NotFound));
        assert_eq!(found("orders/b", &["a", "b"]), Ok("b".into()));
        assert_eq!(found("orders/c", &["a"]), Err(Exit::NotFound));
        for wrong in ["", "/a", "a/", "a/b/c"] {
            assert!(wrong.parse::<Name>().is_err(), "{wrong}");
        }
    }
}
