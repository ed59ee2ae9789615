//! CORS for OFREP and settings: which web pages may use them.
//!
//! Pages on this machine and those in `flags.origins` may, or for settings and on the listener for
//! devices those in `devices.origins`. Browsers send no cookies and no
//! certificates of their own here: a page sends a token, or has the permissions of its user's
//! address. Not here: any other path of the HTTP port.

use std::sync::Arc;

use axum::{
    extract::{ConnectInfo, Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use quorate_common::auth::Caller;

use crate::node::NodeContext;

/// How long a browser may use the answer to a preflight request, in seconds; browsers have limits
/// of their own.
const PREFLIGHT_MAX_AGE: HeaderValue = HeaderValue::from_static("7200");

/// Answers preflight requests, and adds the headers of CORS to the other responses.
pub(crate) async fn answer(
    State(context): State<Arc<NodeContext>>,
    request: Request,
    next: Next,
) -> Response {
    let origin = request.headers().get(header::ORIGIN).cloned();
    let is_preflight = request.method() == Method::OPTIONS;
    let requested = request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    let caller = request.extensions().get::<ConnectInfo<Caller>>();
    let is_for_devices = request.uri().path().starts_with("/v1/settings/")
        || caller.is_some_and(|caller| caller.is_device());
    let (listed, what, key) = if is_for_devices {
        (&context.options().devices.origins, "use settings and flags", "devices.origins")
    } else {
        (&context.options().flag_origins, "read flags", "flags.origins")
    };
    let allowed = origin.filter(|origin| may_read(origin, listed));

    let mut response = match (is_preflight, &allowed) {
        (false, _) => next.run(request).await,
        (true, Some(_)) => StatusCode::NO_CONTENT.into_response(),
        (true, None) => {
            let text = format!(
                "pages of this origin may not {what} here; add it to {key} in the node's \
                 configuration\n"
            );
            (StatusCode::FORBIDDEN, text).into_response()
        }
    };

    let headers = response.headers_mut();
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    if let Some(origin) = allowed {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        if is_preflight {
            allow_request(headers, requested);
        } else {
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("etag"));
        }
    }
    response
}

/// Allows the headers that the page asks for, because libraries for tracing add their own.
fn allow_request(headers: &mut HeaderMap, requested: Option<HeaderValue>) {
    let usual = HeaderValue::from_static("authorization, content-type, if-none-match");
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, usual);
    if let Some(requested) = requested {
        headers.append(header::ACCESS_CONTROL_ALLOW_HEADERS, requested);
    }
    headers.append(header::VARY, header::ACCESS_CONTROL_REQUEST_HEADERS.into());
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE);
}

/// Whether pages of this origin may read flags.
fn may_read(origin: &HeaderValue, listed: &[String]) -> bool {
    let Ok(origin) = origin.to_str() else { return false };
    listed.iter().any(|listed| listed == "*" || listed == origin) || is_local(origin)
}

fn is_local(origin: &str) -> bool {
    let is_http = origin.starts_with("http://") || origin.starts_with("https://");
    let host = origin.parse::<Uri>().ok().and_then(|origin| origin.host().map(str::to_owned));
    is_http && host.is_some_and(|host| ["localhost", "127.0.0.1", "[::1]"].contains(&host.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_on_this_machine_and_listed_ones_may_read_flags() {
        let may = |origin: &'static str, listed: &[&str]| {
            let listed: Vec<String> = listed.iter().map(|&one| one.to_owned()).collect();
            may_read(&HeaderValue::from_static(origin), &listed)
        };

        for local in [
            "http://localhost",
            "https://localhost:8443",
            "http://127.0.0.1:3000",
            "http://[::1]:3000",
        ] {
            assert!(may(local, &[]), "{local}");
        }

        for other in [
            "https://app.example",
            "http://localhost.evil.example",
            "http://localhost@evil.example",
            "null",
            "",
        ] {
            assert!(!may(other, &["https://other.example"]), "{other}");
            assert!(may(other, &["*"]), "{other}");
        }

        assert!(may("https://app.example", &["https://app.example"]));
        assert!(!may("http://app.example", &["https://app.example"]));
        assert!(!may("https://app.example:444", &["https://app.example"]));
    }
}
