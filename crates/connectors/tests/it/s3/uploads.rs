//! The requests of the sink, as seen by a server that stores nothing.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::IntoResponse;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::options_at;
use crate::job::Job;

#[derive(Default)]
struct Seen {
    /// Each request that writes: its method and query, its key and its size.
    requests: Mutex<Vec<(String, String, usize)>>,
    uploads: AtomicUsize,
    /// While this is `true`, single PUTs are not answered.
    holds: watch::Sender<bool>,
    held: AtomicUsize,
}

/// Refuses the last part of the first upload.
async fn answer(State(seen): State<Arc<Seen>>, method: Method, uri: Uri, body: Bytes) -> impl IntoResponse {
    let request = format!("{method} {}", uri.query().unwrap_or_default().trim_end_matches('='));
    if method != Method::GET {
        seen.requests.lock().unwrap().push((request.clone(), uri.path().to_owned(), body.len()));
    }
    let (status, xml) = match request.as_str() {
        "PUT " => {
            seen.held.fetch_add(1, Ordering::SeqCst);
            seen.holds.subscribe().wait_for(|holds| !holds).await.unwrap();
            (StatusCode::OK, String::new())
        }
        "POST uploads" => {
            let id = seen.uploads.fetch_add(1, Ordering::SeqCst);
            (StatusCode::OK, format!("<Result><UploadId>{id}</UploadId></Result>"))
        }
        "PUT partNumber=3&uploadId=0" => (StatusCode::BAD_REQUEST, String::new()),
        _ => (StatusCode::OK, "<Result><ETag>tag</ETag></Result>".to_owned()),
    };
    (status, [("etag", "tag")], xml)
}

fn start(fields: Value, more: Value) -> (Runtime, Arc<Seen>, Job) {
    let (runtime, seen) = (Runtime::new().unwrap(), Arc::<Seen>::default());
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(answer).layer(DefaultBodyLimit::disable()).with_state(seen.clone());
    runtime.spawn(async { axum::serve(listener, router).await });
    (runtime, seen, Job::writing(fields, options_at(&endpoint, "out/", more)))
}

#[test]
fn parts_are_equal_and_a_failed_upload_is_aborted() {
    let (_runtime, seen, mut job) = start(json!({ "text": "text" }), json!({ "format": "text" }));
    job.spec.source["max_record_size"] = "32MiB".into();
    job.feed(&format!("{{\"text\":\"{}\"}}\n", "x".repeat(16 << 20)));
    job.run().unwrap();
    let mut requests = seen.requests.lock().unwrap().clone();
    assert!(requests.iter().all(|request| request.1 == requests[0].1), "a retry keeps the name");
    let parts: Vec<_> = requests.extract_if(.., |request| request.0.starts_with("PUT")).map(|it| it.2).collect();
    assert_eq!(parts, [8 << 20, 8 << 20, 1, 8 << 20, 8 << 20, 1]);
    let others: Vec<_> = requests.iter().map(|request| request.0.as_str()).collect();
    assert_eq!(others, ["POST uploads", "DELETE uploadId=0", "POST uploads", "POST uploadId=1"]);
}

#[test]
fn small_objects_take_one_put_few_are_open_and_rows_are_acked_after_all() {
    let fields = json!({ "at": { "type": "timestamp", "unit": "s" } });
    let (_runtime, seen, mut job) =
        start(fields, json!({ "format": "parquet", "partition": { "field": "at", "by": "day" } }));
    seen.holds.send_replace(true);
    job.feed(&(0..200).map(|day| format!("{{\"at\":{}}}\n", day * 86_400)).collect::<String>());
    job.start();
    job.wait_until("a report", |job| job.problem("sink").is_some_and(|it| it.contains("has not answered")));
    assert!((1..=4).contains(&seen.held.load(Ordering::SeqCst)));
    assert_eq!(job.metric("acked"), Some(0));

    seen.holds.send_replace(false);
    job.wait().unwrap();
    let requests = seen.requests.lock().unwrap();
    assert_eq!((job.metric("acked"), requests.len()), (Some(200), 200));
    assert!(requests.iter().all(|request| request.0 == "PUT "));
}
