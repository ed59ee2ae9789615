//! [`Page`]: 256 partitions of a resource, while a run reads or changes them.
//!
//! Not here: the bytes of a partition (`quorate_planner::layout`), and the effects of a change
//! (`store.rs`).

use quorate_guest::{Failure, Lifetime, tree};
use quorate_planner::layout::{Entry, PAGE_PARTITIONS, entry_bytes};

use crate::store::{Cost, Held};

/// One page of partitions.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) number: u32,
    path: String,
    replicas: u8,
    /// The stored entries. Partitions that no plan has changed yet may be missing at the end.
    bytes: Vec<u8>,
    complete_bytes: usize,
    is_stored: bool,
    is_changed: bool,
}

/// Returns the path of a page in a folder of a resource: `p` for partitions, `o` for offsets.
pub(crate) fn page_path(held: &Held, folder: char, number: u32) -> String {
    // `format!` would need more fuel than reading a small page.
    let mut path = String::with_capacity(held.path.len() + 8);
    path.push_str(&held.path);
    path.extend(['/', folder, '/']);
    path.extend([1000, 100, 10, 1].map(|unit| char::from(b'0' + (number / unit % 10) as u8)));
    path
}

impl Page {
    /// What reading the largest page needs.
    pub(crate) const READING: Cost = Cost { fuel: 15_000, writes: 0 };

    pub(crate) fn read(held: &Held, number: u32) -> Result<Page, Failure> {
        let path = page_path(held, 'p', number);
        let node = tree::find(&path)?;

        Ok(Page {
            number,
            path,
            replicas: held.settings().replicas,
            is_stored: node.is_some(),
            bytes: node.map(|node| node.data).unwrap_or_default(),
            complete_bytes: held.page_bytes(number),
            is_changed: false,
        })
    }

    /// Returns the stored entries.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn start_of(&self, partition: u32) -> usize {
        (partition % PAGE_PARTITIONS) as usize * entry_bytes(self.replicas)
    }

    /// Returns the bytes of a partition of this page. They are empty if it isn't stored yet.
    pub(crate) fn raw(&self, partition: u32) -> &[u8] {
        let start = self.start_of(partition);
        self.bytes.get(start..start + entry_bytes(self.replicas)).unwrap_or_default()
    }

    /// Returns a partition of this page.
    pub(crate) fn entry(&self, partition: u32) -> Entry {
        Entry::read(self.raw(partition), self.replicas)
    }

    /// Replaces a partition of this page. Returns its bytes if they have changed.
    pub(crate) fn update(&mut self, partition: u32, entry: &Entry) -> Option<&[u8]> {
        if self.bytes.len() < self.complete_bytes {
            self.bytes.resize(self.complete_bytes, 0);
        }

        let start = self.start_of(partition);
        let raw = self.bytes.get_mut(start..start + entry_bytes(self.replicas))?;
        let is_changed = entry.update(raw);
        self.is_changed |= is_changed;
        is_changed.then_some(raw)
    }

    /// Stores the page if it has changed.
    pub(crate) fn write(self) -> Result<(), Failure> {
        match (self.is_changed, self.is_stored) {
            (false, _) => {}
            (true, false) => drop(tree::create(&self.path, &self.bytes, Lifetime::Persistent)?),
            (true, true) => drop(tree::set(&self.path, &self.bytes, None)?),
        }
        Ok(())
    }
}
