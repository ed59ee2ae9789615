//! The files of the page, which are part of the binary.
//!
//! Every screen has the same HTML; `page/main.js` shows the screen of the address. Browsers keep
//! the files, and ask by their ETag whether they have changed. Not here: data.

use axum::{
    Router,
    extract::{Path, RawQuery},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use xxhash_rust::xxh3::xxh3_128;

use super::Console;

const HTML: &[u8] = include_bytes!("page/index.html");

/// Lists files of the folder `page` with their content.
macro_rules! assets {
    ($($name:literal,)*) => { &[$(($name, include_bytes!(concat!("page/", $name)))),*] };
}

/// Name and content of the other files.
const ASSETS: &[(&str, &[u8])] = assets![
    "access-changes.js",
    "access.js",
    "address.js",
    "api.js",
    "attention.js",
    "chart.js",
    "cluster.js",
    "dialogs.js",
    "dom.js",
    "flag-changes.js",
    "flags.js",
    "icon.svg",
    "json-text.js",
    "key-changes.js",
    "keys.js",
    "locks.js",
    "main.js",
    "metrics.js",
    "overview.js",
    "partition-changes.js",
    "partitions.js",
    "parts.css",
    "parts.js",
    "queues.js",
    "recipes.js",
    "rules.js",
    "screen.js",
    "sessions.js",
    "settings.js",
    "style.css",
    "text.js",
    "tree.js",
    "value.js",
    "znode-changes.js",
];

/// Returns the routes. All addresses in them and in the page are relative, so that a proxy can
/// serve the console below any path.
pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/console", get(async || Redirect::to("console/overview")))
        .route("/console/", get(async || Redirect::to("overview")))
        .route("/console/assets/{name}", get(asset))
        .route("/console/{*screen}", get(page))
}

/// Returns the page for any screen.
async fn page(
    Path(screen): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    // In a deeper folder, such as `tree/`, the page wouldn't find its files.
    let Some((name, _)) = screen.split_once('/') else {
        return file("text/html; charset=utf-8", HTML, &headers);
    };
    let up = "../".repeat(screen.matches('/').count());
    let name: String = name.chars().filter(char::is_ascii_alphabetic).collect();
    Redirect::to(&format!("{up}{name}?{}", query.unwrap_or_default())).into_response()
}

/// Returns one of the other files.
async fn asset(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    match ASSETS.iter().find(|(known, _)| *known == name) {
        Some((_, content)) => file(kind, content, &headers),
        None => (StatusCode::NOT_FOUND, "the console has no such file; reload the page\n")
            .into_response(),
    }
}

fn file(kind: &'static str, content: &'static [u8], headers: &HeaderMap) -> Response {
    let etag = format!("\"{:032x}\"", xxh3_128(content));
    let is_known =
        headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == etag.as_bytes());
    let caching = [(header::ETAG, etag), (header::CACHE_CONTROL, "no-cache".into())];
    if is_known {
        return (StatusCode::NOT_MODIFIED, caching).into_response();
    }
    (caching, [(header::CONTENT_TYPE, kind)], content).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_small_and_loads_only_its_own_files() {
        let all: Vec<&[u8]> = ASSETS.iter().map(|(.., content)| *content).chain([HTML]).collect();
        let bytes: usize = all.iter().map(|content| content.len()).sum();
        assert!(bytes < 250_000, "{bytes} bytes, even without compression");
        let html = String::from_utf8_lossy(HTML);
        for (name, ..) in ASSETS {
            assert!(html.contains(&format!("\"assets/{name}\"")), "{name} is not loaded ahead");
        }
        for text in all.iter().map(|content| String::from_utf8_lossy(content)) {
            assert!(!text.contains("innerHTML") && !text.contains("https://"), "{text}");
        }
    }
}
