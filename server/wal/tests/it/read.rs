//! Tests entries that are no longer in memory: they are read back completely and in order, or with
//! an error; never as older ones with the same index.

use bytes::Bytes;
use quorate_seam::sim::SimDisk;
use quorate_seam::{Disk, File, LockGuard, Open, SystemDisk, WorkerKind};
use quorate_wal::{Entry, Options, Record, Wal, inspect};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use crate::common::*;

const DEADLINE: Duration = Duration::from_secs(60);

/// Memory of one entry without its payload, in bytes.
const ENTRY: u64 = size_of::<Entry>() as u64;

/// Returns an entry whose payload has the index and the number of the attempt.
fn entry(index: u64, attempt: u8) -> Entry {
    let mut payload = vec![attempt; 60 + (index % 50) as usize];
    payload[..8].copy_from_slice(&index.to_le_bytes());
    Entry { index, term: u64::from(attempt), payload: Bytes::from(payload) }
}

fn entries(indexes: std::ops::RangeInclusive<u64>, attempt: u8) -> Vec<Entry> {
    indexes.map(|index| entry(index, attempt)).collect()
}

fn append(wal: &Wal, entries: &[Entry]) {
    wal.append(entries.to_vec(), Box::new(|done| done.unwrap()));
}

fn all(wal: &Wal) -> Vec<Entry> {
    wal.read(0..u64::MAX, usize::MAX).unwrap()
}

#[test]
fn entries_beyond_the_bound_are_read_back_across_the_border_of_memory_and_disk() {
    run(async {
        let disk = SimDisk::new(1);
        let (wal, _) = open_holding(&disk, 20 * ENTRY).unwrap();
        let written = entries(1..=600, 1);

        // Batches of all sizes, with votes between them.
        let mut rest = &written[..];
        for size in (1..40).cycle() {
            let (now, later) = rest.split_at(size.min(rest.len()));
            append(&wal, now);
            flush(&wal).await.unwrap();
            if size % 5 == 0 {
                wal.save_vote(Bytes::from_static(b"vote"), Box::new(|done| done.unwrap()));
            }
            rest = later;
            if rest.is_empty() {
                break;
            }
        }

        for wal in [wal, open_holding(&disk.fork(1), 20 * ENTRY).unwrap().0] {
            assert!(wal.bytes_in_memory() <= 20 * ENTRY && wal.bytes() > 600 * ENTRY);
            assert!(all(&wal) == written);
            for first in (1..=600).step_by(7) {
                for (count, most) in [(1, 0), (64, usize::MAX), (600, 1000), (600, 20_000)] {
                    let read = wal.read(first..first + count, most).unwrap();
                    let mut bytes = 0;
                    let fit =
                        written[first as usize - 1..].iter().take(count as usize).take_while(|e| {
                            bytes += e.payload.len();
                            bytes == e.payload.len() || bytes <= most
                        });
                    assert!(read.iter().eq(fit), "{count} from {first}, {most} bytes at most");
                }
            }
        }
    });
}

#[test]
fn truncated_entries_never_show_behind_others_of_the_same_index() {
    run(async {
        for flushed in 0..16 {
            let disk = SimDisk::new(flushed);
            let (wal, _) = open_holding(&disk, 0).unwrap();
            let mut expected = Vec::new();

            // Each bit of `flushed`: whether that attempt begins a new batch.
            for (attempt, after) in [(1, 0), (2, 150), (3, 40), (4, 41)] {
                wal.truncate_after(Some(after), Box::new(|done| done.unwrap()));
                expected.truncate(after as usize);
                assert!(all(&wal) == expected, "truncated to {after}");
                let more = entries(after + 1..=after + 200, attempt);
                append(&wal, &more);
                expected.extend(more);
                assert!(all(&wal) == expected, "attempt {attempt} before it is written");
                if flushed >> (attempt - 1) & 1 == 1 {
                    flush(&wal).await.unwrap();
                    assert!(all(&wal) == expected, "attempt {attempt} after it is written");
                    assert_eq!(wal.bytes_in_memory(), 0);
                }
            }

            wal.truncate_after(Some(30), Box::new(|done| done.unwrap()));
            assert_eq!(wal.last(), Some((30, 1)), "known, though no entry is in memory");
            flush(&wal).await.unwrap();
            close(wal, &disk).await;
            let (wal, _) = open_holding(&disk, 0).unwrap();
            assert!(all(&wal) == expected[..30]);
        }
    });
}

