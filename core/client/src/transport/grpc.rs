//! gRPC connections to one node, for the administrative services.
//!
//! Not here: reconnecting, which is up to the caller.

use std::{
    io,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::{
    body::Body,
    transport::{Channel, Endpoint},
};
use tower::Service;

use super::{Connect, Io, describe};
use crate::types::{
    hosts::{TOKEN, UNIX, is_local},
    sync::lock,
};

/// Flow control window of a stream, in bytes.
const WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// A connection to one node. Its errors have the reason of the socket: gRPC often says only that
/// the connection is closed, even if the node said why.
#[derive(Clone, Debug)]
pub struct Node {
    channel: Channel,
    reason: Reason,
    credentials: Vec<http::HeaderValue>,
    /// Whether no other machine can read what is sent.
    is_private: bool,
    withholds_token: bool,
}

impl Node {
    /// Sends a credential with each call: `token` and its secret, or `digest` and `user:password`.
    /// Other schemes are ignored, because they are not sent in this way.
    pub fn credential(mut self, scheme: &str, secret: &str) -> Self {
        let value = match scheme {
            TOKEN if !self.is_private => {
                self.withholds_token = true;
                return self;
            }
            TOKEN => format!("Bearer {secret}"),
            "digest" => format!("Basic {}", STANDARD.encode(secret)),
            _ => return self,
        };
        if let Ok(mut value) = http::HeaderValue::try_from(value) {
            value.set_sensitive(true);
            self.credentials.push(value);
        }
        self
    }

    /// Whether a token was given that isn't sent, because the connection goes to another machine
    /// and isn't encrypted.
    pub fn withholds_token(&self) -> bool {
        self.withholds_token
    }
}

/// Why the socket failed, once it has.
type Reason = Arc<Mutex<Option<String>>>;

/// [`dial`], with a limit that begins when the host's address is known.
///
/// Errors: as [`dial`].
pub async fn dial_within(
    connector: Arc<dyn Connect>,
    host: String,
    timeout: Option<Duration>,
    limit: Duration,
) -> Result<Node, String> {
    connector.resolve(&host).await.map_err(|error| error.to_string())?;
    let dialling = dial(connector, host, timeout);
    tokio::time::timeout(limit, dialling)
        .await
        .unwrap_or_else(|_| Err("no connection in time".into()))
}

/// Connects to `host` once; reconnecting is up to the caller. `timeout`: for each call.
///
/// Errors: why it cannot be reached, for users.
pub async fn dial(
    connector: Arc<dyn Connect>,
    host: String,
    timeout: Option<Duration>,
) -> Result<Node, String> {
    // The host name in the requests; a Unix socket has none.
    let authority = if host.starts_with(UNIX) { "localhost" } else { &host };
    let is_private = connector.is_encrypted() || is_local(&host);
    let endpoint =
        Endpoint::from_shared(format!("http://{authority}")).map_err(|error| describe(&error))?;

    // The connector does TLS, so only the requests name it. Without that scheme, a server written
    // in Go, such as etcd, ignores the client's certificate.
    let endpoint = if connector.is_encrypted() {
        endpoint.origin(format!("https://{authority}").parse().map_err(|error| describe(&error))?)
    } else {
        endpoint
    };
    let endpoint = match timeout {
        Some(timeout) => endpoint.timeout(timeout),
        None => endpoint,
    };

    let reason = Reason::default();
    let noting = reason.clone();
    let once = tower::service_fn(move |_| {
        let connector = connector.clone();
        let host = host.clone();
        let reason = noting.clone();
        async move {
            let connected = connector.connect(&host).await;
            connected.map(|io| TokioIo::new(RecordingIo { io, reason }))
        }
    });

    let connected = endpoint
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .connect_with_connector(once)
        .await;
    match connected {
        Ok(channel) => Ok(Node {
            channel,
            reason,
            credentials: Vec::new(),
            is_private,
            withholds_token: false,
        }),
        Err(error) => Err(lock(&reason).take().unwrap_or_else(|| describe(&error))),
    }
}

impl Service<http::Request<Body>> for Node {
    type Response = http::Response<Body>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context).map_err(|error| explained_error(&self.reason, error))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        for credential in &self.credentials {
            request.headers_mut().append(http::header::AUTHORIZATION, credential.clone());
        }
        let response = self.channel.call(request);
        let reason = self.reason.clone();
        response.map_err(move |error| explained_error(&reason, error)).boxed()
    }
}

fn explained_error(
    reason: &Reason,
    error: tonic::transport::Error,
) -> Box<dyn std::error::Error + Send + Sync> {
    match &*lock(reason) {
        Some(reason) => reason.clone().into(),
        None => error.into(),
    }
}

/// Keeps the first failure of a socket.
struct RecordingIo {
    io: Box<dyn Io>,
    reason: Reason,
}

impl RecordingIo {
    fn record_error<T>(&self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &polled {
            lock(&self.reason).get_or_insert_with(|| describe(error));
        }
        polled
    }
}

impl AsyncRead for RecordingIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_read(context, into);
        self.record_error(polled)
    }
}

impl AsyncWrite for RecordingIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(context, bytes);
        self.record_error(polled)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write_vectored(context, parts);
        self.record_error(polled)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_flush(context);
        self.record_error(polled)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
