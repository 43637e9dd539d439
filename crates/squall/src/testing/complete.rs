//! Runs a topology to completion in simulated time and captures its output.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use squall_component::builder::TopologyBuilderExt as _;
use squall_engine::ledger::{FailureKind, Outcome};
use squall_runtime::metrics::Snapshot;
use squall_runtime::{Code, DeliveryStats, Options, Program, Slot, StartError};
use squall_types::topology::{Component, Kind};
use squall_types::{ComponentId, FromTuple, StreamId, TaskId, Timestamp};

use super::error::CompleteError;
use super::mock::{Mock, MockRow, Shared};
use super::rows::{Capture, Rows};
use super::{EPOCH, Faults, crashes, simulate};
use crate::TopologyBuilder;

/// Options for [`complete_topology`].
#[derive(Clone, Debug)]
pub struct CompleteOptions {
    mocks: Vec<(ComponentId, Mock)>,
    pub(super) faults: Faults,
    pub(super) crashes: Vec<Duration>,
    seed: u64,
    pub(super) epoch: Timestamp,
    pub(super) linger: Duration,
    pub(super) limit: Duration,
}

impl Default for CompleteOptions {
    fn default() -> Self {
        Self {
            mocks: Vec::new(),
            faults: Faults::default(),
            crashes: Vec::new(),
            seed: 0,
            epoch: EPOCH,
            linger: Duration::ZERO,
            limit: Duration::from_secs(24 * 3_600),
        }
    }
}

impl CompleteOptions {
    /// Creates options with no mocks, no faults and seed 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces a spout with a mock that emits `rows`.
    #[must_use]
    pub fn mock(mut self, spout: &str, rows: impl Into<Mock>) -> Self {
        self.mocks.push((spout.into(), rows.into()));
        self
    }

    /// Injects faults.
    #[must_use]
    pub fn faults(mut self, faults: Faults) -> Self {
        self.faults = faults;
        self
    }

    /// Crashes the whole topology at this simulated time after the start, and restores it from its last checkpoint.
    /// Call it repeatedly for several crashes. The topology must take [checkpoints](TopologyBuilder::checkpoints).
    #[must_use]
    pub fn crash_at(mut self, at: Duration) -> Self {
        self.crashes.push(at);
        self
    }

    /// Sets the seed for edge IDs and hash maps. The same seed produces the same rows in the same order.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the clock's start time. Defaults to [`EPOCH`].
    #[must_use]
    pub fn epoch(mut self, epoch: Timestamp) -> Self {
        self.epoch = epoch;
        self
    }

    /// Keeps the topology running for this much simulated time after it finishes, for bolts that emit on ticks.
    #[must_use]
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Limits the run's simulated duration. Defaults to one day.
    #[must_use]
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }
}

/// The final outcome of a root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootOutcome {
    /// Every tuple in the root's tree was acked.
    Acked,
    /// The root failed and was not replayed.
    Failed(FailureKind),
    /// The outcome is unknown because delivery is at most once.
    Untracked,
}

/// A spout tuple and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Root {
    /// The zero-based index of the mock row, or `None` if the spout was not mocked.
    pub row: Option<usize>,
    /// The final outcome.
    pub fate: RootOutcome,
    /// The number of times the row was emitted. Exceeds 1 only with [`Mock::replay`] or after a rollback.
    pub attempts: u32,
}

/// The output, root outcomes and metrics of a completed topology.
#[derive(Clone, Debug)]
pub struct Completed {
    rows: BTreeMap<(ComponentId, StreamId), Rows>,
    roots: BTreeMap<ComponentId, Vec<Root>>,
    metrics: Snapshot,
    books: DeliveryStats,
    elapsed: Duration,
    rollbacks: u32,
}

/// The result of the simulation.
pub(super) struct Ran {
    pub metrics: Snapshot,
    pub books: DeliveryStats,
    pub elapsed: Duration,
    pub rollbacks: u32,
}

impl Completed {
    /// Returns the rows that a component emitted on a stream, in order.
    ///
    /// # Panics
    /// Panics if the component or stream does not exist.
    #[track_caller]
    pub fn rows(&self, component: &str, stream: &str) -> &Rows {
        self.rows.get(&(component.into(), stream.into())).unwrap_or_else(|| {
            let known: Vec<_> = self.rows.keys().map(|(component, stream)| format!("{component}/{stream}")).collect();
            panic!("unknown stream {component}/{stream}; available streams: {}", known.join(", "))
        })
    }

    /// Reads the rows of a component's default stream as `T`.
    ///
    /// # Panics
    /// Panics if the component or its default stream does not exist, or a row cannot be read as `T`.
    #[track_caller]
    pub fn read<'a, T: FromTuple<'a>>(&'a self, component: &str) -> Vec<T> {
        self.rows(component, StreamId::default_stream().as_str()).read()
    }

