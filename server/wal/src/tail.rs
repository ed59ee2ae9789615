//! The log in memory: the current marks, the newest entries, and the positions of the older ones on
//! disk. The same records change it in normal operation and in replay.
//!
//! Guarantees: indexes are contiguous; purged or truncated entries never come back; a record that
//! would break this is refused and changes nothing; an entry leaves memory only when it is written.
//! Not here: locks, and reading from disk.

use crate::batches::Batches;
use crate::format::{Entry, Record};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

/// Memory of an entry without its payload, in bytes.
const ENTRY_BYTES: u64 = size_of::<Entry>() as u64;

/// Number of entries for which memory stays reserved.
const CAPACITY_MIN: usize = 4096;

/// The newest value of everything that has only one; repeated in each segment's head.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// The last index, including purged ones; `None` if the log has never had an entry.
    pub(crate) last: Option<u64>,
    pub(crate) purged: Option<(u64, Bytes)>,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<Bytes>,
}

impl Marks {
    pub(crate) fn purged_index(&self) -> Option<u64> {
        self.purged.as_ref().map(|(index, _)| *index)
    }

    /// Updates the marks with a checked record.
    pub(crate) fn note(&mut self, record: &Record) {
        match record {
            Record::Append(entry) => self.last = Some(entry.index),
            Record::Vote(bytes) => self.vote = Some(bytes.clone()),
            Record::Committed(bytes) => self.committed = Some(bytes.clone()),
            Record::TruncateAfter(Some(index)) => {
                self.last = self.last.map(|last| last.min(*index))
            }
            Record::TruncateAfter(None) => self.last = self.purged_index(),
            Record::Purge { index, meta } => {
                self.purged = Some((*index, meta.clone()));
                self.last = self.last.max(Some(*index));
            }
        }
    }
}

/// The effect of a batch on the entries, as needed to find them on disk.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// First and last index that the batch appended and did not truncate again. Purges are recorded
    /// in the tail.
    appended: Option<(u64, u64)>,
    truncations: usize,
}

impl Outcome {
    /// Adds the batch's next record.
    pub(crate) fn note(&mut self, record: &Record) {
        match record {
            Record::Append(Entry { index, .. }) => {
                self.appended = Some((self.appended.map_or(*index, |(first, _)| first), *index));
            }
            Record::TruncateAfter(after) => {
                self.truncations += 1;
                self.appended = up_to(self.appended, *after);
            }
            Record::Vote(_) | Record::Committed(_) | Record::Purge { .. } => {}
        }
    }
}

/// Returns the remaining indexes when those above `after`, or all, are void.
fn up_to(indexes: Option<(u64, u64)>, after: Option<u64>) -> Option<(u64, u64)> {
    let ((first, last), after) = indexes.zip(after)?;
    (first <= after).then_some((first, last.min(after)))
}

/// The position of entries on disk.
#[derive(Debug)]
struct Written {
    first: u64,
    last: u64,
    at: Batches,
}

/// The result of a read under the lock; together it is the log at one moment.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// Entries that are no longer in memory: their indexes, and their positions on disk.
    pub(crate) older: Vec<(RangeInclusive<u64>, Batches)>,
    /// The entries after them, from memory.
    pub(crate) newer: Vec<Entry>,
}

#[derive(Debug, Default)]
pub(crate) struct Tail {
    pub(crate) marks: Marks,
    /// Payload size of each unpurged entry, up to `marks.last`: 4 bytes per entry, so that the
    /// number of entries that fit into a read, and the bytes that a purge frees, are known without
    /// the disk.
    lengths: VecDeque<u32>,
    /// First index and term of each sequence of entries with the same term, for the same reason.
    terms: VecDeque<(u64, u64)>,
    /// The newest entries, including all that are not written yet.
    entries: VecDeque<Entry>,
    /// Positions on disk, in order and without a gap, from the first unpurged entry to the last
    /// written one.
    written: VecDeque<Written>,
    /// Truncations that are not written yet: the writer still has to report batches with entries
    /// that they made void.
    truncations: VecDeque<Option<u64>>,
    /// Size of all unpurged entries with their payloads, in bytes.
    pub(crate) bytes: u64,
    /// Size of the entries in memory with their payloads, in bytes.
    pub(crate) memory: u64,
    /// Size above which written entries are removed from memory, in bytes.
    bound: u64,
    /// During replay: entries up to this index were in segments that were removed before; a purge
    /// must cover them.
    pub(crate) absent: Option<u64>,
}

