//! Connections to peers: replication and forwards over lines (`line.rs`); votes, snapshots and the
//! server's own calls over gRPC.
//!
//! Guarantees: a peer is identified by its id; its address is looked up in the membership at each
//! connect. Every line and every call begins with a [`Hello`] naming cluster, sender and receiver,
//! so that a node of another cluster is refused. With TLS, nothing is sent before the peer's
//! certificate was checked for its id. Log replication is one line per peer with at most [`WINDOW`]
//! unanswered batches and its own idle limit; heartbeats, votes, forwards and snapshots each have a
//! connection of their own.
//!
//! Not here: retries (openraft's, or the caller's), the receiving side (`server.rs`), encodings
//! (`codec.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use futures::{FutureExt, SinkExt};
use hyper_util::rt::TokioIo;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use quorate_common::tls::{Certificate, TlsEndpoint};
use quorate_model::NodeId;
use quorate_proto::v1::Frame;
use quorate_proto::v1::peer_client::PeerClient;
use quorate_seam::Net;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::{
    acknowledgements::Acknowledgements,
    addresses::Addresses,
    codec::{self, Hello, Offer, Offered},
    line::{self, Line},
    reachable::Reachable,
    snapshot_store::SnapshotFile,
    types::{
        AppendRequest, AppendResult, Member, RpcError, TransferRequest, TransferResponse, Types,
        Vote, VoteRequest, VoteResponse,
    },
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::network";

/// Frame kinds of this module. Kinds from [`FIRST_FREE_KIND`] on belong to the rest of the server.
pub(super) mod kind {
    pub(crate) const HELLO: u32 = 1;
    pub(crate) const APPEND: u32 = 2;
    pub(crate) const VOTE: u32 = 3;
    pub(crate) const PRE_VOTE: u32 = 4;
    pub(crate) const TRANSFER: u32 = 5;
    pub(crate) const OFFER: u32 = 6;
    pub(crate) const CHUNK: u32 = 7;
    pub(crate) const FORWARD: u32 = 8;
    /// The answer that refuses a line; it contains a sentence.
    pub(crate) const REFUSED: u32 = 9;
    /// Asks whether the leader of a term is silent for the receiver. Version 0.1.0 refuses it.
    pub(crate) const SILENCE: u32 = 10;
}

/// Returns a frame that is answered, if its kind has answers.
pub(super) fn frame(kind: u32, data: Bytes) -> Frame {
    Frame { kind, data, quiet: false }
}

/// [`Peers::call`] passes kinds from this one on to the server's `PeerHandler`.
pub const FIRST_FREE_KIND: u32 = 100;

/// Maximum number of unanswered replication batches: with more, the batches would be smaller.
const WINDOW: usize = 3;

/// A replication line without an answer for this long is closed, so that a peer that hangs does not
/// delay a purge.
const IDLE_LIMIT: Duration = Duration::from_secs(2);

/// If a peer accepts no further chunk of a snapshot for this long, its disk hangs. After the last
/// chunk it has the same time to sync the file and load the state.
const SNAPSHOT_IDLE_LIMIT: Duration = Duration::from_secs(120);

/// Maximum time to connect, once the address is resolved.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// Maximum size of a message from a peer: a batch of at most 1 MiB and one entry of the greatest
/// size fit easily.
pub(super) const MESSAGE_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Maximum rate at which snapshots are sent, in bytes per second, so that catching up one node does
/// not delay replication to the others.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 128 * 1024 * 1024;

/// The ids of this node, as its peers and its own files know them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's id, 128 random bits; 0 before the node belongs to one.
    pub cluster: u128,
    /// The node's id; 0 before it has one.
    pub id: NodeId,
}

/// Why a call to a peer failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// No address is known for this node.
    #[error("node {0} is not a member, so its address is not known")]
    Unknown(NodeId),
    /// The connection failed or broke. Whether the call took effect is unknown.
    #[error("{peer} cannot be reached: {reason}")]
    Unreachable {
        /// The node or its address.
        peer: String,
        /// The error of the connection.
        reason: String,
    },
    /// The peer answered with a refusal.
    #[error("{peer} refuses: {reason}")]
    Refused {
        /// The node or its address.
        peer: String,
        /// The peer's sentence.
        reason: String,
    },
    /// There was no answer in time. Whether the call took effect is unknown.
    #[error("{peer} did not answer within {limit_ms} ms")]
    Timeout {
        /// The node or its address.
        peer: String,
        /// The time limit, in ms.
        limit_ms: u64,
    },
}

