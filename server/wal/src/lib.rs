//! A write-ahead log of opaque entries in preallocated, recycled segments: one write and one
//! fdatasync per batch.
//!
//! Guarantees: a callback gets Ok only after the fdatasync that covers its records; entries, votes,
//! committed marks, truncations and purges stay in one order; acknowledged data are there after any
//! crash, or [`Wal::open`] returns [`OpenError::Damaged`]; no altered data are returned; a torn end
//! that was never acknowledged is removed. A failed write or sync is final: every later callback
//! gets the error. The head of `scan.rs` lists the damage that can't be detected.
//!
//! It is the step between consensus and the disk in the path of a write (docs/log-format.md).
//! Memory holds the newest entries, up to a limit; older ones are read back from their segment and
//! validated again.
//!
//! Not here: the meaning of entries, votes and marks; consensus; retries; automatic purging: only
//! the caller's purges limit the size of the log.

mod batches;
mod error;
mod format;
mod inspect;
mod mark;
mod onebit;
mod scan;
mod segment;
mod shared;
mod tail;
mod wal;
mod writer;

pub use error::{OpenError, Place};
pub use format::{Entry, Record};
pub use inspect::{Inspection, Seen, inspect};
pub use shared::{Metrics, SYNC_BUCKETS};
pub use wal::{Done, Options, Recovered, Wal};
