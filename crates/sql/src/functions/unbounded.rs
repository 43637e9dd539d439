//! Arithmetic that is exact within the range of decimals, and continues in floats outside it.
//!
//! It serves the results that a query emits as floats, such as `n * 1.1`. A float is also a valid operand.

use sqlparser::tokenizer::Span;
use squall_types::{Decimal, FromValue as _, Value};

use super::decimal::{self, TINY};
use super::math;
use super::param::{Float, Param as _};
use super::short_decimals;
use crate::expr::node::{Eval, Node, Operand, combine};
use crate::expr::types::Type;

/// Computes an exact result. Returns `None` if a float should be used.
type ExactStep = fn(Decimal, Decimal) -> Option<Decimal>;
type FloatStep = fn(f64, f64) -> Eval<f64>;

/// Compiles arithmetic on a decimal and another exact number. Returns `None` for any other call.
pub(crate) fn call(name: &str, args: &[Operand], span: Span) -> Option<Operand> {
    let [left, right] = args else { return None };
    if !left.ty.common(right.ty)?.is_decimal() {
        return None;
    }

    let (exact, float): (ExactStep, FloatStep) = match name {
        "+" => (|a, b| decimal::add(a, b).ok(), |a, b| math::no_overflow(a + b, a, b)),
        "-" => (|a, b| decimal::add(a, -b).ok(), |a, b| math::no_overflow(a - b, a, b)),
        "*" => (product, |a, b| math::in_range(a * b, a, b)),
        "/" => (quotient, math::divide),
        "^" | "pow" | "power" => (power, math::power),
        _ => return None,
    };
    let operands = args.iter().map(|arg| arg.clone().coerce(Type::Numeric).ok()).collect::<Option<_>>()?;

    Some(combine(operands, decimal::result_type(name, args), span, |nodes| {
        // Finding the digits of a float costs more than the arithmetic.
        let constants = [0, 1].map(|side| nodes[side].as_constant().and_then(Decimal::from_value));
        let inputs = nodes.clone();
        let node = Node::call(move |row| apply([&*nodes[0].get(row)?, &*nodes[1].get(row)?], &constants, exact, float));
        short_decimals::with_kernel(node, name, &inputs)
    }))
}

/// Divides a sum by the number of its terms.
pub(crate) fn mean(sum: &Value, count: i64) -> Eval<Value> {
    apply([sum, &Value::Int(count)], &[None; 2], quotient, math::divide)
}

/// Returns the decimal that has all digits of a float, or else that float.
pub(crate) fn from_float(number: f64) -> Value {
    Decimal::from_f64(number).map_or(Value::Float(number), Value::from)
}

/// `known` has the operands that have been converted already.
#[inline]
fn apply([a, b]: [&Value; 2], known: &[Option<Decimal>; 2], exact: ExactStep, float: FloatStep) -> Eval<Value> {
    if a.is_null() || b.is_null() {
        return Ok(Value::Null);
    }

    let left = known[0].or_else(|| Decimal::from_value(a));
    let right = known[1].or_else(|| Decimal::from_value(b));
    match left.zip(right).and_then(|(a, b)| exact(a, b)) {
        Some(result) => Ok(result.into()),
        // Adding zero turns -0 into 0.
        None => float(Float::read(&(), a)?, Float::read(&(), b)?).map(|result| from_float(result + 0.0)),
    }
}

/// Returns a rounded result, unless a float would keep more of its digits.
fn precise(result: Eval<Decimal>) -> Option<Decimal> {
    result.ok().filter(|it| it.digits().unsigned_abs() as f64 >= TINY * 10_f64.powi(it.scale().into()))
}

fn product(a: Decimal, b: Decimal) -> Option<Decimal> {
    a.checked_mul(b).or_else(|| precise(decimal::multiply(a, b)))
}

fn quotient(a: Decimal, b: Decimal) -> Option<Decimal> {
    precise(decimal::divide(a, b))
}

fn power(base: Decimal, exponent: Decimal) -> Option<Decimal> {
    let exponent = i32::try_from(exponent.unscaled(0)?).ok()?;
    let estimate = base.to_f64().powi(exponent).abs();

    (TINY..1e38).contains(&estimate).then(|| decimal::power(base, exponent).ok())?
}