/// Purpose of a gRPC connection: each purpose has its own, so that a busy one does not delay the
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Control,
    Snapshot,
}

/// Connections to the other members. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

struct Shared {
    identity: Identity,
    acknowledgements: Acknowledgements,
    reachable: Reachable,
    net: Arc<dyn Net>,
    tls_endpoint: Option<Arc<TlsEndpoint>>,
    addresses: Addresses,
    channels: Mutex<BTreeMap<(NodeId, Purpose), PeerClient<Channel>>>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("identity", &self.shared.identity).finish_non_exhaustive()
    }
}

impl Peers {
    /// Connections are opened when they are needed; with TLS if `tls_endpoint` is set. Must be
    /// called inside a tokio runtime.
    pub fn new(
        identity: Identity,
        net: Arc<dyn Net>,
        tls_endpoint: Option<Arc<TlsEndpoint>>,
    ) -> Self {
        let acknowledgements = Acknowledgements::new(identity.id);
        let addresses = Addresses::default();
        let channels = Mutex::default();
        let reachable = Reachable::default();
        let shared = Shared {
            identity,
            acknowledgements,
            reachable,
            net,
            tls_endpoint,
            addresses,
            channels,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Calls a member; kinds below [`FIRST_FREE_KIND`] belong to this module.
    ///
    /// Errors: see [`PeerError`]; after all but `Unknown` and `Refused` the outcome is unknown.
    pub async fn call(
        &self,
        to: NodeId,
        kind: u32,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        if self.shared.addresses.peer(to).is_none() {
            return Err(PeerError::Unknown(to));
        }
        let client = self.client(to, Purpose::Control);
        self.call_with(client, format!("node {to}"), to, kind, data, limit).await
    }

    /// Calls the node at an address, for nodes that are not members yet. With TLS, its certificate
    /// must be for the address's host. The connection is closed afterwards.
    pub async fn call_address(
        &self,
        address: &str,
        kind: u32,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.call_at(address, None, kind, data, limit).await
    }

    /// As [`Peers::call_address`], but with an expected member: then the certificate must be for
    /// that member, whatever the host is.
    pub async fn call_at(
        &self,
        address: &str,
        member: Option<NodeId>,
        kind: u32,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        if let Err(error) = self.shared.net.resolve(address).await {
            return Err(PeerError::Unreachable {
                peer: address.to_owned(),
                reason: error.to_string(),
            });
        }

        let shared = self.shared.clone();
        let at = address.to_owned();
        let client = connect(move || {
            let shared = shared.clone();
            let at = at.clone();
            async move {
                let (stream, _) = shared.in_time(&at, shared.dial(&at, member)).await?;
                Ok(stream)
            }
        });
        self.call_with(client, address.to_owned(), NodeId(0), kind, data, limit).await
    }

    /// Returns the certificate of the node at an address; `None` without TLS. `member` is the
    /// expected member, as for [`Peers::call_at`].
    ///
    /// Errors: `Unreachable`, also if the certificate is not trusted.
    pub async fn certificate(
        &self,
        address: &str,
        member: Option<NodeId>,
    ) -> Result<Option<Certificate>, PeerError> {
        if self.shared.tls_endpoint.is_none() {
            return Ok(None);
        }
        match self.shared.in_time(address, self.shared.dial(address, member)).await {
            Ok((_, certificate)) => Ok(certificate),
            Err(error) => {
                Err(PeerError::Unreachable { peer: address.to_owned(), reason: error.to_string() })
            }
        }
    }

    /// Opens a line to a member's `PeerHandler`. Sends `outgoing` and returns the answers, which
    /// end with the connection. Data are sent only while the answers are polled.
    ///
    /// Errors: see [`PeerError`].
    pub async fn forward(
        &self,
        to: NodeId,
        outgoing: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<BoxStream<'static, Bytes>, PeerError> {
        let (out, incoming) = self.line(to, kind::FORWARD).await?.split();
        let answers = tokio_stream::StreamExt::map_while(incoming, |frame| {
            frame.ok().map(|frame| frame.data)
        });
        // If sending fails, receiving fails, too.
        let sending = outgoing.map(|data| Ok(frame(kind::FORWARD, data))).forward(out);
        let sending = stream::once(sending).filter_map(|_| future::ready(None));
        Ok(stream::select(answers, sending).boxed())
    }

    async fn line(&self, to: NodeId, kind: u32) -> Result<Line, PeerError> {
        let address = self.shared.addresses.peer(to).ok_or(PeerError::Unknown(to))?;
        let opening = async {
            let (stream, _) = self.shared.dial(&address, Some(to)).await?;
            line::open(stream, kind, self.hello(to)).await
        };
        let peer = format!("node {to}");
        self.shared.in_time(&address, opening).await.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => {
                PeerError::Refused { peer, reason: error.to_string() }
            }
            io::ErrorKind::TimedOut => timeout_error(peer, CONNECT_LIMIT),
            _ => PeerError::Unreachable { peer, reason: error.to_string() },
        })
    }

