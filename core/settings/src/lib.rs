//! Merges the changes of a user's devices into one document of settings.
//!
//! The recipe `settings` runs [`Document::merge`] on commit. A node uses the same code to read
//! documents, and to try changes against a schema before it proposes them. A recipe of an app's own
//! passes a function to `merge` that refuses or replaces values.
//!
//! Values are canonical JSON, and are only copied. The exceptions are the lists of `add` and
//! `discard`, and the numbers of `increment`.
//!
//! Not here: clocks, I/O, the HTTP protocol, and the state of a device (`core/client`).

#![forbid(unsafe_code)]

mod bytes;
mod devices;
mod document;
mod losses;
mod merge;
mod request;
mod values;

pub use devices::{Device, Run, Uncertain};
pub use document::{Document, Entry, Moment};
pub use losses::Loss;
pub use merge::{Proposal, Verdict};
pub use request::{Change, Edit, Kind, Outcome, Request};

/// Keys of one document.
pub const KEYS_MAX: usize = 512;

/// Length of a key, in bytes.
pub const KEY_MAX_BYTES: usize = 128;

/// Size of a value as JSON without spaces, in bytes.
pub const VALUE_MAX_BYTES: usize = 8 * 1024;

/// Size of all keys and values of a document, in bytes.
pub const DOCUMENT_MAX_BYTES: usize = 64 * 1024;

/// Devices that a document remembers. The one that hasn't written for longest is forgotten.
pub const DEVICES_MAX: usize = 32;

/// Edits of one request, and so of one atomic group.
pub const EDITS_MAX: usize = 64;

/// Keys and values of one request, in bytes: a full document, and space for defaults.
pub const REQUEST_MAX_BYTES: usize = 96 * 1024;

/// Bytes of lists that `add` and `discard` may search in one call, so that its fuel suffices.
pub const SEARCHED_MAX_BYTES: usize = 2 * VALUE_MAX_BYTES;

/// Greatest magnitude of a counter. JavaScript's numbers are exact up to here.
pub const COUNTER_MAX: i64 = (1 << 53) - 1;

/// Size of an app's JSON Schema, in bytes.
pub const SCHEMA_MAX_BYTES: usize = 16 * 1024;

/// The znode of an instance below which it has one znode for each app, with its documents.
pub const DOCUMENTS: &str = "documents";

/// The znode of the standard instance below which it has the schemas of apps.
pub const SCHEMAS: &str = "schemas";

/// The znode of the standard instance below which apps name an instance of their own.
pub const RECIPES: &str = "recipes";

/// Bytes that are no document or request of a known format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

#[cfg(test)]
mod tests;
