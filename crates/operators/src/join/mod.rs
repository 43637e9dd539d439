//! The interval join of two streams. A row is kept until the watermark shows that no match can arrive.

mod append;
mod decoded;
mod page;
mod recent;
mod sides;

use std::hash::BuildHasher as _;
use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::DefaultHashBuilder;
use squall::{
    BoltContext, Collector, Declarer, LateRows, MapState, Result, Scope, StateStore, TimeDomain, Timer, Timestamp,
    Tuple, Value,
};
use squall_sql::physical::IntervalJoin;

pub(crate) use self::append::AppendJoinBolt;
use self::page::Page;
use self::recent::{Number, Recent};
use self::sides::{FullPages, LEFT, OPEN, RIGHT, Sides};
use crate::builtin::Builtin;
use crate::decoder::{Decoder, decode};
use crate::history::{Found, History, Span};
use crate::keyed::{self, Keyed, Stored, was_passed};
use crate::memory_tables;
use crate::setup::Planned;
use crate::transform::{Transformer, all_hold, event_time};
use crate::values::append;

pub(crate) const DECODERS: &[Decoder] = &[decode::<Sides>, decode::<Page>];

/// If a search passes more recent rows than this, they move to the state store, which orders a key's rows by time.
const MAX_PASSED: usize = 256;

/// Returns the first and the last time of the rows that a row can match.
fn partners(join: &IntervalJoin, side: usize, time: i64) -> (i64, i64) {
    if side == LEFT { (time + join.lower, time + join.upper) } else { (time - join.upper, time - join.lower) }
}

/// Returns the time of the timer at which a row expires.
fn expiry(join: &IntervalJoin, side: usize, time: i64) -> i64 {
    partners(join, side, time).1 + 1
}

/// Returns the times before which a side's rows have expired by the watermark's floor, and by the watermark.
fn expired_times(join: &IntervalJoin, side: usize, out: &Collector<'_>) -> (i64, i64) {
    let (reach, floor) = (partners(join, side, 0).1, out.watermark_floor().map_or(i64::MAX, Timestamp::micros));
    (floor.saturating_sub(reach), keyed::watermark(out).saturating_sub(reach))
}

/// Converts a key group of release 0.2.0, which kept all rows of a key in one value.
fn convert(old: &mut StateStore, out: &mut impl Scope, keyed: Keyed<Sides>, pages: MapState<Page>) -> Stored {
    for (key, memory_tables::Sides { left, right, timer }) in memory_tables::take(old, out, memory_tables::STATE)? {
        let mut sides = Sides::with_timer(timer);
        for (side, kept) in [(LEFT, left), (RIGHT, right)] {
            for memory_tables::Kept { time, matched, row } in kept {
                let full = sides.push(side, (time, matched), &row).expect("a decoded row can be encoded");
                full.iter().try_for_each(|(sort, page)| pages.insert(out, &key, sort, page))?;
            }
        }
        keyed.values().insert(out, &key, sides)?;
    }
    memory_tables::move_timers(old, out, memory_tables::TIMERS, keyed.timers())
}

/// The results of the current call.
#[derive(Default)]
struct Joined {
    /// The rows, one after another.
    values: Vec<Value>,
    /// For each row, the time and the page of its kept part, and its start in `values`. Rows are emitted in this order.
    order: Vec<(i64, i64, usize)>,
    /// The pairs for which a condition has failed, with the reasons.
    failed: Vec<(Vec<Value>, String)>,
}

impl Joined {
    fn clear(&mut self) {
        self.values.clear();
        self.order.clear();
        self.failed.clear();
    }

    /// Joins a row of `side` with a kept row, whose values `append_kept` appends. Returns `true` if they match.
    #[inline]
    fn pair(
        &mut self,
        join: &IntervalJoin,
        (side, row): (usize, &[Value]),
        (time, number): (i64, i64),
        append_kept: impl FnOnce(&mut Vec<Value>) -> std::result::Result<(), page::DecodeError>,
    ) -> Result<bool> {
        let (start, (before, after)) = (self.values.len(), if side == LEFT { (row, &[][..]) } else { (&[][..], row) });
        append(&mut self.values, before);
        append_kept(&mut self.values)?;
        append(&mut self.values, after);
        let holds = all_hold(&join.conditions, &self.values[start..]);
        let is_match = holds == Ok(true);
        match holds {
            Ok(true) => self.order.push((time, number, start)),
            Ok(false) => self.values.truncate(start),
            Err(reason) => self.failed.push((self.values.split_off(start), reason)),
        }
        Ok(is_match)
    }

