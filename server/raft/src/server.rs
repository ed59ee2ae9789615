//! Connections from peers: lines (`line.rs`) and the gRPC service `Peer` on one port. This module
//! serves consensus and passes other requests on to [`PeerHandler`].
//!
//! Guarantees: requests from a node of another cluster, or meant for another node, are refused, and
//! the refusal names both ids. With TLS, a peer's certificate must be valid for the node that it
//! claims to be. Requests of one line are answered in order; a snapshot is installed only after it
//! was verified.
//!
//! Not here: certificates (`server/common/src/tls/`), retries, the sending side (`network.rs`),
//! replacing a failed leader (`server/closed_port.rs`, `server/silence.rs`).

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use futures::{SinkExt, future};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_common::tls::{
    self, ApplicationProtocol, Certificate, Handshakes, Secured, TlsEndpoint,
};
use quorate_model::{Acl, NodeId, Permissions};
use quorate_proto::frame::{FIRST_BYTE, Frames};
use quorate_proto::v1::Frame;
use quorate_proto::v1::peer_server::{Peer, PeerServer};
use quorate_seam::{BoxFuture, Listener, linger};
use quorate_tree::acl;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    Consensus,
    addresses::LeaderAddress,
    as_snapshot,
    codec::{self, Hello, Offer, Offered},
    conflict::{self, Committed},
    line::Line,
    network::{FIRST_FREE_KIND, Identity, MESSAGE_MAX_BYTES, Peers, frame, kind},
    snapshot_store::Store,
    state_machine::Published,
    types::{AppendRequest, LogId, Seeded, Vote},
};
use silence::LeaderContact;

mod closed_port;
mod silence;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::server";

/// Maximum time for a connection's first byte, and for a line's first frame.
const GREETING_LIMIT: Duration = Duration::from_secs(10);

/// Maximum number of gRPC connections that wait to be accepted.
const BACKLOG_MAX: usize = 64;

/// Requests on the peer port that are not for consensus.
pub trait PeerHandler: Send + Sync + 'static {
    /// Answers a call of a kind from [`FIRST_FREE_KIND`] on. `from` is 0 for a node without an id.
    fn call(&self, from: NodeId, kind: u32, data: Bytes) -> BoxFuture<'_, Result<Bytes, Status>>;

    /// Handles the messages that a follower forwards, and returns the answers; they end with the
    /// messages, or before.
    fn forward(
        &self,
        from: NodeId,
        incoming: BoxStream<'static, Bytes>,
    ) -> BoxStream<'static, Bytes>;
}

/// The service of the peer port. Before the node belongs to a cluster, it answers only the kinds of
/// `PeerHandler`; after [`open`](crate::open), also those of consensus. Cheap to clone.
#[derive(Clone)]
pub struct PeerService {
    handler: Arc<dyn PeerHandler>,
    tls_endpoint: Option<Arc<TlsEndpoint>>,
    /// Addresses and networks from which peers may connect; empty: any.
    sources: Arc<[Acl]>,
    node: Arc<ArcSwapOption<Node>>,
}

impl std::fmt::Debug for PeerService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerService")
            .field("open", &self.node.load().is_some())
            .finish_non_exhaustive()
    }
}

/// The parts of an open node that the service needs.
pub(super) struct Node {
    raft: Consensus,
    peers: Peers,
    store: Store,
    published: Arc<Published>,
    leader_address: LeaderAddress,
    leader_contact: LeaderContact,
    /// The last term for which a successor was proposed because the leader's port was closed.
    hinted: AtomicU64,
    /// Seeds the tasks that openraft starts for a stream.
    streams: AtomicU64,
}

/// Parses an address or network, as in ACLs.
fn source(block: &str) -> Acl {
    Acl { permissions: Permissions::READ, identity: quorate_model::Identity::new("ip", block) }
}

impl PeerService {
    /// Creates a service that serves only `handler` at first. If `tls_endpoint` is set, peers must
    /// use TLS and show a certificate.
    pub fn new(handler: Arc<dyn PeerHandler>, tls_endpoint: Option<Arc<TlsEndpoint>>) -> Self {
        Self { handler, tls_endpoint, sources: Arc::default(), node: Arc::default() }
    }

    /// Accepts peers only from these addresses and networks; if there are none, from anywhere.
    pub fn only_from(mut self, sources: &[String]) -> Self {
        self.sources = sources.iter().map(|block| source(block)).collect();
        self
    }

