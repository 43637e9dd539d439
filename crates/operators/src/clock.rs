//! The operators of a filter that follows the clock.
//!
//! Each distinct row has one entry and at most one timer. Whether a change reaches the result is decided by the entry,
//! and never by the clock, so a row is removed once even if the clock steps back. The runtime fires a few timers at a
//! time, so barriers pass while a backlog of them is worked off.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall::metrics::Counter;
use squall::{
    BoltContext, Collector, Declarer, Result, StoredTimers, TimeDomain, Timer, Timestamp, Tuple, Value, ValueState,
};
use squall_component::api::BoltContextExt as _;
use squall_sql::physical::{ClockFilter, Stay};

use crate::builtin::Builtin;
use crate::changes::{Output, split_weight};
use crate::setup::Planned;

/// The counter of the rows whose whole stay had passed when their timer fired, so that no reader has seen them.
const MISSED_ROWS: &str = "missed_rows";

/// Timers are rounded up to this many microseconds, so that a steady stream wakes a task once a second.
const RESOLUTION: i64 = 1_000_000;
/// The most copies of a row that one timer emits to a stream without weights.
const MAX_COPIES: i64 = 1_024;

/// A clock for recorded input. It stands still while the input is read, and can move once when that ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoppedClock {
    /// The time while the input is read.
    pub now: Timestamp,
    /// The time at the end of the input.
    pub until: Timestamp,
}

impl StoppedClock {
    /// Creates a clock that does not move.
    pub fn at(now: Timestamp) -> Self {
        Self { now, until: now }
    }
}

/// Reads the time once between two flushes.
struct Clock {
    stopped: Option<StoppedClock>,
    cached: Option<Timestamp>,
}

impl Clock {
    fn now(&mut self, out: &Collector<'_>) -> i64 {
        match self.stopped {
            Some(clock) => clock.now.micros(),
            None => self.cached.get_or_insert_with(|| out.now()).micros(),
        }
    }
}

/// Splits an input tuple into its row and its weight.
fn read<'a>(tuple: &'a Tuple<'_>, output: &Output) -> Result<(&'a [Value], i64), &'static str> {
    if output.node().input.is_retract() { split_weight(tuple.values()) } else { Ok((tuple.values(), 1)) }
}

/// Drops the rows that have already left.
///
/// Its clock can differ from that of the [`ClockBolt`]. A row whose removal it drops still leaves by its timer, and a
/// removal whose row it has dropped has no effect.
pub(crate) struct DropPastBolt {
    filter: ClockFilter,
    clock: Clock,
    output: Output,
}

impl Builtin for DropPastBolt {
    type Spec = Planned<(ClockFilter, Option<StoppedClock>)>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let (filter, stopped) = spec.shape.clone();
        Ok(Self { filter, clock: Clock { stopped, cached: None }, output: Output::open(&spec.setup, context)? })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, weight) = read(tuple, &self.output)?;
        let now = self.clock.now(out);

        if self.filter.stay(row).is_some_and(|stay| !stay.is_over(now)) {
            self.output.emit(row, weight, out);
        }
        Ok(())
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        self.clock.cached = None;
        Ok(())
    }
}

/// The state of one distinct row.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Entry {
    /// It is negative if a removal has overtaken its row.
    copies: i64,
    has_entered: bool,
}

impl Entry {
    /// Returns the number of copies in the result.
    fn shown(self) -> i64 {
        if self.has_entered { self.copies.max(0) } else { 0 }
    }

    /// Returns the time of the timer for the row's next change.
    fn due(self, stay: Stay) -> Option<Timestamp> {
        let micros = if self.has_entered { stay.leaves? } else { stay.enters };
        Some(Timestamp::from_micros(micros.saturating_add((RESOLUTION - micros.rem_euclid(RESOLUTION)) % RESOLUTION)))
    }
}

/// Emits each row when it enters, and removes it when it leaves.
pub(crate) struct ClockBolt {
    filter: ClockFilter,
    clock: Clock,
    rows: ValueState<Entry>,
    timers: StoredTimers,
    output: Output,
    missed: Counter,
}

