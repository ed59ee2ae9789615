//! Publishes a file or an older version of a flag set, and stores its JSON Schema.
//!
//! Not here: how a set and its history are stored (`history.rs`).

use bytes::Bytes;
use quorate_client::model::{Code, access::Permission};
use serde_json::json;

use super::{
    arguments::Entry,
    difference::changed_flags,
    history::{self, Commit, Record, Set, State},
    identity::{current_identity, explained},
    invalid, listed, print_document, read_file, schema, unknown_set, with_problems,
};
use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
    large_files,
    output::Output,
};

/// How often `set` starts again if the schema was changed or a document was removed at the same
/// time.
const ATTEMPTS: usize = 10;

/// What is published.
pub(super) enum Source {
    /// A document that was already checked.
    File(Bytes),
    /// A version in the history.
    Version(u32),
}

/// Publishes a document as the new version of a set.
///
/// Errors: Usage for an invalid document; Conflict if another client was faster; NotFound for an
/// unknown version.
pub(super) async fn publish(
    globals: &Globals,
    name: String,
    source: Source,
    expected: Option<u32>,
    entry: Entry,
) -> Outcome {
    let set = Set { client: connect::writer(globals).await?, name };
    let done = publish_with(globals.output(), &set, source, expected, entry).await;
    let done = explained(globals, &set, &[Permission::Read, Permission::Write], done).await;
    set.client.close().await;
    done
}

async fn publish_with(
    output: Output,
    set: &Set,
    source: Source,
    expected: Option<u32>,
    entry: Entry,
) -> Outcome {
    let name = &set.name;
    let mut state = set.state().await?;
    let read_at = state.written_at();
    let read_version = state.newest().map(|newest| newest.number);
    if let Some(expected) = expected
        && (read_version != Some(expected) || state.unrecorded_document().is_some())
    {
        return Err(newer_version_error(name, Some(expected), &state));
    }

    let (document, message, rollback_to) = match source {
        Source::File(document) => (document, entry.message, None),
        Source::Version(_) if !state.exists() => return Err(unknown_set(set).await),
        Source::Version(number) => {
            let document = set.document(&state.versions, number).await?;
            quorate_flags::check(&document)
                .map_err(|problems| invalid(&format!("version {number} of {name}"), &problems))?;
            let message = if entry.message.is_empty() {
                format!("rollback to version {number}")
            } else {
                entry.message
            };
            (document, message, Some(number))
        }
    };

    let current = state.document.as_ref().map(|node| node.bytes());
    if current == Some(&document) {
        if output.is_json() {
            return output.show(&json!({"set": name, "version": read_version, "published": false}));
        }
        return output.line(&format!("{name} has this document already; nothing was written"));
    }

    let changed = changed_flags(current.unwrap_or_default(), &document);
    let who = Some(current_identity(&set.client).await?);
    let record =
        Record { who, message, sha256: history::sha256(&document), rollback_to, changed_ms: None };

    for attempt in 0..ATTEMPTS {
        if state.written_at() != read_at {
            return Err(newer_version_error(name, read_version, &state));
        }
        check_schema(name, &state, &document)?;
        if attempt == 0 {
            output.remark(&format!("Changed flags: {}", listed(&changed)));
        }
        match set.publish(&state, &document, record.clone(), entry.keep as usize).await? {
            Commit::Done(version) if output.is_json() => {
                let result = json!({
                    "set": name,
                    "version": version,
                    "published": true,
                    "changed_flags": changed,
                });
                return output.show(&result);
            }
            Commit::Done(version) => {
                return output.line(&format!("{name} has version {version} now"));
            }
            Commit::Outdated => state = set.state().await?,
        }
    }

    let text = format!(
        "{name} was not changed: its schema or its history changed {ATTEMPTS} times meanwhile; try \
         again"
    );
    Err(Failure::new(Exit::Conflict, text))
}

/// The error for a change that another client has made since `version`.
fn newer_version_error(name: &str, version: Option<u32>, now: &State) -> Failure {
    let what = match now.newest() {
        _ if now.document.is_none() => "it doesn't exist".to_owned(),
        Some(newest) if now.unrecorded_document().is_none() => {
            let Record { who, message, .. } = &newest.record;
            let by = who.as_ref().map(|who| format!(" by {who}")).unwrap_or_default();
            let why = if message.is_empty() { String::new() } else { format!(": {message:?}") };
            format!("it has version {}{by}{why}", newest.number)
        }
        _ => "it was changed without `quorate flags`".into(),
    };

    let look = match version {
        Some(version) if now.versions.iter().any(|stored| stored.number == version) => {
            format!("diff {name} {version}")
        }
        _ => format!("log {name}"),
    };
    let text = format!(
        "another client changed {name} before you: {what}. Nothing was written. See the change \
         with `quorate flags {look}`, add it to your file if needed, and publish again"
    );
    Failure::new(Exit::Conflict, text)
}

fn check_schema(name: &str, state: &State, document: &[u8]) -> Outcome {
    let Some(stored) = &state.schema else { return Ok(()) };
    let schema = schema::read(stored.bytes()).map_err(|why| {
        Failure::failed(format!(
            "the schema of {name} can't be used: {why}; replace it with `quorate flags schema \
             {name} FILE`"
        ))
    })?;

    let document =
        serde_json::from_slice(document).map_err(|error| Failure::usage(error.to_string()))?;
    match schema::problems(&schema, &document) {
        problems if problems.is_empty() => Ok(()),
        problems => Err(with_problems(
            &format!("the document doesn't match the schema of {name}"),
            &problems,
        )),
    }
}

/// Stores, prints or removes the JSON Schema of a set.
///
/// Errors: Usage for an invalid schema; NotFound if there is none.
pub(super) async fn schema(
    globals: &Globals,
    name: String,
    file: Option<String>,
    remove: bool,
) -> Outcome {
    let output = globals.output();
    let Some(change) = (match &file {
        Some(file) => {
            let content = read_file(file)?;
            schema::read(&content).map_err(|why| invalid(file, &[why]))?;
            let text =
                quorate_flags::text(&content).map_err(|problem| invalid(file, &[problem]))?;
            Some(Some(Bytes::from(text.into_owned())))
        }
        None => remove.then_some(None),
    }) else {
        let set = Set { client: connect::reader(globals).await?, name };
        let state =
            explained(globals, &set, &[Permission::Read], set.state().await.map_err(Into::into))
                .await?;
        let stored = state.schema.ok_or_else(|| no_schema(&set.name))?;
        return print_document(output, stored.bytes());
    };

    let set = Set { client: connect::writer(globals).await?, name };
    let done = change_schema(output, &set, change).await;
    let done = explained(globals, &set, &[Permission::Read, Permission::Write], done).await;
    set.client.close().await;
    done
}

async fn change_schema(output: Output, set: &Set, schema: Option<Bytes>) -> Outcome {
    let name = &set.name;
    let path = set.history("/schema");
    let Some(schema) = schema else {
        return match set.client.delete(path).await {
            Err(error) if error.code() == Code::NoNode => Err(no_schema(name)),
            done => Ok(done?),
        };
    };

    set.create_history().await?;
    large_files::put(&set.client, &path, schema).await?;

    let state = set.state().await?;
    if let Some(document) = &state.document
        && let Err(failure) = check_schema(name, &state, document.bytes())
    {
        output.remark(&format!(
            "The schema is stored, but the current version doesn't match it: {failure}"
        ));
    }
    Ok(())
}

fn no_schema(name: &str) -> Failure {
    let text = format!("{name} has no schema; store one with `quorate flags schema {name} FILE`");
    Failure::new(Exit::NotFound, text)
}
