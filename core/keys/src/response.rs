//! The results of requests.
//!
//! They are cheap to make and to clone, because they only refer to the key space. Not here: the
//! keys of a range (`rows.rs`), and the encoding (`core/etcd`).

use crate::{LeaseId, Revision, Rows, Version};

/// The result of a write, or of a transaction that only reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The revision of the key space afterwards, for the header.
    pub revision: Revision,
    /// The rest of the answer.
    pub outcome: Outcome,
}

/// What a write returns besides the revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a transaction.
    Txn(TxnResult),
    /// A new lease.
    Granted {
        /// Its id.
        id: LeaseId,
        /// Its TTL in seconds, which may have been raised to the minimum.
        ttl: i64,
    },
    /// Nothing more.
    Done,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether all compares held.
    pub succeeded: bool,
    /// One for each operation of the branch that ran.
    pub responses: Vec<Response>,
}

/// The result of one operation. `revision` is that of the key space directly after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The result of a read.
    Range {
        /// The revision so far.
        revision: Revision,
        /// The keys.
        rows: Rows,
    },
    /// The result of a write of one key.
    Put {
        /// The revision so far.
        revision: Revision,
        /// The replaced version, if there was one and the request asked for it.
        previous: Option<Version>,
    },
    /// The result of a deletion.
    Delete {
        /// The revision so far.
        revision: Revision,
        /// The number of deleted keys.
        deleted: i64,
        /// The deleted versions; none unless the request asked for them.
        previous: Rows,
    },
    /// The result of a nested transaction.
    Txn(TxnResult),
}
