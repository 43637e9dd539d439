//! Binds dotted names that reach into a JSON column, such as `actor.login`.

use sqlparser::ast::{self, Expr as Ast, Ident, TimezoneInfo};
use sqlparser::tokenizer::Span;
use squall_types::MAX_DEPTH;

use super::bind::{Binder, Origin};
use super::cast;
use super::json_null::Traced;
use super::node::{Bound, Operand};
use super::types::Type;
use crate::functions;

impl Binder<'_> {
    /// Binds a column, or else a member of a JSON value.
    pub(super) fn dotted(&mut self, name: &[Ident], span: Span) -> Bound {
        let unknown = match self.column(name, span) {
            Err(error) if name.len() <= MAX_DEPTH => error,
            column => return column,
        };

        let (parent, key) = match name {
            [] | [_] => return Err(unknown),
            [column, key] => (Ast::Identifier(column.clone()), key),
            [parent @ .., key] => (Ast::CompoundIdentifier(parent.to_vec()), key),
        };
        let parent = self.bind(&parent).ok().filter(|parent| parent.ty == Type::Json).ok_or(unknown)?;
        self.member(parent, key, span)
    }

    pub(super) fn member(&mut self, parent: Operand, key: &Ident, span: Span) -> Bound {
        self.next_origin = Origin::Member;

        let name = if key.quote_style.is_some() { "->" } else { "." };
        functions::call(name, vec![parent, Operand::constant(key.value.as_str(), Type::Text, key.span)], span)
    }
}

/// Converts an operand that is a member to the type of the value that it meets.
pub(super) fn adapt((operand, origin): Traced, other: Type) -> Bound {
    let target = match other {
        _ if !matches!(origin, Origin::Member) => return Ok(operand),
        Type::Text | Type::Unknown => ast::DataType::Text,
        Type::Bool => ast::DataType::Bool,
        Type::Float => ast::DataType::Float8,
        Type::Int | Type::Numeric | Type::Decimal(..) => ast::DataType::Numeric(ast::ExactNumberInfo::None),
        Type::Timestamp | Type::Local | Type::Date => ast::DataType::Timestamp(None, TimezoneInfo::Tz),
        _ => return Ok(operand),
    };

    cast::cast(operand.map(Type::Text, functions::json::unquoted), &target, false)
}
