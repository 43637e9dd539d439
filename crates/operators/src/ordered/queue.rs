//! The rows that wait for the watermark, in one queue for each key group.
//!
//! With many keys, a queue and a timer for each key cost several cache misses per row. A group's queue needs only one
//! timer, and its rows are processed together, while the group's entries are in the cache.
//!
//! A short queue is one value. The other rows of a long one are in chunks, which are written once, and read when their
//! oldest row is due.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use squall::{
    BoltContext, Collector, Declarer, MapState, Result, Scope, SortKey, StateStore, TimeDomain, TimerHandle, Timestamp,
    Value, ValueState,
};

use crate::keyed::Stored;
use crate::memory_tables;

/// The key of a group's timer.
const SLOT: &u8 = &0;
const CHUNK_ROWS: usize = 32;
/// The number of chunks that a search reads at once.
const PAGE: usize = 16;

/// A row's time, its number in the order of arrival, and its values.
type Row = (i64, u64, Box<[Value]>);

/// Rows that have left a queue, oldest first.
#[derive(Default)]
pub(super) struct DueRows {
    pub times: Vec<i64>,
    /// The values, one row after the other.
    pub values: Vec<Value>,
}

/// A group's queue in release 0.2.0.
#[derive(Serialize, Deserialize)]
struct Whole {
    rows: BinaryHeap<Reverse<Row>>,
    arrivals: u64,
}

/// The rows of a queue that are not in a chunk.
#[derive(Default, Serialize, Deserialize)]
struct Queue {
    /// The first rows to arrive, and those of chunks that have been read.
    front: BinaryHeap<Reverse<Row>>,
    /// The rows of the next chunk.
    back: Vec<Row>,
    /// The oldest time in `back`, and in any chunk. The sort key of a chunk begins with its oldest time.
    back_from: Option<i64>,
    chunks_from: Option<i64>,
    newest: Option<i64>,
    arrivals: u64,
}

impl Queue {
    fn oldest_time(&self) -> Option<i64> {
        let front = self.front.peek().map(|Reverse((time, ..))| *time);
        [front, self.back_from, self.chunks_from].into_iter().flatten().min()
    }

    /// Adds a row. Returns a chunk to store if one is full.
    fn push(&mut self, time: i64, values: Box<[Value]>) -> Option<(SortKey, Vec<Row>)> {
        (self.arrivals, self.newest) = (self.arrivals + 1, self.newest.max(Some(time)));
        if self.front.len() < CHUNK_ROWS && self.chunks_from.is_none() {
            self.front.push(Reverse((time, self.arrivals, values)));
            return None;
        }
        self.back.push((time, self.arrivals, values));
        let from = *self.back_from.insert(self.back_from.map_or(time, |from| from.min(time)));
        (self.back.len() == CHUNK_ROWS).then(|| {
            (self.back_from, self.chunks_from) = (None, Some(self.chunks_from.map_or(from, |old| old.min(from))));
            (SortKey::new().int(from).int(self.arrivals as i64), std::mem::take(&mut self.back))
        })
    }

    /// Moves the rows before `until` that are older than every chunk to `due`.
    fn pop_before(&mut self, until: i64, due: &mut DueRows) {
        let until = self.chunks_from.map_or(until, |from| from.min(until));
        if self.back_from.take_if(|from| *from < until).is_some() {
            self.front.extend(self.back.drain(..).map(Reverse));
        }
        // The rows are scattered in memory. Copying them in a short loop lets their cache misses overlap.
        while let Some(first) = self.front.peek_mut().filter(|first| first.0.0 < until) {
            let Reverse((time, _, values)) = PeekMut::pop(first);
            due.times.push(time);
            due.values.append(&mut values.into_vec());
        }
    }
}

/// The stored rows of a task's queues.
#[derive(Clone, Copy)]
pub(super) struct Tables {
    queues: ValueState<Queue>,
    chunks: MapState<Vec<Row>>,
}

impl Tables {
    /// Converts a key group of release 0.2.0. Its timer stays as it is.
    pub fn convert(self, old: &mut StateStore, out: &mut impl Scope) -> Stored {
        let Some(Whole { rows, .. }) = memory_tables::take_single(old, out, "queue")? else { return Ok(()) };
        let mut oldest_first = rows.into_sorted_vec().into_iter().rev();
        oldest_first.try_for_each(|Reverse((time, _, values))| self.push(out, time, values).map(drop))
    }

