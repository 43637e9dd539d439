//! Exact arithmetic. A result keeps 38 digits: further places are rounded, and a longer whole part is an error.
//!
//! A cast also lets NaN, the infinities and floats beyond 38 digits through. Those stay floats, and so do their results.

use bigdecimal::{BigDecimal, RoundingMode, ToPrimitive as _};
use compact_str::format_compact;
use squall_types::{Decimal, DecimalError, Value};

use super::Builtin;
use super::math::division_by_zero;
use super::param::{Exact, Int};
use super::short_decimals;
use crate::expr::node::{Eval, Node, Operand, nodes_of};
use crate::expr::types::Type;
use crate::{EvalError, SqlError};

const MAX_DIGITS: i64 = Decimal::MAX_DIGITS as i64;
/// The longest text, and the largest exponent, that a cast rounds instead of refusing.
const MAX_PARSED_DIGITS: usize = 1_000;
/// The precision of the steps of a power. An exponent of 32 bits can make the last 10 digits wrong.
const POWER_DIGITS: u64 = 60;
/// Below this magnitude, a decimal has fewer significant digits than a float.
pub(super) const TINY: f64 = 1e-22;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("+", Numeric, |a: Exact, b: Exact| add(a, b)),
    builtin!("-", Numeric, |a: Exact, b: Exact| add(a, -b)),
    builtin!("*", Numeric, |a: Exact, b: Exact| multiply(a, b)),
    builtin!("/", Numeric, |a: Exact, b: Exact| divide(a, b)),
    builtin!("%", Numeric, |a: Exact, b: Exact| remainder(a, b)),
    builtin!("+", Numeric, |a: Exact| a),
    builtin!("-", Numeric, |a: Exact| -a),
    builtin!("mod", Numeric, |a: Exact, b: Exact| remainder(a, b)),
    builtin!("div", Numeric, |a: Exact, b: Exact| divide(add(a, -remainder(a, b)?)?, b)),
    builtin!("abs", Numeric, |a: Exact| a.max(-a)),
    builtin!("sign", Numeric, |a: Exact| Decimal::from(a.digits().signum() as i64)),
    builtin!("floor", Numeric, |a: Exact| floor(a)),
    builtin!("ceil", Numeric, |a: Exact| -floor(-a)?),
    builtin!("ceiling", Numeric, |a: Exact| -floor(-a)?),
    builtin!("round", Numeric, |a: Exact| round(a, 0)),
    builtin!("round", Numeric, |a: Exact, places: Int| round(a, places)),
    builtin!("trunc", Numeric, |a: Exact| a.truncate(0)),
    builtin!("trunc", Numeric, |a: Exact, places: Int| a.truncate(places)),
];

/// Returns `true` for a float that no decimal can stand for.
#[inline]
pub(crate) fn is_beyond(value: &Value) -> bool {
    matches!(value, Value::Float(number) if number.is_nan() || number.abs() >= 1e38 || is_too_small(*number))
}

/// Returns `true` for a float that has digits beyond the 38th place.
#[inline]
pub(crate) fn is_too_small(number: f64) -> bool {
    number.abs() < TINY && Decimal::from_f64(number).is_none()
}

/// Compiles a call to one of [`FUNCTIONS`]. If an argument [is beyond](is_beyond) decimals, it calls the float overload.
pub(super) fn build(exact: &Builtin, args: Vec<Operand>) -> Result<Node, SqlError> {
    let is_twin = |it: &&Builtin| (it.name, it.params.len(), it.result) == (exact.name, args.len(), Type::Float);
    let Some(float) = super::builtins().find(is_twin) else { return (exact.build)(args) };
    let name = exact.name;
    let column = |(index, arg): (usize, &Operand)| Operand { node: Node::Column(index), ..*arg };
    let columns: Vec<_> = args.iter().enumerate().map(column).collect();
    let (exact, float) = ((exact.build)(columns.clone())?, (float.build)(columns)?);
    let inputs = nodes_of(&args);
    let node = Node::call(move |row| {
        let mut values = [Value::Null, Value::Null];
        for (value, arg) in values.iter_mut().zip(&args) {
            *value = arg.node.eval(row)?;
        }
        if values.iter().any(is_beyond) { float.eval(&values) } else { exact.eval(&values) }
    });
    Ok(short_decimals::with_kernel(node, name, &inputs))
}

/// Returns the type of the result of one of [`FUNCTIONS`]. Its scale is fixed where PostgreSQL's would be.
pub(super) fn result_type(name: &str, args: &[Operand]) -> Type {
    let digits = |index: usize| args.get(index).and_then(|arg| arg.ty.digits());
    let whole = digits(0).map_or(Decimal::MAX_DIGITS, |(whole, _)| whole);
    match (name, args, digits(0).zip(digits(1))) {
        ("+" | "-" | "abs", [only], _) => only.ty,
        ("round" | "trunc", [_, places], _) => match places.node.as_constant() {
            Some(Value::Int(places @ ..=MAX_DIGITS)) => Type::decimal(whole + 1, (*places).max(0) as u8),
            _ => Type::Numeric,
        },
        ("div", ..) => Type::decimal(Decimal::MAX_DIGITS, 0),
        (_, [_], _) => Type::decimal(whole + 1, 0),
        ("+" | "-", _, Some((a, b))) => Type::decimal(a.0.max(b.0) + 1, a.1.max(b.1)),
        ("%" | "mod", _, Some((a, b))) => Type::decimal(a.0.min(b.0), a.1.max(b.1)),
        ("*", _, Some((a, b))) => Type::decimal(a.0 + b.0, a.1 + b.1),
        _ => Type::Numeric,
    }
}

