//! Takes snapshots outside openraft, because openraft would stop the node if a snapshot cannot be
//! written.
//!
//! Guarantees: a failed snapshot has no consequences. Its file is removed, the failure is logged
//! once, and another attempt follows. None is started without enough disk space. openraft gets a
//! snapshot only when its file is complete (`state_machine.rs`).
//!
//! Not here: when one is due (`driver.rs`), the files (`snapshot_store.rs`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::{
    Consensus, Error, Handle, closed,
    snapshot_store::{Store, StoredSnapshot, ZNODE_BYTES},
    state_machine::Published,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::snapshots";

/// Pause between a failed snapshot and the next attempt.
const TRY_AGAIN: Duration = Duration::from_secs(2);

/// Disk space that a node needs and could free, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskNeeds {
    /// Estimated size of the next snapshot, written here or received.
    pub snapshot: u64,
    /// Size of files that are removed when the disk is low: older snapshots, and log segments that
    /// wait to be reused.
    pub spare: u64,
}

/// Writes snapshots, one at a time.
pub(super) struct Snapshots {
    raft: Consensus,
    store: Store,
    published: Arc<Published>,
    running: tokio::sync::Mutex<()>,
    due: Notify,
    /// Whether the last attempt failed.
    failing: AtomicBool,
}

impl Snapshots {
    pub(super) fn new(raft: Consensus, store: Store, published: Arc<Published>) -> Arc<Self> {
        let (running, due, failing) = Default::default();
        Arc::new(Self { raft, store, published, running, due, failing })
    }

    /// Returns what the state machine publishes.
    pub(super) fn published(&self) -> Arc<Published> {
        self.published.clone()
    }

    /// Requests a snapshot. Does nothing while one is being written or an attempt has just failed.
    pub(super) fn due(&self) {
        if self.running.try_lock().is_ok() {
            self.due.notify_one();
        }
    }

    /// Takes requested snapshots until the node stops.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            self.due.notified().await;
            if self.write().await.is_err() {
                tokio::time::sleep(TRY_AGAIN).await;
            }
        }
    }

    /// Returns the estimated size of the next snapshot, in bytes.
    pub(super) fn next_bytes(&self) -> u64 {
        let znodes = self.published.znodes.load(Relaxed);
        let data_bytes = self.published.data_bytes.load(Relaxed);
        let key_bytes = self.published.key_bytes.load(Relaxed);
        self.store.next_bytes(data_bytes + ZNODE_BYTES * znodes + key_bytes)
    }

    /// Writes a snapshot of everything that is applied now.
    ///
    /// Errors: not enough space; disk I/O; the node stops. The node continues as before.
    pub(super) async fn write(&self) -> io::Result<()> {
        let _one = self.running.lock().await;
        let started = Instant::now();
        let node = self.published.node;

        let written = async {
            self.store.make_room(self.next_bytes()).await?;
            let frozen = self.raft.with_state_machine(|machine| Box::pin(machine.freeze())).await;
            let (state, meta) = frozen.map_err(io::Error::other)??;
            let zxid = state.last_zxid();
            Ok((zxid, self.store.build(state, meta).await?))
        };

        match written.await {
            Ok((zxid, built)) => {
                let took = started.elapsed();
                self.published.meters.snapshot.time(took);
                self.failing.store(false, Relaxed);
                let index = built.last().index;
                let bytes = built.length();
                let ms = took.as_millis() as u64;
                tracing::info!(
                    target: LOG_TARGET,
                    %node,
                    %zxid,
                    index,
                    bytes,
                    ms,
                    "snapshot written"
                );
                Ok(())
            }
            Err(error) => {
                if !self.failing.swap(true, Relaxed) {
                    tracing::error!(
                        target: LOG_TARGET,
                        %node,
                        %error,
                        "snapshot failed; the node continues and tries again every 2 s"
                    );
                }
                Err(error)
            }
        }
    }
}

impl Handle {
    /// Takes a snapshot of everything applied so far, unless there is one, and waits for it.
    ///
    /// Errors: `Refused` if nothing was applied yet, or it cannot be written; `Closed`.
    pub async fn snapshot_now(&self) -> Result<StoredSnapshot, Error> {
        let required = *self.inner.published.applied.borrow();
        if required == 0 {
            return Err(Error::Refused(
                "nothing was applied yet, so there is nothing to keep".into(),
            ));
        }

        let mut fatal = self.fatal();
        let stopped = || Err(Error::Closed("while a snapshot was written".into()));
        if self.latest_snapshot().is_none_or(|newest| newest.index() < required) {
            tokio::select! {
                biased;
                _ = fatal.changed() => return stopped(),
                written = self.inner.snapshots.write() => {
                    written.map_err(|error| {
                        Error::Refused(format!("no snapshot could be written: {error}"))
                    })?;
                }
            }
        }

        // Wait until openraft has registered the snapshot: the caller may purge the log next.
        let mut data = self.inner.raft.data_metrics();
        loop {
            let known = data.borrow_and_update().snapshot.map_or(0, |id| id.index);
            if let Some(newest) =
                self.latest_snapshot().filter(|snapshot| snapshot.index().min(known) >= required)
            {
                return Ok(newest);
            }
            self.inner.raft.trigger().snapshot().await.map_err(closed)?;
            tokio::select! {
                biased;
                _ = fatal.changed() => return stopped(),
                _ = data.changed() => {}
                () = tokio::time::sleep(Duration::from_millis(100)) => {}
            }
        }
    }

    /// Returns the disk space that this node will need, and how much it could free.
    pub fn disk_needs(&self) -> DiskNeeds {
        let store = &self.inner.store;
        let spare_segments = self.inner.log.upgrade().map_or(0, |log| log.wal.spare_bytes());
        DiskNeeds {
            snapshot: self.inner.snapshots.next_bytes().max(store.disk_space().refused_bytes()),
            spare: store.older_bytes() + spare_segments,
        }
    }

    /// Returns the number of znodes in the state, and the total size of their data in bytes.
    pub fn state_size(&self) -> (u64, u64) {
        let published = &self.inner.published;
        (published.znodes.load(Relaxed), published.data_bytes.load(Relaxed))
    }

    /// Sets whether the disk of this node is low. While it is, the node frees what it can: it
    /// removes older snapshots and spare log segments, and takes an early snapshot if the log has
    /// data that were deleted since.
    pub fn set_disk_low(&self, low: bool) {
        self.inner.store.disk_space().set_low(low);
    }
}
