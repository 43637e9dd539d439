//! The [`Sink`] trait and the types that its methods use.

use std::fmt;
use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use squall_engine::state::StateValue;
use squall_types::{ProblemKind, Schema, Value};

use super::Coupling;
use super::{CompleteResult, StagedOutputs, StagedParts, StagingArea};
use crate::api::{BoltContext, Failure, Result};

/// A connector that writes rows to an external system.
///
/// Each task runs on its own thread, with a tokio runtime that has I/O and time enabled. The methods may block on file
/// I/O. The runtime calls `open`, then repeats `write` (one or more times), `stage` and `commit`, and finally calls
/// `close`. Rows are acked after `commit`. A [transactional](Self::is_transactional) sink stages and commits once per
/// checkpoint instead.
///
/// After [`SinkError::retry`], the runtime repeats the same call with the same arguments until it succeeds. A failed
/// call must therefore leave the sink in a state from which it can be repeated.
pub trait Sink: Send + 'static {
    /// The result of `stage`: enough for `commit` to make the rows visible.
    type Staged: StateValue + Sync;

    /// Returns the limits at which written rows are committed. Called again for each batch.
    fn batching(&self) -> Batching {
        Batching::default()
    }

    /// Returns `true` if the sink commits with checkpoints, which makes its output exactly once. Called after
    /// `prepare`, and ignored if the topology takes no checkpoints.
    ///
    /// The runtime then calls `stage` at every barrier, even without rows, saves the result in the checkpoint, and
    /// calls `commit` with a [`CommitId`] once the checkpoint is durable. Rows of the next checkpoint may be written
    /// in between. After a failure, a new instance repeats the commit, so `commit` must be idempotent for each ID.
    fn is_transactional(&self) -> bool {
        false
    }

    /// Returns the time after which a transactional sink needs another `stage` and `commit` even if no row arrives, for
    /// example to roll a file. Returns `None` if it needs none. Called after the commit of each checkpoint.
    ///
    /// The default is zero, which keeps an idle topology from skipping checkpoints.
    fn commit_due_in(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// Returns the dependence of a transactional sink's commits on other tasks.
    #[doc(hidden)]
    fn coupling(&self) -> Coupling {
        Coupling::Independent
    }

    /// Reads the task's settings. It runs on a shared core, so it must not do I/O.
    ///
    /// # Errors
    /// An error prevents the topology from starting.
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let _ = context;
        Ok(())
    }

    /// Gives a transactional sink access to the output of other tasks. Called before `open`, if the topology takes
    /// checkpoints.
    fn set_staged_outputs(&mut self, outputs: StagedOutputs) {
        let _ = outputs;
    }

    /// Connects to the target. Called before the first row, even if none ever comes. A task that migrates opens after
    /// it has closed in its previous slot.
    fn open(&mut self) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Encodes or sends rows. They need not be durable yet.
    fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Ends the batch of rows written since the last call.
    fn stage(&mut self) -> impl Future<Output = Result<Self::Staged, SinkError>> + Send;

    /// Makes a staged batch durable and visible. `id` is `None` unless the batch belongs to a checkpoint.
    fn commit(
        &mut self,
        id: Option<CommitId>,
        staged: &Self::Staged,
        rejects: &mut Rejects,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Returns `true` if a transactional sink holds its staged rows in memory, and implements
    /// [`commit_parts`](Self::commit_parts).
    ///
    /// If rows of three times the batch limit in bytes arrive while a barrier is delayed, the runtime calls `stage` for
    /// those rows and for each further batch, and moves the results to the checkpoint store.
    fn stages_in_parts(&self) -> bool {
        false
    }

    /// Returns the byte string that makes up most of a staged value, so that the runtime need not copy it. The value
    /// must round-trip through MessagePack. After `None`, the runtime decodes it once, as a check.
    #[doc(hidden)]
    fn staged_payload(staged: &Self::Staged) -> Option<&[u8]> {
        let _ = staged;
        None
    }

    /// Returns the place at the destination that can hold a large [payload](Self::staged_payload) until its commit.
    ///
    /// Such a payload is deleted afterwards, so `verify` and `finish_abandoned` get zeros of the same length instead.
    #[doc(hidden)]
    fn staging_area(&self) -> Option<Arc<dyn StagingArea>> {
        None
    }

    /// Returns a blocking function that commits a checkpoint's output, while the runtime keeps calling `write`. If it
    /// fails with [`SinkError::retry`], the runtime calls [`commit`](Self::commit).
    #[doc(hidden)]
    fn background_commit(&mut self, staged: &Self::Staged) -> Option<BackgroundCommit<Self::Staged>> {
        let _ = staged;
        None
    }

    /// Replaces [`commit`](Self::commit) for a checkpoint whose output was staged in several parts.
    fn commit_parts(
        &mut self,
        id: CommitId,
        parts: &mut StagedParts<Self::Staged>,
        rejects: &mut Rejects,
    ) -> impl Future<Output = Result<(), SinkError>> + Send {
        let _ = (id, parts, rejects);
        ready(Err(SinkError::fatal("the checkpoint's output was staged in parts, which this sink cannot commit")))
    }

    /// Tells the first task of a pipeline's sink that its next commit belongs to a complete result. The sink compares
    /// its target with that result, either in the commit or in [`stale_keys`](Self::stale_keys).
    #[doc(hidden)]
    fn expect_complete(&mut self, result: CompleteResult) {
        let _ = result;
    }

    /// Returns a value that differs if an open sink has another target, even though its options look the same.
    #[doc(hidden)]
    fn target_identity(&self) -> Option<String> {
        None
    }

    /// Returns the number of keys in the target that the complete result lacks. Called once after its commit.
    ///
    /// A fatal error is reported, and ends only the comparison.
    #[doc(hidden)]
    fn stale_keys(&mut self) -> impl Future<Output = Result<u64, SinkError>> + Send {
        ready(Err(SinkError::fatal("this sink cannot list the keys of its target")))
    }

    /// Checks the target against the last output that a transactional sink committed before a clean stop.
    ///
    /// After a clean stop, the runtime calls this after `open`, instead of repeating the last commit. Return a fatal
    /// error if the target has later output, because the topology would write those rows again.
    fn verify(&mut self, committed: &Self::Staged) -> impl Future<Output = Result<(), SinkError>> + Send {
        let _ = committed;
        ready(Ok(()))
    }

    /// Makes visible the rows that a lost topology committed but kept back, for example in a file that was not full yet.
    ///
    /// The runtime calls this after `open`, if the topology starts from a full backup, or from the checkpoint of a
    /// topology that was killed by force. `id` and `staged` are those of a commit that succeeded. The lost topology may
    /// have made further commits, and the call may be repeated.
    fn finish_abandoned(
        &mut self,
        id: CommitId,
        staged: &Self::Staged,
    ) -> impl Future<Output = Result<(), SinkError>> + Send {
        let _ = (id, staged);
        ready(Ok(()))
    }

    /// Called before `close` if all input has ended and all rows are committed. It is not called if the run is stopped
    /// or a source fails first, so a sink can use it to mark its output as complete, even if that is empty.
    fn finish(&mut self) -> impl Future<Output = Result<(), SinkError>> + Send {
        ready(Ok(()))
    }

    /// Called when the task stops or migrates, if all rows are committed. Otherwise the sink is only dropped.
    fn close(&mut self) -> impl Future<Output = Result<(), SinkError>> + Send {
        ready(Ok(()))
    }
}

