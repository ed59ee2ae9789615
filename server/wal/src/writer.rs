//! The log worker: takes the queued jobs, writes them as one batch, syncs once, and runs the
//! callbacks in order.
//!
//! Guarantees: one write and one fdatasync per batch (a batch above 4 MiB or at a segment's end is
//! split, each part synced before its callbacks run and before the next is written); nothing is
//! written after a failure, nothing is synced twice. In the path of a write, an entry becomes
//! durable on this node here. It does not wait for more jobs to make a batch larger. Not here:
//! reading.

use crate::batches::Batches;
use crate::error::OpenError;
use crate::format::{BLOCK, Entry, FRAME, Frame, Head, Record, SECTOR, Seed};
use crate::mark::{Acknowledged, Mark};
use crate::scan::Segment;
use crate::segment::{Spares, path_of};
use crate::shared::Shared;
use crate::tail::{Marks, Outcome};
use crate::wal::Done;
use parking_lot::Mutex;
use quorate_seam::{File, LockGuard, Worker, WorkerKind, is_shortage};
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

/// Maximum size of one batch, in bytes: limits the buffer, and the time until the first callback of
/// a long queue runs.
const BATCH: usize = 4 << 20;
/// Stack size of the workers' threads: callbacks of the caller run there, too.
pub(crate) const STACK: usize = 1 << 20;

/// Pause between two attempts, while the system has no space or no file descriptor for the next
/// segment.
const TRY_AGAIN: Duration = Duration::from_millis(50);
/// Number of attempts before that counts as a failure: five minutes, in which an operator or a
/// program can free resources.
const TRIES_MAX: u32 = 6000;

/// A job that a call sends to the log worker.
pub(crate) struct Job {
    /// Records that are written before the entries.
    pub(crate) before: Vec<Record>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) done: Option<Done>,
}

/// A job that the log worker sends to the spare worker.
enum SpareJob {
    Prepare(u64),
    Retire(PathBuf),
}

