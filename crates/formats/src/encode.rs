//! Turns rows into JSON, CSV, text or bytes, without allocating for each row.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::tz::Offset;
use squall::{Column, DataType, Decimal, FromValue as _, Timestamp, Value};
use squall_types::Shape;

use crate::search::find_escapable;
use crate::{EncodeError, EncodeOptions, Format, FormatError, options};

/// Encodes rows.
#[derive(Clone, Debug)]
pub struct Encoder {
    format: Format,
    columns: Vec<Column>,
    /// The JSON text before each value, such as `,"name":`.
    keys: Vec<Vec<u8>>,
    delimiter: u8,
    header: bool,
    escape_formulas: bool,
    /// For `debezium-json`: the encoder of `before` and `after`.
    changed_rows: Option<Box<Encoder>>,
}

impl Encoder {
    /// Creates an encoder for rows with these columns.
    ///
    /// # Errors
    /// Fails if an option is invalid, or if the format cannot hold the columns.
    pub fn new(options: &EncodeOptions, columns: &[Column]) -> Result<Self, FormatError> {
        let format = options.format.unwrap_or_default();
        if format == Format::DebeziumJson {
            // The changes of an updating result end with their kind and the previous row.
            let width = columns.iter().position(|column| column.name == "squall.op").unwrap_or(columns.len());
            let mut json = options.clone();
            json.format = Some(Format::Json);
            let changed_rows = Some(Box::new(Self::new(&json, &columns[..width])?));
            return Ok(Self { changed_rows, ..Self::new(&json, columns)? });
        }
        if format == Format::DebeziumAvro {
            return Err(FormatError::new("format", "no sink writes debezium-avro; use debezium-json"));
        }
        if matches!(format, Format::Avro | Format::Protobuf) {
            return Err(FormatError::new("format", "only the Kafka sink writes Avro and Protobuf; use JSON or CSV"));
        }
        if format == Format::Regex {
            return Err(FormatError::new("format", "only sources use the regex format; write `text`, JSON or CSV"));
        }
        if format == Format::Parquet {
            return Err(options::no_parquet());
        }
        let delimiter = options::delimiter(options.delimiter, format)?.unwrap_or(b',');
        if options.escape_formulas && format != Format::Csv {
            return Err(options::csv_only("escape_formulas"));
        }
        if matches!(format, Format::Text | Format::Bytes) && columns.len() != 1 {
            let count = columns.len();
            let message = format!("this format writes one column, but the input has {count}; select one, or use JSON");
            return Err(FormatError::new("format", message));
        }
        let key = |(index, column): (usize, &Column)| {
            let mut key = if index == 0 { Vec::new() } else { vec![b','] };
            json_string(&column.name, &mut key);
            key.push(b':');
            key
        };
        let keys = columns.iter().enumerate().map(key).collect();
        let (header, escape_formulas) = (options.header, options.escape_formulas);
        Ok(Self { format, columns: columns.to_vec(), keys, delimiter, header, escape_formulas, changed_rows: None })
    }

    /// Returns the format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the line that starts a file, without a line ending. Only CSV has one.
    pub fn header(&self) -> Option<Vec<u8>> {
        (self.format == Format::Csv && self.header).then(|| {
            let names: Vec<Value> = self.columns.iter().map(|it| Value::Str(it.name.as_str().into())).collect();
            let mut line = Vec::new();
            self.csv(&names, false, &mut line);
            line
        })
    }

    /// Appends a row to `out`, without a line ending.
    ///
    /// # Errors
    /// Fails, and appends nothing, if the row does not have one value for each column.
    pub fn row(&self, row: &[Value], out: &mut Vec<u8>) -> Result<(), EncodeError> {
        if row.len() != self.columns.len() {
            return Err(EncodeError(format!("expected {} values, found {}", self.columns.len(), row.len())));
        }
        if let Some(encoder) = &self.changed_rows {
            return encoder.change(row, out);
        }
        match (self.format, row) {
            (Format::Csv, _) => self.csv(row, true, out),
            (Format::Bytes, [value @ Value::Bytes(bytes)]) if !is_number(value, self.columns[0].data_type) => {
                out.extend_from_slice(bytes);
            }
            (Format::Text | Format::Bytes, [value]) => write_text(value, self.columns[0].data_type, out),
            _ => {
                out.push(b'{');
                for ((key, column), value) in self.keys.iter().zip(&self.columns).zip(row) {
                    out.extend_from_slice(key);
                    write_typed_json(value, column.data_type, out);
                }
                out.push(b'}');
            }
        }
        Ok(())
    }

