//! Checks the disk of this node each second, and manages the reserve file.
//!
//! A node's disk becomes low (rules.md 4) when less than the watermark would be free after the next
//! snapshot, and stays low until a quarter more than that is free. So writes are refused before a
//! snapshot or the log runs out of space, however large the state is. Files that the node can
//! remove by itself count as free: older snapshots and spare log segments. The reserve file does
//! not. Below half of the watermark it is removed, so that the deletes that free space can still be
//! logged. It is created again when there is enough space.
//!
//! Not here: what a low disk means for the cluster (`rounds.rs`), which files the node removes
//! (`server/raft/src/driver.rs`).

use std::{
    io,
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use quorate_raft::DiskNeeds;
use quorate_seam::{Disk, Open};
use tokio::task::spawn_blocking;

use crate::node::{Active, NodeContext};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::disk";

/// The reserve file is written in pieces of this size, in bytes.
const PIECE_BYTES: usize = 1 << 20;

/// The configured thresholds, in bytes.
#[derive(Clone, Copy)]
struct Marks {
    low: u64,
    reserve: u64,
}

/// What to do with the reserve file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reserve {
    Keep,
    GiveUp,
    Make,
}

/// Returns whether the disk is low now, and what to do with the reserve file. `reserved`: whether
/// the file exists.
fn decide(
    was_low: bool,
    free: u64,
    reserved: bool,
    needs: DiskNeeds,
    marks: Marks,
) -> (bool, Reserve) {
    let Marks { low, reserve } = marks;
    // The reserve file must be created again, so its size does not count as free.
    let free = if reserved { free } else { free.saturating_sub(reserve) };
    let left = free.saturating_add(needs.spare).saturating_sub(needs.snapshot);
    let is_low = if was_low { left < low.saturating_add(low / 4) } else { left < low };

    let act = match (reserved, reserve > 0) {
        (true, _) if is_low && free < low / 2 => Reserve::GiveUp,
        (false, true) if !is_low && free >= low / 2 => Reserve::Make,
        _ => Reserve::Keep,
    };
    (is_low, act)
}

/// Checks the disk, and informs the modules of this node that depend on it.
pub(crate) async fn watch(context: &NodeContext, active: &Active) {
    let disk = context.seams().disk.clone();
    let options = context.options();
    let was_low = active.disk_low.load(Ordering::Relaxed);
    let needs = active.handle.disk_needs();
    let marks = Marks { low: options.disk_low_bytes, reserve: options.disk_reserve_bytes };

    match check_and_manage_reserve(&disk, &options.data, was_low, needs, marks).await {
        Ok(is_low) => {
            if is_low != was_low {
                let next_snapshot = needs.snapshot;
                tracing::warn!(
                    target: LOG_TARGET,
                    node = %active.identity.node,
                    low = is_low,
                    next_snapshot,
                    "disk space"
                );
            }
            active.disk_low.store(is_low, Ordering::Relaxed);
            active.handle.set_disk_low(is_low);
        }
        Err(error) => {
            tracing::warn!(
                target: LOG_TARGET,
                node = %active.identity.node,
                %error,
                "the free space on the disk of the data directory cannot be checked"
            )
        }
    }
}

async fn check_and_manage_reserve(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    was_low: bool,
    needs: DiskNeeds,
    marks: Marks,
) -> io::Result<bool> {
    let path = dir.join("reserve");
    let reserved = disk.exists(&path)?;
    let (is_low, act) = decide(was_low, disk.free_bytes(dir)?, reserved, needs, marks);

    match act {
        Reserve::Keep => {}
        Reserve::GiveUp => {
            disk.remove(&path)?;
            disk.sync_dir(dir)?;
        }
        Reserve::Make => {
            let disk = disk.clone();
            let dir = dir.to_owned();
            // An incomplete file must be removed, because it would count as a whole reserve.
            let make =
                move || make_reserve(&*disk, &dir, marks.reserve).or_else(|_| disk.remove(&path));
            spawn_blocking(make).await.map_err(io::Error::other)??;
        }
    }
    Ok(is_low)
}

fn make_reserve(disk: &dyn Disk, dir: &Path, bytes: u64) -> io::Result<()> {
    let file = disk.open(&dir.join("reserve"), Open::CreateNew)?;
    let piece = vec![0; PIECE_BYTES];
    let mut at = 0;
    while at < bytes {
        let length = (bytes - at).min(PIECE_BYTES as u64);
        file.write_all_at(&piece[..length as usize], at)?;
        // Synced in steps, so that no write of the log waits for the whole file.
        file.sync_data()?;
        at += length;
    }
    disk.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: DiskNeeds = DiskNeeds { snapshot: 0, spare: 0 };

    #[test]
    fn rule_04_low_begins_at_the_watermark_and_ends_a_quarter_above() {
        let decide = |was_low, free, reserved| {
            decide(was_low, free, reserved, NOTHING, Marks { low: 100, reserve: 10 })
        };
        assert_eq!(decide(false, 100, true), (false, Reserve::Keep));
        assert_eq!(decide(false, 99, true), (true, Reserve::Keep));
        assert_eq!(decide(true, 124, true), (true, Reserve::Keep));
        assert_eq!(decide(true, 125, true), (false, Reserve::Keep));
        assert_eq!(decide(true, 49, true), (true, Reserve::GiveUp));
        // The space that the removed reserve file has freed does not count.
        assert_eq!(decide(true, 134, false), (true, Reserve::Keep));
        assert_eq!(decide(true, 135, false), (false, Reserve::Make));
        let without = Marks { low: 100, reserve: 0 };
        assert_eq!(super::decide(false, 1_000, false, NOTHING, without), (false, Reserve::Keep));
    }

    #[test]
    fn rule_04_a_disk_without_space_for_the_next_snapshot_is_low() {
        let marks = Marks { low: 100, reserve: 10 };
        let decide =
            |free, snapshot, spare| decide(false, free, true, DiskNeeds { snapshot, spare }, marks);
        assert_eq!(decide(1_000, 901, 0), (true, Reserve::Keep));
        assert_eq!(decide(1_000, 2_000, 0), (true, Reserve::Keep));
        assert_eq!(decide(1_000, 900, 0), (false, Reserve::Keep));
        assert_eq!(
            decide(1_000, 1_300, 400),
            (false, Reserve::Keep),
            "the node gives back what is spare"
        );
        assert_eq!(decide(40, 0, 400), (false, Reserve::Keep), "before it gives up the reserve");
    }

    #[tokio::test]
    async fn rule_04_the_reserve_takes_its_bytes() {
        let disk: Arc<dyn Disk> = Arc::new(quorate_seam::SystemDisk);
        let dir = tempfile::tempdir().expect("a directory");
        let reserve = (PIECE_BYTES + 1) as u64;
        assert!(
            !check_and_manage_reserve(&disk, dir.path(), false, NOTHING, Marks { low: 1, reserve })
                .await
                .expect("looks")
        );
        assert_eq!(std::fs::metadata(dir.path().join("reserve")).expect("made").len(), reserve);

        // The watermark is larger than any disk, so the reserve file is removed.
        assert!(
            check_and_manage_reserve(
                &disk,
                dir.path(),
                false,
                NOTHING,
                Marks { low: u64::MAX, reserve }
            )
            .await
            .expect("looks")
        );
        assert!(!dir.path().join("reserve").exists());
    }
}
