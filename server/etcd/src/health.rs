//! The health check of gRPC, and the paths `/health`, `/livez`, `/readyz` and `/version`.
//!
//! They need no credentials. Not here: the node's own checks on its HTTP port.

use std::{future::pending, time::Duration};

use http::{HeaderValue, Response, StatusCode, Uri, header::CONTENT_TYPE};
use quorate_etcd_proto::{
    Code, Format, Status,
    health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus},
};
use serde_json::json;
use tokio::time::timeout;

use crate::{AlarmKind, Body, ETCD_VERSION, Shared, body::Sink, call::Call};

/// The time for the linearizable read of a check.
const READ_DEADLINE: Duration = Duration::from_secs(5);

pub(crate) async fn check(
    _: Call,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if !request.service.is_empty() {
        return Err(Status::new(Code::NotFound, "unknown service"));
    }
    Ok(HealthCheckResponse { status: ServingStatus::Serving.into() })
}

pub(crate) async fn watch(_: Call, request: HealthCheckRequest, sink: Sink) -> Result<(), Status> {
    let is_known = request.service.is_empty();
    let status = if is_known { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
    sink.send(&HealthCheckResponse { status: status.into() }).await?;
    pending().await
}

/// Answers a request that belongs neither to gRPC nor to the JSON gateway.
pub(crate) async fn answer(shared: &Shared, uri: &Uri) -> Response<Body> {
    let has = |parameter: &str| uri.query().unwrap_or("").split('&').any(|pair| pair == parameter);
    match uri.path() {
        "/version" => {
            let version = json!({ "etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION });
            json_response(StatusCode::OK, version.to_string())
        }
        "/health" => {
            let reason = failure(shared, has).await;
            let status = reason.map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE);
            let health = reason.is_none().to_string();
            let text = json!({ "health": health, "reason": reason.unwrap_or("") }).to_string();
            json_response(status, text)
        }
        "/livez" => text_response(StatusCode::OK, "ok"),
        // A full key space can still be read and compacted.
        "/readyz" => match failure(shared, |parameter| parameter == "exclude=NOSPACE").await {
            None => text_response(StatusCode::OK, "ok"),
            Some(reason) => text_response(StatusCode::SERVICE_UNAVAILABLE, reason),
        },
        _ => text_response(StatusCode::NOT_FOUND, "404 page not found"),
    }
}

/// Returns why the node isn't healthy. `has` says whether the query has a parameter.
async fn failure(shared: &Shared, has: impl Fn(&str) -> bool) -> Option<&'static str> {
    for alarm in shared.backend.alarms() {
        match alarm.kind {
            AlarmKind::NoSpace if !has("exclude=NOSPACE") => return Some("ALARM NOSPACE"),
            AlarmKind::Corrupt if !has("exclude=CORRUPT") => return Some("ALARM CORRUPT"),
            _ => {}
        }
    }
    if has("serializable=true") {
        return None;
    }

    if !shared.backend.has_leader() {
        return Some("RAFT NO LEADER");
    }
    match timeout(READ_DEADLINE, shared.backend.barrier()).await {
        Ok(Ok(())) => None,
        _ => Some("RANGE ERROR:etcdserver: request timed out"),
    }
}

fn json_response(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Body::whole(Format::Json, text.into()).into_response();
    *response.status_mut() = status;
    response
}

fn text_response(status: StatusCode, line: &str) -> Response<Body> {
    let mut response = json_response(status, format!("{line}\n"));
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    response
}
