//! The shell bolt.
//!
//! It sends tuples in batches, each followed by a heartbeat, and handles the child's messages until the heartbeat is
//! answered. A child may ack a tuple later, so the bolt also sends heartbeats on its ticks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall::metrics::Counter;
use squall::{
    Bolt, BoltContext, Collector, Declarer, HealthReporter, Logger, OnError, OwnedTuple, Result, Severity, Timestamp,
    Token, Tuple,
};
use squall_component::api::BoltContextExt as _;
use squall_types::Behind;
use squall_types::topology::Checked;

use super::child::{Child, ChildError, Launcher, START_TIMEOUT};
use super::component::{Component, REPLAYS_SETTING, RESTARTED, RESTARTED_ADVICE};
use super::handshake::Place;
use super::protocol::{Emit, Message, Outbox, TupleId};
use super::streams::{Streams, record};

/// The bolt's tick interval. A child's late output waits at most this long.
pub(super) const POLL: Duration = Duration::from_millis(50);
/// The interval of heartbeats while the child holds no tuple.
const HEARTBEAT: Duration = Duration::from_secs(1);
const BATCH_ROWS: usize = 100;
const BATCH_BYTES: usize = 1 << 20;
/// The most output that a child may send before it answers a heartbeat. The runtime holds it until the call returns.
const MAX_OUTPUT_BYTES: usize = 256 << 20;
/// The bolt takes no input while the child holds this many tuples.
const MAX_PENDING: usize = 100_000;
/// A tuple is given up once this many processes have died on it alone.
const MAX_CRASHES: u32 = 2;
const START_ATTEMPTS: u32 = 3;

pub(super) struct ShellBolt {
    component: Arc<Component>,
    task: Option<Task>,
}

/// A tuple that the child has neither acked nor failed.
struct Pending {
    tuple: OwnedTuple,
    token: Token,
    behind: Option<Behind>,
    since: Instant,
    has_output: bool,
    crashes: u32,
}

struct Task {
    component: Arc<Component>,
    launcher: Launcher,
    streams: Streams,
    child: Option<Child>,
    /// Messages that the child sent while it started.
    early: VecDeque<Message>,
    /// Whether the child has yet to answer the heartbeat that followed the handshake.
    is_starting: bool,
    outbox: Outbox,
    /// The number of tuples in `outbox`.
    waiting: usize,
    pending: BTreeMap<TupleId, Pending>,
    last_id: TupleId,
    /// The tokens to ack once the current call has succeeded, because a failed call loses its output.
    acked: Vec<Token>,
    /// The error with which the current call must fail.
    failure: Option<String>,
    ack_timeout: Duration,
    has_checkpoints: bool,
    /// Whether a pipeline's bolt returns failed tuples to their spouts, instead of rejecting them.
    returns_failures: bool,
    last_heartbeat: Instant,
    last_tick: Instant,
    health: HealthReporter,
    log: Logger,
    restarts: Counter,
}

impl ShellBolt {
    pub fn new(component: Arc<Component>) -> Self {
        Self { component, task: None }
    }

    fn task(&mut self) -> Result<&mut Task> {
        self.task.as_mut().ok_or_else(|| "the bolt is not prepared".into())
    }
}

impl Task {
    /// Starts a child, and waits until it has initialized.
    fn start(&mut self) -> std::result::Result<Child, ChildError> {
        let (mut child, timeout) = (self.launcher.start()?, self.component.timeout.max(START_TIMEOUT));
        let mut bytes = 0;
        (self.early, self.is_starting) = (VecDeque::new(), false);
        loop {
            match child.receive(timeout)?.ok_or_else(|| child.time_out(timeout))? {
                Message::Pid => {
                    self.is_starting = true;
                    child.send(heartbeat())?;
                }
                Message::Sync => {
                    self.is_starting = false;
                    return Ok(child);
                }
                Message::Emit(emit) => {
                    bytes += emit.bytes;
                    let waits = emit.needs_tasks || bytes > BATCH_BYTES;
                    self.early.push_back(Message::Emit(emit));
                    if waits {
                        return Ok(child);
                    }
                }
                _ => {}
            }
        }
    }

    /// Sends the outbox, and applies the child's answers. A child that dies is replaced.
    fn exchange(&mut self, out: &mut Collector<'_>) -> Result {
        if let Err(error) = self.round_trip(out).or_else(|error| self.recover(error, out)) {
            self.health.fatal(&error.to_string());
            self.failure = Some(error.to_string());
        }
        while let Some(oldest) = self.pending.first_entry().filter(|it| it.get().since.elapsed() > self.ack_timeout) {
            let (row, timeout) = (oldest.remove(), squall::duration::format(self.ack_timeout));
            self.give_up(row, &format!("the process neither acked nor failed the row within {timeout}"), out);
        }
        let Some(failure) = self.failure.take() else {
            self.acked.drain(..).for_each(Token::ack);
            return Ok(());
        };
        self.acked.clear();
        self.pending.clear();
        Err(failure.into())
    }

