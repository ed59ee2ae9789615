//! [`Endpoint`]: sends one request of the settings protocol, with the client's credentials.
//!
//! Not here: which host to try next, and when (`sync.rs`, `users.rs`).

use std::{io, sync::Arc, time::Duration};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use quorate_model::Code;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use super::protocol::{check_app, code_named};
use crate::{
    client::Client,
    transport::{describe, http::HttpConnection},
    types::{
        connect::Connect,
        error::{Error, Result},
        hosts::TOKEN,
        tls,
    },
};

/// Time for a connection with its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a response, besides the time that the request asks the node to wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings of one app, at the hosts of a client.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) client: Client,
    /// The name of the app, after the client's namespace.
    pub(super) app: String,
}

/// One request.
pub(super) struct Call {
    pub(super) host: String,
    pub(super) action: &'static str,
    pub(super) body: String,
    /// Replaces the client's own credentials.
    pub(super) token: Option<String>,
    pub(super) wait: Duration,
}

/// A connection that is kept between requests, with its host.
pub(super) type Kept = Option<(String, HttpConnection)>;

impl Endpoint {
    /// Errors: `BadArguments` for a name that no app can have.
    pub(super) fn new(client: &Client, app: &str) -> Result<Self> {
        let full = client.namespace().into_iter().chain([app]).collect::<Vec<_>>().join(":");
        check_app(app).and(check_app(&full)).map_err(|(_, text)| Error::argument("app", text))?;
        Ok(Self { client: client.clone(), app: full })
    }

    /// Returns the client's own token, if it has one.
    pub(super) fn own_token(&self) -> Result<Option<String>> {
        let access = &self.client.inner.devices;
        if let Some(file) = &access.token_file {
            return file.read().map(Some);
        }
        let token = access.credentials.iter().find(|(scheme, _)| scheme == TOKEN);
        Ok(token.map(|(_, secret)| String::from_utf8_lossy(secret).into_owned()))
    }

    /// Sends a request. A connection that was kept may have been closed meanwhile, so a request
    /// that fails on it is repeated on a new one.
    ///
    /// Errors: what the node refuses; `ConnectionLoss`; `Unimplemented` if the host doesn't serve
    /// settings.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        kept: &mut Kept,
        call: &Call,
    ) -> Result<T> {
        let token = call.token.clone().map_or_else(|| self.own_token(), |token| Ok(Some(token)))?;
        let mut connector = self.client.inner.devices.connector.clone();
        if token.is_some() {
            connector = tls::for_token(connector);
        }

        let mut reused = kept.take().filter(|(host, _)| *host == call.host);
        loop {
            let is_new = reused.is_none();
            let request = self.request(call, token.as_deref())?;
            let open = reused.take().map(|(_, connection)| connection);
            match exchange(&connector, open, request, call).await {
                Ok((connection, status, body)) => {
                    *kept = Some((call.host.clone(), connection));
                    return decode(&call.host, status, &body);
                }
                Err(error)
                    if error.kind() == io::ErrorKind::InvalidData && !connector.is_encrypted() =>
                {
                    return Err(no_settings(&call.host, &describe(&error)));
                }
                Err(error) if is_new || error.kind() == io::ErrorKind::TimedOut => {
                    return Err(Error::not_done(
                        Code::ConnectionLoss,
                        &call.host,
                        describe(&error),
                    ));
                }
                Err(_) => {}
            }
        }
    }

    fn request(&self, call: &Call, token: Option<&str>) -> Result<http::Request<String>> {
        let mut request = http::Request::post(format!("/v1/settings/{}/{}", self.app, call.action))
            .header(CONTENT_TYPE, "application/json");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        for (scheme, secret) in &self.client.inner.devices.credentials {
            if scheme == "digest" && call.token.is_none() {
                request =
                    request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(secret)));
            }
        }

        let unfit =
            |_| Error::never(Code::AuthFailed, "token", "it has characters that no token has");
        request.body(call.body.clone()).map_err(unfit)
    }
}

async fn exchange(
    connector: &Arc<dyn Connect>,
    open: Option<HttpConnection>,
    request: http::Request<String>,
    call: &Call,
) -> io::Result<(HttpConnection, u16, Vec<u8>)> {
    let mut connection = match open {
        Some(connection) => connection,
        None => timeout(CONNECT_TIMEOUT, HttpConnection::open(&**connector, &call.host)).await??,
    };
    let (status, body) = timeout(RESPONSE_TIMEOUT + call.wait, connection.send(request)).await??;
    Ok((connection, status, body))
}

fn decode<T: DeserializeOwned>(host: &str, status: u16, body: &[u8]) -> Result<T> {
    if status == 200 {
        return serde_json::from_slice(body).map_err(|error| no_settings(host, &error.to_string()));
    }

    let refusal: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |field: &str| refusal["error"][field].as_str();
    Err(match (text("code"), status) {
        (Some(code), _) => {
            let detail = text("detail").unwrap_or_default().into();
            Error::refused(code_named(code).into(), String::new(), detail)
        }
        // A proxy has answered.
        (None, 429) => Error::not_done(Code::Throttled, host, ""),
        (None, 500..) => Error::not_done(Code::ConnectionLoss, host, format!("status {status}")),
        (None, _) => no_settings(host, &format!("status {status}")),
    })
}

fn no_settings(host: &str, why: &str) -> Error {
    let text =
        format!("no settings are served here ({why}); nodes have them from version 0.2.0 on");
    Error::never(Code::Unimplemented, host, text)
}

/// Returns the subject that a JWT names, without verifying it; `None` for other tokens.
pub(super) fn subject_of(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.trim().split('.').nth(1)?).ok()?;
    Some(serde_json::from_slice::<Value>(&claims).ok()?["sub"].as_str()?.into())
}
