//! Collects changes by key, so that an operator reads and writes a key's state once for all of them.

use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::{KeyGroup, Value};

use crate::values::append;

/// An operator processes its batch early when it has this many rows, or about this many bytes. A larger batch would not
/// stay in the CPU's cache.
const MAX_ROWS: usize = 8_192;
const MAX_BYTES: usize = 512 << 10;

/// Splits a change into its row and its weight.
#[inline]
pub(crate) fn split_weight(change: &[Value]) -> Result<(&[Value], i64), &'static str> {
    match change {
        [row @ .., Value::Int(weight)] => Ok((row, *weight)),
        _ => Err("the last field of a change must be its weight, an int"),
    }
}

/// An input row of a join without a time bound.
pub(crate) struct JoinInput<'a> {
    pub key: &'a [Value],
    pub is_left: bool,
    pub row: &'a [Value],
    pub weight: i64,
}

impl<'a> JoinInput<'a> {
    /// Splits `keys, is left, columns, weight`.
    #[inline]
    pub fn split(change: &'a [Value], keys: usize) -> Result<Self, &'static str> {
        let (row, weight) = split_weight(change)?;
        Ok(Self { key: &row[..keys], is_left: row[keys] == Value::Bool(true), row: &row[keys + 1..], weight })
    }
}

/// The changes of one key.
pub(crate) struct Changes<'a> {
    pub group: KeyGroup,
    pub key: &'a [Value],
    first: usize,
    batch: &'a Batch,
}

impl Changes<'_> {
    /// Returns the rows and their weights, in the order of arrival.
    pub fn iter(&self) -> impl Iterator<Item = (&[Value], i64)> + Clone {
        let Batch { values, width, rows, .. } = self.batch;
        let numbers = std::iter::successors(Some(self.first), |row| rows[*row].next.map(|next| next as usize));
        numbers.map(move |row| (&values[row * width..][..*width], rows[row].weight))
    }
}

struct Key {
    group: KeyGroup,
    hash: u64,
    /// The numbers of the key's first and last row.
    first: usize,
    last: usize,
}

struct Row {
    weight: i64,
    /// The number of the key's next row.
    next: Option<u32>,
}

/// The keys and the rows are in flat vectors, so that neither needs an allocation.
#[derive(Default)]
pub(crate) struct Batch {
    hasher: DefaultHashBuilder,
    /// The position of each key in `keys`.
    positions: HashTable<usize>,
    keys: Vec<Key>,
    key_values: Vec<Value>,
    key_width: usize,
    rows: Vec<Row>,
    values: Vec<Value>,
    width: usize,
    bytes: usize,
}

impl Batch {
    /// Adds a change. Returns `true` if the batch is full.
    pub fn add(&mut self, group: KeyGroup, key: &[Value], row: &[Value], weight: i64) -> bool {
        let (hash, count, number) = (self.hasher.hash_one(key), self.keys.len(), self.rows.len());
        let is_own = |at: &usize| self.key_values[at * key.len()..][..key.len()] == *key;
        let position = *self.positions.entry(hash, is_own, |at| self.keys[*at].hash).or_insert(count).get();
        if position == count {
            self.keys.push(Key { group, hash, first: number, last: number });
            append(&mut self.key_values, key);
        } else {
            self.rows[std::mem::replace(&mut self.keys[position].last, number)].next = Some(number as u32);
        }
        (self.key_width, self.width) = (key.len(), row.len());
        self.rows.push(Row { weight, next: None });
        self.bytes += size_of_val(row) + append(&mut self.values, row);
        self.rows.len() >= MAX_ROWS || self.bytes >= MAX_BYTES
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns all changes, in the order of each key's first.
    pub fn iter(&self) -> impl Iterator<Item = Changes<'_>> {
        self.keys.iter().enumerate().map(|(at, Key { group, first, .. })| {
            let key = &self.key_values[at * self.key_width..][..self.key_width];
            Changes { group: *group, key, first: *first, batch: self }
        })
    }

    /// Removes all changes, and keeps the memory.
    pub fn cleared(mut self) -> Self {
        self.positions.clear();
        self.keys.clear();
        self.key_values.clear();
        self.rows.clear();
        self.values.clear();
        Self { bytes: 0, ..self }
    }
}
