//! The web console on the HTTP port, and the JSON routes that it needs besides those of
//! `http/mod.rs`.
//!
//! The console is a client like any other. Everything below a path, and every change, goes through
//! the native protocol inside this process with the caller's address, certificate and credentials
//! (`client.rs`), so that grants, ACLs, limits, metrics and the audit log are those of the client
//! port. What gRPC guards by a permission is guarded by the same table here
//! (`cluster/admin/guard.rs`).
//!
//! | file | what it has |
//! |---|---|
//! | `page.rs`, `page/` | the page: HTML, CSS and ES modules, embedded in the binary |
//! | `reads.rs`, `recipes.rs`, `partitions.rs` | reads |
//! | `changes.rs` | changes of znodes as server-sent events |
//! | `writes.rs` | what users can change, and how it is protected from other web pages |
//!
//! Not here: the check of the Host header (`http/mod.rs`), which applies to all of these.

use std::{convert::Infallible, sync::Arc};

use axum::{
    Json, Router,
    extract::{ConnectInfo, FromRequestParts, Request},
    http::{HeaderMap, HeaderName, HeaderValue, header, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use quorate_client::Error;
use quorate_common::{auth::Caller, error::RequestError};
use quorate_model::Code;
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::{http::refuse, node::NodeContext};

mod changes;
mod client;
mod page;
mod partitions;
mod reads;
mod recipes;
mod writes;

/// What the page may load: its own files. `require-trusted-types-for` makes the browser refuse HTML
/// from text.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors \
    'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Number of bytes of the secret that changes have to repeat.
const CSRF_BYTES: usize = 16;

/// The state of the routes.
#[derive(Clone)]
struct Console {
    context: Arc<NodeContext>,
    /// Repeated by each change. Other web pages can't read it, so they can't make changes.
    csrf: Arc<str>,
    /// Bounds the memory for changes that are on their way.
    writes: Arc<Semaphore>,
}

/// Returns the routes, for a router of any state. Without `listen.console`, there are only the
/// reads.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(context: Arc<NodeContext>) -> Router<S> {
    let mut secret = [0; CSRF_BYTES];
    context.seams().random.fill(&mut secret);
    let csrf = hex::encode(secret);

    let has_page = context.options().console;
    let console =
        Console { context, csrf: csrf.into(), writes: Arc::new(Semaphore::new(writes::AT_ONCE)) };

    let mut routes = Router::new()
        .route("/v1/whoami", get(reads::who_am_i))
        .route("/v1/acl", get(reads::acl))
        .route("/v1/sessions", get(reads::sessions))
        .route("/v1/changes", get(changes::changes))
        .route("/v1/recipes", get(recipes::instances))
        .route("/v1/recipes/{instance}", get(recipes::keys))
        .route("/v1/recipes/{instance}/{key}", get(recipes::state))
        .route("/v1/query/{instance}/{method}", get(recipes::query))
        .route("/v1/partitions", get(partitions::groups))
        .route("/v1/partitions/{group}", get(partitions::group))
        .route("/v1/partitions/{group}/{resource}", get(partitions::resource))
        .route("/v1/partitions/{group}/{resource}/{partition}", get(partitions::why));
    if has_page {
        routes = routes
            .route("/v1/set", post(writes::set))
            .route("/v1/session/close", post(writes::close_session))
            .route("/v1/lock/break", post(writes::break_lock))
            .route("/v1/queue/dead/revive", post(writes::revive))
            .route("/console", get(page::start))
            .route("/console/", get(page::start))
            .route("/console/assets/{name}", get(page::asset))
            .route("/console/{*screen}", get(page::page));
    }

    routes.with_state(console)
}

/// Adds the headers that keep other pages and hostile data from using this port.
pub(crate) async fn protect(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    let fixed = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    ];
    headers.extend(fixed.map(|(name, value)| (name, HeaderValue::from_static(value))));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// The sender of a request.
struct Visitor {
    caller: Caller,
    headers: HeaderMap,
}

impl<S: Send + Sync> FromRequestParts<S> for Visitor {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let caller = parts
            .extensions
            .get::<ConnectInfo<Caller>>()
            .map(|info| info.0.clone())
            .unwrap_or_default();
        Ok(Self { caller, headers: parts.headers.clone() })
    }
}

/// Why a request is refused.
struct Refused(RequestError);

type Answer = Result<Json<Value>, Refused>;

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        refuse(self.0)
    }
}

impl From<RequestError> for Refused {
    fn from(error: RequestError) -> Self {
        Self(error)
    }
}

impl From<Error> for Refused {
    /// The details of a refusal name the client, what it lacks, and the next step.
    fn from(error: Error) -> Self {
        let is_complete =
            matches!(error.code(), Code::NoAuth | Code::AuthFailed) && !error.detail().is_empty();
        let detail = if is_complete { error.detail().to_owned() } else { error.to_string() };
        Self(RequestError::new(error.code(), detail))
    }
}

fn bad_request(detail: impl Into<String>) -> Refused {
    Refused(RequestError::new(Code::BadArguments, detail))
}
