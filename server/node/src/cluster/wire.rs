//! The calls between nodes besides consensus, as versioned postcard structs with one call kind
//! each.
//!
//! Fields are only added with a new kind. Not here: the handlers (`init.rs`, `service.rs`).

use bytes::Bytes;
use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId};
use quorate_raft::Member;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{cluster::membership::members::MembershipChange, protocol::zookeeper::Reconfig};

/// Asks for the node's identity and its promise. Answered with [`Info`].
pub const INFO: u32 = 100;
/// Asks the node to promise to belong to a cluster (rules.md 6).
pub const PROMISE: u32 = 101;
/// Asks for progress, digest and other status. Answered with [`NodeStatus`].
pub const STATUS: u32 = 102;
/// Passes a request for a change of membership to the leader.
pub const ADMIN: u32 = 103;

/// Asks the node to join a running cluster (rules.md 1 and 6).
pub const JOIN: u32 = 104;

/// Asks for the members, as far as they are committed.
pub const MEMBERS: u32 = 105;

/// Asks whether the node has compiled a component. Answered with a `bool`.
pub const COMPILED: u32 = 106;

/// Asks where ZooKeeper's clients reach the node. Answered with `Option<String>`, `host:port`;
/// `None`: they can't.
pub const ZOOKEEPER: u32 = 107;

/// Asks what the node's build can run, and which signing keys its configuration trusts.
pub const ABILITIES: u32 = 108;

/// Reports that a member's addresses differ from the membership. Answered with
/// `Result<(), Refused>`.
pub const ADDRESS_REPORT: u32 = 109;

/// Asks whether the node's configuration requires grants for reading, writing and calling. Answered
/// with `Option<bool>`.
pub const GRANTS_REQUIRED: u32 = 110;

/// Asks for the node's name in its configuration. Answered with a `String`.
pub const NAME: u32 = 111;

/// Asks for the addresses of the clients of these sessions that are connected to the node.
/// `Vec<SessionId>`, answered with `Vec<(SessionId, String)>`.
pub const CLIENT_ADDRESSES: u32 = 112;

/// Asks the leader for its warnings about groups without a plan. Answered with a `Vec<String>`.
pub const PLAN_FAILURES: u32 = 113;

/// Asks the leader about leases: `Vec<LeaseRequest>`, answered with [`LeaseAnswers`].
pub const LEASES: u32 = 114;

/// Asks for the node's row in etcd's list of members. Answered with [`EtcdMember`].
pub const ETCD_MEMBER: u32 = 115;

/// One request of [`LEASES`], with the id of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseRequest {
    /// Renews the lease, and asks for its TTL.
    Renew(i64),
    /// Asks how long the lease has left.
    SecondsLeft(i64),
}

/// The seconds for each request, or `None` for a lease that has ended. `None` altogether if the
/// node can't confirm that it leads.
pub type LeaseAnswers = Option<Vec<Option<i64>>>;

/// The answer to [`ETCD_MEMBER`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdMember {
    /// The node's name in its configuration; may be empty.
    pub name: String,
    /// The URL of its etcd port, if it has one.
    pub url: Option<String>,
}

/// The content of [`ADDRESS_REPORT`]: only the member itself may send it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressReport {
    /// Id of the member.
    pub node: NodeId,
    /// Its current addresses.
    pub address: Member,
}

/// The answer to [`ABILITIES`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abilities {
    /// Engine epochs, lowest and highest.
    pub epochs: (u32, u32),
    /// Keys that may sign components, sorted, without duplicates.
    pub trusted: Vec<[u8; 32]>,
}

/// The answer to [`MEMBERS`]; `None` if the current membership is not known to be committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// Log index of the membership.
    pub index: u64,
    /// Ids of the voters.
    pub voters: Vec<NodeId>,
    /// Ids of all members.
    pub all: Vec<NodeId>,
}

/// The content of [`ADMIN`], for the leader; answered with `Result<String, Refused>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderRequest {
    /// A change that an administrator requests.
    MembershipChange(MembershipChange),
    /// Creates a one-time token for a node that joins later.
    Token,
    /// A node asks to be added, or for its vote.
    JoinRequest(JoinRequest),
    /// A `reconfig` of a ZooKeeper client; only if every member knows feature level 2.
    Reconfig(Reconfig),
}

/// A joining node's own request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Its addresses.
    pub address: Member,
    /// The id under which it has joined, if it has: it then asks for the vote that it was promised.
    pub node: Option<NodeId>,
    /// The id that it had before and must not use again.
    pub was: Option<NodeId>,
    /// Its one-time token, if it has one.
    pub token: Option<String>,
}

/// The content of [`JOIN`]; answered with nothing once it is on disk and the node is active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// Id of the cluster.
    pub cluster: u128,
    /// The receiver's new id in it.
    pub node: NodeId,
    /// The current members.
    pub members: Vec<(NodeId, Member)>,
    /// Whether the node is to vote once it has caught up.
    pub votes: bool,
    /// The member that it replaces, if any.
    pub replaces: Option<NodeId>,
}

/// The answer to [`INFO`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Info {
    /// The cluster that the node has promised to belong to, if any.
    pub cluster: Option<u128>,
    /// Its id in that cluster.
    pub node: Option<NodeId>,
    /// The members that it knows; while it is not active, those from its promise.
    pub members: Vec<(NodeId, Member)>,
    /// Whether it belongs to no cluster now and may be asked to join one.
    pub dormant: bool,
    /// Whether it has a leader or has applied anything, which shows that the cluster is running.
    pub alive: bool,
    /// Its addresses.
    pub address: Member,
    /// The peers it was started with.
    pub join: Vec<String>,
    /// Its version.
    pub version: String,
}

/// The content of [`PROMISE`]; answered with nothing once it is on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Id of the new cluster.
    pub cluster: u128,
    /// The receiver's id in it.
    pub node: NodeId,
    /// All founding members.
    pub members: Vec<(NodeId, Member)>,
}

/// The answer to [`STATUS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The highest applied zxid.
    pub applied: u64,
    /// Digest of the state at that zxid.
    pub digest: (u64, u64),
    /// Recent (zxid, digest) pairs, for comparison with nodes that are at another zxid.
    pub recent: Vec<(u64, (u64, u64))>,
    /// Its version.
    pub version: String,
    /// Feature levels that it can run, lowest and highest.
    pub levels: (u32, u32),
    /// Whether its disk is low.
    pub disk_low: bool,
    /// The code with which it refuses writes now, if it does; all nodes follow the leader's.
    pub write_refusal: Option<i32>,
}

/// A refusal in messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// Number of the error code.
    pub code: i32,
    /// The sentence.
    pub detail: String,
}

impl From<RequestError> for Refused {
    fn from(error: RequestError) -> Self {
        Self { code: error.code.number(), detail: error.detail }
    }
}

impl From<Refused> for RequestError {
    fn from(refused: Refused) -> Self {
        RequestError::new(
            Code::from_number(refused.code).unwrap_or(Code::DataInconsistency),
            refused.detail,
        )
    }
}

/// Encodes a request or an answer.
pub fn encode<T: Serialize>(message: &T) -> Bytes {
    Bytes::from(postcard::to_stdvec(message).expect("writing into memory cannot fail"))
}

/// Decodes a request or an answer.
///
/// Errors: `MarshallingError`; usually the peer has another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RequestError> {
    postcard::from_bytes(bytes).map_err(|_| {
        RequestError::new(
            Code::MarshallingError,
            "a peer's message does not decode; do the versions match?",
        )
    })
}
