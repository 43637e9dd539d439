//! Connects the runtime to the threads of one source task.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use parking_lot::Mutex;
use squall::metrics::Counter;
use squall::{
    Discovery, HealthReporter, Logger, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle,
    SpoutContext, SpoutWaker, Timestamp,
};
use squall_component::source::ReplayedSplit;
use squall_formats::RegistryError;
use squall_formats::pool::{self, Results};

use super::messages::Layout;
use super::position::{Fingerprint, Position, partition_of};
use super::reporting::{Lag, Reporting};
use super::{KafkaSourceOptions, reader, replay};
use crate::OnLoss;
use crate::facts::NEW_START_SETTING;
use crate::loss::Losses;
use crate::outage::Fault;

/// The time that `close` waits for the last offset commit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of records after which a declared field that none of them had is reported.
const SAMPLE_RECORDS: usize = 1_000;
/// The number of uncommitted records whose offsets a task remembers. It exceeds what the runtime holds back unread.
const MAX_REMEMBERED: usize = 1 << 19;
/// No partition counts as caught up if the brokers have not answered for this long.
const STALE_AFTER: Duration = Duration::from_secs(3);

/// The topic, as the brokers last described it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topic {
    pub id: Option<String>,
    pub partitions: usize,
    /// The leader epochs by partition number.
    pub epochs: BTreeMap<i32, i32>,
}

impl Topic {
    /// Creates a position in a partition's current log.
    pub(super) fn position(&self, number: i32, offset: i64) -> Position {
        Position { epoch: self.epochs.get(&number).copied(), ..Position::new(offset, self.id.clone()) }
    }
}

/// A partition of the topic, as it was when it was found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    /// The first offset to read if the source is new.
    pub start: i64,
    /// The first offset to read if the partition was added after the source first started.
    pub beginning: i64,
    pub end: i64,
    /// Whether an earlier reader has left the start in the consumer group.
    pub is_from_group: bool,
}

/// A partition that is assigned to this task.
#[derive(Clone, Debug)]
pub(super) struct Assigned {
    pub from: Position,
    /// The offset at which a bounded read stops.
    pub stop: Option<i64>,
    pub paused: bool,
    /// All messages before this offset have been handed to the runtime.
    pub next: i64,
    /// All messages before this offset are acked.
    pub acked: i64,
    /// The end of what the consumer may read, when it was last measured.
    pub end: i64,
    /// The end including open transactions, once it has been measured.
    pub high: Option<i64>,
}

/// The state that a task shares with its threads.
pub(super) struct Shared {
    pub options: Arc<KafkaSourceOptions>,
    /// By partition number. Empty until the brokers have answered.
    pub found: Mutex<Vec<Found>>,
    pub assigned: Mutex<BTreeMap<i32, Assigned>>,
    pub topic: Mutex<Topic>,
    /// Held while `topic` is being updated.
    pub identifying: Mutex<()>,
    /// Set when a partition is assigned, paused or resumed, or `topic` changes.
    pub changed: AtomicBool,
    pub connected: AtomicBool,
    /// The time of the last successful request.
    answered: Mutex<Instant>,
    /// Whether the reader is waiting for a schema registry that has failed.
    stalled: AtomicBool,
    /// Disconnects when the threads must stop.
    pub stop: Receiver<()>,
    logger: Logger,
    /// The tombstones that were skipped.
    pub tombstones: Counter,
    lag: Lag,
    /// Each kind of problem has its own reporter, so that the end of one does not hide another.
    pub connection_health: HealthReporter,
    pub commit_health: HealthReporter,
    pub fetch_health: HealthReporter,
    pub registry_health: HealthReporter,
    pub losses: Losses,
    waker: SpoutWaker,
}

impl Shared {
    /// Reports the outcome of a request to the brokers.
    pub(super) fn report(&self, outcome: Result<(), Fault>) {
        self.connected.store(outcome.is_ok(), Ordering::Relaxed);
        match outcome {
            Ok(()) => {
                *self.answered.lock() = Instant::now();
                self.connection_health.clear();
            }
            Err(fault) => fault.report(&self.connection_health),
        }
        self.waker.wake();
    }

