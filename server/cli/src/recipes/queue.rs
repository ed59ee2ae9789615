//! `queue`: puts items, takes them with a command that processes them, and manages failed ones.

use std::{convert::Infallible, ffi::OsString, time::Duration};

use clap::Subcommand;
use quorate_client::{
    Client,
    recipes::{
        Loss, Payload, Value, json,
        queue::{Configure, ITEM_MAX_BYTES, Item, Job, Queue, RetryDelay, Settings},
    },
};
use tokio::time::Instant;

use super::{
    Instance, Lease, Session, Signals,
    child::{self, Ended},
    connected, names, time_left, unless_interrupted,
    values::{self, Form, Row},
    waited, write,
};
use crate::{
    Globals, connect, duration,
    exit::Outcome,
    output::{Output, id},
};

/// Commands of `queue`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Put an item, and print its id. While the queue is full, this waits without a limit, or for
    /// --timeout (then exit code 1).
    ///
    /// Example: quorate queue put jobs hello --priority 5 --delay 10s
    Put {
        /// Name of the queue.
        key: String,
        /// Text or bytes, stored unchanged; - reads standard input.
        data: OsString,
        /// Accept only valid JSON, and store it without whitespace and with its fields sorted.
        #[arg(long)]
        json: bool,
        /// Priority, 0 to 999; the highest goes first.
        #[arg(long, default_value_t = 0)]
        priority: u64,
        /// How long the item can't be taken.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        delay: Option<Duration>,
        /// Don't put the item if another one with this key is in the queue.
        #[arg(long, value_name = "KEY")]
        dedup: Option<String>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Take an item, and run a command with the item on its standard input. Without a command,
    /// print the item.
    ///
    /// If the command exits with code 0, the item is acknowledged. With any other code the attempt
    /// has failed, and the item can be taken again after the queue's retry delay. If this process
    /// is asked to stop and the command doesn't succeed, the attempt doesn't count. While the
    /// command runs, the visibility timeout is extended. The environment has QUORATE_FENCING_TOKEN,
    /// QUORATE_ITEM_ID and QUORATE_ITEM_ATTEMPT. Signals and exit codes are those of
    /// `quorate lock run`. Exit code 1: nothing to take within --timeout.
    ///
    /// Example: quorate queue take jobs --visibility 30s -- ./work.sh
    Take {
        /// Name of the queue.
        key: String,
        /// Visibility timeout: if this process is killed, the item can be taken again after this
        /// time.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
        visibility: Duration,
        /// Pause after a failed attempt before the item can be taken again, instead of the queue's
        /// retry delay.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        retry_after: Option<Duration>,
        /// Take items until interrupted, or until there is none within --timeout.
        #[arg(long)]
        forever: bool,
        /// How the item is printed or passed to the command.
        #[command(flatten)]
        form: Form,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
        /// The command.
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// List the queues, and how many items each has.
    ///
    /// Example: quorate queue ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Show the number of items and the settings of a queue.
    ///
    /// Example: quorate queue show jobs -o json
    Show {
        /// Name of the queue.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// List the ready items in the order in which they would be taken, without taking them.
    ///
    /// Example: quorate queue peek jobs --max 20
    Peek {
        /// Name of the queue.
        key: String,
        /// Maximum number of items, up to 10000.
        #[arg(long, value_name = "N", default_value_t = 10)]
        max: usize,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Delete the ready and the delayed items. Items in flight and dead letters stay.
    ///
    /// Example: quorate queue purge jobs
    Purge {
        /// Name of the queue.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Change settings of a queue. Creates the queue if it doesn't exist.
    ///
    /// Example: quorate queue configure jobs --max 1000 --attempts 3
    Configure {
        /// Name of the queue.
        key: String,
        /// Maximum number of items. Further ones have to wait.
        #[arg(long)]
        max: Option<u64>,
        /// Default visibility timeout.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        visibility: Option<Duration>,
        /// Number of attempts after which an item becomes a dead letter.
        #[arg(long)]
        attempts: Option<u64>,
        /// Maximum number of dead letters to keep.
        #[arg(long, value_name = "N")]
        dead_max: Option<u64>,
        /// Pause after the first failed attempt; it doubles with each further one. 0s: none.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        retry_delay: Option<Duration>,
        /// Longest pause after a failed attempt.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        retry_delay_max: Option<Duration>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Dead letters: items that have failed too often.
    #[command(subcommand)]
    Dead(DeadCommands),
    /// Delete an empty queue.
    ///
    /// Example: quorate queue rm jobs
    Rm {
        /// Name of the queue.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Commands of `queue dead`.
#[derive(Clone, Debug, Subcommand)]
pub enum DeadCommands {
    /// List the dead letters, oldest first, with the reason of their last failure.
    ///
    /// Example: quorate queue dead ls jobs -o json
    Ls {
        /// Name of the queue.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Put a dead letter back into the queue, or all of them.
    ///
    /// Example: quorate queue dead revive jobs 00000000000000001042-000
    Revive {
        /// Name of the queue.
        key: String,
        /// Id of the dead letter.
        #[arg(required_unless_present = "all")]
        id: Option<String>,
        /// Revive all dead letters.
        #[arg(long, conflicts_with = "id")]
        all: bool,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Delete a dead letter.
    ///
    /// Example: quorate queue dead rm jobs 00000000000000001042-000
    Rm {
        /// Name of the queue.
        key: String,
        /// Id of the dead letter.
        id: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Runs a `queue` command.
///
/// Errors: NotFound; Conflict if the queue is in use; Failed if it was full or empty for too long.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Put { key, data, json: only_json, priority, delay, dedup, instance } => {
            let data = if only_json {
                values::json(&data)?
            } else {
                values::payload(globals, &data, ITEM_MAX_BYTES)?
            };
            let mut item = Item::new(data).priority(priority);
            if let Some(delay) = delay {
                item = item.delay(delay);
            }
            if let Some(dedup) = dedup {
                item = item.dedup(dedup);
            }

            let since = Instant::now();
            let mut signals = Signals::install()?;
            let client = connected(globals, |builder| builder, &mut signals).await?;
            let queue = limited(queue(&client, &key, &instance), time_left(globals, since));
            let put = async { waited(queue.put(item).await, globals, &key, "the queue is full") };
            let put = unless_interrupted(&client, &mut signals, put).await?;
            client.close().await;

            if output.is_json() {
                return output.show(&json!({"ids": put.ids, "duplicates": put.duplicates}));
            }
            if put.duplicates > 0 {
                output.remark("it is in the queue already");
            }
            output.line(&put.ids.join("\n"))
        }
        Commands::Take { key, visibility, retry_after, forever, form, session, command } => {
            let mut signals = Signals::install()?;
            let client = session.connect(globals, &mut signals).await?;
            let queue = client.queue(&key).on(session.name("queue")).visibility(visibility);
            loop {
                let queue = limited(queue.clone(), globals.timeout);
                let take = async { waited(queue.take().await, globals, &key, "nothing is ready") };
                let job = unless_interrupted(&client, &mut signals, take).await?;
                let ended = if command.is_empty() {
                    print(output, form, &job)?;
                    job.ack().await?;
                    Ended { exit_code: 0, stop: false }
                } else {
                    // The item is certainly held only for the shorter of the two timeouts.
                    let lease_time = visibility.min(client.session_timeout());
                    let input = form.bytes(job.payload());
                    let command = child::Command::new(&command).input(input);
                    work(globals, &key, job, lease_time, retry_after, command, &mut signals).await?
                };

                // With --forever, a failed command only ends its own attempt.
                if !forever || ended.stop {
                    client.close().await;
                    std::process::exit(ended.exit_code.into())
                }
            }
        }
        Commands::Ls { instance } => names::show_queues(globals, &instance).await,
        Commands::Show { key, instance } => show(globals, &key, &instance).await,
        Commands::Peek { key, max, instance } => peek(globals, &key, max, &instance).await,
        Commands::Purge { key, instance } => {
            let purge = async |client: &Client| queue(client, &key, &instance).purge().await;
            output.show(&json!({"purged": write(globals, purge).await?}))
        }
        Commands::Configure {
            key,
            max,
            visibility,
            attempts,
            dead_max,
            retry_delay,
            retry_delay_max,
            instance,
        } => {
            let configure = Configure { max, visibility, attempts, dead_max };
            let retry_delay = RetryDelay { first: retry_delay, max: retry_delay_max };
            let change = async |client: &Client| {
                queue(client, &key, &instance).configure_all(configure, retry_delay).await
            };
            let all = write(globals, change).await?;
            output.show(&settings_json(&all.basic, all.retry_delay_ms, all.retry_delay_max_ms))
        }
        Commands::Dead(command) => run_dead(globals, command).await,
        Commands::Rm { key, instance } => {
            write(globals, async |client| queue(client, &key, &instance).delete().await).await
        }
    }
}

/// Runs a `queue dead` command.
async fn run_dead(globals: &Globals, command: DeadCommands) -> Outcome {
    let output = globals.output();
    match command {
        DeadCommands::Ls { key, instance } => {
            let letters = queue(&connect::reader(globals).await?, &key, &instance)
                .dead_letters_as::<Payload>()
                .await?;
            let rows: Vec<_> = letters
                .iter()
                .map(|dead| {
                    let row = Row::new(output).with("id", &dead.id).with("priority", dead.priority);
                    let row = row
                        .with("attempts", dead.attempts)
                        .with_payload("reason", Some(&dead.reason));
                    row.with_payload("data", Some(&dead.data))
                })
                .collect();
            output.show(&rows)
        }
        DeadCommands::Revive { key, id: None, instance, .. } => {
            let revive = async |client: &Client| queue(client, &key, &instance).revive_all().await;
            output.show(&json!({"revived": write(globals, revive).await?}))
        }
        DeadCommands::Revive { key, id: Some(id), instance, .. } => {
            write(globals, async |client| queue(client, &key, &instance).revive(&id).await).await
        }
        DeadCommands::Rm { key, id, instance } => {
            write(globals, async |client| queue(client, &key, &instance).discard(&id).await).await
        }
    }
}

async fn peek(globals: &Globals, key: &str, max: usize, instance: &Instance) -> Outcome {
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let items = queue(&client, key, instance).peek_as::<Payload>(max).await?;

    let rows = items.iter().map(|item| {
        let row = Row::new(output).with("id", &item.id).with("priority", item.priority);
        row.with("attempts", item.attempts).with_payload("data", Some(&item.data))
    });
    output.show(&rows.collect::<Vec<_>>())
}

async fn show(globals: &Globals, key: &str, instance: &Instance) -> Outcome {
    let all = queue(&connect::reader(globals).await?, key, instance).all_stats().await?;
    let stats = all.basic;
    let mut json = json!({
        "ready": stats.ready,
        "delayed": stats.delayed,
        "in_flight": stats.in_flight,
        "dead": stats.dead,
        "takers": stats.takers,
        "putters": stats.putters,
    });
    add_if_known(&mut json, "dead_dropped", all.dead_dropped);

    let mut settings = settings_json(&stats.settings, all.retry_delay_ms, all.retry_delay_max_ms);
    if let (Some(json), Some(settings)) = (json.as_object_mut(), settings.as_object_mut()) {
        json.append(settings);
    }
    globals.output().show(&json)
}

fn queue(client: &Client, key: &str, instance: &Instance) -> Queue {
    client.queue(key).on(instance.name("queue"))
}

fn limited(queue: Queue, time_left: Option<Duration>) -> Queue {
    match time_left {
        Some(time_left) => queue.timeout(time_left),
        None => queue,
    }
}

fn settings_json(
    settings: &Settings,
    retry_delay_ms: Option<u64>,
    retry_delay_max_ms: Option<u64>,
) -> Value {
    let mut json = json!({
        "max": settings.max,
        "visibility_ms": settings.visibility_ms,
        "attempts": settings.attempts,
        "dead_max": settings.dead_max,
    });
    add_if_known(&mut json, "retry_delay_ms", retry_delay_ms);
    add_if_known(&mut json, "retry_delay_max_ms", retry_delay_max_ms);
    json
}

/// Adds a field that older versions of the recipe don't report.
fn add_if_known(json: &mut Value, name: &str, number: Option<u64>) {
    if let Some(number) = number {
        json[name] = number.into();
    }
}

fn print(output: Output, form: Form, job: &Job) -> Outcome {
    if !output.is_json() {
        return form.print(output, job.payload());
    }
    let item = Row::new(output)
        .with("id", job.id())
        .with("token", id(job.token().0))
        .with("attempt", job.attempts());
    output.line(&item.with_payload("data", Some(job.payload())).to_line())
}

struct JobLease<'a>(&'a Job, Duration);

impl Lease for JobLease<'_> {
    fn loss(&self) -> Option<Loss> {
        self.0.is_lost().then_some(Loss::Lease)
    }

    fn time_left(&self) -> Duration {
        self.0.time_left()
    }

    fn timeout(&self) -> Duration {
        self.1
    }
}

/// Extends the visibility timeout until the future is dropped. An error is ignored, because the
/// item's own deadline decides when the command has to stop.
async fn extend(job: &Job, lease_time: Duration) -> Infallible {
    loop {
        tokio::time::sleep(lease_time / 4).await;
        let _ = job.extend().await;
    }
}

/// Runs a command for an item and extends the visibility timeout. Then acknowledges the item or
/// reports the failure.
#[allow(clippy::too_many_arguments)] // all of them are arguments of `queue take`
async fn work(
    globals: &Globals,
    key: &str,
    job: Job,
    lease_time: Duration,
    retry_after: Option<Duration>,
    command: child::Command,
    signals: &mut Signals,
) -> Outcome<Ended> {
    let command = command
        .variable("QUORATE_FENCING_TOKEN", job.token())
        .variable("QUORATE_ITEM_ID", job.id())
        .variable("QUORATE_ITEM_ATTEMPT", job.attempts());
    let what = format!("item {} of {key}", job.id());
    let lease = JobLease(&job, lease_time);

    let ended = tokio::select! {
        ended = child::run(globals, &what, &lease, command, signals) => ended?,
        never = extend(&job, lease_time) => match never {},
    };

    let settled = match ended.exit_code {
        0 => job.ack().await,
        // A shutdown says nothing about the item.
        _ if ended.stop => job.give_back().await,
        code => {
            let reason = format!("exit code {code}");
            match retry_after {
                Some(delay) => job.nack(reason, delay).await.map(drop),
                None => job.fail(reason).await.map(drop),
            }
        }
    };
    if let Err(error) = settled {
        globals.output().remark(&format!("quorate: {what} could not be settled: {error}"));
    }
    Ok(ended)
}
