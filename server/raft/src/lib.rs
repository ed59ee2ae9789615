//! Consensus: the only crate that uses openraft directly (rules.md 3). Steps 6 and 7 in the path of
//! a write.
//!
//! [`open`] creates log, state machine, snapshots and network from the traits of server/seam, and
//! returns a [`Handle`], with which the rest of the server proposes, waits and administers. Applied
//! entries are passed to [`Deliver`], on the apply thread, in log order. The service of the peer
//! port is [`PeerService`]; calls to peers use [`Peers`].
//!
//! Guarantees: a proposal is only valid for the leadership for which it was made; a requested view
//! shows all that was applied; reads use a quorum round, never a lease; if openraft stops, the node
//! stops ([`Handle::fatal`]).
//!
//! Not here: sessions, stamps, admission, retries; protocols.

#![forbid(unsafe_code)]
// The types of nested futures are deep, and how deep the compiler recurses into them depends on
// what it has cached.
#![recursion_limit = "256"]

mod handle;
mod opening;
mod recorded;
mod status;

mod acknowledgements;
mod addresses;
mod codec;
mod conflict;
mod disk_space;
mod driver;
mod line;
mod log_store;
mod membership;
#[cfg(test)]
mod membership_test;
mod network;
mod offline;
mod reachable;
mod server;
mod snapshot_store;
mod snapshots;
mod state_machine;
#[cfg(test)]
mod tests;
mod types;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_common::counters::Meters;
use quorate_model::NodeId;
use quorate_seam::{Disk, Net, Random, WorkerKind};
use quorate_tree::{Applied, State, recipe::Recipes};

use handle::{as_snapshot, closed, write_error};
use state_machine::StateMachine;
use types::Types;

pub use codec::DecodeError;
pub use handle::Handle;
pub use network::{FIRST_FREE_KIND, Identity, PeerError, Peers};
pub use offline::{read_state, read_state_before, write_data_dir};
pub use opening::{OpenError, open, prepare};
pub use recorded::{AppliedEntries, Recorded, RecordedEntry};
pub use server::{PeerHandler, PeerService};
pub use snapshot_store::{StoredSnapshot, dump};
pub use snapshots::DiskNeeds;
pub use status::{Leadership, MemberStatus, MembershipStatus, Metrics};
pub use types::{Member, Payload};

type Consensus = openraft::Raft<Types, StateMachine>;

/// Receives the results of applied entries: on the apply thread, in log order, never concurrently.
/// It must not block.
pub trait Deliver: Send + 'static {
    /// Called after each command.
    fn applied(&mut self, state: &State, applied: Applied);
    /// Called after each batch: its applied index is visible, and so is its view if there are
    /// readers. Also called when a view was created between two batches.
    fn published(&mut self, state: &State);
    /// Called when a snapshot has replaced the state. The entries that it covers beyond the last
    /// applied one are never passed to `applied`. No reader has seen the new state yet.
    fn installed(&mut self, state: &State);
}

/// Timeouts of consensus, in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of a leader. A heartbeat is left out if replication has sent a
    /// request in the meantime.
    pub heartbeat_ms: u64,
    /// Shortest silence of the leader after which a follower starts an election. It is enough if a
    /// majority agrees that the leader doesn't answer at all.
    pub election_min_ms: u64,
    /// The leader's lease, during which other candidates are refused otherwise. An election then
    /// follows after a random time between the two values.
    pub election_max_ms: u64,
}

impl Default for Timing {
    /// Long enough for three nodes on two cores: shorter values caused elections under load.
    fn default() -> Self {
        Self { heartbeat_ms: 150, election_min_ms: 600, election_max_ms: 1200 }
    }
}

/// When snapshots are taken, and how much is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// A snapshot is due after this many entries, or half as many as there are znodes, whichever is
    /// more.
    pub entries: u64,
    /// A snapshot is also due after commands of this many bytes, or half as many as the state has,
    /// whichever is more.
    pub bytes: u64,
    /// Number of log entries kept for followers that lag, as far as they fit into `keep_bytes`.
    pub keep_entries: u64,
    /// Approximate size of the log kept for them, in bytes. Memory holds less: older entries are
    /// read from the log's files.
    pub keep_bytes: u64,
    /// Number of snapshots to keep, at least 1.
    pub keep_snapshots: usize,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        Self {
            entries: 100_000,
            bytes: 64 << 20,
            keep_entries: 50_000,
            keep_bytes: 64 << 20,
            keep_snapshots: 2,
        }
    }
}

/// Maximum size of one command, in bytes: far above the limit at admission, and far below a peer's
/// message and a segment.
const PAYLOAD_MAX_BYTES: usize = 8 << 20;

/// Size of a log segment in production, in bytes.
pub const LOG_SEGMENT_BYTES: u64 = 64 << 20;

/// The options of [`open`].
pub struct Options {
    /// Ids of this node and its cluster; neither may be 0.
    pub identity: Identity,
    /// Directory of the node, in which `log/` and `snapshots/` are created. It must exist durably.
    pub dir: PathBuf,
    /// Access to files.
    pub disk: Arc<dyn Disk>,
    /// Source of the seeds for elections and the log's salt.
    pub random: Arc<dyn Random>,
    /// Access to the network.
    pub net: Arc<dyn Net>,
    /// Size of one log segment, in bytes. It is preallocated and limits the size of a command.
    /// [`LOG_SEGMENT_BYTES`] in production.
    pub log_segment_bytes: u64,
    /// Whether the log runs on a thread or a task.
    pub log_lane: WorkerKind,
    /// Whether apply runs on a thread or a task; a task in simulation.
    pub apply_lane: WorkerKind,
    /// Whether writing and sending snapshots runs on threads or tasks.
    pub background_lane: WorkerKind,
    /// Receives the results of applied entries, even before [`open`] returns.
    pub deliver: Box<dyn Deliver>,
    /// Runs recipes, on the apply thread.
    pub recipes: Arc<dyn Recipes>,
    /// Timeouts.
    pub timing: Timing,
    /// When snapshots are taken, and how much is kept.
    pub snapshots: SnapshotPolicy,
    /// The service behind this node's peer port.
    pub service: PeerService,
    /// Counters and timings of the node.
    pub meters: Arc<Meters>,
    /// Whether this node's log was created before ([`prepare`]): an empty one is then damage, not a
    /// new log (rules.md 1).
    pub log_expected: bool,
}

/// Why a request to consensus failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another node leads, or none. Nothing was done, unless the entry was already proposed: then
    /// the outcome is unknown.
    #[error(
        "this node does not lead; {}",
        .0.map_or("no leader is known".into(), |id| format!("node {id} does"))
    )]
    NotLeader(Option<NodeId>),
    /// A majority does not answer.
    #[error("no quorum: {0}")]
    NoQuorum(String),
    /// The request is not possible in the current situation.
    #[error("{0}")]
    Refused(String),
    /// The node is stopping.
    #[error("this node is stopping: {0}")]
    Closed(String),
    /// It did not happen in time, and may still happen.
    #[error("{0}")]
    Timeout(String),
}
