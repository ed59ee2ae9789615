//! What consensus reports about itself: the leader, the members, and the progress of the log.

use std::time::Duration;

use quorate_model::NodeId;

use crate::Member;

/// The current term and leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// The leader of this term, if it is known.
    pub leader: Option<NodeId>,
    /// Whether this node leads and has applied an entry of its own term, so that it knows all that
    /// was committed before.
    pub is_leader: bool,
}

/// A member as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id of the member.
    pub id: NodeId,
    /// Addresses of the member.
    pub member: Member,
    /// Whether it votes, in the current configuration or in the one that it is changing to.
    pub voter: bool,
    /// The last log index that it is known to hold; only the leader knows it.
    pub matched: Option<u64>,
    /// Time since its last acknowledgement; only the leader knows it.
    pub silent: Option<Duration>,
}

/// The membership in force on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipStatus {
    /// Its log index; changes can be made conditional on it.
    pub index: Option<u64>,
    /// Whether a change of voters is in progress.
    pub joint: bool,
    /// The members, by id.
    pub members: Vec<MemberStatus>,
}

/// Numbers for status and metrics. Indexes are 0 if there is no such entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// Current term.
    pub term: u64,
    /// Last entry in the log.
    pub last_log: u64,
    /// Last entry known to be committed.
    pub committed: u64,
    /// Last entry applied.
    pub applied: u64,
    /// Last entry in the newest snapshot.
    pub snapshot: u64,
    /// Last entry purged.
    pub purged: u64,
    /// Size of the unpurged log in memory, in bytes.
    pub log_bytes: u64,
    /// Counters of the log, while it is open.
    pub log: quorate_wal::Metrics,
}
