//! The rules for delimiters, quotes and escapes in CSV, and the splitting of one record into cells.

use std::ops::Range;

use memchr::{memchr, memchr2};

use crate::{DecodeOptions, Format, FormatError, options};

/// The delimiters that are detected, in order of preference.
pub(crate) const DELIMITERS: [u8; 4] = *b",;\t|";
/// Cells beyond this number are not split, which bounds the memory for one record.
const MAX_CELLS: usize = 65_536;

pub(crate) const UNCLOSED_QUOTE: &str =
    "a quoted value has no closing quote; if quotes are ordinary text in this input, set `quote = \"\"`";
pub(crate) const INNER_QUOTE: &str = "a quoted value contains a quote that is not doubled; set `escape = '\\'` if \
    such quotes follow a backslash, or `quote = \"\"` if quotes are ordinary text";

/// The `quote` and `escape` options.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quoting {
    quote: Option<u8>,
    escape: Option<u8>,
    /// Whether the `quote` option is set.
    is_explicit: bool,
}

impl Default for Quoting {
    fn default() -> Self {
        Self { quote: Some(b'"'), escape: None, is_explicit: false }
    }
}

impl Quoting {
    /// Validates the options.
    pub fn new(options: &DecodeOptions) -> Result<Self, FormatError> {
        let check = |key: &str, text: &str| {
            let is_delimiter = |byte| options.delimiter.map_or(DELIMITERS.contains(&byte), |it| it == char::from(byte));
            match text.as_bytes() {
                _ if options.format != Some(Format::Csv) => Err(options::csv_only(key)),
                [] => Ok(None),
                &[byte] if byte.is_ascii_punctuation() && !is_delimiter(byte) => Ok(Some(byte)),
                _ => Err(FormatError::new(
                    key,
                    format!("`{key}` cannot be {text:?}; use one ASCII punctuation character that is not a delimiter"),
                )),
            }
        };
        let quote = options.quote.as_deref().map_or(Ok(Some(b'"')), |text| check("quote", text))?;
        let escape = options.escape.map_or(Ok(None), |escape| check("escape", &escape.to_string()))?;
        // Doubled quotes are always accepted, so naming the quote as the escape character changes nothing.
        Ok(Self { quote, escape: escape.filter(|&it| Some(it) != quote), is_explicit: options.quote.is_some() })
    }

    pub fn with_delimiter(self, delimiter: u8) -> Dialect {
        let lenient = delimiter == b'\t' && !self.is_explicit;
        Dialect { delimiter, quote: self.quote, escape: self.escape, lenient, padded: false }
    }
}

/// The syntax of one CSV input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dialect {
    pub delimiter: u8,
    pub quote: Option<u8>,
    pub escape: Option<u8>,
    /// Whether the quotes of a record with malformed quoting are ordinary text. Many TSV writers never quote.
    pub lenient: bool,
    /// Whether a space after a delimiter belongs to the delimiter.
    pub padded: bool,
}

impl Dialect {
    /// Returns the dialect of an input with this header line.
    pub fn for_header(self, line: &str) -> Self {
        let mut after = line.split(char::from(self.delimiter)).skip(1).peekable();
        let padded = self.delimiter != b' ' && after.peek().is_some() && after.all(|cell| cell.starts_with(' '));
        // A writer that quotes the names also quotes the values.
        let is_quoted = line.starts_with('"') && line.ends_with('"');
        Self { padded, lenient: self.lenient && !is_quoted, ..self }
    }

    /// Returns `true` if the escape character applies to `byte`. Before any other byte it is ordinary text.
    pub fn is_escapable(self, byte: u8) -> bool {
        self.ends_cell(byte) || [self.quote, self.escape].contains(&Some(byte))
    }

    #[inline]
    pub fn ends_cell(self, byte: u8) -> bool {
        byte == self.delimiter || matches!(byte, b'\n' | b'\r')
    }
}

/// The cells of one record.
pub(crate) struct Cells<'a> {
    text: &'a str,
    ranges: &'a [Range<usize>],
}

impl<'a> Cells<'a> {
    #[inline]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns a cell, or an empty string if the record is shorter.
    #[inline]
    pub fn get(&self, index: usize) -> &'a str {
        self.ranges.get(index).and_then(|range| self.text.get(range.clone())).unwrap_or("")
    }

    pub fn iter(&self) -> impl Iterator<Item = &'a str> {
        (0..self.len()).map(|index| self.get(index))
    }

    pub fn is_blank(&self) -> bool {
        self.iter().all(|cell| cell.chars().all(char::is_whitespace))
    }
}

/// Splits records into cells, reusing its buffers. The `csv` crates cannot do this, because they report no malformed
/// quoting.
#[derive(Default)]
pub(crate) struct Splitter {
    unquoted: String,
    ranges: Vec<Range<usize>>,
}

