//! Numbers the keys of buffered rows, so that an operator can keep their data in flat vectors.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::Value;

/// Distinct keys of one width, numbered from 0 in the order of their arrival.
#[derive(Default)]
pub(crate) struct Keys {
    hasher: DefaultHashBuilder,
    numbers: HashTable<u32>,
    hashes: Vec<u64>,
    /// The keys, one after another.
    values: Vec<Value>,
    width: usize,
    bytes: usize,
}

impl Keys {
    pub fn len(&self) -> usize {
        self.hashes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Returns the approximate memory of the keys.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn get(&self, number: usize) -> &[Value] {
        &self.values[number * self.width..][..self.width]
    }

    /// Returns the number of a key. A new key gets the number that [`len`](Self::len) returned before.
    #[inline]
    pub fn number<'a>(&mut self, key: impl Iterator<Item = &'a Value> + Clone) -> usize {
        let is_match = |number: &u32| self.get(*number as usize).iter().zip(key.clone()).all(|(a, b)| a == b);
        // A key such as a date rarely changes.
        if self.len() == 1 && is_match(&0) {
            return 0;
        }

        let mut hasher = self.hasher.build_hasher();
        for value in key.clone() {
            value.hash(&mut hasher);
        }

        let hash = hasher.finish();
        match self.numbers.find(hash, is_match) {
            Some(number) => *number as usize,
            None => self.insert(hash, key),
        }
    }

    fn insert<'a>(&mut self, hash: u64, key: impl Iterator<Item = &'a Value>) -> usize {
        let number = self.len();
        self.hashes.push(hash);
        self.numbers.insert_unique(hash, number as u32, |number| self.hashes[*number as usize]);

        let start = self.values.len();
        for value in key {
            self.bytes += size_of::<Value>() + value.heap_bytes();
            self.values.push(value.clone());
        }
        self.width = self.values.len() - start;
        number
    }

    /// Removes all keys, and keeps the memory.
    pub fn clear(&mut self) {
        self.numbers.clear();
        self.hashes.clear();
        self.values.clear();
        self.bytes = 0;
    }
}