    /// Joins a row of `side` with a page of the other side. Returns `true` if it has marked a kept row as matched.
    fn probe(
        &mut self,
        join: &IntervalJoin,
        (side, time, row): (usize, i64, &[Value]),
        (number, page): (i64, &mut Page),
    ) -> Result<bool> {
        let ((first, last), mut newly_matched) = (partners(join, side, time), Vec::new());
        for kept in page.rows().filter(|kept| (first..=last).contains(&kept.time)) {
            let is_match = self.pair(join, (side, row), (kept.time, number), |values| kept.decode(values))?;
            newly_matched.extend((is_match && join.outer && side == RIGHT && !kept.matched).then_some(kept.offset));
        }
        newly_matched.iter().for_each(|offset| page.set_matched(*offset));
        Ok(!newly_matched.is_empty())
    }

    /// Adds the left rows of a page that are before `time` and have no match.
    fn add_unmatched(&mut self, join: &IntervalJoin, time: i64, (number, page): (i64, &Page)) -> Result {
        for kept in page.rows().filter(|kept| kept.time < time && !kept.matched) {
            self.order.push((kept.time, number, self.values.len()));
            kept.decode(&mut self.values)?;
            self.values.extend(repeat_n(Value::Null, join.right_width));
        }
        Ok(())
    }
}

pub(crate) struct JoinBolt {
    transformer: Transformer,
    keys: usize,
    join: IntervalJoin,
    keyed: Keyed<Sides>,
    pages: MapState<Page>,
    /// The times at which a row would have matched one that idleness has expired, and whether that was a left one.
    history: History<bool>,
    late: LateRows,
    joined: Joined,
    /// The rows of each side that are not stored yet. Only an inner join under checkpoints has any, because it emits
    /// nothing when a row expires, and its state is read only at barriers.
    recent: Option<[Recent; 2]>,
    hasher: DefaultHashBuilder,
    found: Vec<(Number, i64)>,
}

impl JoinBolt {
    /// Returns the reason why a row is late, if it is.
    fn lateness(&mut self, key: &[Value], is_left: bool, time: i64, out: &mut Collector<'_>) -> Stored<Option<String>> {
        if time < self.late.admit(out).micros() {
            return Ok(Some(format!("the watermark has passed its event time {}", Timestamp::from_micros(time))));
        }
        let may_have_missed = was_passed(out, time)
            && !matches!(
                self.history.find(out, key, (time, time + 1), |was_left| *was_left != is_left)?,
                Found::Nothing
            );
        Ok(may_have_missed.then(|| "a row that it could have matched expired while its input was idle".to_owned()))
    }

