//! Finds the method that a request names, by its path in gRPC or in the JSON gateway, and runs it.
//!
//! A small answer is made in the task of the request. A stream or a large answer gets a task of its
//! own, which ends when the client cancels the call. Not here: the methods.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream};
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use prost::{Message, Name};
use quorate_etcd_proto::{Answer, Code, Format, Status, Step};
use tokio::time::timeout;

use crate::{
    Body, Peer, Service, auth,
    body::{self, Sink, VIEW_HELD_MAX},
    call::Call,
    health, kv, lease, locks, maintenance,
    requests::Requests,
    watch,
};

/// A message may be this much longer than the limit of a write before gRPC refuses it unread.
const OVERHEAD_BYTES: usize = 512 << 10;

/// The limit of an imported piece. It has room for the largest value that a cluster may allow.
const IMPORT_BYTES_MAX: usize = 5 << 20;

const MEMBERS: &str = "members are not changed through etcd's API: use `quorate member`";
const DOWNGRADE: &str = "there is no downgrade through etcd's API: see `quorate member` and Quorate's guide to upgrades";

type Answered = Result<Body, Status>;

struct Route {
    service: &'static str,
    method: &'static str,
    /// The paths in the JSON gateway, below `/v3/`.
    json: &'static [&'static str],
    /// The name of the function that adapts the method.
    kind: &'static str,
    run: fn(Call, Requests) -> BoxFuture<'static, Answered>,
}

macro_rules! routes {
    ($($service:literal { $($method:literal $json:tt => $kind:ident($handler:path),)* })*) => {
        &[$($(Route {
            service: $service,
            method: $method,
            json: &$json,
            kind: stringify!($kind),
            run: |call, requests| Box::pin($kind(call, requests, $handler)),
        },)*)*]
    };
}

const ROUTES: &[Route] = routes! {
    "etcdserverpb.KV" {
        "Range" ["kv/range"] => direct(kv::range),
        "RangeStream" [] => streamed(kv::range_stream),
        "Put" ["kv/put"] => direct(kv::put),
        "DeleteRange" ["kv/deleterange"] => direct(kv::delete),
        "Txn" ["kv/txn"] => direct(kv::txn),
        "Compact" ["kv/compaction"] => unary(kv::compact),
    }
    "etcdserverpb.Watch" {
        "Watch" ["watch"] => duplex(watch::serve),
    }
    "etcdserverpb.Lease" {
        "LeaseGrant" ["lease/grant"] => unary(lease::grant),
        "LeaseRevoke" ["lease/revoke", "kv/lease/revoke"] => unary(lease::revoke),
        "LeaseKeepAlive" ["lease/keepalive"] => duplex(lease::keep_alive),
        "LeaseTimeToLive" ["lease/timetolive", "kv/lease/timetolive"] => direct(lease::time_to_live),
        "LeaseLeases" ["lease/leases", "kv/lease/leases"] => unary(lease::list),
    }
    "etcdserverpb.Cluster" {
        "MemberList" ["cluster/member/list"] => unary(maintenance::members),
        "MemberAdd" ["cluster/member/add"] => refused(MEMBERS),
        "MemberRemove" ["cluster/member/remove"] => refused(MEMBERS),
        "MemberUpdate" ["cluster/member/update"] => refused(MEMBERS),
        "MemberPromote" ["cluster/member/promote"] => refused(MEMBERS),
    }
    "etcdserverpb.Maintenance" {
        "Alarm" ["maintenance/alarm"] => unary(maintenance::alarm),
        "Status" ["maintenance/status"] => unary(maintenance::status),
        "Defragment" ["maintenance/defragment"] => unary(maintenance::defragment),
        "Hash" ["maintenance/hash"] => unary(maintenance::hash),
        "HashKV" ["maintenance/hashkv"] => unary(maintenance::hash_kv),
        "Snapshot" ["maintenance/snapshot"] => streamed(maintenance::snapshot),
        "MoveLeader" ["maintenance/transfer-leadership"] => unary(maintenance::move_leader),
        "Downgrade" ["maintenance/downgrade"] => refused(DOWNGRADE),
    }
    "etcdserverpb.Auth" {
        "AuthEnable" ["auth/enable"] => unary(auth::enable),
        "AuthDisable" ["auth/disable"] => unary(auth::disable),
        "AuthStatus" ["auth/status"] => unary(auth::status),
        "Authenticate" ["auth/authenticate"] => unary(auth::authenticate),
        "UserAdd" ["auth/user/add"] => unary(auth::add_user),
        "UserGet" ["auth/user/get"] => unary(auth::user),
        "UserList" ["auth/user/list"] => unary(auth::users),
        "UserDelete" ["auth/user/delete"] => unary(auth::delete_user),
        "UserChangePassword" ["auth/user/changepw"] => unary(auth::change_password),
        "UserGrantRole" ["auth/user/grant"] => unary(auth::grant_role),
        "UserRevokeRole" ["auth/user/revoke"] => unary(auth::revoke_role),
        "RoleAdd" ["auth/role/add"] => unary(auth::add_role),
        "RoleGet" ["auth/role/get"] => unary(auth::role),
        "RoleList" ["auth/role/list"] => unary(auth::roles),
        "RoleDelete" ["auth/role/delete"] => unary(auth::delete_role),
        "RoleGrantPermission" ["auth/role/grant"] => unary(auth::grant_permission),
        "RoleRevokePermission" ["auth/role/revoke"] => unary(auth::revoke_permission),
    }
    "v3lockpb.Lock" {
        "Lock" ["lock/lock"] => unary(locks::lock),
        "Unlock" ["lock/unlock"] => unary(locks::unlock),
    }
    "v3electionpb.Election" {
        "Campaign" ["election/campaign"] => unary(locks::campaign),
        "Proclaim" ["election/proclaim"] => unary(locks::proclaim),
        "Leader" ["election/leader"] => unary(locks::leader),
        "Observe" ["election/observe"] => streamed(locks::observe),
        "Resign" ["election/resign"] => unary(locks::resign),
    }
    "grpc.health.v1.Health" {
        "Check" [] => unary(health::check),
        "Watch" [] => streamed(health::watch),
    }
    "quorate.keys.Migration" {
        "Import" [] => large(kv::import),
    }
};

