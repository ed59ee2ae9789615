//! The values that a node reports as metrics: the state of the node ([`Numbers`]), and the
//! resources of its process.
//!
//! Not here: names, units and text formats (`export.rs`), and what is counted while requests run
//! (`server/common/src/counters.rs`).

mod export;
mod keys;

pub use export::{encode, to_text_format};
pub use keys::KeyNumbers;
use quorate_common::counters::Distribution;

use crate::recipes::{backlogs::Backlogs, partitions::GroupCount};

/// The state of a node, as the metrics report it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Numbers {
    /// Whether a leader is known.
    pub has_leader: bool,
    /// Whether this node is the leader.
    pub is_leader: bool,
    /// Current term.
    pub term: u64,
    /// Last log index.
    pub last_index: u64,
    /// Last index known to be committed.
    pub commit_index: u64,
    /// Last log index applied.
    pub applied_index: u64,
    /// Last index in the newest snapshot.
    pub snapshot_index: u64,
    /// Age of the newest snapshot in seconds, if there is one.
    pub snapshot_age_seconds: Option<u64>,
    /// Bytes of log entries in memory.
    pub log_bytes: u64,
    /// On the leader: each follower and the number of entries that it lacks.
    pub lag: Vec<(u64, u64)>,
    /// Voters that may fail before writes stop; negative: writes have stopped.
    pub fault_margin: i64,
    /// Other members and the seconds that each took for its last answer.
    pub peers: Vec<(u64, f64)>,
    /// Bytes on disk of log and snapshots.
    pub stored_bytes: u64,
    /// Requests admitted and not yet answered.
    pub inflight: u64,
    /// Connections that read their watch events too slowly.
    pub slow_readers: u64,
    /// Sessions attached to this node.
    pub attached: u64,
    /// Batches synced by the log.
    pub syncs: u64,
    /// Duration of the syncs, in us.
    pub sync_us: Distribution,
    /// Duration of the longest sync, in seconds.
    pub sync_max_seconds: f64,
    /// Bytes written by the log.
    pub written_bytes: u64,
    /// zxid of the last change applied.
    pub zxid: u64,
    /// Number of znodes.
    pub znodes: u64,
    /// Size of their data.
    pub data_bytes: u64,
    /// Open sessions in the cluster.
    pub sessions: u64,
    /// Ephemeral znodes.
    pub ephemerals: u64,
    /// Connections to this node.
    pub connections: u64,
    /// Watches on this node, by kind.
    pub watches: Vec<(&'static str, u64)>,
    /// Whether writes are stopped because the nodes' states differ and no majority agrees.
    pub digest_split: bool,
    /// Whether this node's disk is low.
    pub disk_low: bool,
    /// Listeners with TLS, and when the certificate of each expires, in seconds since 1970.
    pub certificates: Vec<(&'static str, i64)>,
    /// Free bytes of the file system.
    pub disk_free_bytes: Option<u64>,
    /// Groups that share partitions.
    pub groups: Vec<GroupCount>,
    /// What waits in queues and at locks.
    pub backlogs: Backlogs,
    /// Recipe instances that are suspended or degraded.
    pub failing_recipes: Vec<FailingRecipe>,
    /// The keys behind etcd's API.
    pub keys: KeyNumbers,
}

/// A recipe instance that doesn't answer calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailingRecipe {
    /// The name of the instance.
    pub name: String,
    /// `suspended` or `degraded`.
    pub status: &'static str,
    /// The error code of its hook, or `operator`.
    pub reason: &'static str,
}

/// Resident memory of this process in bytes; `None` if the system doesn't report it.
pub fn resident_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// The number of open files of this process, and its limit; `None` if the system doesn't report
/// them.
pub fn open_files() -> Option<(u64, u64)> {
    let open = std::fs::read_dir("/proc/self/fd").ok()?.count() as u64;
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    Some((open, limit.current.unwrap_or(u64::MAX)))
}

/// CPU time of this process in seconds; `None` if the system doesn't report it.
pub(crate) fn cpu_seconds() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The second field is the program's name and can contain spaces; it ends with the last
    // parenthesis.
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    Some(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}
