//! A bolt that gives each key's rows to a [`Logic`] in time order, and expires the key's deadlines between them.
//!
//! With event time, rows wait in keyed state until the watermark has passed them, so the results do not depend on when
//! rows or watermarks arrive. Without it, a row's time is its arrival.
//!
//! Rows wait in the [`Queues`] of their key groups. If deadlines use the wall clock, a key must know whether it has
//! waiting rows, so they wait in its [`Entry`] instead. An update can switch between the two, so both are always read.

mod key;
mod queue;

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall::metrics::Counter;
use squall::{
    ALERT_SETTING, AlertList, Bolt, BoltContext, BoltDeclarer, Collector, Declarer, OnError, Result, StateHandle,
    TimeDomain, Timer, TimerHandle, Timestamp, TopologyBuilder, Tuple, Value,
};
use squall_sql::StreamSchema;
use squall_sql::stage::layout_version;

use self::key::Key;
use self::queue::Queues;
use crate::keyed::watermark;
use crate::operator::{Operator, OperatorInput, Values};
use crate::transform::event_time;

/// The decisions of an operator. All times are in microseconds.
pub(crate) trait Logic: Send + Sync + 'static {
    /// The state of one key.
    type State: Default + Serialize + DeserializeOwned + Send + 'static;

    /// The name of the counter that [`Step::count`] adds to.
    const COUNTER: &'static str;

    /// Whether `squall alerts` lists the operator's open episodes.
    const LISTS_ALERTS: bool = false;

    /// Processes a row. An error rejects the row, and must leave the state unchanged.
    fn row(&self, state: &mut Self::State, row: &[Value], time: i64, step: &mut Step<'_>) -> Result<(), String>;

    /// Returns `true` if the state can be removed.
    fn is_empty(&self, state: &Self::State) -> bool;

    /// Returns the time after which [`expire`](Self::expire) is due.
    fn deadline(&self, state: &Self::State) -> Option<i64>;

    /// Handles the deadline `at`. The next deadline must be later.
    fn expire(&self, state: &mut Self::State, at: i64, step: &mut Step<'_>);

    /// Returns `true` if the next deadline forgets the key. On the wall clock, waiting rows postpone it.
    fn forgets_next(&self, state: &Self::State) -> bool {
        let _ = state;
        false
    }

    /// Describes deadlines that measure silence. Other deadlines use the rows' clock, and expire at the end of input.
    fn silence(&self) -> Option<Silence> {
        None
    }

    /// Records that a row was heard at `time`, on the clock of the deadlines. Called only with [`Silence`].
    fn heard(&self, state: &mut Self::State, time: i64, step: &mut Step<'_>) {
        let _ = (state, time, step);
    }

    /// Writes the rows that opened the key's current episodes. They rebuild the alert list, and are not emitted.
    fn open_episodes(&self, state: &Self::State, step: &mut Step<'_>) {
        let _ = (state, step);
    }

    /// Applies an output row to the alert list.
    fn update_list(&self, list: &AlertList, row: &[Value]) {
        let _ = (list, row);
    }
}

/// The rules for deadlines that measure silence. The end of input is not silence, so they stop at the newest row.
#[derive(Clone, Copy)]
pub(crate) struct Silence {
    /// Whether the deadlines use the wall clock even if rows have an event time.
    pub is_live: bool,
    /// The time after a task starts in which no wall-clock deadline expires, because Squall was not listening before.
    pub grace: Duration,
}

/// A wall-clock deadline that a restart no longer postpones.
///
/// A rollback forgets that a deadline expired after the checkpoint, although a sink may have sent the result. Each
/// deadline is therefore fixed shortly before it expires, and a checkpoint is requested. It then expires again even if a
/// row arrives first. Fixing all deadlines instead would make every key silent after a long outage.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Fixed {
    deadline: i64,
    /// The time at which it expires.
    due: i64,
}

/// A deadline is fixed for the last quarter of [`Silence::grace`].
const FIXED_SHARE: u32 = 4;

/// The context and results of one call of a [`Logic`].
pub(crate) struct Step<'a> {
    /// The component's name.
    pub name: &'a str,
    pub key: &'a [Value],
    /// The values of the emitted rows, one row after the other.
    pub output: &'a mut Vec<Value>,
    /// A buffer for the logic's own use.
    pub scratch: &'a mut Vec<Value>,
    pub count: &'a mut u64,
}

