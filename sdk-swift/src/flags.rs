//! Feature flags. Values, contexts and results are JSON.

use std::sync::Arc;

use quorate_binding as binding;

use crate::{Cancellation, cancellable, client::NativeClient, error::Result, stream::NativeItems};

/// The value of a flag, and the reason for it. The fields are those of [`binding::Evaluated`].
#[derive(uniffi::Record)]
pub struct Evaluated {
    /// The value as JSON. `None`: use the default of the call.
    pub value: Option<String>,
    /// The name of the value's variant.
    pub variant: Option<String>,
    /// The reason, with OpenFeature's name.
    pub reason: String,
    /// The error code, with OpenFeature's name.
    pub error_code: Option<String>,
    /// A description of the error.
    pub error_message: String,
    /// `default`, `cache` or `live`.
    pub source: String,
    /// Maximum age of the value, in ms.
    pub age_ms: Option<u64>,
    /// The flag's metadata as JSON.
    pub metadata: String,
}

impl From<binding::Evaluated> for Evaluated {
    fn from(found: binding::Evaluated) -> Self {
        Self {
            value: found.value,
            variant: found.variant,
            reason: found.reason.into(),
            error_code: found.error_code.map(Into::into),
            error_message: found.error_message,
            source: found.source.into(),
            age_ms: found.age_ms,
            metadata: found.metadata,
        }
    }
}

#[uniffi::export]
impl NativeClient {
    /// Opens a flag set.
    pub fn flags(
        &self,
        set: String,
        cache: Option<String>,
        cache_owner: Option<String>,
        context: Option<String>,
        defaults: Option<Vec<u8>>,
    ) -> Result<Arc<NativeFlags>> {
        Ok(Arc::new(NativeFlags(
            self.0.flags(&set, binding::FlagsOptions { cache, cache_owner, context, defaults })?,
        )))
    }

    /// Closes the connection until [`NativeClient::resume`].
    pub fn pause(&self) {
        self.0.pause();
    }

    /// Connects again after [`NativeClient::pause`].
    pub fn resume(&self) {
        self.0.resume();
    }
}

/// The flags of an app.
#[derive(uniffi::Object)]
pub struct NativeFlags(binding::Flags);

#[uniffi::export]
impl NativeFlags {
    /// Returns the current values of all flags.
    pub fn snapshot(&self) -> Result<Arc<NativeFlagSnapshot>> {
        Ok(Arc::new(NativeFlagSnapshot(self.0.snapshot()?)))
    }

    /// Replaces the attributes for targeting rules.
    pub fn set_context(&self, json: String) -> Result<()> {
        Ok(self.0.set_context(&json)?)
    }

    /// Returns the status of the flags, as JSON.
    pub fn status(&self) -> Result<String> {
        Ok(self.0.status()?)
    }

    /// Waits until the values come from the cluster, and not from a cache or defaults. Returns
    /// `false` after the timeout.
    pub async fn wait_until_live(
        &self,
        timeout_ms: u64,
        cancellation: Arc<Cancellation>,
    ) -> Result<bool> {
        cancellable(&cancellation, self.0.wait_until_live(timeout_ms)).await
    }

    /// Returns a stream with the names of flags that may have another value, after each change.
    pub fn changes(&self) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.changes()?)))
    }

    /// Returns a stream that says when live values stop following the cluster, and start again.
    pub fn staleness(&self) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.staleness()?)))
    }

    /// Returns a stream of problems that occur from now on.
    pub fn problems(&self) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.problems()?)))
    }
}

/// All flags at one moment.
#[derive(uniffi::Object)]
pub struct NativeFlagSnapshot(binding::FlagSnapshot);

#[uniffi::export]
impl NativeFlagSnapshot {
    /// Evaluates a flag.
    pub fn evaluate(
        &self,
        name: String,
        kind: String,
        context: Option<String>,
    ) -> Result<Evaluated> {
        Ok(self.0.evaluate(&name, &kind, context.as_deref())?.into())
    }

    /// Returns the names of all flags.
    pub fn names(&self) -> Result<Vec<String>> {
        Ok(self.0.names()?)
    }
}
