//! Connects the runtime to the threads of one source task.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use squall::metrics::Counter;
use squall::{
    Discovery, HealthReporter, Logger, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle,
    SpoutContext, SpoutWaker,
};
use squall_formats::RegistryError;
use squall_formats::pool::{self, Results};

use super::chunk::Layout;
use super::{KafkaSourceOptions, reader};
use crate::kafka::link::lock;
use crate::outage::Fault;

/// The time that `close` waits for the last offset commit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of records after which a declared field that none of them had is reported.
const SAMPLE_RECORDS: usize = 1_000;

/// A partition of the topic, as it was when it was found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    /// The first offset to read if the source is new.
    pub start: i64,
    /// The first offset to read if the partition was added after the source first started.
    pub beginning: i64,
    pub end: i64,
}

/// A partition that is assigned to this task.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assigned {
    pub from: i64,
    /// The offset at which a bounded read stops.
    pub stop: Option<i64>,
    pub paused: bool,
    /// All messages before this offset are acked.
    pub acked: i64,
    /// The partition's end when it was last measured.
    pub end: i64,
}

/// The state that a task shares with its threads.
pub(super) struct Shared {
    pub options: Arc<KafkaSourceOptions>,
    /// By partition number. Empty until the brokers have answered.
    pub found: Mutex<Vec<Found>>,
    pub assigned: Mutex<BTreeMap<i32, Assigned>>,
    /// Set when a partition is assigned, paused or resumed.
    pub changed: AtomicBool,
    pub connected: AtomicBool,
    /// Whether the reader is waiting for a schema registry that has failed.
    stalled: AtomicBool,
    /// Disconnects when the threads must stop.
    pub stop: Receiver<()>,
    pub logger: Logger,
    /// The tombstones that were skipped.
    pub tombstones: Counter,
    /// Each kind of problem has its own reporter, so that the end of one does not hide another.
    pub connection_health: HealthReporter,
    pub commit_health: HealthReporter,
    pub fetch_health: HealthReporter,
    pub loss_health: HealthReporter,
    registry_health: HealthReporter,
    waker: SpoutWaker,
}

impl Shared {
    /// Reports the outcome of a request to the brokers.
    pub(super) fn report(&self, outcome: Result<(), Fault>) {
        self.connected.store(outcome.is_ok(), Ordering::Relaxed);
        match outcome {
            Ok(()) => self.connection_health.clear(),
            Err(fault) if fault.is_setup => self.connection_health.fatal(&fault.message),
            Err(fault) => self.connection_health.problem(&fault.message),
        }
        self.waker.wake();
    }

    /// Reports a failed request to the schema registry, or its recovery.
    pub(super) fn report_registry(&self, error: Option<&RegistryError>) {
        self.stalled.store(error.is_some(), Ordering::Relaxed);
        match error {
            None => self.registry_health.clear(),
            Some(error) if error.is_setup => self.registry_health.fatal(&error.message),
            Some(error) => self.registry_health.problem(&error.message),
        }
        self.waker.wake();
    }

    /// Sleeps, and returns `false` if the threads must stop.
    pub(super) fn sleep(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }
}

/// A report from the reader about a partition.
pub(super) enum Event {
    /// Records, the offset of each, and the offset after them.
    Records(RecordBatch, Vec<i64>, i64),
    CaughtUp,
    Finished,
}

/// The state of a partition, as reported to the runtime.
struct Reported {
    split: SplitHandle,
    next: i64,
    caught_up: bool,
}

pub(super) struct KafkaSource {
    options: Arc<KafkaSourceOptions>,
    layout: Arc<Layout>,
    fields: Vec<String>,
    running: Option<Running>,
}

struct Running {
    shared: Arc<Shared>,
    events: Results<(i32, Event)>,
    partitions: BTreeMap<i32, Reported>,
    /// The partition numbers by split index.
    numbers: BTreeMap<usize, i32>,
    /// The batches of the latest poll: the split, the offset after the batch and the offsets of its records.
    polled: Vec<(SplitHandle, i64, Vec<i64>)>,
    connected: bool,
    records: usize,
    reader: JoinHandle<()>,
    stop: Sender<()>,
    /// Disconnects when the threads have stopped.
    stopped: Receiver<()>,
}

impl KafkaSource {
    pub(super) fn new(options: Arc<KafkaSourceOptions>, layout: Arc<Layout>, fields: Vec<String>) -> Self {
        Self { options, layout, fields, running: None }
    }

    fn running(&mut self) -> Result<&mut Running> {
        Ok(self.running.as_mut().ok_or("the Kafka source is not open")?)
    }

    fn update(&self, split: SplitHandle, change: impl FnOnce(&mut Assigned)) -> Option<&Running> {
        let running = self.running.as_ref()?;
        change(lock(&running.shared.assigned).get_mut(running.numbers.get(&split.index())?)?);
        Some(running)
    }
}

impl Running {
    fn notify_reader(&self) {
        self.shared.changed.store(true, Ordering::Release);
        self.reader.thread().unpark();
    }

