//! The session service of the native protocol: one bidirectional stream per connection, over gRPC
//! here and with plain frames in [`plain`].
//!
//! Steps 3 and 11 in the path of a write. The first frame must be a Hello within ten seconds; a
//! session is opened or attached through the log, and only then are requests admitted for it.
//! Afterwards one task reads frames, and the response stream writes the messages of the outbox, one
//! frame per wake. Malformed input closes the connection with a Goodbye that gives the reason; the
//! session continues.
//!
//! Not here: any decision (see `session/`).

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, TryStreamExt};
use quorate_common::{
    auth::{self, Caller},
    counters::Proto,
    error::RequestError,
};
use quorate_model::{
    Answer, Code, Event, EventKind, Reply, SessionId, Write, Xid, Zxid, limits, namespace,
};
use quorate_proto::{
    convert::{self, Body, Completed, Op, Refused, Replied},
    direct::{self, Frequent, FrequentOp, Requested},
    frame, v1,
};
use quorate_raft as raft;
use quorate_tree::access::needs_of_write;
use quorate_tree::{access::TOKEN, watch::event_path};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Request, Response, Status, Streaming};

pub mod plain;

use super::{AdapterServices, RegisteredConnection, reach};
use crate::session::{
    handle::Connection,
    outbox::{Nodes, Out, WatchMessage},
    reads, tokens,
    watches::WatchSpec,
    writes,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::protocol::native";

/// Maximum time for the Hello of a new connection, so that half-open ones do not accumulate.
const HELLO_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum time that a node waits until it reaches the zxid that a client has seen.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(5);

/// Size of replies and events at which a frame is sent and the next one begins, in bytes.
const FRAME_GOAL_BYTES: usize = 256 * 1024;

/// Maximum encoded size of an answer, in bytes; a larger one is refused, because no client accepts
/// such a frame.
const ANSWER_MAX_BYTES: usize = quorate_proto::FRAME_MAX_BYTES - 64 * 1024;

/// The session service.
#[derive(Clone)]
pub struct Native {
    services: AdapterServices,
}

impl Native {
    /// Creates the service.
    pub fn new(services: AdapterServices) -> Self {
        Self { services }
    }

    async fn welcome(
        &self,
        caller: &Caller,
        hello: v1::Hello,
    ) -> Result<(RegisteredConnection, v1::ServerFrame), RequestError> {
        let services = &self.services;
        if hello.protocol != quorate_proto::PROTOCOL {
            return Err(RequestError::new(
                Code::Unimplemented,
                format!(
                    "protocol version {} is not supported; this node supports {}",
                    hello.protocol,
                    quorate_proto::PROTOCOL
                ),
            ));
        }

        let cluster = services.handle.cluster();
        if !hello.cluster.is_empty() && cluster.to_be_bytes() != hello.cluster[..] {
            return Err(RequestError::new(
                Code::WrongCluster,
                format!("this node belongs to cluster {cluster:032x}, the client expects another"),
            ));
        }

        let mut identities = caller.identities()?;
        let free = limits::IDENTITIES_MAX - identities.len();
        if hello.credentials.len() > free {
            let count = hello.credentials.len();
            return Err(RequestError::new(
                Code::LimitExceeded,
                format!("too many credentials: {count}, limit {free}"),
            ));
        }

        let wait = Instant::now() + CATCH_UP_DEADLINE;
        // A restarted node must not show an older state than it showed before it stopped.
        if !matches!(timeout_at(wait, services.handle.recovered()).await, Ok(Ok(()))) {
            return Err(services.registry.proposer().no_leader());
        }
        reach(&services.handle, Zxid(hello.last_zxid), wait).await?;

        let mut expires_ms = u64::MAX;
        for v1::Credential { scheme, auth } in &hello.credentials {
            let identity = match scheme.as_str() {
                TOKEN => {
                    let known = tokens::authenticate(
                        services.reads.reader(),
                        auth,
                        services.clock.wall_ms(),
                    )
                    .await?;
                    expires_ms = expires_ms.min(known.expires_ms);
                    known.identity
                }
                scheme => auth::of_credential(scheme, auth)?,
            };
            if !identities.contains(&identity) {
                identities.push(identity);
            }
        }

        let client: String = hello.client.chars().filter(|c| !c.is_control()).take(128).collect();
        let connection = services.register(Proto::Native, caller, client, identities)?;
        connection.expires_at(expires_ms);
        self.open(&connection, hello.kind).await?;
        let welcome = self.welcome_frame(&connection);
        Ok((connection, welcome))
    }

    async fn open(
        &self,
        connection: &Arc<Connection>,
        kind: Option<v1::hello::Kind>,
    ) -> Result<(), RequestError> {
        match kind {
            None => Err(RequestError::new(Code::MarshallingError, "Hello.kind is missing")),
            Some(v1::hello::Kind::Sessionless(_)) => Ok(()),
            Some(v1::hello::Kind::Open(open)) => {
                let nonce = <[u8; 16]>::try_from(&open.nonce[..]).map_err(|_| {
                    RequestError::new(Code::BadArguments, "OpenSession.nonce must have 16 bytes")
                })?;
                let timeout_ms = match open.timeout_ms {
                    0 => limits::SESSION_TIMEOUT_DEFAULT_MS,
                    requested => requested
                        .clamp(limits::SESSION_TIMEOUT_MIN_MS, limits::SESSION_TIMEOUT_MAX_MS),
                };
                self.services
                    .open(connection, u128::from_be_bytes(nonce), &open.secret, timeout_ms)
                    .await
            }
            Some(v1::hello::Kind::Attach(attach)) => {
                self.services.attach(connection, SessionId(attach.session), &attach.secret).await
            }
        }
    }

    fn welcome_frame(&self, connection: &Connection) -> v1::ServerFrame {
        let attached = connection.attached();
        let handle = &self.services.handle;

        let welcome = v1::Welcome {
            session: attached.map_or(0, |a| a.session.0),
            generation: attached.map_or(0, |a| a.generation),
            timeout_ms: attached.map_or(0, |a| a.timeout_ms),
            last_seq: attached.map_or(0, |a| a.last_seq),
            zxid: handle.zxid().0,
            node: self.services.registry.node().0,
            cluster: handle.cluster().to_be_bytes().to_vec().into(),
            server: env!("CARGO_PKG_VERSION").into(),
            endpoints: handle.client_addresses(),
            echoes: true,
        };
        v1::ServerFrame { welcome: Some(welcome), ..Default::default() }
    }

    /// Reads frames until the client or the node closes the connection.
    async fn read(
        self,
        mut inbound: Streaming<v1::ClientFrame>,
        connection: RegisteredConnection,
        over: CancellationToken,
    ) {
        loop {
            let frame = tokio::select! { biased;
                () = over.cancelled() => break,
                frame = next_frame(&connection, &mut inbound) => frame,
            };
            match frame {
                Ok(Some(frame)) => {
                    if let Err(error) = self.handle_frame(&connection, frame.into()) {
                        connection.outbox.close(error.code, error.detail);
                        break;
                    }
                    connection.outbox.wake();
                }
                Ok(None) => break,
                Err(status) => {
                    connection.outbox.close(
                        Code::MarshallingError,
                        format!("frame refused: {}", status.message()),
                    );
                    break;
                }
            }
        }

        // The response stream still sends the goodbye; the connection is removed when that stream
        // is dropped.
        over.cancelled().await;
    }

    /// Handles a Hello. Returns the connection, unless it is refused, and the messages to send.
    async fn greet(
        &self,
        caller: &Caller,
        hello: Result<v1::Hello, RequestError>,
    ) -> (Option<RegisteredConnection>, Outgoing) {
        let welcomed = match hello {
            Ok(hello) => self.welcome(caller, hello).await,
            Err(error) => Err(error),
        };

        match welcomed {
            Ok((connection, welcome)) => {
                let outgoing =
                    Outgoing::new(connection.clone(), self.services.clone(), Some(welcome));
                (Some(connection), outgoing)
            }
            Err(error) => {
                let peer = caller.address.clone();
                let registry = &self.services.registry;
                let node = registry.node();
                let code = error.code.name();
                tracing::warn!(
                    target: LOG_TARGET,
                    %node,
                    peer,
                    code,
                    detail = %error,
                    "connection refused"
                );
                registry.meters().refuse_connection(error.code);
                self.services.refused(caller, &error);

                let meters = registry.meters().clone();
                let refused = Connection::new(
                    0,
                    node,
                    Proto::Native,
                    peer,
                    String::new(),
                    Vec::new(),
                    meters,
                );
                let closed_connection = Arc::new(refused);
                closed_connection.outbox.close(error.code, error.detail);
                (None, Outgoing::new(closed_connection, self.services.clone(), None))
            }
        }
    }

    /// Carries out the requests in a frame. Answers that are available at once are in the outbox
    /// afterwards; the caller wakes its writer.
    ///
    /// Errors: the reason why the connection has to be closed.
    fn handle_frame(
        &self,
        connection: &Arc<Connection>,
        frame: Requested<'_>,
    ) -> Result<(), RequestError> {
        let Requested { first_requests, rest: frame } = frame;
        let services = &self.services;
        let now = Instant::now();
        if connection.is_expired(services.clock.wall_ms()) {
            return Err(RequestError { code: connection.code_at_expiry(), ..expired() });
        }
        if frame.hello.is_some() {
            return Err(RequestError::new(
                Code::MarshallingError,
                "a second Hello on one connection",
            ));
        }

        if let Some(attached) = connection.attached() {
            services.expiry.record_activity(attached.session);
            if frame.ping != 0 {
                services.expiry.pinged(attached.session, connection.id, frame.ping);
            }
        } else if frame.ping != 0 {
            connection.outbox.push(Out::Pong(frame.ping));
        }
        if frame.echo {
            connection.outbox.push(Out::Echo);
        }

        let mut requests = Requests {
            reads: services.reads.batch(connection, now),
            writes: writes::Batch::new(connection, services.registry.proposer(), frame.acked, now),
            knows_namespaces: connection.client != CLIENT_WITHOUT_NAMESPACES,
        };
        let added = requests.add_all(connection, first_requests, frame.requests);
        // The requests before an invalid one are carried out.
        requests.reads.flush();
        requests.writes.flush();
        added?;

        for spec in frame.watches {
            let spec = convert::Order::try_from(spec)
                .map_err(|m| RequestError::new(m.code(), m.to_string()))?;
            self.watch(connection, spec);
        }
        for watch in frame.unwatch {
            let watches = services.watches.clone();
            let id = connection.id;
            services.handle.on_state(Box::new(move |_| watches.lock().remove(id, watch)));
        }
        Ok(())
    }

    fn watch(&self, connection: &Arc<Connection>, spec: convert::Order) {
        let spec = WatchSpec {
            id: spec.id,
            path: spec.path.into(),
            mode: spec.mode,
            kind: spec.kind,
            after: spec.from.map(|(zxid, index)| (zxid, index.unwrap_or(u32::MAX))),
            acl_events: spec.acl_events,
            with_values: spec.with_values,
        };

        let watches = self.services.watches.clone();
        let connection = connection.clone();
        let handle = self.services.handle.clone();
        let arm = move |handle: &raft::Handle, spec: WatchSpec| {
            handle.on_state(Box::new(move |state| {
                watches.lock().add(state, &connection, spec);
                connection.wake();
            }));
        };

        match spec.after {
            Some((after, _)) if after > handle.zxid() => {
                // The client has seen a newer state than this node's: wait for it. If it does not
                // arrive, adding the watch fails with `Behind`.
                tokio::spawn(async move {
                    let _ = reach(&handle, after, Instant::now() + CATCH_UP_DEADLINE).await;
                    arm(&handle, spec);
                });
            }
            _ => arm(&handle, spec),
        }
    }
}

/// The requests of one frame. At most one of the two batches has any, so that reads and writes keep
/// their order.
struct Requests<'a> {
    reads: reads::Batch<'a>,
    writes: writes::Batch<'a>,
    knows_namespaces: bool,
}