    /// Iterates over all streams and their rows, sorted by component and stream name.
    pub fn streams(&self) -> impl Iterator<Item = (&ComponentId, &StreamId, &Rows)> {
        self.rows.iter().map(|((component, stream), rows)| (component, stream, rows))
    }

    /// Returns a spout's roots: in row order for a mock, otherwise by task and then in emission order.
    ///
    /// With at-most-once delivery, only mocked spouts have roots.
    ///
    /// # Panics
    /// Panics if the spout does not exist.
    #[track_caller]
    pub fn roots(&self, spout: &str) -> &[Root] {
        self.roots.get(&ComponentId::from(spout)).unwrap_or_else(|| {
            let known: Vec<_> = self.roots.keys().map(ComponentId::as_str).collect();
            panic!("unknown spout {spout}; available spouts: {}", known.join(", "))
        })
    }

    /// Returns the final metrics of all components.
    pub fn metrics(&self) -> &Snapshot {
        &self.metrics
    }

    /// Returns the delivery statistics of all spouts. Each attempt of a replayed row counts separately.
    pub fn delivery_stats(&self) -> &DeliveryStats {
        &self.books
    }

    /// Returns the run's simulated duration.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Returns the number of times that a crash or a failure restored a checkpoint. Each restarts the metrics.
    pub fn rollbacks(&self) -> u32 {
        self.rollbacks
    }

    /// Returns the [fatal error](crate::HealthReporter::fatal) that ended the run early, with the component's name.
    pub fn fatal(&self) -> Option<String> {
        crate::command::fatal(&self.metrics)
    }

    /// Asserts that every root was eventually acked.
    ///
    /// # Panics
    /// Panics on a fatal error, or on the first root that was not acked.
    #[track_caller]
    pub fn assert_all_acked(&self) {
        if let Some(fatal) = self.fatal() {
            panic!("{fatal}");
        }
        for (spout, roots) in &self.roots {
            if let Some(root) = roots.iter().find(|root| root.fate != RootOutcome::Acked) {
                panic!("a root of {spout} wasn't acked: {root:?}");
            }
        }
    }
}

/// Runs a topology in simulated time until every spout is done and every root is acked or failed, or until a
/// component reports a [fatal error](Completed::fatal).
///
/// Spouts that are not mocked must be finite. See the [module documentation](crate::testing) for examples.
///
/// # Errors
/// Fails if the topology or a mock is invalid, a component fails to start, or the time limit is reached.
pub fn complete_topology(builder: TopologyBuilder, options: CompleteOptions) -> Result<Completed, CompleteError> {
    complete_with_updates(builder, [], options)
}

/// Like [`complete_topology`], but each [crash](CompleteOptions::crash_at) restores the checkpoint with the next of
/// `updates`, while there is one. This tests that state survives a change of the code or of the number of tasks.
///
/// # Errors
/// Fails as [`complete_topology`] does, or if a version cannot restore the checkpoint.
pub fn complete_with_updates(
    builder: TopologyBuilder,
    updates: impl IntoIterator<Item = TopologyBuilder>,
    options: CompleteOptions,
) -> Result<Completed, CompleteError> {
    let (mut mocks, mut programs) = (BTreeMap::new(), Vec::new());
    for mut builder in [builder].into_iter().chain(updates).take(options.crashes.len() + 1) {
        put_mocks(&mut builder, &options, &mut mocks)?;
        options.faults.inject(&mut builder, true)?;
        programs.push(builder.build()?);
    }
    let program = &programs[0];
    let capture = Arc::new(Capture::new(options.epoch));
    let slot_options = Options {
        one_thread: true,
        seed: Some(options.seed),
        epoch: Some(options.epoch),
        tap: Some(capture.clone()),
        ..Options::default()
    };
    let has_checkpoints = program.topology().topology().checkpoints.is_some();
    let Ran { metrics, books, elapsed, rollbacks } = if has_checkpoints {
        simulate(|| crashes::run(&programs, &slot_options, &options, &capture))?
    } else if options.crashes.is_empty() {
        simulate(|| run(program, &slot_options, &options))?
    } else {
        let (component, task) = (program.topology().component(0).id.clone(), TaskId::new(1));
        let what = "crash_at needs a topology with checkpoints; call `checkpoints` on its builder".to_owned();
        return Err(StartError::Prepare { component, task, what, code: Some(squall_types::Code::new(2901)) }.into());
    };
    if has_checkpoints && !program.topology().topology().keeps_acks() && !books.cut_short {
        mocks.values().for_each(Shared::commit_all);
    }
    let seen = capture.take();
    let mut rows = Capture::by_stream(seen.rows);
    let mut roots = BTreeMap::new();
    for component in programs.iter().flat_map(|program| program.topology().components()) {
        for stream in &component.streams {
            rows.entry((component.id.clone(), stream.id.clone())).or_default();
        }
    }
    for (index, component) in program.topology().components().iter().enumerate() {
        if component.kind == Kind::Spout {
            let of_spout = match mocks.get(&component.id) {
                Some(mock) => mock.roots(),
                None => {
                    let tasks = program.topology().tasks_of(index);
                    tasks.iter().filter_map(|task| seen.settled.get(&task)).flat_map(|task| as_roots(task)).collect()
                }
            };
            roots.insert(component.id.clone(), of_spout);
        }
    }
    Ok(Completed { rows, roots, metrics, books, elapsed, rollbacks })
}

