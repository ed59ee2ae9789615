//! The events of watches, and the modes and kinds of watches.

use serde::{Deserialize, Serialize};

use crate::{Stat, Zxid};

/// What happened to a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EventKind {
    /// It was created.
    Created,
    /// It was deleted.
    Deleted,
    /// Its data was set.
    DataChanged,
    /// A child of it was created or deleted. Never sent to recursive watches, which get the event
    /// of the child itself.
    ChildrenChanged,
    /// Its ACL was set. Only sent to watch streams; ZooKeeper has no such event.
    AclChanged,
    /// A recipe emitted an event under `<instance>/events/<topic>`. There is no such znode; the
    /// payload comes with the event. Only sent to watch streams.
    Emitted,
}

/// One change, as a watch reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The entry that made the change.
    pub zxid: Zxid,
    /// Which change within the entry, from 0: (zxid, index) is the event's identity and its place
    /// in the order.
    pub index: u32,
    /// What happened.
    pub kind: EventKind,
    /// The path of the znode.
    pub path: String,
    /// The znode's stat right after the change; for a deletion, right before it.
    pub stat: Stat,
}

/// How long a watch lasts, and whether it includes the znodes below.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WatchMode {
    /// Reports one change, then ends.
    OneShot,
    /// Reports each change of this znode and of its list of children.
    Persistent,
    /// Reports each change of this znode and of everything below it; no `ChildrenChanged`.
    PersistentRecursive,
}

/// What a one-shot watch reports: ZooKeeper's two tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WatchKind {
    /// Creation, deletion and data of the znode itself.
    Data,
    /// Its list of children, and its deletion.
    Children,
}
