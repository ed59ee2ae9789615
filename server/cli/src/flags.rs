//! `flags`: feature flags and settings, checked, published with a history, and evaluated.
//!
//! | to | read |
//! |---|---|
//! | see the commands and their arguments | `arguments.rs` |
//! | read and write a set with its history | `server/common/src/flags/history.rs` |
//! | publish a document | `publish.rs`, `identity.rs` |
//! | compare two versions | `server/common/src/flags/difference.rs` |
//! | check a document against the set's JSON Schema | `server/common/src/flags/schema.rs` |
//! | read a file in YAML | `yaml.rs` |
//! | evaluate a flag | `evaluate.rs` |
//!
//! Texts from files and from the cluster are printed without control characters, which a terminal
//! would obey.
//!
//! Not here: the format of flags and its evaluation (`core/flags`), and how devices receive them.

use std::{
    fs::File,
    io::{IsTerminal, Read},
};

use bytes::Bytes;
use quorate_client::{
    Client,
    model::{Code, access::Permission},
};
use quorate_common::{
    flags::{
        difference::{self, differences},
        history::{self, Record, Set, State},
        schema,
    },
    printable,
    tls::date,
};
use quorate_flags::{FLAGS_ROOT, MAX_BYTES, Problem};
use serde_json::{Value, json};

use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
    output::Output,
};

mod arguments;
mod evaluate;
mod identity;
mod publish;
mod yaml;

pub use arguments::Commands;
use identity::explained;
use publish::{Source, publish};
use yaml::Definitions;

/// Maximum number of names in a message.
const NAMES_SHOWN: usize = 20;

/// No more of a file is read, in bytes. It is more than a document may have, so that a check can
/// name the size of one that is too large, and `flags eval` can use it.
const FILE_MAX_BYTES: usize = 16 * MAX_BYTES;

/// Runs a command of `flags`.
///
/// Errors: Usage for an invalid document; Conflict if another client published at the same time;
/// NotFound for an unknown set, version or flag; Denied, with the missing grants.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Check { file } => check(output, &file),
        Commands::Set(arguments::Set { set, file, version, entry }) => match read_document(&file) {
            Ok(document) => publish(globals, set, Source::File(document), version, entry).await,
            Err(failure) => Err(failure),
        },
        Commands::Rollback { set, version, entry } => {
            publish(globals, set, Source::Version(version), None, entry).await
        }
        Commands::Get { set, version } => get(globals, set, version).await,
        Commands::Log { set } => log(globals, set).await,
        Commands::Diff { set, from, to } => diff(globals, set, &from, to.as_deref()).await,
        Commands::Eval(arguments) => evaluate::eval(globals, arguments).await,
        Commands::Ls => ls(globals).await,
        Commands::Schema { set, file, remove } => publish::schema(globals, set, file, remove).await,
    }
}

fn check(output: Output, file: &str) -> Outcome {
    match Definitions::read(file, &read_file(file)?).and_then(|definitions| definitions.check()) {
        Ok(flags) if output.is_json() => {
            output.show(&json!({"valid": true, "flags": flags.names().count()}))
        }
        Ok(flags) if flags.names().count() == 1 => output.line(&format!("{file} is valid: 1 flag")),
        Ok(flags) => output.line(&format!("{file} is valid: {} flags", flags.names().count())),
        Err(problems) => {
            if output.is_json() {
                let row = |problem: &Problem| {
                    let Problem { line, column, pointer, message } = problem;
                    json!({"line": line, "column": column, "pointer": pointer, "message": message})
                };
                let rows: Vec<Value> = problems.iter().map(row).collect();
                output.show(&json!({"valid": false, "problems": rows}))?;
            }
            Err(invalid(file, &problems))
        }
    }
}

/// The failure for an invalid document.
fn invalid(what: &str, problems: &[impl ToString]) -> Failure {
    with_problems(&format!("{what} is invalid"), problems)
}

