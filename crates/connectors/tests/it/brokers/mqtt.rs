//! The MQTT source and sink, against Mosquitto.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};
use squall_connectors::mqtt::{MqttSinkOptions, MqttSourceOptions};
use squall_test_servers::Broker;

use super::{
    assert_invalid, assert_reasons, assert_verifies_the_server, check_sink, check_source, login, reader, wait_for_ids,
    wait_for_metric, writer,
};
use crate::job::{Job, id_lines, ids, run_cases, with};

const PROTOCOLS: [&str; 2] = ["3.1.1", "5"];

/// Returns the options of a source whose client ID and topic are `name`.
pub fn source(broker: &Broker, protocol: &str, name: &str) -> Value {
    json!({ "type": "mqtt", "broker": broker.address(), "protocol": protocol, "client_id": name, "topics": [name] })
}

pub fn sink(broker: &Broker, protocol: &str, topic: &str) -> Value {
    json!({ "type": "mqtt", "broker": broker.address(), "protocol": protocol, "topic": topic })
}

/// Creates a lasting session, so that the broker keeps the messages of `filter` for the client.
pub fn create_session(broker: &Broker, client_id: &str, filter: &str) {
    broker.client("mosquitto_sub", &["-c", "-E", "-q", "1", "-i", client_id, "-t", filter], "");
}

/// Publishes each line as a message.
pub fn publish(broker: &Broker, topic: &str, lines: &str) {
    broker.client("mosquitto_pub", &["-l", "-q", "1", "-t", topic], lines);
}

#[test]
fn source_and_sink() {
    let broker = Broker::mosquitto("max_packet_size 4000000\nacl_file rules");
    run_cases!(&broker;
        a_new_process_resumes_the_session_and_subscribes_to_new_topics,
        reads_large_messages_and_rejects_those_above_the_limit,
        several_tasks_read_each_message_once,
        overlapping_filters_deliver_each_message_once,
        a_filter_that_was_removed_delivers_nothing,
        a_lost_session_follows_on_loss,
        a_window_of_twenty_messages_does_not_stall_the_sink,
        the_sink_builds_topics_from_keys_and_retains,
        the_sink_rejects_a_message_above_the_brokers_limit,
        a_forbidden_topic_stops_the_sink,
        an_untrusted_broker_is_refused,
    );
}

fn a_new_process_resumes_the_session_and_subscribes_to_new_topics(broker: &Broker) {
    for protocol in PROTOCOLS {
        let name = format!("resume{protocol}");
        create_session(broker, &name, &name);
        publish(broker, &name, &id_lines(0..10));
        let columns = json!({ "topic_column": "topic", "timestamp_column": "at" });
        let mut job = reader(source(broker, protocol, &name), columns);
        job.spec.gated = true;
        job.start();
        job.wait_until("a failed row", |job| job.metric("failed") > Some(0));
        job.kill();

        let added = format!("{name}/added");
        broker.client("mosquitto_pub", &["-r", "-q", "1", "-t", &added, "-m", "{\"id\":10}"], "");
        job.spec.source["topics"] = json!([name, format!("{name}/+")]);
        job.open_gate();
        job.start();
        wait_for_ids(&job, 0..11);
        job.stop();
        let last = job.rows().pop().unwrap();
        assert!(last["topic"] == added && last["at"].is_string(), "{last}");

        // Everything was acknowledged, so only the new message arrives.
        job.spec.source["topics"] = json!([name]);
        publish(broker, &name, &id_lines([11]));
        job.start();
        wait_for_ids(&job, 0..12);
        job.stop();
        assert_eq!(ids(&job.rows()), Vec::from_iter(0..12));
    }
}

fn reads_large_messages_and_rejects_those_above_the_limit(broker: &Broker) {
    for protocol in PROTOCOLS {
        let name = format!("large{protocol}");
        create_session(broker, &name, &name);
        let line = |id, size| format!("{{\"id\":{id},\"pad\":\"{}\"}}\n", "x".repeat(size));
        publish(broker, &name, &[line(0, 1 << 20), line(-1, 3 << 20), line(1, 0)].concat());
        let mut job = reader(source(broker, protocol, &name), json!({ "max_record_size": "2MiB" }));
        job.start();
        wait_for_ids(&job, 0..2);
        job.stop();
        assert_reasons(&job, &["max_record_size"]);
        assert_eq!(job.rejected()[0]["position"], name);
    }
}

