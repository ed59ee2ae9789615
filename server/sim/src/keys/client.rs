//! A small client of etcd's gRPC services on the simulated network.
//!
//! It repeats nothing, like etcd's own clients for writes. Not here: deadlines, which are the
//! caller's.

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes, BytesMut};
use hyper::{
    HeaderMap, Request,
    body::{Body, Frame, Incoming},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::{Message, Name};
use quorate_etcd_proto::{Code, FRAME_HEAD_BYTES, Format};
use quorate_keys::Error;
use tokio::{sync::mpsc, task::AbortHandle};

use crate::cluster::{Cluster, ETCD_PORT};

/// The requests of a stream that may wait for the connection. Further ones are dropped.
const UNSENT_MAX: usize = 16;

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The node can't be reached, is unavailable, or has ended the call. A write may have happened.
    Unknown,
    /// The node has refused the request with this text, so nothing has happened.
    Refused(String),
}

impl Failure {
    /// Returns the failure in the headers or trailers of an answer.
    fn of(headers: &HeaderMap) -> Option<Failure> {
        let text = |name| headers.get(name)?.to_str().ok();
        let code: u16 = text("grpc-status")?.parse().ok()?;
        if code == Code::Unavailable as u16 {
            return Some(Failure::Unknown);
        }
        (code != 0).then(|| Failure::Refused(text("grpc-message").unwrap_or_default().into()))
    }

    /// Whether this is a refusal with the text of `error`.
    pub fn is(&self, error: Error) -> bool {
        *self == Failure::Refused(error.to_string())
    }
}

/// A connection to one node's etcd port.
pub struct Connection {
    sender: http2::SendRequest<Upload>,
    task: AbortHandle,
}

impl Connection {
    /// Connects a host to a node.
    pub async fn open(cluster: &Cluster, host: &str, at: usize) -> Option<Connection> {
        let address = format!("{}:{ETCD_PORT}", cluster.name(at));
        let stream = cluster.net.host(host).connect(&address).await.ok()?;
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.ok()?;
        Some(Connection { sender, task: tokio::spawn(connection).abort_handle() })
    }

    /// Begins a call of a method such as `KV/Put`, with its first request.
    pub async fn begin(&mut self, method: &str, first: &impl Name) -> Result<Call, Failure> {
        let (requests, unsent) = mpsc::channel(UNSENT_MAX);
        requests.try_send(Format::Grpc.encode(first)).expect("a new channel has room");
        let request = Request::post(format!("http://node/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .body(Upload(unsent))
            .expect("the name of a method is a valid path");

        let response = self.sender.send_request(request).await.or(Err(Failure::Unknown))?;
        match Failure::of(response.headers()) {
            Some(failure) => Err(failure),
            None => Ok(Call { requests, answers: response.into_body(), buffer: BytesMut::new() }),
        }
    }

    /// Sends one request, and returns the first answer.
    pub async fn call<A: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Name,
    ) -> Result<A, Failure> {
        self.begin(method, request).await?.next().await
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// An open call.
pub struct Call {
    requests: mpsc::Sender<Bytes>,
    answers: Incoming,
    buffer: BytesMut,
}

impl Call {
    /// Sends a further request, unless the connection is stuck.
    pub fn send(&self, request: &impl Name) {
        let _ = self.requests.try_send(Format::Grpc.encode(request));
    }

    /// Returns the next answer. Cancel safe. Panics if the node sends a malformed one.
    pub async fn next<A: Message + Default>(&mut self) -> Result<A, Failure> {
        loop {
            if let Some(mut length) = self.buffer.get(1..FRAME_HEAD_BYTES) {
                let end = FRAME_HEAD_BYTES + length.get_u32() as usize;
                if self.buffer.len() >= end {
                    let message = self.buffer.split_to(end);
                    return Ok(A::decode(&message[FRAME_HEAD_BYTES..]).expect("a valid answer"));
                }
            }

            let frame = poll_fn(|cx| Pin::new(&mut self.answers).poll_frame(cx)).await;
            let frame = frame.and_then(Result::ok).ok_or(Failure::Unknown)?;
            if let Some(failure) = frame.trailers_ref().and_then(Failure::of) {
                return Err(failure);
            }
            self.buffer.extend_from_slice(frame.data_ref().ok_or(Failure::Unknown)?);
        }
    }
}

struct Upload(mpsc::Receiver<Bytes>);

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }
}
