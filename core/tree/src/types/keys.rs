//! The commands of the key space behind etcd's API, and their results.
//!
//! etcd's clients have no sessions. Instead each node is one *writer*: it opens an incarnation, and
//! numbers its writes within it. Not here: what a write does to the keys (core/keys).

use quorate_keys::{Caller, Error, LeaseId, Revision, Write, Written};
use quorate_model::{NodeId, Zxid};
use serde::{Deserialize, Serialize};

/// The number of the only key space.
pub const KEY_SPACE: u32 = 0;

/// The replicated position of a node's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyWriter {
    /// The entry that opened the current incarnation; 0 if the node has never written.
    pub incarnation: Zxid,
    /// The random number by which the node recognises that it has opened this incarnation.
    pub nonce: u64,
    /// The number of the last write that was applied; 0 before the first.
    pub last: u64,
}

/// Identifies one write of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyWriteId {
    /// The node that has proposed it.
    pub node: NodeId,
    /// The incarnation of its writer.
    pub incarnation: Zxid,
    /// Its number within the incarnation, from 1, without gaps.
    pub number: u64,
}

/// A lease, with the entry that granted it: a client may use an id again.
pub type GrantedLease = (LeaseId, Zxid);

/// A command for the key space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// A client's write. It runs only if it is the next one of the current incarnation.
    Write {
        /// Its writer and its number.
        id: KeyWriteId,
        /// The client.
        caller: Caller,
        /// The limit of keys and history on the node that has proposed it, in bytes.
        quota_bytes: u64,
        /// The operation.
        write: Write,
    },
    /// Opens a new incarnation of a writer, which voids the writes of the old one.
    Open {
        /// The writer's node.
        node: NodeId,
        /// The current incarnation. With another one nothing changes, so a repetition does no harm.
        replaces: Zxid,
        /// A random number.
        nonce: u64,
    },
    /// Ends leases that timed out. Void if `term` is not the term of the entry (rules.md 15).
    Expire {
        /// The leader's term in which the expiry was decided.
        term: u64,
        /// The leases.
        leases: Vec<GrantedLease>,
    },
    /// Records the renewal of long leases, so that the next leader knows of it.
    Renew(Vec<GrantedLease>),
    /// Records that a minute has passed, for long leases.
    Tick,
    /// The leader's compaction, for the quota or by age.
    Compact(Revision),
}

/// What an entry did to the key space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOutcome {
    /// A write was applied or refused, and has used up its number.
    Written {
        /// The write.
        id: KeyWriteId,
        /// Its result, which is not recorded in the state.
        result: Box<Result<Written, Error>>,
        /// The leases that it may have granted or ended.
        leases: LeaseChange,
    },
    /// A write was ignored, because an earlier one of its writer is missing.
    Early(KeyWriteId),
    /// A node has tried to open an incarnation.
    Opened {
        /// The node.
        node: NodeId,
        /// Its writer after the attempt.
        writer: KeyWriter,
    },
    /// These leases may have ended.
    Expired(Vec<LeaseId>),
    /// Anything else, for which no client waits.
    Other,
}

/// The leases that a write may have granted or ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// None of them.
    None,
    /// This one.
    One(LeaseId),
    /// Any of them.
    Any,
}
