//! Computes the calls with `OVER` for the sorted rows of one partition.

use serde::{Deserialize, Serialize};
use squall::Value;
use squall_sql::physical::{Accumulator, Edge, Frame, Limit, OverCall, OverWindow, Ranking, Relative};

use super::edges::frame;
use super::moving::{Arguments, Moving, Rounding};
use crate::transform::Checked;

/// The rows of a partition that are no longer stored, as far as later results depend on them. Stored in keyed state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Past {
    /// The numbers of rows, and of groups of peers, whose results have been emitted.
    pub ranks: Ranks,
    first: Option<Vec<Value>>,
    /// For each call: its aggregate over the forgotten rows, if its frame has no start.
    running: Vec<Option<Accumulator>>,
}

impl Past {
    /// Records that the oldest stored row is forgotten.
    pub fn forget(&mut self, over: &OverWindow, row: &[Value]) {
        if over.calls.iter().any(|call| matches!(call, OverCall::First(..))) {
            self.first.get_or_insert_with(|| row.to_vec());
        }
        self.running.resize(over.calls.len(), None);
        for (call, running) in over.calls.iter().zip(&mut self.running) {
            if let OverCall::Aggregate(aggregate, Frame { start: Edge::Unbounded, .. }, argument) = call {
                let running = running.get_or_insert_with(|| aggregate.start());
                running.update(&row[*argument]);
                aggregate.discard_excess(running);
            }
        }
    }
}

/// The ranks of the last row that has been counted.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Ranks {
    row: i64,
    rank: i64,
    dense: i64,
}

impl Ranks {
    /// Counts one row.
    pub fn advance(&mut self, is_peer: bool) {
        self.row += 1;
        if !is_peer {
            (self.rank, self.dense) = (self.row, self.dense + 1);
        }
    }

    fn get(self, ranking: Ranking) -> i64 {
        match ranking {
            Ranking::Row => self.row,
            Ranking::Rank => self.rank,
            Ranking::Dense => self.dense,
        }
    }

    pub fn exceed(self, limit: Option<Limit>) -> bool {
        limit.is_some_and(|limit| self.get(limit.ranking) > limit.last as i64)
    }

    fn pass(self, limit: Option<Limit>) -> bool {
        limit.is_none_or(|limit| (limit.first as i64..=limit.last as i64).contains(&self.get(limit.ranking)))
    }
}

pub(super) fn are_peers(over: &OverWindow, a: &[Value], b: &[Value]) -> bool {
    a[..over.order.len()] == b[..over.order.len()]
}

/// Returns the `ntile` of a position, from 1. The first buckets take the rows that do not divide evenly.
fn bucket(position: usize, rows: usize, buckets: usize) -> usize {
    let (size, larger) = (rows / buckets, rows % buckets);
    1 + if position < larger * (size + 1) { position / (size + 1) } else { (position - larger) / size }
}

/// Returns the position and the results of each row from `first` on that is within the limit. The earlier rows have been
/// counted in `past`, and the others are counted now. `is_final` is set if later rows do not update the results.
pub(super) fn evaluate(
    over: &OverWindow,
    rows: &[&[Value]],
    first: usize,
    past: &mut Past,
    is_final: bool,
) -> Vec<(usize, Checked<Vec<Value>>)> {
    let rounding = match (over.has_exact_frames, is_final) {
        (false, _) => Rounding::Sequential,
        (true, false) => Rounding::Stable,
        (true, true) => Rounding::Any,
    };

    let running = &past.running;
    let mut states: Vec<Option<Moving<'_>>> = over.calls.iter().map(|_| None).collect();
    let mut results = Vec::new();
    for current in first..rows.len() {
        past.ranks.advance(current > first && are_peers(over, rows[current - 1], rows[current]));
        if !past.ranks.pass(over.limit) {
            continue;
        }
        let result = |index: usize| {
            let call = &over.calls[index];
            let rows_of = |it| frame(over, rows, current, it, over.units[index]);
            let range = call.frame().map_or(0..0, rows_of);
            let value = |row: Option<&&[Value]>, column: &usize| row.map(|row| row[*column].clone());
            Ok(match call {
                OverCall::Rank(ranking) => Value::Int(past.ranks.get(*ranking)),
                OverCall::Relative(Relative::Bucket(buckets)) => {
                    Value::Int(bucket(current, rows.len(), *buckets) as i64)
                }
                OverCall::Relative(Relative::Rank) => {
                    Value::Float((past.ranks.rank - 1) as f64 / (rows.len() - 1).max(1) as f64)
                }
                OverCall::Relative(Relative::Cumulative) => {
                    let through_peers = Frame { start: Edge::Unbounded, end: Edge::Range(0) };
                    Value::Float(rows_of(through_peers).end as f64 / rows.len() as f64)
                }
                OverCall::Shift(_, column, default) => {
                    value(rows[range].first(), column).unwrap_or_else(|| rows[current][*default].clone())
                }
                OverCall::First(frame, column) => {
                    let forgotten = past.first.as_deref().filter(|_| frame.start == Edge::Unbounded);
                    value(forgotten.as_ref().or(rows[range].first()), column).unwrap_or_default()
                }
                OverCall::Last(_, column) => value(rows[range].last(), column).unwrap_or_default(),
                OverCall::Aggregate(aggregate, frame, column) => {
                    let arguments = Arguments { rows, column: *column };
                    let forgotten = running.get(index).and_then(Option::as_ref);
                    let start = || Moving::new(aggregate, *frame, arguments, forgotten, rounding);
                    states[index].get_or_insert_with(start).result(range).map_err(|error| error.to_string())?
                }
            })
        };
        results.push((current, (0..over.calls.len()).map(result).collect()));
    }
    results
}

#[cfg(test)]
mod tests {
    use squall::{Column, DataType};
    use squall_sql::physical::Operator;
    use squall_sql::{Catalog, StreamSchema};

    use super::*;

    /// Returns the last result of a call over sorted values of `x`, without and with exact frames.
    fn last_results(call: &str, data_type: DataType, values: &[f64]) -> [Value; 2] {
        let mut catalog = Catalog::default();
        catalog.streams.insert("t".into(), StreamSchema::new(vec![Column::new("x", data_type)]));
        let query = squall_sql::plan(&format!("SELECT {call} FROM t"), &catalog).unwrap();
        let Operator::Over(over) = &query.lowered().nodes[1].operator else { panic!("not an OVER") };

        let rows: Vec<_> = values.iter().map(|value| vec![Value::Float(*value); 2]).collect();
        let rows: Vec<_> = rows.iter().map(Vec::as_slice).collect();
        [false, true].map(|has_exact_frames| {
            let over = OverWindow { has_exact_frames, ..over.clone() };
            evaluate(&over, &rows, 0, &mut Past::default(), false).pop().unwrap().1.unwrap().remove(0)
        })
    }

    #[test]
    fn the_first_revision_repeats_its_rounded_results() {
        let counts = last_results("count(x) OVER (ORDER BY x RANGE 1 PRECEDING)", DataType::Numeric, &[0.1, 1.1]);
        assert_eq!(counts, [1, 2].map(Value::Int));

        let sums = last_results("sum(x) OVER (ORDER BY x ROWS 99 PRECEDING)", DataType::Float, &[0.1; 150]);
        assert_eq!(sums, [9.999_999_999_999_98, 10.0].map(Value::Float));
    }
}
