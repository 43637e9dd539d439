//! The HTTP sink.

use std::future::IntoFuture as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use squall_test_servers::Port;

use crate::job::{Job, id_lines, ids, with};

struct Received {
    at: Instant,
    headers: HeaderMap,
    body: String,
    status: u16,
}

/// A server that answers with `status(number of earlier requests, body)`. Status 429 asks for a wait of one second.
struct Server {
    received: Arc<Mutex<Vec<Received>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Server {
    fn start(port: &Port, status: impl Fn(usize, &str) -> u16 + Clone + Send + Sync + 'static) -> Self {
        Self::replying(port, move |earlier, body| (status(earlier, body), "reply".to_owned()))
    }

    fn replying(port: &Port, reply: impl Fn(usize, &str) -> (u16, String) + Clone + Send + Sync + 'static) -> Self {
        let received = Arc::<Mutex<Vec<Received>>>::default();
        let log = Arc::clone(&received);
        let handler = move |headers: HeaderMap, body: String| async move {
            let mut log = log.lock().unwrap();
            let (status, reply) = reply(log.len(), &body);
            log.push(Received { at: Instant::now(), headers, body, status });
            (StatusCode::from_u16(status).unwrap(), [("retry-after", if status == 429 { "1" } else { "0" })], reply)
        };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind(port.address())).unwrap();
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        Self { received, _runtime: runtime }
    }

    fn accepted_ids(&self) -> Vec<i64> {
        let received = self.received.lock().unwrap();
        let batches =
            received.iter().filter(|it| it.status == 200).map(|it| serde_json::from_str::<Vec<Value>>(&it.body));
        ids(&batches.flat_map(Result::unwrap).collect::<Vec<_>>())
    }
}

fn job(port: &Port, fields: Value, options: Value) -> Job {
    Job::writing(fields, with(json!({ "type": "http", "url": format!("http://{}/hunter2", port.address()) }), options))
}

#[test]
fn a_silent_server_is_reported_before_the_request_times_out() {
    let port = Port::reserve();
    let _silent = std::net::TcpListener::bind(port.address()).unwrap();
    let mut job = job(&port, json!({ "id": "int" }), json!({ "timeout": "4s" }));
    job.feed(&id_lines(0..1));
    job.start();
    job.wait_until("the stall to be reported", |job| job.log().contains("no progress for 2s"));
}

#[test]
fn rows_wait_for_a_dead_server_and_are_retried_with_the_same_key() {
    let port = Port::reserve();
    let mut job = job(&port, json!({ "id": "int" }), json!({ "batch_size": 40, "headers": { "X-Token": "t" } }));
    job.feed(&id_lines(0..100));
    job.start();
    job.wait_until("the outage to be reported", |job| {
        job.problem("sink").is_some_and(|it| it.contains("cannot send to"))
    });
    let server = Server::start(&port, |earlier, _| [200, 503, 401, 429].get(earlier).copied().unwrap_or(200));
    job.wait().unwrap();

    assert_eq!(server.accepted_ids(), Vec::from_iter(0..100));
    assert!(!job.log().contains("hunter2"), "{}", job.log());
    let received = server.received.lock().unwrap();
    let key = |index: usize| &received[index].headers["idempotency-key"];
    assert!(key(0) != key(1) && (2..=4).all(|index| key(index) == key(1)));
    assert!(received[4].at - received[3].at >= Duration::from_secs(1), "Retry-After is a lower bound");
    assert!(received.iter().all(|it| it.headers["x-token"] == "t" && it.body.matches("id").count() <= 40));
}

#[test]
fn only_the_rows_that_the_server_refuses_are_rejected() {
    let port = Port::reserve();
    let server = Server::start(&port, |earlier, body| match body.contains(":13}") {
        _ if earlier == 5 => 500,
        true => 400,
        false => 200,
    });
    let mut job = job(&port, json!({ "id": "int" }), json!({}));
    job.feed(&id_lines(0..16));
    job.run().unwrap();
    assert_eq!(server.accepted_ids(), Vec::from_iter((0..16).filter(|id| *id != 13)));
    let rejected = job.rejected();
    assert!(rejected.len() == 1 && rejected[0]["reason"].as_str().unwrap().contains("400 Bad Request"), "{rejected:?}");
}

