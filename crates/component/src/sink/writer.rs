//! Runs one sink task: writes queued rows, decides when to commit, and retries failed calls in place.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use squall_types::{Backoff, Schema, Value};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::deferred::Deferred;
use super::reconcile::Reconciler;
use super::{Batching, Coupling, Rejects, Rows, Sink, SinkCheckpoints, SinkError, StagedOutputs, Standing};
use crate::api::{BoltContext, Boxed, Result};
use crate::checkpoint::LaneReport;
use crate::checkpoint::format::{Section, TargetEntry};
use crate::clock::nanos;
use crate::health::HealthReporter;
use crate::metrics::{Counter, Gauge};
use crate::output::OnError;
use crate::output::reject::{Rejecter, row_json};
use crate::rejected::{RefusedRow, RetriedRows};
use crate::token::Notify;

/// The delay before a failed call is repeated. It doubles up to the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// A task that closes without having received a row waits this long for `open` to succeed.
const OPEN_GRACE: Duration = Duration::from_secs(1);
/// The number of attempts to close.
const CLOSE_ATTEMPTS: u32 = 6;

/// Creates a sink.
pub type SinkFactory = Arc<dyn Fn() -> Box<dyn DynSink> + Send + Sync>;

/// A dyn-compatible form of [`Sink`].
pub trait DynSink: Send {
    /// Calls [`Sink::batching`].
    fn batching(&self) -> Batching;
    /// Calls [`Sink::is_transactional`].
    fn is_transactional(&self) -> bool;
    /// Calls [`Sink::prepare`].
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result;
    /// Writes the driver's queue to the sink until the task closes or fails.
    fn run(self: Box<Self>, driver: Driver) -> Boxed<'static, Result<(), Stopped>>;
}

impl<S: Sink> DynSink for S {
    fn batching(&self) -> Batching {
        Sink::batching(self)
    }

    fn is_transactional(&self) -> bool {
        Sink::is_transactional(self)
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        Sink::prepare(self, context)
    }

    fn run(self: Box<Self>, driver: Driver) -> Boxed<'static, Result<(), Stopped>> {
        if driver.link.defers {
            let on_error = driver.link.rejecter.on_error();
            Box::pin(driver.run(Deferred::new(*self, on_error)))
        } else {
            Box::pin(driver.run(*self))
        }
    }
}

/// Rows that are written in one call.
pub struct Chunk {
    /// The schema of the rows' stream.
    pub schema: Arc<Schema>,
    /// The values, row after row.
    pub values: Arc<Vec<Value>>,
    /// The number of rows.
    pub rows: usize,
    /// The memory that the rows take.
    pub bytes: usize,
}

/// Returns the memory that values take.
pub(super) fn size(values: &[Value]) -> usize {
    size_of_val(values) + values.iter().map(Value::payload_bytes).sum::<usize>()
}

/// An item in a writer's queue.
pub(super) enum Message {
    Rows(Chunk),
    /// The barrier of this checkpoint.
    Barrier(u64),
}

/// A writer's results since the lane last took them.
#[derive(Default)]
pub struct Progress {
    /// The number of chunks that have been committed. For a transactional sink, the number that have been written.
    pub chunks: usize,
    /// For a transactional sink, the number of chunks since its start whose checkpoint it has committed, if that has
    /// risen. It refuses none of their rows any more.
    pub settled: Option<u64>,
    /// The rows that the sink has refused.
    pub rejected: Vec<RefusedRow>,
    /// The time spent in the sink's calls.
    pub busy_ns: u64,
    /// Whether a failed call is being retried.
    pub retrying: bool,
    /// Whether the writer has stopped after a fatal error.
    pub failed: bool,
    /// The output that the writer staged when it reached a barrier. It is empty unless the sink is transactional.
    pub staged: Option<Section>,
    /// The comparison with the target at that barrier. It is set before `staged`.
    pub target: Option<Box<TargetEntry>>,
}