    /// Whether a connection from this address is accepted.
    fn admits(&self, address: &str) -> bool {
        let host =
            address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let admitted = self.sources.is_empty()
            || acl::allows(&self.sources, &[source(host).identity], Permissions::READ);
        if !admitted {
            tracing::warn!(
                target: LOG_TARGET,
                peer = address,
                "a connection to the peer port was closed: listen.peer_sources has no such address"
            );
        }
        admitted
    }

    pub(super) fn tls_endpoint(&self) -> Option<Arc<TlsEndpoint>> {
        self.tls_endpoint.clone()
    }

    /// Serves a listener until `stop` resolves; open connections are then cut.
    pub async fn serve(
        self,
        mut listener: Box<dyn Listener>,
        stop: impl Future<Output = ()> + Send,
    ) -> io::Result<()> {
        // Connections must end with the node, or its peers would continue to send to it.
        let cut = CancellationToken::new();
        let _cut = cut.clone().drop_guard();

        let mut handshakes = self
            .tls_endpoint
            .clone()
            .map(|tls_endpoint| Handshakes::new(tls_endpoint, ApplicationProtocol::Http2));

        let (calls, incoming) = mpsc::channel(BACKLOG_MAX);
        let service = PeerServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_MAX_BYTES)
            .max_encoding_message_size(MESSAGE_MAX_BYTES);
        let serving = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(Duration::from_secs(2)))
            .http2_keepalive_timeout(Some(Duration::from_secs(3)))
            .add_service(service)
            .serve_with_incoming(ReceiverStream::new(incoming).map(Ok::<_, io::Error>));

        let accepting = async {
            loop {
                let accepted = tokio::select! { biased;
                    Some((secured, ())) = tls::next(&mut handshakes) => {
                        let connection = Incoming::new(secured, &cut);
                        tokio::spawn(self.clone().dispatch(connection, calls.clone()));
                        continue;
                    }
                    accepted = listener.accept() => accepted,
                };
                match (accepted, &handshakes) {
                    (Ok((_, address)), _) if !self.admits(&address) => {}
                    (Ok((stream, address)), Some(handshakes)) => {
                        handshakes.begin(stream, address, ())
                    }
                    (Ok((stream, _)), None) => {
                        let plain = Secured { stream, certificate: None };
                        tokio::spawn(
                            self.clone().dispatch(Incoming::new(plain, &cut), calls.clone()),
                        );
                    }
                    (Err(error), _) if error.kind() == io::ErrorKind::QuotaExceeded => {
                        tracing::warn!(
                            target: LOG_TARGET,
                            %error,
                            "too many open files: a new connection of a peer was closed"
                        );
                    }
                    // Out of file descriptors, or the peer closed the connection before it was
                    // accepted: the listener still works.
                    (Err(error), _) => {
                        tracing::warn!(
                            target: LOG_TARGET,
                            %error,
                            "a peer's connection could not be accepted"
                        );
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                }
            }
        };

        tokio::select! {
            biased;
            served = serving => served.map_err(io::Error::other),
            () = accepting => Ok(()),
            () = stop => Ok(()),
        }
    }

    /// Serves a connection if it is a line; otherwise passes it to the gRPC server.
    async fn dispatch(self, mut incoming: Incoming, calls: mpsc::Sender<Incoming>) {
        // Nodes connect without sending anything to check whether the port is open
        // (`Peers::refuses`).
        let Ok(Ok(first)) = timeout(GREETING_LIMIT, incoming.read_u8()).await else { return };
        incoming.stream = tls::with_first_byte(first, incoming.stream);
        if first == FIRST_BYTE {
            self.line(incoming).await;
        } else {
            // Fails only if the gRPC server has stopped.
            let _ = calls.send(incoming).await;
        }
    }

    async fn line(self, incoming: Incoming) {
        let certificate = incoming.certificate.clone();
        let mut line = Line::new(Box::new(incoming), Frames::default());
        let Ok(Some(Ok(first))) = timeout(GREETING_LIMIT, line.next()).await else { return };

        let (node, from) = match self.greet(&first, &certificate) {
            Ok(greeted) => greeted,
            Err(status) => {
                let refusal = frame(kind::REFUSED, status.message().to_owned().into());
                let _ = timeout(GREETING_LIMIT, async {
                    if line.send(refusal).await.is_ok() {
                        linger(line.into_inner()).await;
                    }
                })
                .await;
                return;
            }
        };

        if line.send(frame(first.kind, Bytes::new())).await.is_err() {
            return;
        }

        let (out, frames) = line.split();
        // A line that fails is handled like one that was closed.
        let frames = tokio_stream::StreamExt::map_while(frames, Result::ok).boxed();
        let answers = match first.kind {
            kind::APPEND => append(node, from, frames).await,
            _ => self.forward(from, frames),
        };
        let _ = answers.map(Ok).forward(out).await;
    }

    /// Checks the first frame of a line. Returns the node's consensus and the id of the sender.
    fn greet(
        &self,
        first: &Frame,
        certificate: &PeerCertificate,
    ) -> Result<(Arc<Node>, NodeId), Status> {
        if !matches!(first.kind, kind::APPEND | kind::FORWARD) {
            return Err(Status::invalid_argument(format!(
                "this build does not know lines of kind {}",
                first.kind
            )));
        }
        let node = self.node()?;
        let from =
            self.check(codec::decode("hello", &first.data).map_err(invalid)?, certificate, false)?;
        Ok((node, from))
    }

    fn forward(
        &self,
        from: NodeId,
        frames: BoxStream<'static, Frame>,
    ) -> BoxStream<'static, Frame> {
        let messages = tokio_stream::StreamExt::map_while(frames, |f| {
            (f.kind == kind::FORWARD).then_some(f.data)
        });
        self.handler.forward(from, messages.boxed()).map(|data| frame(kind::FORWARD, data)).boxed()
    }

    pub(super) fn attach(&self, node: Arc<Node>) {
        self.node.store(Some(node));
    }

    pub(super) fn detach(&self) {
        self.node.store(None);
    }

    fn node(&self) -> Result<Arc<Node>, Status> {
        self.node
            .load_full()
            .ok_or_else(|| Status::unavailable("this node is not part of a cluster (yet)"))
    }

    /// Checks cluster, sender and receiver of a request. Before the node belongs to a cluster, only
    /// free kinds get here.
    fn check(
        &self,
        hello: Hello,
        certificate: &PeerCertificate,
        free: bool,
    ) -> Result<NodeId, Status> {
        if self.tls_endpoint.is_some() {
            let PeerCertificate(Some(certificate)) = certificate else {
                return Err(Status::permission_denied("a peer has to show a certificate"));
            };
            let is_anonymous = hello.from == 0 && free;
            if !is_anonymous && !certificate.is_valid_for(NodeId(hello.from)) {
                return Err(Status::permission_denied(format!(
                    "the certificate of {} is for {}, and its holder claims to be node {}",
                    certificate.subject,
                    tls::members(certificate),
                    hello.from
                )));
            }
        }

        let Some(Identity { cluster, id }) = self.node.load().as_ref().map(|n| n.peers.identity())
        else {
            return Ok(NodeId(hello.from));
        };
        if hello.cluster != cluster && !(free && hello.cluster == 0) {
            return Err(Status::failed_precondition(format!(
                "node {} belongs to cluster {:032x}, node {id} here to cluster {cluster:032x}",
                hello.from, hello.cluster
            )));
        }
        if hello.to != id.0 && !(free && hello.to == 0) {
            return Err(Status::failed_precondition(format!(
                "node {} looks for node {}, this is node {id}; an address in the membership is \
                 wrong",
                hello.from, hello.to
            )));
        }
        Ok(NodeId(hello.from))
    }

    async fn greeted(
        &self,
        incoming: &mut Streaming<Frame>,
        certificate: &PeerCertificate,
    ) -> Result<NodeId, Status> {
        let frame = incoming
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the stream is empty"))?;
        if frame.kind != kind::HELLO {
            return Err(Status::invalid_argument(format!(
                "the stream begins with kind {}, not with a hello",
                frame.kind
            )));
        }
        self.check(codec::decode("hello", &frame.data).map_err(invalid)?, certificate, false)
    }
}

