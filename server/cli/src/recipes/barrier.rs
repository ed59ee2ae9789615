//! `barrier`: lets processes wait for each other, with barriers, double barriers, gates and
//! latches.

use std::{ffi::OsString, time::Duration};

use clap::Subcommand;
use quorate_client::{
    Client, Error,
    recipes::{barrier::Barrier, json},
};
use tokio::time::Instant;

use super::{Instance, Session, Signals, names, time_left, unless_interrupted, waited};
use crate::{Globals, connect, exit::Outcome};

/// Commands of `barrier`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Wait until a number of processes are waiting here, then continue together. Exit code 1: not
    /// within --timeout.
    ///
    /// Example: quorate barrier wait ready --parties 3
    Wait {
        /// Name of the barrier.
        key: String,
        /// Number of processes.
        #[arg(long)]
        parties: u64,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
    },
    /// Wait for the other processes, run a command together with them, and wait until all have
    /// finished.
    ///
    /// Environment, signals and exit codes are those of `quorate lock run`.
    ///
    /// Example: quorate barrier run migration --parties 3 -- ./migrate.sh
    Run {
        /// Name of the double barrier.
        key: String,
        /// Number of processes.
        #[arg(long)]
        parties: u64,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
        /// The command.
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// Close a gate: processes that want to pass wait.
    ///
    /// Example: quorate barrier close traffic
    Close {
        /// Name of the gate.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Open a gate: all waiting processes continue.
    ///
    /// Example: quorate barrier open traffic
    Open {
        /// Name of the gate.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Wait while a gate is closed. Exit code 1: not open within --timeout.
    ///
    /// Example: quorate barrier pass traffic --timeout 1m
    Pass {
        /// Name of the gate.
        key: String,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
    },
    /// Count-down latches.
    #[command(subcommand)]
    Latch(LatchCommands),
    /// List the barriers, gates and latches.
    ///
    /// Example: quorate barrier ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Show the state of the barrier, gate and latch of a name.
    ///
    /// Example: quorate barrier show ready
    Show {
        /// Name of the barriers.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Commands of `barrier latch`.
#[derive(Clone, Debug, Subcommand)]
pub enum LatchCommands {
    /// Create a latch that opens after a number of count-downs.
    ///
    /// Example: quorate barrier latch set started 5
    Set {
        /// Name of the latch.
        key: String,
        /// Number of count-downs until the latch opens.
        count: u64,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Count a latch down, and print the rest.
    ///
    /// Example: quorate barrier latch down started
    Down {
        /// Name of the latch.
        key: String,
        /// How much to subtract.
        #[arg(long, default_value_t = 1)]
        by: u64,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Wait until a latch is at 0. Exit code 1: not within --timeout.
    ///
    /// Example: quorate barrier latch wait started
    Wait {
        /// Name of the latch.
        key: String,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
    },
}

/// Runs a `barrier` command.
///
/// Errors: Conflict if other processes wait for a different number, the gate is closed, or the
/// latch isn't at 0; NotFound; Failed if the time is over.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();

    match command {
        Commands::Wait { key, parties, session } => {
            wait(globals, &key, &session, async |barrier| barrier.wait(parties).await).await
        }
        Commands::Pass { key, session } => {
            wait(globals, &key, &session, async |barrier| barrier.pass().await).await
        }
        Commands::Latch(LatchCommands::Wait { key, session }) => {
            wait(globals, &key, &session, async |barrier| barrier.wait_for_latch().await).await
        }
        Commands::Run { key, parties, session, command } => {
            let request = async |client: &Client, time_left: Option<Duration>| {
                let barrier = limited(client.barrier(&key).on(session.name("barrier")), time_left);
                waited(barrier.enter(parties).await, globals, &key, NEXT)
            };

            session.acquire(globals, request).await?.run(globals, &key, &command).await
        }
        Commands::Close { key, instance } => {
            write(globals, &key, &instance, async |barrier| barrier.close(false).await).await
        }
        Commands::Open { key, instance } => {
            let opened =
                write(globals, &key, &instance, async |barrier| barrier.open().await).await?;
            if !opened {
                output.remark(&format!("{key} was open"));
            }
            Ok(())
        }
        Commands::Latch(LatchCommands::Set { key, count, instance }) => {
            write(globals, &key, &instance, async |barrier| barrier.set_latch(count).await).await
        }
        Commands::Latch(LatchCommands::Down { key, by, instance }) => {
            let count =
                write(globals, &key, &instance, async |barrier| barrier.count_down(by).await)
                    .await?;
            if output.is_json() {
                output.show(&json!({"count": count}))
            } else {
                output.line(&count.to_string())
            }
        }
        Commands::Ls { instance } => {
            let kinds = [("w", "barrier"), ("d", "double barrier"), ("g", "gate"), ("l", "latch")];
            names::show_kinds(globals, instance.name("barrier"), &kinds).await
        }
        Commands::Show { key, instance } => {
            let client = connect::reader(globals).await?;
            let state = client.barrier(&key).on(instance.name("barrier")).state().await?;
            let rendezvous = state
                .rendez_vous
                .map(|state| json!({"waiting": state.waiting, "parties": state.parties}));
            let double = state.double.map(|double| {
                json!({
                    "entering": double.entering,
                    "inside": double.inside,
                    "leaving": double.leaving,
                    "parties": double.parties,
                })
            });
            output.show(&json!({
                "rendez_vous": rendezvous,
                "double": double,
                "gate": state.gate,
                "latch": state.latch,
            }))
        }
    }
}

const NEXT: &str = "`quorate barrier show` shows who has arrived";

fn limited(barrier: Barrier, time_left: Option<Duration>) -> Barrier {
    match time_left {
        Some(time_left) => barrier.timeout(time_left),
        None => barrier,
    }
}

async fn wait(
    globals: &Globals,
    key: &str,
    session: &Session,
    what: impl AsyncFnOnce(&Barrier) -> Result<(), Error>,
) -> Outcome {
    let since = Instant::now();
    let mut signals = Signals::install()?;
    let client = session.connect(globals, &mut signals).await?;
    let barrier =
        limited(client.barrier(key).on(session.name("barrier")), time_left(globals, since));
    let waiting = async { waited(what(&barrier).await, globals, key, NEXT) };
    unless_interrupted(&client, &mut signals, waiting).await?;
    client.close().await;
    Ok(())
}

async fn write<T>(
    globals: &Globals,
    key: &str,
    instance: &Instance,
    what: impl AsyncFnOnce(&Barrier) -> Result<T, Error>,
) -> Outcome<T> {
    super::write(globals, async |client| {
        what(&client.barrier(key).on(instance.name("barrier"))).await
    })
    .await
}
