//! `watch`: prints every change of a znode, or of all znodes below it, in order, until interrupted.
//!
//! Reconnects and failed nodes cause no missing and no duplicate changes. If the cluster's history
//! doesn't go back far enough, a line says so (`resync`). In JSON, each change is an object on its
//! own line. Its `zxid` and `index` can be passed to `--from` to continue a watch later. Not here:
//! a session, because a watch holds nothing in the cluster.

use clap::Args;
use quorate_client::WatchItem;
use quorate_model::{EventKind, Zxid};
use serde_json::json;

use crate::{
    Globals, connect,
    exit::{Failure, Outcome},
    output::{self, id},
};

/// Arguments of `watch`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Example: quorate watch / --recursive -o json")]
pub struct WatchArgs {
    /// Path of the znode. It doesn't have to exist yet.
    path: String,
    /// Watch everything below it, too.
    #[arg(long, short)]
    recursive: bool,
    /// Begin after this zxid, or after zxid.index of an event.
    #[arg(long, value_name = "ZXID[.INDEX]", value_parser = position)]
    from: Option<(Zxid, Option<u32>)>,
    /// Show the data, as of the time of delivery.
    #[arg(long)]
    values: bool,
    /// Show changes of ACLs, too.
    #[arg(long)]
    acls: bool,
    /// Exit after this many changes.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

fn position(text: &str) -> Result<(Zxid, Option<u32>), String> {
    let wrong = |_| "expected a zxid, or zxid.index as an event shows them".to_owned();
    match text.split_once('.') {
        Some((zxid, index)) => {
            Ok((Zxid(zxid.parse().map_err(wrong)?), Some(index.parse().map_err(wrong)?)))
        }
        None => Ok((Zxid(text.parse().map_err(wrong)?), None)),
    }
}

/// Watches until interrupted.
///
/// Errors: those of the cluster; Unreachable if no node is found at the start.
pub async fn run(globals: &Globals, args: WatchArgs) -> Outcome {
    let output = globals.output();
    // A client without a session can't lose it, so the watch continues however many nodes fail.
    let client = connect::reader(globals).await?;

    let mut watching = client.watch(&args.path);
    if args.recursive {
        watching = watching.recursive();
    }
    if let Some(from) = args.from {
        watching = watching.from_position(from);
    }
    if args.values {
        watching = watching.with_values();
    }
    if args.acls {
        watching = watching.acl_events();
    }

    let mut watch = watching.await?;
    let after = args.from.map_or_else(|| watch.established(), |(zxid, _)| zxid);
    output
        .remark(&format!("watching {} for changes after zxid {after}; Ctrl-C ends it", args.path));

    let mut left = args.count;
    while left != Some(0) {
        let item = tokio::select! {
            item = watch.next() => item,
            _ = tokio::signal::ctrl_c() => return Ok(()),
        };
        let (event, value) = match item {
            Some(Ok(WatchItem::Event { event, value })) => (event, value),
            Some(Ok(WatchItem::Resync { zxid })) => {
                if output.is_json() {
                    output.line(&json!({"kind": "resync", "zxid": id(zxid.0)}).to_string())?;
                } else {
                    output.line(&format!(
                        "{zxid}  RESYNC   changes up to here may have been missed: read again"
                    ))?;
                }
                continue;
            }
            Some(Err(error)) => return Err(error.into()),
            None => return Err(Failure::failed("the watch has ended")),
        };

        let value = value.map(|(data, _)| data);
        if output.is_json() {
            let mut line = json!({
                "zxid": id(event.zxid.0),
                "index": event.index,
                "kind": kind(event.kind),
                "path": event.path,
                "stat": output::stat(&event.stat),
            });
            if let (Some(value), Some(fields)) = (&value, line.as_object_mut()) {
                let (data, encoding) = output::data(value.as_deref());
                fields.insert("data".into(), data);
                fields.insert("encoding".into(), encoding);
            }
            output.line(&line.to_string())?;
        } else {
            let text = value
                .flatten()
                .map(|data| format!("  {}", String::from_utf8_lossy(&data).escape_debug()));
            let place = format!("{}.{}", event.zxid, event.index);
            output.record(&format!(
                "{place}  {:<8} {}{}",
                kind(event.kind),
                event.path,
                text.unwrap_or_default()
            ))?;
        }

        left = left.map(|left| left - 1);
    }
    Ok(())
}

fn kind(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Created => "created",
        EventKind::Deleted => "deleted",
        EventKind::DataChanged => "changed",
        EventKind::ChildrenChanged => "children",
        EventKind::AclChanged => "acl",
        EventKind::Emitted => "emitted",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_read_as_events_print_them() {
        assert_eq!(position("12"), Ok((Zxid(12), None)));
        assert_eq!(position("12.3"), Ok((Zxid(12), Some(3))));
        assert!(position("x").is_err() && position("1.x").is_err() && position("-1").is_err());
    }
}
