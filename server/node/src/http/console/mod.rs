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
//! | `writes.rs` | how changes are received, and protected from other web pages |
//! | `changes.rs` | changes of znodes as server-sent events |
//! | all others | the reads and changes for one subject, such as `queues.rs` |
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

use crate::{
    cluster::health::history::{self, History},
    http::refuse,
    node::NodeContext,
};

mod access;
mod changes;
mod charts;
mod client;
mod flags;
mod keys;
mod locks;
mod page;
mod partitions;
mod plans;
mod queues;
mod recipes;
mod sessions;
mod writes;
mod znodes;

/// What the page may load: its own files. `require-trusted-types-for` makes the browser refuse HTML
/// from text.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors \
    'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Number of bytes of the secret that changes have to repeat.
const CSRF_BYTES: usize = 16;

/// Number of plans and checks that are computed at the same time. Others wait.
const COMPUTATIONS_MAX: usize = 2;

/// Has a token if `Authorization` is taken by a proxy that asks for a password.
const TOKEN_HEADER: &str = "x-quorate-token";

/// The state of the routes.
#[derive(Clone)]
struct Console {
    context: Arc<NodeContext>,
    /// Repeated by each change. Other web pages can't read it, so they can't make changes.
    csrf: Arc<str>,
    /// Bounds the memory for changes that are on their way.
    writes: Arc<Semaphore>,
    /// Bounds the threads for plans and checks.
    computations: Arc<Semaphore>,
    history: Arc<History>,
}

impl Console {
    /// Runs work that can take long on another thread, because the network's thread serves other
    /// clients.
    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        // The work keeps the permit, because it continues if the visitor stops waiting.
        let permit = self.computations.clone().acquire_owned().await;
        let with_permit = move || {
            let _permit = permit;
            work()
        };
        self.context.seams().lanes.blocking(with_permit).await
    }
}

/// Returns the routes, for a router of any state. Without `listen.console`, there are only the
/// reads.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(context: Arc<NodeContext>) -> Router<S> {
    let mut secret = [0; CSRF_BYTES];
    context.seams().random.fill(&mut secret);
    let csrf = hex::encode(secret);

    let history = Arc::new(History::default());
    let mut routes = reads();
    if context.options().console {
        routes = routes.merge(changes()).merge(page::routes());
        let sampling = history::run(Arc::downgrade(&context), history.clone());
        tokio::spawn(context.closing().clone().run_until_cancelled_owned(sampling));
    }

    let writes = Arc::new(Semaphore::new(writes::AT_ONCE));
    let computations = Arc::new(Semaphore::new(COMPUTATIONS_MAX));
    routes.with_state(Console { context, csrf: csrf.into(), writes, computations, history })
}

fn reads() -> Router<Console> {
    Router::new()
        .route("/v1/whoami", get(access::who_am_i))
        .route("/v1/access", get(access::list))
        .route("/v1/access/test", get(access::test))
        .route("/v1/audit", get(access::audit))
        .route("/v1/acl", get(znodes::acl))
        .route("/v1/keys", get(keys::list))
        .route("/v1/key", get(keys::one))
        .route("/v1/leases", get(keys::leases))
        .route("/v1/changes", get(changes::changes))
        .route("/v1/history", get(charts::history))
        .route("/v1/sessions", get(sessions::list))
        .route("/v1/sessions/{session}", get(sessions::one))
        .route("/v1/namespaces", get(recipes::namespaces))
        .route("/v1/recipes", get(recipes::instances))
        .route("/v1/recipes/{instance}", get(recipes::keys))
        .route("/v1/recipes/{instance}/{key}", get(recipes::state))
        .route("/v1/query/{instance}/{method}", get(recipes::query))
        .route("/v1/partitions", get(partitions::groups))
        .route("/v1/partitions/{group}", get(partitions::group))
        .route("/v1/partitions/{group}/{resource}", get(partitions::resource))
        .route("/v1/partitions/{group}/{resource}/{partition}", get(partitions::why))
        .route("/v1/offsets/{group}/{resource}", get(partitions::offsets))
        .route("/v1/plans/{group}", get(plans::dry_run))
        .route("/v1/flags", get(flags::sets))
        .route("/v1/flags/{set}", get(flags::set))
        .route("/v1/flags/{set}/versions/{version}", get(flags::version))
        .route("/v1/flags/{set}/evaluate", get(flags::evaluate))
}

fn changes() -> Router<Console> {
    Router::new()
        .route("/v1/create", post(znodes::create))
        .route("/v1/set", post(znodes::set))
        .route("/v1/delete", post(znodes::delete))
        .route("/v1/key/put", post(keys::put))
        .route("/v1/key/delete", post(keys::delete))
        .route("/v1/session/close", post(sessions::close))
        .route("/v1/lock/break", post(locks::break_lock))
        .route("/v1/election/depose", post(locks::depose))
        .route("/v1/queue/purge", post(queues::purge))
        .route("/v1/queue/dead/revive", post(queues::revive))
        .route("/v1/queue/dead/delete", post(queues::delete_letter))
        .route("/v1/part/apply", post(plans::apply))
        .route("/v1/part/drain", post(partitions::drain))
        .route("/v1/part/pin", post(partitions::pin))
        .route("/v1/part/freeze", post(partitions::freeze))
        .route("/v1/part/offsets", post(partitions::set_offsets))
        .route("/v1/flag-set/check", post(flags::check))
        .route("/v1/flag-set/publish", post(flags::publish))
        .route("/v1/access/change", post(access::change))
}

/// Adds the headers that keep other pages and hostile data from using this port. A token in
/// [`TOKEN_HEADER`] counts like one in `Authorization`.
pub(crate) async fn protect(mut request: Request, next: Next) -> Response {
    let bearer = |token: HeaderValue| [b"Bearer ", token.as_bytes()].concat().try_into().ok();
    if let Some(credential) = request.headers_mut().remove(TOKEN_HEADER).and_then(bearer) {
        request.headers_mut().append(header::AUTHORIZATION, credential);
    }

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

/// Parses a number that is text in JSON, because it can be too large for JavaScript.
fn parse_id(text: &str, what: &str) -> Result<u64, Refused> {
    text.parse().map_err(|_| bad_request(format!("{text:?} is not {what}")))
}
