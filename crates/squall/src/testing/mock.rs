//! A mock spout that emits a scripted sequence of rows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_engine::ledger::FailureKind;
use squall_runtime::checkpoint::format::{SplitEntry, TaskEntry};
use squall_runtime::checkpoint::{Rewindable, SaveOutcome};
use squall_runtime::{Declarer, Next, Result, Spout, SpoutCollector, SpoutContext, SpoutWaker, StreamHandle};
use squall_types::{IntoRow, StreamId, TaskId, Timestamp, Value};

use super::complete::{Root, RootOutcome};
use super::rows::values;

#[derive(Clone, Debug)]
enum Step {
    Row(usize),
    Watermark(Timestamp),
    Wait(Duration),
}

/// A row that a mock emits.
#[derive(Clone, Debug)]
pub(super) struct MockRow {
    pub stream: StreamId,
    /// The receiving task, on a direct stream.
    pub to: Option<TaskId>,
    pub values: Vec<Value>,
}

/// A script that replaces a spout: a sequence of rows, pauses and watermarks.
///
/// Rows are tracked if the topology uses at-least-once delivery. They are distributed round-robin across the spout's
/// tasks. Pauses and watermarks apply to every task. With checkpoints, the script resumes from the restored one.
///
/// ```
/// use std::time::Duration;
/// use squall::testing::Mock;
///
/// let sentences = Mock::rows([("the cow jumped",), ("over the moon",)]).wait(Duration::from_secs(60)).row(("the end",));
/// assert_eq!(sentences.len(), 3);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Mock {
    pub(super) rows: Vec<MockRow>,
    steps: Vec<Step>,
    every: Duration,
    replay: bool,
}

impl Mock {
    /// Creates an empty mock.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a mock that emits `rows` on the default stream.
    pub fn rows<R: IntoRow>(rows: impl IntoIterator<Item = R>) -> Self {
        rows.into_iter().fold(Self::new(), Self::row)
    }

    /// Appends a row on the default stream.
    #[must_use]
    pub fn row(self, row: impl IntoRow) -> Self {
        self.row_on(StreamId::default_stream().as_str(), row)
    }

    /// Appends a row on the named stream.
    #[must_use]
    pub fn row_on(self, stream: &str, row: impl IntoRow) -> Self {
        self.add(stream, None, row)
    }

    /// Appends a row for task `to` on a direct stream. Task IDs count from 1 across the topology, in declaration order.
    #[must_use]
    pub fn row_to(self, stream: &str, to: TaskId, row: impl IntoRow) -> Self {
        self.add(stream, Some(to), row)
    }

    fn add(mut self, stream: &str, to: Option<TaskId>, row: impl IntoRow) -> Self {
        self.steps.push(Step::Row(self.rows.len()));
        self.rows.push(MockRow { stream: stream.into(), to, values: values(row) });
        self
    }

    /// Appends a pause in simulated time.
    #[must_use]
    pub fn wait(mut self, pause: Duration) -> Self {
        self.steps.push(Step::Wait(pause));
        self
    }

    /// Appends a watermark, which promises that no row with an earlier event time follows.
    #[must_use]
    pub fn watermark(mut self, to: Timestamp) -> Self {
        self.steps.push(Step::Watermark(to));
        self
    }

    /// Sets a pause in simulated time after every row.
    #[must_use]
    pub fn every(mut self, pause: Duration) -> Self {
        self.every = pause;
        self
    }