    fn round_trip(&mut self, out: &mut Collector<'_>) -> std::result::Result<(), ChildError> {
        let mut outbox = std::mem::take(&mut self.outbox);
        outbox.heartbeat();
        (self.waiting, self.last_heartbeat) = (0, Instant::now());
        let mut child = self.child.take().ok_or_else(|| ChildError::Lost("was not running".to_owned()))?;
        child.send(outbox)?;
        // Some libraries send an extra `sync` after an error. If it was the answer, another heartbeat gets a second one.
        let (mut follows_error, mut is_in_doubt, mut bytes) = (false, false, 0);
        loop {
            let wait = if is_in_doubt { HEARTBEAT.min(self.component.timeout) } else { self.component.timeout };
            let Some(message) = self.early.pop_front().map_or_else(|| child.receive(wait), |it| Ok(Some(it)))? else {
                if !std::mem::take(&mut is_in_doubt) {
                    return Err(child.time_out(wait));
                }
                child.send(heartbeat())?;
                continue;
            };
            let is_error = matches!(message, Message::Error(_));
            match message {
                Message::Sync if follows_error => is_in_doubt = true,
                Message::Sync if self.is_starting => self.is_starting = false,
                Message::Sync => break,
                Message::Emit(emit) => {
                    bytes += emit.bytes;
                    if bytes > MAX_OUTPUT_BYTES {
                        return Err(child.kill(format!("emitted more than {} MiB at once", MAX_OUTPUT_BYTES >> 20)));
                    }
                    self.emit(&emit, &mut child, out)?;
                }
                Message::Ack(id) => self.acked.extend(id.and_then(|id| self.pending.remove(&id)).map(|row| row.token)),
                Message::Fail(id) => {
                    // pystorm fails the tuple after its extra `sync`, so the answer is still to come.
                    is_in_doubt = false;
                    if let Some(row) = id.and_then(|id| self.pending.remove(&id)) {
                        self.give_up(row, child.last_error.as_deref().unwrap_or("the process failed the row"), out);
                    }
                }
                Message::Pid | Message::Log(..) | Message::Error(_) | Message::Other => {}
            }
            follows_error = is_error;
        }
        child.last_error = None;
        self.child = Some(child);
        Ok(())
    }

    fn emit(&mut self, emit: &Emit, child: &mut Child, out: &mut Collector<'_>) -> std::result::Result<(), ChildError> {
        let mut receivers = Vec::new();
        match self.streams.row(emit) {
            Ok(row) => {
                let tokens = emit.anchors.iter().filter_map(|id| Some(&self.pending.get(id)?.token));
                out.emit_anchored(row.stream.handle, row.to, tokens, row.values);
                if let [id] = emit.anchors[..]
                    && let Some(behind) = self.pending.get(&id).and_then(|it| it.behind)
                {
                    out.mark_behind(row.stream.handle, behind);
                }
                if emit.needs_tasks {
                    receivers = out.last_receivers(row.stream.handle);
                }
                for id in &emit.anchors {
                    self.pending.entry(*id).and_modify(|row| row.has_output = true);
                }
            }
            Err(reason) if self.component.on_error.is_some() => {
                out.reject_record(&record(emit), "", &reason);
                self.stop_if_asked(&reason);
            }
            Err(reason) => self.failure = Some(reason),
        }
        if emit.needs_tasks {
            let mut outbox = Outbox::default();
            outbox.tasks(&receivers);
            child.send(outbox)?;
        }
        Ok(())
    }

    /// Replaces the child, and sends the pending tuples again one by one, to find any that kills every process.
    fn recover(&mut self, mut error: ChildError, out: &mut Collector<'_>) -> std::result::Result<(), ChildError> {
        let mut failed_starts = 0;
        'restart: loop {
            self.restarts.increment();
            self.health.raise(Severity::Amber, RESTARTED, &format!("{error}, and was restarted"), RESTARTED_ADVICE);
            // Dropping a token rolls the topology back. Sending its tuple again would repeat output.
            self.pending.retain(|_, row| !(row.has_output && self.has_checkpoints));
            match self.start() {
                Ok(child) => (self.child, failed_starts) = (Some(child), 0),
                Err(next) if failed_starts + 1 < START_ATTEMPTS => {
                    (error, failed_starts) = (next, failed_starts + 1);
                    continue;
                }
                Err(last) => return Err(last),
            }
            self.health.clear();
            for id in self.pending.keys().copied().collect::<Vec<_>>() {
                let Some(row) = self.pending.get_mut(&id) else { continue };
                row.since = Instant::now();
                self.outbox.tuple(id, &row.tuple.view(), &self.component.input);
                let Err(lost) = self.round_trip(out) else { continue };
                if let Some(mut row) = self.pending.remove(&id) {
                    row.crashes += 1;
                    if row.crashes < MAX_CRASHES {
                        self.pending.insert(id, row);
                    } else {
                        self.give_up(row, &format!("each time that it got this row, {lost}"), out);
                    }
                }
                error = lost;
                continue 'restart;
            }
            return Ok(());
        }
    }

    /// Rejects a row, or fails its tuple so that its spout can replay it.
    fn give_up(&mut self, row: Pending, reason: &str, out: &mut Collector<'_>) {
        if self.component.on_error.is_none() {
            self.log.debug(&format!("a tuple failed: {}", reason.replace(char::is_control, " ")));
            return row.token.fail();
        }
        if self.returns_failures && row.token.is_anchored() {
            self.log.warn(&format!("a tuple failed: {}", reason.replace(char::is_control, " ")));
            return row.token.fail();
        }
        let tuple = row.tuple.view();
        out.reject_row(&tuple.schema().fields().iter().collect::<Vec<_>>(), tuple.values(), reason);
        self.acked.push(row.token);
        self.stop_if_asked(reason);
    }

    fn stop_if_asked(&mut self, reason: &str) {
        if self.component.on_error == Some(OnError::Fail) {
            self.failure = Some(reason.to_owned());
        }
    }

    fn queue_tick(&mut self) {
        self.last_tick = Instant::now();
        self.component.tick_seconds().into_iter().for_each(|seconds| self.outbox.tick(seconds));
    }

    /// Sends a tick or a heartbeat if one is due.
    fn poll(&mut self, out: &mut Collector<'_>) -> Result {
        let is_due = self.component.tick.is_some_and(|every| self.last_tick.elapsed() >= every);
        if is_due {
            self.queue_tick();
        }
        if is_due || !self.pending.is_empty() || self.last_heartbeat.elapsed() >= HEARTBEAT {
            self.exchange(out)?;
        }
        Ok(())
    }
}

