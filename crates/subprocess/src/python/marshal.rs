//! Writes and reads the part of Python's `marshal` format that messages use.
//!
//! It is the fastest codec in Python's standard library, so a plain interpreter needs no package. Children write version
//! 2, which has no references. They write a timestamp as a tuple that holds its microseconds, and a decimal as one that
//! holds its text. Nothing is stored in this format.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall::{Column, DataType, Decimal, Str, Timestamp, Value};

/// Marks an object that later ones can refer to by its number.
const REFERABLE: u8 = 0x80;
/// Python splits long integers into digits of this many bits.
const DIGIT_BITS: u32 = 15;
/// Children nest a value at most 64 deep, and a message adds a few levels.
const MAX_DEPTH: usize = 72;

/// Builds a message. Lengths above `u32::MAX` wrap, so the caller must limit the message's size.
#[derive(Default)]
pub(super) struct Writer {
    pub bytes: Vec<u8>,
    /// The number of names that can be referred to.
    names: usize,
}

impl Writer {
    fn head(&mut self, tag: u8, length: usize) {
        let [a, b, c, d] = (length as u32).to_le_bytes();
        self.bytes.extend_from_slice(&[tag, a, b, c, d]);
    }

    /// Starts a list. Its items must follow.
    pub fn list(&mut self, length: usize) {
        self.head(b'[', length);
    }

    pub fn int(&mut self, number: i128) {
        if let Ok(small) = i32::try_from(number) {
            return self.head(b'i', small as usize);
        }
        let size = number.unsigned_abs();
        let digits = (u128::BITS - size.leading_zeros()).div_ceil(DIGIT_BITS);
        self.head(b'l', (i128::from(digits) * number.signum()) as usize);
        for digit in 0..digits {
            self.bytes.extend_from_slice(&((size >> (digit * DIGIT_BITS)) as u16 & 0x7fff).to_le_bytes());
        }
    }

    pub fn blob(&mut self, bytes: &[u8]) {
        self.head(b's', bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    fn text(&mut self, tag: u8, text: &str) {
        self.head(tag, text.len());
        self.bytes.extend_from_slice(text.as_bytes());
    }

    /// Writes a value. A timestamp becomes its microseconds.
    pub fn value(&mut self, value: &Value) {
        match value {
            Value::Null => self.bytes.push(b'N'),
            Value::Bool(truth) => self.bytes.push(if *truth { b'T' } else { b'F' }),
            Value::Int(number) => self.int((*number).into()),
            Value::Timestamp(at) => self.int(at.micros().into()),
            Value::Float(number) => {
                self.bytes.push(b'g');
                self.bytes.extend_from_slice(&number.to_le_bytes());
            }
            Value::Str(text) => self.text(b'u', text),
            Value::Bytes(bytes) => match Decimal::from_wide(value) {
                // A long JSON number becomes what Python's own JSON parser would return.
                Some(number) if number.scale() == 0 => self.int(number.digits()),
                Some(number) => self.value(&Value::Float(number.to_f64())),
                None => self.blob(bytes),
            },
            Value::List(items) => {
                self.list(items.len());
                items.iter().for_each(|item| self.value(item));
            }
            Value::Map(entries) => {
                self.bytes.push(b'{');
                for (key, value) in entries.iter() {
                    self.text(b'u', key);
                    self.value(value);
                }
                self.bytes.push(b'0');
            }
        }
    }

    /// Writes a value of a column. A decimal becomes its text.
    fn typed(&mut self, value: &Value, data_type: DataType) {
        match (value, data_type) {
            (Value::Bytes(bytes), DataType::Bytes) => self.blob(bytes),
            (Value::List(items), DataType::List(_)) => {
                self.list(items.len());
                items.iter().for_each(|item| self.typed(item, data_type.item().unwrap_or(DataType::Json)));
            }
            _ if data_type.is_decimal() && !matches!(value, Value::Null) => {
                let mut text = Vec::new();
                squall_formats::write_text(value, data_type, &mut text);
                self.text(b'u', &String::from_utf8_lossy(&text));
            }
            _ => self.value(value),
        }
    }

    /// Writes a row as a dict. All rows of a message must have the same columns, whose names are written only once.
    pub fn row(&mut self, columns: &[Column], values: &[Value]) {
        self.bytes.push(b'{');
        for (index, (column, value)) in columns.iter().zip(values).enumerate() {
            if index < self.names {
                self.head(b'r', index);
            } else {
                self.text(b't' | REFERABLE, &column.name);
                self.names += 1;
            }
            self.typed(value, column.data_type);
        }
        self.bytes.push(b'0');
    }
}

/// Decodes a message. Returns `None` if it is malformed.
pub(super) fn read(bytes: &[u8]) -> Option<Value> {
    let mut reader = Reader(bytes);
    reader.value(0).filter(|_| reader.0.is_empty())
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*taken)
    }

