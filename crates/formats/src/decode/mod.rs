//! Turns records into typed rows.
//!
//! A record is decoded in two steps. The first locates the declared fields without allocating. The second converts
//! the fields that the filter needs, runs the filter, and converts the other used fields only if the record passes.

mod batches;
mod changes;
pub(crate) mod coverage;
pub(crate) mod csv;
mod debezium;
mod direct;
pub(crate) mod folders;
pub(crate) mod inspect;
pub(crate) mod json;
mod kept;
pub(crate) mod local_time;
mod pattern;
pub(crate) mod plan;

mod prepare;
mod presence;
mod projection;
pub(crate) mod shape;
mod trees;
mod typed;
mod typed_block;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::{fmt, mem};

use squall::{RecordBatch, Timestamp, Value};
use squall_component::source::{Precompute, precomputed_fields};
use squall_types::rejected::{CsvHeader, FileOrigin, Origin};
use squall_types::{Message, strip_bom};

pub use self::batches::BatchBuilder;
use self::coverage::Tally;
use self::csv::Header;
use self::direct::Direct;
use self::inspect::Unusual;
use self::local_time::{Order, Recent, TAIL};
use self::plan::Plan;
use self::projection::Projections;
pub use self::typed_block::typed_value;

use self::shape::Shape;
use crate::convert::Converter;
use crate::dialect::{Dialect, Splitter};
use crate::pattern::Captures;
use crate::schema::json_of;
use crate::{Chunk, DecodeOptions, Format, FormatError, SchemaRegistryOptions, SourceOptions};

/// The number of bytes kept of a record that is rejected for its size.
pub(crate) const KEPT_PREFIX: usize = 1024;

/// A predicate over a row. It may read only the columns that are listed with it.
pub type Filter = Arc<dyn Fn(&[Value]) -> bool + Send + Sync>;

/// Returns `false` if the filter drops all of some rows, given the least and greatest value of the fields without nulls.
pub type RangeFilter = Arc<dyn Fn(&[Option<[Value; 2]>]) -> bool + Send + Sync>;

/// Information from downstream components that lets a decoder skip work.
#[derive(Clone, Default)]
pub struct Pushdown {
    /// The columns that are read downstream, or `None` for all. The others are not converted and become null.
    pub used: Option<BTreeSet<usize>>,
    /// The columns that a predicate reads, and the predicate. Rows for which it returns `false` are dropped.
    pub filter: Option<(Vec<usize>, Filter)>,
    /// The filter's form for the statistics of a typed file. The rows that it drops do not advance event time.
    pub ranges: Option<RangeFilter>,
    /// The event time column. It is also decoded for dropped rows, because they advance the watermark.
    pub event_time: Option<usize>,
    /// The columns whose invalid values reject a record, even if they are not used or the filter drops it.
    pub checked: BTreeSet<usize>,
    /// The work of the only reader, which runs on each [batch](Decoder::batch). It adds fields to the rows.
    pub precompute: Option<Arc<dyn Precompute>>,
}

impl Pushdown {
    /// Returns the names of the fields that follow all others.
    pub fn precomputed_fields(&self) -> Vec<String> {
        self.precompute.as_deref().map_or_default(precomputed_fields)
    }
}

impl fmt::Debug for Pushdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pushdown")
            .field("used", &self.used)
            .field("filter", &self.filter.as_ref().map(|(columns, _)| columns))
            .field("ranges", &self.ranges.is_some())
            .field("event_time", &self.event_time)
            .field("checked", &self.checked)
            .field("precompute", &self.precompute)
            .finish()
    }
}

/// Receives the result of each record, in order. Sources use a `RecordBatch`.
pub trait Output {
    /// Receives a row.
    fn row(&mut self, values: impl Iterator<Item = Value>);
    /// Like [`row`](Self::row), for a row that is in a buffer. It leaves nulls there.
    #[inline]
    fn take_row(&mut self, values: &mut [Value]) {
        self.row(values.iter_mut().map(mem::take));
    }
    /// Receives the event time of a record that the filter dropped.
    fn skipped(&mut self, time: Option<Timestamp>);
    /// Receives a bad record.
    fn rejected(&mut self, record: &[u8], position: String, reason: Message);
    /// Receives the first bytes of a record that is too large.
    fn oversized(&mut self, prefix: &[u8], position: String, reason: Message) {
        self.rejected(prefix, position, reason);
    }
    /// Receives the file of the record that was rejected last, if that record can be decoded again.
    fn rejected_from(&mut self, file: FileOrigin) {
        let _ = file;
    }
}

