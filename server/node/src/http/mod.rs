//! HTTP for monitoring: health, metrics and a JSON read API.
//!
//! `/livez`: the process serves, also while it reads its data. `/readyz?verbose`: a read that
//! arrives now will be answered. `/metrics`: Prometheus. `/commands/*`: the answers of ZooKeeper's
//! AdminServer, for its monitors. `/`: the web console for browsers, otherwise the state of the
//! node. `/v1/status`, `/v1/znode?path=`, `/v1/children?path=`: reads with the permissions of the
//! header `Authorization` (a token, or user and password), the certificate and the address,
//! linearizable unless `local=true`. Except for the first three, only requests whose Host header
//! has an IP address or a name of this node are answered, so that no web page can reach it by DNS
//! rebinding. Ids and zxids are strings in JSON.
//!
//! Not here: feature flags and settings, which are the only parts that other web pages may use
//! (`flags/ofrep.rs`, `settings/`), the listener for devices (`devices.rs`),
//! the console with its own reads and its changes (`console/`), certificates
//! (`server/common/src/tls/`), the connections themselves (`http/server.rs`).

mod console;
pub mod devices;
pub mod flags;
mod server;
pub mod settings;

use std::{io, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{ConnectInfo, Path, Query, Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{Html, IntoResponse, Redirect, Response},
    routing::get,
};
use quorate_common::{
    access::explain,
    audit,
    auth::Caller,
    error::RequestError,
    json::{data, id, stat, status_value},
};
use quorate_model::{
    Answer, Code, Identity, ListChildren, Read, Refusal, Zxid, access::Permission,
};
use quorate_tree::{Subject, access::needs_of_read};
use serde::Deserialize;
use serde_json::json;
use tokio::{net::TcpListener, time::Instant};

use crate::{
    cluster::{admin, health},
    metrics,
    node::{NodeContext, descriptors},
    protocol::zookeeper,
};
use flags::ofrep;
use server::Port;

/// Maximum time that a read waits for its barrier.
const READ_DEADLINE: Duration = Duration::from_secs(5);

/// A node that cannot answer a read within this time is not ready. Probes wait for one second by
/// default.
const READY_DEADLINE: Duration = Duration::from_millis(900);

#[derive(Clone)]
struct HttpService {
    context: Arc<NodeContext>,
    names: Arc<[String]>,
}

/// Serves until the node closes. `names` are hosts that are accepted in the Host header, besides
/// IP addresses, `localhost` and the names in the node's certificate for clients.
///
/// Errors: the listener failed.
pub async fn serve(
    listener: TcpListener,
    context: Arc<NodeContext>,
    names: Vec<String>,
) -> io::Result<()> {
    let closing = context.closing().clone();
    let mut names = names;
    names.push(listener.local_addr()?.ip().to_string());
    let port = Port {
        listener,
        tls_endpoint: context.tls().http(),
        meters: context.meters().clone(),
        reserved: descriptors::reserved_from_clients(context.options()),
    };
    server::serve(port, router(context, names), closing, |caller| caller).await
}

fn router(context: Arc<NodeContext>, names: Vec<String>) -> Router {
    let service = HttpService { context: context.clone(), names: names.into() };
    // Probes and Prometheus may use any name of the node. These answers hold nothing that a web
    // page could use.
    let probes = Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_text))
        .route_layer(middleware::from_fn_with_state(service.clone(), check_certificate))
        .with_state(service.clone());

    let settings = settings::router(context.clone())
        .layer(middleware::from_fn_with_state(context.clone(), flags::origins::answer));

    Router::new()
        .route("/", get(index))
        .route("/commands", get(commands))
        .route("/commands/{name}", get(command))
        .route("/v1/status", get(status))
        .route("/v1/znode", get(znode))
        .route("/v1/children", get(children))
        .merge(console::router(context.clone()))
        .route_layer(middleware::from_fn_with_state(service.clone(), check_certificate))
        // OFREP checks certificates itself, because its refusals have another form.
        .merge(ofrep::router(context))
        .merge(settings)
        .layer(middleware::map_request(mark_forwarded))
        .layer(middleware::from_fn_with_state(service.clone(), check_host))
        .layer(middleware::from_fn(console::protect))
        .with_state(service)
        .merge(probes)
}

