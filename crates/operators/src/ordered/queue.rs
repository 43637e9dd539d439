//! The rows that wait for the watermark, in one queue for each key group.
//!
//! With many keys, a queue and a timer for each key cost several cache misses per row. A group's queue needs only one
//! timer, and its rows are processed together, while the group's entries are in the cache.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, Result, StateHandle, TimeDomain, TimerHandle, Timestamp, Value};

/// The key of a group's queue and timer.
const SLOT: &u8 = &0;

/// A row's time, its number in the order of arrival, and its values.
type Row = (i64, u64, Box<[Value]>);

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    rows: BinaryHeap<Reverse<Row>>,
    arrivals: u64,
}

impl Queue {
    fn oldest_time(&self) -> Option<i64> {
        self.rows.peek().map(|Reverse((time, ..))| *time)
    }
}

/// The queues of a task. Each has a timer that fires when the watermark has passed its oldest row.
pub(super) struct Queues {
    state: StateHandle<u8, Queue>,
    timers: TimerHandle<u8>,
}

impl Queues {
    pub fn declare(streams: &mut Declarer) {
        streams.keyed_state::<u8, Queue>("queue").timers::<u8>("queue", TimeDomain::Event);
    }

    pub fn open(context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self { state: context.keyed_state("queue")?, timers: context.timers("queue")? })
    }

    /// Adds a row to the queue of the current key group.
    pub fn push(&self, out: &mut Collector<'_>, time: i64, row: &[Value]) {
        let queue = out.state(&self.state).get_or_default(SLOT);
        let before = queue.oldest_time();
        queue.arrivals += 1;
        queue.rows.push(Reverse((time, queue.arrivals, row.into())));
        if before.is_none_or(|oldest| time < oldest) {
            self.move_timer(out, before, Some(time));
        }
    }

    /// Removes the current key group's rows that are older than `until`. Returns their times in ascending order, and
    /// their values, one row after the other.
    pub fn pop_before(&self, out: &mut Collector<'_>, until: i64) -> (Vec<i64>, Vec<Value>) {
        let is_due = |queue: &Queue| queue.oldest_time().is_some_and(|time| time < until);
        let group = out.state(&self.state);
        let Some(queue) = group.get_mut(SLOT).filter(|queue| is_due(queue)) else { return Default::default() };
        let (before, mut due) = (queue.oldest_time(), Vec::new());
        while is_due(queue) {
            due.extend(queue.rows.pop().map(|Reverse(row)| row));
        }
        let after = queue.oldest_time();
        if after.is_none() {
            group.remove(SLOT);
        }
        self.move_timer(out, before, after);
        let times = due.iter().map(|(time, ..)| *time).collect();
        // The rows are scattered in memory. Copying them in a short loop lets their cache misses overlap.
        let mut values = Vec::with_capacity(due.iter().map(|(.., row)| row.len()).sum());
        due.into_iter().for_each(|(.., row)| values.append(&mut row.into_vec()));
        (times, values)
    }

    /// Returns `true` if the current key group's queue has a row after `time` that `matches`.
    pub fn has_newer(&self, out: &mut Collector<'_>, time: i64, matches: impl Fn(&[Value]) -> bool) -> bool {
        let queue = out.state(&self.state).get(SLOT);
        queue.is_some_and(|queue| queue.rows.iter().rev().any(|Reverse((at, _, row))| *at > time && matches(row)))
    }

    /// Returns the time of the newest row in any queue.
    pub fn newest_time(&self, out: &mut Collector<'_>) -> Option<i64> {
        let newest = |queue: &Queue| queue.rows.iter().map(|Reverse((time, ..))| *time).max();
        out.state_groups(&self.state).filter_map(|group| newest(group.get(SLOT)?)).max()
    }

    /// Updates the timer after the time of the oldest row has changed.
    fn move_timer(&self, out: &mut Collector<'_>, before: Option<i64>, after: Option<i64>) {
        if let Some(time) = before {
            out.cancel_timer(&self.timers, SLOT, Timestamp::from_micros(time + 1));
        }
        if let Some(time) = after {
            out.set_timer(&self.timers, SLOT, Timestamp::from_micros(time + 1));
        }
    }
}