/// Starts a job, and waits until it has subscribed. A retained message with the id -1 shows that.
fn subscribe(broker: &Broker, job: &mut Job, name: &str) {
    let ready = format!("{name}-ready");
    broker.client("mosquitto_pub", &["-r", "-q", "1", "-t", &ready, "-m", "{\"id\":-1}"], "");
    job.spec.source["topics"].as_array_mut().unwrap().push(ready.into());
    job.start();
    wait_for_ids(job, -1..0);
}

fn overlapping_filters_deliver_each_message_once(broker: &Broker) {
    for protocol in PROTOCOLS {
        let name = format!("overlap{protocol}");
        let topics = ["a/#", "a/b", "+/b", "a/#"].map(|filter| format!("{name}/{filter}"));
        let mut job = reader(source(broker, protocol, &name), json!({ "topics": topics }));
        subscribe(broker, &mut job, &name);
        publish(broker, &format!("{name}/a/b"), &id_lines([0, 0, 1]));
        publish(broker, &format!("{name}/c/b"), &id_lines([2]));
        wait_for_ids(&job, -1..3);
        assert_eq!(ids(&job.rows()), [-1, 0, 0, 1, 2]);
    }
}

fn a_filter_that_was_removed_delivers_nothing(broker: &Broker) {
    for protocol in PROTOCOLS {
        let name = format!("removed{protocol}");
        let (kept, removed) = (format!("{name}/kept"), format!("{name}/removed"));
        let mut job = reader(source(broker, protocol, &name), json!({ "topics": [format!("{name}/#")] }));
        job.spec.durable = true;
        subscribe(broker, &mut job, &name);
        job.stop();
        job.spec.source["topics"] = json!([kept]);
        publish(broker, &removed, &id_lines([99]));
        publish(broker, &kept, &id_lines([0]));
        job.start();
        wait_for_ids(&job, -1..1);
        publish(broker, &removed, &id_lines([99]));
        publish(broker, &kept, &id_lines(1..3));
        wait_for_ids(&job, -1..3);
        job.stop();
        assert_eq!(ids(&job.rows()), [-1, 0, 1, 2]);

        // The session no longer collects the messages of the old filter.
        publish(broker, &removed, &id_lines([99]));
        publish(broker, &kept, &id_lines([3]));
        let session = ["-c", "-q", "1", "-C", "1", "-i", &name, "-t", &kept];
        assert_eq!(broker.client("mosquitto_sub", &session, ""), id_lines([3]));
    }
}

fn a_lost_session_follows_on_loss(broker: &Broker) {
    let mut job = reader(source(broker, "5", "wiped"), json!({ "on_loss": "fail" }));
    job.spec.durable = true;
    subscribe(broker, &mut job, "wiped");
    job.stop();
    // A clean session replaces the lasting one.
    broker.client("mosquitto_sub", &["-E", "-i", "wiped", "-t", "wiped"], "");
    for _ in 0..2 {
        let error = job.run().unwrap_err();
        assert!(error.contains("no longer has the source's session") && error.contains("on_loss"), "{error}");
    }
    job.spec.source["on_loss"] = "skip".into();
    job.start();
    job.wait_until("a report", |job| job.log().contains("SQ9012") && job.rows().len() == 2);
}

#[test]
fn a_message_above_mosquittos_size_limit_is_rejected_and_repeats_no_other() {
    let broker = Broker::mosquitto("message_size_limit 100");
    create_session(&broker, "limited", "limited");
    let lines = [id_lines(0..50), format!("{{\"name\":\"{}\"}}\n", "x".repeat(200)), id_lines(50..100)].concat();
    let mut job = writer(sink(&broker, "5", "limited"), json!({}), &lines);
    job.run().unwrap();
    assert_reasons(&job, &["too large"]);
    let mut job = reader(source(&broker, "5", "limited"), json!({}));
    job.start();
    wait_for_ids(&job, 0..100);
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..100));
}

fn several_tasks_read_each_message_once(broker: &Broker) {
    create_session(broker, "tasks", "tasks");
    let mut job = reader(source(broker, "5", "tasks"), json!({}));
    job.spec.tasks = Some(3);
    job.start();
    publish(broker, "tasks", &id_lines(0..500));
    wait_for_metric(&job, "acked", 500);
    job.stop();
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..500));
}

/// With MQTT 3.1.1, Mosquitto sends 20 messages and then waits, which is far less than a sink's batch.
fn a_window_of_twenty_messages_does_not_stall_the_sink(broker: &Broker) {
    create_session(broker, "window", "window");
    publish(broker, "window", &id_lines(0..4_000));
    let mut job = reader(source(broker, "3.1.1", "window"), json!({}));
    job.start();
    wait_for_ids(&job, 0..4_000);
    job.stop();
}