fn weight(payload: usize) -> u64 {
    payload as u64 + ENTRY_BYTES
}

/// Frees unused capacity: between two snapshots a whole log needs megabytes, which are not needed
/// afterwards.
fn free_unused<T>(deque: &mut VecDeque<T>) {
    if deque.capacity() > (4 * deque.len()).max(CAPACITY_MIN) {
        deque.shrink_to((2 * deque.len()).max(CAPACITY_MIN));
    }
}

impl Tail {
    /// Returns the state with which a replay starts at a segment's head; `bound` is in bytes.
    pub(crate) fn from_head(marks: Marks, bound: u64) -> Tail {
        Tail { absent: marks.last, marks, bound, ..Tail::default() }
    }

    /// Returns why the record cannot follow; `None` if it can.
    fn refusal(&self, record: &Record) -> Option<String> {
        match (record, self.marks.last, self.marks.purged_index()) {
            (Record::Append(entry), Some(last), _) if Some(entry.index) != last.checked_add(1) => {
                Some(format!("entry {} follows entry {last}", entry.index))
            }
            (Record::TruncateAfter(Some(index)), _, Some(purged)) if *index < purged => {
                Some(format!("truncation after {index} reaches below the purged {purged}"))
            }
            (Record::Purge { index, .. }, _, Some(purged)) if *index <= purged => {
                Some(format!("purge of {index} repeats the purged {purged}"))
            }
            _ => None,
        }
    }

    /// Applies one record; if it is refused, nothing has changed. Returns the removed entries, so
    /// that the caller can free them outside a lock.
    pub(crate) fn apply(&mut self, record: &Record) -> Result<Vec<Entry>, String> {
        if let Some(refusal) = self.refusal(record) {
            return Err(refusal);
        }

        let first = self.indexes().map(|(first, _)| first);
        self.marks.note(record);
        let mut removed = Vec::new();

        match record {
            Record::Append(entry) => {
                let weight = weight(entry.payload.len());
                (self.bytes, self.memory) = (self.bytes + weight, self.memory + weight);
                self.lengths.push_back(entry.payload.len() as u32);
                if self.terms.back().is_none_or(|(_, term)| *term != entry.term) {
                    self.terms.push_back((entry.index, entry.term));
                }
                self.entries.push_back(entry.clone());
            }
            Record::TruncateAfter(after) => {
                let keep = count_up_to(first, self.lengths.len(), *after);
                self.bytes -=
                    self.lengths.drain(keep..).map(|len| weight(len as usize)).sum::<u64>();
                self.terms
                    .truncate(self.terms.partition_point(|(first, _)| Some(*first) <= *after));
                let keep = self.entries.partition_point(|e| Some(e.index) <= *after);
                removed.extend(self.entries.drain(keep..));
                self.written.truncate(self.written.partition_point(|w| Some(w.first) <= *after));
                if let (Some(written), Some(after)) = (self.written.back_mut(), after) {
                    written.last = written.last.min(*after);
                }
                self.truncations.push_back(*after);
                self.absent = self.absent.min(after.or(self.marks.purged_index()));
            }
            Record::Purge { index, .. } => {
                let count = count_up_to(first, self.lengths.len(), Some(*index));
                self.bytes -=
                    self.lengths.drain(..count).map(|len| weight(len as usize)).sum::<u64>();
                // The sequence in which the purge ends is still needed for the entries after it.
                self.terms.drain(
                    ..self.terms.partition_point(|(first, _)| first <= index).saturating_sub(1),
                );
                removed.extend(
                    self.entries.drain(..self.entries.partition_point(|e| e.index <= *index)),
                );
                self.written.drain(..self.written.partition_point(|w| w.last <= *index));
                free_unused(&mut self.lengths);
                free_unused(&mut self.entries);
            }
            Record::Vote(_) | Record::Committed(_) => {}
        }

        self.memory -= removed.iter().map(|e| weight(e.payload.len())).sum::<u64>();
        Ok(removed)
    }