    /// Reports why messages are held, such as an outage of the schema registry, or that they no longer are.
    pub(super) fn report_registry(&self, error: Option<&RegistryError>) {
        self.stalled.store(error.is_some(), Ordering::Relaxed);
        match error {
            None => self.registry_health.clear(),
            Some(error) => Fault::from(error.clone()).report(&self.registry_health),
        }
        self.waker.wake();
    }

    /// Updates the gauge `lag`. The monitor does so too, because back-pressure keeps the task from being polled.
    pub(super) fn report_lag(&self, assigned: &BTreeMap<i32, Assigned>) {
        self.lag.set(assigned.values().map(|it| (it.stop.unwrap_or(it.end) - it.next).max(0)).sum());
    }

    /// Returns `true` if the brokers and the schema registry answer.
    fn is_healthy(&self) -> bool {
        let is_fresh = self.answered.lock().elapsed() < STALE_AFTER;
        is_fresh && self.connected.load(Ordering::Relaxed) && !self.stalled.load(Ordering::Relaxed)
    }

    /// Sleeps, and returns `false` if the threads must stop.
    pub(super) fn sleep(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }
}

/// A report from the reader about a partition.
#[allow(clippy::large_enum_variant, reason = "nearly all events are records")]
pub(super) enum Event {
    /// Records, the message of each, and the position after them.
    Records(RecordBatch, Vec<Fingerprint>, Position),
    /// The consumer has fetched all that it may read.
    Drained,
    /// The partition cannot be read at present.
    Blocked,
    Finished,
}

/// The state of a partition, as reported to the runtime.
struct Reported {
    split: SplitHandle,
    /// The position after the last batch.
    position: Position,
    /// The end of the partition, if all messages before it have been read.
    drained: Option<i64>,
    caught_up: bool,
    /// The batches that are not committed: the position after each, and the messages of its records.
    batches: VecDeque<(Position, Vec<Fingerprint>)>,
    /// The number of records in `batches`.
    remembered: usize,
}

impl Reported {
    fn forget(&mut self, batches: usize) {
        self.remembered -= self.batches.drain(..batches).map(|(_, messages)| messages.len()).sum::<usize>();
    }
}

/// A partition whose topic is no longer read.
pub(super) struct Abandoned {
    pub number: i32,
    pub position: Position,
    pub is_paused: bool,
}

/// The source of one topic.
pub(super) struct KafkaSource {
    options: Arc<KafkaSourceOptions>,
    layout: Arc<Layout>,
    fields: Vec<String>,
    /// Empty unless this instance replays.
    bounds: replay::Bounds,
    running: Option<Running>,
}

struct Running {
    shared: Arc<Shared>,
    events: Results<(i32, Event)>,
    partitions: BTreeMap<i32, Reported>,
    /// The partition numbers by split index.
    numbers: BTreeMap<usize, i32>,
    records: usize,
    reader: JoinHandle<()>,
    stop: Option<Sender<()>>,
    /// Disconnects when the threads have stopped.
    stopped: Receiver<()>,
}

impl KafkaSource {
    pub(super) fn new(options: Arc<KafkaSourceOptions>, layout: Arc<Layout>, fields: Vec<String>) -> Self {
        Self { options, layout, fields, bounds: replay::Bounds::default(), running: None }
    }

    /// Refuses a replay whose new start would skip messages.
    pub(super) fn check_start(&self, context: &SpoutContext<'_>) -> Result {
        // An unchanged age also selects later messages as time passes, so only an edited start is refused.
        if self.bounds.is_start_later && context.setting(NEW_START_SETTING)? == Some(true) {
            return Err("the new start is later than the first message that the pipeline has read; pass --since TIME \
                        to accept a shorter history"
                .into());
        }
        Ok(())
    }