/// Returns `true` if all input of a bolt comes from shell spouts that replay, and nothing reads its rejected rows.
fn can_return_failures(topology: &Checked, bolt: usize) -> bool {
    let (mut queue, mut seen) = (vec![bolt], BTreeSet::new());
    while let Some(index) = queue.pop() {
        let component = topology.component(index);
        if component.inputs.is_empty() && !component.config.contains_key(REPLAYS_SETTING) {
            return false;
        }
        let sources = (0..component.inputs.len()).map(|input| topology.source(index, input).component);
        queue.extend(sources.filter(|source| seen.insert(*source)));
    }
    topology.consumers(bolt, &squall::StreamId::new(squall::REJECTED)).is_empty()
}

fn heartbeat() -> Outbox {
    let mut outbox = Outbox::default();
    outbox.heartbeat();
    outbox
}

impl Bolt for ShellBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.component.declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let (topology, config) = (context.topology(), context.config());
        let place = Place { topology, component: context.component(), task: context.task(), config };
        // A pipeline must reject a row before the runtime times it out, and so has a longer message timeout.
        let limiting = topology.filter(|_| self.component.on_error.is_none());
        let message_timeout = limiting.map_or(Duration::ZERO, |it| it.topology().message_timeout);
        let mut task = Task {
            launcher: Launcher::new(&self.component, place, context.logger(), None)?,
            streams: Streams::new(&self.component, place, |name| context.stream(name))?,
            child: None,
            early: VecDeque::new(),
            is_starting: false,
            outbox: Outbox::default(),
            waiting: 0,
            pending: BTreeMap::new(),
            last_id: 0,
            acked: Vec::new(),
            failure: None,
            ack_timeout: message_timeout.max(self.component.ack_timeout()),
            has_checkpoints: context.has_checkpoints(),
            returns_failures: self.component.on_error == Some(OnError::Reject)
                && context.is_tracked()
                && place.located().is_some_and(|(topology, own)| can_return_failures(topology, own)),
            last_heartbeat: Instant::now(),
            last_tick: Instant::now(),
            health: context.health(),
            log: context.logger(),
            restarts: context.counter("shell_restarts"),
            component: Arc::clone(&self.component),
        };
        task.child = Some(task.start()?);
        self.task = Some(task);
        // The work happens in `flush`, so a shuffle must not judge the bolt by the cost of `execute`.
        context.hints().rows_at_once = Some(1);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let task = self.task()?;
        task.last_id += 1;
        task.outbox.tuple(task.last_id, tuple, &task.component.input);
        task.waiting += 1;
        let (tuple, since) = (tuple.to_owned(), Instant::now());
        let (token, behind) = (out.keep(), out.take_behind());
        task.pending.insert(task.last_id, Pending { tuple, token, behind, since, has_output: false, crashes: 0 });
        if task.waiting >= BATCH_ROWS || task.outbox.0.len() >= BATCH_BYTES {
            task.exchange(out)?;
        }
        while task.pending.len() >= MAX_PENDING {
            std::thread::sleep(POLL);
            task.poll(out)?;
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let task = self.task()?;
        if task.waiting > 0 { task.exchange(out) } else { Ok(()) }
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        self.task()?.poll(out)
    }

    /// A checkpoint does not save the child's state.
    fn ticks_change_state(&self) -> bool {
        false
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        let task = self.task()?;
        // The child's output must precede the watermark, also if it emits on ticks or acks late.
        if watermark == Timestamp::MAX {
            task.queue_tick();
            task.exchange(out)?;
        } else if !task.component.has_event_time {
            return Ok(());
        }
        while !task.pending.is_empty() {
            std::thread::sleep(POLL);
            task.poll(out)?;
        }
        Ok(())
    }
}