fn invalid(e: codec::DecodeError) -> Status {
    Status::invalid_argument(e.to_string())
}

fn unavailable(e: impl std::fmt::Display) -> Status {
    Status::unavailable(e.to_string())
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn snapshot(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Frame>, Status> {
        let certificate = PeerCertificate::of(&request);
        let mut incoming = request.into_inner();
        let node = self.node()?;
        let from = self.greeted(&mut incoming, &certificate).await?;

        let head = incoming
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the snapshot has no head"))?;
        let offer: Offer = codec::decode("snapshot head", &head.data).map_err(invalid)?;
        node.check_offer(from, &offer).await?;

        let at = node.store.resume_at(from, &offer).await.map_err(unavailable)?;
        let mut receiving = node.store.receive(from, &offer, at).await.map_err(unavailable)?;
        while let Some(frame) = incoming.message().await? {
            if frame.kind != kind::CHUNK {
                return Err(Status::invalid_argument(format!(
                    "kind {} inside a snapshot",
                    frame.kind
                )));
            }
            receiving.write(frame.data).await.map_err(unavailable)?;
        }

        let file = receiving.finish().await.map_err(unavailable)?;
        let reply = node
            .raft
            .install_full_snapshot(offer.vote.into(), as_snapshot(file))
            .await
            .map_err(unavailable)?;
        Ok(Response::new(frame(kind::OFFER, codec::encode(&codec::Ballot::from(&reply.vote)))))
    }

    async fn call(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let certificate = PeerCertificate::of(&request);
        let Frame { kind, data, .. } = request.into_inner();
        let free = kind >= FIRST_FREE_KIND;
        let (hello, body) = codec::decode_front("hello", &data).map_err(invalid)?;
        let from = self.check(hello, &certificate, free)?;
        if free {
            let data = self.handler.call(from, kind, data.slice_ref(body)).await?;
            return Ok(Response::new(frame(kind, data)));
        }

        let node = self.node()?;
        let data = match kind {
            kind::VOTE => {
                let request = codec::decode_vote(body).map_err(invalid)?;
                let reply = node.raft.vote(request.clone()).await.map_err(unavailable)?;
                if request.leadership_transfer && reply.last_log_id > request.last_log_id {
                    tokio::spawn(node.clone().replace_successor(request.vote, reply.last_log_id));
                }
                codec::encode_vote_reply(&reply)
            }
            kind::PRE_VOTE => {
                let request = codec::decode_vote(body).map_err(invalid)?;
                codec::encode_vote_reply(&node.raft.pre_vote(request).await.map_err(unavailable)?)
            }
            kind::TRANSFER => {
                let request = codec::decode_transfer(body).map_err(invalid)?;
                codec::encode_transfer_reply(
                    &node.raft.handle_transfer_leader(request).await.map_err(unavailable)?,
                )
            }
            kind::SILENCE => {
                let term = codec::decode("question about the leader", body).map_err(invalid)?;
                codec::encode(&node.opinion(term))
            }
            kind::OFFER => {
                let offer: Offer = codec::decode("snapshot offer", body).map_err(invalid)?;
                let mine = node.vote();
                let answer = if Vote::from(offer.vote) < mine {
                    Offered::HigherVote((&mine).into())
                } else {
                    node.check_offer(from, &offer).await?;
                    Offered::From(node.store.resume_at(from, &offer).await.map_err(unavailable)?)
                };
                codec::encode(&answer)
            }
            other => {
                return Err(Status::unimplemented(format!(
                    "this build does not know calls of kind {other}"
                )));
            }
        };
        Ok(Response::new(frame(kind, data)))
    }
}

/// Passes the requests of a line to consensus, and returns its answers.
async fn append(
    node: Arc<Node>,
    from: NodeId,
    frames: BoxStream<'static, Frame>,
) -> BoxStream<'static, Frame> {
    let raft = node.raft.clone();
    let seed = node.streams.fetch_add(1, Ordering::Relaxed);
    // Whether each request is quiet; the answers come in the order of the requests.
    let quiet = Arc::new(Mutex::new(VecDeque::new()));
    let requests = requests(frames, End { node, from }, quiet.clone());
    let replies = Seeded::scope(seed, async move { raft.stream_append(requests).boxed() }).await;

    let answers = replies.filter_map(move |result| {
        let quiet = quiet.lock().pop_front().unwrap_or(false);
        future::ready(match result {
            Ok(Ok(_)) if quiet => None,
            Ok(result) => Some(frame(kind::APPEND, codec::encode_append_reply(&result))),
            // Consensus has stopped, and closes the line after this; the leader notices that.
            Err(_) => None,
        })
    });
    answers.boxed()
}

