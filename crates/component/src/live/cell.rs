//! Shortens values for display and formats rows as plain JSON.

use std::fmt::Write as _;

use serde_json::Value as Json;
use squall_types::Value;

/// Copies a value, truncating or summarizing it if it holds more than `limit` bytes. This also bounds its depth.
#[inline]
pub(crate) fn shortened(value: &Value, limit: usize) -> Value {
    if value.payload_bytes() <= limit { value.clone() } else { summary(value, limit).as_str().into() }
}

#[cold]
fn summary(value: &Value, limit: usize) -> String {
    match value {
        Value::Str(text) => format!("{}…", &text[..text.floor_char_boundary(limit)]),
        Value::Bytes(bytes) => format!("{}…", escape_record(&bytes[..bytes.len().min(limit / 4)])),
        Value::List(items) => format!("(list of {} items)", items.len()),
        Value::Map(entries) => format!("(map of {} entries)", entries.len()),
        _ => String::new(),
    }
}

/// Formats a row as a JSON array. Timestamps, bytes and non-finite floats become strings.
pub(super) fn row_json(values: &[Value]) -> String {
    Json::Array(values.iter().map(json).collect()).to_string()
}

fn json(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(truth) => (*truth).into(),
        Value::Int(number) => (*number).into(),
        Value::Float(number) if number.is_finite() => (*number).into(),
        Value::Float(number) => number.to_string().into(),
        Value::Str(text) => Json::from(&**text),
        // Show a wide decimal as a float, because a browser would round it anyway.
        Value::Bytes(bytes) => value.as_f64().map_or_else(|| escape_record(bytes).into(), Json::from),
        Value::Timestamp(at) => at.to_string().into(),
        Value::List(items) => items.iter().map(json).collect(),
        Value::Map(entries) => entries.iter().map(|(key, item)| (key.to_string(), json(item))).collect(),
    }
}

/// Converts input bytes to text, escaping invalid UTF-8 as `\xNN`.
pub(crate) fn escape_record(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use squall_types::Timestamp;

    use super::*;

    #[test]
    fn every_type_has_a_plain_form() {
        let list = Value::List([Value::Int(1), Value::Null].into());
        let row = [Value::from("<b>"), Value::Float(f64::NAN), Timestamp::from_micros(0).into(), list];
        assert_eq!(row_json(&row), r#"["<b>","NaN","1970-01-01T00:00:00Z",[1,null]]"#);
    }

    #[test]
    fn long_values_are_truncated_between_characters_or_summarized() {
        assert_eq!(shortened(&"ä".repeat(100).into(), 65), Value::from("ä".repeat(32) + "…"));
        assert_eq!(shortened(&Value::List(vec![Value::Null; 50].into()), 64), Value::from("(list of 50 items)"));
        assert_eq!(shortened(&"short".into(), 64), Value::from("short"));
    }
}
