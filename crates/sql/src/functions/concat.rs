//! The `||` operator, `concat` and `concat_ws`, which accept arguments of any type.

use compact_str::CompactString;
use sqlparser::tokenizer::Span;
use squall_types::Value;

use super::param::{IntoValue, Param, Text};
use super::text::push;
use crate::SqlError;
use crate::expr::cast;
use crate::expr::logic::combine;
use crate::expr::node::{Node, Operand};
use crate::expr::types::Type;

pub(super) const OPERATORS: &[super::Builtin] = &[builtin!("||", Text, |a: Text, b: Text| {
    let mut result = CompactString::with_capacity(a.len() + b.len());
    result.push_str(a);
    result.push_str(b);
    result
})];

/// Converts an operand to text. An interval with months is left for the caller to refuse.
fn to_text(operand: Operand) -> Operand {
    match operand.ty {
        Type::Text | Type::Unknown | Type::Calendar => operand,
        ty => operand.map(Type::Text, move |value| cast::format(value, ty).map(Value::Str)),
    }
}

/// Compiles `left || right`. If one side is text, a scalar on the other side is converted to text.
pub(crate) fn concatenate(left: Operand, right: Operand, span: Span) -> Result<Operand, SqlError> {
    let as_text = match (left.ty, right.ty) {
        (Type::List, _) | (_, Type::List) => false,
        (Type::Bytes | Type::Json, Type::Unknown) | (Type::Unknown, Type::Bytes | Type::Json) => false,
        (Type::Text | Type::Unknown, _) | (_, Type::Text | Type::Unknown) => true,
        _ => false,
    };
    super::call("||", if as_text { vec![to_text(left), to_text(right)] } else { vec![left, right] }, span)
}

/// Compiles `concat`, or `concat_ws` if `separated`. Both skip NULL.
pub(crate) fn concat(mut args: Vec<Operand>, separated: bool, span: Span) -> Result<Operand, SqlError> {
    let separator = if separated { args.remove(0) } else { Operand::constant("", Type::Text, span) };
    let parts = args.into_iter().map(|arg| match arg.ty {
        // PostgreSQL uses a boolean's output form here, which differs from its cast to text.
        Type::Bool => arg.map(Type::Text, |value| Ok(if *value == Value::Bool(true) { "t" } else { "f" }.into())),
        _ => to_text(arg),
    });
    let operands = [separator].into_iter().chain(parts).map(|arg| arg.coerce(Type::Text)).collect::<Result<_, _>>()?;
    Ok(combine(operands, Type::Text, span, |nodes| {
        Node::call(move |row| {
            let separator = nodes[0].get(row)?;
            let (mut result, mut before) = (CompactString::default(), "");
            for node in &nodes[1..] {
                let part = node.get(row)?;
                if !part.is_null() {
                    push(&mut result, std::mem::replace(&mut before, separator.as_str().unwrap_or("")))?;
                    push(&mut result, Text::read(&(), &part)?)?;
                }
            }
            (!separator.is_null()).then_some(result).into_value()
        })
    }))
}
