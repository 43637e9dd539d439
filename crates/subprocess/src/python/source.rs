//! The `python` source: reads the rows and positions that a generator yields.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender, TryRecvError};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use squall::metrics::Counter;
use squall::{
    Discovery, HealthReporter, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle, SpoutContext,
    SpoutWaker, Value,
};
use squall_connectors::jittered;

use super::child::{Child, ChildError, Launcher, Spec, malformed};
use super::marshal::Writer;

/// The number of recent records whose own position is kept, for a checkpoint that falls inside a batch.
const KEPT_POSITIONS: usize = 1 << 18;

/// The place after a record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The number of records so far.
    records: u64,
    /// The position that the generator gave for the last of them.
    value: Value,
}

enum Event {
    /// Records, and the generator's position after each.
    Records(RecordBatch, Arc<[Value]>),
    CaughtUp,
    Restarting,
    Finished,
}

pub(super) struct PythonSource {
    spec: Arc<Spec>,
    /// The parts of the reader, from `open` until the split is assigned.
    reader: Option<Reader>,
    running: Option<Running>,
    records: u64,
    /// The positions of recent batches, each with the number of records up to its end.
    recent: VecDeque<(u64, Arc<[Value]>)>,
}

struct Running {
    split: SplitHandle,
    events: Receiver<Event>,
    stop: Arc<Mutex<Stop>>,
    thread: JoinHandle<()>,
}

/// Lets the source end its reader, which may be waiting for the child.
#[derive(Default)]
struct Stop {
    is_requested: bool,
    interrupt: Option<Box<dyn Fn() + Send>>,
}

/// Runs the generator on a thread of its own, and starts it again if it fails.
struct Reader {
    launcher: Launcher,
    child: Option<Child>,
    component: String,
    width: usize,
    waker: SpoutWaker,
    health: HealthReporter,
    restarts: Counter,
}

impl PythonSource {
    pub fn new(spec: Arc<Spec>) -> Self {
        Self { spec, reader: None, running: None, records: 0, recent: VecDeque::new() }
    }
}