fn the_sink_builds_topics_from_keys_and_retains(broker: &Broker) {
    for protocol in PROTOCOLS {
        let topic = format!("state{protocol}");
        let names = [json!("oven"), json!("a/b"), json!("#"), json!("\u{1}"), Value::Null, json!("oven"), json!("é")];
        let lines: String =
            names.iter().zip(0..).map(|(it, id)| format!("{}\n", json!({ "id": id, "name": it }))).collect();
        let options = json!({ "key": ["name"], "value": ["id"], "format": "text", "retain": true });
        let mut job = writer(sink(broker, protocol, &topic), options, &lines);
        job.run().unwrap();
        assert_reasons(&job, &["must not contain", "must not contain", "must not contain", "`name` must not be null"]);
        let retained = broker.client("mosquitto_sub", &["-v", "-C", "2", "-t", &format!("{topic}/#")], "");
        assert_eq!(retained, format!("{topic}/oven 5\n{topic}/é 6\n"));
    }
}

fn the_sink_rejects_a_message_above_the_brokers_limit(broker: &Broker) {
    let lines = format!("{{\"name\":\"{}\"}}\n{{\"id\":1}}\n", "x".repeat(4_000_000));
    let mut job = writer(sink(broker, "5", "limit"), json!({ "max_packet_size": "8MiB" }), &lines);
    job.run().unwrap();
    assert_reasons(&job, &["allow 4000000"]);
    assert_eq!(job.metric("sink.written"), Some(1));
}

fn a_forbidden_topic_stops_the_sink(broker: &Broker) {
    let mut job = writer(sink(broker, "5", "denied/x"), login(broker, "broker", Broker::PASSWORD), &id_lines(0..3));
    let error = job.run().unwrap_err();
    assert!(error.contains("NotAuthorized") && job.metric("acked") == Some(0), "{error}");
}

fn an_untrusted_broker_is_refused(broker: &Broker) {
    assert_verifies_the_server(broker, "broker", &source(broker, "5", "untrusted"));
}

#[test]
fn a_subscription_without_qos_1_is_refused() {
    let broker = Broker::mosquitto("max_qos 0");
    for protocol in PROTOCOLS {
        let error = reader(source(&broker, protocol, "any"), json!({})).run().unwrap_err();
        assert!(error.contains("QoS 1"), "{error}");
    }
}

#[test]
fn the_source_subscribes_again_when_the_broker_has_lost_its_session() {
    let mut broker = Broker::mosquitto("");
    create_session(&broker, "lost", "lost");
    let mut job = reader(source(&broker, "5", "lost"), json!({}));
    job.start();
    publish(&broker, "lost", &id_lines([0]));
    wait_for_ids(&job, 0..1);
    broker.restart();
    broker.client("mosquitto_pub", &["-r", "-q", "1", "-t", "lost", "-m", "{\"id\":1}"], "");
    wait_for_ids(&job, 0..2);
    assert!(job.log().contains("no longer has the source's session"), "{}", job.log());
}

/// The broker's end of a connection. A real broker does not show which acknowledgements it receives.
struct Script(TcpStream);

impl Script {
    /// Accepts a client, and answers its CONNECT packet with `connack`.
    fn connect(listener: &TcpListener, connack: &[u8]) -> Self {
        let mut script = Self(listener.accept().unwrap().0);
        script.0.set_read_timeout(Some(std::time::Duration::from_secs(120))).unwrap();
        assert_eq!(script.receive().0, 0x10);
        script.0.write_all(connack).unwrap();
        script
    }

    /// Accepts an MQTT 3.1.1 source and its subscription.
    fn accept(listener: &TcpListener) -> Self {
        let mut script = Self::connect(listener, b"\x20\x02\x01\x00");
        assert_eq!(script.receive().0, 0x82);
        script.0.write_all(b"\x90\x03\x00\x01\x01").unwrap();
        script
    }

    /// Returns the first byte and the body of the next packet that is not a ping. Bodies are below 128 bytes.
    fn receive(&mut self) -> (u8, Vec<u8>) {
        let mut header = [0; 2];
        self.0.read_exact(&mut header).unwrap();
        let mut body = vec![0; header[1].into()];
        self.0.read_exact(&mut body).unwrap();
        if header[0] != 0xc0 {
            return (header[0], body);
        }
        self.0.write_all(b"\xd0\x00").unwrap();
        self.receive()
    }

    fn publish(&mut self, packet_id: u8, id: u8) {
        let body = [&[0, 1, b't', 0, packet_id], format!("{{\"id\":{id}}}").as_bytes()].concat();
        self.0.write_all(&[&[0x32, body.len() as u8], &body[..]].concat()).unwrap();
    }
}

