//! [`HttpConnection`]: requests over HTTP/1.1, on a connection that a [`Connect`] has made.
//!
//! Not here: retries, redirects and time limits.

use std::{future::poll_fn, io, pin::Pin};

use http::{HeaderValue, Request, header::HOST};
use hyper::{body::Body, client::conn::http1};
use hyper_util::rt::TokioIo;

use crate::types::{connect::Connect, hosts::UNIX};

/// Greatest size of a response, in bytes.
const RESPONSE_MAX_BYTES: usize = 2 * 1024 * 1024;

/// One connection, for one request at a time. Dropping it closes the connection.
#[derive(Debug)]
pub struct HttpConnection {
    sender: http1::SendRequest<String>,
    host: HeaderValue,
    task: tokio::task::AbortHandle,
}

impl HttpConnection {
    /// Connects to `host:port`.
    ///
    /// Errors: those of the connector.
    pub async fn open(connector: &dyn Connect, host: &str) -> io::Result<Self> {
        let io = TokioIo::new(connector.connect(host).await?);
        let (sender, connection) = http1::handshake(io).await.map_err(io::Error::other)?;

        let name = if host.starts_with(UNIX) { "localhost" } else { host };
        let name = name.strip_suffix(":443").filter(|_| connector.is_encrypted()).unwrap_or(name);
        let host = HeaderValue::from_str(name).map_err(io::Error::other)?;
        Ok(Self { sender, host, task: tokio::spawn(connection).abort_handle() })
    }

    /// Sends a request whose URI is a path. Returns the status and the body of the response.
    ///
    /// Errors: the connection has failed; `InvalidData` if the response isn't HTTP or is too large.
    pub async fn send(&mut self, mut request: Request<String>) -> io::Result<(u16, Vec<u8>)> {
        request.headers_mut().insert(HOST, self.host.clone());
        self.sender.ready().await.map_err(io::Error::other)?;
        let response = self.sender.send_request(request).await.map_err(|error| {
            let kind =
                if error.is_parse() { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
            io::Error::new(kind, error)
        })?;

        let status = response.status().as_u16();
        let mut body = response.into_body();
        let mut bytes = Vec::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            bytes.extend(frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
            if bytes.len() > RESPONSE_MAX_BYTES {
                let text = format!("the response is too large, limit {RESPONSE_MAX_BYTES} bytes");
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        }
        Ok((status, bytes))
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}
