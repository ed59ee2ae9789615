//! Reads a stopped log and reports its content, without writing.
//!
//! Guarantees: the same scan and the same result as [`crate::Wal::open`]. Not here: a lock (the
//! caller holds the node's), and the meaning of payloads.

use crate::error::{OpenError, Place};
use crate::format::Record;
use crate::scan::scan;
use quorate_seam::{Disk, Open};
use std::path::Path;

/// One valid record of the log.
#[derive(Debug)]
pub struct Seen<'a> {
    /// The segment's file.
    pub file: &'a Path,
    /// Offset of the record in the file, in bytes.
    pub offset: u64,
    /// The number of its batch.
    pub batch: u64,
    /// The record.
    pub record: &'a Record,
}

/// The content of a whole log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// Number of segments in use.
    pub segments: u64,
    /// Number of batches written since the log was created.
    pub batches: u64,
    /// First and last index that are not purged.
    pub entries: Option<(u64, u64)>,
    /// The last purged index.
    pub purged: Option<u64>,
    /// A torn batch at the end, which `open` would remove.
    pub torn: Option<Place>,
}

/// Passes every valid record to `show`, in order, and returns a summary. Records before a damaged
/// place are passed, too.
///
/// Errors: as [`crate::Wal::open`], without `Locked`.
pub fn inspect(
    disk: &dyn Disk,
    dir: &Path,
    mut show: impl FnMut(Seen<'_>),
) -> Result<Inspection, OpenError> {
    let scan = scan(disk, dir, Open::Read, 0, &mut |met| {
        show(Seen { file: met.file, offset: met.offset, batch: met.batch, record: met.record });
    })?;
    Ok(Inspection {
        segments: scan.segments.len() as u64,
        batches: scan.next_batch - 1,
        entries: scan.tail.indexes(),
        purged: scan.tail.marks.purged_index(),
        torn: scan.cut,
    })
}
