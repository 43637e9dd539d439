//! Binds the call of an aggregate function.

use sqlparser::ast::{self, Spanned};
use squall_types::{DataType, Value};

use super::clauses::{self, positional};
use super::planner::error;
use super::stage::Item;
use crate::aggregate::{Aggregate, Function};
use crate::{Environment, Scope, SqlError};

/// Returns `count(x)`.
pub(super) fn count() -> Aggregate {
    Aggregate::new(Function::Count, false)
}

/// Returns the aggregate, its argument and the type of its result. `scope` resolves the names in the arguments.
pub(super) fn bind(
    function: &ast::Function,
    name: &str,
    scope: &mut dyn Scope,
    env: &Environment,
) -> Result<(Aggregate, Item, DataType), SqlError> {
    let (call, span) = (clauses::call(function)?, function.span());
    let (argument, quantile) = match (name, call.arguments) {
        ("count", [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard)]) if !call.distinct => (None, 0.0),
        ("approx_quantile", [value, rank]) => (Some(value), quantile(rank, scope, env)?),
        ("approx_quantile", _) => return Err(error("expected approx_quantile(value, fraction)", span)),
        (_, [value]) => (Some(value), 0.0),
        _ => return Err(error(format!("{name} takes one argument"), span)),
    };
    let (mut item, argument_type) = match argument.map(positional) {
        None => (Item::Constant(Value::Bool(true)), DataType::Bool),
        Some(None) => return Err(error(format!("the argument of {name} must be an expression"), span)),
        Some(Some(value)) => {
            let bound = crate::bind(value, scope, env)?;
            let data_type = bound.data_type();
            (bound.into(), data_type)
        }
    };
    let Some((resolved, data_type)) = Function::resolve(name, argument_type, quantile) else {
        return Err(error(format!("{name} does not accept {argument_type}"), span).help("cast the argument"));
    };
    if resolved.is_numeric() {
        item = Item::Number(argument_type, Box::new(item));
    } else if call.distinct && argument_type == DataType::Json {
        item = Item::Json(Box::new(item));
    }
    if let Some(filter) = call.filter {
        item = Item::Filtered(crate::bind_as(filter, scope, env, DataType::Bool)?, Box::new(item));
    }
    Ok((Aggregate::new(resolved, call.distinct), item, data_type))
}

fn quantile(argument: &ast::FunctionArg, scope: &mut dyn Scope, env: &Environment) -> Result<f64, SqlError> {
    let invalid = || error("the fraction must be a constant from 0 to 1", argument.span());
    let bound = crate::bind_as(positional(argument).ok_or_else(invalid)?, scope, env, DataType::Float)?;
    let value = bound.columns().is_empty().then(|| bound.eval(&[]).ok()?.as_f64()).flatten();
    value.filter(|rank| (0.0..=1.0).contains(rank)).ok_or_else(invalid)
}