/// Replaces the connection's caller by that of the request, which may be a proxy's client.
async fn mark_forwarded(
    ConnectInfo(connection): ConnectInfo<Caller>,
    mut request: Request,
) -> Request {
    let caller = connection.of_request(request.uri(), request.headers());
    request.extensions_mut().insert(ConnectInfo(caller));
    request
}

/// Refuses a request and closes its connection if the certificate has expired or was revoked since
/// the handshake.
async fn check_certificate(
    State(service): State<HttpService>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let Err(error) = admin::access::check_certificate(&service.context, &caller) else {
        return next.run(request).await;
    };
    log_refusal(&service, &caller, &caller.identities().unwrap_or_default(), "", error.code);
    ([(header::CONNECTION, "close")], refuse(error)).into_response()
}

async fn check_host(State(service): State<HttpService>, request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    // The certificate is asked each time, because a renewed one can have other names.
    let is_certified = |host: &str| {
        let endpoint = service.context.tls().client();
        endpoint.is_some_and(|endpoint| is_own_host(host, &endpoint.certificate().hosts))
    };
    if host.is_some_and(|host| is_own_host(host, &service.names) || is_certified(host)) {
        return next.run(request).await;
    }
    let text = "the Host header does not name this node; add the name by which it is reached to \
        listen.http_names\n";
    (StatusCode::MISDIRECTED_REQUEST, text).into_response()
}

/// Whether a Host header (with or without a port) is an IP address or one of the names. An IP
/// address is safe, because no web page can have it under another name. A name without its domain
/// means the same host.
fn is_own_host(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port))
            if port.bytes().all(|byte| byte.is_ascii_digit()) && !name.ends_with(':') =>
        {
            name
        }
        _ => host,
    };
    let name = name.trim_matches(['[', ']']);

    let matches = |known: &str| {
        known.eq_ignore_ascii_case(name)
            || known.split_once('.').is_some_and(|(host, _)| host.eq_ignore_ascii_case(name))
    };
    name.eq_ignore_ascii_case("localhost")
        || name.parse::<std::net::IpAddr>().is_ok()
        || names.iter().any(|known| matches(known.trim_matches(['[', ']'])))
}

#[derive(Deserialize)]
struct Verbose {
    verbose: Option<String>,
}

async fn readyz(State(service): State<HttpService>, Query(query): Query<Verbose>) -> Response {
    let active = service.context.active();
    let known = active.as_ref().is_some_and(|active| {
        active.handle.leadership().borrow().leader.is_some() && active.reader.in_service()
    });
    let deadline = Instant::now() + READY_DEADLINE;
    let answers = match &active {
        Some(active) => active.reader.would_answer(deadline).await,
        None => false,
    };
    let has_recipes = match &active {
        Some(active) => !admin::recipes::awaits_standard(&service.context, active, deadline).await,
        None => false,
    };

    // Whether the node has applied all that it knows to be committed, except for entries in
    // progress.
    let caught_up = active.as_ref().is_some_and(|active| {
        let now = active.handle.metrics();
        now.committed.saturating_sub(now.applied) < 10_000
    });

    let checks = [
        ("initialised", active.is_some()),
        ("leader", known),
        ("caught_up", caught_up),
        ("answers_reads", answers),
        ("standard_recipes", has_recipes),
        ("not_draining", !service.context.closing().is_cancelled()),
    ];
    let ready = checks.iter().all(|(_, good)| *good);
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };

    let mut text = String::new();
    if query.verbose.is_some() || !ready {
        for (name, good) in checks {
            text += &format!("[{}] {name}\n", if good { '+' } else { '-' });
        }
    }
    if let Some(reason) = service.context.waits_for().filter(|_| !ready) {
        text += &format!("{reason}\n");
    }
    text += if ready { "ok\n" } else { "not ready\n" };
    (code, text).into_response()
}

/// The same page as on ZooKeeper's AdminServer.
async fn commands() -> Html<String> {
    let link = |name: &&str| format!("<a href=\"/commands/{name}\">{name}</a><br>\n");
    Html(zookeeper::commands::COMMANDS.iter().map(link).collect())
}

