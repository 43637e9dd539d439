//! Restores a checkpoint of each release whose staged rows may or may not have been committed.
//!
//! `crates/pipeline/tests/released/freeze.py` wrote the checkpoints with a PostgreSQL sink. The Kafka sinks of these
//! releases stage the same bytes and name their markers in the same way, so a checkpoint serves for both. The
//! MySQL sink has a checkpoint of its own.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::job::Job;

/// The number of input rows. The checkpoint has staged the first half.
const ROWS: i64 = 96;

const OLDEST: &str = "0.2.0";
/// All of these releases have read the same input.
const RELEASES: [&str; 2] = [OLDEST, "0.3.0"];

fn released(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../pipeline/tests/released").join(release).join(name)
}

fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir(to).unwrap();
        fs::read_dir(from).unwrap().flatten().for_each(|entry| copy(&entry.path(), &to.join(entry.file_name())));
    } else {
        fs::copy(from, to).unwrap();
    }
}

/// Returns a job that writes the whole input to `sink`.
fn fresh(sink: Value) -> Job {
    let fields = json!({
        "id": "int", "device": "text", "temp": "float", "ok": "bool", "raw": "bytes", "doc": "json", "at": "timestamp",
    });
    let job = Job::writing(fields, sink);
    job.feed(&fs::read_to_string(released(OLDEST, "input/events.jsonl")).unwrap());
    job
}

/// Returns a job that resumes the oldest checkpoint with no further input, so that it only repeats the commit.
#[cfg(feature = "kafka")]
pub fn repeating(sink: Value) -> Job {
    let mut job = fresh(sink);
    let input = fs::read_to_string(job.path("in.json")).unwrap();
    fs::write(job.path("in.json"), String::from_iter(input.split_inclusive('\n').take(ROWS as usize / 2))).unwrap();
    restore(&mut job);
    job
}

/// Replaces a job's state with the oldest checkpoint.
#[cfg(feature = "kafka")]
pub fn restore(job: &mut Job) {
    restore_from(&released(OLDEST, "postgres"), job);
}

fn restore_from(case: &Path, job: &mut Job) {
    (job.spec.durable, job.spec.checkpoints) = (true, true);
    for written in ["state", "rejected.json"].map(|name| job.path(name)) {
        let _ = fs::remove_dir_all(&written).or_else(|_| fs::remove_file(&written));
    }
    copy(&case.join("state"), &job.path("state"));
}

/// Resumes the checkpoint of a case, and writes the rest of the input to `sink`.
fn resume(case: &Path, sink: Value) -> Job {
    let mut job = fresh(sink);
    restore_from(case, &mut job);
    job.run().unwrap();
    assert_eq!(job.metric("source.records"), Some(ROWS / 2), "the first half must come from the checkpoint");
    job
}

/// Returns the marker of the oldest release.
#[cfg(feature = "kafka")]
pub fn marker() -> [String; 3] {
    marker_of(OLDEST)
}

/// Returns the writer, the checkpoint and the rejected rows that the release recorded with its commit.
fn marker_of(release: &str) -> [String; 3] {
    let text = fs::read_to_string(released(release, "postgres/marker.txt")).unwrap();
    Vec::from_iter(text.trim_end().split('|').map(str::to_owned)).try_into().unwrap()
}

#[test]
#[cfg(feature = "postgres")]
fn postgres_writes_staged_rows_unless_the_marker_covers_them() {
    let server = squall_test_servers::Postgres::start();

    for release in RELEASES {
        check_postgres(&server, release);
        server.psql("DROP SCHEMA uninterrupted, uncommitted, committed CASCADE");
    }
}

