//! Cases that repeat the commit of a stored checkpoint, which holds the rows 0 to 47.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::json;
use squall_test_servers::{Kafka, wait_for};

use super::{connector, consume};
use crate::job::{ids, json_lines};
use crate::released;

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

/// Cutting the commit marker off a log leaves what a coordinator leaves if it skips a partition: it has completed the
/// transaction, but the partition still has it open.
pub fn a_commit_that_a_partition_has_lost_is_repaired_after_a_restart(kafka: &mut Kafka) {
    let topics = [("intact", 3), ("partly-lost", 3), ("wholly-lost", 1)];
    let mut jobs = topics.map(|(topic, partitions)| {
        kafka.create_topic(topic, partitions);
        let mut job = released::repeating(connector(kafka, topic, json!({ "key": ["id"] })));
        job.run().unwrap();
        forget_marker(kafka, topic);
        job
    });
    kafka.kill();
    for topic in ["partly-lost", "wholly-lost"] {
        let log = std::fs::File::options().write(true).open(kafka.log_file(topic)).unwrap();
        log.set_len(log.metadata().unwrap().len() - COMMIT_MARKER_BYTES).unwrap();
    }
    kafka.restart();
    assert!(consume(kafka, "partly-lost", "%k\n").lines().count() < 48);
    for ((topic, _), job) in topics.into_iter().zip(&mut jobs) {
        released::restore(job);
        job.run().unwrap();
        let mut written = ids(&json_lines(&consume(kafka, topic, "%s\n")));
        written.sort_unstable();
        assert_eq!(written, Vec::from_iter(0..48), "{topic}: {}", job.log());
        assert_eq!(job.log().contains("in the partitions {0}"), topic == "partly-lost", "{}", job.log());
    }
}

pub fn a_column_that_an_update_has_removed_keeps_its_staged_values(kafka: &Kafka) {
    kafka.create_topic("narrowed", 1);
    let mut job = released::repeating(connector(kafka, "narrowed", json!({})));
    job.spec.source["fields"].as_object_mut().unwrap().remove("device");
    job.run().unwrap();
    let rows = json_lines(&consume(kafka, "narrowed", "%s\n"));
    assert!(rows.len() == 48 && rows.iter().any(|row| row["device"].is_string()), "{rows:?}");
}
