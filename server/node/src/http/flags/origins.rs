//! CORS for OFREP: which web pages may read flags.
//!
//! Pages on this machine and those in `flags.origins` may. Browsers send no cookies and no
//! certificates of their own here: a page sends a token, or has the permissions of its user's
//! address. Not here: any other path of the HTTP port.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

use crate::node::NodeContext;

/// How long a browser may use the answer to a preflight request, in seconds; browsers have limits
/// of their own.
const PREFLIGHT_MAX_AGE: HeaderValue = HeaderValue::from_static("7200");

/// Answers preflight requests, and adds the headers of CORS to the other responses.
pub(super) async fn answer(
    State(context): State<Arc<NodeContext>>,
    request: Request,
    next: Next,
) -> Response {
    let origin = request.headers().get(header::ORIGIN).cloned();
    let is_preflight = request.method() == Method::OPTIONS;
    let allowed = origin.filter(|origin| may_read(origin, &context.options().flag_origins));

    let mut response = match (is_preflight, &allowed) {
        (false, _) => next.run(request).await,
        (true, Some(_)) => StatusCode::NO_CONTENT.into_response(),
        (true, None) => {
            let text = "pages of this origin may not read flags here; add it to flags.origins in \
                the node's configuration\n";
            (StatusCode::FORBIDDEN, text).into_response()
        }
    };

    let headers = response.headers_mut();
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    if let Some(origin) = allowed {
        allow(headers, origin, is_preflight);
    }
    response
}

fn allow(headers: &mut HeaderMap, origin: HeaderValue, is_preflight: bool) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    if is_preflight {
        let allowed = HeaderValue::from_static("authorization, content-type, if-none-match");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE);
    } else {
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("etag"));
    }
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