impl Output for RecordBatch {
    #[inline]
    fn row(&mut self, values: impl Iterator<Item = Value>) {
        self.push(values);
    }

    #[inline]
    fn skipped(&mut self, time: Option<Timestamp>) {
        self.skip(time);
    }

    fn rejected(&mut self, record: &[u8], position: String, reason: Message) {
        self.reject(record, position, reason.to_string());
        summarize(self, &reason);
    }

    fn oversized(&mut self, prefix: &[u8], position: String, reason: Message) {
        self.reject_truncated(prefix, position, reason.to_string());
        summarize(self, &reason);
    }

    fn rejected_from(&mut self, file: FileOrigin) {
        self.set_rejected_origin(Origin::File(file), &[]);
    }
}

/// Gives the last rejected record of a batch the summary of its reason.
fn summarize(batch: &mut RecordBatch, reason: &Message) {
    if let Some(summary) = reason.summary() {
        batch.set_rejected_summary(summary);
    }
}

/// Describes the file of a chunk.
#[cold]
fn origin_of(chunk: &Chunk) -> FileOrigin {
    let header = chunk.header.as_deref().map(|header| CsvHeader {
        names: header.names.clone(),
        delimiter: header.dialect.delimiter,
        is_padded: header.dialect.padded,
    });
    FileOrigin { name: chunk.name.to_string(), header }
}

/// Decodes records into rows. Clones are cheap, and each thread uses its own.
pub struct Decoder {
    pub(crate) plan: Arc<Plan>,
    row: Vec<Value>,
    slots: Vec<Range<usize>>,
    shape: Shape,
    direct: Vec<Direct>,
    splitter: Splitter,
    captures: Captures,
    /// The columns of the last change event.
    columns: debezium::Columns,
    projections: Projections,
    all_fields_seen: bool,
    /// The fields of the current chunk, or of the messages that this clone has decoded.
    tally: Tally,
    order: Order,
    unusual: Unusual,
}

/// Sources decode each batch of messages with its own clone, so this reports a field as soon as it disappears.
impl Drop for Decoder {
    fn drop(&mut self) {
        self.plan.messages.append(mem::take(&mut self.tally), &self.plan.presence);
    }
}

/// An output that discards everything.
struct Discard;

impl Output for Discard {
    fn row(&mut self, _: impl Iterator<Item = Value>) {}

    fn skipped(&mut self, _: Option<Timestamp>) {}

    fn rejected(&mut self, _: &[u8], _: String, _: Message) {}
}

impl Clone for Decoder {
    fn clone(&self) -> Self {
        Self::with_plan(self.plan.clone())
    }
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").field("format", &self.plan.format).field("fields", &self.plan.names).finish()
    }
}

impl Decoder {
    /// Creates a decoder.
    ///
    /// # Errors
    /// Returns the first invalid option. [`DecodeOptions::check`] returns all of them.
    pub fn new(options: &DecodeOptions, pushdown: &Pushdown) -> Result<Self, FormatError> {
        Self::for_source(options, SourceOptions::stream(), pushdown).map_err(|mut errors| errors.swap_remove(0))
    }

    /// Like [`new`](Self::new), for a source of messages. With a `registry`, the source must pass them to
    /// [`prepare`](Self::prepare) before it decodes them.
    ///
    /// # Errors
    /// Returns the first invalid option.
    pub fn with_registry(
        options: &DecodeOptions,
        registry: Option<&SchemaRegistryOptions>,
        pushdown: &Pushdown,
    ) -> Result<Self, FormatError> {
        Self::for_source(options, SourceOptions::messages(registry), pushdown)
            .map_err(|mut errors| errors.swap_remove(0))
    }

    /// Creates a decoder for any kind of source.
    ///
    /// # Errors
    /// Returns every invalid option.
    pub fn for_source(
        options: &DecodeOptions,
        source: SourceOptions<'_>,
        pushdown: &Pushdown,
    ) -> Result<Self, Vec<FormatError>> {
        Plan::new(options, source, pushdown).map(|plan| Self::with_plan(Arc::new(plan)))
    }