#[test]
fn rows_are_held_while_the_server_refuses_all_of_them() {
    let (port, is_fixed) = (Port::reserve(), Arc::new(AtomicBool::new(false)));
    let fixed = is_fixed.clone();
    let server = Server::start(
        &port,
        move |_, body| if fixed.load(Ordering::Relaxed) && !body.contains(":13}") { 200 } else { 400 },
    );
    let mut job = job(&port, json!({ "id": "int" }), json!({}));
    job.feed(&id_lines(0..20));
    job.start();
    job.wait_until("the cause", |job| {
        job.problem("sink").is_some_and(|it| it.contains("all refused") && it.contains("reply"))
    });
    is_fixed.store(true, Ordering::Relaxed);
    job.wait().unwrap();
    assert_eq!(server.accepted_ids(), Vec::from_iter((0..20).filter(|id| *id != 13)));
    assert_eq!(job.rejected().len(), 1);
    assert!(server.received.lock().unwrap().iter().all(|it| it.headers["content-length"] == it.body.len().to_string()));
}

#[test]
fn the_first_row_that_a_broken_server_refuses_is_held() {
    let port = Port::reserve();
    let server = Server::start(&port, |earlier, _| if earlier < 3 { 400 } else { 200 });
    let mut job = job(&port, json!({ "id": "int" }), json!({}));
    job.feed(&id_lines(0..1));
    job.run().unwrap();
    assert_eq!((server.accepted_ids(), job.rejected().len()), (vec![0], 0));
}

#[test]
fn rows_that_were_refused_just_before_a_repair_are_sent_again() {
    let port = Port::reserve();
    let server = Server::start(&port, |earlier, _| if earlier < 40 { 422 } else { 200 });
    let mut job = job(&port, json!({ "id": "int" }), json!({}));
    job.feed(&id_lines(0..32));
    job.run().unwrap();
    let mut accepted = server.accepted_ids();
    accepted.sort_unstable();
    assert_eq!((accepted, job.rejected().len()), (Vec::from_iter(0..32), 0));
}

#[test]
fn invalid_rows_do_not_block_the_sink_for_ever() {
    for (status, options) in [(400, json!({ "max_hold": "100ms" })), (409, json!({}))] {
        let port = Port::reserve();
        let _server = Server::start(&port, move |_, _| status);
        let mut job = job(&port, json!({ "id": "int" }), options);
        job.feed(&id_lines(0..12));
        job.run().unwrap();
        assert_eq!(job.rejected().len(), 12);
    }
}

#[test]
fn an_alert_waits_for_a_server_that_refuses_everything_and_its_end_is_repeated() {
    let port = Port::reserve();
    let server = Server::start(&port, |earlier, _| if earlier < 2 { 400 } else { 200 });
    let mut job = job(&port, super::alertmanager::fields(), json!({ "type": "alertmanager", "resend_every": "1s" }));
    job.spec.source["follow"] = true.into();
    job.feed(&super::alertmanager::row("a", "resolved", "01", "02"));
    job.start();
    job.wait_until("a repeated alert", |_| {
        let received = server.received.lock().unwrap();
        received.iter().filter(|it| it.status == 200 && it.body.contains("2020-01-01T00:00:02Z")).count() >= 2
    });
    assert_eq!(job.rejected().len(), 0);
}

