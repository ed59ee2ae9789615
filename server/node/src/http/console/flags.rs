//! Feature flags: reading sets with their history, trying a context, and publishing.
//!
//! Whatever is published has passed the checks of `quorate flags set`, and is a version in the
//! history. Not here: editing. The page sends whole documents.

use axum::{
    Json,
    extract::{Path, Query, State},
};
use bytes::Bytes;
use quorate_client::Client;
use quorate_common::{
    audit::without_secret,
    error::RequestError,
    flags::{
        KEPT_DEFAULT, MESSAGE_MAX_BYTES,
        difference::differences,
        history::{self, Commit, HistoryError, Record, Set, Version},
        schema,
    },
    json::{id, stat},
};
use quorate_flags::{Context, FLAGS_ROOT, FlagSet, Kind, SET_NAME_RULE, is_set_name};
use quorate_model::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Refused, Visitor, bad_request, client, writes::Change};

/// Number of flags whose changes are shown. Their number is always complete.
const DIFFERENCES_SHOWN: usize = 100;

impl From<HistoryError> for Refused {
    fn from(error: HistoryError) -> Self {
        let (code, detail) = match error {
            HistoryError::Cluster(error) => return error.into(),
            HistoryError::NoVersion(text) => (Code::NotFound, text),
            HistoryError::NoParent(text) => (Code::NoAuth, text),
            HistoryError::Invalid(text) => (Code::DataInconsistency, text),
        };
        RequestError::new(code, detail).into()
    }
}

#[derive(Deserialize)]
pub(super) struct Place {
    namespace: Option<String>,
}

fn named(client: Client, name: &str) -> Result<Set, Refused> {
    if !is_set_name(name) {
        return Err(bad_request(format!("the name of a flag set has {SET_NAME_RULE}")));
    }
    Ok(Set { client, name: name.into() })
}

async fn for_reading(
    console: &Console,
    visitor: &Visitor,
    namespace: Option<&str>,
    name: &str,
) -> Result<Set, Refused> {
    named(client::reader_in(&console.context, visitor, namespace).await?, name)
}

fn current(state: &history::State) -> Bytes {
    state.document.as_ref().and_then(|node| node.data.clone()).unwrap_or_default()
}

/// Lists the sets.
pub(super) async fn sets(
    State(console): State<Console>,
    visitor: Visitor,
    Query(place): Query<Place>,
) -> Answer {
    let client = client::reader_in(&console.context, &visitor, place.namespace.as_deref()).await?;
    let entries = match client.children(FLAGS_ROOT).with_stat().page().await {
        Err(error) if error.code() == Code::NoNode => Vec::new(),
        page => page?.entries,
    };

    let rows = entries.iter().filter(|entry| is_set_name(&entry.name)).map(|entry| {
        let bytes = entry.stat.as_ref().map(|stat| stat.data_length);
        let changed_ms = entry.stat.as_ref().map(|stat| stat.mtime);
        json!({"set": entry.name, "bytes": bytes, "changed_ms": changed_ms})
    });
    Ok(Json(json!({"sets": rows.collect::<Value>()})))
}

/// Returns the document of a set, what is wrong with it, and its versions, newest first.
pub(super) async fn set(
    State(console): State<Console>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(place): Query<Place>,
) -> Answer {
    let set = for_reading(&console, &visitor, place.namespace.as_deref(), &name).await?;
    let state = set.state().await?;
    if !state.exists() {
        return Err(
            RequestError::new(Code::NotFound, format!("there is no flag set {name}")).into()
        );
    }

    let document = current(&state);
    let text =
        quorate_flags::text(&document).unwrap_or_else(|_| String::from_utf8_lossy(&document));
    let row = |Version { number, record, time_ms }: &Version| {
        let Record { who, message, .. } = record;
        json!({"version": number, "time_ms": time_ms, "who": who, "message": message})
    };
    let is_recorded = state.document.is_some() && state.unrecorded_document().is_none();

    Ok(Json(json!({
        "set": name,
        "document": text,
        "revision": state.written_at().map(|zxid| id(zxid.0)),
        "version": state.newest().filter(|_| is_recorded).map(|newest| newest.number),
        "problems": problems(&console, &state, document.clone()).await,
        "versions": state.versions.iter().rev().map(row).collect::<Value>(),
    })))
}

