//! Cases for invalid options. Nothing here connects.

use serde_json::{Value, json};
use squall_connectors::bluesky::BlueskyOptions;
use squall_connectors::ingest::IngestOptions;
use squall_connectors::registry::SourceConnector;
use squall_connectors::sse::SseOptions;
use squall_connectors::websocket::WebSocketOptions;

use crate::job::with;

/// Returns the keys of the invalid options.
fn invalid<T: SourceConnector>(options: Value) -> Vec<String> {
    let options: T = serde_json::from_value(with(json!({ "fields": { "id": "int" } }), options)).unwrap();
    options.check().err().unwrap_or_default().into_iter().map(|error| error.key).collect()
}

#[test]
fn subscribing_sources_report_every_invalid_option() {
    let options = json!({ "url": "http://127.0.0.1", "headers": { "a b": "c" }, "timeout": "0s" });
    assert_eq!(invalid::<WebSocketOptions>(options), ["url", "headers.a b", "timeout"]);
    assert_eq!(
        invalid::<SseOptions>(json!({ "url": "ws://127.0.0.1", "idle_timeout": "2h" })),
        ["url", "idle_timeout"]
    );
    let options = json!({ "start": "soon", "collections": ["posts", "app.*.post"], "dids": ["example.org"] });
    assert_eq!(invalid::<BlueskyOptions>(options), ["start", "collections", "collections", "dids"]);
    assert_eq!(invalid::<BlueskyOptions>(json!({ "collections": vec!["a.b.*"; 101] })), ["collections"]);
}

#[test]
fn a_public_address_needs_a_token_and_the_limits_must_fit() {
    for (options, expected) in [
        (json!({ "listen": "127.0.0.1:0" }), &[][..]),
        (json!({ "listen": "0.0.0.0:8080", "token": "t" }), &[]),
        (json!({ "listen": "[::]:8080", "allow_anonymous": true }), &[]),
        (json!({ "listen": "0.0.0.0:8080" }), &["listen"]),
        (json!({ "listen": "8080", "token": "t", "allow_anonymous": true }), &["listen", "allow_anonymous"]),
        (json!({ "listen": "127.0.0.1:0", "max_body_size": "17MiB", "format": "csv" }), &["max_body_size", "format"]),
        (json!({ "listen": "127.0.0.1:0", "max_pending_size": "2GiB" }), &["max_pending_size"]),
    ] {
        assert_eq!(invalid::<IngestOptions>(options), expected);
    }
}
