//! Emits and copies rows without temporary values.

use squall::{IntoRow, RowWriter, Value};

/// Appends copies of values, and returns their heap memory.
#[inline]
pub(crate) fn append<'a>(to: &mut Vec<Value>, values: impl IntoIterator<Item = &'a Value>) -> usize {
    let mut heap_bytes = 0;
    RowWriter::new(to, &mut heap_bytes).copy(values);
    heap_bytes
}

/// Returns `true` if two rows are equal, and so are the signs of their zeros, which an expression can tell apart.
pub(crate) fn is_identical(a: &[Value], b: &[Value]) -> bool {
    let is_negative_zero = |value: &Value| matches!(value, Value::Float(it) if it.to_bits() == (-0.0_f64).to_bits());
    a == b && a.iter().map(is_negative_zero).eq(b.iter().map(is_negative_zero))
}

/// A row that an iterator yields, so that its values go to the output without another copy.
pub(crate) struct Values<I>(pub I);

impl<I: Iterator<Item = Value>> IntoRow for Values<I> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        row.extend(self.0);
    }
}

/// A copy of some values, followed by one more.
pub(crate) struct WithLast<'a>(pub &'a [Value], pub Value);

impl IntoRow for WithLast<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        row.copy(self.0);
        row.push(self.1);
    }
}

/// A row that consists of two slices.
pub(crate) struct Concatenated<'a>(pub &'a [Value], pub &'a [Value]);

impl IntoRow for Concatenated<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        row.copy(self.0);
        row.copy(self.1);
    }
}

/// Returns a copy of a key that keeps no other memory alive.
pub(crate) fn own_key(key: &[Value]) -> Box<[Value]> {
    let mut key: Box<[Value]> = key.into();
    Value::release_sparse_blocks(&mut key);
    key
}
