//! Cases for the sink.

use std::collections::{BTreeMap, BTreeSet};

use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::json;
use squall_test_servers::Kafka;

use super::{connector, consume};
use crate::job::{Job, id_lines, ids, json_lines, with};

pub fn writes_keys_headers_timestamps_and_tombstones(kafka: &Kafka) {
    kafka.create_topic("written", 2);
    let fields = json!({ "k": "text", "v": "text", "at": "timestamp", "h": "json", "p": "int", "gone": "bool" });
    let options = json!({
        "format": "text", "key": ["k"], "value": ["v"], "timestamp_column": "at", "headers_column": "h",
        "partition_column": "p", "tombstone_column": "gone",
    });
    let mut job = Job::writing(fields, connector(kafka, "written", options));
    let at = "2020-01-01T00:00:00.250Z";
    for row in [
        json!({ "k": "a", "v": "one", "at": at, "p": 1, "h": { "n": 5, "s": "x" } }),
        json!({ "k": "", "v": "", "at": at, "p": 1 }),
        json!({ "k": "a", "v": "ignored", "at": at, "p": 1, "gone": true }),
        json!({ "at": at, "p": 1 }),
        json!({ "v": "no such partition", "p": 2 }),
        json!({ "v": "bad headers", "h": [1] }),
        json!({ "v": "too early", "at": "1969-01-01T00:00:00Z" }),
    ] {
        job.feed(&format!("{row}\n"));
    }
    job.run().unwrap();
    // The format shows the lengths of the key and the value, which are -1 for null.
    let expected = "1 1577836800250 1:a 3:one n=5,s=x\n1 1577836800250 0: 0: \n1 1577836800250 1:a -1: \n\
                    1 1577836800250 -1: -1: \n";
    assert_eq!(consume(kafka, "written", "%p %T %K:%k %S:%s %h\n"), expected);
    let reasons: String = job.rejected().iter().map(|row| row["reason"].to_string()).collect();
    assert!(["artition", "JSON object", "1970"].iter().all(|reason| reasons.contains(reason)), "{reasons}");

    kafka.create_topic("composite", 1);
    let mut job = Job::writing(json!({ "a": "int", "b": "text" }), connector(kafka, "composite", json!({})));
    job.spec.sink["key"] = json!(["b", "a"]);
    job.feed("{\"a\":1,\"b\":\"x\"}\n");
    job.run().unwrap();
    assert_eq!(consume(kafka, "composite", "%k %s"), r#"{"b":"x","a":1} {"a":1,"b":"x"}"#);
}

/// With `emit = "upsert"`, the sink's input ends with the column `squall.deleted`.
pub fn an_upsert_that_leaves_the_result_is_a_tombstone(kafka: &Kafka) {
    kafka.create_topic("upserted", 1);
    let fields = json!({ "id": "int", "n": "int", "squall.deleted": { "type": "bool", "path": "gone" } });
    let mut job = Job::writing(fields, connector(kafka, "upserted", json!({ "key": ["id"] })));
    (job.spec.checkpoints, job.spec.durable) = (true, true);
    job.feed("{\"id\":1,\"n\":5,\"gone\":false}\n{\"id\":1,\"n\":5,\"gone\":true}\n");
    job.run().unwrap();
    assert_eq!(consume(kafka, "upserted", "%k %S:%s\n"), "1 14:{\"id\":1,\"n\":5}\n1 -1:\n");
}

pub fn partitions_keys_as_the_java_client_does(kafka: &Kafka) {
    let placement = |topic| consume(kafka, topic, "%k@%p\n").lines().map(str::to_owned).collect::<BTreeSet<_>>();
    for topic in ["ours", "murmur2", "crc32"] {
        kafka.create_topic(topic, 5);
    }
    let mut job = Job::writing(json!({ "id": "int" }), connector(kafka, "ours", json!({ "key": ["id"] })));
    job.feed(&id_lines(0..50));
    job.run().unwrap();
    let keyed: String = (0..50).map(|id| format!("{id}=x\n")).collect();
    kafka.kcat(&["-P", "-K", "=", "-t", "murmur2", "-X", "partitioner=murmur2"], &keyed);
    kafka.kcat(&["-P", "-K", "=", "-t", "crc32"], &keyed);
    assert_eq!(placement("ours"), placement("murmur2"));
    assert_ne!(placement("ours"), placement("crc32"));
}

/// A compacted topic refuses a message without a key, and with it the other messages of its batch.
pub fn rejects_only_the_rows_that_the_broker_refuses(kafka: &Kafka) {
    kafka.create_topic_with("strict", 1, &[("cleanup.policy", "compact")]);
    let options = json!({ "key": ["k"], "properties": { "batch.num.messages": 8 } });
    let mut job = Job::writing(json!({ "id": "int", "k": "int" }), connector(kafka, "strict", options));
    let is_bad = |id: &i64| [3, 40].contains(id);
    for id in 0..60 {
        job.feed(&format!("{}\n", json!({ "id": id, "k": (!is_bad(&id)).then_some(id % 25) })));
    }
    job.run().unwrap();

    let rejected: Vec<_> = job.rejected().iter().map(|row| format!("{}\n", row["record"].as_str().unwrap())).collect();
    assert_eq!(crate::job::ids(&json_lines(&rejected.concat())), [3, 40]);
    let written = crate::job::ids(&json_lines(&consume(kafka, "strict", "%s\n")));
    let good = || (0..60).filter(|id| !is_bad(id));
    assert_eq!(BTreeSet::from_iter(written.clone()), good().collect());
    let last_by_key = |ids: Vec<i64>| ids.into_iter().map(|id| (id % 25, id)).collect::<BTreeMap<_, _>>();
    assert_eq!(last_by_key(written), last_by_key(good().collect()));
}

pub fn a_sink_that_fails_commits_nothing_after_the_row(kafka: &Kafka) {
    kafka.create_topic("failing", 1);
    let options = json!({ "partition_column": "p", "on_error": "fail" });
    let mut job = Job::writing(json!({ "id": "int", "p": "int" }), connector(kafka, "failing", options));
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.feed("{\"id\":0,\"p\":0}\n{\"id\":1,\"p\":1}\n{\"id\":2,\"p\":0}\n");

    let error = job.run().unwrap_err();
    assert!(error.contains("bad record"), "{error}");
    assert_eq!(consume(kafka, "failing", "%s\n"), "");

    kafka.add_partitions("failing", 2);
    job.run().unwrap();
    let mut written = ids(&json_lines(&consume(kafka, "failing", "%s\n")));
    written.sort_unstable();
    assert_eq!(written, [0, 1, 2]);
}

pub fn batches_shrink_to_the_limit_of_the_topic(kafka: &Kafka) {
    for (topic, checkpoints) in [("small-exactly-once", true), ("small-at-least-once", false)] {
        kafka.create_topic_with(topic, 1, &[("max.message.bytes", "65536")]);
        // The delay lets batches fill up on a slow machine too.
        let options = json!({ "key": ["id"], "properties": { "linger.ms": 50 } });
        let mut job = Job::writing(json!({ "id": "int", "text": "text" }), connector(kafka, topic, options));
        (job.spec.checkpoints, job.spec.durable) = (checkpoints, checkpoints);
        let line = |id| format!("{}\n", json!({ "id": id, "text": "x".repeat(if id == 900 { 70_000 } else { 500 }) }));
        job.feed(&String::from_iter((0..1_000).map(line)));
        job.run().unwrap();
        let mut written = Vec::from_iter(consume(kafka, topic, "%k\n").lines().map(|id| id.parse::<i64>().unwrap()));
        if !checkpoints {
            written.sort_unstable();
        }
        assert_eq!(written, Vec::from_iter((0..1_000).filter(|id| *id != 900)), "{}", job.log());
        assert_eq!(job.rejected().len(), 1);
    }
}

pub fn a_compacted_topic_holds_back_a_sink_without_a_key(kafka: &Kafka) {
    kafka.create_topic_with("keyless", 1, &[("cleanup.policy", "compact")]);
    for checkpoints in [true, false] {
        let mut job = Job::writing(json!({ "id": "int" }), connector(kafka, "keyless", json!({})));
        (job.spec.checkpoints, job.spec.durable) = (checkpoints, checkpoints);
        job.feed(&id_lines(0..3));
        job.start();
        job.wait_until("a report", |job| job.log().contains("if the topic is compacted, set `key`"));
        assert!(job.rejected().is_empty());
    }
}

/// Requests time out while the broker is frozen. It then receives both the originals and their retries.
pub fn retries_neither_repeat_nor_reorder(kafka: &Kafka) {
    kafka.create_topic("retried", 1);
    let options = json!({ "properties": { "socket.timeout.ms": 1_500, "batch.num.messages": 100 } });
    let mut job = Job::writing(json!({ "id": "int" }), connector(kafka, "retried", options));
    job.spec.source["follow"] = true.into();
    job.feed(&id_lines(0..1));
    job.start();
    job.wait_until("the first row", |job| job.metric("sink.written") == Some(1));
    kafka.freeze();
    job.feed(&id_lines(1..1_000));
    job.wait_until("a report", |job| job.problem("sink").is_some());
    assert_eq!(job.metric("acked"), Some(1));
    kafka.resume();
    job.wait_until("all acks", |job| job.metric("acked") == Some(1_000));
    assert_eq!(consume(kafka, "retried", "%s\n"), id_lines(0..1_000));
}

/// A real broker does this only if it becomes the leader between two requests, so this test uses librdkafka's mock.
#[test]
fn a_refused_first_batch_is_sent_again_although_the_second_is_accepted() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("gap", 1, 1).unwrap();
    // The delay and the small batches keep several requests in flight.
    cluster.broker_round_trip_time(1, std::time::Duration::from_millis(100)).unwrap();
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION]);
    let topic = json!({ "type": "kafka", "brokers": cluster.bootstrap_servers(), "topic": "gap" });
    let sink = with(topic.clone(), json!({ "properties": { "batch.num.messages": 3 } }));
    let mut writer = Job::writing(json!({ "id": "int" }), sink);
    writer.feed(&id_lines(0..30));
    writer.run().unwrap();

    let mut reader = Job::reading(with(topic, json!({ "fields": { "id": "int" }, "bounded": true })));
    reader.run().unwrap();
    let found = ids(&reader.rows());
    assert!(found.ends_with(&Vec::from_iter(0..30)), "{found:?}\n{}", writer.log());
}