/// Commits staged output on another thread.
#[doc(hidden)]
pub type BackgroundCommit<T> = Box<dyn FnOnce(&T) -> Result<(), SinkError> + Send>;

/// The limits at which a sink commits.
///
/// The defaults are 32,768 rows, 8 MiB, 1 s and a pause of 5 ms. The rows are half the default `max_spout_pending`, so a
/// source can read the next batch during a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batching {
    /// The maximum number of rows in a batch.
    pub max_rows: usize,
    /// A batch ends once its rows take this many bytes in memory.
    pub max_bytes: usize,
    /// A batch ends once its first row was written this long ago.
    pub max_age: Duration,
    /// A batch ends once no row has arrived for this long. A task's first batch is committed without this wait.
    pub linger: Duration,
}

impl Batching {
    /// Creates limits.
    pub fn new(max_rows: usize, max_bytes: usize, max_age: Duration) -> Self {
        Self { max_rows, max_bytes, max_age, linger: Duration::from_millis(5) }
    }

    /// Sets the pause in the input that ends a batch.
    #[must_use]
    pub fn linger(self, linger: Duration) -> Self {
        Self { linger, ..self }
    }
}

impl Default for Batching {
    fn default() -> Self {
        Self::new(32_768, 8 << 20, Duration::from_secs(1))
    }
}

/// Identifies a commit that belongs to a checkpoint. A repeated commit has the same ID and the same staged output.
///
/// To make commits idempotent, store the last checkpoint number for each lineage, component and task index in the
/// target, in the same transaction as the rows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitId {
    lineage: String,
    component: String,
    task_index: usize,
    checkpoint: u64,
}

