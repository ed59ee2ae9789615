//! [`Lock`]: fair, fenced, exclusive or shared, on one key or on several at once.
//!
//! First come, first served, also between modes. Another acquire of the same client is another
//! owner and waits as well. Not here: re-entrance; locks that outlive their session.

use std::time::Duration;

use futures::{FutureExt, Stream};
use quorate_model::Zxid;
use serde::Deserialize;

use super::{
    Args, EventAction, FromPayload, Guard, Holder, Instance, Payload, check_key,
    guard::Grant,
    holders::{default_meta, explain_timeout, held_by},
    layout, observe, or_none,
};
use crate::{
    client::Client,
    types::error::{Error, Result},
};

/// Maximum number of keys in one acquire.
pub const KEYS_MAX: usize = 16;

/// A lock that is not acquired yet: set options, then call [`Lock::acquire`], as often as you like.
#[derive(Clone, Debug)]
pub struct Lock {
    instance: Instance,
    keys: Vec<String>,
    shared: bool,
    meta: Option<Payload>,
    timeout: Option<Duration>,
}

impl Client {
    /// The lock of this key.
    pub fn lock(&self, key: impl Into<String>) -> Lock {
        self.lock_all([key])
    }

    /// The locks of these keys together: all or none, at most [`KEYS_MAX`]. No order of keys leads
    /// to a deadlock.
    pub fn lock_all(&self, keys: impl IntoIterator<Item = impl Into<String>>) -> Lock {
        let keys = keys.into_iter().map(Into::into).collect();
        Lock {
            instance: Instance::new(self, "lock"),
            keys,
            shared: false,
            meta: None,
            timeout: None,
        }
    }
}

impl Lock {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// Shares the lock with other shared holders; exclusive by default.
    pub fn shared(mut self) -> Self {
        self.shared = true;
        self
    }

    /// Metadata that other clients see of this holder; at most 4 KiB. Unless the lock is shared,
    /// the default has `host`, `pid` and `program`; null is none.
    pub fn meta(mut self, meta: impl Into<Payload>) -> Self {
        self.meta = Some(meta.into());
        self
    }

    /// The longest wait; by default until the session ends.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Waits for its turn and acquires the lock. Dropping the future gives up its place.
    ///
    /// Errors: `BadArguments`; `OperationTimeout` with [`Retry::Safe`](crate::model::Retry): not
    /// granted in time, and the message names the holder; `SessionExpired`; those of
    /// [`Client::call`].
    pub async fn acquire(&self) -> Result<Guard> {
        match self.grant(None)?.obtain(self.timeout).await {
            Ok((guard, _)) => Ok(guard),
            Err(error) => Err(explain_timeout(&self.instance.client, error, self.obstacle()).await),
        }
    }

    /// Returns a text that names the holder of the first key that has one.
    async fn obstacle(&self) -> Result<Option<String>> {
        for key in &self.keys {
            let (holders, _) = self.instance.list("holders", Args::key(key)?).await?;
            if let Some(text) = held_by(&self.instance.client, key, &holders) {
                return Ok(Some(text));
            }
        }
        Ok(None)
    }

