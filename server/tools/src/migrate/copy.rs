//! `--copy`: copies all znodes once, and then every change until it is stopped.
//!
//! With a source of version 3.6 or later, a persistent recursive watch reports which paths have
//! changed. It doesn't report changes of ACLs, so the stats of all znodes are also compared from
//! time to time. With an older source, this comparison is the only way. After a lost connection,
//! the watch is set again and everything is compared once, because changes in the meantime were not
//! reported. Not here: the order of the source's changes. Only the latest state of each znode is
//! copied, parents first.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_cli::{
    Globals, connect, context,
    exit::{Exit, Outcome},
};
use quorate_client::Client;
use quorate_model::path;
use serde_json::json;

use super::{
    Args, Job,
    pass::{Findings, Pass},
    plan,
    record::{Phase, Record},
    source::Source,
};

/// Events that are processed together.
const EVENTS: usize = 4096;

/// Time between two comparisons if there is no watch.
const SWEEP_WITHOUT_WATCH: Duration = Duration::from_secs(5);

/// A sweep sends the source a request for each znode. The pause after it lasts at least this many
/// times as long.
const PAUSE_FACTOR: u32 = 4;

/// How often to start again because another client has written to the target.
const ATTEMPTS: u32 = 3;

/// Least time limit for a write: long enough for two elections.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a progress bar on a terminal, and an invisible one otherwise.
pub(super) fn bar(globals: &Globals, activity: &'static str, znodes: Option<u64>) -> ProgressBar {
    let visible = !globals.quiet && io::stderr().is_terminal();
    let target = if visible { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let template = "{prefix} {wide_bar} {pos}/{len} znodes {per_sec} eta {eta}";
    let style =
        ProgressStyle::with_template(template).expect("the template is a constant and was tried");
    ProgressBar::with_draw_target(znodes, target).with_style(style).with_prefix(activity)
}

/// Returns a client for writes. It never opens a new session, because the lock of the migration
/// ends with its session.
pub(super) async fn writer(globals: &Globals) -> Outcome<Client> {
    let builder = connect::builder(globals, globals.timeout().max(CALL_TIMEOUT))?;
    Ok(builder.connect(&context::endpoints(globals)?).await?)
}

/// Progress so far. It is reported at the end, also after a failure.
#[derive(Default)]
struct Done {
    znodes: Cell<u64>,
    bytes: Cell<u64>,
    changed: Cell<u64>,
    copied: Cell<bool>,
    passes: Cell<u64>,
}

/// Copies the source.
///
/// Errors: Conflict if the target has other data; what can't be copied, after everything else was.
pub(super) async fn run(globals: &Globals, args: &Args, job: &Job) -> Outcome {
    let started = Instant::now();
    let client = writer(globals).await?;
    let done = Done::default();
    let result = copy(globals, args, job, &client, &done).await;
    client.close().await;

    let output = globals.output();
    let seconds = started.elapsed().as_secs_f64();
    if output.is_json() {
        output.show(&json!({
            "znodes": done.znodes.get(),
            "bytes": done.bytes.get(),
            "changed": done.changed.get(),
            "complete": done.copied.get(),
            "passes": done.passes.get(),
            "seconds": (seconds * 1000.0).round() / 1000.0,
        }))?;
    } else if done.copied.get() {
        output.line(&format!(
            "{} znodes are as in the source; {} written in {seconds:.1} s. Next: stop the writers, \
             then --cutover",
            done.znodes.get(),
            done.changed.get()
        ))?;
    } else {
        output.line(&format!(
            "stopped after {} written; run the same command to continue",
            done.changed.get()
        ))?;
    }
    result
}

/// Acquires the lock of the migration. Then writes the record, or checks that the existing one is
/// for the same migration.
///
/// Errors: Conflict.
async fn begin(globals: &Globals, job: &Job, client: &Client) -> Outcome {
    job.record.lock(globals, client).await?;
    match job.record.read(client).await? {
        Some(record) => record.check_same_migration(&job.record)?,
        None => {
            if let Some(path) = plan::first_existing_path(client, &job.record.at)
                .await?
                .filter(|_| !job.record.merge)
            {
                return Err(plan::target_occupied_error(&job.record.at, &path));
            }
            job.record.write(client).await?;
            if let Some(parent) = path::parent_of(&job.record.at).filter(|parent| *parent != "/") {
                client.ensure_path(parent).await?;
            }
        }
    }
    Ok(())
}

async fn copy(globals: &Globals, args: &Args, job: &Job, client: &Client, done: &Done) -> Outcome {
    let mut source = Source::connect(globals, job, args.patience).await?;
    begin(globals, job, client).await?;
    let result = tokio::select! {
        result = follow(globals, args, job, client, &mut source, done) => result,
        () = wait_for_stop_signal() => Ok(()),
    };
    source.close().await;
    result
}

async fn follow(
    globals: &Globals,
    args: &Args,
    job: &Job,
    client: &Client,
    source: &mut Source,
    done: &Done,
) -> Outcome {
    let root = job.source.root.clone();
    let bar = bar(globals, "copying", source.count(&root).await?);
    let mut pass = Pass {
        job,
        source,
        client,
        bar: &bar,
        seen: BTreeMap::new(),
        write: true,
        differences_max: 0,
    };

    let mut attempts = 0;
    loop {
        let connection = pass.source.connection();
        let watching = pass.source.watch(&root).await?;
        let begun = Instant::now();
        let first = pass.seen.is_empty();
        let found = match if first { pass.all().await } else { pass.sweep().await } {
            // Another client writes to the target, or a znode was created and deleted between two
            // reads: compare again.
            Err(failure) if failure.exit == Exit::Conflict && attempts < ATTEMPTS => {
                attempts += 1;
                pass.seen.clear();
                continue;
            }
            found => found?,
        };

        count(done, &pass, &found, first);
        if pass.source.connection() != connection {
            // The watch was lost with the connection.
            continue;
        }

        bar.finish_and_clear();
        if !done.copied.replace(true) {
            Record { phase: Phase::Copied, ..job.record.clone() }.write(client).await?;
            let next = if args.once { "" } else { "; following the changes, until interrupted" };
            globals.output().remark(&format!("{} znodes copied{next}", done.znodes.get()));
            for (path, why) in found.unreadable.iter().chain(&found.stuck).take(super::SHOWN_MAX) {
                globals.output().remark(&format!("not copied: {path}: {why}"));
            }
        }
        if args.once {
            return found.check_all_copied();
        }

        attempts = 0;
        let pause = if watching { args.sweep } else { args.sweep.min(SWEEP_WITHOUT_WATCH) };
        let sweep_at = Instant::now() + pause.max(begun.elapsed() * PAUSE_FACTOR);
        loop {
            let left = sweep_at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            if !watching {
                // This only keeps the session alive.
                let _ = pass.source.event(left).await;
                continue;
            }
            let Ok(paths) = events(pass.source, left).await else {
                globals.output().remark("the source's connection is lost; connecting again");
                pass.source.reconnect().await?;
                break;
            };

            let mut dirty = BTreeSet::new();
            for path in paths {
                // The parent as well, because its counter for sequential children may have changed.
                dirty.extend(path::parent_of(&path).map(str::to_owned));
                dirty.insert(path);
            }
            match pass.refresh(dirty.into_iter().collect()).await {
                Err(failure) if failure.exit == Exit::Conflict => {
                    pass.seen.clear();
                    break;
                }
                found => count(done, &pass, &found?, false),
            }

            if pass.source.connection() != connection {
                break;
            }
        }
    }
}

fn count(done: &Done, pass: &Pass<'_>, found: &Findings, first: bool) {
    done.passes.set(done.passes.get() + 1);
    done.znodes.set(pass.seen.len() as u64);
    if first {
        done.bytes.set(found.bytes);
    }
    done.changed.set(done.changed.get() + found.changed);
}

/// Returns the paths of the next events. Waits up to `wait` for the first one, and then takes those
/// that have already arrived.
///
/// Errors: the connection is lost, and the watch with it.
pub(super) async fn events(source: &mut Source, wait: Duration) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    while paths.len() < EVENTS {
        let wait = if paths.is_empty() { wait } else { Duration::ZERO };
        match source.event(wait).await? {
            Some(path) => paths.push(path),
            None => break,
        }
    }
    Ok(paths)
}

pub(super) async fn wait_for_stop_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    // If no signal handler can be installed, the signals end the process.
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
}
