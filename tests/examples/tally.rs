//! A topology whose output shows any row that is lost or counted twice. Tests add checkpoints to its description.
//!
//! The source reads an endless sequence of numbers from four splits. `count` emits each number with its key and that
//! key's running count, and the sink writes each commit to a file in the folder `dir`. Other settings: `keys` (64),
//! `batch` (10 records per split every 10 ms), `delay_ms`, for which `count` sleeps on every row, and `panics`, which
//! makes it fail instead. With `rates`, the path of a JSON list of Unix milliseconds and rows per second from then on,
//! numbers arrive at those rates, and the source reports its lag.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, CommitId, Declarer, Discovery, Next, OnError, RecordBatch, Rejects, Result, Rows,
    Sink, SinkError, Source, SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext, StateHandle, Timestamp,
    TopologyBuilder, Tuple, Value,
};

const SPLITS: u32 = 4;
const EVERY: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Numbers {
    keys: i64,
    batch: usize,
    /// Each split with its next number.
    splits: Vec<(SplitHandle, i64)>,
    due: Option<Timestamp>,
    rates: Option<PathBuf>,
}

/// Returns the numbers that have arrived in each split.
fn arrived(rates: &Path, now: Timestamp) -> Result<i64> {
    let rates: Vec<(i64, i64)> = serde_json::from_slice(&std::fs::read(rates)?)?;
    let ends = rates.iter().skip(1).map(|(from, _)| *from).chain([now.micros() / 1_000]);
    let rows: i64 = rates.iter().zip(ends).map(|((from, rate), to)| (to - from).max(0) * rate).sum();
    Ok(rows / 1_000 / i64::from(SPLITS))
}

impl Source for Numbers {
    type Position = i64;

    fn fields(&self) -> Vec<String> {
        vec!["number".to_owned(), "key".to_owned()]
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        (self.keys, self.batch) = (context.setting("keys")?.unwrap_or(64), context.setting("batch")?.unwrap_or(10));
        self.rates = context.setting("rates")?;
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<i64>> {
        let split = |split: u32| Split::new(split.to_string(), split.into()).ordinal(split);
        Ok(Discovery::complete((0..SPLITS).map(split).collect()))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: i64) -> Result {
        self.splits.push((split, from));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, i64>) -> Result<Next> {
        if self.due.is_none_or(|due| due <= out.now()) {
            self.due = Some(out.now() + EVERY);
            let arrived = self.rates.as_deref().map(|rates| arrived(rates, out.now())).transpose()?;
            for (split, next) in &mut self.splits {
                let mut rows = self.batch;
                if let Some(arrived) = arrived {
                    let unread = (arrived - *next / i64::from(SPLITS)).max(0).unsigned_abs();
                    rows = unread.min(8) as usize;
                    out.lag(*split, unread - rows as u64);
                }
                if rows == 0 {
                    continue;
                }
                let mut batch = RecordBatch::new(2);
                for _ in 0..rows {
                    batch.push([Value::Int(*next), Value::Int(*next % self.keys)]);
                    *next += i64::from(SPLITS);
                }
                out.batch(*split, *next, batch);
            }
        }
        Ok(Next::WaitFor(EVERY))
    }
}

#[derive(Default)]
struct Count {
    counts: Option<StateHandle<i64, i64>>,
    panics: bool,
    delay: Duration,
}

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number", "key", "count"]).keyed_state::<i64, i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.counts = Some(context.keyed_state("counts")?);
        self.panics = context.setting("panics")?.unwrap_or(false);
        self.delay = Duration::from_millis(context.setting("delay_ms")?.unwrap_or(0));
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (number, key): (i64, i64) = (tuple.get(0)?, tuple.get(1)?);
        let count = out.state(self.counts.as_ref().ok_or("not prepared")?).get_or_default(&key);
        *count += 1;
        let count = *count;
        assert!(!self.panics, "this version is broken");
        std::thread::sleep(self.delay);
        out.emit((number, key, count));
        Ok(())
    }
}

#[derive(Default)]
struct Files {
    dir: PathBuf,
    /// Distinguishes this instance's files from those of other tasks and processes.
    name: String,
    commits: u64,
    lines: String,
}

impl Sink for Files {
    type Staged = String;

    fn is_transactional(&self) -> bool {
        true
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.dir = context.required_setting("dir")?;
        self.name = format!("{}-{}", std::process::id(), context.task());
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        for row in rows.iter() {
            let [number, key, count] = [0, 1, 2].map(|field| row[field].as_i64().unwrap_or(-1));
            writeln!(self.lines, "{number} {key} {count}").expect("a string takes all text");
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<String, SinkError> {
        Ok(std::mem::take(&mut self.lines))
    }

    async fn commit(&mut self, id: Option<CommitId>, lines: &String, _: &mut Rejects) -> Result<(), SinkError> {
        self.commits += 1;
        let name = match id {
            Some(id) => format!("{}-{}-{}.rows", id.lineage(), id.checkpoint(), id.task_index()),
            None => format!("{}-{}.rows", self.name, self.commits),
        };
        // A repeated commit replaces the file with the same content. Tests never cut the power, so nothing is synced.
        let hidden = self.dir.join(&self.name);
        let written = std::fs::write(&hidden, lines).and_then(|()| std::fs::rename(&hidden, self.dir.join(name)));
        written.map_err(SinkError::retry)
    }
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("tally");
    topology.without_checkpoints();
    topology.source("numbers", SourceSettings::default(), Numbers::default).parallelism(2);
    topology.bolt("count", Count::default).parallelism(3).tasks(4).fields("numbers", ["key"]);
    topology.sink("files", OnError::Reject, Files::default).parallelism(2).shuffle("count");
    squall::main(topology)
}
