//! Cases in which the last message that was read is gone, so that only leader epochs tell a truncation from compaction.

use std::fs;
use std::ops::Range;
use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;
use squall_test_servers::{Kafka, wait_for};

use super::{consume, reader};
use crate::job::{Job, id_lines, ids};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The timestamp of every message of [`commit_old_messages`].
pub const OLD: i64 = 1_000;
const TRUNCATED: &str = "epochs-truncated";
const COMPACTED: &str = "epochs-compacted";

/// Writes each range of ids in a transaction, whose marker takes the next offset.
pub fn commit_old_messages(kafka: &Kafka, topic: &str, transactions: [Range<i64>; 2]) {
    let producer: BaseProducer = kafka.client_config().set("transactional.id", topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let last = id_lines([transactions[1].end - 1]);
    for ids in transactions {
        producer.begin_transaction().unwrap();
        for id in ids {
            producer.send(BaseRecord::<(), _>::to(topic).payload(&id_lines([id])).timestamp(OLD)).unwrap();
        }
        producer.commit_transaction(TIMEOUT).unwrap();
    }
    // A commit returns before the partition has its marker.
    wait_for("the last commit", || match consume(kafka, topic, "%s") {
        messages if messages.ends_with(&last) => Ok(()),
        messages => Err(messages),
    });
}

/// Adds two messages with the key of the last one, and waits until compaction has removed that one.
fn replace_last_message(kafka: &Kafka, last: i64) {
    // The second message closes the segment of the first.
    for id in last + 1..=last + 2 {
        kafka.kcat(&["-P", "-t", COMPACTED, "-K", "="], format!("same={}", id_lines([id])));
    }
    wait_for("compaction", || match consume(kafka, COMPACTED, "%o ") {
        offsets if offsets == format!("0 {} {} ", last + 1, last + 2) => Ok(()),
        offsets => Err(offsets),
    });
}

/// Jobs that have read their topics to the end. A restart of the broker starts a new leader epoch.
pub struct Readers {
    truncated: Job,
    /// The size of the first six messages of [`TRUNCATED`].
    kept_bytes: u64,
    compacted: Job,
}

impl Readers {
    pub fn before_a_restart(kafka: &Kafka) -> Self {
        let read = |topic: &str| {
            let mut job = reader(kafka, topic, json!({ "bounded": true }));
            job.spec.durable = true;
            job.run().unwrap();
            job
        };
        kafka.create_topic(TRUNCATED, 1);
        kafka.kcat(&["-P", "-t", TRUNCATED], id_lines(0..6));
        let kept_bytes = fs::metadata(kafka.log_file(TRUNCATED)).unwrap().len();
        kafka.kcat(&["-P", "-t", TRUNCATED], id_lines(6..10));

        let settings = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
        kafka.create_topic_with(COMPACTED, 1, &settings);
        kafka.kcat(&["-P", "-t", COMPACTED, "-K", "="], format!("first={}same={}", id_lines([0]), id_lines([1])));
        let mut compacted = read(COMPACTED);
        replace_last_message(kafka, 1);
        compacted.run().unwrap();
        Self { truncated: read(TRUNCATED), kept_bytes, compacted }
    }

    /// Removes the last four messages. The broker must be down.
    pub fn truncate(&self, kafka: &Kafka) {
        fs::File::options().write(true).open(kafka.log_file(TRUNCATED)).unwrap().set_len(self.kept_bytes).unwrap();
    }

    pub fn only_a_truncation_is_a_loss(self, kafka: &Kafka) {
        let Self { mut truncated, mut compacted, .. } = self;
        // The offsets 6 to 8 get new messages, and that of the last message that was read gets a marker.
        commit_old_messages(kafka, TRUNCATED, [100..103, 103..105]);
        let error = truncated.run().unwrap_err();
        assert!(error.contains("was truncated or replaced from offset 6"), "{error}");
        truncated.spec.source["on_loss"] = "skip".into();
        truncated.run().unwrap();
        assert_eq!(ids(&truncated.rows()), Vec::from_iter((0..10).chain(100..105)));

        replace_last_message(kafka, 3);
        compacted.run().unwrap();
        assert_eq!(ids(&compacted.rows()), Vec::from_iter(0..6));
    }
}
