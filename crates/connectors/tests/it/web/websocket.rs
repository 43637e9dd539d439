//! Cases for the WebSocket source.

use serde_json::json;

use super::server::{StreamServer, header};
use super::{publish_until_received, receive};
use crate::job::id_lines;

#[test]
fn the_subscription_is_sent_on_each_connection_also_with_checkpoints() {
    let server = StreamServer::start();
    let mut job = server.job("websocket", "topic");
    job.spec.checkpoints = true;
    std::fs::write(job.path("login"), "login").unwrap();
    job.spec.source["send"] = json!([{ "file": job.path("login") }, "subscribe"]);
    job.start();
    job.wait_until("the subscription", |_| server.state().received == ["login", "subscribe"]);
    server.publish(&job, &id_lines(0..3));
    receive(&job, 0..3);
    server.disconnect();
    job.wait_until("another subscription", |_| server.state().received == ["login", "subscribe"].repeat(2));
    server.publish(&job, &id_lines(3..6));
    receive(&job, 0..6);
    job.stop();
}

#[test]
fn pings_keep_a_quiet_connection_open() {
    let server = StreamServer::start();
    let mut job = server.job("websocket", "topic");
    job.spec.source["timeout"] = "300ms".into();
    job.start();
    // A connection gets a second ping only after a pong. On a slow machine, some may time out first.
    job.wait_until("several pings on one connection", |_| {
        let state = server.state();
        state.pings > state.requests.len() + 1
    });
    publish_until_received(&server, &job, 0);
}

#[test]
fn an_oversized_message_is_rejected_and_the_source_connects_again() {
    let server = StreamServer::start();
    let mut job = server.job("websocket", "topic");
    job.spec.source["max_record_size"] = "1KiB".into();
    server.publish(&job, &format!("{{\"id\":0}}\n{{\"id\":-1,\"text\":\"{}\"}}", "x".repeat(2_000)));
    job.start();
    job.wait_until("a new connection", |job| job.metric("source.reconnects") == Some(1));
    job.wait_until("the rejected message", |job| job.rejected().len() == 1);
    assert_eq!(job.rejected()[0]["position"], "message 2");
    assert!(job.rejected()[0]["reason"].as_str().unwrap().contains("max_record_size"));
    // The old connection must not take the next message.
    server.disconnect();
    server.publish(&job, &id_lines(1..2));
    receive(&job, 0..2);
}

#[test]
fn a_user_in_the_url_is_sent_with_basic_authentication() {
    let server = StreamServer::start();
    let mut job = server.job("websocket", "topic");
    job.spec.source["url"] = format!("ws://user:password@{}/websocket/topic", server.address()).into();
    assert!(job.run().unwrap_err().contains("authentication failed"));
    assert_eq!(header(&server.state().requests[0].1, "authorization"), Some("Basic dXNlcjpwYXNzd29yZA=="));
    assert!(!job.log().contains("password"), "{}", job.log());
}
