//! Converts the most common JSON values of a field without consulting its options.

use std::ops::Range;

use squall::{DataType, Str, Value};

use crate::convert::Converter;
use crate::convert::time::Minute;
use crate::search::trailing_number;

/// The conversion of one field, and the slot of its first path.
pub(super) enum Direct {
    Int(usize),
    Text(usize),
    Timestamp(usize, Option<Minute>),
    /// Every value needs the field's [`Converter`].
    Never,
}

impl Direct {
    pub fn new(converter: &Converter, slots: &[usize]) -> Self {
        match (converter.data_type, slots) {
            _ if !converter.null_values.is_empty() => Self::Never,
            (DataType::Int, [slot, ..]) => Self::Int(*slot),
            (DataType::Text, [slot, ..]) => Self::Text(*slot),
            (DataType::Timestamp, [slot, ..]) if converter.format.is_none() && converter.zone.is_none() => {
                Self::Timestamp(*slot, None)
            }
            _ => Self::Never,
        }
    }

    /// Writes the field of a valid record without escapes to `value`. Returns `None` if it needs the [`Converter`].
    #[inline(always)]
    pub fn convert(&mut self, record: &str, slots: &[Range<usize>], value: &mut Value) -> Option<()> {
        match self {
            // A JSON number has no leading zeros.
            Self::Int(slot) => {
                let number = trailing_number(&record.as_bytes()[..slots[*slot].end], slots[*slot].len())?;
                set(value, || Value::Int(number.into()));
            }
            Self::Text(slot) => {
                let text = string(record, &slots[*slot])?;
                set(value, || Value::Str(Str::packed(text)));
            }
            Self::Timestamp(slot, minute) => {
                let time = Minute::parse(minute, string(record, &slots[*slot])?)?;
                set(value, || Value::Timestamp(time));
            }
            Self::Never => return None,
        }
        Some(())
    }
}

#[inline(always)]
fn string<'a>(record: &'a str, range: &Range<usize>) -> Option<&'a str> {
    record.get(range.start + 1..range.end.checked_sub(1)?).filter(|_| record.as_bytes()[range.start] == b'"')
}

/// Replaces a value. An assignment would call the destructor even for a number, and build the new value on the stack.
#[inline(always)]
#[expect(clippy::mem_forget, reason = "the old value owns no memory")]
pub(super) fn set(value: &mut Value, new: impl FnOnce() -> Value) {
    if !matches!(value, Value::Null | Value::Int(_) | Value::Float(_) | Value::Timestamp(_)) {
        *value = Value::Null;
    }
    std::mem::forget(std::mem::replace(value, new()));
}
