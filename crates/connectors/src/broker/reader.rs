//! The thread of a source task. It reads messages, and acknowledges them once the runtime has committed them.
//!
//! Reading and acknowledging run concurrently, so acknowledgements flow during back-pressure. A position has the serial
//! number of a chunk, which means nothing to the broker. The receipts of a failed connection are dropped, because MQTT
//! reuses them for other messages. The broker then delivers those messages again, and a task skips those that it has
//! [counted](super::counted).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use squall::metrics::Gauge;
use squall::{Clock, HealthReporter, Logger, RecordBatch};
use squall_formats::pool::Jobs;
use squall_types::Backoff;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::counted::{Counted, MessageId};
use super::first_load::FirstLoad;
use super::messages::Layout;
use super::position::{Position, Steps};
use super::{Chunk, Feed, Replay, Watch};
use crate::OnLoss;
use crate::loss::Losses;
use crate::outage::Fault;
use crate::ownership::Ownership;
use crate::reconnect::reconnect;

/// The time for which [`Session::read`] waits for a first message.
pub(crate) const IDLE: Duration = Duration::from_millis(500);
/// The time allowed for the last acknowledgements of a task that stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// A task stops reading at this many unacknowledged messages. With checkpoints, the runtime does not limit them.
const MAX_UNACKED: usize = 1 << 18;
/// The pause after a small chunk, for each span of IDs in its position.
const PAUSE_PER_SPAN: Duration = Duration::from_micros(2);
/// A shorter pause is left out.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// A session that ends sooner may have been taken by another client. It exceeds that client's backoff.
const TAKEN_WITHIN: Duration = Duration::from_secs(10);

/// One connection of a source task to a broker.
///
/// [`read`](Self::read) runs concurrently with the other methods. After any error, the session is replaced.
pub(crate) trait Session: Sized + 'static {
    type Options: Send + Sync + 'static;
    /// The data that is needed to acknowledge a message.
    type Receipt: Clone;

    /// Whether the broker closes the session when another process connects for the same task.
    const IS_EXCLUSIVE: bool = false;

    /// Whether the broker keeps messages until the session asks for them. Otherwise a task reads even while inactive.
    const PULLS: bool = false;

    /// Whether the session uses [`Task::saved_cursors`].
    const NEEDS_SAVED_CURSORS: bool = false;

    /// The option that names the consumer or group, if the session has an [`id_scope`](Self::id_scope).
    const POSITION_OPTION: &str = "";

    /// Returns the server's name for messages.
    fn server(options: &Self::Options) -> String;

    fn on_loss(options: &Self::Options) -> OnLoss;

    /// Names the consumer or group, if the session [identifies](Chunk::identify) its messages. With checkpoints, it must
    /// then skip the repeats that the task [has counted](Task::has_counted).
    fn id_scope(_: &Self::Options) -> Option<String> {
        None
    }

    /// Checks that the server has the messages of a replay. Required with an [`id_scope`](Self::id_scope).
    async fn check_history(_: &Self::Options, _: &Replay) -> Result<(), Fault> {
        Err(no_history())
    }

    /// Passes the remaining messages of a replay to a feed, without any effect on the consumer or group. After an error
    /// other than a [setup](Fault::is_setup) error, it is called again.
    async fn replay(_: &Self::Options, _: &Feed) -> Result<(), Fault> {
        Err(no_history())
    }

    async fn connect(options: &Self::Options, task: &Task) -> Result<Self, Fault>;

    /// Adds the messages that are available to `chunk`, and returns their receipts. Adds none if none arrives within
    /// [`IDLE`]. It is cancelled only when the session ends.
    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<Self::Receipt>, Fault>;

    /// Acknowledges messages. They are passed in the order of their arrival.
    async fn ack(&self, receipts: &[Self::Receipt]) -> Result<(), Fault>;

    /// Measures the messages that wait at the broker. Called every second.
    async fn backlog(&self, task: &Task) -> Result<Backlog, Fault>;

    /// Like [`backlog`](Self::backlog), without any effect. Called between the reads of a first load.
    async fn count(&self, _: &Task) -> Result<Backlog, Fault> {
        Ok(Backlog::default())
    }

    /// Returns the number of unacknowledged messages at which the broker stops sending, if it does.
    fn max_unacked(&self) -> Option<u64> {
        None
    }

    /// Looks for a loss when the task stops. It gets the receipts of the messages that were not processed.
    async fn check_at_stop(&self, _: &Task, _: &[Self::Receipt]) -> Result<(), Fault> {
        Ok(())
    }

    /// Returns the time after which the broker gives an unacknowledged message to another consumer, if it does.
    fn lease(&self) -> Option<Duration>;

    /// Restarts the lease of messages that are still being processed.
    async fn renew(&self, receipts: &[Self::Receipt]) -> Result<(), Fault>;

    /// Waits until the broker has the acknowledgements, and hands back the messages that were not processed.
    async fn close(self, unprocessed: &[Self::Receipt]) -> Result<(), Fault>;
}

