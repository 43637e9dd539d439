//! Encoded rows of one side of a join, in the order of their arrival.
//!
//! ```text
//! time, i64 little-endian | length, u32 little-endian | matched, u8 | copies, u16 little-endian | values, each in postcard
//! ```

use std::convert::Infallible;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall::{RowWriter, Timestamp, ToValue, Value};

const HEADER: usize = 15;
const MATCHED_AT: usize = 12;
const COPIES_AT: usize = 13;

/// Variant numbers in the binary form of a [`Value`].
const INT: u8 = 2;
const TEXT: u8 = 4;
const TIMESTAMP: u8 = 6;

/// A row has no binary form.
pub(super) type EncodeError = postcard::SerializerError<Infallible, Infallible>;
/// A stored row is damaged.
pub(super) type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Decodes one item into `row`, and returns the remaining bytes.
#[inline(always)]
fn take<'a, T: Deserialize<'a> + ToValue>(bytes: &'a [u8], row: &mut RowWriter<'_>) -> Result<&'a [u8], DecodeError> {
    let (item, rest) = postcard::take_from_bytes::<T>(bytes)?;
    row.put(item);
    Ok(rest)
}

/// Keeping rows encoded saves an allocation for each, and lets a row expire without being decoded.
#[derive(Default)]
pub(super) struct Page(Vec<u8>);

/// A row in a [`Page`].
#[derive(Clone, Copy)]
pub(super) struct Kept<'a> {
    /// The row's position in its page.
    pub offset: usize,
    pub time: i64,
    /// Maintained only for the left rows of an outer join.
    pub matched: bool,
    /// Always 1 in an interval join.
    pub copies: u16,
    values: &'a [u8],
}

impl<'a> Kept<'a> {
    /// Returns the row's values in their stored form.
    pub fn encoded(self) -> &'a [u8] {
        self.values
    }

    /// Appends the row's values to `row`.
    pub fn decode(self, row: &mut Vec<Value>) -> Result<(), DecodeError> {
        let mut rest = self.values;
        while !rest.is_empty() {
            // Decoding the payload alone lets the most common values be built in place.
            let mut heap_bytes = 0;
            let mut row = RowWriter::new(row, &mut heap_bytes);
            rest = match rest {
                [INT, payload @ ..] => take::<i64>(payload, &mut row),
                [TEXT, payload @ ..] => take::<&str>(payload, &mut row),
                [TIMESTAMP, payload @ ..] => take::<Timestamp>(payload, &mut row),
                _ => take::<Value>(rest, &mut row),
            }?;
        }
        Ok(())
    }

    fn end(self) -> usize {
        self.offset + HEADER + self.values.len()
    }
}

impl Page {
    /// Returns the size in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Appends a row. The page is unchanged after an error.
    pub fn push(&mut self, time: i64, matched: bool, row: &[Value]) -> Result<(), EncodeError> {
        let start = self.0.len();
        self.0.reserve(HEADER + row.iter().map(|value| 10 + value.as_str().map_or(0, str::len)).sum::<usize>());
        self.0.extend_from_slice(&time.to_le_bytes());
        self.0.extend_from_slice(&[0, 0, 0, 0, u8::from(matched), 1, 0]);
        let written = row.iter().try_for_each(|value| postcard::to_extend(value, &mut self.0));
        let length = written
            .and_then(|()| u32::try_from(self.0.len() - start - HEADER).map_err(serde::ser::Error::custom))
            .inspect_err(|_| self.0.truncate(start))?;
        self.0[start + 8..][..4].copy_from_slice(&length.to_le_bytes());
        Ok(())
    }

    /// Like [`push`](Self::push), but adds a copy to an equal row whose time is at least `since`, and renews its time.
    /// Rows with few distinct values then take little space, however many there are. Returns `true` if it found one.
    pub fn push_copy(&mut self, (since, time): (i64, i64), row: &[Value]) -> Result<bool, EncodeError> {
        let start = self.0.len();
        self.push(time, false, row)?;
        let new = &self.0[start + HEADER..];
        // Comparing the ends first saves most calls of `memcmp`.
        let is_equal = |old: &[u8]| old.last_chunk::<4>() == new.last_chunk() && old == new;
        let mut older = self.rows().take_while(|old| old.offset < start);
        let equal = older.find(|old| is_equal(old.values) && old.time >= since && old.copies < u16::MAX);
        drop(older);
        let Some((offset, copies)) = equal.map(|old| (old.offset, old.copies + 1)) else { return Ok(false) };
        self.set_time(offset, time);
        self.0[offset + COPIES_AT..][..2].copy_from_slice(&copies.to_le_bytes());
        self.0.truncate(start);
        Ok(true)
    }

