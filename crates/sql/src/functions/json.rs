//! JSON operators and functions. They follow PostgreSQL's `jsonb`, except that a stream holds JSON's `null` as NULL.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use compact_str::CompactString;
use jiter::{Jiter, Peek};
use squall_types::{MAX_DEPTH, MAX_JSON_MEMORY, Str, Value, json_fits};

use super::Builtin;
use super::param::{Compile, Compiled, Int, IntoValue, Json, List, Text, check_size, collect_list};
use crate::EvalError;
use crate::error::excerpt;
use crate::expr::node::Eval;

/// Stands for JSON's `null` inside a query, including its state. These bytes are not valid UTF-8.
const NULL_MARKER: &[u8] = b"\xFFnull\x00\x9C\x1E\xF7";

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("->", Json, |doc: Json, key: Text| field(doc, key)),
    builtin!("->", Json, |doc: Json, index: Int| element(doc, index)),
    builtin!("[]", Json, |doc: Json, key: Text| step(doc, key)),
    builtin!("[]", Json, |doc: Json, index: Int| element(doc, index)),
    builtin!("->>", Text, |doc: Json, key: Text| field(doc, key).map(unquoted)),
    builtin!("->>", Text, |doc: Json, index: Int| element(doc, index).map(unquoted)),
    builtin!("#>", Json, |doc: Json, path: List| follow(doc, path)),
    builtin!("#>>", Text, |doc: Json, path: List| follow(doc, path).map(unquoted)),
    builtin!(".", Json, |doc: Json, key: Text| member(doc, key)),
    builtin!("MARKED ->", Json, |doc: Json, key: Text| field(doc, key).map(mark)),
    builtin!("MARKED ->", Json, |doc: Json, index: Int| element(doc, index).map(mark)),
    builtin!("MARKED []", Json, |doc: Json, key: Text| step(doc, key).map(mark)),
    builtin!("MARKED []", Json, |doc: Json, index: Int| element(doc, index).map(mark)),
    builtin!("MARKED #>", Json, |doc: Json, path: List| follow(doc, path).map(mark)),
    builtin!("json_keys", List, |doc: Json| keys(doc)),
    builtin!("?", Bool, |doc: Json, key: Text| has_key(doc, key)),
    builtin!("extract_json", List, |doc: Json, path: Compiled<Path>| path.select(doc)),
    builtin!("extract_json", List, |text: Text, path: Compiled<Path>| parse(text).ok().map(|doc| path.select(&doc))),
    builtin!("IS JSON", Bool, |text: Text| parse(text).is_ok()),
    builtin!("json_typeof", Text, |doc: Json| type_name(doc)),
    builtin!("jsonb_typeof", Text, |doc: Json| type_name(doc)),
    builtin!("json_array_length", Int, |doc: Json| items(doc)?.len()),
    builtin!("jsonb_array_length", Int, |doc: Json| items(doc)?.len()),
    builtin!("json_length", Int, |doc: Json| size(doc)),
    builtin!("json_length", Int, |text: Text| parse(text).ok().as_ref().and_then(size)),
    builtin!("jsonb_entries", Json, |doc: Json| entries(doc)),
    builtin!("to_jsonb", Json, |value: Text| value),
    builtin!("to_json", Json, |value: Text| value),
];

/// The names and indexes of a path such as `$.a[0]`. The step `*` stands for all elements or values.
#[derive(Clone)]
pub(crate) struct Path(pub Vec<String>);

impl Compile for Path {
    fn compile(text: &str) -> Eval<Self> {
        let is_plain = |steps: &&str| {
            !steps.contains("..") && steps.chars().all(|letter| letter.is_alphanumeric() || "_-.[]*".contains(letter))
        };
        let steps = text.trim_start_matches("lax ").strip_prefix('$').filter(is_plain).ok_or_else(|| {
            EvalError::new(format!("unsupported JSON path {}: use names, indexes and `*`", excerpt(text)))
        })?;
        Ok(Self(steps.split(['.', '[', ']']).filter(|key| !key.is_empty()).map(str::to_owned).collect()))
    }
}

impl Path {
    /// Returns the JSON text of each value that the path matches.
    fn select(&self, doc: &Value) -> Eval<Vec<Value>> {
        let mut found = vec![doc];
        for key in &self.0 {
            for parent in std::mem::take(&mut found) {
                match (parent, key.as_str()) {
                    (Value::List(items), "*") => found.extend(items.iter()),
                    (Value::Map(entries), "*") => found.extend(entries.values()),
                    _ => found.extend(step(parent, key)),
                }
            }
        }
        collect_list(found.into_iter().map(|value| format(value).into_value()))
    }
}

fn field<'a>(doc: &'a Value, key: &str) -> Option<&'a Value> {
    doc.as_map()?.get(key)
}

/// Like [`field`], but falls back to a key in another case, as an unquoted name of a column does.
fn member<'a>(doc: &'a Value, key: &str) -> Option<&'a Value> {
    field(doc, key).or_else(|| Some(doc.as_map()?.iter().find(|(name, _)| squall_types::eq_ignore_case(name, key))?.1))
}