fn no_history() -> Fault {
    Fault::setup("the server keeps no history".to_owned())
}

/// The messages that a broker holds for all tasks of a source. A number that is unknown is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    pub unread: u64,
    /// Delivered, but not acknowledged. The broker delivers them again if their task has died.
    pub unacked: u64,
}

/// The task to which a session belongs.
#[cfg_attr(
    not(all(feature = "mqtt", feature = "nats", feature = "redis")),
    allow(dead_code, reason = "each connector uses some of the fields")
)]
pub(crate) struct Task {
    pub index: usize,
    /// The number of tasks that have a session.
    pub tasks: usize,
    /// `None` outside a cluster.
    pub ownership: Option<Ownership>,
    pub has_event_time: bool,
    pub has_checkpoints: bool,
    /// Whether an earlier session of this run has connected.
    pub has_connected: AtomicBool,
    /// Whether an earlier run has saved a cursor.
    pub is_resumed: AtomicBool,
    /// Whether the topology is deactivated.
    pub(super) is_inactive: AtomicBool,
    /// Whether checkpoints wait for the [`FirstLoad`].
    pub(super) is_loading: AtomicBool,
    pub(super) cursor: Mutex<Json>,
    /// See [`Task::saved_cursors`].
    pub(super) saved: Mutex<Option<Vec<Json>>>,
    /// The messages that have been passed to the runtime. `None` unless the task skips repeats.
    pub(super) counted: Mutex<Option<Counted>>,
    /// See [`Task::confirm_acks_before`].
    pub(super) confirmed: Mutex<Option<MessageId>>,
    pub clock: Clock,
    pub logger: Logger,
    pub health: HealthReporter,
    pub losses: Losses,
    /// Watches the requests of [`Session::read`].
    pub watch: Watch,
}

#[cfg(any(feature = "nats", feature = "redis"))]
impl Task {
    /// Returns `true` if this task, or any task before the restored checkpoint, has passed a message to the runtime.
    /// The session must then return only its receipt.
    pub(crate) fn has_counted(&self, id: MessageId) -> bool {
        self.counted.lock().as_ref().is_some_and(|counted| counted.ids.contains(id))
    }

    /// Records that the broker will deliver no message before `end` again.
    ///
    /// This takes effect with the next read, because the current one may already have such a delivery.
    pub(crate) fn confirm_acks_before(&self, end: MessageId) {
        *self.confirmed.lock() = Some(end);
    }

    /// Forgets the counted messages, because other messages may now have their IDs.
    pub(crate) fn forget_counted(&self) {
        *self.confirmed.lock() = None;
        if let Some(counted) = &mut *self.counted.lock() {
            counted.ids = Default::default();
            counted.history = None;
        }
    }

    /// Records the first delivery of a message. If the source has passed it before, its history is no longer one range.
    #[cfg(feature = "redis")]
    pub(crate) fn check_order(&self, id: MessageId) {
        if let Some(counted) = self.counted.lock().as_mut().filter(|counted| counted.has_confirmed(id)) {
            counted.history = None;
        }
    }

    /// Records the filter with which the broker selects the messages. A replay must use the same.
    #[cfg(feature = "nats")]
    pub(crate) fn set_selection(&self, selection: &str) {
        if let Some(counted) = &mut *self.counted.lock() {
            counted.select(selection);
        }
    }
}

