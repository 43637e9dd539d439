//! Collects changes by key, so that an operator reads and writes a key's state once for all of them.

use hashbrown::HashMap;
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
    pub key: Box<[Value]>,
    /// The rows, one after another.
    values: Vec<Value>,
    weights: Vec<i64>,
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
    positions: HashMap<Box<[Value]>, usize>,
    keys: Vec<Changes>,
    rows: usize,
    bytes: usize,
}

impl Batch {
    /// Adds a change. Returns `true` if the batch is full.
    pub fn add(&mut self, group: KeyGroup, key: &[Value], row: &[Value], weight: i64) -> bool {
        let position = self.positions.get(key).copied().unwrap_or_else(|| {
            self.positions.insert(key.into(), self.keys.len());
            self.keys.push(Changes { group, key: key.into(), values: Vec::new(), weights: Vec::new() });
            self.keys.len() - 1
        });
        self.keys[position].values.extend_from_slice(row);
        self.keys[position].weights.push(weight);
        self.rows += 1;
        self.bytes += size_of_val(row) + row.iter().map(Value::payload_bytes).sum::<usize>();
        self.rows >= MAX_ROWS || self.bytes >= MAX_BYTES
    }

    /// Removes all changes, in the order of each key's first.
    pub fn take(&mut self) -> Vec<Changes> {
        if self.rows > 0 {
            self.positions.clear();
            (self.rows, self.bytes) = (0, 0);
        }
        std::mem::take(&mut self.keys)
    }
}
