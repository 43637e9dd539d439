//! The WebSocket, server-sent events, Bluesky and HTTP sources as subjects.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde_json::{Value, json};
use squall_test_servers::Port;

use super::{Server, Subject, back_pressure, bad_record, check, fields, server_absent_then_killed, wrong_password};
use crate::job::Job;
use crate::web::server::{StreamServer, TOKEN};

impl Server for StreamServer {
    fn address(&self) -> String {
        self.address()
    }

    fn password(&self) -> &'static str {
        TOKEN
    }

    fn kill(&self) {
        self.kill();
    }

    fn restart(&self) {
        self.restart();
    }

    fn freeze(&self) {
        self.state().is_frozen = true;
    }

    fn resume(&self) {
        self.state().is_frozen = false;
    }
}

/// The source of the given type.
struct Subscriber<'a>(&'a StreamServer, &'a str);

impl Subject for Subscriber<'_> {
    fn component(&self) -> &'static str {
        "source"
    }

    fn create(&self, name: &str) -> Job {
        self.0.job(self.1, name)
    }

    fn send(&self, job: &Job, lines: &str) {
        self.0.publish(job, lines);
    }

    fn probes_while_throttled(&self) -> bool {
        false
    }

    fn login(&self, password: &str) -> Option<Value> {
        Some(json!({ "headers": { "Authorization": format!("Bearer {password}") } }))
    }
}

#[test]
fn sse_and_bluesky() {
    let server = StreamServer::start();
    check(Some(&server), &[&Subscriber(&server, "sse"), &Subscriber(&server, "bluesky")]);
}

/// The cases that kill the job do not apply, because a WebSocket cannot be read again.
#[test]
fn websocket() {
    let server = StreamServer::start();
    let subjects: [&dyn Subject; 1] = [&Subscriber(&server, "websocket")];
    bad_record(&subjects);
    back_pressure(Some(&server), &subjects);
    wrong_password(&server, &subjects);
    server_absent_then_killed(&server, &subjects);
}

/// The HTTP source, with clients that repeat each request until it succeeds. They stop when the next case starts.
#[derive(Default)]
struct Ingest(RefCell<Option<Arc<Port>>>);

impl Subject for Ingest {
    fn component(&self) -> &'static str {
        "source"
    }

    fn create(&self, _: &str) -> Job {
        let port = Port::reserve();
        let job = Job::reading(json!({ "type": "http", "listen": port.address(), "fields": fields() }));
        self.0.replace(Some(Arc::new(port)));
        job
    }

    fn send(&self, _: &Job, lines: &str) {
        let port = Arc::downgrade(self.0.borrow().as_ref().unwrap());
        let lines: Vec<_> = lines.split_inclusive('\n').collect();
        // Large input gets enough parallel clients to fill the source.
        let is_large = lines[0].len() > 1_000;
        for share in lines.chunks(if is_large { 256 } else { usize::MAX }) {
            let bodies: Vec<_> = share.chunks(if is_large { 64 } else { 1_000 }).map(<[_]>::concat).collect();
            let port = port.clone();
            std::thread::spawn(move || bodies.iter().for_each(|body| deliver(&port, body)));
        }
    }

    fn is_exactly_once(&self) -> bool {
        false
    }
}

fn deliver(port: &Weak<Port>, body: &str) {
    while let Some(port) = port.upgrade() {
        match post(&port, body) {
            Ok(response) if response.starts_with("HTTP/1.1 200") => return,
            Ok(response) if response.contains("retry-after: 1") => std::thread::sleep(Duration::from_secs(1)),
            _ => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

fn post(port: &Port, body: &str) -> io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect(port.address())?, String::new());
    write!(
        stream,
        "POST / HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    stream.read_to_string(&mut response).map(|_| response)
}

#[test]
fn ingest() {
    check(None, &[&Ingest::default()]);
}
