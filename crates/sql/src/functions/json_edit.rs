//! Functions that build and change JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use sqlparser::tokenizer::Span;
use squall_types::{Decimal, FromValue as _, MAX_DEPTH, Str, Value};

use super::param::{Bool, Int, IntoValue, Json, List, Text, check_size, collect_list};
use super::{Builtin, json};
use crate::expr::cast;
use crate::expr::node::{Eval, Node, Operand, combine};
use crate::expr::order::total_order;
use crate::expr::types::Type;
use crate::{EvalError, SqlError};

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("||", Json, |a: Json, b: Json| merge(a, b)),
    builtin!("-", Json, |doc: Json, key: Text| without_keys(doc, &[key.into()])),
    builtin!("-", Json, |doc: Json, keys: List| without_keys(doc, keys)),
    builtin!("-", Json, |doc: Json, index: Int| json::items(doc).and_then(|_| edit(
        doc,
        &[index.to_string().into()],
        Edit::Remove
    ))),
    builtin!("#-", Json, |doc: Json, path: List| edit(container(doc)?, path, Edit::Remove)),
    builtin!("@>", Bool, |a: Json, b: Json| contains(a, b)),
    builtin!("<@", Bool, |a: Json, b: Json| contains(b, a)),
    builtin!("jsonb_set", Json, |doc: Json, path: List, new: Json| set(doc, path, new, true)),
    builtin!("jsonb_set", Json, |doc: Json, path: List, new: Json, create: Bool| set(doc, path, new, create)),
    builtin!("jsonb_strip_nulls", Json, |doc: Json| strip_nulls(doc)),
    builtin!("json_strip_nulls", Json, |doc: Json| strip_nulls(doc)),
];

/// Converts a value of any type to JSON.
pub(crate) fn to_json(value: &Value, ty: Type) -> Eval<Value> {
    match (ty, value) {
        (Type::Json, _) => Ok(json::unmark(value).clone()),
        (_, Value::Null | Value::Bool(_) | Value::Str(_)) => Ok(value.clone()),
        (Type::Numeric | Type::Decimal(..), _) if !super::decimal::is_beyond(value) => Ok(canonical(value)),
        (Type::Int | Type::Days, _) => Ok(value.clone()),
        (_, Value::Float(number)) if number.is_finite() => Ok(value.clone()),
        (Type::Timestamp | Type::Local, Value::Timestamp(at)) => at.to_string().into_value(),
        (_, Value::List(items)) => {
            collect_list(items.iter().map(|item| to_json(item, ty.item().unwrap_or(Type::Text)))).into_value()
        }
        _ => cast::format(value, ty).into_value(),
    }
}

/// Returns the same value for all JSON values that `=` calls equal, such as `1` and `1.0`. JSON's `null` becomes NULL.
pub(crate) fn canonical(doc: &Value) -> Value {
    match doc {
        Value::Float(_) | Value::Bytes(_) => match Decimal::from_value(doc) {
            Some(number) => match number.unscaled(0).and_then(|whole| i64::try_from(whole).ok()) {
                Some(whole) => Value::Int(whole),
                None if Decimal::from_f64(number.to_f64()) == Some(number) => Value::Float(number.to_f64()),
                None => number.to_wide(),
            },
            None => json::unmark(doc).clone(),
        },
        Value::List(items) => Value::List(items.iter().map(canonical).collect()),
        Value::Map(entries) => object(entries.iter().map(|(key, item)| (key.clone(), canonical(item))).collect()),
        _ => doc.clone(),
    }
}

fn object(entries: BTreeMap<Str, Value>) -> Value {
    Value::Map(Arc::new(entries))
}

