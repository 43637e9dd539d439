//! The inner join without a time bound, of two streams whose rows are never removed.
//!
//! No stored row has to be found again, so rows are appended to pages as in an interval join. A row's time is that of
//! its arrival or its latest match, by which it expires.

use std::sync::Arc;

use squall::{BoltContext, Collector, Declarer, MapState, Result, SortKey, Tuple, Value, ValueState};
use squall_sql::physical::PairJoin;

use super::decoded::Decoded;
use super::page::{Kept, Page};
use super::sides::{FullPages, LEFT, RIGHT, Sides};
use crate::builtin::Builtin;
use crate::changes::{JoinInput, Output};
use crate::range::{Location, RangeIndexes};
use crate::setup::Planned;
use crate::transform::all_hold;
use crate::values::append;

/// After this many consecutive rows without a duplicate, a side searches for one only once in `SEARCH_EVERY` rows.
const MAX_MISSES: u64 = 4_096;
const SEARCH_EVERY: u64 = 31;

/// A row that looks for its partners.
struct Probe<'a> {
    join: &'a PairJoin,
    side: usize,
    row: &'a [Value],
    /// The earliest time that has not expired.
    since: i64,
    /// The new time of the partners, if rows expire.
    renewal: Option<i64>,
}

/// The results of one row.
#[derive(Default)]
struct Pairs {
    /// The joined rows, one after another.
    values: Vec<Value>,
    /// The copies of each, and the error if a condition has failed.
    copies: Vec<(i64, Option<String>)>,
    /// The offsets of the rows to renew in the current page.
    renewed: Vec<usize>,
    /// The number of stored rows that were tested.
    tested: usize,
    decoded: Decoded,
}

impl Pairs {
    /// Joins a row with a page of the other side, or with `only` some of its rows. Returns `true` if it has renewed any.
    fn probe(&mut self, probe: &Probe<'_>, page: &mut Page, only: Option<&[Location]>) -> Result<bool> {
        self.renewed.clear();
        match only {
            Some(only) => self.test(probe, only.iter().filter_map(|location| page.row_at(location.offset)))?,
            None => self.test(probe, page.rows())?,
        }

        if let Some(now) = probe.renewal {
            self.renewed.iter().for_each(|offset| page.set_time(*offset, now));
        }
        Ok(!self.renewed.is_empty())
    }

    fn test<'a>(&mut self, probe: &Probe<'_>, rows: impl Iterator<Item = Kept<'a>>) -> Result {
        let (before, after) = if probe.side == LEFT { (probe.row, &[][..]) } else { (&[][..], probe.row) };

        for kept in rows.filter(|kept| kept.time >= probe.since) {
            let start = self.values.len();
            append(&mut self.values, before);
            self.decoded.decode(kept, &mut self.values)?;
            append(&mut self.values, after);

            self.tested += 1;
            let holds = all_hold(&probe.join.conditions, &self.values[start..]);
            if holds == Ok(false) {
                self.values.truncate(start);
                continue;
            }

            self.copies.push((kept.copies.into(), holds.err()));
            if probe.renewal > Some(kept.time) {
                self.renewed.push(kept.offset);
            }
        }
        Ok(())
    }

    /// Emits and removes the pairs.
    fn emit(&mut self, join: &PairJoin, weight: i64, output: &mut Output, out: &mut Collector<'_>) {
        let width = join.left_width + join.right_width;
        for (number, (copies, error)) in self.copies.drain(..).enumerate() {
            let pair = &self.values[number * width..][..width];
            match error {
                None => output.emit(pair, weight * copies, out),
                Some(reason) => output.fail(pair, weight * copies, reason),
            }
        }
        self.values.clear();
    }
}

/// Visits each row of a full page with its location, which never changes.
fn locate_rows(sort: &SortKey, page: &Page, visit: &mut dyn FnMut(Location, &[Value])) -> Result {
    let mut row = Vec::new();

    for kept in page.rows() {
        row.clear();
        kept.decode(&mut row)?;
        visit(Location { sort: sort.clone(), offset: kept.offset }, &row);
    }
    Ok(())
}

