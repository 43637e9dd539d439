//! The net changes of each key since they were last delivered.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;
use squall::{KeyGroup, Value};

use crate::values::append;

/// Each time this many values have been appended, they are checked for strings that keep much other memory alive.
pub(super) const CHECKED_VALUES: usize = 512;

/// Returns the approximate memory of a row.
pub(crate) fn row_bytes(row: &[Value]) -> usize {
    size_of_val(row) + row.iter().map(Value::payload_bytes).sum::<usize>()
}

struct Key {
    group: KeyGroup,
    hash: u64,
    /// The start of each row in `values`, and its weight, oldest first. No weight is zero.
    rows: SmallVec<(usize, i64), 2>,
}

/// The keys and the rows are in flat vectors, so that neither needs an allocation.
#[derive(Default)]
pub(super) struct Pending {
    hasher: DefaultHashBuilder,
    /// The position of each key in `keys`.
    positions: HashTable<u32>,
    keys: Vec<Key>,
    key_values: Vec<Value>,
    key_width: usize,
    values: Vec<Value>,
    width: usize,
    /// The number of values that have passed [`Value::release_sparse_blocks`].
    checked: usize,
    /// The starts of the rows in `values` that have cancelled out.
    free: Vec<usize>,
    /// The memory of the other rows.
    bytes: usize,
}

impl Pending {
    /// Returns the number of keys, including those whose changes have cancelled out.
    pub fn keys(&self) -> usize {
        self.keys.len()
    }

    /// Returns the approximate memory of the keys and the rows.
    pub fn bytes(&self) -> usize {
        self.bytes + self.keys.len() * size_of::<Key>() + size_of_val(&*self.key_values)
    }

    /// Adds a change to the key that `columns` of its row form.
    pub fn add(&mut self, (group, columns): (KeyGroup, &[usize]), row: &[Value], weight: i64) {
        (self.key_width, self.width) = (columns.len(), row.len());
        let (key, mut hasher) = (|| columns.iter().map(|column| &row[*column]), self.hasher.build_hasher());
        key().for_each(|value| value.hash(&mut hasher));
        let (hash, count) = (hasher.finish(), self.keys.len() as u32);
        let is_own = |at: &u32| self.key_values[*at as usize * columns.len()..][..columns.len()].iter().eq(key());
        let position = *self.positions.entry(hash, is_own, |at| self.keys[*at as usize].hash).or_insert(count).get();
        if position == count {
            self.keys.push(Key { group, hash, rows: SmallVec::new() });
            self.key_values.extend(key().cloned());
        }
        let rows = &mut self.keys[position as usize].rows;
        match rows.iter().position(|(start, _)| self.values[*start..][..row.len()] == *row) {
            Some(at) if rows[at].1 + weight == 0 => {
                let (start, _) = rows.remove(at);
                self.values[start..][..row.len()].fill(Value::Null);
                self.free.push(start);
                self.bytes = self.bytes.saturating_sub(row_bytes(row));
            }
            Some(at) => rows[at].1 += weight,
            None if weight == 0 => {}
            None => {
                let start = self.free.pop().unwrap_or(self.values.len());
                match self.values[start..].get_mut(..row.len()) {
                    Some(free) => free.clone_from_slice(row),
                    None => _ = append(&mut self.values, row),
                }
                if self.values.len() - self.checked >= CHECKED_VALUES {
                    Value::release_sparse_blocks(&mut self.values[self.checked..]);
                    self.checked = self.values.len();
                }
                rows.push((start, weight));
                self.bytes += row_bytes(row);
            }
        }
    }

    /// Returns each key among these positions that has changes, with its rows and their weights, oldest first.
    pub fn iter(
        &self,
        positions: Range<usize>,
    ) -> impl Iterator<Item = (KeyGroup, &[Value], impl DoubleEndedIterator<Item = (&[Value], i64)> + Clone)> {
        positions.map(|at| (at, &self.keys[at])).filter(|(_, key)| !key.rows.is_empty()).map(|(at, key)| {
            let rows = key.rows.iter().map(|(start, weight)| (&self.values[*start..][..self.width], *weight));
            (key.group, &self.key_values[at * self.key_width..][..self.key_width], rows)
        })
    }

    /// Removes all changes. Keeps the memory unless most of it was unused.
    pub fn cleared(mut self) -> Self {
        if self.keys.len() < self.keys.capacity() / 8 {
            return Self::default();
        }
        self.positions.clear();
        self.keys.clear();
        self.key_values.clear();
        self.values.clear();
        self.free.clear();
        Self { bytes: 0, checked: 0, ..self }
    }
}
