//! The body of an answer, with the status that ends it: trailers in gRPC, a last line in JSON.
//!
//! The task of a stream is at most one piece ahead of the connection. Not here: the messages.

use std::{
    convert::Infallible,
    fmt::Write,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header::CONTENT_TYPE};
use hyper::body::{Frame, SizeHint};
use prost::{Message, Name};
use quorate_etcd_proto::{Answer, Code, Format, Status, Step};
use quorate_keys::Error;
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{error::Elapsed, timeout},
};

/// How long a client may take for a list. Until then its view of the key space keeps
/// compacted versions in memory.
pub(crate) const VIEW_HELD_MAX: Duration = Duration::from_secs(600);

/// How long such a client may read nothing at all.
const STALLED_MAX: Duration = Duration::from_secs(30);

/// The size of the messages that a [`Batch`] sends together.
const BATCH_BYTES: usize = 32 << 10;

/// The body of an answer of the [`Service`](crate::Service).
pub struct Body {
    first: Option<Bytes>,
    rest: Rest,
    format: Format,
}

enum Rest {
    Nothing,
    Success,
    Stream(mpsc::Receiver<Bytes>, oneshot::Receiver<Result<(), Status>>),
}

impl Body {
    /// Returns the body of a successful call with one message.
    pub(crate) fn whole(format: Format, bytes: Bytes) -> Body {
        let rest = if format == Format::Grpc { Rest::Success } else { Rest::Nothing };
        Body { first: Some(bytes), rest, format }
    }

    /// Returns a body that has what is sent to the sink, and then the result.
    pub(crate) fn stream(format: Format) -> (Body, Sink, oneshot::Sender<Result<(), Status>>) {
        let (sender, pieces) = mpsc::channel(1);
        let (finish, result) = oneshot::channel();
        let body = Body { first: None, rest: Rest::Stream(pieces, result), format };
        (body, Sink { sender, format, holds_view: true }, finish)
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        let content_type = match self.format {
            Format::Grpc => "application/grpc",
            Format::Json | Format::JsonLines => "application/json",
        };
        let mut response = Response::new(self);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }
}

/// Returns the answer to a call that has failed before its first message.
pub(crate) fn refusal(format: Format, status: &Status) -> Response<Body> {
    if format == Format::Grpc {
        let mut response = Body { first: None, rest: Rest::Nothing, format }.into_response();
        response.headers_mut().extend(trailers(Err(status)));
        return response;
    }

    let mut response = Body::whole(format, error_json(status).to_string().into()).into_response();
    *response.status_mut() =
        StatusCode::from_u16(status.code.http_status()).expect("the table has valid codes");
    response
}

/// Returns the error after [`VIEW_HELD_MAX`].
pub(crate) fn too_slow(_: Elapsed) -> Status {
    Status::new(Code::DeadlineExceeded, "the list was not read within 10 minutes: read it in pages")
}

fn error_json(status: &Status) -> serde_json::Value {
    json!({ "code": status.code as u8, "message": status.message })
}

fn trailers(result: Result<(), &Status>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let Err(status) = result else {
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        return trailers;
    };

    let mut text = String::new();
    for byte in status.message.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => text.push(byte.into()),
            _ => write!(text, "%{byte:02X}").expect("a string grows"),
        }
    }
    trailers.insert("grpc-status", HeaderValue::from(status.code as u16));
    trailers.insert("grpc-message", text.try_into().expect("the text is printable ASCII"));
    trailers
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(bytes) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }

        let result = match &mut self.rest {
            Rest::Nothing => return Poll::Ready(None),
            Rest::Success => Ok(()),
            Rest::Stream(pieces, result) => match ready!(pieces.poll_recv(cx)) {
                Some(bytes) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
                None => ready!(Pin::new(result).poll(cx)).unwrap_or(Err(Error::Stopped.into())),
            },
        };
        self.rest = Rest::Nothing;

        let last = match (self.format, &result) {
            (Format::Grpc, _) => Frame::trailers(trailers(result.as_ref().copied())),
            (_, Ok(())) => return Poll::Ready(None),
            (_, Err(status)) => {
                Frame::data(format!("{}\n", json!({ "error": error_json(status) })).into())
            }
        };
        Poll::Ready(Some(Ok(last)))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && matches!(self.rest, Rest::Nothing)
    }

    fn size_hint(&self) -> SizeHint {
        match (&self.first, &self.rest) {
            (Some(bytes), Rest::Nothing) => SizeHint::with_exact(bytes.len() as u64),
            _ => SizeHint::default(),
        }
    }
}

/// Where the task of a stream sends its messages. Each function waits until the client has room.
#[derive(Clone)]
pub(crate) struct Sink {
    sender: mpsc::Sender<Bytes>,
    pub(crate) format: Format,
    holds_view: bool,
}

impl Sink {
    /// Lets the client pause for any time, for a stream that keeps no view while it waits.
    pub(crate) fn without_deadline(self) -> Sink {
        Sink { holds_view: false, ..self }
    }

    /// Waits until the client has cancelled the call.
    pub(crate) async fn closed(&self) {
        self.sender.closed().await;
    }

    pub(crate) async fn send_bytes(&self, bytes: Bytes) -> Result<(), Status> {
        let sending = self.sender.send(bytes);
        let sent = if self.holds_view {
            let text = "the client has read nothing of the answer for 30 s";
            let stalled = |_| Status::new(Code::DeadlineExceeded, text);
            timeout(STALLED_MAX, sending).await.map_err(stalled)?
        } else {
            sending.await
        };
        sent.map_err(|_| Status::new(Code::Canceled, "context canceled"))
    }

    pub(crate) async fn send<M: Message + Name>(&self, message: &M) -> Result<(), Status> {
        self.send_bytes(self.format.encode(message)).await
    }

    /// Sends the rest of an answer, and lets other tasks run between its pieces.
    pub(crate) async fn send_answer(&self, answer: Answer) -> Result<(), Status> {
        let mut batch = Batch::new(self.clone());
        batch.add_answer(answer).await?;
        batch.flush().await
    }
}

/// Joins the small messages of a stream, so that many of them need one frame and one system call.
pub(crate) struct Batch {
    sink: Sink,
    waiting: BytesMut,
}

impl Batch {
    pub(crate) fn new(sink: Sink) -> Batch {
        Batch { sink, waiting: BytesMut::new() }
    }

    pub(crate) fn format(&self) -> Format {
        self.sink.format
    }

    pub(crate) async fn add<M: Message + Name>(&mut self, message: &M) -> Result<(), Status> {
        self.add_bytes(self.sink.format.encode(message)).await
    }

    /// Adds an answer of any size, and lets other tasks run between its pieces.
    pub(crate) async fn add_answer(&mut self, mut answer: Answer) -> Result<(), Status> {
        loop {
            match answer.step()? {
                Step::Measuring => {}
                Step::Piece(bytes) => self.add_bytes(bytes).await?,
                Step::Last(bytes) => return self.add_bytes(bytes).await,
            }
            yield_now().await;
        }
    }

    async fn add_bytes(&mut self, bytes: Bytes) -> Result<(), Status> {
        if self.waiting.len() + bytes.len() > BATCH_BYTES {
            self.flush().await?;
        }
        if bytes.len() > BATCH_BYTES {
            return self.sink.send_bytes(bytes).await;
        }

        self.waiting.extend_from_slice(&bytes);
        Ok(())
    }

    /// Sends what was added.
    pub(crate) async fn flush(&mut self) -> Result<(), Status> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        self.sink.send_bytes(mem::take(&mut self.waiting).freeze()).await
    }
}
