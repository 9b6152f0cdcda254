//! The style sheet, the script and the icon. They are embedded, and served under a hash of their content.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

#[rustfmt::skip]
const STYLE: &str = concat!(
    include_str!("../../assets/console.css"),
    include_str!("../../assets/components.css"),
    include_str!("../../assets/flow.css"),
    include_str!("../../assets/records.css"),
    include_str!("../../assets/sql.css"),
);

#[rustfmt::skip]
const SCRIPT: &str = concat!(
    include_str!("../../assets/console.js"),
    include_str!("../../assets/records.js"),
    include_str!("../../assets/json.js"),
    include_str!("../../assets/highlight.js"),
    include_str!("../../assets/time.js"),
    include_str!("../../assets/sql.js"),
);

const ICON: &str = include_str!("../../assets/icon.svg");

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    (STYLE, SCRIPT, ICON).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});

/// The path of the directory that holds the files.
pub(super) fn directory() -> String {
    format!("assets/{}", *VERSION)
}

/// Responds with a file. `version` is the hash in the request's path. A request for another hash gets this build's
/// file, so that pages work during a rolling upgrade. That response must not be cached, because it is not the content
/// that its URL names. With the right hash, the content never changes, so it is cached for a year.
pub(super) fn serve(version: &str, file: &str) -> Response {
    let (kind, content) = match file {
        "console.css" => ("text/css; charset=utf-8", STYLE),
        "console.js" => ("text/javascript; charset=utf-8", SCRIPT),
        "icon.svg" => ("image/svg+xml", ICON),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    let caching = if version == *VERSION { "public, max-age=31536000, immutable" } else { "no-store" };
    ([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, caching)], content).into_response()
}
