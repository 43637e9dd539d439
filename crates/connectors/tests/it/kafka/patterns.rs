//! Cases for a source whose topic is a pattern.

use serde_json::json;
use squall_test_servers::Kafka;

use super::reader;
use super::source::{produce, wait_for_ids};
use crate::job::{Job, ids};

fn wait_for_problem(job: &Job, part: &str) {
    job.wait_until(part, |job| job.problem("source").is_some_and(|problem| problem.contains(part)));
}

pub fn matching_topics_are_read_once_across_a_crash(kafka: &Kafka) {
    for topic in ["shop.a", "shop.b", "workshop.a"] {
        kafka.create_topic(topic, 2);
    }
    produce(kafka, "shop.a", 0, 0..100);
    produce(kafka, "shop.a", 1, 100..200);
    produce(kafka, "shop.b", 1, 200..300);
    produce(kafka, "workshop.a", 0, 300..310);

    let mut job = reader(kafka, r"^shop\.", json!({ "bounded": true, "topic_column": "topic" }));
    job.spec.tasks = Some(3);
    job.interrupt();
    job.run().unwrap();

    wait_for_ids(&job, 0..300);
    assert_eq!(job.rows().iter().filter(|row| row["topic"] == "shop.b").count(), 100);
}

pub fn later_topics_are_read_from_their_beginning(kafka: &Kafka) {
    let mut job = reader(kafka, "^later-", json!({ "start": "latest" }));
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.start();
    wait_for_problem(&job, "no topic");

    kafka.create_topic("later-1", 1);
    produce(kafka, "later-1", 0, 0..5);
    wait_for_ids(&job, 0..5);
    job.stop();

    kafka.create_topic("later-2", 1);
    produce(kafka, "later-2", 0, 5..10);
    job.start();
    wait_for_ids(&job, 0..10);
}

pub fn a_topic_that_was_read_to_its_end_may_be_deleted(kafka: &Kafka) {
    for topic in ["day-1", "day-2"] {
        kafka.create_topic(topic, 2);
    }
    produce(kafka, "day-1", 0, 0..5);
    let mut job = reader(kafka, "^day-", json!({}));
    job.spec.tasks = Some(5);
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.start();
    wait_for_ids(&job, 0..5);

    kafka.delete_topic("day-1");
    job.wait_until("the deletion", |job| job.log().contains("`day-1` has been deleted"));
    produce(kafka, "day-2", 0, 5..10);
    wait_for_ids(&job, 0..10);
    job.stop();

    // The new topic has fewer partitions.
    job.start();
    produce(kafka, "day-2", 0, 10..11);
    wait_for_ids(&job, 0..11);
    kafka.create_topic("day-1", 1);
    produce(kafka, "day-1", 0, 11..20);
    wait_for_ids(&job, 0..20);

    // Every task gets a partition of this topic, so it has found the earlier one too.
    kafka.create_topic("day-3", 5);
    for partition in 0..5 {
        produce(kafka, "day-3", partition, 20 + i64::from(partition)..21 + i64::from(partition));
    }
    wait_for_ids(&job, 0..25);
    job.stop();
    wait_for_ids(&job, 0..25);
}

pub fn a_topic_that_is_deleted_unread_is_a_loss(kafka: &Kafka) {
    for topic in ["gone-1", "gone-2"] {
        kafka.create_topic(topic, 1);
    }
    produce(kafka, "gone-1", 0, 0..5);
    let mut job = reader(kafka, "^gone-", json!({}));
    job.spec.durable = true;
    job.spec.checkpoints = true;
    job.start();
    wait_for_ids(&job, 0..5);
    job.stop();

    produce(kafka, "gone-1", 0, 5..10);
    kafka.delete_topic("gone-1");
    produce(kafka, "gone-2", 0, 10..11);
    assert!(job.run().unwrap_err().contains("`gone-1` was deleted"));

    job.spec.source["on_loss"] = "skip".into();
    job.spec.source["bounded"] = true.into();
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), [0, 1, 2, 3, 4, 10]);
}
