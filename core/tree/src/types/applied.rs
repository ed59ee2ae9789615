//! [`Applied`]: the results of one entry: a reply, changes for watches, and changes of sessions.
//!
//! Apply returns it, and the server delivers it to the clients that are attached to its node.
//! `Applied` itself is not replicated. The recorded reply and the change history are: they are part
//! of the state.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{
    Acl, CallAnswer, Code, EventKind, Failure, Identity, Notice, Refusal, Reply, SessionId, Stat,
    Zxid,
};

use smallvec::SmallVec;

use crate::types::{command::Origin, keys::KeyOutcome};

/// One change that an entry made to the tree; also one element of the change history (rules.md 16).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The entry that made it.
    pub zxid: Zxid,
    /// Index of the change within the entry, from 0.
    pub index: u32,
    /// `Created`, `Deleted`, `DataChanged`, `AclChanged` or `Emitted`. The first two imply
    /// `ChildrenChanged` of the parent.
    pub kind: EventKind,
    /// The path of the znode, or of the emitted event.
    pub path: Arc<str>,
    /// The znode's stat right after the change; for a deletion, right before it.
    pub stat: Stat,
    /// The ACL that decides who may see the change. For a deletion or a change of ACL it is the old
    /// one, so that clients that lose READ still get this event.
    pub acl: Arc<[Acl]>,
    /// The parent's ACL, which filters `ChildrenChanged`; `None` if the change doesn't affect the
    /// list of children.
    pub parent_acl: Option<Arc<[Acl]>>,
    /// The payload of [`EventKind::Emitted`]; `None` for all others.
    pub payload: Option<Bytes>,
}

/// The outcome of a session's numbered write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It was applied or refused, now or when it arrived first; this is the recorded answer.
    Answered {
        /// The entry that applied it.
        zxid: Zxid,
        /// Its result.
        result: Result<Reply, Refusal>,
    },
    /// It was not considered: session not open, generation not current, stale, out of order, reply
    /// no longer kept. Nothing was recorded and no number consumed.
    Ignored(Code),
}

/// The answer to a command that belongs to no session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OriginReply {
    /// A session was opened, or found again by its nonce.
    Opened {
        /// Its id.
        session: SessionId,
        /// Its generation.
        generation: u32,
        /// Its timeout in ms.
        timeout_ms: u32,
        /// Highest number applied so far: 0 for a new session.
        last_seq: u64,
    },
    /// A session was attached.
    Attached {
        /// Its id.
        session: SessionId,
        /// The raised generation.
        generation: u32,
        /// Its timeout in ms.
        timeout_ms: u32,
        /// Highest number applied so far.
        last_seq: u64,
    },
    /// The command succeeded.
    Done,
    /// Refused: `SessionExpired` (no such session), `AuthFailed` (wrong secret), `BadArguments`.
    Refused(Code),
    /// A change to recipes, grants, roles or tokens was refused; the failure has the details.
    Failed(Failure),
}

/// A change of a session, reported on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionNews {
    /// Opened or attached. A connection that holds an older generation must release the session.
    Attached {
        /// The session.
        session: SessionId,
        /// The current generation.
        generation: u32,
        /// The session's timeout in ms.
        timeout_ms: u32,
        /// The node where it is attached now.
        node: quorate_model::NodeId,
    },
    /// The session ended.
    Ended {
        /// The session.
        session: SessionId,
        /// Whether it ended by timeout or by an operator, and not by its client.
        expired: bool,
    },
}

/// The changes of one entry, in order. Most entries make one change, which needs no allocation.
pub type Changes = SmallVec<[Arc<Change>; 1]>;

/// The results of applying one entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The zxid of the entry.
    pub zxid: Zxid,
    /// The answer to a session's write: session, number of the write, outcome.
    pub reply: Option<(SessionId, u64, Verdict)>,
    /// Answers to commands that belong to no session.
    pub origins: Vec<(Origin, OriginReply)>,
    /// Changes of the tree, in order.
    pub changes: Changes,
    /// Changes of sessions.
    pub sessions: Vec<SessionNews>,
    /// Answers of parked calls: session, number of its write, entry, answer.
    pub completions: Vec<(SessionId, u64, Zxid, CallAnswer)>,
    /// Notices from recipes to single sessions.
    pub notices: Vec<(SessionId, Notice)>,
    /// Whether grants, roles or tokens have changed, so that clients may have lost permissions or
    /// their token.
    pub access_changed: bool,
    /// The fuel that recipes have used in this entry.
    pub fuel: u64,
    /// The result for the key space, if the entry concerns it.
    pub keys: Option<KeyOutcome>,
}

/// The client that reads or watches, for checks of its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The session, if any; `Read::Ephemerals` lists its ephemerals.
    pub session: Option<SessionId>,
    /// Authenticated identities; `world:anyone` is implied.
    pub identities: Arc<[Identity]>,
}

/// Data and stat of a znode, for a watch that asks for values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The data at the time of delivery.
    pub data: Option<Bytes>,
    /// The znode's stat.
    pub stat: Stat,
}
