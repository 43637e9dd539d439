//! Serves the embedded UI. It keeps its own routes in the URL's fragment, so it needs only one page.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

use axum::response::{IntoResponse as _, Response};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use http::{HeaderMap, Method, StatusCode, Uri};

use crate::failure::Failure;

macro_rules! bundled {
    ($name:literal) => {
        include_bytes!(concat!(env!("OUT_DIR"), "/assets/", $name))
    };
}

/// The path, content type and content of each file that `build.rs` writes.
static ASSETS: [(&str, &str, &[u8]); 4] = [
    ("/", "text/html; charset=utf-8", bundled!("index.html")),
    ("/app.js", "text/javascript; charset=utf-8", bundled!("app.js")),
    ("/app.css", "text/css; charset=utf-8", bundled!("app.css")),
    ("/icon.svg", "image/svg+xml", bundled!("icon.svg")),
];

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    format!("\"{:x}\"", hasher.finish())
});

/// Serves a file, or reports that the path does not exist.
pub(crate) async fn serve(method: Method, uri: Uri, headers: HeaderMap) -> Result<Response, Failure> {
    let asset = ASSETS.iter().find(|(path, ..)| *path == uri.path() && matches!(method, Method::GET | Method::HEAD));
    let not_found = || Failure::invalid(StatusCode::NOT_FOUND, format!("no route for {method} {}", uri.path()));
    let &(_, content_type, content) = asset.ok_or_else(not_found)?;
    let caching = [(ETAG, VERSION.as_str()), (CACHE_CONTROL, "no-cache")];
    if headers.get(IF_NONE_MATCH).is_some_and(|version| version == VERSION.as_str()) {
        return Ok((StatusCode::NOT_MODIFIED, caching).into_response());
    }
    Ok(([(CONTENT_TYPE, content_type)], caching, content).into_response())
}
