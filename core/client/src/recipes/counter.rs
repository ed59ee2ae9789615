//! [`Counter`], [`Shared`], [`Bucket`], [`Ids`]: numbers, shared values, rate limits and ids, each
//! under a key of its own kind.
//!
//! Every call is atomic, and happens at most once. Nothing wraps around. Not here: owners and
//! waiting.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Args, FromPayload, Instance, Payload, Value, check_range, millis, payload};
use crate::{
    client::Client,
    types::error::{Error, Result},
};

/// Greatest capacity and refill of a bucket.
pub const TOKENS_MAX: u64 = 1_000_000_000;

/// Longest period of a bucket's refill.
pub const PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of ids in one call.
pub const IDS_MAX: u64 = 1_000_000;

/// Greatest shared value, encoded, in bytes.
pub const VALUE_MAX_BYTES: usize = 32 * 1024;

impl Client {
    /// The number of this key; one that was never set is 0.
    pub fn counter(&self, key: impl Into<String>) -> Counter {
        Counter { instance: Instance::new(self, "counter"), key: key.into() }
    }

    /// The value of this key, which clients share.
    pub fn shared_value(&self, key: impl Into<String>) -> Shared {
        Shared { instance: Instance::new(self, "counter"), key: key.into() }
    }

    /// The token bucket of this key. It holds `capacity` tokens, and gets `refill` back in every
    /// `period`. It is full at first.
    pub fn bucket(
        &self,
        key: impl Into<String>,
        capacity: u64,
        refill: u64,
        period: Duration,
    ) -> Bucket {
        Bucket {
            instance: Instance::new(self, "counter"),
            key: key.into(),
            capacity,
            refill,
            period,
        }
    }

    /// Unique ids, fetched `batch` at a time.
    pub fn ids(&self, key: impl Into<String>, batch: u64) -> Ids {
        Ids { instance: Instance::new(self, "counter"), key: key.into(), batch, left: 0..0 }
    }
}

/// A number that clients share.
#[derive(Clone, Debug)]
pub struct Counter {
    instance: Instance,
    key: String,
}

impl Counter {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// Adds, and returns the sum.
    ///
    /// Errors: `LimitExceeded`: beyond 64 bits.
    pub async fn add(&self, delta: i64) -> Result<i64> {
        self.add_within(delta, i64::MIN, i64::MAX).await
    }

    /// Adds if the sum is within these bounds, and returns the sum.
    ///
    /// Errors: `LimitExceeded`: it is not, and nothing was added.
    pub async fn add_within(&self, delta: i64, min: i64, max: i64) -> Result<i64> {
        #[derive(Deserialize)]
        struct Sum {
            value: i64,
        }
        let bound = |bound, none| Some(bound).filter(|bound| *bound != none);
        let args = Args::key(&self.key)?.with("delta", delta);
        let args = args.with("min", bound(min, i64::MIN)).with("max", bound(max, i64::MAX));
        Ok(self.instance.call_as::<Sum>("add", args).await?.value)
    }

    /// Sets it, and returns the previous value; `None` if there was none.
    pub async fn set(&self, value: i64) -> Result<Option<i64>> {
        #[derive(Deserialize)]
        struct Set {
            #[serde(default)]
            previous: Option<i64>,
        }
        Ok(self
            .instance
            .call_as::<Set>("set", Args::key(&self.key)?.with("value", value))
            .await?
            .previous)
    }

    /// Sets it if its value is `expect` (`None`: if there is none). Otherwise returns `Err` with
    /// its value.
    pub async fn compare_and_set(
        &self,
        expect: Option<i64>,
        value: i64,
    ) -> Result<Result<(), Option<i64>>> {
        #[derive(Deserialize)]
        struct Swap {
            swapped: bool,
            #[serde(default)]
            value: Option<i64>,
        }
        let args = Args::key(&self.key)?.with("expect", expect).with("value", value);
        let swap = self.instance.call_as::<Swap>("compare-and-set", args).await?;
        Ok(if swap.swapped { Ok(()) } else { Err(swap.value) })
    }

    /// Returns its value; `None` if there is none.
    pub async fn get(&self) -> Result<Option<i64>> {
        #[derive(Deserialize)]
        struct Get {
            #[serde(default)]
            value: Option<i64>,
        }
        Ok(self.instance.query::<Get>("get", Args::key(&self.key)?).await?.0.value)
    }

    /// Deletes it.
    ///
    /// Errors: `NotFound`.
    pub async fn delete(&self) -> Result<()> {
        self.instance.call("delete", Args::key(&self.key)?).await.map(drop)
    }
}

