//! Feature flags. Evaluation doesn't wait for the network: it returns JSON at once, or an error as
//! a value.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding as binding;

use crate::{
    client::{Client, JsonStream, json_stream},
    results::ResultQueue,
    values::CallError,
};

/// How to open a flag set.
#[napi(object, object_to_js = false)]
pub struct FlagsOptions {
    /// Folder for the cache.
    pub cache: Option<String>,
    /// Whose cache it is.
    pub cache_owner: Option<String>,
    /// Attributes for targeting rules, as JSON.
    pub context: Option<String>,
    /// A flag document that is part of the app, for the time before anything else is available.
    pub defaults: Option<Uint8Array>,
}

/// The value of a flag, and the reason for it. The fields are those of `Evaluated` in
/// `quorate-binding`.
#[napi(object, object_from_js = false)]
pub struct Evaluated {
    /// The value as JSON. If it is missing, use the default of the call.
    pub value: Option<String>,
    /// The name of the value's variant.
    pub variant: Option<String>,
    /// The reason, with OpenFeature's name.
    pub reason: &'static str,
    /// The error code, with OpenFeature's name.
    pub error_code: Option<&'static str>,
    /// A description of the error.
    pub error_message: String,
    /// `default`, `cache` or `live`.
    pub source: &'static str,
    /// Maximum age of the value, in ms.
    pub age_ms: Option<f64>,
    /// The flag's metadata as JSON.
    pub metadata: String,
}

impl From<binding::Evaluated> for Evaluated {
    fn from(found: binding::Evaluated) -> Self {
        let binding::Evaluated {
            value,
            variant,
            reason,
            error_code,
            error_message,
            source,
            age_ms,
            metadata,
        } = found;
        Self {
            value,
            variant,
            reason,
            error_code,
            error_message,
            source,
            age_ms: age_ms.map(|age| age as f64),
            metadata,
        }
    }
}

fn answer<T, U: From<T>>(answer: binding::Result<T>) -> Either<U, CallError> {
    match answer {
        Ok(value) => Either::A(value.into()),
        Err(failure) => Either::B(failure.into()),
    }
}

#[napi]
impl Client {
    /// Opens a flag set.
    #[napi(catch_unwind)]
    pub fn flags(&self, set: String, options: FlagsOptions) -> Either<Flags, CallError> {
        let FlagsOptions { cache, cache_owner, context, defaults } = options;
        let defaults = defaults.map(|document| document.to_vec());
        match self.0.flags(&set, binding::FlagsOptions { cache, cache_owner, context, defaults }) {
            Ok(flags) => Either::A(Flags(flags)),
            Err(failure) => Either::B(failure.into()),
        }
    }

    /// Closes the connection until `resume`.
    #[napi(catch_unwind)]
    pub fn pause(&self) {
        self.0.pause();
    }

    /// Connects again after `pause`.
    #[napi(catch_unwind)]
    pub fn resume(&self) {
        self.0.resume();
    }
}

/// The flags of an app.
#[napi]
pub struct Flags(binding::Flags);

#[napi]
impl Flags {
    /// Returns the current values of all flags.
    #[napi(catch_unwind)]
    pub fn snapshot(&self) -> Either<FlagSnapshot, CallError> {
        match self.0.snapshot() {
            Ok(snapshot) => Either::A(FlagSnapshot(snapshot)),
            Err(failure) => Either::B(failure.into()),
        }
    }

    /// Replaces the attributes for targeting rules. Returns an error, or nothing.
    #[napi(catch_unwind)]
    pub fn set_context(&self, json: String) -> Option<CallError> {
        self.0.set_context(&json).err().map(CallError::from)
    }

    /// Returns the status of the flags, as JSON.
    #[napi(catch_unwind)]
    pub fn status(&self) -> Either<String, CallError> {
        answer(self.0.status())
    }

    /// Waits until the values come from the cluster, and not from a cache or defaults. The result
    /// is `false` after the timeout.
    #[napi(catch_unwind)]
    pub fn wait_until_live(&self, queue: &ResultQueue, timeout_ms: u32) -> u32 {
        queue.deliver(self.0.wait_until_live(timeout_ms.into()))
    }

    /// Returns a stream with the names of flags that may have another value, after each change.
    #[napi(catch_unwind)]
    pub fn changes(&self) -> Either<JsonStream, CallError> {
        json_stream(self.0.changes())
    }

    /// Returns a stream of whether the values have stopped following the cluster.
    #[napi(catch_unwind)]
    pub fn staleness(&self) -> Either<JsonStream, CallError> {
        json_stream(self.0.staleness())
    }

    /// Returns a stream of problems that occur from now on.
    #[napi(catch_unwind)]
    pub fn problems(&self) -> Either<JsonStream, CallError> {
        json_stream(self.0.problems())
    }
}

/// All flags at one moment.
#[napi]
pub struct FlagSnapshot(binding::FlagSnapshot);

#[napi]
impl FlagSnapshot {
    /// Evaluates a flag.
    #[napi(catch_unwind)]
    pub fn evaluate(
        &self,
        name: String,
        kind: String,
        context: Option<String>,
    ) -> Either<Evaluated, CallError> {
        answer(self.0.evaluate(&name, &kind, context.as_deref()))
    }

    /// Returns why the cluster refuses the flags, once for each refusal.
    #[napi(catch_unwind)]
    pub fn take_refusal(&self) -> Option<String> {
        self.0.take_refusal()
    }

    /// Returns the names of all flags.
    #[napi(catch_unwind)]
    pub fn names(&self) -> Either<Vec<String>, CallError> {
        answer(self.0.names())
    }
}
