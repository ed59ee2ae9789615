//! [`Queue`]: items with priorities, delays and dedup keys, and takers that wait in order.
//!
//! A taken item is a [`Job`]. It is in flight for its visibility timeout; after that it can be
//! taken again, until it is acknowledged or has failed too often and is a dead letter. [`Job::run`]
//! extends that time while it is worked on. Dropping a job returns it to the queue. Not here:
//! exactly-once work.
//! If a client fails after its work and before its acknowledgement, another client gets the item
//! again; [`Job::token`] distinguishes the two attempts.

mod backlog;
mod delivery;
mod job;
mod worker;

use std::{sync::Arc, time::Duration};

use quorate_model::{Code, Retry};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    Args, FromPayload, Instance, Payload, Value, check_key, check_range, guard::obtain, millis,
    or_none, payload,
};
pub use crate::service::Outcome;
use crate::{
    client::{Client, recipe::Called},
    types::error::{Error, Result},
};
pub use backlog::ReadyItem;
pub use job::Job;
use job::TakenItem;

pub use worker::CONCURRENCY_MAX;

/// Greatest priority.
pub const PRIORITY_MAX: u64 = 999;

/// Maximum number of items in one call to the recipe.
pub const BATCH_MAX: usize = 24;

/// Greatest item, and greatest sum of one put, encoded, in bytes.
pub const ITEM_MAX_BYTES: usize = 32 * 1024;

/// Longest delay and visibility timeout.
pub const DELAY_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Greatest put that the recipe lets wait for room, in bytes.
const WAITING_MAX_BYTES: usize = 16 * 1024;

/// Number of dead letters in one page.
const DEAD_LETTERS_PAGE: u32 = 100;

/// A queue: set options, then put and take.
#[derive(Clone, Debug)]
pub struct Queue {
    instance: Instance,
    key: String,
    visibility: Option<Duration>,
    timeout: Option<Duration>,
    time_limit: Option<Duration>,
    waits_across_sessions: bool,
}

/// An item to put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    data: Payload,
    priority: u64,
    delay: Option<Duration>,
    dedup: Option<String>,
}

/// The result of a put.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Put {
    /// The items' ids, in order; for a duplicate, the id of the item that exists.
    pub ids: Vec<String>,
    /// Number of items that existed already, by their dedup keys.
    pub duplicates: u64,
}

/// Counts and settings of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"))]
pub struct Stats {
    /// Number of items that can be taken now.
    pub ready: u64,
    /// Number of items whose delay is not over.
    pub delayed: u64,
    /// Number of items that are taken and not acknowledged.
    pub in_flight: u64,
    /// Number of dead letters.
    pub dead: u64,
    /// Number of takers that wait.
    pub takers: u64,
    /// Number of puts that wait for room.
    pub putters: u64,
    /// Its settings.
    #[serde(flatten)]
    pub settings: Settings,
}

/// The settings of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"))]
pub struct Settings {
    /// Maximum number of items; above it, puts wait.
    pub max: u64,
    /// The default visibility timeout, in ms.
    pub visibility_ms: u64,
    /// How often an item is tried before it is a dead letter.
    pub attempts: u64,
    /// Maximum number of dead letters; the oldest ones are deleted.
    pub dead_max: u64,
}

/// Changes of the settings; those that are `None` stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Configure {
    /// Maximum number of items: 1 to 10,000,000.
    pub max: Option<u64>,
    /// The default visibility timeout.
    pub visibility: Option<Duration>,
    /// How often an item is tried: 1 to 1,000,000.
    pub attempts: Option<u64>,
    /// Maximum number of dead letters: 0 to 10,000.
    pub dead_max: Option<u64>,
}

/// Changes of the delay before a failed item can be taken again; those that are `None` stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryDelay {
    /// The delay after the first failure; zero for none. It doubles with each further one, and has
    /// jitter.
    pub first: Option<Duration>,
    /// The longest delay.
    pub max: Option<Duration>,
}

