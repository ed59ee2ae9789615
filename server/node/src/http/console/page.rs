//! The files of the page, which are part of the binary.
//!
//! Every screen has the same HTML; `page/main.js` shows the screen of the address. Browsers keep
//! the files, and ask by their ETag whether they have changed. Not here: data.

use axum::{
    extract::Path,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
};
use xxhash_rust::xxh3::xxh3_128;

const HTML: &[u8] = include_bytes!("page/index.html");

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Name, type and content of the other files.
const ASSETS: &[(&str, &str, &[u8])] = &[
    ("style.css", "text/css; charset=utf-8", include_bytes!("page/style.css")),
    ("icon.svg", "image/svg+xml", include_bytes!("page/icon.svg")),
    ("main.js", SCRIPT, include_bytes!("page/main.js")),
    ("api.js", SCRIPT, include_bytes!("page/api.js")),
    ("dom.js", SCRIPT, include_bytes!("page/dom.js")),
    ("text.js", SCRIPT, include_bytes!("page/text.js")),
    ("parts.js", SCRIPT, include_bytes!("page/parts.js")),
    ("dialogs.js", SCRIPT, include_bytes!("page/dialogs.js")),
    ("cluster.js", SCRIPT, include_bytes!("page/cluster.js")),
    ("tree.js", SCRIPT, include_bytes!("page/tree.js")),
    ("value.js", SCRIPT, include_bytes!("page/value.js")),
    ("sessions.js", SCRIPT, include_bytes!("page/sessions.js")),
    ("recipes.js", SCRIPT, include_bytes!("page/recipes.js")),
    ("partitions.js", SCRIPT, include_bytes!("page/partitions.js")),
    ("metrics.js", SCRIPT, include_bytes!("page/metrics.js")),
];

/// Leads to the first screen.
pub(super) async fn start() -> Redirect {
    Redirect::to("/console/cluster")
}

/// Returns the page for any screen.
pub(super) async fn page(headers: HeaderMap) -> Response {
    file("text/html; charset=utf-8", HTML, &headers)
}

/// Returns one of the other files.
pub(super) async fn asset(Path(name): Path<String>, headers: HeaderMap) -> Response {
    match ASSETS.iter().find(|(known, ..)| *known == name) {
        Some((_, kind, content)) => file(kind, content, &headers),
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
        assert!(bytes < 150_000, "{bytes} bytes, even without compression");
        let html = String::from_utf8_lossy(HTML);
        for (name, ..) in ASSETS {
            assert!(
                html.contains(&format!("/console/assets/{name}")),
                "{name} is not loaded ahead"
            );
        }
        for text in all.iter().map(|content| String::from_utf8_lossy(content)) {
            assert!(!text.contains("innerHTML") && !text.contains("https://"), "{text}");
        }
    }
}