/// The connection from a writer to its lane and its metrics.
pub struct Link {
    /// Wakes the lane.
    pub lane: Arc<dyn Notify>,
    /// Reports the task's problems.
    pub health: HealthReporter,
    /// Counts and reports the refused rows.
    pub rejecter: Rejecter,
    /// Counts the written rows.
    pub written: Counter,
    /// The rows of a completed checkpoint that are being committed. Their sources no longer count them as pending.
    pub committing: Gauge,
    /// The results that the lane has not taken yet.
    pub progress: Mutex<Progress>,
    /// Whether the lane has received the final watermark.
    pub input_ended: AtomicBool,
    /// The connection to checkpoints, if the topology takes them.
    pub checkpoints: Option<SinkCheckpoints>,
    /// Whether the sink has no transactions and [`DEFER_SETTING`](super::DEFER_SETTING) applies.
    pub defers: bool,
    /// The rows that the task is retrying.
    pub retried: RetriedRows,
    /// The sum of all values of [`Progress::chunks`]. Only the writer uses it.
    pub published_chunks: AtomicU64,
    /// The writer's state.
    pub standing: Standing,
}

impl Link {
    /// Locks and returns the results that the lane has not taken yet.
    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    fn fail(&self, cause: Option<&str>) {
        if let Some(cause) = cause {
            self.health.fatal(cause);
        }
        self.progress().failed = true;
        self.lane.notify();
    }

    /// Reports a panic. Under checkpoints, a rollback replaces the sink, so the error is not fatal.
    fn panicked(&self, cause: &str) {
        match &self.checkpoints {
            Some(SinkCheckpoints { participant, info, .. }) => participant.fail_task(&info.component, info.task, cause),
            None => self.fail(Some(cause)),
        }
    }
}

/// The writer has stopped. The cause is `None` if it has been reported already.
pub struct Stopped(Option<String>);

impl Stopped {
    pub(super) fn new(cause: String) -> Self {
        Self(Some(cause))
    }
}

/// A handle to a sink task. Dropping it cancels the sink's current call.
pub struct Writer {
    /// The queue of chunks. The lane limits its length by the number of uncommitted bytes.
    chunks: mpsc::UnboundedSender<Message>,
    /// The task, until it is started.
    task: Option<Boxed<'static, ()>>,
    link: Arc<Link>,
    closing: CancellationToken,
    ended: oneshot::Receiver<()>,
    cancel: DropGuard,
}

impl Writer {
    /// Creates a writer that queues chunks until it is started.
    pub fn new(sink: Box<dyn DynSink>, link: Arc<Link>) -> Self {
        link.health.begin_opening();

        let (chunks, queue) = mpsc::unbounded_channel();
        let (end, ended) = oneshot::channel();
        let (closing, cancel) = (CancellationToken::new(), CancellationToken::new());

        let driver =
            Driver { queue, link: link.clone(), closing: closing.clone(), next: None, failures: 0, reconciler: None };
        let (cancelled, reports) = (cancel.clone(), link.clone());
        let task = async move {
            let mut run = AssertUnwindSafe(sink.run(driver)).catch_unwind();
            let guarded = std::future::poll_fn(move |cx| {
                let _guard = crate::panics::guard();
                run.poll_unpin(cx)
            });
            match cancelled.run_until_cancelled(guarded).await {
                Some(Ok(Err(Stopped(cause)))) => reports.fail(cause.as_deref()),
                Some(Err(panic)) => reports.panicked(&format!("the sink {}", crate::panics::take(&*panic))),
                Some(Ok(Ok(()))) | None => {}
            }
            // The receiver is gone if the lane did not wait.
            let _ = end.send(());
        };
        Self { chunks, task: Some(Box::pin(task)), link, closing, ended, cancel: cancel.drop_guard() }
    }

