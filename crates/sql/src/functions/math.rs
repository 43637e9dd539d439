//! Arithmetic and mathematical functions. Overflow is an error, as in PostgreSQL.

use std::f64::consts::PI;

use compact_str::format_compact;
use squall_types::Value;

use super::Builtin;
use super::param::{Float, Int};
use crate::EvalError;
use crate::expr::node::{Eval, Node};
use crate::expr::types::Type;

pub(super) const OPERATORS: &[Builtin] = &[
    looped!("+", Int, |a: Int, b: Int| int(a.checked_add(b))),
    looped!("-", Int, |a: Int, b: Int| int(a.checked_sub(b))),
    looped!("*", Int, |a: Int, b: Int| int(a.checked_mul(b))),
    looped!("/", Int, |a: Int, b: Int| divide_ints(a, b)),
    looped!("%", Int, |a: Int, b: Int| int_remainder(a, b)),
    builtin!("+", Int, |a: Int| a),
    looped!("-", Int, |a: Int| int(a.checked_neg())),
    looped!("+", Float, |a: Float, b: Float| no_overflow(a + b, a, b)),
    looped!("-", Float, |a: Float, b: Float| no_overflow(a - b, a, b)),
    looped!("*", Float, |a: Float, b: Float| in_range(a * b, a, b)),
    looped!("/", Float, |a: Float, b: Float| divide(a, b)),
    looped!("%", Float, |a: Float, b: Float| remainder(a, b)),
    builtin!("^", Float, |a: Float, b: Float| power(a, b)),
    builtin!("+", Float, |a: Float| a),
    looped!("-", Float, |a: Float| -a),
    builtin!("&", Int, |a: Int, b: Int| a & b),
    builtin!("|", Int, |a: Int, b: Int| a | b),
    builtin!("#", Int, |a: Int, b: Int| a ^ b),
    builtin!("~", Int, |a: Int| !a),
    builtin!("<<", Int, |a: Int, b: Int| a.wrapping_shl(b as u32)),
    builtin!(">>", Int, |a: Int, b: Int| a.wrapping_shr(b as u32)),
];

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("nanvl", Float, |x: Float, other: Float| if x.is_nan() { other } else { x }),
    looped!("abs", Int, |a: Int| int(a.checked_abs())),
    looped!("abs", Float, |a: Float| a.abs()),
    builtin!("sign", Float, |a: Float| f64::from(i8::from(a > 0.0) - i8::from(a < 0.0))),
    looped!("mod", Int, |a: Int, b: Int| int_remainder(a, b)),
    looped!("mod", Float, |a: Float, b: Float| remainder(a, b)),
    builtin!("div", Int, |a: Int, b: Int| divide_ints(a, b)),
    looped!("ceil", Float, |a: Float| a.ceil()),
    builtin!("ceiling", Float, |a: Float| a.ceil()),
    looped!("floor", Float, |a: Float| a.floor()),
    looped!("round", Float, |a: Float| a.round_ties_even()),
    looped!("round", Float, |a: Float, places: Int| round_decimal(a, places, true)),
    builtin!("trunc", Float, |a: Float| a.trunc()),
    builtin!("trunc", Float, |a: Float, places: Int| round_decimal(a, places, false)),
    builtin!("power", Float, |a: Float, b: Float| power(a, b)),
    builtin!("pow", Float, |a: Float, b: Float| power(a, b)),
    builtin!("sqrt", Float, |a: Float| defined("sqrt", a, f64::sqrt)),
    builtin!("cbrt", Float, |a: Float| a.cbrt()),
    builtin!("exp", Float, |a: Float| in_range(a.exp(), a, 1.0)),
    builtin!("ln", Float, |a: Float| defined("ln", a, f64::ln)),
    builtin!("log", Float, |a: Float| defined("log", a, f64::log10)),
    builtin!("log10", Float, |a: Float| defined("log10", a, f64::log10)),
    builtin!("log", Float, |base: Float, a: Float| {
        divide(defined("log", a, f64::log2)?, defined("log", base, f64::log2)?)
    }),
    builtin!("sin", Float, |a: Float| defined("sin", a, f64::sin)),
    builtin!("cos", Float, |a: Float| defined("cos", a, f64::cos)),
    builtin!("tan", Float, |a: Float| defined("tan", a, f64::tan)),
    builtin!("asin", Float, |a: Float| defined("asin", a, f64::asin)),
    builtin!("acos", Float, |a: Float| defined("acos", a, f64::acos)),
    builtin!("atan", Float, |a: Float| a.atan()),
    builtin!("atan2", Float, |y: Float, x: Float| y.atan2(x)),
    builtin!("degrees", Float, |a: Float| divide(a, PI / 180.0)),
    builtin!("radians", Float, |a: Float| in_range(a * (PI / 180.0), a, 1.0)),
    Builtin { name: "pi", params: &[], result: Type::Float, build: |_| Ok(Node::Constant(Value::Float(PI))) },
];

