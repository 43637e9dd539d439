//! Checkpoints that keep acks: a spout gets `ack` only for rows whose effects survive a crash.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use squall::testing::{CompleteOptions, Completed, Faults, complete_topology};
use squall::{
    Bolt, BoltContext, Checkpoints, Collector, Declarer, FailureKind, Next, Options, Replay, ReplayPolicy, Result,
    Runner, SourceSettings, Spout, SpoutCollector, SpoutContext, SpoutWaker, StateHandle, StreamHandle, Timestamp,
    Token, TopologyBuilder, Tuple,
};
use squall_component::program::ProgramExt as _;
use squall_runtime::checkpoint::LocalRun;

use crate::common::LONG;
use crate::connectors::memory::{Topic, reading, row};

/// The history of all instances of a spout, as a broker would see it.
#[derive(Default)]
struct History {
    acked: BTreeSet<i64>,
    failed: Vec<(i64, FailureKind)>,
    emitted: usize,
    opened: usize,
    closed: usize,
}

#[derive(Clone, Default)]
struct Broker(Arc<Mutex<History>>);

impl Broker {
    fn history(&self) -> MutexGuard<'_, History> {
        self.0.lock().expect("no test panics while it holds the lock")
    }

    /// Returns a spout that emits the numbers below `rows`, with this pause after each.
    fn spout(&self, rows: i64, pause: Duration) -> impl Fn() -> Numbers + Clone + Send + Sync + use<> {
        let broker = self.clone();
        move || Numbers {
            broker: broker.clone(),
            rows,
            pause,
            padding: 0,
            queue: VecDeque::new(),
            due: Timestamp::MIN,
            waker: None,
        }
    }
}

/// Begins with the numbers that are not acked, and replays failed ones from its own memory.
struct Numbers {
    broker: Broker,
    rows: i64,
    pause: Duration,
    /// The bytes of text in each row.
    padding: usize,
    queue: VecDeque<i64>,
    due: Timestamp,
    waker: Option<SpoutWaker>,
}

impl Spout for Numbers {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n", "padding"]);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let mut history = self.broker.history();
        history.opened += 1;
        self.queue = (0..self.rows).filter(|n| !history.acked.contains(n)).collect();
        self.waker = Some(context.waker());
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        if out.now() < self.due {
            return Ok(Next::WaitFor(self.due.since(out.now())));
        }
        let mut history = self.broker.history();
        let Some(n) = self.queue.pop_front() else {
            return Ok(if history.acked.len() == self.rows as usize { Next::Done } else { Next::Wait });
        };

        history.emitted += 1;
        out.emit_with(n, (n, "x".repeat(self.padding)));
        self.due = out.now() + self.pause;
        Ok(Next::More)
    }

    fn ack(&mut self, n: i64) {
        self.broker.history().acked.insert(n);
        self.waker.iter().for_each(SpoutWaker::wake);
    }

    fn fail(&mut self, n: i64, kind: FailureKind) {
        self.broker.history().failed.push((n, kind));
        self.queue.push_back(n);
        self.waker.iter().for_each(SpoutWaker::wake);
    }

    fn close(&mut self) {
        self.broker.history().closed += 1;
    }
}

/// Counts each number in keyed state, and emits the counts at the end of the input.
#[derive(Default)]
struct Count(Option<StateHandle<i64, i64>>);

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n", "count"]).keyed_state::<i64, i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some(context.keyed_state("counts")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let n: i64 = tuple.get(0)?;
        *out.state(&self.0.unwrap()).get_or_default(&n) += 1;
        Ok(())
    }

    fn watermark(&mut self, to: Timestamp, out: &mut Collector<'_>) -> Result {
        if to == Timestamp::MAX {
            let (state, mut out) = out.split();
            state.for_each(&self.0.unwrap(), |_, n, count| out.emit((*n, *count)));
        }
        Ok(())
    }
}

/// Holds its tuples in tokens, and passes them on at the next tick.
#[derive(Default)]
struct Batcher(Vec<(i64, Token)>);

impl Bolt for Batcher {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n"]);
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.0.push((tuple.get(0)?, out.keep()));
        Ok(())
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        for (n, token) in self.0.drain(..) {
            out.emit_kept(StreamHandle::DEFAULT, &token, (n,));
            token.ack();
        }
        Ok(())
    }
}

const EVERY: Duration = Duration::from_millis(50);

fn checkpointed() -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.checkpoints(Checkpoints::default());
    topology
}

/// Counts the rows of `in` behind a bolt that holds them for up to `hold`.
fn counting(mut topology: TopologyBuilder, hold: Duration) -> TopologyBuilder {
    topology.bolt("batch", Batcher::default).tick(hold).shuffle("in");
    topology.bolt("count", Count::default).parallelism(2).fields("batch", ["n"]);
    topology
}