/// Compiles a logic. `layout` describes the meaning of its state: an update that changes it is refused.
pub(crate) fn operator<L: Logic>(
    logic: L,
    input: &OperatorInput<'_>,
    key: Vec<usize>,
    output: StreamSchema,
    layout: &str,
) -> Operator {
    let names = |schema: &StreamSchema| schema.columns.iter().map(|it| it.name.clone()).collect::<Vec<_>>();
    let (time, silence) = (input.schema.event_time, logic.silence());
    let wall_clock = time.is_none() || silence.is_some_and(|it| it.is_live);
    let columns: Vec<_> = input.schema.columns.iter().map(|it| format!("{}:{}", it.name, it.data_type)).collect();
    let state_version = layout_version(&format!("{layout} of {} by {key:?} at {time:?}", columns.join(", ")));
    // Silence in recorded data ends at the newest row of any key, which only a single task knows.
    let is_single_task = key.is_empty() || (silence.is_some() && !wall_clock);
    let fixed_for = silence.filter(|_| wall_clock).map(|it| (it.grace / FIXED_SHARE).as_micros() as i64);
    let plan =
        Plan { logic, input: names(input.schema), output: names(&output), key, time, silence, wall_clock, fixed_for };
    let plan = Arc::new(plan);
    Operator {
        input: plan.input.clone(),
        key: plan.key.clone(),
        output,
        is_single_task,
        state_version: Some(state_version),
        add_bolt: Arc::new(move |builder, id, on_error| add_bolt(builder, id, on_error, Arc::clone(&plan))),
    }
}

fn add_bolt<'a, L: Logic>(
    builder: &'a mut TopologyBuilder,
    id: &str,
    on_error: OnError,
    plan: Arc<Plan<L>>,
) -> BoltDeclarer<'a> {
    let bolt = builder.bolt(id, move || OrderedBolt {
        plan: Arc::clone(&plan),
        on_error,
        handles: None,
        task: Task::default(),
        key: Vec::new(),
        alerts: None,
        has_listed: false,
    });
    if L::LISTS_ALERTS { bolt.config(ALERT_SETTING, true) } else { bolt }
}

struct Plan<L> {
    logic: L,
    input: Vec<String>,
    output: Vec<String>,
    key: Vec<usize>,
    /// The event time column.
    time: Option<usize>,
    silence: Option<Silence>,
    /// Whether deadlines use the wall clock.
    wall_clock: bool,
    /// The time for which a deadline is [`Fixed`] before it expires. `None` if restarts postpone no deadline.
    fixed_for: Option<i64>,
}

/// The indexes of the two kinds of timers.
const EVENT: usize = 0;
const WALL: usize = 1;

#[derive(Default, Serialize, Deserialize)]
struct Entry<S> {
    /// The times of the waiting rows, in ascending order.
    times: Vec<i64>,
    /// The values of the waiting rows, one row after the other.
    rows: Vec<Value>,
    /// The time of the last processed row.
    last: Option<i64>,
    /// The times of the key's timers.
    timers: [Option<i64>; 2],
    state: S,
}

struct Handles<S> {
    state: StateHandle<Key, Entry<S>>,
    timers: [TimerHandle<Key>; 2],
    queues: Queues,
    fixed: StateHandle<Key, Fixed>,
}

/// The parts of a task that are not saved.
#[derive(Default)]
struct Task {
    name: String,
    counter: Counter,
    /// The earliest time at which a wall-clock deadline can expire.
    not_before: i64,
    /// The fixed deadline of the current key.
    fixed: Option<Fixed>,
    /// The time at which the latest requested checkpoint begins.
    checkpoint_at: i64,
    /// The time of the first call since the last flush, which saves a clock read per row.
    now: Option<i64>,
    /// The newest event time of any key. Set at the end of input.
    end: Option<i64>,
    output: Vec<Value>,
    scratch: Vec<Value>,
    count: u64,
    rejected: Vec<(Vec<Value>, String)>,
}

impl Task {
    fn step<'a>(&'a mut self, key: &'a [Value]) -> Step<'a> {
        Step { name: &self.name, key, output: &mut self.output, scratch: &mut self.scratch, count: &mut self.count }
    }

    fn fixed_at(&self, deadline: i64) -> Option<Fixed> {
        self.fixed.filter(|it| it.deadline == deadline)
    }

    /// Returns the time at which a wall-clock deadline of the current key expires.
    fn due(&self, deadline: i64) -> i64 {
        self.fixed_at(deadline).map_or(deadline.saturating_add(1).max(self.not_before), |it| it.due)
    }
}

