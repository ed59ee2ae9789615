//! The connections of the HTTP port: how many there may be, and how long each may take.
//!
//! A connection that sends no complete request headers within ten seconds is closed, whether it is
//! new or was used before, and so is one that doesn't read its answer. The number of connections of
//! one source and of all sources is bounded, as on the client ports. Not here: the answers
//! (`http/mod.rs`).

use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{Router, body::Body, extract::ConnectInfo};
use futures::StreamExt;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_common::{
    auth::Caller,
    counters::{Bound, Meters},
    listener::{self, Accepted},
    tls::{ApplicationProtocol, TlsEndpoint},
};
use quorate_seam::SystemListener;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, Sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::http_server";

/// The time for the headers of a request; also how long a connection may be idle between two
/// requests.
const HEADERS_DEADLINE: Duration = Duration::from_secs(10);

/// A connection is closed if the client reads nothing of its answer for this long.
const STUCK: Duration = Duration::from_secs(30);

/// Connections of all sources together. Few programs use this port, and one that leaks connections
/// has its own limit.
const CONNECTIONS_MAX: usize = 4_000;

/// A port's listener and the limits of its connections.
pub(crate) struct Port {
    pub(crate) listener: TcpListener,
    /// If set, the port speaks TLS.
    pub(crate) tls_endpoint: Option<Arc<TlsEndpoint>>,
    pub(crate) meters: Arc<Meters>,
    /// Number of file descriptors that connections must leave free.
    pub(crate) reserved: u64,
}

/// Serves `app` until `closing` fires; requests in progress are still answered. `info` converts the
/// [`Caller`] for the handlers.
///
/// Errors: the listener failed.
pub(crate) async fn serve<I: Clone + Send + Sync + 'static>(
    port: Port,
    app: Router,
    closing: CancellationToken,
    info: impl Fn(Caller) -> I,
) -> io::Result<()> {
    let Port { listener, tls_endpoint, meters, reserved } = port;
    let listener = Box::new(SystemListener::new(listener)?);
    let accepted = listener::connections(
        listener,
        tls_endpoint,
        ApplicationProtocol::Http1,
        meters.clone(),
        reserved,
    );
    serve_accepted(accepted, (CONNECTIONS_MAX, meters), app, closing, info).await;
    Ok(())
}

/// As [`serve`], for connections that are accepted elsewhere, up to `limit` at a time.
pub(crate) async fn serve_accepted<I: Clone + Send + Sync + 'static>(
    accepted: impl futures::Stream<Item = io::Result<Accepted>>,
    (limit, meters): (usize, Arc<Meters>),
    app: Router,
    closing: CancellationToken,
    info: impl Fn(Caller) -> I,
) {
    let mut accepted = pin!(accepted);
    let places = Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS)));
    let mut tasks = JoinSet::new();
    loop {
        let next = tokio::select! { biased;
            () = closing.cancelled() => break,
            next = accepted.next() => next,
            Some(_) = tasks.join_next() => continue,
        };
        let Some(Ok(connection)) = next else { break };

        match places.clone().try_acquire_owned() {
            Ok(place) => {
                let info = ConnectInfo(info(connection.caller.clone()));
                tasks.spawn(run(connection, app.clone(), info, closing.clone(), place));
            }
            Err(_) => {
                meters.throttle(Bound::Connections);
                tracing::warn!(
                    target: LOG_TARGET,
                    limit,
                    "too many HTTP connections: a new one was closed"
                );
            }
        }
    }

    while tasks.join_next().await.is_some() {}
}

async fn run<I: Clone + Send + Sync + 'static>(
    connection: Accepted,
    app: Router,
    info: ConnectInfo<I>,
    closing: CancellationToken,
    _place: OwnedSemaphorePermit,
) {
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(info.clone());
        app.clone().oneshot(request.map(Body::new))
    });

    let io = TokioIo::new(WriteTimeout { io: connection, deadline: None });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_DEADLINE)
        .serve_connection(io, service);
    let mut serving = pin!(serving);

    // An error is caused by the client: it disconnected, was too slow, or didn't speak HTTP.
    tokio::select! { biased;
        _ = serving.as_mut() => return,
        () = closing.cancelled() => serving.as_mut().graceful_shutdown(),
    }
    let _ = serving.await;
}

/// Fails a connection on which nothing can be written for [`STUCK`].
struct WriteTimeout<S> {
    io: S,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeout<S> {
    fn check<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.deadline = None;
            return polled;
        }
        let deadline =
            self.deadline.get_or_insert_with(|| Box::pin(sleep_until(Instant::now() + STUCK)));
        match deadline.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(cx, buf);
        self.check(cx, polled)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.check(cx, polled)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_flush(cx);
        self.check(cx, polled)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_shutdown(cx);
        self.check(cx, polled)
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpStream,
        time::timeout,
    };

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(40);

    #[tokio::test]
    async fn a_connection_without_a_request_is_closed_and_others_are_answered() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let port = Port { listener, tls_endpoint: None, meters: Arc::default(), reserved: 0 };
        let app = Router::new()
            .route("/who", get(async |ConnectInfo(sender): ConnectInfo<String>| sender));
        let closing = CancellationToken::new();
        let serving = tokio::spawn(serve(port, app, closing.clone(), |caller| caller.address));
        let connect = || async { TcpStream::connect(address).await.expect("connects") };
        let mut silent = connect().await;
        let mut half = connect().await;
        let mut good = connect().await;

        half.write_all(b"GET /who HTTP/1.1\r\nhost: x\r\n").await.expect("sends");
        let own = good.local_addr().expect("connected").to_string();
        for _ in 0..2 {
            good.write_all(b"GET /who HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("sends");
            let mut answer = Vec::new();
            while !answer.ends_with(own.as_bytes()) {
                assert!(
                    timeout(DEADLINE, good.read_buf(&mut answer))
                        .await
                        .expect("in time")
                        .expect("reads")
                        > 0
                );
            }
        }

        let mut rest = Vec::new();
        for idle in [&mut silent, &mut half, &mut good] {
            let ended =
                timeout(DEADLINE, idle.read_to_end(&mut rest)).await.expect("closed in time");
            ended.expect("closed with a word, if any");
        }

        closing.cancel();
        timeout(DEADLINE, serving).await.expect("ends").expect("ran").expect("served");
    }
}
