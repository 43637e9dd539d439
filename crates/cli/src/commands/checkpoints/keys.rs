//! Reads the values of `--for-key`.
//!
//! A checkpoint has the types of a source's key, but not of other keys. There, a text can stand for several values.

use squall::{DataType, Value};
use squall_formats::{parse_json, parse_text};

/// The most keys that are tried. Each may need a download.
const MAX_KEYS: usize = 64;

/// Returns the keys that the texts can stand for, the most likely first. `types` is empty if they are unknown.
pub(super) fn candidates(texts: &[String], types: &[DataType]) -> Vec<Vec<Value>> {
    // The rank of a key is the sum of the positions of its values among their readings.
    let mut keys = vec![(0, Vec::new())];

    for (column, text) in texts.iter().enumerate() {
        let typed = types.get(column).and_then(|data_type| typed(text, *data_type));
        let values = typed.map_or_else(|| readings(text), |value| vec![value]);

        let mut longer = Vec::new();
        for (rank, start) in &keys {
            for (position, value) in values.iter().enumerate() {
                longer.push((rank + position, Vec::from_iter(start.iter().chain([value]).cloned())));
            }
        }
        longer.sort_by_key(|(rank, _)| *rank);
        longer.truncate(MAX_KEYS);
        keys = longer;
    }
    keys.into_iter().map(|(_, key)| key).collect()
}

/// Reads a value as JSON, so that quotes and `null` mean the same for every bolt, or else as text.
fn typed(text: &str, data_type: DataType) -> Option<Value> {
    match serde_json::from_str(text) {
        Ok(Value::Null) => Some(Value::Null),
        Ok(Value::Str(quoted)) if data_type == DataType::Text => Some(Value::Str(quoted)),
        _ if data_type == DataType::Text => Some(text.into()),
        _ => parse_json(text, data_type).or_else(|_| parse_text(text, data_type)).ok(),
    }
}

fn readings(text: &str) -> Vec<Value> {
    let json: Option<Value> = serde_json::from_str(text).ok();
    let types: &[DataType] = match &json {
        Some(Value::Int(_) | Value::Float(_)) => &[DataType::Numeric, DataType::Float],
        Some(_) => &[],
        None => &[DataType::Timestamp, DataType::Date, DataType::Float, DataType::Bytes],
    };

    let mut values = Vec::from_iter(json);
    values.push(text.into());
    for value in types.iter().filter_map(|data_type| parse_text(text, *data_type).ok()) {
        // An int can equal a float, but their keys differ.
        let is_same =
            |known: &Value| std::mem::discriminant(known) == std::mem::discriminant(&value) && *known == value;
        if !values.iter().any(is_same) {
            values.push(value);
        }
    }
    values
}