impl Task {
    /// Returns `true` if a session that [pulls](Session::PULLS) must leave new messages with the broker.
    ///
    /// A first load goes on, because the last checkpoint before the pause waits for it.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_inactive.load(Relaxed) && !self.is_loading.load(Relaxed)
    }

    fn forget_confirmed(&self) {
        let confirmed = self.confirmed.lock().take();
        if let Some((counted, end)) = self.counted.lock().as_mut().zip(confirmed) {
            counted.confirm_before(end);
        }
    }

    fn stored_cursor(&self) -> MutexGuard<'_, Json> {
        self.cursor.lock()
    }

    /// Returns the state of the broker as a session last saw it. It is saved with the position, so that a later session
    /// can tell what has happened since.
    pub(crate) fn cursor<T: DeserializeOwned>(&self) -> Option<T> {
        T::deserialize(&*self.stored_cursor()).ok()
    }

    pub(crate) fn set_cursor(&self, cursor: &impl Serialize) {
        *self.stored_cursor() = serde_json::to_value(cursor).unwrap_or_default();
        *self.stored_saved_cursors() = None;
    }

    pub(super) fn stored_saved_cursors(&self) -> MutexGuard<'_, Option<Vec<Json>>> {
        self.saved.lock()
    }

    /// Returns the saved cursors of all tasks by index, including tasks that a rescale has removed. Returns `None` once
    /// a session has set the cursor, which must then account for them.
    #[cfg(feature = "nats")]
    pub(crate) fn saved_cursors<T: DeserializeOwned>(&self) -> Option<Vec<Option<T>>> {
        let saved = self.stored_saved_cursors();
        Some(saved.as_ref()?.iter().map(|cursor| T::deserialize(cursor).ok()).collect())
    }

    fn check_ownership(&self) -> Result<(), Fault> {
        self.ownership.as_ref().map_or(Ok(()), Ownership::check)
    }

    /// Applies `on_loss` to the loss of at least `messages` messages. After an error, the task reads no more.
    pub(crate) fn lose(&self, cause: &str, messages: u64) -> Result<(), Fault> {
        // The tasks of a source watch the same stream, and would each count its loss.
        self.lose_own(cause, if self.index == 0 { messages } else { 0 })
    }

    /// Like [`lose`](Self::lose), for a loss that no other task sees.
    pub(crate) fn lose_own(&self, cause: &str, messages: u64) -> Result<(), Fault> {
        if self.losses.report(cause, messages) { Ok(()) } else { Err(Fault::setup(cause.to_owned())) }
    }
}

/// The state that a task shares with its thread.
pub(super) struct Shared {
    pub task: Task,
    /// Watches the requests other than reads.
    pub ack_watch: Watch,
    pub health: HealthReporter,
    pub connected: AtomicBool,
    /// The thread sets this gauge, because back-pressure keeps the task from being polled.
    pub lag: Gauge,
    /// The messages that the thread has read, and the task has not handed to the runtime yet.
    pub queued: AtomicU64,
    /// Whether the broker had no backlog when it was last measured.
    pub is_drained: AtomicBool,
    /// Notified when the queue of decoded chunks has more room, or the topology is activated.
    pub room: Notify,
}

impl Shared {
    /// Returns `true` if the broker answers.
    pub(super) fn is_healthy(&self) -> bool {
        self.connected.load(Relaxed) && !self.task.watch.is_slow() && !self.ack_watch.is_slow()
    }
}

/// The requests of a task to its thread.
#[derive(Clone, Copy, Default)]
pub(super) struct Control {
    /// The chunks up to this position must be acknowledged.
    pub committed: u64,
    pub stop: bool,
}

/// A report from the thread to its task.
pub(super) enum Event {
    /// Records, the position after them, and their share of [`Shared::queued`].
    Records(RecordBatch, Box<Position>, u64),
    CaughtUp,
    /// The earlier events have all records of the [`FirstLoad`].
    Loaded,
}

/// The receipts of the chunks that are not acknowledged, by position.
struct Unacked<R> {
    chunks: VecDeque<(u64, Vec<R>)>,
    count: usize,
}

impl<R: Clone> Unacked<R> {
    fn new() -> Self {
        Self { chunks: VecDeque::new(), count: 0 }
    }

    fn push(&mut self, position: u64, receipts: Vec<R>) {
        if !receipts.is_empty() {
            self.count += receipts.len();
            self.chunks.push_back((position, receipts));
        }
    }

    /// Removes the receipts up to `position`, and returns them in order.
    fn take(&mut self, position: u64) -> Vec<R> {
        let chunks = self.chunks.partition_point(|chunk| chunk.0 <= position);
        let receipts: Vec<_> = self.chunks.drain(..chunks).flat_map(|chunk| chunk.1).collect();
        self.count -= receipts.len();
        receipts
    }

    fn all(&self) -> Vec<R> {
        self.chunks.iter().flat_map(|chunk| &chunk.1).cloned().collect()
    }
}