/// Returns the requests of a line. If one does not decode, the line is closed and the leader sends
/// again. The line of a leader that lacks committed entries is closed, too; heartbeats, which have
/// none, still arrive.
fn requests(
    frames: BoxStream<'static, Frame>,
    end: End,
    quiet: Arc<Mutex<VecDeque<bool>>>,
) -> BoxStream<'static, AppendRequest> {
    let start = (frames, end, quiet, Committed::default());
    stream::unfold(start, |(mut frames, end, quiet, mut committed)| async move {
        let frame = frames.next().await?;
        if frame.kind != kind::APPEND {
            tracing::warn!(
                target: LOG_TARGET,
                from = %end.from,
                kind = frame.kind,
                "a replication connection carries another kind of message; it is closed"
            );
            return None;
        }

        match codec::decode_append(&frame.data) {
            Ok(request) => {
                end.node.leader_contact.note_request(request.vote.leader_id().term);
                if committed.of(&request.vote).is_none() {
                    committed.set(request.vote, end.node.committed().await.ok()?);
                }
                if committed
                    .of(&request.vote)
                    .flatten()
                    .is_some_and(|known| conflict::sender_lacks(&request, known))
                {
                    end.node.note_conflict(end.from);
                    return None;
                }
                end.node.probe_leader(end.from, request.vote.leader_id().term);
                quiet.lock().push_back(frame.quiet);
                Some((request, (frames, end, quiet, committed)))
            }
            Err(error) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    from = %end.from,
                    %error,
                    "a replication request does not decode; its connection is closed"
                );
                None
            }
        }
    })
    .boxed()
}