/// The name in the `Hello` of the released clients that know no isolated namespaces.
const CLIENT_WITHOUT_NAMESPACES: &str = "quorate-rust/0.1.0";

/// Refuses a write to an isolated namespace. A client that doesn't know them would protect it with
/// the locks outside of the namespace, and so be a second holder.
///
/// Errors: `Unimplemented`, after which such a client doesn't connect again.
#[cold]
fn check_outside_of_namespaces(write: &Write) -> Result<(), RequestError> {
    let needs = needs_of_write(write);
    let Some(name) = needs.iter().find_map(|need| namespace::of_znode(&need.path)) else {
        return Ok(());
    };

    let detail = format!(
        "{name} is an isolated namespace, and this client is too old to use its locks and queues; \
         upgrade the client, and connect with ?namespace={name}"
    );
    Err(RequestError::new(Code::Unimplemented, detail))
}

impl Requests<'_> {
    /// Adds the requests up to the first invalid one.
    ///
    /// Errors: the reason why the connection has to be closed.
    fn add_all(
        &mut self,
        connection: &Connection,
        first: Vec<(Xid, FrequentOp<&str>)>,
        rest: Vec<v1::Request>,
    ) -> Result<(), RequestError> {
        for (Xid(xid), op) in first {
            match op {
                FrequentOp::Get { path, local, min_zxid } => {
                    self.writes.flush();
                    self.reads.add_get(xid, path, local, min_zxid);
                }
                FrequentOp::Set { .. } => self.add(xid, op.into())?,
            }
        }

        for request in rest {
            if !request.trace.is_empty() {
                connection.trace(request.xid, &request.trace);
            }
            let (Xid(xid), op) = convert::decode_request(request)
                .map_err(|m| RequestError::new(m.code(), m.to_string()))?;
            self.add(xid, op)?;
        }
        Ok(())
    }

    #[inline]
    fn add(&mut self, xid: u64, op: Op) -> Result<(), RequestError> {
        match op {
            Op::Read { read, local, min_zxid } => {
                self.writes.flush();
                self.reads.add(xid, read, local, min_zxid);
                Ok(())
            }
            Op::Write { seq, write } => {
                if !self.knows_namespaces {
                    check_outside_of_namespaces(&write)?;
                }
                self.reads.flush();
                self.writes.add(xid, seq, &write)
            }
        }
    }
}

