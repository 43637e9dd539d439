//! Requests and their replies, and the decisions on how many rows to send.

use std::ops::Range;
use std::sync::Arc;

use squall::{KeyGroup, Timestamp, Value};

use super::marshal::Writer;

/// A row is rejected once this many processes in a row have died on it alone.
const MAX_CRASHES: u32 = 3;
/// The intended number of output values of one batch.
const BATCH_VALUES: usize = 500_000;
/// A message takes no further row once its rows or its states have this size.
const MESSAGE_BYTES: usize = 4 << 20;

/// Returns the number of rows to collect, after a batch of `rows` has produced `values`.
///
/// A batch's output is held until all its rows are processed, so rows that expand a lot go in small batches.
pub(super) fn next_limit(limit: usize, rows: usize, values: usize) -> usize {
    (rows * BATCH_VALUES / values.max(1)).clamp(1, limit * 8)
}

/// The parts of a request while it is being encoded.
#[derive(Default)]
pub(super) struct Parts {
    pub rows: usize,
    pub values: Writer,
    /// The distinct keys of the rows, if the bolt has state.
    pub keys: Vec<(KeyGroup, Box<[Value]>)>,
    /// For each row, the number of its key.
    pub slots: Writer,
    /// For each key, its state.
    pub states: Writer,
    pub now: Option<Timestamp>,
    /// The time of the timer, if the one row is its key.
    pub timer: Option<Timestamp>,
}

impl Parts {
    pub fn is_full(&self) -> bool {
        self.values.bytes.len().max(self.states.bytes.len()) >= MESSAGE_BYTES
    }
}

/// A message for a child, with the number of its rows and its distinct keys.
#[derive(Clone)]
pub(super) struct Request {
    pub message: Vec<u8>,
    pub rows: usize,
    pub keys: Vec<(KeyGroup, Box<[Value]>)>,
}

impl Request {
    /// Encodes a request. With `holds`, the child holds rows after transient errors, and not only after `squall.Retry`.
    pub fn new(parts: Parts, holds: bool) -> Self {
        let Parts { rows, values, keys, slots, states, now, timer } = parts;
        let mut message = Writer::default();
        message.list(6);
        message.value(&Value::Bool(holds));
        for (part, length) in [(values, rows), (slots, if keys.is_empty() { 0 } else { rows }), (states, keys.len())] {
            message.list(length);
            message.bytes.extend_from_slice(&part.bytes);
        }
        for time in [now, timer] {
            message.value(&time.map_or(Value::Null, Value::Timestamp));
        }
        Self { message: message.bytes, rows, keys }
    }

    /// Returns a request that only asks whether this one's row gets through the [site](Failure::site) of a failure.
    pub fn probing(&self, site: &[u8]) -> Self {
        let mut message = Writer::default();
        message.list(2);
        message.blob(site);
        message.bytes.extend_from_slice(&self.message);
        Self { message: message.bytes, rows: self.rows, keys: Vec::new() }
    }
}

/// The final result of a row.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    /// The values of a reply, and the range of them that the row has produced.
    Output(Arc<[Value]>, Range<usize>),
    Rejected(String),
}

/// A transient error.
#[derive(Debug, PartialEq)]
pub(super) struct Failure {
    pub reason: String,
    /// The place in the user's code, which only a child can decode. It is empty if the place is unknown.
    pub site: Vec<u8>,
}

/// A child's answer for one row.
#[derive(Debug, PartialEq)]
pub(super) enum Answer {
    Done(Outcome),
    /// The call failed with this error, but another may succeed.
    Held(Failure),
    /// An async function was not called for the row, although it may have been for later ones.
    Skipped,
}

impl Answer {
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Done(Outcome::Output(..)))
    }
}

/// The answers for the first rows of a request. A child stops early after 3 s, many output rows or a held row.
pub(super) struct Reply<'a> {
    pub rows: Vec<Answer>,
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
        let mut end = 0_usize;
        let answer = |count: &Value| match count {
            Value::Null => Some(Answer::Skipped),
            Value::Str(reason) => Some(Answer::Done(Outcome::Rejected(reason.to_string()))),
            Value::List(held) => Some(Answer::Held(Failure {
                reason: held.first()?.as_str()?.to_owned(),
                site: held.get(1)?.as_bytes()?.to_vec(),
            })),
            count => {
                let start = end;
                end = start.checked_add(usize::try_from(count.as_i64()?).ok()?.checked_mul(width)?)?;
                Some(Answer::Done(Outcome::Output(Arc::clone(values), start..end)))
            }
        };
        let answers: Vec<_> = counts.iter().map(answer).collect::<Option<_>>()?;
        let change = |change: &[Value]| match change {
            [Value::Int(key), Value::Timestamp(at), Value::Bool(is_set)] => Some(TimerChange {
                key: usize::try_from(*key).ok().filter(|key| *key < keys)?,
                at: *at,
                is_set: *is_set,
            }),
            _ => None,
        };
        let timers = timers.chunks(3).map(change).collect::<Option<_>>()?;
        // Without an answer for the first row, the bolt would send the same request for ever.
        let has_first = answers.first().is_some_and(|answer| *answer != Answer::Skipped);
        let is_whole = has_first && answers.len() <= rows && end == values.len() && states.len() == keys;
        is_whole.then_some(Self { rows: answers, states, timers })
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
        let outcomes = [Outcome::Output([Value::Null, Value::Null].into(), 0..2), Outcome::Rejected("bad".to_owned())];
        assert_eq!(Reply::parse(&items, 3, 0, 1).unwrap().rows, outcomes.map(Answer::Done));
        for (rows, keys, width) in [(1, 0, 1), (2, 1, 1), (2, 0, 2)] {
            assert!(Reply::parse(&items, rows, keys, width).is_none());
        }
        assert!(Reply::parse(&reply(&[], &[]), 1, 0, 1).is_none());
        assert!(Reply::parse(&reply(&[Value::Null], &[]), 1, 0, 1).is_none());
    }
}
