//! Kafka → window → PostgreSQL, Kafka and files, with a check that every output holds each row exactly once.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use squall_test_servers::{Kafka, Postgres, wait_for};
use squall_tests::whole::Whole;
use squall_types::Timestamp;

pub const NAME: &str = "proof";

/// No sink has a key, so a repeated row cannot replace itself. The rate makes a wave last for several checkpoints.
const FILE: &str = r#"
name = "proof"
parallelism = 3

[checkpoints]
interval = "200ms"

[spout.events]
type = "kafka"
brokers = "BROKERS"
topic = "proof-in"
fields = { id = "int", device = "int", at = "timestamp" }
event_time = { field = "at", max_delay = "0s", idle_after = "1h" }
rate = 1500

[bolt.windows]
sql = """
SELECT device, min(id) AS first, count(*) AS n, sum(id) AS total
FROM TUMBLE(events, at, INTERVAL '1 second')
WHERE id >= 0
GROUP BY device, window_start
"""

[sink.raw]
type = "postgres"
input = "events"
url = "URL"
table = "proof_raw"

[sink.database]
type = "postgres"
input = "windows"
url = "URL"
table = "proof_windows"

[sink.topic]
type = "kafka"
input = "windows"
brokers = "BROKERS"
topic = "proof-out"
format = "csv"

[sink.single]
type = "file"
input = "windows"
path = "FOLDER/windows.csv"
shared = true

[sink.rolled]
type = "file"
input = "windows"
path = "FOLDER/rolled/"
format = "csv"
roll_interval = "2s"
shared = true
"#;

/// The records in one wave. Waves end in the middle of a window, so state is always needed.
const WAVE: u64 = 3_050;
const RECORDS_PER_WINDOW: u64 = 100;
const DEVICES: u64 = 7;
const PARTITIONS: usize = 3;
const HEADER: &str = "device,first,n,total";

/// The servers, and the number of records that have been sent.
pub struct Proof<'a> {
    kafka: &'a Kafka,
    postgres: &'a Postgres,
    folder: PathBuf,
    sent: u64,
}

fn record(id: i64, device: u64, millis: u64) -> String {
    let at = Timestamp::from_millis(1_600_000_000_000 + millis.cast_signed());
    format!("{id}={{\"id\":{id},\"device\":{device},\"at\":\"{at}\"}}\n")
}

impl<'a> Proof<'a> {
    /// Creates the topics and tables, and submits the topology.
    pub fn start(cluster: &Whole, kafka: &'a Kafka, postgres: &'a Postgres) -> Self {
        kafka.create_topic("proof-in", PARTITIONS);
        kafka.create_topic("proof-out", 2);
        postgres.psql(
            "CREATE TABLE proof_raw (id bigint, device bigint, at timestamptz);
             CREATE TABLE proof_windows (device bigint, first bigint, n bigint, total bigint)",
        );
        let proof = Self { kafka, postgres, folder: cluster.folder().to_owned(), sent: 0 };
        cluster.json(&["submit", &proof.file("", "")]).unwrap();
        proof
    }

