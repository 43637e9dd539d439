//! Computes the calls with `OVER` for the sorted rows of one partition.

use std::cmp::Ordering;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use squall::{Timestamp, Value};
use squall_sql::physical::{Accumulator, Edge, Frame, Limit, OverCall, OverWindow, Ranking, Relative, SortOrder};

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
                running.get_or_insert_with(|| aggregate.start()).update(&row[*argument]);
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

fn compare(order: &[SortOrder], a: &[Value], b: &[Value]) -> Ordering {
    let by_key = |((a, b), order): ((&Value, &Value), &SortOrder)| match a.is_null().cmp(&b.is_null()) {
        Ordering::Equal if order.descending => b.cmp(a),
        Ordering::Equal => a.cmp(b),
        by_null if order.nulls_first => by_null.reverse(),
        by_null => by_null,
    };
    a.iter().zip(b).zip(order).map(by_key).find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
}

/// Returns the positions of the rows in the frame of the row at `current`.
fn frame(order: &[SortOrder], rows: &[&[Value]], current: usize, frame: Frame) -> Range<usize> {
    let position = |edge: Edge, is_end: bool| match edge {
        Edge::Unbounded => usize::from(is_end) * rows.len(),
        Edge::Rows(distance) => (current as i64 + distance + i64::from(is_end)).clamp(0, rows.len() as i64) as usize,
        Edge::Range(distance) => {
            let distance = if order.first().is_some_and(|key| key.descending) { -distance } else { distance };
            let shifted = [match rows[current].first().filter(|_| distance != 0) {
                Some(Value::Int(number)) => Value::Int(number.saturating_add(distance)),
                Some(Value::Float(number)) => Value::Float(number + distance as f64),
                Some(Value::Timestamp(at)) => Timestamp::from_micros(at.micros().saturating_add(distance)).into(),
                _ => Value::Null,
            }];
            let bound = if distance == 0 { rows[current] } else { &shifted[..] };
            rows.partition_point(|row| {
                if is_end { compare(order, row, bound).is_le() } else { compare(order, row, bound).is_lt() }
            })
        }
    };
    let end = position(frame.end, true);
    position(frame.start, false).min(end)..end
}

/// Returns the `ntile` of a position, from 1. The first buckets take the rows that do not divide evenly.
fn bucket(position: usize, rows: usize, buckets: usize) -> usize {
    let (size, larger) = (rows / buckets, rows % buckets);
    1 + if position < larger * (size + 1) { position / (size + 1) } else { (position - larger) / size }
}

/// The rows that an aggregate has seen, and its state. A frame that only grows reuses it.
type State = Option<(Range<usize>, Accumulator)>;

/// Returns the position and the results of each row from `first` on that is within the limit. The earlier rows have been
/// counted in `past`, and the others are counted now.
pub(super) fn evaluate(
    over: &OverWindow,
    rows: &[&[Value]],
    first: usize,
    past: &mut Past,
) -> Vec<(usize, Checked<Vec<Value>>)> {
    let mut states: Vec<State> = vec![None; over.calls.len()];
    let mut results = Vec::new();
    for current in first..rows.len() {
        past.ranks.advance(current > first && are_peers(over, rows[current - 1], rows[current]));
        if !past.ranks.pass(over.limit) {
            continue;
        }
        let result = |(index, (call, state)): (usize, (&OverCall<usize>, &mut State))| {
            let range = call.frame().map_or(0..0, |it| frame(&over.order, rows, current, it));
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
                    Value::Float(frame(&over.order, rows, current, through_peers).end as f64 / rows.len() as f64)
                }
                OverCall::Shift(_, column, default) => {
                    value(rows[range].first(), column).unwrap_or_else(|| rows[current][*default].clone())
                }
                OverCall::First(frame, column) => {
                    let forgotten = past.first.as_deref().filter(|_| frame.start == Edge::Unbounded);
                    value(forgotten.as_ref().or(rows[range].first()), column).unwrap_or_default()
                }
                OverCall::Last(_, column) => value(rows[range].last(), column).unwrap_or_default(),
                OverCall::Aggregate(aggregate, _, column) => {
                    state.take_if(|(seen, _)| seen.start != range.start || seen.end > range.end);
                    let start = || past.running.get(index).cloned().flatten().unwrap_or_else(|| aggregate.start());
                    let (seen, accumulator) = state.get_or_insert_with(|| (range.start..range.start, start()));
                    rows[seen.end..range.end].iter().for_each(|row| accumulator.update(&row[*column]));
                    seen.end = range.end;
                    aggregate.finish(accumulator).map_err(|error| error.to_string())?
                }
            })
        };
        results.push((current, over.calls.iter().zip(&mut states).enumerate().map(result).collect()));
    }
    results
}