/// Returns a task's roots in emission order, breaking ties by completion order.
fn as_roots(settled: &[(u64, Outcome)]) -> Vec<Root> {
    let mut settled = settled.to_vec();
    settled.sort_by_key(|(emitted_ns, _)| *emitted_ns);
    let fate = |outcome| match outcome {
        Outcome::Acked => RootOutcome::Acked,
        Outcome::Failed(kind) => RootOutcome::Failed(kind),
    };
    settled.into_iter().map(|(_, outcome)| Root { row: None, fate: fate(outcome), attempts: 1 }).collect()
}

fn put_mocks(
    builder: &mut TopologyBuilder,
    options: &CompleteOptions,
    mocks: &mut BTreeMap<ComponentId, Shared>,
) -> Result<(), CompleteError> {
    let tracked = builder.topology().is_tracked();
    let keeps_acks = builder.topology().keeps_acks();
    let earlier = std::mem::take(mocks);
    for (spout, mock) in &options.mocks {
        let (component, code) = builder.code_mut(spout)?;
        if component.kind != Kind::Spout {
            return Err(CompleteError::NotASpout { component: spout.clone() });
        }
        check(component, mock)?;
        let shared = earlier.get(spout).cloned().unwrap_or_else(|| Shared::new(mock.clone(), tracked));
        mocks.insert(spout.clone(), shared.clone());
        let plain = Code::spout(move || shared.spout(!keeps_acks));
        *code = if keeps_acks { plain } else { plain.rewindable() };
    }
    Ok(())
}

/// Validates mock rows before the run, which would otherwise reject them repeatedly.
fn check(spout: &Component, mock: &Mock) -> Result<(), CompleteError> {
    for (row, MockRow { stream, to, values }) in mock.rows.iter().enumerate() {
        let declared = spout.streams.iter().find(|declared| declared.id == *stream);
        let component = || spout.id.clone();
        let Some(declared) = declared else {
            let known = spout.streams.iter().map(|stream| stream.id.as_str()).collect::<Vec<_>>().join(", ");
            return Err(CompleteError::MockStream { component: component(), row, stream: stream.clone(), known });
        };
        if declared.direct != to.is_some() {
            let (stream, direct) = (stream.clone(), declared.direct);
            return Err(CompleteError::MockDirect { component: component(), row, stream, direct });
        }
        if declared.fields.len() != values.len() {
            let fields = declared.fields.iter().collect::<Vec<_>>().join(", ");
            let (stream, values) = (stream.clone(), values.len());
            return Err(CompleteError::MockRow { component: component(), row, stream, values, fields });
        }
    }
    Ok(())
}

async fn run(program: &Program, slot_options: &Options, options: &CompleteOptions) -> Result<Ran, CompleteError> {
    let slot = Slot::start(program, slot_options).await?;
    let killing = async {
        options.faults.kill_tasks(&slot).await;
        pending::<()>().await;
    };
    let ending = async {
        slot.ended().await;
        if !options.linger.is_zero() {
            tokio::time::sleep(options.linger).await;
            slot.ended().await;
        }
    };
    let all = async {
        tokio::select! {
            biased;
            () = killing => {}
            () = slot.failed() => {}
            () = ending => {}
        }
    };
    let in_time = tokio::time::timeout(options.limit, all).await.is_ok();
    let elapsed = Duration::from_nanos(slot.clock().now_ns());
    let monitor = slot.monitor();
    if !in_time {
        let books = slot.kill().await;
        return Err(CompleteError::Unfinished { limit: options.limit, pending: books.left });
    }
    let books = slot.drain(Duration::from_secs(1)).await;
    Ok(Ran { metrics: monitor.snapshot(), books, elapsed, rollbacks: 0 })
}