/// The failure for a document with problems, one a line.
fn with_problems(summary: &str, problems: &[impl ToString]) -> Failure {
    let lines: Vec<String> = problems
        .iter()
        .map(|problem| format!("\n  {}", printable::line(&problem.to_string())))
        .collect();
    Failure::usage(format!("{summary}:{}", lines.concat()))
}

/// Reads a file, or standard input for `-`.
///
/// Errors: Usage if it can't be read, or is larger than any document.
fn read_file(file: &str) -> Outcome<Vec<u8>> {
    let unreadable = |error| Failure::usage(format!("{file} can't be read: {error}"));
    let source: Box<dyn Read> = match file {
        "-" => Box::new(std::io::stdin()),
        path => Box::new(File::open(path).map_err(unreadable)?),
    };

    let mut content = Vec::new();
    source.take(FILE_MAX_BYTES as u64 + 1).read_to_end(&mut content).map_err(unreadable)?;
    if content.len() > FILE_MAX_BYTES {
        return Err(Failure::usage(format!(
            "{file} has more than {FILE_MAX_BYTES} bytes; expected at most {MAX_BYTES}: split it \
             into several sets"
        )));
    }
    Ok(content)
}

/// A valid document from a file, as JSON in UTF-8.
fn read_document(file: &str) -> Outcome<Bytes> {
    let definitions = read_definitions(file)?;
    definitions.check().map_err(|problems| invalid(file, &problems))?;
    Ok(definitions.json.into())
}

/// Reads a file with flags in JSON or YAML, without checking the flags.
fn read_definitions(file: &str) -> Outcome<Definitions> {
    Definitions::read(file, &read_file(file)?).map_err(|problems| invalid(file, &problems))
}

async fn get(globals: &Globals, name: String, version: Option<u32>) -> Outcome {
    let output = globals.output();
    let set = Set { client: connect::reader(globals).await?, name };
    let (document, version) = match version {
        Some(version) => {
            let state = known_state(globals, &set).await?;
            (set.document(&state.versions, version).await?, Some(version))
        }
        None => match set.state().await {
            Ok(state) if state.document.is_some() => {
                remark_unrecorded(output, &set.name, &state);
                let recorded = state
                    .newest()
                    .filter(|_| state.unrecorded_document().is_none())
                    .map(|newest| newest.number);
                (state.document.and_then(|node| node.data).unwrap_or_default(), recorded)
            }
            // A device may read the set without its history.
            _ => (current(&set).await?, None),
        },
    };

    if output.is_json() {
        let (document, encoding) = crate::output::data(Some(&document));
        return output.show(&json!({
            "set": set.name,
            "version": version,
            "document": document,
            "encoding": encoding,
        }));
    }
    print_document(output, &document)
}

/// Prints a document as it is stored. On a terminal, without control characters, and with a newline
/// at its end.
fn print_document(output: Output, document: &[u8]) -> Outcome {
    if std::io::stdout().is_terminal() {
        return output.line(String::from_utf8_lossy(document).trim_end_matches('\n'));
    }
    output.raw(document)
}

/// The current document of a set.
///
/// Errors: NotFound, with the sets that there are.
async fn current(set: &Set) -> Outcome<Bytes> {
    match set.client.get(set.path()).await {
        Ok(node) => Ok(node.data.unwrap_or_default()),
        Err(error) if error.code() == Code::NoNode => Err(unknown_set(set).await),
        Err(error) => Err(error.into()),
    }
}

async fn unknown_set(set: &Set) -> Failure {
    // Clients without permission to list the sets only learn that this one doesn't exist.
    let known = match names(&set.client).await {
        Ok(names) if names.is_empty() => {
            "; there are no flag sets yet: create one with `quorate flags set`".to_owned()
        }
        Ok(names) => format!("; there are {}", listed(&names)),
        Err(_) => String::new(),
    };
    Failure::new(Exit::NotFound, format!("there is no flag set {}{known}", set.name))
}

