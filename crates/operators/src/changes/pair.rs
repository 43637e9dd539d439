//! The join without a time bound. It keeps the rows of both sides, and emits the changes that each new one causes.

use std::iter::repeat_n;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall::{
    BoltContext, Collector, Declarer, KeyGroup, MapState, Result, SortKey, StoredTimers, TimeDomain, Timer, Timestamp,
    Tuple, Value,
};
use squall_sql::physical::{Emit, JoinKind, PairJoin, Threshold};

use super::{JoinInput, Output};
use crate::builtin::Builtin;
use crate::range::{Location, RangeIndexes};
use crate::setup::Planned;
use crate::transform::all_hold;
use crate::values::is_identical;

/// The number of rows that are read at a time.
const PAGE: usize = 1_024;

/// A stored row. Its values are its sort key.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Entry {
    copies: i64,
    /// The number of its matches. Maintained only while it has copies, and only if the result depends on it.
    matches: i64,
}

fn decode(sort: &SortKey) -> impl Iterator<Item = Value> {
    let mut reader = sort.reader();
    std::iter::from_fn(move || reader.value())
}

/// Visits a key's rows of one side. Returns their number.
fn scan(
    side: MapState<Entry>,
    key: &[Value],
    out: &mut Collector<'_>,
    mut visit: impl FnMut(&SortKey, Entry, &mut Collector<'_>) -> Result,
) -> Result<usize> {
    let mut start = Unbounded;
    let mut rows = 0;

    loop {
        let mut entries = side.scan(out, key, (start, Unbounded), PAGE)?;
        entries.iter().try_for_each(|(sort, entry)| visit(sort, *entry, out))?;
        rows += entries.len();

        match (entries.len() == PAGE, entries.pop()) {
            (true, Some((last, _))) => start = Excluded(last),
            _ => return Ok(rows),
        }
    }
}

/// Visits a key's rows of one side for an index.
fn locate_rows(
    side: MapState<Entry>,
    key: &[Value],
    out: &mut Collector<'_>,
    visit: &mut dyn FnMut(Location, &[Value]),
) -> Result {
    let scanned = scan(side, key, out, |sort, _, _| {
        visit(Location { sort: sort.clone(), offset: 0 }, &Vec::from_iter(decode(sort)));
        Ok(())
    });
    scanned.map(drop)
}

/// The removal of one copy of a right row.
struct Removal {
    group: KeyGroup,
    key: Vec<Value>,
    row: Vec<Value>,
}

pub(crate) struct PairBolt {
    output: Output,
    keys: usize,
    join: PairJoin,
    /// The rows of the left and the right side.
    sides: [MapState<Entry>; 2],
    /// Set if the results that rows have without a partner wait for the end of input, because a match would change them.
    end: Option<StoredTimers>,
    /// Whether rows expire. A match then writes both rows, so a matched row never outlives all its partners.
    has_ttl: bool,
    indexes: RangeIndexes,
    threshold: Option<Threshold>,
    /// The left rows by the operand of the threshold.
    by_threshold: RangeIndexes,
    /// With a threshold, a removal waits for the next row, which is usually its replacement.
    removal: Option<Removal>,
    joined: Vec<Value>,
}

impl PairBolt {
    /// Returns the number of copies that count. Without pairs, further copies of a right row change nothing.
    fn effective(&self, is_left: bool, copies: i64) -> i64 {
        copies.clamp(0, if is_left || self.join.kind.has_pairs() { i64::MAX } else { 1 })
    }

    /// Returns `true` if the rows of a side can be emitted without a partner.
    fn stands_alone(&self, is_left: bool) -> bool {
        self.join.kind == JoinKind::Full || (is_left && self.join.kind != JoinKind::Inner)
    }

    /// Emits the result that a row has by itself, if any.
    fn emit_alone(&mut self, (is_left, row): (bool, &[Value]), is_matched: bool, weight: i64, out: &mut Collector<'_>) {
        let PairJoin { kind, left_width, right_width, .. } = self.join;
        let (before, after) = match kind {
            _ if !self.stands_alone(is_left) => return,
            JoinKind::Mark => return self.output.emit(&[row, &[Value::Bool(is_matched)]].concat(), weight, out),
            _ if is_matched != (kind == JoinKind::Semi) => return,
            JoinKind::Semi | JoinKind::Anti => (0, 0),
            _ if is_left => (0, right_width),
            _ => (left_width, 0),
        };
        let nulls = |count| repeat_n(Value::Null, count);
        self.output.emit(&Vec::from_iter(nulls(before).chain(row.iter().cloned()).chain(nulls(after))), weight, out);
    }

    /// Emits the pairs of a changed row, and updates its partners. Returns the number of its matches.
    fn probe(&mut self, change: &JoinInput<'_>, out: &mut Collector<'_>) -> Result<i64> {
        let JoinInput { key, is_left, row, .. } = *change;
        let other = self.sides[usize::from(is_left)];
        let found = self.indexes.search(key, is_left, row, |visit| locate_rows(other, key, out, visit))?;

        let mut matches = 0;
        if let Some(found) = found {
            for Location { sort, .. } in found {
                let entry = other.get(out, key, &sort)?.unwrap_or_default();
                matches += self.pair(change, &sort, entry, out)?;
            }
        } else {
            let rows = scan(other, key, out, |sort, entry, out| {
                matches += self.pair(change, sort, entry, out)?;
                Ok(())
            })?;
            self.indexes.record_scan(key, !is_left, rows, out);
        }
        Ok(matches)
    }

    /// Joins a changed row with a stored row of the other side. Returns the number of copies that match.
    fn pair(&mut self, change: &JoinInput<'_>, sort: &SortKey, entry: Entry, out: &mut Collector<'_>) -> Result<i64> {
        let JoinInput { key, is_left, row, weight } = *change;
        let copies = self.effective(!is_left, entry.copies);
        if copies == 0 {
            return Ok(0);
        }

        let (before, after) = if is_left { (row, &[][..]) } else { (&[][..], row) };
        self.joined.clear();
        self.joined.extend_from_slice(before);
        self.joined.extend(decode(sort));
        let partner = before.len()..self.joined.len();
        self.joined.extend_from_slice(after);

        match all_hold(&self.join.conditions, &self.joined) {
            Ok(true) => {}
            Ok(false) => return Ok(0),
            Err(reason) => {
                let left_width = if is_left { row.len() } else { partner.len() };
                let width = if self.join.kind.has_pairs() { self.joined.len() } else { left_width };
                self.output.fail(&self.joined[..width], weight * copies, reason);
                return Ok(0);
            }
        }
        if self.join.kind.has_pairs() {
            self.output.emit(&self.joined, weight * copies, out);
        }

        let other = self.sides[usize::from(is_left)];
        if self.stands_alone(!is_left) {
            let was_matched = entry.matches > 0;
            let is_matched = entry.matches + weight > 0;
            other.replace(out, key, sort, true, Some(&Entry { matches: entry.matches + weight, ..entry }))?;

            if was_matched != is_matched && self.end.is_none() {
                let partner = self.joined[partner].to_vec();
                self.emit_alone((!is_left, &partner), was_matched, -copies, out);
                self.emit_alone((!is_left, &partner), is_matched, copies, out);
            }
        } else if self.has_ttl {
            other.replace(out, key, sort, true, Some(&entry))?;
        }
        Ok(copies)
    }

    /// Stores a change, and emits the changes of the result.
    fn apply(&mut self, change: &JoinInput<'_>, out: &mut Collector<'_>) -> Result {
        let JoinInput { key, is_left, row, weight } = *change;
        if key.iter().any(Value::is_null) {
            self.emit_alone((is_left, row), false, weight, out);
            return Ok(());
        }

        let own = self.sides[usize::from(!is_left)];
        let sort = SortKey::new().values(row);
        let stored = own.get(out, key, &sort)?;
        let mut entry = stored.unwrap_or_default();
        let change = self.effective(is_left, entry.copies + weight) - self.effective(is_left, entry.copies);
        entry.copies += weight;
        if change != 0 {
            let was_matched = entry.matches > 0;
            entry.matches = self.probe(&JoinInput { key, is_left, row, weight: change }, out)?;

            // A partner from before the TTL was set can expire first. The earlier copies have no result without a partner,
            // so a later match must not remove one.
            if self.has_ttl && was_matched && entry.matches == 0 {
                entry.copies = weight;
            }

            match self.end {
                Some(end) if self.stands_alone(is_left) => end.set(out, key, Timestamp::MAX)?,
                _ => self.emit_alone((is_left, row), entry.matches > 0, change, out),
            }
        }

        if stored.is_none() {
            self.index(key, is_left, &sort, row);
        }
        Ok(own.replace(out, key, &sort, stored.is_some(), (entry.copies != 0).then_some(&entry))?)
    }

    /// Adds a new row to the indexes of its key.
    fn index(&mut self, key: &[Value], is_left: bool, sort: &SortKey, row: &[Value]) {
        for indexes in [&mut self.indexes, &mut self.by_threshold] {
            if indexes.has_index(key, is_left) {
                indexes.insert(key, is_left, Location { sort: sort.clone(), offset: 0 }, row);
            }
        }
    }

    /// Applies the removal that waits, if there is one. The current key group stays the same.
    fn apply_removal(&mut self, out: &mut Collector<'_>) -> Result {
        let Some(Removal { group, key, row }) = self.removal.take() else { return Ok(()) };

        let current = out.key_group();
        out.set_key_group(group);
        let applied = self.apply(&JoinInput { key: &key, is_left: false, row: &row, weight: -1 }, out);
        out.set_key_group(current);
        applied
    }

    /// Applies a change together with the waiting removal, if the two only move the threshold. Otherwise returns `false`.
    fn replace(&mut self, change: &JoinInput<'_>, out: &mut Collector<'_>) -> Result<bool> {
        let JoinInput { key, is_left, row, weight } = *change;
        let (Some(removal), Some(threshold)) = (&self.removal, &self.threshold) else { return Ok(false) };
        if is_left || weight != 1 || removal.key != key {
            return Ok(false);
        }
        if is_identical(&removal.row, row) {
            self.removal = None;
            return Ok(true);
        }
        let Some(crossed) = threshold.crossed(&removal.row, row) else { return Ok(false) };

        // Each left row then keeps its number of matches.
        let right = self.sides[1];
        let old_sort = SortKey::new().values(&removal.row);
        let new_sort = SortKey::new().values(row);
        let Some(entry) = right.get(out, key, &old_sort)?.filter(|entry| entry.copies == 1) else { return Ok(false) };
        if right.get(out, key, &new_sort)?.is_some() {
            return Ok(false);
        }

        self.removal = None;
        self.emit_crossed(key, &crossed, [&old_sort, &new_sort], out)?;
        right.remove(out, key, &old_sort)?;
        right.insert_new(out, key, &new_sort, &entry)?;
        self.index(key, false, &new_sort, row);
        Ok(true)
    }

    /// Replaces the pairs of the left rows in `crossed` with an old right row by those with a new one.
    fn emit_crossed(
        &mut self,
        key: &[Value],
        crossed: &RangeInclusive<f64>,
        [old, new]: [&SortKey; 2],
        out: &mut Collector<'_>,
    ) -> Result {
        let Self { output, join, sides: [left, _], threshold: Some(threshold), by_threshold, joined, .. } = self else {
            return Ok(());
        };
        let left = *left;

        let mut emit = |sort: &SortKey, entry: Entry, out: &mut Collector<'_>| {
            joined.clear();
            joined.extend(decode(sort));
            let own = threshold.points().interval(true, joined);
            if entry.copies <= 0 || !own.is_some_and(|it| it.start() <= crossed.end() && crossed.start() <= it.end()) {
                return Ok(());
            }

            for (partner, weight) in [(old, -entry.copies), (new, entry.copies)] {
                joined.truncate(join.left_width);
                joined.extend(decode(partner));
                match all_hold(&join.conditions, joined) {
                    Ok(true) => output.emit(joined, weight, out),
                    Ok(false) => {}
                    Err(reason) => output.fail(joined, weight, reason),
                }
            }
            Ok(())
        };

        let interval = |_: &_| Some(crossed.clone());
        let Some(found) = by_threshold.search_by(key, false, interval, |visit| locate_rows(left, key, out, visit))?
        else {
            let rows = scan(left, key, out, emit)?;
            by_threshold.record_scan(key, true, rows, out);
            return Ok(());
        };
        for Location { sort, .. } in found {
            emit(&sort, left.get(out, key, &sort)?.unwrap_or_default(), out)?;
        }
        Ok(())
    }

    /// Emits the results that a key's rows of one side have without a partner.
    fn emit_side_alone(&mut self, key: &[Value], is_left: bool, out: &mut Collector<'_>) -> Result {
        let scanned = scan(self.sides[usize::from(!is_left)], key, out, |sort, entry, out| {
            let row: Vec<_> = decode(sort).collect();
            self.emit_alone((is_left, &row), entry.matches > 0, self.effective(is_left, entry.copies), out);
            Ok(())
        });
        scanned.map(drop)
    }
}

