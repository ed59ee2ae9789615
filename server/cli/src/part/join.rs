//! `part join`: a member whose work is done by a command, or by the program that started this one.
//!
//! The member leaves when the command has exited. With `--grace`, it only becomes unavailable for
//! that time, so that a restart moves nothing. When the membership is lost, the command gets
//! SIGTERM, and SIGKILL before another member can get its partitions.
//!
//! Not here: the messages between the member and the command (`worker.rs`), the process
//! (`process.rs`).

use std::{ffi::OsString, time::Duration};

use quorate_client::{
    Client,
    model::limits::{SESSION_TIMEOUT_MAX_MS, SESSION_TIMEOUT_MIN_MS},
    recipes::{
        Loss,
        assignment::{Assignment, Membership},
    },
};

use super::{
    Target,
    member::MemberSettings,
    process::{MembershipLease, Process, Started},
    worker::{Confirm, Exchange},
};
use crate::{
    Globals, TIMEOUT_DEFAULT, connect, context, duration,
    exit::{Failure, Outcome},
    recipes::signals::{self, Signals, is_stopping},
};

/// Arguments of `join`.
#[derive(Clone, Debug, clap::Args)]
pub struct Join {
    #[command(flatten)]
    target: Target,
    /// Name of the member; unique in the group.
    #[arg(long)]
    id: String,
    /// Settings (region, zone, rack, capacity, max, tags, limit.DIMENSION); other keys are for
    /// clients, such as an address.
    #[arg(long, value_name = "KEY=VALUE,...")]
    meta: Option<MemberSettings>,
    /// How long to wait for the member after it has stopped. A restart within this time moves
    /// nothing; at most 24h. It implies --takeover.
    #[arg(long, value_name = "TIME", value_parser = self::grace)]
    grace: Option<Duration>,
    /// Take over the id if another session has it.
    #[arg(long)]
    takeover: bool,
    /// How orders are confirmed; by default `worker` with a command, and `auto` without one.
    #[arg(long, value_enum)]
    confirm: Option<Confirm>,
    /// On a signal to stop, move the partitions to other members first. A second signal is sent to
    /// the worker at once.
    #[arg(long)]
    drain: bool,
    /// Session timeout, 1s to 5m. If this process is killed, other members get its partitions after
    /// this time.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = ttl)]
    ttl: Duration,
    /// The command that does the work. Without one, orders are printed until Ctrl-C.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = duration(text)?;
    let least = SESSION_TIMEOUT_MIN_MS.into();
    let most = SESSION_TIMEOUT_MAX_MS.into();
    let is_good = (Duration::from_millis(least)..=Duration::from_millis(most)).contains(&ttl);
    if is_good { Ok(ttl) } else { Err("a session timeout is 1s to 5m".into()) }
}

fn grace(text: &str) -> Result<Duration, String> {
    let grace = duration(text)?;
    let is_good = !grace.is_zero() && grace <= Duration::from_secs(24 * 3600);
    if is_good { Ok(grace) } else { Err("a grace is 1ms to 24h".into()) }
}

/// A member that has joined.
struct Joined {
    globals: Globals,
    client: Client,
    assignment: Assignment,
    membership: Membership,
    signals: Signals,
    drain: bool,
    /// Whether the member keeps its place after it has stopped, for as long as its grace.
    stays: bool,
}

pub(super) async fn join(globals: &Globals, args: Join) -> Outcome {
    let Join { target, id, meta, grace, takeover, confirm, drain, ttl, command } = args;
    let mut signals = Signals::install()?;

    let client = async {
        let builder =
            connect::builder(globals, globals.timeout().max(TIMEOUT_DEFAULT))?.timeout(ttl);
        Ok(builder.connect(&context::endpoints(globals)?).await?)
    };
    let client: Client = unless_stopped(&mut signals, client).await?;

    let assignment = target.group(&client);
    let joining = async {
        let mut joining = assignment.member(&id);
        if let Some(meta) = meta {
            joining = meta.add_to(joining);
        }
        if let Some(grace) = grace {
            joining = joining.grace(grace);
        }
        if takeover {
            joining = joining.takeover();
        }
        let membership = joining.join().await?;
        // The table may be older than the membership. Then it would still show the partitions of an
        // earlier session with the same id.
        membership.table().refresh().await?;
        Ok(membership)
    };

    let membership = match unless_stopped(&mut signals, joining).await {
        Ok(membership) => membership,
        Err(failure) => {
            client.close().await;
            return Err(failure);
        }
    };

    let text = format!("{id} joined {}  token {}", assignment.group(), membership.guard().token());
    globals.output().remark(&text);
    let stays = grace.is_some();
    let joined =
        Joined { globals: globals.clone(), client, assignment, membership, signals, drain, stays };
    let code = match &command[..] {
        [] => joined.print_orders(confirm.unwrap_or(Confirm::Auto)).await?,
        command => joined.run(command, confirm.unwrap_or(Confirm::Worker)).await?,
    };
    std::process::exit(code.into())
}

/// Waits for `what`. Nothing is held yet, so a signal exits at once.
async fn unless_stopped<T>(
    signals: &mut Signals,
    what: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    tokio::select! {
        done = what => done,
        signal = signals.ending() => std::process::exit(signals::exit_code(signal).into()),
    }
}

