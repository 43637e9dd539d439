//! Typed columns, in which a source's job holds a chunk of rows.
//!
//! ```
//! use squall_types::Value;
//! use squall_types::vector::{Data, Vector};
//!
//! let prices = Vector::new(Data::Decimals { digits: vec![1990, 5], scale: 2 });
//! assert_eq!(prices.gather(&[1, 0]).value(1), Value::Float(19.9));
//! ```
//!
//! A [`Vector`] stands for one [`Value`] in each row. Its [`Data`] only decides how fast they are read, so code that has
//! no loop for some variant reads the values one by one, and gets the same result.

mod block;
mod builder;
mod packing;
mod texts;
mod views;

use std::borrow::Cow;
use std::mem::ManuallyDrop;
use std::sync::Arc;

pub use self::block::Block;
pub use self::builder::VectorBuilder;
pub use self::texts::Texts;
use crate::{Str, Timestamp, Value};

/// The digits of [`Data::Decimals`] stay below this magnitude, so that a float holds each of those numbers.
pub const DIGITS_LIMIT: i64 = 10_i64.pow(15);
/// The largest scale of [`Data::Decimals`]. Its power of ten is exact as an int and as a float.
pub const MAX_SCALE: u8 = 18;
/// The most heap memory of a computed vector. A function can return far more than its arguments hold.
const MAX_COMPUTED_BYTES: usize = 4 << 20;

/// The values of a [`Vector`]. A row that the vector marks as null has an arbitrary, but valid, item.
#[derive(Clone, Debug)]
pub enum Data {
    /// A value, and the number of rows that have it.
    Constant(Value, usize),
    /// Booleans.
    Bools(Vec<bool>),
    /// Ints.
    Ints(Vec<i64>),
    /// Floats, or decimals in the form in which a [`Value`] holds them.
    Floats(Vec<f64>),
    /// Timestamps.
    Timestamps(Vec<Timestamp>),
    /// Decimals, each of which is `digits` × 10<sup>-`scale`</sup>.
    Decimals {
        /// The numbers without their point. See [`DIGITS_LIMIT`].
        digits: Vec<i64>,
        /// The number of places, up to [`MAX_SCALE`].
        scale: u8,
    },
    /// Texts.
    Texts(Texts),
    /// Lists that have an item from each of these columns. There is at least one, and it has no lists or maps.
    Lists(Block),
    /// Values of any type, including nulls.
    Values(Arc<[Value]>),
    /// Values that rows refer to. They need not be distinct, and may include nulls.
    Dictionary {
        /// The values.
        entries: Arc<[Value]>,
        /// The position of each row's entry.
        indexes: Vec<u32>,
    },
}

/// The values that one column has in consecutive rows.
#[derive(Clone, Debug)]
pub struct Vector {
    data: Data,
    /// Marks the rows that are null, whatever `data` has for them.
    mask: Option<Vec<bool>>,
}

/// Returns the power of ten by which the digits of decimals are divided.
#[inline]
fn unit(scale: u8) -> f64 {
    10_i64.pow(scale.into()) as f64
}

fn pick<T: Copy>(items: &[T], rows: &[u32]) -> Vec<T> {
    rows.iter().map(|row| items[*row as usize]).collect()
}

impl Vector {
    /// Creates a vector that marks no row as null.
    pub fn new(data: Data) -> Self {
        Self { data, mask: None }
    }

    /// Creates a vector that has one value in all rows.
    pub fn constant(value: Value, rows: usize) -> Self {
        Self::new(Data::Constant(value, rows))
    }

    /// Makes the rows that `nulls` marks null too.
    #[must_use]
    pub fn with_nulls(mut self, nulls: Option<Vec<bool>>) -> Self {
        let Some(mut nulls) = nulls.filter(|nulls| nulls.contains(&true)) else { return self };

        for (null, own) in nulls.iter_mut().zip(self.mask.iter().flatten()) {
            *null |= own;
        }
        self.mask = Some(nulls);
        self
    }

    /// Returns the values, without regard to the [`mask`](Self::mask).
    #[inline]
    pub fn data(&self) -> &Data {
        &self.data
    }