pub(crate) fn int_overflow() -> EvalError {
    EvalError::new("int out of range")
}

pub(crate) fn float_range() -> EvalError {
    EvalError::new("float out of range")
}

pub(super) fn division_by_zero() -> EvalError {
    EvalError::new("division by zero")
}

#[inline]
fn int(result: Option<i64>) -> Eval<i64> {
    result.ok_or_else(int_overflow)
}

/// Converts a float that has no fraction.
pub(crate) fn to_int(whole: f64) -> Eval<i64> {
    int((i64::MIN as f64..-(i64::MIN as f64)).contains(&whole).then_some(whole as i64))
}

fn divide_ints(a: i64, b: i64) -> Eval<i64> {
    if b == 0 { Err(division_by_zero()) } else { int(a.checked_div(b)) }
}

fn int_remainder(a: i64, b: i64) -> Eval<i64> {
    if b == 0 { Err(division_by_zero()) } else { Ok(a.wrapping_rem(b)) }
}

#[inline]
pub(super) fn no_overflow(result: f64, a: f64, b: f64) -> Eval<f64> {
    if result.is_infinite() && a.is_finite() && b.is_finite() { Err(float_range()) } else { Ok(result) }
}

/// Fails if a product, quotient or power of `a` and `b` overflowed, or underflowed to zero.
#[inline]
pub(super) fn in_range(result: f64, a: f64, b: f64) -> Eval<f64> {
    if result == 0.0 && a != 0.0 && b != 0.0 && a.is_finite() && b.is_finite() {
        return Err(float_range());
    }
    no_overflow(result, a, b)
}

pub(super) fn divide(a: f64, b: f64) -> Eval<f64> {
    if b == 0.0 && !a.is_nan() { Err(division_by_zero()) } else { in_range(a / b, a, b) }
}

fn remainder(a: f64, b: f64) -> Eval<f64> {
    if b == 0.0 && !a.is_nan() { Err(division_by_zero()) } else { Ok(a % b) }
}

pub(super) fn power(a: f64, b: f64) -> Eval<f64> {
    if !b.is_nan() && (a == 0.0 && b < 0.0 || a < 0.0 && b.floor() != b) {
        return Err(EvalError::new(format!("power({a:?}, {b:?}) is undefined")));
    }
    in_range(a.powf(b), a, b)
}

/// Applies a function, and fails if `a` is outside its domain.
fn defined(name: &str, a: f64, function: impl Fn(f64) -> f64) -> Eval<f64> {
    let result = function(a);
    if result.is_nan() && !a.is_nan() || result == f64::NEG_INFINITY {
        return Err(EvalError::new(format!("{name}({a:?}) is undefined")));
    }
    Ok(result)
}

/// Rounds half away from zero, or truncates, to `places` decimal places.
///
/// Works on the first 15 significant decimal digits, like PostgreSQL's cast to `numeric`. So 2.675 rounds to 2.68
/// although the nearest float is slightly smaller.
fn round_decimal(number: f64, places: i64, round: bool) -> Eval<f64> {
    if !number.is_finite() {
        return Ok(number);
    }
    if (0..=15).contains(&places) {
        let scale = 10i64.pow(places as u32) as f64;
        let scaled = number * scale;
        let fraction = scaled.abs().fract();
        let margin = if round { (fraction - 0.5).abs() } else { fraction.min(1.0 - fraction) };
        // Far from a boundary, the decimal digits cannot change the result. Adding zero turns -0 into 0.
        if scaled.abs() < 1e9 && margin > 1e-4 {
            return Ok(if round { scaled.round() } else { scaled.trunc() } / scale + 0.0);
        }
    }
    let text = format_compact!("{:.14e}", number.abs());
    let (mantissa, exponent) = text.split_once('e').ok_or_else(float_range)?;
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    let exponent = exponent.parse::<i64>().map_err(|_| float_range())? - 14;
    let dropped = (-places.clamp(-1000, 1000) - exponent).clamp(0, 16);
    let unit = 10i64.pow(dropped as u32);
    let kept = (digits + if round { unit / 2 } else { 0 }) / unit;
    let result: f64 = format_compact!("{kept}e{}", exponent + dropped).parse().map_err(|_| float_range())?;
    no_overflow(result.copysign(number) + 0.0, number, 0.0)
}
