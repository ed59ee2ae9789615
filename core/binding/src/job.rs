//! [`Job`]: an item of a queue that this session works on. Several owners may share one, and it is
//! settled once.
//!
//! An SDK runs a block for a job in three steps: [`Job::keep_alive`] before it, [`Job::lost`]
//! beside it, and [`Job::finish`] after it. Not here: how a block is cancelled, which each language
//! does in its own way.

use std::{sync::Arc, time::Duration};

use quorate_client::{
    model::Code,
    recipes::{
        Payload,
        queue::{self, Outcome},
    },
};
use tokio::sync::{RwLock, watch};

use crate::{
    call::Call,
    process::ProcessBound,
    values::{Failure, Result},
};

/// An item of a queue that this session works on.
pub struct Job(ProcessBound<Arc<JobState>>);

struct JobState {
    /// `None` once it is acknowledged or returned to the queue.
    job: RwLock<Option<queue::Job>>,
    id: String,
    token: u64,
    data: String,
    priority: u64,
    attempts: u64,
    settled: watch::Sender<bool>,
    /// Why the loop that runs it has cancelled its function.
    revoked: watch::Sender<Option<String>>,
}

impl JobState {
    /// Takes the job out to settle it; `None` the second time.
    async fn take(&self) -> Option<queue::Job> {
        self.settled.send_replace(true);
        self.job.write().await.take()
    }
}

impl Job {
    pub(crate) fn new(job: queue::Job) -> Self {
        let state = JobState {
            id: job.id().to_owned(),
            token: job.token().0,
            data: job.payload().to_json(),
            priority: job.priority(),
            attempts: job.attempts(),
            job: RwLock::new(Some(job)),
            settled: watch::Sender::new(false),
            revoked: watch::Sender::new(None),
        };
        Self(ProcessBound::new(Arc::new(state)))
    }

    fn state(&self) -> Result<&Arc<JobState>> {
        self.0.get()
    }

    /// Returns another owner of the same job.
    pub(crate) fn share(&self) -> Self {
        Self(self.0.clone())
    }

    /// Lets it appear lost, because its function has to end. It can still be settled.
    pub(crate) fn revoke(&self, reason: &str) {
        if let Ok(state) = self.state() {
            state.revoked.send_replace(Some(reason.into()));
        }
    }

    fn with_job<T>(&self, read: impl FnOnce(&queue::Job) -> T) -> Option<T> {
        // The lock is taken only while it is being settled.
        self.state().ok()?.job.try_read().ok()?.as_ref().map(read)
    }

    /// The item's id.
    pub fn id(&self) -> String {
        self.state().map_or_else(|_| String::new(), |state| state.id.clone())
    }

    /// The fencing token of this attempt.
    pub fn token(&self) -> u64 {
        self.state().map_or(0, |state| state.token)
    }

    /// The item's data as JSON text.
    pub fn data(&self) -> String {
        self.state().map_or_else(|_| String::new(), |state| state.data.clone())
    }

    /// The item's priority.
    pub fn priority(&self) -> u64 {
        self.state().map_or(0, |state| state.priority)
    }

    /// Number of this attempt, from 1.
    pub fn attempts(&self) -> u64 {
        self.state().map_or(0, |state| state.attempts)
    }

    /// Whether the item is still this session's, by the clock.
    pub fn is_held(&self) -> bool {
        let is_revoked = self.state().is_ok_and(|state| state.revoked.borrow().is_some());
        !is_revoked && self.with_job(|job| !job.is_lost()).unwrap_or(false)
    }

    /// How long the item is certainly this session's, in ms.
    pub fn time_left_ms(&self) -> u64 {
        self.with_job(queue::Job::time_left).unwrap_or_default().as_millis() as u64
    }