    /// Acquires it if it is free and no other acquire waits; returns `None` otherwise.
    ///
    /// Errors: as [`Lock::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Guard>> {
        or_none(self.grant(Some(0))?.obtain(self.timeout).await.map(|(guard, _)| guard))
    }

    fn grant(&self, wait_ms: Option<u64>) -> Result<Grant> {
        let holder = self.instance.new_holder_id();
        let keys = self.args()?.with("holder", holder.as_str());
        let mode = self.shared.then_some("shared");

        // The recipe of 0.1.0 runs out of fuel when it serves 40 shared waiters with metadata.
        let meta = self.meta.clone().or_else(|| (!self.shared).then(default_meta));
        let acquire =
            keys.clone().with("mode", mode).with("wait-ms", wait_ms).with_meta("meta", &meta)?;

        let instance = self.instance.clone();
        Ok(Grant {
            instance,
            acquire: ("acquire", acquire),
            release: ("release", keys),
            holder,
            lease: None,
        })
    }

    fn args(&self) -> Result<Args> {
        for (at, key) in self.keys.iter().enumerate() {
            check_key("key", key)?;
            if self.keys[..at].contains(key) {
                return Err(Error::argument("keys", format!("{key:?} is named twice")));
            }
        }
        match &self.keys[..] {
            [key] => Args::key(key),
            keys if keys.is_empty() || keys.len() > KEYS_MAX => {
                Err(Error::argument("keys", format!("are 1 to {KEYS_MAX}, not {}", keys.len())))
            }
            keys => Ok(Args::default().with("keys", keys)),
        }
    }

    /// The key of a listing or a revocation, which are for one key only.
    fn key(&self) -> Result<Args> {
        match &self.keys[..] {
            [key] => Args::key(key),
            keys => {
                Err(Error::argument("keys", format!("this call takes one key, not {}", keys.len())))
            }
        }
    }

    /// Changes an exclusive holder to a shared one, without releasing the lock; its token stays.
    ///
    /// Errors: `NotOwner`: the guard is lost, or another lock's.
    pub async fn downgrade(&self, guard: &Guard) -> Result<()> {
        self.instance.call("downgrade", self.args()?.with("holder", guard.holder())).await.map(drop)
    }

    /// Returns the current holders.
    pub async fn holders(&self) -> Result<Vec<Holder>> {
        self.holders_as().await
    }

    /// As [`Lock::holders`], with their metadata as another type, such as [`Payload`].
    pub async fn holders_as<D: FromPayload>(&self) -> Result<Vec<Holder<D>>> {
        Ok(self.instance.list("holders", self.key()?).await?.0)
    }

    /// Returns the acquires that wait, in the order of their turns.
    pub async fn waiters(&self) -> Result<Vec<Holder>> {
        self.waiters_as().await
    }

    /// As [`Lock::waiters`], with their metadata as another type, such as [`Payload`].
    pub async fn waiters_as<D: FromPayload>(&self) -> Result<Vec<Holder<D>>> {
        Ok(self.instance.list("waiters", self.key()?).await?.0)
    }

    /// Revokes it from its holders, or only from the one with this token, and returns them. They
    /// get a notice with the reason.
    ///
    /// Errors: `NotFound`: it has no holder; `StaleFence`: it is held under another token.
    pub async fn take_away(
        &self,
        reason: impl Into<Payload>,
        token: Option<Zxid>,
    ) -> Result<Vec<Holder>> {
        self.take_away_as(reason, token).await
    }

    /// As [`Lock::take_away`], with their metadata as another type, such as [`Payload`].
    pub async fn take_away_as<D: FromPayload>(
        &self,
        reason: impl Into<Payload>,
        token: Option<Zxid>,
    ) -> Result<Vec<Holder<D>>> {
        #[derive(Deserialize)]
        #[serde(bound(deserialize = "D: FromPayload"))]
        struct Broken<D> {
            broken: Vec<Holder<D>>,
        }
        let args =
            self.key()?.with_reason(reason.into())?.with("token", token.map(|token| token.0));
        Ok(self.instance.call_as::<Broken<D>>("break", args).await?.broken)
    }

    /// Returns the current holders, and again after each change.
    ///
    /// Errors: an invalid key is the stream's first item.
    pub fn observe(
        &self,
    ) -> impl Stream<Item = Result<Vec<Holder>>> + Send + Unpin + 'static + use<> {
        self.observe_as()
    }

    /// As [`Lock::observe`], with their metadata as another type, such as [`Payload`].
    pub fn observe_as<D: FromPayload>(
        &self,
    ) -> impl Stream<Item = Result<Vec<Holder<D>>>> + Send + Unpin + 'static + use<D> {
        let key = self.keys.first().cloned().unwrap_or_default();
        let folder = self.instance.path(&layout::key_folder(&key));
        let watching = self.instance.client.watch(&folder).recursive();
        let this = Self { instance: self.instance.for_watch(), ..self.clone() };

        let read_state = move || {
            let this = this.clone();
            async move { this.instance.list("holders", this.key()?).await }.boxed()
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
