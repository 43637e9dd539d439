//! Top N by `row_number` over rows that are never removed. It compares encoded rows, and decodes only those whose
//! results change.

use std::iter::repeat_n;
use std::mem::take;

use smallvec::SmallVec;
use squall::{Collector, Result, SortKey, Value};
use squall_sql::physical::{Limit, OverCall, OverMode, OverWindow, Ranking};

use super::Output;
use super::candidates::Best;
use super::partition::{Partitions, decode, order_key, sort_key};
use crate::values::append;

/// One copy of a row. Only a new one has its values.
type Candidate<'a> = (&'a SortKey, Option<&'a [Value]>);

pub(crate) struct Top {
    limit: Limit,
    /// The current result.
    result: Vec<Value>,
    /// The [`order_key`] of the current row.
    order: SortKey,
}

impl Top {
    /// Returns `None` if the calls need more than the order of the rows.
    pub fn new(over: &OverWindow, has_removals: bool) -> Option<Self> {
        let only_numbers = over.calls.iter().all(|call| matches!(call, OverCall::Rank(Ranking::Row)));
        let is_simple = over.mode == OverMode::Updating && only_numbers && !has_removals && !over.by_arrival;
        let limit = over.limit.filter(|limit| is_simple && limit.ranking == Ranking::Row && limit.last > 0)?;
        Some(Self { limit, result: Vec::new(), order: SortKey::new() })
    }

    /// Returns the number of rows that a partition keeps.
    pub fn size(&self) -> usize {
        self.limit.last
    }

    /// Adds rows to a partition, and emits the changes of its result if there is an `output`.
    pub(super) fn update(
        &mut self,
        (over, Partitions(table)): (&OverWindow, Partitions),
        best: &Best<'_>,
        output: Option<&mut Output>,
        out: &mut Collector<'_>,
    ) -> Result {
        let key = best.key;
        let last = self.limit.last;
        let copies = |count: i64| usize::try_from(count).unwrap_or(0).min(last);
        let stored = table.scan(out, key, .., last)?;
        let before = || stored.iter().flat_map(|(sort, count)| repeat_n((sort, None), copies(*count)));
        let worst = before().nth(last - 1).map(|(sort, _)| sort);

        let mut added = SmallVec::<_, 2>::new();
        for row in best.rows() {
            // Most rows lose by their order alone, which is much cheaper to encode than the whole row.
            if let Some(worst) = worst {
                self.order = order_key(over, row, take(&mut self.order));
                if self.order > *worst {
                    break;
                }
            }

            let sort = sort_key(over, row);
            if worst.is_none_or(|worst| sort <= *worst) {
                added.push((sort, row));
            }
        }
        if added.is_empty() {
            return Ok(());
        }
        let mut after: SmallVec<Candidate<'_>, 4> =
            before().chain(added.iter().map(|(sort, row)| (sort, Some(*row)))).collect();
        after.sort_by_key(|(sort, _)| *sort);
        let mut position = 0;
        for equal in after.chunk_by(|a, b| a.0 == b.0) {
            // The stored copies of a row come first.
            let (sort, was_stored, has_new) = (equal[0].0, equal[0].1.is_none(), equal[equal.len() - 1].1.is_some());
            match (position < last, was_stored) {
                (true, false) => table.insert_new(out, key, sort, &(equal.len() as i64))?,
                (true, true) if has_new => table.replace(out, key, sort, true, Some(&(equal.len() as i64)))?,
                (false, true) => table.replace(out, key, sort, true, None)?,
                _ => {}
            }
            position += equal.len();
        }

        let Some(output) = output else { return Ok(()) };
        // A reader that replaces rows by key needs the removals first.
        self.emit_difference(over, (before(), after.iter().copied()), -1, output, out);
        self.emit_difference(over, (after.iter().copied(), before()), 1, output, out);
        Ok(())
    }

    /// Emits the results of `rows` that `others` does not have.
    fn emit_difference<'a>(
        &mut self,
        over: &OverWindow,
        (rows, others): (impl Iterator<Item = Candidate<'a>>, impl Iterator<Item = Candidate<'a>>),
        weight: i64,
        output: &mut Output,
        out: &mut Collector<'_>,
    ) {
        let (skipped, last) = (self.limit.first.saturating_sub(1), self.limit.last);
        // A row's number is part of its result only if a call returns it.
        let result =
            |((sort, row), number): (Candidate<'a>, i64)| ((sort, if over.calls.is_empty() { 0 } else { number }), row);
        let mut others = others.zip(1..).take(last).skip(skipped).map(|it| result(it).0).peekable();
        for (own, row) in rows.zip(1..).take(last).skip(skipped).map(result) {
            while others.next_if(|other| *other < own).is_some() {}
            if others.next_if_eq(&own).is_none() {
                self.result.clear();
                match row {
                    Some(row) if over.calls.is_empty() => {
                        output.emit(row, weight, out);
                        continue;
                    }
                    Some(row) => _ = append(&mut self.result, row),
                    None => self.result.extend(decode(over, own.0)),
                }
                self.result.extend(repeat_n(Value::Int(own.1), over.calls.len()));
                output.emit(&self.result, weight, out);
            }
        }
    }
}
