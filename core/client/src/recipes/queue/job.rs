//! [`Job`]: an item that this session works on, and the ways in which an attempt ends.
//!
//! Each job has a task that waits for its loss, and another one while it is kept alive. Not here:
//! what these do (`delivery.rs`).

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{FutureExt, future::join_all};
use quorate_model::{Code, SessionId, Zxid};
use serde::Deserialize;
use tokio::{runtime::Handle, task::AbortHandle};

use super::{ITEM_MAX_BYTES, Queue, delay_ms, delivery::Delivery, split};
use crate::{
    client::recipe::Notices,
    recipes::{Args, Loss, META_MAX_BYTES, Payload, Value},
    service::Outcome,
    types::error::{Error, Result},
};

/// The reason of a failed block is cut to so many characters. In JSON each takes at most 6 bytes.
const REASON_MAX_CHARS: usize = (META_MAX_BYTES - 2) / 6;

/// An item as the recipe returns it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct TakenItem {
    id: String,
    token: Zxid,
    #[serde(default)]
    data: Payload,
    priority: u64,
    attempts: u64,
}

/// What dropping a job does.
#[derive(Debug)]
enum OnDrop {
    /// The item is returned, and the attempt doesn't count.
    GiveBack,
    /// The item is returned as an attempt that has failed for this reason.
    Fail(String),
    Nothing,
}

/// An item in flight with this session. Dropping it returns it to the queue, as an attempt that
/// failed.
#[must_use = "it is returned to the queue when it is dropped"]
pub struct Job {
    delivery: Arc<Delivery>,
    item: TakenItem,
    /// Its data as JSON, converted when it is first asked for.
    value: OnceLock<Value>,
    on_drop: OnDrop,
    runtime: Handle,
    watching: AbortHandle,
    keeping_alive: OnceLock<AbortHandle>,
}

impl Job {
    pub(super) fn new(
        queue: Arc<Queue>,
        session: SessionId,
        item: TakenItem,
        notices: Notices,
    ) -> Self {
        let delivery = Arc::new(Delivery::new(queue, session, item.id.clone(), item.token));
        let runtime = Handle::current();
        let watching = runtime.spawn(delivery.clone().watch_for_loss(notices)).abort_handle();

        // It counts as an attempt only when the caller has it.
        let on_drop = OnDrop::GiveBack;
        Self {
            delivery,
            item,
            value: OnceLock::new(),
            on_drop,
            runtime,
            watching,
            keeping_alive: OnceLock::new(),
        }
    }

    pub(super) fn count_as_attempt(&mut self) {
        self.on_drop = OnDrop::Fail("dropped".into());
    }

    pub(super) fn give_back_on_drop(&mut self) {
        self.on_drop = OnDrop::GiveBack;
    }

    /// The item's id.
    pub fn id(&self) -> &str {
        &self.item.id
    }

    /// The fencing token of this attempt; each later attempt of the same item has a higher one.
    pub fn token(&self) -> Zxid {
        self.item.token
    }

    /// Its data as JSON. Text that is not JSON is a string.
    pub fn data(&self) -> &Value {
        self.value.get_or_init(|| self.item.data.to_value())
    }

    /// Its data, byte for byte: [`Payload::to_bytes`].
    pub fn payload(&self) -> &Payload {
        &self.item.data
    }

    /// Its priority.
    pub fn priority(&self) -> u64 {
        self.item.priority
    }

    /// The number of this attempt, from 1.
    pub fn attempts(&self) -> u64 {
        self.item.attempts
    }

    /// Whether another client may have the item: the session is lost, or the visibility timeout or
    /// [`Queue::time_limit`] is over. Its time began a little before it arrived here, so writes
    /// should carry the token.
    pub fn is_lost(&self) -> bool {
        self.loss().is_some()
    }

    /// Why it is lost; `None` if it isn't.
    pub fn loss(&self) -> Option<Loss> {
        self.delivery.check_loss()
    }

