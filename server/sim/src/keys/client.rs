//! A small client of etcd's gRPC services on the simulated network.
//!
//! It repeats nothing, like etcd's own clients for writes. Every error means an unknown outcome, so
//! errors aren't distinguished. Not here: deadlines, which are the caller's.

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes, BytesMut};
use hyper::{
    Request,
    body::{Body, Frame, Incoming},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::{Message, Name};
use quorate_etcd_proto::{FRAME_HEAD_BYTES, Format};
use tokio::{sync::mpsc, task::AbortHandle};

use crate::cluster::{Cluster, ETCD_PORT};

/// The requests of a stream that may wait for the connection. Further ones are dropped.
const UNSENT_MAX: usize = 16;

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
    pub async fn begin(&mut self, method: &str, first: &impl Name) -> Option<Call> {
        let (requests, unsent) = mpsc::channel(UNSENT_MAX);
        requests.try_send(Format::Grpc.encode(first)).ok()?;
        let request = Request::post(format!("http://node/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .body(Upload(unsent))
            .ok()?;

        let answers = self.sender.send_request(request).await.ok()?.into_body();
        Some(Call { requests, answers, buffer: BytesMut::new() })
    }

    /// Sends one request, and returns the first answer.
    pub async fn call<A: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Name,
    ) -> Option<A> {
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

    /// Returns the next answer, or `None` if the call has ended. Cancel safe.
    pub async fn next<A: Message + Default>(&mut self) -> Option<A> {
        loop {
            if let Some(mut length) = self.buffer.get(1..FRAME_HEAD_BYTES) {
                let end = FRAME_HEAD_BYTES + length.get_u32() as usize;
                if self.buffer.len() >= end {
                    return A::decode(&self.buffer.split_to(end)[FRAME_HEAD_BYTES..]).ok();
                }
            }

            let frame = poll_fn(|cx| Pin::new(&mut self.answers).poll_frame(cx)).await?.ok()?;
            self.buffer.extend_from_slice(frame.data_ref()?);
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
