//! Flink's arithmetic. Ints wrap around, floats follow IEEE 754, and a decimal that does not fit its type is NULL.

use std::cmp::Ordering;
use std::fmt::LowerExp;
use std::str::FromStr;

use bigdecimal::{BigDecimal, RoundingMode, ToPrimitive as _};
use compact_str::{CompactString, format_compact};
use squall_types::{Decimal, Value};

use super::types::{Kind, Narrow, Typed};
use super::{Call, Compiled, invalid_in_flink, strict};
use crate::EvalError;
use crate::expr::coerce::unify;
use crate::expr::node::{Eval, Node, combine};
use crate::expr::order::total_order;
use crate::expr::types::Type;
use crate::functions::Builtin;
use crate::functions::math::division_by_zero;
use crate::functions::param::{Exact, Float, Int, Param as _};

/// The significant digits of a quotient, before it is rounded to its type.
const QUOTIENT_DIGITS: std::num::NonZeroU64 = std::num::NonZeroU64::new(38).expect("it is not zero");
/// No float has digits this far from the point.
const MAX_PLACES: i64 = 400;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("power", Float, |a: Float, b: Float| if b.is_finite() || a.abs() != 1.0 { a.powf(b) } else { f64::NAN }),
    builtin!("sqrt", Float, |a: Float| a.powf(0.5)),
    builtin!("exp", Float, |a: Float| a.exp()),
    builtin!("ln", Float, |a: Float| a.ln()),
    builtin!("log", Float, |a: Float| a.ln()),
    builtin!("log", Float, |base: Float, a: Float| a.ln() / base.ln()),
    builtin!("log2", Float, |a: Float| a.ln() / std::f64::consts::LN_2),
    builtin!("log10", Float, |a: Float| a.log10()),
    builtin!("sin", Float, |a: Float| a.sin()),
    builtin!("cos", Float, |a: Float| a.cos()),
    builtin!("tan", Float, |a: Float| a.tan()),
    builtin!("cot", Float, |a: Float| 1.0 / a.tan()),
    builtin!("asin", Float, |a: Float| a.asin()),
    builtin!("acos", Float, |a: Float| a.acos()),
    builtin!("atan", Float, |a: Float| a.atan()),
    builtin!("atan2", Float, |y: Float, x: Float| y.atan2(x)),
    builtin!("sinh", Float, |a: Float| a.sinh()),
    builtin!("cosh", Float, |a: Float| a.cosh()),
    builtin!("tanh", Float, |a: Float| a.tanh()),
    builtin!("degrees", Float, |a: Float| a.to_degrees()),
    builtin!("radians", Float, |a: Float| a.to_radians()),
];

/// Keeps the lowest `bits` of an int, with their sign.
#[inline]
pub(super) fn wrap(number: i64, bits: u8) -> i64 {
    number << (64 - bits) >> (64 - bits)
}

/// Returns the double that [stands for](Narrow::Real) a float of 32 bits.
pub(super) fn real(number: f32) -> Value {
    Value::Float(format_compact!("{number:e}").parse().unwrap_or(f64::NAN))
}

/// Reads a number of any type as a double.
#[inline]
pub(super) fn double(value: &Value, kind: Kind) -> Eval<f64> {
    let number = Float::read(&(), value)?;
    Ok(if kind == Kind::Real { f64::from(number as f32) } else { number })
}

pub(super) fn big(number: Decimal) -> BigDecimal {
    BigDecimal::new(number.digits().into(), number.scale().into())
}

/// Returns the decimal with a double's shortest digits.
pub(super) fn shortest(number: f64) -> Eval<BigDecimal> {
    format_compact!("{number:e}").parse().map_err(|_| EvalError::new(format!("{number} has no decimal digits")))
}

/// Rounds a number to a decimal type. Returns NULL if it does not fit.
pub(super) fn fit(number: &BigDecimal, precision: u8, scale: u8) -> Value {
    let (digits, _) = number.with_scale_round(scale.into(), RoundingMode::HalfUp).into_bigint_and_exponent();
    fit_exact(digits.to_i128().and_then(|digits| Decimal::new(digits, scale.into())), precision, scale)
}