/// Detects that two processes keep taking an exclusive session from each other.
///
/// Neither could then acknowledge anything. A process that has been replaced commits no more rows, so each waits for a
/// commit before it connects again, and only the owner returns.
#[derive(Default)]
struct Contest {
    /// The committed position when the last session ended, or `None` if the last attempt did not connect.
    lost_at: Option<u64>,
    /// The committed position, if the session was lost twice in a row without a commit in between.
    yields_at: Option<u64>,
}

impl Contest {
    /// Records the end of an attempt. `lasted` is `None` if it did not connect, as while the broker restarts.
    fn record(&mut self, lasted: Option<Duration>, committed: u64) {
        let was_taken = lasted.is_some_and(|it| it < TAKEN_WITHIN);
        self.yields_at = self.lost_at.filter(|it| was_taken && *it == committed);
        self.lost_at = lasted.map(|_| committed);
    }
}

pub(super) struct Reader<S: Session> {
    pub options: Arc<S::Options>,
    pub layout: Arc<Layout>,
    pub shared: Arc<Shared>,
    pub jobs: Jobs<Event>,
    pub control: watch::Receiver<Control>,
    /// The number and the cursor of the last chunk.
    pub position: RefCell<Position>,
    /// The position of the last chunk with messages that this run has passed to the task, or 0.
    pub last_messages: Cell<u64>,
}

impl<S: Session> Reader<S> {
    /// Runs sessions until the task stops.
    pub(super) async fn run(&self) {
        let deadline = async {
            self.stopped().await;
            sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            () = Box::pin(self.reconnect()) => {}
            () = deadline => self.warn_of_repeats("the server has not answered"),
        }
    }

    async fn stopped(&self) {
        // An error means that the task is gone.
        let _ = self.control.clone().wait_for(|control| control.stop).await;
    }

    fn warn_of_repeats(&self, cause: &str) {
        self.shared.task.logger.warn(&format!("some messages may be delivered again, because {cause}"));
    }

    async fn reconnect(&self) {
        let Shared { task, health, connected, .. } = &*self.shared;
        let mut was_setup = false;
        let mut contest = Contest::default();
        let attempt = async |_: &mut Backoff| {
            let session = tokio::select! {
                session = self.connect(contest.yields_at) => session,
                () = self.stopped() => return Break(()),
            };

            let connected_at = session.is_ok().then(Instant::now);
            let served = match session {
                Ok(session) => self.serve(session, was_setup).await,
                Err(fault) => Err(fault),
            };
            connected.store(false, Relaxed);
            contest.record(connected_at.map(|at| at.elapsed()), self.control.borrow().committed);

            let Err(fault) = served.map_err(|fault| task.watch.locate(fault)) else { return Break(()) };
            if task.losses.has_failed() {
                self.stopped().await;
                return Break(());
            }
            if self.control.borrow().stop {
                self.warn_of_repeats(&format!("the connection failed: {}", fault.message));
                return Break(());
            }
            was_setup = fault.is_setup;
            Continue(fault)
        };
        reconnect(health, MAX_BACKOFF, attempt, async || self.stopped().await).await;
    }

    /// Opens a session, unless another process has the task. `yields_at` is [`Contest::yields_at`].
    async fn connect(&self, yields_at: Option<u64>) -> Result<S, Fault> {
        let task = &self.shared.task;
        task.check_ownership()?;

        if let Some(committed) = yields_at.filter(|it| S::IS_EXCLUSIVE && *it < self.last_messages.get()) {
            // An error means that the task is gone.
            let _ = self.control.clone().wait_for(|control| control.committed > committed).await;
        }
        Watch::connect(S::connect(&self.options, task)).await
    }

    /// Uses a session until it fails or the task stops.
    async fn serve(&self, session: S, after_setup_error: bool) -> Result<(), Fault> {
        self.shared.connected.store(true, Relaxed);
        self.shared.task.has_connected.store(true, Relaxed);

        // A broker may accept the connection and then refuse the subscription, so only a read shows that the session
        // works. Back-pressure can delay that read for any time, and an outage must not seem to last so long.
        let awaits_read = after_setup_error || self.may_read();
        if !awaits_read {
            self.shared.health.clear();
        }

        let (unacked, acked) = (RefCell::new(Unacked::new()), Notify::new());
        let served = tokio::select! {
            result = self.read(&session, &unacked, &acked, awaits_read) => result,
            result = self.acknowledge(&session, &unacked, &acked) => result,
        };

        // A process that has been replaced still has its connection, and hands its messages to the successor.
        if served.is_err() && self.shared.task.check_ownership().is_ok() {
            return served;
        }

        let watch = &self.shared.ack_watch;
        let unprocessed = unacked.into_inner().all();
        let checked = if served.is_ok() {
            watch.answer(session.check_at_stop(&self.shared.task, &unprocessed)).await
        } else {
            served
        };
        watch.answer(session.close(&unprocessed)).await?;
        checked
    }

