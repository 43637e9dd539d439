//! Makes a division by a sum of counts exact, as in `count(*) / sum(count(*)) OVER ()`.
//!
//! In PostgreSQL, a count or a sum of ints is a `bigint`, and a sum of those is a `numeric`.

use sqlparser::ast::{self, BinaryOperator, Spanned};

use super::clauses::{self, function_name, positional};
use super::dialects::instantiate;
use super::relation::{Relation, as_name};
use super::walk;
use crate::expr::call::EXACT;

/// The functions whose result has the type of their arguments.
const SAME_TYPE: [&str; 11] =
    ["abs", "coalesce", "first_value", "greatest", "lag", "last_value", "lead", "least", "max", "min", "nullif"];

/// Returns the number of nested counts and sums that a value comes from.
pub(super) fn sums(expr: &ast::Expr, input: &Relation) -> u8 {
    let most = |parts: &mut dyn Iterator<Item = &ast::Expr>| parts.map(|it| sums(it, input)).max().unwrap_or(0);

    match expr {
        ast::Expr::Nested(inner) | ast::Expr::UnaryOp { expr: inner, .. } => sums(inner, input),
        ast::Expr::BinaryOp { left, right, .. } => sums(left, input).max(sums(right, input)),
        ast::Expr::Case { conditions, else_result, .. } => {
            most(&mut conditions.iter().map(|arm| &arm.result).chain(else_result.as_deref()))
        }
        ast::Expr::Function(function) => {
            let mut arguments =
                clauses::call(function).into_iter().flat_map(|call| call.arguments).filter_map(positional);
            match function_name(function).as_deref().unwrap_or_default() {
                "count" | "count_if" => 1,
                "sum" => most(&mut arguments).saturating_add(1),
                name if SAME_TYPE.contains(&name) => most(&mut arguments),
                _ => 0,
            }
        }
        other => as_name(other).and_then(|name| input.matches(name).pop()).map_or(0, |it| input.fields[it].sums),
    }
}

/// Marks the operands of `/` that are sums of counts. `of_subquery` returns the [`sums`] of a subquery's value.
pub(super) fn make_exact(select: &mut ast::Select, input: &Relation, mut of_subquery: impl FnMut(&ast::Query) -> u8) {
    walk::replace(select, |expr| {
        let ast::Expr::BinaryOp { left, op: BinaryOperator::Divide, right } = expr else { return };

        for operand in [left, right] {
            let depth =
                if let ast::Expr::Subquery(query) = &**operand { of_subquery(query) } else { sums(operand, input) };
            if depth > 1
                && let Some(exact) = instantiate(&format!("\"{EXACT}\"(c0)"), &[operand], operand.span())
            {
                **operand = exact;
            }
        }
    });
}