    /// Replaces all addresses by those of a membership.
    pub(super) fn set_members(&self, members: BTreeMap<NodeId, Member>) {
        self.shared.reachable.retain(|id| members.contains_key(&id));
        self.update_addresses(|addresses| addresses.record_all(members));
    }

    /// Uses the address that a member reported, until the membership has a new one for it.
    pub fn report(&self, id: NodeId, reached: Member) {
        self.update_addresses(|addresses| addresses.report(id, reached));
    }

    /// Returns the members with known addresses, as this node connects to them.
    pub fn members(&self) -> Arc<BTreeMap<NodeId, Member>> {
        self.shared.addresses.all()
    }

    /// Changes addresses, and closes the connections to members whose address has changed.
    fn update_addresses(&self, change: impl FnOnce(&Addresses)) {
        let addresses = &self.shared.addresses;
        let before = addresses.all();
        change(addresses);
        let after = addresses.all();
        let stays = |id: &NodeId| {
            after
                .get(id)
                .is_some_and(|now| before.get(id).is_some_and(|then| then.peer == now.peer))
        };
        self.shared.channels.lock().retain(|(id, _), _| stays(id));
    }

    pub(super) fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// Returns when peers have accepted this node as the leader.
    pub(super) fn acknowledgements(&self) -> &Acknowledgements {
        &self.shared.acknowledgements
    }

    /// Logs that replication cannot reach a peer; only once until the peer answers again.
    fn lost(&self, to: NodeId, error: &PeerError) {
        let members = self.members();
        let address = members.get(&to).map_or("", |member| member.peer.as_str());
        self.shared.reachable.note_failure(self.shared.identity.id, to, address, error);
    }

    /// Whether a member's port refuses connections now; `None` if that is unclear.
    pub(super) async fn refuses(&self, id: NodeId) -> Option<bool> {
        self.is_refused_at(&self.shared.addresses.peer(id)?).await
    }

    /// Whether connections to an address are refused now; `None` if that is unclear.
    pub(super) async fn is_refused_at(&self, address: &str) -> Option<bool> {
        match timeout(CONNECT_LIMIT, self.shared.net.connect(address)).await {
            Ok(Ok(_)) => Some(false),
            Ok(Err(e)) if e.kind() == io::ErrorKind::ConnectionRefused => Some(true),
            _ => None,
        }
    }

    /// Whether an address accepts a connection; with TLS, also whether its certificate is that of
    /// the member.
    pub(super) async fn is_listening_at(&self, id: NodeId, address: &str) -> bool {
        self.shared.in_time(address, self.shared.dial(address, Some(id))).await.is_ok()
    }

    fn hello(&self, to: NodeId) -> Bytes {
        let Identity { cluster, id } = self.shared.identity;
        codec::encode(&Hello { cluster, from: id.0, to: to.0 })
    }

    fn client(&self, to: NodeId, purpose: Purpose) -> PeerClient<Channel> {
        let mut channels = self.shared.channels.lock();
        channels.entry((to, purpose)).or_insert_with(|| self.connection(to)).clone()
    }

    fn connection(&self, to: NodeId) -> PeerClient<Channel> {
        let shared = Arc::downgrade(&self.shared);
        connect(move || {
            let shared = shared.upgrade();
            async move {
                let shared =
                    shared.ok_or_else(|| io::Error::other("this node is shutting down"))?;
                let address = shared
                    .addresses
                    .peer(to)
                    .ok_or_else(|| io::Error::other(PeerError::Unknown(to)))?;
                shared
                    .in_time(&address, shared.dial(&address, Some(to)))
                    .await
                    .map(|(stream, _)| stream)
            }
        })
    }

