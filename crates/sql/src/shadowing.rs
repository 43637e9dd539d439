//! Keeps the planner from taking a call to a user-defined function for a built-in aggregate of the same name.
//!
//! The planner recognizes aggregates by their unqualified names, so such calls get a qualifier before it sees them.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Ident, ObjectNamePart};

use crate::{Functions, aggregate};

/// A query cannot contain this qualifier without quotes.
const QUALIFIER: &str = "(user)";

/// Qualifies the calls to `functions` that the planner would otherwise resolve itself.
pub(crate) fn qualify(query: &mut ast::Query, functions: &Functions) {
    let is_shadowed = |name: &str| {
        let is_special = aggregate::is_aggregate(name) || ["grouping", "now", "proctime"].contains(&name);
        is_special && functions.get(name).is_some()
    };
    let _ = crate::visit::expressions_mut(query, |expr| {
        if let ast::Expr::Function(function @ ast::Function { over: None, .. }) = expr
            && let [ObjectNamePart::Identifier(name)] = function.name.0.as_slice()
            && is_shadowed(&name.value.to_lowercase())
        {
            let qualifier = Ident::with_span(name.span, QUALIFIER);
            function.name.0.insert(0, ObjectNamePart::Identifier(qualifier));
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Returns the name of a called function as it was written, or `None` if it was written with a qualifier.
pub(crate) fn called_name(function: &ast::Function) -> Option<&Ident> {
    match function.name.0.as_slice() {
        [ObjectNamePart::Identifier(name)] => Some(name),
        [ObjectNamePart::Identifier(Ident { value, quote_style: None, .. }), ObjectNamePart::Identifier(name)] => {
            (value == QUALIFIER).then_some(name)
        }
        _ => None,
    }
}
