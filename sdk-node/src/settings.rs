//! The settings of a user. Values and events are JSON; errors are returned as values.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding as binding;

use crate::{
    client::{Client, JsonStream, json_stream},
    results::ResultQueue,
    values::CallError,
};

#[napi]
impl Client {
    /// Prepares the settings of an app.
    #[napi(catch_unwind)]
    pub fn settings(&self, app: String, options: String) -> Either<Settings, CallError> {
        match self.0.settings(&app, &options) {
            Ok(settings) => Either::A(Settings(settings)),
            Err(failure) => Either::B(failure.into()),
        }
    }
}

/// The settings of one user.
#[napi]
pub struct Settings(binding::Settings);

#[napi]
impl Settings {
    /// Reads the store. The result is the user.
    #[napi(catch_unwind)]
    pub fn open(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.open())
    }

    /// Makes a request that doesn't wait for the network.
    #[napi(catch_unwind)]
    pub fn request(&self, name: String, argument: String) -> Either<String, CallError> {
        self.0.request(&name, &argument).map_or_else(|failure| Either::B(failure.into()), Either::A)
    }

    /// Returns a stream by its name.
    #[napi(catch_unwind)]
    pub fn stream(&self, name: String) -> Either<JsonStream, CallError> {
        json_stream(self.0.stream(&name))
    }

    /// Waits until the cluster has handled all changes.
    #[napi(catch_unwind)]
    pub fn flush(&self, queue: &ResultQueue, timeout_ms: u32) -> u32 {
        queue.deliver(self.0.flush(timeout_ms.into()))
    }
}
