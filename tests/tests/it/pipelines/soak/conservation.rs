//! A live topology with filtered, rejected and late rows, and a check that every row is accounted for.
//!
//! Two sources read the same topic. The rejected and late rows of `kept` reach sinks. Those of `bare` reach none, so
//! they must appear in its metrics and in status.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use squall_test_servers::{Kafka, wait_for};
use squall_tests::whole::Whole;
use squall_types::Timestamp;

use crate::pipelines::proof::Status;

pub const NAME: &str = "conservation";
/// The `idle_after` of both sources.
pub const IDLE_AFTER: Duration = Duration::from_secs(3);

const TOPIC: &str = "conservation";
const PARTITIONS: u64 = 3;
/// The rows of a wave. Their times cover the time since the previous wave.
const WAVE: u32 = 600;
const DAY: Duration = Duration::from_secs(86_400);
/// Far above `max_delay`, and short enough to wait for the row's window at the end.
const SKEW: Duration = Duration::from_secs(20);

/// The query has only counts and sums, so the results for a window that is reopened after a stall add up.
const BRANCH: &str = r#"
[spout.SOURCE]
type = "kafka"
brokers = "BROKERS"
topic = "conservation"
group = "conservation-SOURCE"
fields = { id = "int", wanted = "bool", at = "timestamp" }
event_time = { field = "at", max_delay = "1s", idle_after = "3s" }

[bolt.SOURCE_windows]
sql = """
SELECT count(*) AS n, sum(id) AS total
FROM TUMBLE(SOURCE, at, INTERVAL '1 second')
WHERE wanted
GROUP BY id % 5, window_start
"""
"#;

/// The name and the input of each sink.
const SINKS: [(&str, &str); 5] = [
    ("archive", "kept"),
    ("rejected", "kept.rejected"),
    ("late", "kept_windows.late"),
    ("kept_counts", "kept_windows"),
    ("bare_counts", "bare_windows"),
];

/// The kind of a generated row, which determines its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Normal,
    /// The query's filter removes it.
    Unwanted,
    /// The record has no valid time, so the source rejects it.
    Malformed,
    /// The record is ahead of the clock but within `max_future`. It counts, and makes no other row late.
    Ahead,
    /// The record is beyond `max_future`, so the source rejects it.
    FarAhead,
    /// Its window closed long ago, so it is late.
    FarBehind,
}

/// The producer, and the rows that it has sent.
pub struct Conservation<'a> {
    kafka: &'a Kafka,
    folder: PathBuf,
    /// The kind of each row, by its id.
    sent: Vec<Kind>,
    /// The time up to which rows have been produced.
    produced: Timestamp,
}

fn now() -> Timestamp {
    Timestamp::from_micros(0) + SystemTime::UNIX_EPOCH.elapsed().unwrap()
}

impl<'a> Conservation<'a> {
    /// Creates the topic, and submits the topology.
    pub fn start(cluster: &Whole, kafka: &'a Kafka) -> Self {
        kafka.create_topic(TOPIC, PARTITIONS as usize);
        let folder = cluster.folder().join(NAME);
        fs::create_dir(&folder).unwrap();
        let mut file = format!("name = '{NAME}'\nparallelism = 3\n[checkpoints]\ninterval = '500ms'\n");
        file.extend(
            ["kept", "bare"].map(|source| BRANCH.replace("SOURCE", source).replace("BROKERS", &kafka.brokers())),
        );
        file.extend(SINKS.map(|(sink, input)| {
            let path = folder.join(sink).with_extension("jsonl");
            format!("[sink.{sink}]\ntype = 'file'\ninput = '{input}'\npath = '{}'\nshared = true\n", path.display())
        }));
        let path = folder.join("topology.toml");
        fs::write(&path, file).unwrap();
        cluster.json(&["submit", path.to_str().unwrap()]).unwrap();
        Self { kafka, folder, sent: Vec::new(), produced: now() }
    }

    /// Sends the rows of the time since the last wave in order, and waits until they are archived.
    ///
    /// With `has_wrong_clocks`, a few rows of each partition are dated far ahead or behind.
    pub fn send_wave(&mut self, cluster: &Whole, has_wrong_clocks: bool) {
        let (start, end) = (self.produced, now().max(self.produced));
        let mut partitions = vec![String::new(); PARTITIONS as usize];
        for index in 0..WAVE {
            let (id, at) = (self.sent.len() as u64, start + end.since(start) * index / WAVE);
            let (kind, at) = match index / PARTITIONS as u32 {
                10 => (Kind::Malformed, "yesterday".to_owned()),
                50 if has_wrong_clocks => (Kind::Ahead, (end + SKEW).to_string()),
                100 if has_wrong_clocks => (Kind::FarAhead, (end + DAY).to_string()),
                150 if has_wrong_clocks => (Kind::FarBehind, (at - DAY * 2).to_string()),
                _ if index % 7 == 0 => (Kind::Unwanted, at.to_string()),
                _ => (Kind::Normal, at.to_string()),
            };
            let row = json!({ "id": id, "wanted": kind != Kind::Unwanted, "at": at });
            partitions[(id % PARTITIONS) as usize] += &format!("{row}\n");
            self.sent.push(kind);
        }
        for (partition, lines) in partitions.iter().enumerate() {
            self.kafka.kcat(&["-P", "-t", TOPIC, "-p", &partition.to_string(), "-X", "enable.idempotence=true"], lines);
        }
        self.produced = end;
        let valid = self.ids(|kind| !matches!(kind, Kind::Malformed | Kind::FarAhead));
        self.wait_for_ids(cluster, "archive", &valid, |row| row["id"].as_u64());
    }

