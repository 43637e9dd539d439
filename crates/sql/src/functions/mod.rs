//! Built-in functions and operators, and the choice between their overloads.
//!
//! Each module has a table of overloads. A lowercase name is a function. Any other name is an operator or a step that
//! the binder inserts.

/// Defines an overload from a closure whose parameter types are in [`param`]. The result is NULL if any argument is.
macro_rules! builtin {
    ($name:literal, $result:ident, |$($arg:ident: $param:ty),+| $body:expr) => {
        $crate::functions::Builtin {
            name: $name,
            params: &[$(<$param as $crate::functions::param::Param>::TYPE),+],
            result: $crate::expr::types::Type::$result,
            build: |args| {
                let mut args = args.into_iter();
                $(let $arg = $crate::functions::param::Argument::<$param>::new(args.next())?;)+
                Ok($crate::expr::node::Node::call(move |row| {
                    $(let $arg = (&$arg.state, $arg.node.get(row)?);)+
                    if $($arg.1.is_null())||+ {
                        return Ok(squall_types::Value::Null);
                    }
                    $(let $arg = <$param as $crate::functions::param::Param>::read($arg.0, &$arg.1)?;)+
                    $crate::functions::param::IntoValue::into_value($body)
                }))
            },
        }
    };
}

/// Like `builtin!`, and also loops over columns. That adds code, and runs the function for rows that a condition would
/// exclude, so it is for cheap functions that many queries call.
macro_rules! looped {
    ($name:literal, $result:ident, |$($arg:ident: $param:ty),+| $body:expr) => {{
        const ROWS: $crate::functions::Builtin = builtin!($name, $result, |$($arg: $param),+| $body);

        $crate::functions::Builtin {
            build: |args| {
                use $crate::functions::columns::{ColumnParam, IntoCell, each_row};

                let inputs = $crate::expr::node::nodes_of(&args);
                let node = (ROWS.build)(args.clone())?;
                let mut args = args.into_iter();
                $(let $arg = $crate::functions::param::Argument::<$param>::new(args.next())?;)+

                Ok(node.with_kernel(&inputs, move |vectors| {
                    let mut rest = vectors.iter();
                    $(let $arg = <$param as ColumnParam>::open(&$arg.state, rest.next()?)?;)+
                    each_row(vectors, |row| {
                        $(let $arg = <$param as ColumnParam>::item(&$arg, row)?;)+
                        IntoCell::into_cell($body)
                    })
                }))
            },
            ..ROWS
        }
    }};
}

mod batch;
mod bucket;
pub(crate) mod bytes;
pub(crate) mod calendar;
pub(crate) mod columns;
mod concat;
pub(crate) mod decimal;
pub(crate) mod flink;
mod hashtags;
pub(crate) mod interval;
mod java_pattern;
pub(crate) mod json;
pub(crate) mod json_edit;
mod like;
pub(crate) mod list;
mod longest_match;
pub(crate) mod math;
mod number_template;
mod other_time;
pub(crate) mod param;
pub(crate) mod regexp;
mod registry;
pub(crate) mod session_zone;
mod short_decimals;
mod template;
mod text;
mod time;
pub(crate) mod unbounded;
mod url;

use sqlparser::tokenizer::Span;
use squall_types::Value;

pub use self::batch::BatchCalls;
pub(crate) use self::concat::{concat, concatenate, format};
pub use self::hashtags::hashtags;
pub(crate) use self::json_edit::{build_json, json_array};
pub(crate) use self::list::array;
pub use self::registry::Functions;
use crate::SqlError;
use crate::expr::coerce::{JSON_HELP, adopt_literals};
use crate::expr::node::{Node, Operand};
use crate::expr::types::Type;

/// One overload of a function or an operator.
struct Builtin {
    name: &'static str,
    params: &'static [Type],
    result: Type,
    /// Compiles a call. The arguments already have the types in `params`.
    build: fn(Vec<Operand>) -> Result<Node, SqlError>,
}

fn builtins() -> impl Iterator<Item = &'static Builtin> {
    let tables = [
        math::OPERATORS,
        math::FUNCTIONS,
        decimal::FUNCTIONS,
        text::FUNCTIONS,
        concat::OPERATORS,
        bytes::FUNCTIONS,
        like::OPERATORS,
        regexp::FUNCTIONS,
        time::OPERATORS,
        time::FUNCTIONS,
        bucket::FUNCTIONS,
        json::FUNCTIONS,
        list::FUNCTIONS,
        json_edit::FUNCTIONS,
        other_time::FUNCTIONS,
        url::FUNCTIONS,
        number_template::FUNCTIONS,
        session_zone::FUNCTIONS,
    ];
    tables.into_iter().flatten()
}

fn is_function(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
}

/// Returns the names of the built-in functions, once for each overload.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    builtins().map(|builtin| builtin.name).filter(|name| is_function(name))
}

/// Compiles a call to the overload that needs the fewest conversions.
///
/// If several are equally good because of untyped literals, the first one that can parse them wins. So `$a / $b`
/// divides ints if both parameters are ints, whether they were given as numbers or as text.
pub(crate) fn call(name: &str, args: Vec<Operand>, span: Span) -> Result<Operand, SqlError> {
    if let Some(result) = list::call_generic(name, &args, span) {
        return result;
    }
    choose_overload(name, &|| builtins().filter(|builtin| builtin.name == name), args, span)
}