    pub(crate) fn with_plan(plan: Arc<Plan>) -> Self {
        let (row, slots) = (vec![Value::Null; plan.names.len()], vec![0..0; plan.slot_count]);
        Self {
            splitter: Splitter::default(),
            captures: Captures::default(),
            columns: debezium::Columns::default(),
            projections: Projections::default(),
            direct: plan.converters.iter().zip(&plan.slots).map(|(it, slots)| Direct::new(it, slots)).collect(),
            plan,
            row,
            slots,
            shape: Shape::default(),
            all_fields_seen: false,
            tally: Tally::default(),
            order: Order::default(),
            unusual: Unusual::default(),
        }
    }

    /// Returns the number of values in a row: the declared fields, and then the change or any precomputed values.
    pub fn width(&self) -> usize {
        self.plan.names.len() + usize::from(self.plan.key.is_some()) + self.plan.precomputed_width()
    }

    /// Estimates the memory that the `json` fields of a record take once it is decoded, beyond the record's own size.
    #[inline]
    pub fn json_memory(&self, record: &[u8]) -> usize {
        self.plan.tree_memory(record)
    }

    /// Returns a clone for the next `count` messages of a split. `message` returns one of them by its index.
    ///
    /// Call this for each batch in the order of the split. The clones can then run in parallel, and still resolve the
    /// local times that occur twice from that order.
    #[must_use]
    pub fn for_messages<'a>(&self, split: u64, count: usize, message: impl Fn(usize) -> Option<&'a [u8]>) -> Self {
        let mut decoder = self.clone();
        if let Some(local_times) = &self.plan.local_times {
            let decode = |probe: &mut Self, range: Range<usize>| {
                range.filter_map(&message).for_each(|bytes| probe.message(bytes, &[], String::new, &mut Discard));
            };
            decoder.order.recent = local_times.advance(split, |recent| self.clone().order_after(recent, count, decode));
        }
        decoder
    }

    /// Returns the order after `count` records, which `decode` decodes. Usually only the last few are needed.
    fn order_after(
        &mut self,
        before: Option<Recent>,
        count: usize,
        decode: impl Fn(&mut Self, Range<usize>),
    ) -> Option<Recent> {
        self.order.is_probe = true;
        for start in [count.saturating_sub(TAIL), 0] {
            (self.order.recent, self.order.was_ambiguous) = (before, false);
            decode(self, start..count);
            if start == 0 || !self.order.was_ambiguous {
                break;
            }
        }
        self.tally = Tally::default();
        self.unusual = Unusual::default();
        self.order.recent
    }

    /// Returns the order of an input after one of its chunks.
    pub(crate) fn order_after_chunk(&mut self, chunk: &Chunk) -> Option<Recent> {
        self.order_after(chunk.recent.as_deref().copied(), chunk.records(), |probe, range| {
            probe.records(chunk, range, None, &mut Discard);
        })
    }

    /// Decodes one broker message as one record. The values of `extra` are appended to the row.
    ///
    /// `out` receives one call, or two for a change event that alters a key. `position` is called only if the message is rejected.
    pub fn message(&mut self, bytes: &[u8], extra: &[Value], position: impl Fn() -> String, out: &mut impl Output) {
        self.keyed_message(None, bytes, extra, position, out);
    }

    fn keyed_message(
        &mut self,
        key: Option<&[u8]>,
        bytes: &[u8],
        extra: &[Value],
        position: impl Fn() -> String,
        out: &mut impl Output,
    ) {
        if bytes.len() > self.plan.max_record_size {
            return out.oversized(
                &bytes[..bytes.len().min(KEPT_PREFIX)],
                position(),
                Message::public(self.plan.too_large()),
            );
        }

        self.set_extra(extra);
        let format = self.plan.format;
        let result = match &self.plan.schemas {
            _ if format == Format::Bytes => {
                emit(&self.plan, &mut self.row, &mut self.order, out, |_, _| Ok(Value::Bytes(bytes.into())))
            }
            // An empty change event is a tombstone, and has no schema.
            Some(_) if !(bytes.is_empty() && format.is_debezium()) => self.schema_message(key, bytes, out),
            _ if format.is_json() && self.plan.encoding.is_none() => self.text_message(key, json_of(bytes), out),
            _ => self.text_message(key, bytes, out),
        };
        if let Err(reason) = result {
            out.rejected(bytes, position(), reason);
        }
    }

    fn text_message(&mut self, key: Option<&[u8]>, bytes: &[u8], out: &mut impl Output) -> Decoded {
        match self.plan.encoding.unwrap_or(encoding_rs::UTF_8).decode(bytes) {
            (text, _, false) if self.plan.format == Format::Csv => {
                self.record(text.trim_end_matches(['\r', '\n']), None, out)
            }
            (text, _, false) if self.plan.format.is_debezium() => self.debezium(&text, None, key, out),
            (text, _, false) => self.record(&text, None, out),
            (_, _, true) => Err(self.bad_encoding()),
        }
    }

    /// Decodes a message without a payload, such as a Kafka tombstone. Every field is null, even a required one.
    pub fn null_message(&mut self, extra: &[Value], out: &mut impl Output) {
        self.set_extra(extra);
        self.row[..self.plan.names.len()].fill(Value::Null);
        if passes(&self.plan, &self.row, out) {
            out.row(self.row.iter_mut().map(mem::take));
        }
    }

    fn set_extra(&mut self, extra: &[Value]) {
        self.row.truncate(self.plan.names.len());
        self.row.extend_from_slice(extra);
    }

    /// Decodes the records of a chunk. Blank records are ignored. Rejected ones have the position `NAME:LINE`.
    pub fn chunk(&mut self, chunk: &Chunk, out: &mut impl Output) {
        // One pass over the chunk is much faster than one for each record.
        let text = if self.plan.format == Format::Bytes { None } else { simdutf8::basic::from_utf8(chunk.data()).ok() };
        self.order.recent = chunk.recent.as_deref().copied();
        self.records(chunk, 0..chunk.records(), text, out);
        if let Some((coverage, number)) = &chunk.coverage {
            coverage.add(*number, mem::take(&mut self.tally), &self.plan.presence);
        }
        if let Some(inspection) = &self.plan.inspection {
            inspection.inspector.report(chunk, &mem::take(&mut self.unusual));
        }
    }

    /// Returns `true` if the decoder's [`Audit`](crate::Audit) has failed, so that its rows must be discarded.
    pub fn is_contradicted(&self) -> bool {
        self.plan.inspection.as_ref().is_some_and(|inspection| inspection.inspector.is_contradicted())
    }

    /// Decodes some records of a chunk. `text` is the chunk's data, if that is known to be UTF-8.
    fn records(&mut self, chunk: &Chunk, range: Range<usize>, text: Option<&str>, out: &mut impl Output) {
        self.set_extra(&[]);
        let data = chunk.data();
        let folders = self.folder_values(&chunk.name);
        for (index, record) in range.clone().zip(&chunk.records[range]) {
            let bytes = &data[record.range.clone()];
            let dropped = chunk.oversized.as_deref().filter(|_| index == 0);
            let result = if dropped.is_some() || bytes.len() > self.plan.max_record_size {
                let prefix = dropped.unwrap_or(&bytes[..bytes.len().min(KEPT_PREFIX)]);
                out.oversized(
                    prefix,
                    format!("{}:{}", chunk.name, record.line),
                    Message::public(self.plan.too_large()),
                );
                Ok(())
            } else if self.plan.format == Format::Bytes {
                emit(&self.plan, &mut self.row, &mut self.order, out, |_, _| Ok(Value::Bytes(bytes.into())))
            } else if let Some(defect) = record.defect {
                Err(Message::public(defect.reason()))
            } else if let Err(reason) = &folders {
                Err(reason.clone())
            } else {
                for (field, value) in folders.as_deref().unwrap_or_default() {
                    self.row[*field] = value.clone();
                }
                let line = text.and_then(|text| text.get(record.range.clone())).or_else(|| str::from_utf8(bytes).ok());
                // Concatenated files have byte order marks in the middle, and old Windows tools end with Ctrl-Z.
                match line.map(strip_bom) {
                    Some(line) if self.plan.format == Format::Json && line.starts_with('{') => self.json(line, out),
                    Some(line) if line.trim_ascii_start().is_empty() || line == "\u{1a}" => Ok(()),
                    Some(line) => self.record(line, chunk.header.as_deref(), out),
                    None => Err(self.bad_encoding()),
                }
            };
            if let Err(reason) = result {
                self.unusual.is_irregular = true;
                out.rejected(bytes, format!("{}:{}", chunk.name, record.line), reason);
                // The bounds of a record with a defect are not certain.
                if record.defect.is_none() {
                    out.rejected_from(origin_of(chunk));
                }
            }
        }
    }

    /// Returns a warning for each declared field that no record has had, with the nearest name in the input,
    /// after any [`input_warnings`](Self::input_warnings).
    ///
    /// Each warning is returned once among all clones. Call this at the end of the input, or once a live source has
    /// read a fair sample.
    pub fn warnings(&self) -> Vec<String> {
        [self.input_warnings(), self.plan.presence.unseen_fields()].concat()
    }

    /// Returns the new warnings about single inputs, such as a file that lacks a field. Each names its input. The
    /// messages of a source are one input, and count once the clone that decoded them is dropped.
    ///
    /// Each warning is returned once among all clones. This can be called at any time.
    pub fn input_warnings(&self) -> Vec<String> {
        self.plan.presence.input_warnings()
    }

    fn bad_encoding(&self) -> Message {
        let name = self.plan.encoding.unwrap_or(encoding_rs::UTF_8).name();
        Message::public(format!(
            "the text is not valid {name}; set `encoding` to the input's encoding, such as \"windows-1252\""
        ))
    }

    #[inline]
    fn record(&mut self, text: &str, header: Option<&Header>, out: &mut impl Output) -> Decoded {
        match self.plan.format {
            #[cfg(feature = "avro")]
            Format::Avro if text.starts_with(crate::schema::BAD_RECORD) => Err(text[1..].into()),
            Format::DebeziumJson | Format::DebeziumAvro => self.debezium(text, None, None, out),
            Format::Json | Format::Avro | Format::Protobuf => self.json(text, out),
            Format::Csv | Format::Parquet => self.csv(text, header, out),
            Format::Regex => self.pattern(text, out),
            Format::Text | Format::Bytes => {
                emit(&self.plan, &mut self.row, &mut self.order, out, |_, converter| converter.text(text))
            }
        }
    }

    #[inline]
    fn json(&mut self, text: &str, out: &mut impl Output) -> Decoded {
        let plan = &*self.plan;
        let has_shape = self.shape.matches(text.as_bytes(), &mut self.slots);
        let is_simple = has_shape || shape::is_simple(text);
        if !has_shape {
            plan.tree.scan(text, &mut self.slots)?;
            if is_simple {
                self.shape.learn(text.as_bytes(), &self.slots);
            }
        }
        let slots = &self.slots;
        if let Some(inspection) = &plan.inspection {
            inspection.object(text, slots, &mut self.unusual);
        }
        let has = |field: usize| plan.slots[field].iter().any(|&slot| !slots[slot].is_empty());
        if plan.watched_slots.iter().any(|&slot| slots[slot].is_empty()) {
            self.tally.add_partial(plan.names.len(), has);
        } else {
            self.tally.add_complete();
        }
        if !self.all_fields_seen {
            self.all_fields_seen = plan.presence.observe(has, || names_in(text));
        }
        let find = |field: usize| {
            let mut ranges = plan.slots[field].iter().map(|&slot| &slots[slot]);
            ranges.find(|range| range.start < range.end && text.as_bytes()[range.start] != b'n')
        };
        let convert = |field: usize, converter: &Converter, value: &mut Value| -> Converted {
            match find(field).and_then(|range| text.get(range.clone())) {
                Some(json) if converter.common_cell(json, value) => {}
                json => *value = converter.any_json(json, !is_simple)?,
            }
            Ok(())
        };
        // The slots of a known shape hold no objects or arrays.
        for &field in if has_shape { &[] } else { &plan.skipped_text[..] } {
            let is_nested = find(field).is_some_and(|range| matches!(text.as_bytes()[range.start], b'{' | b'['));
            if is_nested && !plan.converters[field].is_lenient {
                let checked = convert(field, &plan.converters[field], &mut Value::Null);
                checked.map_err(|reason| field_error(plan, field, &reason))?;
            }
        }
        let direct = if is_simple { &mut self.direct[..] } else { &mut [] };
        emit_in_place(
            plan,
            &mut self.row,
            &mut self.order,
            out,
            #[inline(always)]
            |field, converter, value| {
                if let Some(direct) = direct.get_mut(field)
                    && direct.convert(text, slots, value).is_some()
                {
                    return Ok(());
                }
                convert(field, converter, value)
            },
        )
    }

    fn csv(&mut self, text: &str, file_header: Option<&Header>, out: &mut impl Output) -> Decoded {
        let header = file_header.unwrap_or(&self.plan.message_header);
        let mut cells = self.splitter.split(text, header.dialect)?;
        if header.dialect.lenient && cells.len() < header.width && !text.contains(['\n', '\r']) {
            // Two stray quotes can look like one quoted cell with tabs in it.
            cells = self.splitter.split(text, Dialect { quote: None, ..header.dialect })?;
        }
        if file_header.is_some() && ((header.width > 1 && text == header.line) || cells.is_blank()) {
            return Ok(());
        }
        header.check(&cells).map_err(|reason| Message::new("the number of columns is wrong", reason))?;
        if let Some(inspection) = &self.plan.inspection {
            inspection.row(&cells, &mut self.unusual);
        }
        emit_in_place(&self.plan, &mut self.row, &mut self.order, out, |field, converter, value| {
            let cell = header.columns[field].iter().map(|&column| cells.get(column)).find(|cell| !cell.is_empty());
            if !cell.is_some_and(|cell| converter.common_cell(cell, value)) {
                *value = cell.map_or(Ok(Value::Null), |cell| converter.text(cell))?;
            }
            Ok(())
        })
    }
}