/// Flink writes a decimal that has overflowed by rounding as NULL, but computes with its value.
pub(super) fn unless_overflowed(rounded: Value) -> Eval<Value> {
    if rounded.is_null() { Err(invalid_in_flink("a decimal that overflows by rounding")) } else { Ok(rounded) }
}

/// Like [`fit`], for a number that needs no allocation.
pub(super) fn fit_exact(number: Option<Decimal>, precision: u8, scale: u8) -> Value {
    number.and_then(|it| it.round(scale.into())).filter(|it| it.fits(precision, scale)).map_or(Value::Null, Value::from)
}

/// Returns a float's shortest digits, with an exponent. Of two that are equally close, Java takes the even one.
fn even_digits<F: LowerExp + FromStr + PartialEq>(number: F) -> CompactString {
    let shortest = format_compact!("{number:e}");
    let places = shortest.split_once('.').and_then(|(_, rest)| rest.find('e')).unwrap_or_default();

    let rounded = format_compact!("{number:.places$e}");
    if rounded.parse::<F>().is_ok_and(|parsed| parsed == number) { rounded } else { shortest }
}

/// Writes a float as Java does.
pub(super) fn float_text<F: LowerExp + FromStr + PartialEq>(number: F) -> CompactString {
    let scientific = even_digits(number);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.replace("inf", "Infinity").into();
    };
    let with_point = |text: &str| format_compact!("{text}{}", if text.contains('.') { "" } else { ".0" });

    match (exponent.parse::<i32>(), scientific.parse::<f64>()) {
        (Ok(-3..7), Ok(number)) => with_point(&format_compact!("{number}")),
        _ => format_compact!("{}E{exponent}", with_point(mantissa)),
    }
}

