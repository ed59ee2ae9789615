//! [`Flags`]: feature flags and settings for the SDKs. Values, contexts and events are JSON texts.

use std::time::Duration;

use futures::StreamExt;
use quorate_client::flags::{
    Context, Flags as CoreFlags, Kind, Resolution, Snapshot as CoreSnapshot,
};
use serde_json::{Value, json};

use crate::{
    call::Call,
    client::Client,
    process::{ProcessBound, runtime},
    stream::Batches,
    values::{Failure, Result},
};

/// How to open a flag set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlagsOptions {
    /// Folder of the cache. `None`: nothing is cached.
    pub cache: Option<String>,
    /// What targeting rules know about the user or device: a JSON object.
    pub context: Option<String>,
    /// A flag document that is part of the app.
    pub defaults: Option<Vec<u8>>,
}

/// The value of a flag, and why it is this one.
#[derive(Clone, Debug, PartialEq)]
pub struct Evaluated {
    /// The value as JSON; `None` if the default in the call is used.
    pub value: Option<String>,
    /// The name of the value's variant.
    pub variant: Option<String>,
    /// The reason as OpenFeature names it.
    pub reason: &'static str,
    /// The error's code as OpenFeature names it, or `None`.
    pub error_code: Option<&'static str>,
    /// What is wrong; empty if nothing is.
    pub error_message: String,
    /// `default`, `cache` or `live`.
    pub source: &'static str,
    /// How old the value may be.
    pub age_ms: Option<u64>,
    /// The flag's metadata as a JSON object.
    pub metadata: String,
}

impl From<Resolution> for Evaluated {
    fn from(found: Resolution) -> Self {
        Self {
            value: found.value.map(|value| value.to_string()),
            variant: found.variant,
            reason: found.reason,
            error_code: found.error.as_ref().map(|error| error.code()),
            error_message: found.error.map(|error| error.to_string()).unwrap_or_default(),
            source: found.source.name(),
            age_ms: found.age.map(milliseconds),
            metadata: Value::Object(found.metadata).to_string(),
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

fn context(json: &str) -> Result<Context> {
    Context::from_json(json).map_err(|message| Failure::argument("context", &message))
}

impl Client {
    /// Opens a flag set. Returns at once, with the cached values if there are some.
    ///
    /// Errors: `BadArguments`.
    pub fn flags(&self, set: &str, options: FlagsOptions) -> Result<Flags> {
        let _runtime = runtime().enter();
        let mut opening = self.connection()?.flags(set);
        if let Some(folder) = options.cache {
            opening = opening.cache(folder);
        }
        if let Some(json) = options.context {
            opening = opening.context(context(&json)?);
        }
        if let Some(document) = options.defaults {
            opening = opening.defaults(document);
        }
        Ok(Flags(ProcessBound::new(opening.open()?)))
    }
}

/// The flags of an app. Evaluation never fails because of a document, a cache or the network.
pub struct Flags(ProcessBound<CoreFlags>);

impl Flags {
    /// All values as they are now: they stay the same for as long as it is kept.
    ///
    /// Errors: `Forked`, as all others here.
    pub fn snapshot(&self) -> Result<FlagSnapshot> {
        Ok(FlagSnapshot(ProcessBound::new(self.0.get()?.snapshot())))
    }

    /// Replaces what targeting rules know about the user or device.
    ///
    /// Errors: `BadArguments` if it isn't a JSON object.
    pub fn set_context(&self, json: &str) -> Result<()> {
        self.0.get()?.set_context(context(json)?);
        Ok(())
    }

    /// A JSON object with `source`, `age_ms`, `version` (a text) and `problem`.
    pub fn status(&self) -> Result<String> {
        let status = self.0.get()?.status();
        let version = status.version.map(|version| version.0.to_string());
        let age = status.age.map(milliseconds);
        let status_json = json!({
            "source": status.source.name(),
            "age_ms": age,
            "version": version,
            "problem": status.problem,
        });
        Ok(status_json.to_string())
    }

    /// Waits until the values come from the cluster. `false`: not within this time.
    pub fn wait_until_live(&self, timeout_ms: u64) -> Call<bool> {
        match self.0.get() {
            Err(failure) => Call::finished(Err(failure)),
            Ok(flags) => {
                let flags = flags.clone();
                Call::start(async move {
                    Ok(flags.wait_until_live(Duration::from_millis(timeout_ms)).await)
                })
            }
        }
    }

    /// The names of flags that may have another value, after each change: JSON arrays.
    pub fn changes(&self) -> Result<Batches<String>> {
        Ok(Batches::new(self.0.get()?.changes().map(|names| Ok(json!(names).to_string()))))
    }

    /// `true` when live values no longer follow the cluster, and `false` when they do again: JSON.
    pub fn staleness(&self) -> Result<Batches<String>> {
        Ok(Batches::new(self.0.get()?.staleness().map(|is_stale| Ok(is_stale.to_string()))))
    }

    /// The problems that occur from now on, as messages for users: JSON texts.
    pub fn problems(&self) -> Result<Batches<String>> {
        Ok(Batches::new(self.0.get()?.problems().map(|problem| Ok(json!(problem).to_string()))))
    }
}

/// All flags as they were at one moment.
pub struct FlagSnapshot(ProcessBound<CoreSnapshot>);

impl FlagSnapshot {
    /// The value of a flag. `kind`: `boolean`, `string`, `integer`, `float`, `object` or `any`;
    /// `context`: a JSON object that adds to the context of the flags.
    ///
    /// Errors: `BadArguments` for an unknown kind, and for a context that isn't a JSON object;
    /// `Forked`.
    pub fn evaluate(&self, name: &str, kind: &str, more: Option<&str>) -> Result<Evaluated> {
        let kind: Kind =
            kind.parse().map_err(|message: String| Failure::argument("kind", &message))?;
        let more = more.map(context).transpose()?;
        Ok(self.0.get()?.resolve(name, kind, more.as_ref()).into())
    }

    /// The names of all flags, in order.
    ///
    /// Errors: `Forked`.
    pub fn names(&self) -> Result<Vec<String>> {
        Ok(self.0.get()?.names())
    }
}