    /// Returns the marks of the rows that are null although [`data`](Self::data) has a value for them.
    #[inline]
    pub fn mask(&self) -> Option<&[bool]> {
        self.mask.as_deref()
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        match &self.data {
            Data::Constant(_, rows) => *rows,
            Data::Bools(items) => items.len(),
            Data::Ints(items) | Data::Decimals { digits: items, .. } => items.len(),
            Data::Floats(items) => items.len(),
            Data::Timestamps(items) => items.len(),
            Data::Texts(texts) => texts.rows(),
            Data::Lists(items) => items.rows(),
            Data::Values(items) => items.len(),
            Data::Dictionary { indexes, .. } => indexes.len(),
        }
    }

    /// Returns the value of a row, which is borrowed if the vector holds it as a value.
    #[inline]
    pub fn get(&self, row: usize) -> Cow<'_, Value> {
        if self.mask.as_ref().is_some_and(|mask| mask[row]) {
            return Cow::Borrowed(&Value::Null);
        }

        match &self.data {
            Data::Constant(value, _) => Cow::Borrowed(value),
            Data::Bools(items) => Cow::Owned(Value::Bool(items[row])),
            Data::Ints(items) => Cow::Owned(Value::Int(items[row])),
            Data::Floats(items) => Cow::Owned(Value::Float(items[row])),
            Data::Timestamps(items) => Cow::Owned(Value::Timestamp(items[row])),
            Data::Decimals { digits, scale } => Cow::Owned(Value::Float(digits[row] as f64 / unit(*scale))),
            Data::Texts(texts) => Cow::Owned(Value::Str(Str::packed(texts.get(row)))),
            Data::Lists(items) => Cow::Owned(Value::List(items.columns().iter().map(|it| it.value(row)).collect())),
            Data::Values(items) => Cow::Borrowed(&items[row]),
            Data::Dictionary { entries, indexes } => Cow::Borrowed(&entries[indexes[row] as usize]),
        }
    }

    /// Returns the value of a row. Its text may share a block with other rows, so keep only a clone for long.
    #[inline]
    pub fn value(&self, row: usize) -> Value {
        match self.get(row) {
            Cow::Borrowed(value) => value.share(),
            Cow::Owned(value) => value,
        }
    }

    /// Calls `visit` with each row and its value. Each type has its own loop, in which tests of the type cost nothing.
    #[inline(always)]
    pub fn for_each(&self, mut visit: impl FnMut(usize, &Value)) {
        // These values own no memory, and their destructor would not be inlined.
        macro_rules! each {
            ($items:expr, $wrap:expr) => {
                for (row, item) in $items.iter().enumerate() {
                    visit(row, &ManuallyDrop::new($wrap(*item)));
                }
            };
        }

        match (&self.data, &self.mask) {
            (Data::Ints(items), None) => each!(items, Value::Int),
            (Data::Floats(items), None) => each!(items, Value::Float),
            (Data::Timestamps(items), None) => each!(items, Value::Timestamp),
            (Data::Decimals { digits, scale }, None) => {
                let unit = unit(*scale);
                each!(digits, |digits| Value::Float(digits as f64 / unit));
            }
            (Data::Texts(_) | Data::Lists(_), _) => {
                for row in 0..self.rows() {
                    visit(row, &self.get(row));
                }
            }
            _ => {
                for row in 0..self.rows() {
                    visit(row, &ManuallyDrop::new(self.get(row)));
                }
            }
        }
    }

    /// Returns the entries of a dictionary if most rows repeat one, so that work on them costs less than on the rows.
    pub fn few_entries(&self) -> Option<(&[Value], &[u32])> {
        match (&self.data, &self.mask) {
            (Data::Dictionary { entries, indexes }, None) if 2 * entries.len() <= indexes.len() => {
                Some((entries, indexes))
            }
            _ => None,
        }
    }

    /// Returns `true` if the value of each row passes a test.
    pub fn all(&self, test: impl Fn(&Value) -> bool) -> bool {
        if let Some(value) = self.as_constant() {
            return test(value);
        }

        self.few_entries().is_some_and(|(entries, _)| entries.iter().all(&test))
            || (0..self.rows()).all(|row| test(&self.get(row)))
    }

    /// Like [`all`](Self::all), for a test that all numbers, booleans, times and texts pass.
    pub fn all_untyped(&self, test: impl Fn(&Value) -> bool) -> bool {
        self.is_typed() || self.all(test)
    }

    /// Returns `true` if the data can hold only one type, which is a number, a boolean, a time or a text.
    pub fn is_typed(&self) -> bool {
        !matches!(self.data, Data::Constant(..) | Data::Lists(_) | Data::Values(_) | Data::Dictionary { .. })
    }

    /// Returns the values of some rows, in that order.
    #[must_use]
    pub fn gather(&self, rows: &[u32]) -> Self {
        let data = match &self.data {
            Data::Constant(value, _) => Data::Constant(value.clone(), rows.len()),
            Data::Bools(items) => Data::Bools(pick(items, rows)),
            Data::Ints(items) => Data::Ints(pick(items, rows)),
            Data::Floats(items) => Data::Floats(pick(items, rows)),
            Data::Timestamps(items) => Data::Timestamps(pick(items, rows)),
            Data::Decimals { digits, scale } => Data::Decimals { digits: pick(digits, rows), scale: *scale },
            Data::Texts(texts) => Data::Texts(texts.gather(rows)),
            Data::Lists(items) => Data::Lists(items.gather(rows, |_| true)),
            Data::Values(items) => Data::Dictionary { entries: Arc::clone(items), indexes: rows.to_vec() },
            Data::Dictionary { entries, indexes } => {
                Data::Dictionary { entries: Arc::clone(entries), indexes: pick(indexes, rows) }
            }
        };
        Self::new(data).with_nulls(self.mask().map(|mask| pick(mask, rows)))
    }

    /// Converts each value. Returns `None` if `convert` does so for a row, or if the results take too much memory.
    ///
    /// `convert` may also be called for an entry of a dictionary that no row has.
    pub fn map(&self, convert: &mut dyn FnMut(&Value) -> Option<Value>) -> Option<Self> {
        if let Some((entries, indexes)) = self.few_entries()
            && let Some(converted) = Self::compute(entries.len(), &mut |entry| convert(&entries[entry]))
        {
            return Some(converted.gather(indexes)).filter(|it| it.heap_bytes() <= MAX_COMPUTED_BYTES);
        }

        Self::compute(self.rows(), &mut |row| convert(&self.get(row)))
    }

    /// Computes a value for each row. Returns `None` if `value` does so, or if the results take too much memory.
    pub fn compute(rows: usize, value: &mut dyn FnMut(usize) -> Option<Value>) -> Option<Self> {
        let mut builder = VectorBuilder::new(rows);
        for row in 0..rows {
            builder.push(value(row)?);
            if builder.heap_bytes() > MAX_COMPUTED_BYTES {
                return None;
            }
        }
        Some(builder.finish())
    }

    /// Returns the heap memory of the values. An entry of a dictionary counts once for each row that has it.
    pub fn heap_bytes(&self) -> usize {
        match &self.data {
            Data::Constant(value, rows) => value.heap_bytes() * rows,
            Data::Texts(texts) => texts.joined.len(),
            Data::Lists(items) => items.bytes(),
            Data::Values(items) => items.iter().map(Value::heap_bytes).sum(),
            Data::Dictionary { entries, indexes } => {
                if entries.len() < indexes.len() && entries.iter().all(|entry| entry.heap_bytes() == 0) {
                    return 0;
                }
                indexes.iter().map(|index| entries[*index as usize].heap_bytes()).sum()
            }
            _ => 0,
        }
    }

    /// Returns the approximate memory of the vector.
    pub fn bytes(&self) -> usize {
        let each = match self.data {
            Data::Constant(..) => return 0,
            Data::Values(_) => size_of::<Value>(),
            _ => size_of::<i64>(),
        };
        each * self.rows() + self.heap_bytes()
    }
}

#[cfg(test)]
mod tests;