#[derive(Deserialize)]
pub(super) struct VersionQuery {
    namespace: Option<String>,
    /// Only the changes of this flag.
    flag: Option<String>,
}

/// Returns what a version has changed. For the oldest one that is kept, these are all its flags.
pub(super) async fn version(
    State(console): State<Console>,
    visitor: Visitor,
    Path((name, number)): Path<(String, u32)>,
    Query(query): Query<VersionQuery>,
) -> Answer {
    let set = for_reading(&console, &visitor, query.namespace.as_deref(), &name).await?;
    let versions = set.state().await?.versions;

    let new = set.document(&versions, number).await?;
    let old = match versions.iter().rfind(|version| version.number < number) {
        Some(before) => set.document(&versions, before.number).await?,
        None => Bytes::new(),
    };
    Ok(Json(compare(&console, old, new, query.flag).await))
}

#[derive(Deserialize)]
pub(super) struct Trial {
    namespace: Option<String>,
    flag: String,
    context: Option<String>,
}

/// Returns what an app would get for a context, and the rule that decides it.
pub(super) async fn evaluate(
    State(console): State<Console>,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(trial): Query<Trial>,
) -> Answer {
    let context = Context::from_json(trial.context.as_deref().unwrap_or("{}"));
    let context = context.map_err(|why| bad_request(why.to_string()))?;
    let set = for_reading(&console, &visitor, trial.namespace.as_deref(), &name).await?;
    let document = set.client.get(set.path()).await?.data.unwrap_or_default();
    let now = console.context.seams().clock.wall_ms() / 1_000;

    let evaluate = move || {
        let flags = FlagSet::parse(&document).map_err(|why| bad_request(why.to_string()))?;
        let result = flags.evaluate(&trial.flag, Kind::Any, &context, now);
        let result = result.map_err(|why| bad_request(why.to_string()))?;
        let decision = flags.explain(&trial.flag, &context, now);
        Ok(Json(json!({
            // As text, so that the page shows large numbers as they are.
            "value": result.value.map(Value::to_string),
            "variant": result.variant,
            "reason": result.reason.name(),
            "rule": decision.map(|decision| decision.rule),
        })))
    };
    console.compute(evaluate).await
}

/// A new version of a set.
#[derive(Deserialize)]
pub(super) struct Draft {
    namespace: Option<String>,
    set: String,
    #[serde(flatten)]
    source: Source,
    /// The zxid of the document that the user has seen; none for a new set.
    revision: Option<String>,
    #[serde(default)]
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    Document(String),
    RollbackTo(u32),
}

impl Draft {
    /// Returns the state of the set and the new document.
    ///
    /// Errors: `Conflict` if the set isn't the one that the user has seen.
    async fn read(&self, set: &Set) -> Result<(history::State, Bytes), Refused> {
        let state = set.state().await?;
        if state.written_at().map(|zxid| zxid.0.to_string()) != self.revision {
            return Err(changed_meanwhile(set));
        }

        let document = match &self.source {
            Source::Document(text) => text.trim_start_matches('\u{feff}').to_owned().into(),
            Source::RollbackTo(number) => set.document(&state.versions, *number).await?,
        };
        Ok((state, document))
    }
}

fn changed_meanwhile(set: &Set) -> Refused {
    let detail = format!(
        "another client has changed {} meanwhile, so nothing was written; look at its history, and \
         make your change again",
        set.name
    );
    RequestError::new(Code::Conflict, detail).into()
}

/// Returns what is wrong with a draft, or else what it would change.
pub(super) async fn check(change: Change<Draft>) -> Answer {
    let Change { console, visitor, request: draft, .. } = &change;
    let set = for_reading(console, visitor, draft.namespace.as_deref(), &draft.set).await?;
    let (state, document) = draft.read(&set).await?;

    let problems = problems(console, &state, document.clone()).await;
    if !problems.is_empty() {
        return Ok(Json(json!({"problems": problems})));
    }
    Ok(Json(compare(console, current(&state), document, None).await))
}