    /// Starts the threads.
    pub(super) fn start(&mut self, reporting: &Reporting) -> Result {
        let waker = reporting.waker.clone();
        let (jobs, events) = pool::ordered(pool::budget(reporting.tasks), move || waker.wake())?;
        let ((stop, stop_signal), (stopped_signal, stopped)) =
            (crossbeam_channel::bounded(0), crossbeam_channel::bounded::<()>(0));
        let shared = Arc::new(Shared {
            options: self.options.clone(),
            found: Mutex::default(),
            assigned: Mutex::default(),
            topic: Mutex::default(),
            identifying: Mutex::default(),
            answered: Mutex::new(Instant::now()),
            changed: AtomicBool::new(false),
            connected: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            stop: stop_signal,
            logger: reporting.logger.clone(),
            tombstones: reporting.tombstones.clone(),
            lag: reporting.lag(),
            connection_health: reporting.health.sibling(),
            commit_health: reporting.health.sibling(),
            fetch_health: reporting.health.sibling(),
            losses: reporting.losses.clone(),
            registry_health: reporting.health.sibling(),
            waker: reporting.waker.clone(),
        });
        // The schema registry is first asked for the schema of a message.
        if self.options.schema_registry.is_some() {
            shared.registry_health.await_proof();
        }

        let for_reader = shared.clone();
        let layout = self.layout.clone();
        let reader = thread::Builder::new().name("kafka-reader".to_owned()).spawn(move || {
            reader::run(&for_reader, layout, jobs);
            drop(stopped_signal);
        })?;
        let (partitions, numbers) = Default::default();
        self.running =
            Some(Running { shared, events, partitions, numbers, records: 0, reader, stop: Some(stop), stopped });
        Ok(())
    }

    /// Tells the threads to stop, without waiting for them.
    pub(super) fn request_stop(&mut self) {
        if let Some(running) = &mut self.running {
            running.stop = None;
        }
    }

    /// Closes the source of a deleted topic. A position is final if no message was known to follow it.
    pub(super) fn abandon(mut self) -> Vec<(SplitHandle, Abandoned)> {
        let Some(running) = &self.running else { return Vec::new() };
        let assigned = std::mem::take(&mut *running.shared.assigned.lock());
        running.shared.lag.set(0);

        let mut partitions = Vec::new();
        for ((&number, reported), assigned) in running.partitions.iter().zip(assigned.values()) {
            let is_final = reported.position.offset >= assigned.end;
            let position = Position { is_final, ..reported.position.clone() };
            partitions.push((reported.split, Abandoned { number, position, is_paused: assigned.paused }));
        }

        self.close();
        partitions
    }

    /// Returns `true` if the last request for the topic has succeeded.
    pub(super) fn is_connected(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.shared.connected.load(Ordering::Relaxed))
    }

    pub(super) fn has_no_partitions(&self) -> bool {
        self.running.as_ref().is_none_or(|running| running.partitions.is_empty())
    }

    /// Returns whether the topic has the partition that a split's ID names, or `None` until the brokers have answered.
    pub(super) fn has_found(&self, id: &str) -> Option<bool> {
        let count = self.running.as_ref()?.shared.found.lock().len();
        (count > 0).then(|| partition_of(id).is_ok_and(|number| (number as usize) < count))
    }

    fn running(&mut self) -> Result<&mut Running> {
        Ok(self.running.as_mut().ok_or("the Kafka source is not open")?)
    }

    fn update(&self, split: SplitHandle, change: impl FnOnce(&mut Assigned)) -> Option<&Running> {
        let running = self.running.as_ref()?;
        change(running.shared.assigned.lock().get_mut(running.numbers.get(&split.index())?)?);
        Some(running)
    }
}

impl Running {
    fn notify_reader(&self) {
        self.shared.changed.store(true, Ordering::Release);
        self.reader.thread().unpark();
    }

