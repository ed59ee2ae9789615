//! What the services need from a node: the traits [`Backend`] and [`Peer`], and their plain types.
//!
//! The node implements them, and the tests of this crate do so in memory. Not here: any knowledge
//! of Raft, sessions or znodes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use http::{HeaderMap, Uri};
use quorate_keys::{Caller, Error, Keys, LeaseId, PasswordHash, Rights, Write, Written};
use tokio::sync::watch;

/// The result of an operation that waits. Each one has a deadline of its own, and may be dropped at
/// any time, because clients cancel calls.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A node, as the services see it. Functions that don't return [`Pending`] must not block.
pub trait Backend: Send + Sync + 'static {
    /// Returns the key space of the newest published view. Its revision never goes back, and it
    /// includes every write that this node has answered.
    fn keys(&self) -> Keys;

    /// Returns a receiver that is notified after a view with another revision or boundary was
    /// published. Further notifications do no harm. It is held only while watches are open.
    fn published(&self) -> watch::Receiver<()>;

    /// Returns whether the node is in service. Streams that require a leader poll it.
    fn has_leader(&self) -> bool;

    /// Returns the ids for the header of an answer.
    fn identity(&self) -> Identity;

    /// Returns what the caller may do in the newest published view. Open streams ask again, so that
    /// they end when a permission is revoked.
    fn rights(&self, caller: &Caller) -> Result<Rights, Error>;

    /// Waits until [`Backend::keys`] includes every write that any node answered before this call.
    fn barrier(&self) -> Pending<'_, ()>;

    /// Applies a write exactly once. The services have validated it and checked its size; apply
    /// checks the permissions and the quota.
    fn write(&self, caller: Caller, write: Write) -> Pending<'_, Written>;

    /// Renews a lease through the leader. Returns its TTL in seconds, or 0 if it has ended.
    fn keep_alive(&self, lease: LeaseId) -> Pending<'_, i64>;

    /// Asks the leader for the remaining seconds of a lease. Returns `None` if it has ended.
    fn time_to_live(&self, lease: LeaseId) -> Pending<'_, Option<i64>>;

    /// Returns the node's own state, without asking another node.
    fn status(&self) -> NodeStatus;

    /// Returns the members of the cluster, ordered by id.
    fn members(&self) -> Vec<Member>;

    /// Returns the alarms that are active, as far as this node knows.
    fn alarms(&self) -> Vec<Alarm>;

    /// Starts a backup, and returns the bytes of its file in pieces of at most 1 MiB. The service
    /// has checked the permission, and adds the padding and the checksum.
    fn snapshot(&self) -> Pending<'_, BoxStream<'static, Result<Bytes, Error>>>;

    /// Transfers the leadership. The service has checked the permission, that this node leads, and
    /// that the target is another voter.
    fn move_leader(&self, target: u64) -> Pending<'_, ()>;

    /// Checks a password, and returns a token that all nodes accept. The service has passed the
    /// barrier.
    fn authenticate(&self, name: String, password: String) -> Pending<'_, String>;

    /// Hashes a password with a new salt, off the network thread.
    fn hash_password(&self, password: String) -> Pending<'_, PasswordHash>;
}

/// The other end of one connection: its address and its certificate.
pub trait Peer: Send + Sync + 'static {
    /// Returns who makes a call. `token` is the metadata `token` or `authorization`, without the
    /// prefix `Bearer `.
    fn caller(&self, token: Option<&str>) -> Result<Caller, Error>;

    /// Returns another peer for one request, if its headers show that it has come through a proxy
    /// and must not get the rights of the connection's address.
    fn for_request(&self, _uri: &Uri, _headers: &HeaderMap) -> Option<Arc<dyn Peer>> {
        None
    }

    /// Reports a call for the metrics and the audit log: a single answer when it is ready, a stream
    /// when it is opened, and again if it is refused something.
    fn finished(&self, call: &Finished<'_>);
}

/// A call that was answered.
#[derive(Debug, Clone, Copy)]
pub struct Finished<'a> {
    /// The name of the method without its service, such as `Range`. There are about fifty.
    pub method: &'static str,
    /// Who has called, unless the credentials were refused.
    pub caller: Option<&'a Caller>,
    /// The gRPC code: 0 for success, 7 for a missing permission, 16 for refused credentials.
    pub code: u8,
    /// The time from the request's headers to the answer.
    pub elapsed: Duration,
}

/// The ids in the header of each answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Identity {
    /// 64 bits of the cluster's id; never 0.
    pub cluster: u64,
    /// The id of this node.
    pub node: u64,
    /// The Raft term. It never goes back.
    pub term: u64,
}

/// What a node reports about itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// The id of the leader, if the node knows one.
    pub leader: Option<u64>,
    /// The index of the last committed entry.
    pub committed_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// Whether the node has no vote.
    pub is_learner: bool,
    /// The limit of keys and history, in bytes.
    pub quota_bytes: u64,
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// The id of the node.
    pub id: u64,
    /// A name for people. It must not be empty: `etcdctl` would show the member as unstarted.
    pub name: String,
    /// The address for other nodes, with a scheme.
    pub peer_url: String,
    /// The address of its etcd port, with a scheme, if it has published one.
    pub client_url: Option<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

/// An active alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Alarm {
    /// The node that it is about.
    pub node: u64,
    /// What is wrong.
    pub kind: AlarmKind,
}

/// The reason of an [`Alarm`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmKind {
    /// The key space has reached its quota, or the disk is nearly full.
    NoSpace,
    /// The digests of the nodes differ.
    Corrupt,
}
