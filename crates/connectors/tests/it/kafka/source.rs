//! Cases for the source.

use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::json;
use squall_test_servers::{Kafka, Port, wait_for};

use super::{connector, consume, reader};
use crate::job::{Job, id_lines, ids};

const TIMEOUT: Duration = Duration::from_secs(120);

pub fn produce(kafka: &Kafka, topic: &str, partition: i32, ids: Range<i64>) {
    kafka.kcat(&["-P", "-t", topic, "-p", &partition.to_string()], id_lines(ids));
}

/// Sends messages that `kcat` cannot.
fn send<'a>(kafka: &Kafka, messages: impl IntoIterator<Item = BaseRecord<'a, [u8], str>>) {
    let producer: BaseProducer = kafka.client_config().set("enable.idempotence", "true").create().unwrap();
    messages.into_iter().for_each(|message| producer.send(message).map_err(|(error, _)| error).unwrap());
    producer.flush(TIMEOUT).unwrap();
}

/// Returns a group's offset in partition 0, as a lag tool reads it.
fn committed(kafka: &Kafka, group: &str, topic: &str) -> Option<i64> {
    let consumer: BaseConsumer = kafka.client_config().set("group.id", group).create().unwrap();
    let mut list = TopicPartitionList::new();
    list.add_partition(topic, 0);
    let offsets = wait_for("the group's offsets", || consumer.committed_offsets(list.clone(), TIMEOUT));
    match offsets.elements()[0].offset() {
        Offset::Offset(offset) => Some(offset),
        _ => None,
    }
}

pub fn wait_for_ids(job: &Job, expected: impl IntoIterator<Item = i64>) {
    let expected = Vec::from_iter(expected);
    job.wait_until(&format!("{} rows", expected.len()), |job| job.rows().len() >= expected.len());
    let mut found = ids(&job.rows());
    found.sort_unstable();
    assert_eq!(found, expected);
}

