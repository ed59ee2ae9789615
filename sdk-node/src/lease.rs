//! [`Lease`] and [`Job`]: what a session holds.
//!
//! Not here: signals that report a loss, which are in `lib/lease.js`.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding as binding;

use crate::{
    client::{JsonStream, json_stream},
    results::ResultQueue,
    values::CallError,
};

/// A lock, a permit, a leadership, a place at a barrier or a membership.
#[napi]
pub struct Lease(pub(crate) binding::Lease);

#[napi]
impl Lease {
    /// Returns the fencing token.
    #[napi(getter, catch_unwind)]
    pub fn token(&self) -> BigInt {
        self.0.token().into()
    }

    /// Returns the znodes of the grant, one for each key.
    #[napi(getter, catch_unwind)]
    pub fn paths(&self) -> Vec<String> {
        self.0.paths()
    }

    /// Returns the id under which the session holds it.
    #[napi(getter, catch_unwind)]
    pub fn holder(&self) -> String {
        self.0.holder()
    }

    /// Returns the session that holds it.
    #[napi(getter, catch_unwind)]
    pub fn session(&self) -> BigInt {
        self.0.session().into()
    }

    /// For a member of a group: whether it came back within its grace period.
    #[napi(getter, catch_unwind)]
    pub fn rejoined(&self) -> bool {
        self.0.rejoined()
    }

    /// Whether it is still held, according to the local clock.
    #[napi(getter, catch_unwind)]
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Returns for how long it is certainly still held, in ms.
    #[napi(getter, catch_unwind)]
    pub fn time_left_ms(&self) -> f64 {
        self.0.time_left_ms() as f64
    }

    /// Waits until it is lost, and returns the reason; null if it is released first.
    #[napi(catch_unwind)]
    pub fn lost(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.lost())
    }

    /// Releases it.
    #[napi(catch_unwind)]
    pub fn release(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.release())
    }

    /// Keeps it until the session ends, instead of releasing it.
    #[napi(catch_unwind)]
    pub fn keep(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.keep())
    }

    /// Returns the stream of orders for a member of an assignment.
    #[napi(catch_unwind)]
    pub fn orders(&self) -> Either<JsonStream, CallError> {
        json_stream(self.0.orders())
    }
}

/// An item of a queue that this session is processing.
#[napi]
pub struct Job(pub(crate) binding::Job);

#[napi]
impl Job {
    /// Returns the item's id.
    #[napi(getter, catch_unwind)]
    pub fn id(&self) -> String {
        self.0.id()
    }

    /// Returns the fencing token of this attempt.
    #[napi(getter, catch_unwind)]
    pub fn token(&self) -> BigInt {
        self.0.token().into()
    }

    /// Returns the item's data as JSON.
    #[napi(getter, catch_unwind)]
    pub fn data(&self) -> String {
        self.0.data()
    }

    /// Returns the item's priority.
    #[napi(getter, catch_unwind)]
    pub fn priority(&self) -> f64 {
        self.0.priority() as f64
    }

    /// Returns the number of this attempt, from 1.
    #[napi(getter, catch_unwind)]
    pub fn attempts(&self) -> f64 {
        self.0.attempts() as f64
    }

    /// Whether this session still has the item, according to the local clock.
    #[napi(getter, catch_unwind)]
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Returns for how long this session certainly still has the item, in ms.
    #[napi(getter, catch_unwind)]
    pub fn time_left_ms(&self) -> f64 {
        self.0.time_left_ms() as f64
    }

    /// Starts the visibility timeout again.
    #[napi(catch_unwind)]
    pub fn extend(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.extend())
    }

    /// Acknowledges the item, which removes it from the queue.
    #[napi(catch_unwind)]
    pub fn ack(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.ack())
    }

    /// Returns the item to the queue as a failed attempt, with a reason in JSON.
    #[napi(catch_unwind)]
    pub fn nack(&self, queue: &ResultQueue, reason: String, delay_ms: Option<i64>) -> u32 {
        queue
            .deliver(self.0.nack(&reason, delay_ms.map(|ms| u64::try_from(ms).unwrap_or_default())))
    }

    /// Acknowledges several items, and returns the ids of those that were lost.
    #[napi(catch_unwind)]
    pub fn ack_all(queue: &ResultQueue, jobs: Vec<ClassInstance<'_, Job>>) -> u32 {
        queue.deliver(binding::Job::ack_all(jobs.iter().map(|job| &job.0)))
    }

    /// Extends it in the background from now on. Returns the reason if it is lost already.
    #[napi(catch_unwind)]
    pub fn keep_alive(&self) -> Option<String> {
        self.0.keep_alive()
    }

    /// Waits until it is lost, and returns the reason; null if it is settled first.
    #[napi(catch_unwind)]
    pub fn lost(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.lost())
    }

    /// Settles it after its body, and returns the reason if it was lost.
    #[napi(catch_unwind)]
    pub fn finish(&self, queue: &ResultQueue, outcome: String, reason: String) -> u32 {
        queue.deliver(self.0.finish(&outcome, reason))
    }
}
