//! The WebSocket, server-sent events and Bluesky sources against a local server, and the HTTP source against curl.

mod bluesky;
mod ingest;
mod options;
pub mod server;
mod sse;
mod subscription;
mod websocket;

use crate::job::{Job, id_lines, ids};

/// Waits until the output has exactly these ids, in this order.
#[track_caller]
fn receive(job: &Job, expected: impl IntoIterator<Item = i64>) {
    let expected = Vec::from_iter(expected);
    job.wait_until("all records", |job| job.rows().len() >= expected.len());
    assert_eq!(ids(&job.rows()), expected);
}

/// Publishes a record until it arrives. With a short `timeout`, a slow machine can lose a WebSocket message.
#[track_caller]
fn publish_until_received(server: &server::StreamServer, job: &Job, id: i64) {
    job.wait_until("a record", |job| {
        server.publish(job, &id_lines([id]));
        ids(&job.rows()).contains(&id)
    });
}

/// Waits until the source's current problem contains `cause`.
#[track_caller]
fn wait_for_problem(job: &Job, cause: &str) {
    job.wait_until(cause, |job| job.problem("source").is_some_and(|problem| problem.contains(cause)));
}
