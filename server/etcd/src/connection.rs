//! One connection of the etcd port: HTTP/2 or HTTP/1, depending on its first bytes.
//!
//! Not here: accepting, TLS and the number of connections, which are the node's, and the answers
//! (`routes.rs`).

use std::{
    convert::Infallible,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::future::BoxFuture;
use http::{Request, Response, Version};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    time::timeout,
};

use crate::{Body, Peer, Service, authority::AuthorityFilter};

/// How a client begins HTTP/2. No method of HTTP/1 begins like that.
const HTTP2_START: &[u8; 4] = b"PRI ";

/// The time for the first bytes of a connection.
const START_DEADLINE: Duration = Duration::from_secs(10);

/// How long an HTTP/1 connection may be idle. Patroni uses its connection every ten seconds.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// A silent HTTP/2 client gets a ping after this time, and has the same time to answer it.
const PING_AFTER: Duration = Duration::from_secs(60);

/// The time for the last answers when the node stops.
const CLOSE_DEADLINE: Duration = Duration::from_secs(1);

/// Open calls of one connection. An API server of Kubernetes sends hundreds at once, and cancels
/// them at once.
const STREAMS_MAX: u32 = 10_000;

/// Unread bytes of one call. A usual request never waits for this window.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;

/// Unread bytes of one connection. The library closes a connection that has one small unread frame
/// for each 512 bytes of this window. That must be several times as many as the keep-alives that
/// fit into the window of a stream.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// The headers of one request, which may include a JWT.
const HEADERS_BYTES_MAX: u32 = 64 << 10;

impl Service {
    /// Serves a connection until the client closes it or the node stops.
    pub fn serve_connection(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: Arc<dyn Peer>,
    ) -> BoxFuture<'static, ()> {
        // Boxed here, because in a caller's task the compiler can't prove that it is `Send`.
        let service = self.clone();
        let io: Box<dyn Io> = Box::new(io);
        Box::pin(async move { service.serve_boxed(io, peer).await })
    }

    async fn serve_boxed(&self, mut io: Box<dyn Io>, peer: Arc<dyn Peer>) {
        let _open = self.shared.connections.token();
        let mut start = [0; HTTP2_START.len()];
        let reading = timeout(START_DEADLINE, io.read_exact(&mut start));
        let Some(Ok(Ok(_))) = self.shared.draining.run_until_cancelled(reading).await else {
            return;
        };

        let is_http2 = start == *HTTP2_START;
        let filter = is_http2.then(AuthorityFilter::new);
        let io = TokioIo::new(Connection { io, unread: start.to_vec(), filter });
        let answer = Answering { service: self.clone(), peer };

        if is_http2 {
            let serving = http2_builder().serve_connection(io, answer);
            self.run_until_stopped(serving, |serving| serving.graceful_shutdown()).await;
        } else {
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
            let serving = builder.serve_connection(io, answer);
            self.run_until_stopped(serving, |serving| serving.graceful_shutdown()).await;
        }
    }

    /// Runs a connection. When the node drains, `shut_down` tells the client to make no more calls.
    ///
    /// Its errors are ignored: the client has disconnected, was too slow, or didn't speak HTTP.
    async fn run_until_stopped<C: Future>(&self, serving: C, shut_down: fn(Pin<&mut C>)) {
        let mut serving = pin!(serving);
        if self.shared.draining.run_until_cancelled(serving.as_mut()).await.is_some() {
            return;
        }

        shut_down(serving.as_mut());
        if self.shared.closing.run_until_cancelled(serving.as_mut()).await.is_none() {
            let _ = timeout(CLOSE_DEADLINE, serving).await;
        }
    }
}

fn http2_builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_AFTER);
    builder
}

/// Answers the requests of one connection.
struct Answering {
    service: Service,
    peer: Arc<dyn Peer>,
}

impl hyper::service::Service<Request<Incoming>> for Answering {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        // The authority was overwritten, and must not be taken for the name of another host.
        if request.version() == Version::HTTP_2 {
            let path = request.uri().path_and_query().cloned();
            *request.uri_mut() = path.map(Into::into).unwrap_or_default();
        }

        let service = self.service.clone();
        let peer = self.peer.clone();
        Box::pin(async move { Ok(service.answer(request, peer).await) })
    }
}

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A connection whose first bytes are read again.
struct Connection {
    io: Box<dyn Io>,
    unread: Vec<u8>,
    filter: Option<AuthorityFilter>,
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buf.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        } else {
            let length = self.unread.len().min(buf.remaining());
            buf.put_slice(self.unread.drain(..length).as_slice());
        }

        if let Some(filter) = &mut self.filter {
            filter.rewrite(&mut buf.filled_mut()[filled..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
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
