//! [`Log`]: the records of one partition, in an append-only file with one JSON line for each
//! record.
//!
//! If a crash has cut off the last line, it is dropped when the file is opened. Not here:
//! replication (`partition.rs`), and syncing to the disk, because the example kills processes and
//! not machines.

use std::{
    fs::{File, OpenOptions},
    io::{Read, Seek, SeekFrom, Write},
    path::Path,
};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// One record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The epoch of the leader that has accepted it.
    pub(crate) epoch: u64,
    /// The producer, and the number of the record among those that it has sent to this partition.
    pub(crate) producer: u32,
    pub(crate) sequence: u64,
    pub(crate) value: String,
}

/// The records of one partition. The index of a record is its offset.
#[derive(Debug)]
pub(crate) struct Log {
    file: File,
    pub(crate) records: Vec<Record>,
    /// The position of each record in the file, and the end of the last one.
    starts: Vec<u64>,
}

impl Log {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut text = String::new();
        file.read_to_string(&mut text).with_context(|| path.display().to_string())?;
        let mut log = Self { file, records: Vec::new(), starts: vec![0] };
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let Ok(record) = serde_json::from_str(line) else { break };
            log.records.push(record);
            log.starts.push(log.end() + line.len() as u64);
        }
        log.cut(log.records.len())?;
        Ok(log)
    }

    fn end(&self) -> u64 {
        self.starts.last().copied().unwrap_or_default()
    }

    pub(crate) fn append(&mut self, record: Record) -> Result<()> {
        let line = serde_json::to_string(&record)? + "\n";
        self.file.write_all(line.as_bytes())?;
        self.starts.push(self.end() + line.len() as u64);
        self.records.push(record);
        Ok(())
    }

    /// Removes all records from this offset on.
    pub(crate) fn cut(&mut self, offset: usize) -> Result<()> {
        self.records.truncate(offset);
        self.starts.truncate(offset + 1);
        self.file.set_len(self.end())?;
        self.file.seek(SeekFrom::Start(self.end()))?;
        Ok(())
    }

    /// Returns the epoch of the record before an offset, or 0 at the beginning.
    pub(crate) fn epoch_before(&self, offset: usize) -> u64 {
        offset
            .checked_sub(1)
            .and_then(|before| self.records.get(before))
            .map_or(0, |record| record.epoch)
    }

    /// Returns the offset of a record that was already stored.
    pub(crate) fn find(&self, producer: u32, sequence: u64) -> Option<usize> {
        self.records
            .iter()
            .rposition(|record| record.producer == producer && record.sequence == sequence)
    }
}
