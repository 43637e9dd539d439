//! A windowing bolt, a transactional sink and a slow store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use squall::store::{Bytes, Cell, MemoryStore, Store, StoreError, StoreFuture, Swap};
use squall::{
    BackgroundCommit, Batching, Bolt, BoltContext, Checkpoints, Collector, CommitId, Declarer, EventTime, OnError,
    Rejects, Result, Rows, Sink, SinkError, SourceSettings, StateHandle, TimeDomain, Timer, TimerHandle,
    TopologyBuilder, Tuple, Value,
};
use tokio::time::sleep;

use crate::connectors::memory::{Topic, at};

const KEYS: i64 = 7;
const WINDOW: i64 = 50;

/// Adds a key to each row. It buffers rows until `flush`.
#[derive(Default)]
struct AddKey(Vec<i64>);

impl Bolt for AddKey {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["key", "n"]);
    }

    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        self.0.extend(tuple.values()[0].as_i64());
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.0.drain(..).for_each(|n| out.emit((n % KEYS, n)));
        Ok(())
    }
}

type WindowCounts = StateHandle<(i64, i64), i64>;

/// Counts the rows of each key in windows of event time. Emits the window's end, the key and the count.
struct Window {
    handles: Option<(WindowCounts, TimerHandle<i64>)>,
    /// Called for each row after the state has changed.
    hook: Hook,
}

pub type Hook = Arc<dyn Fn(i64) -> Result + Send + Sync>;

impl Bolt for Window {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["end", "key", "count"]);
        streams.keyed_state::<(i64, i64), i64>("counts").timers::<i64>("ends", TimeDomain::Event);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.handles = Some((context.keyed_state("counts")?, context.timers("ends")?));
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (counts, ends) = self.handles.as_ref().unwrap();
        let [key, n] = [0, 1].map(|field| tuple.values()[field].as_i64().unwrap());
        let end = (n / WINDOW + 1) * WINDOW;
        *out.state(counts).get_or_default(&(key, end)) += 1;
        out.set_timer(ends, &key, at(end));
        (self.hook)(n)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (counts, ends) = self.handles.as_ref().unwrap();
        let (key, end) = (*timer.key(ends).unwrap(), timer.at().millis() / 1_000);
        let count = out.state(counts).remove(&(key, end)).ok_or("a timer fired twice")?;
        out.emit((end, key, count));
        Ok(())
    }
}

/// Returns the output of [`windows`] for `partitions` partitions that each hold `0..rows`.
pub fn expected(partitions: i64, rows: i64) -> Vec<Vec<Value>> {
    let mut counts = BTreeMap::new();
    (0..rows).for_each(|n| *counts.entry(((n / WINDOW + 1) * WINDOW, n % KEYS)).or_insert(0) += partitions);
    counts.into_iter().map(|((end, key), count)| vec![end.into(), key.into(), count.into()]).collect()
}

/// Returns the topology `in` → `key` → `window` → `out`, with `tasks` tasks each and a checkpoint every 50 ms.
pub fn windows(topic: &Topic, rate: Option<f64>, target: &Target, tasks: u32, hook: Hook) -> TopologyBuilder {
    let mut settings = SourceSettings::default().event_time(EventTime::new("at", Duration::from_secs(1)));
    settings.rate = rate;
    let mut topology = TopologyBuilder::new("t");
    topology.key_groups(16).checkpoints(Checkpoints::new(Duration::from_millis(50)));
    topology.source("in", settings, topic.source()).parallelism(tasks);
    topology.bolt("key", AddKey::default).parallelism(tasks).shuffle("in");
    let window = move || Window { handles: None, hook: hook.clone() };
    topology.bolt("window", window).parallelism(tasks).fields("key", ["key"]);
    topology.sink("out", OnError::Reject, target.sink()).parallelism(tasks).shuffle("window");
    topology
}

#[derive(Default)]
pub struct TargetState {
    pub rows: Vec<Vec<Value>>,
    markers: BTreeMap<(String, usize), u64>,
    /// `commit` rejects the rows that begin with this value.
    pub refused: Option<Value>,
    pub is_down: bool,
    /// The task that cannot reach the target.
    pub cut_off_task: Option<usize>,
    pub max_bytes: Option<usize>,
    /// The number of commits that found their marker already set.
    pub repeated: usize,
    pub largest_commit: usize,
    pub finished: usize,
    /// If set, commits run in the background, and every second one fails. It counts them.
    pub background_commits: Option<usize>,
}