impl CommitId {
    /// Creates an ID, for example in a test of a sink.
    pub fn new(lineage: &str, component: &str, task_index: usize, checkpoint: u64) -> Self {
        Self { lineage: lineage.to_owned(), component: component.to_owned(), task_index, checkpoint }
    }

    /// Returns the identity of the sequence of checkpoints. A new topology has a new one, even if it starts from a
    /// savepoint.
    pub fn lineage(&self) -> &str {
        &self.lineage
    }

    /// Returns the name of the sink. A sink of a pipeline keeps its first name here when it is renamed.
    pub fn component(&self) -> &str {
        &self.component
    }

    /// Returns the index of the task that staged the output. After a change of the task count, another task may repeat
    /// the commit.
    pub fn task_index(&self) -> usize {
        self.task_index
    }

    /// Returns the checkpoint's number, which only grows within a lineage.
    pub fn checkpoint(&self) -> u64 {
        self.checkpoint
    }
}

/// Rows of one input stream, in order.
#[derive(Clone, Copy, Debug)]
pub struct Rows<'a> {
    pub(super) schema: &'a Schema,
    pub(super) values: &'a [Value],
    pub(super) len: usize,
}

impl<'a> Rows<'a> {
    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the stream's component, name and fields.
    pub fn schema(&self) -> &'a Schema {
        self.schema
    }

    /// Iterates over the rows.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [Value]> + DoubleEndedIterator + Clone + use<'a> {
        let (values, width) = (self.values, self.schema.fields().len());
        (0..self.len).map(move |row| &values[row * width..][..width])
    }
}

/// Collects the rows that a sink refuses. They are handled according to the sink's [`OnError`](crate::OnError).
///
/// If the call fails, its rejects are discarded, and the repeated call must push them again.
#[derive(Debug, Default)]
pub struct Rejects(pub(super) Vec<Reject>);

/// A row in [`Rejects`].
#[derive(Debug)]
pub(super) struct Reject {
    pub row: Box<[Value]>,
    pub reason: String,
    pub is_doubtful: bool,
}

impl Rejects {
    /// Rejects a row.
    pub fn push(&mut self, row: &[Value], reason: impl fmt::Display) {
        self.0.push(Reject { row: row.into(), reason: reason.to_string(), is_doubtful: false });
    }

    /// Rejects a row for which the sink would hold up other rows if it got it again, to see whether the target is at
    /// fault. A pipeline does not retry such a row by itself.
    pub fn push_doubtful(&mut self, row: &[Value], reason: impl fmt::Display) {
        self.0.push(Reject { row: row.into(), reason: reason.to_string(), is_doubtful: true });
    }

    /// Returns the number of rows that the current call has rejected.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `true` if the current call has rejected no row.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// An error from a sink. The message appears in logs and in the cluster's status, so it must not contain secrets.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct SinkError {
    message: String,
    handling: Handling,
    kind: ProblemKind,
}

/// The runtime's response to a [`SinkError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handling {
    Retry,
    Fatal,
    StoppedAtRow,
}

impl SinkError {
    /// Creates a transient error. The runtime reports it and repeats the call with backoff, without a limit.
    pub fn retry(error: impl Into<Failure>) -> Self {
        Self { message: error.into().chain(), handling: Handling::Retry, kind: ProblemKind::Unknown }
    }

    /// Creates an error that needs an operator. It ends a local run. In a cluster, the task stops taking rows and the
    /// status shows the error.
    pub fn fatal(error: impl Into<Failure>) -> Self {
        Self { message: error.into().chain(), handling: Handling::Fatal, kind: ProblemKind::Unknown }
    }

    /// Ends a commit under [`OnError::Fail`](crate::OnError::Fail) that has written neither the row in its [`Rejects`] nor
    /// any later one.
    ///
    /// The runtime reports that row as a fatal error, which ends a local run. In a cluster it repeats the commit, and
    /// withdraws the error once the target accepts the row.
    pub fn stopped_at_row() -> Self {
        let message = "the target has refused a row".to_owned();
        Self { message, handling: Handling::StoppedAtRow, kind: ProblemKind::Unknown }
    }

    pub(super) fn is_stopped_at_row(&self) -> bool {
        self.handling == Handling::StoppedAtRow
    }

    /// Sets the kind, from which a cluster decides whether another worker could help.
    #[must_use]
    pub fn with_kind(self, kind: ProblemKind) -> Self {
        Self { kind, ..self }
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> &ProblemKind {
        &self.kind
    }

    /// Returns `true` if the error was created with [`fatal`](Self::fatal).
    pub fn is_fatal(&self) -> bool {
        self.handling == Handling::Fatal
    }
}