    /// Reports lag, progress and the partitions that are caught up.
    ///
    /// A partition is not caught up while it has an open transaction, or while the brokers or the schema registry cannot
    /// be reached.
    fn report_state(&mut self, out: &mut SourceCollector<'_, Position>) {
        let is_healthy = self.shared.is_healthy();
        let mut all = self.shared.assigned.lock();
        for (reported, assigned) in self.partitions.values_mut().zip(all.values_mut()) {
            assigned.next = reported.position.offset;
            let distance = |from: i64, to: i64| (to - from).max(0).cast_unsigned();
            if let Some(stop) = assigned.stop {
                let total = distance(assigned.from.offset, stop);
                out.progress(reported.split, distance(assigned.from.offset, assigned.next).min(total), total);
            }
            let caught_up = is_healthy && reported.drained.zip(assigned.high).is_some_and(|(end, high)| high <= end);
            match (std::mem::replace(&mut reported.caught_up, caught_up), caught_up) {
                (false, true) => out.caught_up(reported.split),
                (true, false) => out.behind(reported.split),
                _ => {}
            }
        }
        self.shared.report_lag(&all);
    }

    /// Bounds the memory between commits. The partition that has delivered most is the one that the runtime is reading.
    fn forget_old_batches(&mut self) {
        while self.partitions.values().map(|it| it.remembered).sum::<usize>() > MAX_REMEMBERED
            && let Some(largest) = self.partitions.values_mut().max_by_key(|it| it.remembered)
        {
            largest.forget(1);
        }
    }

    fn warn_of_absent_fields(&self, layout: &Layout) {
        layout.decoder.warnings().iter().for_each(|warning| self.shared.logger.warn(warning));
    }
}