/// Runs when a peer's replication line ends, for whatever reason.
struct End {
    node: Arc<Node>,
    from: NodeId,
}

impl Drop for End {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(self.node.clone().elect_if_refused(self.from));
        }
    }
}

impl Node {
    pub(super) fn new(
        raft: Consensus,
        peers: Peers,
        store: Store,
        published: Arc<Published>,
        seed: u64,
    ) -> Self {
        Self {
            raft,
            peers,
            store,
            published,
            leader_address: LeaderAddress::default(),
            leader_contact: LeaderContact::new(),
            hinted: AtomicU64::new(0),
            streams: AtomicU64::new(seed),
        }
    }

    /// Returns the last entry that this node knows to be committed; `Err` once consensus has
    /// stopped.
    async fn committed(&self) -> Result<Option<LogId>, ()> {
        self.raft.with_raft_state(|state| state.local_committed().copied()).await.map_err(|_| ())
    }

    /// Records that `leader` lacks committed entries, and logs it once.
    fn note_conflict(&self, leader: NodeId) {
        if !self.published.conflict.swap(true, Ordering::Relaxed) {
            let node = self.peers.identity().id;
            tracing::error!(
                target: LOG_TARGET,
                %node,
                %leader,
                "the leader lacks changes that were committed; this node accepts nothing from it"
            );
        }
    }

    /// Refuses a snapshot of a leader that lacks committed entries.
    async fn check_offer(&self, from: NodeId, offer: &Offer) -> Result<(), Status> {
        let committed =
            self.committed().await.map_err(|()| unavailable("consensus has stopped"))?;
        if committed.is_some_and(|committed| conflict::lacks(&offer.last.into(), &committed)) {
            self.note_conflict(from);
        }
        if self.published.conflict.load(Ordering::Relaxed) {
            return Err(Status::failed_precondition(
                "this node has committed changes that the leader lacks",
            ));
        }
        Ok(())
    }

    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }
}

/// A peer's connection; it ends when the server stops.
struct Incoming {
    stream: quorate_seam::Stream,
    certificate: PeerCertificate,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Incoming {
    fn new(Secured { stream, certificate }: Secured, cut: &CancellationToken) -> Self {
        Self {
            stream,
            certificate: PeerCertificate(certificate),
            cut: Box::pin(cut.clone().cancelled_owned()),
        }
    }
}

/// The certificate of a peer, attached to each of its requests.
#[derive(Clone, Default)]
struct PeerCertificate(Option<Arc<Certificate>>);

impl PeerCertificate {
    fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get::<Self>().cloned().unwrap_or_default()
    }
}

impl Connected for Incoming {
    type ConnectInfo = PeerCertificate;
    fn connect_info(&self) -> PeerCertificate {
        self.certificate.clone()
    }
}

impl AsyncRead for Incoming {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Incoming {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nobody;

    impl PeerHandler for Nobody {
        fn call(&self, _: NodeId, _: u32, _: Bytes) -> BoxFuture<'_, Result<Bytes, Status>> {
            Box::pin(future::ready(Err(Status::unimplemented(""))))
        }

        fn forward(&self, _: NodeId, _: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
            Box::pin(stream::empty())
        }
    }

    #[test]
    fn peers_come_from_the_addresses_that_are_set() {
        let anywhere = PeerService::new(Arc::new(Nobody), None);
        assert!(anywhere.admits("192.0.2.1:5"));
        let some =
            anywhere.only_from(&["10.0.1.0/24".into(), "fe80::/10".into(), "127.0.0.1".into()]);
        for (address, expected) in [
            ("10.0.1.9:5", true),
            ("10.0.2.9:5", false),
            ("[fe80::1]:5", true),
            ("[::1]:5", false),
            ("127.0.0.1:5", true),
        ] {
            assert_eq!(some.admits(address), expected, "{address}");
        }
    }
}
