//! Cases for saved positions, and for messages that the source cannot read.

use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use squall_test_servers::Kafka;

use super::epochs::{OLD, commit_old_messages};
use super::reader;
use crate::conformance::idleness::{assert_not_idle, timed};
use crate::job::{Job, id_lines, ids};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Writes the saved position of partition 0 in the format of release 0.2.0.
fn save_position(job: &mut Job, position: &Value) {
    let split = format!("{}/0", job.spec.source["topic"].as_str().unwrap());
    let value = json!({ "format": 1, "splits": { split: { "position": position } } }).to_string();
    let mut cell = [b"SQCL\x01\x00", &1_u64.to_le_bytes()[..], value.as_bytes()].concat();
    cell.extend(xxhash_rust::xxh3::xxh3_64(&cell).to_le_bytes());
    std::fs::create_dir_all(job.path("state")).unwrap();
    std::fs::write(job.path("state/positions+source.cell"), cell).unwrap();
    job.spec.durable = true;
}

pub fn a_position_of_release_0_2_0_is_resumed(kafka: &Kafka) {
    kafka.create_topic("released", 1);
    kafka.kcat(&["-P", "-t", "released"], id_lines(0..10));
    let mut job = reader(kafka, "released", json!({ "bounded": true }));
    save_position(&mut job, &json!(7));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), [7, 8, 9]);

    // The position has gained the topic's ID.
    kafka.recreate_topic("released");
    assert!(job.run().unwrap_err().contains("created again"));
}

/// The job has read ten messages, of which the broker has lost four. The soak truncates a real log.
pub fn reading_resumes_where_a_rewritten_log_diverges(kafka: &Kafka) {
    let producer: BaseProducer = kafka.client_config().set("enable.idempotence", "true").create().unwrap();
    for (topic, end) in [("shorter", 8), ("longer", 15)] {
        kafka.create_topic(topic, 1);
        for id in 0..end {
            let (line, millis) = (id_lines([id]), if id < 6 { 1_000 + id } else { 2_000 + id });
            producer.send(BaseRecord::<(), _>::to(topic).payload(&line).timestamp(millis)).unwrap();
        }
        producer.flush(TIMEOUT).unwrap();
        let mut job = reader(kafka, topic, json!({ "bounded": true }));
        save_position(&mut job, &json!({ "offset": 10, "last": { "offset": 9, "timestamp": 1_009, "bytes": 9 } }));
        let error = job.run().unwrap_err();
        assert!(error.contains("truncated or replaced from offset 6") && job.rows().is_empty(), "{error}");
        job.spec.source["on_loss"] = "skip".into();
        job.run().unwrap();
        assert_eq!(ids(&job.rows()), Vec::from_iter(6..end));
    }
}

/// The offset of the last message that was read now holds a transaction marker, and the first message is from the future.
pub fn a_rewritten_log_is_noticed_without_its_last_message(kafka: &Kafka) {
    kafka.create_topic("refilled", 1);
    let producer: BaseProducer = kafka.client_config().set("transactional.id", "refilled").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for part in [0..9, 10..12] {
        producer.begin_transaction().unwrap();
        for id in part {
            let millis = if id == 0 { 1_500 } else { id + if id < 6 { 1_000 } else { 2_000 } };
            producer.send(BaseRecord::<(), _>::to("refilled").payload(&id_lines([id])).timestamp(millis)).unwrap();
        }
        producer.commit_transaction(TIMEOUT).unwrap();
    }
    let mut job = reader(kafka, "refilled", json!({ "bounded": true }));
    let (last, read) = (json!({ "offset": 9, "timestamp": 1_009, "bytes": 9 }), json!({ "first": 0, "newest": 1_500 }));
    save_position(&mut job, &json!({ "offset": 10, "last": last, "read": read }));
    let error = job.run().unwrap_err();
    assert!(error.contains("truncated or replaced from offset 6") && job.rows().is_empty(), "{error}");
    job.spec.source["on_loss"] = "skip".into();
    job.run().unwrap();
    assert_eq!(ids(&job.rows())[..3], [6, 7, 8]);
}

/// The offset of the last message that was read now holds a transaction marker, and no timestamp is newer.
pub fn a_missing_last_message_without_an_epoch_is_a_possible_loss(kafka: &Kafka) {
    kafka.create_topic("doubtful", 1);
    commit_old_messages(kafka, "doubtful", [0..3, 3..5]);
    let mut job = reader(kafka, "doubtful", json!({ "bounded": true }));
    save_position(&mut job, &json!({ "offset": 4, "last": { "offset": 3, "timestamp": OLD, "bytes": 9 } }));
    let error = job.run().unwrap_err();
    assert!(error.contains("may have been truncated") && job.rows().is_empty(), "{error}");
    job.spec.source["on_loss"] = "skip".into();
    job.run().unwrap();
    assert!(ids(&job.rows()) == [3, 4] && job.log().contains("SQ9012"), "{}", job.log());
}

pub fn an_open_transaction_is_not_silence(kafka: &Kafka) {
    kafka.create_topic("undecided", 1);
    kafka.kcat(&["-P", "-t", "undecided"], r#"{"id":0,"at":1}"#);
    let mut config = kafka.client_config();
    config.set("transactional.id", "undecided").set("transaction.timeout.ms", "600000");
    let producer: BaseProducer = config.create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::<(), _>::to("undecided").payload(r#"{"id":1,"at":2}"#)).unwrap();
    producer.flush(TIMEOUT).unwrap();

    let mut job = timed(reader(kafka, "undecided", json!({})));
    job.start();
    assert_not_idle(&job);
    producer.commit_transaction(TIMEOUT).unwrap();
    job.wait_until("idleness", |job| job.watermark() > Some(2_000) && ids(&job.rows()) == [0, 1]);
}