/// Reads a double as Java does, which allows a suffix such as `d`.
pub(super) fn float_digits(text: &str) -> Option<&str> {
    let text = text.trim_matches(|letter| letter <= ' ');
    if matches!(text.strip_prefix(['+', '-']).unwrap_or(text), "NaN" | "Infinity") {
        return Some(text);
    }

    let digits = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    (is_plain && digits.parse::<f64>().is_ok()).then_some(digits)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Operation {
    fn named(name: &str) -> Self {
        match name {
            "+" => Self::Add,
            "-" => Self::Subtract,
            "*" => Self::Multiply,
            "/" => Self::Divide,
            _ => Self::Remainder,
        }
    }

    fn result(self, left: Kind, right: Kind) -> Option<Kind> {
        let common = left.first_common(right)?;
        let (Kind::Decimal(..), Some((a, b))) = (common, left.digits().zip(right.digits())) else {
            return Some(if self == Self::Remainder && matches!(common, Kind::Int(_)) { right } else { common });
        };

        let whole = [a.0 - a.1, b.0 - b.1];
        Some(match self {
            Self::Add | Self::Subtract => Kind::decimal(whole[0].max(whole[1]) + 1, a.1.max(b.1)),
            Self::Multiply => Kind::decimal(whole[0] + whole[1] + 1, a.1 + b.1),
            Self::Divide => Kind::decimal(whole[0] + b.1, (a.1 + b.0 + 1).max(6)),
            Self::Remainder if a.1 == 0 && b.1 == 0 => right,
            Self::Remainder => Kind::decimal(whole[0].min(whole[1]), a.1.max(b.1)),
        })
    }

    #[inline]
    fn of_ints(self, a: i64, b: i64) -> Eval<i64> {
        Ok(match self {
            Self::Add => a.wrapping_add(b),
            Self::Subtract => a.wrapping_sub(b),
            Self::Multiply => a.wrapping_mul(b),
            Self::Divide | Self::Remainder if b == 0 => return Err(division_by_zero()),
            Self::Divide => a.wrapping_div(b),
            Self::Remainder => a.wrapping_rem(b),
        })
    }

    #[inline]
    fn of_doubles(self, a: f64, b: f64) -> f64 {
        match self {
            Self::Add => a + b,
            Self::Subtract => a - b,
            Self::Multiply => a * b,
            Self::Divide => a / b,
            Self::Remainder => a % b,
        }
    }

    fn of_decimals(self, a: Decimal, b: Decimal, precision: u8, scale: u8) -> Eval<Value> {
        let exact = match self {
            Self::Add => a.checked_add(b),
            Self::Subtract => a.checked_add(-b),
            Self::Multiply => a.checked_mul(b),
            Self::Divide | Self::Remainder if b.digits() == 0 => return Err(division_by_zero()),
            Self::Divide | Self::Remainder => None,
        };
        if exact.is_some() {
            return Ok(fit_exact(exact, precision, scale));
        }

        let result = match self {
            Self::Add => big(a) + big(b),
            Self::Subtract => big(a) - big(b),
            Self::Multiply => big(a) * big(b),
            Self::Divide => (big(a) / big(b)).with_precision_round(QUOTIENT_DIGITS, RoundingMode::HalfUp),
            Self::Remainder => big(a) % big(b),
        };
        Ok(fit(&result, precision, scale))
    }
}

/// Compiles `+`, `-`, `*`, `/`, `%` and `mod` on numbers.
pub(super) fn arithmetic(call: &Call<'_>) -> Compiled {
    let [left, right] = match call.kinds()[..] {
        [Some(only)] if only.is_number() => return signed(call),
        [Some(left), Some(right)] => [left, right],
        _ => return Ok(None),
    };
    let operation = Operation::named(call.name);
    let Some(result) = operation.result(left, right) else { return Ok(None) };

    Ok(Some(strict(call, result, move |[a, b]| match (result, left, right) {
        (Kind::Int(bits), Kind::Int(_), _) => {
            Ok(Value::Int(wrap(operation.of_ints(Int::read(&(), a)?, Int::read(&(), b)?)?, bits)))
        }
        (Kind::Int(_), ..) => {
            // Flink keeps 64 bits of the decimal.
            Ok(Value::Int(operation.of_ints(Exact::read(&(), a)?.truncate(0).digits() as i64, Int::read(&(), b)?)?))
        }
        (Kind::Decimal(precision, scale), ..) => {
            operation.of_decimals(Exact::read(&(), a)?, Exact::read(&(), b)?, precision, scale)
        }
        // A double has more than twice the digits, so rounding its result again gives that of floats.
        (Kind::Real, ..) => Ok(real(operation.of_doubles(double(a, result)?, double(b, result)?) as f32)),
        _ => Ok(Value::Float(operation.of_doubles(double(a, left)?, double(b, right)?))),
    })))
}

/// Compiles the functions of one number whose result has its type: a sign, `abs` and `sign`.
pub(super) fn signed(call: &Call<'_>) -> Compiled {
    let [Some(kind)] = call.kinds()[..] else { return Ok(None) };
    if !kind.is_number() {
        return Ok(None);
    }

    type Functions = (fn(i64) -> i64, fn(f64) -> f64, fn(Decimal) -> Decimal);
    let (of_int, of_float, of_decimal): Functions = match call.name {
        "+" => return Ok(Some(call.args[0].clone())),
        "-" => (i64::wrapping_neg, |it| -it, |it| -it),
        "abs" => (i64::wrapping_abs, f64::abs, |it| it.max(-it)),
        _ => (i64::signum, |it| if it == 0.0 { it } else { it.signum() }, |it| (it.digits().signum() as i64).into()),
    };

    Ok(Some(strict(call, kind, move |[number]| {
        Ok(match kind {
            Kind::Int(bits) => Value::Int(wrap(of_int(Int::read(&(), number)?), bits)),
            Kind::Decimal(..) => of_decimal(Exact::read(&(), number)?).into(),
            _ => Value::Float(of_float(Float::read(&(), number)?)),
        })
    })))
}

/// Compiles `ceil` and `floor` of a number.
pub(super) fn whole(call: &Call<'_>) -> Compiled {
    let is_floor = call.name == "floor";

    Ok(match call.kinds()[..] {
        [Some(Kind::Int(_))] => Some(call.args[0].clone()),
        [Some(Kind::Decimal(precision, _))] => Some(strict(call, Kind::Decimal(precision, 0), move |[number]| {
            let mode = if is_floor { RoundingMode::Floor } else { RoundingMode::Ceiling };
            Ok(fit(&big(Exact::read(&(), number)?).with_scale_round(0, mode), precision, 0))
        })),
        [Some(kind @ (Kind::Real | Kind::Double))] => Some(strict(call, kind, move |[number]| {
            let number = Float::read(&(), number)?;
            Ok(Value::Float(if is_floor { number.floor() } else { number.ceil() }))
        })),
        _ => None,
    })
}

/// Compiles `round`, which rounds half away from zero, and `truncate`.
pub(super) fn round(call: &Call<'_>) -> Compiled {
    let mut call = call.clone();
    if call.args.len() == 1 {
        call.args.push(call.constant(0, Type::Int));
    }
    let [Some(kind), Some(Kind::Int(_))] = call.kinds()[..] else { return Ok(None) };
    let mode = if call.name == "round" { RoundingMode::HalfUp } else { RoundingMode::Down };

    let result = match (kind, call.args[1].operand.node.as_constant().and_then(Value::as_i64)) {
        (Kind::Decimal(precision, scale), Some(places)) if places < scale.into() => {
            let kept = places.max(0) as u8;
            Kind::Decimal((precision - scale + 1 + kept).min(Decimal::MAX_DIGITS), kept)
        }
        // Each of Flink's values then has its own scale, which shows in its text.
        (Kind::Decimal(..), _) if call.args[1].operand.node.as_constant().is_none() => {
            let error = super::refuse(&format!("{}(decimal, column)", call.name), call.span);
            return Err(error.help("give a constant number of places, or cast the decimal to `DOUBLE`"));
        }
        _ if kind.is_number() => kind,
        _ => return Ok(None),
    };

    Ok(Some(strict(&call, result, move |[number, places]| {
        let places = Int::read(&(), places)?.clamp(-MAX_PLACES, MAX_PLACES);
        let exact = match kind {
            Kind::Real | Kind::Double => shortest(double(number, kind)?)?,
            _ => big(Exact::read(&(), number)?),
        };
        let rounded =
            if places < exact.fractional_digit_count() { exact.with_scale_round(places, mode) } else { exact };

        let (digits, scale) = rounded.as_bigint_and_exponent();
        let float = || format_compact!("{digits}e{}", -scale).parse::<f64>().unwrap_or(f64::NAN);
        Ok(match result {
            Kind::Int(bits) => Value::Int(wrap(rounded.to_i128().unwrap_or(0) as i64, bits)),
            Kind::Decimal(precision, scale) => unless_overflowed(fit(&rounded, precision, scale))?,
            Kind::Real => real(float() as f32),
            _ => Value::Float(float()),
        })
    })))
}

fn comparison(operator: &str) -> fn(Option<Ordering>) -> bool {
    match operator {
        "=" => |it| it.is_some_and(Ordering::is_eq),
        "<" => |it| it.is_some_and(Ordering::is_lt),
        "<=" => |it| it.is_some_and(Ordering::is_le),
        ">" => |it| it.is_some_and(Ordering::is_gt),
        ">=" => |it| it.is_some_and(Ordering::is_ge),
        _ => |it| it.is_none_or(Ordering::is_ne),
    }
}

fn compare_rounded(call: &Call<'_>, scale: u8) -> Typed {
    let holds = comparison(call.name);
    strict(call, Kind::Bool, move |[a, b]| {
        let rounded = |value| Exact::read(&(), value).map(|number| number.round(scale.into()));
        Ok(Value::Bool(holds(Some(rounded(a)?.cmp(&rounded(b)?)))))
    })
}

/// Compiles a comparison of floats or of long decimals. NaN is neither less than, equal to nor greater than a number.
pub(super) fn compare(call: &Call<'_>) -> Compiled {
    let [Some(left), Some(right)] = call.kinds()[..] else { return Ok(None) };
    // Flink casts both sides of an equality to one type, which can have fewer digits than one of them.
    let is_equality = matches!(call.name, "=" | "<>");
    let has_more_places = |scale| [left, right].iter().any(|it| it.digits().is_some_and(|digits| digits.1 > scale));

    let kinds = match if is_equality { left.first_common(right) } else { left.common(right) } {
        Some(Kind::Real) => [Kind::Real; 2],
        Some(Kind::Double) => [left, right],
        Some(Kind::Decimal(_, scale)) if is_equality && has_more_places(scale) => {
            return Ok(Some(compare_rounded(call, scale)));
        }
        _ => return Ok(None),
    };

    let holds = comparison(call.name);

    // In an order with a decimal, NaN is the greatest number, and -0 is below 0.
    let is_total = !is_equality && kinds.iter().any(|kind| matches!(kind, Kind::Decimal(..)));
    let positive_nan = |number: f64| if number.is_nan() { f64::NAN } else { number };

    Ok(Some(strict(call, Kind::Bool, move |[a, b]| {
        let a = positive_nan(double(a, kinds[0])?);
        let b = positive_nan(double(b, kinds[1])?);
        Ok(Value::Bool(holds(if is_total { Some(a.total_cmp(&b)) } else { a.partial_cmp(&b) })))
    })))
}

/// Compiles `IN` for floats of one type. NaN equals no item.
pub(super) fn is_listed(call: &Call<'_>) -> Compiled {
    let is_float = |arg: &Typed| arg.operand.ty == Type::Float;
    if !call.args.iter().all(is_float) {
        return Ok(None);
    }

    let operand = combine(call.operands(), Type::Bool, call.span, |nodes| {
        Node::call(move |row| {
            let Some(tested) = nodes[0].get(row)?.as_f64() else { return Ok(Value::Null) };
            let mut result = Value::Bool(false);

            for node in &nodes[1..] {
                match node.get(row)?.as_f64() {
                    Some(item) if item.partial_cmp(&tested).is_some_and(Ordering::is_eq) => return Ok(true.into()),
                    Some(_) => {}
                    None => result = Value::Null,
                }
            }
            Ok(result)
        })
    });
    Ok(Some(operand.into()))
}

/// Compiles `greatest` and `least`, which are NULL if any argument is.
pub(super) fn extreme(call: &Call<'_>) -> Compiled {
    let mut args = call.args.clone();
    let narrow = super::cast::to_common(&mut args, Kind::common)?;
    let mut operands = Vec::from_iter(args.into_iter().map(|arg| arg.operand));
    let ty = unify(&mut operands, call.name)?;
    if operands.is_empty() || ty == Type::Json {
        return Ok(None);
    }

    let better = if call.name == "greatest" { Ordering::Greater } else { Ordering::Less };
    let operand = combine(operands, ty, call.span, |nodes| {
        Node::call(move |row| {
            let mut best = Value::Null;
            for node in &nodes {
                let value = node.eval(row)?;
                if value.is_null() {
                    return Ok(value);
                }
                if best.is_null() || signed_order(&value, &best) == better {
                    best = value;
                }
            }
            Ok(best)
        })
    });
    Ok(Some(Typed { operand, narrow }))
}

/// Orders values with -0 below 0.
fn signed_order(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) if !a.is_nan() && !b.is_nan() => a.total_cmp(b),
        _ => total_order(a, b),
    }
}