    async fn call_with(
        &self,
        mut client: PeerClient<Channel>,
        peer: String,
        to: NodeId,
        kind: u32,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let hello = self.hello(to);
        let data = if data.is_empty() { hello } else { [hello, data].concat().into() };
        match timeout(limit, client.call(frame(kind, data))).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().data),
            Ok(Err(status)) => Err(failed(&peer, &status)),
            Err(_) => Err(timeout_error(peer, limit)),
        }
    }
}

impl Shared {
    /// Limits the time of connecting to [`CONNECT_LIMIT`], without the time for resolving the
    /// address.
    async fn in_time<T>(
        &self,
        address: &str,
        connecting: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.net.resolve(address).await?;
        match timeout(CONNECT_LIMIT, connecting).await {
            Ok(connected) => connected,
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "no connection within 1 s")),
        }
    }

    /// Connects to an address, and checks that the expected node is there.
    async fn dial(
        &self,
        address: &str,
        to: Option<NodeId>,
    ) -> io::Result<(quorate_seam::Stream, Option<Certificate>)> {
        let stream = self.net.connect(address).await?;
        match &self.tls_endpoint {
            None => Ok((stream, None)),
            Some(tls_endpoint) => tls_endpoint
                .dial(stream, address, to)
                .await
                .map(|(stream, certificate)| (stream, Some(certificate))),
        }
    }
}

fn timeout_error(peer: String, limit: Duration) -> PeerError {
    PeerError::Timeout { peer, limit_ms: limit.as_millis() as u64 }
}

fn failed(peer: &str, status: &Status) -> PeerError {
    let peer = peer.to_owned();
    let reason = root_cause(status);
    match status.code() {
        tonic::Code::Unavailable
        | tonic::Code::Unknown
        | tonic::Code::Cancelled
        | tonic::Code::Internal => PeerError::Unreachable { peer, reason },
        _ => PeerError::Refused { peer, reason },
    }
}

/// Returns the innermost cause: tonic's own message for a refused connection is only "transport
/// error".
fn root_cause(status: &Status) -> String {
    let mut cause: &dyn std::error::Error = status;
    while let Some(next) = cause.source() {
        cause = next;
    }
    if status.message().is_empty() || std::error::Error::source(status).is_some() {
        cause.to_string()
    } else {
        status.message().to_owned()
    }
}

