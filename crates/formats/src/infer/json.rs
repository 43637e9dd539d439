//! Collects the paths and the values of a JSON sample.

use jiter::{Jiter, Peek};

use super::column::{MAX_FIELDS, MAX_RECORDS, Observed, classify, is_number};
use crate::decode::json;
use crate::error::quote;
use crate::read::layout;
use crate::read::scan::{Framing, Scanner};
use crate::{DecodeOptions, FieldType};

/// Objects below this depth become one `json` field.
const FLATTENED_DEPTH: usize = 3;

/// Returns the values at each path, or nothing if the sample is not JSON. Sets `records` for a wrapped array.
pub(super) fn columns(text: &str, end: bool, options: &mut DecodeOptions, notes: &mut Vec<String>) -> Vec<Observed> {
    let framing = layout::json(text.as_bytes(), true).unwrap_or(Framing::Lines);
    let whole = records(text, Scanner::new(framing, 0, 1), end);
    let (columns, mut array) = (observe(&whole), None);
    if whole.len() <= 1 {
        // An object that the sample cuts off is searched up to that point.
        let _ = find_array(&mut Jiter::new(text.as_bytes()), &mut Vec::new(), &mut array);
    }
    let Some((_, keys)) = array else { return columns };
    let path = json::format_path(&keys);
    if columns.len() > 1 {
        let help = "to read its elements as rows, set `records` to that path and declare their fields";
        notes.push(format!("the sample is one record with the array {}; {help}", quote(&path)));
        return columns;
    }
    let elements = observe(&records(text, Scanner::new(Framing::Json, 0, 1).with_array(&keys, false), end));
    if elements.is_empty() {
        return columns;
    }
    notes.push(format!("each element of {} is a row; values outside that array are not read", quote(&path)));
    options.records = Some(path);
    elements
}

fn records(text: &str, mut scanner: Scanner, end: bool) -> Vec<&str> {
    let records = std::iter::from_fn(|| scanner.next(text.as_bytes(), end)).filter_map(|it| text.get(it.range));
    records.filter(|record| !record.trim().is_empty()).take(MAX_RECORDS).collect()
}

/// Sets `longest` to the length and the keys of the longest array of objects. Stops at invalid or truncated JSON.
fn find_array(
    parser: &mut Jiter<'_>,
    keys: &mut Vec<String>,
    longest: &mut Option<(usize, Vec<String>)>,
) -> Option<()> {
    let mut next = parser.next_object().ok()?.map(str::to_owned);
    while let Some(key) = next {
        let (peek, start) = (parser.peek().ok()?, parser.current_index());
        keys.push(key);
        if peek == Peek::Object && keys.len() < FLATTENED_DEPTH {
            find_array(parser, keys, longest)?;
        } else {
            let has_objects =
                peek == Peek::Array && parser.clone().known_array().is_ok_and(|it| it == Some(Peek::Object));
            let skipped = parser.known_skip(peek).ok();
            let length = skipped.map_or(usize::MAX, |()| parser.current_index() - start);
            if has_objects && longest.as_ref().is_none_or(|(known, _)| length > *known) {
                *longest = Some((length, keys.clone()));
            }
            skipped?;
        }
        keys.pop();
        next = parser.next_key().ok()?.map(str::to_owned);
    }
    Some(())
}

fn observe(records: &[&str]) -> Vec<Observed> {
    let mut columns: Vec<Observed> = Vec::new();
    let is_valid = |record: &&&str| json::leaves(record, 1, &mut Vec::new(), &mut |_, _| {}).is_ok();
    let valid: Vec<&&str> = records.iter().filter(is_valid).collect();
    if valid.len() * 2 < records.len() {
        return columns;
    }
    let mut observe = |keys: &[String], value: &str| {
        let path = json::format_path(keys);
        let known = columns.iter().position(|column| column.path == path);
        if known.is_none() && (columns.len() > MAX_FIELDS || json::parse_path(&path).as_deref() != Some(keys)) {
            return;
        }
        let at = known.unwrap_or_else(|| {
            columns.push(Observed::new(path));
            columns.len() - 1
        });
        columns[at].values.extend(match Jiter::new(value.as_bytes()).next_str() {
            Ok("") => None,
            Ok(text) if classify(text) == FieldType::Timestamp => Some((FieldType::Timestamp, text.to_owned())),
            Ok(text) => Some((FieldType::Text, text.to_owned())),
            Err(_) if value == "null" => None,
            Err(_) if value.starts_with(['{', '[']) => Some((FieldType::Json, String::new())),
            Err(_) if value.contains(['e', 'E']) && is_number(value, '.') => Some((FieldType::Float, value.to_owned())),
            Err(_) => Some((classify(value), value.to_owned())),
        });
    };
    for record in valid {
        // The record was validated above.
        let _ = json::leaves(record, FLATTENED_DEPTH, &mut Vec::new(), &mut observe);
    }
    // A value that is an object in some records is covered by the fields inside it, or must be JSON.
    let paths: Vec<String> = columns.iter().map(|column| column.path.clone()).collect();
    columns.retain_mut(|column| {
        let is_parent = paths.iter().any(|it| it.strip_prefix(&column.path).is_some_and(|rest| rest.starts_with('.')));
        let keep = !is_parent || !column.values.is_empty();
        column.values.extend(is_parent.then(|| (FieldType::Json, String::new())));
        keep
    });
    columns
}
