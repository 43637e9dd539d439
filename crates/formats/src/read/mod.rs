//! Cuts a file or stream into chunks of whole records, which can be decoded in parallel.

mod buffer;
pub(crate) mod header;
pub(crate) mod input;
pub(crate) mod layout;
pub(crate) mod scan;
mod wrapper;

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use jiter::Jiter;
use serde::{Deserialize, Serialize};
use squall::Value;
use squall_types::strip_bom_bytes;

use self::buffer::Buffer;
use self::input::Input;
use self::scan::{Defect, Record, Scanner};
use crate::decode::KEPT_PREFIX;
use crate::decode::coverage::Coverage;
use crate::decode::csv::Header;
use crate::decode::local_time::Recent;
use crate::decode::plan::Plan;
use crate::{Decoder, Format, ReadError};

const MAX_RECORDS: usize = 4096;
/// A chunk ends once its `json` fields will take this much memory.
const MAX_TREE_MEMORY: usize = 1 << 20;

/// A position between two records. The default is the start of the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cursor {
    /// The number of bytes before the position, after decompression and conversion to UTF-8.
    pub offset: u64,
    /// The number of line breaks before the position.
    pub lines: u64,
    /// Whether the position is inside the JSON array of records.
    #[serde(default)]
    in_array: bool,
    /// The times before the position, if the next local time may occur twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recent: Option<Recent>,
}

/// Consecutive whole records of one input. [`Decoder::chunk`] decodes them.
pub struct Chunk {
    buffer: Buffer,
    end: Cursor,
    unterminated: Option<Box<Cursor>>,
    width: usize,
    tree_memory: usize,
    /// The times of the rows before the chunk.
    pub(crate) recent: Option<Box<Recent>>,
    pub(crate) name: Arc<str>,
    pub(crate) records: Vec<Record>,
    pub(crate) header: Option<Arc<Header>>,
    /// The start of the first record, if that was too large to keep.
    pub(crate) oversized: Option<Box<[u8]>>,
    /// The fields seen in a JSON input, and the chunk's sequence number in it.
    pub(crate) coverage: Option<(Arc<Coverage>, u64)>,
}

impl Chunk {
    /// Returns the position after the last record.
    pub fn end(&self) -> Cursor {
        self.end
    }

    /// Returns the start of the last record if the input ends with it, without a line ending.
    ///
    /// The record may be half written. If the input grows, resume from here instead of [`end`](Self::end).
    pub fn unterminated(&self) -> Option<Cursor> {
        self.unterminated.as_deref().copied()
    }

    /// Returns the number of records, including blank ones.
    pub fn records(&self) -> usize {
        self.records.len()
    }

    /// Estimates the bytes that the chunk and its decoded rows occupy.
    pub fn memory(&self) -> usize {
        self.buffer.capacity()
            + self.tree_memory
            + self.records.len() * (size_of::<Record>() + self.width * size_of::<Value>())
    }

    pub(crate) fn data(&self) -> &[u8] {
        self.buffer.bytes()
    }
}

/// The result of [`Reader::next`].
pub enum Step {
    /// At least one record was read.
    Chunk(Chunk),
    /// The input has no further complete record.
    End,
}

/// Reads an input as chunks. It detects compression, the encoding, the JSON layout and the CSV header.
pub struct Reader {
    input: Input,
    name: Arc<str>,
    plan: Arc<Plan>,
    buffer: Buffer,
    /// The offset of the buffer's first byte.
    offset: u64,
    resume: Cursor,
    /// The end of a record after `resume` that an earlier reader has returned.
    returned: Option<u64>,
    /// `None` until the layout is known.
    scanner: Option<Scanner>,
    header: Option<Arc<Header>>,
    /// The reason why the header does not suit the fields. It is an error only once there is a record to read, so that
    /// a new field does not conflict with the files that have been read.
    missing_column: Option<String>,
    oversized: Option<Vec<u8>>,
    ended: bool,
    coverage: Option<Arc<Coverage>>,
    /// The number of chunks returned.
    chunks: u64,
    is_file: bool,
    /// The times of the last rows that were returned.
    recent: Option<Recent>,
}

impl Reader {
    /// Reads a stream. `name` appears in the positions of rejected records.
    pub fn new(stream: impl Read + Send + 'static, name: &str, decoder: &Decoder) -> Self {
        Self::build(Box::new(stream), None, name, decoder, Cursor::default())
    }

    /// Reads one of the many short bodies of a live source, such as a request. Warnings about fields treat the records
    /// of all bodies as messages.
    pub fn body(body: Vec<u8>, name: &str, decoder: &Decoder) -> Self {
        Self { coverage: None, recent: Some(Recent::now()), ..Self::new(io::Cursor::new(body), name, decoder) }
    }

