//! The state store under a SQL `GROUP BY` with UUID keys.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use squall::{
    Checkpoints, Column, DataType, Discovery, Next, RecordBatch, Result, Runner, STATE_MEMORY_SETTING, Source,
    SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext, TopologyBuilder, Value,
};
use squall_operators::{QueryOptions, add_query};
use squall_sql::{Catalog, StreamSchema};

use crate::checkpoints::succeed;
use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::meter::rss_mb;
use crate::words::compared;

const BATCH: u64 = 1_024;
const QUERY: &str = "SELECT id, count(*) AS n, sum(amount) AS total FROM events GROUP BY id";

/// The input of a run. It has each key once, and then random keys.
#[derive(Clone, Copy)]
struct Load {
    keys: u64,
    rows: u64,
    /// Whether 90% of the random rows have one of 5% of the keys.
    is_skewed: bool,
    memory: &'static str,
}

fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

impl Load {
    fn uniform(keys: u64, rows: u64) -> Self {
        Self { keys, rows, is_skewed: false, memory: "4GiB" }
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
    commits: Arc<AtomicU64>,
}

impl Source for Events {
    type Position = u64;

    fn fields(&self) -> Vec<String> {
        vec!["id".to_owned(), "amount".to_owned()]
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
        let (mut batch, end) = (RecordBatch::new(2), self.load.rows.min(*next + BATCH));
        (*next..end).for_each(|row| batch.push([self.load.key(row), Value::Int(row as i64 % 1_000)]));
        *next = end;
        out.batch(*split, end, batch);
        Ok(Next::More)
    }

    fn commit(&mut self, _: SplitHandle, _: &u64) {
        self.commits.fetch_add(1, Relaxed);
    }
}

/// The measurements of one run.
struct Run {
    seconds: f64,
    checkpoints: f64,
    uploaded_bytes: f64,
    state_bytes: f64,
    peak_mb: f64,
}

/// Runs the query to the end of its input. With a folder, it resumes from there and takes a checkpoint each second.
fn run(load: Load, folder: Option<&Path>) -> Result<Run, Error> {
    let columns = vec![Column::new("id", DataType::Text), Column::new("amount", DataType::Int)];
    let mut catalog = Catalog::default();
    catalog.streams.insert("events".into(), StreamSchema::new(columns));
    let query = squall_sql::plan(QUERY, &catalog).map_err(|_| Error::Shape("the query is invalid"))?;
    let (mut topology, commits) = (TopologyBuilder::new("state"), Arc::<AtomicU64>::default());
    let counter = commits.clone();
    topology.config(STATE_MEMORY_SETTING, load.memory);
    topology.source("events", SourceSettings::default(), move || Events {
        load,
        split: None,
        commits: counter.clone(),
    });
    let mut options = QueryOptions::default();
    options.parallelism = Some(2);
    add_query(&mut topology, "totals", &query, options);
    folder.iter().for_each(|_| _ = topology.checkpoints(Checkpoints::new(Duration::from_secs(1))));
    let (began, mut peak_mb) = (Instant::now(), 0.0_f64);
    let runner = folder.into_iter().fold(Runner::new(topology.build()?), Runner::state_dir);
    let outcome = succeed(runner.every(Duration::from_millis(20), |_| peak_mb = peak_mb.max(rss_mb().unwrap_or(0.0))))?;
    let metrics = &outcome.last.component("totals").ok_or(Error::Shape("the query has no metrics"))?.user;
    let gauge = |name: &str| metrics.gauges.get(name).map_or(0.0, |value| *value as f64);
    // The count includes one entry for each key group.
    if !(0.0..=1_024.0).contains(&(gauge("state_keys") - load.keys as f64)) {
        return Err(Error::Shape("the state does not have every key once"));
    }
    Ok(Run {
        seconds: began.elapsed().as_secs_f64(),
        checkpoints: commits.load(Relaxed) as f64,
        uploaded_bytes: metrics.counters.get("state_uploaded_bytes").map_or(0.0, |value| *value as f64),
        state_bytes: gauge("state_memory_bytes") + gauge("state_disk_bytes"),
        peak_mb,
    })
}

fn folder() -> Result<tempfile::TempDir, Error> {
    tempfile::tempdir().map_err(|error| Error::System("a folder", error))
}

/// Compares 2 million keys with and without checkpoints.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_checkpoints(_: f64) -> Result<Figures, Error> {
    let load = Load::uniform(2_000_000, 12_000_000);
    let report = |run: Run| {
        figures([
            ("mrows_s", load.rows as f64 / run.seconds / 1e6),
            ("checkpoints_s", run.checkpoints / run.seconds),
            ("bytes_per_key", run.state_bytes / load.keys as f64),
            ("peak_mb", run.peak_mb),
        ])
    };
    let base = report(run(load, None)?);
    Ok(compared(report(run(load, Some(folder()?.path()))?), base))
}

/// Compares 10 million keys with 1 million: a restart that processes one batch, and a change of 1% of the keys.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_changes(_: f64) -> Result<Figures, Error> {
    let measure = |keys: u64| {
        let folder = folder()?;
        let resume = |rows| run(Load::uniform(keys, keys + rows), Some(folder.path()));
        let (_, restarted, changed) = (resume(0)?, resume(BATCH)?, resume(BATCH + keys / 100)?);
        let percent = changed.uploaded_bytes / changed.state_bytes * 100.0;
        Ok::<_, Error>(figures([("restart_ms", restarted.seconds * 1e3), ("uploaded_percent", percent)]))
    };
    let base = measure(1_000_000)?;
    Ok(compared(measure(10_000_000)?, base))
}

/// Compares state of about ten times its budget with the same state in memory.
///
/// # Errors
/// Fails if a run fails or loses a key.
pub fn run_beyond_memory(_: f64) -> Result<Figures, Error> {
    let load = Load { is_skewed: true, ..Load::uniform(10_000_000, 25_000_000) };
    let report = |run: Run| figures([("mrows_s", load.rows as f64 / run.seconds / 1e6), ("peak_mb", run.peak_mb)]);
    // The allocator keeps freed memory for a while, so the small budget comes first.
    let small = report(run(Load { memory: "64MiB", ..load }, None)?);
    Ok(compared(small, report(run(load, None)?)))
}
