//! Snapshots that are too large for the memory of a sink.

use std::fs;
use std::path::{Path, PathBuf};

use squall_test_servers::{Kafka, Postgres, wait_for};

use super::{Database, Run};

/// The messages leave `text` out, so only the staged rows are large.
const FILE: &str = r#"
name = "parts"

[spout.t]
type = "postgres-cdc"
url = { env = "SQUALL_SECRET_DB" }
table = "t"
fields = { id = "int", text = "text" }
key = ["id"]

[sink.copy]
type = "kafka"
input = "t"
brokers = "BROKERS"
topic = "parts"
key = ["id"]
value = ["id"]
emit = "upsert"
parallelism = 1
"#;

pub fn a_snapshot_reaches_kafka_once_in_parts(server: &Postgres, kafka: &Kafka) {
    kafka.create_topic("parts", 1);
    let database = Database::create(server, "kafka_parts");
    // The rows take 36 MB, so they spill on their way to the sink, and arrive in pieces. The sink holds 24 MiB.
    database.psql(
        "CREATE TABLE t (id int PRIMARY KEY, text text);
         INSERT INTO t SELECT id, repeat('x', 45000) FROM generate_series(1, 800) id",
    );
    let mut run = Run::new(&FILE.replace("BROKERS", &kafka.brokers()), &[("SQUALL_SECRET_DB", &database.url)]);
    let wait_for_messages = |run: &Run, count: usize| {
        wait_for("the messages", || {
            let lines = kafka.kcat(&["-C", "-e", "-X", "fetch.wait.max.ms=10", "-t", "parts", "-f", "%k %o\n"], "");
            let parse = |(id, offset): (&str, &str)| (id.parse::<i64>().unwrap(), offset.parse::<i64>().unwrap());
            let messages = Vec::from_iter(lines.lines().filter_map(|line| line.split_once(' ')).map(parse));
            if messages.len() >= count { Ok(messages) } else { Err(run.log()) }
        })
    };
    // The second run usually repeats the commit, and reads the parts from its restored checkpoint.
    run.start();
    wait_for_messages(&run, 1);
    run.kill();
    database.psql("INSERT INTO t VALUES (801, '')");
    run.start();
    let mut messages = wait_for_messages(&run, 801);
    // Each transaction's marker takes an offset.
    assert!(messages[799].1 - messages[0].1 > 799, "the snapshot was one transaction");
    messages.sort_unstable();
    assert!(messages.iter().map(|(id, _)| *id).eq(1..=801), "{messages:?}\n{}", run.log());
    run.kill();
    let drop_slot =
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = 'kafka_parts'";
    wait_for("the slot to be free", || server.try_psql_at(&database.url, drop_slot));
}

/// The small `roll_size` of the whole files makes their parts small too: each task of `short` fills one.
const FILES: &str = r#"
name = "parts"

[spout.t]
type = "postgres-cdc"
url = { env = "SQUALL_SECRET_DB" }
table = "t"
fields = { id = "int", at = "timestamp", text = "text" }
key = ["id"]

[bolt.short]
sql = "SELECT id, at, left(text, 1000) AS text FROM t"
parallelism = 2

[sink.single]
type = "file"
input = "t"
path = "single/rows.json"
format = "debezium-json"

[sink.rolled]
type = "file"
input = "t"
path = "rolled/"
format = "debezium-json"
roll_size = "1B"
parallelism = 1

[sink.whole]
type = "file"
input = "short"
path = "whole/"
format = "debezium-json"
partition = { field = "at", by = "day" }
roll_size = "1B"
parallelism = 1
"#;

/// Returns the sorted IDs in the visible files of a folder, and the number of those files.
fn read_ids(folder: &Path) -> (Vec<i64>, usize) {
    let is_visible = |entry: &fs::DirEntry| !entry.file_name().to_string_lossy().starts_with('.');
    let paths: Vec<PathBuf> =
        fs::read_dir(folder).into_iter().flatten().flatten().filter(is_visible).map(|entry| entry.path()).collect();
    let id = |line: &str| line.split_once(r#""id":"#)?.1.split_once(',')?.0.parse::<i64>().ok();
    let mut ids = Vec::new();
    for path in &paths {
        ids.extend(fs::read_to_string(path).unwrap().lines().filter_map(id));
    }
    ids.sort_unstable();
    (ids, paths.len())
}

pub fn a_snapshot_reaches_files_once_in_parts(server: &Postgres) {
    let database = Database::create(server, "file_parts");
    // The rows take 35 MB, so they spill on their way to a sink, and arrive in pieces. A sink holds 24 MiB.
    database.psql(
        "CREATE TABLE t (id int PRIMARY KEY, at timestamp DEFAULT '2026-01-31', text text);
         INSERT INTO t (id, text) SELECT id, repeat('x', 50000) FROM generate_series(1, 700) id",
    );
    let mut run = Run::new(FILES, &[("SQUALL_SECRET_DB", &database.url)]);
    fs::create_dir(run.path("single")).unwrap();
    // The second run usually repeats the commit, and reads the parts from its restored checkpoint.
    run.start();
    let has_rows = || fs::metadata(run.path("single/rows.json")).is_ok_and(|file| file.len() > 0);
    wait_for("the first rows", || if has_rows() { Ok(()) } else { Err(run.log()) });
    run.kill();
    database.psql("INSERT INTO t (id, text) VALUES (701, '')");
    run.start();
    for (folder, min_files) in [("whole/date=2026-01-31", 3), ("rolled", 2), ("single", 1)] {
        let (ids, files) = wait_for(folder, || match read_ids(&run.path(folder)) {
            (ids, files) if ids.last() == Some(&701) => Ok((ids, files)),
            _ => Err(run.log()),
        });
        assert!(ids.iter().copied().eq(1..=701), "{folder}: {ids:?}\n{}", run.log());
        assert!(files >= min_files, "{folder} has {files} files");
    }
}
