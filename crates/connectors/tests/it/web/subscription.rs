//! The behaviour that the three subscribing sources share.

use std::time::Duration;

use serde_json::json;
use squall_test_servers::Certificates;

use super::server::{StreamServer, TOKEN, header, status};
use super::{publish_until_received, receive, wait_for_problem};
use crate::job::{Job, id_lines, with};

const KINDS: [&str; 3] = ["websocket", "sse", "bluesky"];

/// Runs `case` for each kind of source in parallel, with a server that holds the ids 0 to 2.
fn for_each_kind(case: impl Fn(&str, &StreamServer, Job) + Sync) {
    let run = |kind| {
        let server = StreamServer::start();
        let job = server.job(kind, "topic");
        server.publish(&job, &id_lines(0..3));
        case(kind, &server, job);
    };
    std::thread::scope(|scope| {
        for kind in KINDS {
            std::thread::Builder::new().name(kind.to_owned()).spawn_scoped(scope, move || run(kind)).unwrap();
        }
    });
}

#[test]
fn transient_failures_are_retried_and_not_before_retry_after() {
    for_each_kind(|_, server, mut job| {
        server.state().script =
            [status(429, "Retry-After: 1\r\n"), String::new(), status(408, ""), status(503, "")].into();
        job.start();
        receive(&job, 0..3);
        for cause in ["answered 429", "cannot connect to", "answered 408", "answered 503"] {
            assert!(job.log().contains(cause), "{cause}: {}", job.log());
        }
        assert_eq!(job.problem("source"), None);
        let requests = server.state().requests.clone();
        // A slow machine can only make the wait longer.
        assert!(requests[1].0 - requests[0].0 >= Duration::from_secs(1));
    });
}

#[test]
fn a_wrong_setup_fails_the_start_without_showing_secrets() {
    for_each_kind(|_, server, mut job| {
        job.spec.source["url"] = format!("{}?key=query-secret", job.spec.source["url"].as_str().unwrap()).into();
        let redirect = format!("Location: http://{}/elsewhere\r\n", server.address());
        for (response, cause) in [
            (status(403, ""), "authentication failed"),
            (status(404, ""), "answered 404 Not Found instead of opening a stream"),
            (status(302, &redirect), "answered 302"),
            (status(200, "Content-Type: text/html\r\n"), "check the URL"),
            (status(101, "Connection: Upgrade\r\nUpgrade: websocket\r\n"), "check the URL"),
        ] {
            server.state().script = [response].into();
            let error = job.run().unwrap_err();
            assert!(error.contains(cause), "{cause}: {error}");
            assert!(!job.log().contains("query-secret"), "{}", job.log());
        }
    });
}

#[test]
fn a_refusal_after_a_working_connection_is_reported_and_retried() {
    for_each_kind(|_, server, mut job| {
        job.start();
        receive(&job, 0..3);
        server.state().script = [status(401, ""), status(404, "")].into();
        server.disconnect();
        server.publish(&job, &id_lines(3..6));
        receive(&job, 0..6);
        assert!(job.log().contains("has a problem: authentication failed"), "{}", job.log());
        job.stop();
        assert_eq!(job.metric("source.reconnects"), Some(1));
    });
}

#[test]
fn a_silent_server_is_noticed_when_connecting_and_when_connected() {
    for_each_kind(|kind, server, mut job| {
        job.spec.source["timeout"] = "500ms".into();
        if kind == "sse" {
            job.spec.source["idle_timeout"] = "500ms".into();
        }
        server.state().is_frozen = true;
        job.start();
        wait_for_problem(&job, &format!("{} has not answered for 500ms", server.address()));
        server.state().is_frozen = false;
        publish_until_received(server, &job, 3);
        // The connection stays open, as if the network had lost the server.
        server.state().is_frozen = true;
        wait_for_problem(&job, "has not answered");
        server.state().is_frozen = false;
        publish_until_received(server, &job, 4);
    });
}

#[test]
fn tls_verifies_the_server_and_carries_the_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let files = Certificates::create(dir.path());
    for kind in KINDS {
        let server = StreamServer::with_tls(&files);
        let mut job = server.job(kind, "topic");
        server.publish(&job, &id_lines(0..3));
        let login = json!({ "ca_file": files.other_ca, "headers": { "Authorization": format!("Bearer {TOKEN}") } });
        job.spec.source = with(job.spec.source.take(), login);
        let error = job.run().unwrap_err();
        assert!(error.contains("UnknownIssuer"), "{error}");
        assert!(server.state().requests.is_empty());

        job.spec.source["ca_file"] = json!(files.ca);
        job.start();
        receive(&job, 0..3);
        assert_eq!(header(&server.state().requests[0].1, "authorization"), Some("Bearer correct-horse"));
    }
}

#[test]
fn replayable_sources_write_each_record_once_across_a_kill_and_a_lost_connection() {
    for kind in ["sse", "bluesky"] {
        let server = StreamServer::start();
        let mut job = server.job(kind, "topic");
        (job.spec.durable, job.spec.checkpoints) = (true, true);
        // The position is between two events with the same time.
        server.publish(&job, &id_lines(0..101));
        job.start();
        receive(&job, 0..101);
        job.kill();

        // The rate limit puts a checkpoint inside a batch.
        server.publish(&job, &id_lines(101..5_001));
        job.spec.rate = Some(100.0);
        job.start();
        job.wait_until("more rows", |job| job.rows().len() > 101);
        job.spec.rate = None;
        job.start();
        receive(&job, 0..5_001);
        server.disconnect();
        server.publish(&job, &id_lines(5_001..5_100));
        receive(&job, 0..5_100);
    }
}