    /// Waits until it is lost, and returns why. Returns `None` if the job is settled or dropped
    /// first.
    pub fn ended(&self) -> impl Future<Output = Option<Loss>> + Send + 'static + use<> {
        let mut lost = self.delivery.lost.subscribe();
        async move { lost.wait_for(Option::is_some).await.ok().and_then(|loss| loss.clone()) }
    }

    /// How long it is certainly in flight without any further contact to the cluster; zero once it
    /// is lost.
    pub fn time_left(&self) -> Duration {
        self.delivery.time_left()
    }

    /// Restarts its visibility timeout.
    ///
    /// Errors: `StaleFence`, as [`Job::ack`].
    pub async fn extend(&self) -> Result<()> {
        self.delivery.extend(self.delivery.queue.visibility).await
    }

    /// Extends it in the background from now on, until it is settled, dropped or lost. After
    /// [`Queue::time_limit`] it is lost.
    pub fn keep_alive(&self) {
        self.keeping_alive
            .get_or_init(|| self.runtime.spawn(self.delivery.clone().keep_alive()).abort_handle());
    }

    /// Runs `work` while the job is kept alive, and returns its result. `Ok` acknowledges the item,
    /// and `Err` is a failed attempt. Dropping the future returns the item without counting the
    /// attempt.
    ///
    /// ```no_run
    /// # async fn send(_: &quorate_client::recipes::Value) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(client: &quorate_client::Client) -> quorate_client::Result<()> {
    /// let queue = client.queue("mails").across_sessions();
    /// loop {
    ///     match queue.take().await?.run(async |job| send(job.data()).await).await {
    ///         Ok(Ok(())) => {}
    ///         Ok(Err(failure)) => eprintln!("it is tried again: {failure}"),
    ///         Err(loss) => eprintln!("another worker may have it: {loss}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// Errors: `StaleFence` if the job is lost, which drops the future of `work`; those of
    /// [`Job::finish`].
    pub async fn run<T, E: fmt::Display>(
        mut self,
        work: impl AsyncFnOnce(&Job) -> std::result::Result<T, E>,
    ) -> Result<std::result::Result<T, E>> {
        self.on_drop = OnDrop::GiveBack;
        self.keep_alive();

        let lost = async {
            match self.loss() {
                Some(loss) => Some(loss),
                None => self.ended().await,
            }
        };
        let worked = tokio::select! {
            biased;
            Some(loss) = lost => Err(loss),
            result = async { work(&self).await } => Ok(result),
        };

        let result = worked.map_err(|loss| self.fail_on_drop(&loss))?;
        let outcome = match &result {
            Ok(_) => Outcome::Done,
            Err(failure) => Outcome::Failed(failure.to_string()),
        };
        self.finish(outcome).await?;
        Ok(result)
    }

    /// Ends the attempt according to how its work has ended. A job that is lost is a failed attempt
    /// in any case, because its work may have stopped early for that reason.
    ///
    /// Errors: `StaleFence` if it is lost; those of any call.
    pub async fn finish(mut self, outcome: Outcome) -> Result<()> {
        if let Some(loss) = self.loss() {
            // The cluster may be out of reach, so its answer isn't waited for.
            return Err(self.fail_on_drop(&loss));
        }

        match outcome {
            Outcome::Done => self.ack().await,
            Outcome::Failed(reason) => {
                let reason: String = reason.chars().take(REASON_MAX_CHARS).collect();
                self.fail(reason).await.map(drop)
            }
            Outcome::Cancelled => self.give_back().await,
        }
    }

    /// Lets a lost job count as a failed attempt. Returns the error that reports the loss.
    fn fail_on_drop(&mut self, loss: &Loss) -> Error {
        self.on_drop = OnDrop::Fail(loss.to_string());
        Error::never(Code::StaleFence, self.id(), loss.to_string())
    }

    /// Acknowledges that the work is done, which deletes the item.
    ///
    /// Errors: `StaleFence`: its time was over; another client has it, or had. `SessionExpired`.
    pub async fn ack(self) -> Result<()> {
        let delivery = self.into_delivery();
        delivery.call("ack", delivery.args()).await.map(drop)
    }

    /// Acknowledges any number of jobs with few calls, which together are not atomic. Returns the
    /// ids of those whose time was over.
    ///
    /// Errors: the first one of any call; the other calls are made all the same.
    pub async fn ack_all(jobs: impl IntoIterator<Item = Job>) -> Result<Vec<String>> {
        // One call is for one queue in one session.
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        for job in jobs {
            let bytes = job.item.data.stored_len();
            let delivery = job.into_delivery();
            let queue = (
                delivery.session,
                delivery.queue.instance.name.clone(),
                delivery.queue.key.clone(),
            );
            by_queue.entry(queue).or_default().push((delivery, bytes));
        }

        let pieces =
            by_queue.into_values().flat_map(|deliveries| split(deliveries, ITEM_MAX_BYTES));
        let calls: Vec<_> = pieces.map(ack_piece).collect();
        let stale: Vec<Vec<String>> = join_all(calls).await.into_iter().collect::<Result<_>>()?;
        Ok(stale.concat())
    }

    /// Returns it to the queue as an attempt that failed, for a reason, to be tried after the
    /// queue's retry delay. Returns whether it is a dead letter now.
    ///
    /// Errors: `StaleFence`, as [`Job::ack`].
    pub async fn fail(self, reason: impl Into<Payload>) -> Result<bool> {
        self.send_nack(reason.into(), None).await
    }

    /// As [`Job::fail`], to be tried after exactly `delay`.
    ///
    /// Errors: `StaleFence`, as [`Job::ack`].
    pub async fn nack(self, reason: impl Into<Payload>, delay: Duration) -> Result<bool> {
        self.send_nack(reason.into(), Some(delay)).await
    }

    async fn send_nack(self, reason: Payload, delay: Option<Duration>) -> Result<bool> {
        #[derive(Deserialize)]
        struct Nacked {
            dead: bool,
        }

        let args = self.delivery.args().with_meta("reason", &Some(reason))?;
        let args = args.with("delay-ms", delay_ms("delay in ms", delay)?);

        let delivery = self.into_delivery();
        let called = delivery.call("nack", args).await?;
        Ok(delivery.queue.instance.read::<Nacked>("nack", &called.reply)?.dead)
    }

    /// Returns it to the queue without counting the attempt, and without a delay.
    ///
    /// Errors: `StaleFence`, as [`Job::ack`].
    pub async fn give_back(self) -> Result<()> {
        let delivery = self.into_delivery();
        delivery.call("nack", delivery.args().with("unused", true)).await.map(drop)
    }

    /// Ends its tasks, and leaves the last call to the caller.
    fn into_delivery(mut self) -> Arc<Delivery> {
        self.on_drop = OnDrop::Nothing;
        self.delivery.clone()
    }
}

