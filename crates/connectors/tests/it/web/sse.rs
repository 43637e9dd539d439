//! Cases for the source of server-sent events.

use std::time::Duration;

use serde_json::json;

use super::receive;
use super::server::{StreamServer, header};
use crate::job::{id_lines, with};

#[test]
fn events_are_filtered_and_a_new_connection_continues_after_the_last_complete_one() {
    let server = StreamServer::start();
    let mut job = server.job("sse", "topic");
    job.spec.source = with(job.spec.source.take(), json!({ "events": ["message", "tick"], "max_record_size": 100 }));
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\n\r\n\
         retry: 1000\n: heartbeat\n\ndata: {{\"id\":\ndata: 0}}\n\nevent: other\ndata: not JSON\n\n\
         data: {}\n\nevent: tick\nid: 2\ndata: {{\"id\":1}}\n\nid: 3\ndata: {{\"id\":-1}}\n",
        "x".repeat(101)
    );
    server.state().script = [response].into();
    server.publish(&job, &id_lines(0..4));
    job.start();
    receive(&job, 0..4);
    job.stop();
    assert_eq!(job.rejected().len(), 1);
    assert!(job.rejected()[0]["reason"].as_str().unwrap().contains("max_record_size"));
    let requests = server.state().requests.clone();
    assert_eq!([0, 1].map(|index| header(&requests[index].1, "last-event-id")), [None, Some("2")]);
    // A slow machine can only make the wait longer.
    assert!(requests[1].0 - requests[0].0 >= Duration::from_secs(1));
}

#[test]
fn a_gap_in_consecutive_ids_follows_on_loss() {
    let server = StreamServer::start();
    let mut job = server.job("sse", "topic");
    job.spec.durable = true;
    server.publish(&job, &id_lines(0..4));
    job.start();
    receive(&job, 0..4);
    job.stop();

    server.publish(&job, &id_lines(4..10));
    server.expire(&job, 8);
    job.spec.source["on_loss"] = "fail".into();
    let error = job.run().unwrap_err();
    assert!(error.contains("event 9 after event 4") && error.contains("on_loss"), "{error}");
    receive(&job, 0..4);

    job.spec.source.as_object_mut().unwrap().remove("on_loss");
    job.start();
    receive(&job, [0, 1, 2, 3, 8, 9]);
    job.wait_until("the loss to be counted", |job| job.metric("source.lost") == Some(4));
    assert!(job.log().contains("events between them are lost"), "{}", job.log());
}

#[test]
fn a_field_that_disappears_from_the_events_causes_a_warning() {
    let server = StreamServer::start();
    let mut job = server.job("sse", "topic");
    server.publish(&job, &id_lines(0..10).replace('}', ",\"text\":\"a\"}"));
    job.start();
    receive(&job, 0..10);
    server.publish(&job, &id_lines(10..20));
    job.wait_until("the warning", |job| job.log().contains("`text` has disappeared from the messages"));
}