    /// Starts the task on its own thread, or on the caller's runtime if time is simulated. Later calls have no effect.
    pub fn start(&mut self, simulated: bool) {
        let Some(task) = self.task.take() else { return };
        if simulated {
            tokio::spawn(task);
            return;
        }
        let link = self.link.clone();
        let thread = std::thread::Builder::new().name("squall-sink".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(task),
                Err(error) => link.fail(Some(&format!("cannot create the sink's async runtime: {error}"))),
            }
        });
        if let Err(error) = thread {
            self.link.fail(Some(&format!("cannot start the sink's thread: {error}")));
        }
    }

    /// Queues a chunk. After a fatal error it is never committed.
    pub fn send(&self, chunk: Chunk) {
        let _ = self.chunks.send(Message::Rows(chunk));
    }

    /// Queues a barrier. The writer answers it in [`Progress::staged`].
    pub fn send_barrier(&self, checkpoint: u64) {
        let _ = self.chunks.send(Message::Barrier(checkpoint));
    }

    /// Closes a sink whose rows are all committed, and waits for it.
    pub async fn close(self) {
        let Self { chunks, task, closing, ended, cancel, .. } = self;
        drop((chunks, task));
        closing.cancel();
        let _ = ended.await;
        drop(cancel);
    }

    /// Cancels the sink's current call and drops the sink. If the sink is blocking its thread, the thread is abandoned.
    pub async fn abort(self) {
        let Self { task, ended, cancel, .. } = self;
        drop((cancel, task));
        let _ = timeout(Duration::from_millis(200), ended).await;
    }
}

/// Repeats a call until it succeeds or fails fatally.
macro_rules! retry_call {
    ($driver:ident, $call:expr) => {
        loop {
            let result = $call.await;
            if let Some(value) = $driver.check(result).await? {
                break value;
            }
        }
    };
}
pub(super) use retry_call;

/// Like [`retry_call`], for a commit that collects rows of `$schema` in `$rejects`.
macro_rules! retry_commit {
    ($driver:ident, $schema:expr, $rejects:ident, $call:expr) => {
        loop {
            let result = $call.await;
            if $driver.check_commit(result, $schema, &$rejects).await? {
                break;
            }
        }
    };
}
pub(super) use retry_commit;

/// The writer's side of the queue.
pub struct Driver {
    pub(super) queue: mpsc::UnboundedReceiver<Message>,
    pub(super) link: Arc<Link>,
    closing: CancellationToken,
    /// A message that was received, but could not be handled yet.
    pub(super) next: Option<Message>,
    /// The number of times that the current call has failed.
    failures: u32,
    pub(super) reconciler: Option<Box<Reconciler>>,
}

/// The rows written since the last commit.
#[derive(Default)]
pub(super) struct Open {
    pub chunks: usize,
    pub rows: usize,
    pub bytes: usize,
    pub refused: usize,
    pub rejected: Vec<RefusedRow>,
    /// Set once the rows are staged, to the number of chunks that the task has written until then.
    pub staged_chunks: Option<u64>,
    waited: Duration,
}

impl Driver {
    async fn run<S: Sink>(mut self, mut sink: S) -> Result<(), Stopped> {
        if let Some(checkpoints) = &self.link.checkpoints {
            sink.set_staged_outputs(StagedOutputs { store: checkpoints.participant.store().clone() });
            self.reconciler = Reconciler::new(checkpoints, self.link.health.clone()).map(Box::new);
            if checkpoints.can_start_late() {
                // A sink may need its target to tell.
                let coupling = if checkpoints.was_independent() { Coupling::Independent } else { sink.coupling() };
                self.set_standing(&sink, coupling);
            }
        }

        let closing = self.closing.clone();
        let overdue = async {
            closing.cancelled().await;
            sleep(OPEN_GRACE).await;
        };
        tokio::select! {
            biased;
            opened = self.open(&mut sink) => opened?,
            () = overdue => return Ok(()),
        }
        let link = self.link.clone();
        if let Some(checkpoints) = &link.checkpoints {
            self.finish_abandoned(&mut sink, checkpoints).await?;
            self.repeat_commits(&mut sink, checkpoints).await?;
        }

        self.update_standing(&sink);
        link.standing.set_ready();
        link.lane.notify();

        let Some(checkpoints) = link.checkpoints.as_ref().filter(|_| Sink::is_transactional(&sink)) else {
            self.write_batches(&mut sink).await?;
            return self.close(&mut sink).await;
        };
        if self.run_transactions(&mut sink, checkpoints).await? {
            self.close(&mut sink).await?;
            checkpoints.participant.report(LaneReport::Closed(checkpoints.info.task));
        }
        Ok(())
    }

    /// Tells the lane whether checkpoints may go on while the sink's next call fails.
    pub(super) fn update_standing<S: Sink>(&self, sink: &S) {
        self.set_standing(sink, sink.coupling());
    }

