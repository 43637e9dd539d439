//! Tests of idle topologies, in simulated time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use squall_component::api::{Bolt, BoltContext, BoltContextExt as _, Collector, Declarer, Next, Result, SpoutContext};
use squall_component::output::OnError;
use squall_component::program::{Code, Program};
use squall_component::sink::{CommitId, Rejects, Rows, Sink, SinkError};
use squall_component::source::{
    Discovery, EventTime, RecordBatch, Source, SourceCollector, SourceSettings, Split, SplitHandle, declare_source,
};
use squall_component::store::{Bytes, Cell, MemoryStore, Store, StoreError, StoreFuture, Swap};
use squall_engine::state::{TimeDomain, Timer, TimerHandle};
use squall_state::ValueState;
use squall_types::topology::{Checkpoints, Component, Execution, Fields, Grouping, Input, Kind, Topology};
use squall_types::{StreamId, Timestamp, Tuple, Value, codes};
use tokio::time::{sleep, timeout};

use super::LocalRun;
use crate::{MonitorExt as _, Options, Slot};

const SECOND: Duration = Duration::from_secs(1);

/// The systems outside the topology.
#[derive(Default)]
struct External {
    input: VecDeque<RecordBatch>,
    read: u64,
    confirmed: u64,
    written: usize,
    commit_due_in: Option<Duration>,
    has_no_table: bool,
}

/// Acts as the source and as the transactional sink.
#[derive(Clone, Default)]
struct Connector {
    external: Arc<Mutex<External>>,
    split: Option<SplitHandle>,
    rows: usize,
}

impl Connector {
    fn send(&self, batch: RecordBatch) {
        self.external.lock().input.push_back(batch);
    }
}

impl Source for Connector {
    type Position = u64;

