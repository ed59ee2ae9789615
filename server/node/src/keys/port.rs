//! How requests reach etcd's services: on their own port, on the client port, and from inside the
//! process.
//!
//! A node that belongs to no cluster closes connections to the etcd port, so that clients use
//! another node. Not here: HTTP, gRPC and JSON (server/etcd), who a caller is (`auth.rs`).

use std::{
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, Either},
};
use http::{HeaderMap, Request, Response, Uri};
use quorate_common::{auth::Caller, counters::Bound, listener::Accepted};
use quorate_etcd::{Finished, Peer};
use quorate_keys::Error;
use quorate_model::Code;
use tokio::task::JoinSet;
use tonic::body::Body;

use super::{LOG_TARGET, auth, backend::NodeBackend};
use crate::{
    cluster::admin::{guard::log_call_of, service::status},
    node::NodeContext,
};

/// gRPC's codes for a missing permission and for refused credentials.
const PERMISSION_DENIED: u8 = 7;
const UNAUTHENTICATED: u8 = 16;

/// Methods that are written to the audit log, besides the changes of users and roles.
const ADMINISTRATION: [&str; 4] = ["Snapshot", "MoveLeader", "AuthEnable", "AuthDisable"];

/// Methods that are written to the audit log if `audit.writes` is on.
const WRITES: [&str; 6] = ["Put", "DeleteRange", "Txn", "Compact", "LeaseGrant", "LeaseRevoke"];

/// The client of one connection.
struct Client {
    context: Arc<NodeContext>,
    backend: Arc<NodeBackend>,
    connection: Caller,
}

impl Peer for Client {
    fn for_request(&self, uri: &Uri, headers: &HeaderMap) -> Option<Arc<dyn Peer>> {
        // The clients of a proxy on this machine must not get the permissions of its address.
        let connection = self.connection.clone().of_request(uri, headers);
        connection.is_forwarded().then(|| {
            let context = self.context.clone();
            Arc::new(Self { context, backend: self.backend.clone(), connection }) as Arc<dyn Peer>
        })
    }

    fn caller(&self, token: Option<&str>) -> Result<quorate_keys::Caller, Error> {
        auth::caller(&self.context, &self.connection, token)
    }

    fn finished(&self, call: &Finished<'_>) {
        self.backend.calls.add(call);

        let method = call.method;
        let changes_users = (method.starts_with("User") || method.starts_with("Role"))
            && !method.ends_with("Get")
            && !method.ends_with("List");
        let is_audited = changes_users
            || ADMINISTRATION.contains(&method)
            || self.context.options().audit.writes && WRITES.contains(&method);
        let refused = match call.code {
            0 if is_audited => None,
            PERMISSION_DENIED => Some(Code::NoAuth),
            UNAUTHENTICATED => Some(Code::AuthFailed),
            1.. if method == "Authenticate" => Some(Code::AuthFailed),
            _ => return,
        };

        let identities = match call.caller {
            Some(caller) => auth::identities_for_audit(caller),
            None => self.connection.identities().unwrap_or_default(),
        };
        let action = format!("etcd/{method}");
        log_call_of(&self.context, &self.connection, &identities, &action, ("", refused));
    }
}

/// Serves the connections of the etcd port until the node stops.
pub(crate) async fn serve(
    context: Arc<NodeContext>,
    accepted: impl Stream<Item = io::Result<Accepted>>,
) {
    let limit = context.options().connections_max;
    let mut accepted = pin!(accepted);
    let mut connections = JoinSet::new();

    loop {
        let next = tokio::select! { biased;
            Some(_) = connections.join_next() => continue,
            next = accepted.next() => next,
        };
        let Some(Ok(connection)) = next else { return };
        let Some(active) = context.active().filter(|_| !context.closing().is_cancelled()) else {
            continue;
        };
        if connections.len() >= limit {
            context.meters().throttle(Bound::Connections);
            tracing::warn!(
                target: LOG_TARGET,
                limit,
                "too many connections of etcd's clients (limits.connections): a new one was closed"
            );
            continue;
        }

        let client = Arc::new(Client {
            context: context.clone(),
            backend: active.keys.backend.clone(),
            connection: connection.caller.clone(),
        });
        connections.spawn(active.keys.service.serve_connection(connection, client));
    }
}

/// Answers one request for etcd's API, in gRPC or JSON, with the permissions of its sender.
pub async fn answer(
    context: Arc<NodeContext>,
    connection: Caller,
    request: Request<Body>,
) -> Response<Body> {
    let (service, backend) = match context.require_active() {
        Ok(active) => (active.keys.service.clone(), active.keys.backend.clone()),
        Err(error) => return status(error).into_http(),
    };
    let client = Arc::new(Client { context, backend, connection });
    service.answer(request, client).await.map(Body::new)
}

/// Adds etcd's gRPC services to those of the client port.
#[derive(Clone)]
pub(crate) struct Mount<S> {
    pub(crate) others: S,
    pub(crate) context: Arc<NodeContext>,
}

impl<S> tower::Service<Request<Body>> for Mount<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>>,
    S::Error: 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.others.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if !quorate_etcd::is_grpc_path(request.uri().path()) {
            return Either::Left(self.others.call(request));
        }

        let connection = request.extensions().get::<Caller>().cloned().unwrap_or_default();
        Either::Right(answer(self.context.clone(), connection, request).map(Ok).boxed())
    }
}