pub fn reads_keys_headers_timestamps_and_positions(kafka: &Kafka) {
    kafka.create_topic("columns", 2);
    let header = |key, value: Option<&'static [u8]>| Header { key, value };
    let headers = [header("a", Some(b"old")), header("a", Some(b"1")), header("b", Some(b"\xff!")), header("c", None)];
    let headers = headers.into_iter().fold(OwnedHeaders::new(), OwnedHeaders::insert);
    let message = |value| BaseRecord::to("columns").partition(1).timestamp(1_500).payload(value);
    let (first, third) = (message(r#"{"id":1}"#).key(&b"k"[..]), message(r#"{"id":3}"#).key(&b"\xff"[..]));
    send(kafka, [first.headers(headers), message(r#"{"id":2}"#), third]);
    let columns = json!({
        "bounded": true, "key_column": "key", "timestamp_column": "at", "headers_column": "headers",
        "partition_column": "p", "offset_column": "o",
    });

    let mut job = reader(kafka, "columns", columns.clone());
    job.run().unwrap();
    let (at, headers) = ("1970-01-01T00:00:01.500Z", json!({ "a": "1", "b": "\\xff!", "c": null }));
    let first = json!({ "id": 1, "key": "k", "at": at, "headers": headers, "p": 1, "o": 0 });
    assert_eq!(job.rows(), [first, json!({ "id": 2, "key": null, "at": at, "headers": {}, "p": 1, "o": 1 })]);
    assert_eq!(job.rejected()[0]["position"], "columns/1@2");
    assert!(job.rejected()[0]["reason"].as_str().unwrap().contains("key_type"));
    assert_eq!((job.metric("source.progress_done"), job.metric("source.progress_total")), (Some(3), Some(3)));

    let mut job = reader(kafka, "columns", columns);
    job.spec.source["key_type"] = "bytes".into();
    job.run().unwrap();
    assert_eq!(job.rows()[2]["key"], "/w==");
}

pub fn a_header_name_that_is_not_text_rejects_only_its_message(kafka: &Kafka) {
    kafka.create_topic("headers", 1);
    let args = [OsStr::new("-P"), OsStr::new("-theaders"), OsStr::new("-H"), OsStr::from_bytes(b"\xff=1")];
    kafka.kcat(&args, id_lines(0..1));
    produce(kafka, "headers", 0, 1..2);
    let mut job = reader(kafka, "headers", json!({ "bounded": true, "headers_column": "headers" }));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), [1]);
    assert_eq!(job.rejected()[0]["reason"], "a header's name is not valid UTF-8");
}

pub fn tombstones_differ_from_empty_values(kafka: &Kafka) {
    kafka.create_topic("tombstones", 1);
    let message = || BaseRecord::to("tombstones").key(&b"k"[..]);
    send(kafka, [message().payload(""), message(), message().payload("x")]);

    let options = json!({ "bounded": true, "format": "text", "tombstone_column": "deleted" });
    let mut job = Job::reading(connector(kafka, "tombstones", options));
    job.run().unwrap();
    let row = |line: Option<&str>| json!({ "line": line, "deleted": line.is_none() });
    assert_eq!(job.rows(), [row(Some("")), row(None), row(Some("x"))]);

    let mut job = Job::reading(connector(kafka, "tombstones", json!({ "bounded": true, "format": "text" })));
    job.run().unwrap();
    assert_eq!((job.rows(), job.rejected()), (vec![json!({ "line": "" }), json!({ "line": "x" })], vec![]));
    assert_eq!(job.metric("source.tombstones"), Some(1));
}

pub fn commits_only_acked_offsets_and_resumes_from_the_group(kafka: &Kafka) {
    kafka.create_topic("grouped", 1);
    produce(kafka, "grouped", 0, 0..10);
    let options = json!({ "group": "resumes" });
    let mut first = reader(kafka, "grouped", options.clone());
    first.start();
    first.wait_until("a commit", |_| committed(kafka, "resumes", "grouped") == Some(10));
    first.stop();

    // This job reads further rows, but its sink has no broker.
    produce(kafka, "grouped", 0, 10..20);
    let (mut stuck, absent) = (reader(kafka, "grouped", options.clone()), Port::reserve());
    stuck.spec.sink = json!({ "type": "kafka", "brokers": absent.address(), "topic": "t" });
    stuck.start();
    stuck.wait_until("a stuck sink", |job| job.metric("source.records") == Some(10) && job.problem("sink").is_some());
    stuck.kill();
    assert_eq!(committed(kafka, "resumes", "grouped"), Some(10));

    let mut last = reader(kafka, "grouped", options);
    last.spec.source["start"] = "latest".into();
    last.start();
    wait_for_ids(&last, 10..20);
    last.wait_until("a commit", |_| committed(kafka, "resumes", "grouped") == Some(20));
}

pub fn reads_across_the_gaps_of_compaction(kafka: &Kafka) {
    let settings = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    kafka.create_topic_with("compacted", 1, &settings);
    let keyed = |lines: &str| kafka.kcat(&["-P", "-t", "compacted", "-K", "="], lines);
    keyed("a={\"id\":0}\nb={\"id\":1}\nb={\"id\":2}\nb={\"id\":3}\nc={\"id\":4}\n");
    // A later message closes the segment, so that it can be compacted.
    keyed("d={\"id\":5}\n");
    wait_for("compaction", || match consume(kafka, "compacted", "%o ") {
        offsets if offsets == "0 3 4 5 " => Ok(()),
        offsets => Err(offsets),
    });
    let mut job = reader(kafka, "compacted", json!({ "bounded": true, "group": "gaps" }));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), [0, 3, 4, 5]);
    job.spec.source["bounded"] = false.into();
    job.start();
    job.wait_until("a commit", |_| committed(kafka, "gaps", "compacted") == Some(6));
}

pub fn compaction_before_a_restore_skips_no_message(kafka: &Kafka) {
    let settings = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    kafka.create_topic_with("restored", 1, &settings);
    let keyed = |key: i64, id: i64| format!("{key}={{\"id\":{id}}}\n");
    let send = |lines: String| kafka.kcat(&["-P", "-t", "restored", "-K", "="], lines);
    send((0..1_000).map(|id| keyed(id, id)).collect());
    let mut job = reader(kafka, "restored", json!({ "bounded": true }));
    job.interrupt();

    // The first message replaces one that the checkpoint covers, and the second closes its segment.
    send(keyed(0, 1_000));
    send(keyed(1_001, 1_001));
    wait_for("compaction", || consume(kafka, "restored", "%o ").starts_with("1 ").then_some(()).ok_or("not yet"));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..1_002));
}

