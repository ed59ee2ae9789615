//! `recipe record` and `recipe replay`: record what a cluster has done, and check whether another
//! component would do the same.
//!
//! Not here: the comparison (`crate::replay`). A replay needs no cluster.

use std::{
    fs,
    path::{Path, PathBuf},
};

use base64::Engine as _;
use clap::Subcommand;
use quorate_cli::{
    Globals, admin, block_on,
    exit::{Failure, Outcome},
    files::Destination,
    import,
    output::id,
    recipes::signals::unless_signalled,
};
use quorate_model::CallAnswer;
use quorate_proto::v1;
use serde_json::{Value, json};

use crate::{
    cli::snapshot::Incoming,
    replay::{self, Divergence, Facts, Report, VisibleOutput},
};

/// Commands for recordings.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Record the recent work of the cluster: a snapshot, and all later log entries that a node
    /// still has.
    ///
    /// The recording contains all data, including those that ACLs protect.
    ///
    /// Example: quorate recipe record monday.qrec
    Record {
        /// The file; - writes to standard output.
        file: PathBuf,
        /// Overwrite an existing file.
        #[arg(long)]
        force: bool,
    },
    /// Replay a recording with another component, and show the first log entry with a different
    /// result for a client.
    ///
    /// Exit code 0: all results are the same; 1: a result differs. This needs no cluster.
    ///
    /// Example: quorate recipe replay monday.qrec --against my-recipe.wasm
    Replay {
        /// The recording.
        log: PathBuf,
        /// The component to compare.
        #[arg(long, value_name = "FILE")]
        against: PathBuf,
        /// The instance that uses this component in the replay; by default the one with the
        /// component's name.
        #[arg(long, value_name = "NAME")]
        instance: Option<String>,
    },
    /// Run another component beside the active one on the cluster's live calls, and show
    /// differences in their answers and fuel.
    ///
    /// Both run in this process, on a copy of the cluster's data, so the cluster isn't changed. It
    /// ends with Ctrl-C, --duration or --calls. Exit code 0: all results were the same; 1: a result
    /// differed.
    ///
    /// Example: quorate recipe shadow my-recipe my-recipe.wasm --duration 10m
    Shadow(super::shadow::ShadowArgs),
}

/// Runs a command for recordings.
///
/// Errors: Usage for an invalid file, a component that a node would refuse, or an unknown instance;
/// Conflict if the file exists; Failed for damage, or if an entry differs.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Record { file, force } => block_on(record(globals, &file, force)),
        Commands::Replay { log, against, instance } => {
            replay(globals, &log, &against, instance.as_deref())
        }
        Commands::Shadow(args) => super::shadow::run(globals, &args),
    }
}

async fn record(globals: &Globals, file: &Path, force: bool) -> Outcome {
    let bar = import::bar(globals, 0, "recording");
    let received = unless_signalled(async {
        let destination = Destination::open(file, force)?;
        let mut admin = admin::connect(globals).await?;
        let mut chunks =
            admin.record(v1::RecordRequest {}).await.map_err(admin::refused)?.into_inner();

        let mut incoming = Incoming::new(destination);
        while let Some(chunk) = chunks.message().await.map_err(admin::refused)? {
            incoming.write_chunk(&bar, chunk.offset, chunk.total, &chunk.data)?;
        }

        let mut facts = None;
        incoming.finish(|part| {
            facts = Some(replay::facts(part)?);
            Ok(())
        })?;
        Ok(facts)
    });

    let facts = received.await;
    bar.finish_and_clear();
    facts?.map_or(Ok(()), |facts| globals.output().show(&facts_json(&facts)))
}

