//! `key watch`: prints every change of the keys with a prefix, in order, until interrupted.
//!
//! If its node fails, it goes on at another one from the next revision, so nothing is missed or
//! repeated. Not here: the stream itself (`reading.rs`).

use std::time::Duration;

use quorate_etcd_proto::mvccpb::Event;
use quorate_keys::{KeyRange, Revision};

use super::{Connection, Watch, to_json};
use crate::{
    Globals,
    exit::{Exit, Outcome},
    output::Output,
};

/// The pause before the next node is tried.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// A table shows this much of a value, in bytes.
const VALUE_SHOWN_BYTES: usize = 200;

pub(super) async fn run(globals: &Globals, range: &KeyRange, start: Revision) -> Outcome {
    tokio::select! {
        ended = follow(globals, range, start) => ended,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

async fn open(globals: &Globals, range: &KeyRange, start: Revision, node: usize) -> Outcome<Watch> {
    Watch::open(&Connection::to_cluster(globals, node).await?, range, start).await
}

async fn follow(globals: &Globals, range: &KeyRange, start: Revision) -> Outcome {
    let output = globals.output();
    let mut node = 0;
    let mut watch = open(globals, range, start, node).await?;
    output.remark(&format!("Watching from revision {}.", watch.reached() + 1));

    loop {
        let lost = match watch.next().await {
            Ok(events) => {
                events.iter().try_for_each(|event| print(output, event))?;
                continue;
            }
            Err(failure) if failure.exit == Exit::Unreachable => failure,
            Err(failure) => return Err(failure),
        };

        let next = watch.reached() + 1;
        output.remark(&format!("Connection lost ({lost}); going on from revision {next}."));
        watch = loop {
            node += 1;
            match open(globals, range, next, node).await {
                Err(failure) if failure.exit == Exit::Unreachable => {
                    tokio::time::sleep(RECONNECT_PAUSE).await;
                }
                opened => break opened?,
            }
        };
    }
}

fn print(output: Output, event: &Event) -> Outcome {
    let Some(version) = &event.kv else { return Ok(()) };
    let kind = if version.version == 0 { "delete" } else { "put" };

    if output.is_json() {
        let mut fields = to_json(version);
        fields["kind"] = kind.into();
        return output.record(&fields.to_string());
    }

    let key = String::from_utf8_lossy(&version.key);
    let value =
        String::from_utf8_lossy(&version.value[..version.value.len().min(VALUE_SHOWN_BYTES)]);
    let rest = if version.value.len() > VALUE_SHOWN_BYTES { "..." } else { "" };
    output.record(format!("{} {kind} {key} {value}{rest}", version.mod_revision).trim_end())
}