/// The target of a transactional sink.
#[derive(Clone, Default)]
pub struct Target(Arc<Mutex<TargetState>>);

impl Target {
    pub fn state(&self) -> MutexGuard<'_, TargetState> {
        self.0.lock().unwrap()
    }

    pub fn sorted(&self) -> Vec<Vec<Value>> {
        let mut rows = self.state().rows.clone();
        rows.sort();
        rows
    }

    pub fn sink(&self) -> impl Fn() -> Committer + Send + Sync + use<> {
        let target = self.clone();
        move || Committer { target: target.clone(), written: Vec::new() }
    }
}

pub struct Committer {
    target: Target,
    written: Vec<Vec<Value>>,
}

impl Sink for Committer {
    type Staged = Vec<Vec<Value>>;

    fn is_transactional(&self) -> bool {
        true
    }

    fn batching(&self) -> Batching {
        let mut batching = Batching::default();
        batching.max_bytes = self.target.state().max_bytes.unwrap_or(batching.max_bytes);
        batching
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        self.written.extend(rows.iter().map(<[Value]>::to_vec));
        Ok(())
    }

    async fn stage(&mut self) -> Result<Self::Staged, SinkError> {
        sleep(Duration::from_millis(2)).await;
        Ok(std::mem::take(&mut self.written))
    }

    fn background_commit(&mut self, _: &Self::Staged) -> Option<BackgroundCommit<Self::Staged>> {
        let target = self.target.clone();
        let fails = target.state().background_commits.as_mut().map(|count| {
            *count += 1;
            count.is_multiple_of(2)
        })?;
        Some(Box::new(move |rows| {
            if fails {
                return Err(SinkError::retry("the disk is full"));
            }
            target.state().rows.extend(rows.iter().cloned());
            Ok(())
        }))
    }

    async fn commit(&mut self, id: Option<CommitId>, rows: &Self::Staged, out: &mut Rejects) -> Result<(), SinkError> {
        let id = id.unwrap();
        sleep(Duration::from_millis(2 + 3 * id.task_index() as u64)).await;
        {
            let state = &mut *self.target.state();
            if state.is_down || state.cut_off_task == Some(id.task_index()) {
                return Err(SinkError::retry("connection refused"));
            }
            let (bad, good): (Vec<_>, Vec<_>) = rows.iter().partition(|row| Some(&row[0]) == state.refused.as_ref());
            bad.iter().for_each(|row| out.push(row, "violates a constraint"));
            let marker = state.markers.entry((id.lineage().to_owned(), id.task_index())).or_default();
            if *marker < id.checkpoint() {
                *marker = id.checkpoint();
                state.rows.extend(good.into_iter().cloned());
                state.largest_commit = state.largest_commit.max(rows.len());
            } else {
                state.repeated += 1;
            }
        }
        sleep(Duration::from_millis(2)).await;
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), SinkError> {
        self.target.state().finished += 1;
        Ok(())
    }
}

/// A store whose writes take time before and after they apply. Every fifth write loses its answer.
#[derive(Default)]
pub struct SlowStore {
    inner: MemoryStore,
    writes: AtomicU64,
    /// While this is set, files are refused for lack of space.
    pub is_full: AtomicBool,
}

impl SlowStore {
    fn slow<'a, T: Send + 'a>(&'a self, write: impl FnOnce() -> StoreFuture<'a, T> + Send + 'a) -> StoreFuture<'a, T> {
        Box::pin(async move {
            sleep(Duration::from_millis(3)).await;
            let result = write().await;
            sleep(Duration::from_millis(3)).await;
            if self.writes.fetch_add(1, Relaxed) % 5 == 4 { Err(StoreError::unavailable("no answer")) } else { result }
        })
    }
}

impl Store for SlowStore {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        self.inner.get(key)
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        self.slow(move || self.inner.swap(key, expected, value))
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        if self.is_full.load(Relaxed) {
            let error = StoreError::unavailable("no space left").with_code(squall_types::codes::CHECKPOINT_STORE_FULL);
            return Box::pin(std::future::ready(Err(error)));
        }
        self.slow(move || self.inner.put_file(name, data))
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        self.inner.get_file(name)
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        self.inner.list_files()
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        self.slow(move || self.inner.delete_files(names))
    }
}
