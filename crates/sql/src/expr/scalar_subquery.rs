//! Checks that a subquery has at most one row when its value is read, so a branch that is not taken cannot fail.

use sqlparser::ast::{Expr as Ast, Ident};

use super::node::{Node, Operand};
use crate::EvalError;

/// Returns the expression under which a scope knows the number of rows of a subquery. A query cannot contain it.
pub(crate) fn row_count(subquery: &Ast) -> Ast {
    Ast::Named { expr: Box::new(subquery.clone()), name: Ident::new("rows") }
}

/// Returns `true` for a result of [`row_count`].
pub(crate) fn is_row_count(expr: &Ast) -> bool {
    matches!(expr, Ast::Named { expr, .. } if matches!(**expr, Ast::Subquery(_)))
}

/// Makes `value` fail if `rows` is more than one.
pub(super) fn checked(value: Operand, rows: Node) -> Operand {
    let node = Node::call(move |row| match rows.get(row)?.as_i64() {
        Some(2..) => {
            Err(EvalError::new("a subquery that is used as a value has several rows; add an aggregate or LIMIT 1"))
        }
        _ => value.node.eval(row),
    });

    Operand { node, ty: value.ty, span: value.span }
}
