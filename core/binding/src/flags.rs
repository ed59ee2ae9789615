//! [`Flags`]: feature flags and settings for the SDKs. Values, contexts and events are JSON texts.
//!
//! Flags need no session, so they work in a forked child: it begins with the values of its parent,
//! and connects by itself.

use std::{io, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture};
use quorate_client::{
    Client as CoreClient,
    flags::{Context, Flags as CoreFlags, Kind, Resolution, Snapshot as CoreSnapshot},
    transport::{Connect, Io},
};
use serde_json::{Value, json};

use crate::{
    call::Call,
    client::Client,
    options::ConnectOptions,
    process::{PerProcess, runtime},
    stream::Batches,
    values::{Failure, Result},
};

/// How to open a flag set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlagsOptions {
    /// Folder of the cache. `None`: nothing is cached.
    pub cache: Option<String>,
    /// Whose cache it is. `None`: that of the client's credentials.
    pub cache_owner: Option<String>,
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
    /// The metadata of the flag and its set, as a JSON object.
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
        let connection = self.connection()?;
        let mut opening = connection.flags(set);
        if let Some(folder) = options.cache {
            opening = opening.cache(folder);
        }
        if let Some(name) = options.cache_owner {
            opening = opening.cache_owner(name);
        }
        if let Some(json) = options.context {
            opening = opening.context(context(&json)?);
        }
        if let Some(document) = options.defaults {
            opening = opening.defaults(document);
        }

        Ok(Flags {
            core: PerProcess::new(opening.open()?),
            target: connection.target.clone(),
            options: connection.options.clone(),
        })
    }
}

/// The flags of an app. Evaluation never fails because of a document, a cache or the network.
pub struct Flags {
    core: PerProcess<CoreFlags>,
    /// How a forked child connects.
    target: String,
    options: ConnectOptions,
}

/// Refuses every connection, with the reason why a client could not be made.
struct Unusable(String);

impl Connect for Unusable {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>> {
        std::future::ready(Err(io::Error::other(self.0.clone()))).boxed()
    }
}

impl Flags {
    /// Returns the flags of this process. The first call in a forked child opens them there.
    fn core(&self) -> &CoreFlags {
        self.core.get(|parent| {
            let _runtime = runtime().enter();
            let opening = parent.after_fork(&self.child_client());
            opening.open().expect("the parent has opened them with the same options")
        })
    }

    fn child_client(&self) -> CoreClient {
        let builder = self.options.clone().into_builder();
        let client =
            builder.and_then(|builder| Ok(builder.sessionless().connect_lazy(&self.target)?));

        // A child that can't read a certificate keeps its values, and the status says why.
        client.unwrap_or_else(|failure| {
            let builder = CoreClient::builder().connector(Arc::new(Unusable(failure.message)));
            builder.sessionless().connect_lazy("unusable").expect("it is a host name")
        })
    }

    /// All values as they are now: they stay the same for as long as it is kept.
    pub fn snapshot(&self) -> Result<FlagSnapshot> {
        Ok(FlagSnapshot(PerProcess::new(self.core().snapshot())))
    }

    /// Replaces what targeting rules know about the user or device.
    ///
    /// Errors: `BadArguments` if it isn't a JSON object.
    pub fn set_context(&self, json: &str) -> Result<()> {
        self.core().set_context(context(json)?);
        Ok(())
    }

    /// A JSON object with `source`, `age_ms`, `version` (a text) and `problem`.
    pub fn status(&self) -> Result<String> {
        let status = self.core().status();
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
        let flags = self.core().clone();
        Call::start(
            async move { Ok(flags.wait_until_live(Duration::from_millis(timeout_ms)).await) },
        )
    }

    /// The names of flags that may have another value, after each change: JSON arrays.
    pub fn changes(&self) -> Result<Batches<String>> {
        Ok(Batches::new(self.core().changes().map(|names| Ok(json!(names).to_string()))))
    }

    /// `true` when live values no longer follow the cluster, and `false` when they do again: JSON.
    pub fn staleness(&self) -> Result<Batches<String>> {
        Ok(Batches::new(self.core().staleness().map(|is_stale| Ok(is_stale.to_string()))))
    }

    /// The problems that occur from now on, as messages for users: JSON texts.
    pub fn problems(&self) -> Result<Batches<String>> {
        Ok(Batches::new(self.core().problems().map(|problem| Ok(json!(problem).to_string()))))
    }
}

/// All flags as they were at one moment.
pub struct FlagSnapshot(PerProcess<CoreSnapshot>);

impl FlagSnapshot {
    fn core(&self) -> &CoreSnapshot {
        self.0.get(CoreSnapshot::copy_after_fork)
    }

    /// The value of a flag. `kind`: `boolean`, `string`, `integer`, `float`, `object` or `any`;
    /// `context`: a JSON object that adds to the context of the flags.
    ///
    /// Errors: `BadArguments` for an unknown kind, and for a context that isn't a JSON object.
    pub fn evaluate(&self, name: &str, kind: &str, more: Option<&str>) -> Result<Evaluated> {
        let kind: Kind =
            kind.parse().map_err(|message: String| Failure::argument("kind", &message))?;
        let more = more.map(context).transpose()?;
        Ok(self.core().resolve(name, kind, more.as_ref()).into())
    }

    /// Returns why the cluster refuses the flags, once for each refusal, for the program's log.
    pub fn take_refusal(&self) -> Option<String> {
        self.core().take_refusal()
    }

    /// The names of all flags, in order.
    pub fn names(&self) -> Result<Vec<String>> {
        Ok(self.core().names())
    }
}
