//! Picks out the values that may contradict inferred types, while their records are decoded.

use std::ops::Range;
use std::sync::Arc;

use super::json::{self, Node};
use crate::Chunk;
use crate::convert::time;
use crate::dialect::Cells;

/// The form of the values that cannot change the type of their column. An absent value has every form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usual {
    Nothing,
    Bool,
    Int,
    Fraction {
        separator: u8,
        max_places: usize,
    },
    /// A Unix time with this many digits.
    Epoch(usize),
    Date,
    Timestamp,
    /// A JSON string.
    String,
}

impl Usual {
    #[inline]
    fn has_cell(self, text: &str) -> bool {
        let bytes = text.as_bytes();
        match self {
            _ if bytes.is_empty() => true,
            Self::Nothing | Self::String => false,
            Self::Bool => matches!(text, "true" | "false"),
            Self::Int => matches!(after_whole(bytes, 18), Some([])),
            Self::Fraction { separator, max_places } => match after_whole(bytes, 15) {
                Some([first, places @ ..]) => {
                    *first == separator
                        && (1..=max_places).contains(&places.len())
                        && places.iter().all(u8::is_ascii_digit)
                }
                rest => rest.is_some(),
            },
            Self::Epoch(digits) => {
                bytes.len() == digits && matches!(bytes[0], b'1'..=b'3') && bytes.iter().all(u8::is_ascii_digit)
            }
            Self::Date => time::common_date(text).is_some(),
            Self::Timestamp => time::common(text, None).is_some(),
        }
    }

    #[inline]
    fn has_json(self, json: &str) -> bool {
        match (self, json.as_bytes()) {
            (_, [] | [b'n', ..]) | (Self::String, [b'"', ..]) => true,
            (Self::Date | Self::Timestamp, [b'"', _, .., b'"']) => self.has_cell(&json[1..json.len() - 1]),
            _ => self.has_cell(json),
        }
    }
}

/// Returns the text after a whole number that has no leading zero or plus sign.
#[inline]
fn after_whole(text: &[u8], max_digits: usize) -> Option<&[u8]> {
    let unsigned = if let [b'-', rest @ ..] = text { rest } else { text };
    let mut rest = unsigned;
    while let [b'0'..=b'9', tail @ ..] = rest {
        rest = tail;
    }

    let digits = unsigned.len() - rest.len();
    (digits == 1 || (digits > 1 && digits <= max_digits && unsigned[0] != b'0')).then_some(rest)
}

/// Judges the findings of decoders.
pub(crate) trait Inspector: Send + Sync {
    fn report(&self, chunk: &Chunk, unusual: &Unusual);

    fn is_contradicted(&self) -> bool;
}

/// The parts of one chunk that need a closer look.
#[derive(Default)]
pub(crate) struct Unusual {
    text: String,
    /// The column of each value, and its place in `text`.
    values: Vec<(usize, Range<usize>)>,
    /// Whether the chunk has a new key or a rejected record, so that `values` may be incomplete.
    pub is_irregular: bool,
}

impl Unusual {
    fn push(&mut self, column: usize, value: &str) {
        self.values.push((column, self.text.len()..self.text.len() + value.len()));
        self.text += value;
    }

    pub fn values(&self) -> impl Iterator<Item = (usize, &str)> {
        self.values.iter().map(|(column, range)| (*column, &self.text[range.clone()]))
    }
}

/// The tests that a decoder applies to each record.
pub(crate) struct Inspection {
    pub(super) inspector: Arc<dyn Inspector>,
    /// The columns to test, by their positions in the input.
    columns: Vec<(usize, Usual)>,
    /// For JSON: the slot of each of `columns`.
    slots: Vec<usize>,
    /// For JSON: the slots for values other than objects, at the paths that have had only objects and nulls.
    scalar_slots: Vec<usize>,
    /// For JSON: the slot for the value of a new key.
    new_key_slot: usize,
}

impl Inspection {
    pub fn new(inspector: Arc<dyn Inspector>, columns: Vec<(usize, Usual)>) -> Self {
        Self { inspector, columns, slots: Vec::new(), scalar_slots: Vec::new(), new_key_slot: 0 }
    }

    /// Makes `tree` find the tested values, and the keys within `depth` levels that none of the known `paths` has.
    pub(super) fn locate(&mut self, paths: &[&str], depth: usize, tree: &mut Node, slot_count: &mut usize) {
        let paths = Vec::from_iter(paths.iter().map(|path| json::parse_path(path).unwrap_or_default()));
        self.slots = self.columns.iter().map(|(column, _)| tree.insert(&paths[*column], slot_count)).collect();
        self.new_key_slot = *slot_count;
        *slot_count += 1;

        for keys in &paths {
            for level in 0..=keys.len() {
                let node = tree.descend(&keys[..level]);
                node.other_keys_slot = (level < depth).then_some(self.new_key_slot);

                if (1..keys.len()).contains(&level) && node.scalar_slot.is_none() {
                    node.scalar_slot = Some(*slot_count);
                    self.scalar_slots.push(*slot_count);
                    *slot_count += 1;
                }
            }
        }
    }

    pub(super) fn row(&self, cells: &Cells<'_>, unusual: &mut Unusual) {
        for &(column, usual) in &self.columns {
            let cell = cells.get(column);
            if !usual.has_cell(cell) {
                unusual.push(column, cell);
            }
        }
    }

    pub(super) fn object(&self, record: &str, slots: &[Range<usize>], unusual: &mut Unusual) {
        let value = |slot: usize| &record[slots[slot].clone()];
        unusual.is_irregular |= !slots[self.new_key_slot].is_empty()
            || self.scalar_slots.iter().any(|slot| !Usual::Nothing.has_json(value(*slot)));

        for (&(column, usual), &slot) in self.columns.iter().zip(&self.slots) {
            if !usual.has_json(value(slot)) {
                unusual.push(column, value(slot));
            }
        }
    }
}
