//! [`NativeLease`] and [`NativeJob`]: what a session holds.

use std::sync::Arc;

use quorate_binding as binding;

use crate::{error::Result, stream::NativeItems, uncancellable};

/// A lock, a permit, a leadership, a place at a barrier or a membership.
#[derive(uniffi::Object)]
pub struct NativeLease(pub(crate) binding::Lease);

#[uniffi::export]
impl NativeLease {
    /// Returns the fencing token.
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// Returns the znodes of the grant, one for each key.
    pub fn paths(&self) -> Vec<String> {
        self.0.paths()
    }

    /// Returns the id under which the session holds it.
    pub fn holder(&self) -> String {
        self.0.holder()
    }

    /// Returns the session that holds it.
    pub fn session(&self) -> u64 {
        self.0.session()
    }

    /// Whether a member of a group was a member before.
    pub fn rejoined(&self) -> bool {
        self.0.rejoined()
    }

    /// Whether it is still held, according to the local clock.
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Returns for how long it is certainly still held, in ms.
    pub fn time_left_ms(&self) -> u64 {
        self.0.time_left_ms()
    }

    /// Holds it until it is released or lost, even if no reference is left.
    pub fn hold(&self) {
        self.0.retain();
    }

    /// Waits until it is lost, and returns the reason; nil if it is released first.
    pub async fn lost(&self) -> Result<Option<String>> {
        uncancellable(self.0.lost()).await
    }

    /// Releases it.
    pub async fn release(&self) -> Result<()> {
        uncancellable(self.0.release()).await
    }

    /// Keeps it until the session ends, instead of releasing it.
    pub async fn keep(&self) -> Result<()> {
        uncancellable(self.0.keep()).await
    }

    /// Returns the stream of orders for a member of an assignment.
    pub fn orders(&self) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.orders()?)))
    }
}

/// An item of a queue that this session is processing.
#[derive(uniffi::Object)]
pub struct NativeJob(pub(crate) binding::Job);

#[uniffi::export]
impl NativeJob {
    /// Returns the item's id.
    pub fn id(&self) -> String {
        self.0.id()
    }

    /// Returns the fencing token of this attempt.
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// Returns the item's data as JSON.
    pub fn data(&self) -> String {
        self.0.data()
    }

    /// Returns the item's priority.
    pub fn priority(&self) -> u64 {
        self.0.priority()
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempts(&self) -> u64 {
        self.0.attempts()
    }

    /// Whether this session still has the item, according to the local clock.
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Returns for how long this session certainly still has the item, in ms.
    pub fn time_left_ms(&self) -> u64 {
        self.0.time_left_ms()
    }

    /// Starts the visibility timeout again.
    pub async fn extend(&self) -> Result<()> {
        uncancellable(self.0.extend()).await
    }

    /// Acknowledges the item, which removes it from the queue.
    pub async fn ack(&self) -> Result<()> {
        uncancellable(self.0.ack()).await
    }

    /// Returns the item to the queue as a failed attempt. The result is whether it has become a
    /// dead letter.
    pub async fn nack(&self, reason: String, delay_ms: Option<u64>) -> Result<bool> {
        uncancellable(self.0.nack(&reason, delay_ms)).await
    }

    /// Leaves it in flight until it is settled or lost, even if no reference is left.
    pub fn hold(&self) {
        self.0.retain();
    }

    /// Extends it in the background from now on. Returns the reason if it is lost already.
    pub fn keep_alive(&self) -> Option<String> {
        self.0.keep_alive()
    }

    /// Waits until it is lost, and returns the reason; nil if it is settled first.
    pub async fn lost(&self) -> Result<Option<String>> {
        uncancellable(self.0.lost()).await
    }

    /// Settles it after its body, and returns the reason if it was lost.
    pub async fn finish(&self, outcome: String, reason: String) -> Result<Option<String>> {
        uncancellable(self.0.finish(&outcome, reason)).await
    }
}

/// Acknowledges several items, and returns the ids of those that were lost.
#[uniffi::export]
pub async fn ack_jobs(jobs: Vec<Arc<NativeJob>>) -> Result<Vec<String>> {
    let call = binding::Job::ack_all(jobs.iter().map(|job| &job.0));
    uncancellable(call).await
}
