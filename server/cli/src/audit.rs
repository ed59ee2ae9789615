//! `audit`: shows the log of denied requests and of administration.
//!
//! Each node has its own log, so this asks all endpoints. Not here: writing the log to a file
//! (`audit.file`).

use clap::Subcommand;
use futures::{Stream, StreamExt, stream};
use quorate_client::{admin::Admin, hosts::Target, model::Code};
use serde_json::Value;

use crate::{
    Globals,
    access::with_credentials,
    context,
    exit::{Exit, Failure, Outcome},
    output::Output,
};

/// Commands of `audit`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Show the latest entries of all nodes among the endpoints.
    ///
    /// Example: quorate audit tail --follow
    Tail {
        /// Number of entries for each node.
        #[arg(
            short = 'n',
            long,
            default_value_t = 20,
            value_parser = clap::value_parser!(u32).range(1..=1_000)
        )]
        last: u32,
        /// Continue to show new entries.
        #[arg(short, long)]
        follow: bool,
    },
}

/// Runs an `audit` command.
///
/// Errors: Denied without the permission access; Unreachable if no node answers.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let Commands::Tail { last, follow } = command;
    let Target { hosts, tls, .. } = context::target(globals)?;

    let mut entries = Vec::new();
    let mut live = Vec::new();
    let mut refused = None;
    for host in hosts {
        let admin = match &tls {
            Some(tls) => Admin::with_tls(&host, tls.clone())?,
            None => Admin::new(&host)?,
        };
        match with_credentials(globals, admin)?.timeout(globals.timeout()).audit(last, follow).await
        {
            Ok(stream) if follow => live.push(stream.boxed()),
            Ok(stream) => entries.extend(stream.collect::<Vec<_>>().await),
            Err(error) => {
                let failure = Failure::from(error);
                globals.output().remark(&format!("{host}: {failure}"));
                refused = Some(failure);
            }
        }
    }

    if entries.is_empty() && live.is_empty() {
        return refused.map_or(Ok(()), Err);
    }

    let mut lines = entries.into_iter().collect::<Result<Vec<String>, _>>()?;
    // Each line begins with its time.
    lines.sort();
    lines.iter().try_for_each(|line| show(globals.output(), line))?;
    print(globals.output(), stream::select_all(live)).await
}

/// Prints entries until all streams have ended.
///
/// Errors: Denied if a node has ended its stream because the credential or the permission was
/// revoked.
async fn print(
    output: Output,
    mut live: impl Stream<Item = quorate_client::Result<String>> + Unpin,
) -> Outcome {
    while let Some(line) = live.next().await {
        match line {
            Ok(line) => show(output, &line)?,
            Err(error) if matches!(error.code(), Code::NoAuth | Code::AuthFailed) => {
                return Err(error.into());
            }
            // One node is unavailable; continue with the others.
            Err(error) => output.remark(&Failure::from(error).to_string()),
        }
    }
    Ok(())
}

fn show(output: Output, line: &str) -> Outcome {
    if output.is_json() {
        return output.line(line);
    }
    let entry: Value = serde_json::from_str(line)
        .map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    let text = |name: &str| entry[name].as_str().unwrap_or_default();

    // Any client can choose a user name and a path. Quotes keep them from passing for other fields.
    let identities = entry["identities"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let identities =
        identities.map(|who| if who.starts_with("digest:") { quoted(who) } else { who.to_owned() });
    let who = identities.collect::<Vec<_>>().join(",");
    let about =
        if text("event") == "admin" { text("path").to_owned() } else { quoted(text("path")) };

    let what = [text("action"), &about, text("result")].join(" ").replace("  ", " ");
    output.record(&format!(
        "{}  node {}  {}  {who}  {what}",
        text("time"),
        text("node"),
        text("event")
    ))
}

/// Returns a text in quotes if it has a character that separates fields.
fn quoted(text: &str) -> String {
    let separates = |letter: char| letter.is_whitespace() || matches!(letter, ',' | '"');
    if text.contains(separates) { format!("{text:?}") } else { text.to_owned() }
}
