//! Captures emitted rows and compares them with expected rows.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_engine::ledger::Outcome;
use squall_runtime::Tap;
use squall_types::{
    ComponentId, FromTuple, IntoRow, KeyGroup, RowWriter, Schema, StreamId, TaskId, Timestamp, Tuple, Value,
};

/// A row that a component emitted.
#[derive(Clone)]
pub struct CapturedRow {
    schema: Arc<Schema>,
    task: TaskId,
    values: Vec<Value>,
    at: Timestamp,
}

impl CapturedRow {
    /// Returns the component that emitted the row.
    pub fn component(&self) -> &ComponentId {
        self.schema.component()
    }

    /// Returns the row's stream.
    pub fn stream(&self) -> &StreamId {
        self.schema.stream()
    }

    /// Returns the task that emitted the row.
    pub fn task(&self) -> TaskId {
        self.task
    }

    /// Returns the values in field order.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Returns the simulated time at which the row was emitted.
    pub fn at(&self) -> Timestamp {
        self.at
    }

    /// Returns the row as the tuple that a bolt would receive.
    pub fn tuple(&self) -> Tuple<'_> {
        Tuple::new(&self.values, &self.schema, self.task, KeyGroup::NONE)
    }

    /// Reads the row as a struct that derives `Tuple`.
    ///
    /// # Panics
    /// Panics if the row cannot be read as `T`.
    #[track_caller]
    pub fn read<'a, T: FromTuple<'a>>(&'a self) -> T {
        self.tuple().read().unwrap_or_else(|error| panic!("{self:?} can't be read: {error}"))
    }
}

impl fmt::Debug for CapturedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} task {} at {}: ", self.component(), self.stream(), self.task.get(), self.at)?;
        f.debug_list().entries(&self.values).finish()
    }
}

/// Compares component, stream, task, values and time.
impl PartialEq for CapturedRow {
    fn eq(&self, other: &Self) -> bool {
        let whence = |row: &Self| (row.component().clone(), row.stream().clone(), row.task, row.at);
        whence(self) == whence(other) && self.values == other.values
    }
}

impl IntoRow for &CapturedRow {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    fn write(self, row: &mut RowWriter<'_>) {
        row.extend(self.values.iter().cloned());
    }
}

/// Rows in the order in which they were emitted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rows(Vec<CapturedRow>);

impl Rows {
    /// Reads each row as a struct that derives `Tuple`.
    ///
    /// # Panics
    /// Panics if a row cannot be read as `T`.
    #[track_caller]
    pub fn read<'a, T: FromTuple<'a>>(&'a self) -> Vec<T> {
        self.0.iter().map(CapturedRow::read).collect()
    }

    /// Returns the rows of the named stream.
    pub fn on(&self, stream: &str) -> Self {
        Self(self.0.iter().filter(|row| row.stream().as_str() == stream).cloned().collect())
    }
}

impl Deref for Rows {
    type Target = [CapturedRow];

    fn deref(&self) -> &[CapturedRow] {
        &self.0
    }
}

impl<'a> IntoIterator for &'a Rows {
    type Item = &'a CapturedRow;
    type IntoIter = std::slice::Iter<'a, CapturedRow>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// A tap that records emitted rows and root outcomes.
#[derive(Debug, Default)]
pub(super) struct Capture {
    epoch: Timestamp,
    seen: Mutex<Seen>,
}

/// The data recorded by a [`Capture`].
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub rows: Rows,
    /// The emission time and outcome of each root, by spout task, in completion order.
    pub settled: BTreeMap<TaskId, Vec<(u64, Outcome)>>,
    /// The number of rows that had been captured when a task reached the barrier of a checkpoint.
    barriers: BTreeMap<(u64, TaskId), usize>,
    /// The number of rows from earlier generations, and the start of the current one.
    earlier: (usize, Duration),
}

impl Capture {
    pub(super) fn new(epoch: Timestamp) -> Self {
        Self { epoch, seen: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock()
    }

    pub(super) fn take(&self) -> Seen {
        std::mem::take(&mut self.lock())
    }

    /// Removes the rows that follow the barrier of `checkpoint`, for a generation that starts from it at `started`.
    pub(super) fn roll_back(&self, checkpoint: u64, started: Duration) {
        let Seen { rows, barriers, earlier, .. } = &mut *self.lock();
        let before = |row: &CapturedRow| barriers.get(&(checkpoint, row.task)).copied().unwrap_or(earlier.0);
        let numbered = std::mem::take(&mut rows.0).into_iter().enumerate();
        rows.0 = numbered.filter(|(index, row)| *index < before(row)).map(|(_, row)| row).collect();
        barriers.clear();
        *earlier = (rows.len(), started);
    }

    /// Groups rows by stream, preserving their order.
    pub(super) fn by_stream(rows: Rows) -> BTreeMap<(ComponentId, StreamId), Rows> {
        let mut streams = BTreeMap::<_, Rows>::new();
        for row in rows.0 {
            streams.entry((row.component().clone(), row.stream().clone())).or_default().0.push(row);
        }
        streams
    }
}

impl Tap for Capture {
    fn emitted(&self, task: TaskId, schema: &Arc<Schema>, values: &[Value], at_ns: u64) {
        let mut seen = self.lock();
        let at = self.epoch + (seen.earlier.1 + Duration::from_nanos(at_ns));
        seen.rows.0.push(CapturedRow { schema: schema.clone(), task, values: values.to_vec(), at });
    }

    fn barrier(&self, task: TaskId, checkpoint: u64) {
        let Seen { rows, barriers, .. } = &mut *self.lock();
        barriers.insert((checkpoint, task), rows.len());
    }

    fn settled(&self, task: TaskId, outcome: Outcome, emitted_ns: u64) {
        self.lock().settled.entry(task).or_default().push((emitted_ns, outcome));
    }
}

pub(super) fn values(row: impl IntoRow) -> Vec<Value> {
    let mut values = Vec::new();
    row.write(&mut RowWriter::new(&mut values, &mut 0));
    values
}

/// Asserts that two collections contain the same rows the same number of times, in any order.
///
/// Either side can hold captured rows, structs that derive `Tuple`, or Rust tuples.
///
/// ```
/// squall::testing::assert_same_rows([("the", 2), ("cow", 1)], [("cow", 1), ("the", 2)]);
/// ```
///
/// # Panics
/// Panics with a list of missing and unexpected rows if the collections differ.
#[track_caller]
pub fn assert_same_rows<A: IntoRow, B: IntoRow>(
    actual: impl IntoIterator<Item = A>,
    expected: impl IntoIterator<Item = B>,
) {
    let mut surplus = BTreeMap::<Vec<Value>, i64>::new();
    let (mut had, mut wanted) = (0, 0);
    for row in actual {
        had += 1;
        *surplus.entry(values(row)).or_default() += 1;
    }
    for row in expected {
        wanted += 1;
        *surplus.entry(values(row)).or_default() -= 1;
    }
    let lines: Vec<String> =
        surplus.iter().filter(|(_, more)| **more != 0).map(|(row, more)| line(row, *more)).collect();
    if !lines.is_empty() {
        panic!("the rows differ ({had} rows, {wanted} expected; - is missing, + is unexpected):\n{}", lines.join("\n"));
    }
}

fn line(row: &[Value], more: i64) -> String {
    let sign = if more < 0 { '-' } else { '+' };
    match more.abs() {
        1 => format!("  {sign} {row:?}"),
        times => format!("  {sign} {row:?}  {times} times"),
    }
}