/// Returns the paths in a JSON record, as suggestions for a field that it lacks.
fn names_in(record: &str) -> Vec<String> {
    let mut names = Vec::new();
    // A record that is not an object has no names to suggest.
    let _ = json::leaves(record, 4, &mut Vec::new(), &mut |keys, _| {
        names.extend((1..=keys.len()).map(|depth| json::format_path(&keys[..depth])));
    });
    names
}

/// The error is the reason for rejecting the record.
type Decoded = Result<(), Message>;

/// The error says why a value does not fit its field.
type Converted = Result<(), String>;

/// Converts the used fields of a record with `convert`, and passes the row to `out` unless the filter drops it.
#[inline]
fn emit(
    plan: &Plan,
    row: &mut [Value],
    order: &mut Order,
    out: &mut impl Output,
    convert: impl Fn(usize, &Converter) -> Result<Value, String>,
) -> Decoded {
    emit_in_place(plan, row, order, out, |field, converter, value| convert(field, converter).map(|it| *value = it))
}

/// Like [`emit`], with a function that writes each value into the row. Copying a value that was just written stalls
/// the CPU for longer than it takes to parse a short number.
#[inline]
fn emit_in_place(
    plan: &Plan,
    row: &mut [Value],
    order: &mut Order,
    out: &mut impl Output,
    mut convert: impl FnMut(usize, &Converter, &mut Value) -> Converted,
) -> Decoded {
    fill(plan, row, &plan.early, &mut convert)?;
    if let Some(local_times) = &plan.local_times {
        local_times.resolve(row, order, &plan.converters, |field, converter| {
            let mut value = Value::Null;
            convert(field, converter, &mut value).ok().and_then(|()| value.as_timestamp())
        });
        if order.is_probe {
            return Ok(());
        }
    }
    if passes(plan, row, out) {
        fill(plan, row, &plan.late, &mut convert)?;
        out.take_row(row);
    }
    Ok(())
}

