//! `--plan`: shows the size of the source, and which znodes can't be copied and why. Reads the
//! whole source and changes nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_cli::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
};
use quorate_client::Client;
use quorate_model::{Code, path};
use serde_json::{Value, json};

use super::{
    Args, Job, SHOWN_MAX,
    pass::Findings,
    record::Phase,
    source::{Found, Source},
};

/// Znodes that are read together.
const CHUNK: usize = 256;

/// Shows the plan.
///
/// Errors: Denied if a znode can't be read, Conflict if one can't be stored here. The plan is shown
/// in any case.
pub(super) async fn run(globals: &Globals, args: &Args, job: &Job) -> Outcome {
    let client = connect::reader(globals).await?;
    let mut source = Source::connect(globals, job, args.patience).await?;
    let begun = job.record.read(&client).await?;
    let other =
        if begun.is_some() { None } else { first_existing_path(&client, &job.record.at).await? };
    let survey = Survey::read(globals, job, &mut source).await?;
    source.close().await;

    let output = globals.output();
    let phase = match begun.as_ref().map(|record| record.phase) {
        None => "not begun",
        Some(Phase::Copying) => "copying",
        Some(Phase::Copied) => "copied",
        Some(Phase::CutOver) => "cut over",
    };
    if output.is_json() {
        output.show(&survey.to_json(job, phase, other.as_deref()))?;
    } else {
        output.line(&survey.to_text(job, phase, other.as_deref()))?;
    }

    survey.findings.check_all_copied()?;
    match other {
        Some(path) if !args.merge => Err(target_occupied_error(&job.record.at, &path)),
        _ => Ok(()),
    }
}

/// What the source contains.
struct Survey {
    findings: Findings,
    /// Sorted paths of the ephemeral znodes.
    ephemerals: Vec<String>,
    /// Size in bytes and path of the largest znode.
    largest: (u64, String),
    /// The path and the limits of each quota.
    quotas: Vec<(String, Bytes)>,
    /// Whether the source supports a recursive watch.
    has_watch: bool,
}

impl Survey {
    /// Reads the whole source.
    async fn read(globals: &Globals, job: &Job, source: &mut Source) -> Outcome<Self> {
        let bar = super::copy::bar(globals, "reading", source.count(&job.source.root).await?);
        let mut findings = Findings::default();
        let mut ephemerals = Vec::new();
        let mut largest = (0, String::new());

        let mut waiting = vec![job.source.root.clone()];
        while !waiting.is_empty() {
            let paths = waiting.split_off(waiting.len().saturating_sub(CHUNK));
            let found = source.read(job, &paths).await?;
            bar.inc(paths.len() as u64);
            for (path, found) in paths.into_iter().zip(found) {
                match found {
                    Found::Gone => {}
                    Found::Ephemeral => ephemerals.push(path),
                    Found::Unreadable(why) => drop(findings.unreadable.insert(path, why)),
                    Found::Present(znode) => {
                        waiting.extend(znode.children.iter().map(|name| path::join(&path, name)));
                        let size = znode.data.as_ref().map_or(0, |data| data.len() as u64);
                        if size > largest.0 {
                            largest = (size, path.clone());
                        }
                        findings.znodes += 1;
                        findings.bytes += size;
                        if let Some(why) =
                            znode.obstacle(&job.target_path(&path).unwrap_or_default())
                        {
                            findings.stuck.insert(path, why);
                        }
                    }
                }
            }
        }
        bar.finish_and_clear();

        ephemerals.sort();
        let quotas = source.quotas(job).await?;
        let has_watch = source.watch(&job.source.root).await?;
        Ok(Self { findings, ephemerals, largest, quotas, has_watch })
    }

