//! The order-preserving encoding of keys. It is stored, so it must not change.
//!
//! ```text
//! stored key   key group u16 | table u32 | length of the key, LEB128 | key | sort key
//! value        tag | payload
//! ```
//!
//! Numbers are big-endian, with the sign bit flipped. Text and bytes end in `00 00`, and escape a zero as `00 FF`. No
//! encoded value is a prefix of another, so inverting its bytes reverses its order.
//!
//! Only sort keys need the order of their values. In the key itself, text that is a lowercase UUID takes 16 bytes.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use memchr::memchr;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use squall_types::{Decimal, Timestamp, Value};

/// A key up to this size, such as one with a UUID, needs no allocation.
const INLINE_KEY_BYTES: usize = 62;

/// A stored key.
pub(crate) type Key = SmallVec<u8, INLINE_KEY_BYTES>;

/// The length of the key group and the table.
pub(crate) const HEADER: usize = 6;

const SIGN: u64 = 1 << 63;
const END: u8 = 0;
const NULL: u8 = 1;
const BOOL: u8 = 2;
const INT: u8 = 3;
const FLOAT: u8 = 4;
const TEXT: u8 = 5;
const BYTES: u8 = 6;
const TIMESTAMP: u8 = 7;
const LIST: u8 = 8;
const MAP: u8 = 9;
const UUID: u8 = 10;

/// The position in a UUID's text of the two digits of each byte.
const UUID_DIGITS: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];
const UUID_HYPHENS: [usize; 4] = [8, 13, 18, 23];
const UUID_TEXT_BYTES: usize = 36;
const HEX_DIGITS: [u8; 16] = *b"0123456789abcdef";
/// The value of each digit, and 0xff for other bytes.
static HEX_VALUES: [u8; 256] = {
    let (mut values, mut value) = ([0xff; 256], 0);
    while value < HEX_DIGITS.len() {
        values[HEX_DIGITS[value] as usize] = value as u8;
        value += 1;
    }
    values
};

/// Returns the prefix of a table's keys in one key group.
#[inline]
pub(crate) fn header(group: u16, table: u32) -> [u8; HEADER] {
    let ([a, b], [c, d, e, f]) = (group.to_be_bytes(), table.to_be_bytes());
    [a, b, c, d, e, f]
}

/// Replaces `out` with a stored key that has no sort key.
pub(crate) fn write_key(out: &mut Vec<u8>, group: u16, table: u32, key: &[Value]) {
    out.clear();
    out.extend_from_slice(&header(group, table));
    out.push(0);
    write_values(out, key);
    let length = out.len() - HEADER - 1;
    if length < 0x80 {
        out[HEADER] = length as u8;
    } else {
        let mut encoded = Vec::new();
        write_length(&mut encoded, length);
        out.splice(HEADER..=HEADER, encoded);
    }
}

/// Appends the values of a key.
pub(crate) fn write_values(out: &mut Vec<u8>, key: &[Value]) {
    for value in key {
        if let Value::Str(text) = value
            && let Some(uuid) = pack_uuid(text.as_bytes())
        {
            out.push(UUID);
            out.extend_from_slice(&uuid);
        } else {
            write_value(out, value);
        }
    }
}

fn pack_uuid(text: &[u8]) -> Option<[u8; 16]> {
    let text: &[u8; UUID_TEXT_BYTES] = text.try_into().ok()?;
    let (mut uuid, mut bits) = ([0; 16], 0);
    for (byte, at) in uuid.iter_mut().zip(UUID_DIGITS) {
        let (high, low) = (HEX_VALUES[usize::from(text[at])], HEX_VALUES[usize::from(text[at + 1])]);
        *byte = (high << 4) | low;
        bits |= high | low;
    }
    (bits < 16 && UUID_HYPHENS.iter().all(|at| text[*at] == b'-')).then_some(uuid)
}

fn unpack_uuid(uuid: &[u8]) -> [u8; UUID_TEXT_BYTES] {
    let mut text = [b'-'; UUID_TEXT_BYTES];
    for (byte, at) in uuid.iter().zip(UUID_DIGITS) {
        text[at] = HEX_DIGITS[usize::from(byte >> 4)];
        text[at + 1] = HEX_DIGITS[usize::from(byte & 15)];
    }
    text
}

