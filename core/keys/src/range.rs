//! [`KeyRange`]: one key or an interval of keys, written as etcd's API writes it.
//!
//! Not here: which keys exist in a range (`index.rs`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The `end` of a range that has no upper limit.
const OPEN_END: &[u8] = &[0];

/// One key, or the keys from `key` up to but not including `end`, in the order of their bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first key.
    pub key: Bytes,
    /// Empty for `key` alone; one zero byte for all keys from `key` on.
    pub end: Bytes,
}

impl KeyRange {
    /// Returns the range of one key.
    pub fn single(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), end: Bytes::new() }
    }

    /// Returns the range of all keys.
    pub fn all() -> Self {
        Self { key: Bytes::from_static(&[0]), end: Bytes::from_static(OPEN_END) }
    }

    /// Returns the range of the keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        if prefix.is_empty() {
            return Self::all();
        }

        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
            None => OPEN_END.to_vec(),
        };
        Self { key: Bytes::copy_from_slice(prefix), end: end.into() }
    }

    /// Whether it is written as one key.
    pub fn is_single(&self) -> bool {
        self.end.is_empty()
    }

    /// Whether it has no upper limit.
    pub fn is_open(&self) -> bool {
        self.end == OPEN_END
    }

    /// Whether no key can be in it.
    pub fn is_empty(&self) -> bool {
        self.ends_before(&self.key)
    }

    /// Whether `key` is in it.
    pub fn contains(&self, key: &[u8]) -> bool {
        *key >= *self.key && !self.ends_before(key)
    }

    /// Whether `key` and all greater keys are above it.
    pub fn ends_before(&self, key: &[u8]) -> bool {
        if self.is_single() { *key > *self.key } else { !self.is_open() && *key >= *self.end }
    }

    /// Returns the smallest key above it, unless it has no upper limit.
    pub fn upper_limit(&self) -> Option<Bytes> {
        if self.is_single() {
            return Some([&self.key[..], &[0]].concat().into());
        }
        (!self.is_open()).then(|| self.end.clone())
    }

    /// Returns a copy that shares no memory with a request, for keeping it in the state.
    pub(crate) fn detached(&self) -> Self {
        Self { key: Bytes::copy_from_slice(&self.key), end: Bytes::copy_from_slice(&self.end) }
    }
}
