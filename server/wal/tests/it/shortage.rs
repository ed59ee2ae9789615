//! Tests a log for which the system has no file descriptor or no space for a while: it waits and
//! loses nothing.

use bytes::Bytes;
use quorate_seam::FaultyDisk;
use quorate_wal::{Entry, Options, Wal};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(30);

fn entry(index: u64) -> Entry {
    Entry { index, term: 1, payload: Bytes::from(vec![index as u8; 1000]) }
}

#[test]
fn a_log_without_a_descriptor_for_its_next_file_waits_and_goes_on() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Arc::new(FaultyDisk::default());
    let dir = temp.path().join("wal");
    let options = Options { segment_bytes: 16 << 10, ..Options::default() };
    let (wal, _) = Wal::open(disk.clone(), &dir, options.clone()).unwrap();
    let (sender, done) = mpsc::channel();
    let append = |index: u64| {
        let sender = sender.clone();
        wal.append(vec![entry(index)], Box::new(move |result| drop(sender.send(result))));
    };

    let mut last = 0;
    // EMFILE, ENFILE, ENOMEM, ENOSPC
    for errno in [24, 23, 12, 28] {
        disk.open_errno.store(errno, SeqCst);
        let deadline = Instant::now() + DEADLINE;
        let mut acknowledged = 0;
        let first = last + 1;
        while wal.waits_for().is_none() {
            assert!(Instant::now() < deadline, "the log needs no further file");
            last += 1;
            append(last);
            if let Ok(result) = done.recv_timeout(Duration::from_millis(20)) {
                result.unwrap();
                acknowledged += 1;
            }
        }
        assert!(acknowledged <= last - first, "what waits is not acknowledged");

        // A purge frees old segments, which also needs a descriptor.
        wal.purge(last / 2, Bytes::new());
        disk.open_errno.store(0, SeqCst);
        for _ in acknowledged..=last - first {
            done.recv_timeout(DEADLINE).unwrap().unwrap();
        }
        assert_eq!((wal.waits_for(), wal.failed()), (None, None));
    }

    drop(wal);
    let (wal, _) = Wal::open(disk, &dir, options).unwrap();
    assert_eq!(wal.last(), Some((last, 1)), "everything that was acknowledged is there");
}

/// The case of a node that should exit while its disk is full.
#[test]
fn a_log_that_waits_can_be_closed_and_has_acknowledged_nothing_that_is_missing() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Arc::new(FaultyDisk::default());
    let dir = temp.path().join("wal");
    let options = Options { segment_bytes: 16 << 10, ..Options::default() };
    let (wal, _) = Wal::open(disk.clone(), &dir, options.clone()).unwrap();
    disk.open_errno.store(28, SeqCst);
    let (sender, done) = mpsc::channel();
    let mut last = 0;
    let begun = Instant::now();

    while wal.waits_for().is_none() {
        assert!(begun.elapsed() < DEADLINE, "the log needs no further file");
        last += 1;
        let sender = sender.clone();
        wal.append(vec![entry(last)], Box::new(move |result| sender.send(result.is_ok()).unwrap()));
        std::thread::yield_now();
    }

    let (closing, closed) = mpsc::channel();
    std::thread::spawn(move || {
        drop(wal);
        closing.send(()).unwrap();
    });

    closed.recv_timeout(DEADLINE).expect("it does not wait for space");
    disk.open_errno.store(0, SeqCst);
    let acknowledged = done.try_iter().filter(|good| *good).count() as u64;
    assert!(acknowledged < last, "the last one found no space");

    let (wal, _) = Wal::open(disk, &dir, options).unwrap();
    assert!(wal.last().map_or(0, |(index, _)| index) >= acknowledged);
}