fn depth(doc: &Value) -> usize {
    1 + match doc {
        Value::List(items) => items.iter().map(depth).max().unwrap_or(0),
        Value::Map(entries) => entries.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Fails if a new document exceeds the limits of a value.
pub(crate) fn checked(doc: Value) -> Eval<Value> {
    check_size(doc.payload_bytes())?;
    if depth(&doc) > MAX_DEPTH { Err(json::too_deep()) } else { Ok(doc) }
}

/// Compiles `jsonb_build_object` if `is_object`, and otherwise `jsonb_build_array`.
pub(crate) fn build_json(args: Vec<Operand>, is_object: bool, span: Span) -> Result<Operand, SqlError> {
    if is_object && args.len() % 2 == 1 {
        return Err(SqlError::new("expected pairs of a key and a value", span));
    }
    let convert = |(index, arg): (usize, Operand)| match arg.ty {
        Type::Calendar => arg.coerce(Type::Interval),
        ty if is_object && index % 2 == 0 => Ok(arg.map(Type::Text, move |key| cast::format(key, ty).into_value())),
        ty => Ok(arg.map(Type::Json, move |value| to_json(value, ty))),
    };
    let args = args.into_iter().enumerate().map(convert).collect::<Result<_, _>>()?;
    Ok(combine(args, Type::Json, span, |nodes| {
        Node::call(move |row| {
            let values = collect_list(nodes.iter().map(|node| node.eval(row)))?;
            let entry = |pair: &[Value]| match pair {
                [Value::Str(key), value] => Ok((key.clone(), value.clone())),
                _ => Err(EvalError::new("the key of a JSON object must not be NULL")),
            };
            checked(match is_object {
                true => object(values.chunks(2).map(entry).collect::<Eval<_>>()?),
                false => Value::List(values.into()),
            })
        })
    }))
}

/// Compiles `json_array`, which is `jsonb_build_array` without the arguments that are NULL.
pub(crate) fn json_array(args: Vec<Operand>, span: Span) -> Result<Operand, SqlError> {
    Ok(build_json(args, false, span)?.map(Type::Json, |array| {
        Ok(Value::List(json::items(array)?.iter().filter(|item| !item.is_null()).cloned().collect()))
    }))
}

fn container(doc: &Value) -> Eval<&Value> {
    match doc {
        Value::List(_) | Value::Map(_) => Ok(doc),
        _ => Err(EvalError::new("cannot change a JSON scalar; expected an object or an array")),
    }
}

/// Merges two objects. Anything else is joined as arrays.
fn merge(a: &Value, b: &Value) -> Eval<Value> {
    let items = |doc: &Value| doc.as_list().map_or_else(|| vec![doc.clone()], <[Value]>::to_vec);
    checked(match a.as_map().zip(b.as_map()) {
        Some((a, b)) => object(a.iter().chain(b).map(|(key, item)| (key.clone(), item.clone())).collect()),
        None => collect_list(items(a).into_iter().chain(items(b)).map(Ok)).into_value()?,
    })
}

/// Removes keys from an object, or strings from an array.
fn without_keys(doc: &Value, keys: &[Value]) -> Eval<Value> {
    let keys: std::collections::BTreeSet<&str> = keys.iter().filter_map(Value::as_str).collect();
    Ok(match container(doc)? {
        Value::Map(entries) => {
            let mut entries = BTreeMap::clone(entries);
            entries.retain(|key, _| !keys.contains(key.as_str()));
            object(entries)
        }
        _ => {
            let is_kept = |item: &&Value| item.as_str().is_none_or(|text| !keys.contains(text));
            Value::List(json::items(doc)?.iter().filter(is_kept).cloned().collect())
        }
    })
}

#[derive(Clone, Copy)]
enum Edit<'a> {
    Remove,
    /// The new value, and whether it is added if the last step of the path is missing.
    Set(&'a Value, bool),
}

fn set(doc: &Value, path: &[Value], new: &Value, create: bool) -> Eval<Value> {
    checked(edit(container(doc)?, path, Edit::Set(new, create))?)
}

/// Changes the value at a path. A path that leads nowhere changes nothing.
fn edit(doc: &Value, path: &[Value], change: Edit<'_>) -> Eval<Value> {
    let Some((step, rest)) = path.split_first() else { return Ok(doc.clone()) };
    let step = step.as_str().ok_or_else(|| EvalError::new("a JSON path must not contain NULL"))?;
    // Returns the replacement of the value that the step has found, or `None` to have none.
    let replace = |found: Option<&Value>| match (found, change) {
        (Some(found), _) if !rest.is_empty() => edit(found, rest, change).map(Some),
        (_, Edit::Set(new, create)) if found.is_some() || create && rest.is_empty() => Ok(Some(new.clone())),
        _ => Ok(None),
    };
    match doc {
        Value::Map(entries) => {
            let mut entries = BTreeMap::clone(entries);
            let new = replace(entries.remove(step).as_ref())?;
            entries.extend(new.map(|new| (Str::new(step), new)));
            Ok(object(entries))
        }
        Value::List(items) => {
            let index: i64 = step.parse().map_err(|_| EvalError::invalid("array index", step))?;
            let index = if index < 0 { index + items.len() as i64 } else { index };
            let found = usize::try_from(index).ok().and_then(|index| items.get(index));
            let (start, mut items) = (index.clamp(0, items.len() as i64) as usize, items.to_vec());
            items.splice(start..start + usize::from(found.is_some()), replace(found)?);
            items.into_value()
        }
        _ => Ok(doc.clone()),
    }
}

fn strip_nulls(doc: &Value) -> Value {
    match doc {
        Value::List(items) => Value::List(items.iter().map(strip_nulls).collect()),
        Value::Map(entries) => {
            let present = entries.iter().filter(|(_, item)| !item.is_null());
            object(present.map(|(key, item)| (key.clone(), strip_nulls(item))).collect())
        }
        _ => doc.clone(),
    }
}

/// At the top level, an array also contains its scalars.
fn contains(doc: &Value, part: &Value) -> Eval<bool> {
    /// Comparing two arrays takes quadratic time, so the number of steps is limited.
    fn has(doc: &Value, part: &Value, steps: &mut usize) -> bool {
        *steps = steps.saturating_sub(1);
        match (doc, part) {
            (Value::Map(all), Value::Map(some)) => {
                some.iter().all(|(key, part)| all.get(key).is_some_and(|item| has(item, part, steps)))
            }
            (Value::List(all), Value::List(some)) => {
                *steps > 0 && some.iter().all(|part| *steps > 0 && all.iter().any(|item| has(item, part, steps)))
            }
            _ => total_order(doc, part).is_eq(),
        }
    }
    let mut steps = 10_000_000;
    let found = match doc {
        Value::List(items) if container(part).is_err() => items.iter().any(|item| has(item, part, &mut steps)),
        _ => has(doc, part, &mut steps),
    };
    if steps == 0 { Err(EvalError::new("`@>` needs more than 10,000,000 comparisons")) } else { Ok(found) }
}
