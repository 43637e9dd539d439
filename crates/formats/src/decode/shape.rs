//! A fast path for JSON records that differ from an earlier record only in their values.
//!
//! Programs usually write the same keys in the same order. After the parser has validated one such record, later ones
//! are checked by comparing the text between their values. A record that differs goes to the parser.

use std::ops::Range;

use jiter::Jiter;

use crate::search::{Literal, find_escapable, find_non_digit};

/// After this many consecutive misses, the shape is learned again.
const LEARN_AT: u8 = 3;
/// After this many, matching pauses until the count wraps around.
const PAUSE_AT: u8 = 8;
/// A length counts as stable once it has been repeated this often.
const STABLE_AT: usize = 16;
const MAX_RECORD: usize = 16 << 10;
/// Longer numbers go to the parser, which limits their length.
const MAX_PLAIN_NUMBER: usize = 32;

/// Returns `true` if the record has no escape and no control character, so that every quote starts or ends a string.
#[inline]
pub(crate) fn is_simple(record: &str) -> bool {
    // Without an early exit, the compiler uses vector instructions.
    record.bytes().fold(0, |found, byte| found | u8::from((byte < 0x20) | (byte == b'\\'))) == 0
}

/// A string or another scalar in the model record.
struct Leaf {
    /// The text since the previous leaf, including a string's opening quote.
    before: Literal,
    is_string: bool,
    slot: Option<usize>,
    /// The length of the last value, and the number of consecutive values before it that had the same.
    length: usize,
    repeats: usize,
}

impl Leaf {
    /// Returns `value.end`. If the leaf's length is stable, the result is computed from that length, so the CPU can start
    /// on the next leaf before the search for the end of this one is done.
    #[inline(always)]
    fn end(&mut self, value: &Range<usize>) -> usize {
        let length = value.end - value.start;
        if self.repeats >= STABLE_AT && length == self.length {
            // The compiler would otherwise replace the sum with `value.end`.
            return value.start + *std::hint::black_box(&self.length);
        }
        (self.repeats, self.length) = ((self.repeats + 1) * usize::from(length == self.length), length);
        value.end
    }
}

/// The layout of a recent record.
#[derive(Default)]
pub(crate) struct Shape {
    is_known: bool,
    leaves: Vec<Leaf>,
    /// The slots that have no leaf.
    absent: Vec<usize>,
    /// The text after the last leaf.
    end: Vec<u8>,
    misses: u8,
}

impl Shape {
    /// Fills `slots` as the parser would and returns `true`, if a record is [simple](is_simple) and has this shape.
    #[inline]
    pub fn matches(&mut self, record: &[u8], slots: &mut [Range<usize>]) -> bool {
        let matches = self.misses < PAUSE_AT && self.is_known && self.compare(record, slots).is_some();
        self.misses = if matches { 0 } else { self.misses.wrapping_add(1) };
        matches
    }

    #[inline]
    fn compare(&mut self, record: &[u8], slots: &mut [Range<usize>]) -> Option<()> {
        self.absent.iter().for_each(|slot| slots[*slot] = 0..0);
        let mut at = 0;
        for leaf in &mut self.leaves {
            at = leaf.before.end_in(record, at)?;
            let value = if leaf.is_string {
                at - 1..find_escapable(record, at).filter(|end| record[*end] == b'"')? + 1
            } else {
                at..at + scalar_length(record.get(at..)?)?
            };
            at = leaf.end(&value);
            if let Some(slot) = leaf.slot {
                slots[slot] = value.start..at;
            }
        }
        record.get(at..)?.iter().eq(&self.end).then_some(())
    }

    /// Takes a simple record that did not match, and that the parser has accepted, as the model if one is due.
    pub fn learn(&mut self, record: &[u8], slots: &[Range<usize>]) {
        if self.misses == LEARN_AT {
            self.is_known = record.len() <= MAX_RECORD && self.find_leaves(record, slots).is_some();
        }
    }

