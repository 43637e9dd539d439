//! A topology whose output is known in advance, and shows any row that is lost or processed twice.
//!
//! ```text
//! numbers ×2 ──shuffle──► pass ×2 ──fields(key)──► count ×3 ──shuffle──► table ×2
//! ```
//!
//! `count` emits each key's running count, and from a timer the sum of each of its windows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall::{
    AsyncBolt, AsyncCollector, Bolt, BoltContext, Checkpoints, Collector, CommitId, Declarer, Discovery, EventTime,
    Next, OnError, OwnedTuple, Program, RecordBatch, Rejects, Result, Rows, Sink, SinkError, Source, SourceCollector,
    SourceSettings, Split, SplitHandle, SpoutContext, StateHandle, TimeDomain, Timer, TimerHandle, Timestamp,
    TopologyBuilder, Tuple, Value,
};
use squall_control::scaling::Policy;
use squall_types::cluster::SlotId;
use squall_types::topology::{Checked, Topology};

use super::store::Remote;
use super::{Audit, Crash, Point};
use crate::operator::Flaw;
use crate::story::Story;

const SPLITS: i64 = 4;
/// Each split gains a record at this interval, until it has all its [`records`].
const EVERY_MS: i64 = 100;
const KEYS: i64 = 23;
const WINDOW_MS: i64 = 3_000;
/// Padding that makes some tasks' state large enough for separate files, while the state of the others stays in the
/// manifest.
const PADDING: usize = 1_100;

/// In a surge, each of the first rows takes this long. That needs more than two executors.
const SLOW_ROW: Duration = Duration::from_millis(60);
const SLOW_ROWS: i64 = 800;

/// An output row: a key, the end of its window and the window's sum. For a running count, the end is `RUNNING`.
pub type Row = (i64, i64, i64);
const RUNNING: i64 = -1;

/// Returns the number of records in each split. The input outlasts the random faults, or most of a story.
const fn records(story: Option<Story>) -> i64 {
    if story.is_some() { 600 } else { 400 }
}

/// Returns a record's number, key and event time in milliseconds.
const fn record(split: i64, offset: i64) -> (i64, i64, i64) {
    let number = offset * SPLITS + split;
    (number, number % KEYS, offset * EVERY_MS)
}

const fn window_end(at_ms: i64) -> i64 {
    (at_ms / WINDOW_MS + 1) * WINDOW_MS
}

/// Returns the output of a run without faults.
pub fn expected(story: Option<Story>) -> BTreeSet<Row> {
    let (mut rows, mut counts, mut sums) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
    for (number, key, at_ms) in
        (0..SPLITS).flat_map(|split| (0..records(story)).map(move |offset| record(split, offset)))
    {
        rows.insert((key, RUNNING, *counts.entry(key).and_modify(|count| *count += 1).or_insert(1)));
        *sums.entry((key, window_end(at_ms))).or_insert(0) += number;
    }
    rows.extend(sums.into_iter().map(|((key, end), sum)| (key, end, sum)));
    rows
}

fn builder(remote: &Remote, flaw: Option<Flaw>) -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("oracle");
    topology.checkpoints(Checkpoints::new(Duration::from_millis(400))).key_groups(16);
    let event_time = EventTime::new("at", Duration::ZERO).idle_after(Duration::from_secs(3_600));
    let own = remote.clone();
    let numbers = move || Numbers { remote: own.clone(), flaw, splits: Vec::new() };
    topology.source("numbers", SourceSettings::default().event_time(event_time), numbers).parallelism(2);

    let story = remote.audit.story;
    if story == Some(Story::Surge) {
        topology.config(Policy::WINDOW, "6s").config(Policy::SHRINK_AFTER, "3s");
        let pass = topology.async_bolt("pass", || Pass).in_flight(1).shuffle("numbers");
        pass.parallelism(1).tasks(8).config(Policy::RANGE, "1..8");
    } else {
        topology.bolt("pass", || Pass).shuffle("numbers").unchained().parallelism(2);
    }

    let own = remote.clone();
    topology.bolt("count", move || Count { remote: own.clone(), handles: None }).fields("pass", ["key"]).parallelism(3);
    let own = remote.clone();
    let table = move || Table { remote: own.clone(), flaw, written: Vec::new() };
    let tasks = if story.is_some_and(Story::has_one_sink_task) { 1 } else { 2 };
    topology.sink("table", OnError::Reject, table).shuffle("count").parallelism(tasks);
    topology
}

