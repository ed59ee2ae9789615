//! `--verify` and `--cutover`: the final comparison, and the switch to this cluster.
//!
//! A cutover acquires the lock of the migration, copies the latest changes, checks for a while
//! whether the source still changes, and compares everything again. Only if nothing differs and
//! nothing has changed in the meantime, it sets the quotas and records that this cluster now has
//! the authoritative data. It changes nothing in the source. Not here: stopping the clients that
//! write to the source, which is up to the operator.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use quorate_cli::{
    Globals, connect, context,
    exit::{Exit, Failure, Outcome},
};
use quorate_client::{Client, step};
use quorate_model::Step;
use serde_json::json;

use super::{
    Args, Job, SHOWN_MAX, copy,
    pass::{Difference, Findings, Pass, STATS, Seen},
    record::{Phase, Record},
    source::Source,
};

/// Compares both sides and shows what differs.
///
/// Errors: Conflict if anything differs; Denied or Conflict for znodes that can't be copied.
pub(super) async fn verify(globals: &Globals, args: &Args, job: &Job) -> Outcome {
    let client = connect::reader(globals).await?;
    let begun = job.record.read(&client).await?;
    if begun.is_none() {
        let text =
            format!("no migration to {} was begun; begin with --plan and --copy", job.record.at);
        return Err(Failure::new(Exit::NotFound, text));
    }
    let mut source = Source::connect(globals, job, args.patience).await?;
    let (found, _) = compare(globals, job, &mut source, &client, false).await?;
    source.close().await;
    show_findings(globals, &found)?;
    check_equal(&found)
}

/// Switches to this cluster.
///
/// Errors: Conflict if the source still changes or anything differs; NotFound if nothing was
/// copied.
pub(super) async fn run(globals: &Globals, args: &Args, job: &Job) -> Outcome {
    let client = copy::writer(globals).await?;
    let done = hand_over(globals, args, job, &client).await;
    client.close().await;
    done
}

async fn hand_over(globals: &Globals, args: &Args, job: &Job, client: &Client) -> Outcome {
    job.record.lock(globals, client).await?;
    match job.record.read(client).await? {
        Some(record) => record.check_same_migration(&job.record)?,
        None => {
            let text =
                format!("nothing was copied to {}; begin with --plan and --copy", job.record.at);
            return Err(Failure::new(Exit::NotFound, text));
        }
    }

    let mut source = Source::connect(globals, job, args.patience).await?;
    let watching = source.watch(&job.source.root).await?;
    let (found, seen) = compare(globals, job, &mut source, client, true).await?;
    found.check_all_copied()?;

    globals.output().remark(&format!(
        "checking for {} s whether the source still changes",
        args.settle.as_secs_f64()
    ));
    if let Some(path) = watch_for_change(job, &mut source, watching, &seen, args.settle).await? {
        return Err(still_changes(&path));
    }

    let (found, seen) = compare(globals, job, &mut source, client, false).await?;
    if found.different > 0 {
        show_findings(globals, &found)?;
    }
    check_equal(&found)?;
    if let Some(path) = watch_for_change(job, &mut source, watching, &seen, Duration::ZERO).await? {
        return Err(still_changes(&path));
    }

    // Last, so that no quota can prevent an earlier step.
    let quotas = set_quotas(globals, job, &mut source, client).await?;
    Record { phase: Phase::CutOver, ..job.record.clone() }.write(client).await?;
    source.close().await;

    let endpoints = context::endpoints(globals)?;
    let output = globals.output();
    if output.is_json() {
        return output.show(&json!({
            "znodes": found.znodes,
            "bytes": found.bytes,
            "quotas": quotas,
            "different": 0,
            "cut_over": true,
            "endpoints": endpoints,
            "at": job.record.at,
        }));
    }

    let chroot = if job.record.at == "/" {
        String::new()
    } else {
        format!(" and {} behind them", job.record.at)
    };
    output.line(&format!(
        "{} znodes with {} bytes are equal on both sides; this cluster leads from now on.\n\
         Next:\n\
         \x20 1. Give clients the new connection string: the ZooKeeper ports of the nodes of \
         {endpoints}{chroot}.\n\
         \x20 2. Start them. They open new sessions and create their ephemerals again.\n\
         \x20 3. Keep the old ensemble stopped or read-only until you are sure; what is written \
         there is not copied any more.",
        found.znodes, found.bytes
    ))
}

async fn compare(
    globals: &Globals,
    job: &Job,
    source: &mut Source,
    client: &Client,
    write: bool,
) -> Outcome<(Findings, BTreeMap<String, Seen>)> {
    let bar = copy::bar(
        globals,
        if write { "copying" } else { "comparing" },
        source.count(&job.source.root).await?,
    );
    source.catch_up(&job.source.root).await?;

    let mut pass = Pass {
        job,
        source,
        client,
        bar: &bar,
        seen: BTreeMap::new(),
        write,
        differences_max: 10 * SHOWN_MAX,
    };
    let found = pass.all().await?;
    bar.finish_and_clear();
    Ok((found, pass.seen))
}