impl Builtin for PairBolt {
    type Spec = Planned<PairJoin>;

    fn declare(Planned { setup, .. }: &Self::Spec, streams: &mut Declarer) {
        setup.declare(streams);
        streams.map_state::<Entry>("left").map_state::<Entry>("right");
        if setup.node.emit == Emit::AtEnd {
            streams.stored_timers("end", TimeDomain::Event);
        }
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Planned { setup, shape: join } = &**spec;
        let left = context.map_state_with_ttl("left", setup.ttl)?.compact();
        let right = context.map_state_with_ttl("right", setup.ttl)?.compact();
        let threshold = Threshold::find(join, &setup.node.transform).filter(|_| setup.node.input.is_retract());

        Ok(Self {
            keys: setup.node.keys,
            join: join.clone(),
            sides: [left, right],
            end: (setup.node.emit == Emit::AtEnd).then(|| context.stored_timers("end")).transpose()?,
            has_ttl: setup.ttl.is_some(),
            indexes: RangeIndexes::new(join),
            by_threshold: RangeIndexes::by(threshold.as_ref().map(|it| it.points().clone())),
            threshold,
            removal: None,
            joined: Vec::new(),
            output: Output::open(setup, context)?,
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let change = JoinInput::split(tuple.values(), self.keys)?;
        if self.replace(&change, out)? {
            return Ok(());
        }
        self.apply_removal(out)?;

        if self.threshold.is_some() && !change.is_left && change.weight == -1 {
            self.removal = Some(Removal { group: out.key_group(), key: change.key.into(), row: change.row.into() });
            return Ok(());
        }
        self.apply(&change, out)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let key = self.end.and_then(|end| end.key(timer)).ok_or("unknown timer")?;
        self.apply_removal(out)?;

        for is_left in [true, false] {
            if self.stands_alone(is_left) {
                self.emit_side_alone(key, is_left, out)?;
            }
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.apply_removal(out)?;
        self.output.flush(out);
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.flush(out)
    }
}
