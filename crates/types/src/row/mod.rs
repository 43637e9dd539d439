//! Traits that convert between Rust types and rows.

mod from_value;
mod into_row;
mod to_value;

use crate::topology::Fields;
use crate::value::appending::append_with;
use crate::{Code, Tuple, Value};

/// An error reading a field from a row.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RowError {
    /// The position is out of bounds.
    #[error("no field at position {index}: the row has {width} values")]
    NoSuchPosition {
        /// The requested position.
        index: usize,
        /// The number of values in the row.
        width: usize,
    },
    /// The stream has no field with this name.
    #[error("no field {field:?}; the stream has {}", fields.iter().collect::<Vec<_>>().join(", "))]
    NoSuchField {
        /// The requested field.
        field: String,
        /// The stream's fields.
        fields: Fields,
    },
    /// The value does not have the requested type.
    #[error("field {field:?} is of type {found}, not {expected}")]
    WrongType {
        /// The field.
        field: String,
        /// The requested type.
        expected: &'static str,
        /// The type found.
        found: &'static str,
    },
}

impl RowError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::NoSuchPosition { .. } => Code::new(2001),
            Self::NoSuchField { .. } => Code::new(2002),
            Self::WrongType { .. } => Code::new(2003),
        }
    }
}

/// A Rust type that can be read from a [`Value`].
///
/// A number can be read as any type that can hold it, and an int also as a float. There are no other conversions.
/// `Option` reads null as `None`. Borrowed types (`&str`, `&[u8]`, `&[Value]`, `&Value`) do not copy.
#[diagnostic::on_unimplemented(message = "a value can't be read as `{Self}`", label = "unsupported field type")]
pub trait FromValue<'a>: Sized {
    /// Returns the type name used in error messages.
    fn expected() -> &'static str;
    /// Reads `value` as this type. Returns `None` on a type mismatch.
    fn from_value(value: &'a Value) -> Option<Self>;

    /// Returns the type name of a list of this type. Overridden by `u8`, whose lists are bytes.
    #[doc(hidden)]
    fn expected_list() -> &'static str {
        "list"
    }

    /// Reads `value` as a list of this type. Overridden by `u8`, whose lists are bytes.
    #[doc(hidden)]
    fn list_from_value(value: &'a Value) -> Option<Vec<Self>> {
        value.as_list()?.iter().map(Self::from_value).collect()
    }
}

/// A Rust type that can be converted to a [`Value`].
///
/// `Option::None` becomes null, and lists of `u8` become bytes. `u64` and `usize` do not implement this trait because
/// they can overflow an `i64`; convert them first.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be converted to a value",
    label = "unsupported field type",
    note = "ints are signed 64-bit numbers: convert `u64` and `usize` with `i64::try_from`"
)]
pub trait ToValue {
    /// Converts `self` to a value.
    fn to_value(self) -> Value;

    /// Appends the value and returns its heap size in bytes.
    #[doc(hidden)]
    #[inline(always)]
    fn append_to(self, values: &mut Vec<Value>) -> usize
    where
        Self: Sized,
    {
        append_with(values, || self.to_value());
        values.last().map_or(0, Value::heap_bytes)
    }

    /// Converts a list of this type. Overridden by `u8`, whose lists are bytes.
    #[doc(hidden)]
    fn list_to_value(items: Vec<Self>) -> Value
    where
        Self: Sized,
    {
        Value::List(items.into_iter().map(Self::to_value).collect())
    }

    /// Converts a slice of this type. Overridden by `u8`, whose lists are bytes.
    #[doc(hidden)]
    fn slice_to_value(items: &[Self]) -> Value
    where
        Self: Sized + Clone,
    {
        Value::List(items.iter().cloned().map(Self::to_value).collect())
    }
}

/// A struct that a whole row can be read as. Derived by `#[derive(Tuple)]`.
#[diagnostic::on_unimplemented(message = "a row can't be read as `{Self}`", note = "derive `Tuple` for it")]
pub trait FromTuple<'a>: Sized {
    /// Reads the row.
    ///
    /// # Errors
    /// Fails if the stream lacks a field or a value has a different type.
    fn from_tuple(tuple: &Tuple<'a>) -> Result<Self, RowError>;
}

/// A type that can be emitted as a row: a struct that derives `Tuple`, a Rust tuple of up to eight values (write one as
/// `(a,)`), an array or `Vec` of [`Value`]s, or a received row.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be emitted as a row",
    label = "not a row",
    note = "derive `Tuple` for a struct, or emit a Rust tuple of values: a single one as `(value,)`"
)]
pub trait IntoRow {
    /// The number of values that [`write`](Self::write) appends, if it is constant. This avoids counting them. For
    /// internal use.
    #[doc(hidden)]
    const WIDTH: Option<usize> = None;

    /// Returns the field names, if the type has any. They are checked against the stream's on the first emit.
    fn fields() -> Option<&'static [&'static str]>;
    /// Writes the values, in the order of the fields.
    fn write(self, row: &mut RowWriter<'_>);
}

/// A writer that appends a row's values to a batch.
pub struct RowWriter<'a> {
    values: &'a mut Vec<Value>,
    heap_bytes: &'a mut usize,
}

impl<'a> RowWriter<'a> {
    /// Creates a writer that appends to `values` and adds their heap usage to `heap_bytes`.
    #[inline]
    pub fn new(values: &'a mut Vec<Value>, heap_bytes: &'a mut usize) -> Self {
        Self { values, heap_bytes }
    }

    /// Appends an existing value. For other types, [`put`](Self::put) is faster than converting first.
    #[inline]
    pub fn push(&mut self, value: Value) {
        *self.heap_bytes += value.heap_bytes();
        self.values.push(value);
    }

    /// Appends values.
    #[inline]
    pub fn extend(&mut self, values: impl IntoIterator<Item = Value>) {
        let first = self.values.len();
        self.values.extend(values);
        *self.heap_bytes += self.values[first..].iter().map(Value::heap_bytes).sum::<usize>();
    }

    /// Appends copies of values.
    ///
    /// This is faster than cloning them, because reading a clone back from the stack stalls the CPU, and because
    /// [packed](crate::Str::packed) strings stay packed. Use it for rows that are passed on soon.
    #[doc(hidden)]
    #[inline]
    pub fn copy<'v>(&mut self, values: impl IntoIterator<Item = &'v Value>) {
        for value in values {
            match value {
                Value::Int(number) => append_with(self.values, || Value::Int(*number)),
                Value::Timestamp(instant) => append_with(self.values, || Value::Timestamp(*instant)),
                Value::Float(number) => append_with(self.values, || Value::Float(*number)),
                Value::Bool(truth) => append_with(self.values, || Value::Bool(*truth)),
                Value::Null => append_with(self.values, || Value::Null),
                Value::Str(text) => {
                    *self.heap_bytes += text.heap_bytes();
                    text.share_with(self.values);
                }
                Value::Bytes(_) | Value::List(_) | Value::Map(_) => self.push(value.clone()),
            }
        }
    }

    /// Converts `item` to a value and appends it.
    ///
    /// Reserves capacity first and constructs the value in place. A value created before the buffer grows might need
    /// dropping, so the compiler would write it to memory twice.
    #[inline(always)]
    pub fn put(&mut self, item: impl ToValue) {
        *self.heap_bytes += item.append_to(self.values);
    }
}