/// Returns the first 16 bytes of a key, padded with zeros. If the prefixes of two keys differ, they order the keys.
#[inline]
pub(crate) fn prefix(key: &[u8]) -> u128 {
    match (key.first_chunk(), key.first_chunk().zip(key.last_chunk())) {
        (Some(first), _) => u128::from_be_bytes(*first),
        // The halves overlap, which avoids a call of `memcpy`.
        (None, Some((first, last))) => {
            u128::from(u64::from_be_bytes(*first)) << 64
                | u128::from(u64::from_be_bytes(*last)) << (128 - 8 * key.len())
        }
        (None, None) => key.iter().zip(1..).map(|(byte, count)| u128::from(*byte) << (128 - 8 * count)).sum(),
    }
}

/// Compares two stored keys. Most differ in their first 16 bytes, which needs no call of `memcmp`.
#[inline]
pub(crate) fn compare(one: &[u8], other: &[u8]) -> Ordering {
    prefix(one).cmp(&prefix(other)).then_with(|| one.cmp(other))
}

/// Like the slice method, but a short prefix needs no call of `memcmp`.
#[inline]
pub(crate) fn starts_with(bytes: &[u8], prefix: &[u8]) -> bool {
    fn ends_match<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk::<N>() && a.last_chunk::<N>() == b.last_chunk::<N>()
    }
    bytes.get(..prefix.len()).is_some_and(|start| match prefix.len() {
        1 => start[0] == prefix[0],
        8..16 => ends_match::<8>(start, prefix),
        16..=32 => ends_match::<16>(start, prefix),
        _ => start == prefix,
    })
}

/// Returns the length of the prefix that two keys share.
#[inline]
pub(crate) fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    let mut shared = 0;
    for (a, b) in one.as_chunks().0.iter().zip(other.as_chunks().0) {
        let difference = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if difference != 0 {
            return shared + difference.trailing_zeros() as usize / 8;
        }
        shared += 8;
    }
    shared + one[shared..].iter().zip(&other[shared..]).take_while(|(a, b)| a == b).count()
}

/// Returns the key group of a stored key, or of a prefix of one.
#[inline]
pub(crate) fn group_of(key: &[u8]) -> u16 {
    u16::from_be_bytes([0, 1].map(|at| key.get(at).copied().unwrap_or(0)))
}

/// Returns the table of a stored key.
#[inline]
pub(crate) fn table_of(key: &[u8]) -> u32 {
    key.get(2..).and_then(<[u8]>::first_chunk).map_or(0, |table| u32::from_be_bytes(*table))
}

/// Returns a stored key without its sort key.
#[inline]
pub(crate) fn partition_of(key: &[u8]) -> &[u8] {
    let mut rest = key.get(HEADER..).unwrap_or_default();
    read_slice(&mut rest).map_or(key, |_| &key[..key.len() - rest.len()])
}

/// Decodes the key of a stored key.
pub(crate) fn key_of(key: &[u8]) -> Option<Vec<Value>> {
    read_values(read_slice(&mut key.get(HEADER..)?)?)
}

/// Decodes the values that take up all of `bytes`.
pub(crate) fn read_values(bytes: &[u8]) -> Option<Vec<Value>> {
    let (mut reader, mut values) = (SortKeyReader { bytes, mask: 0 }, Vec::with_capacity(1));
    while !reader.bytes.is_empty() {
        values.push(reader.value()?);
    }
    Some(values)
}

#[inline]
pub(crate) fn write_length(out: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

#[inline]
pub(crate) fn read_length(bytes: &mut &[u8]) -> Option<usize> {
    let (first, rest) = bytes.split_first()?;
    if *first >= 0x80 {
        return read_long_length(bytes);
    }
    *bytes = rest;
    Some(usize::from(*first))
}

#[inline(never)]
fn read_long_length(bytes: &mut &[u8]) -> Option<usize> {
    let (mut length, mut shift) = (0, 0);
    loop {
        let byte = *bytes.split_off_first()?;
        length |= usize::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(length);
        }
        shift += 7;
    }
}

#[inline]
pub(crate) fn write_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    write_length(out, bytes.len());
    out.extend_from_slice(bytes);
}

#[inline]
pub(crate) fn read_slice<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = read_length(bytes)?;
    bytes.split_off(..length)
}

pub(crate) fn write_int(out: &mut Vec<u8>, number: i64) {
    out.extend_from_slice(&(number as u64 ^ SIGN).to_be_bytes());
}

pub(crate) fn read_int(bytes: &[u8]) -> Option<i64> {
    Some((u64::from_be_bytes(*bytes.first_chunk()?) ^ SIGN) as i64)
}