/// Converts some fields of a record.
#[inline(always)]
fn fill(
    plan: &Plan,
    row: &mut [Value],
    fields: &[usize],
    convert: &mut impl FnMut(usize, &Converter, &mut Value) -> Converted,
) -> Decoded {
    for &field in fields {
        let (converter, value) = (&plan.converters[field], &mut row[field]);
        match convert(field, converter, value) {
            Ok(()) if converter.required && value.is_null() => {
                return Err(missing_value(plan, field));
            }
            Ok(()) => {}
            Err(_) if converter.is_lenient => *value = Value::Null,
            Err(reason) => return Err(field_error(plan, field, &reason)),
        }
    }
    Ok(())
}

/// Runs the filter, and tells `out` if it drops the row.
#[inline]
fn passes(plan: &Plan, row: &[Value], out: &mut impl Output) -> bool {
    let passes = plan.filter.as_ref().is_none_or(|filter| filter(row));
    if !passes {
        out.skipped(plan.event_time.and_then(|column| row.get(column)?.as_timestamp()));
    }
    passes
}

#[cold]
fn field_error(plan: &Plan, field: usize, reason: &str) -> Message {
    let name = &plan.names[field];
    Message::new(format!("field `{name}` has an invalid value"), format!("field `{name}`: {reason}"))
}

#[cold]
fn missing_value(plan: &Plan, field: usize) -> Message {
    Message::public(format!("field `{}`: a value is required, but it is missing or null", plan.names[field]))
}