impl ClockBolt {
    /// Returns `true` if nothing can remove a row, so that it is forgotten when it enters.
    fn is_queue(&self) -> bool {
        self.output.node().output.is_append()
    }

    fn store(&mut self, row: &[Value], entry: Entry, stay: Stay, out: &mut Collector<'_>) -> Result {
        self.rows.insert(out, row, entry)?;

        if let Some(due) = entry.due(stay).filter(|_| self.clock.stopped.is_none()) {
            self.timers.set(out, row, due)?;
        }
        Ok(())
    }

    /// Makes the change of a stored row that is due at the time `now`. Its timer must no longer be set.
    fn advance(&mut self, row: &[Value], now: i64, out: &mut Collector<'_>) -> Result {
        let Some(stay) = self.filter.stay(row).filter(|stay| stay.enters <= now) else { return Ok(()) };
        let Some(entry) = self.rows.remove(out, row)? else { return Ok(()) };

        if stay.is_over(now) {
            if !entry.has_entered {
                self.missed.add(entry.copies.max(0).unsigned_abs());
            }
            self.output.emit(row, -entry.shown(), out);
            return Ok(());
        }

        if !self.is_queue() {
            let entered = Entry { has_entered: true, ..entry };
            self.output.emit(row, entered.shown() - entry.shown(), out);
            return self.store(row, entered, stay, out);
        }

        let piece = if self.clock.stopped.is_some() { entry.copies } else { entry.copies.min(MAX_COPIES) };
        self.output.emit(row, piece, out);
        if piece < entry.copies {
            self.store(row, Entry { copies: entry.copies - piece, ..entry }, stay, out)?;
        }
        Ok(())
    }
}

impl Builtin for ClockBolt {
    type Spec = Planned<(ClockFilter, Option<StoppedClock>)>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
        streams.value_state::<Entry>("rows").stored_timers("due", TimeDomain::Processing);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let (filter, stopped) = spec.shape.clone();
        // An operator empties the targets of an inactive pipeline before a reset.
        context.hints().pauses_timers = true;

        Ok(Self {
            filter,
            clock: Clock { stopped, cached: None },
            rows: context.value_state("rows")?.compact(),
            timers: context.stored_timers("due")?,
            output: Output::open(&spec.setup, context)?,
            missed: context.counter(MISSED_ROWS),
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, weight) = read(tuple, &self.output)?;
        let Some(stay) = self.filter.stay(row).filter(|_| weight != 0) else { return Ok(()) };

        if let Some(entry) = self.rows.get_mut(out, row)? {
            let before = *entry;
            entry.copies = entry.copies.saturating_add(weight);
            let after = *entry;

            self.output.emit(row, after.shown() - before.shown(), out);
            if after.copies == 0 {
                self.rows.remove(out, row)?;
                if let Some(due) = after.due(stay) {
                    self.timers.cancel(out, row, due)?;
                }
            }
            return Ok(());
        }

        let now = self.clock.now(out);
        if stay.is_over(now) {
            return Ok(());
        }

        let entry = Entry { copies: weight, has_entered: stay.enters <= now };
        self.output.emit(row, entry.shown(), out);
        if entry.has_entered && self.is_queue() { Ok(()) } else { self.store(row, entry, stay, out) }
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let row = self.timers.key(timer).ok_or("unknown timer")?;
        let now = self.clock.now(out).max(timer.at().micros());

        self.advance(row, now, out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.clock.cached = None;
        self.output.flush(out);
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if let Some(clock) = self.clock.stopped.filter(|clock| watermark == Timestamp::MAX && clock.now < clock.until) {
            let mut stored = Vec::new();
            self.rows.for_each(out, |group, row, _| stored.push((group, row.to_vec())))?;

            for (group, row) in stored {
                out.set_key_group(group);
                self.advance(&row, clock.until.micros(), out)?;
            }
        }

        self.flush(out)
    }
}