    /// Sets whether failed rows are replayed until they are acked.
    ///
    /// With replay, the input ends only after every row is acked, so bolts must not hold tuples until the end of input.
    #[must_use]
    pub fn replay(mut self, replay: bool) -> Self {
        self.replay = replay;
        self
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns `true` if the mock has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

impl<R: IntoRow, I: IntoIterator<Item = R>> From<I> for Mock {
    fn from(rows: I) -> Self {
        Self::rows(rows)
    }
}

/// The delivery state of a row.
#[derive(Clone, Debug, Default)]
struct RowState {
    attempts: u32,
    fate: Option<RootOutcome>,
}

/// One task's part of the steps.
#[derive(Debug, Default)]
struct TaskSteps {
    steps: VecDeque<Step>,
    again: VecDeque<usize>,
    in_flight: BTreeSet<usize>,
    /// The end of the current pause.
    resume_at: Option<Timestamp>,
}

#[derive(Debug)]
struct State {
    mock: Mock,
    rows: Vec<RowState>,
    /// Filled when the first task opens.
    tasks: Vec<TaskSteps>,
}

impl State {
    /// Returns the whole script of one of `tasks` tasks.
    fn steps_of(&self, task: usize, tasks: usize) -> TaskSteps {
        let mut steps = VecDeque::new();
        for step in self.mock.steps.iter().filter(|step| !matches!(step, Step::Row(row) if row % tasks != task)) {
            steps.push_back(step.clone());
            if matches!(step, Step::Row(_)) && !self.mock.every.is_zero() {
                steps.push_back(Step::Wait(self.mock.every));
            }
        }
        TaskSteps { steps, ..TaskSteps::default() }
    }

    fn failed(&mut self, task: usize, row: usize, kind: FailureKind) {
        self.tasks[task].in_flight.remove(&row);
        if self.mock.replay {
            self.tasks[task].again.push_back(row);
        } else {
            self.rows[row].fate = Some(RootOutcome::Failed(kind));
        }
    }
}

/// State shared by all instances of a mocked spout. It survives restarts.
#[derive(Clone, Debug)]
pub(super) struct Shared {
    state: Arc<Mutex<State>>,
    tracked: bool,
}

impl Shared {
    pub(super) fn new(mock: Mock, tracked: bool) -> Self {
        let rows = vec![RowState::default(); mock.len()];
        Self { state: Arc::new(Mutex::new(State { mock, rows, tasks: Vec::new() })), tracked }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn spout(&self, rewinds: bool) -> MockSpout {
        MockSpout { shared: self.clone(), rewinds, task: 0, streams: BTreeMap::new(), waker: None }
    }

    /// Records that a last checkpoint has committed all emitted rows.
    pub(super) fn commit_all(&self) {
        self.lock().rows.iter_mut().for_each(|row| row.fate = row.fate.map(|_| RootOutcome::Acked));
    }

    /// Returns the outcome of every emitted row, in row order.
    pub(super) fn roots(&self) -> Vec<Root> {
        let state = self.lock();
        let rows = state.rows.iter().enumerate();
        let emitted = rows.filter_map(|(row, state)| state.fate.map(|fate| (row, state.attempts, fate)));
        emitted.map(|(row, attempts, fate)| Root { row: Some(row), fate, attempts }).collect()
    }
}

/// A task of a mocked spout.
pub(super) struct MockSpout {
    shared: Shared,
    /// Whether the task returns to a checkpoint as a source does, instead of relying on acks.
    rewinds: bool,
    task: usize,
    streams: BTreeMap<StreamId, StreamHandle>,
    waker: Option<SpoutWaker>,
}

impl Spout for MockSpout {
    type Id = usize;

    fn declare(&self, _: &mut Declarer) {}

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.task = context.task_index();
        self.waker = Some(context.waker());
        let mut state = self.shared.lock();
        for MockRow { stream, .. } in &state.mock.rows {
            self.streams.insert(stream.clone(), context.stream(stream.as_str())?);
        }
        if state.tasks.is_empty() {
            state.tasks = (0..context.tasks()).map(|task| state.steps_of(task, context.tasks())).collect();
        }
        // The previous instance's in-flight rows are lost.
        for row in std::mem::take(&mut state.tasks[self.task].in_flight) {
            state.failed(self.task, row, FailureKind::Lost);
        }
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, usize>) -> Result<Next> {
        let now = out.now();
        let mut state = self.shared.lock();
        let State { mock, rows, tasks } = &mut *state;
        let task = &mut tasks[self.task];
        while out.capacity() > 0 {
            let pause = task.resume_at.map(|at| at.since(now)).filter(|pause| !pause.is_zero());
            let row = match task.again.pop_front() {
                Some(row) => row,
                None if pause.is_some() => return Ok(Next::WaitFor(pause.unwrap_or_default())),
                None => match task.steps.pop_front() {
                    Some(Step::Row(row)) => row,
                    Some(Step::Watermark(to)) => {
                        out.watermark(to);
                        // A watermark follows all rows of its call, so later rows must wait for the next call.
                        return Ok(Next::More);
                    }
                    Some(Step::Wait(pause)) => {
                        task.resume_at = Some(now + pause);
                        continue;
                    }
                    None if mock.replay && !task.in_flight.is_empty() => return Ok(Next::Wait),
                    None => return Ok(Next::Done),
                },
            };
            let MockRow { stream, to, values } = &mock.rows[row];
            let stream = self.streams[stream];
            rows[row].attempts += 1;
            if self.shared.tracked {
                task.in_flight.insert(row);
            } else {
                rows[row].fate = Some(RootOutcome::Untracked);
            }
            // The ID is ignored with at-most-once delivery.
            match to {
                Some(to) => out.emit_direct_with(stream, *to, row, values.clone()),
                None => out.emit_on_with(stream, row, values.clone()),
            }
        }
        Ok(Next::More)
    }

    fn ack(&mut self, row: usize) {
        let mut state = self.shared.lock();
        state.tasks[self.task].in_flight.remove(&row);
        state.rows[row].fate = Some(RootOutcome::Acked);
        self.wake();
    }

    fn fail(&mut self, row: usize, kind: FailureKind) {
        self.shared.lock().failed(self.task, row, kind);
        self.wake();
    }

    fn rewindable(&mut self) -> Option<&mut dyn Rewindable> {
        if self.rewinds { Some(self) } else { None }
    }
}

/// Each task has one split. Its position is the number of steps left, and its event time the end of the current pause.
impl Rewindable for MockSpout {
    fn restore(&mut self, tasks: &[TaskEntry]) -> Result<(), String> {
        let mut state = self.shared.lock();
        let mut task = state.steps_of(self.task, state.tasks.len());
        if let Some(split) = tasks.get(self.task).and_then(|entry| entry.splits.get(&self.task.to_string())) {
            let left = split.position.parse().map_err(|_| "the mock's position is not a number")?;
            task.steps.drain(..task.steps.len().saturating_sub(left));
            task.resume_at = split.event_time.map(Timestamp::from_micros);
        }
        state.tasks[self.task] = task;
        Ok(())
    }

    fn hold(&mut self) -> bool {
        true
    }

    fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome {
        let task = &self.shared.lock().tasks[self.task];
        let (position, event_time) = (task.steps.len().to_string(), task.resume_at.map(Timestamp::micros));
        entry.splits.insert(self.task.to_string(), SplitEntry { position, event_time, ..SplitEntry::default() });
        SaveOutcome::Complete
    }

    fn commit(&mut self) {}
}

impl MockSpout {
    /// There may be rows to emit again, or nothing left to wait for.
    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake();
        }
    }
}