/// Returns the topology as it is first submitted.
pub fn checked(audit: &Audit) -> Checked {
    let remote = Remote { audit: audit.clone(), slot: SlotId { worker: "none".parse().expect("valid"), number: 0 } };
    builder(&remote, None).build().expect("the topology is valid").topology().clone()
}

/// Returns the program of one slot, with the task counts of a description.
pub fn program(audit: &Audit, slot: &SlotId, description: &str, flaw: Option<Flaw>) -> Program {
    let remote = Remote { audit: audit.clone(), slot: slot.clone() };
    let mut topology = builder(&remote, flaw);
    for component in serde_json::from_str::<Topology>(description).expect("masters send a topology").components {
        topology.set_parallelism(component.id.as_str(), component.parallelism).expect("the component exists");
        topology.set_tasks(component.id.as_str(), component.tasks).expect("the component exists");
    }
    topology.build().expect("the topology is valid").with_store(Arc::new(remote))
}

impl Remote {
    /// Reaches a crash point in code that cannot wait.
    fn touch(&self, point: Point) -> Result {
        match self.audit.reach(&self.slot, point) {
            Some(Crash::Error) => Err("injected failure".into()),
            Some(_) | None => Ok(()),
        }
    }

    fn reach_server(&self) -> Result<(), SinkError> {
        let state = self.audit.state();
        if state.cut_from_server.contains(&self.slot.worker) {
            return Err(SinkError::retry("the server takes no rows").with_kind(state.server_problem.clone()));
        }
        Ok(())
    }

    async fn pass(&self, point: Point) -> Result<(), SinkError> {
        if self.audit.pass(&self.slot, point).await { Ok(()) } else { Err(SinkError::retry("injected timeout")) }
    }
}

struct Numbers {
    remote: Remote,
    flaw: Option<Flaw>,
    /// The handle, number and offset of each unfinished split.
    splits: Vec<(SplitHandle, i64, i64)>,
}

impl Source for Numbers {
    type Position = i64;

    fn fields(&self) -> Vec<String> {
        ["number", "key", "at"].map(str::to_owned).into()
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<i64>> {
        let splits = (0..SPLITS).zip(0..).map(|(split, ordinal)| Split::new(split.to_string(), 0).ordinal(ordinal));
        Ok(Discovery::complete(splits.collect()))
    }

    fn assign(&mut self, handle: SplitHandle, id: &str, from: i64) -> Result {
        self.splits.push((handle, id.parse()?, from));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, i64>) -> Result<Next> {
        let elapsed = i64::try_from(self.remote.audit.began.elapsed().as_millis())?;
        let records = records(self.remote.audit.story);
        self.splits.retain_mut(|(handle, split, offset)| {
            // Small batches let barriers and watermarks fall between the splits' rows.
            let end = (elapsed / EVERY_MS).min(records).min(*offset + 7);
            if *offset < end {
                let mut batch = RecordBatch::new(3);
                for (number, key, at_ms) in (*offset..end).map(|offset| record(*split, offset)) {
                    if self.flaw == Some(Flaw::Rejects) {
                        batch.reject(b"", number.to_string(), "injected rejection".to_owned());
                    } else {
                        batch.push([Value::Int(number), Value::Int(key), Timestamp::from_millis(at_ms).into()]);
                    }
                }
                *offset = end;
                out.batch(*handle, end, batch);
            }
            if *offset == records {
                out.finished(*handle);
            }
            *offset < records
        });
        Ok(Next::WaitFor(Duration::from_millis(20)))
    }

    fn commit(&mut self, _: SplitHandle, _: &i64) {
        self.remote.audit.reach(&self.remote.slot, Point::SourceCommit);
    }
}

struct Pass;

impl Bolt for Pass {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number", "key", "at"]);
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.emit((tuple.get::<i64>(0)?, tuple.get::<i64>(1)?, tuple.get::<Timestamp>(2)?));
        Ok(())
    }
}