async fn names(client: &Client) -> Outcome<Vec<String>> {
    match client.children(FLAGS_ROOT).await {
        Ok(names) => Ok(names.into_iter().filter(|name| !name.starts_with('.')).collect()),
        Err(error) if error.code() == Code::NoNode => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// Reads a set that has a document or a history.
async fn known_state(globals: &Globals, set: &Set) -> Outcome<State> {
    let state =
        explained(globals, set, &[Permission::Read], set.state().await.map_err(Into::into)).await?;
    if state.exists() { Ok(state) } else { Err(unknown_set(set).await) }
}

fn remark_unrecorded(output: Output, name: &str, state: &State) {
    if state.unrecorded_document().is_some() {
        let next = "the next `quorate flags set` adds the current document to the history";
        output.remark(&format!("{name} was changed without `quorate flags`; {next}."));
    } else if state.document.is_none() {
        output.remark(&format!("{name} was removed; `quorate flags rollback` restores a version."));
    }
}

async fn log(globals: &Globals, name: String) -> Outcome {
    let output = globals.output();
    let set = Set { client: connect::reader(globals).await?, name };
    let state = known_state(globals, &set).await?;
    remark_unrecorded(output, &set.name, &state);

    let rows = state.versions.iter().rev().map(|version| {
        let Record { who, message, sha256, rollback_to, .. } = &version.record;
        if output.is_json() {
            return json!({
                "version": version.number,
                "time_ms": version.time_ms,
                "who": who,
                "message": message,
                "sha256": sha256,
                "rollback_to": rollback_to,
            });
        }
        let time = date(i64::try_from(version.time_ms / 1_000).unwrap_or(i64::MAX));
        // As text, since numbers are aligned to the right.
        json!({
            "version": version.number.to_string(),
            "time": time,
            "who": who.as_deref().map(cell),
            "message": cell(message),
        })
    });
    output.show(&rows.collect::<Value>())
}

async fn diff(globals: &Globals, name: String, from: &str, to: Option<&str>) -> Outcome {
    let output = globals.output();
    let set = Set { client: connect::reader(globals).await?, name };
    let state = known_state(globals, &set).await?;

    let version_or_file = async |text: &str| match text.parse() {
        Ok(number) => Ok(set.document(&state.versions, number).await?),
        Err(_) => read_document(text),
    };
    let now = || state.document.as_ref().and_then(|node| node.data.clone()).unwrap_or_default();
    let (old, new) = match to {
        Some(to) => (version_or_file(from).await?, version_or_file(to).await?),
        None if from.parse::<u32>().is_ok() => (version_or_file(from).await?, now()),
        None => (now(), version_or_file(from).await?),
    };

    let found = differences(&old, &new);
    if output.is_json() {
        return output
            .show(&found.iter().map(|difference| difference.to_json()).collect::<Value>());
    }
    if found.is_empty() {
        output.remark("No flag differs.");
        return Ok(());
    }

    let texts: Vec<String> = found.iter().map(|difference| difference.to_text()).collect();
    output.line(texts.join("\n").trim_end())
}

async fn ls(globals: &Globals) -> Outcome {
    let client = connect::reader(globals).await?;
    let mut rows = Vec::new();
    for name in names(&client).await? {
        if let Some(stat) = client.exists(format!("{FLAGS_ROOT}/{name}")).await? {
            let changed = date(i64::try_from(stat.mtime / 1_000).unwrap_or(i64::MAX));
            rows.push(if globals.output().is_json() {
                json!({"set": name, "bytes": stat.data_length, "changed_ms": stat.mtime})
            } else {
                json!({"set": cell(&name), "bytes": stat.data_length, "changed": changed})
            });
        }
    }
    globals.output().show(&rows)
}

/// Names for a message: the first ones if there are many.
fn listed(names: &[String]) -> String {
    let list = match names.len().saturating_sub(NAMES_SHOWN) {
        0 if names.is_empty() => "none".into(),
        0 => names.join(", "),
        hidden => format!("{} and {hidden} others", names[..NAMES_SHOWN].join(", ")),
    };
    printable::line(&list).into_owned()
}

/// A message on one line, for a table.
fn cell(text: &str) -> String {
    text.replace(['\n', '\t'], " ")
}
