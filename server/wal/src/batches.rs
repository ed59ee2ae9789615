//! Written batches, and reading them back: entries that are no longer in memory are read from their
//! segment.
//!
//! Guarantees: the result is what was appended, or an error; each batch is validated as a whole, by
//! its checksums and its number; entries own their bytes. Not here: which entries are still valid
//! (`tail.rs`), and whether an error means damage or a segment that was recycled meanwhile
//! (`Wal::read`).

use crate::format::{Entry, FRAME, Frame, Record, SECTOR, Seed, decode_body};
use parking_lot::Mutex;
use quorate_seam::File;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Size up to which adjacent batches are joined, in bytes: for half a million single entries,
/// memory then has to hold only a few thousand positions, and reading one of them costs at most
/// this much.
const JOINED: u64 = 64 << 10;

/// One or several adjacent batches in one segment.
#[derive(Debug, Clone)]
pub(crate) struct Batches {
    pub(crate) file: Arc<dyn File>,
    /// Sequence number of the segment.
    pub(crate) sequence: u64,
    pub(crate) seed: Seed,
    /// Number of the first batch; it identifies this value.
    pub(crate) batch: u64,
    /// Offset of the first batch's frame.
    pub(crate) from: u64,
    /// Offset after the last batch's records.
    pub(crate) to: u64,
}

impl Batches {
    /// Whether these and later batches are a small part of one segment. There are no valid entries
    /// between them.
    pub(crate) fn can_join(&self, later: &Batches) -> bool {
        self.sequence == later.sequence && later.to - self.from <= JOINED
    }

    /// Returns all entries in order; of each index only the newest.
    ///
    /// Errors: disk I/O; `InvalidData` if anything fails its checksum.
    fn entries(&self) -> io::Result<Vec<Entry>> {
        let mut bytes = vec![0; (self.to - self.from) as usize];
        self.file.read_exact_at(&mut bytes, self.from)?;

        let mut entries = Vec::new();
        let mut at = 0;
        let mut batch = self.batch;
        while at < bytes.len() {
            let broken = |what: &str| self.broken(at as u64, &format!("batch {batch}: {what}"));
            // The number is checked, too: a valid batch from another place in the segment is also
            // damage.
            let frame = Frame::decode(self.seed, &bytes[at..]).filter(|f| f.batch == batch);
            let frame = frame.ok_or_else(|| broken("its frame is missing"))?;
            let body = &bytes[at + FRAME..];
            let body = &body[..body.len().min(frame.body as usize)];
            for record in decode_body(self.seed, &frame, body).map_err(broken)? {
                if let Record::Append(entry) = record {
                    // After a truncation, the same indexes are appended again.
                    let older = entries.partition_point(|e: &Entry| e.index < entry.index);
                    entries.truncate(older);
                    entries.push(entry);
                }
            }

            at = (at + FRAME + body.len()).next_multiple_of(SECTOR as usize);
            batch += 1;
        }
        Ok(entries)
    }

    fn broken(&self, at: u64, what: &str) -> io::Error {
        let what =
            format!("log segment {} is damaged at byte {}: {what}", self.sequence, self.from + at);
        io::Error::new(io::ErrorKind::InvalidData, what)
    }
}

/// Decoded batches of which a caller has read only a part.
#[derive(Clone)]
struct CachedBatch {
    batch: u64,
    to: u64,
    entries: Arc<Vec<Entry>>,
}

/// Reads batches, and keeps the last one that was read only in part: a batch has up to 4 MiB, and
/// should not be decoded again for each small read.
#[derive(Default)]
pub(crate) struct Reader {
    cached: Mutex<Option<CachedBatch>>,
}

impl Reader {
    /// Adds the wanted entries to `out`.
    ///
    /// Errors: disk I/O; `InvalidData` if one of them is missing or damaged.
    pub(crate) fn read(
        &self,
        at: &Batches,
        wanted: &RangeInclusive<u64>,
        out: &mut Vec<Entry>,
    ) -> io::Result<()> {
        let cached = self
            .cached
            .lock()
            .clone()
            .filter(|cached| (cached.batch, cached.to) == (at.batch, at.to));
        let entries =
            cached.map_or_else(|| at.entries().map(Arc::new), |cached| Ok(cached.entries))?;

        let start = entries.partition_point(|e| e.index < *wanted.start());
        let end = entries.partition_point(|e| e.index <= *wanted.end());
        if (end - start) as u64 != wanted.end() - wanted.start() + 1 {
            return Err(at.broken(
                0,
                &format!("entries {} to {} are not all there", wanted.start(), wanted.end()),
            ));
        }

        out.extend_from_slice(&entries[start..end]);
        if end - start < entries.len() {
            let cached = CachedBatch { batch: at.batch, to: at.to, entries };
            let before = self.cached.lock().replace(cached);
            drop(before);
        }
        Ok(())
    }

    /// Frees the batch that was kept.
    pub(crate) fn forget(&self) {
        let cached = self.cached.lock().take();
        drop(cached);
    }
}
