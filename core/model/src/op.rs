//! Requests and results: writes with their replies, reads with their answers.
//!
//! Paths are plain text here, not [`crate::ZnodePath`]: which check comes first decides which
//! refusal a client gets, and that order belongs to the state machine.
//!
//! Not here: who makes the request (the command has that), and how it is encoded (protocols and the
//! log do that).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Acks, Acl, Call, CallAnswer, Query, Refusal, Stat, Zxid};

/// How long a new znode exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CreateMode {
    /// Until it is deleted.
    #[default]
    Persistent,
    /// Until its session ends; it can have no children.
    Ephemeral,
    /// Until some time after its last child is deleted.
    Container,
    /// Until it has had no change and no children for this many ms (1 to 2^40 - 1).
    Ttl(u64),
}

/// A znode to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Create {
    /// Its path; for a sequential znode the prefix of its name (which may end in `/`).
    pub path: String,
    /// Its data, at most [`crate::limits::DATA_MAX_BYTES`]. `None` is ZooKeeper's null, distinct
    /// from empty.
    pub data: Option<Bytes>,
    /// Its ACL; at least one entry.
    pub acl: Vec<Acl>,
    /// How long it exists.
    pub mode: CreateMode,
    /// Whether the parent's counter is appended to the name, with ten digits.
    pub sequential: bool,
}

/// A change that a client asks for. Each is one entry: all of it happens, or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// Creates one znode.
    Create(Create),
    /// Deletes a childless znode; version -1 matches any.
    Delete {
        /// The znode's path.
        path: String,
        /// Expected version of its data, or -1.
        version: i32,
    },
    /// Sets the data; version -1 matches any.
    Set {
        /// The znode's path.
        path: String,
        /// New data.
        data: Option<Bytes>,
        /// Expected version, or -1.
        version: i32,
    },
    /// Replaces the ACL; version -1 matches any.
    SetAcl {
        /// The znode's path.
        path: String,
        /// New ACL.
        acl: Vec<Acl>,
        /// Expected aversion, or -1.
        version: i32,
    },
    /// Does all steps or none, under one zxid; each step sees the changes of those before it.
    Multi(Vec<Step>),
    /// Does `then` if all comparisons hold, else `or_else`; the chosen branch is a multi.
    Txn {
        /// The comparisons.
        compare: Vec<Compare>,
        /// The steps if all comparisons hold.
        then: Vec<Step>,
        /// The steps if one does not hold.
        or_else: Vec<Step>,
    },
    /// Deletes a znode and everything below it, deepest first, at most `limit` znodes; repeat while
    /// `more`.
    DeleteTree {
        /// The path of the subtree's root.
        path: String,
        /// 1 to [`crate::limits::DELETE_TREE_MAX`].
        limit: u32,
    },
    /// Ends the caller's own session, in order with its other writes.
    CloseSession,
    /// Calls a recipe.
    Call(Call),
    /// Cancels a parked call of the same session. If it was answered first, the reply contains that
    /// answer.
    Cancel {
        /// The number of the write that carried the call.
        seq: u64,
    },
    /// Acknowledges answers and notices, if there is no call that could carry the acknowledgement.
    Acknowledge(Acks),
}

/// One step of a multi or of a transaction's branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// As [`Write::Create`].
    Create(Create),
    /// As create, but an existing znode stays as it is and is no failure. Not for sequential
    /// znodes.
    CreateIfAbsent(Create),
    /// As [`Write::Delete`].
    Delete {
        /// The znode's path.
        path: String,
        /// Expected version, or -1.
        version: i32,
    },
    /// Deletes the znode only if its data was last set at `mzxid`; otherwise leaves it as it is and
    /// continues.
    DeleteIfUnchanged {
        /// The znode's path.
        path: String,
        /// The mzxid that was seen.
        mzxid: Zxid,
    },
    /// As [`Write::Set`].
    Set {
        /// The znode's path.
        path: String,
        /// New data.
        data: Option<Bytes>,
        /// Expected version, or -1.
        version: i32,
    },
    /// Refuses unless the znode exists with this version (-1: any).
    Check {
        /// The znode's path.
        path: String,
        /// Expected version, or -1.
        version: i32,
    },
    /// Refuses with `NodeExists` if the znode exists.
    CheckAbsent {
        /// The znode's path.
        path: String,
    },
    /// Refuses unless the znode exists and was created at `token` (rules.md 20).
    Guard {
        /// The znode of the grant.
        path: String,
        /// Its czxid: the fencing token.
        token: Zxid,
    },
    /// Raises the counter of a znode's children (the next number of a sequential one, and with it
    /// cversion) to at least `created`; a greater one stays. For a tree that is copied from
    /// elsewhere, so that no number is used twice.
    RaiseCounter {
        /// The path of the parent.
        path: String,
        /// Children ever created, modulo 2^32.
        created: u32,
    },
}

/// One comparison of a transaction. An unreadable znode refuses the whole transaction with
/// `NoAuth`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compare {
    /// The znode exists.
    Exists(String),
    /// It does not.
    Absent(String),
    /// Its data version is this.
    Version(String, i32),
    /// Its mzxid is this.
    Mzxid(String, Zxid),
    /// Its czxid is this: a grant that still holds.
    Czxid(String, Zxid),
    /// Its data is this.
    Data(String, Bytes),
    /// It has this many children.
    NumChildren(String, u32),
}

