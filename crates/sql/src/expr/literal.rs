//! Compiles literals and parameters.

use sqlparser::ast::{self, DateTimeField, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{Decimal, Value};

use super::bind::Binder;
use super::cast;
use super::node::{Operand, unsupported};
use super::types::Type;
use crate::SqlError;

impl Binder<'_> {
    pub(super) fn literal(&self, literal: &ast::ValueWithSpan) -> Result<Operand, SqlError> {
        let span = literal.span;
        let untyped = |text: &str| Ok(Operand::constant(text, Type::Unknown, span));
        match &literal.value {
            ast::Value::Null => Ok(Operand::constant(Value::Null, Type::Unknown, span)),
            ast::Value::Boolean(truth) => Ok(Operand::constant(*truth, Type::Bool, span)),
            ast::Value::Number(digits, false) => number(digits, span),
            ast::Value::SingleQuotedString(text)
            | ast::Value::EscapedStringLiteral(text)
            | ast::Value::UnicodeStringLiteral(text) => untyped(text),
            ast::Value::DollarQuotedString(text) => untyped(&text.value),
            ast::Value::Placeholder(name) => self.parameter(name, span),
            _ => Err(unsupported("this kind of literal", span)),
        }
    }

    fn parameter(&self, placeholder: &str, span: Span) -> Result<Operand, SqlError> {
        let Some(name) = placeholder.strip_prefix('$').filter(|name| !name.is_empty()) else {
            return Err(unsupported("this placeholder", span).help("write a parameter as `$name`, without braces"));
        };
        match self.env.params.get(name) {
            Some(value) => Ok(Operand::constant(value.clone(), Type::of(value), span)),
            None => Err(SqlError::new(format!("unknown parameter `${name}`"), span)
                .help("declare it under [params]")
                .suggest(name, self.env.params.keys().map(String::as_str))),
        }
    }

    /// Compiles `INTERVAL '1 hour 30 minutes'` and `INTERVAL '90' MINUTE`.
    pub(super) fn interval(&self, interval: &ast::Interval) -> Result<Operand, SqlError> {
        let span = interval.value.span();
        let help = "write the units inside the quotes, as in INTERVAL '90 minutes', and multiply to scale it";
        let refuse = || unsupported("this form of INTERVAL", span).help(help);
        let ast::Interval {
            value,
            leading_field,
            leading_precision,
            last_field: None,
            fractional_seconds_precision: None,
        } = interval
        else {
            return Err(refuse());
        };
        let ast::Expr::Value(literal) = &**value else { return Err(refuse()) };
        let amount = self.literal(literal)?.node.eval(&[]).map_err(|error| error.at(span))?.to_string();
        let text = match leading_field {
            None => amount,
            // PostgreSQL drops the fraction of any other unit.
            Some(unit @ (DateTimeField::Second | DateTimeField::Seconds))
                if leading_precision.is_none() && amount.parse::<f64>().is_ok() =>
            {
                format!("{amount} {unit}")
            }
            // A precision, as in Flink's `DAY(3)`, does not change a whole amount.
            Some(unit) if amount.parse::<i64>().is_ok() => format!("{amount} {unit}"),
            Some(_) => return Err(refuse()),
        };
        cast::interval_literal(&text, span)
    }
}

/// Returns the text of a number literal.
pub(super) fn digits(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), .. }) => {
            Some(digits.replace('_', ""))
        }
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } if matches!(**expr, ast::Expr::Value(_)) => {
            Some(format!("-{}", digits(expr)?))
        }
        ast::Expr::Nested(inner) => digits(inner),
        _ => None,
    }
}

pub(super) fn number(digits: &str, span: Span) -> Result<Operand, SqlError> {
    let digits = digits.replace('_', "");
    let ty = match digits.parse::<i64>() {
        _ if digits.contains(['.', 'e', 'E']) => Type::Float,
        Ok(_) => Type::Int,
        Err(_) => Type::decimal(Decimal::MAX_DIGITS, 0),
    };
    Ok(Operand::constant(cast::parse(&digits, ty).map_err(|error| error.at(span))?, ty, span))
}
