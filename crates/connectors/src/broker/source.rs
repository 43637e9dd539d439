//! Connects the runtime to the [`Reader`] of a source task.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::Value as Json;
use squall::{
    Discovery, Next, ProblemKind, RecordBatch, Result, Source, SourceCollector, SourceSettings, Split, SplitHandle,
    SpoutContext, SpoutDeclarer, Timestamp, TopologyBuilder,
};
use squall_component::source::ReplayedSplit;
use squall_formats::Pushdown;
use squall_formats::pool::{self, Jobs, Results};
use tokio::sync::watch;

use super::counted::Counted;
use super::messages::Layout;
use super::position::Position;
use super::reader::{Control, Event, Reader, Shared};
use super::replay::Replayer;
use super::{Columns, Session, Task, Watch};
use crate::connector::OptionError;
use crate::loss::Losses;
use crate::ownership::Ownership;

/// The number of records after which a declared field that none of them had is reported.
const SAMPLE_RECORDS: usize = 1_000;
/// A split stays caught up only while its reader confirms that, which it does after each empty read.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(2);
/// The ID of a split is this prefix and the index of its task.
const SPLIT_PREFIX: &str = "task-";

/// Adds a source whose tasks each have a session. If `is_single_task`, only the first task has one.
pub(crate) fn add_source<'a, S: Session>(
    topology: &'a mut TopologyBuilder,
    id: &str,
    settings: SourceSettings,
    options: S::Options,
    columns: &Columns<'_>,
    pushdown: &Pushdown,
    is_single_task: bool,
) -> Result<SpoutDeclarer<'a>, OptionError> {
    let options = Arc::new(options);
    let layout = Arc::new(columns.layout(&settings, pushdown)?);
    let has_event_time = settings.event_time.is_some();
    let settings = settings.redecoder(layout.decoder.redecoder());
    Ok(topology.source(id, settings, move || BrokerSource::<S> {
        options: options.clone(),
        layout: layout.clone(),
        is_single_task,
        has_event_time,
        open: None,
        replayer: None,
    }))
}

struct BrokerSource<S: Session> {
    options: Arc<S::Options>,
    layout: Arc<Layout>,
    is_single_task: bool,
    has_event_time: bool,
    open: Option<Open>,
    /// Takes the place of `open` in the instance that replays the history.
    replayer: Option<Replayer<S>>,
}

struct Open {
    shared: Arc<Shared>,
    splits: u32,
    /// The saved cursors of all tasks by index, until the split is assigned.
    saved: Vec<Json>,
    /// Moves to the thread when the split is assigned.
    jobs: Option<Jobs<Event>>,
    events: Results<Event>,
    control: watch::Sender<Control>,
    reader: Option<(SplitHandle, JoinHandle<()>)>,
    /// The time at which the split was last reported as caught up, unless it has been behind since.
    caught_up: Option<Instant>,
    records: usize,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.control.send_modify(|control| control.stop = true);
        // The thread ends within its close timeout. Waiting for it is useful only if it can reach the broker.
        if let Some((_, thread)) = self.reader.take().filter(|_| self.shared.is_healthy()) {
            // `poll` reports a panic of the thread.
            let _ = thread.join();
        }
    }
}

impl Open {
    fn warn_of_absent_fields(&self, layout: &Layout) {
        layout.decoder.warnings().iter().for_each(|warning| self.shared.task.logger.warn(warning));
    }
}

/// Sets the cursor of the task `index`, and adds empty ones before it if necessary.
fn put(cursors: &mut Vec<Json>, index: usize, cursor: Json) {
    cursors.resize(cursors.len().max(index + 1), Json::Null);
    cursors[index] = cursor;
}

impl<S: Session> Source for BrokerSource<S> {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.layout.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        if let Some(replayer) = &mut self.replayer {
            return replayer.open(context);
        }