/// Drains a member, and waits until it has no partitions.
///
/// Errors: Failed if no other member can take some of them.
async fn drained(membership: &Membership) -> Outcome {
    if membership.drain().await? {
        return Ok(());
    }
    Err(Failure::failed("no other member can take its remaining partitions"))
}

impl Joined {
    /// Prints orders as JSON lines, until a signal comes or the membership is lost. With
    /// `Confirm::Worker`, it reads confirmations from standard input.
    async fn print_orders(mut self, confirm: Confirm) -> Outcome<u8> {
        let lines = (confirm == Confirm::Worker).then(tokio::io::stdin);
        let passthrough: Option<tokio::io::Sink> = None;
        let output = self.globals.output();
        let mut exchange = Exchange::new(output, confirm, tokio::io::stdout(), lines, passthrough);
        output.remark("It is a member until this is interrupted (Ctrl-C).");

        let id = self.membership.id().to_owned();
        let mut stop_requested = false;
        {
            let mut draining = None;
            let exchanging = exchange.run(&self.membership);
            tokio::pin!(exchanging);
            loop {
                tokio::select! {
                    () = &mut exchanging => break,
                    signal = self.signals.ending() => match is_stopping(signal) {
                        true if self.drain && !std::mem::replace(&mut stop_requested, true) => {
                            draining = Some(Box::pin(drained(&self.membership)));
                        }
                        _ => break,
                    },
                    done = until(&mut draining) => {
                        self.stays &= done.is_err();
                        break;
                    }
                }
            }
        }

        let loss = self.membership.guard().loss();
        self.end().await;
        match loss {
            Some(loss) => Err(Failure::failed(format!("the membership of {id} is lost: {loss}"))),
            None => Ok(0),
        }
    }

    /// Runs the command, and returns its exit code.
    async fn run(mut self, command: &[OsString], confirm: Confirm) -> Outcome<u8> {
        let output = self.globals.output();
        let client = self.client.clone();
        let mut lease = MembershipLease { client: &client, loss: None };
        let token = self.membership.guard().token().to_string();
        let assignment = self.assignment.clone();
        let id = self.membership.id().to_owned();
        let variables = [
            ("QUORATE_FENCING_TOKEN", token),
            ("QUORATE_GROUP", assignment.group().to_owned()),
            ("QUORATE_MEMBER", id.clone()),
        ];

        let (mut process, orders, lines) =
            match Process::start(output, command, &variables, &lease).await {
                Ok(Started::Running(process, orders, lines)) => (process, orders, lines),
                Ok(Started::Exited(code)) => {
                    self.end().await;
                    return Ok(code);
                }
                Err(failure) => {
                    self.end().await;
                    return Err(failure);
                }
            };

        let mut exchange =
            Exchange::new(output, confirm, orders, Some(lines), Some(tokio::io::stdout()));
        let lost = self.membership.guard().ended();
        tokio::pin!(lost);
        let mut stop_requested = false;
        let mut is_over = false;
        let code = {
            let mut draining = None;

            // The same future is used for the whole loop, because a confirmation can take longer
            // than the time between two deadline checks.
            let exchanging = exchange.run(&self.membership);
            tokio::pin!(exchanging);
            loop {
                tokio::select! {
                    code = process.wait() => match code {
                        Ok(None) => process.check_lease(&lease).await,
                        Ok(Some(code)) => break Ok(code),
                        Err(failure) => break Err(failure),
                    },
                    loss = &mut lost, if lease.loss.is_none() => {
                        lease.loss = Some(loss.unwrap_or(Loss::Session));
                    }
                    signal = self.signals.next() => match is_stopping(signal) {
                        true if self.drain && !std::mem::replace(&mut stop_requested, true) => {
                            let next = "a second signal stops the worker at once";
                            output.remark(&format!(
                                "quorate: {id} gives its partitions to others; {next}"
                            ));
                            draining = Some(Box::pin(drained(&self.membership)));
                        }
                        _ => process.send(signal),
                    },
                    done = until(&mut draining) => {
                        draining = None;
                        match done {
                            Ok(()) => self.stays = false,
                            Err(why) => {
                                output.remark(&format!("quorate: {id} is not drained: {why}"));
                            }
                        }
                        process.send(rustix::process::Signal::TERM);
                    }
                    () = &mut exchanging, if !is_over => is_over = true,
                }
            }
        };

        self.end().await;
        exchange.finish().await;
        code
    }

    /// Leaves the group, or with a grace keeps the member's place in it, and closes the session.
    /// Errors here don't change the exit code.
    async fn end(self) {
        let Self { globals, client, membership, stays, .. } = self;
        if stays {
            membership.keep();
        } else if membership.guard().loss().is_none()
            && let Err(error) = membership.leave().await
        {
            globals.output().remark(&format!(
                "quorate: the member has not left: {error}; it leaves with its session"
            ));
        }
        client.close().await;
    }
}

/// Waits for a future, or forever if there is none yet.
async fn until<T>(what: &mut Option<std::pin::Pin<Box<impl Future<Output = T>>>>) -> T {
    match what {
        Some(begun) => begun.await,
        None => std::future::pending().await,
    }
}
