//! Finds record boundaries in a growing buffer. Only the lines after a stray CSV quote are scanned twice.

use std::ops::Range;

use memchr::{memchr, memchr2, memchr3};

/// The way in which records are separated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// LF, CRLF or CR ends a record.
    Lines,
    /// Only LF ends a record.
    RawLines,
    /// Like `Lines`, except inside a quoted cell. Holds the delimiter.
    Csv(u8),
    /// JSON values that may span or share lines. Top-level brackets and commas only separate records.
    Json,
}

/// The location of one record in a buffer.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub range: Range<usize>,
    pub line: u64,
    pub unclosed: Option<Unclosed>,
}

/// A construct that a record opens and does not close.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unclosed {
    Quote,
    /// The top-level JSON array. The record is empty and marks the end of the input.
    Array,
}

impl Unclosed {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Quote => "a quoted value has no closing quote",
            Self::Array => "the JSON array has no closing `]`; the input may be incomplete",
        }
    }
}

/// An incremental scanner.
#[derive(Debug)]
pub(crate) struct Scanner {
    framing: Framing,
    /// The start of the unfinished record, and its line.
    pub start: usize,
    pub start_line: u64,
    /// The next byte to examine, and its line.
    pub at: usize,
    line: u64,
    /// Whether a quoted CSV cell may start after a delimiter and a space.
    pub padded: bool,
    quoted: bool,
    /// The index after the last closing quote in CSV.
    after_quote: usize,
    /// The line on which the current quoted CSV cell starts.
    quote_line: u64,
    /// The first line of the last record whose start was removed from the buffer.
    discarded_line: u64,
    /// Whether `start` is inside a top-level JSON array.
    pub in_array: bool,
    json: JsonState,
}

#[derive(Debug, Default)]
struct JsonState {
    in_record: bool,
    escaped: bool,
    depth: u32,
    /// One bit for each open container, innermost lowest: 1 for an array.
    arrays: u128,
    /// The last byte that was not white space.
    previous: u8,
    /// The number of blanks on this line, if it has had nothing else.
    indent: Option<usize>,
    record_indent: usize,
}

impl Scanner {
    pub fn new(framing: Framing, start: usize, line: u64) -> Self {
        let json = JsonState { indent: Some(0), ..JsonState::default() };
        Self {
            framing,
            start,
            start_line: line,
            at: start,
            line,
            padded: false,
            quoted: false,
            after_quote: 0,
            quote_line: 0,
            discarded_line: 0,
            in_array: false,
            json,
        }
    }

    /// Adjusts the indexes after `count` bytes were removed from the front of the buffer.
    pub fn shift(&mut self, count: usize) {
        if count > self.start {
            self.discarded_line = self.start_line;
        }
        self.at -= count;
        self.start = self.start.saturating_sub(count);
        self.after_quote = self.after_quote.saturating_sub(count);
    }

    /// Returns the next complete record. With `end`, the end of `data` also completes a record.
    #[inline]
    pub fn next(&mut self, data: &[u8], end: bool) -> Option<Record> {
        let found = if self.framing == Framing::Json { self.json(data, end) } else { self.line(data, end) };
        if found.is_some() || !end { found } else { self.last(data) }
    }

    /// Returns the record that the end of the input completes.
    #[cold]
    fn last(&mut self, data: &[u8]) -> Option<Record> {
        let in_array = std::mem::take(&mut self.in_array);
        if self.start == data.len() {
            return in_array.then(|| Record { unclosed: Some(Unclosed::Array), ..self.finish(data.len()) });
        }
        let unclosed_quote = self.quoted && self.framing != Framing::Json;
        self.quoted = false;
        self.json = JsonState::default();
        if unclosed_quote { self.stray_quote(data) } else { Some(self.finish(data.len())) }
    }

    /// Returns the first line of a record with a stray quote, and continues at the second line.
    #[cold]
    fn stray_quote(&mut self, data: &[u8]) -> Option<Record> {
        let (framing, mut lines) = (self.framing, Self::new(Framing::Lines, self.start, self.start_line));
        let record = lines.next(data, true)?;
        *self = Self { framing, padded: self.padded, ..lines };
        Some(Record { unclosed: Some(Unclosed::Quote), ..record })
    }

    /// Ends the current record at `end`, and starts the next at `self.at`.
    #[inline]
    fn finish(&mut self, end: usize) -> Record {
        let record = Record { range: self.start..end, line: self.start_line, unclosed: None };
        (self.start, self.start_line) = (self.at, self.line);
        record
    }