/// [`Settings`], and those that are `None` if the cluster has an older version of the recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"))]
#[non_exhaustive]
pub struct AllSettings {
    /// The settings of every version.
    #[serde(flatten)]
    pub basic: Settings,
    /// The delay after the first failure, in ms.
    pub retry_delay_ms: Option<u64>,
    /// The longest delay after a failure, in ms.
    pub retry_delay_max_ms: Option<u64>,
}

/// [`Stats`], and those that are `None` if the cluster has an older version of the recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"))]
#[non_exhaustive]
pub struct AllStats {
    /// The counts and settings of every version.
    #[serde(flatten)]
    pub basic: Stats,
    /// Number of dead letters that were deleted because there were too many.
    pub dead_dropped: Option<u64>,
    /// The delay after the first failure, in ms.
    pub retry_delay_ms: Option<u64>,
    /// The longest delay after a failure, in ms.
    pub retry_delay_max_ms: Option<u64>,
}

/// An item that failed too often.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
pub struct DeadLetter<D = Value> {
    /// Its id.
    pub id: String,
    /// Its data.
    #[serde(default = "payload::null", deserialize_with = "payload::read")]
    pub data: D,
    /// Its priority.
    #[serde(default)]
    pub priority: u64,
    /// How often it was tried.
    pub attempts: u64,
    /// Why it failed the last time.
    #[serde(default = "payload::null", deserialize_with = "payload::read")]
    pub reason: D,
}

impl Put {
    /// Adds the result of the next piece of a list.
    fn add(&mut self, piece: Result<Put>) -> Result<()> {
        let piece = piece.map_err(|error| match self.ids.len() {
            0 => error,
            count => {
                let partial = Error::unknown(error.code(), error.about(), error.detail());
                partial.with_remark(&format!("the first {count} items were put"))
            }
        })?;

        self.ids.extend(piece.ids);
        self.duplicates += piece.duplicates;
        Ok(())
    }
}

/// Splits items with their sizes into pieces of at most [`BATCH_MAX`] items and `max_bytes`. A
/// larger item is a piece of its own.
fn split<T>(items: impl IntoIterator<Item = (T, usize)>, max_bytes: usize) -> Vec<Vec<T>> {
    let mut pieces: Vec<Vec<T>> = Vec::new();
    let mut piece_bytes = 0;

    for (item, bytes) in items {
        piece_bytes += bytes;
        match pieces.last_mut() {
            Some(piece) if piece.len() < BATCH_MAX && piece_bytes <= max_bytes => piece.push(item),
            _ => {
                pieces.push(vec![item]);
                piece_bytes = bytes;
            }
        }
    }
    pieces
}

/// Checks a delay, and converts it to ms. Unlike other times it may be zero.
fn delay_ms(field: &str, delay: Option<Duration>) -> Result<Option<u64>> {
    let ms = delay.map(|delay| if delay.is_zero() { 0 } else { millis(delay) });
    check_range(field, ms.unwrap_or(0), 0..=millis(DELAY_MAX))?;
    Ok(ms)
}

impl Item {
    /// Creates an item from a JSON value, or from a [`Payload`] of any bytes, text or JSON; up to
    /// [`ITEM_MAX_BYTES`], and not null.
    pub fn new(data: impl Into<Payload>) -> Self {
        Self { data: data.into(), priority: 0, delay: None, dedup: None }
    }

    /// Its priority, 0 to [`PRIORITY_MAX`]; 0 by default. The highest is taken first.
    pub fn priority(mut self, priority: u64) -> Self {
        self.priority = priority;
        self
    }