    /// Appends a row and a line feed to `out`.
    ///
    /// # Errors
    /// Fails as [`row`](Self::row) does, or if a text or bytes value would be read back as several lines.
    pub fn line(&self, row: &[Value], out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let start = out.len();
        self.row(row, out)?;
        let line_break = match self.format {
            Format::Text => memchr::memchr2(b'\n', b'\r', &out[start..]),
            Format::Bytes => memchr::memchr(b'\n', &out[start..]),
            _ => None,
        };
        if line_break.is_some() {
            out.truncate(start);
            return Err(EncodeError("the value contains a line break; replace it, or use JSON or CSV".to_owned()));
        }
        out.push(b'\n');
        Ok(())
    }

    /// Appends a change whose rows have this encoder's columns. A row without a kind is a creation.
    fn change(&self, change: &[Value], out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let (row, kind) = change.split_at(self.columns.len());
        let (before, after, op) = match kind {
            [_, Value::List(before)] => (Some(&before[..]), Some(row), "u"),
            [op, _] if op.as_str() == Some("d") => (Some(row), None, "d"),
            _ => (None, Some(row), "c"),
        };
        for (key, row) in [("{\"before\":", before), (",\"after\":", after)] {
            out.extend_from_slice(key.as_bytes());
            match row {
                Some(row) => self.row(row, out)?,
                None => out.extend_from_slice(b"null"),
            }
        }
        [",\"op\":\"", op, "\"}"].iter().for_each(|text| out.extend_from_slice(text.as_bytes()));
        Ok(())
    }

    fn csv(&self, row: &[Value], typed: bool, out: &mut Vec<u8>) {
        let start = out.len();
        let has_quotes = self.cells(row, typed, false, out);
        // In TSV, values with line breaks and tabs can look like several rows with stray quotes. Quoting every value
        // of the row tells the two apart.
        if has_quotes
            && self.delimiter == b'\t'
            && memchr::memchr2(b'\n', b'\r', &out[start..]).is_some()
            && memchr::memchr_iter(b'\t', &out[start..]).count() >= row.len()
        {
            out.truncate(start);
            self.cells(row, typed, true, out);
        }
    }

    /// Writes the cells of a row. Returns `true` if any is quoted.
    #[inline]
    fn cells(&self, row: &[Value], typed: bool, quote_all: bool, out: &mut Vec<u8>) -> bool {
        let mut has_quotes = false;
        for (index, (value, column)) in row.iter().zip(&self.columns).enumerate() {
            if index > 0 {
                out.push(self.delimiter);
            }
            let (start, data_type) = (out.len(), if typed { column.data_type } else { DataType::Text });
            write_text(value, data_type, out);
            let is_text = || matches!(value, Value::Str(_) | Value::Bytes(_)) && !is_number(value, data_type);
            if self.escape_formulas && is_text() && is_formula(&out[start..]) {
                out.insert(start, b'\'');
            }
            let cell = &out[start..];
            // Quotes tell an empty string from null, and keep a row of one null from being a blank line.
            let is_empty = cell.is_empty() && (!value.is_null() || row.len() == 1);
            // A spreadsheet may split at a delimiter other than ours, and find a formula after it.
            let splits = self.escape_formulas && any(cell, |byte| matches!(byte, b',' | b';' | b'\t'));
            let is_special = any(cell, |byte| matches!(byte, b'"' | b'\n' | b'\r') || byte == self.delimiter);
            if is_empty || splits || is_special || (quote_all && !cell.is_empty()) {
                quote_in_place(out, start);
                has_quotes = true;
            }
        }
        has_quotes
    }
}

