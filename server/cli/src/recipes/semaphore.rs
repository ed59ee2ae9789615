//! `semaphore`: runs a command while it holds permits, shows holders, and sets the number of
//! permits.

use std::{ffi::OsString, time::Duration};

use clap::Subcommand;
use quorate_client::{
    Client,
    recipes::{json, layout::KEYS_FOLDER, semaphore::Semaphore},
};

use super::{Instance, Session, names, rows, values::holder_meta, waited, write};
use crate::{Globals, connect, exit::Outcome};

/// Commands of `semaphore`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Acquire permits, run a command, and release them.
    ///
    /// The first client creates the semaphore, with the number of permits in --limit, or by default
    /// as many as it needs itself. It exists only while it is in use; `resize` creates a permanent
    /// one. Environment, signals and exit codes are those of `quorate lock run`.
    ///
    /// Example: quorate semaphore run gpu --permits 2 --limit 8 -- ./train.sh
    Run {
        /// Name of the semaphore.
        key: String,
        /// How many permits the command needs.
        #[arg(long, default_value_t = 1)]
        permits: u64,
        /// Total number of permits. If the semaphore exists with another number, this is refused.
        #[arg(long)]
        limit: Option<u64>,
        /// Description of this holder for other clients: JSON or text; by default its host,
        /// process id and command.
        #[arg(long)]
        meta: Option<OsString>,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
        /// The command.
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// List the semaphores, and how many clients hold permits or wait.
    ///
    /// Example: quorate semaphore ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Show who holds permits, and who waits for them, in order.
    ///
    /// Example: quorate semaphore show gpu
    Show {
        /// Name of the semaphore.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Set the number of permits. The semaphore then also exists while it is not in use.
    ///
    /// Example: quorate semaphore resize gpu 16
    Resize {
        /// Name of the semaphore.
        key: String,
        /// Total number of permits.
        limit: u64,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Delete a semaphore that is not in use.
    ///
    /// Example: quorate semaphore rm gpu
    Rm {
        /// Name of the semaphore.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Runs a `semaphore` command.
///
/// Errors: Failed for more permits than there are, or if not granted in time; Conflict for another
/// limit; NotFound.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Run { key, permits, limit, meta, session, command } => {
            let meta = holder_meta(globals, &meta, &command)?;
            let request = async |client: &Client, time_left: Option<Duration>| {
                let mut semaphore = client
                    .semaphore(&key)
                    .on(session.name("semaphore"))
                    .permits(permits)
                    .meta(meta);
                if let Some(limit) = limit {
                    semaphore = semaphore.limit(limit);
                }
                if let Some(time_left) = time_left {
                    semaphore = semaphore.timeout(time_left);
                }
                let next = "`quorate semaphore show` names who has them";
                waited(semaphore.acquire().await, globals, &key, next)
            };

            session.acquire(globals, request).await?.run(globals, &key, &command).await
        }
        Commands::Ls { instance } => {
            names::show_counted(globals, instance.name("semaphore"), KEYS_FOLDER, "clients").await
        }
        Commands::Show { key, instance } => {
            let semaphore = semaphore(&connect::reader(globals).await?, &key, &instance);
            let state = semaphore.state().await?;
            output.remark(&format!("{} of {} permits taken", state.used, state.limit));
            output.show(&rows(
                output,
                &semaphore.holders_as().await?,
                &semaphore.waiters_as().await?,
            ))
        }
        Commands::Resize { key, limit, instance } => {
            let resize =
                async |client: &Client| semaphore(client, &key, &instance).resize(limit).await;
            let state = write(globals, resize).await?;
            output.show(&json!({"limit": state.limit, "used": state.used}))
        }
        Commands::Rm { key, instance } => {
            write(globals, async |client| semaphore(client, &key, &instance).delete().await).await
        }
    }
}

fn semaphore(client: &Client, key: &str, instance: &Instance) -> Semaphore {
    client.semaphore(key).on(instance.name("semaphore"))
}
