//! Segment files: their names, and preparing the next one.
//!
//! Guarantees: a file has a segment's name only when its full length is allocated, written and
//! synced; names are durable before the segment is used; segments are removed in order, oldest
//! first, one durable step at a time, so that a crash leaves no gap. Every step can be tried again
//! after the system lacked a resource. Not here: their content.

use crate::format::BLOCK;
use quorate_seam::{Disk, File, Open};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Number of bytes that are written at once to fill a new segment.
const FILL: usize = 1 << 20;

/// Maximum number of retired segments that are kept for recycling. A purge frees several at once,
/// and each one that is missing later has to be filled with zeros again.
const KEPT: usize = 3;

/// Returns the file of a segment.
pub(crate) fn path_of(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:020}.wal"))
}

/// Returns the sequence number in a segment's file name.
pub(crate) fn sequence_of(path: &Path) -> Option<u64> {
    let digits = path.file_name()?.to_str()?.strip_suffix(".wal")?;
    let plain = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
    if plain { digits.parse().ok() } else { None }
}

/// The prepared next segment, and retired files that can be reused.
#[derive(Debug)]
pub(crate) struct Spares {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    /// Length of a new segment, in bytes.
    pub(crate) bytes: u64,
    pub(crate) next: Option<(u64, Arc<dyn File>)>,
    /// Sequence number of the last segment in use: a late request to prepare it must not replace
    /// it.
    pub(crate) last_used: u64,
    /// Retired segments, oldest first, still under their old names; at most [`KEPT`] between calls.
    pub(crate) pool: VecDeque<PathBuf>,
    /// Whether names were changed and are not durable yet: they must be before anything else is
    /// done.
    pub(crate) unsynced: bool,
    /// Size of the retired segments, in bytes; readable without waiting while a segment is being
    /// prepared.
    pub(crate) pooled: Arc<AtomicU64>,
}

impl Spares {
    /// Prepares a segment; reuses a retired file if there is one.
    pub(crate) fn prepare(&mut self, sequence: u64) -> io::Result<()> {
        self.sync_names()?;
        if sequence <= self.last_used
            || self.next.as_ref().is_some_and(|(ready, _)| *ready == sequence)
        {
            return Ok(());
        }

        let path = path_of(&self.dir, sequence);
        let file = match self.recycled(&path)? {
            Some(file) => file,
            None => self.filled(&path)?,
        };
        self.next = Some((sequence, file));
        self.sync_names()
    }

    /// Returns the file of a segment; prepares it now if it is not ready.
    pub(crate) fn take(&mut self, sequence: u64) -> io::Result<Arc<dyn File>> {
        self.prepare(sequence)?;
        self.last_used = sequence;
        Ok(self.next.take().map(|(_, file)| file).expect("prepared above"))
    }

    fn sync_names(&mut self) -> io::Result<()> {
        self.pooled.store(self.pool.len() as u64 * self.bytes, Relaxed);
        if self.unsynced {
            self.disk.sync_dir(&self.dir)?;
            self.unsynced = false;
        }
        Ok(())
    }

    /// Removes the oldest retired segment.
    fn remove_oldest(&mut self) -> io::Result<()> {
        if let Some(oldest) = self.pool.front() {
            self.disk.remove(oldest)?;
            self.pool.pop_front();
            self.unsynced = true;
        }
        self.sync_names()
    }

    fn recycled(&mut self, path: &Path) -> io::Result<Option<Arc<dyn File>>> {
        let Some(old) = self.pool.front() else { return Ok(None) };
        let file = self.disk.open(old, Open::ReadWrite)?;
        if file.len()? == self.bytes {
            self.disk.rename(old, path)?;
            self.pool.pop_front();
            self.unsynced = true;
            return Ok(Some(file));
        }
        self.remove_oldest()?;
        Ok(None)
    }

    fn filled(&mut self, path: &Path) -> io::Result<Arc<dyn File>> {
        let temporary = path.with_extension("tmp");
        let fill = || -> io::Result<Arc<dyn File>> {
            let file = self.disk.open(&temporary, Open::CreateOrOpen)?;
            let zeros = vec![0; FILL.min(self.bytes as usize)];
            let mut at = 0;
            while at < self.bytes {
                let n = (self.bytes - at).min(FILL as u64);
                file.write_all_at(&zeros[..n as usize], at)?;
                at += n;
            }
            // Written and synced, not only allocated: a later fdatasync then has no unwritten
            // extents to convert.
            file.sync_data()?;
            self.disk.rename(&temporary, path)?;
            Ok(file)
        };

        let file = fill().inspect_err(|_| {
            // Frees the space; if this fails, too, the next open removes the file.
            let _ = self.disk.remove(&temporary);
        })?;
        self.unsynced = true;
        Ok(file)
    }

    /// Accepts a segment that is no longer needed; keeps some for recycling and removes older ones.
    pub(crate) fn retire(&mut self, path: PathBuf) -> io::Result<()> {
        self.pool.push_back(path);
        self.sync_names()?;
        self.shrink(KEPT)
    }

    /// Removes the oldest retired segments until only `keep` are left.
    pub(crate) fn shrink(&mut self, keep: usize) -> io::Result<()> {
        while self.pool.len() > keep {
            self.remove_oldest()?;
        }
        Ok(())
    }
}

/// Checks whether a segment may have this length.
pub(crate) fn check_bytes(bytes: u64) -> Result<(), String> {
    match bytes {
        b if b < 4 * BLOCK => Err(format!("segment of {b} bytes, at least {}", 4 * BLOCK)),
        b if b > 1 << 30 => Err(format!("segment of {b} bytes, at most {}", 1 << 30)),
        b if b % BLOCK != 0 => Err(format!("segment of {b} bytes, must be a multiple of {BLOCK}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_as_numbers_and_other_files_are_not_segments() {
        let dir = Path::new("/wal");
        assert_eq!(path_of(dir, 7).to_str(), Some("/wal/00000000000000000007.wal"));
        assert_eq!(sequence_of(&path_of(dir, u64::MAX)), Some(u64::MAX));
        for name in [
            "mark",
            "7.wal",
            "00000000000000000007.tmp",
            "+0000000000000000007.wal",
            "0000000000000000000x.wal",
        ] {
            assert_eq!(sequence_of(&dir.join(name)), None, "{name}");
        }
    }
}