async fn next_frame(
    connection: &Connection,
    inbound: &mut Streaming<v1::ClientFrame>,
) -> Result<Option<v1::ClientFrame>, Status> {
    connection.outbox.wait_for_room().await;
    inbound.message().await
}

#[tonic::async_trait]
impl v1::session_server::Session for Native {
    type AttachStream = ResponseStream;

    async fn attach(
        &self,
        request: Request<Streaming<v1::ClientFrame>>,
    ) -> Result<Response<ResponseStream>, Status> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or_default();
        let mut inbound = request.into_inner();
        let hello = hello(&mut (&mut inbound).map_err(|status| status.message().to_owned())).await;
        let (connection, outgoing) = self.greet(&caller, hello).await;
        let over = CancellationToken::new();
        if let Some(connection) = connection {
            tokio::spawn(self.clone().read(inbound, connection, over.clone()));
        }
        Ok(Response::new(ResponseStream { outgoing, _over: over.drop_guard() }))
    }
}

/// Returns the error for a client whose credentials have expired.
fn expired() -> RequestError {
    RequestError::new(
        Code::AuthFailed,
        "the token or the certificate of this connection has expired; connect with a new one",
    )
}

/// Reads the first frame.
///
/// Errors: `MarshallingError` if it is not a Hello, `OperationTimeout` if it does not arrive in
/// time.
async fn hello(
    inbound: &mut (impl Stream<Item = Result<v1::ClientFrame, String>> + Unpin),
) -> Result<v1::Hello, RequestError> {
    match timeout(HELLO_DEADLINE, inbound.next()).await {
        Err(_) => Err(RequestError::new(Code::OperationTimeout, "no Hello within 10 s")),
        Ok(Some(Err(reason))) => {
            Err(RequestError::new(Code::MarshallingError, format!("frame refused: {reason}")))
        }
        Ok(frame) => frame.and_then(|frame| frame.ok()?.hello).ok_or_else(|| {
            RequestError::new(Code::MarshallingError, "the first frame must carry a Hello")
        }),
    }
}