/// Returns the parameters of the overload that [`call`] chooses, if one of them is a time.
pub(crate) fn time_parameters(name: &str, args: &[Operand]) -> Option<&'static [Type]> {
    let overloads = || builtins().filter(|builtin| builtin.name == name);
    let best = overloads().filter_map(|builtin| cost(builtin, args)).min()?;

    // A parameter without a value fits any type, and must not record one here.
    let fits = |(arg, ty): (&Operand, &Type)| matches!(arg.node, Node::Unbound(_)) || arg.clone().coerce(*ty).is_ok();
    let chosen = overloads().find(|it| cost(it, args) == Some(best) && args.iter().zip(it.params).all(fits))?;
    chosen.params.iter().copied().any(session_zone::is_time).then_some(chosen.params)
}

fn choose_overload<I: Iterator<Item = &'static Builtin>>(
    name: &str,
    overloads: &dyn Fn() -> I,
    mut args: Vec<Operand>,
    span: Span,
) -> Result<Operand, SqlError> {
    adopt_literals(&mut args);
    let best = overloads().filter_map(|builtin| cost(builtin, &args)).min();
    let mut first_error = None;
    for builtin in overloads().filter(|builtin| best.is_some() && cost(builtin, &args) == best) {
        match args.iter().zip(builtin.params).map(|(arg, ty)| arg.clone().coerce(*ty)).collect::<Result<Vec<_>, _>>() {
            Ok(coerced) => {
                let constant = coerced.iter().all(Operand::is_constant);
                let (node, ty) = match builtin.result {
                    Type::Numeric => (decimal::build(builtin, coerced)?, decimal::result_type(name, &args)),
                    ty => ((builtin.build)(coerced)?, ty),
                };
                return Ok(Operand { node: node.fold(constant), ty, span });
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| no_overload(name, &args, overloads().map(|builtin| builtin.params), span)))
}

fn cost(builtin: &Builtin, args: &[Operand]) -> Option<usize> {
    if builtin.params.len() != args.len() {
        return None;
    }

    // PostgreSQL has operators for dates, which give no zone. Its functions take a date as an instant.
    let is_instant = is_function(builtin.name) && builtin.name != "time_bucket";
    let date_as =
        if is_instant && args.iter().all(|arg| arg.ty != Type::Local) { Type::Timestamp } else { Type::Local };
    let has = |ty: Type| {
        args.iter().any(|arg| {
            arg.ty == ty || ty == Type::Numeric && arg.ty.is_decimal() || (arg.ty, ty) == (Type::Date, date_as)
        })
    };
    // Rounding an int must not lose digits. Elsewhere, an int prefers to be a float unless it meets a decimal.
    let is_exact = has(Type::Numeric) || matches!((builtin.name, args.len()), ("round" | "trunc" | "to_char", 2));
    let cost = |(arg, &param): (&Operand, &Type)| match arg.ty {
        ty if ty == param => Some(0),
        Type::Int | Type::Days if param == Type::Numeric => Some(if is_exact { 0 } else { 2 }),
        Type::Date if param == date_as => Some(0),
        ty if matches!((ty, param), (Type::Decimal(..), Type::Numeric) | (Type::Days, Type::Int)) => Some(0),
        // As in PostgreSQL, a literal prefers the type of another argument, and then text.
        Type::Unknown if has(param) => Some(0),
        Type::Unknown => Some(if param == Type::Text { 1 } else { 2 }),
        ty => ty.widens_to(param).then_some(1),
    };
    args.iter().zip(builtin.params).map(cost).sum()
}

fn no_overload<'a>(name: &str, args: &[Operand], overloads: impl Iterator<Item = &'a [Type]>, span: Span) -> SqlError {
    let signature = |types: &[Type]| {
        let types: Vec<String> = types.iter().map(Type::to_string).collect();
        match types.as_slice() {
            _ if is_function(name) => format!("{name}({})", types.join(", ")),
            [left, right] if name == "[]" => format!("{left}[{right}]"),
            [left, right] => format!("{left} {name} {right}"),
            _ => format!("{name} {}", types.join(", ")),
        }
    };
    let types: Vec<Type> = args.iter().map(|arg| arg.ty).collect();
    let mut known: Vec<String> = Vec::new();
    let mut takes_json = false;
    for params in overloads {
        takes_json |= params.iter().any(|ty| ty.item().unwrap_or(*ty) == Type::Json);
        let fixed = |ty: &Type| if *ty == Type::Calendar { Type::Interval } else { *ty };
        let overload = signature(&params.iter().map(fixed).collect::<Vec<_>>());
        if !known.contains(&overload) {
            known.push(overload);
        }
    }
    if known.is_empty() {
        return SqlError::new(format!("the operator `{name}` is not supported"), span);
    }
    // `generate_series` has been rewritten to this function, so the query may not have its name.
    if name == "sequence" {
        let error = SqlError::new("generate_series and sequence take only ints", span).of_types(types);
        return error.help("generate ints, and compute other values from them, as in start + n * INTERVAL '1 day'");
    }
    let error = SqlError::new(format!("`{}` is not defined", signature(&types)), span).of_types(types.iter().copied());
    if types.contains(&Type::Calendar) {
        error.help("months and years have no fixed length; they can only be added to or subtracted from a timestamp")
    } else if types.contains(&Type::Json) && !takes_json {
        error.help(JSON_HELP)
    } else {
        error.help(format!("add a cast to match one of: {}", known.join("; ")))
    }
}

/// Compiles a function that also sees NULL arguments.
fn with_nulls(
    args: Vec<Operand>,
    body: fn(&[Node], &[Value]) -> crate::expr::node::Eval<Value>,
) -> Result<Node, SqlError> {
    let nodes: Vec<Node> = args.into_iter().map(|arg| arg.node).collect();
    Ok(Node::call(move |row| body(&nodes, row)))
}
