//! Numbers the keys of buffered rows, so that an operator can keep their data in flat vectors.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::iter::once;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::Value;
use squall_types::vector::{Data, Vector};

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

    /// Returns the number of each row's key, which has a value of each column. New keys get theirs in the order of the rows.
    pub fn numbers(&mut self, columns: &[Arc<Vector>]) -> Vec<u32> {
        let rows = columns.first().map_or(0, |column| column.rows());
        let mut key = vec![Value::Null; columns.len()];
        let mut number_of = |keys: &mut Self, row: usize| {
            for (part, column) in key.iter_mut().zip(columns) {
                *part = column.value(row);
            }
            keys.number(key.iter()) as u32
        };

        if let Some(mut codes) = Codes::of(columns, rows) {
            let mut numbers = vec![u32::MAX; codes.count];
            for (row, code) in codes.of_rows.iter_mut().enumerate() {
                let number = &mut numbers[*code as usize];
                if *number == u32::MAX {
                    *number = number_of(self, row);
                }
                *code = *number;
            }
            return codes.of_rows;
        }

        let [column] = columns else { return (0..rows).map(|row| number_of(self, row)).collect() };
        let mut numbers = Vec::with_capacity(rows);
        column.for_each(|_, value| numbers.push(self.number(once(value)) as u32));
        numbers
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

/// Small numbers that stand for the keys of a block's rows, so that each key is looked up once. Rows with one code have
/// one key.
struct Codes {
    of_rows: Vec<u32>,
    /// All codes are below this.
    count: usize,
}

impl Codes {
    /// Returns `None` unless the columns can have fewer combinations than rows.
    fn of(columns: &[Arc<Vector>], rows: usize) -> Option<Self> {
        let mut codes = Self { of_rows: vec![0; rows], count: 1 };

        for column in columns {
            match column.data() {
                Data::Constant(..) => {}
                Data::Bools(truths) => codes.extend(2, truths.iter().map(|truth| u32::from(*truth)))?,
                Data::Dictionary { entries, indexes } => codes.extend(entries.len(), indexes.iter().copied())?,
                Data::Ints(numbers) | Data::Decimals { digits: numbers, .. } => {
                    let least = *numbers.iter().min()?;
                    let span = usize::try_from(numbers.iter().max()?.checked_sub(least)?).ok()?;
                    codes.extend(span + 1, numbers.iter().map(|number| (number - least) as u32))?;
                }
                Data::Floats(_) | Data::Timestamps(_) | Data::Values(_) => return None,
            }
            if let Some(nulls) = column.mask() {
                codes.extend(2, nulls.iter().map(|is_null| u32::from(*is_null)))?;
            }
        }
        Some(codes)
    }

    /// Adds a digit to each code. All `digits` are below `base`.
    fn extend(&mut self, base: usize, digits: impl Iterator<Item = u32>) -> Option<()> {
        self.count = self.count.checked_mul(base).filter(|count| *count <= self.of_rows.len())?;

        for (code, digit) in self.of_rows.iter_mut().zip(digits) {
            *code = *code * base as u32 + digit;
        }
        Some(())
    }
}