impl Source for PythonSource {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.spec.output.iter().map(|column| column.name.clone()).collect()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let component = context.component().as_str().to_owned();
        let launcher = Launcher::new(&component, Arc::clone(&self.spec), context.logger())?;
        let (child, width) = (Some(launcher.start()?), self.spec.output.len());
        let (waker, health, restarts) = (context.waker(), context.health(), context.counter("python_restarts"));
        self.reader = Some(Reader { launcher, child, component, width, waker, health, restarts });
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        Ok(Discovery::complete(vec![Split::new("generator", Position::default())]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: Position) -> Result {
        let reader = self.reader.take().ok_or("the source is not open")?;
        let ((sender, events), stop) = (mpsc::sync_channel(2), Arc::<Mutex<Stop>>::default());
        self.records = from.records;
        let shared = Arc::clone(&stop);
        let run = move || reader.run(from.value, &sender, &shared);
        let thread = std::thread::Builder::new().name("squall-python".to_owned()).spawn(run)?;
        self.running = Some(Running { split, events, stop, thread });
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        let Some(Running { split, events, .. }) = &self.running else { return Ok(Next::Wait) };
        while out.has_capacity() {
            match events.try_recv() {
                Ok(Event::Records(batch, positions)) => {
                    self.records += positions.len() as u64;
                    let value = positions.last().cloned().unwrap_or_default();
                    out.batch(*split, Position { records: self.records, value }, batch);
                    self.recent.push_back((self.records, positions));
                    let oldest = self.records.saturating_sub(KEPT_POSITIONS as u64);
                    self.recent.drain(..self.recent.partition_point(|(end, _)| *end < oldest));
                }
                Ok(Event::CaughtUp) => out.caught_up(*split),
                Ok(Event::Restarting) => out.behind(*split),
                Ok(Event::Finished) => return Ok(Next::Done),
                // The reader has reported the error that ended it.
                Err(TryRecvError::Empty | TryRecvError::Disconnected) => return Ok(Next::Wait),
            }
        }
        Ok(Next::More)
    }

    fn commit(&mut self, _: SplitHandle, upto: &Position) {
        self.recent.drain(..self.recent.partition_point(|(end, _)| *end <= upto.records));
    }

    fn position_in_batch(&self, _: SplitHandle, end: &Position, records: usize) -> Option<Position> {
        let (_, positions) = self.recent.iter().find(|(records, _)| *records == end.records)?;
        let value = positions.get(records.checked_sub(1)?)?.clone();
        Some(Position { records: end.records - (positions.len() - records) as u64, value })
    }
}

impl Drop for PythonSource {
    fn drop(&mut self) {
        let Some(Running { events, stop, thread, .. }) = self.running.take() else { return };
        let mut stop = stop.lock();
        stop.is_requested = true;
        let interrupt = stop.interrupt.take();
        drop((stop, events));
        thread.thread().unpark();
        // A reader that is loading the script ends by itself once that is done, and must not hold up the lane.
        if let Some(interrupt) = interrupt {
            interrupt();
            let _ = thread.join();
        }
    }
}

impl Reader {
    fn run(mut self, mut position: Value, events: &SyncSender<Event>, stop: &Mutex<Stop>) {
        let mut backoff = jittered(Duration::from_millis(100), Duration::from_secs(30));
        loop {
            let before = position.clone();
            let read = self.child.take().map_or_else(|| self.launcher.start(), Ok).and_then(|mut child| {
                let interrupt = child.interrupter().map_err(|error| ChildError::Lost(error.to_string()))?;
                let mut stop = stop.lock();
                if stop.is_requested {
                    return Ok(());
                }
                stop.interrupt = Some(Box::new(interrupt));
                drop(stop);
                self.read(&mut child, &mut position, events)
            });
            stop.lock().interrupt = None;
            let Err(error) = read else { return };
            if stop.lock().is_requested || !self.send(events, Event::Restarting) {
                return;
            }
            if position != before {
                backoff.reset();
            }
            self.restarts.increment();
            self.health.problem(&format!("{error}; the generator starts again from its last position"));
            std::thread::park_timeout(backoff.delay());
            if stop.lock().is_requested {
                return;
            }
        }
    }

    /// Forwards the child's messages until the generator ends or the source is dropped.
    fn read(&self, child: &mut Child, position: &mut Value, events: &SyncSender<Event>) -> Result<(), ChildError> {
        let mut message = Writer::default();
        message.value(position);
        child.send(&message.bytes)?;
        // A generator may wait for its input for any length of time.
        child.set_timeout(None);
        loop {
            let items = child.receive()?;
            let [Value::List(records), Value::List(positions), Value::Str(status)] = &*items else {
                return Err(malformed());
            };
            self.health.clear();
            if let Some(last) = positions.last() {
                let batch = self.batch(records, positions).ok_or_else(malformed)?;
                *position = last.clone();
                if !self.send(events, Event::Records(batch, Arc::clone(positions))) {
                    return Ok(());
                }
            }
            match &**status {
                "idle" if !self.send(events, Event::CaughtUp) => return Ok(()),
                "finished" => {
                    self.send(events, Event::Finished);
                    return Ok(());
                }
                _ => {}
            }
        }
    }

    /// Converts records, each a list of values or a dict that describes a rejected row.
    fn batch(&self, records: &[Value], positions: &[Value]) -> Option<RecordBatch> {
        let mut batch = RecordBatch::with_capacity(self.width, records.len());
        for (record, position) in records.iter().zip(positions) {
            match record {
                Value::List(values) if values.len() == self.width => batch.push(values.iter().cloned()),
                Value::Map(rejected) => {
                    let (row, reason) = (rejected.get("row")?.as_str()?, rejected.get("reason")?.as_str()?);
                    batch.reject(row.as_bytes(), format!("{}:{position}", self.component), reason.to_owned());
                }
                _ => return None,
            }
        }
        (records.len() == positions.len()).then_some(batch)
    }

    /// Returns `false` if the source has been dropped.
    fn send(&self, events: &SyncSender<Event>, event: Event) -> bool {
        let is_sent = events.send(event).is_ok();
        self.waker.wake();
        is_sent
    }
}