struct OrderedBolt<L: Logic> {
    plan: Arc<Plan<L>>,
    on_error: OnError,
    handles: Option<Handles<L::State>>,
    task: Task,
    key: Vec<Value>,
    alerts: Option<AlertList>,
    /// Whether `alerts` has the episodes of the state that the task started with.
    has_listed: bool,
}

impl<L: Logic> Plan<L> {
    /// Expires the deadlines before `time`.
    fn expire(&self, state: &mut L::State, time: i64, step: &mut Step<'_>) {
        while let Some(at) = self.logic.deadline(state).filter(|at| *at < time) {
            self.logic.expire(state, at, step);
        }
    }

    /// Returns the next deadline on the wall clock. A key is not forgotten while it has waiting rows, because they
    /// would create a state that has no deadline.
    fn wall_deadline(&self, entry: &Entry<L::State>) -> Option<i64> {
        self.logic.deadline(&entry.state).filter(|_| entry.times.is_empty() || !self.logic.forgets_next(&entry.state))
    }

    fn expire_by_wall_clock(&self, entry: &mut Entry<L::State>, key: &[Value], now: i64, task: &mut Task) {
        while let Some(at) = self.wall_deadline(entry).filter(|at| task.due(*at) <= now) {
            self.logic.expire(&mut entry.state, at, &mut task.step(key));
        }
    }

    /// Fixes the next wall-clock deadline if it is near.
    fn fix_deadline(&self, entry: &Entry<L::State>, now: i64, task: &mut Task) {
        if let Some((deadline, fixed_for)) = self.wall_deadline(entry).zip(self.fixed_for) {
            let due = task.due(deadline);
            if due - fixed_for <= now {
                task.fixed = Some(Fixed { deadline, due });
            }
        }
    }

    /// Rejects a row that is older than its key's last processed row. Returns `true` if it did.
    fn reject_late(entry: &Entry<L::State>, row: &[Value], time: i64, task: &mut Task) -> bool {
        let is_late = entry.last.is_some_and(|last| time < last);
        if is_late {
            task.rejected.push((row.to_vec(), "the row is late: a newer row of its key has been processed".to_owned()));
        }
        is_late
    }

    /// Accepts a row if deadlines use the wall clock. `time` is the row's event time if it has one.
    fn arrive(&self, entry: &mut Entry<L::State>, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        if self.time.is_some() && Self::reject_late(entry, row, time, task) {
            return;
        }
        if let Some(now) = task.now {
            self.expire_by_wall_clock(entry, key, now, task);
            if self.silence.is_some() {
                self.logic.heard(&mut entry.state, now, &mut task.step(key));
            }
        }
        if self.time.is_none() {
            // The wall clock can step back.
            let time = entry.last.map_or(time, |last| last.max(time));
            entry.last = Some(time);
            return self.process(&mut entry.state, key, row, time, task);
        }
        if entry.times.last().is_none_or(|last| *last <= time) {
            entry.times.push(time);
            entry.rows.extend_from_slice(row);
        } else {
            let index = entry.times.partition_point(|at| *at <= time);
            entry.times.insert(index, time);
            entry.rows.splice(index * row.len()..index * row.len(), row.iter().cloned());
        }
    }

    fn process(&self, state: &mut L::State, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        if let Err(reason) = self.logic.row(state, row, time, &mut task.step(key)) {
            task.rejected.push((row.to_vec(), reason));
        }
    }

    /// Processes the key's next row in event time, after the deadlines before it.
    fn process_next(&self, state: &mut L::State, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        if !self.wall_clock {
            self.expire(state, time, &mut task.step(key));
            if self.silence.is_some() {
                self.logic.heard(state, time, &mut task.step(key));
            }
        }
        self.process(state, key, row, time, task);
    }

    /// Processes the entry's waiting rows that are older than `until`.
    fn process_waiting(&self, entry: &mut Entry<L::State>, key: &[Value], until: i64, task: &mut Task) {
        let (due, width) = (entry.times.partition_point(|at| *at < until), self.input.len());
        if due == 0 {
            return;
        }
        for (time, row) in entry.times.drain(..due).zip(entry.rows.chunks_exact(width)) {
            self.process_next(&mut entry.state, key, row, time, task);
            entry.last = Some(time);
        }
        entry.rows.drain(..due * width);
    }

    /// Processes a row from the queue of the key's group.
    fn process_queued(&self, entry: &mut Entry<L::State>, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        if !Self::reject_late(entry, row, time, task) {
            self.process_waiting(entry, key, time + 1, task);
            self.process_next(&mut entry.state, key, row, time, task);
            entry.last = Some(time);
        }
    }