impl Source for KafkaSource {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.check_start(context)?;
        self.start(&Reporting::new(self.options.on_loss, context))
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        let shared = &self.running()?.shared;
        // The monitor identifies the topic before it lists the partitions.
        let found = shared.found.lock().clone();
        let topic = shared.topic.lock().clone();
        let split = |(found, number): (&Found, u32)| {
            let position = |offset| topic.position(number.cast_signed(), offset);
            let id = format!("{}/{number}", shared.options.client.topic);
            Split::new(id, position(found.start)).beginning(position(found.beginning)).ordinal(number)
        };
        let splits: Vec<_> = found.iter().zip(0..).map(split).collect();
        Ok(match (splits.is_empty(), shared.options.bounded) {
            (true, _) => Discovery::pending(),
            (false, true) => Discovery::complete(splits),
            (false, false) => Discovery::open(splits),
        })
    }

    fn assign(&mut self, split: SplitHandle, id: &str, from: Position) -> Result {
        let number = partition_of(id)?;
        let replayed = self.bounds.stops.get(&number).copied();
        let running = self.running()?;
        let shared = &running.shared;
        let end = shared.found.lock().get(usize::try_from(number)?).ok_or("the partition has not been found")?.end;
        let stop = replayed.or(shared.options.bounded.then_some(end));
        let next = from.offset;
        let position = from.clone();
        shared
            .assigned
            .lock()
            .insert(number, Assigned { from, stop, paused: false, next, acked: next, end, high: None });
        let (drained, caught_up, batches, remembered) = Default::default();
        running.partitions.insert(number, Reported { split, position, drained, caught_up, batches, remembered });
        running.numbers.insert(split.index(), number);
        running.notify_reader();
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        let Some(running) = &mut self.running else { return Ok(Next::Wait) };
        running.forget_old_batches();
        let sampled = running.records >= SAMPLE_RECORDS;
        while out.has_capacity()
            && let Some((number, event)) = running.events.try_next()
        {
            let Some(partition) = running.partitions.get_mut(&number) else { continue };
            match event {
                Event::Records(batch, messages, position) => {
                    running.records += batch.records();
                    partition.position.clone_from(&position);
                    if batch.records() > 0 {
                        (partition.drained, partition.caught_up) = (None, false);
                        partition.remembered += messages.len();
                        partition.batches.push_back((position.clone(), messages));
                    }
                    out.batch(partition.split, position, batch);
                }
                Event::Drained => {
                    // The last offsets may have no messages.
                    let end = running.shared.assigned.lock().get(&number).map_or(0, |assigned| assigned.end);
                    partition.drained = Some(partition.position.offset.max(end));
                }
                Event::Blocked => partition.drained = None,
                Event::Finished => {
                    (partition.drained, partition.caught_up) = (None, false);
                    out.finished(partition.split);
                }
            }
        }
        running.report_state(out);
        self.layout.decoder.input_warnings().iter().for_each(|warning| running.shared.logger.warn(warning));
        if !sampled && running.records >= SAMPLE_RECORDS {
            running.warn_of_absent_fields(&self.layout);
        }
        // Nothing wakes the task while a request hangs.
        Ok(if out.has_capacity() { Next::WaitFor(STALE_AFTER / 3) } else { Next::More })
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        if let Some(running) = self.update(split, |partition| partition.paused = paused) {
            running.notify_reader();
        }
    }

    fn commit(&mut self, split: SplitHandle, upto: &Position) {
        self.update(split, |partition| partition.acked = upto.offset);
        let Some(Running { partitions, numbers, .. }) = &mut self.running else { return };
        if let Some(partition) = numbers.get(&split.index()).and_then(|number| partitions.get_mut(number)) {
            // A position that has moved without records still has the last message of its batch.
            let committed = partition.batches.iter().position(|(end, _)| end.last == upto.last);
            partition.forget(committed.map_or(0, |index| index + 1));
        }
    }

    /// A count of records is not a safe position, because compaction may remove some of them before a restore.
    fn position_in_batch(&self, split: SplitHandle, end: &Position, records: usize) -> Option<Position> {
        let running = self.running.as_ref()?;
        let partition = running.partitions.get(running.numbers.get(&split.index())?)?;
        let (_, messages) = partition.batches.iter().rfind(|(position, _)| position == end)?;
        let last = *messages.get(records.checked_sub(1)?)?;
        if messages.get(records) == Some(&last) {
            // A change event has given two rows. Repeating the first has no effect, unless it retracts one of equal rows.
            if self.options.keyless {
                return None;
            }
            // Without the last message, an epoch that lags behind a new leader would look like a truncation.
            return Some(Position { offset: last.offset, last: None, epoch: None, ..end.clone() });
        }
        Some(Position { offset: last.offset + 1, last: Some(last), ..end.clone() })
    }

    fn extends_history(&self, id: &str, before: Option<&Position>, after: &Position) -> bool {
        if let Some(before) = before {
            return before.offset <= after.offset && (before.topic_id.is_none() || before.topic_id == after.topic_id);
        }

        let found = |running: &Running| running.shared.found.lock().get(partition_of(id).ok()? as usize).copied();
        after.last.is_none() && self.running.as_ref().and_then(found).is_some_and(|found| !found.is_from_group)
    }

    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Position>], since: Option<Timestamp>) -> Result {
        self.bounds = replay::plan(&self.options, splits, since, self.layout.has_arrival_times)?;

        let options = Arc::make_mut(&mut self.options);
        options.group = None;
        options.on_loss = OnLoss::Fail;
        Ok(())
    }

    fn close(&mut self) {
        let Some(running) = self.running.take() else { return };
        if running.records > 0 {
            running.warn_of_absent_fields(&self.layout);
        }
        let Running { shared, events, reader, stop, stopped, .. } = running;
        drop((stop, events));
        reader.thread().unpark();
        // A request to an unreachable broker cannot be interrupted. The threads then end when it times out.
        let timeout = if shared.connected.load(Ordering::Relaxed) { CLOSE_TIMEOUT } else { Duration::ZERO };
        if stopped.recv_timeout(timeout) == Err(RecvTimeoutError::Disconnected) {
            // The reader reports its own panics.
            let _ = reader.join();
        }
    }
}