fn is_formula(cell: &[u8]) -> bool {
    matches!(cell.first(), Some(b'\t' | b'\r' | b'\n'))
        || matches!(cell.trim_ascii_start().first(), Some(b'=' | b'+' | b'-' | b'@'))
}

/// Tests every byte without stopping early, which lets the compiler use vector instructions.
#[inline]
fn any(bytes: &[u8], test: impl Fn(u8) -> bool) -> bool {
    bytes.iter().fold(false, |found, &byte| found | test(byte))
}

/// Puts `out[start..]` in quotes and doubles the quotes inside.
fn quote_in_place(out: &mut Vec<u8>, start: usize) {
    let end = out.len();
    out.resize(end + 2 + memchr::memchr_iter(b'"', &out[start..]).count(), b'"');
    let mut to = out.len() - 1;
    for from in (start..end).rev() {
        let byte = out[from];
        let width = 1 + usize::from(byte == b'"');
        out[to - width..to].fill(byte);
        to -= width;
    }
    out[start] = b'"';
}

/// Returns `true` if bytes hold a wide decimal. Those of a `bytes` column never do.
fn is_number(value: &Value, data_type: DataType) -> bool {
    data_type != DataType::Bytes && Decimal::from_wide(value).is_some()
}

/// Appends a value of a column as a CSV cell has it: without JSON's quotes, unless the column is JSON. Null is empty.
#[inline]
pub fn write_text(value: &Value, data_type: DataType, out: &mut Vec<u8>) {
    match (value, data_type) {
        (Value::Null, _) => {}
        (Value::Timestamp(time), DataType::Date) => {
            let start = out.len();
            timestamp(*time, out);
            out.truncate(memchr::memchr(b'T', &out[start..]).map_or(out.len(), |length| start + length));
        }
        (
            _,
            DataType::Json | DataType::Numeric | DataType::Decimal { .. } | DataType::List(_) | DataType::Nested(_),
        ) => {
            write_typed_json(value, data_type, out);
        }
        _ => plain(value, out),
    }
}

/// Appends a value of a column as JSON. A date has no time, and a decimal has all the places of its type.
#[inline]
pub fn write_typed_json(value: &Value, data_type: DataType, out: &mut Vec<u8>) {
    match (value, data_type) {
        (_, DataType::Numeric) => decimal(value, 0, out),
        (_, DataType::Decimal { scale, .. }) => decimal(value, scale.into(), out),
        (Value::Timestamp(_), DataType::Date) | (Value::Bytes(_), DataType::Bytes) => {
            out.push(b'"');
            write_text(value, data_type, out);
            out.push(b'"');
        }
        (Value::List(items), DataType::List(_)) => {
            array(items, out, |item, out| write_typed_json(item, data_type.item().unwrap_or(DataType::Json), out));
        }
        (_, DataType::Nested(_)) => nested(value, data_type, out),
        _ => write_json(value, out),
    }
}

/// Writes a nested value or one of its parts. They are JSON already, except for the places of decimals.
fn nested(value: &Value, data_type: DataType, out: &mut Vec<u8>) {
    match (value, data_type, data_type.any_item()) {
        (_, DataType::Decimal { scale, .. }, _) => decimal(value, scale.into(), out),
        (Value::List(items), _, Some(item_type)) => array(items, out, |item, out| nested(item, item_type, out)),
        (Value::Map(entries), DataType::Nested(_), _) => object(entries, out, |key, item, out| {
            let member_type = match data_type.shape() {
                Some(Shape::Record(members)) => members.iter().find(|it| it.name == key).map(|it| it.data_type),
                Some(Shape::Map(value_type)) => Some(*value_type),
                _ => None,
            };
            nested(item, member_type.unwrap_or(DataType::Json), out);
        }),
        _ => write_json(value, out),
    }
}

fn decimal(value: &Value, places: usize, out: &mut Vec<u8>) {
    match Decimal::from_value(value) {
        // Writing to a vector cannot fail.
        Some(number) => drop(write!(out, "{number:.places$}")),
        None => write_json(value, out),
    }
}