#[test]
fn memory_stays_within_the_bound_while_a_log_grows_and_when_it_is_opened() {
    run(async {
        let disk = SimDisk::new(1);
        let bound = 50 * ENTRY;
        let (wal, _) = open_holding(&disk, bound).unwrap();
        let mut bytes = 0;
        for first in (1..=3000).step_by(10) {
            let more = entries(first..=first + 9, 1);
            append(&wal, &more);
            bytes += more.iter().map(|e| e.payload.len() as u64 + ENTRY).sum::<u64>();
            assert!(wal.bytes_in_memory() >= 10 * ENTRY, "what is not written stays");
            flush(&wal).await.unwrap();
            assert!(wal.bytes_in_memory() <= bound && wal.bytes() == bytes);
        }
        assert!(wal.bytes_in_memory() > bound / 2, "as much as may be");

        close(wal, &disk).await;
        let (wal, recovered) = open_holding(&disk, bound).unwrap();
        assert_eq!((recovered.entries, wal.bytes(), wal.last()), (3000, bytes, Some((3000, 1))));
        assert!((bound / 2..=bound).contains(&wal.bytes_in_memory()));

        wal.purge(2990, Bytes::new());
        assert_eq!(
            wal.bytes(),
            entries(2991..=3000, 1).iter().map(|e| e.payload.len() as u64 + ENTRY).sum()
        );
    });
}

#[test]
fn flipped_bit_in_an_old_entry_after_opening_is_an_error_and_never_data() {
    run(async {
        let disk = SimDisk::new(1);
        let (wal, _) = open(&disk).unwrap();
        for first in (1..=300).step_by(30) {
            append(&wal, &entries(first..=first + 29, 1));
            flush(&wal).await.unwrap();
        }

        close(wal, &disk).await;
        let mut places = Vec::new();
        inspect(&disk, &dir(), |seen| {
            if let Record::Append(entry) = seen.record {
                places.push((
                    seen.file.to_owned(),
                    seen.offset,
                    25 + entry.payload.len() as u64,
                    entry.index,
                ));
            }
        })
        .unwrap();
        for (path, offset, len, index) in places.iter().take(250).step_by(9) {
            let copy = disk.fork(1);
            let (wal, _) = open_holding(&copy, 20 * ENTRY).unwrap();
            copy.flip_bit(path, 8 * offset + index * 37 % (8 * len)).unwrap();
            assert_eq!(wal.read(300..301, 0).unwrap(), [entry(300, 1)], "from memory");
            assert_eq!(wal.failed(), None);
            for _ in 0..2 {
                let error = wal.read(*index..index + 1, 0).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                assert!(error.to_string().contains("is damaged at byte"), "{error}");
                assert!(wal.read(0..u64::MAX, usize::MAX).is_err());
            }
            assert!(wal.failed().unwrap().contains("is damaged"));
            assert!(flush(&wal).await.is_err(), "the log has ended");
        }
    });
}

#[test]
fn valid_batch_in_the_place_of_another_is_an_error_and_never_data() {
    run(async {
        let disk = SimDisk::new(1);
        let (wal, _) = open_holding(&disk, 0).unwrap();
        append(&wal, &entries(1..=3, 1));
        flush(&wal).await.unwrap();
        wal.truncate_after(Some(0), Box::new(|done| done.unwrap()));
        flush(&wal).await.unwrap();
        append(&wal, &entries(1..=3, 2));
        flush(&wal).await.unwrap();

        let mut places = Vec::new();
        inspect(&disk, &dir(), |seen| match seen.record {
            Record::Append(entry) if entry.index == 1 => {
                places.push((seen.file.to_owned(), seen.offset - 28))
            }
            _ => {}
        })
        .unwrap();

        let file = disk.open(&places[0].0, Open::ReadWrite).unwrap();
        let mut sector = [0; 512];
        file.read_exact_at(&mut sector, places[0].1).unwrap();
        file.write_all_at(&sector, places[1].1).unwrap();
        assert_eq!(wal.read(1..4, 999).unwrap_err().kind(), io::ErrorKind::InvalidData);
    });
}