/// A value with a version.
#[derive(Clone, Debug)]
pub struct Shared {
    instance: Instance,
    key: String,
}

/// A shared value as it was read.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
pub struct Versioned<D = Value> {
    /// The value; `None` if there is none.
    #[serde(default, deserialize_with = "payload::read_some")]
    pub value: Option<D>,
    /// Its version, which differs after each change; 0 if there is no value.
    pub version: u64,
}

impl Shared {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// Returns value and version.
    pub async fn get(&self) -> Result<Versioned> {
        self.get_as().await
    }

    /// As [`Shared::get`], with the value as another type, such as [`Payload`].
    pub async fn get_as<D: FromPayload>(&self) -> Result<Versioned<D>> {
        Ok(self.instance.query("value-get", Args::key(&self.key)?).await?.0)
    }

    /// Sets it, and returns its new version. With `version`, only if that is the current one; 0
    /// means that there is none yet.
    ///
    /// Errors: `Conflict`: the version is another; `BadArguments`: null, or larger than
    /// [`VALUE_MAX_BYTES`].
    pub async fn set(&self, value: impl Into<Payload>, version: Option<u64>) -> Result<u64> {
        #[derive(Deserialize)]
        struct Set {
            version: u64,
        }
        let value = value.into();
        let bytes = value.stored_len();
        if value.is_null() {
            return Err(Error::argument("value", "null is no value; delete it instead"));
        }
        if bytes > VALUE_MAX_BYTES {
            return Err(Error::argument(
                "value",
                format!("too large: {bytes} bytes, limit {VALUE_MAX_BYTES}"),
            ));
        }
        let args = Args::key(&self.key)?.with_json("value", &value).with("version", version);
        Ok(self.instance.call_as::<Set>("value-set", args).await?.version)
    }

    /// Deletes it; with `version`, only if that is the current one.
    ///
    /// Errors: `NotFound`; `Conflict`.
    pub async fn delete(&self, version: Option<u64>) -> Result<()> {
        self.instance
            .call("value-delete", Args::key(&self.key)?.with("version", version))
            .await
            .map(drop)
    }
}

/// A limit on how often something is done.
#[derive(Clone, Debug)]
pub struct Bucket {
    instance: Instance,
    key: String,
    capacity: u64,
    refill: u64,
    period: Duration,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TakeReply {
    allowed: bool,
    #[serde(default)]
    left: u64,
    #[serde(default)]
    retry_ms: u64,
}

impl Bucket {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// Takes this many tokens, and returns how many are left. If there are too few, returns `Err`
    /// with the time to wait.
    ///
    /// Errors: `LimitExceeded`: more than the bucket can hold.
    pub async fn take(&self, tokens: u64) -> Result<Result<u64, Duration>> {
        check_range("capacity", self.capacity, 1..=TOKENS_MAX)?;
        check_range("refill", self.refill, 1..=TOKENS_MAX)?;
        check_range("period in ms", millis(self.period), 1..=millis(PERIOD_MAX))?;
        check_range("tokens", tokens, 1..=TOKENS_MAX)?;
        let args =
            Args::key(&self.key)?.with("capacity", self.capacity).with("refill", self.refill);
        let args = args.with_ms("per-ms", Some(self.period)).with("tokens", tokens);
        let reply = self.instance.call_as::<TakeReply>("take", args).await?;
        Ok(if reply.allowed { Ok(reply.left) } else { Err(Duration::from_millis(reply.retry_ms)) })
    }
}

/// A source of ids, from 1 up. Each id is used only once in the cluster; there is no order between
/// clients.
#[derive(Debug)]
pub struct Ids {
    instance: Instance,
    key: String,
    batch: u64,
    left: Range<u64>,
}

impl Ids {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// Returns the next id. Ids of a batch that are not used are lost.
    ///
    /// Errors: `LimitExceeded`: there are none left in 64 bits.
    pub async fn next(&mut self) -> Result<u64> {
        #[derive(Deserialize)]
        struct Batch {
            first: u64,
            count: u64,
        }
        if self.left.is_empty() {
            check_range("batch", self.batch, 1..=IDS_MAX)?;
            let args = Args::key(&self.key)?.with("count", self.batch);
            let Batch { first, count } = self.instance.call_as("ids", args).await?;
            self.left = first..first.saturating_add(count);
        }
        let next = self.left.start;
        self.left.start += 1;
        Ok(next)
    }
}