    /// How long it can't be taken; at most [`DELAY_MAX`].
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }

    /// While an item with this key is in the queue, no other item with it is added.
    pub fn dedup(mut self, key: impl Into<String>) -> Self {
        self.dedup = Some(key.into());
        self
    }

    fn args(&self) -> Result<Args> {
        let bytes = self.data.stored_len();
        if self.data.is_null() {
            return Err(Error::argument("data", "null is no item"));
        }
        if bytes > ITEM_MAX_BYTES {
            return Err(Error::argument(
                "data",
                format!("too large: {bytes} bytes, limit {ITEM_MAX_BYTES}"),
            ));
        }
        check_range("priority", self.priority, 0..=PRIORITY_MAX)?;
        check_range("delay in ms", self.delay.map_or(0, millis), 0..=millis(DELAY_MAX))?;
        self.dedup.as_ref().map_or(Ok(()), |dedup| check_key("dedup", dedup))?;
        let args = Args::default().with_json("data", &self.data).with("priority", self.priority);
        Ok(args
            .with_ms("delay-ms", self.delay.filter(|delay| !delay.is_zero()))
            .with("dedup", self.dedup.clone()))
    }
}

impl Client {
    /// The queue of this key. The first put, take or configuration creates it.
    pub fn queue(&self, key: impl Into<String>) -> Queue {
        Queue {
            instance: Instance::new(self, "queue"),
            key: key.into(),
            visibility: None,
            timeout: None,
            time_limit: None,
            waits_across_sessions: false,
        }
    }
}

impl Queue {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// How long a taken item stays with its taker, unless it is extended; by default as the queue
    /// is set.
    pub fn visibility(mut self, visibility: Duration) -> Self {
        self.visibility = Some(visibility);
        self
    }

    /// The longest wait for an item or for room; by default until the session ends.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// How long [`Job::run`] and [`Job::keep_alive`] extend a job; then it is lost. By default
    /// there is no limit.
    pub fn time_limit(mut self, time_limit: Duration) -> Self {
        self.time_limit = Some(time_limit);
        self
    }

    /// Lets a take keep waiting during an outage, and in the new session that follows it. For the
    /// loop of a worker.
    pub fn across_sessions(mut self) -> Self {
        self.waits_across_sessions = true;
        self
    }

    /// Puts one item; waits while the queue is full.
    ///
    /// Errors: `BadArguments`; `OperationTimeout` with [`Retry::Safe`](crate::model::Retry): there
    /// was no room in time.
    pub async fn put(&self, item: Item) -> Result<Put> {
        self.put_all([item]).await
    }

    /// Puts items: all or none, if there are at most [`BATCH_MAX`] with at most [`ITEM_MAX_BYTES`]
    /// together. A longer list is put in pieces, in order, and is not atomic.
    ///
    /// Errors: as [`Queue::put`]. If a later piece fails, the error says how many items were put,
    /// and has [`Retry::Unknown`](crate::model::Retry): repeat the call only if the items have
    /// dedup keys.
    pub async fn put_all(&self, items: impl IntoIterator<Item = Item>) -> Result<Put> {
        let started = Instant::now();
        let mut put = Put { ids: Vec::new(), duplicates: 0 };

        for args in self.pieces(items)? {
            let call = self.instance.call("put", args).timeout(Duration::MAX);
            let instance = self.instance.clone();
            let about = format!("{}.put", instance.name);
            let read = move |called: Called| instance.read("put", &called.reply);
            put.add(obtain(call, about, self.time_left(started), read).await)?;
        }
        Ok(put)
    }

    /// As [`Queue::put_all`], but only if there is room now; returns `None` otherwise.
    ///
    /// Errors: as [`Queue::put_all`]; `WouldBlock` if there was room for only some pieces of a long
    /// list.
    pub async fn try_put_all(&self, items: impl IntoIterator<Item = Item>) -> Result<Option<Put>> {
        let mut put = Put { ids: Vec::new(), duplicates: 0 };

        for args in self.pieces(items)? {
            match self.instance.call_as("put", args.with("wait-ms", 0)).await {
                Err(error) if error.code() == Code::WouldBlock && put.ids.is_empty() => {
                    return Ok(None);
                }
                piece => put.add(piece)?,
            }
        }
        Ok(Some(put))
    }