        let splits = if self.is_single_task { 1 } else { context.tasks() };
        let waker = context.waker();
        let (jobs, events) = pool::ordered(pool::budget(splits), move || waker.wake())?;
        let new_watch = || Watch::new(S::server(&self.options), context.health());
        let id_scope = S::id_scope(&self.options).filter(|_| context.has_checkpoints());
        let task = Task {
            index: context.task_index(),
            tasks: splits,
            ownership: Ownership::new(context.fencing(), context.stored_name(), context.task_index()),
            has_event_time: self.has_event_time,
            has_checkpoints: context.has_checkpoints(),
            has_connected: false.into(),
            is_resumed: false.into(),
            is_inactive: false.into(),
            is_loading: false.into(),
            cursor: Default::default(),
            saved: Default::default(),
            counted: id_scope.map(|scope| Counted::new(scope, splits)).into(),
            confirmed: Default::default(),
            clock: context.clock(),
            logger: context.logger(),
            health: context.health(),
            losses: Losses::new(S::on_loss(&self.options), context),
            watch: new_watch(),
        };
        let (connected, queued, is_drained, room) = Default::default();
        let lag = context.summed_gauge("lag");
        let (ack_watch, health) = (new_watch(), context.health());
        self.open = Some(Open {
            shared: Arc::new(Shared { task, ack_watch, health, connected, lag, queued, is_drained, room }),
            splits: splits.try_into()?,
            saved: Vec::new(),
            jobs: Some(jobs),
            events,
            control: watch::Sender::new(Control::default()),
            reader: None,
            caught_up: None,
            records: 0,
        });
        Ok(())
    }

    fn needs_saved_positions(&self) -> bool {
        // The broker can repeat a message to any task, so each needs the counted messages of all.
        let skips_repeats = self.open.as_ref().is_some_and(|open| open.shared.task.counted.lock().is_some());
        S::NEEDS_SAVED_CURSORS || skips_repeats
    }

    fn saved_positions(&mut self, positions: Vec<(String, Position)>, _: bool) {
        let Some(open) = &mut self.open else { return };

        for (id, position) in positions {
            let Some(Ok(index)) = id.strip_prefix(SPLIT_PREFIX).map(str::parse) else { continue };
            if let Some(own) = &mut *open.shared.task.counted.lock() {
                position.add_to(own);
            }
            put(&mut open.saved, index, position.cursor);
        }
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        if let Some(replayer) = &mut self.replayer {
            return replayer.discover();
        }

        let splits = self.open.as_ref().ok_or("the source is not open")?.splits;
        let split = |task| Split::new(format!("{SPLIT_PREFIX}{task}"), Position::default()).ordinal(task);
        Ok(Discovery::complete((0..splits).map(split).collect()))
    }

    /// Connects only now, because a migrating task opens while its predecessor still uses the broker.
    fn assign(&mut self, split: SplitHandle, id: &str, from: Position) -> Result {
        if let Some(replayer) = &mut self.replayer {
            return replayer.assign(split, id, from);
        }

        let open = self.open.as_mut().ok_or("the source is not open")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        open.shared.health.begin_opening();
        // A schema registry is first asked for the schema of a message.
        if self.layout.decoder.needs_preparing() {
            open.shared.health.await_proof();
        }

        // The runtime loads this position after the others, so it may be newer.
        let task = &open.shared.task;
        put(&mut open.saved, task.index, from.cursor.clone());
        task.is_resumed.store(open.saved.iter().any(|cursor| !cursor.is_null()), Relaxed);
        task.set_cursor(&from.cursor);
        *task.stored_saved_cursors() = Some(std::mem::take(&mut open.saved));

        let jobs = open.jobs.take().ok_or("cannot start the source's reader; restart the task")?;

        // The next checkpoint lacks the positions of tasks that a rescale has removed, so this one must replace them.
        let counted = task.counted.lock().clone().filter(|counted| !counted.is_unused());
        if counted.is_some() && counted != from.counted {
            let position = Box::new(Position { counted, ..from.clone() });
            jobs.send(Event::Records(RecordBatch::new(self.layout.fields.len()), position, 0));
        }

        let reader = Reader::<S> {
            options: self.options.clone(),
            layout: self.layout.clone(),
            shared: open.shared.clone(),
            jobs,
            control: open.control.subscribe(),
            position: RefCell::new(from),
            last_messages: Cell::new(0),
        };
        let thread = thread::Builder::new().name("broker-reader".to_owned()).spawn(move || {
            runtime.block_on(reader.run());
            // A DNS lookup cannot be interrupted.
            runtime.shutdown_background();
        })?;
        open.reader = Some((split, thread));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        if let Some(replayer) = &mut self.replayer {
            return replayer.poll(out);
        }

        let Some(open) = &mut self.open else { return Ok(Next::Wait) };
        let Some((split, thread)) = &open.reader else { return Ok(Next::Wait) };
        let (split, sampled) = (*split, open.records >= SAMPLE_RECORDS);
        if thread.is_finished() {
            open.shared.connected.store(false, Relaxed);
            let cause = "the source's reader has panicked; see the log, and restart the task";
            open.shared.health.fatal_of(ProblemKind::Local, cause);
        }
        while out.has_capacity()
            && let Some(event) = open.events.try_next()
        {
            open.shared.room.notify_one();
            match event {
                Event::Records(batch, position, count) => {
                    open.shared.queued.fetch_sub(count, Relaxed);
                    open.records += batch.records();
                    open.caught_up = open.caught_up.filter(|_| batch.records() == 0);
                    out.batch(split, *position, batch);
                }
                Event::CaughtUp => {
                    open.caught_up = Some(Instant::now());
                    out.caught_up(split);
                }
                // The first report ends the load. Newer messages may be waiting, so the split must not become idle.
                Event::Loaded => {
                    open.caught_up = None;
                    out.caught_up(split);
                    out.behind(split);
                }
            }
        }
        let is_healthy = open.shared.is_healthy();
        if open.caught_up.take_if(|at| !is_healthy || at.elapsed() > CAUGHT_UP_FOR).is_some() {
            out.behind(split);
        }
        self.layout.decoder.input_warnings().iter().for_each(|warning| open.shared.task.logger.warn(warning));
        if !sampled && open.records >= SAMPLE_RECORDS {
            open.warn_of_absent_fields(&self.layout);
        }
        // The thread does not wake the task when its health changes.
        Ok(if out.has_capacity() { Next::WaitFor(super::IDLE) } else { Next::More })
    }

    fn set_active(&mut self, is_active: bool) {
        if let Some(open) = &self.open {
            open.shared.task.is_inactive.store(!is_active, Relaxed);
            open.shared.room.notify_one();
        }
    }

    fn begin_first_load(&mut self) {
        if let Some(open) = &self.open {
            open.shared.task.is_loading.store(true, Relaxed);
        }
    }

    fn commit(&mut self, _: SplitHandle, upto: &Position) {
        if let Some(open) = &self.open {
            open.control.send_modify(|control| control.committed = upto.chunk);
        }
    }

    fn position_in_batch(&self, _: SplitHandle, end: &Position, records: usize) -> Option<Position> {
        end.inside(records)
    }

    fn extends_history(&self, _: &str, before: Option<&Position>, after: &Position) -> bool {
        match before {
            Some(_) => after.has_history(),
            None => S::id_scope(&self.options).is_some() && *after == Position::default(),
        }
    }

    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Position>], since: Option<Timestamp>) -> Result {
        self.replayer.insert(Replayer::new(self.options.clone(), self.layout.clone())).prepare_replay(splits, since)
    }

    fn close(&mut self) {
        if let Some(replayer) = &mut self.replayer {
            return replayer.close();
        }

        if let Some(open) = self.open.take().filter(|open| (1..SAMPLE_RECORDS).contains(&open.records)) {
            open.warn_of_absent_fields(&self.layout);
        }
    }
}
