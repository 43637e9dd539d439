//! The state store under built-in bolts with UUID keys.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use squall::store::DirectoryStore;
use squall::{
    Checkpoints, Column, DataType, Discovery, EventTime, Next, Options, Program, RecordBatch, Result, Runner,
    STATE_MEMORY_SETTING, Source, SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext, Timestamp,
    TopologyBuilder, Value,
};
use squall_operators::{DedupeOptions, OperatorInput, OperatorOptions as _, QueryOptions, add_operator, add_query};
use squall_runtime::checkpoint::LocalRun;
use squall_runtime::metrics::Snapshot;
use squall_sql::{Catalog, StreamSchema};

use crate::checkpoints::succeed;
use crate::error::Error;
use crate::harness::{Figures, block_on, figures};
use crate::meter::{cpu_seconds, rss_mb};
use crate::words::compared;

const BATCH: u64 = 1_024;
const SAMPLE_EVERY: Duration = Duration::from_millis(20);
const GROUP: &str = "SELECT id, count(*) AS n, sum(amount) AS total FROM events GROUP BY id";
const JOIN: &str = "SELECT e.id, e.amount, o.amount AS other FROM events e JOIN others o \
                    ON e.id = o.id AND o.at BETWEEN e.at AND e.at + INTERVAL '1h'";
/// The environment variable with the number of keys of the large runs.
const KEYS_VARIABLE: &str = "SQUALL_BENCH_KEYS";
/// The environment variable with the budget in MiB of the runs beyond memory.
const MEMORY_VARIABLE: &str = "SQUALL_BENCH_MEMORY_MIB";

/// A stateful bolt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// A count and a sum for each key.
    Group,
    /// A `dedupe` that forgets no key during the run.
    Dedupe,
    /// An interval join whose rows all wait for a match.
    Join,
}

/// The input of a run. It has each key once, and then random keys.
#[derive(Clone, Copy)]
struct Load {
    keys: u64,
    rows: u64,
    /// Whether 90% of the random rows have one of 5% of the keys.
    is_skewed: bool,
    /// The budget in bytes.
    memory: u64,
}

fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

impl Load {
    fn uniform(keys: u64, rows: u64) -> Self {
        Self { keys, rows, is_skewed: false, memory: 16 << 30 }
    }

    fn key(self, row: u64) -> Value {
        let among = if self.is_skewed && !row.is_multiple_of(10) { self.keys / 20 } else { self.keys };
        let number = if row < self.keys { row } else { mix(row) % among };
        let mut bits = u128::from(mix(number)) << 64 | u128::from(mix(!number));
        let mut text = *b"00000000-0000-0000-0000-000000000000";
        for digit in text.iter_mut().filter(|digit| **digit != b'-') {
            (*digit, bits) = (b"0123456789abcdef"[bits as usize & 15], bits >> 4);
        }
        std::str::from_utf8(&text).unwrap_or_default().into()
    }
}

struct Events {
    load: Load,
    split: Option<(SplitHandle, u64)>,
    /// The time at which each key had been emitted once.
    filled_at: Arc<OnceLock<Instant>>,
}

impl Source for Events {
    type Position = u64;

