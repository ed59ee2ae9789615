//! [`connections`]: accepts client connections, enforces the limits that apply before there is a
//! request, and does the TLS handshake if the listener has a certificate. [`split_by_protocol`]:
//! splits the connections of a port that serves two protocols.
//!
//! A TLS handshake runs beside the accept loop and may take ten seconds. So may the first byte and
//! the preface of HTTP/2: half-open and very slow connections cost no more than a socket. The
//! number of connections of one source is bounded, including those in the handshake. When the
//! process has few file descriptors left, new connections are closed at once, so that the log and
//! the other nodes can always open one. Not here: certificates (`tls/`) and the protocols.

use std::{
    collections::{HashMap, VecDeque},
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use quorate_proto::frame::FIRST_BYTE;
use quorate_seam::{Listener, Stream};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, Sleep, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

use crate::{
    auth::Caller,
    counters::{Bound, Meters},
    tls::{self, ApplicationProtocol, Handshakes, Secured, TlsEndpoint},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::listener";

/// HTTP/2's connection preface, in bytes.
const PREFACE_BYTES: usize = 24;

/// Time limit for the first byte and the preface.
const PREFACE_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of split connections that wait for their server.
const BACKLOG_MAX: usize = 64;

/// Connections of one source address: one careless client must not keep all others out.
const PER_SOURCE_MAX: usize = 1_000;

/// Connections whose source is this machine: a benchmark or a test may need many.
const PER_LOCAL_SOURCE_MAX: usize = 20_000;

type Sources = Arc<Mutex<HashMap<String, usize>>>;

/// One accepted connection.
pub struct Accepted {
    io: Stream,
    /// The client's address and certificate.
    pub caller: Caller,
    /// The bytes that were read to detect the protocol; the next reads return them again.
    first: VecDeque<u8>,
    preface: Option<(usize, Pin<Box<Sleep>>)>,
    _place: SourceSlot,
}

/// Counts a connection for its source until it is dropped.
struct SourceSlot {
    source: String,
    sources: Sources,
}

impl Accepted {
    fn new(Secured { stream, certificate }: Secured, address: String, place: SourceSlot) -> Self {
        Self {
            io: stream,
            caller: Caller { address, certificate, operator: false },
            first: VecDeque::new(),
            preface: None,
            _place: place,
        }
    }

    /// Marks the connection as one that uses the admin socket.
    pub fn from_admin_socket(mut self) -> Self {
        self.caller.operator = true;
        self
    }
}

/// Accepts connections until the listener is dropped. With TLS, they are returned in the order in
/// which their handshakes finish. Connections leave `reserved` file descriptors of the process
/// free.
pub fn connections(
    listener: Box<dyn Listener>,
    tls_endpoint: Option<Arc<TlsEndpoint>>,
    protocol: ApplicationProtocol,
    meters: Arc<Meters>,
    reserved: u64,
) -> impl futures::Stream<Item = io::Result<Accepted>> {
    connections_from(Peers::Clients, listener, tls_endpoint, protocol, meters, reserved)
}

/// Who opens the connections of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// The clients themselves. Each address may have a limited number.
    Clients,
    /// Proxies, whose addresses stand for any number of clients.
    Proxies,
}

/// As [`connections`], for a listener that may be behind a proxy.
pub fn connections_from(
    peers: Peers,
    mut listener: Box<dyn Listener>,
    tls_endpoint: Option<Arc<TlsEndpoint>>,
    protocol: ApplicationProtocol,
    meters: Arc<Meters>,
    reserved: u64,
) -> impl futures::Stream<Item = io::Result<Accepted>> {
    listener.keep_free(reserved);
    let sources: Sources = Arc::default();
    let handshakes = tls_endpoint.map(|tls_endpoint| Handshakes::new(tls_endpoint, protocol));

    stream::unfold(
        (listener, handshakes, sources, meters),
        move |(mut listener, mut handshakes, sources, meters)| async move {
            loop {
                let accepted = tokio::select! { biased;
                    Some((secured, (address, place))) = tls::next(&mut handshakes) => {
                        let accepted = Accepted::new(secured, address, place);
                        return Some((Ok(accepted), (listener, handshakes, sources, meters)));
                    }
                    accepted = listener.accept() => accepted,
                };

                match accepted {
                    Ok((stream, address)) => {
                        let Some(place) = admit(&sources, &address, peers) else {
                            meters.throttle(Bound::Source);
                            continue;
                        };
                        if let Some(handshakes) = &handshakes {
                            handshakes.begin(stream, address.clone(), (address, place));
                            continue;
                        }
                        let accepted =
                            Accepted::new(Secured { stream, certificate: None }, address, place);
                        return Some((Ok(accepted), (listener, handshakes, sources, meters)));
                    }
                    Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => {
                        meters.throttle(Bound::Descriptors);
                        tracing::warn!(
                            target: LOG_TARGET,
                            %error,
                            "too many open files: a new connection was closed"
                        );
                    }
                    Err(error) => {
                        // The client closed the connection before it was accepted, or the system
                        // lacks a resource.
                        tracing::warn!(
                            target: LOG_TARGET,
                            %error,
                            "a connection could not be accepted"
                        );
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                }
            }
        },
    )
}

/// Connections of the native client port, split by their first byte.
pub struct SplitConnections {
    /// Connections that send frames without HTTP/2.
    pub frames: ReceiverStream<(Caller, Stream)>,
    /// All other connections, for the gRPC server: it also answers invalid data.
    pub others: ReceiverStream<io::Result<Accepted>>,
}

/// Splits connections by protocol. The returned future does the work and runs until the listener is
/// dropped.
pub fn split_by_protocol(
    accepted: impl futures::Stream<Item = io::Result<Accepted>>,
) -> (SplitConnections, impl Future<Output = ()>) {
    split(accepted, None)
}

/// As [`split_by_protocol`]. Connections that begin with HTTP/1's `POST` are sent to `to_posts`.
pub fn split(
    accepted: impl futures::Stream<Item = io::Result<Accepted>>,
    to_posts: Option<mpsc::Sender<io::Result<Accepted>>>,
) -> (SplitConnections, impl Future<Output = ()>) {
    let (to_frames, frames) = mpsc::channel::<(Caller, Stream)>(BACKLOG_MAX);
    let (to_others, others) = mpsc::channel(BACKLOG_MAX);

    let splitting = async move {
        let mut accepted = pin!(accepted);
        let mut waiting = JoinSet::new();
        loop {
            let next = tokio::select! { biased;
                next = accepted.next() => next,
                Some(_) = waiting.join_next() => continue,
            };

            let Some(Ok(mut connection)) = next else { return };
            let to_frames = to_frames.clone();
            let to_others = to_others.clone();
            let to_posts = to_posts.clone();
            waiting.spawn(async move {
                connection.preface =
                    Some((0, Box::pin(sleep_until(Instant::now() + PREFACE_DEADLINE))));
                // A failed send can be ignored: neither receiver is dropped before this task ends.
                match connection.read_u8().await {
                    Ok(FIRST_BYTE) => {
                        connection =
                            Accepted { first: [FIRST_BYTE].into(), preface: None, ..connection };
                        let _ =
                            to_frames.send((connection.caller.clone(), Box::new(connection))).await;
                    }
                    Ok(byte) => {
                        // HTTP/2 begins with `PRI`.
                        let second =
                            if byte == b'P' { connection.read_u8().await.ok() } else { None };
                        connection.first = [byte].into_iter().chain(second).collect();
                        let to = to_posts.filter(|_| second == Some(b'O')).unwrap_or(to_others);
                        let _ = to.send(Ok(connection)).await;
                    }
                    Err(_) => {}
                }
            });
        }
    };

    (
        SplitConnections {
            frames: ReceiverStream::new(frames),
            others: ReceiverStream::new(others),
        },
        splitting,
    )
}

/// The name of [`split_by_protocol`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `split_by_protocol`")]
pub fn part(
    accepted: impl futures::Stream<Item = io::Result<Accepted>>,
) -> (SplitConnections, impl Future<Output = ()>) {
    split_by_protocol(accepted)
}

/// Counts a connection from this address. Returns `None` if its source has too many.
fn admit(sources: &Sources, address: &str, peers: Peers) -> Option<SourceSlot> {
    let source = crate::auth::of_address(address).id;
    let mut counts = sources.lock();
    let count = counts.entry(source.clone()).or_default();
    let local = source.starts_with("127.") || source == "::1" || source.is_empty();
    let limit = if local { PER_LOCAL_SOURCE_MAX } else { PER_SOURCE_MAX };
    if peers == Peers::Clients && *count >= limit {
        tracing::warn!(target: LOG_TARGET, %source, "too many connections from one source: closed");
        return None;
    }
    *count += 1;
    Some(SourceSlot { source, sources: sources.clone() })
}

impl Drop for SourceSlot {
    fn drop(&mut self) {
        let mut sources = self.sources.lock();
        if let Some(count) = sources.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                sources.remove(&self.source);
            }
        }
    }
}

impl Connected for Accepted {
    type ConnectInfo = Caller;
    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if buf.remaining() > 0
            && let Some(first) = this.first.pop_front()
        {
            buf.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }

        let before = buf.filled().len();
        let polled = Pin::new(&mut this.io).poll_read(cx, buf);
        if let Some((seen, deadline)) = &mut this.preface {
            *seen += buf.filled().len() - before;
            if *seen >= PREFACE_BYTES {
                this.preface = None;
            } else if deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "no known protocol within 10 s",
                )));
            }
        }
        polled
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
