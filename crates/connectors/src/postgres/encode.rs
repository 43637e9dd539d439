//! Converts values to PostgreSQL's text notation, which the server parses with each column's own type.

use std::io::Write;
use std::sync::Arc;

use squall::{DataType, Decimal, Str, Value};

/// The notation that a column needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// The notation of the value's own type.
    Plain,
    /// JSON, for an input column of this type.
    Json(DataType),
    /// An array whose items are JSON, so that a list inside it is an item and not a further dimension.
    JsonArray,
    /// The text of this type, or an array of it.
    Text(DataType),
    /// Text as `bytea`, in which a backslash would otherwise start an escape.
    Hex,
}

impl Format {
    pub(super) fn new(input: DataType, sql_type: &str) -> Self {
        match (input.base(), sql_type) {
            (DataType::Text, "bytea") => Self::Hex,
            (DataType::Text, _) => Self::Plain,
            (DataType::Json, "json[]" | "jsonb[]") => Self::JsonArray,
            (DataType::Json, array) if array.ends_with("[]") => Self::Plain,
            (DataType::Json, _) | (_, "json" | "jsonb") => Self::Json(input),
            (_, other) => match (input.item().unwrap_or(input), other.trim_end_matches("[]")) {
                (DataType::Json, _) => Self::JsonArray,
                // Only the notation of a timestamp says that midnight is in UTC.
                (DataType::Date, "timestamp with time zone") => Self::Plain,
                // An integer column refuses `5.00`.
                (DataType::Decimal { .. }, "smallint" | "integer" | "bigint") => Self::Text(DataType::Numeric),
                (item @ (DataType::Date | DataType::Numeric | DataType::Decimal { .. } | DataType::Bytes), _) => {
                    Self::Text(item)
                }
                _ => Self::Plain,
            },
        }
    }
}

/// Appends a value that is not null.
pub(super) fn value(value: &Value, format: Format, out: &mut Vec<u8>) {
    match (value, format) {
        (_, Format::Json(data_type)) => squall_formats::write_typed_json(value, data_type, out),
        (Value::Null | Value::Map(_), _) => squall_formats::write_json(value, out),
        (Value::List(items), Format::Text(_)) => array(items, format, out),
        (Value::Bytes(bytes), Format::Text(DataType::Bytes)) => hex(bytes, out),
        (_, Format::Text(data_type)) => squall_formats::write_text(value, data_type, out),
        (Value::Bytes(_), _) if Decimal::from_wide(value).is_some() => squall_formats::write_json(value, out),
        (Value::Str(text), Format::Hex) => hex(text.as_bytes(), out),
        (Value::Str(text), _) => out.extend_from_slice(text.as_bytes()),
        (Value::Bool(truth), _) => out.extend_from_slice(if *truth { b"true" } else { b"false" }),
        (Value::Int(number), _) => out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes()),
        (Value::Float(number), _) if number.is_infinite() => {
            out.extend_from_slice(if *number > 0.0 { b"Infinity" } else { b"-Infinity" });
        }
        (Value::Float(number), _) => {
            // A whole number gets no fraction, so it also fits an integer column. Writing to a vector cannot fail.
            let _ = write!(out, "{number}");
        }
        (Value::Timestamp(_), _) => {
            // The JSON encoder is faster than `Display`, but adds quotes.
            let start = out.len();
            squall_formats::write_json(value, out);
            out.remove(start);
            out.pop();
        }
        (Value::Bytes(bytes), _) => hex(bytes, out),
        (Value::List(items), Format::JsonArray) => array(items, Format::Json(DataType::Json), out),
        (Value::List(items), _) => array(items, Format::Plain, out),
    }
}

/// Appends a row in the text format of `COPY`.
pub(super) fn copy_row(row: &[Value], formats: &[Format], out: &mut Vec<u8>) {
    for (index, (item, format)) in row.iter().zip(formats).enumerate() {
        if index > 0 {
            out.push(b'\t');
        }
        let start = out.len();
        if item.is_null() {
            out.extend_from_slice(b"\\N");
            continue;
        }
        value(item, *format, out);
        escape(out, start, |byte| match byte {
            b'\\' => Some(b'\\'),
            b'\t' => Some(b't'),
            b'\n' => Some(b'n'),
            b'\r' => Some(b'r'),
            _ => None,
        });
    }
    out.push(b'\n');
}

/// Replaces each byte from `start` on that has a `code` with a backslash and that code.
#[inline]
fn escape(out: &mut Vec<u8>, start: usize, code: impl Fn(u8) -> Option<u8>) {
    let mut end = out.len();
    let escapes = out[start..].iter().filter(|byte| code(**byte).is_some()).count();
    let mut to = end + escapes;
    out.resize(to, 0);
    // Working backwards moves each byte once, in place.
    while end < to {
        end -= 1;
        to -= 1;
        let byte = out[end];
        out[to] = code(byte).unwrap_or(byte);
        if code(byte).is_some() {
            to -= 1;
            out[to] = b'\\';
        }
    }
}

fn hex(bytes: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.extend_from_slice(b"\\x");
    out.extend(bytes.iter().flat_map(|byte| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]));
}

fn array(items: &[Value], format: Format, out: &mut Vec<u8>) {
    out.push(b'{');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        if item.is_null() {
            out.extend_from_slice(b"NULL");
            continue;
        }
        if let (Value::List(inner), Format::Plain) = (item, format) {
            array(inner, format, out);
            continue;
        }
        out.push(b'"');
        let start = out.len();
        value(item, format, out);
        escape(out, start, |byte| matches!(byte, b'"' | b'\\').then_some(byte));
        out.push(b'"');
    }
    out.push(b'}');
}

/// Returns `true` if any text in a value holds the character NUL, which PostgreSQL cannot store.
pub(super) fn has_nul(value: &Value) -> bool {
    match value {
        Value::Str(text) => text.contains('\0'),
        Value::List(items) => items.iter().any(has_nul),
        Value::Map(entries) => entries.iter().any(|(key, item)| key.contains('\0') || has_nul(item)),
        _ => false,
    }
}

/// Replaces each NUL in a value's text with U+FFFD.
pub(super) fn replace_nul(value: &Value) -> Value {
    let replace = |text: &Str| Str::from(text.replace('\0', "\u{fffd}"));
    match value {
        Value::Str(text) => Value::Str(replace(text)),
        Value::List(items) => Value::List(items.iter().map(replace_nul).collect()),
        Value::Map(entries) => {
            Value::Map(Arc::new(entries.iter().map(|(key, item)| (replace(key), replace_nul(item))).collect()))
        }
        other => other.clone(),
    }
}