pub(crate) struct AppendJoinBolt {
    output: Output,
    keys: usize,
    join: PairJoin,
    values: ValueState<Sides>,
    pages: MapState<Page>,
    has_ttl: bool,
    /// These cover only the full pages.
    indexes: RangeIndexes,
    pairs: Pairs,
    /// The number of rows since each side's last duplicate.
    misses: [u64; 2],
}

impl Builtin for AppendJoinBolt {
    type Spec = Planned<PairJoin>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
        streams.value_state::<Sides>("values").map_state::<Page>("pages");
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Planned { setup, shape: join } = &**spec;

        Ok(Self {
            keys: setup.node.keys,
            join: join.clone(),
            values: context.value_state_with_ttl("values", setup.ttl)?.compact(),
            pages: context.map_state_with_ttl("pages", setup.ttl)?.compact(),
            has_ttl: setup.ttl.is_some(),
            indexes: RangeIndexes::new(join),
            pairs: Pairs::default(),
            misses: [0; 2],
            output: Output::open(setup, context)?,
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let JoinInput { key, is_left, row, weight } = JoinInput::split(tuple.values(), self.keys)?;
        if weight < 0 {
            return Err("a row was removed from an input that only appends".into());
        }

        // A null key matches nothing, so the row need not be stored.
        if key.iter().any(Value::is_null) {
            return Ok(());
        }

        let Self { output, join, values, pages, has_ttl, indexes, pairs, misses, .. } = self;
        let map = *pages;
        let own = if is_left { LEFT } else { RIGHT };
        let other = if is_left { RIGHT } else { LEFT };

        let (since, now) = values.live_times(out);
        let probe = Probe { join, side: own, row, since, renewal: has_ttl.then_some(now) };

        // An earlier row may have failed half way.
        pairs.values.clear();
        pairs.copies.clear();
        pairs.tested = 0;
        let mut sides = values.get_or_insert_with(out, key, Sides::default)?;
        if let Some(times) = sides.sides[other].full.and_then(|full| full.overlapping((since, i64::MAX))) {
            let full = FullPages { map, key, side: other };
            let found = indexes.search(key, is_left, row, |visit| {
                full.visit_entries(times, out, |sort, page, _| locate_rows(sort, page, visit).map(|()| false))
            })?;

            let mut has_renewed = false;
            let mut join_page = |page: &mut Page, only, out: &mut Collector<'_>| -> Result<bool> {
                let is_changed = pairs.probe(&probe, page, only)?;
                has_renewed |= is_changed;
                pairs.emit(join, weight, output, out);
                Ok(is_changed)
            };

            if let Some(found) = &found {
                for rows in found.chunk_by(|a, b| a.sort == b.sort) {
                    if let Some(mut page) = map.get(out, key, &rows[0].sort)?
                        && join_page(&mut page, Some(rows), out)?
                    {
                        map.insert(out, key, &rows[0].sort, &page)?;
                    }
                }
            } else {
                full.visit_entries(times, out, |_, page, out| join_page(page, None, out))?;
                indexes.record_scan(key, !is_left, pairs.tested, out);
            }

            sides = values.get_or_insert_with(out, key, Sides::default)?;
            if has_renewed && let Some(full) = &mut sides.sides[other].full {
                *full = full.renewed(now);
            }
        }
        pairs.probe(&probe, &mut sides.sides[other].open, None)?;

        for _ in 0..weight {
            let (page, misses) = (&mut sides.sides[own].open, &mut misses[own]);
            *misses += 1;
            if *misses > MAX_MISSES && weight == 1 && !misses.is_multiple_of(SEARCH_EVERY) {
                page.push(now, false, row)?;
            } else if page.push_copy((since, now), row)? {
                *misses = 0;
            }
        }
        if let Some((sort, page)) = sides.take_full(own) {
            map.insert_new(out, key, &sort, &page)?;
            if indexes.has_index(key, is_left) {
                locate_rows(&sort, &page, &mut |location, row| indexes.insert(key, is_left, location, row))?;
            }
        }
        pairs.emit(join, weight, output, out);
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.output.flush(out);
        Ok(())
    }
}