/// Replaces JSON's `null` with a marker that differs from NULL. The marker is never part of a document or of a result.
pub(crate) fn mark(value: &Value) -> Value {
    if value.is_null() { Value::Bytes(NULL_MARKER.into()) } else { value.clone() }
}

/// Reverses [`mark`].
#[inline]
pub(crate) fn unmark(value: &Value) -> &Value {
    if value.as_bytes() == Some(NULL_MARKER) { &Value::Null } else { value }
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
        Value::Bytes(_) if doc.as_f64().is_some() => "number",
        Value::Str(_) | Value::Bytes(_) | Value::Timestamp(_) => "string",
        Value::List(_) => "array",
        Value::Map(_) => "object",
    }
}

pub(crate) fn items(doc: &Value) -> Eval<&[Value]> {
    doc.as_list().ok_or_else(|| EvalError::new(format!("expected a JSON array, found {}", type_name(doc))))
}

/// Returns the number of elements or keys, or `None` for a scalar.
fn size(doc: &Value) -> Option<usize> {
    doc.as_list().map(<[Value]>::len).or_else(|| Some(doc.as_map()?.len()))
}

pub(crate) fn object(doc: &Value) -> Eval<&BTreeMap<Str, Value>> {
    doc.as_map().ok_or_else(|| EvalError::new(format!("expected a JSON object, found {}", type_name(doc))))
}

/// Returns the keys of an object, shorter ones first.
fn keys(doc: &Value) -> Eval<Vec<Value>> {
    let mut keys = Vec::from_iter(object(doc)?.keys());
    keys.sort_by_key(|key| key.len());
    collect_list(keys.into_iter().map(|key| Ok(Value::Str(key.clone()))))
}

/// Returns an array `[key, value]` for each key of an object.
fn entries(doc: &Value) -> Eval<Vec<Value>> {
    collect_list(object(doc)?.iter().map(|(key, item)| Ok(Value::List([Value::Str(key.clone()), item.clone()].into()))))
}

/// Returns a string without its quotes, and any other value as JSON text.
pub(crate) fn unquoted(doc: &Value) -> Eval<Value> {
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
    let (mut parser, mut is_too_deep) = (Jiter::new(text.as_bytes()), false);
    let doc = parser.peek().ok().and_then(|peek| convert(&mut parser, peek, 1, &mut is_too_deep));
    let invalid = || if is_too_deep { too_deep() } else { EvalError::invalid("JSON", text) };
    doc.filter(|_| parser.finish().is_ok()).ok_or_else(invalid)
}

pub(super) fn too_deep() -> EvalError {
    EvalError::new(format!("the JSON value is more than {MAX_DEPTH} levels deep"))
}

/// `Value`'s own deserializer is not used, because it rounds numbers and gives keys such as `$bytes` a special meaning.
fn convert(parser: &mut Jiter<'_>, peek: Peek, depth: usize, is_too_deep: &mut bool) -> Option<Value> {
    if depth > MAX_DEPTH {
        *is_too_deep = true;
        return None;
    }
    Some(match peek {
        Peek::Null => parser.known_null().ok().map(|()| Value::Null)?,
        Peek::True | Peek::False => Value::Bool(parser.known_bool(peek).ok()?),
        Peek::String => parser.known_str().ok()?.into(),
        Peek::Array => {
            let (mut items, mut next) = (Vec::new(), parser.known_array().ok()?);
            while let Some(peek) = next {
                items.push(convert(parser, peek, depth + 1, is_too_deep)?);
                next = parser.array_step().ok()?;
            }
            Value::List(items.into())
        }
        Peek::Object => {
            let (mut entries, mut next) = (BTreeMap::new(), parser.known_object().ok()?.map(Str::new));
            while let Some(key) = next {
                let peek = parser.peek().ok()?;
                entries.insert(key, convert(parser, peek, depth + 1, is_too_deep)?);
                next = parser.next_key().ok()?.map(Str::new);
            }
            Value::Map(Arc::new(entries))
        }
        _ => {
            let start = parser.current_index();
            parser.known_skip(peek).ok()?;
            Value::from_json_number(str::from_utf8(parser.slice_to_current(start)).ok()?)?
        }
    })
}

/// Formats a value as `jsonb` does: with spaces after separators, and shorter keys first.
pub(crate) fn format(doc: &Value) -> Eval<CompactString> {
    let mut text = CompactString::default();
    write(unmark(doc), &mut text);
    check_size(text.len())?;
    Ok(text)
}

fn write(doc: &Value, out: &mut CompactString) {
    let quote = |text: String| serde_json::Value::String(text);
    // Writing to a string cannot fail.
    let _ = match doc {
        Value::Null | Value::Bool(_) | Value::Int(_) => write!(out, "{doc}"),
        Value::Bytes(_) if doc.as_f64().is_some() => write!(out, "{doc}"),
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
