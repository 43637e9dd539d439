//! Cases that repeat the commit of a stored checkpoint, which holds the rows 0 to 47.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::json;
use squall_test_servers::{Kafka, wait_for};

use super::{connector, consume};
use crate::job::{ids, json_lines};
use crate::released;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The size of the batch that holds a commit marker.
const COMMIT_MARKER_BYTES: u64 = 78;

/// Sets the sink's marker back, as if the task had died before it could verify its commit.
fn forget_marker(kafka: &Kafka, topic: &str) {
    let [writer, checkpoint, _] = released::marker();
    let consumer: BaseConsumer = kafka.client_config().set("group.id", writer).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(checkpoint.parse::<i64>().unwrap() - 1)).unwrap();
    wait_for("the group's coordinator", || consumer.commit(&offsets, CommitMode::Sync));
}

/// Writes one message to partition 0 in a transaction of the sink's task with this index, and ends it.
fn transact_as(kafka: &Kafka, task: u32, topic: &str, commits: bool) {
    let [writer, ..] = released::marker();
    let writer = format!("{}{task}", writer.trim_end_matches(|c: char| c.is_ascii_digit()));
    let producer: BaseProducer = kafka.client_config().set("transactional.id", &writer).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::<(), _>::to(topic).partition(0).payload(r#"{"id":-1}"#)).unwrap();
    producer.flush(TIMEOUT).unwrap();
    let consumer: BaseConsumer = kafka.client_config().set("group.id", format!("{writer}-receipt")).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(0)).unwrap();
    wait_for("the group's coordinator", || consumer.commit(&offsets, CommitMode::Sync));
    if commits { producer.commit_transaction(TIMEOUT) } else { producer.abort_transaction(TIMEOUT) }.unwrap();
    // The next transaction starts only after the partitions have this one's marker.
    kafka
        .client_config()
        .set("transactional.id", &writer)
        .create::<BaseProducer>()
        .unwrap()
        .init_transactions(TIMEOUT)
        .unwrap();
}

fn written_ids(kafka: &Kafka, topic: &str) -> Vec<i64> {
    let mut written = ids(&json_lines(&consume(kafka, topic, "%s\n")));
    written.sort_unstable();
    written
}

/// Cutting the last marker off a log leaves what a coordinator leaves if it skips a partition: it has completed the
/// transaction, but the partition still has it open. Other cases share the restart through `while_down`.
pub fn lost_markers_are_repaired_after_a_restart(kafka: &mut Kafka, while_down: impl FnOnce(&Kafka)) {
    let committed = [("intact", 3), ("partly-lost", 3), ("wholly-lost", 1), ("rerouted", 3)];
    let job = |kafka: &Kafka, topic| released::repeating(connector(kafka, topic, json!({ "key": ["id"] })));
    let mut jobs = Vec::from_iter(committed.map(|(topic, partitions)| {
        kafka.create_topic(topic, partitions);
        let mut job = job(kafka, topic);
        job.run().unwrap();
        forget_marker(kafka, topic);
        (topic, job)
    }));
    // The sink's own task has aborted a transaction, and one that no longer exists has committed another.
    for (topic, task, commits) in [("abort-lost", 0, false), ("scaled-down", 5, true)] {
        kafka.create_topic(topic, 1);
        transact_as(kafka, task, topic, commits);
        jobs.push((topic, job(kafka, topic)));
    }
    kafka.add_partitions("rerouted", 5);
    jobs[3].1.spec.sink["key"] = json!(["device"]);
    kafka.kill();
    for (topic, _) in &jobs[1..] {
        let log = std::fs::File::options().write(true).open(kafka.log_file(topic)).unwrap();
        log.set_len(log.metadata().unwrap().len() - COMMIT_MARKER_BYTES).unwrap();
    }
    while_down(kafka);
    kafka.restart();
    assert!(consume(kafka, "partly-lost", "%k\n").lines().count() < 48);
    for (topic, job) in &mut jobs {
        released::restore(job);
        job.run().unwrap();
        let log = job.log();
        assert_eq!(written_ids(kafka, topic), Vec::from_iter(0..48), "{topic}: {log}");
        assert_eq!(log.contains("in the partitions {0}"), ["partly-lost", "rerouted"].contains(topic), "{log}");
        assert_eq!(log.contains("ending that of"), *topic == "scaled-down", "{log}");
        assert!(!log.contains("SQ9013"), "{log}");
    }
}

/// The jobs of this module have one transactional ID, so their cases must run in turn.
pub fn restored_commits(kafka: &Kafka) {
    a_column_that_an_update_has_removed_keeps_its_staged_values(kafka);
    an_unknown_outcome_is_reported(kafka);
}

fn an_unknown_outcome_is_reported(kafka: &Kafka) {
    // The topic is old enough for a marker to have expired.
    kafka.create_topic("forgotten", 2);
    let producer: BaseProducer = kafka.client_config().create().unwrap();
    producer.send(BaseRecord::<(), _>::to("forgotten").partition(0).payload("old").timestamp(1)).unwrap();
    producer.flush(TIMEOUT).unwrap();
    let mut job = released::repeating(connector(kafka, "forgotten", json!({ "key": ["id"] })));
    job.run().unwrap();
    assert!(job.log().contains("SQ9013") && job.log().contains("its marker has expired"), "{}", job.log());

    // Retention has emptied one of the receipt's partitions. Only its rows are written again.
    forget_marker(kafka, "forgotten");
    let messages = wait_for("the commit", || match consume(kafka, "forgotten", "%p\n") {
        partitions if partitions.lines().count() == 49 => Ok(partitions),
        partitions => Err(partitions),
    });
    let count = messages.lines().filter(|partition| *partition == "0").count();
    assert!((2..49).contains(&count), "{messages}");
    kafka.delete_records("forgotten", 0, count as i64);
    released::restore(&mut job);
    job.run().unwrap();
    let offsets = format!("offsets 0@1-{},", count - 1);
    assert!(job.log().contains("SQ9013") && job.log().contains(&offsets), "{}", job.log());
    assert_eq!(written_ids(kafka, "forgotten"), Vec::from_iter(0..48));
}

fn a_column_that_an_update_has_removed_keeps_its_staged_values(kafka: &Kafka) {
    kafka.create_topic("narrowed", 1);
    let mut job = released::repeating(connector(kafka, "narrowed", json!({})));
    job.spec.source["fields"].as_object_mut().unwrap().remove("device");
    job.run().unwrap();
    let rows = json_lines(&consume(kafka, "narrowed", "%s\n"));
    assert!(rows.len() == 48 && rows.iter().any(|row| row["device"].is_string()), "{rows:?}");
}