impl Compare {
    /// The znode that is compared.
    pub fn path(&self) -> &str {
        let (Self::Exists(path)
        | Self::Absent(path)
        | Self::Version(path, _)
        | Self::Mzxid(path, _)
        | Self::Czxid(path, _)
        | Self::Data(path, _)
        | Self::NumChildren(path, _)) = self;
        path
    }
}

/// The result of one step that was done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepReply {
    /// A znode was created.
    Created {
        /// Its full path.
        path: String,
        /// Its stat.
        stat: Stat,
    },
    /// It existed already (create-if-absent).
    Existed {
        /// Its stat.
        stat: Stat,
    },
    /// A znode was deleted.
    Deleted,
    /// It had changed, or did not exist, and was left as it is (delete-if-unchanged).
    Kept,
    /// Data was set, or a counter raised.
    Set {
        /// The new stat.
        stat: Stat,
    },
    /// A check or guard held.
    Checked,
}

/// The result of a write that was done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// A znode was created.
    Created {
        /// Its full path.
        path: String,
        /// Its stat.
        stat: Stat,
    },
    /// A znode was deleted.
    Deleted,
    /// Data or ACL was set.
    Set {
        /// The new stat.
        stat: Stat,
    },
    /// All steps were done.
    Multi(Vec<StepReply>),
    /// A branch of a transaction was done.
    Txn {
        /// Whether the comparisons held.
        succeeded: bool,
        /// The results of the chosen branch.
        steps: Vec<StepReply>,
    },
    /// A bounded recursive delete was done.
    DeletedTree {
        /// Number of deleted znodes.
        deleted: u32,
        /// Whether some are left.
        more: bool,
    },
    /// The session is closed.
    Closed,
    /// A recipe answered.
    Called(CallAnswer),
    /// A recipe parked the call. The answer comes later, under the same number.
    Parked,
    /// A parked call was cancelled.
    Cancelled {
        /// `None`: it was not answered and never will be. Otherwise it was answered first: the
        /// entry and the answer.
        answer: Option<(Zxid, CallAnswer)>,
    },
    /// The acknowledged answers and notices were deleted.
    Acknowledged,
}

/// How children are listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListChildren {
    /// The path of the parent.
    pub path: String,
    /// Only names after this one, by bytes: the last name of the previous page.
    pub after: Option<String>,
    /// At most this many; 0 means the page limit.
    pub limit: u32,
    /// Only names that begin with this.
    pub prefix: Option<String>,
    /// Whether each child's stat is wanted.
    pub with_stat: bool,
    /// Whether each child's data is wanted; the page ends early if the frame would grow too large.
    pub with_data: bool,
}

/// A read. It changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    /// Data and stat.
    Get(String),
    /// Stat alone; a missing znode is an answer, not a refusal.
    Exists(String),
    /// Names of children, sorted by bytes.
    Children(ListChildren),
    /// The ACL and stat.
    GetAcl(String),
    /// Paths of the caller's ephemerals at or below a path, sorted.
    Ephemerals(String),
    /// The number of znodes below a path.
    CountDescendants(String),
    /// Usage and limits of the quota set exactly on this path.
    Quota(String),
    /// Several reads at one zxid; each succeeds or is refused by itself.
    Multi(Vec<Read>),
    /// The identities of the caller.
    WhoAmI,
    /// Nothing: the read only waits for the consistency that was asked for (ZooKeeper's `sync` when
    /// linearizable).
    Sync,
    /// A query to a recipe; not within a multi-read.
    Query(Query),
}

/// One child in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildEntry {
    /// Its name, without the parent's path.
    pub name: String,
    /// Its stat, if asked for and the child is readable by the caller.
    pub stat: Option<Stat>,
    /// Its data, if asked for and readable by the caller.
    pub data: Option<Bytes>,
}

/// The answer to a read, in the order of [`Read`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Data and stat.
    Node {
        /// `None` is ZooKeeper's null.
        data: Option<Bytes>,
        /// Its stat.
        stat: Stat,
    },
    /// Stat, or `None` if there is no such znode.
    Exists(Option<Stat>),
    /// A page of children.
    Children {
        /// Sorted by name.
        entries: Vec<ChildEntry>,
        /// The parent's stat.
        stat: Stat,
        /// Whether another page follows.
        more: bool,
    },
    /// The ACL, with digests masked as ZooKeeper masks them.
    Acl {
        /// Its entries.
        acl: Vec<Acl>,
        /// The znode's stat.
        stat: Stat,
    },
    /// Sorted paths.
    Ephemerals(Vec<String>),
    /// A number of znodes.
    Count(u64),
    /// Quota of one path: usage now, and limits (-1: none).
    Quota {
        /// Znodes at and below the path.
        count: u64,
        /// Bytes of their data.
        bytes: u64,
        /// Soft limit of znodes.
        count_limit: i64,
        /// Soft limit of bytes.
        bytes_limit: i64,
        /// Hard limit of znodes.
        count_hard_limit: i64,
        /// Hard limit of bytes.
        bytes_hard_limit: i64,
    },
    /// Each read's own result.
    Multi(Vec<Result<Answer, Refusal>>),
    /// The caller's identities.
    WhoAmI(Vec<crate::Identity>),
    /// The consistency that was asked for is reached.
    Synced,
    /// What a recipe answered.
    Queried(CallAnswer),
}