    fn may_read(&self) -> bool {
        self.jobs.has_room() && !(S::PULLS && self.shared.task.is_paused())
    }

    /// Measures the backlog, if checkpoints wait for it.
    async fn begin_load(&self, session: &S) -> Result<Option<FirstLoad>, Fault> {
        let task = &self.shared.task;
        if !task.is_loading.load(Relaxed) {
            return Ok(None);
        }

        // Without checkpoints, acknowledgements do not wait for the load.
        let limit = session.max_unacked().unwrap_or(u64::MAX).min(MAX_UNACKED as u64);
        let backlog = task.watch.answer(session.count(task)).await?;
        FirstLoad::new(backlog, task.tasks, task.has_checkpoints.then_some(limit)).map(Some).map_err(Fault::setup)
    }

    /// Reads chunks while there is room for them. Returns only with an error.
    async fn read(
        &self,
        session: &S,
        unacked: &RefCell<Unacked<S::Receipt>>,
        acked: &Notify,
        mut must_clear: bool,
    ) -> Result<(), Fault> {
        let task = &self.shared.task;
        let mut load = self.begin_load(session).await?;

        loop {
            while !self.may_read() {
                self.shared.room.notified().await;
            }
            // A load exceeds the limit only by the messages that arrive until a dead task's lease ends.
            while unacked.borrow().count >= MAX_UNACKED && !(load.is_some() && task.has_checkpoints) {
                acked.notified().await;
            }
            // A broker stops sending at its limit of unacknowledged messages, so silence proves nothing before.
            let all_acked = unacked.borrow().count == 0;
            self.shared.task.forget_confirmed();

            let mut chunk = Chunk::new(self.layout.clone());
            let receipts = session.read(&self.shared.task, &mut chunk).await?;
            if std::mem::take(&mut must_clear) {
                self.shared.health.clear();
            }
            let may_be_loaded = load.as_mut().is_some_and(|load| load.receive(receipts.len()));
            let (cursor, is_quiet) =
                (self.shared.task.stored_cursor().clone(), chunk.is_empty() && receipts.is_empty());
            if !is_quiet || cursor != self.position.borrow().cursor {
                let number = self.position.borrow().chunk + 1;
                let count = receipts.len() as u64;
                unacked.borrow_mut().push(number, receipts);

                let is_small = chunk.is_small();
                // The leases of the messages are renewed while the chunk waits for its schemas.
                self.submit(chunk.prepared(&self.shared.health).await?, cursor, count);
                if is_small {
                    self.let_messages_gather().await;
                }
            }
            if may_be_loaded {
                let backlog = task.watch.answer(session.count(task)).await?;
                if load.take_if(|load| load.is_complete(backlog, unacked.borrow().count as u64)).is_some() {
                    task.is_loading.store(false, Relaxed);
                    self.jobs.send(Event::Loaded);
                }
            }
            if is_quiet && all_acked && self.shared.is_drained.load(Relaxed) && !task.is_paused() {
                self.jobs.send(Event::CaughtUp);
            }
            // A session whose messages are all buffered does not wait, and would starve the acknowledgements.
            tokio::task::yield_now().await;
        }
    }

    /// Passes a chunk with `count` receipts to the task.
    ///
    /// Its messages count from here on. Until now, a failure of the session could still have dropped them.
    fn submit(&self, chunk: Chunk, cursor: Json, count: u64) {
        let task = &self.shared.task;
        let mut counted = task.counted.lock();
        let counted_before = counted.clone();
        if let Some(counted) = &mut *counted {
            for span in chunk.spans.iter().flatten() {
                counted.ids.insert(*span);
            }
        }

        let number = self.position.borrow().chunk + 1;
        let before = self.position.replace(Position { chunk: number, cursor: cursor.clone(), ..Position::default() });
        let start = counted_before.map(|counted| Position { counted: Some(counted), ..before });
        let mut position = Position { chunk: number, cursor, counted: counted.clone(), ..Position::default() };
        drop(counted);

        self.shared.queued.fetch_add(count, Relaxed);
        if count > 0 {
            self.last_messages.set(number);
        }

        let decoder = chunk.decoder(task.index);
        self.jobs.submit(chunk.bytes(), move || {
            let (batch, spans) = chunk.decode(decoder);
            position.steps = start.map(|start| Arc::new(Steps { start, spans }));
            Event::Records(batch, Box::new(position), count)
        });
    }

