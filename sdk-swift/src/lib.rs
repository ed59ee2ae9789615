//! The native part of the Swift package: it converts arguments, calls `quorate-binding`, and
//! converts the results.
//!
//! uniffi generates Swift code for everything that is exported here (`cargo xtask swift`). Swift's
//! executors poll the futures, but the work runs on the binding's own thread, so a future here only
//! waits for a result. Swift can't drop a future to cancel it, so each call has a [`Cancellation`].
//!
//! Not here: coordination; the API that users see (`Sources/Quorate`); callbacks into Swift.

#![cfg(feature = "native")]

use std::sync::{Arc, Mutex, PoisonError};

use quorate_binding::{Call, Canceller};
use tokio::sync::oneshot;

pub mod client;
pub mod error;
pub mod flags;
pub mod lease;
pub mod service;
pub mod settings;
pub mod stream;
pub mod table;
pub mod values;

use error::Result;

uniffi::setup_scaffolding!("quorate");

/// Cancels one call, even if it hasn't started yet.
#[derive(Default, uniffi::Object)]
pub struct Cancellation(Mutex<Progress>);

#[derive(Default)]
enum Progress {
    #[default]
    NotStarted,
    Running(Canceller),
    Cancelled,
}

#[uniffi::export]
impl Cancellation {
    /// Creates a cancellation for one call.
    #[uniffi::constructor]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Cancels the call. This has no effect after the call has finished.
    pub fn cancel(&self) {
        let mut progress = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Progress::Running(canceller) = std::mem::replace(&mut *progress, Progress::Cancelled)
        {
            canceller.cancel();
        }
    }
}

impl Cancellation {
    fn attach(&self, canceller: Canceller) {
        let mut progress = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match *progress {
            Progress::Cancelled => canceller.cancel(),
            Progress::NotStarted | Progress::Running(_) => *progress = Progress::Running(canceller),
        }
    }
}

/// Waits for a call that can be cancelled.
async fn cancellable<T: Send + 'static>(cancellation: &Cancellation, call: Call<T>) -> Result<T> {
    let (sender, receiver) = oneshot::channel();
    // Sending only fails if this future was dropped. Then the result is dropped, too, which
    // releases what it holds.
    cancellation.attach(call.on_done(move |result| drop(sender.send(result))));
    Ok(receiver.await.expect("every call has a result")?)
}

/// Waits for a call that must run to its end, such as the release of a lock.
async fn uncancellable<T: Send + 'static>(call: Call<T>) -> Result<T> {
    cancellable(&Cancellation::default(), call).await
}