    /// Adds a row to the queue of the current key group, and returns the queue's previous oldest time.
    fn push(self, out: &mut impl Scope, time: i64, values: Box<[Value]>) -> Stored<Option<i64>> {
        let queue = self.queues.get_or_insert_with(out, &[], Queue::default)?;
        let before = queue.oldest_time();
        if let Some((sort, rows)) = queue.push(time, values) {
            self.chunks.insert(out, &[], &sort, &rows)?;
        }
        Ok(before)
    }

    /// Moves the oldest chunk, which begins at `from`, to the front of its queue.
    fn read_chunk(self, out: &mut impl Scope, from: i64) -> Stored {
        let mut chunks = self.chunks.scan(out, &[], SortKey::new().int(from).., 2)?.into_iter();
        let (first, next) = (chunks.next(), chunks.next().and_then(|(sort, _)| sort.reader().int()));
        first.iter().try_for_each(|(sort, _)| self.chunks.remove(out, &[], sort).map(drop))?;
        let queue = self.queues.get_or_insert_with(out, &[], Queue::default)?;
        queue.front.extend(first.into_iter().flat_map(|(_, rows)| rows).map(Reverse));
        queue.chunks_from = next;
        Ok(())
    }
}

/// The queues of a task. Each has a timer that fires when the watermark has passed its oldest row.
pub(super) struct Queues {
    pub tables: Tables,
    timers: TimerHandle<u8>,
}

impl Queues {
    pub fn declare(streams: &mut Declarer) {
        streams.value_state::<Queue>("queues").map_state::<Vec<Row>>("queued_chunks");
        streams.keyed_state::<u8, Whole>("queue").timers::<u8>("queue", TimeDomain::Event);
    }

    pub fn open(context: &mut BoltContext<'_>) -> Result<Self> {
        let (queues, chunks) =
            (context.value_state("queues")?.compact(), context.map_state("queued_chunks")?.compact());
        Ok(Self { tables: Tables { queues, chunks }, timers: context.timers("queue")? })
    }

    /// Adds a row to the queue of the current key group.
    pub fn push(&self, out: &mut Collector<'_>, time: i64, row: &[Value]) -> Stored {
        let before = self.tables.push(out, time, row.into())?;
        if before.is_none_or(|oldest| time < oldest) {
            self.move_timer(out, before, Some(time));
        }
        Ok(())
    }

    /// Replaces `due` with some of the current key group's oldest rows before `until`, and removes them. Returns `true`
    /// if there are more.
    pub fn pop_before(&self, out: &mut Collector<'_>, until: i64, due: &mut DueRows) -> Stored<bool> {
        let queues = self.tables.queues;
        due.times.clear();
        due.values.clear();
        let Some(queue) = queues.get(out, &[])? else { return Ok(false) };
        let Some(before) = queue.oldest_time().filter(|time| *time < until) else { return Ok(false) };
        if queue.chunks_from == Some(before) {
            self.tables.read_chunk(out, before)?;
        }
        let queue = queues.get_or_insert_with(out, &[], Queue::default)?;
        queue.pop_before(until, due);
        let after = queue.oldest_time();
        if after.is_none() {
            queues.remove(out, &[])?;
        }
        self.move_timer(out, Some(before), after);
        Ok(after.is_some_and(|time| time < until))
    }

    /// Returns `true` if the current key group's queue has a row after `time` that `matches`.
    pub fn has_newer(&self, out: &mut Collector<'_>, time: i64, matches: impl Fn(&[Value]) -> bool) -> Stored<bool> {
        let Some(queue) = self.tables.queues.get(out, &[])? else { return Ok(false) };
        let is_newer = |(at, _, row): &Row| *at > time && matches(row);
        let mut is_found = queue.back.iter().chain(queue.front.iter().map(|Reverse(row)| row)).any(is_newer);
        let mut from = queue.chunks_from.map(|from| Bound::Included(SortKey::new().int(from)));
        while let Some(start) = from.filter(|_| !is_found) {
            let page = self.tables.chunks.scan(out, &[], (start, Bound::Unbounded), PAGE)?;
            is_found = page.iter().flat_map(|(_, rows)| rows).any(is_newer);
            from = page.get(PAGE - 1).map(|(sort, _)| Bound::Excluded(sort.clone()));
        }
        Ok(is_found)
    }

    /// Returns the time of the newest row in any queue.
    pub fn newest_time(&self, out: &mut Collector<'_>) -> Stored<Option<i64>> {
        let mut newest = None;
        self.tables.queues.for_each(out, |_, _, queue| newest = newest.max(queue.newest)).map(|()| newest)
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
