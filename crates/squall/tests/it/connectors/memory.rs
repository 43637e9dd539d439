//! A source and a sink that work on memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use squall::metrics::Snapshot;
use squall::{
    Batching, CommitId, Discovery, Next, OnError, RecordBatch, Rejects, Result, Rows, Sink, SinkError, Source,
    SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext, SpoutWaker, Timestamp, TopologyBuilder, Value,
};

/// A record of a [`Topic`]. A row has the fields `n` and `at`.
#[derive(Clone, Copy, Debug)]
pub enum Record {
    Row(i64, Option<Timestamp>),
    Filtered(Timestamp),
    Bad,
}

pub fn at(seconds: i64) -> Timestamp {
    Timestamp::from_millis(seconds * 1_000)
}

/// Returns a row whose event time is `n` seconds after the epoch.
pub fn row(n: i64) -> Record {
    Record::Row(n, Some(at(n)))
}

#[derive(Default)]
pub struct TopicState {
    pub partitions: Vec<Vec<Record>>,
    /// Whether the source ends at the end of the partitions.
    pub bounded: bool,
    /// Whether reading starts at the end of the partitions.
    pub latest: bool,
    pub disconnected: bool,
    /// Whether `poll` returns an error after each batch.
    pub flaky: bool,
    /// The offset at which `poll` panics once.
    pub panic_at: Option<usize>,
    /// The number of records handed over.
    pub read: usize,
    pub assigned: Vec<(usize, usize)>,
    pub committed: BTreeMap<usize, usize>,
    pub pauses: usize,
    wakers: Vec<SpoutWaker>,
}

/// A partitioned log.
#[derive(Clone, Default)]
pub struct Topic(Arc<Mutex<TopicState>>);

impl Topic {
    /// Creates a topic with one partition of rows per range.
    pub fn live(partitions: impl IntoIterator<Item = Range<i64>>) -> Self {
        let topic = Self::default();
        topic.state().partitions = partitions.into_iter().map(|rows| rows.map(row).collect()).collect();
        topic
    }

    pub fn bounded(partitions: impl IntoIterator<Item = Range<i64>>) -> Self {
        let topic = Self::live(partitions);
        topic.state().bounded = true;
        topic
    }

    /// Creates a bounded topic with one partition.
    pub fn of(records: impl IntoIterator<Item = Record>) -> Self {
        let topic = Self::bounded([]);
        topic.append(0, records);
        topic
    }

    pub fn state(&self) -> MutexGuard<'_, TopicState> {
        self.0.lock().expect("no test panics while it holds the lock")
    }

    /// Appends records to a partition, creating it if needed.
    pub fn append(&self, partition: usize, records: impl IntoIterator<Item = Record>) {
        let mut state = self.state();
        let partitions = state.partitions.len().max(partition + 1);
        state.partitions.resize(partitions, Vec::new());
        state.partitions[partition].extend(records);
        state.wakers.iter().for_each(SpoutWaker::wake);
    }

    pub fn is_committed(&self) -> bool {
        let state = self.state();
        state.committed.values().sum::<usize>() == state.partitions.iter().map(Vec::len).sum::<usize>()
    }

    pub fn source(&self) -> impl Fn() -> Reader + Send + Sync + use<> {
        let topic = self.clone();
        move || Reader { topic: topic.clone(), splits: Vec::new() }
    }
}

struct Partition {
    handle: SplitHandle,
    number: usize,
    offset: usize,
    paused: bool,
}

pub struct Reader {
    topic: Topic,
    splits: Vec<Partition>,
}

impl Source for Reader {
    type Position = usize;

    fn fields(&self) -> Vec<String> {
        vec!["n".into(), "at".into()]
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.topic.state().wakers.push(context.waker());
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<usize>> {
        let state = self.topic.state();
        let splits = state.partitions.iter().zip(0..).map(|(records, number)| {
            Split::new(number.to_string(), if state.latest { records.len() } else { 0 }).ordinal(number).beginning(0)
        });
        Ok(if state.bounded { Discovery::complete(splits.collect()) } else { Discovery::open(splits.collect()) })
    }

    fn assign(&mut self, handle: SplitHandle, id: &str, offset: usize) -> Result {
        let number = id.parse()?;
        self.topic.state().assigned.push((number, offset));
        self.splits.push(Partition { handle, number, offset, paused: false });
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, usize>) -> Result<Next> {
        let mut state = self.topic.state();
        if state.panic_at.take_if(|offset| self.splits[0].offset >= *offset).is_some() {
            drop(state);
            panic!("on purpose");
        }
        let read = state.read;
        for split in self.splits.iter_mut().filter(|split| !split.paused) {
            let unread = &state.partitions[split.number][split.offset..];
            let mut batch = RecordBatch::new(2);
            for (record, offset) in unread.iter().take(100).zip(split.offset..) {
                match *record {
                    Record::Row(n, at) => batch.push([Value::Int(n), at.into()]),
                    Record::Filtered(at) => batch.skip(Some(at)),
                    Record::Bad => batch.reject(b"caf\xe9", format!("offset {offset}"), "not UTF-8".into()),
                }
            }
            let (records, lag) = (batch.records(), unread.len() - batch.records());
            split.offset += records;
            state.read += records;
            out.lag(split.handle, lag as u64);
            out.progress(split.handle, split.offset as u64, (split.offset + lag) as u64);
            match records {
                0 if state.bounded => out.finished(split.handle),
                0 if state.disconnected => out.behind(split.handle),
                0 => out.caught_up(split.handle),
                _ => out.batch(split.handle, split.offset, batch),
            }
        }
        match state.read > read {
            true if state.flaky => Err("connection reset".into()),
            true => Ok(Next::More),
            false => Ok(Next::Wait),
        }
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        self.splits[split.index()].paused = paused;
        self.topic.state().pauses += usize::from(paused);
    }

    fn commit(&mut self, split: SplitHandle, upto: &usize) {
        self.topic.state().committed.insert(self.splits[split.index()].number, *upto);
    }
}

/// The behaviour of a [`Table`]'s commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Up,
    /// Commits fail with an error that is retried.
    Down,
    /// Commits do not return.
    Frozen,
    /// Commits write nothing if they have a refused row.
    Strict,
    Fatal,
    Panic,
}

