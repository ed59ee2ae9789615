//! The service `Access` for a client inside this process, which acts for the sender of an HTTP
//! request.
//!
//! Each call passes the same guard as on the client port, with that sender's address, certificate
//! and credentials. Not here: the other services, which the web console doesn't need.

use std::{io, sync::Arc};

use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use quorate_common::auth::{Caller, has_proxy_header};
use tokio::io::{DuplexStream, duplex};
use tonic::{body::Body, transport::Server};
use tower::{layer::layer_fn, util::MapRequestLayer};

use super::{access, guard::Guard};
use crate::node::NodeContext;

/// Number of bytes on their way in each direction.
const BUFFER_BYTES: usize = 64 * 1024;

/// Returns a connection on which gRPC is served until it is dropped.
pub(crate) fn connect(
    context: Arc<NodeContext>,
    caller: Caller,
    headers: &HeaderMap,
) -> DuplexStream {
    let credentials: Vec<HeaderValue> = headers.get_all(AUTHORIZATION).iter().cloned().collect();
    let is_behind_proxy = has_proxy_header(headers);
    let as_sender = move |mut request: http::Request<Body>| {
        request.extensions_mut().insert(caller.clone());
        for credential in &credentials {
            request.headers_mut().append(AUTHORIZATION, credential.clone());
        }
        // Otherwise the visitors of a proxy would get the permissions of its address.
        if is_behind_proxy {
            request.headers_mut().insert("x-forwarded-for", HeaderValue::from_static("unknown"));
        }
        request
    };

    let (near, far) = duplex(BUFFER_BYTES);
    let service = access::service(context.clone());
    let serving = Server::builder()
        .layer(MapRequestLayer::new(as_sender))
        .layer(layer_fn(move |service| Guard::new(service, context.clone())))
        .add_service(service)
        .serve_with_incoming(tokio_stream::once(Ok::<_, io::Error>(far)));
    tokio::spawn(serving);
    near
}