/// Asserts that the final state has each number below `rows`. Returns the sum of the counts.
#[track_caller]
fn assert_none_lost(done: &Completed, rows: i64) -> i64 {
    let field = |at: usize| done.rows("count", "default").iter().filter_map(move |row| row.values()[at].as_i64());
    assert_eq!(done.fatal(), None);
    assert_eq!(BTreeSet::from_iter(field(0)), BTreeSet::from_iter(0..rows));
    field(1).sum()
}

#[test]
fn no_acked_row_is_lost_when_the_process_crashes() {
    for crash_ms in (100..5_000).step_by(230) {
        let (broker, mut topology) = (Broker::default(), checkpointed());
        topology.spout("in", broker.spout(100, EVERY));
        let options = CompleteOptions::new().crash_at(Duration::from_millis(crash_ms));
        let done = complete_topology(counting(topology, Duration::from_millis(700)), options).unwrap();

        let counted = assert_none_lost(&done, 100);
        assert!(counted <= 120, "a crash at {crash_ms} ms repeats only the latest rows, not {counted}");
        assert_eq!(broker.history().opened, 2);
    }
}

#[test]
fn a_spout_survives_a_rollback_and_gets_fail_for_its_uncommitted_rows() {
    for wraps in [false, true] {
        let (broker, mut topology) = (Broker::default(), checkpointed());
        let numbers = broker.spout(100, EVERY);
        if wraps {
            topology.spout("in", move || Replay::new(numbers.clone(), ReplayPolicy::default()));
        } else {
            topology.spout("in", numbers);
        }
        let kills = [1_500, 3_300].map(Duration::from_millis);
        let faults = Faults::new(1).kill_task("count", kills[0]).kill_task("count", kills[1]);
        let topology = counting(topology, Duration::from_millis(700));
        let done = complete_topology(topology, CompleteOptions::new().faults(faults)).unwrap();

        assert_none_lost(&done, 100);
        let history = broker.history();
        assert_eq!((done.rollbacks(), history.opened, history.closed, history.acked.len()), (2, 1, 1, 100));
        assert_eq!(history.failed.is_empty(), wraps, "`Replay` hides the failures from its inner spout");
        assert!(history.failed.iter().all(|(_, kind)| *kind == FailureKind::Lost));
    }
}

#[test]
fn a_source_resumes_before_its_unacked_rows() {
    for crash_ms in (100..5_000).step_by(230) {
        let mut topology = reading(&Topic::of((0..100).map(row)), SourceSettings::default().rate(20.0));
        topology.checkpoints(Checkpoints::default()).keep_acks();
        let options = CompleteOptions::new().crash_at(Duration::from_millis(crash_ms));
        assert_none_lost(&complete_topology(counting(topology, Duration::from_millis(700)), options).unwrap(), 100);
    }
}

#[test]
fn a_failed_tuple_or_a_panic_fails_only_its_root() {
    let (broker, mut topology) = (Broker::default(), checkpointed());
    topology.spout("in", broker.spout(100, EVERY));
    let faults = Faults::new(1).fail("count", 0.1).panic("count", 0.05);
    let done = complete_topology(counting(topology, EVERY), CompleteOptions::new().faults(faults)).unwrap();

    assert_none_lost(&done, 100);
    let history = broker.history();
    assert!(!history.failed.is_empty() && history.failed.iter().all(|(_, kind)| *kind == FailureKind::Failed));
    assert_eq!((done.rollbacks(), history.emitted), (0, 100 + history.failed.len()));
}

fn simulated() -> Options {
    Options { one_thread: true, seed: Some(1), ..Options::default() }
}

/// Runs a generation for `time`, and asserts that it does not end.
async fn run_for(run: &mut LocalRun, time: Duration) {
    assert!(tokio::time::timeout(time, &mut run.ended).await.is_err());
}

