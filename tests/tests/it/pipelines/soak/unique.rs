//! A pipeline that removes duplicates, with a check that its output has each id exactly once.
//!
//! Each wave repeats rows of all earlier ones, so lost state shows as a duplicate. The state exceeds the memory, so
//! each worker needs its disk.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use squall_test_servers::{Kafka, S3, wait_for};
use squall_tests::whole::Whole;

use crate::pipelines::proof::Status;

/// The components that use a server.
pub const CONNECTORS: [&str; 2] = ["rows", "out"];

/// The `weight` of a row sets the CPU time that it takes.
const FILE: &str = r#"
state = { memory = "2MiB" }
spout.rows = { SOURCE, fields = { id = "int", note = "text", weight = "int" } }
bolt.hashed = { sql = "SELECT id, note FROM rows WHERE md5(repeat(note, weight)) <> ''" }
bolt.firsts = { type = "dedupe", input = "hashed", key = ["id", "note"], within = "1d" }
bolt.ids = { sql = "SELECT id FROM firsts" }
sink.out = { SINK, input = "ids", format = "csv", header = false }
checkpoints.interval = "500ms"
"#;

const WAVE: usize = 3_000;
/// A wave repeats this many earlier rows.
const REPEATS: usize = 100;

enum Ends<'a> {
    Kafka(&'a Kafka),
    S3 { s3: &'a S3, input: PathBuf, downloads: PathBuf },
}

/// The pipeline's input and output.
pub struct Unique<'a> {
    name: &'static str,
    ends: Ends<'a>,
    /// The pipeline file, without its name.
    text: String,
    sent: usize,
}

impl<'a> Unique<'a> {
    /// Prepares a pipeline from one topic to another.
    pub fn on_kafka(name: &'static str, kafka: &'a Kafka) -> Self {
        let connector = |end| {
            kafka.create_topic(&format!("{name}-{end}"), 6);
            format!("type = 'kafka', brokers = '{}', topic = '{name}-{end}'", kafka.brokers())
        };
        let text = FILE.replace("SOURCE", &connector("in")).replace("SINK", &connector("out"));

        Self { name, ends: Ends::Kafka(kafka), text, sent: 0 }
    }

    /// Prepares a pipeline that follows a file, and keeps its checkpoints and its output in S3.
    pub fn on_s3(name: &'static str, s3: &'a S3, cluster: &Whole) -> Self {
        let input = cluster.folder().join("input.jsonl");
        fs::write(&input, "").unwrap();
        wait_for("a leader", || cluster.json(&["secrets"]));
        cluster.set_secret("s3", name, S3::SECRET_ACCESS_KEY);

        let key = format!("access_key_id = '{}', secret_access_key = {{ secret = 's3' }}", S3::ACCESS_KEY_ID);
        let place = |prefix| format!("url = 's3://{}/{prefix}', endpoint = '{}', {key}", S3::BUCKET, s3.endpoint());
        let source = format!("type = 'file', path = {input:?}, follow = true, shared = true");
        let sink = format!("type = 's3', roll_interval = '1s', {}", place("out/"));
        let store = format!("checkpoints.s3 = {{ {} }}\n", place("state"));
        let text = FILE.replace("SOURCE", &source).replace("SINK", &sink) + &store;

        Self { name, ends: Ends::S3 { s3, input, downloads: cluster.folder().join("downloads") }, text, sent: 0 }
    }

    /// Deploys the pipeline with further top-level keys, and waits for its first output.
    pub fn apply(&mut self, cluster: &Whole, settings: &str) {
        let path = cluster.folder().join(self.name).with_extension("toml");
        fs::write(&path, format!("name = '{}'\n{settings}\n{}", self.name, self.text)).unwrap();
        cluster.json(&["apply", path.to_str().unwrap(), "--timeout", "150s"]).unwrap();

        self.send_wave();
        self.await_all(cluster);
    }

    /// Sends new rows that take little time to process.
    pub fn send_wave(&mut self) {
        self.send(WAVE, 0);
    }

    /// Sends `count` new rows, each of which makes the pipeline hash `weight` kilobytes.
    pub fn send(&mut self, count: usize, weight: u32) {
        let line = |id, weight| format!("{{\"id\":{id},\"note\":\"{id:01000}\",\"weight\":{weight}}}\n");
        let repeated = (0..self.sent).step_by(self.sent / REPEATS + 1).map(|id| line(id, 0));
        let lines: String = repeated.chain((self.sent..self.sent + count).map(|id| line(id, weight))).collect();
        self.sent += count;

        match &self.ends {
            Ends::Kafka(kafka) => {
                // Without this, a whole wave could go to one partition.
                let spread = "sticky.partitioning.linger.ms=0";
                kafka.kcat(&["-P", "-t", &format!("{}-in", self.name), "-X", spread], lines);
            }
            Ends::S3 { input, .. } => {
                File::options().append(true).open(input).unwrap().write_all(lines.as_bytes()).unwrap();
            }
        }
    }

    /// Returns the number of ids that the output lacks. Panics if it has a wrong id, or has one twice.
    pub fn missing(&self) -> usize {
        let output = match &self.ends {
            Ends::Kafka(kafka) => {
                let topic = format!("{}-out", self.name);
                kafka.kcat(&["-C", "-e", "-t", &topic, "-X", "isolation.level=read_committed"], "")
            }
            Ends::S3 { s3, downloads, .. } => {
                let names = s3.download("out", downloads);
                names.iter().map(|name| fs::read_to_string(downloads.join(name)).unwrap()).collect()
            }
        };

        let mut seen = vec![false; self.sent];
        for line in output.lines() {
            let seen = line.parse().ok().and_then(|id: usize| seen.get_mut(id));
            let seen = seen.unwrap_or_else(|| panic!("{} has the wrong row {line}", self.name));
            assert!(!std::mem::replace(seen, true), "{} has the row {line} twice", self.name);
        }
        seen.iter().filter(|it| !**it).count()
    }

    /// Waits until the output has each id so far exactly once.
    pub fn await_all(&self, cluster: &Whole) {
        wait_for(&format!("all rows of {}", self.name), || match self.missing() {
            0 => Ok(()),
            count => Err(Status::of(cluster, self.name, format!("{count} of {} rows are missing", self.sent))),
        });
    }

    /// Sends a wave, and waits until it is committed.
    pub fn advance(&mut self, cluster: &Whole) {
        self.send_wave();
        self.await_all(cluster);
    }
}
