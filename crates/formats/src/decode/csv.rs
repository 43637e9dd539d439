//! Splits CSV records into cells and matches headers with the declared fields.

use std::ops::Range;

use csv_core::{ReadFieldResult, ReaderBuilder};

/// Splits records into cells, reusing its buffers.
pub(crate) struct Splitter {
    pub delimiter: u8,
    /// Whether a space after a delimiter belongs to the delimiter.
    pub padded: bool,
    parser: Option<Box<csv_core::Reader>>,
    unquoted: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

/// The cells of one record.
pub(crate) struct Cells<'a> {
    text: &'a str,
    ranges: &'a [Range<usize>],
}

impl<'a> Cells<'a> {
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns a cell, or an empty string if the record is shorter.
    pub fn get(&self, index: usize) -> &'a str {
        self.ranges.get(index).and_then(|range| self.text.get(range.clone())).unwrap_or("")
    }

    pub fn iter(&self) -> impl Iterator<Item = &'a str> {
        (0..self.len()).map(|index| self.get(index))
    }

    pub fn is_blank(&self) -> bool {
        self.iter().all(|cell| cell.trim().is_empty())
    }
}

/// Cells beyond this number are not split, which bounds the memory for one record.
const MAX_CELLS: usize = 65_536;

/// Calls `found` with each position of `byte`, testing eight bytes at a time. Cells are usually too short to repay a
/// call of `memchr` for each.
#[inline]
fn for_each_position(byte: u8, bytes: &[u8], mut found: impl FnMut(usize)) {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7F; 8]);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let difference = u64::from_le_bytes(*word) ^ u64::from_le_bytes([byte; 8]);
        // Sets the high bit of each byte of `difference` that is zero.
        let mut matches = !(((difference & LOW_BITS) + LOW_BITS) | difference | LOW_BITS);
        while matches != 0 {
            found(8 * index + matches.trailing_zeros() as usize / 8);
            matches &= matches - 1;
        }
    }
    (8 * words.len()..).zip(rest).filter(|(_, it)| **it == byte).for_each(|(position, _)| found(position));
}

impl Splitter {
    pub fn new(delimiter: u8) -> Self {
        Self { delimiter, padded: false, parser: None, unquoted: Vec::new(), ranges: Vec::new() }
    }

    /// Splits one record, which has no line ending.
    pub fn split<'a>(&'a mut self, record: &'a str) -> Cells<'a> {
        self.ranges.clear();
        let mut start = 0;
        if memchr::memchr(b'"', record.as_bytes()).is_none() {
            for_each_position(self.delimiter, record.as_bytes(), |end| {
                if self.ranges.len() < MAX_CELLS {
                    self.ranges.push(start..end);
                    start = end + 1 + usize::from(self.padded && record.as_bytes().get(end + 1) == Some(&b' '));
                }
            });
            self.ranges.push(start..record.len());
            return Cells { text: record, ranges: &self.ranges };
        }
        let parser = self.parser.get_or_insert_with(|| {
            // The record's end is already known. 0xFF never occurs in UTF-8.
            let terminator = csv_core::Terminator::Any(0xFF);
            Box::new(ReaderBuilder::new().delimiter(self.delimiter).terminator(terminator).build())
        });
        parser.reset();
        self.unquoted.resize(self.unquoted.len().max(record.len() + 1), 0);
        let (mut input, mut end) = (record.as_bytes(), 0);
        while self.ranges.len() <= MAX_CELLS {
            let (result, read, written) = parser.read_field(input, &mut self.unquoted[end..]);
            (input, end) = (&input[read..], end + written);
            match result {
                ReadFieldResult::InputEmpty => {}
                ReadFieldResult::Field { .. } => {
                    self.ranges.push(std::mem::replace(&mut start, end)..end);
                    input = input.strip_prefix(b" ").filter(|_| self.padded).unwrap_or(input);
                }
                ReadFieldResult::End | ReadFieldResult::OutputFull => break,
            }
        }
        // Only ASCII quotes and delimiters were removed, so the rest is still UTF-8.
        Cells { text: str::from_utf8(&self.unquoted[..end]).unwrap_or(""), ranges: &self.ranges }
    }
}

/// The position of each declared field in the records of one CSV input.
#[derive(Debug)]
pub(crate) struct Header {
    pub delimiter: u8,
    /// The header line, so that repeats of it can be skipped. Empty if the names come from the options.
    pub line: String,
    /// Whether the header has a space after every delimiter, as in `id, name`.
    pub padded: bool,
    pub names: Vec<String>,
    /// The number of columns, without unnamed ones at the end.
    pub width: usize,
    /// The matching columns of each field, in the order of its alternatives.
    pub columns: Vec<Vec<usize>>,
    /// A name that matches several columns.
    pub repeated: Option<String>,
}

impl Header {
    /// Matches `names` with the alternative names of each field.
    pub fn new<'a>(delimiter: u8, line: &str, names: impl Iterator<Item = &'a str>, fields: &[Vec<String>]) -> Self {
        let names: Vec<String> = names.map(|name| name.trim().trim_matches('"').to_owned()).collect();
        let folded: Vec<String> = names.iter().map(|name| fold(name)).collect();
        let mut repeated = None;
        let mut find = |wanted: &String| {
            let matches = |names: &[String], wanted: &str| -> Vec<usize> {
                (0..names.len()).filter(|&at| !wanted.is_empty() && names[at] == wanted).collect()
            };
            let exact = matches(&names, wanted);
            let found = if exact.is_empty() { matches(&folded, &fold(wanted)) } else { exact };
            if found.len() > 1 {
                repeated = Some(wanted.clone());
            }
            found.first().copied()
        };
        let columns = fields.iter().map(|alternatives| alternatives.iter().filter_map(&mut find).collect()).collect();
        let width = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        Self { delimiter, line: line.to_owned(), padded: is_padded(line, delimiter), names, width, columns, repeated }
    }

    /// Returns the number of fields that have a column.
    pub fn matches(&self) -> usize {
        self.columns.iter().filter(|columns| !columns.is_empty()).count()
    }

    /// Checks that a record has as many cells as the header. Extra empty cells are allowed.
    pub fn check(&self, cells: &Cells<'_>) -> Result<(), String> {
        let is_extra = |at| !cells.get(at).trim().is_empty();
        if cells.len() < self.width || (self.names.len()..cells.len()).any(is_extra) {
            let (found, expected, delimiter) = (cells.len(), self.width, char::from(self.delimiter));
            let help = format!("quote values that contain {delimiter:?}, or set `delimiter`");
            return Err(format!("expected {expected} columns, found {found}; {help}"));
        }
        Ok(())
    }
}

/// Returns `true` if `line` has delimiters, and a space after each.
pub(crate) fn is_padded(line: &str, delimiter: u8) -> bool {
    let mut after = line.split(char::from(delimiter)).skip(1).peekable();
    delimiter != b' ' && after.peek().is_some() && after.all(|cell| cell.starts_with(' '))
}

/// Normalizes a column name, so that `Created At` matches `created_at`.
pub(crate) fn fold(name: &str) -> String {
    let is_separator = |c: char| c.is_whitespace() || matches!(c, '_' | '-' | '\u{200b}' | '\u{feff}');
    name.chars().filter(|&c| !is_separator(c)).flat_map(char::to_lowercase).collect()
}