impl AsyncBolt for Pass {
    fn declare(&self, streams: &mut Declarer) {
        Bolt::declare(self, streams);
    }

    async fn execute(&self, tuple: &OwnedTuple, out: &mut AsyncCollector) -> Result {
        let tuple = tuple.view();
        let number = tuple.get::<i64>(0)?;
        if number < SLOW_ROWS {
            tokio::time::sleep(SLOW_ROW).await;
        }

        out.emit((number, tuple.get::<i64>(1)?, tuple.get::<Timestamp>(2)?));
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Handles {
    counts: StateHandle<i64, (i64, String)>,
    sums: StateHandle<(i64, i64), i64>,
    windows: TimerHandle<(i64, i64)>,
}

struct Count {
    remote: Remote,
    handles: Option<Handles>,
}

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        // The third field is text, because the simulated network would mistake a number there for a row ID.
        streams
            .stream("default", ["key", "window", "value"])
            .keyed_state::<i64, (i64, String)>("counts")
            .keyed_state::<(i64, i64), i64>("sums")
            .timers::<(i64, i64)>("windows", TimeDomain::Event);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let (counts, sums) = (context.keyed_state("counts")?, context.keyed_state("sums")?);
        self.handles = Some(Handles { counts, sums, windows: context.timers("windows")? });
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let Handles { counts, sums, windows } = self.handles.ok_or("not prepared")?;
        let (number, key, at): (i64, i64, Timestamp) = (tuple.get(0)?, tuple.get(1)?, tuple.get(2)?);
        let window = (key, window_end(at.micros() / 1_000));
        *out.state(&sums).get_or_default(&window) += number;
        out.set_timer(&windows, &window, Timestamp::from_millis(window.1));
        let (count, _) = out.state(&counts).get_or_insert_with(&key, || (0, "x".repeat(PADDING)));
        *count += 1;
        let count = count.to_string();
        self.remote.touch(Point::Row)?;
        out.emit((key, RUNNING, count));
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let Handles { sums, windows, .. } = self.handles.ok_or("not prepared")?;
        let window = *timer.key(&windows).ok_or("unknown timer")?;
        let sum = out.state(&sums).remove(&window).unwrap_or(-1);
        out.emit((window.0, window.1, sum.to_string()));
        self.remote.touch(Point::Timer)
    }
}

struct Table {
    remote: Remote,
    flaw: Option<Flaw>,
    written: Vec<Row>,
}

impl Sink for Table {
    type Staged = Vec<Row>;

    fn is_transactional(&self) -> bool {
        true
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        if self.flaw == Some(Flaw::Mistyped) {
            return Err(SinkError::retry("connection refused").with_kind(Story::MistypedEdit.problem()));
        }

        self.remote.reach_server()
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        let read = |row: &[Value]| Some((row[0].as_i64()?, row[1].as_i64()?, row[2].as_str()?.parse().ok()?));
        self.written.extend(rows.iter().map(|row| read(row).expect("`count` emits these types")));
        Ok(())
    }

    async fn stage(&mut self) -> Result<Vec<Row>, SinkError> {
        self.remote.pass(Point::Stage).await?;
        Ok(std::mem::take(&mut self.written))
    }

    async fn commit(&mut self, id: Option<CommitId>, rows: &Vec<Row>, _: &mut Rejects) -> Result<(), SinkError> {
        let id = id.expect("a transactional sink commits checkpoints");
        if self.flaw == Some(Flaw::Stalls) {
            return Err(SinkError::retry("injected defect"));
        }

        self.remote.reach_server()?;
        self.remote.pass(Point::BeforeSinkCommit).await?;
        self.remote.audit.commit((id.lineage().to_string(), id.task_index()), id.checkpoint(), rows);
        self.remote.pass(Point::AfterSinkCommit).await
    }
}