pub fn nothing_is_written_until_the_sink_may_read_its_topic(kafka: &Kafka) {
    kafka.create_topic("guarded", 1);
    kafka.allow("Write", "guarded");
    let login = json!({
        "brokers": kafka.sasl_brokers(), "tls": { "ca_file": kafka.certificates().ca },
        "sasl": { "mechanism": "PLAIN", "username": Kafka::USER, "password": Kafka::PASSWORD },
    });
    let mut job = Job::writing(json!({ "id": "int" }), connector(kafka, "guarded", login));
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.feed(&id_lines(0..3));
    job.start();
    job.wait_until("the permission to be named", |job| job.log().contains("`guarded`; allow `Read`"));

    kafka.allow("Read", "guarded");
    job.wait().unwrap();
    assert_eq!(consume(kafka, "guarded", "%o "), "0 1 2 ", "aborted copies would have taken these offsets");
}

/// The mock answers as a single broker with the default replication factor does. The soak uses a real one.
#[test]
fn a_missing_transaction_coordinator_is_named() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("alone", 1, 1).unwrap();
    let errors = vec![RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE; 10_000];
    cluster.request_errors(RDKafkaApiKey::FindCoordinator, &errors);
    let sink = json!({ "type": "kafka", "brokers": cluster.bootstrap_servers(), "topic": "alone" });
    let mut job = Job::writing(json!({ "id": "int" }), sink);
    (job.spec.checkpoints, job.spec.durable) = (true, true);
    job.feed(&id_lines(0..3));
    job.start();
    job.wait_until("a report", |job| job.log().contains("`transaction.state.log.replication.factor` (3 by default)"));
    cluster.clear_request_errors(RDKafkaApiKey::FindCoordinator);
    job.wait().unwrap();
}
