//! The bolt of a window that closes although its rows have no event time.
//!
//! Rows that only append go straight to their accumulators. Rows that can be removed are stored, and are aggregated when
//! their window closes, so any aggregate works. A removal after that changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall::{
    BoltContext, Collector, Declarer, LateRows, MapState, Result, SortKey, StoredTimers, TimeDomain, Timer, Timestamp,
    Tuple, Value, ValueState,
};
use squall_component::api::BoltContextExt as _;
use squall_sql::physical::{Accumulator, Aggregation, HeldBounds, HeldWindow, WindowClock};

use crate::builtin::Builtin;
use crate::changes::split_weight;
use crate::setup::Planned;
use crate::transform::{Transformer, event_time, timestamp};

/// The number of a window's rows that are read at a time.
const PAGE: usize = 1_024;

/// The open windows of one key, by their ID. That is the end of a window, or the start of a session. Each has one timer.
type Open = BTreeMap<i64, Vec<Accumulator>>;

pub(crate) struct HeldWindowBolt {
    transformer: Transformer,
    shape: HeldWindow,
    windows: ValueState<Open>,
    /// The end of each key's open session.
    session_ends: ValueState<i64>,
    /// The end of the last window that the watermark has closed in each key group. Its key is empty.
    closed_ends: ValueState<i64>,
    /// The copies of each row that can be removed. The sort key is the window's ID, and the row without its key.
    rows: MapState<i64>,
    timers: StoredTimers,
    /// `None` for processing time.
    late: Option<LateRows>,
    /// The end of the last window that has closed. A clock that steps back must not open it again.
    closed: i64,
}

fn update(aggregation: &Aggregation, accumulators: &mut [Accumulator], arguments: &[Value]) {
    for ((call, accumulator), argument) in aggregation.aggregates.iter().zip(accumulators).zip(arguments) {
        accumulator.update(argument);
        call.discard_excess(accumulator);
    }
}

/// Returns the ends of the windows that contain `time`, in ascending order. A session has no fixed end.
fn fixed_ends(bounds: HeldBounds, time: i64) -> impl Iterator<Item = i64> {
    let (first, last, step) = match bounds {
        HeldBounds::Fixed(window) => (window.first_end(time), time + window.size, window.slide),
        HeldBounds::Cumulate { step, size } => {
            (time - time.rem_euclid(step) + step, time - time.rem_euclid(size) + size, step)
        }
        HeldBounds::Session { gap } => (time + gap, time, gap),
    };
    std::iter::successors(Some(first), move |end| Some(end + step)).take_while(move |end| *end <= last)
}

impl HeldWindowBolt {
    fn has_removals(&self) -> bool {
        self.transformer.setup().node.input.is_retract()
    }

    /// Applies a change to one window. `row` has the time, the arguments and the columns that identify it.
    /// Returns `true` if that opens the window.
    fn change(&self, key: &[Value], id: i64, row: &[Value], weight: i64, out: &mut Collector<'_>) -> Result<bool> {
        let aggregation = &self.shape.aggregation;
        let windows = self.windows.get_or_insert_with(out, key, Open::new)?;
        let is_new = !windows.contains_key(&id);
        let accumulators = windows.entry(id).or_insert_with(|| aggregation.start().collect());

        if self.has_removals() {
            let sort = SortKey::new().int(id).values(row);
            match self.rows.get(out, key, &sort)?.unwrap_or(0) + weight {
                0 => _ = self.rows.remove(out, key, &sort)?,
                copies => self.rows.insert(out, key, &sort, &copies)?,
            }
        } else {
            update(aggregation, accumulators, &row[1..]);
        }
        Ok(is_new)
    }

    /// Applies a change to the window that ends at `end`.
    fn apply(&self, key: &[Value], end: i64, row: &[Value], weight: i64, out: &mut Collector<'_>) -> Result {
        if self.change(key, end, row, weight, out)? {
            self.timers.set(out, key, Timestamp::from_micros(end))?;
        }
        Ok(())
    }

    /// Makes the session of a key last until `gap` after `now`, and returns its ID. As in Flink, a removal does so too.
    fn extend_session(&mut self, key: &[Value], now: i64, gap: i64, out: &mut Collector<'_>) -> Result<i64> {
        if let Some(end) = self.session_ends.get(out, key)?.copied() {
            self.timers.cancel(out, key, Timestamp::from_micros(end))?;
            // The timer can be due, but not have fired yet.
            if end <= now {
                self.close(key, end, out)?;
            }
        }

        // After a restore, the clock can be behind that of the earlier task.
        let start = self.windows.get(out, key)?.and_then(|open| open.keys().next().copied()).unwrap_or(now);
        let end = now.max(start) + gap;
        self.session_ends.insert(out, key, end)?;
        self.timers.set(out, key, Timestamp::from_micros(end))?;
        Ok(start)
    }

    /// Moves the stored rows of a window to its accumulators. Returns `false` if all its rows were removed.
    fn drain(&self, key: &[Value], id: i64, into: &mut [Accumulator], out: &mut Collector<'_>) -> Result<bool> {
        let mut has_rows = false;

        loop {
            let page = self.rows.scan(out, key, SortKey::new().int(id)..SortKey::new().int(id + 1), PAGE)?;
            for (sort, copies) in &page {
                let mut reader = sort.reader();
                reader.int();
                let row = Vec::from_iter(std::iter::from_fn(|| reader.value()));

                // A negative number is the removal of a row that an earlier window has counted.
                for _ in 0..*copies {
                    update(&self.shape.aggregation, into, &row[1..]);
                    has_rows = true;
                }
                self.rows.remove(out, key, sort)?;
            }

            if page.len() < PAGE {
                return Ok(has_rows);
            }
        }
    }