/// Compiles the quotient of a sum that has not wrapped around and its count.
pub(super) fn average(call: &Call<'_>) -> Compiled {
    let [Some(kind), Some(Kind::Int(_))] = call.kinds()[..] else { return Ok(None) };
    let result = if let Kind::Decimal(precision, scale) = kind { Kind::Decimal(precision, scale.max(6)) } else { kind };

    Ok(Some(strict(call, result, move |[sum, count]| {
        let count = Int::read(&(), count)?;
        Ok(match result {
            Kind::Int(_) => Value::Int(Operation::Divide.of_ints(Int::read(&(), sum)?, count)?),
            Kind::Decimal(precision, scale) => {
                Operation::Divide.of_decimals(Exact::read(&(), sum)?, count.into(), precision, scale)?
            }
            Kind::Real => real((Float::read(&(), sum)? / count as f64) as f32),
            _ => Value::Float(Float::read(&(), sum)? / count as f64),
        })
    })))
}

/// Gives the exact sum of a column the type of that column.
pub(crate) fn sum(total: Typed) -> Typed {
    let operand = match total.narrow {
        Narrow::Bits(bits) => total.operand.map(Type::Int, move |sum| Ok(Value::Int(wrap(Int::read(&(), sum)?, bits)))),
        Narrow::Real => total.operand.map(Type::Float, |sum| Ok(real(Float::read(&(), sum)? as f32))),
        _ => total.operand,
    };
    Typed { operand, ..total }
}