#[test]
fn acknowledgements_keep_their_order_and_end_with_their_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = json!({ "type": "mqtt", "broker": address, "protocol": "3.1.1", "client_id": "c", "topics": ["t"] });
    let mut job = reader(options, json!({}));
    job.spec.gated = true;
    job.start();
    let mut first = Script::accept(&listener);
    first.publish(7, 0);
    job.wait_until("a failed row", |job| job.metric("failed") > Some(0));
    drop(first);

    let mut second = Script::accept(&listener);
    [(9, 1), (3, 2), (5, 3)].into_iter().for_each(|(packet_id, id)| second.publish(packet_id, id));
    job.open_gate();
    assert_eq!([(); 3].map(|()| second.receive()), [9, 3, 5].map(|packet_id| (0x40, vec![0, packet_id])));
    // The failed row was replayed from memory, since this broker never sent it again.
    wait_for_ids(&job, 0..4);
}

#[test]
fn a_lost_session_stops_the_source_even_if_the_new_one_cannot_be_removed() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = json!({ "type": "mqtt", "broker": address, "protocol": "3.1.1", "client_id": "c", "topics": ["t"] });
    let mut job = reader(options, json!({ "on_loss": "fail" }));
    job.start();

    let mut first = Script::accept(&listener);
    first.publish(1, 0);
    wait_for_ids(&job, 0..1);
    drop(first);

    let _without_session = Script::connect(&listener, b"\x20\x02\x00\x00");
    drop(listener);
    let error = job.wait().unwrap_err();
    assert!(error.contains("no longer has the source's session"), "{error}");
}

#[test]
fn a_shorter_session_expiry_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut job = reader(json!({ "type": "mqtt", "broker": address, "client_id": "c", "topics": ["t"] }), json!({}));
    job.start();
    let _connection = Script::connect(&listener, b"\x20\x08\x00\x00\x05\x11\x00\x00\x00\x3c");
    job.wait_until("a warning", |job| job.log().contains("only 60 s instead of 604800 s"));
}

#[test]
fn the_sink_repeats_only_the_message_that_exceeded_a_quota() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = json!({ "type": "mqtt", "broker": listener.local_addr().unwrap().to_string(), "topic": "t" });
    let mut job = writer(options, json!({ "value": ["id"], "format": "text" }), &id_lines(0..3));
    job.start();
    let (mut accepted, mut refusals) = (Vec::new(), 2);
    while accepted.len() < 3 {
        let mut script = Script::connect(&listener, b"\x20\x03\x00\x00\x00");
        // The sink closes the connection after a refusal, and when it ends.
        while script.0.peek(&mut [0]).is_ok_and(|count| count > 0) {
            let (_, body) = script.receive();
            let is_refused = body.ends_with(b"1") && refusals > 0;
            refusals -= i32::from(is_refused);
            accepted.extend(body.last().copied().filter(|_| !is_refused));
            script.0.write_all(&[0x40, 3, body[3], body[4], if is_refused { 0x97 } else { 0 }]).unwrap();
        }
    }
    job.wait().unwrap();
    accepted.sort_unstable();
    assert_eq!((&accepted[..], job.rejected()), (&b"012"[..], vec![]));
}

#[test]
fn invalid_options_are_named() {
    let base = json!({ "broker": "host:1883", "client_id": "c", "topics": ["a/+/b", "$share/g/#"] });
    let cases = [
        (json!({ "broker": "mqtt://host" }), "broker"),
        (json!({ "client_id": "" }), "client_id"),
        (json!({ "topics": [] }), "topics"),
        (json!({ "topics": ["a/#/b"] }), "topics"),
        (json!({ "password": "p" }), "password"),
        (json!({ "tls": { "key_file": "k" } }), "tls"),
        (json!({ "session_expiry": "0s" }), "session_expiry"),
        (json!({ "session_expiry": "1h", "protocol": "3.1.1" }), "session_expiry"),
        (json!({ "topic_column": "id" }), "topic_column"),
    ];
    assert_invalid(check_source::<MqttSourceOptions>, &base, &cases);
    let cases = [
        (json!({ "topic": "a/+" }), "topic"),
        (json!({ "key": ["nome"] }), "key"),
        (json!({ "value": ["nome"] }), "value"),
        (json!({ "format": "text" }), "format"),
    ];
    assert_invalid(check_sink::<MqttSinkOptions>, &with(base, json!({ "topic": "a/b" })), &cases);
}