    /// Waits until every row that was sent is counted, filtered, rejected or late, and checks that status reports the
    /// rejected and late rows that reach no sink.
    pub fn verify(&mut self, cluster: &Whole) {
        self.wait_for_balance(cluster);
        // Counters start again with their processes, so they are compared over one more wave without a fault.
        let counters = [("bare", "rejected", 2 * PARTITIONS), ("bare_windows", "late", PARTITIONS)];
        let before = counters.map(|(component, name, _)| wait_for("metrics", || counter(cluster, component, name)));
        self.send_wave(cluster, true);
        for ((component, name, added), before) in counters.into_iter().zip(before) {
            wait_for(&format!("{added} more {name} rows of `{component}` than {before}"), || {
                let count = counter(cluster, component, name)?;
                if count == before + added { Ok(()) } else { Err(format!("it has {count}")) }
            });
        }
        wait_for("status to report the late rows that reach no sink", || {
            let status = status(cluster);
            let reports = |line: &str| line.contains("bare_windows") && line.contains("late");
            if status.lines().any(reports) { Ok(()) } else { Err(status) }
        });
        self.wait_for_balance(cluster);
    }

    fn wait_for_balance(&self, cluster: &Whole) {
        let rejected = self.ids(|kind| matches!(kind, Kind::Malformed | Kind::FarAhead));
        self.wait_for_ids(cluster, "rejected", &rejected, id_in_record);
        let late = self.ids(|kind| kind == Kind::FarBehind);
        let counted = self.ids(|kind| matches!(kind, Kind::Normal | Kind::Ahead));
        let expected = [counted.len() as u64, counted.iter().sum()];
        for sink in ["kept_counts", "bare_counts"] {
            wait_for(&format!("the count and the sum {expected:?} in `{sink}`"), || {
                // A row that is wrongly late explains a missing count, so that fails first.
                let missing_late = self.missing_ids("late", &late, id_in_record);
                let rows = self.rows(sink);
                let found =
                    ["n", "total"].map(|column| rows.iter().map(|row| row[column].as_u64().unwrap()).sum::<u64>());
                assert!(found[0] <= expected[0], "`{sink}` counts {} rows instead of {}", found[0], expected[0]);
                let is_balanced = found == expected && missing_late.is_empty();
                let cause = || format!("it has {found:?}, and `late` lacks {missing_late:?}\n{}", status(cluster));
                if is_balanced { Ok(()) } else { Err(cause()) }
            });
        }
        let (read, filtered) = (self.sent.len(), self.ids(|kind| kind == Kind::Unwanted).len());
        let (counted, rejected, late) = (counted.len(), rejected.len(), late.len());
        println!("{read} rows read = {counted} counted + {filtered} filtered + {rejected} rejected + {late} late");
    }

    fn ids(&self, select: impl Fn(Kind) -> bool) -> BTreeSet<u64> {
        (0..).zip(&self.sent).filter(|(_, kind)| select(**kind)).map(|(id, _)| id).collect()
    }

    fn rows(&self, sink: &str) -> Vec<Value> {
        let text = fs::read_to_string(self.folder.join(sink).with_extension("jsonl")).unwrap_or_default();
        // The last line may still be being written.
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Returns the expected ids that a sink lacks. Panics if it has another row, or has one twice.
    fn missing_ids(&self, sink: &str, expected: &BTreeSet<u64>, id: impl Fn(&Value) -> Option<u64>) -> BTreeSet<u64> {
        let mut missing = expected.clone();
        for row in self.rows(sink) {
            let id = id(&row).unwrap_or_else(|| panic!("`{sink}` has a row without an id: {row}"));
            assert!(expected.contains(&id), "`{sink}` has the {:?} row {row}", self.sent[id as usize]);
            assert!(missing.remove(&id), "`{sink}` has the row {row} twice");
        }
        missing
    }

    fn wait_for_ids(&self, cluster: &Whole, sink: &str, expected: &BTreeSet<u64>, id: impl Fn(&Value) -> Option<u64>) {
        wait_for(&format!("all rows in `{sink}`"), || {
            let missing = self.missing_ids(sink, expected, &id);
            let describe =
                |first| Status::of(cluster, NAME, format!("{} rows are missing, such as {first}", missing.len()));
            missing.first().map(describe).map_or(Ok(()), Err)
        });
    }
}

/// Returns the id of a rejected or late row.
fn id_in_record(row: &Value) -> Option<u64> {
    serde_json::from_str::<Value>(row["record"].as_str()?).ok()?["id"].as_u64()
}

fn status(cluster: &Whole) -> String {
    cluster.text(&["status"])
}

/// Returns a counter of a component and of the helpers that a query adds to it. Fails unless every slot has reported.
fn counter(cluster: &Whole, component: &str, name: &str) -> Result<u64, String> {
    let top = cluster.json(&["top", NAME, "--once"])?;
    let components = top["topologies"][0]["components"].as_array().filter(|_| top["silent"] == json!([]));
    let is_own = |it: &&Value| it["component"].as_str().is_some_and(|id| id.split('.').next() == Some(component));
    Ok(components.ok_or_else(|| top.to_string())?.iter().filter(is_own).filter_map(|it| it[name].as_u64()).sum())
}