    /// Joins a row with the other side and keeps it. An error in a condition rejects only that pair.
    fn add(&mut self, key: &[Value], is_left: bool, time: i64, row: &[Value], out: &mut Collector<'_>) -> Result {
        let (join, joined, map) = (&self.join, &mut self.joined, self.pages);
        if key.iter().any(Value::is_null) {
            if is_left && join.outer {
                joined.order.push((time, OPEN, 0));
                joined.values.extend(row.iter().cloned().chain(repeat_n(Value::Null, join.right_width)));
            }
            return Ok(());
        }
        let (values, (own, other)) = (self.keyed.values(), if is_left { (LEFT, RIGHT) } else { (RIGHT, LEFT) });
        let times = partners(join, own, time);
        if (self.recent.is_none() || values.may_contain(out, key)?)
            && let Some(sides) = values.get_mut(out, key)?
        {
            joined.probe(join, (own, time, row), (OPEN, &mut sides.sides[other].open))?;
            if let Some(times) = sides.sides[other].full.and_then(|full| full.overlapping(times)) {
                let pages = FullPages { map, key, side: other };
                pages.visit(times, out, |number, page, _| joined.probe(join, (own, time, row), (number, page)))?;
            }
        }
        let Some(recent) = &mut self.recent else {
            let is_matched = !joined.order.is_empty();
            return self.store((own, key), (time, is_matched), row, out);
        };
        let (hash, group) = (self.hasher.hash_one(key), out.key_group());
        let passed = recent[other].find(hash, key, times, &mut self.found);
        for (number, time) in self.found.iter().rev() {
            joined.pair(join, (own, row), (*time, OPEN), |values| {
                append(values, recent[other].values(*number).skip(key.len()));
                Ok(())
            })?;
        }
        recent[own].push((group, hash), key, time, row);
        if passed > MAX_PASSED || recent[own].is_full() {
            self.store_recent(out, |side, recent| recent.is_full() || side == other && passed > MAX_PASSED)?;
            out.set_key_group(group);
        }
        Ok(())
    }

    /// Adds a row to the state store.
    fn store(
        &self,
        (side, key): (usize, &[Value]),
        kept: (i64, bool),
        row: &[Value],
        out: &mut Collector<'_>,
    ) -> Result {
        let sides = self.keyed.values().get_or_insert_with(out, key, Sides::default)?;
        let (full, due) = (sides.push(side, kept, row)?, expiry(&self.join, side, kept.0));
        if sides.arm(due) {
            self.keyed.set_timer(out, key, due)?;
        }
        let map = self.pages;
        Ok(full.iter().try_for_each(|(sort, page)| map.insert_new(out, key, sort, page))?)
    }

    /// Moves each side's oldest recent rows to the state store while `is_due` holds.
    fn store_recent(&mut self, out: &mut Collector<'_>, is_due: impl Fn(usize, &Recent) -> bool) -> Result {
        let mut values = Vec::new();
        for side in [LEFT, RIGHT] {
            while let Some(recent) = self.recent.as_mut().map(|it| &mut it[side]).filter(|it| is_due(side, it))
                && let Some((group, time)) = recent.pop(&mut values)
            {
                let (key, row) = values.split_at(self.keys);
                out.set_key_group(group);
                self.store((side, key), (time, false), row, out)?;
            }
        }
        Ok(())
    }

    /// Removes the recent rows that nothing can match any more, up to the first that something can.
    fn expire_recent(&mut self, out: &mut Collector<'_>) -> Result {
        let mut values = Vec::new();
        for side in [LEFT, RIGHT] {
            let (since, until) = expired_times(&self.join, side, out);
            self.recent.iter_mut().for_each(|recent| recent[side].discard_before(since.min(until)));
            while let Some(recent) = self.recent.as_mut().map(|it| &mut it[side])
                && recent.first_time().is_some_and(|time| time < until)
                && let Some((group, time)) = recent.pop(&mut values)
            {
                if time >= since {
                    out.set_key_group(group);
                    self.remember((side, &values[..self.keys]), time, out)?;
                }
            }
        }
        Ok(())
    }

    /// Records an expired row that could still match if the watermark goes back.
    fn remember(&mut self, (side, key): (usize, &[Value]), time: i64, out: &mut Collector<'_>) -> Result {
        let ((start, last), value) = (partners(&self.join, side, time), side == LEFT);
        self.history.record(out, key, Span { start, end: last + 1, value }, |was_left| *was_left == value)?;
        Ok(())
    }

