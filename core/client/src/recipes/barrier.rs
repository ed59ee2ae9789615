//! [`Barrier`]: lets sessions wait for each other. Each key has a rendez-vous, a double barrier, a
//! gate and a latch, which are independent of each other.
//!
//! At a rendez-vous and a double barrier, no party continues before all have arrived; parties whose
//! session has ended don't count. Not here: an order among those that continue together.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    Args, Guard, Instance, check_range,
    guard::{Grant, obtain},
};
use crate::{client::Client, types::error::Result};

/// Greatest number of parties.
pub const PARTIES_MAX: u64 = 10_000;

/// The barriers of one key.
#[derive(Clone, Debug)]
pub struct Barrier {
    instance: Instance,
    key: String,
    timeout: Option<Duration>,
}

/// The state of the barriers of a key.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"))]
pub struct BarrierState {
    /// The rendez-vous, while any party waits at it.
    #[serde(default)]
    pub rendez_vous: Option<Rendezvous>,
    /// The double barrier, while it is in use.
    #[serde(default)]
    pub double: Option<Double>,
    /// `open` or `closed`.
    pub gate: String,
    /// The count of the latch, if there is one.
    #[serde(default)]
    pub latch: Option<u64>,
}

/// A rendez-vous at which parties wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Rendezvous {
    /// Number of parties that wait.
    pub waiting: u64,
    /// Number of parties that it needs.
    pub parties: u64,
}

/// The name of [`BarrierState`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `BarrierState`")]
pub type Crowd = BarrierState;

/// The name of [`Rendezvous`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `Rendezvous`")]
pub type Meeting = Rendezvous;

/// A double barrier in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Double {
    /// Number of parties that wait to enter.
    pub entering: u64,
    /// Number of parties inside.
    pub inside: u64,
    /// Number of parties that have left and wait for the others.
    pub leaving: u64,
    /// Number of parties that enter together.
    pub parties: u64,
}

#[derive(Deserialize)]
struct Count {
    count: u64,
}

impl Client {
    /// The barriers of this key.
    pub fn barrier(&self, key: impl Into<String>) -> Barrier {
        Barrier { instance: Instance::new(self, "barrier"), key: key.into(), timeout: None }
    }
}

impl Barrier {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// The longest wait; by default until the session ends.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Waits until this many parties wait, 1 to [`PARTIES_MAX`]; then all continue. Later ones form
    /// the next round.
    ///
    /// Errors: `Conflict`: the others wait for another number; as
    /// [`Lock::acquire`](super::lock::Lock::acquire).
    pub async fn wait(&self, parties: u64) -> Result<()> {
        check_range("parties", parties, 1..=PARTIES_MAX)?;
        let args = Args::key(&self.key)?
            .with("holder", self.instance.new_holder_id())
            .with("parties", parties);
        self.park("wait", args).await
    }

    /// Waits until this many parties have entered; then all are inside. Releasing the guard waits
    /// until all have left; dropping it leaves without waiting.
    ///
    /// Errors: `Conflict`: others are inside, or enter for another number; as [`Barrier::wait`].
    pub async fn enter(&self, parties: u64) -> Result<Guard> {
        check_range("parties", parties, 1..=PARTIES_MAX)?;
        let holder = self.instance.new_holder_id();
        let leave = Args::key(&self.key)?.with("holder", holder.as_str());
        let acquire = ("enter", leave.clone().with("parties", parties));
        let instance = self.instance.clone();
        let grant = Grant { instance, acquire, release: ("leave", leave), holder, lease: None };
        Ok(grant.obtain(self.timeout).await?.0)
    }

    /// Closes the gate, so that [`Barrier::pass`] waits. With `ephemeral` it opens when this
    /// session ends.
    ///
    /// Errors: `Conflict`: it is closed already.
    pub async fn close(&self, ephemeral: bool) -> Result<()> {
        let args = Args::key(&self.key)?.with("ephemeral", ephemeral);
        self.instance.call("close", args).await.map(drop)
    }

    /// Opens the gate for all that wait. Returns whether it was closed.
    pub async fn open(&self) -> Result<bool> {
        #[derive(Deserialize)]
        struct Opened {
            opened: bool,
        }
        Ok(self.instance.call_as::<Opened>("open", Args::key(&self.key)?).await?.opened)
    }

    /// Waits while the gate is closed.
    ///
    /// Errors: as [`Lock::acquire`](super::lock::Lock::acquire).
    pub async fn pass(&self) -> Result<()> {
        self.park("pass", Args::key(&self.key)?).await
    }

    /// Creates a latch that opens after this many count-downs.
    ///
    /// Errors: `Conflict`: there is one that is not at 0.
    pub async fn set_latch(&self, count: u64) -> Result<()> {
        check_range("count", count, 1..=u32::MAX.into())?;
        self.instance.call("latch-set", Args::key(&self.key)?.with("count", count)).await.map(drop)
    }

    /// Counts the latch down, and returns the remaining count.
    ///
    /// Errors: `NotFound`: there is no latch.
    pub async fn count_down(&self, by: u64) -> Result<u64> {
        check_range("by", by, 1..=u32::MAX.into())?;
        Ok(self
            .instance
            .call_as::<Count>("latch-count-down", Args::key(&self.key)?.with("by", by))
            .await?
            .count)
    }

    /// Waits until the latch is at 0. It stays known for an hour after it has reached 0.
    ///
    /// Errors: `NotFound`: there is no latch; as [`Lock::acquire`](super::lock::Lock::acquire).
    pub async fn wait_for_latch(&self) -> Result<()> {
        self.park("latch-await", Args::key(&self.key)?).await
    }

    /// Returns the state of the barriers.
    pub async fn state(&self) -> Result<BarrierState> {
        Ok(self.instance.query("state", Args::key(&self.key)?).await?.0)
    }

    async fn park(&self, method: &str, args: Args) -> Result<()> {
        let call = self.instance.call(method, args).timeout(Duration::MAX);
        obtain(call, format!("{}.{method}", self.instance.name), self.timeout, |_| Ok(())).await
    }
}
