//! [`Semaphore`]: a number of permits, acquired in parts of any size, in fair order.
//!
//! Permits belong to the session. With a lease they are lost when it is over, unless it is renewed.
//! Not here: permits that outlive their session.

use std::time::Duration;

use futures::{FutureExt, Stream};
use quorate_model::Code;
use serde::{Deserialize, Serialize};

use super::{
    Args, EventAction, FromPayload, Guard, Holder, Instance, Payload, check_range,
    guard::{Grant, Granted},
    holders::{default_meta, explain_timeout, held_by},
    layout, millis, observe, or_none,
};
use crate::{
    client::Client,
    types::error::{Error, Result},
};

/// Greatest number of permits of one semaphore.
pub const PERMITS_MAX: u64 = 1_000_000_000;

/// Longest lease; it can be renewed.
pub const LEASE_MAX: Duration = Duration::from_secs(24 * 3600);

/// A semaphore: set options, then acquire permits of it.
#[derive(Clone, Debug)]
pub struct Semaphore {
    instance: Instance,
    key: String,
    permits: u64,
    limit: Option<u64>,
    meta: Option<Payload>,
    timeout: Option<Duration>,
}

/// The permits of a semaphore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Permits {
    /// Number of all permits.
    pub limit: u64,
    /// Number of permits that are held.
    pub used: u64,
    /// Whether the semaphore is kept while it is not used.
    #[serde(default)]
    pub pinned: bool,
}

impl Client {
    /// The semaphore of this key. The first acquire creates it, with as many permits as
    /// [`Semaphore::limit`] says, or else as many as it acquires itself. [`Semaphore::resize`]
    /// creates one that is kept while it is not used.
    pub fn semaphore(&self, key: impl Into<String>) -> Semaphore {
        let instance = Instance::new(self, "semaphore");
        Semaphore { instance, key: key.into(), permits: 1, limit: None, meta: None, timeout: None }
    }
}

impl Semaphore {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// How many permits an acquire takes; 1 by default.
    pub fn permits(mut self, permits: u64) -> Self {
        self.permits = permits;
        self
    }

    /// How many permits there must be in all; otherwise acquiring fails with `Conflict`.
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Metadata that other clients see of this holder; at most 4 KiB. By default it has `host`,
    /// `pid` and `program`; null is none.
    pub fn meta(mut self, meta: impl Into<Payload>) -> Self {
        self.meta = Some(meta.into());
        self
    }

    /// The longest wait; by default until the session ends.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Waits for its turn and acquires the permits. Dropping the future gives up its place.
    ///
    /// Errors: `BadArguments`; `LimitExceeded`: more permits than there are; `Conflict`: another
    /// limit; as [`Lock::acquire`](super::lock::Lock::acquire).
    pub async fn acquire(&self) -> Result<Guard> {
        let obstacle =
            async { Ok(held_by(&self.instance.client, &self.key, &self.holders().await?)) };
        match self.grant(None, None)?.obtain(self.timeout).await {
            Ok((guard, _)) => Ok(guard),
            Err(error) => Err(explain_timeout(&self.instance.client, error, obstacle).await),
        }
    }