pub fn replays_a_failed_record_that_kafka_has_deleted(kafka: &Kafka) {
    kafka.create_topic("replayed", 1);
    produce(kafka, "replayed", 0, 0..1);
    let mut job = reader(kafka, "replayed", json!({}));
    job.spec.gated = true;
    job.start();
    job.wait_until("a failure", |job| job.metric("failed") > Some(0));
    kafka.delete_records("replayed", 0, 1);
    job.open_gate();
    wait_for_ids(&job, [0]);
}

pub fn a_final_transaction_marker_leaves_no_lag(kafka: &Kafka) {
    kafka.create_topic("transactions", 1);
    let producer: BaseProducer = kafka.client_config().set("transactional.id", "t").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for (value, commit) in [(r#"{"id":1}"#, true), (r#"{"id":2}"#, false)] {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<(), _>::to("transactions").payload(value)).unwrap();
        producer.flush(TIMEOUT).unwrap();
        if commit { producer.commit_transaction(TIMEOUT) } else { producer.abort_transaction(TIMEOUT) }.unwrap();
    }

    // Each of the two messages is followed by a marker.
    let mut live = reader(kafka, "transactions", json!({ "group": "markers" }));
    live.start();
    live.wait_until("a commit of the end", |_| committed(kafka, "markers", "transactions") == Some(4));
    live.wait_until("no lag", |job| job.metric("source.lag") == Some(0));
    assert_eq!(ids(&live.rows()), [1]);

    let mut bounded = reader(kafka, "transactions", json!({ "bounded": true }));
    bounded.run().unwrap();
    assert_eq!(ids(&bounded.rows()), [1]);
}

pub fn deleted_offsets_are_reported(kafka: &Kafka) {
    kafka.create_topic("expired", 1);
    produce(kafka, "expired", 0, 0..2);
    let mut job = reader(kafka, "expired", json!({ "bounded": true }));
    job.spec.durable = true;
    job.run().unwrap();
    produce(kafka, "expired", 0, 2..7);
    kafka.delete_records("expired", 0, 5);

    let loss = "offsets 2 to 4 of expired/0 were deleted before they were read";
    let error = job.run().unwrap_err();
    assert!(error.contains(loss) && error.contains("on_loss"), "{error}");
    assert_eq!(ids(&job.rows()), [0, 1]);

    job.spec.source["on_loss"] = "skip".into();
    job.run().unwrap();
    assert!(job.log().contains(loss), "{}", job.log());
    assert_eq!(ids(&job.rows()), [0, 1, 5, 6]);
}

pub fn added_partitions_are_read_from_their_beginning(kafka: &Kafka) {
    kafka.create_topic("growing", 1);
    produce(kafka, "growing", 0, -5..0);
    let mut job = reader(kafka, "growing", json!({ "start": "latest", "group": "grows" }));
    (job.spec.durable, job.spec.tasks) = (true, Some(2));
    job.start();
    job.wait_until("the start position", |_| committed(kafka, "grows", "growing") == Some(5));
    produce(kafka, "growing", 0, 0..5);
    kafka.add_partitions("growing", 2);
    produce(kafka, "growing", 1, 5..10);
    wait_for_ids(&job, 0..10);
    job.stop();

    // Without the group, only the saved positions show that the partition is new.
    kafka.add_partitions("growing", 3);
    produce(kafka, "growing", 2, 10..15);
    job.spec.source["group"] = json!(null);
    job.start();
    wait_for_ids(&job, 0..15);
}

pub fn back_pressure_does_not_evict_the_consumer(kafka: &Kafka) {
    kafka.create_topic("stalled", 1);
    let padding = "x".repeat(4_000);
    let lines: String = (0..5_000).map(|id| format!("{{\"id\":{id},\"padding\":\"{padding}\"}}\n")).collect();
    kafka.kcat(&["-P", "-t", "stalled"], lines);
    let properties = json!({ "max.poll.interval.ms": 500, "session.timeout.ms": 500, "heartbeat.interval.ms": 100 });
    let mut job = reader(kafka, "stalled", json!({ "group": "stalls", "properties": properties }));
    job.spec.gated = true;
    job.start();
    job.wait_until("lag", |job| job.metric("failed") > Some(0) && job.metric("source.lag") > Some(0));
    // The stall must outlast the poll interval.
    std::thread::sleep(Duration::from_secs(2));
    job.open_gate();
    job.wait_until("a commit of the end", |_| committed(kafka, "stalls", "stalled") == Some(5_000));
    assert_eq!(ids(&job.rows()).into_iter().collect::<std::collections::BTreeSet<_>>().len(), 5_000);
}

/// Each of the 500 fetches fills the queue. With librdkafka's default pause of a second, the job would time out.
pub fn a_full_fetch_queue_does_not_stall_reading(kafka: &Kafka) {
    kafka.create_topic("fetches", 1);
    kafka.kcat(
        &["-P", "-t", "fetches", "-X", "batch.num.messages=2", "-X", "enable.idempotence=true"],
        id_lines(0..1_000),
    );
    let properties = json!({ "queued.min.messages": 1, "fetch.message.max.bytes": 120 });
    let mut job = reader(kafka, "fetches", json!({ "bounded": true, "properties": properties }));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..1_000));
}