    /// Reads a regular file, whose own offset must be 0, from a position that [`Chunk::end`] returned.
    ///
    /// A plain file is entered by seeking. A compressed or converted one is read up to the position.
    pub fn resume(file: Arc<File>, name: &str, decoder: &Decoder, from: Cursor) -> Self {
        Self::build(Box::new(file.clone()), Some(file), name, decoder, from)
    }

    /// Passes over the first record unless it has grown beyond `end`.
    ///
    /// Use this to resume from [`Chunk::unterminated`], with that chunk's end. A record that has only gained its line
    /// ending is then not read twice.
    #[must_use]
    pub fn unless_returned(self, end: Cursor) -> Self {
        Self { returned: Some(end.offset), ..self }
    }

    fn build(
        stream: Box<dyn Read + Send>,
        file: Option<Arc<File>>,
        name: &str,
        decoder: &Decoder,
        from: Cursor,
    ) -> Self {
        let plan = decoder.plan.clone();
        Self {
            coverage: matches!(plan.format, Format::Json | Format::Avro).then(|| Arc::new(Coverage::new(name.into()))),
            chunks: 0,
            is_file: file.is_some(),
            input: Input::new(stream, file, plan.encoding, plan.format),
            name: name.into(),
            plan,
            buffer: Buffer::default(),
            offset: 0,
            resume: from,
            returned: None,
            recent: from.recent,
            scanner: None,
            header: None,
            missing_column: None,
            oversized: None,
            ended: false,
        }
    }

    /// Reads until at least one record is complete or the input ends.
    ///
    /// With `follow`, the input may still grow: an unfinished last record is held back, and `next` may be called
    /// again after [`Step::End`]. Without it, the end of the input completes the last record, and the
    /// reader reads no further.
    ///
    /// # Errors
    /// Fails if reading or decompressing fails, or if CSV input has no usable header or lacks a column. The reader is
    /// then unusable.
    pub fn next(&mut self, follow: bool) -> Result<Step, ReadError> {
        let step = self.step(follow)?;
        self.chunks += u64::from(matches!(step, Step::Chunk(_)));
        // A short stream, such as one request, is too small a sample to show that a field is missing.
        let is_at_end = self.is_file && (matches!(step, Step::End) || (self.ended && self.buffer.len == 0));
        if let Some(coverage) = self.coverage.as_ref().filter(|_| is_at_end) {
            coverage.end(self.chunks, &self.plan.presence);
        }
        Ok(step)
    }

    /// Returns `true` if the reader holds back input until more arrives, such as half a record or the lines among which
    /// it has found no header.
    ///
    /// Call this after [`Step::End`]. If no more input comes, call [`next`](Self::next) without `follow` to get those
    /// records, or the reason why there are none.
    pub fn is_waiting(&self) -> bool {
        if self.ended {
            return false;
        }
        if self.input.is_waiting() {
            return true;
        }

        let buffered = self.offset + self.buffer.len as u64;
        match (self.returned, &self.scanner) {
            (Some(end), _) => buffered > end,
            (None, Some(scanner)) => self.buffer.len > 0 || scanner.is_in_document(),
            (None, None) => buffered > self.resume.offset,
        }
    }

    /// Returns `true` if the input that the reader [holds back](Self::is_waiting) stops inside a line or a JSON value.
    /// A last line that is a whole JSON object does not count, because more input cannot change it.
    pub fn is_inside_record(&self) -> bool {
        let held = strip_bom_bytes(self.buffer.bytes());
        if self.scanner.as_ref().is_some_and(Scanner::spans_lines) {
            return true;
        }
        if matches!(held.last(), Some(b'\n' | b'\r')) {
            return false;
        }

        let mut parser = Jiter::new(held).with_allow_inf_nan();
        let may_be_object = self.plan.format.is_json() && held.trim_ascii_end().ends_with(b"}");
        !(may_be_object && parser.next_skip().is_ok() && parser.finish().is_ok())
    }

    /// Stops waiting for the closing quote of a CSV cell that spans lines, so that the lines after its first can be read.
    /// Returns `false` if there is no such cell.
    pub fn give_up_quote(&mut self) -> bool {
        self.scanner.as_mut().is_some_and(Scanner::give_up_quote)
    }

    /// Returns `true` once the reader has detected the JSON layout or the CSV header.
    pub fn has_layout(&self) -> bool {
        self.scanner.is_some()
    }

    fn step(&mut self, follow: bool) -> Result<Step, ReadError> {
        loop {
            if self.scanner.is_none() {
                self.detect()?;
            }
            if let Some(mut chunk) = self.cut() {
                if let Some(reason) = self.missing_column.clone() {
                    return Err(ReadError::Content { position: self.name.to_string(), reason });
                }
                self.track_order(&mut chunk);
                return Ok(Step::Chunk(chunk));
            }
            if self.ended {
                return Ok(Step::End);
            }
            let count = self.input.read(self.buffer.room(), follow).map_err(|error| self.io(error))?;
            self.buffer.len += count;
            if count == 0 && follow {
                self.buffer.shrink();
                return Ok(Step::End);
            }
            self.ended = count == 0;
        }
    }

