//! [`Service`]: a loop of the client whose functions JavaScript runs.
//!
//! Not here: running and cancelling them, which `lib/service.js` does.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding as binding;

use crate::{
    client::{JsonStream, json_stream},
    lease::{Job, Lease},
    results::ResultQueue,
    values::CallError,
};

/// A running loop.
#[napi]
pub struct Service(pub(crate) binding::Service);

#[napi]
impl Service {
    /// Returns the stream of its events.
    #[napi(catch_unwind)]
    pub fn events(&self) -> Either<JsonStream, CallError> {
        json_stream(self.0.events())
    }

    /// Returns the job of a task.
    #[napi(catch_unwind)]
    pub fn job(&self, task: u32) -> Option<Job> {
        self.0.job(task).map(Job)
    }

    /// Returns the leadership of a task.
    #[napi(catch_unwind)]
    pub fn lease(&self, task: u32) -> Option<Lease> {
        self.0.lease(task).map(Lease)
    }

    /// Whether a task may continue with its partition.
    #[napi(catch_unwind)]
    pub fn owns(&self, task: u32) -> bool {
        self.0.owns(task)
    }

    /// Makes a request for the partition of a task.
    #[napi(catch_unwind)]
    pub fn request(&self, queue: &ResultQueue, task: u32, name: String, args: String) -> u32 {
        queue.deliver(self.0.request(task, &name, &args))
    }

    /// Reports how the function of a task has ended.
    #[napi(catch_unwind)]
    pub fn finish(&self, task: u32, outcome: String, detail: String) {
        self.0.finish(task, &outcome, detail);
    }

    /// Stops the loop in order; with `now`, without the grace period.
    #[napi(catch_unwind)]
    pub fn stop(&self, now: bool) {
        self.0.stop(now);
    }
}