    /// Reports lag and progress, and keeps partitions from becoming idle while the brokers or the schema registry
    /// cannot be reached.
    fn report_state(&mut self, out: &mut SourceCollector<'_, i64>) {
        let connected = self.shared.connected.load(Ordering::Relaxed) && !self.shared.stalled.load(Ordering::Relaxed);
        for (reported, assigned) in self.partitions.values().zip(lock(&self.shared.assigned).values()) {
            let distance = |from: i64, to: i64| (to - from).max(0).cast_unsigned();
            out.lag(reported.split, distance(reported.next, assigned.stop.unwrap_or(assigned.end)));
            if let Some(stop) = assigned.stop {
                let total = distance(assigned.from, stop);
                out.progress(reported.split, distance(assigned.from, reported.next).min(total), total);
            }
            match (reported.caught_up, self.connected, connected) {
                (true, false, true) => out.caught_up(reported.split),
                (true, true, false) => out.behind(reported.split),
                _ => {}
            }
        }
        self.connected = connected;
    }

    fn warn_of_absent_fields(&self, layout: &Layout) {
        layout.decoder.warnings().iter().for_each(|warning| self.shared.logger.warn(warning));
    }
}

impl Source for KafkaSource {
    /// The next offset to read.
    type Position = i64;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let waker = context.waker();
        let (jobs, events) = pool::ordered(pool::budget(context.tasks()), move || waker.wake())?;
        let ((stop, stop_signal), (stopped_signal, stopped)) =
            (crossbeam_channel::bounded(0), crossbeam_channel::bounded::<()>(0));
        let shared = Arc::new(Shared {
            options: self.options.clone(),
            found: Mutex::default(),
            assigned: Mutex::default(),
            changed: AtomicBool::new(false),
            connected: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            stop: stop_signal,
            logger: context.logger(),
            tombstones: context.counter("tombstones"),
            connection_health: context.health(),
            commit_health: context.health(),
            fetch_health: context.health(),
            loss_health: context.health(),
            registry_health: context.health(),
            waker: context.waker(),
        });
        let (for_reader, layout) = (shared.clone(), self.layout.clone());
        let reader = thread::Builder::new().name("kafka-reader".to_owned()).spawn(move || {
            reader::run(&for_reader, layout, jobs);
            drop(stopped_signal);
        })?;
        let (partitions, numbers, polled) = Default::default();
        self.running = Some(Running {
            shared,
            events,
            partitions,
            numbers,
            polled,
            connected: false,
            records: 0,
            reader,
            stop,
            stopped,
        });
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<i64>> {
        let shared = &self.running()?.shared;
        let split = |(found, number): (&Found, u32)| {
            let id = format!("{}/{number}", shared.options.client.topic);
            Split::new(id, found.start).beginning(found.beginning).ordinal(number)
        };
        let splits: Vec<_> = lock(&shared.found).iter().zip(0..).map(split).collect();
        Ok(match (splits.is_empty(), shared.options.bounded) {
            (true, _) => Discovery::pending(),
            (false, true) => Discovery::complete(splits),
            (false, false) => Discovery::open(splits),
        })
    }

    fn assign(&mut self, split: SplitHandle, id: &str, from: i64) -> Result {
        let running = self.running()?;
        let shared = &running.shared;
        let number: i32 = id.rsplit('/').next().unwrap_or_default().parse()?;
        let end = lock(&shared.found).get(usize::try_from(number)?).ok_or("the partition has not been found")?.end;
        let stop = shared.options.bounded.then_some(end);
        lock(&shared.assigned).insert(number, Assigned { from, stop, paused: false, acked: from, end });
        running.partitions.insert(number, Reported { split, next: from, caught_up: false });
        running.numbers.insert(split.index(), number);
        running.notify_reader();
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, i64>) -> Result<Next> {
        let Some(running) = &mut self.running else { return Ok(Next::Wait) };
        running.polled.clear();
        let sampled = running.records >= SAMPLE_RECORDS;
        while out.has_capacity()
            && let Some((number, event)) = running.events.try_next()
        {
            let Some(partition) = running.partitions.get_mut(&number) else { continue };
            match event {
                Event::Records(batch, offsets, next) => {
                    running.polled.push((partition.split, next, offsets));
                    running.records += batch.records();
                    (partition.next, partition.caught_up) = (next, partition.caught_up && batch.records() == 0);
                    out.batch(partition.split, next, batch);
                }
                Event::CaughtUp if running.connected => {
                    partition.caught_up = true;
                    out.caught_up(partition.split);
                }
                Event::CaughtUp => partition.caught_up = true,
                Event::Finished => {
                    partition.caught_up = false;
                    out.finished(partition.split);
                }
            }
        }
        running.report_state(out);
        if !sampled && running.records >= SAMPLE_RECORDS {
            running.warn_of_absent_fields(&self.layout);
        }
        Ok(if out.has_capacity() { Next::Wait } else { Next::More })
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        if let Some(running) = self.update(split, |partition| partition.paused = paused) {
            running.notify_reader();
        }
    }

    fn commit(&mut self, split: SplitHandle, upto: &i64) {
        self.update(split, |partition| partition.acked = *upto);
    }

    /// A count of records is not a safe position, because compaction may remove some of them before a restore.
    fn position_in_batch(&self, split: SplitHandle, end: &i64, records: usize) -> Option<i64> {
        let (.., offsets) = self.running.as_ref()?.polled.iter().find(|it| (it.0, it.1) == (split, *end))?;
        Some(offsets.get(records).copied().unwrap_or(*end))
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