impl Splitter {
    /// Splits one record, which has no line ending. The error is the reason for rejecting it.
    pub fn split<'a>(&'a mut self, record: &'a str, dialect: Dialect) -> Result<Cells<'a>, &'static str> {
        let bytes = record.as_bytes();
        let special = match (dialect.quote, dialect.escape) {
            (Some(quote), Some(escape)) => memchr2(quote, escape, bytes),
            (Some(byte), None) | (None, Some(byte)) => memchr(byte, bytes),
            (None, None) => None,
        };
        if special.is_some() {
            match self.unquote(record, dialect) {
                Err(_) if dialect.lenient => self.unquote(record, Dialect { quote: None, ..dialect })?,
                result => result?,
            }
            return Ok(Cells { text: &self.unquoted, ranges: &self.ranges });
        }
        self.ranges.clear();
        let mut start = 0;
        for_each_position(dialect.delimiter, bytes, |end| {
            if self.ranges.len() < MAX_CELLS {
                self.ranges.push(start..end);
                start = end + 1 + usize::from(dialect.padded && bytes.get(end + 1) == Some(&b' '));
            }
        });
        self.ranges.push(start..record.len());
        Ok(Cells { text: record, ranges: &self.ranges })
    }

    /// Returns the trimmed cells of a line that may be a title, so its quotes may be malformed.
    pub fn split_any(&mut self, line: &str, dialect: Dialect) -> Vec<String> {
        let cells = self.split(line, Dialect { lenient: true, ..dialect });
        cells.map_or_default(|cells| cells.iter().map(|cell| cell.trim().to_owned()).collect())
    }

    /// Copies the cells without their quotes and escape characters.
    fn unquote(&mut self, record: &str, dialect: Dialect) -> Result<(), &'static str> {
        self.ranges.clear();
        self.unquoted.clear();
        let (bytes, mut at) = (record.as_bytes(), 0);
        while self.ranges.len() <= MAX_CELLS {
            let start = self.unquoted.len();
            at = self.copy_cell(record, at, dialect)?;
            self.ranges.push(start..self.unquoted.len());
            while !dialect.lenient && matches!(bytes.get(at), Some(&byte @ (b' ' | b'\t')) if byte != dialect.delimiter)
            {
                at += 1;
            }
            match bytes.get(at) {
                None => break,
                Some(&byte) if byte != dialect.delimiter => return Err(INNER_QUOTE),
                Some(_) => at += 1 + usize::from(dialect.padded && bytes.get(at + 1) == Some(&b' ')),
            }
        }
        Ok(())
    }

    /// Copies the cell that starts at `at`, and returns the index after it.
    #[inline]
    fn copy_cell(&mut self, record: &str, mut at: usize, dialect: Dialect) -> Result<usize, &'static str> {
        let bytes = record.as_bytes();
        let quote = dialect.quote.filter(|quote| bytes.get(at) == Some(quote));
        let stop = quote.unwrap_or(dialect.delimiter);
        let escape = dialect.escape.unwrap_or(stop);
        at += usize::from(quote.is_some());
        loop {
            let Some(length) = bytes[at..].iter().position(|&byte| byte == stop || byte == escape) else {
                self.unquoted.push_str(&record[at..]);
                return if quote.is_some() { Err(UNCLOSED_QUOTE) } else { Ok(bytes.len()) };
            };
            self.unquoted.push_str(&record[at..at + length]);
            at += length;
            let next = bytes.get(at + 1).copied();
            let escaped = if bytes[at] != stop {
                next.filter(|&next| dialect.is_escapable(next))
            } else if quote.is_some() && next == quote {
                quote
            } else {
                return Ok(at + usize::from(quote.is_some()));
            };
            self.unquoted.push(char::from(escaped.unwrap_or(escape)));
            at += 1 + usize::from(escaped.is_some());
        }
    }
}

/// Calls `found` with each position of `byte`. Cells are usually too short to repay a call of `memchr` for each.
///
/// The positions among 64 bytes are collected as bits first, because a branch for each word is hard to predict.
#[inline]
fn for_each_position(byte: u8, bytes: &[u8], mut found: impl FnMut(usize)) {
    let mut report = |start: usize, mut bits: u64| {
        while bits != 0 {
            found(start + bits.trailing_zeros() as usize);
            bits &= bits - 1;
        }
    };
    let bits_of = |words: &[[u8; 8]]| words.iter().rfold(0, |bits, word| bits << 8 | equal_bytes(byte, *word));
    let (blocks, rest) = bytes.as_chunks::<64>();
    blocks.iter().enumerate().for_each(|(index, block)| report(64 * index, bits_of(block.as_chunks().0)));
    let (words, tail) = rest.as_chunks::<8>();
    let tail_bits = match bytes.last_chunk() {
        Some(word) => equal_bytes(byte, *word) >> (8 - tail.len()),
        None => tail.iter().rfold(0, |bits, it| bits << 1 | u64::from(*it == byte)),
    };
    report(64 * blocks.len(), bits_of(words) | tail_bits << (8 * words.len()));
}

/// Returns a number in which bit `n` is set if `word[n]` equals `byte`.
#[inline]
fn equal_bytes(byte: u8, word: [u8; 8]) -> u64 {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7F; 8]);
    let difference = u64::from_le_bytes(word) ^ u64::from_le_bytes([byte; 8]);
    // Sets the high bit of each byte of `difference` that is zero.
    let high_bits = !(((difference & LOW_BITS) + LOW_BITS) | difference | LOW_BITS);
    // The product has those eight bits in its highest byte.
    high_bits.wrapping_mul(0x0002_0408_1020_4081) >> 56
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_position_of_a_delimiter_is_found() {
        for (length, every) in (0..200).flat_map(|length| [1, 2, 3, 7, 11, 65].map(|every| (length, every))) {
            let bytes = Vec::from_iter((1..=length).map(|at| if at % every == 0 { b',' } else { b"-+\xac\0"[at % 4] }));
            let mut found = Vec::new();
            super::for_each_position(b',', &bytes, |at| found.push(at));
            assert_eq!(found, Vec::from_iter(memchr::memchr_iter(b',', &bytes)), "{length} {every}");
        }
    }
}
