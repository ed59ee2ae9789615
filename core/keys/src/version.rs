//! [`Version`]: a key with its value at one revision, or its deletion, in one shared allocation.
//!
//! The index, the changes, the leases and all answers refer to the same allocation. Not here: how
//! the versions of a key are kept (`history.rs`).

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use triomphe::ThinArc;
use xxhash_rust::xxh3::xxh3_128;

use crate::{LeaseId, Revision};

/// What a version costs besides its key and value: its header, and its places in the index and in
/// the changes.
pub const VERSION_OVERHEAD_BYTES: u64 = 128;

/// The numbers of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Numbers {
    pub(crate) create_revision: Revision,
    pub(crate) mod_revision: Revision,
    /// 0 for a deletion.
    pub(crate) version: i64,
    pub(crate) lease: LeaseId,
}

#[derive(PartialEq, Eq)]
struct Header {
    numbers: Numbers,
    key_len: usize,
    /// As bytes, because a `u128` would double the alignment of the allocation.
    term: [u8; 16],
}

/// A key with its value at one revision, or its deletion. A clone shares the memory.
#[derive(Clone, PartialEq, Eq)]
pub struct Version(ThinArc<Header, u8>);

impl Version {
    /// Copies the key and the value: a slice would keep a whole batch of the log in memory.
    pub(crate) fn new(key: &[u8], value: &[u8], numbers: Numbers) -> Self {
        let bytes = [key, value].concat();
        let term = crate::term(b'v', &(numbers, key.len(), xxh3_128(&bytes))).to_le_bytes();
        let header = Header { numbers, key_len: key.len(), term };
        Self(ThinArc::from_header_and_slice(header, &bytes))
    }

    pub(crate) fn deletion(key: &[u8], mod_revision: Revision) -> Self {
        Self::new(key, &[], Numbers { mod_revision, ..Numbers::default() })
    }

    fn header(&self) -> &Header {
        &self.0.header.header
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        &self.0.slice[..self.header().key_len]
    }

    /// The value; empty for a deletion.
    pub fn value(&self) -> &[u8] {
        &self.0.slice[self.header().key_len..]
    }

    /// The revision that created the key; 0 for a deletion.
    pub fn create_revision(&self) -> Revision {
        self.header().numbers.create_revision
    }

    /// The revision that wrote this version.
    pub fn mod_revision(&self) -> Revision {
        self.header().numbers.mod_revision
    }

    /// The number of writes since the key was created, from 1; 0 for a deletion.
    pub fn version(&self) -> i64 {
        self.header().numbers.version
    }

    /// The lease with which the key ends; 0 for none.
    pub fn lease(&self) -> LeaseId {
        self.header().numbers.lease
    }

    /// Whether the key was deleted at [`mod_revision`](Self::mod_revision).
    pub fn is_deletion(&self) -> bool {
        self.version() == 0
    }

    /// What it counts towards the quota, in bytes. A deletion counts nothing: those at the boundary
    /// can't be compacted, and must not keep an emptied key space full.
    pub fn bytes(&self) -> u64 {
        if self.is_deletion() { 0 } else { self.0.slice.len() as u64 + VERSION_OVERHEAD_BYTES }
    }

    /// Its part of the digest.
    pub(crate) fn term(&self) -> u128 {
        u128::from_le_bytes(self.header().term)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        KeyValue::from(self).fmt(f)
    }
}

/// A version as a plain value, for imports and snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty for a deletion.
    pub value: Bytes,
    /// The revision that created the key; 0 for a deletion.
    pub create_revision: Revision,
    /// The revision that wrote this version.
    pub mod_revision: Revision,
    /// The number of writes since the key was created; 0 for a deletion.
    pub version: i64,
    /// The lease; 0 for none.
    pub lease: LeaseId,
}

impl KeyValue {
    /// Whether its fields fit together.
    pub(crate) fn is_valid(&self) -> bool {
        let has_valid_numbers = if self.version == 0 {
            self.value.is_empty() && self.create_revision == 0 && self.lease == 0
        } else {
            (1..=crate::REVISION_MAX).contains(&self.version)
                && (1..=self.mod_revision).contains(&self.create_revision)
        };
        has_valid_numbers
            && !self.key.is_empty()
            && (1..=crate::REVISION_MAX).contains(&self.mod_revision)
            && self.key.len() + self.value.len() <= crate::REQUEST_MAX_BYTES
    }
}

impl From<&Version> for KeyValue {
    fn from(version: &Version) -> Self {
        Self {
            key: Bytes::copy_from_slice(version.key()),
            value: Bytes::copy_from_slice(version.value()),
            create_revision: version.create_revision(),
            mod_revision: version.mod_revision(),
            version: version.version(),
            lease: version.lease(),
        }
    }
}

impl From<&KeyValue> for Version {
    fn from(plain: &KeyValue) -> Self {
        let KeyValue { create_revision, mod_revision, version, lease, .. } = *plain;
        let numbers = Numbers { create_revision, mod_revision, version, lease };
        Self::new(&plain.key, &plain.value, numbers)
    }
}

/// One change of one key: an event for watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The new version, or the deletion.
    pub version: Version,
    /// The version that it replaced. `None` if it created the key, or is at the boundary.
    pub previous: Option<Version>,
}

impl Change {
    /// The revision that made it.
    pub fn revision(&self) -> Revision {
        self.version.mod_revision()
    }
}
