//! The settings of a user. Options, values and events are JSON.

use std::sync::Arc;

use quorate_binding as binding;

use crate::{Cancellation, cancellable, client::NativeClient, error::Result, stream::NativeItems};

#[uniffi::export]
impl NativeClient {
    /// Prepares the settings of an app.
    pub fn settings(&self, app: String, options: String) -> Result<Arc<NativeSettings>> {
        Ok(Arc::new(NativeSettings(self.0.settings(&app, &options)?)))
    }
}

/// The settings of one user.
#[derive(uniffi::Object)]
pub struct NativeSettings(binding::Settings);

#[uniffi::export]
impl NativeSettings {
    /// Reads the store, and returns the user.
    pub async fn start(&self, cancellation: Arc<Cancellation>) -> Result<String> {
        cancellable(&cancellation, self.0.open()).await
    }

    /// Makes a request that doesn't wait for the network.
    pub fn request(&self, name: String, argument: String) -> Result<String> {
        Ok(self.0.request(&name, &argument)?)
    }

    /// Returns a stream by its name.
    pub fn stream(&self, name: String) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.stream(&name)?)))
    }

    /// Waits until the cluster has handled all changes.
    pub async fn flush(&self, timeout_ms: u64, cancellation: Arc<Cancellation>) -> Result<()> {
        cancellable(&cancellation, self.0.flush(timeout_ms)).await
    }
}
