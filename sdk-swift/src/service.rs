//! [`NativeService`]: a loop of the client whose functions Swift runs.
//!
//! Not here: running and cancelling them, which `Service.swift` does.

use std::sync::Arc;

use quorate_binding as binding;

use crate::{
    Cancellation, cancellable,
    error::Result,
    lease::{NativeJob, NativeLease},
    stream::NativeItems,
};

/// A running loop.
#[derive(uniffi::Object)]
pub struct NativeService(pub(crate) binding::Service);

#[uniffi::export]
impl NativeService {
    /// Returns the stream of its events.
    pub fn events(&self) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.events()?)))
    }

    /// Returns the job of a task.
    pub fn job(&self, task: u32) -> Option<Arc<NativeJob>> {
        self.0.job(task).map(|job| Arc::new(NativeJob(job)))
    }

    /// Returns the leadership of a task.
    pub fn lease(&self, task: u32) -> Option<Arc<NativeLease>> {
        self.0.lease(task).map(|lease| Arc::new(NativeLease(lease)))
    }

    /// Whether a task may continue with its partition.
    pub fn owns(&self, task: u32) -> bool {
        self.0.owns(task)
    }

    /// Makes a request for the partition of a task.
    pub async fn request(
        &self,
        task: u32,
        name: String,
        args: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<String> {
        cancellable(&cancellation, self.0.request(task, &name, &args)).await
    }

    /// Reports how the function of a task has ended.
    pub fn finish(&self, task: u32, outcome: String, detail: String) {
        self.0.finish(task, &outcome, detail);
    }

    /// Stops the loop in order; with `now`, without the grace period.
    pub fn stop(&self, now: bool) {
        self.0.stop(now);
    }
}