async fn command(
    State(service): State<HttpService>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Path(name): Path<String>,
) -> Response {
    let permitted = match admin::access::requester(&service.context, &caller, &headers).await {
        Ok(sender) => admin::access::permit(&service.context, &sender, Permission::Sessions).await,
        Err(error) => Err(error),
    };
    if let Err(error) = &permitted
        && zookeeper::commands::is_private(&name)
    {
        let error = json!({"command": name, "error": error.to_string()});
        return (StatusCode::FORBIDDEN, Json(error)).into_response();
    }

    let Some(active) = service.context.active() else {
        let error = "this node belongs to no cluster yet";
        return (StatusCode::SERVICE_UNAVAILABLE, Json(json!({"command": name, "error": error})))
            .into_response();
    };

    match zookeeper::commands::answer(&active.zookeeper, &name, permitted.is_ok()).await {
        Some(answer) => Json(answer).into_response(),
        None => {
            let error = format!("Unknown command: {name}; /commands lists those that are known");
            (StatusCode::NOT_FOUND, Json(json!({"command": name, "error": error}))).into_response()
        }
    }
}

/// OpenMetrics for clients that accept it, else Prometheus' older text format, which every
/// collector reads.
async fn metrics_text(State(service): State<HttpService>, headers: HeaderMap) -> Response {
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let is_open = accepted.into_iter().any(|value| value.contains("application/openmetrics-text"));
    let text = metrics::encode(
        health::numbers::numbers(&service.context).await,
        service.context.meters().clone(),
    );
    let (kind, text) = if is_open {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", text)
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", metrics::to_text_format(&text))
    };
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

/// Leads browsers to the console. Other clients get the state of the node as text.
async fn index(State(service): State<HttpService>, headers: HeaderMap) -> Response {
    let accepted =
        headers.get(header::ACCEPT).and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
    if service.context.options().console && accepted.contains("text/html") {
        return Redirect::to("console/overview").into_response();
    }
    let state = match health::status::status(&service.context).await {
        Ok(status) if status.healthy => format!("in service, node {} leads", status.leader),
        Ok(status) if status.warnings.is_empty() => "not in service".into(),
        Ok(status) => format!("not in service: {}", status.warnings.join("; ")),
        Err(error) => error.to_string(),
    };

    let paths = "/v1/status\n/readyz?verbose\n/metrics\n/commands\n";
    let console = if service.context.options().console { "/console\n" } else { "" };
    format!("Quorate {}\nThis node is {state}.\n\n{console}{paths}", env!("CARGO_PKG_VERSION"))
        .into_response()
}

async fn status(State(service): State<HttpService>) -> Response {
    match health::status::status(&service.context).await {
        Ok(status) => {
            let mut value = status_value(&status);
            // Two members have the same data if their digests at the same zxid are equal.
            for (row, member) in
                value["members"].as_array_mut().into_iter().flatten().zip(&status.members)
            {
                row["digest"] = member.digest.as_str().into();
                row["digest_zxid"] = id(member.digest_zxid);
            }
            Json(value).into_response()
        }
        Err(error) => refuse(error),
    }
}

#[derive(Deserialize)]
struct ReadQuery {
    path: Option<String>,
    local: Option<bool>,
    after: Option<String>,
    limit: Option<u32>,
    prefix: Option<String>,
    stats: Option<bool>,
}

async fn znode(
    State(service): State<HttpService>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Query(query): Query<ReadQuery>,
) -> Response {
    let path = query.path.clone().unwrap_or_else(|| "/".into());
    match read(&service, (caller, headers), &query, Read::Get(path.clone())).await {
        Ok((Answer::Node { data: found, stat: about }, zxid)) => {
            let (value, encoding) = data(found.as_deref());
            let body = json!({
                "path": path,
                "data": value,
                "encoding": encoding,
                "stat": stat(&about),
                "zxid": id(zxid),
            });
            Json(body).into_response()
        }
        other => refuse(unexpected_answer(other)),
    }
}

async fn children(
    State(service): State<HttpService>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Query(query): Query<ReadQuery>,
) -> Response {
    let path = query.path.clone().unwrap_or_else(|| "/".into());
    let list = ListChildren {
        path: path.clone(),
        after: query.after.clone(),
        limit: query.limit.unwrap_or(0),
        prefix: query.prefix.clone(),
        with_stat: query.stats.unwrap_or(false),
        ..ListChildren::default()
    };

    match read(&service, (caller, headers), &query, Read::Children(list.clone())).await {
        Ok((Answer::Children { entries, stat: about, more }, zxid)) => {
            let names: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
            let mut body = json!({
                "path": path,
                "children": names,
                "more": more,
                "stat": stat(&about),
                "zxid": id(zxid),
            });
            if list.with_stat {
                // In the same order; null for a child that the caller may not read.
                body["stats"] = entries.iter().map(|entry| entry.stat.as_ref().map(stat)).collect();
            }
            Json(body).into_response()
        }
        other => refuse(unexpected_answer(other)),
    }
}

/// Reads with the identities that the client's address, its certificate and the credentials in the
/// headers give.
async fn read(
    service: &HttpService,
    (caller, headers): (Caller, HeaderMap),
    query: &ReadQuery,
    read: Read,
) -> Result<(Answer, u64), RequestError> {
    let active = service.context.require_active()?;
    let sender = admin::access::requester(&service.context, &caller, &headers).await;
    let sender = sender.inspect_err(|error| {
        log_refusal(service, &caller, &caller.identities().unwrap_or_default(), "", error.code)
    })?;

    if !query.local.unwrap_or(false) {
        active.reader.barrier(Instant::now() + READ_DEADLINE).await?;
    }
    let subject = Subject { session: None, identities: sender.identities.clone() };
    let view = active.reader.view(Instant::now() + READ_DEADLINE).await?;

    let path = query.path.as_deref().unwrap_or("/");
    let answer = view.query(&subject, &read);
    answer.map(|answer| (answer, view.zxid().0)).map_err(|Refusal { code, .. }| {
        if code != Code::NoAuth {
            return RequestError::new(code, format!("{path}: {}", code.text()));
        }
        log_refusal(service, &caller, &sender.identities, path, code);
        let missing = view.access().missing(&sender.identities, &needs_of_read(&read));
        RequestError::new(code, explain(&sender.identities, missing.as_ref(), path))
    })
}

/// Writes a refused read to the audit log.
fn log_refusal(
    service: &HttpService,
    caller: &Caller,
    identities: &[Identity],
    path: &str,
    code: Code,
) {
    let event = if code == Code::NoAuth { audit::Event::Denied } else { audit::Event::AuthFailed };
    let address = &*caller.address;
    let refused = Some(code);
    let zxid = Zxid(0);
    let entry = audit::Entry { event, identities, address, action: "http", path, refused, zxid };
    service.context.meters().audit.log(entry);
}

fn unexpected_answer(result: Result<(Answer, u64), RequestError>) -> RequestError {
    result.err().unwrap_or_else(|| {
        RequestError::new(
            Code::DataInconsistency,
            "the state returned an answer of another \
                                                                          kind",
        )
    })
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::NoNode
        | Code::NotFound
        | Code::UnknownInstance
        | Code::UnknownMethod
        | Code::UnknownSession => StatusCode::NOT_FOUND,
        Code::NoAuth | Code::AuthFailed => StatusCode::FORBIDDEN,
        Code::BadArguments | Code::TooLarge | Code::RecipeFailed => StatusCode::BAD_REQUEST,
        Code::BadVersion
        | Code::Conflict
        | Code::StaleFence
        | Code::NodeExists
        | Code::NotEmpty => StatusCode::CONFLICT,
        Code::NoLeader
        | Code::Closing
        | Code::Overloaded
        | Code::Behind
        | Code::NotInitialized
        | Code::ConnectionLoss
        | Code::OperationTimeout => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Returns the response for a request that was not carried out.
pub(crate) fn refuse(error: RequestError) -> Response {
    let body = json!({
        "error": {"code": error.code.name(), "number": error.code.number(), "detail": error.detail},
    });
    (http_status(error.code), Json(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_are_answered() {
        let names = ["db1.example".to_owned(), "10.0.0.5".to_owned()];
        for host in [
            "localhost:9181",
            "127.0.0.1",
            "[::1]:9181",
            "DB1.example:80",
            "db1:9181",
            "10.0.0.6:9181",
        ] {
            assert!(is_own_host(host, &names), "{host}");
        }
        for host in
            ["evil.example:9181", "localhost.evil.example", "10.0.0.6.evil.example", "", ":9181"]
        {
            assert!(!is_own_host(host, &names), "{host}");
        }
    }
}
