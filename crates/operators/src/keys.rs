//! Numbers the keys of buffered rows, so that an operator can keep their data in flat vectors.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::slice;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::Value;
use squall_types::vector::{Block, Data, Vector};

/// More keys than this do not fit in a core's cache.
const MAX_CACHED_KEYS: usize = 16_384;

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
    ints: IntNumbers,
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
        // A key such as a date rarely changes.
        if self.len() == 1 && self.is_key(0, key.clone()) {
            return 0;
        }

        let hash = self.hash(key.clone());
        match self.numbers.find(hash, |number| self.is_key(*number, key.clone())) {
            Some(number) => *number as usize,
            None => self.insert(hash, key),
        }
    }

    /// Returns the number of a key, if it has one.
    #[inline]
    pub fn find(&self, key: &[Value]) -> Option<usize> {
        let number = self.numbers.find(self.hash(key.iter()), |number| self.is_key(*number, key.iter()))?;
        Some(*number as usize)
    }

    /// Returns the number of each row's key, which has a value of each column. New keys get theirs in the order of the rows.
    pub fn numbers(&mut self, columns: &[Arc<Vector>]) -> Vec<u32> {
        let Some(ints) = single_ints(columns).filter(|ints| self.ints.cover(ints, self.hashes.len())) else {
            if self.len() > MAX_CACHED_KEYS {
                return self.numbers_in_steps(columns);
            }
            return map_keys(columns, |key| self.number(key.iter()) as u32);
        };

        let mut numbers = Vec::with_capacity(ints.len());
        for int in ints {
            numbers.push(self.ints.get(*int).unwrap_or_else(|| self.number_of_int(*int)));
        }
        numbers
    }

    /// Takes each step of a lookup for all rows before the next, so that the CPU waits for many cache misses at once.
    fn numbers_in_steps(&mut self, columns: &[Arc<Vector>]) -> Vec<u32> {
        let mut block = Block::new(columns[0].rows(), 0);
        for column in columns {
            block.push(Arc::clone(column));
        }
        let (values, _) = block.to_rows(columns.len());
        let keys = || values.chunks_exact(columns.len());

        let hashes = Vec::from_iter(keys().map(|key| self.hash(key.iter())));
        let mut guesses = Vec::from_iter(hashes.iter().map(|hash| self.numbers.find(*hash, |_| true).copied()));
        for (guess, key) in guesses.iter_mut().zip(keys()) {
            *guess = guess.filter(|number| self.is_key(*number, key.iter()));
        }

        guesses
            .into_iter()
            .zip(keys())
            .map(|(guess, key)| guess.unwrap_or_else(|| self.number(key.iter()) as u32))
            .collect()
    }

    #[inline(never)]
    fn number_of_int(&mut self, int: i64) -> u32 {
        let number = self.number([Value::Int(int)].iter()) as u32;
        self.ints.set(int, number);
        number
    }

    /// Like [`numbers`](Self::numbers), but adds no key. An unknown one gets the number [`len`](Self::len).
    pub fn find_all(&self, columns: &[Arc<Vector>]) -> Vec<u32> {
        let find = |key: &[Value]| self.find(key).unwrap_or_else(|| self.len()) as u32;

        match single_ints(columns) {
            Some(ints) => {
                ints.iter().map(|int| self.ints.get(*int).unwrap_or_else(|| find(&[Value::Int(*int)]))).collect()
            }
            None => map_keys(columns, find),
        }
    }

    /// Makes [`find_all`](Self::find_all) faster if the keys are single ints.
    pub fn index_ints(&mut self) {
        let ints = self.values.iter().map(Value::as_i64).collect::<Option<Vec<_>>>();
        if let Some(ints) = ints.filter(|_| self.width == 1) {
            self.numbers(&[Arc::new(Vector::new(Data::Ints(ints)))]);
        }
    }

    #[inline]
    fn is_key<'a>(&self, number: u32, key: impl Iterator<Item = &'a Value>) -> bool {
        // The general comparison is recursive, so it is not inlined.
        self.get(number as usize).iter().zip(key).all(|pair| match pair {
            (Value::Int(a), Value::Int(b)) => a == b,
            (Value::Str(a), Value::Str(b)) => a == b,
            (a, b) => a == b,
        })
    }

    #[inline]
    fn hash<'a>(&self, key: impl Iterator<Item = &'a Value>) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        for value in key {
            value.hash(&mut hasher);
        }
        hasher.finish()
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
        self.ints = IntNumbers::default();
        self.bytes = 0;
    }
}

fn single_ints(columns: &[Arc<Vector>]) -> Option<&[i64]> {
    let [column] = columns else { return None };
    let Data::Ints(ints) = column.data() else { return None };
    column.mask().is_none().then_some(ints)
}