/// The response stream of one connection; dropping it also stops the task that reads.
pub struct ResponseStream {
    outgoing: Outgoing,
    _over: DropGuard,
}

impl Stream for ResponseStream {
    type Item = Result<v1::ServerFrame, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.outgoing.poll_next_unpin(cx).map(|frame| frame.map(Ok))
    }
}

/// Creates the frames to send on one connection.
struct Outgoing {
    connection: Arc<Connection>,
    services: AdapterServices,
    welcome: Option<v1::ServerFrame>,
    queue: VecDeque<Out>,
    ended: bool,
}

impl Outgoing {
    fn new(
        connection: Arc<Connection>,
        services: AdapterServices,
        welcome: Option<v1::ServerFrame>,
    ) -> Self {
        Self { connection, services, welcome, queue: VecDeque::new(), ended: false }
    }

    /// Waits until there is something to send. Returns `false` if there will be nothing more.
    fn poll_messages(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if self.ended {
            return Poll::Ready(false);
        }
        if self.welcome.is_some() || !self.queue.is_empty() {
            return Poll::Ready(true);
        }

        let has_more = ready!(self.connection.outbox.poll_drain(cx, &mut self.queue));
        if has_more && self.connection.outbox.behind.swap(false, Ordering::Relaxed) {
            let watches = self.services.watches.clone();
            let connection = self.connection.clone();
            self.services.handle.on_state(Box::new(move |state| {
                watches.lock().drained(state, connection.id);
                connection.wake();
            }));
        }
        Poll::Ready(has_more)
    }

