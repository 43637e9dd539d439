//! The newest rows of one side of an interval join, in memory and in the order of their arrival.
//!
//! Rows that expire before the next checkpoint never reach the state store, where each key costs a value and a timer.

use std::collections::VecDeque;

use squall::{KeyGroup, Value};

use crate::values::append;

/// The oldest rows move to the state store beyond these limits, which bound the pause at a barrier.
const MAX_ROWS: usize = 32 << 10;
const MAX_BYTES: usize = 8 << 20;

/// A row's position in the order of arrival, from 1.
pub(super) type Number = u64;

/// A reference to a row, which may have been removed.
#[derive(Clone, Copy, Default)]
struct Link {
    number: Number,
    /// The latest time of that row and the earlier ones in its bucket. Keeping it here saves reading the row.
    latest: i64,
}

struct Row {
    time: i64,
    hash: u64,
    /// The previous row in the bucket.
    previous: Link,
    group: KeyGroup,
    bytes: usize,
}

/// A queue with a chained hash index. Removing the oldest row leaves the index alone, because its number is then too
/// low to be valid.
#[derive(Default)]
pub(super) struct Recent {
    rows: VecDeque<Row>,
    /// Each row's key and columns, which are `width` values.
    values: VecDeque<Value>,
    width: usize,
    /// A buffer for the row that is being added.
    added: Vec<Value>,
    /// The newest row of each bucket. The length is 0 or a power of two.
    buckets: Vec<Link>,
    removed: Number,
    bytes: usize,
}

impl Recent {
    #[inline]
    fn row(&self, number: Number) -> Option<&Row> {
        self.rows.get(number.checked_sub(self.removed + 1)? as usize)
    }

    #[inline]
    fn bucket(&self, hash: u64) -> usize {
        hash as usize & self.buckets.len().wrapping_sub(1)
    }

    /// Returns the key and the columns of a row that [`find`](Self::find) has returned.
    #[inline]
    pub fn values(&self, number: Number) -> impl Iterator<Item = &Value> {
        let start = (number - self.removed - 1) as usize * self.width;
        self.values.range(start..start + self.width)
    }

    pub fn is_full(&self) -> bool {
        self.rows.len() > MAX_ROWS || self.bytes > MAX_BYTES
    }

    /// Returns the time of the row that arrived first.
    pub fn first_time(&self) -> Option<i64> {
        self.rows.front().map(|row| row.time)
    }

    /// Adds a row. `hash` is that of its key.
    pub fn push(&mut self, (group, hash): (KeyGroup, u64), key: &[Value], time: i64, row: &[Value]) {
        let heap_bytes = append(&mut self.added, key) + append(&mut self.added, row);
        let bytes = size_of::<Row>() + size_of_val(&*self.added) + heap_bytes;
        (self.width, self.bytes) = (key.len() + row.len(), self.bytes + bytes);
        self.values.extend(self.added.drain(..));
        self.rows.push_back(Row { time, hash, previous: Link::default(), group, bytes });
        let mut first = self.rows.len() - 1;
        // A sparser index would save few comparisons, and miss the CPU's cache more often.
        if self.rows.len() > self.buckets.len() {
            (self.buckets, first) = (vec![Link::default(); (self.rows.len() + 1).next_power_of_two()], 0);
        }
        for position in first..self.rows.len() {
            let bucket = self.bucket(self.rows[position].hash);
            let (head, row) = (&mut self.buckets[bucket], &mut self.rows[position]);
            let latest = if head.number > self.removed { head.latest.max(row.time) } else { row.time };
            row.previous = std::mem::replace(head, Link { number: self.removed + 1 + position as Number, latest });
        }
    }

    /// Replaces `found` with the rows of a key whose time is within bounds, newest first, each with its time. Returns the
    /// number of other rows that the search has passed.
    pub fn find(&self, hash: u64, key: &[Value], (first, last): (i64, i64), found: &mut Vec<(Number, i64)>) -> usize {
        found.clear();
        let (mut link, mut passed) = (self.buckets.get(self.bucket(hash)).copied().unwrap_or_default(), 0);
        while let Some(row) = self.row(link.number).filter(|_| link.latest >= first) {
            let number = std::mem::replace(&mut link, row.previous).number;
            if row.hash == hash && (first..=last).contains(&row.time) && self.values(number).take(key.len()).eq(key) {
                found.push((number, row.time));
            } else {
                passed += 1;
            }
        }
        passed
    }

    /// Removes the rows that arrived before the first one from `time` on.
    pub fn discard_before(&mut self, time: i64) {
        let count = self.rows.iter().take_while(|row| row.time < time).count();
        self.bytes -= self.rows.drain(..count).map(|row| row.bytes).sum::<usize>();
        self.values.drain(..count * self.width);
        self.removed += count as Number;
    }

    /// Removes the row that arrived first. Replaces `values` with its key and columns, and returns its group and time.
    pub fn pop(&mut self, values: &mut Vec<Value>) -> Option<(KeyGroup, i64)> {
        let row = self.rows.pop_front()?;
        values.clear();
        values.extend(self.values.drain(..self.width));
        (self.removed, self.bytes) = (self.removed + 1, self.bytes - row.bytes);
        Some((row.group, row.time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_equal_those_of_a_list_while_the_queue_grows_and_shrinks() {
        let (mut recent, mut list, mut found, mut popped) = <(Recent, VecDeque<(i64, i64, i64)>, _, _)>::default();
        for step in 0..3_000_i64 {
            let random = xxhash_rust::xxh3::xxh3_64(&step.to_le_bytes()).cast_signed().abs();
            let (key, time) = (random % 20, step / 4 - random / 20 % 50);
            // Two keys share each hash.
            let hash = (key / 2).cast_unsigned();
            recent.find(hash, &[Value::Int(key)], (time - 30, time + 5), &mut found);
            let steps = found.iter().rev().map(|(number, _)| recent.values(*number).last().unwrap().as_i64().unwrap());
            let expected = list.iter().filter(|it| it.0 == key && (time - 30..=time + 5).contains(&it.1));
            assert!(steps.eq(expected.map(|it| it.2)), "{step}");
            recent.push((KeyGroup::new(0), hash), &[Value::Int(key)], time, &[Value::Int(step)]);
            list.push_back((key, time, step));
            recent.discard_before(time - 150);
            while list.pop_front_if(|it| it.1 < time - 150).is_some() {}
            for _ in 0..step / 500 % 2 * 2 {
                let first = recent.pop(&mut popped).map(|(_, time)| (time, popped[1].as_i64().unwrap()));
                assert_eq!(first, list.pop_front().map(|it| (it.1, it.2)));
            }
        }
    }
}