    /// Checks all items, and returns the arguments of the calls that put them.
    fn pieces(&self, items: impl IntoIterator<Item = Item>) -> Result<Vec<Args>> {
        let sized = |item: Item| Ok((item.args()?, item.data.stored_len()));
        let items: Vec<(Args, usize)> = items.into_iter().map(sized).collect::<Result<_>>()?;
        if items.is_empty() {
            return Err(Error::argument("items", "is empty; give at least one item"));
        }

        let bytes: usize = items.iter().map(|(_, bytes)| bytes).sum();
        let fits_one_call = items.len() <= BATCH_MAX && bytes <= ITEM_MAX_BYTES;
        let piece_bytes = if fits_one_call { ITEM_MAX_BYTES } else { WAITING_MAX_BYTES };

        let key = Args::key(&self.key)?;
        Ok(split(items, piece_bytes)
            .iter()
            .map(|piece| key.clone().with_json("items", piece))
            .collect())
    }

    /// What is left of the timeout of a call that began then.
    fn time_left(&self, started: Instant) -> Option<Duration> {
        self.timeout.map(|timeout| timeout.saturating_sub(started.elapsed()))
    }

    /// Waits for an item. Dropping the future gives up its place.
    ///
    /// Errors: `OperationTimeout` with [`Retry::Safe`](crate::model::Retry): there was none in
    /// time; `SessionExpired`.
    pub async fn take(&self) -> Result<Job> {
        let mut jobs = self.take_batch(1).await?;
        // The recipe answers with at least one.
        jobs.pop().ok_or_else(crate::session::mismatch)
    }

    /// Waits until there is an item, and takes up to `max`: 1 to [`BATCH_MAX`].
    ///
    /// Errors: as [`Queue::take`].
    pub async fn take_batch(&self, max: usize) -> Result<Vec<Job>> {
        let started = Instant::now();
        loop {
            let taken = self.take_once(max, None, self.time_left(started)).await;

            let may_wait =
                self.waits_across_sessions && self.time_left(started) != Some(Duration::ZERO);
            if !(may_wait && taken.as_ref().is_err_and(|error| self.is_outage(error))) {
                return taken;
            }
        }
    }

    /// Takes up to `max` items that are there now, unless others wait.
    ///
    /// Errors: as [`Queue::take`].
    pub async fn try_take(&self, max: usize) -> Result<Vec<Job>> {
        Ok(or_none(self.take_once(max, Some(0), self.timeout).await)?.unwrap_or_default())
    }

    async fn take_once(
        &self,
        max: usize,
        wait_ms: Option<u64>,
        timeout: Option<Duration>,
    ) -> Result<Vec<Job>> {
        check_range("max", max as u64, 1..=BATCH_MAX as u64)?;
        check_range("visibility in ms", self.visibility.map_or(1, millis), 1..=millis(DELAY_MAX))?;
        let session = self.instance.session().await?;
        let args = Args::key(&self.key)?.with("max", max).with_ms("visibility-ms", self.visibility);
        let call = self
            .instance
            .call("take", args.with("wait-ms", wait_ms))
            .timeout(Duration::MAX)
            .of(session);
        // Subscribed before the call, so that no notice of a loss is missed.
        let notices: Vec<_> = (0..max).map(|_| self.instance.client.notices()).collect();

        let queue = Arc::new(self.clone());
        let to_jobs = move |called: Called| {
            #[derive(Deserialize)]
            struct Items {
                items: Vec<TakenItem>,
            }
            let Items { items } = queue.instance.read("take", &called.reply)?;
            let job = |(item, notices)| Job::new(queue.clone(), session, item, notices);
            Ok(items.into_iter().zip(notices).map(job).collect::<Vec<_>>())
        };

        let mut jobs =
            obtain(call, format!("{}.take", self.instance.name), timeout, to_jobs).await?;
        jobs.iter_mut().for_each(Job::count_as_attempt);
        Ok(jobs)
    }

