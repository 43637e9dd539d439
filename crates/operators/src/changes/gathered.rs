//! Holds the rows of an `OVER` in memory, in a run that has no checkpoints and needs its results only at the end.
//!
//! Each partition is then sorted once. Rows that do not fit in the memory budget go to the state store.

use std::mem;

use squall::{Collector, SortKey, Value};
use squall_sql::physical::{OverWindow, Ranking};

use super::partition::{Entries, Entry, decode, encode};
use crate::allowance::{Added, Allowance};
use crate::keys::Keys;

/// The rows of one partition. Each is its length, its weight and its sort key.
#[derive(Default)]
pub(super) struct Encoded(Vec<u8>);

impl Encoded {
    fn push(&mut self, sort: &[u8], weight: i64) {
        self.0.extend((sort.len() as u32).to_le_bytes());
        self.0.extend(weight.to_le_bytes());
        self.0.extend_from_slice(sort);
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], i64)> {
        let mut bytes = self.0.as_slice();

        std::iter::from_fn(move || {
            let (length, rest) = bytes.split_first_chunk()?;
            let (weight, rest) = rest.split_first_chunk()?;
            let (sort, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
            bytes = rest;
            Some((sort, i64::from_le_bytes(*weight)))
        })
    }

    /// Returns the values of the rows in their order, and the number of rows. It may omit those beyond the limit.
    pub fn sorted(&self, over: &OverWindow) -> (Vec<Value>, usize) {
        let mut changes = Vec::from_iter(self.iter());
        changes.sort_unstable();

        let most = over.limit.filter(|limit| limit.ranking == Ranking::Row).map_or(usize::MAX, |limit| limit.last);
        let mut values = Vec::new();
        let mut rows = 0;
        for equal in changes.chunk_by(|a, b| a.0 == b.0) {
            let copies = usize::try_from(equal.iter().map(|(_, weight)| weight).sum::<i64>()).unwrap_or(0);

            for _ in 0..copies.min(most - rows) {
                values.extend(decode(over, equal[0].0));
                rows += 1;
            }
        }
        (values, rows)
    }

    /// Adds the rows to those that the store had.
    pub fn add_to(&self, over: &OverWindow, entries: &mut Entries) {
        for (sort, weight) in self.iter() {
            let new = || Entry { row: decode(over, sort).collect(), copies: 0 };
            entries.entry(sort.into()).or_insert_with(new).copies += weight;
        }
    }
}

#[derive(Default)]
pub(super) struct Gathered {
    keys: Keys,
    partitions: Vec<Encoded>,
    buffer: SortKey,
    /// The memory of the partitions.
    bytes: usize,
    allowance: Allowance,
}

impl Gathered {
    pub fn add(
        &mut self,
        over: &OverWindow,
        key: &[Value],
        row: &[Value],
        weight: i64,
        out: &mut Collector<'_>,
    ) -> Added {
        if !self.allowance.covers(self.bytes + self.keys.bytes(), out) {
            return Added::NoRoom;
        }

        let number = self.keys.number(key.iter());
        let is_first = number == self.partitions.len();
        if is_first {
            self.partitions.push(Encoded::default());
            self.bytes += size_of::<Encoded>();
        }

        self.buffer = encode(over, row, mem::take(&mut self.buffer));
        let partition = &mut self.partitions[number];
        let capacity = partition.0.capacity();
        partition.push(&self.buffer, weight);
        self.bytes += partition.0.capacity() - capacity;

        if is_first { Added::NeedsTimer } else { Added::Held }
    }

    /// Returns `true` if the store may have some of the rows.
    pub fn has_overflowed(&self) -> bool {
        self.allowance.is_exhausted()
    }

    /// Removes and returns the rows of a partition.
    pub fn take(&mut self, key: &[Value]) -> Encoded {
        self.keys.find(key).map_or_default(|number| mem::take(&mut self.partitions[number]))
    }
}