fn write_escaped(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    if memchr(0, bytes).is_some() {
        bytes.iter().for_each(|byte| if *byte == 0 { out.extend([0, 0xff]) } else { out.push(*byte) });
    } else {
        out.extend_from_slice(bytes);
    }
    out.extend_from_slice(&[0, 0]);
}

/// `side` tells a float from the wide decimals just below and above it.
fn write_float(out: &mut Vec<u8>, number: f64, side: Ordering) {
    // Equal values must have equal bytes. Adding zero turns -0.0 into 0.0.
    let bits = if number.is_nan() { 0x7ff8 << 48 } else { (number + 0.0).to_bits() };
    out.push(FLOAT);
    out.extend((if bits & SIGN == 0 { bits ^ SIGN } else { !bits }).to_be_bytes());
    out.push((side as i8 + 1).cast_unsigned());
}

fn write_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(truth) => out.extend([BOOL, u8::from(*truth)]),
        Value::Int(number) => {
            out.push(INT);
            write_int(out, *number);
        }
        Value::Float(number) => write_float(out, *number, Ordering::Equal),
        Value::Str(text) => write_escaped(out, TEXT, text.as_bytes()),
        Value::Bytes(bytes) => match Decimal::from_wide(value).map(Decimal::sort_key) {
            Some((nearest, side, digits)) => {
                write_float(out, nearest, side);
                out.extend_from_slice(&digits);
                write_escaped(out, BYTES, bytes);
            }
            None => write_escaped(out, BYTES, bytes),
        },
        Value::Timestamp(instant) => {
            out.push(TIMESTAMP);
            write_int(out, instant.micros());
        }
        Value::List(items) => {
            out.push(LIST);
            items.iter().for_each(|item| write_value(out, item));
            out.push(END);
        }
        Value::Map(entries) => {
            out.push(MAP);
            for (name, item) in entries.iter() {
                write_escaped(out, TEXT, name.as_bytes());
                write_value(out, item);
            }
            out.push(END);
        }
    }
}

/// Returns a size that usually holds the encoded values.
fn room_for(values: &[Value]) -> usize {
    values.iter().map(|value| size_of::<Value>() + 3 + value.payload_bytes()).sum()
}

/// The position of an entry in a [`MapState`](crate::MapState). Sort keys compare part by part, and a key sorts before
/// the keys that extend it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SortKey(Vec<u8>);

impl SortKey {
    /// Creates a key without parts, which sorts first.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a key without parts, with room for these values.
    #[doc(hidden)]
    pub fn with_room_for(values: &[Value]) -> Self {
        Self(Vec::with_capacity(room_for(values)))
    }

    /// Removes all parts, and keeps the memory.
    #[must_use]
    pub fn cleared(mut self) -> Self {
        self.0.clear();
        self
    }

    /// Appends an integer.
    #[must_use]
    pub fn int(mut self, number: i64) -> Self {
        write_int(&mut self.0, number);
        self
    }

    /// Appends a value, in the order of [`Value`].
    #[must_use]
    pub fn value(mut self, value: &Value) -> Self {
        write_value(&mut self.0, value);
        self
    }

    /// Appends each of the values.
    #[must_use]
    pub fn values(mut self, values: &[Value]) -> Self {
        self.0.reserve(room_for(values));
        values.iter().for_each(|value| write_value(&mut self.0, value));
        self
    }

    /// Appends a value in the order of an SQL `ORDER BY`.
    #[must_use]
    pub fn ordered(mut self, value: &Value, descending: bool, nulls_first: bool) -> Self {
        let start = self.0.len();
        if value.is_null() {
            self.0.push(if nulls_first { 0 } else { 0xff });
        } else {
            write_value(&mut self.0, value);
            self.0[start..].iter_mut().filter(|_| descending).for_each(|byte| *byte = !*byte);
        }
        self
    }

    /// Returns a reader of the parts.
    pub fn reader(&self) -> SortKeyReader<'_> {
        SortKeyReader::new(&self.0)
    }
}

impl Deref for SortKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&[u8]> for SortKey {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

/// Reads the parts of a [`SortKey`]. Call the methods that built the key, in the same order. They return `None` after
/// the last part.
#[derive(Debug)]
pub struct SortKeyReader<'a> {
    bytes: &'a [u8],
    /// Inverts the bytes of a descending value.
    mask: u8,
}