    /// Removes the rows of a key that nothing can match any more, if `at` is the time of its timer.
    fn expire(&mut self, key: &[Value], at: i64, out: &mut Collector<'_>) -> Result {
        let (join, values, map) = (&self.join, self.keyed.values(), self.pages);
        let expired = [LEFT, RIGHT].map(|side| expired_times(join, side, out));
        // A timer that an earlier one replaced is ignored.
        let Some(mut sides) = values.get_mut(out, key)?.filter(|sides| sides.timer == Some(at)) else { return Ok(()) };
        // These are the expired rows that could still match if the watermark goes back.
        let (mut next, mut remembered) = (None, Vec::new());
        for side in [LEFT, RIGHT] {
            let (since, until) = expired[side];
            let mut visit = |number: i64, page: &Page| -> Result {
                if since < until {
                    let rows = page.rows().filter(|kept| (since..until).contains(&kept.time));
                    remembered.extend(rows.map(|kept| (side, kept.time)));
                }
                if side == LEFT && join.outer { self.joined.add_unmatched(join, until, (number, page)) } else { Ok(()) }
            };
            if let Some(full) = sides.sides[side].full.filter(|full| full.oldest < until) {
                let full = FullPages { map, key, side }.remove_before((full, until), out, &mut visit)?;
                sides = values.get_or_insert_with(out, key, Sides::default)?;
                sides.sides[side].full = full;
            }
            let own = &mut sides.sides[side];
            visit(OPEN, &own.open)?;
            let oldest = own.open.remove_before(until).into_iter().chain(own.full.map(|full| full.oldest));
            next = oldest.map(|time| expiry(join, side, time)).chain(next).min();
        }
        sides.timer = next;
        match next {
            Some(at) => self.keyed.set_timer(out, key, at)?,
            None => drop(values.remove(out, key)?),
        }
        remembered.sort_unstable();
        remembered.into_iter().try_for_each(|(side, time)| self.remember((side, key), time, out))
    }

    fn emit(&mut self, out: &mut Collector<'_>) {
        let Joined { values, order, failed } = &mut self.joined;
        failed.iter().for_each(|(pair, reason)| self.transformer.reject(pair, reason, out));
        order.sort_unstable();
        for (_, _, start) in order {
            self.transformer.emit(&values[*start..][..self.join.left_width + self.join.right_width], out);
        }
    }
}

impl Builtin for JoinBolt {
    type Spec = Planned<IntervalJoin>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
        LateRows::declare(streams);
        Keyed::<Sides>::declare::<memory_tables::Sides>(streams, TimeDomain::Event);
        streams.map_state::<Page>("pages");
        History::<bool>::declare(streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Planned { setup, shape: join } = &**spec;
        let keyed = Keyed::open(context)?;
        let pages = context.map_state("pages")?.compact();
        context.on_restore(move |old, out| convert(old, out, keyed, pages));

        Ok(Self {
            keys: setup.node.keys,
            join: join.clone(),
            keyed,
            pages,
            history: History::open(context, setup.keep_closed, join.upper - join.lower)?,
            late: LateRows::new(context)?,
            joined: Joined::default(),
            recent: (context.has_checkpoints() && !join.outer).then(Default::default),
            hasher: DefaultHashBuilder::default(),
            found: Vec::new(),
            transformer: Transformer::open(setup, context)?,
        })
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (key, rest) = tuple.values().split_at(self.keys);
        let (is_left, row) = (rest[0] == Value::Bool(true), &rest[2..]);
        self.joined.clear();
        let (time, first) = (event_time(&rest[1]), if is_left { 0 } else { self.join.left_width });
        if let Ok(time) = time
            && let Some(reason) = self.lateness(key, is_left, time, out)?
        {
            self.late.drop_row(out, (&self.transformer.input()[first..], row), Timestamp::from_micros(time), &reason);
            return Ok(());
        }
        match time {
            Ok(time) => self.add(key, is_left, time, row, out).map(|()| self.emit(out))?,
            Err(reason) => out.reject_row(&self.transformer.input()[first..], row, reason),
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (key, at) = self.keyed.fired(timer)?;
        self.joined.clear();
        self.expire(key, at, out)?;
        self.emit(out);
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.late.report();
        if out.is_at_barrier() { self.store_recent(out, |_, _| true) } else { Ok(()) }
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.expire_recent(out)?;
        Ok(self.history.sweep(out)?)
    }

    /// A result carries the time of a kept row, which can be this far behind the watermark.
    fn watermark_delay(&self) -> Duration {
        Duration::from_micros(self.join.upper.max(-self.join.lower).max(0).unsigned_abs())
    }
}
