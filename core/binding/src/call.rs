//! [`Call`]: an operation that has started, and whose result goes to one callback or one waiting
//! thread.

use std::{
    future::{Future, ready},
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, PoisonError, mpsc},
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use tokio::sync::oneshot;

use crate::{
    process::runtime,
    values::{Failure, Result},
};

/// How often [`Call::wait`] checks whether to continue waiting.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// An operation that has started already, so that operations take place in the order in which a
/// thread started them. Dropping it cancels it.
#[must_use = "dropping it cancels the operation"]
pub struct Call<T>(BoxFuture<'static, Result<T>>);

impl<T: Send + 'static> Call<T> {
    /// Starts an operation in this thread.
    pub(crate) fn start(operation: impl Future<Output = Result<T>> + Send + 'static) -> Self {
        let _runtime = runtime().enter();
        let mut operation = AssertUnwindSafe(operation)
            .catch_unwind()
            .map(|result| result.unwrap_or_else(|panic| Err(Failure::panicked(&*panic))))
            .boxed();
        match operation.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Self::finished(result),
            Poll::Pending => Self(operation),
        }
    }

    /// An operation that has its result already.
    pub(crate) fn finished(result: Result<T>) -> Self {
        Self(ready(result).boxed())
    }

    /// Returns the operation, for the binding's own use.
    pub(crate) fn into_future(self) -> BoxFuture<'static, Result<T>> {
        self.0
    }

    /// Lets the operation run to its end even if the call is cancelled.
    pub(crate) fn detached(self) -> Self {
        let task = runtime().spawn(self.0);
        Self(task.map(|ended| ended.unwrap_or_else(|_| Err(Failure::cancelled()))).boxed())
    }

    /// Passes the result to `done` on the runtime's thread. `done` must not block.
    ///
    /// After [`Canceller::cancel`] the result is `Cancelled`. If the cluster had granted something
    /// by then, that is released.
    pub fn on_done(self, done: impl FnOnce(Result<T>) + Send + 'static) -> Canceller {
        let (sender, cancelled) = oneshot::channel();
        runtime().spawn(async move {
            let result = tokio::select! {
                biased;
                result = self.0 => result,
                Ok(()) = cancelled => Err(Failure::cancelled()),
            };
            done(result);
        });
        Canceller(Arc::new(Mutex::new(Some(sender))))
    }

    /// Blocks this thread until there is a result. `check` runs every 50 ms; its error cancels the
    /// operation and is returned.
    pub fn wait<E>(
        self,
        mut check: impl FnMut() -> std::result::Result<(), E>,
    ) -> std::result::Result<Result<T>, E> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // Sending fails only where this function has returned already.
        let canceller = self.on_done(move |result| drop(sender.send(result)));

        loop {
            match receiver.recv_timeout(CHECK_INTERVAL) {
                Ok(result) => return Ok(result),
                Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(Err(Failure::cancelled())),
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    if let Err(interrupted) = check() {
                        canceller.cancel();
                        return Err(interrupted);
                    }
                }
            }
        }
    }
}

/// Cancels one call, from any thread. Dropping it does nothing.
#[derive(Clone, Debug)]
pub struct Canceller(Arc<Mutex<Option<oneshot::Sender<()>>>>);

impl Canceller {
    /// Cancels the call unless it has finished.
    pub fn cancel(&self) {
        if let Some(sender) = self.0.lock().unwrap_or_else(PoisonError::into_inner).take() {
            // Sending fails where the call has finished.
            let _ = sender.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error() {
        let call = Call::<()>::start(async { panic!("a bug") });
        let failure =
            call.wait(|| Ok::<(), ()>(())).expect("not interrupted").expect_err("it panicked");
        assert_eq!((failure.code.as_str(), failure.retry), ("InternalError", "unknown"));
        assert!(failure.message.contains("a bug"), "{}", failure.message);
    }

    #[test]
    fn an_interrupted_wait_cancels_the_operation() {
        let (sender, dropped) = mpsc::channel::<()>();
        let call = Call::<()>::start(async move {
            let _sender = sender;
            std::future::pending().await
        });
        assert_eq!(call.wait(|| Err("Ctrl-C")).expect_err("interrupted"), "Ctrl-C");
        let end = dropped.recv_timeout(Duration::from_secs(10));
        assert_eq!(end, Err(mpsc::RecvTimeoutError::Disconnected), "the operation was dropped");
    }
}
