//! JSON operators and functions. They follow PostgreSQL's `jsonb`, except that JSON's `null` is SQL's NULL.

use std::fmt::Write;
use std::sync::Arc;

use compact_str::CompactString;
use squall_types::{MAX_DEPTH, MAX_JSON_MEMORY, Str, Value, json_fits};

use super::Builtin;
use super::param::{Bool, Float, Int, IntoValue, Json, List, Text, Time, check_size, collect_list};
use crate::EvalError;
use crate::expr::cast;
use crate::expr::node::Eval;
use crate::expr::types::Type;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("->", Json, |doc: Json, key: Text| field(doc, key)),
    builtin!("->", Json, |doc: Json, index: Int| element(doc, index)),
    builtin!("[]", Json, |doc: Json, key: Text| step(doc, key)),
    builtin!("[]", Json, |doc: Json, index: Int| element(doc, index)),
    builtin!("->>", Text, |doc: Json, key: Text| field(doc, key).map(unquoted)),
    builtin!("->>", Text, |doc: Json, index: Int| element(doc, index).map(unquoted)),
    builtin!("#>", Json, |doc: Json, path: List| follow(doc, path)),
    builtin!("#>>", Text, |doc: Json, path: List| follow(doc, path).map(unquoted)),
    builtin!("?", Bool, |doc: Json, key: Text| has_key(doc, key)),
    builtin!("json_typeof", Text, |doc: Json| type_name(doc)),
    builtin!("jsonb_typeof", Text, |doc: Json| type_name(doc)),
    builtin!("json_array_length", Int, |doc: Json| items(doc)?.len()),
    builtin!("jsonb_array_length", Int, |doc: Json| items(doc)?.len()),
    builtin!("to_jsonb", Json, |value: Text| value),
    builtin!("to_jsonb", Json, |value: Bool| value),
    builtin!("to_jsonb", Json, |value: Int| value),
    builtin!("to_jsonb", Json, |value: Float| float(value)),
    builtin!("to_jsonb", Json, |value: Time| value.to_string()),
    builtin!("to_jsonb", Json, |value: List| value.to_vec()),
    builtin!("to_jsonb", Json, |value: Json| value),
];

fn field<'a>(doc: &'a Value, key: &str) -> Option<&'a Value> {
    doc.as_map()?.get(key)
}

/// Indexes an array from 0, or from its end if `index` is negative.
fn element(doc: &Value, index: i64) -> Option<&Value> {
    let items = doc.as_list()?;
    items.get(usize::try_from(if index < 0 { index + items.len() as i64 } else { index }).ok()?)
}

fn step<'a>(doc: &'a Value, key: &str) -> Option<&'a Value> {
    field(doc, key).or_else(|| element(doc, key.parse().ok()?))
}

fn follow<'a>(doc: &'a Value, path: &[Value]) -> Option<&'a Value> {
    path.iter().try_fold(doc, |doc, key| step(doc, key.as_str()?))
}

fn has_key(doc: &Value, key: &str) -> bool {
    match doc {
        Value::Map(entries) => entries.contains_key(key),
        Value::List(items) => items.iter().any(|item| item.as_str() == Some(key)),
        scalar => scalar.as_str() == Some(key),
    }
}

fn type_name(doc: &Value) -> &'static str {
    match doc {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Int(_) | Value::Float(_) => "number",
        Value::Str(_) | Value::Bytes(_) | Value::Timestamp(_) => "string",
        Value::List(_) => "array",
        Value::Map(_) => "object",
    }
}

fn items(doc: &Value) -> Eval<&[Value]> {
    doc.as_list().ok_or_else(|| EvalError::new(format!("expected a JSON array, found {}", type_name(doc))))
}

/// JSON has no NaN or infinity, so they become strings.
fn float(number: f64) -> Eval<Value> {
    let value = Value::Float(number);
    if number.is_finite() { Ok(value) } else { cast::format(&value, Type::Float).into_value() }
}

/// Returns a string without its quotes, and any other value as JSON text.
fn unquoted(doc: &Value) -> Eval<Value> {
    match doc {
        Value::Null | Value::Str(_) => Ok(doc.clone()),
        _ => format(doc).into_value(),
    }
}

/// Converts a JSON array to a list of text.
pub(crate) fn elements(doc: &Value) -> Eval<Vec<Value>> {
    collect_list(items(doc)?.iter().map(unquoted))
}

pub(crate) fn parse(text: &str) -> Eval<Value> {
    if !json_fits(text, MAX_JSON_MEMORY) {
        let limit = MAX_JSON_MEMORY >> 20;
        return Err(EvalError::new(format!("the JSON value would take more than {limit} MiB of memory")));
    }
    convert(serde_json::from_str(text).map_err(|_| EvalError::invalid("JSON", text))?, 1)
}

/// `Value`'s own deserializer is not used, because it gives keys such as `$bytes` a special meaning.
fn convert(doc: serde_json::Value, depth: usize) -> Eval<Value> {
    if depth > MAX_DEPTH {
        return Err(EvalError::new(format!("the JSON value is more than {MAX_DEPTH} levels deep")));
    }
    Ok(match doc {
        serde_json::Value::Null => Value::Null,
        serde_json::Value::Bool(truth) => Value::Bool(truth),
        serde_json::Value::Number(n) => n.as_i64().map(Value::Int).or(n.as_f64().map(Value::Float)).unwrap_or_default(),
        serde_json::Value::String(text) => Value::Str(text.into()),
        serde_json::Value::Array(items) => {
            Value::List(items.into_iter().map(|item| convert(item, depth + 1)).collect::<Eval<_>>()?)
        }
        serde_json::Value::Object(entries) => {
            let entries = entries.into_iter().map(|(key, item)| Ok((Str::from(key), convert(item, depth + 1)?)));
            Value::Map(Arc::new(entries.collect::<Eval<_>>()?))
        }
    })
}

/// Formats a value as `jsonb` does: with spaces after separators, and shorter keys first.
pub(crate) fn format(doc: &Value) -> Eval<CompactString> {
    let mut text = CompactString::default();
    write(doc, &mut text);
    check_size(text.len())?;
    Ok(text)
}

fn write(doc: &Value, out: &mut CompactString) {
    let quote = |text: String| serde_json::Value::String(text);
    // Writing to a string cannot fail.
    let _ = match doc {
        Value::Null | Value::Bool(_) | Value::Int(_) => write!(out, "{doc}"),
        Value::Float(number) if number.is_finite() => write!(out, "{}", number + 0.0),
        Value::List(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { ", " });
                write(item, out);
            }
            out.write_char(']')
        }
        Value::Map(entries) => {
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_by_key(|(key, _)| key.len());
            out.push('{');
            for (index, (key, item)) in entries.into_iter().enumerate() {
                let _ = write!(out, "{}{}: ", if index == 0 { "" } else { ", " }, quote(key.to_string()));
                write(item, out);
            }
            out.write_char('}')
        }
        _ => write!(out, "{}", quote(doc.to_string())),
    };
}
