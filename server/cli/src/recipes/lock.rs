//! `lock`: runs a command while it holds a lock, shows holders, and breaks locks.

use std::{ffi::OsString, time::Duration};

use clap::Subcommand;
use quorate_client::{
    Client,
    recipes::{layout::KEYS_FOLDER, lock::Lock},
};
use quorate_model::Zxid;

use super::{
    Instance, Session, names, row, rows,
    values::{holder_meta, meta},
    waited,
};
use crate::{Globals, connect, exit::Outcome};

/// Commands of `lock`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Acquire a lock, run a command, and release the lock.
    ///
    /// QUORATE_FENCING_TOKEN contains the fencing token. The command gets SIGTERM when the lock is
    /// about to be lost, and SIGKILL before another client can have it. Exit code: that of the
    /// command; 1 not granted within --timeout; 126 the command can't be executed, 127 it doesn't
    /// exist; 2 to 6 as for all commands.
    ///
    /// Example: quorate lock run nightly --timeout 30s -- sh -c 'echo token $QUORATE_FENCING_TOKEN;
    /// sleep 5'
    Run {
        /// Name of the lock.
        key: String,
        /// Another lock to acquire together with the first.
        #[arg(long, value_name = "KEY")]
        also: Vec<String>,
        /// Acquire a shared lock, which several clients can hold.
        #[arg(long)]
        shared: bool,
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
    /// List the locks that are held, and how many clients hold them or wait.
    ///
    /// Example: quorate lock ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Show who holds a lock, and who waits for it, in order.
    ///
    /// Example: quorate lock show nightly -o json
    Show {
        /// Name of the lock.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Take a lock from its holders. They are notified with the reason, and their tokens become
    /// invalid.
    ///
    /// Example: quorate lock break nightly --reason 'host-1 hangs'
    Break {
        /// Name of the lock.
        key: String,
        /// The reason, for the holders.
        #[arg(long)]
        reason: OsString,
        /// Break it only if the holder has this fencing token.
        #[arg(long)]
        token: Option<u64>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Runs a `lock` command.
///
/// Errors: NotFound if no client holds the lock; Conflict for another token; Failed if not granted
/// in time.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Run { key, also, shared, meta, session, command } => {
            // With a further field, the recipe of 0.1.0 could serve fewer shared waiters at once.
            let meta = holder_meta(globals, &meta, if shared { &[] } else { &command })?;
            let request = async |client: &Client, time_left: Option<Duration>| {
                let keys = std::iter::once(key.clone()).chain(also);
                let mut lock = client.lock_all(keys).on(session.name("lock")).meta(meta);
                if shared {
                    lock = lock.shared();
                }
                if let Some(time_left) = time_left {
                    lock = lock.timeout(time_left);
                }
                let next = "`quorate lock show` names who has it";
                waited(lock.acquire().await, globals, &key, next)
            };

            session.acquire(globals, request).await?.run(globals, &key, &command).await
        }
        Commands::Ls { instance } => {
            names::show_counted(globals, instance.name("lock"), KEYS_FOLDER, "clients").await
        }
        Commands::Show { key, instance } => {
            let lock = lock(&connect::reader(globals).await?, &key, &instance);
            output.show(&rows(output, &lock.holders_as().await?, &lock.waiters_as().await?))
        }
        Commands::Break { key, reason, token, instance } => {
            let reason = meta(globals, &reason)?;
            let client = connect::writer(globals).await?;
            let broken = lock(&client, &key, &instance).take_away_as(reason, token.map(Zxid)).await;
            client.close().await;
            let rows: Vec<_> = broken?.iter().map(|holder| row(output, "broken", holder)).collect();
            output.show(&rows)
        }
    }
}

fn lock(client: &Client, key: &str, instance: &Instance) -> Lock {
    client.lock(key).on(instance.name("lock"))
}
