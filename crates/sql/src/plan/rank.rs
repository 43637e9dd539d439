//! Plans `QUALIFY`, which keeps the first rows of each window.

use sqlparser::ast::{self, BinaryOperator, Spanned};
use squall_types::DataType;

use super::clauses::{self, function_name, unparenthesized, unsupported};
use super::planner::{Planner, error};
use super::select::{Context, Entry, aliased, with_aliases};
use super::window::MAX_FAN_OUT;
use super::{Item, SortOrder, TopN};
use crate::SqlError;

/// A bound `QUALIFY` clause.
pub(super) struct Rank {
    /// The canonical text of the `row_number` call.
    pub call: String,
    /// The partition keys, followed by the sort keys.
    pub items: Vec<Item>,
    pub keys: usize,
    pub top: TopN,
}

/// Returns the call if the expression is `row_number()`.
pub(super) fn as_row_number(expr: &ast::Expr) -> Option<&ast::Function> {
    match unparenthesized(expr) {
        ast::Expr::Function(function) if function_name(function).is_some_and(|name| name == "row_number") => {
            Some(function)
        }
        _ => None,
    }
}

fn expected(clause: &ast::Expr) -> SqlError {
    error("QUALIFY must compare row_number() with a constant", clause.span())
        .help("write QUALIFY row_number() OVER (PARTITION BY window_start ORDER BY n DESC) <= 10")
}

/// Returns the `PARTITION BY` and `ORDER BY` lists of a `row_number` call.
fn over(function: &ast::Function) -> Result<(&[ast::Expr], &[ast::OrderByExpr]), SqlError> {
    let (call, span) = (clauses::call(function)?, function.span());
    let Some(ast::WindowType::WindowSpec(ast::WindowSpec { window_name: None, partition_by, order_by, window_frame })) =
        call.over
    else {
        return Err(error("row_number() needs OVER (PARTITION BY ... ORDER BY ...)", span));
    };
    if !call.arguments.is_empty() || call.distinct || call.filter.is_some() {
        return Err(error("row_number() takes no arguments and no FILTER", span));
    }
    if window_frame.is_some() {
        return Err(unsupported("a frame in OVER", span));
    }
    Ok((partition_by, order_by))
}

fn sort_order(key: &ast::OrderByExpr) -> Result<SortOrder, SqlError> {
    let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = key;
    let descending = match sort {
        _ if with_fill.is_some() => return Err(unsupported("WITH FILL", expr.span())),
        Some(ast::OrderBySort::Using(_)) => return Err(unsupported("ORDER BY with USING", expr.span())),
        Some(ast::OrderBySort::Desc) => true,
        Some(ast::OrderBySort::Asc) | None => false,
    };
    Ok(SortOrder { descending, nulls_first: nulls_first.unwrap_or(descending) })
}

impl Planner<'_> {
    pub(super) fn rank(
        &mut self,
        clause: &ast::Expr,
        entries: &[Entry<'_>],
        context: &mut Context<'_>,
    ) -> Option<Rank> {
        let ast::Expr::BinaryOp { left, op, right } = unparenthesized(clause) else {
            return self.fail(expected(clause));
        };
        let (left, right) = (aliased(left, entries).unwrap_or(left), aliased(right, entries).unwrap_or(right));
        let (call, limit, strict) = match (as_row_number(left), op, as_row_number(right)) {
            (Some(_), BinaryOperator::LtEq | BinaryOperator::Eq | BinaryOperator::Lt, None) => {
                (left, right, *op == BinaryOperator::Lt)
            }
            (None, BinaryOperator::GtEq | BinaryOperator::Eq | BinaryOperator::Gt, Some(_)) => {
                (right, left, *op == BinaryOperator::Gt)
            }
            _ => return self.fail(expected(clause)),
        };
        let last = self.limit(limit, strict, context);
        let (partition_by, order_by) = self.check(over(as_row_number(call)?))?;
        let order: Vec<_> = order_by.iter().map(|key| self.check(sort_order(key))).collect();
        let mut items = Vec::new();
        for key in partition_by.iter().chain(order_by.iter().map(|key| &key.expr)) {
            let key = aliased(key, entries).cloned().unwrap_or_else(|| with_aliases(key, entries, context.relation()));
            items.push(self.check(crate::bind(&key, context, &self.catalog.env)).map(Item::from));
        }
        let items = items.into_iter().collect::<Option<Vec<_>>>()?;
        let window = |(key, item): (usize, &Item)| Some((key, context.time(item).window?));
        let Some((window_key, window_offset)) = items[..partition_by.len()].iter().enumerate().find_map(window) else {
            let help = "use window_start or window_end of TUMBLE or HOP, or window_end of SESSION, \
                        from this query or from the one that it reads";
            return self.fail(error("PARTITION BY must include the window", call.span()).help(help));
        };
        let (order, last) = (order.into_iter().collect::<Option<_>>()?, last?);
        let first = if *op == BinaryOperator::Eq { last } else { 1 };
        let top = TopN { window_key, window_offset, order, first, last };
        Some(Rank { call: context.relation().canonical(call), items, keys: partition_by.len(), top })
    }

    /// Returns the last rank to keep.
    fn limit(&mut self, limit: &ast::Expr, strict: bool, context: &mut Context<'_>) -> Option<usize> {
        let bound = self.check(crate::bind_as(limit, context, &self.catalog.env, DataType::Int))?;
        let value = bound.columns().is_empty().then(|| bound.eval(&[]).ok()?.as_i64()).flatten();
        match value.and_then(|value| usize::try_from(value).ok()?.checked_sub(usize::from(strict))) {
            Some(last @ 1..=MAX_FAN_OUT) => Some(last),
            _ => self.fail(error(format!("the rank must be a constant from 1 to {MAX_FAN_OUT}"), limit.span())),
        }
    }
}