/// Remembers the numbers of int keys in a small range, such as ids, so that they need no hash.
#[derive(Default)]
struct IntNumbers {
    least: i64,
    /// One more than the number of each int from `least` on, or 0.
    numbers: Vec<u32>,
}

impl IntNumbers {
    /// The largest distance between two keys, and the largest mean distance between neighbours.
    const MAX_SPAN: u64 = 1 << 19;
    const MAX_GAP: u64 = 8;

    /// Extends the range to these ints, which forgets its numbers. Returns `false` if it would be too large, also for the
    /// number of `known` keys.
    fn cover(&mut self, ints: &[i64], known: usize) -> bool {
        let Some(first) = ints.first() else { return false };
        let (mut low, mut high) =
            ints.iter().fold((*first, *first), |(low, high), int| (low.min(*int), high.max(*int)));
        if self.position(low).is_some() && self.position(high).is_some() {
            return true;
        }

        if let Some(last) = self.numbers.len().checked_sub(1) {
            low = low.min(self.least);
            high = high.max(self.least.saturating_add(last as i64));
        }
        let span = high.abs_diff(low);
        if span > Self::MAX_SPAN.min(Self::MAX_GAP * (known + ints.len()) as u64) {
            return false;
        }

        // The range doubles, so that it changes only a few times.
        self.least = low.saturating_sub_unsigned(span / 2);
        self.numbers = vec![0; 2 * span as usize + 1];
        true
    }

    #[inline]
    fn position(&self, int: i64) -> Option<usize> {
        usize::try_from(int.checked_sub(self.least)?).ok().filter(|position| *position < self.numbers.len())
    }

    #[inline]
    fn get(&self, int: i64) -> Option<u32> {
        self.numbers[self.position(int)?].checked_sub(1)
    }

    fn set(&mut self, int: i64, number: u32) {
        if let Some(position) = self.position(int) {
            self.numbers[position] = number + 1;
        }
    }
}

/// Returns `number_of` each row's key, which has a value of each column. A repeated key may get only one call.
#[inline]
fn map_keys(columns: &[Arc<Vector>], mut number_of: impl FnMut(&[Value]) -> u32) -> Vec<u32> {
    let rows = columns.first().map_or(0, |column| column.rows());
    let codes = Codes::of(columns, rows);
    if codes.is_none()
        && let [column] = columns
    {
        let mut numbers = Vec::with_capacity(rows);
        column.for_each(|_, value| numbers.push(number_of(slice::from_ref(value))));
        return numbers;
    }

    let mut key = vec![Value::Null; columns.len()];
    let mut number_of_row = |row: usize| {
        for (part, column) in key.iter_mut().zip(columns) {
            *part = column.value(row);
        }
        number_of(&key)
    };
    let Some(mut codes) = codes else { return (0..rows).map(number_of_row).collect() };

    let mut numbers = vec![None; codes.count];
    for (row, code) in codes.of_rows.iter_mut().enumerate() {
        *code = *numbers[*code as usize].get_or_insert_with(|| number_of_row(row));
    }
    codes.of_rows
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
                Data::Floats(_) | Data::Timestamps(_) | Data::Texts(_) | Data::Lists(_) | Data::Values(_) => {
                    return None;
                }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_int_keeps_its_number_when_the_range_changes() {
        let column = |ints: &[i64]| [Arc::new(Vector::new(Data::Ints(ints.to_vec())))];
        let mut keys = Keys::default();
        keys.number([Value::Int(7)].iter());

        assert_eq!(keys.numbers(&column(&[5, 7, 5])), [1, 0, 1]);
        assert_eq!(keys.numbers(&column(&[-9, 7, 9])), [2, 0, 3]);
        assert_eq!(keys.numbers(&column(&[i64::MIN, 5, i64::MAX])), [4, 1, 5]);
        assert_eq!(keys.find_all(&column(&[9, 6, i64::MAX, 1 << 40])), [3, 6, 5, 6]);

        keys.clear();
        assert_eq!(keys.numbers(&column(&[i64::MAX, i64::MAX - 9])), [0, 1]);
        assert_eq!(keys.numbers(&column(&[7, i64::MAX])), [2, 0]);
    }

    #[test]
    fn many_keys_are_numbered_in_the_order_of_their_rows() {
        let count = 2 * MAX_CACHED_KEYS as u32;
        let mut keys = Keys::default();

        for start in [0, count / 2] {
            let expected = Vec::from_iter((start..start + count).flat_map(|number| [number, number / 2]));
            let texts = expected.iter().map(|number| Value::from(number.to_string()));
            assert_eq!(keys.numbers(&[Arc::new(texts.collect())]), expected);
        }
    }
}