#[test]
fn an_alert_fills_a_template_and_keeps_its_key_in_a_new_process() {
    let port = Port::reserve();
    let server = Server::start(&port, |_, _| 200);
    let fields = json!({ "alert_id": "text", "state": "text", "message": "text" });
    let mut job =
        job(&port, fields, json!({ "body": r#"{"text": "{{ state }}: {{ message }}"}"#, "escape_markup": true }));
    for state in ["firing", "resolved"] {
        job.feed(&format!("{}\n", json!({ "alert_id": "a", "state": state, "message": "\"x\"\n<!here>" })));
    }
    job.run().unwrap();
    job.run().unwrap();
    let received = server.received.lock().unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&received[0].body).unwrap(),
        json!({ "text": "firing: \"x\"\n&lt;!here&gt;" })
    );
    let keys: Vec<_> = received.iter().map(|it| &it.headers["idempotency-key"]).collect();
    assert!(keys[0] != keys[1] && keys[..2] == keys[2..], "{keys:?}");
}

#[test]
fn a_200_without_the_expected_value_is_not_a_delivery() {
    let port = Port::reserve();
    let server = Server::replying(&port, |earlier, body| match earlier {
        0 => (200, "<html>Please log in</html>".to_owned()),
        _ => (200, json!({ "ok": !body.contains(":1}") }).to_string()),
    });
    let mut job = job(&port, json!({ "id": "int" }), json!({ "batch_size": 1, "expect": { "ok": true } }));
    job.feed(&id_lines(0..3));
    job.run().unwrap();

    assert_eq!(server.accepted_ids(), [0, 0, 1, 2]);
    let rejected = job.rejected();
    assert!(rejected.len() == 1 && rejected[0]["reason"].as_str().unwrap().contains("`expect`"), "{rejected:?}");
}

#[test]
fn each_item_of_a_bulk_request_is_delivered_retried_or_rejected() {
    let port = Port::reserve();
    let indexed = Arc::<Mutex<Vec<i64>>>::default();
    let index = Arc::clone(&indexed);
    let _server = Server::replying(&port, move |earlier, body| {
        let item = |document: &str| match (
            serde_json::from_str::<Value>(document).unwrap()["id"].as_i64().unwrap(),
            earlier,
        ) {
            (1, _) => json!({ "index": { "status": 400, "error": { "type": "document_parsing_exception" } } }),
            (3, 0) => json!({ "index": { "status": 429, "error": {} } }),
            (_, 1) => json!({ "index": { "status": 403, "error": {} } }),
            (id, _) => {
                index.lock().unwrap().push(id);
                json!({ "index": { "status": 201, "padding": "x".repeat(100_000) } })
            }
        };
        let items = Vec::from_iter(body.lines().skip(1).step_by(2).map(item));
        (200, json!({ "errors": items.iter().any(|it| it["index"]["status"] != 201), "items": items }).to_string())
    });
    let options = json!({
        "body": "{\"index\": {\"_id\": \"{{ id }}\"}}\n{\"id\": {{ id }}}\n", "content_type": "application/x-ndjson",
        "batch_size": 500, "expect": { "errors": false }, "item_status": "items.*.*.status",
    });
    let mut job = job(&port, json!({ "id": "int" }), options);
    job.feed(&id_lines(0..5));
    job.run().unwrap();

    assert_eq!(*indexed.lock().unwrap(), [0, 2, 4, 3, 4]);
    let rejected = job.rejected();
    assert!(rejected.len() == 1 && rejected[0]["reason"].as_str().unwrap().contains("parsing"), "{rejected:?}");
}

#[test]
fn only_a_deletion_may_find_nothing_and_a_listed_status_is_a_delivery() {
    let port = Port::reserve();
    let server = Server::replying(&port, |earlier, _| {
        let statuses = if earlier == 0 { json!([404, 409, 404]) } else { json!([201]) };
        (200, statuses.to_string())
    });
    let options = json!({
        "body": "{\"index\": {{ id }}}\n", "delete_body": "{\"delete\": {{ id }}}\n", "batch_size": 500,
        "content_type": "application/x-ndjson", "item_status": "*", "delivered_statuses": [409],
    });
    let mut job = job(&port, json!({ "id": "int", "op": "text" }), options);
    job.feed("{\"id\":0,\"op\":\"d\"}\n{\"id\":1,\"op\":\"u\"}\n{\"id\":2,\"op\":\"c\"}\n");
    job.run().unwrap();

    let bodies = Vec::from_iter(server.received.lock().unwrap().iter().map(|it| it.body.clone()));
    assert_eq!(bodies, ["{\"delete\": 0}\n{\"index\": 1}\n{\"index\": 2}\n", "{\"index\": 2}\n"]);
    assert_eq!(job.rejected().len(), 0);
}

#[test]
fn a_sink_that_fails_sends_nothing_after_the_refused_row() {
    let port = Port::reserve();
    let is_strict = Arc::new(AtomicBool::new(true));
    let strict = Arc::clone(&is_strict);
    let server = Server::start(
        &port,
        move |_, body| if strict.load(Ordering::SeqCst) && body.contains(":2}") { 422 } else { 200 },
    );
    let mut job = job(&port, json!({ "id": "int" }), json!({ "on_error": "fail" }));
    job.feed(&id_lines(0..6));

    let error = job.run().unwrap_err();
    assert!(error.contains("bad record") && error.contains("422"), "{error}");
    assert_eq!(server.accepted_ids(), [0, 1]);

    is_strict.store(false, Ordering::SeqCst);
    job.run().unwrap();
    assert_eq!(server.accepted_ids(), [0, 1, 0, 1, 2, 3, 4, 5]);
}