fn replay(globals: &Globals, log: &Path, against: &Path, instance: Option<&str>) -> Outcome {
    let component = fs::read(against).map_err(|error| {
        Failure::usage(format!("{}: {error}; name a component", against.display()))
    })?;
    let report = replay::replay(log, &component, instance)?;

    let Report { facts, instance, recorded, against, calls, divergence } = &report;
    let mut json = facts_json(facts);
    json["instance"] = instance.as_str().into();
    json["recorded"] = recorded.map(|plugin| plugin.to_string()).into();
    json["against"] = against.to_string().into();
    json["calls"] = (*calls).into();

    let output = globals.output();
    if output.is_json() {
        json["divergence"] = divergence.as_ref().map(diverged).into();
        output.show(&json)?;
    } else {
        output.show(&json)?;
        if let Some(divergence) = divergence {
            output.line("")?;
            let lines = lines(divergence, "first entry that differs", ["recorded", "against"]);
            lines.iter().try_for_each(|line| output.record(line))?;
        }
    }

    match divergence {
        Some(Divergence { zxid, what, .. }) => Err(Failure::failed(format!(
            "{instance} would have answered differently at entry {zxid} ({what})"
        ))),
        None if *calls == 0 => {
            output.remark(&format!(
                "quorate: the recording has no call of {instance}: nothing was compared"
            ));
            Ok(())
        }
        None => Ok(()),
    }
}

fn facts_json(facts: &Facts) -> Value {
    let head = &facts.head;
    json!({
        "cluster": format!("{:032x}", head.cluster),
        "after": id(facts.from.0),
        "to": id(head.zxid.0),
        "entries": head.entries,
        "digest": head.digest.to_string(),
    })
}

/// Converts bytes to JSON if they are valid JSON, else to text if they are text, else to base64.
fn value(bytes: &[u8]) -> Value {
    match (serde_json::from_slice(bytes), std::str::from_utf8(bytes)) {
        (Ok(value), _) => value,
        (_, Ok(text)) => text.into(),
        _ => json!({"base64": base64::engine::general_purpose::STANDARD.encode(bytes)}),
    }
}

fn answered(answer: &CallAnswer) -> Value {
    match answer {
        Ok(reply) => json!({"reply": value(reply)}),
        Err(failure) => json!({"failure": failure.code.name(), "detail": failure.detail}),
    }
}

fn to_json(output: &VisibleOutput) -> Value {
    match output {
        VisibleOutput::Answer { session, seq, answer } => {
            let mut json = json!({"told": "answer", "session": id(session.0), "seq": seq});
            if let (Some(json), Value::Object(answer)) = (json.as_object_mut(), answered(answer)) {
                json.extend(answer);
            }
            json
        }
        VisibleOutput::Parked { session, seq } => {
            json!({"told": "parked", "session": id(session.0), "seq": seq})
        }
        VisibleOutput::Written { session, seq, text } => {
            json!({"told": "answer", "session": id(session.0), "seq": seq, "reply": text})
        }
        VisibleOutput::Notice { session, payload } => {
            json!({
                "told": "notice",
                "session": id(session.0),
                "payload": payload.as_deref().map(value),
            })
        }
        VisibleOutput::Event { path, payload } => {
            json!({"told": "event", "path": path, "payload": value(payload)})
        }
        VisibleOutput::Activated(Ok(())) => json!({"told": "activated"}),
        VisibleOutput::Activated(Err(failure)) => {
            json!({"told": "refused", "failure": failure.code.name(), "detail": failure.detail})
        }
    }
}

pub(super) fn diverged(divergence: &Divergence) -> Value {
    let Divergence { zxid, what, session, call, recorded, against } = divergence;
    json!({
        "zxid": id(zxid.0),
        "entry": what,
        "session": session.map(|session| id(session.0)),
        "method": call.as_ref().map(|(method, _)| method),
        "arguments": call.as_ref().map(|(_, args)| value(args)),
        "recorded": recorded.iter().map(to_json).collect::<Vec<_>>(),
        "against": against.iter().map(to_json).collect::<Vec<_>>(),
    })
}

/// Returns the difference as text lines for people: the entry after `title`, and the outputs of the
/// two runs after their `names`.
pub(super) fn lines(divergence: &Divergence, title: &str, names: [&str; 2]) -> Vec<String> {
    let Divergence { zxid, what, session, call, recorded, against } = divergence;
    let by = session.map(|session| format!(" of session {session}")).unwrap_or_default();
    let call = call
        .as_ref()
        .map(|(method, args)| format!(": {method} {}", value(args)))
        .unwrap_or_default();
    let mut lines = vec![format!("{title}: {zxid}, {what}{by}{call}")];
    for (who, all) in names.into_iter().zip([recorded, against]) {
        lines.extend(all.iter().map(|output| format!("  {who:<9} {}", to_json(output))));
        if all.is_empty() {
            lines.push(format!("  {who:<9} no such output"));
        }
    }
    lines
}
