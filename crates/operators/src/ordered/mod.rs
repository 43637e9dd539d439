//! A bolt that gives each key's rows to a [`Logic`] in time order, and expires the key's deadlines between them.
//!
//! With event time, rows wait in keyed state until the watermark has passed them, so the results do not depend on when
//! rows or watermarks arrive. Without it, a row's time is its arrival.
//!
//! Rows wait in the [`Queues`] of their key groups. If deadlines use the wall clock, a key must know whether it has
//! waiting rows, so they wait in its [`Entry`] instead. An update can switch between the two, so both are always read.

mod plan;
mod queue;
mod rebuild;

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall::metrics::Counter;
use squall::{
    ALERT_SETTING, AlertList, BoltContext, BoltDeclarer, Collector, Declarer, LateRows, OnError, Result, StoredTimers,
    TimeDomain, Timer, Timestamp, TopologyBuilder, Tuple, Value, ValueState,
};
use squall_sql::StreamSchema;
use squall_sql::physical::layout_version;

use self::queue::{DueRows, Queues};
use self::rebuild::Rebuild;
use crate::builtin::{self, Builtin};
use crate::expiry::Postponement;
use crate::history::{Found, History, Span};
use crate::keyed::{COUNTS, Counts, Stored, limit_lead, was_passed, watermark};
use crate::memory_tables;
use crate::operator::{Operator, OperatorInput};
use crate::transform::event_time;
use crate::values::Values;