#[derive(Default)]
pub struct TableState {
    pub mode: Mode,
    pub batching: Batching,
    /// The duration of a commit.
    pub latency: Duration,
    /// The row that `write` rejects, and the one that `commit` rejects.
    pub refused: Option<(i64, i64)>,
    pub rows: Vec<Vec<Value>>,
    /// The number of rows in each commit.
    pub commits: Vec<usize>,
    pub attempts: usize,
    /// The calls of `open` and `close`.
    pub calls: Vec<&'static str>,
}

/// A target that keeps committed rows.
#[derive(Clone, Default)]
pub struct Table(Arc<Mutex<TableState>>);

impl Table {
    pub fn new(mode: Mode) -> Self {
        let table = Self::default();
        table.state().mode = mode;
        table
    }

    pub fn state(&self) -> MutexGuard<'_, TableState> {
        self.0.lock().expect("no test panics while it holds the lock")
    }

    /// Returns the first value of each row, in commit order.
    pub fn numbers(&self) -> Vec<i64> {
        self.state().rows.iter().filter_map(|row| row[0].as_i64()).collect()
    }

    pub fn sorted(&self) -> Vec<i64> {
        let mut numbers = self.numbers();
        numbers.sort_unstable();
        numbers
    }

    /// Returns the numbers in the order of their last copies.
    pub fn last_copies(&self) -> Vec<i64> {
        let last: BTreeMap<i64, usize> = self.numbers().into_iter().zip(0..).collect();
        let mut numbers: Vec<i64> = last.keys().copied().collect();
        numbers.sort_by_key(|n| last[n]);
        numbers
    }

    pub fn sink(&self) -> impl Fn() -> Inserter + Send + Sync + use<> {
        let table = self.clone();
        move || Inserter { table: table.clone(), written: Vec::new() }
    }
}

pub struct Inserter {
    table: Table,
    written: Vec<Vec<Value>>,
}

impl Sink for Inserter {
    type Staged = Vec<Vec<Value>>;

    fn batching(&self) -> Batching {
        self.table.state().batching
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        self.table.state().calls.push("open");
        Ok(())
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        let refused = self.table.state().refused.map(|(n, _)| Value::Int(n));
        for row in rows.iter() {
            if Some(&row[0]) == refused.as_ref() {
                rejects.push(row, "cannot be encoded");
            } else {
                self.written.push(row.to_vec());
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<Self::Staged, SinkError> {
        Ok(std::mem::take(&mut self.written))
    }

    async fn commit(&mut self, _: Option<CommitId>, rows: &Self::Staged, out: &mut Rejects) -> Result<(), SinkError> {
        let (refused, latency) = {
            let mut state = self.table.state();
            state.attempts += 1;
            (state.refused.map(|(_, n)| Value::Int(n)), state.latency)
        };
        let (bad, good): (Vec<_>, Vec<_>) = rows.iter().cloned().partition(|row| Some(&row[0]) == refused.as_ref());
        bad.iter().for_each(|row| out.push(row, "violates a constraint"));
        tokio::time::sleep(latency).await;
        loop {
            let mode = self.table.state().mode;
            match mode {
                Mode::Strict if !bad.is_empty() => return Err(SinkError::stopped_at_row()),
                Mode::Up | Mode::Strict => break,
                Mode::Down => return Err(SinkError::retry("connection refused")),
                Mode::Frozen => tokio::time::sleep(Duration::from_millis(20)).await,
                Mode::Fatal => return Err(SinkError::fatal("no such table")),
                Mode::Panic => panic!("on purpose"),
            }
        }
        let mut state = self.table.state();
        state.commits.push(rows.len());
        state.rows.extend(good);
        Ok(())
    }

    async fn close(&mut self) -> Result<(), SinkError> {
        self.table.state().calls.push("close");
        Ok(())
    }
}

/// Returns a topology with the source `in`.
pub fn reading(topic: &Topic, settings: SourceSettings) -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.source("in", settings, topic.source());
    topology
}

/// Returns a topology that copies the source `in` to the sink `out`.
pub fn copying(topic: &Topic, settings: SourceSettings, table: &Table) -> TopologyBuilder {
    let mut topology = reading(topic, settings);
    topology.sink("out", OnError::Reject, table.sink()).global("in");
    topology
}

/// Returns a component's counter.
pub fn counter(snapshot: &Snapshot, component: &str, name: &str) -> u64 {
    snapshot.component(component).expect("the component exists").user.counters[name]
}