    /// Appends the next frame. If the queue begins with frequent replies, they are encoded
    /// directly, as a frame of their own.
    fn put_frame(&mut self, output: &mut BytesMut) {
        if self.queue.front().and_then(frequent).is_none() {
            return frame::put(&self.frame(), output);
        }
        frame::put_with(output, |output| {
            let goal = output.len() + FRAME_GOAL_BYTES;
            while output.len() < goal
                && let Some(replies) = self.queue.front().and_then(frequent)
            {
                replies.put(output);
                self.queue.pop_front();
            }
        });
    }

    fn frame(&mut self) -> v1::ServerFrame {
        if let Some(welcome) = self.welcome.take() {
            return welcome;
        }

        let mut frame = v1::ServerFrame::default();
        let mut bytes = 0;
        while let Some(out) = self.queue.pop_front() {
            let weight = out.weight();
            bytes += weight;
            match out {
                Out::Written { xid, zxid, result, detail } => {
                    let result =
                        result.map(Body::Write).map_err(|refusal| Refused { refusal, detail });
                    frame.replies.push(Replied { xid: Xid(xid), zxid, result }.into());
                }
                Out::Answered { xid, zxid, result, detail } => {
                    let result =
                        result.map(Body::Read).map_err(|refusal| Refused { refusal, detail });
                    let mut reply = v1::Reply::from(Replied { xid: Xid(xid), zxid, result });
                    // No answer encodes to a multiple of its weight, so the exact size is computed
                    // only for the few large ones.
                    if weight > ANSWER_MAX_BYTES / 4 {
                        let length = prost::Message::encoded_len(&reply);
                        if length > ANSWER_MAX_BYTES {
                            reply = too_large(xid, zxid, length);
                        }
                    }
                    frame.replies.push(reply);
                }
                Out::Nodes(nodes) => frame.replies.extend(nodes.iter().map(|(xid, data, stat)| {
                    let node = Answer::Node { data: data.map(Bytes::copy_from_slice), stat: *stat };
                    v1::Reply::from(Replied {
                        xid: Xid(xid),
                        zxid: nodes.zxid,
                        result: Ok(Body::Read(node)),
                    })
                })),
                Out::Watch { watch, message } => {
                    frame.events.push(convert::encode_event(watch, watch_message(message)));
                }
                Out::Completed { seq, zxid, answer } => {
                    frame.completions.push(convert::encode_completion(Completed {
                        seq,
                        zxid,
                        answer,
                    }));
                }
                Out::Notice(notice) => {
                    frame.notices.push(notice.into());
                }
                Out::Echo => frame.echo = true,
                // A frame has only one pong: the next one begins a new frame.
                Out::Pong(number) => {
                    frame.pong = number;
                    break;
                }
                Out::Goodbye { code, message } => {
                    let endpoints = self.services.handle.client_addresses();
                    frame.goodbye = Some(v1::Goodbye { code: code.number(), message, endpoints });
                    self.ended = true;
                    break;
                }
            }

            if bytes >= FRAME_GOAL_BYTES {
                break;
            }
        }
        frame
    }
}