fn object(entries: &squall_types::Map, out: &mut Vec<u8>, write: impl Fn(&str, &Value, &mut Vec<u8>)) {
    out.push(b'{');
    for (index, (key, item)) in entries.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        json_string(key, out);
        out.push(b':');
        write(key, item, out);
    }
    out.push(b'}');
}

fn array(items: &[Value], out: &mut Vec<u8>, write: impl Fn(&Value, &mut Vec<u8>)) {
    out.push(b'[');
    for (index, item) in items.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        write(item, out);
    }
    out.push(b']');
}

/// Writes a value without JSON's quotes.
fn plain(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Str(text) => out.extend_from_slice(text.as_bytes()),
        Value::Float(number) if !number.is_finite() => out.extend_from_slice(non_finite(*number).as_bytes()),
        Value::Timestamp(time) => timestamp(*time, out),
        Value::Bytes(bytes) => base64(bytes, out),
        _ => write_json(value, out),
    }
}

/// Appends a value as JSON. Timestamps, bytes and floats that are not finite become strings.
pub fn write_json(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Bool(truth) => out.extend_from_slice(if *truth { b"true" } else { b"false" }),
        Value::Int(number) => out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes()),
        Value::Float(number) if number.is_finite() => serialize(number, out),
        Value::Str(text) => json_string(text, out),
        Value::Bytes(_) if is_number(value, DataType::Json) => decimal(value, 0, out),
        Value::Float(_) | Value::Timestamp(_) | Value::Bytes(_) => {
            out.push(b'"');
            plain(value, out);
            out.push(b'"');
        }
        Value::List(items) => array(items, out, write_json),
        Value::Map(entries) => object(entries, out, |_, item, out| write_json(item, out)),
    }
}

#[inline]
fn json_string(text: &str, out: &mut Vec<u8>) {
    if find_escapable(text.as_bytes(), 0).is_some() {
        return serialize(text, out);
    }
    out.reserve(text.len() + 2);
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn serialize(value: &(impl serde::Serialize + ?Sized), out: &mut Vec<u8>) {
    // Writing a string or a finite float to a vector cannot fail.
    let _ = serde_json::to_writer(out, value);
}

fn non_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}

fn base64(bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    // The slice has exactly the encoded length.
    let _ = BASE64_STANDARD.encode_slice(bytes, &mut out[start..]);
}

/// The last two digits of each byte.
static DIGIT_PAIRS: [[u8; 2]; 256] = {
    let (mut pairs, mut number) = ([[0; 2]; 256], 0);
    while number < pairs.len() {
        pairs[number] = [b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8];
        number += 1;
    }
    pairs
};

/// Writes the same text as `Display`, without the cost of the formatting machinery.
fn timestamp(time: Timestamp, out: &mut Vec<u8>) {
    let civil = jiff::Timestamp::from_microsecond(time.micros()).map(|it| Offset::UTC.to_datetime(it));
    let Some(civil) = civil.ok().filter(|it| it.year() >= 0) else {
        return out.extend_from_slice(time.to_string().as_bytes());
    };
    let mut text = *b"0000-00-00T00:00:00.000000";
    let (year, micros) = (civil.year().unsigned_abs(), civil.subsec_nanosecond().unsigned_abs() / 1_000);
    let mut put = |start: usize, number: u8| text[start..start + 2].copy_from_slice(&DIGIT_PAIRS[usize::from(number)]);
    put(0, (year / 100) as u8);
    put(2, (year % 100) as u8);
    put(5, civil.month().unsigned_abs());
    put(8, civil.day().unsigned_abs());
    put(11, civil.hour().unsigned_abs());
    put(14, civil.minute().unsigned_abs());
    put(17, civil.second().unsigned_abs());
    put(20, (micros / 10_000) as u8);
    put(22, (micros / 100 % 100) as u8);
    put(24, (micros % 100) as u8);
    let length = match micros {
        0 => 19,
        _ if micros % 1_000 == 0 => 23,
        _ => 26,
    };
    // A copy of constant length needs no call.
    out.extend_from_slice(&text);
    out.truncate(out.len() - text.len() + length);
    out.push(b'Z');
}
