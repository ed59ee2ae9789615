//! Reads applied entries and the snapshot before them, for `quorate recipe record` and `shadow`.

use std::io;

use bytes::Bytes;
use quorate_model::Zxid;
use quorate_tree::Digest;
use quorate_wal::{Entry, Wal};

use crate::{StoredSnapshot, codec};

/// Size of the payload that is read from the log at once, in bytes.
const RECORD_BATCH_BYTES: usize = 4 << 20;

/// Size of the payload in one [`AppliedEntries`], in bytes, unless it has only one entry. It is
/// small, because old entries are read from the disk on the caller's thread.
const FOLLOW_BATCH_BYTES: usize = 256 << 10;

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

/// Some entries that this node has applied.
#[derive(Clone, Debug)]
pub struct AppliedEntries {
    /// The entries, without gaps; at least one.
    pub entries: Vec<RecordedEntry>,
    /// Digest of the state after the last entry; `None` if the node has applied later ones.
    pub digest: Option<Digest>,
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
        let Some(batch) = batch_of(wal, next, last, RECORD_BATCH_BYTES)? else { return Ok(None) };
        next += batch.len() as u64;
        entries.extend(batch);
    }
    Ok(Some(entries))
}

/// Returns the first few entries from `first` to `last`, after which the state has `digest`;
/// `None` if `first` is purged.
///
/// Errors: the log has failed.
pub(super) fn first_entries_of(
    wal: &Wal,
    first: u64,
    last: u64,
    digest: Digest,
) -> io::Result<Option<AppliedEntries>> {
    let Some(entries) = batch_of(wal, first, last, FOLLOW_BATCH_BYTES)? else { return Ok(None) };
    let is_complete = entries.last().is_some_and(|entry| entry.index == last);
    Ok(Some(AppliedEntries { entries, digest: is_complete.then_some(digest) }))
}

fn batch_of(
    wal: &Wal,
    first: u64,
    last: u64,
    max_bytes: usize,
) -> io::Result<Option<Vec<RecordedEntry>>> {
    let batch = wal.read(first..last + 1, max_bytes)?;
    if batch.first().is_none_or(|entry| entry.index != first) {
        return Ok(None);
    }
    Ok(Some(batch.into_iter().map(recorded).collect()))
}

fn recorded(entry: Entry) -> RecordedEntry {
    let is_command = codec::looks_like_command(&entry.payload);
    let command = if is_command { entry.payload } else { Bytes::new() };
    RecordedEntry { index: entry.index, term: entry.term, command }
}