    /// Waits until it is lost, and returns the reason; `None` if it is settled first.
    pub fn lost(&self) -> Call<Option<String>> {
        let (Some(ended), Ok(state)) = (self.with_job(queue::Job::ended), self.state()) else {
            return Call::finished(Ok(None));
        };
        let mut settled = state.settled.subscribe();
        let mut revoked = state.revoked.subscribe();
        Call::start(async move {
            tokio::select! {
                biased;
                Some(loss) = ended => Ok(Some(loss.to_string())),
                Ok(reason) = revoked.wait_for(Option::is_some) => Ok(reason.clone()),
                _ = settled.wait_for(|&settled| settled) => Ok(None),
            }
        })
    }

    /// Leaves it in flight until it is settled or lost, even if this object is dropped; as
    /// [`Lease::retain`].
    ///
    /// [`Lease::retain`]: crate::Lease::retain
    pub fn retain(&self) {
        let Ok(state) = self.state().cloned() else { return };
        drop(self.lost().on_done(move |_| drop(state)));
    }

    /// Extends it in the background from now on, until it is settled or lost. If it is lost
    /// already, this returns the reason, and its block must not begin.
    pub fn keep_alive(&self) -> Option<String> {
        let loss = self.with_job(|job| {
            job.keep_alive();
            job.loss()
        });
        loss.flatten().map(|loss| loss.to_string())
    }

    /// Starts the visibility timeout again.
    pub fn extend(&self) -> Call<()> {
        let state = self.state().cloned();
        Call::start(async move {
            let state = state?;
            let job = state.job.read().await;
            Ok(job.as_ref().ok_or_else(Failure::released)?.extend().await?)
        })
    }

    /// Removes the item: the work is done.
    pub fn ack(&self) -> Call<()> {
        let state = self.state().cloned();
        Call::start(async move {
            let job = state?.take().await.ok_or_else(Failure::released)?;
            Ok(job.ack().await?)
        })
    }

    /// Acknowledges the jobs that aren't settled yet, with few calls. Returns the ids of those
    /// whose time was over.
    pub fn ack_all<'a>(jobs: impl IntoIterator<Item = &'a Self>) -> Call<Vec<String>> {
        let states: Result<Vec<_>> = jobs.into_iter().map(|job| job.state().cloned()).collect();
        Call::start(async move {
            let mut jobs = Vec::new();
            for state in states? {
                jobs.extend(state.take().await);
            }
            Ok(queue::Job::ack_all(jobs).await?)
        })
    }

    /// Returns the item to the queue as a failed attempt, with a reason in JSON. Without a delay
    /// the queue's retry delay applies. Returns whether it is a dead letter now.
    pub fn nack(&self, reason: &str, delay_ms: impl Into<Option<u64>>) -> Call<bool> {
        let state = self.state().cloned();
        let reason = Payload::json(reason);
        let delay = delay_ms.into().map(Duration::from_millis);

        Call::start(async move {
            let reason = reason?;
            let job = state?.take().await.ok_or_else(Failure::released)?;
            Ok(match delay {
                Some(delay) => job.nack(reason, delay).await?,
                None => job.fail(reason).await?,
            })
        })
    }

    /// Settles it after its block, unless the block has done that. `outcome` is `done`,
    /// `cancelled`, or `failed` for `reason`, which is plain text. Returns why it was lost, if it
    /// was. Cancelling the call doesn't stop it.
    pub fn finish(&self, outcome: &str, reason: String) -> Call<Option<String>> {
        let outcome = match outcome {
            "done" => Outcome::Done,
            "failed" => Outcome::Failed(reason),
            "cancelled" => Outcome::Cancelled,
            other => {
                let detail = format!("{other:?} is not done, failed or cancelled");
                return Call::finished(Err(Failure::argument("outcome", &detail)));
            }
        };

        let job = self.share();
        Call::start(async move { job.settle(outcome).await }).detached()
    }

    /// Does the work of [`Job::finish`].
    pub(crate) async fn settle(&self, outcome: Outcome) -> Result<Option<String>> {
        let Some(job) = self.state()?.take().await else { return Ok(None) };
        match job.finish(outcome).await {
            Ok(()) => Ok(None),
            Err(error) if error.code() == Code::StaleFence => Ok(Some(error.detail().to_owned())),
            Err(error) if error.code() == Code::SessionExpired => Ok(Some(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }
}
