//! [`DiskSpace`]: decides whether the disk has enough space for a snapshot.
//!
//! A snapshot takes about as much as the state, so it can fill a disk that looks healthy. Snapshots
//! are the only large files that can wait: they leave the log what it needs for its next segment,
//! because a log that cannot be written stops the node. Not here: the files (`snapshot_store.rs`),
//! when the disk counts as low (`server/node/src/cluster/health/disk.rs`).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_seam::Disk;
use tokio::time::Instant;

/// After this time, a refused snapshot no longer counts: the leader would have offered it again.
const OFFERED_AGAIN: Duration = Duration::from_secs(60);

/// While the disk is low, snapshots leave the log only this fraction (1/n) of what it needs
/// otherwise.
const FOR_LOG_LOW: u64 = 8;

/// The disk that snapshots share with the log.
pub(super) struct DiskSpace {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Free bytes that snapshots must leave to the log.
    for_log: AtomicU64,
    low: AtomicBool,
    /// Length of an offered snapshot that was refused for lack of space, and when it was offered.
    refused: Mutex<Option<(u64, Instant)>>,
}

impl DiskSpace {
    /// Snapshots may use the whole disk until [`DiskSpace::set_log_reserve`] is called.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self {
            disk,
            dir,
            for_log: AtomicU64::new(0),
            low: AtomicBool::new(false),
            refused: Mutex::default(),
        }
    }

    /// Sets how many free bytes snapshots must leave to the log.
    pub(super) fn set_log_reserve(&self, bytes: u64) {
        self.for_log.store(bytes, Relaxed);
    }

    /// Sets whether the disk is low. While it is, only the newest snapshot is kept, and no part of
    /// the log that it covers.
    pub(super) fn set_low(&self, low: bool) {
        self.low.store(low, Relaxed);
    }

    /// Whether the disk is low; see [`DiskSpace::set_low`].
    pub(super) fn is_low(&self) -> bool {
        self.low.load(Relaxed)
    }

    /// Checks whether so many bytes can be written now. Blocking.
    ///
    /// Errors: `StorageFull` if they would take what the log needs; disk I/O.
    pub(super) fn check(&self, bytes: u64) -> io::Result<()> {
        // While the disk is low hardly anything is written, and a snapshot allows the log to be
        // purged.
        let for_log = self.for_log.load(Relaxed) / if self.is_low() { FOR_LOG_LOW } else { 1 };
        if for_log == 0 {
            return Ok(());
        }

        let free = self.disk.free_bytes(&self.dir)?;
        if free >= bytes.saturating_add(for_log) {
            return Ok(());
        }

        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let reason = format!(
            "no space for a snapshot that takes {} MiB more: {} MiB are free, and the log needs {} \
             MiB of them; delete znodes, or free space on the disk of this node",
            mib(bytes),
            mib(free),
            mib(for_log)
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, reason))
    }

    /// Records whether there was enough space for a snapshot that another node offered.
    pub(super) fn note_offer(&self, length: u64, has_room: bool) {
        *self.refused.lock() = (!has_room).then(|| (length, Instant::now()));
    }

    /// Returns the length of an offered snapshot that does not fit on the disk; 0 if there is none.
    pub(super) fn refused_bytes(&self) -> u64 {
        let refused = *self.refused.lock();
        refused.filter(|(_, at)| at.elapsed() < OFFERED_AGAIN).map_or(0, |(length, _)| length)
    }
}

#[cfg(test)]
mod tests {
    use quorate_seam::sim::SimDisk;

    use super::*;

    #[test]
    fn a_snapshot_leaves_the_log_its_space() {
        let disk = SimDisk::new(1);
        disk.set_capacity(1000);
        let space = DiskSpace::new(Arc::new(disk), "/".into());
        space.check(5000).expect("nothing is kept for a log yet");
        space.set_log_reserve(300);
        space.check(700).expect("fits");
        let refused = space.check(701).expect_err("would take what the log needs");
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        space.set_low(true);
        space.check(900).expect("it frees space for the log, which hardly grows");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_snapshot_counts_until_it_fits_or_is_offered_no_more() {
        let space = DiskSpace::new(Arc::new(SimDisk::new(1)), "/".into());
        space.note_offer(70, false);
        assert_eq!(space.refused_bytes(), 70);
        space.note_offer(70, true);
        assert_eq!(space.refused_bytes(), 0);
        space.note_offer(70, false);
        tokio::time::sleep(OFFERED_AGAIN).await;
        assert_eq!(space.refused_bytes(), 0);
    }
}