    /// Records that a batch is synced, and removes the oldest entries beyond the bound from memory.
    /// Returns them, as `apply`.
    ///
    /// Shape: each batch once, in order, after its records went through `apply`; later ones may
    /// have gone through, too.
    pub(crate) fn record_written(&mut self, outcome: &Outcome, at: Batches) -> Vec<Entry> {
        self.truncations.drain(..outcome.truncations);

        // Entries that are already truncated or purged in memory, which is ahead of the disk, are
        // void on disk, too.
        let appended = match self.truncations.iter().min() {
            Some(after) => up_to(outcome.appended, *after),
            None => outcome.appended,
        };
        let unpurged = self.marks.purged_index().map_or(0, |purged| purged.saturating_add(1));
        if let Some((first, last)) = appended.filter(|(_, last)| *last >= unpurged) {
            match self.written.back_mut().filter(|before| before.at.can_join(&at)) {
                Some(before) => (before.last, before.at.to) = (last, at.to),
                None => self.written.push_back(Written { first: first.max(unpurged), last, at }),
            }
        }

        let mut count = 0;
        let mut beyond = self.memory.saturating_sub(self.bound);
        let written = self.written.back().map(|w| w.last);
        while let Some(entry) =
            self.entries.get(count).filter(|e| beyond > 0 && Some(e.index) <= written)
        {
            beyond = beyond.saturating_sub(weight(entry.payload.len()));
            count += 1;
        }

        let removed: Vec<Entry> = self.entries.drain(..count).collect();
        self.memory -= removed.iter().map(|e| weight(e.payload.len())).sum::<u64>();
        removed
    }

    /// Whether valid entries are still read from the batches that begin with this one.
    pub(crate) fn reads_from(&self, batch: u64) -> bool {
        self.written.iter().any(|w| w.at.batch == batch)
    }

    /// After a replay: returns the entries that should be here and are missing.
    pub(crate) fn missing_entries(&self) -> Option<(u64, u64)> {
        let absent = self.absent?;
        let first = self.marks.purged_index().map_or(0, |p| p + 1);
        (first <= absent).then_some((first, absent))
    }

    /// Returns the first and last unpurged index.
    pub(crate) fn indexes(&self) -> Option<(u64, u64)> {
        let more = (self.lengths.len() as u64).checked_sub(1)?;
        self.marks.last.map(|last| (last - more, last))
    }

    /// Returns index and term of the last unpurged entry.
    pub(crate) fn last(&self) -> Option<(u64, u64)> {
        let (_, last) = self.indexes()?;
        self.terms.back().map(|(_, term)| (last, *term))
    }

    /// Returns the entries of the range, as many as fit into `max_bytes` of payload, but at least
    /// one.
    pub(crate) fn read(&self, range: Range<u64>, max_bytes: usize) -> Found {
        let Some((first, _)) = self.indexes() else { return Found::default() };
        let place =
            |index: u64| (index.saturating_sub(first).min(self.lengths.len() as u64)) as usize;
        let start = place(range.start);
        let end = place(range.end);
        if start >= end {
            return Found::default();
        }

        let mut bytes = 0usize;
        let fits = |len: &&u32| {
            let before = bytes;
            bytes = bytes.saturating_add(**len as usize);
            before == 0 || bytes <= max_bytes
        };
        let end = start + self.lengths.range(start..end).take_while(fits).count();

        let evicted = self.lengths.len() - self.entries.len();
        let newer = self
            .entries
            .range(start.max(evicted) - evicted..end.max(evicted) - evicted)
            .cloned()
            .collect();

        let mut older = Vec::new();
        if start < evicted {
            let from = first + start as u64;
            let to = first + end.min(evicted) as u64 - 1;
            let places = self.written.range(self.written.partition_point(|w| w.last < from)..);
            let places = places.take_while(|w| w.first <= to);
            older.extend(places.map(|w| (w.first.max(from)..=w.last.min(to), w.at.clone())));
        }
        Found { older, newer }
    }
}