fn connect<F, Fut>(open: F) -> PeerClient<Channel>
where
    F: Fn() -> Fut + Send + 'static,
    Fut: Future<Output = io::Result<quorate_seam::Stream>> + Send + 'static,
{
    let connector = tower::service_fn(move |_: Uri| {
        let opening = open();
        async move { opening.await.map(TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://peer")
        // Detects a peer that disappeared without closing the connection.
        .http2_keep_alive_interval(Duration::from_secs(1))
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector);
    PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_MAX_BYTES)
        .max_encoding_message_size(MESSAGE_MAX_BYTES)
}

/// Creates one [`Connection`] per peer and purpose, as openraft requests them.
pub(super) struct Factory {
    pub(super) peers: Peers,
}

impl RaftNetworkFactory<Types> for Factory {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Connection {
        self.connection(target, node)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> Connection {
        self.connection(target, node)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Member) -> Connection {
        self.connection(target, node)
    }
}

impl Factory {
    fn connection(&self, to: NodeId, node: &Member) -> Connection {
        // The task that follows the membership may not have seen this peer's address yet.
        self.peers.update_addresses(|addresses| addresses.record(to, node));
        Connection { peers: self.peers.clone(), to, link: None }
    }
}

/// openraft's connection to one peer for one purpose: it requests a separate one for each kind of
/// traffic that must not delay the others.
pub(super) struct Connection {
    peers: Peers,
    to: NodeId,
    link: Option<Link>,
}

/// An open replication line. It is kept between openraft's sessions: otherwise each heartbeat would
/// open a new one.
struct Link {
    line: Line,
    /// Requests without an answer yet, in order: the term of each, and when it was sent.
    unanswered: VecDeque<(u64, Instant)>,
    /// Whether the peer has closed the line while no answer was expected: the next request then
    /// fails.
    ended: bool,
}

impl Connection {
    async fn link(&mut self) -> Result<&mut Link, PeerError> {
        let usable = self.link.take().and_then(|mut link| {
            // Answers to an abandoned session would be mistaken for answers to the next one. If
            // anything arrives while no answer is expected, it is the end of the line.
            let spent = !link.unanswered.is_empty()
                || link.ended
                || link.line.next().now_or_never().is_some();
            (!spent).then_some(link)
        });
        let link = match usable {
            Some(link) => link,
            None => Link {
                line: self.peers.line(self.to, kind::APPEND).await?,
                unanswered: VecDeque::new(),
                ended: false,
            },
        };
        Ok(self.link.insert(link))
    }

    async fn call(&self, kind: u32, data: Bytes, limit: Duration) -> Result<Bytes, RpcError> {
        self.peers.call(self.to, kind, data, limit).await.map_err(rpc_error)
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<Types>, RpcError> {
        let last = codec::Position::from(&file.last());
        let offer = Offer {
            vote: (&vote).into(),
            last,
            length: file.length(),
            hash: file.hash().await.map_err(local)?,
        };
        let data = self.call(kind::OFFER, codec::encode(&offer), IDLE_LIMIT).await?;
        let from = match codec::decode("snapshot offer's answer", &data).map_err(local)? {
            Offered::From(from) => from,
            Offered::HigherVote(vote) => return Ok(SnapshotResponse::new(vote.into())),
        };

        let head = frame(kind::OFFER, codec::encode(&offer));
        let hello = frame(kind::HELLO, self.peers.hello(self.to));
        let progress = Arc::new(Mutex::new(Instant::now()));
        let last_read = progress.clone();

        let chunks = stream::unfold((file, from), move |(file, at)| {
            // The peer accepts the next chunk when it has buffer space, which it has once earlier
            // chunks are on its disk.
            *last_read.lock() = Instant::now();
            async move {
                let chunk = file.read(at).await.ok()?;
                if chunk.is_empty() {
                    return None;
                }
                let pause = chunk.len() as u64 * 1_000_000 / SNAPSHOT_BYTES_PER_SECOND;
                tokio::time::sleep(Duration::from_micros(pause)).await;
                let at = at + chunk.len() as u64;
                Some((frame(kind::CHUNK, chunk), (file, at)))
            }
        });
        let frames = stream::iter([hello, head]).chain(chunks);

        let mut client = self.peers.client(self.to, Purpose::Snapshot);
        let peer = format!("node {}", self.to);
        let reply = tokio::select! {
            reply = client.snapshot(frames) => reply.map_err(|s| rpc_error(failed(&peer, &s)))?,
            () = stalled(&progress, SNAPSHOT_IDLE_LIMIT) => {
                let limit_ms = SNAPSHOT_IDLE_LIMIT.as_millis() as u64;
                tracing::warn!(
                    target: LOG_TARGET,
                    %peer,
                    limit_ms,
                    "a snapshot's transfer has stalled and is tried again"
                );
                return Err(rpc_error(PeerError::Timeout { peer, limit_ms }));
            }
        };

        let vote: codec::Ballot =
            codec::decode("snapshot reply", &reply.into_inner().data).map_err(local)?;
        Ok(SnapshotResponse::new(vote.into()))
    }
}

/// Resolves when there was no progress for longer than the limit.
async fn stalled(progress: &Mutex<Instant>, limit: Duration) {
    loop {
        let until = *progress.lock() + limit;
        if Instant::now() >= until {
            return;
        }
        tokio::time::sleep_until(until).await;
    }
}

fn local(error: impl std::error::Error + 'static) -> RpcError {
    RPCError::Network(NetworkError::new(&error))
}

fn rpc_error(error: PeerError) -> RpcError {
    match &error {
        PeerError::Timeout { .. } => RPCError::Network(NetworkError::new(&error)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<openraft::raft::AppendEntriesResponse<Types>, RpcError> {
        let input = stream::once(async move { request }).boxed();
        let mut replies = RaftNetworkV2::stream_append(self, input, option).await?;
        match replies.next().await {
            Some(reply) => reply.map(Into::into),
            None => Err(local(io::Error::other("the peer ended the stream without an answer"))),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> openraft::base::BoxFuture<
        's,
        Result<openraft::base::BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>,
    >
    where
        S: Stream<Item = AppendRequest> + openraft::OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft waits between two attempts inside `input`: connecting before the first
            // request is taken from it would try a failed peer again at once, thousands of times a
            // second.
            let mut input = input;
            let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
            if let Err(error) = self.link().await {
                self.peers.lost(self.to, &error);
                return Err(rpc_error(error));
            }

            let input = stream::iter([first]).chain(input);
            let session = Session { connection: self, input: Some(input), matches: false };
            let replies = stream::unfold(Some(session), |session| async move {
                let mut session = session?;
                match session.next().await {
                    None => None,
                    Some(Ok(Ok(matched))) => Some((Ok(Ok(matched)), Some(session))),
                    // The peer closes its line after a refusal, so the next session opens another.
                    Some(other) => {
                        session.connection.link = None;
                        Some((other, None))
                    }
                }
            });
            Ok(replies.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        let data = self.call(kind::VOTE, codec::encode_vote(&request), option.soft_ttl()).await?;
        codec::decode_vote_reply(&data).map_err(local)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        let data =
            self.call(kind::PRE_VOTE, codec::encode_vote(&request), option.soft_ttl()).await?;
        codec::decode_vote_reply(&data).map_err(local)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::Snapshot<
            openraft::type_config::alias::CommittedLeaderIdOf<Types>,
            NodeId,
            Member,
            SnapshotFile,
        >,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot.snapshot) => sent.map_err(Into::into),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RpcError> {
        let data =
            self.call(kind::TRANSFER, codec::encode_transfer(&request), option.soft_ttl()).await?;
        codec::decode_transfer_reply(&data).map_err(local)
    }

    fn backoff(&self) -> Option<Backoff> {
        // A peer that restarts should be reached again within one election timeout.
        Some(Backoff::new(
            [20, 50, 100].into_iter().chain(std::iter::repeat(200)).map(Duration::from_millis),
        ))
    }
}

/// One call of `stream_append`: requests are sent while the window allows it, and answers come back
/// in order.
///
/// A request without entries only reports how far the log is committed. Once the peer has confirmed
/// a position in this session, its answer to such a request would contain nothing new, and an
/// answer costs both sides more than the request. So the request is marked as quiet, and the peer
/// answers only to refuse it.
struct Session<'s, S> {
    connection: &'s mut Connection,
    /// `None` once openraft has no more requests.
    input: Option<S>,
    /// Whether the peer has confirmed a position: the following requests then continue a log that
    /// it has.
    matches: bool,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Session<'_, S> {
    async fn next(&mut self) -> Option<Result<AppendResult, RpcError>> {
        let to = self.connection.to;
        let link = self.connection.link.as_mut()?;
        let ended = || Err(local(io::Error::other(format!("node {to} closed the connection"))));
        let timed_out = || Err(rpc_error(timeout_error(format!("node {to}"), IDLE_LIMIT)));

        loop {
            let idle = link.unanswered.is_empty();
            if idle && self.input.is_none() {
                return None;
            }

            let may_send = link.unanswered.len() < WINDOW;
            let input = &mut self.input;
            let replies = &mut link.line;
            tokio::select! {
                biased;
                reply = async {
                    if idle {
                        Ok(replies.next().await)
                    } else {
                        timeout(IDLE_LIMIT, replies.next()).await
                    }
                }, if !link.ended => {
                    let reply = match reply {
                        Ok(Some(Ok(frame))) => {
                            codec::decode_append_reply(&frame.data).map_err(local)
                        }
                        // No answer is expected now: the next request will fail.
                        Ok(_) if idle => {
                            link.ended = true;
                            continue;
                        }
                        Ok(None) => ended(),
                        Ok(Some(Err(error))) => Err(local(error)),
                        Err(_) => timed_out(),
                    };
                    let answered = link.unanswered.pop_front();
                    if let (Ok(Ok(_)), Some((term, sent))) = (&reply, answered) {
                        self.matches = true;
                        let shared = &self.connection.peers.shared;
                        shared.acknowledgements.note(to, term, sent);
                        shared.reachable.note_answer(shared.identity.id, to);
                    }
                    return Some(reply);
                }
                request = async {
                    input.as_mut().expect("guarded").next().await
                }, if may_send && input.is_some() => {
                    let Some(request) = request else {
                        self.input = None;
                        continue;
                    };
                    if link.ended {
                        return Some(ended());
                    }
                    let quiet = self.matches && request.entries.is_empty();
                    let data = codec::encode_append(&request);
                    let frame = Frame { quiet, ..frame(kind::APPEND, data) };
                    // Recorded before it is sent: if the caller gives up while sending, an answer
                    // may still arrive on this line.
                    if !quiet {
                        link.unanswered.push_back((request.vote.leader_id().term, Instant::now()));
                    }
                    match timeout(IDLE_LIMIT, link.line.send(frame)).await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => return Some(Err(local(error))),
                        Err(_) => return Some(timed_out()),
                    }
                }
            }
        }
    }
}