    /// Pauses in proportion to the size of a position.
    ///
    /// Each chunk can add a span, and copies all of them. A trickle of messages between distant checkpoints would
    /// otherwise take quadratic time.
    async fn let_messages_gather(&self) {
        let spans = self.shared.task.counted.lock().as_ref().map_or(0, |counted| counted.ids.spans().len());
        let pause = PAUSE_PER_SPAN.saturating_mul(spans.try_into().unwrap_or(u32::MAX));
        if pause >= MIN_PAUSE {
            sleep(pause.min(MAX_PAUSE)).await;
        }
    }

    /// Acknowledges committed chunks, renews the lease of the others and measures the lag, until the task stops.
    async fn acknowledge(
        &self,
        session: &S,
        unacked: &RefCell<Unacked<S::Receipt>>,
        acked: &Notify,
    ) -> Result<(), Fault> {
        let (mut control, watch) = (self.control.clone(), &self.shared.ack_watch);
        let renew_interval = session.lease().map(|lease| lease / 3);
        let (mut probe_at, mut renew_at) = (Instant::now(), renew_interval.map(|it| Instant::now() + it));
        loop {
            let Control { committed, stop } = *control.borrow_and_update();
            let receipts = unacked.borrow_mut().take(committed);
            for receipts in receipts.chunks(Chunk::MESSAGES) {
                watch.answer(session.ack(receipts)).await?;
                acked.notify_one();
            }
            if stop {
                return Ok(());
            }
            let now = Instant::now();
            if renew_at.is_some_and(|renew_at| renew_at <= now) {
                renew_at = renew_interval.map(|interval| now + interval);
                let receipts = unacked.borrow().all();
                for receipts in receipts.chunks(Chunk::MESSAGES) {
                    watch.answer(session.renew(receipts)).await?;
                }
            }
            if probe_at <= now {
                probe_at = now + PROBE_INTERVAL;
                let backlog = watch.answer(session.backlog(&self.shared.task)).await?;
                // Every task sees the backlog of the whole source, and the gauge is their sum.
                let unread = if self.shared.task.index == 0 { backlog.unread } else { 0 };
                let lag = unread + self.shared.queued.load(Relaxed);
                self.shared.lag.set(lag.try_into().unwrap_or(i64::MAX));
                self.shared.is_drained.store(backlog == Backlog::default(), Relaxed);
            }
            if let Ok(Err(_)) = timeout_at(renew_at.map_or(probe_at, |it| it.min(probe_at)), control.changed()).await {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_session_that_is_lost_again_at_once_and_without_a_commit_is_yielded() {
        let yields = |attempts: &[(Option<u64>, u64)]| {
            let mut contest = Contest::default();
            for (seconds, committed) in attempts {
                contest.record(seconds.map(Duration::from_secs), *committed);
            }
            contest.yields_at
        };

        assert_eq!(yields(&[(Some(900), 4), (Some(1), 4)]), Some(4));
        assert_eq!(yields(&[(Some(1), 4)]), None);
        assert_eq!(yields(&[(Some(900), 4), (Some(1), 5)]), None);
        assert_eq!(yields(&[(Some(900), 4), (Some(900), 4)]), None);
        assert_eq!(yields(&[(Some(900), 4), (None, 4), (Some(1), 4)]), None);
    }

    #[test]
    fn receipts_are_taken_once_in_order_and_only_up_to_the_position() {
        let mut unacked = Unacked::new();
        for (position, receipts) in [(4, vec!['a', 'b']), (5, vec![]), (6, vec!['c']), (7, vec!['d'])] {
            unacked.push(position, receipts);
        }
        assert!(unacked.take(3).is_empty(), "a position of an earlier connection acknowledges nothing");
        assert_eq!(unacked.take(6), ['a', 'b', 'c']);
        assert!(unacked.take(6).is_empty());
        assert_eq!((unacked.count, unacked.all()), (1, vec!['d']));
    }
}
