//! Tells JSON's `null` from SQL's NULL inside an expression.
//!
//! Both are the same value. An expression that can tell them apart also has a *boxed* form: an array around its value, or
//! NULL if there is none. Operators that distinguish JSON null from SQL NULL use that form.

use sqlparser::ast::Expr as Ast;
use sqlparser::tokenizer::Span;
use squall_types::Value;

use super::bind::{Binder, Origin};
use super::node::Operand;
use super::types::Type;
use crate::functions::json::boxed;
use crate::{SqlError, functions};

/// An operand, and the way in which it was obtained.
pub(super) type Traced = (Operand, Origin);

/// Returns the origin of a text that is read as JSON.
pub(super) fn parsed(text: &Operand) -> Origin {
    let can_be_null = text.node.as_constant().is_none_or(|it| it.as_str().is_some_and(|it| it.trim() == "null"));
    if !can_be_null || !matches!(text.ty, Type::Text | Type::Unknown) {
        return Origin::Other;
    }

    let parse = |text: &Value| functions::json::parse(text.as_str().unwrap_or_default()).map(|it| boxed(&it));
    Origin::Boxed(text.clone().map(Type::Json, parse))
}

/// Returns the origin of `doc -> key`, `doc #> key` or `doc[key]`.
pub(super) fn extracted(operator: &str, doc: &Operand, key: &Operand) -> Origin {
    let call = functions::call(&format!("BOXED {operator}"), vec![doc.clone(), key.clone()], doc.span);
    call.map_or(Origin::Other, Origin::Boxed)
}

fn boxed_form((operand, origin): &Traced) -> Option<Operand> {
    match if operand.ty == Type::Unknown { parsed(operand) } else { origin.clone() } {
        Origin::Boxed(boxed) => Some(boxed),
        Origin::Member | Origin::Other => None,
    }
}

/// Returns the boxed forms of JSON operands, if one of them can be JSON's `null`.
fn boxed_forms(operands: &[Traced]) -> Option<Vec<Operand>> {
    operands.iter().find_map(boxed_form)?;

    let plain = |it: &Traced| Some(it.0.clone().coerce(Type::Json).ok()?.map(Type::Json, |it| Ok(boxed(it))));
    operands.iter().map(|it| boxed_form(it).or_else(|| plain(it))).collect()
}

/// Returns the origin of `coalesce(doc, 'null')`.
pub(super) fn coalesced(operands: &[Traced], span: Span) -> Origin {
    let [doc, default] = operands else { return Origin::Other };
    let is_guard = doc.0.ty == Type::Json && !matches!(doc.1, Origin::Member) && is_literal(default);

    let boxed = boxed_forms(operands).filter(|_| is_guard).and_then(|all| super::logic::coalesce(all, span).ok());
    boxed.map_or(Origin::Other, Origin::Boxed)
}

/// Returns `true` for the literal `'null'`.
pub(super) fn is_literal(operand: &Traced) -> bool {
    boxed_form(operand).is_some_and(|it| it.node.as_constant() == Some(&boxed(&Value::Null)))
}

impl Binder<'_> {
    pub(super) fn bind_traced(&mut self, expr: &Ast) -> Result<Traced, SqlError> {
        let operand = self.bind(expr)?;
        Ok((operand, std::mem::take(&mut self.origin)))
    }

    /// Returns the boxed forms of the JSON operands of `operator`, if one of them can be JSON's `null`.
    pub(super) fn boxed(&self, operator: &str, operands: &[Traced], span: Span) -> Option<Vec<Operand>> {
        let all = boxed_forms(operands)?;
        self.env.rules().corrects(span, &format_args!("JSON's null in {operator}")).then_some(all)
    }

    /// Warns if `'null'` is compared with a value that can never equal it.
    pub(super) fn check_null_comparison(&self, operands: &[Traced]) {
        if operands.iter().any(|it| boxed_form(it).is_none()) {
            self.env
                .rules()
                .warn("a JSON column holds null as NULL, so it never equals 'null'; use IS NULL".to_owned());
        }
    }
}
