//! The commands of the standard recipes: one file for each recipe, and shared code.
//!
//! A command that waits for its turn has no time limit by default, or that of `--timeout` (then
//! exit code 1). `--ttl` is the timeout of its session: if this process is killed, other clients
//! can continue after that time. In JSON, ids, sessions and tokens are strings.
//!
//! Not here: what recipes do. See the API in `quorate_client::recipes`, and `docs/recipes` for all
//! details.

use std::{ffi::OsString, time::Duration};

use quorate_client::{
    Builder, Client, Error,
    recipes::{Guard, Holder, Payload},
};
use quorate_model::{
    Code,
    limits::{SESSION_TIMEOUT_MAX_MS, SESSION_TIMEOUT_MIN_MS},
};
use tokio::time::Instant;

use crate::{
    Globals, TIMEOUT_DEFAULT, connect, duration,
    exit::{Exit, Failure, Outcome},
    output::{Output, id},
};

pub mod barrier;
pub mod call;
pub(crate) mod child;
pub(crate) mod control;
pub mod counter;
pub mod elect;
pub mod group;
pub mod keeper;
pub mod lock;
mod names;
pub(crate) mod process_group;
pub mod queue;
pub mod semaphore;
pub mod signals;
mod terminal;
mod values;

use child::Lease;
use signals::Signals;
use values::Row;

/// Session settings of commands that hold something.
#[derive(Clone, Debug, clap::Args)]
pub struct Session {
    /// Session timeout, 1s to 5m. If this process is killed, other clients can continue after this
    /// time.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = session_timeout)]
    ttl: Duration,
    /// Name of the recipe instance; by default that of the recipe.
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
}

/// The recipe instance of a command.
#[derive(Clone, Debug, clap::Args)]
pub struct Instance {
    /// Name of the recipe instance; by default that of the recipe.
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
}

impl Instance {
    fn name<'a>(&'a self, recipe: &'a str) -> &'a str {
        self.instance.as_deref().unwrap_or(recipe)
    }
}

impl Session {
    fn name<'a>(&'a self, recipe: &'a str) -> &'a str {
        self.instance.as_deref().unwrap_or(recipe)
    }

    /// Connects with this session timeout.
    async fn connect(&self, globals: &Globals, signals: &mut Signals) -> Outcome<Client> {
        connected(globals, |builder| builder.timeout(self.ttl), signals).await
    }

    /// Connects, and waits until `request` is granted. It gets the rest of `--timeout`, if that is
    /// given. A signal in the meantime cancels the request, and this process exits.
    ///
    /// Errors: those of connecting and of `request`. The session is closed then.
    async fn acquire(
        &self,
        globals: &Globals,
        request: impl AsyncFnOnce(&Client, Option<Duration>) -> Outcome<Guard>,
    ) -> Outcome<Held> {
        let since = Instant::now();
        let mut signals = Signals::install()?;
        let client = self.connect(globals, &mut signals).await?;

        let granted = request(&client, time_left(globals, since));
        let guard = unless_interrupted(&client, &mut signals, granted).await?;
        Ok(Held { client, signals, guard })
    }
}

/// Least time limit for connecting.
const CONNECT_MIN: Duration = Duration::from_secs(1);

/// Connects with a new session. Releasing always has the default time limit, even if `--timeout` is
/// shorter. A signal exits at once, because nothing is held yet.
async fn connected(
    globals: &Globals,
    set: impl FnOnce(Builder) -> Builder,
    signals: &mut Signals,
) -> Outcome<Client> {
    let builder = set(connect::builder(globals, globals.timeout().max(TIMEOUT_DEFAULT))?);
    // `--timeout 0s` asks for what is available now. Connecting still needs some time.
    let builder = builder.connect_timeout(globals.timeout().max(CONNECT_MIN));
    tokio::select! {
        client = connect::open(globals, builder) => client,
        signal = signals.ending() => std::process::exit(signals::exit_code(signal).into()),
    }
}

/// Parses a session timeout, and checks the cluster's limits.
pub(crate) fn session_timeout(text: &str) -> Result<Duration, String> {
    let ttl = duration(text)?;
    let range = Duration::from_millis(SESSION_TIMEOUT_MIN_MS.into())
        ..=Duration::from_millis(SESSION_TIMEOUT_MAX_MS.into());
    if range.contains(&ttl) { Ok(ttl) } else { Err("a session timeout is 1s to 5m".into()) }
}

/// Returns the rest of the time limit; `None` if there is none.
fn time_left(globals: &Globals, since: Instant) -> Option<Duration> {
    globals.timeout.map(|timeout| timeout.saturating_sub(since.elapsed()))
}

