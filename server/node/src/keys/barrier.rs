//! [`Barrier`]: lets all reads of keys that wait at the same time share one quorum round.
//!
//! A read that arrives during a round waits for the next one (rules.md 14). Not here: the round
//! itself (`replication/read.rs`).

use quorate_keys::Error;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};

use super::{REQUEST_DEADLINE, backend::error_of};
use crate::replication::read::Reader;

/// Maximum number of reads that wait for the next round.
const WAITING_MAX: usize = 65_536;

type Waiter = oneshot::Sender<Result<(), Error>>;

/// Accepts reads for [`run`].
pub(super) struct Barrier(mpsc::Sender<Waiter>);

impl Barrier {
    pub(super) fn new() -> (Self, mpsc::Receiver<Waiter>) {
        let (sender, requests) = mpsc::channel(WAITING_MAX);
        (Self(sender), requests)
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(super) async fn pass(&self) -> Result<(), Error> {
        let (waiter, passed) = oneshot::channel();
        self.0.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::TooManyRequests,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })?;

        let answer = timeout(REQUEST_DEADLINE, passed).await.map_err(|_| Error::TimedOut)?;
        answer.unwrap_or(Err(Error::Stopped))
    }
}

/// Runs one round after another while reads wait.
pub(super) async fn run(reader: Reader, mut requests: mpsc::Receiver<Waiter>) {
    let mut waiting = Vec::new();
    while requests.recv_many(&mut waiting, WAITING_MAX).await > 0 {
        let result = reader.barrier(Instant::now() + REQUEST_DEADLINE).await.map_err(error_of);
        for waiter in waiting.drain(..) {
            // The client may have cancelled its call.
            let _ = waiter.send(result.clone());
        }
    }
}