pub(crate) struct Writer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) mark: Mark,
    pub(crate) spares: Arc<Mutex<Spares>>,
    /// Segments in order; the last is the active one. Empty only in a new log.
    pub(crate) segments: VecDeque<Segment>,
    /// Marks as of the last encoded record.
    pub(crate) marks: Marks,
    pub(crate) next_batch: u64,
    /// Offset of the current unit.
    pub(crate) start: u64,
    /// The data of the next write: the segment's head if it is the first in the segment, the frame,
    /// and the records.
    unit: Vec<u8>,
    frame_at: usize,
    records: u32,
    outcome: Outcome,
    seed: Seed,
    /// Callbacks of jobs whose records are all encoded or written.
    waiting: Vec<Done>,
    spare_worker: Option<Worker<SpareJob>>,
    /// Maximum number of attempts to get a segment when a resource is missing.
    tries: u32,
    /// The last field, so that the lock is released when nothing uses the directory any more.
    _lock: LockGuard,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        mark: Mark,
        spares: Spares,
        segments: Vec<Segment>,
        position: (Marks, u64, u64),
        (kind, lock): (&WorkerKind, LockGuard),
    ) -> io::Result<Writer> {
        let (marks, next_batch, start) = position;
        let spares = Arc::new(Mutex::new(spares));
        let worker_spares = spares.clone();
        let worker_shared = shared.clone();
        let worker_mark = mark.clone();

        let work = move |jobs: &mut Vec<SpareJob>| {
            for job in jobs.drain(..) {
                let done = match job {
                    SpareJob::Retire(path) => worker_spares.lock().retire(path),
                    // The mark is synced, too: then after a power cut it is at most one segment
                    // behind.
                    SpareJob::Prepare(sequence) => {
                        worker_mark.sync().and_then(|()| worker_spares.lock().prepare(sequence))
                    }
                };
                match done {
                    // The segment is not needed yet: the log worker tries again when it is.
                    Err(e) if is_shortage(&e) => {}
                    Err(e) => worker_shared.fail(&e),
                    Ok(()) => {}
                }
            }
        };

        let spare_worker = Some(Worker::spawn(kind, "wal-spare", STACK, work)?);
        // In a simulation the worker is a task, which must not block its thread by sleeping.
        let tries = if matches!(kind, WorkerKind::Thread) { TRIES_MAX } else { 1 };

        let seed = segments.last().map_or(Seed::new(0, 0), |s| Seed::new(mark.salt, s.sequence));
        let segments = VecDeque::from(segments);
        let unit = vec![0; FRAME];
        let frame_at = 0;
        let records = 0;
        let outcome = Outcome::default();
        let waiting = Vec::new();
        let _lock = lock;
        let writer = Writer {
            shared,
            mark,
            spares,
            segments,
            marks,
            next_batch,
            start,
            unit,
            frame_at,
            records,
            outcome,
            seed,
            waiting,
            spare_worker,
            tries,
            _lock,
        };
        Ok(writer)
    }

    /// Makes sure that everything found is durable, and writes an empty batch as proof.
    ///
    /// The last batch may have been written by a process that crashed before its sync, or whose
    /// sync failed: then it is in the page cache, and a sync succeeds although the disk never got
    /// it. So it is written again.
    pub(crate) fn begin(&mut self, last_unit: Option<(u64, u64)>) -> Result<(), OpenError> {
        // The caller gets an error at once, because nothing frees resources before the log is open.
        let tries = std::mem::replace(&mut self.tries, 1);

        if let (Some((from, to)), Some(active)) = (last_unit, self.segments.back()) {
            let mut bytes = vec![0; (to - from) as usize];
            active.file.read_exact_at(&mut bytes, from)?;
            active.file.write_all_at(&bytes, from)?;
            active.file.sync_data()?;
        }

        if !self.fits(0) {
            self.begin_segment()?;
        }
        self.commit()?;
        self.note_acknowledged()?;
        self.mark.sync()?;

        self.retire();
        let next = self.segments.back().map_or(1, |s| s.sequence + 1);
        self.send_to_spare_worker(SpareJob::Prepare(next));
        self.tries = tries;
        Ok(())
    }

    /// Handles one round of jobs.
    pub(crate) fn work(&mut self, jobs: &mut Vec<Job>) {
        for Job { before, entries, done } in jobs.drain(..) {
            if self.shared.verdict().is_ok() {
                let records = before.into_iter().chain(entries.into_iter().map(Record::Append));
                let encoded = records.into_iter().try_for_each(|record| self.push(&record));
                encoded.unwrap_or_else(|e| self.shared.fail(&e));
            }
            self.waiting.extend(done);
        }

        if self.records > 0 && self.shared.verdict().is_ok() {
            self.commit().unwrap_or_else(|e| self.shared.fail(&e));
        }
        self.answer();
        // After the callbacks, so that they don't wait for it. Between two batches of one round it
        // is not needed.
        if self.shared.verdict().is_ok() {
            self.note_acknowledged().unwrap_or_else(|e| self.shared.fail(&e));
        }
    }

    fn answer(&mut self) {
        for done in self.waiting.drain(..) {
            done(self.shared.verdict());
        }
    }

    fn fits(&self, more: usize) -> bool {
        let end = self.start + (self.unit.len() + more) as u64;
        self.segments.back().is_some_and(|active| end <= active.bytes)
    }

    /// Adds a record to the unit. Writes the unit first if it is full, and begins a new segment if
    /// the current one is.
    fn push(&mut self, record: &Record) -> io::Result<()> {
        let size = record.size();
        if self.records > 0 && (self.unit.len() + size > BATCH || !self.fits(size)) {
            self.commit()?;
        }
        if !self.fits(size) {
            self.begin_segment()?;
        }
        record.encode(self.seed, &mut self.unit);
        self.marks.note(record);
        self.outcome.note(record);
        self.records += 1;
        Ok(())
    }

    /// Begins a new segment; the next unit starts with its head.
    fn begin_segment(&mut self) -> io::Result<()> {
        let (sequence, previous_end) =
            self.segments.back().map_or((1, 0), |s| (s.sequence + 1, self.start));
        let file = self.next_file(sequence)?;
        let dir = self.spares.lock().dir.clone();

        let bytes = file.len()?;
        let salt = self.mark.salt;
        let batch = self.next_batch;
        let head = Head { salt, sequence, bytes, batch, previous_end, marks: self.marks.clone() };

        self.unit = head.encode();
        self.frame_at = self.unit.len();
        self.unit.resize(self.frame_at + FRAME, 0);
        self.seed = Seed::new(salt, sequence);
        self.start = 0;

        let last_before = self.marks.last;
        self.segments.push_back(Segment {
            sequence,
            path: path_of(&dir, sequence),
            file,
            bytes,
            last_before,
        });
        self.shared.segments.store(self.segments.len() as u64, Relaxed);
        Ok(())
    }

    /// Returns the file of the next segment. Nothing was written to it yet, so if the system lacks
    /// a resource, no data are lost: queued jobs wait until it is available.
    fn next_file(&self, sequence: u64) -> io::Result<Arc<dyn File>> {
        let mut tries = 0;
        loop {
            let result = self.spares.lock().take(sequence);
            tries += 1;
            match result {
                Err(e)
                    if is_shortage(&e)
                        && tries < self.tries
                        && !self.shared.closing.load(Relaxed) =>
                {
                    self.shared.wait_for(Some(&e));
                    thread::sleep(TRY_AGAIN);
                }
                result => {
                    self.shared.wait_for(None);
                    return result;
                }
            }
        }
    }

    /// Writes and syncs the unit, then runs the callbacks of all jobs that are completely written.
    fn commit(&mut self) -> io::Result<()> {
        // A failure of the spare worker stops this worker, too.
        self.shared.verdict()?;

        let body = &self.unit[self.frame_at + FRAME..];
        let body_crc = self.seed.crc(body);
        let frame = Frame {
            batch: self.next_batch,
            body: body.len() as u32,
            records: self.records,
            body_crc,
        };
        self.unit[self.frame_at..self.frame_at + FRAME].copy_from_slice(&frame.encode(self.seed));

        let active = self.segments.back().expect("a unit has a segment");
        let end = self.start + self.unit.len() as u64;
        // Zeros up to the end of the page, so that the kernel need not read the page first. Nothing
        // after the end is valid data.
        let padded = end.next_multiple_of(BLOCK).min(active.bytes);
        self.unit.resize((padded - self.start) as usize, 0);
        active.file.write_all_at(&self.unit, self.start)?;

        let before = Instant::now();
        active.file.sync_data()?;
        self.shared.synced(u64::from(self.records), self.unit.len() as u64, before.elapsed());

        let file = active.file.clone();
        let sequence = active.sequence;
        let from = self.start + self.frame_at as u64;
        let place = Batches { file, sequence, seed: self.seed, batch: frame.batch, from, to: end };
        let outcome = std::mem::take(&mut self.outcome);
        let begun = (self.frame_at > 0).then_some(sequence);

        self.start = end.next_multiple_of(SECTOR);
        self.next_batch += 1;
        self.records = 0;
        self.frame_at = 0;
        self.unit.clear();
        self.unit.shrink_to(2 * BATCH);
        self.unit.resize(FRAME, 0);

        self.answer();
        // After the callbacks, too. Entries that leave memory are freed outside the readers' lock.
        let removed = self.shared.tail.write().record_written(&outcome, place);
        drop(removed);

        if let Some(sequence) = begun {
            // The mark that the spare worker syncs next names this segment, so that its loss can be
            // detected.
            self.note_acknowledged()?;
            self.send_to_spare_worker(SpareJob::Prepare(sequence + 1));
        }
        self.retire();
        Ok(())
    }

    fn note_acknowledged(&self) -> io::Result<()> {
        let sequence = self.segments.back().map_or(0, |s| s.sequence);
        self.mark.write(Acknowledged { batch: self.next_batch - 1, sequence, end: self.start })
    }

    /// Retires segments whose entries are all purged. Called when the purge is synced.
    fn retire(&mut self) {
        let purged = self.marks.purged_index();
        while self.segments.len() > 1 && self.segments[1].last_before <= purged {
            if let Some(old) = self.segments.pop_front() {
                self.send_to_spare_worker(SpareJob::Retire(old.path));
            }
        }
        self.shared.segments.store(self.segments.len() as u64, Relaxed);
    }

    fn send_to_spare_worker(&self, job: SpareJob) {
        if let Some(worker) = &self.spare_worker {
            // If the spare worker has panicked, the log worker prepares the segment itself when it
            // changes to it.
            let _ = worker.send(job);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(worker) = self.spare_worker.take() {
            worker.join();
        }
        if std::thread::panicking() {
            // A callback of the caller has panicked on this worker. Queued jobs are never answered,
            // so store the reason.
            self.shared.fail(&io::Error::other("the log worker panicked"));
        }
        if self.shared.verdict().is_ok() {
            // When the log is closed, the mark becomes exact; if that fails, an older one is
            // sufficient.
            let _ = self.mark.sync();
        }
    }
}
