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
