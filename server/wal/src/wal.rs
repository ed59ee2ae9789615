//! The API of the log: appends, votes, marks, truncation, purge; reads from memory and, for old
//! entries, from disk.
//!
//! Guarantees: the effect of a call is readable when it returns, and durable when its callback gets
//! Ok; callbacks run on the log worker, in the order of the calls; a read shows the log at one
//! moment, and no lock is held while it waits for the disk. There is no async API, and a callback
//! that blocks stops the log.

use crate::batches::Reader;
use crate::error::{OpenError, Place};
use crate::format::{BLOCK, Entry, FRAME, MARK_LIMIT, RECORD, Record};
use crate::mark::Mark;
use crate::scan::scan;
use crate::segment::{Spares, check_bytes};
use crate::shared::{Metrics, Shared};
use crate::writer::{Job, STACK, Writer};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_seam::{Disk, Open, Random, SystemRandom, Worker, WorkerKind};
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Called once: on the log worker, with Ok after the fdatasync that covers the call, or with the
/// error that stopped the log; or at once, on the caller's thread, if the call was refused.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The options of a log.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of a new segment, in bytes, a multiple of 4096 between 16 KiB and 1 GiB; 64 MiB by
    /// default. Existing segments keep their length.
    pub segment_bytes: u64,
    /// Approximate size of the entries in memory, in bytes, measured as [`Wal::bytes`] does; 16 MiB
    /// by default. The oldest are removed first; those that are not written stay in any case. In
    /// addition, the last batch that was read back in part stays until the next purge.
    pub memory_bytes: u64,
    /// Whether the log worker and the worker that prepares segments are threads or tasks.
    pub lane: WorkerKind,
    /// Source of the secret salt of a new log.
    pub random: Arc<dyn Random>,
}

impl Default for Options {
    fn default() -> Options {
        let random = Arc::new(SystemRandom);
        Options {
            segment_bytes: 64 << 20,
            memory_bytes: 16 << 20,
            lane: WorkerKind::Thread,
            random,
        }
    }
}

/// The result of [`Wal::open`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Recovered {
    /// Whether the directory had no log: it was just created, or its content was deleted. The
    /// caller's identity record shows which.
    pub fresh: bool,
    /// Number of unpurged entries.
    pub entries: u64,
    /// A torn batch at the end, which was never acknowledged and was removed.
    pub cut: Option<Place>,
}

/// An open log. Dropping it writes the pending marks and waits for the log worker.
pub struct Wal {
    shared: Arc<Shared>,
    /// Locked for each change, so that memory and worker see the same order. Contains the marks and
    /// purges that are written with the next job.
    order: Mutex<Vec<Record>>,
    worker: Option<Worker<Job>>,
    spares: Arc<Mutex<Spares>>,
    reader: Reader,
    max_payload: usize,
}