    /// Acquires the permits if they are free and no other acquire waits before it; returns `None`
    /// otherwise.
    ///
    /// Errors: as [`Semaphore::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Guard>> {
        or_none(self.grant(Some(0), None)?.obtain(self.timeout).await.map(|(guard, _)| guard))
    }

    /// As [`Semaphore::try_acquire`], but with a lease of 1 ms to [`LEASE_MAX`]. The guard is lost
    /// when the lease is over.
    ///
    /// Errors: as [`Semaphore::acquire`].
    pub async fn try_lease(&self, lease: Duration) -> Result<Option<Guard>> {
        or_none(
            self.grant(Some(0), Some(lease))?.obtain(self.timeout).await.map(|(guard, _)| guard),
        )
    }

    /// Restarts the lease.
    ///
    /// Errors: `NotOwner`, `WouldBlock`: it was over, so another client may have the permits.
    pub async fn renew(&self, guard: &Guard, lease: Duration) -> Result<()> {
        let args = self.acquire_args(guard.holder(), Some(0), Some(lease))?;
        let over = || Error::never(Code::NotOwner, self.key.as_str(), "the lease is over");
        let sent = guard.now_ms();
        if guard.is_lost() {
            return Err(over());
        }
        let granted: Granted = self.instance.call_as("acquire", args).await?;
        if granted.token != guard.token() {
            // This is a new grant: the cluster had ended the lease by then.
            let release = Args::key(&self.key)?.with("holder", guard.holder());
            self.instance.call("release", release).await?;
            return Err(over());
        }
        guard.renewed(sent, lease);
        Ok(())
    }

    fn acquire_args(
        &self,
        holder: &str,
        wait_ms: Option<u64>,
        lease: Option<Duration>,
    ) -> Result<Args> {
        check_range("permits", self.permits, 1..=PERMITS_MAX)?;
        check_range("limit", self.limit.unwrap_or(1), 1..=PERMITS_MAX)?;
        check_range("lease in ms", lease.map_or(1, millis), 1..=millis(LEASE_MAX))?;
        let args = Args::key(&self.key)?
            .with("holder", holder)
            .with("permits", self.permits)
            .with("limit", self.limit);
        let meta = self.meta.clone().or_else(|| Some(default_meta()));
        args.with("wait-ms", wait_ms).with_ms("lease-ms", lease).with_meta("meta", &meta)
    }

    fn grant(&self, wait_ms: Option<u64>, lease: Option<Duration>) -> Result<Grant> {
        let holder = self.instance.new_holder_id();
        let acquire = self.acquire_args(&holder, wait_ms, lease)?;
        let release = Args::key(&self.key)?.with("holder", holder.as_str());
        let instance = self.instance.clone();
        Ok(Grant {
            instance,
            acquire: ("acquire", acquire),
            release: ("release", release),
            holder,
            lease,
        })
    }

    /// Sets how many permits there are, and keeps the semaphore while it is not used. If more are
    /// held, nothing is granted until enough of them were released.
    pub async fn resize(&self, limit: u64) -> Result<Permits> {
        check_range("limit", limit, 1..=PERMITS_MAX)?;
        self.instance.call_as("resize", Args::key(&self.key)?.with("limit", limit)).await
    }

    /// Deletes it.
    ///
    /// Errors: `NotFound`; `Conflict`: it is in use.
    pub async fn delete(&self) -> Result<()> {
        self.instance.call("delete", Args::key(&self.key)?).await.map(drop)
    }

    /// Returns how many permits there are; `NotFound` while it is not used, unless it was created
    /// by [`Semaphore::resize`].
    pub async fn state(&self) -> Result<Permits> {
        Ok(self.instance.query("state", Args::key(&self.key)?).await?.0)
    }

    /// Returns the current holders.
    pub async fn holders(&self) -> Result<Vec<Holder>> {
        self.holders_as().await
    }

    /// As [`Semaphore::holders`], with their metadata as another type, such as [`Payload`].
    pub async fn holders_as<D: FromPayload>(&self) -> Result<Vec<Holder<D>>> {
        Ok(self.instance.list("holders", Args::key(&self.key)?).await?.0)
    }

    /// Returns the acquires that wait, in the order of their turns.
    pub async fn waiters(&self) -> Result<Vec<Holder>> {
        self.waiters_as().await
    }

    /// As [`Semaphore::waiters`], with their metadata as another type, such as [`Payload`].
    pub async fn waiters_as<D: FromPayload>(&self) -> Result<Vec<Holder<D>>> {
        Ok(self.instance.list("waiters", Args::key(&self.key)?).await?.0)
    }

    /// Returns the current holders, and again after each change.
    pub fn observe(
        &self,
    ) -> impl Stream<Item = Result<Vec<Holder>>> + Send + Unpin + 'static + use<> {
        self.observe_as()
    }

    /// As [`Semaphore::observe`], with their metadata as another type, such as [`Payload`].
    pub fn observe_as<D: FromPayload>(
        &self,
    ) -> impl Stream<Item = Result<Vec<Holder<D>>>> + Send + Unpin + 'static + use<D> {
        let folder = self.instance.path(&layout::key_folder(&self.key));
        let watching = self.instance.client.watch(&folder).recursive();
        let this = Self { instance: self.instance.for_watch(), ..self.clone() };
        let read_state = move || {
            let this = this.clone();
            async move { this.instance.list("holders", Args::key(&this.key)?).await }.boxed()
        };
        let on_event = move |_, path: &str, _| {
            Ok(if layout::is_holder(&folder, path) {
                EventAction::ReadState
            } else {
                EventAction::Skip
            })
        };
        observe(watching, Box::new(read_state), Box::new(on_event))
    }
}