    /// Returns the plan for programs. `other` is the first path with other data at the target.
    fn to_json(&self, job: &Job, phase: &str, other: Option<&str>) -> Value {
        let Self { findings, ephemerals, largest, quotas, has_watch } = self;
        let named = |paths: &BTreeMap<String, String>| -> Vec<Value> {
            let shown = paths.iter().take(10 * SHOWN_MAX);
            shown.map(|(path, why)| json!({"path": path, "why": why})).collect()
        };
        let quota = |(path, text): &(String, Bytes)| {
            let limits = String::from_utf8_lossy(text);
            json!({"path": path, "limits": limits})
        };

        json!({
            "source": job.record.source,
            "at": job.record.at,
            "znodes": findings.znodes,
            "bytes": findings.bytes,
            "largest_bytes": largest.0,
            "largest_path": largest.1,
            "ephemerals": ephemerals.len(),
            "ephemeral_paths": ephemerals.iter().take(10 * SHOWN_MAX).collect::<Vec<_>>(),
            "quotas": quotas.iter().map(quota).collect::<Vec<_>>(),
            "skipped": job.record.skip,
            "unreadable": named(&findings.unreadable),
            "unreadable_count": findings.unreadable.len(),
            "stuck": named(&findings.stuck),
            "stuck_count": findings.stuck.len(),
            "follows_by": if *has_watch { "watch" } else { "passes" },
            "phase": phase,
            "occupied_by": other,
        })
    }

    /// Like [`Survey::to_json`], for people.
    fn to_text(&self, job: &Job, phase: &str, other: Option<&str>) -> String {
        let Self { findings, ephemerals, largest, quotas, has_watch } = self;
        let mut text = format!(
            "{} znodes with {} bytes of data at {}, to {}\n\
             largest: {} bytes at {}\n\
             changes are followed by {}; so far: {phase}\n",
            findings.znodes,
            findings.bytes,
            job.record.source,
            job.record.at,
            largest.0,
            if largest.1.is_empty() { "-" } else { &largest.1 },
            if *has_watch { "a watch" } else { "repeated passes (the source is older than 3.6)" },
        );

        let mut list = |title: &str, lines: Vec<String>| {
            if lines.is_empty() {
                return;
            }
            text += &format!("{title}: {}\n", lines.len());
            lines.iter().take(SHOWN_MAX).for_each(|line| text += &format!("  {line}\n"));
            if lines.len() > SHOWN_MAX {
                text +=
                    &format!("  ... and {} more; -o json shows more\n", lines.len() - SHOWN_MAX);
            }
        };

        let reason_line = |(path, why): (&String, &String)| format!("{path}: {why}");
        list("ephemerals, which are not copied; clients create them again", ephemerals.clone());
        let quotas =
            quotas.iter().map(|(path, text)| format!("{path}: {}", String::from_utf8_lossy(text)));
        list("quotas, set at the cutover; hard limits are always enforced here", quotas.collect());
        list("left out", job.record.skip.clone());
        list("CANNOT BE READ", findings.unreadable.iter().map(reason_line).collect());
        list("CANNOT BE STORED", findings.stuck.iter().map(reason_line).collect());
        list(
            "OTHER DATA AT THE TARGET; --merge keeps them",
            other.into_iter().map(str::to_owned).collect(),
        );
        text += "containers and TTL znodes: ZooKeeper does not distinguish them from others; name \
                 them with --container and --ttl";
        text
    }
}

/// Returns the error for a target that has other data.
pub(super) fn target_occupied_error(at: &str, path: &str) -> Failure {
    let text = format!(
        "this cluster has other data at {at} ({path} is there); name another place with --at, or \
         keep them with --merge"
    );
    Failure::new(Exit::Conflict, text)
}

/// Returns the first existing path at or below the target; `None` if there is none.
///
/// Errors: those of the cluster.
pub(super) async fn first_existing_path(client: &Client, at: &str) -> Outcome<Option<String>> {
    let node = match client.get(at).await {
        Ok(node) => node,
        Err(error) if error.code() == Code::NoNode => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let names = client.children(at).page_size(2).page().await?;
    let other = names
        .entries
        .into_iter()
        .map(|entry| path::join(at, &entry.name))
        .find(|path| path != "/zookeeper");
    Ok(other.or_else(|| (!node.bytes().is_empty()).then(|| at.to_owned())))
}