impl Wal {
    /// Opens or creates the log in `dir`, and reads all of it. Blocks meanwhile, even with
    /// `WorkerKind::Task`.
    ///
    /// Before: the parent of `dir` exists durably. With `WorkerKind::Task`, inside a tokio runtime.
    /// After:  everything found is synced, even if an earlier process wrote it. Errors: see
    /// [`OpenError`]; if the scan ended in `Damaged`, nothing was changed.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
    ) -> Result<(Wal, Recovered), OpenError> {
        check_bytes(options.segment_bytes).map_err(OpenError::Options)?;
        disk.create_dir_synced(dir)?;
        let lock = disk.lock(&dir.join("lock")).map_err(|e| match e.kind() {
            io::ErrorKind::WouldBlock => OpenError::Locked(dir.to_owned()),
            _ => OpenError::Io(e),
        })?;

        let scan = scan(&*disk, dir, Open::ReadWrite, options.memory_bytes, &mut |_| {})?;
        let fresh = scan.segments.is_empty();

        for path in disk.list(dir)?.iter().filter(|p| p.extension().is_some_and(|e| e == "tmp")) {
            disk.remove(path)?;
        }
        let mut next = None;
        for (at, (sequence, path)) in scan.unused.iter().enumerate().rev() {
            let file = disk.open(path, Open::ReadWrite)?;
            if at == 0 && file.len()? == options.segment_bytes {
                next = Some((*sequence, file));
            } else {
                disk.remove(path)?;
            }
        }
        // An earlier process may have created or removed names, and crashed before it synced them.
        disk.sync_dir(dir)?;

        let mark = match scan.mark {
            Some(mark) => mark,
            None => Mark::create(&*disk, dir, options.random.next_u64())?,
        };

        let bytes = options.segment_bytes;
        let last_used = scan.segments.last().map_or(0, |s| s.sequence);
        let shared = Arc::new(Shared::default());
        let dir = dir.to_owned();
        let pool = VecDeque::new();
        let pooled = shared.pooled.clone();
        let spares = Spares { disk, dir, bytes, next, last_used, pool, unsynced: false, pooled };

        let entries = scan.tail.indexes().map_or(0, |(first, last)| last - first + 1);
        let recovered = Recovered { fresh, entries, cut: scan.cut };
        let position = (scan.tail.marks.clone(), scan.next_batch, scan.end);
        *shared.tail.write() = scan.tail;

        let mut writer = Writer::new(
            shared.clone(),
            mark,
            spares,
            scan.segments,
            position,
            (&options.lane, lock),
        )?;
        writer.begin(scan.last_unit)?;
        let spares = writer.spares.clone();
        let worker = Worker::spawn(&options.lane, "wal", STACK, move |jobs| writer.work(jobs))?;

        let max_payload = options.segment_bytes as usize - BLOCK as usize - FRAME - RECORD;
        let order = Mutex::default();
        let reader = Reader::default();
        let wal = Wal { shared, order, worker: Some(worker), spares, reader, max_payload };
        Ok((wal, recovered))
    }

    /// Returns the maximum payload of one entry, in bytes: what fits into a segment. Larger ones
    /// are refused.
    pub fn max_payload(&self) -> usize {
        self.max_payload
    }

    /// Adds entries at the end; readable at once.
    ///
    /// Shape:  indexes are contiguous and follow the last one, purged ones included; a new log may
    /// begin anywhere. Payloads are not copied: copy them out of larger buffers first. Errors:
    /// `InvalidInput` for a gap or an oversized payload; then no entry was added, and the log can
    /// still be used.
    pub fn append(&self, entries: Vec<Entry>, done: Done) {
        let large = entries.iter().find(|e| e.payload.len() > self.max_payload);
        let mut refusal = large.map(|e| format!("entry {} of {} bytes", e.index, e.payload.len()));
        if let Some(what) = &mut refusal {
            what.push_str(&format!(", limit {}", self.max_payload));
        }

        let mut order = self.order.lock();
        if refusal.is_none() {
            let mut tail = self.shared.tail.write();
            let mut last = tail.marks.last;
            let gap = entries.iter().find(|e| {
                let follows = last.is_none_or(|last| last.checked_add(1) == Some(e.index));
                last = Some(e.index);
                !follows
            });
            refusal = gap.map(|e| {
                format!("entry {} does not follow the log's end {:?}", e.index, tail.marks.last)
            });
            if refusal.is_none() {
                for entry in &entries {
                    drop(tail.apply(&Record::Append(entry.clone())).expect("checked above"));
                }
            }
        }

        match refusal {
            None => self.send(&mut order, None, entries, done),
            Some(what) => {
                drop(order);
                done(Err(io::Error::new(io::ErrorKind::InvalidInput, what)));
            }
        }
    }

    /// Makes a vote durable. At most 1024 bytes.
    pub fn save_vote(&self, vote: Bytes, done: Done) {
        self.write_record(Record::Vote(vote), done);
    }

    /// Stores the committed mark; it is written with the next batch and never causes a sync of its
    /// own. At most 1024 bytes; more stops the log, because there is no callback for the error.
    pub fn save_committed(&self, committed: Bytes) {
        self.add_to_next_batch(Record::Committed(committed));
    }

    /// Makes the entries above `index`, or all of them, void; readers no longer see them at once.
    ///
    /// Errors: `InvalidInput` below the purged index; then nothing has changed, and the log can
    /// still be used.
    pub fn truncate_after(&self, index: Option<u64>, done: Done) {
        self.write_record(Record::TruncateAfter(index), done);
    }

    /// Removes the entries up to `index` at once; `meta` (at most 1024 bytes) is stored with it.
    /// Written with the next batch; then segments without other entries are recycled. `index` may
    /// be above the last entry: then the log continues after it. At or below an earlier purge: does
    /// nothing.
    pub fn purge(&self, index: u64, meta: Bytes) {
        if self.shared.tail.read().marks.purged_index() < Some(index) {
            self.add_to_next_batch(Record::Purge { index, meta });
            self.reader.forget();
        }
    }

    /// Writes pending marks and purges; `done` runs after everything called before.
    pub fn flush(&self, done: Done) {
        self.send(&mut self.order.lock(), None, Vec::new(), done);
    }

    /// Returns the existing entries of the range, as many as fit into `max_bytes` of payload, but
    /// at least one: the log at one moment. Entries in memory are cheap to clone; older ones are
    /// read from disk, which blocks.
    ///
    /// Errors: disk I/O, and `InvalidData` if acknowledged data are damaged. Both stop the log:
    /// exit the process.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Entry>> {
        loop {
            let found = self.shared.tail.read().read(range.clone(), max_bytes);
            if found.older.is_empty() {
                return Ok(found.newer);
            }

            let mut entries = Vec::new();
            let failed = found.older.iter().find_map(|(wanted, at)| {
                let error = self.reader.read(at, wanted, &mut entries).err()?;
                Some((at.batch, error))
            });
            let Some((batch, error)) = failed else {
                entries.extend(found.newer);
                return Ok(entries);
            };

            // A segment is recycled only when it has no valid entries any more, and memory is
            // updated before that. So if these batches are still valid, this is damage; if not, the
            // log has changed, and is read again.
            if self.shared.tail.read().reads_from(batch) {
                self.shared.fail(&error);
                return Err(error);
            }
        }
    }

    /// Returns index and term of the last unpurged entry.
    pub fn last(&self) -> Option<(u64, u64)> {
        self.shared.tail.read().last()
    }

    /// Returns the metadata of the last purge.
    pub fn purged(&self) -> Option<Bytes> {
        self.shared.tail.read().marks.purged.as_ref().map(|(_, meta)| meta.clone())
    }

    /// Returns the last saved vote.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.tail.read().marks.vote.clone()
    }

    /// Returns the last saved committed mark.
    pub fn committed(&self) -> Option<Bytes> {
        self.shared.tail.read().marks.committed.clone()
    }

    /// Returns the size of all unpurged entries, in memory or not, in bytes: payloads, and the
    /// memory of each entry's struct.
    pub fn bytes(&self) -> u64 {
        self.shared.tail.read().bytes
    }

    /// Returns the same size for the entries in memory.
    pub fn bytes_in_memory(&self) -> u64 {
        self.shared.tail.read().memory
    }

    /// Returns the counters since open.
    pub fn metrics(&self) -> Metrics {
        self.shared.metrics()
    }

    /// Returns why the log has stopped, if it has: then exit the process. Everything in memory may
    /// be ahead of the disk.
    pub fn failed(&self) -> Option<String> {
        self.shared.failed()
    }

    /// Returns the reason if the log waits because the system has no space or no file descriptor
    /// for its next segment. It continues by itself; if that takes more than five minutes, it
    /// fails.
    pub fn waits_for(&self) -> Option<String> {
        self.shared.waits_for()
    }

    /// Returns the size of the old segments that are kept for reuse, in bytes.
    pub fn spare_bytes(&self) -> u64 {
        self.shared.pooled.load(Relaxed)
    }

    /// Removes the old segments that are kept for reuse, to free their space. Blocks.
    ///
    /// Errors: disk I/O; segments that were not removed yet can be removed by another call.
    pub fn remove_spares(&self) -> io::Result<()> {
        self.spares.lock().shrink(0)
    }

    fn write_record(&self, record: Record, done: Done) {
        let mut order = self.order.lock();
        match self.apply(&record) {
            Ok(()) => self.send(&mut order, Some(record), Vec::new(), done),
            Err(e) => {
                drop(order);
                done(Err(e));
            }
        }
    }

    /// Adds a record that is written with the next batch.
    fn add_to_next_batch(&self, record: Record) {
        let mut order = self.order.lock();
        match self.apply(&record) {
            Err(e) => self.shared.fail(&e),
            Ok(()) => {
                // In one batch, only the newer of two committed marks, or of two purges, is needed.
                order.retain(|r| std::mem::discriminant(r) != std::mem::discriminant(&record));
                order.push(record);
            }
        }
    }

    fn apply(&self, record: &Record) -> io::Result<()> {
        let size = record.size() - RECORD;
        let applied = if size > MARK_LIMIT {
            Err(format!("vote, committed mark or purge meta of {size} bytes, limit {MARK_LIMIT}"))
        } else {
            self.shared.tail.write().apply(record)
        };
        // The removed entries are freed here, outside the readers' lock.
        applied.map(drop).map_err(|what| io::Error::new(io::ErrorKind::InvalidInput, what))
    }

    /// Called under the order lock. If the worker has ended (it panicked), the log fails.
    fn send(
        &self,
        queued: &mut Vec<Record>,
        record: Option<Record>,
        entries: Vec<Entry>,
        done: Done,
    ) {
        let mut before = std::mem::take(queued);
        before.extend(record);
        let job = Job { before, entries, done: Some(done) };
        let worker = self.worker.as_ref().expect("taken only by drop");
        if let Err(closed) = worker.send(job) {
            self.shared.fail(&io::Error::other("the log worker has ended"));
            if let Some(done) = closed.0.done {
                done(self.shared.verdict());
            }
        }
    }
}

impl fmt::Debug for Wal {
    /// Without the entries, because they are users' data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut f = f.debug_struct("Wal");
        f.field("last", &self.last())
            .field("bytes", &self.bytes())
            .field("failed", &self.failed())
            .finish()
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        // If the process should exit while its disk is full, the worker must not wait for space.
        self.shared.closing.store(true, Relaxed);
        let before = std::mem::take(self.order.get_mut());
        if let Some(worker) = self.worker.take() {
            // If the worker has ended, the marks can't be written, and its failure was already
            // reported.
            let _ = worker.send(Job { before, entries: Vec::new(), done: None });
            worker.join();
        }
    }
}