    /// Writes the pipeline file with one replacement, and returns its path.
    pub fn file(&self, from: &str, to: &str) -> String {
        let text = FILE.replace(from, to).replace("BROKERS", &self.kafka.brokers());
        let text = text.replace("URL", &self.postgres.url()).replace("FOLDER", self.folder.to_str().unwrap());
        let path = self.folder.join("proof.toml");
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn produce(&self, more: &[&str], lines: &str) {
        let arguments = ["-P", "-t", "proof-in", "-K", "=", "-X", "enable.idempotence=true"];
        self.kafka.kcat(&[&arguments[..], more].concat(), lines);
    }

    /// Sends more records, and waits until the first of them are committed. The topology is then running and busy.
    pub fn send_wave(&mut self, cluster: &Whole) {
        let ids = self.sent..self.sent + WAVE;
        let line = |id: u64| record(id.cast_signed(), id % DEVICES, id * 1_000 / RECORDS_PER_WINDOW);
        self.produce(&[], &ids.clone().map(line).collect::<String>());
        self.sent = ids.end;
        let query = format!("SELECT count(*) > 0 FROM proof_raw WHERE id >= {}", ids.start);
        let has_arrived =
            || if self.postgres.psql(&query) == "t" { Ok(()) } else { Err(Status::of(cluster, NAME, "")) };
        wait_for("a commit of the new records", has_arrived);
    }

    /// Waits until all records are committed. Each partition has some, so no task can be stuck.
    pub fn await_all(&self, cluster: &Whole) {
        let query = format!("SELECT count(*) >= {} FROM proof_raw", self.sent);
        let has_arrived =
            || if self.postgres.psql(&query) == "t" { Ok(()) } else { Err(Status::of(cluster, NAME, "")) };
        wait_for("a commit of all records", has_arrived);
    }

    /// Closes all windows, and waits until every output equals the result of a run without faults.
    pub fn verify(&self, cluster: &Whole) {
        for partition in 0..PARTITIONS {
            self.produce(&["-p", &partition.to_string()], &record(-1, 0, self.sent * 1_000));
        }
        let ids = || self.postgres.psql("SELECT id FROM proof_raw WHERE id >= 0");
        assert_becomes("the table of records", cluster, (0..self.sent).map(|id| id.to_string()), ids);

        let mut windows = BTreeMap::new();
        for id in 0..self.sent {
            let (_, n, total) = windows.entry((id % DEVICES, id / RECORDS_PER_WINDOW)).or_insert((id, 0, 0));
            (*n, *total) = (*n + 1, *total + id);
        }
        let expected =
            || windows.iter().map(|((device, _), (first, n, total))| format!("{device},{first},{n},{total}"));
        let table = || self.postgres.psql("SELECT * FROM proof_windows").replace('|', ",");
        assert_becomes("the table of windows", cluster, expected(), table);
        let options = ["-C", "-e", "-t", "proof-out", "-X", "isolation.level=read_committed"];
        assert_becomes("the topic", cluster, expected(), || self.kafka.kcat(&options, ""));
        let single = || {
            // The last line may still be being written.
            let text = fs::read_to_string(self.folder.join("windows.csv")).unwrap();
            text.split_inclusive('\n').filter(|line| line.ends_with('\n')).collect()
        };
        assert_becomes("the file", cluster, expected(), single);
        assert_becomes("the folder", cluster, expected(), || self.finished_files());
    }

    fn finished_files(&self) -> String {
        let files = fs::read_dir(self.folder.join("rolled")).unwrap().map(Result::unwrap);
        let finished = files.filter(|file| !file.file_name().to_string_lossy().starts_with('.'));
        finished.map(|file| fs::read_to_string(file.path()).unwrap()).collect()
    }
}

/// A message with the cluster's status and logs, which are fetched only if it is displayed.
pub struct Status<'a> {
    cluster: &'a Whole,
    topology: &'a str,
    message: String,
}

impl<'a> Status<'a> {
    pub fn of(cluster: &'a Whole, topology: &'a str, message: impl Into<String>) -> Self {
        Self { cluster, topology, message: message.into() }
    }
}

impl std::fmt::Display for Status<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let output = |line: &[&str]| self.cluster.text(line);
        let logs = output(&["logs", self.topology]);
        let last: Vec<_> = logs.lines().rev().take(60).collect();
        let events = output(&["events", "--tail", "30", "-o", "table"]);
        write!(f, "{}\n{}\n{events}\nlogs, newest first:\n{}", self.message, output(&["status"]), last.join("\n"))
    }
}

/// Waits until `read` returns the expected lines in any order. A repeated or wrong line fails at once.
fn assert_becomes(output: &str, cluster: &Whole, expected: impl Iterator<Item = String>, read: impl Fn() -> String) {
    let expected: BTreeMap<_, _> = expected.map(|line| (line, false)).collect();
    wait_for(&format!("all rows in {output}"), || {
        let (mut seen, text) = (expected.clone(), read());
        for line in text.lines().filter(|line| *line != HEADER) {
            let seen = seen.get_mut(line).unwrap_or_else(|| panic!("{output} has the wrong row {line}"));
            assert!(!std::mem::replace(seen, true), "{output} has the row {line} twice");
        }
        let missing: Vec<_> = seen.iter().filter(|(_, seen)| !**seen).map(|(line, _)| line).collect();
        let describe =
            |first| Status::of(cluster, NAME, format!("{} rows are missing, such as {first}", missing.len()));
        missing.first().map(describe).map_or(Ok(()), Err)
    });
}
