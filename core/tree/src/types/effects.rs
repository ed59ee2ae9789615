//! What a recipe reads and changes: znodes as it sees them, its caller, and the effects of a run.
//!
//! Not here: the limits of one run, and how effects are applied.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{CallAnswer, SessionId, Stat, Zxid};
use serde::{Deserialize, Serialize};

/// What a znode's stat counts against the bytes that a run may read, beside its data and name.
pub(crate) const NODE_BYTES: usize = 64;

/// Why the tree refused; the WIT's `tree-error`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum TreeError {
    NoNode,
    NodeExists,
    BadVersion,
    NotEmpty,
    NoChildrenForEphemerals,
    NoSession,
    BadPath,
    OutOfScope,
    ReadOnly,
    TooLarge,
    Quota,
}

/// Why a timer was not set; the WIT's `timer-error`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum TimerError {
    TooMany,
    TooSoon,
    TooLarge,
}

/// The run exceeded a limit, or made a host call that this kind of run may not make. It ends here
/// ([`crate::types::recipe::Stop::Limit`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverLimit;

/// How long a znode exists; the WIT's `lifetime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until it is deleted.
    Persistent,
    /// Until this session ends.
    Ephemeral(SessionId),
    /// Until it has had no write and no children for this many ms.
    Ttl(u64),
}

/// A znode as a recipe sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its data; empty if they are null.
    pub data: Bytes,
    /// Its stat.
    pub stat: Stat,
}

/// A znode in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    /// Its name; for a removed znode, its path from the instance's root.
    pub name: String,
    /// Its data and stat.
    pub node: Node,
}

/// A parked call as its recipe sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParkedCall {
    /// The entry that parked it.
    pub id: Zxid,
    /// The session that made it.
    pub session: SessionId,
    /// The tag under which it was parked.
    pub tag: String,
    /// Its deadline in replicated ms.
    pub deadline_ms: Option<u64>,
    /// The data that the recipe stored with it.
    pub note: Bytes,
}

/// One change that a run made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// A znode was created.
    Create {
        /// The full path, including the number of a sequential znode.
        path: Arc<str>,
        /// Its data.
        data: Bytes,
        /// How long it exists.
        life: Lifetime,
    },
    /// The data of a znode were set.
    Set {
        /// The znode's full path.
        path: Arc<str>,
        /// The new data.
        data: Bytes,
    },
    /// A znode was removed.
    Delete {
        /// The znode's full path.
        path: Arc<str>,
    },
    /// A parked call was answered.
    Complete {
        /// The entry that parked it.
        call: Zxid,
        /// The answer for its caller.
        answer: CallAnswer,
    },
    /// A timer was set.
    SetTimer {
        /// The timer's name.
        name: Arc<str>,
        /// When it fires, in replicated ms.
        at_ms: u64,
        /// The payload for its hook.
        payload: Bytes,
    },
    /// A timer was cancelled.
    CancelTimer {
        /// The timer's name.
        name: Arc<str>,
    },
    /// An event for all clients that watch the instance.
    Emit {
        /// The event's topic: one element of a path.
        topic: String,
        /// The event's payload.
        payload: Bytes,
    },
    /// A notice to one session.
    Notify {
        /// The session.
        session: SessionId,
        /// The notice's payload.
        payload: Bytes,
    },
}

impl Effect {
    /// Approximate size in bytes, as it counts against the limits of a migration.
    pub(crate) fn bytes(&self) -> usize {
        NODE_BYTES
            + match self {
                Effect::Create { path, data, .. } | Effect::Set { path, data } => {
                    path.len() + data.len()
                }
                Effect::Delete { path } => path.len(),
                Effect::Complete { answer: Ok(reply), .. } => reply.len(),
                Effect::Complete { answer: Err(failure), .. } => failure.detail.len(),
                Effect::SetTimer { name, payload, .. } => name.len() + payload.len(),
                Effect::CancelTimer { name } => name.len(),
                Effect::Emit { topic, payload } => topic.len() + payload.len(),
                Effect::Notify { payload, .. } => payload.len(),
            }
    }
}

/// The caller of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerView {
    /// The session.
    pub session: SessionId,
    /// Its first identity that was proven, as `scheme:id`.
    pub principal: Option<String>,
    /// The number of its write.
    pub cxid: u64,
}

/// What a run may still do, apart from its fuel, which the host counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    /// Znodes that it may create, write or delete.
    pub writes: u32,
    /// Events and notices that it may send.
    pub events: u32,
    /// Parked calls that it may answer.
    pub completions: u32,
}
