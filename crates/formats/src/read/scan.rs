//! Finds record boundaries in a growing buffer. No byte is examined twice.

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
    pub unclosed_quote: bool,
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
        Self { framing, start, start_line: line, at: start, line, padded: false, quoted: false, after_quote: 0, json }
    }

    /// Adjusts the indexes after `count` bytes were removed from the front of the buffer.
    pub fn shift(&mut self, count: usize) {
        self.at -= count;
        self.start = self.start.saturating_sub(count);
        self.after_quote = self.after_quote.saturating_sub(count);
    }

    /// Returns the next complete record. With `end`, the end of `data` also completes a record.
    #[inline]
    pub fn next(&mut self, data: &[u8], end: bool) -> Option<Record> {
        let found = if self.framing == Framing::Json { self.json(data, end) } else { self.line(data, end) };
        if found.is_some() || !end || self.start == data.len() {
            return found;
        }
        let unclosed_quote = self.quoted && self.framing != Framing::Json;
        self.quoted = false;
        self.json = JsonState::default();
        if unclosed_quote {
            // Give up only the line with the stray quote, and scan the rest again.
            let (framing, mut lines) = (self.framing, Self::new(Framing::Lines, self.start, self.start_line));
            let record = lines.next(data, true)?;
            *self = Self { framing, padded: self.padded, ..lines };
            return Some(Record { unclosed_quote, ..record });
        }
        Some(self.finish(data.len()))
    }

    /// Ends the current record at `end`, and starts the next at `self.at`.
    #[inline]
    fn finish(&mut self, end: usize) -> Record {
        let record = Record { range: self.start..end, line: self.start_line, unclosed_quote: false };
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

    /// Handles a CSV quote. It opens a quoted cell only at the cell's start, or as the second of a pair.
    fn quote(&mut self, data: &[u8], at: usize) {
        if self.quoted {
            (self.quoted, self.after_quote) = (false, at + 1);
        } else {
            let before = &data[self.start..at];
            let before = before.strip_suffix(b" ").filter(|_| self.padded).unwrap_or(before);
            self.quoted = at == self.start
                || at == self.after_quote
                || before.last().is_some_and(|&byte| Framing::Csv(byte) == self.framing);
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