/// Acknowledges items of one queue in one call. Returns the ids of those whose time was over.
async fn ack_piece(deliveries: Vec<Arc<Delivery>>) -> Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Acked {
        stale: Option<Vec<String>>,
    }

    let Some(first) = deliveries.first() else { return Ok(Vec::new()) };
    let items: Vec<Args> = deliveries.iter().map(|delivery| delivery.args()).collect();

    match first.call("ack", Args::default().with_json("items", &items)).await {
        Ok(called) => {
            Ok(first.queue.instance.read::<Acked>("ack", &called.reply)?.stale.unwrap_or_default())
        }
        Err(error) if error.code() == Code::StaleFence => {
            Ok(deliveries.iter().map(|delivery| delivery.id.clone()).collect())
        }
        Err(error) => Err(error),
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.watching.abort();
        self.keeping_alive.get().into_iter().for_each(AbortHandle::abort);

        let args = match &self.on_drop {
            OnDrop::Nothing => return,
            // Otherwise an item that makes its worker panic would be tried for ever.
            OnDrop::GiveBack if std::thread::panicking() => {
                self.delivery.args().with("reason", "its worker panicked")
            }
            OnDrop::GiveBack => self.delivery.args().with("unused", true),
            OnDrop::Fail(reason) => self.delivery.args().with("reason", reason.as_str()),
        };

        // Sent right here, because the end of the session, which often follows, would count as an
        // attempt.
        let mut call = self.delivery.call("nack", args);
        let first_poll = call.poll_unpin(&mut Context::from_waker(Waker::noop()));
        self.runtime.spawn(async move {
            let done = match first_poll {
                Poll::Ready(done) => done,
                Poll::Pending => call.await,
            };
            if let Err(error) = done {
                tracing::debug!(%error, "a dropped job was not returned; the queue takes it back \
                    after its visibility timeout");
            }
        });
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("queue", &self.delivery.queue.key)
            .field("taken", &self.item)
            .finish_non_exhaustive()
    }
}