    fn fields(&self) -> Vec<String> {
        vec!["at".to_owned()]
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<u64>> {
        Ok(Discovery::complete(vec![Split::new("log", 0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, _: u64) -> Result {
        self.split = Some(split);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, u64>) -> Result<Next> {
        let mut external = self.external.lock();
        while let Some(batch) = external.input.pop_front() {
            external.read += 1;
            out.batch(self.split.unwrap(), external.read, batch);
        }
        out.caught_up(self.split.unwrap());
        Ok(Next::WaitFor(SECOND / 10))
    }

    fn commit(&mut self, _: SplitHandle, upto: &u64) {
        self.external.lock().confirmed = *upto;
    }
}

impl Sink for Connector {
    type Staged = usize;

    fn is_transactional(&self) -> bool {
        true
    }

    fn commit_due_in(&self) -> Option<Duration> {
        self.external.lock().commit_due_in
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        sleep(SECOND * 2).await;
        if self.external.lock().has_no_table { Err(SinkError::fatal("no such table")) } else { Ok(()) }
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        self.rows += rows.len();
        Ok(())
    }

    async fn stage(&mut self) -> Result<usize, SinkError> {
        Ok(std::mem::take(&mut self.rows))
    }

    async fn commit(&mut self, _: Option<CommitId>, rows: &usize, _: &mut Rejects) -> Result<(), SinkError> {
        self.external.lock().written += rows;
        Ok(())
    }
}

/// Emits a row for each input row, and another once event time reaches one minute.
struct Window(Option<TimerHandle<i64>>);

impl Bolt for Window {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some(context.timers("ends")?);
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.set_timer(self.0.as_ref().unwrap(), &0_i64, Timestamp::from_millis(60_000));
        out.emit((0_i64,));
        Ok(())
    }

    fn timer(&mut self, _: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        out.emit((1_i64,));
        Ok(())
    }
}

fn component(id: &str, input: Option<&str>, declare: impl FnOnce(&mut Declarer)) -> Component {
    let mut streams = Declarer::new();
    declare(&mut streams);

    let mut component = Component::new(id.into(), if input.is_some() { Kind::Bolt } else { Kind::Spout });
    (component.streams, component.keeps) = streams.into_parts();
    let grouping = Grouping::Fields(Fields::new(["at"]));
    component.inputs.extend(input.map(|from| Input::new(from.into(), StreamId::default_stream(), grouping)));
    component
}

fn program(connector: &Connector, edit: impl FnOnce(&mut Topology)) -> Program {
    let settings = SourceSettings::default().event_time(EventTime::new("at", Duration::ZERO).idle_after(SECOND));
    program_with(connector, settings, Code::bolt(|| Window(None)), edit)
}

fn program_with(
    connector: &Connector,
    settings: SourceSettings,
    bolt: Code,
    edit: impl FnOnce(&mut Topology),
) -> Program {
    let mut components = vec![
        component("in", None, |it| declare_source(connector, &settings, it)),
        component("window", Some("in"), |it| _ = it.stream("default", ["at"]).timers::<i64>("ends", TimeDomain::Event)),
        component("out", Some("window"), |it| _ = it.rejected(OnError::default())),
    ];
    components[2].execution = Execution::Async { in_flight: 1, ordered: true };
    let mut topology = Topology { components, checkpoints: Some(Checkpoints::new(SECOND)), ..Topology::new("t") };
    edit(&mut topology);

    let connector = connector.clone();
    let make = move || connector.clone();
    let codes = vec![Code::source(settings, make.clone()), bolt, Code::sink(make)];
    Program::new(topology.validate().unwrap(), codes, BTreeMap::new())
}

fn options() -> Options {
    Options { one_thread: true, epoch: Some(Timestamp::from_millis(1_000_000)), ..Options::default() }
}

async fn start(connector: &Connector, edit: impl FnOnce(&mut Topology)) -> LocalRun {
    LocalRun::start(&program(connector, edit), &options(), Duration::ZERO).await.unwrap()
}

/// Runs for some seconds, and returns the number of checkpoints in that time.
async fn advance(run: &mut LocalRun, seconds: u32) -> u64 {
    let before = run.coordinator.stats().completed;
    timeout(SECOND * seconds, &mut run.ended).await.unwrap_err();
    run.coordinator.stats().completed - before
}

#[tokio::test(start_paused = true)]
async fn a_row_and_a_window_that_idleness_closes_are_committed_without_delay() {
    let connector = Connector::default();
    let mut run = start(&connector, |_| {}).await;
    assert_eq!(advance(&mut run, 30).await, 2);
    assert!(run.coordinator.stats().idle);

    let mut batch = RecordBatch::new(1);
    batch.push([Value::Timestamp(Timestamp::from_millis(0))]);
    connector.send(batch);
    assert_eq!(advance(&mut run, 1).await, 1);
    assert_eq!((connector.external.lock().written, run.coordinator.stats().idle), (1, false));

    advance(&mut run, 4).await;
    assert_eq!(advance(&mut run, 50).await, 0, "the watermark alone is no change");
    advance(&mut run, 8).await;
    assert_eq!(connector.external.lock().written, 2);

    advance(&mut run, 5).await;
    assert_eq!(advance(&mut run, 600).await, 3);
    assert!(run.coordinator.stats().issues().is_empty());
    run.coordinator.stop();
    timeout(SECOND, run.ended).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_the_position_of_a_heartbeat_waits_for_the_idle_interval() {
    let connector = Connector::default();
    let mut run = start(&connector, |_| {}).await;
    advance(&mut run, 10).await;

    connector.send(RecordBatch::new(1).heartbeat());
    assert_eq!(advance(&mut run, 100).await, 0);
    assert_eq!((advance(&mut run, 100).await, connector.external.lock().confirmed), (1, 1));
    connector.send(RecordBatch::new(1));
    assert_eq!((advance(&mut run, 1).await, connector.external.lock().confirmed), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_sink_gets_its_commit_when_that_is_due() {
    let connector = Connector::default();
    connector.external.lock().commit_due_in = Some(SECOND * 20);
    let mut run = start(&connector, |_| {}).await;
    assert_eq!(advance(&mut run, 20).await, 2);
    assert_eq!(advance(&mut run, 5).await, 2);

    connector.external.lock().commit_due_in = Some(Duration::ZERO);
    advance(&mut run, 20).await;
    assert!(advance(&mut run, 10).await >= 9);
}

#[tokio::test(start_paused = true)]
async fn ticks_and_deactivation_keep_the_normal_interval() {
    let mut ticking = start(&Connector::default(), |it| it.components[1].tick = Some(SECOND)).await;
    assert!(advance(&mut ticking, 20).await >= 18);

    let mut inactive = start(&Connector::default(), |_| {}).await;
    advance(&mut inactive, 10).await;
    inactive.slot.deactivate();
    assert!(advance(&mut inactive, 20).await >= 18);
}

#[tokio::test(start_paused = true)]
async fn without_checkpoints_heartbeats_are_saved_rarely() {
    let connector = Connector::default();
    let store = Arc::new(MemoryStore::default());
    let program = program(&connector, |it| it.checkpoints = None).with_store(store.clone());
    let _slot = Slot::start(&program, &options()).await.unwrap();
    sleep(SECOND * 11).await;

    let heartbeat = RecordBatch::new(1).heartbeat();
    for (batch, seconds, saved) in [(heartbeat.clone(), 100, 0), (heartbeat, 100, 2), (RecordBatch::new(1), 6, 3)] {
        connector.send(batch);
        sleep(SECOND * seconds).await;
        let cell = store.get("positions/in").await.unwrap().unwrap();
        let document: serde_json::Value = serde_json::from_slice(&cell.value).unwrap();
        assert_eq!(document["splits"]["log"]["position"], saved);
    }
}

#[tokio::test(start_paused = true)]
async fn connectors_are_opening_until_their_first_attempt_ends() {
    let opening = |slot: &Slot| Vec::from_iter(slot.monitor().statuses().iter().map(|it| it.is_opening));
    for has_no_table in [false, true] {
        let connector = Connector::default();
        connector.external.lock().has_no_table = has_no_table;
        let mut run = start(&connector, |_| {}).await;
        assert_eq!(opening(&run.slot), [true, false, true]);
        let plain = Slot::start(&program(&connector, |it| it.checkpoints = None), &options()).await.unwrap();

        advance(&mut run, 1).await;
        assert_eq!([&run.slot, &plain].map(opening), [[false, false, true]; 2]);

        advance(&mut run, 2).await;
        for slot in [&run.slot, &plain] {
            assert_eq!(opening(slot), [false; 3]);
            assert_eq!(slot.monitor().statuses()[2].report.as_ref().is_some_and(|it| it.fatal), has_no_table);
        }
    }
}

/// A store whose listings can be made to fail.
#[derive(Default)]
struct Unlistable {
    inner: MemoryStore,
    fails: AtomicBool,
}

impl Store for Unlistable {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        self.inner.get(key)
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        self.inner.swap(key, expected, value)
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.inner.put_file(name, data)
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        self.inner.get_file(name)
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        if self.fails.load(Ordering::Relaxed) {
            return Box::pin(std::future::ready(Err(StoreError::unavailable("listing is denied"))));
        }
        self.inner.list_files()
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        self.inner.delete_files(names)
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_topology_reports_a_failing_cleanup_until_it_works_again() {
    let store = Arc::new(Unlistable::default());
    let program = program(&Connector::default(), |_| {}).with_store(store.clone());
    let mut run = LocalRun::start(&program, &options(), Duration::ZERO).await.unwrap();

    store.fails.store(true, Ordering::Relaxed);
    advance(&mut run, 9).await;
    assert!(run.coordinator.stats().issues().is_empty());

    assert_eq!(advance(&mut run, 20).await, 0);
    let issues = run.coordinator.stats().issues();
    let [issue] = &issues[..] else { panic!("{issues:?}") };
    assert_eq!(issue.code, codes::CHECKPOINT_CLEANUP_FAILED);
    assert!(issue.cause.ends_with("listing is denied"), "{issue:?}");

    store.fails.store(false, Ordering::Relaxed);
    assert_eq!(advance(&mut run, 3).await, 0);
    assert!(run.coordinator.stats().issues().is_empty());
}

/// Emits a row unless it has had another in the last 10 s.
struct First(Option<ValueState<i64>>);

impl Bolt for First {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some(context.value_state_with_ttl("seen", Some(SECOND * 10))?);
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        if std::mem::replace(self.0.unwrap().get_or_insert_with(out, &[], || 0)?, 1) == 0 {
            out.emit((0_i64,));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn state_does_not_expire_while_the_topology_is_inactive() {
    let connector = Connector::default();
    let first = component("window", Some("in"), |it| _ = it.stream("default", ["at"]).value_state::<i64>("seen"));
    let program =
        program_with(&connector, SourceSettings::default(), Code::bolt(|| First(None)), |it| it.components[1] = first);
    let mut run = LocalRun::start(&program, &options(), Duration::ZERO).await.unwrap();

    for (active_seconds, written) in [(0, 1), (5, 1), (9, 2)] {
        run.slot.deactivate();
        advance(&mut run, 60).await;
        run.slot.activate();
        advance(&mut run, active_seconds).await;

        let mut batch = RecordBatch::new(1);
        batch.push([Value::Timestamp(Timestamp::from_millis(1_000_000))]);
        connector.send(batch);
        advance(&mut run, 3).await;
        assert_eq!(connector.external.lock().written, written);
    }
}

/// Emits a row 10 s after each input row, but not while the topology is inactive.
struct Delay(Option<TimerHandle<i64>>);

impl Bolt for Delay {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        context.hints().pauses_timers = true;
        self.0 = Some(context.timers("due")?);
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.set_timer(self.0.as_ref().unwrap(), &0_i64, out.now() + SECOND * 10);
        Ok(())
    }

    fn timer(&mut self, _: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        out.emit((0_i64,));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn timers_can_wait_while_the_topology_is_inactive() {
    let connector = Connector::default();
    let delay = component("window", Some("in"), |it| {
        _ = it.stream("default", ["at"]).timers::<i64>("due", TimeDomain::Processing);
    });
    let program =
        program_with(&connector, SourceSettings::default(), Code::bolt(|| Delay(None)), |it| it.components[1] = delay);
    let mut run = LocalRun::start(&program, &options(), Duration::ZERO).await.unwrap();

    let mut batch = RecordBatch::new(1);
    batch.push([Value::Timestamp(Timestamp::from_millis(1_000_000))]);
    connector.send(batch);
    advance(&mut run, 3).await;

    run.slot.deactivate();
    advance(&mut run, 60).await;
    assert_eq!(connector.external.lock().written, 0);

    run.slot.activate();
    advance(&mut run, 4).await;
    assert_eq!(connector.external.lock().written, 1);
}