    fn fields(&self) -> Vec<String> {
        ["id", "amount", "at"].map(str::to_owned).into()
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<u64>> {
        Ok(Discovery::complete(vec![Split::new("events", 0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: u64) -> Result {
        self.split = Some((split, from));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, u64>) -> Result<Next> {
        let Some((split, next)) = self.split.as_mut() else { return Ok(Next::Wait) };
        if *next >= self.load.rows {
            return Ok(Next::Done);
        }
        let (mut batch, end) = (RecordBatch::new(3), self.load.rows.min(*next + BATCH));
        let at = |row: u64| Value::Timestamp(Timestamp::from_micros(1_700_000_000_000_000 + row as i64));
        (*next..end).for_each(|row| batch.push([self.load.key(row), Value::Int(row as i64 % 1_000), at(row)]));
        *next = end;
        if end >= self.load.keys {
            self.filled_at.get_or_init(Instant::now);
        }
        out.batch(*split, end, batch);
        Ok(Next::More)
    }
}

fn failed(error: impl ToString) -> Error {
    Error::Connector(error.to_string())
}

fn program(job: Job, load: Load, has_checkpoints: bool, filled_at: Arc<OnceLock<Instant>>) -> Result<Program, Error> {
    let columns = [("id", DataType::Text), ("amount", DataType::Int), ("at", DataType::Timestamp)];
    let mut schema = StreamSchema::new(columns.map(|(name, data_type)| Column::new(name, data_type)).into());
    let (mut topology, mut settings) = (TopologyBuilder::new("state"), SourceSettings::default());
    topology.config(STATE_MEMORY_SETTING, format!("{}B", load.memory));
    if job == Job::Join {
        (schema, settings) =
            (schema.with_event_time(2), settings.event_time(EventTime::new("at", Duration::from_secs(1))));
        let others = move || Events { load: Load { rows: 1, ..load }, split: None, filled_at: Arc::default() };
        topology.source("others", settings.clone(), others);
    }
    topology.source("events", settings, move || Events { load, split: None, filled_at: filled_at.clone() });
    let (mut catalog, mut options) = (Catalog::default(), QueryOptions::default());
    catalog.streams.extend(["events", "others"].map(|name| (name.to_owned(), schema.clone())));
    options.parallelism = Some(2);
    if job == Job::Dedupe {
        let dedupe = DedupeOptions::new(["id"], Duration::from_secs(3_600));
        let operator = dedupe.plan(&OperatorInput::live(&schema, &catalog.env)).map_err(failed)?;
        add_operator(&mut topology, "bolt", "events", &operator, &options).map_err(failed)?;
    } else {
        let query = squall_sql::plan(if job == Job::Join { JOIN } else { GROUP }, &catalog);
        add_query(&mut topology, "bolt", &query.map_err(|_| Error::Shape("the query is invalid"))?, options);
    }
    if has_checkpoints {
        topology.checkpoints(Checkpoints::new(Duration::from_secs(1)));
    }
    Ok(topology.build()?)
}

/// The measurements of one run.
#[derive(Default)]
struct Run {
    seconds: f64,
    /// The duration of the random rows.
    random_seconds: f64,
    cpu_seconds: f64,
    peak_mb: f64,
    checkpoints: f64,
    longest_pause: Duration,
    uploaded_bytes: f64,
    disk_bytes: f64,
    memory_bytes: f64,
    disk_reads: f64,
}

impl Run {
    fn sample(&mut self) {
        self.peak_mb = self.peak_mb.max(rss_mb().unwrap_or(0.0));
        self.cpu_seconds = self.cpu_seconds.max(cpu_seconds().unwrap_or(0.0));
    }

    /// Runs a program with checkpoints. Returns its last metrics, and the time at which its last checkpoint committed.
    async fn with_checkpoints(&mut self, program: Program, folder: &Path) -> Result<(Snapshot, Instant), Error> {
        let program = program.with_store(Arc::new(DirectoryStore::open(folder).map_err(failed)?));
        let (mut run, mut has_ended) = (LocalRun::start(&program, &Options::default(), Duration::ZERO).await?, false);
        while !has_ended {
            has_ended =
                tokio::time::timeout(SAMPLE_EVERY, &mut run.ended).await.ok().transpose().map_err(failed)?.is_some();
            let stats = run.coordinator.stats();
            (self.checkpoints, self.longest_pause) = (stats.completed as f64, self.longest_pause.max(stats.pause));
            self.sample();
        }
        let committed_at = run.coordinator.stats().committed_at.map_or_else(Instant::now, Into::into);
        let last = run.slot.monitor().snapshot();
        run.slot.kill().await;
        Ok((last, committed_at))
    }

    fn rates(&self, load: Load) -> Figures {
        let millions = load.rows as f64 / 1e6;
        figures([
            ("mrows_s", millions / self.seconds),
            ("random_mrows_s", (load.rows - load.keys) as f64 / 1e6 / self.random_seconds),
            ("cpu_s_per_m", self.cpu_seconds / millions),
            ("checkpoints_s", self.checkpoints / self.seconds),
            ("pause_ms", self.longest_pause.as_secs_f64() * 1e3),
            ("peak_mb", self.peak_mb),
            ("disk_mb", self.disk_bytes / 1e6),
            ("memory_mb", self.memory_bytes / 1e6),
            ("disk_reads_per_row", self.disk_reads / load.rows as f64),
        ])
    }
}

/// Runs a job to the end of its input. With a folder, it resumes from there and takes a checkpoint each second.
fn run(job: Job, load: Load, folder: Option<&Path>) -> Result<Run, Error> {
    let filled_at = Arc::<OnceLock<Instant>>::default();
    let (program, mut run) = (program(job, load, folder.is_some(), filled_at.clone())?, Run::default());
    let (began, cpu_before) = (Instant::now(), cpu_seconds()?);
    let (last, ended) = match folder {
        Some(folder) => block_on(run.with_checkpoints(program, folder))?,
        None => (succeed(Runner::new(program).every(SAMPLE_EVERY, |_| run.sample()))?.last, Instant::now()),
    };
    let bolt = last.component("bolt").ok_or(Error::Shape("the bolt has no metrics"))?;
    let gauge = |name: &str| bolt.user.gauges.get(name).map_or(0.0, |value| *value as f64);
    let counter = |name: &str| bolt.user.counters.get(name).map_or(0.0, |value| *value as f64);
    // The count includes up to one entry for each key group. The end of the input empties a join.
    let has_all_keys = (0.0..=1_024.0).contains(&(gauge("state_keys") - load.keys as f64));
    if !(has_all_keys || job == Job::Join && bolt.total.executed > load.rows) {
        return Err(Error::Shape("the state does not have every key once"));
    }
    Ok(Run {
        seconds: (ended - began).as_secs_f64(),
        random_seconds: (ended - filled_at.get().copied().unwrap_or(began)).as_secs_f64(),
        cpu_seconds: run.cpu_seconds - cpu_before,
        uploaded_bytes: counter("state_uploaded_bytes"),
        memory_bytes: gauge("state_memory_bytes"),
        disk_reads: counter("state_disk_reads"),
        disk_bytes: gauge("state_disk_bytes"),
        ..run
    })
}

fn folder() -> Result<tempfile::TempDir, Error> {
    tempfile::tempdir().map_err(|error| Error::System("a folder", error))
}

/// Returns the number of keys of the large runs.
fn many_keys() -> Result<u64, Error> {
    let keys = std::env::var(KEYS_VARIABLE).map_or(Ok(10_000_000), |keys| keys.parse());
    keys.ok().filter(|keys| *keys >= 1_000_000).ok_or(Error::Shape("SQUALL_BENCH_KEYS must be at least 1000000"))
}

/// Returns the budget in bytes of the runs beyond memory.
fn small_budget(keys: u64) -> Result<u64, Error> {
    // A key takes more than 70 bytes in memory.
    let Ok(text) = std::env::var(MEMORY_VARIABLE) else { return Ok(keys * 7) };
    let mebibytes = text.parse::<u32>().map_err(|_| Error::Shape("SQUALL_BENCH_MEMORY_MIB must be a whole number"))?;
    Ok(u64::from(mebibytes) << 20)
}

/// Measures the growth of the process's peak memory from 1,024 keys to 4 million, without checkpoints.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_size(job: Job) -> Result<Figures, Error> {
    let load = Load::uniform(4_000_000, 4_000_000);
    let empty = run(job, Load::uniform(BATCH, BATCH), None)?.peak_mb.max(rss_mb()?);
    let full = run(job, load, None)?;
    let mut report = full.rates(load);
    report.extend(figures([("bytes_per_key", (full.peak_mb - empty) * 1e6 / load.keys as f64)]));
    Ok(report)
}

/// Compares 2 million keys with and without checkpoints.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_checkpoints(_: f64) -> Result<Figures, Error> {
    let load = Load::uniform(2_000_000, 12_000_000);
    let base = run(Job::Group, load, None)?.rates(load);
    Ok(compared(run(Job::Group, load, Some(folder()?.path()))?.rates(load), base))
}

/// Compares many keys with 1 million: the pause while they are added, the bytes that a change of 1% of them uploads,
/// and the time until a restart has processed and committed one batch, with and without its local files.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_changes(_: f64) -> Result<Figures, Error> {
    let measure = |keys: u64| {
        let folder = folder()?;
        let resume = |rows| run(Job::Group, Load::uniform(keys, keys + rows), Some(folder.path()));
        let (first, idle, restarted, changed) = (resume(0)?, resume(0)?, resume(BATCH)?, resume(BATCH + keys / 100)?);
        std::fs::remove_dir_all(folder.path().join("runs")).map_err(|error| Error::System("a folder", error))?;
        let moved = resume(2 * BATCH + keys / 100)?;
        Ok::<_, Error>(figures([
            ("pause_ms", first.longest_pause.as_secs_f64() * 1e3),
            ("idle_bytes", idle.uploaded_bytes),
            ("uploaded_percent", changed.uploaded_bytes / changed.disk_bytes * 100.0),
            ("restart_ms", restarted.seconds * 1e3),
            ("moved_ms", moved.seconds * 1e3),
        ]))
    };
    let base = measure(1_000_000)?;
    Ok(compared(measure(many_keys()?)?, base))
}

/// Compares state of about ten times its budget with the same state in memory.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_beyond_memory(has_checkpoints: bool) -> Result<Figures, Error> {
    let keys = many_keys()?;
    let load = Load { is_skewed: true, ..Load::uniform(keys, keys * 5 / 2) };
    let small = Load { memory: small_budget(keys)?, ..load };
    let measure = |load| run(Job::Group, load, has_checkpoints.then(folder).transpose()?.as_ref().map(AsRef::as_ref));
    // The allocator keeps freed memory for a while, so the small budget comes first.
    let limited = measure(small)?;
    // A small budget turns off huge pages for the whole process, which would slow the baseline down.
    #[cfg(target_os = "linux")]
    rustix::thread::disable_transparent_huge_pages(false).map_err(|error| Error::System("huge pages", error.into()))?;
    let unlimited = measure(load)?;
    let mut report = compared(limited.rates(load), unlimited.rates(load));
    report.extend(figures([
        ("peak_over_limit", limited.peak_mb / (small.memory as f64 * 1.5 / 1e6 + 100.0)),
        ("state_over_budget", unlimited.memory_bytes / small.memory as f64),
    ]));
    Ok(report)
}