/// Returns whether a path of gRPC belongs to one of this crate's services.
pub fn is_grpc_path(path: &str) -> bool {
    split_grpc(path).is_some_and(|(service, _)| ROUTES.iter().any(|route| route.service == service))
}

fn split_grpc(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.split_once('/')
}

impl Service {
    /// Answers one request: a call of gRPC or of the JSON gateway, or a health check.
    pub async fn answer<B>(&self, request: Request<B>, peer: Arc<dyn Peer>) -> Response<Body>
    where
        B: hyper::body::Body<Data = Bytes> + Send + 'static,
    {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let gateway_path = path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"));
        let found = match gateway_path {
            Some(path) => find_json(path, &head.method, &head.headers),
            None if is_grpc(&head.headers) => find_grpc(path),
            None => return health::answer(&self.shared, &head.uri).await,
        };
        let (route, format) = match found {
            Ok(found) => found,
            Err(refusal) => return *refusal,
        };

        let mut body = Box::pin(body);
        let pieces = stream::poll_fn(move |cx| {
            let data = |frame: hyper::body::Frame<Bytes>| frame.into_data().unwrap_or_default();
            body.as_mut().poll_frame(cx).map(|frame| frame.map(|frame| frame.ok().map(data)))
        });
        let limit = self.shared.options.request_bytes + OVERHEAD_BYTES;
        let requests = Requests::new(pieces.boxed(), format, limit);

        let peer = peer.for_request(&head.uri, &head.headers).unwrap_or(peer);
        let call = Call::new(self.shared.clone(), peer, route.method, format, &head.headers);
        let answered = call.run((route.run)(call.clone(), requests)).await;
        call.report(answered.as_ref().map_or_else(|status| status.code, |_| Code::Ok));
        answered.map_or_else(|status| body::refusal(format, &status), Body::into_response)
    }
}

fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

