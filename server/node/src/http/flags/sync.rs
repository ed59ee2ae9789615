//! [`SyncService`]: flagd's protocol `flagd.sync.v1` on the client port, by which flagd's own
//! providers read flag sets.
//!
//! The messages of all streams share their bytes, while tonic's codec would copy the document for
//! each of 10,000 clients. So the few parts of gRPC that are needed here are implemented directly.
//! Not here: permissions (`reading.rs`).

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes};
use futures::{
    Stream, StreamExt,
    future::{BoxFuture, ready},
    stream,
};
use http::{HeaderMap, HeaderValue, Request, Response, header::CONTENT_TYPE};
use hyper::body::Frame;
use prost::Message;
use quorate_common::auth::Caller;
use quorate_proto::flagd::{SyncFlagsRequest, SyncFlagsResponse};
use tokio::time::timeout;
use tonic::{Code, Status, body::Body, server::NamedService};

use super::reading::Reading;
use crate::{cluster::admin::service::status, node::NodeContext};

/// Maximum size of a request, in bytes: it has two short texts.
const REQUEST_MAX_BYTES: usize = 64 * 1024;

/// Maximum time for a request to arrive.
const REQUEST_DEADLINE: Duration = Duration::from_secs(15);

/// Size of a message's header: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;

/// Field 2 as an empty `google.protobuf.Struct`: the attributes that a server adds to each context.
/// Quorate adds none, but flagd always sends the field, and its provider for Python needs it.
const NO_ATTRIBUTES: [u8; 2] = [0x12, 0x00];

/// The metadata key by which newer providers send the selector.
const SELECTOR: &str = "flagd-selector";

/// The service `flagd.sync.v1.FlagSyncService`.
#[derive(Clone, Debug)]
pub struct SyncService {
    context: Arc<NodeContext>,
}

impl SyncService {
    /// Creates the service for the flag sets of a node.
    pub fn new(context: Arc<NodeContext>) -> Self {
        Self { context }
    }

    /// Returns the answer to a provider in RPC mode, if this is the path of one of its calls.
    pub(crate) fn refusal_of_rpc_mode(path: &str) -> Option<Status> {
        let is_evaluation =
            path.starts_with("/flagd.evaluation.") || path.starts_with("/schema.v1.");
        is_evaluation.then(|| {
            Status::unimplemented(
                "Quorate doesn't evaluate flags over gRPC; use the provider's in-process mode \
                 (FLAGD_RESOLVER=in-process), or OFREP on the HTTP port",
            )
        })
    }
}

impl NamedService for SyncService {
    const NAME: &'static str = "flagd.sync.v1.FlagSyncService";
}

impl tower::Service<Request<Body>> for SyncService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let context = self.context.clone();
        Box::pin(
            async move { Ok(answer(&context, request).await.unwrap_or_else(Status::into_http)) },
        )
    }
}

async fn answer(context: &NodeContext, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (parts, body) = request.into_parts();
    let follows = match parts.uri.path().rsplit('/').next() {
        Some("SyncFlags") => true,
        Some("FetchAllFlags") => false,
        // Some providers need an answer before they read flags.
        Some("GetMetadata") => return Ok(response(stream::iter([Ok(framed(&NO_ATTRIBUTES))]))),
        _ => {
            return Err(Status::unimplemented(
                "the service has the calls SyncFlags, FetchAllFlags and GetMetadata",
            ));
        }
    };

    // Both requests have the same fields.
    let request = message(body).await?;
    let selector = parts
        .headers
        .get(SELECTOR)
        .and_then(|selector| selector.to_str().ok())
        .unwrap_or(&request.selector);
    let caller = parts.extensions.get::<Caller>().cloned().unwrap_or_default();
    let action = if follows { "flagd/SyncFlags" } else { "flagd/FetchAllFlags" };
    let reading = Reading::begin(context, caller, &parts.headers, selector, action).await;
    let mut reading = reading.map_err(status)?;

    if follows {
        let reading = reading.reserve_stream().map_err(status)?;
        let documents = stream::unfold(Some(reading), |reading| async move {
            let mut reading = reading?;
            match reading.next().await {
                Ok(document) => Some((Ok(document.message.clone()), Some(reading))),
                Err(error) => Some((Err(status(error)), None)),
            }
        });
        return Ok(response(documents));
    }

    let invalid =
        || Status::failed_precondition("the flag set is invalid; `quorate flags check` shows why");
    let document = reading.current().await.map_err(status)?.ok_or_else(invalid)?;
    Ok(response(stream::iter([Ok(document.message.clone())])))
}

/// Returns a document as a gRPC message. It answers `FetchAllFlags` too, whose clients skip the
/// second field.
pub(super) fn document_message(text: &str) -> Bytes {
    let mut encoded = SyncFlagsResponse { flag_configuration: text.into() }.encode_to_vec();
    encoded.extend(NO_ATTRIBUTES);
    framed(&encoded)
}

/// Returns a message after its header: one byte that says that it isn't compressed, and its length.
fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).expect("a document has a few MiB at most");
    [&[0], &length.to_be_bytes()[..], message].concat().into()
}

/// Reads the only message of a request.
async fn message(body: Body) -> Result<SyncFlagsRequest, Status> {
    let read = axum::body::to_bytes(axum::body::Body::new(body), REQUEST_MAX_BYTES);
    let timeout_error = |_| Status::deadline_exceeded("the request did not arrive within 15 s");
    let mut bytes =
        timeout(REQUEST_DEADLINE, read).await.map_err(timeout_error)?.map_err(|error| {
            Status::invalid_argument(format!(
                "the request can't be read: {error}; it has at most {REQUEST_MAX_BYTES} bytes"
            ))
        })?;

    let malformed = || Status::invalid_argument("the request is not one message of flagd.sync.v1");
    if bytes.len() < HEAD_BYTES {
        return Err(malformed());
    }
    if bytes.get_u8() != 0 {
        return Err(Status::unimplemented(
            "compressed requests are not supported; send this one as it is",
        ));
    }
    if bytes.get_u32() as usize != bytes.len() {
        return Err(malformed());
    }
    SyncFlagsRequest::decode(bytes).map_err(|_| malformed())
}

/// Returns a response with these messages, and a final status.
fn response(
    messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
) -> Response<Body> {
    let end = stream::iter([Err(Status::new(Code::Ok, ""))]);
    let frames = messages.chain(end).scan(false, |has_ended, message| {
        let frame = match message {
            _ if *has_ended => None,
            Ok(bytes) => Some(Frame::data(bytes)),
            Err(status) => {
                *has_ended = true;
                let mut trailers = HeaderMap::new();
                // Fails only for a status with metadata of its own, and this one has none.
                let _ = status.add_header(&mut trailers);
                Some(Frame::trailers(trailers))
            }
        };
        ready(frame)
    });

    let mut response = Response::new(Body::new(Frames(Box::pin(frames))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// A response body of frames.
struct Frames<S>(Pin<Box<S>>);

impl<S: Stream<Item = Frame<Bytes>>> hyper::body::Body for Frames<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.as_mut().poll_next(cx).map(|frame| frame.map(Ok))
    }
}
