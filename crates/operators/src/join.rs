//! The interval join of two streams. A row is kept until the watermark shows that no match can arrive.

use std::collections::VecDeque;
use std::iter::repeat_n;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{Bolt, BoltContext, Collector, Declarer, LateRows, Result, TimeDomain, Timer, Timestamp, Tuple, Value};
use squall_sql::stage::IntervalJoin;

use crate::history::{Found, History, Span};
use crate::keyed::{self, Keyed, was_passed};
use crate::transform::{Checked, Transformer, all_hold, event_time};

#[derive(Serialize, Deserialize)]
struct Kept {
    time: i64,
    matched: bool,
    row: Box<[Value]>,
}

/// The rows of one key, each side in time order.
#[derive(Default, Serialize, Deserialize)]
struct Sides {
    left: VecDeque<Kept>,
    right: VecDeque<Kept>,
    /// The time of the earliest timer.
    timer: Option<i64>,
}

impl Sides {
    /// Returns the time of a new timer, if the first row to expire needs one.
    fn arm(&mut self, join: &IntervalJoin) -> Option<i64> {
        let left = self.left.front().map(|kept| kept.time + join.upper + 1);
        let right = self.right.front().map(|kept| kept.time - join.lower + 1);
        let next = left.into_iter().chain(right).min().filter(|next| self.timer.is_none_or(|timer| *next < timer))?;
        self.timer = Some(next);
        Some(next)
    }
}

fn between(rows: &VecDeque<Kept>, first: i64, last: i64) -> Range<usize> {
    rows.partition_point(|kept| kept.time < first)..rows.partition_point(|kept| kept.time <= last)
}

pub(crate) struct JoinBolt {
    transformer: Transformer,
    keys: usize,
    join: IntervalJoin,
    keyed: Keyed<Sides>,
    /// The times at which a row would have matched one that idleness has expired, and whether that was a left one.
    history: History<bool>,
    late: Option<LateRows>,
    /// The joined rows of the current call, one after another.
    joined: Vec<Value>,
    /// The positions of the current row's matches.
    matches: Vec<usize>,
}

impl JoinBolt {
    pub fn new(transformer: Transformer, keys: usize, join: IntervalJoin, keep_closed: Option<Duration>) -> Self {
        let (keyed, history) = (Keyed::default(), History::new(keep_closed, join.upper - join.lower));
        Self { transformer, keys, join, keyed, history, late: None, joined: Vec::new(), matches: Vec::new() }
    }

    /// Returns the reason why a row is late, if it is.
    fn lateness(&mut self, key: &[Value], is_left: bool, time: i64, out: &mut Collector<'_>) -> Option<String> {
        if time < self.late.as_mut()?.admit(out).micros() {
            return Some(format!("the watermark has passed its event time {}", Timestamp::from_micros(time)));
        }
        let may_have_missed = was_passed(out, time)
            && !matches!(
                self.history.find(out, key, (time, time + 1), |was_left| *was_left != is_left),
                Found::Nothing
            );
        may_have_missed.then(|| "a row that it could have matched expired while its input was idle".to_owned())
    }

