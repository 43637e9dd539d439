//! Functions on lists of text, which follow PostgreSQL's one-dimensional `text[]`.

use compact_str::CompactString;
use sqlparser::tokenizer::Span;
use squall_types::Value;

use super::param::{Int, IntoValue, List, Param, Text, collect_list};
use super::text::push;
use super::{Builtin, hashtags, with_nulls};
use crate::expr::logic::combine;
use crate::expr::node::{Eval, Node, Operand};
use crate::expr::types::Type;
use crate::{EvalError, SqlError};

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("hashtags", List, |text: Text| collect_list(hashtags(text).iter().map(|tag| tag.as_ref().into_value()))),
    builtin!("cardinality", Int, |list: List| list.len()),
    builtin!("array_length", Int, |list: List, dimension: Int| (dimension == 1 && !list.is_empty())
        .then_some(list.len())),
    builtin!("array_to_string", Text, |list: List, separator: Text| join(list, separator)),
    builtin!("[]", Text, |list: List, index: Int| usize::try_from(index)
        .ok()
        .and_then(|n| list.get(n.checked_sub(1)?))),
    builtin!("@>", Bool, |a: List, b: List| b.iter().all(member_of(a))),
    builtin!("<@", Bool, |a: List, b: List| a.iter().all(member_of(b))),
    builtin!("&&", Bool, |a: List, b: List| a.iter().any(member_of(b))),
    Builtin { name: "||", params: &[Type::List; 2], result: Type::List, build: |args| with_nulls(args, append) },
    Builtin {
        name: "string_to_array",
        params: &[Type::Text; 2],
        result: Type::List,
        build: |args| with_nulls(args, split),
    },
    Builtin {
        name: "array_position",
        params: &[Type::List, Type::Text],
        result: Type::Int,
        build: |args| with_nulls(args, position),
    },
];

/// Compiles `ARRAY[...]`.
pub(crate) fn array(items: Vec<Operand>, span: Span) -> Result<Operand, SqlError> {
    let items = items.into_iter().map(|item| item.coerce(Type::Text)).collect::<Result<_, _>>();
    let items = items.map_err(|error| error.help("lists hold only text; to test other types, use `x IN (1, 2)`"))?;
    Ok(combine(items, Type::List, span, |nodes| {
        Node::call(move |row| collect_list(nodes.iter().map(|node| node.eval(row))).into_value())
    }))
}

/// Returns a test for membership. A long list is sorted first, so that comparing two lists is not quadratic.
fn member_of(list: &[Value]) -> impl Fn(&Value) -> bool {
    let mut sorted: Vec<&Value> = if list.len() > 32 { list.iter().collect() } else { Vec::new() };
    sorted.sort_unstable();
    move |item| {
        !item.is_null() && if sorted.is_empty() { list.contains(item) } else { sorted.binary_search(&item).is_ok() }
    }
}

fn join(list: &[Value], separator: &str) -> Eval<CompactString> {
    let mut result = CompactString::default();
    for (index, item) in list.iter().filter_map(Value::as_str).enumerate() {
        push(&mut result, if index == 0 { "" } else { separator })?;
        push(&mut result, item)?;
    }
    Ok(result)
}

fn append(args: &[Node], row: &[Value]) -> Eval<Value> {
    match (&*args[0].get(row)?, &*args[1].get(row)?) {
        (Value::Null, other) | (other, Value::Null) => Ok(other.clone()),
        (a, b) => collect_list(List::read(&(), a)?.iter().chain(List::read(&(), b)?).cloned().map(Ok)).into_value(),
    }
}

/// A NULL separator splits the text into characters.
fn split(args: &[Node], row: &[Value]) -> Eval<Value> {
    let (text, separator) = (args[0].get(row)?, args[1].get(row)?);
    if text.is_null() {
        return Ok(Value::Null);
    }
    match (Text::read(&(), &text)?, separator.as_str()) {
        ("", _) => Ok(Vec::new()),
        (text, Some("")) => Ok(vec![text.into()]),
        (text, Some(separator)) => collect_list(text.split(separator).map(IntoValue::into_value)),
        (text, None) => collect_list(text.split_inclusive(|_| true).map(IntoValue::into_value)),
    }
    .into_value()
}

fn position(args: &[Node], row: &[Value]) -> Eval<Value> {
    let (list, item) = (args[0].get(row)?, args[1].get(row)?);
    list.as_list().and_then(|list| list.iter().position(|other| *other == *item)).map(|index| index + 1).into_value()
}

/// Parses `{a,"b c",NULL}`.
pub(crate) fn parse(text: &str) -> Eval<Vec<Value>> {
    let invalid = || EvalError::invalid("list (write '{a,b}')", text);
    let inner = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).ok_or_else(invalid)?;
    let mut rest = Some(inner).filter(|inner| !inner.trim_ascii().is_empty());
    collect_list(std::iter::from_fn(|| {
        let Some((item, after)) = parse_item(rest?.trim_ascii_start()) else { return Some(Err(invalid())) };
        rest = after.strip_prefix(',');
        Some(if rest.is_none() && !after.is_empty() { Err(invalid()) } else { Ok(item) })
    }))
}

/// Returns the first item and the text after it.
fn parse_item(text: &str) -> Option<(Value, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (item, rest) = text.split_at(text.find([',', '{', '}', '"', '\\']).unwrap_or(text.len()));
        let item = Some(item.trim_ascii_end()).filter(|item| !item.is_empty())?;
        return Some((if item.eq_ignore_ascii_case("null") { Value::Null } else { item.into() }, rest));
    };
    let (mut item, mut chars) = (String::new(), quoted.chars());
    loop {
        match chars.next()? {
            '"' => return Some((item.into(), chars.as_str().trim_ascii_start())),
            '\\' => item.push(chars.next()?),
            other => item.push(other),
        }
    }
}

pub(crate) fn format(list: &[Value]) -> String {
    let special = |c: char| c.is_ascii_whitespace() || "{},\"\\".contains(c);
    let item = |item: &Value| match item.as_str() {
        None => "NULL".into(),
        Some(text) if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(special) => {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        }
        Some(text) => text.into(),
    };
    format!("{{{}}}", list.iter().map(item).collect::<Vec<String>>().join(","))
}