    fn set_standing<S: Sink>(&self, sink: &S, coupling: Coupling) {
        let needs_manifest = self.reconciler.as_ref().is_some_and(|it| it.needs_manifest());
        let can_wait = !Sink::is_transactional(sink) || coupling != Coupling::Joint && !needs_manifest;
        self.link.standing.set_coupling(coupling);
        self.link.standing.set_can_wait(can_wait);
    }

    /// Writes and commits batches until the queue closes.
    async fn write_batches<S: Sink>(&mut self, sink: &mut S) -> Result<(), Stopped> {
        // The first rows are committed without waiting for more.
        let mut is_first = true;
        while let Some(message) = self.receive().await {
            match message {
                Message::Rows(first) => self.write_batch(sink, first, std::mem::take(&mut is_first)).await?,
                Message::Barrier(_) => {
                    self.link.progress().staged = Some(Section::default());
                    self.link.lane.notify();
                }
            }
        }
        Ok(())
    }

    async fn close<S: Sink>(&mut self, sink: &mut S) -> Result<(), Stopped> {
        let mut must_finish = self.link.input_ended.load(Ordering::Acquire);
        loop {
            let result = if must_finish { sink.finish().await } else { sink.close().await };
            let is_last = self.failures + 1 >= CLOSE_ATTEMPTS;
            let result = result.map_err(|error| if is_last { SinkError::fatal(error) } else { error });
            if self.check(result).await?.is_some() && !std::mem::take(&mut must_finish) {
                return Ok(());
            }
        }
    }

    async fn open<S: Sink>(&mut self, sink: &mut S) -> Result<(), Stopped> {
        retry_call!(self, sink.open());
        self.link.health.end_opening();
        Ok(())
    }

    pub(super) async fn receive(&mut self) -> Option<Message> {
        match self.next.take() {
            Some(message) => Some(message),
            None => self.queue.recv().await,
        }
    }

    /// Writes chunks until a limit is reached or the input pauses, and commits them.
    async fn write_batch<S: Sink>(&mut self, sink: &mut S, first: Chunk, is_first: bool) -> Result<(), Stopped> {
        let (limits, began) = (Sink::batching(sink), Instant::now());
        let linger = if is_first { Duration::ZERO } else { limits.linger };
        let (mut open, mut rejects, mut chunk) = (Open::default(), Rejects::default(), first);
        let schema = loop {
            let schema = self.write(sink, chunk, &mut open).await?;
            let written = Instant::now();
            let time_left = limits.max_age.saturating_sub(written - began);
            if open.rows >= limits.max_rows || open.bytes >= limits.max_bytes || time_left.is_zero() {
                break schema;
            }
            self.next = self.queue.try_recv().ok();
            if self.next.is_none() && !linger.is_zero() {
                self.next = timeout(linger.min(time_left), self.queue.recv()).await.ok().flatten();
                open.waited += written.elapsed();
            }
            let fits = |next: &mut Message| matches!(next, Message::Rows(it) if open.rows + it.rows <= limits.max_rows);
            match self.next.take_if(fits) {
                Some(Message::Rows(next)) => chunk = next,
                _ => break schema,
            }
        };
        let staged = retry_call!(self, sink.stage());
        retry_commit!(self, &schema, rejects, sink.commit(None, &staged, cleared(&mut rejects)));
        self.apply_rejects(&schema, &rejects, &mut open)?;
        self.link.written.add(open.rows.saturating_sub(open.refused) as u64);
        let busy = began.elapsed().saturating_sub(open.waited);
        tracing::trace!(task = self.link.rejecter.task().get(), rows = open.rows, duration = ?busy, "committed a batch");
        self.publish(&mut open, busy);
        Ok(())
    }