type Found = Result<(&'static Route, Format), Box<Response<Body>>>;

fn find_grpc(path: &str) -> Found {
    let names = split_grpc(path);
    let route = ROUTES.iter().find(|route| Some((route.service, route.method)) == names);
    route.map(|route| (route, Format::Grpc)).ok_or_else(|| {
        let unknown = Status::new(Code::Unimplemented, format!("unknown method {path}"));
        body::refusal(Format::Grpc, &unknown).into()
    })
}

fn find_json(path: &str, method: &Method, headers: &HeaderMap) -> Found {
    let refusal = |code, text: &'static str| body::refusal(Format::Json, &Status::new(code, text));

    // This port serves no pages, so every page that a browser names is a foreign one.
    if headers.contains_key(header::ORIGIN) {
        return Err(refusal(Code::PermissionDenied, "requests of web pages are refused").into());
    }
    let Some(route) = ROUTES.iter().find(|route| route.json.contains(&path)) else {
        return Err(refusal(Code::NotFound, "Not Found").into());
    };
    if method != Method::POST {
        let mut response = refusal(Code::Unimplemented, "Method Not Allowed");
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        return Err(response.into());
    }

    let is_stream = matches!(route.kind, "streamed" | "duplex");
    Ok((route, if is_stream { Format::JsonLines } else { Format::Json }))
}

/// Runs a method with one request and one small answer.
async fn unary<Q, A, F>(call: Call, mut requests: Requests, method: fn(Call, Q) -> F) -> Answered
where
    Q: Message + Name + Default,
    A: Message + Name,
    F: Future<Output = Result<A, Status>>,
{
    let format = call.format;
    let answer = method(call, requests.only().await?).await?;
    Ok(Body::whole(format, format.encode(&answer)))
}

/// As [`unary`], with the limit of an import.
async fn large<Q, A, F>(call: Call, mut requests: Requests, method: fn(Call, Q) -> F) -> Answered
where
    Q: Message + Name + Default,
    A: Message + Name,
    F: Future<Output = Result<A, Status>>,
{
    requests.limit = IMPORT_BYTES_MAX;
    unary(call, requests, method).await
}

/// Runs a method with one request and one answer of any size.
async fn direct<Q, F>(call: Call, mut requests: Requests, method: fn(Call, Q) -> F) -> Answered
where
    Q: Message + Name + Default,
    F: Future<Output = Result<Answer, Status>>,
{
    let mut answer = method(call.clone(), requests.only().await?).await?;
    let first = loop {
        match answer.step()? {
            Step::Measuring => tokio::task::yield_now().await,
            Step::Piece(bytes) => break bytes,
            Step::Last(bytes) => return Ok(Body::whole(call.format, bytes)),
        }
    };

    Ok(spawn(call, |sink| async move {
        sink.send_bytes(first).await?;
        timeout(VIEW_HELD_MAX, sink.send_answer(answer)).await.map_err(body::too_slow)?
    }))
}

/// Runs a method with one request and a stream of answers.
async fn streamed<Q, F>(
    call: Call,
    mut requests: Requests,
    method: fn(Call, Q, Sink) -> F,
) -> Answered
where
    Q: Message + Name + Default + 'static,
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let request = requests.only().await?;
    Ok(spawn(call.clone(), |sink| async move {
        call.until_draining(method(call.clone(), request, sink)).await
    }))
}

/// Runs a method with a stream in each direction.
async fn duplex<F>(
    call: Call,
    requests: Requests,
    method: fn(Call, Requests, Sink) -> F,
) -> Answered
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    Ok(spawn(call.clone(), |sink| async move {
        call.until_draining(method(call.clone(), requests, sink.without_deadline())).await
    }))
}

async fn refused(_: Call, _: Requests, text: &'static str) -> Answered {
    Err(Status::new(Code::Unimplemented, text))
}

/// Returns a body that a new task fills.
fn spawn<F>(call: Call, work: impl FnOnce(Sink) -> F) -> Body
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let (body, sink, finish) = Body::stream(call.format);
    let work = work(sink.clone());
    tokio::spawn(async move {
        let result = tokio::select! { biased;
            () = sink.closed() => return,
            result = call.run(work) => result,
        };
        if let Err(status) = &result {
            call.report_denial(status);
        }
        let _ = finish.send(result);
    });
    body
}