impl<'a> SortKeyReader<'a> {
    /// Creates a reader for the bytes of a sort key.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, mask: 0 }
    }

    /// Reads an integer.
    pub fn int(&mut self) -> Option<i64> {
        self.word().map(|word| (word ^ SIGN) as i64)
    }

    /// Reads a value.
    pub fn value(&mut self) -> Option<Value> {
        Some(match self.byte()? {
            NULL => Value::Null,
            BOOL => Value::Bool(self.byte()? != 0),
            INT => Value::Int(self.int()?),
            FLOAT => match (self.word()?, self.byte()?) {
                (bits, 1) => Value::Float(f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN })),
                // The 32 bytes that order wide decimals come before the value itself.
                _ => self.bytes.split_off(..32).and_then(|_| self.value())?,
            },
            TEXT => std::str::from_utf8(&self.escaped()?).ok()?.into(),
            UUID => std::str::from_utf8(&unpack_uuid(self.bytes.split_off(..16)?)).ok()?.into(),
            BYTES => Value::Bytes((&*self.escaped()?).into()),
            TIMESTAMP => Value::Timestamp(Timestamp::from_micros(self.int()?)),
            LIST => Value::List(self.items()?.into()),
            MAP => {
                let (mut items, mut entries) = (self.items()?.into_iter(), BTreeMap::new());
                while let Some(Value::Str(name)) = items.next() {
                    entries.insert(name, items.next()?);
                }
                Value::Map(Arc::new(entries))
            }
            _ => return None,
        })
    }

    /// Reads a value that [`SortKey::ordered`] appended.
    pub fn ordered(&mut self, descending: bool) -> Option<Value> {
        if matches!(self.bytes.first()?, 0 | 0xff) {
            return self.byte().map(|_| Value::Null);
        }
        self.mask = if descending { 0xff } else { 0 };
        let value = self.value();
        self.mask = 0;
        value
    }

    fn byte(&mut self) -> Option<u8> {
        Some(self.bytes.split_off_first()? ^ self.mask)
    }

    fn word(&mut self) -> Option<u64> {
        Some(u64::from_be_bytes(self.bytes.split_off(..8)?.first_chunk()?.map(|byte| byte ^ self.mask)))
    }

    fn escaped(&mut self) -> Option<Cow<'a, [u8]>> {
        if self.mask == 0
            && let (bytes, [0, 0, rest @ ..]) = self.bytes.split_at(memchr(0, self.bytes)?)
        {
            self.bytes = rest;
            return Some(bytes.into());
        }
        let mut bytes = Vec::new();
        loop {
            match self.byte()? {
                0 if self.byte()? == 0 => return Some(bytes.into()),
                byte => bytes.push(byte),
            }
        }
    }

    fn items(&mut self) -> Option<Vec<Value>> {
        let mut items = Vec::new();
        while self.bytes.first()? ^ self.mask != END {
            items.push(self.value()?);
        }
        self.byte().map(|_| items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_test_for_a_prefix_sees_every_position() {
        let bytes: Vec<u8> = (1..=40).collect();
        for length in 0..=bytes.len() {
            assert!(starts_with(&bytes, &bytes[..length]));
            for at in 0..length {
                let mut other = bytes[..length].to_vec();
                other[at] = 0;
                assert!(!starts_with(&bytes, &other) && !starts_with(&bytes[..at], &bytes[..length]));
            }
        }
    }

    #[test]
    fn prefixes_and_shared_lengths_are_right_for_keys_of_any_length() {
        let key: Vec<u8> = (201..=230).collect();
        for length in 0..key.len() {
            let mut padded = key[..length].to_vec();
            padded.resize(key.len(), 0);
            assert_eq!(prefix(&key[..length]).to_be_bytes(), padded[..16]);
            assert_eq!([shared_bytes(&key, &padded), shared_bytes(&key[..length], &key)], [length; 2]);
        }
    }

    #[test]
    fn only_a_lowercase_uuid_is_packed_and_every_key_is_read_back() {
        let texts = [
            ("0123abcd-4567-89ef-fedc-ba9876543210", true),
            ("0123ABCD-4567-89ef-fedc-ba9876543210", false),
            ("0123abcd-4567-89ef-fedc-ba987654321g", false),
            ("0123abcd-4567-89ef-fedc_ba9876543210", false),
            ("0123abcd-4567-89ef-fedc-ba98765432100", false),
        ];
        for (text, is_packed) in texts {
            let (key, mut stored) = (vec![Value::from(text), Value::Int(7)], Vec::new());
            write_key(&mut stored, 1, 2, &key);
            assert_eq!(stored.len() < text.len(), is_packed, "{text}");
            assert_eq!(key_of(&stored), Some(key));
        }
    }
}