    /// Writes a chunk and adds it to `open`. Returns its schema.
    pub(super) async fn write<S: Sink>(
        &mut self,
        sink: &mut S,
        chunk: Chunk,
        open: &mut Open,
    ) -> Result<Arc<Schema>, Stopped> {
        if let Some(reconciler) = &mut self.reconciler {
            reconciler.add(&chunk).await.map_err(Stopped::new)?;
        }

        let (Chunk { schema, values, rows, bytes }, mut rejects) = (chunk, Rejects::default());
        retry_call!(self, sink.write(Rows { schema: &schema, values: &values, len: rows }, cleared(&mut rejects)));
        drop(values);
        self.apply_rejects(&schema, &rejects, open)?;
        (open.chunks, open.rows, open.bytes) = (open.chunks + 1, open.rows + rows, open.bytes + bytes);
        Ok(schema)
    }

    /// Hands the finished chunks and the rejected rows of `open` to the lane.
    pub(super) fn publish(&self, open: &mut Open, busy: Duration) {
        let mut progress = self.link.progress();
        self.link.published_chunks.fetch_add(open.chunks as u64, Ordering::Relaxed);
        progress.chunks += std::mem::take(&mut open.chunks);
        progress.settled = open.staged_chunks.or(progress.settled);
        progress.rejected.append(&mut open.rejected);
        progress.busy_ns += nanos(busy);
        drop(progress);
        self.link.lane.notify();
    }

    pub(super) fn apply_rejects(&self, schema: &Schema, rejects: &Rejects, open: &mut Open) -> Result<(), Stopped> {
        for super::api::Reject { row, reason, is_doubtful } in &rejects.0 {
            let position = schema.component().as_str();
            open.refused += 1;
            let record = || row_json(schema.fields().iter(), row);
            let message = squall_types::Message::new("the sink or its target refuses the row", reason);

            // A row that is refused again has been counted before.
            let is_retry = self.link.retried.contains(row);
            let policy = if is_retry { OnError::Reject } else { self.link.rejecter.record(record, position, message) };
            match policy {
                OnError::Reject => open.rejected.push(RefusedRow {
                    texts: [record(), position.to_owned(), reason.clone()],
                    values: row.clone(),
                    is_doubtful: *is_doubtful,
                    is_retry,
                }),
                OnError::Skip => {}
                OnError::Fail => return Err(Stopped(None)),
            }
        }
        Ok(())
    }

    /// Reports the result of a call. Returns `None`, after a delay, if the call must be repeated.
    pub(super) async fn check<T>(&mut self, result: Result<T, SinkError>) -> Result<Option<T>, Stopped> {
        match result {
            Ok(value) => {
                if std::mem::take(&mut self.failures) > 0 {
                    self.link.progress().retrying = false;
                    self.link.standing.set_unavailable(false);
                    self.link.health.clear();
                }
                Ok(Some(value))
            }
            Err(error) if error.is_fatal() => {
                self.link.health.fatal_of(error.kind().clone(), &error.to_string());
                Err(Stopped(None))
            }
            Err(error) => {
                self.link.health.problem_of(error.kind().clone(), &error.to_string());
                self.link.standing.set_unavailable(true);
                self.back_off().await;
                Ok(None)
            }
        }
    }

    /// Reports the result of a commit. Returns `false`, after a delay, if the commit must be repeated.
    pub(super) async fn check_commit(
        &mut self,
        result: Result<(), SinkError>,
        schema: &Schema,
        rejects: &Rejects,
    ) -> Result<bool, Stopped> {
        if result.as_ref().is_err_and(SinkError::is_stopped_at_row) {
            self.link.standing.set_unavailable(false);
            self.link.health.clear();
            // This reports the row as fatal. The writer goes on, so that a repair of the target needs no restart.
            let _ = self.apply_rejects(schema, rejects, &mut Open::default());
            self.back_off().await;
            return Ok(false);
        }

        if result.is_ok() && self.failures > 0 {
            self.link.rejecter.clear();
        }
        Ok(self.check(result).await?.is_some())
    }

    /// Waits before a failed call is repeated.
    async fn back_off(&mut self) {
        self.link.progress().retrying = true;

        let task = self.link.rejecter.task().get();
        let delay = BACKOFF.with_jitter(u64::from(task)).delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        tracing::debug!(task, failures = self.failures, ?delay, "retrying a call of a sink");
        sleep(delay).await;
    }
}

pub(super) fn cleared(rejects: &mut Rejects) -> &mut Rejects {
    rejects.0.clear();
    rejects
}
