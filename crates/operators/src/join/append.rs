//! The inner join without a time bound, of two streams whose rows are never removed.
//!
//! No stored row has to be found again, so rows are appended to pages as in an interval join. A row's time is that of
//! its write, by which it expires.

use std::time::Duration;

use squall::{Bolt, BoltContext, Collector, Declarer, MapState, Result, Tuple, Value, ValueState};
use squall_sql::stage::RegularJoin;

use super::page::Page;
use super::sides::{FullPages, LEFT, RIGHT, Sides};
use crate::changes::{Output, split_weight};
use crate::transform::all_hold;
use crate::values::append;

/// After this many consecutive rows without a duplicate, a side searches for one only once in `SEARCH_EVERY` rows.
const MAX_MISSES: u64 = 4_096;
const SEARCH_EVERY: u64 = 31;

/// The results of one row.
#[derive(Default)]
struct Pairs {
    /// The joined rows, one after another.
    values: Vec<Value>,
    copies: Vec<i64>,
}

impl Pairs {
    /// Joins a row of `side` with the rows of a page that were written at `since` or later.
    fn probe(&mut self, (side, row): (usize, &[Value]), page: &Page, since: i64) -> Result {
        let (before, after) = if side == LEFT { (row, &[][..]) } else { (&[][..], row) };
        for kept in page.rows().filter(|kept| kept.time >= since) {
            append(&mut self.values, before);
            kept.decode(&mut self.values)?;
            append(&mut self.values, after);
            self.copies.push(kept.copies.into());
        }
        Ok(())
    }

    /// Emits and removes the pairs that meet the join's conditions.
    fn emit(&mut self, join: &RegularJoin, weight: i64, output: &mut Output, out: &mut Collector<'_>) {
        let width = join.left_width + join.right_width;
        for (number, copies) in self.copies.drain(..).enumerate() {
            let pair = &self.values[number * width..][..width];
            match all_hold(&join.conditions, pair) {
                Ok(true) => output.emit(pair, weight * copies, out),
                Ok(false) => {}
                Err(reason) => output.fail(pair, weight * copies, reason),
            }
        }
        self.values.clear();
    }
}

pub(crate) struct AppendJoinBolt {
    output: Output,
    keys: usize,
    join: RegularJoin,
    ttl: Option<Duration>,
    state: Option<(ValueState<Sides>, MapState<Page>)>,
    pairs: Pairs,
    /// The number of rows since each side's last duplicate.
    misses: [u64; 2],
}

impl AppendJoinBolt {
    pub fn new(output: Output, keys: usize, join: RegularJoin, ttl: Option<Duration>) -> Self {
        Self { output, keys, join, ttl, state: None, pairs: Pairs::default(), misses: [0; 2] }
    }
}

impl Bolt for AppendJoinBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.output.declare(streams);
        streams.value_state::<Sides>("values").map_state::<Page>("pages");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let values = context.value_state_with_ttl("values", self.ttl)?.compact();
        self.state = Some((values, context.map_state_with_ttl("pages", self.ttl)?.compact()));
        self.output.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, weight) = split_weight(tuple.values())?;
        let (key, is_left, row) = (&row[..self.keys], row[self.keys] == Value::Bool(true), &row[self.keys + 1..]);
        if weight < 0 {
            return Err("a row was removed from an input that only appends".into());
        }
        if key.iter().any(Value::is_null) {
            return Ok(());
        }
        let Self { output, join, state, pairs, misses, .. } = self;
        let ((values, map), (own, other)) =
            (state.expect("the bolt is prepared"), if is_left { (LEFT, RIGHT) } else { (RIGHT, LEFT) });
        let (since, now) = values.live_times(out);
        // An earlier row may have failed half way.
        pairs.values.clear();
        pairs.copies.clear();
        let mut sides = values.get_or_insert_with(out, key, Sides::default)?;
        if let Some(times) = sides.sides[other].full.and_then(|full| full.overlapping((since, i64::MAX))) {
            FullPages { map, key, side: other }.visit(times, out, |_, page, out| {
                pairs.probe((own, row), page, since)?;
                pairs.emit(join, weight, output, out);
                Ok(false)
            })?;
            sides = values.get_or_insert_with(out, key, Sides::default)?;
        }
        pairs.probe((own, row), &sides.sides[other].open, since)?;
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
        }
        pairs.emit(join, weight, output, out);
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.output.flush(out);
        Ok(())
    }
}
