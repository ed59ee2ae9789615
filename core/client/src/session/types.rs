//! The types of a session's input and output.
//!
//! Not here: behaviour.

use bytes::Bytes;
use quorate_model::{Answer, Code, Event, Notice, Reply, Stat, WatchKind, WatchMode, Zxid};
use quorate_proto::convert::Body;

use crate::types::error::Error;

/// The state of a client's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// No session yet.
    Connecting,
    /// The client is connected.
    Connected,
    /// The connection is lost or silent. The session may still be open: a program that holds a lock
    /// or leads should pause.
    Suspended,
    /// The session has ended: the cluster says so, or its deadline has passed. Its ephemeral znodes
    /// are deleted. It can't be restored. If the client opens a new session, [`State::Connecting`]
    /// follows at once.
    Lost,
    /// Closed by its user, or refused for a reason that no retry changes. Final.
    Closed,
}

/// When a new session is opened without a request, after the old one is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reopen {
    Always,
    /// A program that has created ephemeral znodes may learn only from its failing calls that they
    /// are gone.
    UnlessEphemerals,
    Never,
}

/// The options of a session.
pub(crate) struct Config {
    /// The requested session timeout, in ms.
    pub(crate) timeout_ms: u32,
    /// Reads and watches only; no session is opened.
    pub(crate) sessionless: bool,
    pub(crate) reopen: Reopen,
    /// Scheme and secret.
    pub(crate) credentials: Vec<(String, Bytes)>,
    /// The id of the only cluster that is accepted, 16 bytes; empty to accept the one that answers
    /// first.
    pub(crate) cluster: Bytes,
}

/// Fills a buffer with random bytes that can't be guessed, for nonce and secret.
pub(crate) type Entropy = Box<dyn FnMut(&mut [u8]) + Send>;

/// A caller that waits for a result.
pub(crate) trait Call {
    /// Whether it has stopped waiting.
    fn is_abandoned(&self) -> bool;
}

/// What the connection's owner must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Connect to this host; answered by `connected` or `disconnected`.
    Connect(String),
    /// Drop the connection, also one that is being made, without calling `disconnected`.
    Disconnect,
}

/// Reports for callers, in this order.
#[derive(Debug)]
pub(crate) enum Output<C> {
    State(State),
    Done { call: C, result: Result<Done, Error> },
    WatchUpdate { watch: u64, update: WatchUpdate },
    Notice(Notice),
}

/// A result and the zxid it belongs to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Done {
    pub(crate) zxid: Zxid,
    pub(crate) body: Body,
}

impl Done {
    /// The reply of a write.
    #[inline]
    pub(crate) fn write(self) -> Result<(Reply, Zxid), Error> {
        match self.body {
            Body::Write(reply) => Ok((reply, self.zxid)),
            Body::Read(_) => Err(mismatch()),
        }
    }

    /// The answer of a read.
    #[inline]
    pub(crate) fn read(self) -> Result<(Answer, Zxid), Error> {
        match self.body {
            Body::Read(answer) => Ok((answer, self.zxid)),
            Body::Write(_) => Err(mismatch()),
        }
    }
}

/// The error for a reply that doesn't fit its request.
pub(crate) fn mismatch() -> Error {
    Error::unknown(Code::MarshallingError, "", "the reply does not fit the request")
}

/// An item for a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
// Nearly all of them are events, so a box would cost an allocation for each.
#[allow(clippy::large_enum_variant)]
pub(crate) enum WatchUpdate {
    Established(Zxid),
    Event { event: Event, value: Option<(Option<Bytes>, Stat)> },
    Resync(Zxid),
    Failed(Error),
    Ended,
}

/// The options of a watch.
#[derive(Clone, Debug)]
pub(crate) struct WatchRequest {
    pub(crate) path: String,
    pub(crate) mode: WatchMode,
    pub(crate) kind: WatchKind,
    /// Reports every change after this; `None` begins now.
    pub(crate) from: Option<Position>,
    pub(crate) with_values: bool,
    pub(crate) acl_events: bool,
}

/// A place in the order of changes: entry, and change within it. `u32::MAX` means all of the entry.
pub(crate) type Position = (Zxid, u32);

/// Returns the position after all changes of an entry.
pub(super) fn after_entry(zxid: Zxid) -> Position {
    (zxid, u32::MAX)
}