pub(crate) fn overflow() -> EvalError {
    EvalError::new("decimal out of range: the number needs more than 38 digits")
}

fn big(number: Decimal) -> BigDecimal {
    BigDecimal::new(number.digits().into(), number.scale().into())
}

/// Rounds to the places that 38 digits leave.
fn fit(number: &BigDecimal) -> Eval<Decimal> {
    let whole = (number.digits().cast_signed() - number.fractional_digit_count()).max(0);
    let places = u32::try_from(MAX_DIGITS - whole).map_err(|_| overflow())?;
    let (digits, _) = number.with_scale_round(places.into(), RoundingMode::HalfUp).into_bigint_and_exponent();
    digits.to_i128().and_then(|digits| Decimal::new(digits, places)).ok_or_else(overflow)
}

#[inline]
pub(crate) fn add(a: Decimal, b: Decimal) -> Eval<Decimal> {
    a.checked_add(b).map_or_else(|| fit(&(big(a) + big(b))), Ok)
}

#[inline]
pub(super) fn multiply(a: Decimal, b: Decimal) -> Eval<Decimal> {
    a.checked_mul(b).map_or_else(|| fit(&(big(a) * big(b))), Ok)
}

/// Raises a number other than zero to a whole power. The caller checks that the result is near the range of decimals.
pub(super) fn power(base: Decimal, exponent: i32) -> Eval<Decimal> {
    let count = exponent.unsigned_abs();
    let short = base.digits().checked_pow(count).zip(count.checked_mul(base.scale().into()));
    if let Some(result) = short.filter(|_| exponent >= 0).and_then(|(digits, scale)| Decimal::new(digits, scale)) {
        return Ok(result);
    }

    let mut result = BigDecimal::from(1);
    for bit in (0..u32::BITS - count.leading_zeros()).rev() {
        result = result.square().with_prec(POWER_DIGITS);
        if (count >> bit) & 1 == 1 {
            result *= big(base);
        }
    }
    fit(&if exponent < 0 { BigDecimal::from(1) / result } else { result })
}

/// Adds numbers of any length, each given as its digits and its scale, and rounds only the result.
pub(crate) fn sum(terms: impl Iterator<Item = (i128, i64)>) -> Eval<Decimal> {
    fit(&terms.map(|(digits, scale)| BigDecimal::new(digits.into(), scale)).sum())
}

pub(crate) fn round(number: Decimal, places: i64) -> Eval<Decimal> {
    number.round(places).ok_or_else(overflow)
}

fn floor(number: Decimal) -> Eval<Decimal> {
    let whole = number.truncate(0);
    if whole > number { add(whole, Decimal::from(-1)) } else { Ok(whole) }
}

/// Returns the position and the value of a number's first digit in base 10,000.
fn first_group(number: Decimal) -> (i64, u128) {
    let (digits, scale) = (number.digits().unsigned_abs(), i64::from(number.scale()));
    let position = digits.checked_ilog10().map_or(0, |log| (i64::from(log) - scale).div_euclid(4));
    let shift = scale + 4 * position;
    let unit = 10u128.pow(shift.unsigned_abs() as u32);
    (position, if shift >= 0 { digits / unit } else { digits * unit })
}

/// Divides with as many places as PostgreSQL chooses, which gives at least 16 significant digits.
pub(crate) fn divide(a: Decimal, b: Decimal) -> Eval<Decimal> {
    if b.digits() == 0 {
        return Err(division_by_zero());
    }
    let (first_a, first_b) = (first_group(a), first_group(b));
    let position = first_a.0 - first_b.0 - i64::from(first_a.1 <= first_b.1);
    let places = (16 - 4 * position).clamp(a.scale().max(b.scale()).into(), MAX_DIGITS) as u8;
    let quick = a.unscaled(places + b.scale()).and_then(|dividend| {
        let is_half = (dividend % b.digits()).unsigned_abs() * 2 >= b.digits().unsigned_abs();
        let away = i128::from(is_half) * dividend.signum() * b.digits().signum();
        Decimal::new(dividend / b.digits() + away, places.into())
    });
    quick.map_or_else(|| fit(&(big(a) / big(b)).with_scale_round(places.into(), RoundingMode::HalfUp)), Ok)
}

fn remainder(a: Decimal, b: Decimal) -> Eval<Decimal> {
    let scale = a.scale().max(b.scale());
    match a.unscaled(scale).zip(b.unscaled(scale)) {
        _ if b.digits() == 0 => Err(division_by_zero()),
        Some((a, b)) => Decimal::new(a % b, scale.into()).ok_or_else(overflow),
        None => fit(&(big(a) % big(b))),
    }
}

/// Parses a number, and rounds places beyond its 38th digit.
pub(crate) fn parse(text: &str) -> Eval<Decimal> {
    match text.parse() {
        Ok(number) => Ok(number),
        Err(DecimalError::TooLong) => {
            let number = (text.len() <= MAX_PARSED_DIGITS).then_some(text).and_then(|text| text.parse().ok());
            let is_moderate = |it: &BigDecimal| it.fractional_digit_count().unsigned_abs() <= MAX_PARSED_DIGITS as u64;
            fit(&number.filter(is_moderate).ok_or_else(overflow)?)
        }
        Err(_) => Err(EvalError::invalid("decimal", text)),
    }
}

/// Converts the first 15 significant digits of a float, as PostgreSQL does.
pub(crate) fn from_float(number: f64) -> Value {
    match Decimal::from_f64(number) {
        Some(exact) if exact.digits().unsigned_abs() < 10u128.pow(15) => exact.into(),
        _ => parse(&format_compact!("{number:.14e}")).map_or(Value::Float(number), Value::from),
    }
}