/// The partitions are far apart in event time, so the runtime pauses and resumes them.
pub fn pausing_a_partition_neither_loses_nor_repeats(kafka: &Kafka) {
    kafka.create_topic("skewed", 2);
    for partition in [0, 1] {
        let line = |n| format!("{{\"id\":{},\"at\":{}}}\n", 2 * n + partition, n * (1 + 3 * partition));
        let args = ["-P", "-t", "skewed", "-p", &partition.to_string(), "-X", "batch.num.messages=200"];
        kafka.kcat(&[&args[..], &["-X", "enable.idempotence=true"]].concat(), String::from_iter((0..4_000).map(line)));
    }
    let fields = json!({ "id": "int", "at": { "type": "timestamp", "unit": "s" } });
    let properties = json!({ "queued.min.messages": 1, "fetch.message.max.bytes": 8_000 });
    let mut job = reader(kafka, "skewed", json!({ "bounded": true, "fields": fields, "properties": properties }));
    (job.spec.event_time, job.spec.rate) = (Some("at".into()), Some(4_000.0));
    job.run().unwrap();
    for partition in [0, 1] {
        let read: Vec<_> = ids(&job.rows()).into_iter().filter(|id| id % 2 == partition).collect();
        assert_eq!(read, Vec::from_iter((0..4_000).map(|n| 2 * n + partition)));
    }
}

pub fn a_missing_topic_is_named_until_it_exists(kafka: &Kafka) {
    let mut job = reader(kafka, "late", json!({}));
    job.spec.sink = connector(kafka, "later", json!({}));
    job.start();
    for (component, cause) in [("source", "`late` does not exist"), ("sink", "`later` does not exist")] {
        job.wait_until(cause, |job| job.problem(component).is_some_and(|problem| problem.contains(cause)));
    }
    kafka.create_topic("late", 1);
    kafka.create_topic("later", 1);
    produce(kafka, "late", 0, 0..3);
    job.wait_until("the rows", |_| consume(kafka, "later", "%s\n") == id_lines(0..3));
    job.wait_until("recovery", |job| job.problem("source").is_none() && job.problem("sink").is_none());
}

