//! [`Lease`]: a time to live, and the keys that are deleted when it is over.
//!
//! The state has no deadlines: the leader keeps them, and proposes the expiry. Only for long leases
//! does the log have renewals and a tick each minute, so that an election doesn't restart their
//! TTL.

use std::cmp::Ordering;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{LeaseId, Version, term};

/// A shorter TTL is raised to this, in seconds.
pub const TTL_MIN_S: i64 = 2;

/// Greatest TTL, in seconds.
pub const TTL_MAX_S: i64 = 9_000_000_000;

/// The time between two ticks, in seconds. Leases with a greater TTL are long leases.
pub const TICK_S: i64 = 60;

/// What a lease counts towards the quota, in bytes.
pub const LEASE_BYTES: u64 = 128;

/// The numbers of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTerms {
    pub(crate) ttl: i64,
    pub(crate) granted: u64,
    /// It wraps around for an imported lease that was renewed before the first tick.
    pub(crate) renewed_tick: u64,
}

/// A key, as its current version, which saves a copy of the bytes.
#[derive(Clone, Debug)]
struct Attached(Version);

impl Ord for Attached {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

impl PartialOrd for Attached {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Attached {
    fn eq(&self, other: &Self) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for Attached {}

/// A lease with its keys.
#[derive(Clone, Debug)]
pub struct Lease {
    pub(crate) terms: LeaseTerms,
    keys: OrdSet<Attached>,
}

impl Lease {
    /// Its time to live, in seconds.
    pub fn ttl(&self) -> i64 {
        self.terms.ttl
    }

    /// The zxid of the entry that granted it. It distinguishes leases that have had the same id.
    pub fn granted(&self) -> u64 {
        self.terms.granted
    }

    /// Whether its renewals are log entries.
    pub fn is_long(&self) -> bool {
        self.terms.ttl > TICK_S
    }

    /// The current versions of its keys, in the order of the keys.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Version> {
        self.keys.iter().map(|attached| &attached.0)
    }

    /// Returns the first of its keys that isn't below `key`.
    pub(crate) fn key_from(&self, key: &[u8]) -> Option<&Version> {
        self.keys.range(Attached(Version::deletion(key, 0))..).next().map(|attached| &attached.0)
    }

    /// Returns the seconds that a new leader gives it, at the key space's current tick. That is
    /// never less than what its client counts on.
    pub fn ttl_after_election(&self, tick: u64) -> i64 {
        if !self.is_long() {
            return self.terms.ttl;
        }

        // The first tick may have come directly after the renewal.
        let minutes = tick.wrapping_sub(self.terms.renewed_tick).saturating_sub(1);
        let passed = i64::try_from(minutes).unwrap_or(i64::MAX).saturating_mul(TICK_S);
        self.terms.ttl.saturating_sub(passed).max(TICK_S)
    }
}

/// All leases. A clone is O(1).
#[derive(Clone, Default)]
pub(crate) struct Leases {
    pub(crate) by_id: OrdMap<LeaseId, Lease>,
    /// The number of long leases.
    pub(crate) long: usize,
    pub(crate) digest: u128,
}

impl Leases {
    /// Creates a lease, or changes the numbers of one and keeps its keys.
    pub(crate) fn set(&mut self, id: LeaseId, terms: LeaseTerms) {
        let keys = self.remove(id).map(|old| old.keys).unwrap_or_default();
        let lease = Lease { terms, keys };

        self.long += usize::from(lease.is_long());
        self.digest = self.digest.wrapping_add(term(b'l', &(id, terms)));
        self.by_id.insert(id, lease);
    }

    pub(crate) fn remove(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.by_id.remove(&id)?;
        self.long -= usize::from(lease.is_long());
        self.digest = self.digest.wrapping_sub(term(b'l', &(id, lease.terms)));
        Some(lease)
    }

    /// Adds a key's new version to its lease, if it has one.
    pub(crate) fn attach(&mut self, version: &Version) {
        if let Some(lease) = self.lease_of(version) {
            lease.keys.insert(Attached(version.clone()));
        }
    }

    /// Removes a key's replaced version from its lease, if it had one.
    pub(crate) fn detach(&mut self, version: &Version) {
        if let Some(lease) = self.lease_of(version) {
            lease.keys.remove(&Attached(version.clone()));
        }
    }

    fn lease_of(&mut self, version: &Version) -> Option<&mut Lease> {
        if version.lease() == 0 { None } else { self.by_id.get_mut(&version.lease()) }
    }
}