    /// Reads a number of bytes or items. Each needs at least one byte, which bounds allocations.
    fn length(&mut self) -> Option<usize> {
        Some(u32::from_le_bytes(self.take()?) as usize).filter(|length| *length <= self.0.len())
    }

    fn blob(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.0.split_off(..length)
    }

    fn long(&mut self) -> Option<Value> {
        let (digits, mut size) = (i32::from_le_bytes(self.take()?), 0_i128);
        for digit in 0..digits.unsigned_abs() {
            let weight = 2_i128.checked_pow(digit * DIGIT_BITS)?;
            size = size.checked_add(weight.checked_mul(u16::from_le_bytes(self.take()?).into())?)?;
        }
        let number = size * i128::from(digits.signum());
        i64::try_from(number).map(Value::Int).ok().or_else(|| Some(Decimal::new(number, 0)?.to_wide()))
    }

    fn value(&mut self, depth: usize) -> Option<Value> {
        let [tag] = self.take().filter(|_| depth <= MAX_DEPTH)?;
        Some(match tag {
            b'N' => Value::Null,
            b'T' | b'F' => Value::Bool(tag == b'T'),
            b'i' => Value::Int(i32::from_le_bytes(self.take()?).into()),
            b'l' => self.long()?,
            b'g' => Value::Float(f64::from_le_bytes(self.take()?)),
            // A Python string can hold half of a surrogate pair, which UTF-8 cannot.
            b'u' => Value::Str(Str::from(String::from_utf8_lossy(self.blob()?))),
            b's' => Value::Bytes(self.blob()?.into()),
            b'(' if self.length()? == 1 => match self.value(depth + 1)? {
                Value::Str(text) => text.parse::<Decimal>().ok()?.into(),
                micros => Value::Timestamp(Timestamp::from_micros(micros.as_i64()?)),
            },
            b'[' => Value::List((0..self.length()?).map(|_| self.value(depth + 1)).collect::<Option<_>>()?),
            b'{' => {
                let mut entries = BTreeMap::new();
                while *self.0.first()? != b'0' {
                    let Value::Str(key) = self.value(depth + 1)? else { return None };
                    entries.insert(key, self.value(depth + 1)?);
                }
                self.take::<1>()?;
                Value::Map(Arc::new(entries))
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn values() -> impl Strategy<Value = Value> {
        let scalars = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            (any::<i64>(), 0..64_u32).prop_map(|(number, shift)| Value::Int(number >> shift)),
            prop::sample::select(vec![i64::MIN, i64::MAX, -1]).prop_map(Value::Int),
            any::<f64>().prop_map(Value::Float),
            ".{0,8}".prop_map(|text| Value::Str(text.into())),
            prop::collection::vec(any::<u8>(), 0..8).prop_map(|bytes| Value::Bytes(bytes.into())),
        ];
        scalars.prop_recursive(3, 24, 4, |inner| {
            let entries = prop::collection::btree_map(".{0,3}".prop_map(Str::from), inner.clone(), 0..4);
            prop_oneof![
                prop::collection::vec(inner, 0..4).prop_map(|items| Value::List(items.into())),
                entries.prop_map(|entries| Value::Map(Arc::new(entries))),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn values_round_trip_and_damaged_messages_do_not_panic(value in values(), at: prop::sample::Index, byte: u8) {
            let mut writer = Writer::default();
            writer.value(&value);
            let (mut bytes, expected) = (writer.bytes, Some(value));
            prop_assert_eq!(read(&bytes), expected);
            let at = at.index(bytes.len());
            prop_assert_eq!(read(&bytes[..at]), None);
            bytes[at] = byte;
            let _ = read(&bytes);
        }
    }

    #[test]
    fn deep_nesting_is_refused() {
        let nested = |depth: usize| [b"[\x01\0\0\0".repeat(depth), b"N".to_vec()].concat();
        assert!(read(&nested(MAX_DEPTH)).is_some() && read(&nested(100_000)).is_none());
    }
}
