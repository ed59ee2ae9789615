//! [`Change`]: a request by which a user changes something.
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
    extract::{FromRequest, FromRequestParts, Request},
    http::{HeaderMap, Uri, header},
};
use quorate_client::Client;
use quorate_common::error::RequestError;
use quorate_model::Code;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

use super::{Answer, Console, Refused, Visitor, bad_request, client};

/// The header that repeats the secret.
const CSRF: &str = "x-quorate-csrf";

/// Maximum size of a request, in bytes: a value of 1 MiB in base64, or as text with escaped
/// characters.
const REQUEST_MAX_BYTES: usize = 4 << 20;

/// Maximum time for a request to arrive.
const REQUEST_DEADLINE: Duration = Duration::from_secs(15);

/// Number of changes that are received or made at the same time.
pub(super) const AT_ONCE: usize = 8;

/// A change that the console's own page has sent.
pub(super) struct Change<T> {
    pub(super) console: Console,
    pub(super) visitor: Visitor,
    pub(super) request: T,
    _permit: OwnedSemaphorePermit,
}

impl<T: DeserializeOwned> FromRequest<Console> for Change<T> {
    type Rejection = Refused;

    async fn from_request(request: Request, console: &Console) -> Result<Self, Refused> {
        let permit = begin(console)?;
        let (mut parts, body) = request.into_parts();
        let Ok(visitor) = Visitor::from_request_parts(&mut parts, console).await;
        let request = receive(console, &visitor.headers, body).await?;
        Ok(Self { console: console.clone(), visitor, request, _permit: permit })
    }
}

impl<T> Change<T> {
    /// Makes the change with a client that acts for its sender, in a session of its own.
    pub(super) async fn make<F: Future<Output = Result<Value, Refused>>>(
        self,
        change: impl FnOnce(Client, T) -> F,
    ) -> Answer {
        self.make_in(None, change).await
    }

    /// As [`Change::make`], in an isolated namespace if one is named.
    pub(super) async fn make_in<F: Future<Output = Result<Value, Refused>>>(
        self,
        namespace: Option<&str>,
        change: impl FnOnce(Client, T) -> F,
    ) -> Answer {
        let client = client::writer_in(&self.console.context, &self.visitor, namespace).await?;
        let done = change(client.clone(), self.request).await;
        client.close().await;
        done.map(Json)
    }
}

/// Whether a request comes from a page of this port, or from a program that is no browser.
fn is_own_page(headers: &HeaderMap) -> bool {
    // The browser knows best, also behind a proxy that changes the header Host. It says so only
    // with TLS, and to its own machine.
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return true };

    let origin = Uri::try_from(origin.as_bytes()).unwrap_or_default();
    let host = headers.get(header::HOST).map_or(&[][..], |host| host.as_bytes());
    origin.authority().is_some_and(|own| host.eq_ignore_ascii_case(own.as_str().as_bytes()))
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
             header on with its port, in nginx by `proxy_set_header Host $http_host`",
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
        let behind_proxy = [("host", "db1"), ("origin", "https://db1:8443")];
        assert!(check(&[behind_proxy[0], behind_proxy[1], ("sec-fetch-site", "same-origin")]));
        assert!(!check(&[host, ("origin", "http://db1:9181"), ("sec-fetch-site", "same-site")]));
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