    /// Joins a row with the other side and keeps it. An error in a condition rejects only that pair.
    fn add(&mut self, key: &[Value], is_left: bool, time: i64, row: &[Value], out: &mut Collector<'_>) -> Checked {
        let join = &self.join;
        if key.iter().any(Value::is_null) {
            if is_left && join.outer {
                self.joined.extend(row.iter().cloned().chain(repeat_n(Value::Null, join.right_width)));
            }
            return Ok(());
        }
        let sides = self.keyed.state(out).get_or_default(key);
        let (own, other, first, last) = if is_left {
            (&mut sides.left, &mut sides.right, time + join.lower, time + join.upper)
        } else {
            (&mut sides.right, &mut sides.left, time - join.upper, time - join.lower)
        };
        self.matches.clear();
        let mut failed = Vec::new();
        for position in between(other, first, last) {
            let (start, candidate) = (self.joined.len(), &*other[position].row);
            let (left, right) = if is_left { (row, candidate) } else { (candidate, row) };
            self.joined.extend(left.iter().chain(right).cloned());
            match all_hold(&join.conditions, &self.joined[start..]) {
                Ok(true) => self.matches.push(position),
                Ok(false) => self.joined.truncate(start),
                Err(reason) => failed.push((self.joined.split_off(start), reason)),
            }
        }
        self.matches.iter().for_each(|position| other[*position].matched = true);
        let kept = Kept { time, matched: !self.matches.is_empty(), row: row.into() };
        own.insert(own.partition_point(|kept| kept.time <= time), kept);
        if let Some(at) = sides.arm(join) {
            self.keyed.set_timer(out, key, at);
        }
        failed.iter().for_each(|(pair, reason)| self.transformer.reject(pair, reason, out));
        Ok(())
    }

    fn emit(&mut self, out: &mut Collector<'_>) {
        for row in self.joined.chunks(self.join.left_width + self.join.right_width) {
            self.transformer.emit(row, out);
        }
    }
}

impl Bolt for JoinBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
        LateRows::declare(streams);
        self.keyed.declare(streams, TimeDomain::Event);
        self.history.declare(streams);
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.keyed.prepare(context)?;
        self.history.prepare(context)?;
        self.late = Some(LateRows::new(context)?);
        self.transformer.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (key, rest) = tuple.values().split_at(self.keys);
        let (is_left, row) = (rest[0] == Value::Bool(true), &rest[2..]);
        self.joined.clear();
        let (time, first) = (event_time(&rest[1]), if is_left { 0 } else { self.join.left_width });
        if let Ok(time) = time
            && let Some(reason) = self.lateness(key, is_left, time, out)
            && let Some(late) = &mut self.late
        {
            late.drop_row(out, (&self.transformer.input()[first..], row), Timestamp::from_micros(time), &reason);
            return Ok(());
        }
        match time.and_then(|time| self.add(key, is_left, time, row, out)) {
            Ok(()) => self.emit(out),
            Err(reason) => out.reject_row(&self.transformer.input()[first..], row, reason),
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let ((key, at), watermark, join) = (self.keyed.fired(timer)?, keyed::watermark(out), &self.join);
        let (floor, mut expired) = (out.watermark_floor().map_or(i64::MAX, Timestamp::micros), Vec::new());
        let mut expire = |first: i64, last: i64, value| {
            expired.extend((last >= floor).then_some(Span { start: first, end: last + 1, value }));
        };
        // A timer that an earlier one replaced is ignored.
        let Some(sides) = self.keyed.state(out).get_mut(key).filter(|sides| sides.timer == Some(at)) else {
            return Ok(());
        };
        self.joined.clear();
        while let Some(kept) = sides.left.pop_front_if(|kept| kept.time + join.upper < watermark) {
            expire(kept.time + join.lower, kept.time + join.upper, true);
            if join.outer && !kept.matched {
                self.joined.extend(kept.row.into_iter().chain(repeat_n(Value::Null, join.right_width)));
            }
        }
        while let Some(kept) = sides.right.pop_front_if(|kept| kept.time - join.lower < watermark) {
            expire(kept.time - join.upper, kept.time - join.lower, false);
        }
        sides.timer = None;
        match sides.arm(join) {
            Some(at) => self.keyed.set_timer(out, key, at),
            None => drop(self.keyed.state(out).remove(key)),
        }
        for span in expired {
            let is_left = span.value;
            self.history.record(out, key, span, |was_left| *was_left == is_left);
        }
        self.emit(out);
        Ok(())
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        self.late.iter_mut().for_each(LateRows::report);
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.history.sweep(out);
        Ok(())
    }

    /// A result carries the time of a kept row, which can be this far behind the watermark.
    fn watermark_delay(&self) -> Duration {
        Duration::from_micros(self.join.upper.max(-self.join.lower).max(0).unsigned_abs())
    }
}