    /// Returns `None` if a slot holds an object or an array.
    fn find_leaves(&mut self, record: &[u8], slots: &[Range<usize>]) -> Option<()> {
        self.leaves.clear();
        let (mut at, mut end) = (0, 0);
        while let Some(&byte) = record.get(at) {
            let (start, is_string) = (at, byte == b'"');
            if b"{}[],: ".contains(&byte) {
                at += 1;
                continue;
            }
            at += if is_string { memchr::memchr(b'"', &record[at + 1..])? + 2 } else { scalar_length(&record[at..])? };
            if !record[at..].trim_ascii_start().starts_with(b":") {
                let slot = slots.iter().position(|range| *range == (start..at));
                let before = Literal::new(&record[end..start + usize::from(is_string)]);
                self.leaves.push(Leaf { before, is_string, slot, length: 0, repeats: 0 });
                end = at;
            }
        }
        record[end..].clone_into(&mut self.end);
        self.absent = (0..slots.len()).filter(|slot| slots[*slot].is_empty()).collect();
        let filled = slots.len() - self.absent.len();
        (self.leaves.iter().filter(|leaf| leaf.slot.is_some()).count() == filled).then_some(())
    }
}

/// Returns the length of the valid number, bool or null at the start of `text`.
#[inline(always)]
fn scalar_length(text: &[u8]) -> Option<usize> {
    match find_non_digit(text) {
        Some(length @ 1..=MAX_PLAIN_NUMBER) if text[length] == b',' && text[0] != b'0' => Some(length),
        _ => plain_number_length(text).or_else(|| parsed_length(text)),
    }
}

/// Handles the common numbers, which are short and have no exponent, faster than the parser.
#[inline(never)]
fn plain_number_length(text: &[u8]) -> Option<usize> {
    let digits = |from: usize| find_non_digit(&text[from..]).filter(|count| *count > 0);
    let start = usize::from(*text.first()? == b'-');
    let mut end = start + digits(start).filter(|count| *count == 1 || text[start] != b'0')?;
    if text[end] == b'.' {
        end += 1 + digits(end + 1)?;
    }
    (end <= MAX_PLAIN_NUMBER && !matches!(text[end], b'e' | b'E')).then_some(end)
}

fn parsed_length(text: &[u8]) -> Option<usize> {
    if !matches!(text.first()?, b'0'..=b'9' | b'-' | b't' | b'f' | b'n') {
        return None;
    }
    let mut parser = Jiter::new(text);
    parser.next_skip().ok()?;
    Some(parser.current_index())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_numbers_have_the_length_that_the_parser_finds() {
        let symbols = b"01-.eE,";
        for length in 0..=6 {
            for index in 0..symbols.len().pow(length) {
                let symbol = |place| symbols[index / symbols.len().pow(place) % symbols.len()];
                let text: Vec<u8> = (0..length).map(symbol).collect();
                assert_eq!(scalar_length(&text), parsed_length(&text), "{}", text.escape_ascii());
            }
        }
        assert_eq!(plain_number_length(b"-10.25}"), Some(6));
    }

    #[test]
    fn a_length_may_change_after_it_has_been_stable() {
        let record = |length: usize| format!(r#"{{"s":"{}","n":1{}}}"#, "x".repeat(length), "0".repeat(length));
        let expected = |length: usize| [5..7 + length, 12 + length..13 + 2 * length];
        let (mut shape, mut slots) = (Shape::default(), [0..0, 0..0]);
        while !shape.matches(record(3).as_bytes(), &mut slots) {
            assert!(shape.misses <= LEARN_AT);
            shape.learn(record(3).as_bytes(), &expected(3));
        }
        for length in [3, 2, 4, 0, 12].into_iter().flat_map(|length| [length; 2 * STABLE_AT]) {
            assert!(shape.matches(record(length).as_bytes(), &mut slots));
            assert_eq!(slots, expected(length));
        }
    }

    #[test]
    fn a_repeated_layout_takes_the_fast_path() {
        let (mut shape, mut slots) = (Shape::default(), [13..16, 0..0]);
        while !shape.matches(br#"{"n": 1, "s":"x", "o":[true]}"#, &mut slots) {
            assert!(shape.misses <= LEARN_AT);
            shape.learn(br#"{"n": 1, "s":"x", "o":[true]}"#, &[13..16, 0..0]);
        }
        assert!(shape.matches(br#"{"n": -2.5, "s":"y:z", "o":[null]}"#, &mut slots));
        assert_eq!(slots, [16..21, 0..0]);
        assert!(!shape.matches(br#"{"n": 1, "s":"x\", "o":[true]}"#, &mut slots));
        assert!(!shape.matches(br#"{"n": 01, "s":"x", "o":[true]}"#, &mut slots));
    }
}