    /// Processes the rows and deadlines before the watermark. A row at the watermark waits, because more can follow.
    fn advance(&self, entry: &mut Entry<L::State>, key: &[Value], watermark: i64, task: &mut Task) {
        self.process_waiting(entry, key, watermark, task);
        if !self.wall_clock {
            let until = task.end.unwrap_or(watermark);
            self.expire(&mut entry.state, until, &mut task.step(key));
        }
    }

    /// Returns the times at which the key next needs attention.
    fn timers(&self, entry: &Entry<L::State>, task: &Task) -> [Option<i64>; 2] {
        let row = entry.times.first().map(|at| at + 1);
        if self.wall_clock {
            let early = |at| self.fixed_for.filter(|_| task.fixed_at(at).is_none()).unwrap_or(0);
            [row, self.wall_deadline(entry).map(|at| task.due(at) - early(at))]
        } else {
            let deadline = self.logic.deadline(&entry.state).filter(|at| task.end.is_none_or(|end| *at < end));
            [row.into_iter().chain(deadline.map(|at| at.saturating_add(1))).min(), None]
        }
    }
}

impl<L: Logic> OrderedBolt<L> {
    fn handles(&self) -> &Handles<L::State> {
        self.handles.as_ref().expect("the bolt is prepared")
    }

    fn select_key(&mut self, row: &[Value]) {
        self.key.clear();
        self.key.extend(self.plan.key.iter().map(|column| row[*column].clone()));
    }

    /// Processes the rows before the watermark in the queue of the current key group.
    fn drain_queue(&mut self, out: &mut Collector<'_>, watermark: i64) {
        let (times, rows) = self.handles().queues.pop_before(out, watermark);
        for (time, row) in times.into_iter().zip(rows.chunks_exact(self.plan.input.len())) {
            self.select_key(row);
            self.update(out, |plan, entry, key, task| plan.process_queued(entry, key, row, time, task));
        }
    }

    /// Returns the newest event time of any key.
    fn newest_time(&self, out: &mut Collector<'_>) -> Option<i64> {
        let newest = |entry: &Entry<L::State>| entry.times.last().copied().or(entry.last);
        let groups = out.state_groups(&self.handles().state);
        let in_entries = groups.filter_map(|group| group.iter().filter_map(|(_, it)| newest(it)).max()).max();
        in_entries.max(self.handles().queues.newest_time(out))
    }

    /// Changes the entry of `self.key`, then updates its timers and emits the results.
    fn update(
        &mut self,
        out: &mut Collector<'_>,
        change: impl FnOnce(&Plan<L>, &mut Entry<L::State>, &[Value], &mut Task),
    ) {
        let (plan, task, key) = (&*self.plan, &mut self.task, self.key.as_slice());
        let handles = self.handles.as_ref().expect("the bolt is prepared");
        if plan.fixed_for.is_some() {
            task.fixed = out.state(&handles.fixed).remove(key);
        }
        let state = out.state(&handles.state);
        let entry = state.get_or_default(key);
        change(plan, entry, key, task);
        let fixed = task.fixed.filter(|it| plan.wall_deadline(entry) == Some(it.deadline));
        let (before, wanted) = (entry.timers, plan.timers(entry, task));
        // A timer that is too early stays, and sets the next one when it fires. Most rows then change no timer.
        let mut after = [EVENT, WALL].map(|clock| before[clock].into_iter().chain(wanted[clock]).min());
        if entry.times.is_empty() && plan.logic.is_empty(&entry.state) {
            after = [None; 2];
            state.remove(key);
        } else {
            entry.timers = after;
        }
        if let Some(fixed) = fixed {
            out.state(&handles.fixed).insert(key.to_vec().into(), fixed);
        }
        for clock in [EVENT, WALL].into_iter().filter(|clock| before[*clock] != after[*clock]) {
            if let Some(at) = before[clock] {
                out.cancel_timer(&handles.timers[clock], key, Timestamp::from_micros(at));
            }
            if let Some(at) = after[clock] {
                out.set_timer(&handles.timers[clock], key, Timestamp::from_micros(at));
            }
        }
        if !task.output.is_empty() {
            for row in task.output.chunks_exact_mut(plan.output.len()) {
                if let Some(list) = &self.alerts {
                    plan.logic.update_list(list, row);
                }
                out.emit(Values(row.iter_mut().map(std::mem::take)));
            }
            task.output.clear();
        }
        if !task.rejected.is_empty() {
            task.rejected.drain(..).for_each(|(row, reason)| out.reject_row(&plan.input, &row, reason));
        }
    }