/// Converts the result of waiting. If the time limit was reached, the exit code is 1.
fn waited<T>(result: Result<T, Error>, globals: &Globals, what: &str, next: &str) -> Outcome<T> {
    result.map_err(|error| {
        let timed_out = matches!(error.code(), Code::OperationTimeout | Code::DeadlinePassed);
        match globals.timeout.filter(|_| timed_out) {
            Some(Duration::ZERO) => Failure::failed(format!("{what}: not available now; {next}")),
            Some(timeout) => Failure::failed(format!("{what}: not within {timeout:?}; {next}")),
            None => error.into(),
        }
    })
}

/// Waits for `what` until a signal comes. Then it cancels the request and closes the session, so
/// that this client no longer waits in any queue.
async fn unless_interrupted<T>(
    client: &Client,
    signals: &mut Signals,
    what: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    let signal = tokio::select! {
        done = what => {
            if done.is_err() {
                client.close().await;
            }
            return done;
        }
        signal = signals.ending() => signal,
    };
    client.close().await;
    std::process::exit(signals::exit_code(signal).into())
}

/// Releases what was held, and closes the session. Errors here don't change the exit code.
async fn release_and_close(globals: &Globals, client: &Client, what: &str, guard: Guard) {
    if guard.loss().is_none()
        && let Err(error) = guard.release().await
    {
        globals.output().remark(&format!(
            "quorate: {what} was not released: {error}; it is released when the session \
             ends"
        ));
    }
    client.close().await;
}

/// A lock, permits, a leadership or a membership that this process holds.
struct Held {
    client: Client,
    signals: Signals,
    guard: Guard,
}

impl Held {
    /// Runs a command, releases what is held, and exits with the command's exit code. `what` names
    /// it in messages.
    async fn run(self, globals: &Globals, what: &str, command: &[OsString]) -> Outcome {
        let Self { client, mut signals, guard } = self;
        let command = child::Command::new(command).variable("QUORATE_FENCING_TOKEN", guard.token());
        let lease = GuardLease { client: &client, guard: &guard };
        let ended = child::run(globals, what, &lease, command, &mut signals).await;

        release_and_close(globals, &client, what, guard).await;
        std::process::exit(ended?.exit_code.into())
    }

    /// Waits for a signal, and releases what is held.
    ///
    /// Errors: Failed if it was lost.
    async fn until_signal(self, globals: &Globals, what: &str) -> Outcome {
        let Self { client, mut signals, guard } = self;
        let lost = tokio::select! {
            loss = guard.lost() => Some(loss),
            _ = signals.ending() => None,
        };

        release_and_close(globals, &client, what, guard).await;
        match lost {
            Some(loss) => Err(Failure::failed(format!("{what} is lost: {loss}"))),
            None => Ok(()),
        }
    }
}

struct GuardLease<'a> {
    client: &'a Client,
    guard: &'a Guard,
}

impl Lease for GuardLease<'_> {
    fn loss(&self) -> Option<quorate_client::recipes::Loss> {
        self.guard.loss()
    }

    fn time_left(&self) -> Duration {
        self.guard.time_left()
    }

    fn timeout(&self) -> Duration {
        self.client.session_timeout()
    }
}

/// Makes a change with a new session, and closes the session.
async fn write<T>(
    globals: &Globals,
    change: impl AsyncFnOnce(&Client) -> Result<T, Error>,
) -> Outcome<T> {
    let client = connect::writer(globals).await?;
    let done = change(&client).await;
    client.close().await;
    Ok(done?)
}

/// Returns the row for a client that holds something or waits for it.
fn row(output: Output, state: &str, holder: &Holder<Payload>) -> Row {
    let mut row = Row::new(output).with("state", state).with("session", id(holder.session.0));
    row = row.with("holder", &holder.holder).with("token", holder.token.map(|token| id(token.0)));
    if let Some(mode) = &holder.mode {
        row = row.with("mode", mode);
    }
    if let Some(permits) = holder.permits {
        row = row.with("permits", permits);
    }
    row.with_payload("meta", holder.meta.as_ref())
}

fn rows(output: Output, holders: &[Holder<Payload>], waiters: &[Holder<Payload>]) -> Vec<Row> {
    let holders = holders.iter().map(|holder| row(output, "holds", holder));
    holders.chain(waiters.iter().map(|waiter| row(output, "waits", waiter))).collect()
}

fn not_found(what: String) -> Failure {
    Failure::new(Exit::NotFound, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_timeouts_are_within_the_clusters_bounds() {
        assert_eq!(session_timeout("2s"), Ok(Duration::from_secs(2)));
        assert!(["900ms", "6m", "10"].iter().all(|wrong| session_timeout(wrong).is_err()));
    }
}