/// Publishes a draft.
pub(super) async fn publish(change: Change<Draft>) -> Answer {
    let console = change.console.clone();
    let namespace = change.request.namespace.clone();
    let publish = |client, draft: Draft| async move {
        let set = named(client, &draft.set)?;
        let (state, document) = draft.read(&set).await?;
        let rollback_to = match draft.source {
            Source::RollbackTo(number) => Some(number),
            Source::Document(_) => None,
        };

        let version = commit(&console, &set, &state, document, draft.message, rollback_to).await?;
        Ok(json!({"set": set.name, "version": version}))
    };
    change.make_in(namespace.as_deref(), publish).await
}

/// Publishes what a user has written into the znode of a set, if that has this version. Returns the
/// znode's new stat.
pub(super) async fn publish_znode(
    console: &Console,
    client: Client,
    name: &str,
    document: Bytes,
    version: Option<i32>,
) -> Result<Value, Refused> {
    let set = named(client, name)?;
    let state = set.state().await?;
    let found = state.document.as_ref().map(|node| node.stat.version);
    if version.is_some_and(|seen| seen != -1 && Some(seen) != found) {
        return Err(RequestError::from(Code::BadVersion).into());
    }

    commit(console, &set, &state, document, "changed as a znode".into(), None).await?;
    Ok(set.client.exists(set.path()).await?.as_ref().map(stat).into())
}

/// Checks a document and publishes it. Returns the number of the new version.
async fn commit(
    console: &Console,
    set: &Set,
    state: &history::State,
    document: Bytes,
    message: String,
    rollback_to: Option<u32>,
) -> Result<u32, Refused> {
    if message.len() > MESSAGE_MAX_BYTES {
        let length = message.len();
        let text = format!("the message has {length} bytes; the limit is {MESSAGE_MAX_BYTES}");
        return Err(bad_request(text));
    }
    let problems = problems(console, state, document.clone()).await;
    if !problems.is_empty() {
        return Err(bad_request(format!("the flags are invalid: {}", problems.join("; "))));
    }

    let who = Some(author(&set.client).await?);
    let sha256 = history::sha256(&document);
    let record = Record { who, message, sha256, rollback_to, changed_ms: None };
    // A longer history was chosen with `--keep`, and isn't cut here.
    let keep = state.versions.len().max(KEPT_DEFAULT as usize);
    match set.publish(state, &document, record, keep).await? {
        Commit::Done(version) => Ok(version),
        Commit::Outdated => Err(changed_meanwhile(set)),
    }
}

/// Returns the identities that the user has proved, or else the address.
async fn author(client: &Client) -> Result<String, Refused> {
    let identities = client.who_am_i().await?;
    let (addresses, proven): (Vec<_>, Vec<_>) = identities
        .iter()
        .filter(|identity| identity.scheme != "world")
        .partition(|identity| identity.scheme == "ip");

    let named = if proven.is_empty() { addresses } else { proven };
    let names: Vec<String> = named.into_iter().map(without_secret).collect();
    Ok(format!(
        "{} in the console",
        if names.is_empty() { "a visitor".into() } else { names.join(" ") }
    ))
}

/// Returns what is wrong with a document, by the format of flags and by the set's schema.
async fn problems(console: &Console, state: &history::State, document: Bytes) -> Vec<String> {
    let stored = state.schema.as_ref().and_then(|node| node.data.clone());
    let check = move || {
        if let Err(problems) = quorate_flags::check(&document) {
            return problems.iter().map(ToString::to_string).collect();
        }
        let Some(stored) = stored else { return Vec::new() };

        let text = quorate_flags::text(&document).unwrap_or_default();
        match schema::read(&stored) {
            Ok(schema) => {
                schema::problems(&schema, &serde_json::from_str(&text).unwrap_or_default())
            }
            Err(why) => {
                vec![format!("the schema can't be used: {why}; see `quorate flags schema`")]
            }
        }
    };
    console.compute(check).await
}

/// Returns the differences between two documents, each as lines for people.
async fn compare(console: &Console, old: Bytes, new: Bytes, only: Option<String>) -> Value {
    let compare = move || {
        let mut found = differences(if old.is_empty() { br#"{"flags":{}}"# } else { &old }, &new);
        found.retain(|one| only.as_ref().is_none_or(|flag| *flag == one.name));
        let texts: Value = found.iter().take(DIFFERENCES_SHOWN).map(|one| one.to_text()).collect();
        json!({"count": found.len(), "differences": texts})
    };
    console.compute(compare).await
}