    /// Has a deadline that was fixed at `now` saved before it expires, whatever the checkpoint interval.
    fn request_checkpoint(&mut self, out: &Collector<'_>, now: i64) {
        let Some(fixed_for) = self.plan.fixed_for.filter(|_| now >= self.task.checkpoint_at) else { return };
        // All keys and tasks share these times, which leave at least half of `fixed_for` for the checkpoint to commit.
        let period = (fixed_for / 2).max(1);
        let delay = period - now.rem_euclid(period);
        self.task.checkpoint_at = now + delay;
        out.request_checkpoint(Duration::from_micros(delay.unsigned_abs()));
    }

    /// Fills the alert list from the state. `prepare` cannot, because restored or migrated state arrives after it.
    fn list_open_episodes(&mut self, out: &mut Collector<'_>) {
        let (Some(list), Some(handles)) = (&self.alerts, &self.handles) else { return };
        let (plan, task) = (&*self.plan, &mut self.task);
        for group in out.state_groups(&handles.state) {
            for (key, entry) in group.iter() {
                plan.logic.open_episodes(&entry.state, &mut task.step(key));
                task.output.chunks_exact(plan.output.len()).for_each(|row| plan.logic.update_list(list, row));
                task.output.clear();
            }
        }
        list.complete();
    }
}

impl<L: Logic> Bolt for OrderedBolt<L> {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", &self.plan.output).rejected(self.on_error);
        streams.keyed_state::<Key, Entry<L::State>>("state").keyed_state::<Key, Fixed>("fixed");
        Queues::declare(streams);
        streams.timers::<Key>("order", TimeDomain::Event).timers::<Key>("clock", TimeDomain::Processing);
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let timers = [context.timers("order")?, context.timers("clock")?];
        let (state, fixed) = (context.keyed_state("state")?, context.keyed_state("fixed")?);
        self.handles = Some(Handles { state, timers, queues: Queues::open(context)?, fixed });
        self.task.name = context.component().to_string();
        if L::LISTS_ALERTS {
            self.alerts = Some(AlertList::new(context, self.plan.output.clone()));
        }
        self.task.counter = context.counter(L::COUNTER);
        self.task.not_before = self.plan.silence.map_or(i64::MIN, |it| (context.now() + it.grace).micros());
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let row = &tuple.values()[..self.plan.input.len()];
        let now = *self.task.now.get_or_insert_with(|| out.now().micros());
        match self.plan.time.map_or(Ok(now), |column| event_time(&row[column])) {
            Ok(time) if !self.plan.wall_clock => self.handles().queues.push(out, time, row),
            Ok(time) => {
                self.select_key(row);
                self.update(out, |plan, entry, key, task| plan.arrive(entry, key, row, time, task));
            }
            Err(reason) => out.reject(reason),
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let timers = self.handles().timers;
        let fired = [EVENT, WALL].into_iter().find_map(|clock| Some((clock, timer.key(&timers[clock])?)));
        let watermark = watermark(out);
        if watermark == i64::MAX && self.plan.silence.is_some() && !self.plan.wall_clock && self.task.end.is_none() {
            self.task.end = self.newest_time(out);
        }
        // The key of a timer may have queued rows, which must come before its deadlines.
        self.drain_queue(out, watermark);
        // The only other timers are those of the queues.
        let Some((clock, key)) = fired else { return Ok(()) };
        self.key.clear();
        self.key.extend_from_slice(key);
        let now = if clock == WALL { out.now().max(timer.at()).micros() } else { watermark };
        self.update(out, |plan, entry, key, task| {
            entry.timers[clock].take_if(|at| *at == timer.at().micros());
            if clock == WALL {
                plan.expire_by_wall_clock(entry, key, now, task);
                plan.fix_deadline(entry, now, task);
            } else {
                plan.advance(entry, key, watermark, task);
            }
        });
        if clock == WALL && self.task.fixed.is_some_and(|fixed| now < fixed.due) {
            self.request_checkpoint(out, now);
        }
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.flush(out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if !std::mem::replace(&mut self.has_listed, true) {
            self.list_open_episodes(out);
        }
        self.task.now = None;
        self.task.counter.add(std::mem::take(&mut self.task.count));
        Ok(())
    }
}
