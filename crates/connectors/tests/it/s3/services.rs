//! Keys, storage classes and missing operations that the real test server cannot reproduce.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::options_at;
use crate::job::{Job, id_lines, ids, with};

/// A bucket without `DeleteObjects`, whose listings have two keys per page.
///
/// Objects named `archived` and `vanishing` are listed but cannot be read. Downloads of `flaky` break after 20 bytes.
/// A page that ends with `tokenless` has no continuation token.
#[derive(Default)]
struct Bucket {
    objects: Mutex<BTreeMap<String, Bytes>>,
    denies_deletes: AtomicBool,
    downloads: AtomicUsize,
}

fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}

fn listing(objects: &BTreeMap<String, Bytes>, query: &str) -> Response {
    let parameter =
        |name| query.split('&').find_map(|it| it.strip_prefix(name)).unwrap_or_default().replace("%2F", "/");
    let (prefix, after) = (parameter("prefix="), parameter("continuation-token="));
    let page: Vec<_> = objects.iter().filter(|(key, _)| key.starts_with(&prefix) && **key > after).take(2).collect();
    let mut xml = String::new();
    for (key, content) in &page {
        let (size, time) = (content.len(), "<LastModified>2026-01-01T00:00:00.000Z</LastModified>");
        xml += &format!("<Contents><Key>{key}</Key><Size>{size}</Size><ETag>tag</ETag>{time}</Contents>");
    }
    if let Some((key, _)) = page.get(1) {
        xml += "<IsTruncated>true</IsTruncated>";
        if !key.ends_with("tokenless") {
            xml += &format!("<NextContinuationToken>{key}</NextContinuationToken>");
        }
    }
    format!("<ListBucketResult>{xml}</ListBucketResult>").into_response()
}

/// Sends the start of a range, and then breaks the connection.
fn broken_download(content: &Bytes, headers: &HeaderMap) -> Response {
    let range = headers.get("range").map(|range| range.to_str().unwrap()["bytes=".len()..].trim_end_matches('-'));
    let rest = content.slice(range.map_or(0, |from| from.parse().unwrap())..);
    let pieces = [Ok(rest.slice(..rest.len().min(20))), Err(std::io::Error::other("broken"))];
    let pieces = futures_util::stream::iter(pieces).take(1 + usize::from(rest.len() > 20)).then(async |piece| {
        // The server sends its buffer when the body is pending.
        tokio::task::yield_now().await;
        piece
    });
    (StatusCode::PARTIAL_CONTENT, Body::from_stream(pieces)).into_response()
}

async fn answer(
    State(bucket): State<Arc<Bucket>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let (key, mut objects) = (uri.path().splitn(3, '/').nth(2).unwrap_or_default(), bucket.objects.lock().unwrap());
    match method {
        Method::GET if key.is_empty() => listing(&objects, uri.query().unwrap()),
        Method::GET if key.ends_with("archived") => error(StatusCode::FORBIDDEN, "InvalidObjectState"),
        Method::GET if key.ends_with("vanishing") => error(StatusCode::NOT_FOUND, "NoSuchKey"),
        Method::GET if key.ends_with("flaky") => broken_download(&objects[key], &headers),
        Method::GET => {
            bucket.downloads.fetch_add(1, Ordering::SeqCst);
            objects[key].clone().into_response()
        }
        Method::PUT => {
            objects.insert(key.to_owned(), body);
            [("etag", "tag")].into_response()
        }
        Method::DELETE if bucket.denies_deletes.load(Ordering::SeqCst) => error(StatusCode::FORBIDDEN, "AccessDenied"),
        Method::DELETE => {
            objects.remove(key);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => error(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
    }
}

/// Serves objects that have the given ids, and returns the options of the prefix `in/`.
fn serve(objects: &[(&str, &[i64])]) -> (Runtime, Arc<Bucket>, Value) {
    let (runtime, bucket) = (Runtime::new().unwrap(), Arc::<Bucket>::default());
    let objects = objects.iter().map(|(key, ids)| ((*key).to_owned(), id_lines(ids.iter().copied()).into()));
    bucket.objects.lock().unwrap().extend(objects);
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let options = options_at(&format!("http://{}", listener.local_addr().unwrap()), "in/", json!({}));
    let router = axum::Router::new().fallback(answer).with_state(bucket.clone());
    runtime.spawn(async { axum::serve(listener, router).await });
    (runtime, bucket, options)
}

fn reading(options: &Value, more: Value) -> Job {
    Job::reading(with(with(options.clone(), json!({ "fields": { "id": "int" } })), more))
}

#[test]
fn odd_keys_and_broken_downloads_are_read_and_an_archived_object_follows_on_loss() {
    let objects = [("in//a", &[1][..]), ("in/archived", &[0]), ("in/b//c", &[2]), ("in/flaky", &[3, 4, 5, 6, 7])];
    let (_runtime, _, options) = serve(&objects);
    let mut job = reading(&options, json!({}));
    job.run().unwrap();
    assert_eq!((ids(&job.rows()), job.metric("source.lost")), (Vec::from_iter(1..8), Some(1)));
    assert!(job.log().contains("in/archived is archived"), "{}", job.log());

    assert!(reading(&options, json!({ "on_loss": "fail" })).run().unwrap_err().contains("in/archived is archived"));
    let mut job = reading(&options, json!({ "on_loss": "fail", "follow": true }));
    job.start();
    job.wait_until("the other objects", |job| job.rows().len() == 7 && job.problem("source").is_some());
}

#[test]
fn objects_are_read_in_order_and_downloaded_once() {
    let objects: Vec<_> = (10..40).map(|id| (format!("in/{id}"), [id])).collect();
    let (_runtime, bucket, options) = serve(&Vec::from_iter(objects.iter().map(|(key, ids)| (&**key, &ids[..]))));
    let mut job = reading(&options, json!({}));
    job.run().unwrap();
    assert_eq!((ids(&job.rows()), bucket.downloads.load(Ordering::SeqCst)), (Vec::from_iter(10..40), 30));
}

#[test]
fn a_listing_that_cannot_be_continued_is_an_error() {
    let (_runtime, _, options) = serve(&[("in/a", &[0]), ("in/tokenless", &[1]), ("in/z", &[2])]);

    let error = reading(&options, json!({})).run().unwrap_err();
    assert!(error.contains("no continuation token"), "{error}");
}

#[test]
fn an_object_that_vanishes_after_the_listing_follows_on_loss() {
    let (_runtime, _, options) = serve(&[("in/vanishing", &[0]), ("in/z", &[1])]);
    assert!(reading(&options, json!({})).run().unwrap_err().contains("on_loss"));
    let mut job = reading(&options, json!({ "on_loss": "skip" }));
    job.run().unwrap();
    assert_eq!((ids(&job.rows()), job.metric("source.lost")), (vec![1], Some(1)));
}

#[test]
fn the_sink_needs_only_single_deletes_and_stops_without_the_permission() {
    for is_denied in [false, true] {
        let (_runtime, bucket, options) = serve(&[]);
        bucket.denies_deletes.store(is_denied, Ordering::SeqCst);
        let mut job = Job::writing(json!({ "id": "int" }), options);
        job.spec.checkpoints = true;
        job.feed(&id_lines(0..3));
        if is_denied {
            assert!(job.run().unwrap_err().contains("AccessDenied"), "{}", job.log());
        } else {
            job.run().unwrap();
            assert!(bucket.objects.lock().unwrap().keys().all(|key| !key.ends_with(".rows")));
        }
    }
}
