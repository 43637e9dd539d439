//! The reply to a batch of rows, and the decisions on how many rows to send.

use squall::{Timestamp, Value};

/// A row is rejected once this many processes in a row have died on it alone.
const MAX_CRASHES: u32 = 3;
/// The intended number of output values of one batch.
const BATCH_VALUES: usize = 500_000;

/// Returns the number of rows to collect, after a batch of `rows` has produced `values`.
///
/// A batch's output is held until all its rows are processed, so rows that expand a lot go in small batches.
pub(super) fn next_limit(limit: usize, rows: usize, values: usize) -> usize {
    (rows * BATCH_VALUES / values.max(1)).clamp(1, limit * 8)
}

/// The results of the first rows of a batch. A child stops early after a second, or after many output rows.
pub(super) struct Reply<'a> {
    /// For each row that was processed, its output values or the reason for its rejection.
    pub rows: Vec<Result<&'a [Value], &'a str>>,
    /// For each key of the batch, its new state if that has changed. Empty bytes remove it.
    pub states: &'a [Value],
    pub timers: Vec<TimerChange>,
}

pub(super) struct TimerChange {
    /// The number of the key in the batch.
    pub key: usize,
    pub at: Timestamp,
    pub is_set: bool,
}

impl<'a> Reply<'a> {
    /// Checks a reply against the numbers of rows and keys that were sent, and the width of an output row.
    pub fn parse(items: &'a [Value], rows: usize, keys: usize, width: usize) -> Option<Self> {
        let [Value::List(counts), Value::List(values), Value::List(states), Value::List(timers)] = items else {
            return None;
        };
        let mut values = &values[..];
        let outcome = |count: &'a Value| match count {
            Value::Str(reason) => Some(Err(&**reason)),
            count => values.split_off(..usize::try_from(count.as_i64()?).ok()?.checked_mul(width)?).map(Ok),
        };
        let outcomes: Vec<_> = counts.iter().map(outcome).collect::<Option<_>>()?;
        let change = |change: &[Value]| match change {
            [Value::Int(key), Value::Timestamp(at), Value::Bool(is_set)] => Some(TimerChange {
                key: usize::try_from(*key).ok().filter(|key| *key < keys)?,
                at: *at,
                is_set: *is_set,
            }),
            _ => None,
        };
        let timers = timers.chunks(3).map(change).collect::<Option<_>>()?;
        let is_whole = (1..=rows).contains(&outcomes.len()) && values.is_empty() && states.len() == keys;
        is_whole.then_some(Self { rows: outcomes, states, timers })
    }
}

/// Finds a row that crashes or hangs every process, without blaming a row for a process that was killed from outside.
#[derive(Default)]
pub(super) struct Crashes {
    /// The number of calls that have failed since the last success.
    in_a_row: u32,
    /// Whether the rest of the batch is sent row by row.
    is_searching: bool,
}

impl Crashes {
    /// Returns how many of the `remaining` rows to send.
    pub fn next_size(&self, remaining: usize) -> usize {
        if self.is_searching { 1 } else { remaining }
    }

    pub fn succeeded(&mut self) {
        self.in_a_row = 0;
    }

    /// Records a lost call of `size` rows. Returns `true` if its row must be rejected.
    pub fn failed(&mut self, size: usize) -> bool {
        self.in_a_row += 1;
        if size > 1 && self.in_a_row > 1 {
            *self = Self { in_a_row: 0, is_searching: true };
        }
        let is_at_fault = self.in_a_row == MAX_CRASHES;
        if is_at_fault {
            self.in_a_row = 0;
        }
        is_at_fault
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_repeated_once_and_then_searched_for_the_row_that_keeps_crashing() {
        let mut crashes = Crashes::default();
        assert!(!crashes.failed(10) && crashes.next_size(10) == 10);
        assert!(!crashes.failed(10) && crashes.next_size(10) == 1);
        assert!(!crashes.failed(1) && !crashes.failed(1));
        crashes.succeeded();
        assert_eq!([(); 4].map(|()| crashes.failed(1)), [false, false, true, false]);
    }

    #[test]
    fn batches_grow_unless_their_rows_expand() {
        assert_eq!([next_limit(1, 1, 0), next_limit(64, 2, 10), next_limit(512, 100, 10_000_000)], [8, 512, 5]);
        assert_eq!(next_limit(8, 1, 1_000_000), 1);
    }

    #[test]
    fn a_reply_must_match_its_batch() {
        let list = |items: &[Value]| Value::List(items.into());
        let reply = |counts: &[Value], values: &[Value]| [list(counts), list(values), list(&[]), list(&[])];
        let items = reply(&[Value::Int(2), "bad".into()], &[Value::Null, Value::Null]);
        assert_eq!(Reply::parse(&items, 3, 0, 1).unwrap().rows, [Ok(&[Value::Null, Value::Null][..]), Err("bad")]);
        for (rows, keys, width) in [(1, 0, 1), (2, 1, 1), (2, 0, 2)] {
            assert!(Reply::parse(&items, rows, keys, width).is_none());
        }
        assert!(Reply::parse(&reply(&[], &[]), 1, 0, 1).is_none());
    }
}