#[cfg(feature = "postgres")]
fn check_postgres(server: &squall_test_servers::Postgres, release: &str) {
    let sink = |schema: &str| {
        server.psql(&format!(
            "CREATE SCHEMA {schema}; CREATE TABLE {schema}.events \
             (id bigint, device text, temp float8, ok bool, raw bytea, doc jsonb, at timestamptz)"
        ));
        json!({ "type": "postgres", "url": server.url(), "table": format!("{schema}.events") })
    };
    let rows = |schema: &str, first: i64| {
        server.psql(&format!("SELECT * FROM {schema}.events WHERE id >= {first} ORDER BY id"))
    };
    fresh(sink("uninterrupted")).run().unwrap();

    resume(&released(release, "postgres"), sink("uncommitted"));
    assert_eq!(rows("uncommitted", 0), rows("uninterrupted", 0));

    let committed = sink("committed");
    let [writer, checkpoint, rejected] = marker_of(release);
    server.psql(&format!(
        "CREATE TABLE committed.squall_commits (writer text PRIMARY KEY, checkpoint bigint NOT NULL, \
         rejected text NOT NULL, committed_at timestamptz NOT NULL); \
         INSERT INTO committed.squall_commits VALUES ('{writer}', {checkpoint}, '{rejected}', now())"
    ));
    resume(&released(release, "postgres"), committed);
    assert_eq!(rows("committed", 0), rows("uninterrupted", ROWS / 2));
}

/// The table refuses one staged row. A repeated commit learns that from the marker, and must reject the row again.
#[test]
#[cfg(feature = "mysql")]
fn mysql_writes_staged_rows_unless_the_marker_covers_them() {
    let server = squall_test_servers::Mysql::start();
    let case = released("0.5.0", "mysql");
    let read = |name: &str| fs::read_to_string(case.join(name)).unwrap();

    let sink = |database: &str| {
        server.sql(&format!("CREATE DATABASE {database}; USE {database}; {}", read("schema.sql")));
        json!({ "type": "mysql", "url": server.url(), "table": format!("{database}.events") })
    };
    let rows = |database: &str, first: i64| {
        let columns = "id, device, temp, ok, hex(raw), doc, at";
        server.sql(&format!("SELECT {columns} FROM {database}.events WHERE id >= {first} ORDER BY id"))
    };
    let reasons = |job: &Job| Vec::from_iter(job.rejected().iter().map(|row| row["reason"].to_string()));

    fresh(sink("uninterrupted")).run().unwrap();
    assert_eq!(rows("uninterrupted", 0).lines().count(), ROWS as usize - 1);

    let uncommitted = resume(&case, sink("uncommitted"));
    assert_eq!(rows("uncommitted", 0), rows("uninterrupted", 0));
    assert_eq!(reasons(&uncommitted).len(), 1);

    let options = sink("committed");
    server.sql(&format!("USE committed; {}", read("marker.sql")));

    let committed = resume(&case, options);
    assert_eq!(rows("committed", 0), rows("uninterrupted", ROWS / 2));
    assert!(matches!(&reasons(&committed)[..], [reason] if reason.contains("events_chk_1")), "{}", committed.log());
}

#[test]
#[cfg(feature = "kafka")]
fn kafka_writes_staged_rows_unless_the_marker_covers_them() {
    RELEASES.into_iter().for_each(check_kafka);
}

#[cfg(feature = "kafka")]
fn check_kafka(release: &str) {
    use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
    use rdkafka::mocking::MockCluster;
    use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

    let [writer, checkpoint, _] = marker_of(release);
    let checkpoint: i64 = checkpoint.parse().unwrap();
    // The last marker is that of a slow commit which was interrupted between two transactions.
    for (marker, first) in
        [(None, 0), (Some((checkpoint, "")), ROWS / 2), (Some((checkpoint - 1, "rows-of-next=9")), 9)]
    {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("events", 1, 1).unwrap();
        let brokers = cluster.bootstrap_servers();
        let mut config = ClientConfig::new();
        let consumer: BaseConsumer =
            config.set("bootstrap.servers", &brokers).set("group.id", &writer).create().unwrap();
        if let Some((offset, metadata)) = marker {
            let mut offsets = TopicPartitionList::new();
            let mut entry = offsets.add_partition("events", 0);
            entry.set_offset(Offset::Offset(offset)).unwrap();
            if !metadata.is_empty() {
                entry.set_metadata(metadata);
            }
            consumer.commit(&offsets, CommitMode::Sync).unwrap();
        }
        resume(&released(release, "postgres"), json!({ "type": "kafka", "brokers": brokers, "topic": "events" }));

        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset("events", 0, Offset::Beginning).unwrap();
        consumer.assign(&partitions).unwrap();
        for id in first..ROWS {
            let message = consumer.poll(std::time::Duration::from_secs(60)).expect("a row is missing").unwrap();
            let row: Value = serde_json::from_slice(message.payload().unwrap()).unwrap();
            assert_eq!(row["id"], id);
        }
    }
}
