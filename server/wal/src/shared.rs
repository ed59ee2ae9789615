//! Data shared by the callers and the log worker: the tail in memory, the first failure, the
//! counters.
//!
//! Guarantees: the first failure is kept, and every caller gets it. Not here: files, order.

use crate::tail::Tail;
use parking_lot::{Mutex, RwLock};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Number of buckets for sync times; the last bounded one ends at 2^25 us, about 34 s.
pub const SYNC_BUCKETS: usize = 27;

/// Counters since open. Times are real time, even in a simulation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// Number of batches that were written and synced; one fdatasync each.
    pub syncs: u64,
    /// Number of records in them.
    pub records: u64,
    /// Number of bytes written for them, including padding.
    pub bytes: u64,
    /// Duration of the last fdatasync, in us.
    pub last_sync_us: u64,
    /// Duration of the longest fdatasync, in us.
    pub max_sync_us: u64,
    /// Duration of all fdatasyncs together, in us.
    pub total_sync_us: u64,
    /// Number of syncs that took less than 2^n us, and not less than half of that; the last bucket
    /// has no bound.
    pub sync_us_below: [u64; SYNC_BUCKETS],
    /// Number of segments in use.
    pub segments: u64,
}

#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) tail: RwLock<Tail>,
    failed: OnceLock<(io::ErrorKind, String)>,
    waits: Mutex<Option<String>>,
    /// Set when the log is dropped: the worker then stops waiting for resources.
    pub(crate) closing: AtomicBool,
    pub(crate) segments: AtomicU64,
    /// Size of the old segments that wait to be reused, in bytes.
    pub(crate) pooled: Arc<AtomicU64>,
    syncs: AtomicU64,
    records: AtomicU64,
    bytes: AtomicU64,
    last_sync_us: AtomicU64,
    max_sync_us: AtomicU64,
    total_sync_us: AtomicU64,
    sync_us_below: [AtomicU64; SYNC_BUCKETS],
}

impl Shared {
    pub(crate) fn fail(&self, error: &io::Error) {
        let _ = self.failed.set((error.kind(), error.to_string()));
    }

    /// Returns the first failure; every call gets it.
    pub(crate) fn verdict(&self) -> io::Result<()> {
        match self.failed.get() {
            None => Ok(()),
            Some((kind, what)) => Err(io::Error::new(*kind, format!("the log has failed: {what}"))),
        }
    }

    pub(crate) fn failed(&self) -> Option<String> {
        self.failed.get().map(|(_, what)| what.clone())
    }

    /// Stores the resource that the log worker waits for; `None` when it continues.
    pub(crate) fn wait_for(&self, shortage: Option<&io::Error>) {
        let mut waits = self.waits.lock();
        if waits.is_some() != shortage.is_some() {
            *waits = shortage.map(io::Error::to_string);
        }
    }

    pub(crate) fn waits_for(&self) -> Option<String> {
        self.waits.lock().clone()
    }

    pub(crate) fn synced(&self, records: u64, bytes: u64, took: Duration) {
        let us = took.as_micros() as u64;
        self.syncs.fetch_add(1, Relaxed);
        self.records.fetch_add(records, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        self.last_sync_us.store(us, Relaxed);
        self.max_sync_us.fetch_max(us, Relaxed);
        self.total_sync_us.fetch_add(us, Relaxed);
        let bucket = (u64::BITS - us.leading_zeros()) as usize;
        self.sync_us_below[bucket.min(SYNC_BUCKETS - 1)].fetch_add(1, Relaxed);
    }

    pub(crate) fn metrics(&self) -> Metrics {
        Metrics {
            syncs: self.syncs.load(Relaxed),
            records: self.records.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            last_sync_us: self.last_sync_us.load(Relaxed),
            max_sync_us: self.max_sync_us.load(Relaxed),
            total_sync_us: self.total_sync_us.load(Relaxed),
            sync_us_below: self.sync_us_below.each_ref().map(|n| n.load(Relaxed)),
            segments: self.segments.load(Relaxed),
        }
    }
}
