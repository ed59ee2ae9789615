//! The values of the contract as a recipe sees them: znodes, failures, parked calls, the
//! description of a recipe.
//!
//! They are the types of `plugins/wit/recipe.wit` as plain Rust, the same on every target. Not
//! here: any logic.

use crate::Json;

/// The number of a log entry. It always increases, and gaps are possible.
pub type Zxid = u64;
/// A session, identified by the zxid of the entry that created it.
pub type SessionId = u64;
/// A parked call, identified by the zxid of the entry with the call.
pub type CallId = u64;
/// A fencing token: the zxid of the entry with the grant.
pub type Fence = u64;

/// The stat of a znode: everything that the tree stores about it except its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The entry that created the znode. If the znode is a grant, this is its fencing token.
    pub czxid: Zxid,
    /// The entry that last changed the data.
    pub mzxid: Zxid,
    /// The entry that last created or deleted a child.
    pub pzxid: Zxid,
    /// Number of changes of the data.
    pub version: u32,
    /// Number of changes of the set of children.
    pub cversion: u32,
    /// Number of children.
    pub num_children: u32,
    /// Size of the data, in bytes.
    pub data_length: u32,
    /// The session that owns the znode. When it ends, the znode is removed.
    pub ephemeral_owner: Option<SessionId>,
}

/// A znode's data and stat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The data, at most 1 MiB.
    pub data: Vec<u8>,
    /// The stat.
    pub stat: Stat,
}

/// A znode with its name. For the removed znodes in [`Closed`], the name is the path from the
/// instance's root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// The name or path.
    pub name: String,
    /// The znode.
    pub node: Node,
}

/// How long a znode exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Until it is deleted.
    Persistent,
    /// Until this session ends. The znode can't have children.
    Ephemeral(SessionId),
    /// Until this many ms have passed without a write and without children.
    TtlMs(u64),
}

/// An error of the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeError {
    /// The znode doesn't exist, or a new znode has no parent.
    NoNode,
    /// The znode exists already.
    NodeExists,
    /// The znode has another version.
    BadVersion,
    /// The znode has children.
    NotEmpty,
    /// An ephemeral znode can't have children.
    NoChildrenForEphemerals,
    /// The session for an ephemeral znode has ended.
    NoSession,
    /// The path has an empty segment, `.`, `..` or control characters.
    BadPath,
    /// The path is outside of what the instance can access.
    OutOfScope,
    /// A query can't write.
    ReadOnly,
    /// The data exceed the limit for a znode.
    TooLarge,
    /// A quota of the tree is used up.
    Quota,
}

/// Kinds of failures. All recipes, clients and SDKs use the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCode {
    /// The recipe has no such method.
    UnknownMethod,
    /// Arguments are malformed, missing, unknown or out of range.
    BadArguments,
    /// Something that the arguments name doesn't exist.
    NotFound,
    /// The caller doesn't hold what it wants to use.
    NotOwner,
    /// The fencing token isn't that of the current grant.
    StaleFence,
    /// The current state doesn't allow the call.
    Conflict,
    /// The call would have to wait, but the caller isn't willing to.
    WouldBlock,
    /// A limit is reached.
    Limit,
    /// This component doesn't support the request.
    Unsupported,
    /// The state that the recipe has stored is invalid.
    Internal,
}

/// A refusal. Everything that the call did is undone, and the caller receives this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of failure.
    pub code: FailureCode,
    /// A sentence for people, in lower case, which names the thing, the limit and the next step.
    pub detail: String,
}

macro_rules! failures {
    ($($make:ident $code:ident;)*) => {
        impl Failure {
            $(
                #[doc = concat!("A failure of the kind `", stringify!($code), "`.")]
                pub fn $make(detail: impl Into<String>) -> Failure {
                    Failure { code: FailureCode::$code, detail: detail.into() }
                }
            )*
        }
    };
}

failures! {
    bad_arguments BadArguments;
    not_found NotFound;
    not_owner NotOwner;
    stale_fence StaleFence;
    conflict Conflict;
    would_block WouldBlock;
    limit Limit;
    unsupported Unsupported;
    internal Internal;
}

impl Failure {
    /// Creates the failure for a method that the recipe doesn't have.
    #[must_use]
    pub fn unknown_method(method: &str) -> Failure {
        Failure {
            code: FailureCode::UnknownMethod,
            detail: format!("no method `{method}`; `describe` lists them"),
        }
    }
}

impl From<TreeError> for Failure {
    /// Converts errors that a recipe didn't expect: either its state is invalid, or a limit is
    /// reached.
    fn from(error: TreeError) -> Failure {
        match error {
            TreeError::TooLarge => Failure::limit("too much data for one node"),
            TreeError::Quota => Failure::limit("the quota of this subtree is used up"),
            TreeError::NoSession => Failure::conflict("the session has ended"),
            TreeError::ReadOnly => Failure::unsupported("a query cannot write; make it a call"),
            other => Failure::internal(format!("the tree answered {other:?}")),
        }
    }
}

/// The client that made a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Its session.
    pub session: SessionId,
    /// Its first authenticated identity.
    pub principal: Option<String>,
    /// The number of the request within the session.
    pub cxid: u64,
}