/// The replies in a message that can be encoded directly.
enum DirectReplies<'a> {
    One(Xid, Zxid, Frequent<'a>),
    Nodes(&'a Nodes),
}

impl DirectReplies<'_> {
    fn put(self, output: &mut BytesMut) {
        match self {
            Self::One(xid, zxid, content) => direct::put_reply(xid, zxid, content, output),
            Self::Nodes(nodes) => {
                for (xid, data, stat) in nodes.iter() {
                    direct::put_reply(Xid(xid), nodes.zxid, Frequent::Node(data, stat), output);
                }
            }
        }
    }
}

fn frequent(out: &Out) -> Option<DirectReplies<'_>> {
    match out {
        Out::Nodes(nodes) => Some(DirectReplies::Nodes(nodes)),
        Out::Answered { xid, zxid, result: Ok(Answer::Node { data, stat }), .. } => {
            Some(DirectReplies::One(Xid(*xid), *zxid, Frequent::Node(data.as_deref(), stat)))
        }
        Out::Written { xid, zxid, result: Ok(Reply::Set { stat }), .. } => {
            Some(DirectReplies::One(Xid(*xid), *zxid, Frequent::Set(stat)))
        }
        _ => None,
    }
}

fn too_large(xid: u64, zxid: Zxid, length: usize) -> v1::Reply {
    let detail =
        format!("answer too large: {length} bytes, limit {ANSWER_MAX_BYTES}; request less at once");
    let refusal = quorate_model::Refusal::from(Code::TooLarge);
    Replied { xid: Xid(xid), zxid, result: Err(Refused { refusal, detail }) }.into()
}

fn watch_message(message: WatchMessage) -> convert::WatchMessage {
    match message {
        WatchMessage::Established(zxid) => convert::WatchMessage::Established(zxid),
        WatchMessage::Resync(zxid) => convert::WatchMessage::Resync(zxid),
        WatchMessage::Ended(code) => convert::WatchMessage::Ended(code),
        WatchMessage::Progress(zxid) => convert::WatchMessage::Progress(zxid),
        WatchMessage::Changed { change, kind, details } => {
            let path = event_path(&change, kind).to_owned();
            let stat = match (kind, &details) {
                (EventKind::ChildrenChanged, Some(details)) => details.parent,
                _ => change.stat,
            };
            let value = match &change.payload {
                Some(payload) => Some((Some(payload.clone()), change.stat)),
                None => details
                    .and_then(|details| details.value.clone())
                    .map(|value| (value.data, value.stat)),
            };
            let event = Event { zxid: change.zxid, index: change.index, kind, path, stat };
            convert::WatchMessage::Changed { event, value }
        }
    }
}

impl Stream for Outgoing {
    type Item = v1::ServerFrame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_messages(cx).map(|has_more| has_more.then(|| self.frame()))
    }
}