    /// Returns the row that starts at `offset`.
    #[inline]
    pub fn row_at(&self, offset: usize) -> Option<Kept<'_>> {
        let (header, rest) = self.0.get(offset..)?.split_first_chunk::<HEADER>()?;
        let [time @ .., a, b, c, d, matched, low, high] = *header;
        let (values, copies) =
            (rest.get(..u32::from_le_bytes([a, b, c, d]) as usize)?, u16::from_le_bytes([low, high]));
        Some(Kept { offset, time: i64::from_le_bytes(time), matched: matched != 0, copies, values })
    }

    pub fn rows(&self) -> impl Iterator<Item = Kept<'_>> {
        std::iter::successors(self.row_at(0), |row| self.row_at(row.end()))
    }

    /// Returns the earliest and the latest time, unless the page is empty.
    pub fn times(&self) -> Option<(i64, i64)> {
        self.rows().map(|row| (row.time, row.time)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    pub fn set_time(&mut self, offset: usize, time: i64) {
        self.0[offset..][..8].copy_from_slice(&time.to_le_bytes());
    }

    pub fn set_matched(&mut self, offset: usize) {
        self.0[offset + MATCHED_AT] = 1;
    }

    /// Removes the rows before `time`. Returns the earliest time that remains.
    pub fn remove_before(&mut self, time: i64) -> Option<i64> {
        let (mut from, mut to, mut oldest) = (0, 0, None::<i64>);
        while let Some((own, end)) = self.row_at(from).map(|row| (row.time, row.end())) {
            if own >= time {
                oldest = Some(oldest.map_or(own, |oldest| oldest.min(own)));
                self.0.copy_within(from..end, to);
                to += end - from;
            }
            from = end;
        }
        self.0.truncate(to);
        oldest
    }
}

/// `squall state` shows the rows, and the store gets the bytes.
impl Serialize for Page {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Shown {
            matched: bool,
            copies: u16,
            row: Vec<Value>,
        }
        if !serializer.is_human_readable() {
            return serializer.serialize_bytes(&self.0);
        }
        let show = |kept: Kept<'_>| {
            let mut row = Vec::new();
            kept.decode(&mut row).map(|()| Shown { matched: kept.matched, copies: kept.copies, row })
        };
        let rows: Result<Vec<_>, DecodeError> = self.rows().map(show).collect();
        rows.map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Page {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde_bytes::deserialize(deserializer).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_equal_row_that_has_not_expired_gets_a_copy() {
        let mut page = Page::default();
        for (times, number) in [((0, 1), 7), ((0, 2), 8), ((1, 3), 7), ((3, 4), 8)] {
            page.push_copy(times, &[Value::Int(number)]).unwrap();
        }
        assert_eq!(Vec::from_iter(page.rows().map(|row| (row.time, row.copies))), [(3, 2), (2, 1), (4, 1)]);
    }

    #[test]
    fn rows_keep_their_order_and_flags_when_earlier_ones_are_removed() {
        let mut page = Page::default();
        for (time, text) in [(5, "five"), (-1, ""), (9, "nine"), (2, "two"), (5, "again")] {
            page.push(time, false, &[text.into(), Value::Null]).unwrap();
        }
        let nine = page.rows().find(|row| row.time == 9).unwrap().offset;
        page.set_matched(nine);
        assert_eq!((page.times(), page.remove_before(3)), (Some((-1, 9)), Some(5)));
        let page: Page = postcard::from_bytes(&postcard::to_vec(&page).unwrap()).unwrap();
        let row =
            |matched: bool, text: &str| serde_json::json!({ "matched": matched, "copies": 1, "row": [text, null] });
        let expected = [row(false, "five"), row(true, "nine"), row(false, "again")];
        assert_eq!(serde_json::to_value(&page).unwrap(), serde_json::json!(expected));
    }
}