/// A call that is answered later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parked {
    /// Its id.
    pub id: CallId,
    /// The session that waits for the answer.
    pub session: SessionId,
    /// The tag under which it was parked.
    pub tag: String,
    /// The replicated time, in ms, at which the call fails.
    pub deadline_ms: Option<u64>,
    /// The note with which it was parked.
    pub note: Vec<u8>,
}

/// Why a timer can't be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerError {
    /// The instance already has 10 000 timers.
    TooMany,
    /// The time is in the past.
    TooSoon,
    /// The name or the payload is too large.
    TooLarge,
}

impl From<TimerError> for Failure {
    fn from(error: TimerError) -> Failure {
        match error {
            TimerError::TooMany => {
                Failure::limit("this instance has 10000 timers; wait, or use another instance")
            }
            other => Failure::internal(format!("the timer was refused: {other:?}")),
        }
    }
}

/// Says how a call is parked. The caller gets its answer when the recipe calls
/// [`calls::complete`](crate::calls::complete) with the zxid of this call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Park {
    /// The tag with which the call can be listed, at most 512 bytes.
    pub tag: String,
    /// The replicated time, in ms, at which the call fails. Without it, the call waits until its
    /// session ends.
    pub deadline_ms: Option<u64>,
    /// Any data that the recipe needs later, at most 4 KiB.
    pub note: Vec<u8>,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The answer.
    Reply(Json),
    /// The call is parked, and its answer follows later.
    Park(Park),
}

impl From<Json> for Outcome {
    fn from(reply: Json) -> Outcome {
        Outcome::Reply(reply)
    }
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The client was silent for longer than the session's timeout.
    Expired,
    /// The client closed it.
    Closed,
    /// Reserved. The host doesn't report this reason.
    Moved,
}

/// Why a parked call was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostReason {
    /// Its session has ended.
    SessionClosed,
    /// Its deadline has passed.
    Deadline,
    /// Its caller has cancelled it.
    Cancelled,
}

/// A parked call that has ended without an answer from the recipe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostCall {
    /// Its id.
    pub id: CallId,
    /// The session that waited for the answer.
    pub session: SessionId,
    /// The tag under which it was parked.
    pub tag: String,
    /// The note with which it was parked.
    pub note: Vec<u8>,
    /// Why it was lost.
    pub reason: LostReason,
}

/// What was removed when a session ended. If it is much, the recipe gets it in portions, one per
/// run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closed {
    /// The session.
    pub session: SessionId,
    /// Why it ended.
    pub why: CloseReason,
    /// The session's ephemeral znodes in this instance with their last data, sorted by path.
    pub removed: Vec<Child>,
    /// The session's parked calls in this instance, sorted by id.
    pub lost: Vec<LostCall>,
}

/// The progress of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The migration is complete.
    Done,
    /// The migration isn't complete. The host calls `migrate` again with this cursor.
    More(Vec<u8>),
}

/// Describes one method, for people and for the host.
#[derive(Clone, Copy, Debug)]
pub struct Method {
    /// The name with which clients call it.
    pub name: &'static str,
    /// Whether it is a query.
    pub read_only: bool,
    /// Whether it can park calls.
    pub may_park: bool,
    /// One line about the arguments and the reply.
    pub doc: &'static str,
}

impl Method {
    /// Describes a call that is always answered at once.
    #[must_use]
    pub const fn call(name: &'static str, doc: &'static str) -> Method {
        Method { name, read_only: false, may_park: false, doc }
    }

    /// Describes a call that can be parked.
    #[must_use]
    pub const fn parks(name: &'static str, doc: &'static str) -> Method {
        Method { name, read_only: false, may_park: true, doc }
    }

    /// Describes a query.
    #[must_use]
    pub const fn query(name: &'static str, doc: &'static str) -> Method {
        Method { name, read_only: true, may_park: false, doc }
    }
}

/// The sessions whose end is reported to a recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// All sessions.
    All,
    /// Sessions that own a znode or a parked call of the instance.
    Touched,
}

/// Access that an instance needs outside of its own subtree.
#[derive(Clone, Copy, Debug)]
pub struct Want {
    /// The name for `@name/rest` in paths.
    pub name: &'static str,
    /// The rights to read, create, write and delete, in this order.
    pub rights: [bool; 4],
    /// The reason, in one line.
    pub doc: &'static str,
}

/// The description of a recipe.
#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    /// The name of the recipe.
    pub name: &'static str,
    /// The version of the component, for people.
    pub version: &'static str,
    /// The version of the layout in which the component stores its state.
    pub state_version: u32,
    /// The oldest layout that `migrate` accepts.
    pub min_state_version: u32,
    /// All methods.
    pub methods: &'static [Method],
    /// The access that it needs outside of its own subtree.
    pub wants: &'static [Want],
    /// The sessions whose end is reported to the recipe. With `None`, it isn't notified of any.
    pub session_closed: Option<Interest>,
}

/// What a run may still do before the host stops it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    /// Fuel: about one unit for each instruction.
    pub fuel: u64,
    /// Znodes that may be created, written or deleted.
    pub writes: u32,
    /// Events that may be sent.
    pub events: u32,
    /// Parked calls that may be answered.
    pub completions: u32,
}
