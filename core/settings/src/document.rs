//! [`Document`]: the settings of one user of one app, and their stored format.
//!
//! The format is frozen; its first byte is its version. Decoding copies no value.
//!
//! Not here: what a change does (`merge.rs`), and the records of devices (`devices.rs`).

use std::borrow::Cow;

use crate::{
    Device, KEY_MAX_BYTES, Loss, Malformed, VALUE_MAX_BYTES,
    bytes::{Reader, compare, put_bytes, put_moment},
    losses::Losses,
};

const FORMAT: u8 = 1;

/// Removed keys that a document remembers, so that an older edit doesn't bring them back.
const REMOVED_MAX: usize = 128;

/// Size of an entry without its key, its value and its losses, in bytes.
const ENTRY_BYTES: usize = 30;

/// A point in the history of a document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The zxid of the log entry; 0 stands for no moment.
    pub version: u64,
    /// The cluster's replicated time, in ms. An edit may be older than the cluster.
    pub time_ms: i64,
}

/// A key with its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The key, in UTF-8.
    pub key: &'a [u8],
    /// Canonical JSON; empty if the key was removed.
    pub value: Cow<'a, [u8]>,
    /// The entry that wrote it, and the time of its latest edit.
    pub edited: Moment,
    /// The low half of the ids of the run and the device that have made the value; 0 if
    /// several have a part in it.
    pub(crate) run: u32,
    pub(crate) device: u32,
    pub(crate) losses: Losses<'a>,
}

impl Entry<'_> {
    /// Returns when values of this key were replaced by edits that hadn't seen them.
    pub fn losses(&self) -> impl Iterator<Item = Loss> {
        self.losses.iter()
    }
}

/// The settings of one user of one app.
#[derive(Clone, Debug, Default)]
pub struct Document<'a> {
    /// In no order. Inserting into a sorted list of entries would cost too much fuel.
    pub(crate) entries: Vec<Entry<'a>>,
    /// Indexes of `entries`, sorted by [`compare`] of their keys.
    pub(crate) order: Vec<u16>,
    /// The latest of the removals that were forgotten.
    pub(crate) pruned: Moment,
    /// The version of the latest loss among their keys; 0 if there was none.
    pub(crate) pruned_loss: u64,
    /// The device that has written last is the last one.
    pub(crate) devices: Vec<Device<'a>>,
    /// The last write of the devices that were forgotten.
    pub(crate) forgotten: Moment,
}

impl<'a> Document<'a> {
    /// Decodes a document. No bytes are an empty one.
    ///
    /// Errors: another format.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut reader = Reader(bytes);
        if reader.u8()? != FORMAT {
            return Err(Malformed);
        }
        let pruned = reader.moment()?;
        let pruned_loss = reader.u64()?;
        let forgotten = reader.moment()?;

        let count = reader.u16()?;
        let mut entries = Vec::with_capacity(usize::from(count) + crate::EDITS_MAX);
        for _ in 0..count {
            entries.push(Entry {
                key: reader.bytes(KEY_MAX_BYTES)?,
                value: reader.bytes(VALUE_MAX_BYTES)?.into(),
                edited: reader.moment()?,
                run: reader.u32()?,
                device: reader.u32()?,
                losses: Losses::decode(&mut reader)?,
            });
        }

        let mut devices = Vec::new();
        for _ in 0..reader.u8()? {
            devices.push(Device::decode(&mut reader)?);
        }
        reader.finish()?;
        Ok(Self { entries, order: (0..count).collect(), pruned, pruned_loss, devices, forgotten })
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Vec<u8> {
        let size = |entry: &Entry<'_>| {
            ENTRY_BYTES + entry.key.len() + entry.value.len() + entry.losses.0.len()
        };
        let mut out = Vec::with_capacity(self.entries.iter().map(size).sum::<usize>() + 256);
        out.push(FORMAT);
        put_moment(&mut out, self.pruned);
        out.extend_from_slice(&self.pruned_loss.to_le_bytes());
        put_moment(&mut out, self.forgotten);

        out.extend_from_slice(&(self.order.len() as u16).to_le_bytes());
        for entry in self.entries() {
            put_bytes(&mut out, entry.key);
            put_bytes(&mut out, &entry.value);

            // One copy for all numbers needs less fuel.
            let mut numbers = [0; 26];
            numbers[..8].copy_from_slice(&entry.edited.version.to_le_bytes());
            numbers[8..16].copy_from_slice(&entry.edited.time_ms.to_le_bytes());
            numbers[16..20].copy_from_slice(&entry.run.to_le_bytes());
            numbers[20..24].copy_from_slice(&entry.device.to_le_bytes());
            numbers[24..].copy_from_slice(&(entry.losses.0.len() as u16).to_le_bytes());
            out.extend_from_slice(&numbers);
            if !entry.losses.0.is_empty() {
                out.extend_from_slice(&entry.losses.0);
            }
        }

        out.push(self.devices.len() as u8);
        self.devices.iter().for_each(|device| device.encode(&mut out));
        out
    }

    /// Returns all entries, including those of removed keys.
    pub fn entries(&self) -> impl Iterator<Item = &Entry<'a>> {
        self.order.iter().map(|&index| &self.entries[usize::from(index)])
    }

    /// Returns the version of the latest loss at a key that is forgotten; 0 if there was none.
    pub fn forgotten_loss(&self) -> u64 {
        self.pruned_loss
    }

    /// Returns the value of a key, if it has one.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let entry = &self.entries[usize::from(self.order[self.position(key).ok()?])];
        Some(&*entry.value).filter(|value| !value.is_empty())
    }

    /// Returns the position of a key in `order`, or where it belongs.
    pub(crate) fn position(&self, key: &[u8]) -> Result<usize, usize> {
        self.order.binary_search_by(|&index| compare(self.entries[usize::from(index)].key, key))
    }

    /// Forgets the oldest removed keys, if there are too many.
    pub(crate) fn prune(&mut self) {
        let removed = self.entries().filter(|entry| entry.value.is_empty());
        let mut versions: Vec<u64> = removed.map(|entry| entry.edited.version).collect();
        let Some(last) = versions.len().checked_sub(REMOVED_MAX + 1) else { return };
        let (_, &mut through, _) = versions.select_nth_unstable(last);

        let Self { entries, order, pruned, pruned_loss, .. } = self;
        order.retain(|&index| {
            let Entry { value, edited, losses, .. } = &entries[usize::from(index)];
            let is_kept = !value.is_empty() || edited.version > through;
            if !is_kept {
                let is_first = pruned.version == 0;
                let time_ms =
                    if is_first { edited.time_ms } else { edited.time_ms.max(pruned.time_ms) };
                *pruned = Moment { version: through, time_ms };
                *pruned_loss = losses.iter().map(|loss| loss.version).fold(*pruned_loss, u64::max);
            }
            is_kept
        });
    }
}
