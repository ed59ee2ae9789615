//! The key space behind etcd's API: flat keys with revisions and history, transactions, leases,
//! users and roles. It is pure, synchronous and deterministic, and a part of the state of
//! `core/tree`.
//!
//! | to | read |
//! |---|---|
//! | follow a write | [`Keys::write`] in `keys.rs`, then `keys/txn.rs` |
//! | follow a read | [`Keys::range`], [`Rows`], then `index.rs` |
//! | know what a watch sees | [`Keys::changes_from`] |
//! | know when memory is freed | `keys/compaction.rs` |
//! | save or load a key space | [`Keys::records`], [`Loader`] |
//!
//! ```
//! use quorate_keys::{Context, Keys, Operation, PutRequest, Rights, Txn, Write};
//!
//! let put = PutRequest { key: "/a".into(), value: "1".into(), ..PutRequest::default() };
//! let context = Context { zxid: 1, rights: &Rights::all(), quota_bytes: u64::MAX };
//!
//! let mut keys = Keys::new();
//! let written = keys.write(&Write::Txn(Txn::of(Operation::Put(put))), &context).unwrap();
//! assert_eq!(written.revision, 2);
//! assert_eq!(keys.get(b"/a").unwrap().value(), b"1");
//! ```
//!
//! Not here: I/O, clocks and the deadlines of leases, etcd's messages (`core/etcd`), and what makes
//! each write happen once (`core/tree`).

#![forbid(unsafe_code)]

mod error;
mod history;
mod index;
mod keys;
mod lease;
mod range;
mod request;
mod response;
mod rights;
mod rows;
mod users;
mod version;

pub use {
    error::Error,
    keys::{
        Context, Counters, Keys,
        compaction::FREED_CHANGES_MAX,
        import::{Import, ImportedLease},
        records::{Loader, RECORD_MAX_BYTES, Record},
        txn::COMPARED_KEYS_MAX,
    },
    lease::{LEASE_BYTES, Lease, LeaseTerms, TICK_S, TTL_MAX_S, TTL_MIN_S},
    range::KeyRange,
    request::{
        Compare, CompareResult, CompareTarget, DeleteRequest, OPERATIONS_MAX, Operation,
        PutRequest, RangeRequest, SortOrder, SortTarget, Txn, Write,
    },
    response::{Outcome, Response, TxnResult, Written},
    rights::{Allowed, Caller, Rights},
    rows::{Rows, RowsIter},
    users::{
        NAME_MAX_BYTES, PERMISSIONS_OF_ROLE_MAX, PasswordHash, Permission, PermissionKind,
        ROLES_OF_USER_MAX, ROOT, Role, USERS_MAX, User, UserChange, Users,
    },
    version::{Change, KeyValue, VERSION_OVERHEAD_BYTES, Version},
};

/// A state of the key space, counted from 1.
pub type Revision = i64;

/// The id of a lease; 0 stands for none.
pub type LeaseId = i64;

/// No import or restore sets a higher revision, so that counting on from there can't overflow.
pub const REVISION_MAX: Revision = Revision::MAX / 2;

/// The greatest size of a request that a node can be configured to accept, in bytes.
pub const REQUEST_MAX_BYTES: usize = 4 << 20;

/// Returns the hash of one fact, for the digest. `domain` keeps different kinds of facts apart.
fn term(domain: u8, fact: &impl serde::Serialize) -> u128 {
    let encoded = postcard::to_extend(&(domain, fact), Vec::with_capacity(96));
    xxhash_rust::xxh3::xxh3_128(&encoded.expect("encoding plain values into memory cannot fail"))
}
