//! A small client of gRPC that shows frames and statuses as they arrive.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, Request};
use hyper::{
    body::{Body, Frame, Incoming},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::{Message, Name};
use quorate_etcd::{Options, Service};
use quorate_etcd_proto::{Format, etcdserverpb::*};
use tokio::{io::DuplexStream, sync::mpsc, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::backend::{Anonymous, Memory};

/// The time, on the paused clock, after which nothing is expected any more.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

/// A gRPC code with its text.
pub(crate) type Failure = (u8, String);

/// The services of a node, and one connection to them.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) backend: Arc<Memory>,
    pub(crate) service: Service,
    pub(crate) closing: CancellationToken,
    sender: http2::SendRequest<Upload>,
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn connect(service: &Service) -> DuplexStream {
    let (ours, theirs) = tokio::io::duplex(64 << 10);
    let service = service.clone();
    tokio::spawn(async move { service.serve_connection(theirs, Arc::new(Anonymous)).await });
    ours
}

impl Node {
    pub(crate) async fn start() -> Node {
        let backend = Arc::new(Memory::new());
        let closing = CancellationToken::new();
        let service = Service::new(backend.clone(), Options::default(), closing.clone());

        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(64 << 10)
            .handshake(TokioIo::new(connect(&service)))
            .await
            .unwrap();
        tokio::spawn(connection);
        Node { backend, service, closing, sender }
    }

    pub(crate) async fn open(&self, path: &str, headers: &[(&str, &str)]) -> OpenCall {
        let mut request =
            Request::post(format!("http://node/{path}")).header("content-type", "application/grpc");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (upload, receiver) = mpsc::unbounded_channel();
        let response = self.sender.clone().send_request(request.body(Upload(receiver)).unwrap());
        OpenCall {
            upload: Some(upload),
            response: Some(Box::pin(response)),
            body: None,
            status: None,
            buffer: BytesMut::new(),
        }
    }

    pub(crate) async fn send(&self, path: &str, request: &impl Name) -> OpenCall {
        let mut call = self.open(path, &[]).await;
        call.send(request);
        call.close();
        call
    }

    pub(crate) async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Name,
    ) -> Result<A, Failure> {
        let mut call = self.send(path, request).await;
        let answer = call.next().await?;
        assert_eq!(call.end().await.0, 0);
        Ok(answer)
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> i64 {
        let request = PutRequest { key: bytes(key), value: bytes(value), ..Default::default() };
        let answer: PutResponse = self.call("etcdserverpb.KV/Put", &request).await.unwrap();
        answer.header.unwrap().revision
    }

    pub(crate) async fn delete(&self, key: &str, end: &str) -> i64 {
        let request = DeleteRangeRequest { key: bytes(key), range_end: bytes(end), prev_kv: false };
        let answer: DeleteRangeResponse =
            self.call("etcdserverpb.KV/DeleteRange", &request).await.unwrap();
        answer.header.unwrap().revision
    }

    pub(crate) async fn range(&self, key: &str, end: &str) -> Result<RangeResponse, Failure> {
        self.call("etcdserverpb.KV/Range", &range(key, end)).await
    }

    pub(crate) async fn compact(&self, revision: i64) {
        let request = CompactionRequest { revision, physical: true };
        let _: CompactionResponse = self.call("etcdserverpb.KV/Compact", &request).await.unwrap();
    }

    pub(crate) async fn grant(&self, id: i64) {
        let request = LeaseGrantRequest { id, ttl: 30 };
        let _: LeaseGrantResponse =
            self.call("etcdserverpb.Lease/LeaseGrant", &request).await.unwrap();
    }

    pub(crate) async fn revoke(&self, id: i64) {
        let _: LeaseRevokeResponse =
            self.call("etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id }).await.unwrap();
    }
}

pub(crate) fn range(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() }
}

type Responding = Pin<Box<dyn Future<Output = hyper::Result<http::Response<Incoming>>> + Send>>;

/// A call whose answers are read only on request. Dropping it cancels the call.
pub(crate) struct OpenCall {
    upload: Option<mpsc::UnboundedSender<Bytes>>,
    response: Option<Responding>,
    body: Option<Incoming>,
    status: Option<Failure>,
    buffer: BytesMut,
}

impl OpenCall {
    pub(crate) fn send(&self, message: &impl Name) {
        self.send_raw(&Format::Grpc.encode(message));
    }

    pub(crate) fn send_raw(&self, bytes: &[u8]) {
        let _ = self.upload.as_ref().unwrap().send(Bytes::copy_from_slice(bytes));
    }

    pub(crate) fn close(&mut self) {
        self.upload = None;
    }

    /// Returns the next message, or the status that has ended the call.
    pub(crate) async fn next<A: Message + Default>(&mut self) -> Result<A, Failure> {
        self.next_within(PATIENCE).await.expect("an answer arrives")
    }

    pub(crate) async fn next_within<A: Message + Default>(
        &mut self,
        patience: Duration,
    ) -> Option<Result<A, Failure>> {
        let frame = timeout(patience, self.next_frame()).await.ok()?;
        Some(frame.map(|frame| A::decode(frame).unwrap()))
    }

    pub(crate) async fn is_silent(&mut self) -> bool {
        self.next_within::<()>(PATIENCE).await.is_none()
    }

    pub(crate) async fn end(&mut self) -> Failure {
        self.next::<()>().await.expect_err("the call has no further message")
    }

    async fn next_frame(&mut self) -> Result<Bytes, Failure> {
        if let Some(response) = &mut self.response {
            let (head, body) = response.await.unwrap().into_parts();
            self.response = None;
            self.status = status(&head.headers);
            self.body = Some(body);
        }

        loop {
            let length = self.buffer.get(1..5).map(|mut length| length.get_u32() as usize);
            if let Some(length) = length.filter(|length| self.buffer.len() >= 5 + length) {
                return Ok(self.buffer.split_to(5 + length).freeze().slice(5..));
            }
            if let Some(status) = &self.status {
                return Err(status.clone());
            }

            match next_frame(self.body.as_mut().unwrap()).await.unwrap().into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(frame) => self.status = status(frame.trailers_ref().unwrap()),
            }
        }
    }
}

pub(crate) async fn next_frame(body: &mut Incoming) -> Option<Frame<Bytes>> {
    std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.map(Result::unwrap)
}

fn status(headers: &HeaderMap) -> Option<Failure> {
    let code = headers.get("grpc-status")?.to_str().unwrap().parse().unwrap();
    let text = headers.get("grpc-message").map_or("", |text| text.to_str().unwrap());
    Some((code, text.to_owned()))
}

struct Upload(mpsc::UnboundedReceiver<Bytes>);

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