pub fn a_group_with_members_is_reported(kafka: &Kafka) {
    kafka.create_topic("contested", 1);
    let member: BaseConsumer = kafka.client_config().set("group.id", "taken").create().unwrap();
    member.subscribe(&["contested"]).unwrap();
    wait_for("the other consumer to join", || {
        member.poll(Duration::from_millis(50));
        (member.assignment().unwrap().count() > 0).then_some(()).ok_or("no assignment")
    });
    let mut job = reader(kafka, "contested", json!({ "group": "taken" }));
    job.start();
    job.wait_until("a report", |job| job.log().contains("cannot commit offsets to the group `taken`"));
    produce(kafka, "contested", 0, 0..3);
    wait_for_ids(&job, 0..3);
}

pub fn a_keyed_topic_is_read_as_changes(kafka: &Kafka) {
    let events = "1={\"op\":\"c\",\"after\":{\"id\":1}}\n1={\"op\":\"d\",\"before\":{\"id\":1}}\n1=\n";
    // MongoDB's deletion has the id only in its key.
    let documents = concat!(
        r#"{"id":"1"}={"op":"c","after":"{\"_id\": 1}"}"#,
        "\n",
        r#"{"id":"1"}={"op":"d","source":{"connector":"mongodb"}}"#,
        "\n"
    );
    let cases = [("json", "1={}\n1=\n"), ("debezium-json", events), ("debezium-json", documents)];
    for (index, (format, messages)) in cases.into_iter().enumerate() {
        let topic = format!("changes-{index}");
        kafka.create_topic(&topic, 1);
        kafka.kcat(&["-P", "-Z", "-K", "=", "-t", &topic], messages);
        let fields = json!({ "id": { "type": "int", "path": ["id", "_id"] } });
        let options =
            json!({ "format": format, "fields": fields, "key": ["id"], "bounded": true, "offset_column": "at" });
        let mut job = reader(kafka, &topic, options);
        (job.spec.checkpoints, job.spec.durable, job.spec.shows_changes) = (true, true, true);
        job.run().unwrap();
        let rows =
            [json!({ "id": 1, "at": 0, "squall.change": null }), json!({ "id": 1, "at": 1, "squall.change": 1 })];
        assert_eq!(job.rows(), rows, "{format}");
    }
}

/// Each update gives two rows, and a checkpoint can fall between them.
pub fn no_retraction_is_repeated_after_a_crash(kafka: &Kafka) {
    kafka.create_topic("retractions", 1);
    let update = |id: i64| json!({ "op": "u", "before": { "id": 2 * id }, "after": { "id": 2 * id + 1 } });
    kafka.kcat(&["-P", "-t", "retractions"], String::from_iter((0..200).map(|id| format!("{}\n", update(id)))));

    let mut job = reader(kafka, "retractions", json!({ "format": "debezium-json", "keyless": true, "bounded": true }));
    job.spec.shows_changes = true;
    for _ in 0..6 {
        job.interrupt();
    }
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..400));
}

pub fn an_ambiguous_decimal_holds_the_source(kafka: &Kafka) {
    kafka.create_topic("decimals", 1);
    kafka.kcat(&["-P", "-t", "decimals"], r#"{"op":"c","after":{"id":1,"price":"1000"}}"#);
    let fields = json!({ "id": "int", "price": "decimal(10,2)" });
    let options = json!({ "format": "debezium-json", "fields": fields, "key": ["id"], "bounded": true });
    let mut job = reader(kafka, "decimals", options);
    job.spec.checkpoints = true;
    job.spec.durable = true;
    assert!(job.run().unwrap_err().contains("`decimal_encoding`"));
    assert!(job.rows().is_empty() && job.rejected().is_empty());

    job.spec.source["decimal_encoding"] = json!("string");
    job.run().unwrap();
    assert_eq!(job.rows()[0]["price"].as_f64(), Some(1_000.0));
}