/// Returns how many of `len` entries from `first` on have an index up to `last`.
fn count_up_to(first: Option<u64>, len: usize, last: Option<u64>) -> usize {
    match first.zip(last) {
        Some((first, last)) if first <= last => {
            (last - first).saturating_add(1).min(len as u64) as usize
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Seed;
    use quorate_seam::sim::SimDisk;
    use quorate_seam::{Disk, Open};
    use std::path::Path;

    fn entry(index: u64) -> Record {
        Record::Append(Entry { index, term: 1, payload: Bytes::from(vec![0; 10]) })
    }

    fn purge(index: u64) -> Record {
        Record::Purge { index, meta: Bytes::from_static(b"m") }
    }

    fn tail(records: &[Record]) -> Tail {
        let mut tail = Tail::default();
        records.iter().for_each(|r| drop(tail.apply(r).unwrap()));
        tail
    }

    #[test]
    fn append_must_follow_and_may_start_anywhere_in_a_new_log() {
        let mut t = tail(&[entry(5), entry(6)]);
        assert!(t.apply(&entry(8)).is_err());
        assert!(t.apply(&entry(6)).is_err());
        assert_eq!((t.entries.len(), t.bytes), (2, 2 * (10 + ENTRY_BYTES)));
        t.apply(&purge(20)).unwrap();
        assert_eq!((t.entries.len(), t.bytes, t.marks.last), (0, 0, Some(20)));
        assert!(t.apply(&entry(22)).is_err());
        t.apply(&entry(21)).unwrap();
        assert_eq!((t.indexes(), t.last()), (Some((21, 21)), Some((21, 1))));
        assert_eq!(t.read(0..99, 99).newer.len(), 1);
    }

    #[test]
    fn truncate_and_purge_respect_each_other() {
        let mut t = tail(&[entry(0), entry(1), entry(2), entry(3), purge(1)]);
        assert!(t.apply(&Record::TruncateAfter(Some(0))).is_err());
        assert!(t.apply(&purge(1)).is_err());
        assert_eq!(t.apply(&Record::TruncateAfter(Some(2))).unwrap().len(), 1);
        t.apply(&entry(3)).unwrap();
        t.apply(&Record::TruncateAfter(None)).unwrap();
        assert_eq!((t.marks.last, t.entries.len()), (Some(1), 0));
        t.apply(&entry(2)).unwrap();
    }

    #[test]
    fn a_purge_frees_memory_and_keeps_the_rest() {
        let count = 16 * CAPACITY_MIN as u64;
        let records: Vec<Record> = (0..count).map(entry).collect();
        let mut t = tail(&records);
        t.apply(&purge(count / 2)).unwrap();
        let capacity = t.entries.capacity();
        assert!(capacity >= 16 * CAPACITY_MIN, "half of it is still there, and more may come");
        t.apply(&purge(count - 11)).unwrap();
        assert!(t.entries.capacity() < capacity / 4, "{} of {capacity}", t.entries.capacity());
        assert!(t.lengths.capacity() < 16 * CAPACITY_MIN, "{}", t.lengths.capacity());
        assert_eq!(t.read(0..count, 1000).newer.len(), 10);
        assert_eq!(t.indexes(), Some((count - 10, count - 1)));
    }

    #[test]
    fn read_gives_one_at_least_and_stops_at_the_limit() {
        let t = tail(&[entry(3), entry(4), entry(5)]);
        let read =
            |range, max| t.read(range, max).newer.iter().map(|e| e.index).collect::<Vec<_>>();
        assert_eq!(read(0..9, 1000), [3, 4, 5]);
        assert_eq!(read(4..9, 0), [4]);
        assert_eq!(read(3..6, 20), [3, 4]);
        assert_eq!(read(4..5, 1000), [4]);
        assert!(read(6..9, 1000).is_empty() && read(0..3, 1000).is_empty());
        assert!(t.read(Range { start: 5, end: 4 }, 1000).newer.is_empty());
    }

    /// Reports to the tail that a batch with these records is written. Batches are not joined.
    fn record_written(t: &mut Tail, batch: u64, records: &[Record]) -> usize {
        let file = SimDisk::new(1).open(Path::new("/segment"), Open::CreateNew).unwrap();
        let mut outcome = Outcome::default();
        records.iter().for_each(|r| outcome.note(r));
        let from = batch << 20;
        t.record_written(
            &outcome,
            Batches { file, sequence: 1, seed: Seed::new(1, 1), batch, from, to: from + 99 },
        )
        .len()
    }

    /// Returns first index, last index and batch of the entries that are read from disk, and the
    /// indexes in memory.
    fn places(t: &Tail) -> (Vec<(u64, u64, u64)>, Vec<u64>) {
        let found = t.read(0..99, 9999);
        let older = found
            .older
            .iter()
            .map(|(wanted, at)| (*wanted.start(), *wanted.end(), at.batch))
            .collect();
        (older, found.newer.iter().map(|e| e.index).collect())
    }

    #[test]
    fn batch_written_after_a_truncation_or_purge_in_memory_counts_as_far_as_that_left_it() {
        let first = [entry(1), entry(2), entry(3), entry(4), entry(5), entry(6)];
        let second = [Record::TruncateAfter(Some(4)), entry(5)];
        let third = [Record::TruncateAfter(Some(3)), purge(1)];
        let mut t = tail(&[&first[..], &second, &third].concat());
        assert_eq!(places(&t), (vec![], vec![2, 3]));
        assert_eq!(record_written(&mut t, 1, &first), 2, "all that is left is written");
        assert_eq!(places(&t), (vec![(2, 3, 1)], vec![]));
        assert_eq!((t.last(), t.memory, t.bytes), (Some((3, 1)), 0, 2 * (10 + ENTRY_BYTES)));
        assert_eq!(record_written(&mut t, 2, &second) + record_written(&mut t, 3, &third), 0);
        t.apply(&entry(4)).unwrap();
        assert_eq!(places(&t), (vec![(2, 3, 1)], vec![4]), "what is not written stays");
        assert_eq!(record_written(&mut t, 4, &[entry(4)]), 1);
        assert_eq!(places(&t), (vec![(2, 3, 1), (4, 4, 4)], vec![]));
    }

    #[test]
    fn memory_evicts_the_oldest_written_entries_beyond_the_bound() {
        let records: Vec<Record> = (1..=9).map(entry).collect();
        let mut t = Tail::from_head(Marks::default(), 4 * (10 + ENTRY_BYTES));
        records.iter().for_each(|r| drop(t.apply(r).unwrap()));
        assert_eq!(record_written(&mut t, 1, &records[..3]), 3);
        assert_eq!(record_written(&mut t, 2, &records[3..]), 2);
        assert_eq!(places(&t), (vec![(1, 3, 1), (4, 5, 2)], vec![6, 7, 8, 9]));
        let found = t.read(3..8, 30);
        assert_eq!(
            (found.older.len(), found.newer.len()),
            (2, 0),
            "the limit counts what is on the disk"
        );
    }

    #[test]
    fn hole_is_found_unless_a_purge_or_truncation_covers_it() {
        let marks = Marks { last: Some(9), purged: Some((4, Bytes::new())), ..Marks::default() };
        let mut t = Tail::from_head(marks.clone(), 0);
        t.apply(&entry(10)).unwrap();
        assert_eq!(t.missing_entries(), Some((5, 9)));
        t.apply(&purge(9)).unwrap();
        assert_eq!(t.missing_entries(), None);
        let mut t = Tail::from_head(marks, 0);
        t.apply(&Record::TruncateAfter(Some(7))).unwrap();
        assert_eq!(t.missing_entries(), Some((5, 7)));
        t.apply(&Record::TruncateAfter(None)).unwrap();
        assert_eq!(t.missing_entries(), None);
    }
}