async fn start(topology: TopologyBuilder) -> LocalRun {
    LocalRun::start(&topology.build().unwrap().with_default_store(), &simulated(), Duration::ZERO).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_barrier_waits_for_no_token() {
    let (broker, mut topology) = (Broker::default(), checkpointed());
    topology.spout("in", broker.spout(100, EVERY));
    let mut run = start(counting(topology, Duration::from_secs(20))).await;

    run_for(&mut run, Duration::from_secs(10)).await;
    assert!(run.coordinator.stats().completed >= 2 && broker.history().acked.is_empty());

    // The topology is idle when the tokens are acked at 20 s, so the acks must ask for their checkpoint.
    tokio::time::timeout(Duration::from_secs(12), run.ended).await.unwrap().unwrap();
    assert_eq!(broker.history().acked.len(), 100);
}

#[tokio::test(start_paused = true)]
async fn finished_trees_neither_time_out_nor_count_as_pending() {
    let (broker, mut topology) = (Broker::default(), TopologyBuilder::new("t"));
    topology.checkpoints(Checkpoints::new(Duration::from_secs(60)));
    topology.message_timeout(Duration::from_secs(1)).max_spout_pending(4);
    topology.spout("in", broker.spout(100, EVERY));
    let mut run = start(counting(topology, EVERY)).await;

    run_for(&mut run, Duration::from_secs(59)).await;
    assert_eq!(run.slot.delivery_stats().left, 100);
    assert!(broker.history().acked.is_empty() && broker.history().failed.is_empty());

    run.ended.await.unwrap();
    assert_eq!(broker.history().acked.len(), 100);
}

#[tokio::test(start_paused = true)]
async fn large_rows_bring_a_checkpoint_forward_and_are_bounded() {
    let (broker, mut topology) = (Broker::default(), TopologyBuilder::new("t"));
    topology.checkpoints(Checkpoints::new(Duration::from_secs(3_600)));
    let numbers = broker.spout(200, Duration::ZERO);
    topology.spout("in", move || Numbers { padding: 1 << 20, ..numbers() });
    let mut run = start(counting(topology, EVERY)).await;

    // No checkpoint commits while the coordinator is not polled.
    run_for(&mut run, Duration::from_millis(2)).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!((32..=65).contains(&broker.history().emitted), "{} MiB are uncommitted", broker.history().emitted);

    run_for(&mut run, Duration::from_secs(10)).await;
    assert_eq!(broker.history().emitted, 200);
}

#[tokio::test(start_paused = true)]
async fn a_stop_acks_the_trees_that_finish_soon_and_fails_the_others() {
    for (hold_ms, is_acked) in [(700, true), (3_500, true), (20_000, false)] {
        let (broker, mut topology) = (Broker::default(), checkpointed());
        topology.spout("in", broker.spout(100, EVERY));
        let mut run = start(counting(topology, Duration::from_millis(hold_ms))).await;
        run_for(&mut run, Duration::from_secs(1)).await;

        run.coordinator.stop();
        run.ended.await.unwrap();
        run.slot.drain(LONG).await;
        let history = broker.history();
        let settled = if is_acked { history.acked.len() } else { history.failed.len() };
        assert!(settled > 10 && settled == history.emitted, "{settled} of {} after {hold_ms} ms", history.emitted);
        assert_eq!(history.closed, 1);
    }
}

/// Depends on a tokio task that it has spawned, and on a counter that it has registered.
struct Fed(Numbers, Option<(tokio::task::JoinHandle<()>, squall::metrics::Counter)>);

impl Spout for Fed {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        self.0.declare(streams);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.1 = Some((tokio::spawn(std::future::pending()), context.counter("acks")));
        self.0.open(context)
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        assert!(self.1.as_ref().is_some_and(|(task, _)| !task.is_finished()));
        self.0.next(out)
    }

    fn ack(&mut self, n: i64) {
        self.1.iter().for_each(|(_, acks)| acks.increment());
        self.0.ack(n);
    }

    fn fail(&mut self, n: i64, kind: FailureKind) {
        self.0.fail(n, kind);
    }
}

#[test]
fn a_spout_keeps_its_thread_its_tokio_tasks_and_its_metrics_through_a_rollback() {
    let (blocking, fed, mut topology) = (Broker::default(), Broker::default(), TopologyBuilder::new("t"));
    topology.checkpoints(Checkpoints::new(Duration::from_millis(20)));
    topology.spout("blocking", blocking.spout(300, Duration::from_millis(1))).blocking();
    let numbers = fed.spout(300, Duration::from_millis(1));
    topology.spout("fed", move || Fed(numbers(), None));

    // A source's panic causes a rollback.
    let topic = Topic::of((0..300).map(row));
    topic.state().panic_at = Some(200);
    topology.source("in", SourceSettings::default().rate(1_000.0), topic.source());

    let count = topology.bolt("count", Count::default);
    count.fields("blocking", ["n"]).fields("fed", ["n"]).fields("in", ["n"]);
    let mut starts = 0;
    let runner = Runner::new(topology.build().unwrap()).without_signals().run_for(LONG);
    let outcome = runner.on_start(|_| starts += 1).run().unwrap();

    assert!(starts == 2 && outcome.cause == squall::Cause::Finished, "{outcome}\n{}", outcome.report());
    for broker in [blocking, fed] {
        let history = broker.history();
        assert_eq!((history.opened, history.acked.len()), (1, 300));
    }
    assert_eq!(outcome.last.component("fed").unwrap().user.counters["acks"], 300);
}