    fn closed_end(&self, out: &mut Collector<'_>) -> Result<i64> {
        Ok(self.closed_ends.get(out, &[])?.copied().unwrap_or(i64::MIN))
    }

    fn close(&mut self, key: &[Value], end: i64, out: &mut Collector<'_>) -> Result {
        self.closed = self.closed.max(end);
        if self.late.is_some() && self.closed_end(out)? < end {
            self.closed_ends.insert(out, &[], end)?;
        }

        let Some(mut windows) = self.windows.remove(out, key)? else { return Ok(()) };
        let (id, start) = match self.shape.bounds {
            HeldBounds::Fixed(window) => (end, end - window.size),
            HeldBounds::Cumulate { size, .. } => (end, end - 1 - (end - 1).rem_euclid(size)),
            HeldBounds::Session { .. } => {
                self.session_ends.remove(out, key)?;
                let start = windows.keys().next().copied().unwrap_or(end);
                (start, start)
            }
        };

        let closing = windows.remove(&id);
        if !windows.is_empty() {
            self.windows.insert(out, key, windows)?;
        }

        let Some(mut accumulators) = closing else { return Ok(()) };
        if self.has_removals() && !self.drain(key, id, &mut accumulators, out)? {
            return Ok(());
        }

        let mut result = key.to_vec();
        result.extend([start, end, end - 1].map(timestamp));
        match self.shape.aggregation.finish(&accumulators, &mut result) {
            Ok(()) => self.transformer.emit(&result, out),
            Err(error) => self.transformer.reject(&result, &error.to_string(), out),
        }
        Ok(())
    }
}

impl Builtin for HeldWindowBolt {
    type Spec = Planned<HeldWindow>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);

        let domain = match spec.shape.clock {
            WindowClock::Watermark => {
                LateRows::declare(streams);
                TimeDomain::Event
            }
            WindowClock::Processing => TimeDomain::Processing,
        };
        streams.value_state::<Open>("windows").map_state::<i64>("rows").stored_timers("ends", domain);
        streams.value_state::<i64>("session_ends").value_state::<i64>("closed_ends");
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let mut late = None;
        match spec.shape.clock {
            WindowClock::Watermark => late = Some(LateRows::new(context)?),
            // An inactive pipeline must not write.
            WindowClock::Processing => context.hints().pauses_timers = true,
        }

        Ok(Self {
            transformer: Transformer::open(&spec.setup, context)?,
            shape: spec.shape.clone(),
            windows: context.value_state("windows")?.compact(),
            session_ends: context.value_state("session_ends")?.compact(),
            closed_ends: context.value_state("closed_ends")?.compact(),
            rows: context.map_state("rows")?.compact(),
            timers: context.stored_timers("ends")?,
            late,
            closed: i64::MIN,
        })
    }

    fn emits_on_event_timers(&self) -> bool {
        self.shape.clock == WindowClock::Watermark
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (values, weight) = if self.has_removals() { split_weight(tuple.values())? } else { (tuple.values(), 1) };
        let (key, row) = values.split_at(self.shape.aggregation.keys);

        // The watermark can go back after idleness, but an emitted result is final.
        let closed_end = if self.late.is_some() { self.closed_end(out)? } else { i64::MIN };

        let Some(late) = &mut self.late else {
            let now = out.now().micros().max(self.closed);
            if let HeldBounds::Session { gap } = self.shape.bounds {
                let id = self.extend_session(key, now, gap, out)?;
                return self.change(key, id, row, weight, out).map(drop);
            }

            for end in fixed_ends(self.shape.bounds, now) {
                self.apply(key, end, row, weight, out)?;
            }
            return Ok(());
        };

        let watermark = late.admit(out).micros().max(closed_end);
        let time = event_time(&row[0])?;
        if weight > 0 && fixed_ends(self.shape.bounds, time).next().is_some_and(|end| end <= watermark) {
            let fields = &self.transformer.input()[..key.len()];
            late.drop_row(out, (fields, key), Timestamp::from_micros(time), "its window has closed");
        }

        for end in fixed_ends(self.shape.bounds, time).filter(|end| *end > watermark) {
            self.apply(key, end, row, weight, out)?;
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let key = self.timers.key(timer).ok_or("unknown timer")?;
        self.close(key, timer.at().micros(), out)
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        if let Some(late) = &mut self.late {
            late.report();
        }
        Ok(())
    }

    /// The end of input closes the windows that the clock has not.
    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark != Timestamp::MAX {
            return Ok(());
        }

        let mut open = Vec::new();
        if matches!(self.shape.bounds, HeldBounds::Session { .. }) {
            self.session_ends.for_each(out, |group, key, end| open.push((*end, group, key.to_vec())))?;
        } else {
            self.windows.for_each(out, |group, key, windows| {
                open.extend(windows.keys().map(|end| (*end, group, key.to_vec())));
            })?;
        }
        open.sort_by_key(|(end, ..)| *end);

        for (end, group, key) in open {
            out.set_key_group(group);
            self.timers.cancel(out, &key, Timestamp::from_micros(end))?;
            self.close(&key, end, out)?;
        }
        Ok(())
    }
}