/// Waits for `settle`, and returns the first path that has changed since it was seen, as soon as
/// there is one.
///
/// With a watch, events report new children, and ephemeral znodes may come and go. Without one,
/// every change of a list of children counts.
async fn watch_for_change(
    job: &Job,
    source: &mut Source,
    watching: bool,
    seen: &BTreeMap<String, Seen>,
    settle: Duration,
) -> Outcome<Option<String>> {
    let connection = source.connection();
    let until = Instant::now() + settle;
    loop {
        let paths =
            match copy::events(source, until.saturating_duration_since(Instant::now())).await {
                Ok(paths) if paths.is_empty() => break,
                Ok(paths) => paths,
                Err(_) => {
                    source.reconnect().await?;
                    continue;
                }
            };
        if let Some(path) = first_changed(job, source, seen, &paths, false).await? {
            return Ok(Some(path));
        }
    }

    let strict = !watching || source.connection() != connection;
    let paths: Vec<String> = seen.keys().cloned().collect();
    first_changed(job, source, seen, &paths, strict).await
}

/// Returns the first of these paths that has changed since it was seen.
async fn first_changed(
    job: &Job,
    source: &mut Source,
    seen: &BTreeMap<String, Seen>,
    paths: &[String],
    strict: bool,
) -> Outcome<Option<String>> {
    for some in paths.chunks(STATS) {
        for (path, stat) in some.iter().zip(source.stats(some).await?) {
            let same = match (stat.filter(|stat| stat.ephemeral_owner.0 == 0), seen.get(path)) {
                (None, None) => true,
                (Some(stat), Some(seen)) => seen.is_unchanged(&stat, strict),
                _ => false,
            };
            if !same && !job.left_out(path) {
                return Ok(Some(path.clone()));
            }
        }
    }
    Ok(None)
}

fn still_changes(path: &str) -> Failure {
    let text = format!(
        "the source still changes: {path} did just now. Stop the clients that write there (or \
         disconnect them from it), then run the cutover again"
    );
    Failure::new(Exit::Conflict, text)
}

/// Copies the quotas of the source. Returns their number.
async fn set_quotas(
    globals: &Globals,
    job: &Job,
    source: &mut Source,
    client: &Client,
) -> Outcome<usize> {
    let quotas = source.quotas(job).await?;
    let mut set = 0;
    for (path, text) in &quotas {
        let Some(target_path) = job.target_path(path).filter(|target_path| target_path != "/")
        else {
            globals
                .output()
                .remark(&format!("the quota of {path} is left behind: the root has none here"));
            continue;
        };

        let home = format!("/zookeeper/quota{target_path}");
        client.ensure_path(&home).await?;
        let limits = format!("{home}/zookeeper_limits");
        let stats = format!("{home}/zookeeper_stats");
        let steps = vec![
            step::create_if_absent(&limits, Bytes::new()),
            step::create_if_absent(stats, Bytes::new()),
            Step::Set { path: limits, data: Some(text.clone()), version: -1 },
        ];
        client.multi(steps).await?;
        set += 1;

        let quota = client.quota(&target_path).await?;
        let over = |used: u64, limit: Option<u64>| limit.is_some_and(|limit| used > limit);
        if over(quota.count, quota.limits.count_hard) || over(quota.bytes, quota.limits.bytes_hard)
        {
            globals.output().remark(&format!(
                "{target_path} is above its hard quota, which this cluster always enforces: \
                 nothing can be added there; see `quorate quota ls {target_path}`"
            ));
        }
    }
    Ok(set)
}

fn show_findings(globals: &Globals, found: &Findings) -> Outcome {
    let output = globals.output();
    if output.is_json() {
        return output.show(&json!({
            "znodes": found.znodes,
            "bytes": found.bytes,
            "different": found.different,
            "differences": found.differences,
            "unreadable": found.unreadable,
            "stuck": found.stuck,
        }));
    }

    if found.different == 0 {
        return output
            .line(&format!("{} znodes with {} bytes; nothing differs", found.znodes, found.bytes));
    }
    output.show(&found.differences.iter().take(SHOWN_MAX).collect::<Vec<&Difference>>())?;
    if found.different > SHOWN_MAX as u64 {
        output.remark(&format!("... and {} more", found.different - SHOWN_MAX as u64));
    }
    Ok(())
}

fn check_equal(found: &Findings) -> Outcome {
    found.check_all_copied()?;
    match found.different {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Conflict,
            format!("{count} differences between the source and this cluster"),
        )),
    }
}