/// The decisions of an operator. All times are in microseconds.
pub(crate) trait Logic: Send + Sync + 'static {
    /// The state of one key.
    type State: Default + Serialize + DeserializeOwned + Send + 'static;

    /// The name of the counter that [`Step::count`] adds to.
    const COUNTER: &'static str;

    /// Whether `squall alerts` lists the operator's open episodes.
    const LISTS_ALERTS: bool = false;

    /// Whether the state consists of rows that wait for a match. A row from before an expired deadline is then late.
    const MATCHES_ROWS: bool = false;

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

    /// Returns the time without a row after which a key is forgotten.
    fn ttl(&self) -> Option<i64> {
        None
    }

    /// Describes deadlines that measure silence. Other deadlines use the rows' clock, and expire at the end of input.
    fn silence(&self) -> Option<Silence> {
        None
    }

    /// Records that a row was heard at `time`, on the clock of the deadlines. Called only with [`Silence`].
    fn heard(&self, state: &mut Self::State, time: i64, step: &mut Step<'_>) {
        let _ = (state, time, step);
    }

    /// Returns the longest time for which a key can wait for [`complete`](Self::complete), or `None` if none ever does.
    fn longest_duration(&self) -> Option<i64> {
        None
    }

    /// Returns the time after which [`complete`](Self::complete) is due. `last` is the time of the key's last row.
    ///
    /// Unlike a deadline, this always uses the rows' clock. The end of input does not advance that beyond the newest row.
    fn completion(&self, state: &Self::State, last: i64) -> Option<i64> {
        let _ = (state, last);
        None
    }

    /// Handles a duration that has passed at `at` without another row. No completion may be due afterwards.
    fn complete(&self, state: &mut Self::State, at: i64, step: &mut Step<'_>) {
        let _ = (state, at, step);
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
    /// Earlier input rows that the logic has given up, each with the reason.
    pub rejected: &'a mut Vec<(Vec<Value>, String)>,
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
    let columns: Vec<_> =
        input.schema.columns.iter().map(|it| format!("{}:{}", it.name, it.data_type.base())).collect();
    let state_version = layout_version(&format!("{layout} of {} by {key:?} at {time:?}", columns.join(", ")));
    // Time in recorded data ends at the newest row of any key, which only a single task knows.
    let has_recorded_durations = logic.longest_duration().is_some() && time.is_some() && !input.is_live;
    let is_single_task = key.is_empty() || (silence.is_some() && !wall_clock) || has_recorded_durations;
    let fixed_for = silence.filter(|_| wall_clock).map(|it| (it.grace / FIXED_SHARE).as_micros() as i64);
    let plan =
        Plan { logic, input: names(input.schema), output: names(&output), key, time, silence, wall_clock, fixed_for };
    let plan = Arc::new(plan);
    Operator {
        input: plan.input.clone(),
        key: plan.key.clone(),
        output,
        is_single_task,
        drops_late_rows: time.is_some(),
        is_blocking: false,
        can_spread: false,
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
    let has_event_time = plan.time.is_some();
    let bolt = builtin::add::<OrderedBolt<L>>(builder, id, (plan, on_error));
    let bolt = if has_event_time { limit_lead(bolt, REACH) } else { bolt };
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

/// The span of event time for which rows may wait beyond `max_delay`.
const REACH: i64 = 4_000_000;
/// After a task starts, its sources get up to this long to deliver the rows that end a condition on the wall clock.
const CATCH_UP: i64 = 10_000_000;
/// A key group keeps up to this many entries that only hold the time of their key's last row.
const EMPTY_ENTRIES: i64 = 16;

const NEWER_ROW: &str = "its key has already seen a newer row or deadline";

/// The indexes of the two kinds of timers.
const EVENT: usize = 0;
const WALL: usize = 1;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Entry<S> {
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
    state: ValueState<Entry<S>>,
    /// The number of entries in each key group, for a logic that matches rows.
    counts: Counts,
    timers: [StoredTimers; 2],
    queues: Queues,
    fixed: ValueState<Fixed>,
}

/// The parts of a task that are not saved.
#[derive(Default)]
struct Task {
    name: String,
    counter: Counter,
    /// The earliest time at which a wall-clock deadline can expire.
    not_before: i64,
    /// The earliest time at which a duration on the wall clock can complete.
    completes_from: i64,
    /// The delay of the wall-clock deadlines that forget a key.
    postponement: Postponement,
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
    /// Late rows, with their times.
    late: Vec<(Vec<Value>, i64)>,
}

impl Task {
    fn step<'a>(&'a mut self, key: &'a [Value]) -> Step<'a> {
        Step {
            name: &self.name,
            key,
            output: &mut self.output,
            scratch: &mut self.scratch,
            count: &mut self.count,
            rejected: &mut self.rejected,
        }
    }

    fn fixed_at(&self, deadline: i64) -> Option<Fixed> {
        self.fixed.filter(|it| it.deadline == deadline)
    }
}

struct OrderedBolt<L: Logic> {
    plan: Arc<Plan<L>>,
    handles: Handles<L::State>,
    /// For a logic that matches rows: the times up to which idleness has expired a key that has no entry any more.
    history: History<()>,
    /// Set if rows have an event time.
    late: Option<LateRows>,
    task: Task,
    key: Vec<Value>,
    due: DueRows,
    alerts: Option<AlertList>,
    /// Whether the task has [reviewed](Self::review_state) the state that it started with.
    has_reviewed: bool,
    /// Set until the first barrier, if the bolt keeps its state through a rebuild.
    rebuild: Option<Rebuild>,
}

impl<L: Logic> OrderedBolt<L> {
    fn select_key(&mut self, row: &[Value]) {
        self.key.clear();
        self.key.extend(self.plan.key.iter().map(|column| row[*column].clone()));
    }

    /// Reads the wall clock, and adjusts the expiry of keys to the time for which the topology has been stopped.
    fn read_clock(&mut self, out: &mut Collector<'_>) -> i64 {
        let now = out.now().micros();
        if let Some(ttl) = self.plan.logic.ttl() {
            self.task.postponement = Postponement::at(now, ttl, out);
        }
        now
    }

    /// Processes the rows before the watermark in the queue of the current key group.
    fn drain_queue(&mut self, out: &mut Collector<'_>, watermark: i64) -> Stored {
        let (mut due, mut has_more) = (std::mem::take(&mut self.due), true);
        while has_more {
            has_more = self.handles.queues.pop_before(out, watermark, &mut due)?;
            let state = self.handles.state;
            for row in due.values.chunks_exact(self.plan.input.len()) {
                self.select_key(row);
                state.expect(out, &self.key)?;
            }
            state.warm(out);
            for (time, row) in due.times.iter().zip(due.values.chunks_exact(self.plan.input.len())) {
                self.select_key(row);
                self.update(out, |plan, entry, key, task| plan.process_queued(entry, key, row, *time, task))?;
            }
        }
        self.due = due;
        Ok(())
    }

    /// Returns the newest event time of any key.
    fn newest_time(&self, out: &mut Collector<'_>) -> Stored<Option<i64>> {
        let mut newest = self.handles.queues.newest_time(out)?;
        self.handles.state.for_each(out, |_, _, it| newest = newest.max(it.times.last().copied().or(it.last)))?;
        Ok(newest)
    }

    /// Changes the entry of `self.key`, then updates its timers and emits the results.
    fn update(
        &mut self,
        out: &mut Collector<'_>,
        change: impl FnOnce(&Plan<L>, &mut Entry<L::State>, &[Value], &mut Task),
    ) -> Stored {
        let (plan, task, key) = (&*self.plan, &mut self.task, self.key.as_slice());
        let handles = &self.handles;
        if plan.fixed_for.is_some() {
            task.fixed = handles.fixed.remove(out, key)?;
        }
        let (can_rewind, mut removed) = (out.watermark_floor().is_some(), None);
        let keeps_empty = L::MATCHES_ROWS && can_rewind && handles.counts.get(out)? < EMPTY_ENTRIES;
        let mut added = 0;
        let entry = handles.state.get_or_insert_with(out, key, || {
            added = 1;
            Entry::default()
        })?;
        change(plan, entry, key, task);
        let fixed = task.fixed.filter(|it| plan.wall_deadline(entry) == Some(it.deadline));
        let (before, wanted) = (entry.timers, plan.timers(entry, task));
        // A timer that is too early stays, and sets the next one when it fires. Most rows then change no timer.
        let mut after = [EVENT, WALL].map(|clock| before[clock].into_iter().chain(wanted[clock]).min());
        if entry.times.is_empty() && plan.logic.is_empty(&entry.state) {
            (after, entry.timers) = ([None; 2], [None; 2]);
            if !keeps_empty {
                removed = handles.state.remove(out, key)?.and_then(|entry| entry.last);
                added -= 1;
            }
        } else {
            entry.timers = after;
        }
        if L::MATCHES_ROWS {
            handles.counts.add(out, added)?;
        }
        if let Some(end) = removed.filter(|_| L::MATCHES_ROWS) {
            self.history.record(out, key, Span { start: i64::MIN, end, value: () }, |()| true)?;
        }
        if let Some(fixed) = fixed {
            handles.fixed.insert(out, key, fixed)?;
        }
        for clock in [EVENT, WALL].into_iter().filter(|clock| before[*clock] != after[*clock]) {
            if let Some(at) = before[clock] {
                handles.timers[clock].cancel(out, key, Timestamp::from_micros(at))?;
            }
            if let Some(at) = after[clock] {
                handles.timers[clock].set(out, key, Timestamp::from_micros(at))?;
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
        if let Some(late) = self.late.as_mut().filter(|_| !task.late.is_empty()) {
            for (row, time) in task.late.drain(..) {
                late.drop_row(out, (&plan.input, &row), Timestamp::from_micros(time), NEWER_ROW);
            }
        }
        Ok(())
    }

    /// Drops the input row if it is behind a watermark, and its key has seen a newer row. Returns `true` if it did.
    ///
    /// Rows that still wait count as seen, so that the result does not depend on when watermarks arrive.
    fn drop_if_late(&mut self, row: &[Value], time: i64, out: &mut Collector<'_>) -> Stored<bool> {
        let Some(watermark) = self.late.as_mut().map(|late| late.admit(out).micros()) else { return Ok(false) };
        let is_behind = out.is_behind() && time < watermark;
        if !(is_behind || L::MATCHES_ROWS && was_passed(out, time)) {
            return Ok(false);
        }
        self.select_key(row);
        let (key, columns) = (self.key.as_slice(), &self.plan.key);
        let entries = self.handles.counts.get(out)?;
        let is_late = match self.handles.state.get(out, key)? {
            Some(entry) => entry.times.last().copied().max(entry.last) > Some(time),
            // The key's entry may have been removed after a newer row.
            None => is_behind && L::MATCHES_ROWS && entries + 1 >= EMPTY_ENTRIES,
        };
        let has_key = |other: &[Value]| columns.iter().map(|column| &other[*column]).eq(key);
        let is_late = is_late
            || !matches!(self.history.find(out, key, (time, time + 1), |()| true)?, Found::Nothing)
            || is_behind && self.handles.queues.has_newer(out, time, has_key)?;
        if let Some(late) = self.late.as_mut().filter(|_| is_late) {
            late.drop_row(out, (&self.plan.input, row), Timestamp::from_micros(time), NEWER_ROW);
        }
        Ok(is_late)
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

    /// Fills the alert list from the state, and sets the timers of durations that another version has begun. `open`
    /// cannot, because restored or migrated state arrives after it.
    fn review_state(&mut self, out: &mut Collector<'_>) -> Stored {
        let Some(list) = &self.alerts else { return Ok(()) };
        let (plan, task) = (&*self.plan, &mut self.task);
        let mut without_timer = Vec::new();
        self.handles.state.for_each(out, |group, key, entry| {
            plan.logic.open_episodes(&entry.state, &mut task.step(key));
            task.output.chunks_exact(plan.output.len()).for_each(|row| plan.logic.update_list(list, row));
            task.output.clear();

            if plan.lacks_completion_timer(entry, task) {
                without_timer.push((group, key.to_vec()));
            }
        })?;
        list.complete();

        for (group, key) in without_timer {
            out.set_key_group(group);
            self.key = key;
            self.update(out, |_, _, _, _| {})?;
        }
        Ok(())
    }
}

impl<L: Logic> Builtin for OrderedBolt<L> {
    type Spec = (Arc<Plan<L>>, OnError);

    fn declare((plan, on_error): &Self::Spec, streams: &mut Declarer) {
        streams.stream("default", &plan.output).rejected(*on_error);
        streams.value_state::<Entry<L::State>>("values").value_state::<Fixed>("fixed_deadlines");
        memory_tables::declare::<Entry<L::State>>(streams, memory_tables::STATE);
        memory_tables::declare::<Fixed>(streams, "fixed");
        Counts::declare(streams, COUNTS);
        Queues::declare(streams);
        History::<()>::declare(streams);
        if plan.time.is_some() {
            LateRows::declare(streams);
        }
        streams.stored_timers("due", TimeDomain::Event).stored_timers("wall", TimeDomain::Processing);
        memory_tables::declare_timers(streams, "order", TimeDomain::Event);
        memory_tables::declare_timers(streams, "clock", TimeDomain::Processing);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let plan = Arc::clone(&spec.0);
        let timers = [context.stored_timers("due")?, context.stored_timers("wall")?];
        let counts = Counts::open(context, COUNTS)?;
        let state = context.value_state("values")?.compact();
        let fixed = context.value_state("fixed_deadlines")?.compact();
        let queues = Queues::open(context)?;

        let queued = queues.tables;
        context.on_restore(move |old, out| {
            queued.convert(old, out)?;
            memory_tables::move_timers(old, out, "order", timers[EVENT])?;
            memory_tables::move_timers(old, out, "clock", timers[WALL])?;
            memory_tables::move_values(old, out, ("fixed", fixed), |_| 0)?;
            let entries =
                memory_tables::move_values(old, out, (memory_tables::STATE, state), |_| usize::from(L::MATCHES_ROWS))?;
            counts.add(out, entries as i64)
        });

        let task = Task {
            name: context.component().to_string(),
            counter: context.counter(L::COUNTER),
            not_before: plan.silence.map_or(i64::MIN, |it| (context.now() + it.grace).micros()),
            completes_from: context.now().micros() + plan.logic.longest_duration().unwrap_or(0).min(CATCH_UP),
            ..Task::default()
        };

        Ok(Self {
            handles: Handles { state, counts, timers, queues, fixed },
            history: History::open(context, None, 0)?,
            late: plan.time.map(|_| LateRows::new(context)).transpose()?,
            task,
            key: Vec::new(),
            due: DueRows::default(),
            alerts: L::LISTS_ALERTS.then(|| AlertList::new(context, plan.output.clone())),
            has_reviewed: false,
            rebuild: Rebuild::of(context),
            plan,
        })
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        if self.rebuild.is_some() && !self.admit_rebuilt(out)? {
            return Ok(());
        }

        let row = &tuple.values()[..self.plan.input.len()];
        let now = self.task.now.unwrap_or_else(|| self.read_clock(out));
        self.task.now = Some(now);

        match self.plan.time.map_or(Ok(now), |column| event_time(&row[column])) {
            Ok(time) if self.drop_if_late(row, time, out)? => {}
            Ok(time) if !self.plan.wall_clock => self.handles.queues.push(out, time, row)?,
            Ok(time) => {
                self.select_key(row);
                self.update(out, |plan, entry, key, task| plan.arrive(entry, key, row, time, task))?;
            }
            Err(reason) => out.reject(reason),
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let timers = self.handles.timers;
        let fired = [EVENT, WALL].into_iter().find_map(|clock| Some((clock, timers[clock].key(timer)?)));
        let watermark = watermark(out);
        if watermark == i64::MAX && self.plan.stops_at_newest_row() && self.task.end.is_none() {
            self.task.end = self.newest_time(out)?;
        }
        // The key of a timer may have queued rows, which must come before its deadlines.
        self.drain_queue(out, watermark)?;
        // The only other timers are those of the queues.
        let Some((clock, key)) = fired else { return Ok(()) };
        self.key.clear();
        self.key.extend_from_slice(key);
        let now = if clock == WALL { self.read_clock(out).max(timer.at().micros()) } else { watermark };
        self.update(out, |plan, entry, key, task| {
            entry.timers[clock].take_if(|at| *at == timer.at().micros());
            if clock == WALL {
                plan.expire_by_wall_clock(entry, key, now, task);
                plan.fix_deadline(entry, now, task);
            } else {
                plan.advance(entry, key, watermark, task);
            }
        })?;
        if clock == WALL && self.task.fixed.is_some_and(|fixed| now < fixed.due) {
            self.request_checkpoint(out, now);
        }
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.history.sweep(out)?;
        self.flush(out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if !std::mem::replace(&mut self.has_reviewed, true) {
            self.review_state(out)?;
        }
        if self.rebuild.is_some() && out.is_at_barrier() {
            self.end_rebuild(out)?;
        }

        self.task.now = None;
        self.late.iter_mut().for_each(LateRows::report);
        self.task.counter.add(std::mem::take(&mut self.task.count));
        Ok(())
    }
}
