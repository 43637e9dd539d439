//! The decoded values of the stored rows that a join has matched repeatedly.
//!
//! A row with long texts often has many partners in quick succession. Sharing its texts among those pairs saves
//! validating and copying them for each.

use squall::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::page::Kept;
use crate::values::append;

/// A shorter row is decoded faster than it is found. A longer one would make the cache large.
const CACHED_BYTES: std::ops::RangeInclusive<usize> = 128..=4_096;
const SLOTS: usize = 1_024;
/// A row's slot depends on this many of its first and its last bytes.
const HASHED_BYTES: usize = 16;

#[derive(Default)]
struct Slot {
    /// The hash of the last row that has missed.
    missed: u64,
    encoded: Vec<u8>,
    values: Vec<Value>,
}

/// A row is found by its bytes, so no change of the state can make an entry wrong.
#[derive(Default)]
pub(super) struct Decoded {
    /// Empty until the first long row.
    slots: Vec<Slot>,
}

impl Decoded {
    /// Appends the values of a stored row to `row`.
    #[inline]
    pub fn decode(&mut self, kept: Kept<'_>, row: &mut Vec<Value>) -> Result<(), super::page::DecodeError> {
        let encoded = kept.encoded();
        if !CACHED_BYTES.contains(&encoded.len()) {
            return kept.decode(row);
        }

        self.slots.resize_with(SLOTS, Slot::default);
        let hash = xxh3_64(&encoded[..HASHED_BYTES]) ^ xxh3_64(&encoded[encoded.len() - HASHED_BYTES..]).rotate_left(1);
        let slot = &mut self.slots[hash as usize % SLOTS];
        if slot.encoded == encoded {
            append(row, &slot.values);
            return Ok(());
        }

        let start = row.len();
        kept.decode(row)?;

        // Only a row's second miss adds it, so that rows with one partner cost little and displace nothing.
        if std::mem::replace(&mut slot.missed, hash) == hash {
            encoded.clone_into(&mut slot.encoded);
            // Clones own their texts, and so keep no block of other rows alive.
            slot.values.clear();
            slot.values.extend_from_slice(&row[start..]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::page::Page;

    #[test]
    fn rows_that_differ_only_in_the_middle_keep_their_own_values() {
        let row = |number: u64| -> Vec<Value> {
            let padding = "p".repeat(number as usize % 3 * 50);
            vec![padding.as_str().into(), Value::Int(number as i64), padding.as_str().into()]
        };

        let mut decoded = Decoded::default();
        for step in 0..500_u64 {
            let expected = row(xxh3_64(&(step / 4).to_le_bytes()) % 9);
            let mut page = Page::default();
            page.push(0, false, &expected).unwrap();

            let mut values = vec![Value::Null];
            decoded.decode(page.row_at(0).unwrap(), &mut values).unwrap();
            assert_eq!(values[1..], expected);
        }
        assert!(decoded.slots.iter().any(|slot| !slot.values.is_empty()));
    }
}
