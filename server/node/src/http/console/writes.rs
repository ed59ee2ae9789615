//! What users can change in the console: set a value, close a session, break a lock, return a dead
//! letter to its queue.
//!
//! Each change is made with the identities of its sender (`client.rs`) and is in the audit log as
//! on the client port. Another web page that the user has open can't make changes: a request needs
//! the type `application/json`, an Origin that is this port, and the secret of `/v1/whoami`, which
//! other pages can't read. These are checked before the body is read. Not here: the confirmation by
//! the user, which is the page's.

use std::time::Duration;

use axum::{
    Json,
    body::{Body, to_bytes},
    extract::State,
    http::{HeaderMap, Uri, header},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use quorate_client::Client;
use quorate_common::{
    error::RequestError,
    json::{id, stat},
};
use quorate_model::{Code, SessionId, Zxid};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

use super::{Answer, Console, Refused, Visitor, bad_request, client};
use crate::cluster::admin::{guard, service};

/// The header that repeats the secret.
const CSRF: &str = "x-quorate-csrf";

/// Maximum size of a request, in bytes: a value of 1 MiB in base64, or as text with escaped
/// characters.
const REQUEST_MAX_BYTES: usize = 4 << 20;

/// Maximum time for a request to arrive.
const REQUEST_DEADLINE: Duration = Duration::from_secs(15);

/// Number of changes that are received or made at the same time.
pub(super) const AT_ONCE: usize = 8;

/// Whether a request comes from a page of this port, or from a program that is no browser.
fn is_own_page(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let is_own_site = text("sec-fetch-site").is_none_or(|site| site == "same-origin");
    let is_own_origin = text(header::ORIGIN.as_str()).is_none_or(|origin| {
        let authority = origin
            .parse::<Uri>()
            .ok()
            .and_then(|origin| origin.authority().map(ToString::to_string));
        authority.is_some_and(|own| {
            text(header::HOST.as_str()).is_some_and(|host| host.eq_ignore_ascii_case(&own))
        })
    });
    is_own_site
        && is_own_origin
        && !(headers.contains_key(header::ORIGIN) && text(header::ORIGIN.as_str()).is_none())
}

/// Checks that a change was sent by the console, then reads it.
async fn receive<T: DeserializeOwned>(
    console: &Console,
    headers: &HeaderMap,
    body: Body,
) -> Result<T, Refused> {
    let refused = |detail: &str| Err(RequestError::new(Code::NoAuth, detail).into());
    if !is_own_page(headers) {
        return refused(
            "changes are accepted only from the console's own page; a proxy must pass the Host \
             header on",
        );
    }

    let kind =
        headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind
        .split(';')
        .next()
        .is_none_or(|kind| !kind.trim().eq_ignore_ascii_case("application/json"))
    {
        return Err(bad_request("a change is sent with the header Content-Type: application/json"));
    }

    // Hashes are compared, so that the time doesn't show how much of the secret is right.
    let secret = headers.get(CSRF).map(|secret| Sha256::digest(secret.as_bytes()));
    if secret != Some(Sha256::digest(console.csrf.as_bytes())) {
        return refused(
            "the header X-Quorate-CSRF doesn't have the value of /v1/whoami; reload the page",
        );
    }

    let read = timeout(REQUEST_DEADLINE, to_bytes(body, REQUEST_MAX_BYTES)).await;
    let read = read.map_err(|_| bad_request("the request did not arrive within 15 s"))?;
    let body = read.map_err(|error| {
        bad_request(format!(
            "the request can't be read: {error}; it has at most {REQUEST_MAX_BYTES} bytes"
        ))
    })?;
    serde_json::from_slice(&body)
        .map_err(|error| bad_request(format!("the change can't be read: {error}")))
}

/// Counts a change that is under way until the returned value is dropped.
///
/// Errors: `Overloaded` if there are too many.
fn begin(console: &Console) -> Result<OwnedSemaphorePermit, Refused> {
    let detail = || format!("{AT_ONCE} changes are under way on this node; try again");
    console
        .writes
        .clone()
        .try_acquire_owned()
        .map_err(|_| RequestError::new(Code::Overloaded, detail()).into())
}

#[derive(Deserialize)]
struct Set {
    path: String,
    data: String,
    /// `utf8` or `base64`.
    encoding: String,
    /// The version that the user has seen; without it, any.
    version: Option<i32>,
}

/// Sets the data of a znode.
pub(super) async fn set(State(console): State<Console>, visitor: Visitor, body: Body) -> Answer {
    let _place = begin(&console)?;
    let Set { path, data, encoding, version } = receive(&console, &visitor.headers, body).await?;
    let data = match encoding.as_str() {
        "utf8" => data.into_bytes(),
        "base64" => STANDARD
            .decode(data)
            .map_err(|error| bad_request(format!("data is not base64: {error}")))?,
        other => return Err(bad_request(format!("encoding {other:?}: expected utf8 or base64"))),
    };

    let target = path.clone();
    let set = |client: Client| async move {
        client.set(target, data).version(version.unwrap_or(-1)).await
    };
    let about = client::change(&console.context, &visitor, set).await?;
    Ok(Json(json!({"path": path, "stat": stat(&about)})))
}

#[derive(Deserialize)]
struct CloseSession {
    session: String,
}

/// Ends a session, with the permission `sessions`.
pub(super) async fn close_session(
    State(console): State<Console>,
    visitor: Visitor,
    body: Body,
) -> Answer {
    let _place = begin(&console)?;
    let CloseSession { session } = receive(&console, &visitor.headers, body).await?;
    let session = session
        .parse()
        .map_err(|_| bad_request(format!("{session:?} is not the id of a session")))?;
    let session = SessionId(session);

    let call = "/quorate.v1.Cluster/CloseSession";
    let sender = guard::check(&console.context, &visitor.caller, &visitor.headers, call).await?;
    let closed = service::close_session(&*console.context.require_active()?, session).await;
    let refused = closed.as_ref().err().map(|error| error.code);
    let about = format!("session {session}");
    guard::log_call(&console.context, &visitor.caller, Some(&sender), call, (&about, refused));

    Ok(Json(json!({"session": id(session.0), "zxid": id(closed?)})))
}

#[derive(Deserialize)]
struct BreakLock {
    instance: String,
    key: String,
    reason: String,
    /// The fencing token of the holder that the user has seen.
    token: Option<String>,
}

/// Takes a lock from its holders.
pub(super) async fn break_lock(
    State(console): State<Console>,
    visitor: Visitor,
    body: Body,
) -> Answer {
    let _place = begin(&console)?;
    let BreakLock { instance, key, reason, token } =
        receive(&console, &visitor.headers, body).await?;
    let token = token.map(|token| {
        token.parse().map_err(|_| bad_request(format!("{token:?} is no fencing token")))
    });
    let token = token.transpose()?.map(Zxid);
    let lock = key.clone();
    let take = |client: Client| async move {
        client.lock(lock).on(&instance).take_away(reason, token).await
    };
    let broken = client::change(&console.context, &visitor, take).await?;
    Ok(Json(json!({"key": key, "broken": broken})))
}

#[derive(Deserialize)]
struct Revive {
    instance: String,
    key: String,
    id: String,
}

/// Returns a dead letter to its queue.
pub(super) async fn revive(State(console): State<Console>, visitor: Visitor, body: Body) -> Answer {
    let _place = begin(&console)?;
    let Revive { instance, key, id } = receive(&console, &visitor.headers, body).await?;
    let queue = key.clone();
    let letter = id.clone();
    let revive =
        |client: Client| async move { client.queue(queue).on(&instance).revive(&letter).await };
    client::change(&console.context, &visitor, revive).await?;
    Ok(Json(json!({"key": key, "id": id})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_of_this_port_and_programs_may_change() {
        let check = |pairs: &[(&'static str, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(*name, value.parse().expect("a value"));
            }
            is_own_page(&headers)
        };

        let host = ("host", "db1:9181");
        assert!(check(&[host]), "a program");
        assert!(check(&[host, ("origin", "http://DB1:9181"), ("sec-fetch-site", "same-origin")]));
        for origin in [
            "http://evil.example",
            "http://db1",
            "http://db1:9182",
            "null",
            "",
            "http://db1:9181.evil.example",
        ] {
            assert!(!check(&[host, ("origin", origin)]), "{origin}");
        }
        assert!(
            !check(&[host, ("sec-fetch-site", "cross-site")])
                && !check(&[("origin", "http://db1:9181")])
        );
    }
}
