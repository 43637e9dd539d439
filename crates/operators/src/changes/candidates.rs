//! The best rows of each partition of a Top N, among those that have not reached its state yet.
//!
//! Most rows lose against these before anything is copied or encoded.

use std::cmp::Ordering;

use smallvec::SmallVec;
use squall::{KeyGroup, Value};
use squall_sql::physical::SortOrder;

use super::edges::compare;
use super::pending::CHECKED_VALUES;
use crate::keys::Keys;
use crate::values::append;

/// The candidates go to the state early once about this many bytes have been copied. That bounds the pause at a barrier.
const MAX_BYTES: usize = 4 << 20;

struct Partition {
    group: KeyGroup,
    /// The start of each row in `values`, best first.
    rows: SmallVec<u32, 4>,
}

/// The candidates of one partition.
pub(super) struct Best<'a> {
    pub group: KeyGroup,
    pub key: &'a [Value],
    starts: &'a [u32],
    candidates: &'a Candidates,
}

impl<'a> Best<'a> {
    /// Returns each copy of each row, best first.
    pub fn rows(&self) -> impl Iterator<Item = &'a [Value]> {
        let Candidates { values, width, .. } = self.candidates;
        self.starts.iter().map(|start| &values[*start as usize..][..*width])
    }
}

#[derive(Default)]
pub(super) struct Candidates {
    keys: Keys,
    partitions: Vec<Partition>,
    /// The rows, including those that have been outranked.
    values: Vec<Value>,
    width: usize,
    /// The number of values that have passed [`Value::release_sparse_blocks`].
    checked: usize,
    bytes: usize,
}

/// Compares two rows as their sort keys do: the other columns break ties in ascending order.
#[inline]
fn rank(order: &[SortOrder], a: &[Value], b: &[Value]) -> Ordering {
    compare(order, a, b).then_with(|| a[order.len()..].cmp(&b[order.len()..]))
}

impl Candidates {
    /// Adds one copy of a row, if it is among the `size` first of its partition in this order.
    #[inline]
    pub fn add(&mut self, (order, size): (&[SortOrder], usize), group: KeyGroup, key: &[Value], row: &[Value]) {
        let number = self.keys.number(key.iter());
        if number == self.partitions.len() {
            self.partitions.push(Partition { group, rows: SmallVec::new() });
        }

        let rows = &mut self.partitions[number].rows;
        let stays_ahead = |start: &u32| rank(order, &self.values[*start as usize..][..row.len()], row).is_le();
        if rows.len() == size {
            if rows.last().is_some_and(stays_ahead) {
                return;
            }
            rows.pop();
        }
        rows.insert(rows.partition_point(stays_ahead), self.values.len() as u32);

        self.width = row.len();
        self.bytes += size_of_val(row) + append(&mut self.values, row);
        if self.values.len() - self.checked >= CHECKED_VALUES {
            Value::release_sparse_blocks(&mut self.values[self.checked..]);
            self.checked = self.values.len();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.keys.bytes() + self.bytes >= MAX_BYTES
    }

    /// Returns the partitions in the order of their first rows.
    pub fn iter(&self) -> impl Iterator<Item = Best<'_>> {
        self.partitions.iter().enumerate().map(|(number, partition)| Best {
            group: partition.group,
            key: self.keys.get(number),
            starts: &partition.rows,
            candidates: self,
        })
    }

    /// Removes all rows, and keeps the memory.
    pub fn clear(&mut self) {
        self.keys.clear();
        self.partitions.clear();
        self.values.clear();
        self.checked = 0;
        self.bytes = 0;
    }
}