#[test]
fn segment_that_cannot_be_read_ends_the_log() {
    run(async {
        let disk = SimDisk::new(1);
        let (wal, _) = open_holding(&disk, 0).unwrap();
        append(&wal, &entries(1..=9, 1));
        flush(&wal).await.unwrap();
        disk.truncate(&dir().join("00000000000000000001.wal"), 4096).unwrap();
        assert_eq!(wal.read(1..2, 0).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(wal.failed().is_some());
    });
}

fn append_and_wait(wal: &Wal, entries: Vec<Entry>) {
    let (send, receive) = mpsc::channel();
    wal.append(entries, Box::new(move |done| send.send(done).unwrap()));
    receive.recv_timeout(DEADLINE).unwrap().unwrap();
}

/// Reports that a read has begun, and blocks it until it may continue.
type Gate = Arc<Mutex<Option<(mpsc::Sender<()>, mpsc::Receiver<()>)>>>;

/// A disk whose next read waits at the gate, if one is set.
#[derive(Debug)]
struct Gated(SimDisk, Gate);

#[derive(Debug)]
struct GatedFile(Arc<dyn File>, Gate);

impl File for GatedFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let gate = self.1.lock().unwrap().take();
        if let Some((began, go_on)) = gate {
            began.send(()).unwrap();
            go_on.recv_timeout(DEADLINE).unwrap();
        }
        self.0.read_exact_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

impl Disk for Gated {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(GatedFile(self.0.open(path, how)?, self.1.clone())))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.0.free_bytes(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<LockGuard> {
        self.0.lock(path)
    }
}

#[test]
fn segment_recycled_under_a_reader_is_no_damage_and_the_reader_gets_what_is_left() {
    let gate = Gate::default();
    let disk = Arc::new(Gated(SimDisk::new(1), gate.clone()));
    let small = Options { memory_bytes: 0, lane: WorkerKind::Thread, ..options(SEGMENT) };
    let (wal, _) = Wal::open(disk, &dir(), small).unwrap();
    let deadline = Instant::now() + DEADLINE;
    let mut first = 1;

    // A segment may also be removed instead; then its reader still has the old bytes, so try with
    // another one.
    loop {
        let wanted = entries(first..=first + 99, 1);
        append_and_wait(&wal, wanted.clone());
        while wal.bytes_in_memory() > 0 {
            assert!(Instant::now() < deadline, "memory keeps what is written");
            std::thread::yield_now();
        }

        let old = std::thread::scope(|scope| {
            let (began, reads) = mpsc::channel();
            let (go_on, may) = mpsc::channel();
            *gate.lock().unwrap() = Some((began, may));
            let reader = scope
                .spawn(|| wal.read(wanted[0].index..wanted[0].index + 100, usize::MAX).unwrap());
            reads.recv_timeout(DEADLINE).unwrap();
            for _ in 0..20 {
                first += 100;
                append_and_wait(&wal, entries(first..=first + 99, 1));
                wal.purge(first - 1, Bytes::new());
            }
            go_on.send(()).unwrap();
            reader.join().unwrap()
        });
        assert!(all(&wal) == entries(first..=first + 99, 1));

        first += 100;
        if old.is_empty() {
            break;
        }
        assert!(old == wanted);
        assert!(Instant::now() < deadline, "no segment was recycled");
    }
    assert_eq!(wal.failed(), None);
}

#[test]
fn purge_that_recycles_segments_during_reads_gives_no_error() {
    let temp = tempfile::tempdir().unwrap();
    let small = Options { segment_bytes: 64 << 10, memory_bytes: 0, ..Options::default() };
    let (wal, _) = Wal::open(Arc::new(SystemDisk), temp.path(), small).unwrap();
    let ended = AtomicBool::new(false);
    let reads = AtomicU64::new(0);
    let deadline = Instant::now() + DEADLINE;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ended.load(SeqCst) {
                assert!(Instant::now() < deadline, "the writer hangs");
                let read = all(&wal);
                let first = read.first().map_or(0, |e| e.index);
                assert!(read.iter().zip(first..).all(|(e, index)| *e == entry(index, 1)));
                reads.fetch_add(1, SeqCst);
            }
        });

        let mut first = 1;
        while first < 60_000 || reads.load(SeqCst) < 50 {
            assert!(Instant::now() < deadline, "the reader hangs");
            append_and_wait(&wal, entries(first..=first + 199, 1));
            wal.purge(first.saturating_sub(400), Bytes::new());
            first += 200;
        }

        ended.store(true, SeqCst);
    });
    assert_eq!(wal.failed(), None);
}
