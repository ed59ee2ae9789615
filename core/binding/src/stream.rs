//! [`Batches`]: a stream that any thread may read, in batches.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures::{Stream, StreamExt};
use tokio::sync::{Mutex, watch};

use crate::{
    call::Call,
    process::ProcessBound,
    values::{Failure, Result},
};

struct Source<T> {
    stream: Pin<Box<dyn Stream<Item = Result<T>> + Send>>,
    /// An error that followed items which were returned first.
    failure: Option<Failure>,
    /// Greatest number of items in a batch, whatever the reader asks for.
    batch_max: usize,
}

struct Inner<T> {
    source: Mutex<Source<T>>,
    stopped: watch::Sender<bool>,
}

/// A stream that is read in batches: one call for all items that are there.
pub struct Batches<T>(ProcessBound<Arc<Inner<T>>>);

impl<T: Send + 'static> Batches<T> {
    pub(crate) fn new(stream: impl Stream<Item = Result<T>> + Send + 'static) -> Self {
        Self::with_batch_max(stream, usize::MAX)
    }

    /// Doesn't read ahead, for items that would be lost if the reader stopped within a batch.
    pub(crate) fn one_by_one(stream: impl Stream<Item = Result<T>> + Send + 'static) -> Self {
        Self::with_batch_max(stream, 1)
    }

    fn with_batch_max(
        stream: impl Stream<Item = Result<T>> + Send + 'static,
        batch_max: usize,
    ) -> Self {
        let stream = Box::pin(stream.fuse());
        let source = Mutex::new(Source { stream, failure: None, batch_max });
        Self(ProcessBound::new(Arc::new(Inner { source, stopped: watch::Sender::new(false) })))
    }

    /// Waits for an item, and returns it with those that follow at once, `max` at most. An empty
    /// batch ends the stream. Cancelling the call loses no item.
    pub fn next_batch(&self, max: usize) -> Call<Vec<T>> {
        let inner = match self.0.get() {
            Ok(inner) => inner.clone(),
            Err(failure) => return Call::finished(Err(failure)),
        };
        Call::start(async move {
            let mut stopped = inner.stopped.subscribe();
            tokio::select! {
                biased;
                _ = stopped.wait_for(|&stopped| stopped) => Ok(Vec::new()),
                batch = async { inner.source.lock().await.next_batch(max).await } => batch,
            }
        })
    }

    /// Ends the stream. A call that waits for items returns an empty batch.
    pub fn stop(&self) {
        if let Ok(inner) = self.0.get() {
            inner.stopped.send_replace(true);
        }
    }
}

impl<T> Source<T> {
    async fn next_batch(&mut self, max: usize) -> Result<Vec<T>> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }

        let mut items = match self.stream.next().await {
            None => return Ok(Vec::new()),
            Some(item) => vec![item?],
        };

        // Adds the items that are ready now, without waiting for more.
        while items.len() < max.min(self.batch_max) {
            match self.stream.as_mut().poll_next(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(item))) => items.push(item),
                Poll::Ready(Some(Err(failure))) => {
                    self.failure = Some(failure);
                    break;
                }
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        Ok(items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(batches: &Batches<u32>, max: usize) -> Result<Vec<u32>> {
        batches.next_batch(max).wait(|| Ok::<(), ()>(())).expect("not interrupted")
    }

    #[test]
    fn an_error_follows_the_items_before_it() {
        let items = [Ok(1), Ok(2), Ok(3), Err(Failure::cancelled())];
        let batches = Batches::new(futures::stream::iter(items));
        assert_eq!(next(&batches, 2), Ok(vec![1, 2]));
        assert_eq!(next(&batches, 9), Ok(vec![3]));
        assert_eq!(next(&batches, 9).expect_err("it failed").code, "Cancelled");
        assert_eq!(next(&batches, 9), Ok(vec![]));
    }

    #[test]
    fn stopping_ends_a_call_that_waits() {
        let batches: Batches<u32> = Batches::new(futures::stream::pending());
        let waiting = batches.next_batch(1);
        batches.stop();
        assert_eq!(waiting.wait(|| Ok::<(), ()>(())).expect("not interrupted"), Ok(vec![]));
    }
}