    #[inline]
    fn line(&mut self, data: &[u8], end: bool) -> Option<Record> {
        loop {
            let rest = &data[self.at..];
            let found = match self.framing {
                Framing::RawLines => memchr(b'\n', rest),
                Framing::Csv(_) => memchr3(b'\n', b'\r', b'"', rest),
                Framing::Lines | Framing::Json => memchr2(b'\n', b'\r', rest),
            };
            let Some(at) = found.map(|found| self.at + found) else {
                self.at = data.len();
                return None;
            };
            self.at = at + 1;
            match (data[at], data.get(at + 1)) {
                // After a stray quote, the opening quote of a later cell looks like a closing quote with text after it.
                (b'"', next) if self.quoted && self.line != self.quote_line => match next {
                    None if !end => {
                        self.at = at;
                        return None;
                    }
                    Some(&next) if !self.may_follow_quote(next) && self.discarded_line != self.start_line => {
                        return self.stray_quote(data);
                    }
                    _ => self.quote(data, at),
                },
                (b'"', _) => self.quote(data, at),
                (b'\r', None) if !end => {
                    // An LF may follow.
                    self.at = at;
                    return None;
                }
                (byte, next) => {
                    self.at += usize::from(byte == b'\r' && next == Some(&b'\n'));
                    self.line += 1;
                    if !self.quoted {
                        return Some(self.finish(at));
                    }
                }
            }
        }
    }

    fn may_follow_quote(&self, byte: u8) -> bool {
        matches!(byte, b'"' | b'\n' | b'\r') || Framing::Csv(byte) == self.framing
    }

    /// Handles a CSV quote. It opens a quoted cell only at the cell's start, or as the second of a pair.
    fn quote(&mut self, data: &[u8], at: usize) {
        if self.quoted {
            (self.quoted, self.after_quote) = (false, at + 1);
        } else if at == self.after_quote && at != self.start {
            self.quoted = true;
        } else {
            self.quote_line = self.line;
            let before = &data[self.start..at];
            let before = before.strip_suffix(b" ").filter(|_| self.padded).unwrap_or(before);
            self.quoted = at == self.start || before.last().is_some_and(|&byte| Framing::Csv(byte) == self.framing);
        }
    }

    fn json(&mut self, data: &[u8], end: bool) -> Option<Record> {
        while let Some(&byte) = data.get(self.at) {
            let (at, state) = (self.at, &mut self.json);
            if byte == b'\r' && at + 1 == data.len() && !end {
                return None;
            }
            let is_break = matches!(byte, b'\n' | b'\r');
            if self.quoted && !is_break {
                self.quoted = state.escaped || byte != b'"';
                state.escaped = !state.escaped && byte == b'\\';
                self.at += 1;
                continue;
            }
            if state.in_record && state.ends_before(byte) {
                (state.in_record, state.depth, self.quoted) = (false, 0, false);
                return Some(self.finish(at));
            }
            self.at += 1;
            if is_break {
                // A string cannot span lines, so a missing quote damages only one record.
                (self.quoted, state.escaped, state.indent) = (false, false, Some(0));
                self.line += u64::from(byte == b'\n' || data.get(at + 1) != Some(&b'\n'));
            } else if matches!(byte, b' ' | b'\t') {
                state.indent = state.indent.map(|indent| indent + 1);
            } else if state.in_record || !matches!(byte, b'[' | b']' | b',') {
                self.quoted = byte == b'"';
                if state.token(byte) {
                    return Some(self.finish(at + 1));
                }
            } else if byte != b',' {
                self.in_array = byte == b'[';
            }
            if !self.json.in_record {
                (self.start, self.start_line) = (self.at, self.line);
            }
        }
        None
    }
}

impl JsonState {
    /// Returns `true` if the current record is a scalar or is damaged, and `byte` is not part of it.
    fn ends_before(&self, byte: u8) -> bool {
        if self.depth == 0 {
            return matches!(byte, b'\n' | b'\r' | b',' | b']' | b'{');
        }
        let expects_value = self.previous == b':' || self.arrays & 1 == 1;
        byte == b'{' && !expects_value && self.indent.is_some_and(|indent| indent <= self.record_indent)
    }

    /// Handles a byte of a record outside its strings. Returns `true` if the byte completes the record.
    fn token(&mut self, byte: u8) -> bool {
        if !self.in_record {
            (self.in_record, self.record_indent) = (true, self.indent.unwrap_or(0));
        }
        (self.previous, self.indent) = (byte, None);
        match byte {
            b'{' | b'[' => {
                self.depth = self.depth.saturating_add(1);
                self.arrays = self.arrays << 1 | u128::from(byte == b'[');
            }
            b'}' | b']' if self.depth > 0 => {
                self.depth -= 1;
                self.arrays >>= 1;
                self.in_record = self.depth > 0;
            }
            _ => {}
        }
        !self.in_record
    }
}
