//! Collects changes by key, so that an operator reads and writes a key's state once for all of them.

use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;
use squall::{KeyGroup, Value};

/// An operator processes its batch early when it has this many rows, or about this many bytes.
const MAX_ROWS: usize = 16_384;
const MAX_BYTES: usize = 8 << 20;

/// Splits a change into its row and its weight.
#[inline]
pub(crate) fn split_weight(change: &[Value]) -> Result<(&[Value], i64), &'static str> {
    match change {
        [row @ .., Value::Int(weight)] => Ok((row, *weight)),
        _ => Err("the last field of a change must be its weight, an int"),
    }
}

/// The changes of one key.
pub(super) struct Changes {
    pub group: KeyGroup,
    pub key: SmallVec<[Value; 2]>,
    hash: u64,
    /// The rows, one after another.
    values: Vec<Value>,
    weights: SmallVec<[i64; 2]>,
}

impl Changes {
    /// Returns the rows and their weights, in the order of arrival.
    pub fn iter(&self) -> impl Iterator<Item = (&[Value], i64)> {
        let width = self.values.len() / self.weights.len();
        self.weights.iter().enumerate().map(move |(row, weight)| (&self.values[row * width..][..width], *weight))
    }
}

#[derive(Default)]
pub(super) struct Batch {
    hasher: DefaultHashBuilder,
    /// The position of each key in `keys`.
    positions: HashTable<usize>,
    keys: Vec<Changes>,
    rows: usize,
    bytes: usize,
}

impl Batch {
    /// Adds a change. Returns `true` if the batch is full.
    pub fn add(&mut self, group: KeyGroup, key: &[Value], row: &[Value], weight: i64) -> bool {
        let (hash, count) = (self.hasher.hash_one(key), self.keys.len());
        let entry = self.positions.entry(hash, |at| *self.keys[*at].key == *key, |at| self.keys[*at].hash);
        let position = *entry.or_insert(count).get();
        if position == count {
            self.keys.push(Changes { group, key: key.into(), hash, values: Vec::new(), weights: SmallVec::new() });
        }
        self.keys[position].values.extend_from_slice(row);
        self.keys[position].weights.push(weight);
        self.rows += 1;
        self.bytes += size_of_val(row) + row.iter().map(Value::payload_bytes).sum::<usize>();
        self.rows >= MAX_ROWS || self.bytes >= MAX_BYTES
    }

    /// Removes all changes, in the order of each key's first.
    pub fn take(&mut self) -> Vec<Changes> {
        if self.rows == 0 {
            return Vec::new();
        }
        self.positions.clear();
        (self.rows, self.bytes) = (0, 0);
        let next = Vec::with_capacity(self.keys.len());
        std::mem::replace(&mut self.keys, next)
    }
}