    /// Whether a take has failed because of an outage, after which the client opens a new session.
    fn is_outage(&self, error: &Error) -> bool {
        let is_session_gone = match error.code() {
            Code::Unknown | Code::SessionExpired | Code::UnknownSession | Code::WrongCluster => {
                true
            }
            Code::ConnectionLoss => error.retry() == Retry::Safe,
            _ => false,
        };
        is_session_gone && self.instance.client.end_reason().is_none()
    }

    /// Changes the settings that are given, and returns all settings. Creates the queue if
    /// necessary.
    pub async fn configure(&self, settings: Configure) -> Result<Settings> {
        Ok(self.configure_all(settings, RetryDelay::default()).await?.basic)
    }

    /// As [`Queue::configure`], with the delay between attempts.
    ///
    /// Errors: `BadArguments`, also if a delay is given and the cluster's recipe is too old to have
    /// one.
    pub async fn configure_all(
        &self,
        settings: Configure,
        retry_delay: RetryDelay,
    ) -> Result<AllSettings> {
        check_range("max", settings.max.unwrap_or(1), 1..=10_000_000)?;
        check_range(
            "visibility in ms",
            settings.visibility.map_or(1, millis),
            1..=millis(DELAY_MAX),
        )?;
        check_range("attempts", settings.attempts.unwrap_or(1), 1..=1_000_000)?;
        check_range("dead-max", settings.dead_max.unwrap_or(0), 0..=10_000)?;

        let args = Args::key(&self.key)?
            .with("max", settings.max)
            .with_ms("visibility-ms", settings.visibility)
            .with("attempts", settings.attempts)
            .with("dead-max", settings.dead_max)
            .with("retry-delay-ms", delay_ms("retry delay in ms", retry_delay.first)?)
            .with("retry-delay-max-ms", delay_ms("longest retry delay in ms", retry_delay.max)?);

        self.instance.call_as("configure", args).await.map_err(|error| {
            if error.detail().contains("unknown argument `retry-delay") {
                return error.with_remark(
                    "this version of the recipe has no retry delay; upgrade its instance",
                );
            }
            error
        })
    }

    /// Returns its counts and settings.
    ///
    /// Errors: `NotFound`: there is no such queue.
    pub async fn stats(&self) -> Result<Stats> {
        Ok(self.all_stats().await?.basic)
    }

    /// As [`Queue::stats`], with what only newer versions of the recipe report.
    pub async fn all_stats(&self) -> Result<AllStats> {
        Ok(self.instance.query("stats", Args::key(&self.key)?).await?.0)
    }

    /// Returns the dead letters, oldest first.
    pub async fn dead_letters(&self) -> Result<Vec<DeadLetter>> {
        self.dead_letters_as().await
    }

    /// As [`Queue::dead_letters`], with data and reasons as another type, such as [`Payload`].
    pub async fn dead_letters_as<D: FromPayload>(&self) -> Result<Vec<DeadLetter<D>>> {
        Ok(self
            .instance
            .pages("dead-letters", "items", DEAD_LETTERS_PAGE, Args::key(&self.key)?)
            .await?
            .0)
    }

    /// Puts a dead letter back into the queue, with all its attempts again.
    ///
    /// Errors: `NotFound`.
    pub async fn revive(&self, id: &str) -> Result<()> {
        check_key("id", id)?;
        self.instance.call("revive", Args::key(&self.key)?.with("id", id)).await.map(drop)
    }

    /// Deletes a dead letter.
    ///
    /// Errors: `NotFound`.
    pub async fn discard(&self, id: &str) -> Result<()> {
        check_key("id", id)?;
        self.instance.call("drop", Args::key(&self.key)?.with("id", id)).await.map(drop)
    }

    /// Deletes an empty queue.
    ///
    /// Errors: `NotFound`; `Conflict`: it is in use.
    pub async fn delete(&self) -> Result<()> {
        self.instance.call("delete", Args::key(&self.key)?).await.map(drop)
    }
}