    /// Records the times at the end of a chunk, so that the next one can be decoded without waiting for it.
    fn track_order(&mut self, chunk: &mut Chunk) {
        let Some(local_times) = &self.plan.local_times else { return };
        self.recent = Decoder::with_plan(self.plan.clone()).order_after_chunk(chunk);
        chunk.end.recent = self.recent.filter(|recent| local_times.needs(*recent));
        if let Some(cursor) = &mut chunk.unterminated {
            cursor.recent = chunk.end.recent.map(Recent::irregular);
        }
    }

    fn io(&self, error: io::Error) -> ReadError {
        ReadError::Io { name: self.name.to_string(), error }
    }

    /// Detects the layout if enough bytes are buffered, and moves to the first record to read.
    fn detect(&mut self) -> Result<(), ReadError> {
        if self.buffer.len == 0 {
            return Ok(());
        }
        let layout = layout::detect(&self.plan, &self.name, self.buffer.bytes(), self.ended)
            .map_err(|reason| ReadError::Content { position: self.name.to_string(), reason })?;
        let Some(layout) = layout else { return Ok(()) };
        let (start, line) = (layout.start as u64, layout.line).max((self.resume.offset, self.resume.lines + 1));
        let buffered = self.buffer.len as u64;
        if start > buffered {
            self.input.skip(buffered, start).map_err(|error| self.io(error))?;
            (self.buffer.len, self.offset) = (0, start);
        }
        let scanner = Scanner::new(layout.framing, (start - self.offset) as usize, line);
        self.scanner = Some(scanner.with_array(&self.plan.records, self.resume.in_array));
        if let Some(header) = &layout.header {
            self.missing_column = self.plan.presence.check_columns(&header.names, &header.columns).err();
        }
        self.header = layout.header;
        Ok(())
    }

    /// Removes the complete records from the buffer. Discards the bytes of a record that is too large.
    fn cut(&mut self) -> Option<Chunk> {
        let scanner = self.scanner.as_mut()?;
        let data = self.buffer.bytes();
        let mut records = Vec::with_capacity((data.len() / 128).min(MAX_RECORDS));
        if !self.plan.has_trees {
            scanner.lines(data, &mut records, MAX_RECORDS);
        }
        let mut tree_memory = 0;
        while records.len() < MAX_RECORDS
            // A first record that is passed over must not be the only one.
            && (tree_memory < MAX_TREE_MEMORY || (self.returned.is_some() && records.len() == 1))
            && let Some(record) = scanner.next(data, self.ended)
        {
            tree_memory += self.plan.tree_memory(&data[record.range.clone()]);
            records.push(record);
        }
        if let Some(end) = self.returned.take_if(|_| !records.is_empty())
            && self.oversized.is_none()
        {
            records.retain(|record| self.offset + record.range.end as u64 > end);
        }
        if let Some(line) = scanner.split_line.take() {
            self.plan.presence.split_quoted_cell(&self.name, line);
        }
        let mut count = scanner.start;
        if records.is_empty() && (self.oversized.is_some() || scanner.at - scanner.start > self.plan.max_record_size) {
            self.oversized.get_or_insert_with(|| data[count..scanner.at.min(count + KEPT_PREFIX)].to_vec());
            // The scanner looks back two bytes.
            count = scanner.at.saturating_sub(2);
        }
        if count == 0 && records.is_empty() {
            return None;
        }
        // The start of an oversized record is no longer known.
        let last = records[usize::from(self.oversized.is_some()).min(records.len())..].last();
        let unterminated = last.filter(|it| self.ended && it.range.end == data.len()).map(|it| Cursor {
            offset: self.offset + it.range.start as u64,
            lines: it.line - 1,
            in_array: !self.plan.records.is_empty()
                && (!it.range.is_empty() || matches!(it.defect, Some(Defect::UnclosedArray))),
            recent: None,
        });
        let (index, line, in_array) = scanner.resume_point();
        let end = Cursor { offset: self.offset + index as u64, lines: line - 1, in_array, recent: None };
        scanner.shift(count);
        self.offset += count as u64;
        let buffer = self.buffer.take(count);
        (!records.is_empty()).then(|| Chunk {
            buffer,
            end,
            unterminated: unterminated.map(Box::new),
            width: self.plan.names.len(),
            tree_memory,
            recent: self.recent.filter(|_| self.plan.local_times.is_some()).map(Box::new),
            name: self.name.clone(),
            records,
            header: self.header.clone(),
            oversized: self.oversized.take().map(Vec::into_boxed_slice),
            coverage: self.coverage.clone().map(|coverage| (coverage, self.chunks)),
        })
    }
}
