//! Reads applied entries and the snapshot before them, for `quorate recipe record`.

use std::io;

use bytes::Bytes;
use quorate_model::Zxid;
use quorate_tree::Digest;
use quorate_wal::Wal;

use crate::{StoredSnapshot, codec};

/// Size of the payload that is read from the log at once, in bytes.
const RECORD_BATCH_BYTES: usize = 4 << 20;

/// How often a recording starts again if the log is purged meanwhile.
pub(super) const RECORD_TRIES: u32 = 3;

/// A sequence of entries that this node applied, and the state before them.
#[derive(Clone, Debug)]
pub struct Recorded {
    /// The snapshot before the entries; `None`: they begin with the first entry of the cluster.
    pub snapshot: Option<StoredSnapshot>,
    /// The entries, without gaps.
    pub entries: Vec<RecordedEntry>,
    /// Zxid of the last entry.
    pub zxid: Zxid,
    /// Digest of the state after the last entry.
    pub digest: Digest,
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedEntry {
    /// Index in the log.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// The command's bytes; empty for entries of consensus itself.
    pub command: Bytes,
}

/// Returns all entries from `first` to `last`; `None` if one of them is purged.
///
/// Errors: the log has failed.
pub(super) fn entries_of(
    wal: &Wal,
    first: u64,
    last: u64,
) -> io::Result<Option<Vec<RecordedEntry>>> {
    let mut entries: Vec<RecordedEntry> = Vec::new();
    let mut next = first;
    while next <= last {
        let batch = wal.read(next..last + 1, RECORD_BATCH_BYTES)?;
        if batch.first().is_none_or(|entry| entry.index != next) {
            return Ok(None);
        }

        for entry in batch {
            let command = if codec::looks_like_command(&entry.payload) {
                entry.payload
            } else {
                Bytes::new()
            };
            entries.push(RecordedEntry { index: entry.index, term: entry.term, command });
            next = entry.index + 1;
        }
    }
    Ok(Some(entries))
}
