//! Flink's casts, and its text for each type.

use bigdecimal::BigDecimal;
use compact_str::{CompactString, ToCompactString as _, format_compact};
use sqlparser::tokenizer::Span;
use squall_types::{DataType, Decimal, Shape, Timestamp, Value};

use super::number::{self, double, fit, fit_exact, float_digits, float_text, real, wrap};
use super::types::{Kind, Narrow, Typed};
use super::{invalid_in_flink, time};
use crate::expr::node::{Eval, Operand, mismatch};
use crate::expr::types::Type;
use crate::functions::calendar::{self, DAY};
use crate::functions::param::{Bool, Bytes, Exact, Int, IntoValue as _, List, Param as _, Text, Time, check_size};
use crate::{EvalError, SqlError};

/// The longest text of a decimal, and its largest exponent. They bound the cost of rounding.
const MAX_DECIMAL_TEXT: usize = 1_000;

/// The white space that may surround a decimal.
const SPACES: [char; 3] = [' ', '\t', '\n'];

type Conversion = Box<dyn Fn(&Value) -> Eval<Value> + Send + Sync>;

/// Compiles a literal. One with a point is a decimal, and one with an exponent a double.
pub(crate) fn literal(digits: &str, span: Span) -> Option<Typed> {
    let (value, kind) = if digits.contains(['e', 'E']) {
        (Value::Float(digits.parse().ok()?), Kind::Double)
    } else if let Ok(number) = digits.parse::<i64>() {
        (Value::Int(number), Kind::Int(if i32::try_from(number).is_ok() { 32 } else { 64 }))
    } else {
        let (_, fraction) = digits.split_once('.').unwrap_or_default();
        let precision = u8::try_from(digits.bytes().filter(u8::is_ascii_digit).count()).ok()?;
        let kind = Kind::Decimal(precision.min(Decimal::MAX_DIGITS), u8::try_from(fraction.len()).ok()?);
        (digits.parse::<Decimal>().ok().filter(|_| fraction.len() <= 38)?.into(), kind)
    };

    Some(Typed { operand: Operand::constant(value, kind.ty(), span), narrow: kind.narrow() })
}

/// Converts values of which one is chosen to their common type if they are numbers. Returns the description of that type.
pub(crate) fn to_common(values: &mut [Typed], common: fn(Kind, Kind) -> Option<Kind>) -> Result<Narrow, SqlError> {
    let typed = || values.iter().filter(|value| value.operand.ty != Type::Unknown);
    let kinds = typed().map(|value| value.kind().filter(|kind| kind.is_number()));

    let Some(common) = kinds.reduce(|a, b| common(a?, b?)).flatten() else {
        let narrows = typed().filter(|value| value.operand.ty != Type::Date).map(|value| value.narrow);
        return Ok(narrows.reduce(Narrow::common).unwrap_or_default().stored());
    };

    for value in values.iter_mut().filter(|value| value.operand.ty != Type::Unknown) {
        if let Some(converted) = cast(value, None, common, false)? {
            *value = converted;
        }
    }
    Ok(common.narrow())
}

/// Compiles a cast, or returns `None` if Flink has none between these types. `nested` is the operand's nested type.
pub(crate) fn cast(
    value: &Typed,
    nested: Option<DataType>,
    to: Kind,
    lenient: bool,
) -> Result<Option<Typed>, SqlError> {
    let operand = value.operand.clone();
    let from = value.kind();
    if from == Some(to) && operand.ty != Type::Unknown {
        return Ok(Some(Typed { operand, narrow: to.narrow() }));
    }

    let convert: Conversion = match (from, to) {
        (_, Kind::Text { least, most }) => {
            let Some(form) = Form::of(value, nested)? else { return Ok(None) };
            Box::new(move |value| sized(&form.write(value)?, least, most))
        }
        (Some(from), _) if is_defined(from, to) => Box::new(move |value| convert(value, from, to)),
        _ => return Ok(None),
    };

    let rounds_text = matches!((from, to), (Some(Kind::Text { .. }), Kind::Decimal(..)));
    let reads_date = matches!((from, to), (Some(Kind::Text { .. }), Kind::Date));
    let operand = operand.map(to.ty(), move |value| match convert(value) {
        Ok(rounded) if rounds_text => number::unless_overflowed(rounded),
        Err(_) if reads_date && value.as_str().is_some_and(time::is_in_year_zero) => Err(time::year_zero()),
        Err(_) if lenient => Ok(Value::Null),
        result => result,
    });
    Ok(Some(Typed { operand, narrow: to.narrow() }))
}

fn is_defined(from: Kind, to: Kind) -> bool {
    let is_number = |kind: Kind| kind.is_number() || kind == Kind::Bool;
    let is_time = |kind: Kind| matches!(kind, Kind::Date | Kind::Time(_));

    matches!(from, Kind::Text { .. }) || (is_number(from) && is_number(to)) || (is_time(from) && is_time(to))
}

fn convert(value: &Value, from: Kind, to: Kind) -> Eval<Value> {
    Ok(match (from, to) {
        (Kind::Text { .. }, _) => {
            let text = Text::read(&(), value)?;
            return parse(text, to).ok_or_else(|| EvalError::invalid(&to.ty().to_string(), text));
        }
        (Kind::Bool, _) => return convert(&Value::Int(Bool::read(&(), value)?.into()), Kind::Int(8), to),
        (_, Kind::Bool) => Value::Bool(double(value, from)? != 0.0),
        (Kind::Int(_), Kind::Int(bits)) => Value::Int(wrap(Int::read(&(), value)?, bits)),
        (Kind::Decimal(..), Kind::Int(bits)) => {
            Value::Int(wrap(Exact::read(&(), value)?.truncate(0).digits() as i64, bits))
        }
        (_, Kind::Int(64)) => Value::Int(double(value, from)? as i64),
        (_, Kind::Int(bits)) => Value::Int(wrap((double(value, from)? as i32).into(), bits)),
        (Kind::Int(_), Kind::Real) => real(Int::read(&(), value)? as f32),
        (_, Kind::Real) => real(double(value, from)? as f32),
        (_, Kind::Double) => Value::Float(double(value, from)?),
        (Kind::Real | Kind::Double, Kind::Decimal(precision, scale)) => {
            fit(&number::shortest(double(value, from)?)?, precision, scale)
        }
        (_, Kind::Decimal(precision, scale)) => fit_exact(Some(Exact::read(&(), value)?), precision, scale),
        (Kind::Time(Narrow::Instant(_)), Kind::Date) => Value::Timestamp(calendar::midnight(Time::read(&(), value)?)),
        // Flink rounds towards 1970.
        (_, Kind::Date) => Timestamp::from_micros(time::millis(value)? * 1_000 / DAY * DAY).into(),
        // A value can have more places than its type, and Flink compares only the types.
        (
            Kind::Time(Narrow::Local(own) | Narrow::Instant(own)),
            Kind::Time(Narrow::Local(new) | Narrow::Instant(new)),
        ) if own <= new => value.clone(),
        (_, Kind::Time(Narrow::Local(places @ ..3) | Narrow::Instant(places @ ..3))) => {
            let unit = 10_i64.pow(3 - u32::from(places));
            Timestamp::from_millis(time::millis(value)? / unit * unit).into()
        }
        (_, _) => truncate(Time::read(&(), value)?, to.narrow()).into(),
    })
}

/// Drops the places that a type lacks.
pub(super) fn truncate(at: Timestamp, narrow: Narrow) -> Timestamp {
    let (Narrow::Local(places @ ..6) | Narrow::Instant(places @ ..6)) = narrow else { return at };
    Timestamp::from_micros(at.micros() - at.micros().rem_euclid(10_i64.pow(6 - u32::from(places))))
}

fn parse(text: &str, to: Kind) -> Option<Value> {
    Some(match to {
        Kind::Bool => match text.to_ascii_lowercase().as_str() {
            "true" | "t" | "yes" | "y" | "1" => Value::Bool(true),
            "false" | "f" | "no" | "n" | "0" => Value::Bool(false),
            _ => return None,
        },
        Kind::Int(bits) => Value::Int(parse_int(text.trim_matches(' ')).filter(|it| wrap(*it, bits) == *it)?),
        Kind::Real => real(float_digits(text)?.parse().ok()?),
        Kind::Double => Value::Float(float_digits(text)?.parse().ok()?),
        Kind::Decimal(precision, scale) => parse_decimal(text, precision, scale)?,
        Kind::Bytes => Value::Bytes(text.as_bytes().into()),
        Kind::Date => time::parse_date(text)?.into(),
        Kind::Time(narrow) => truncate(time::parse_timestamp(text)?, narrow).into(),
        Kind::Text { .. } => text.into(),
    })
}

/// Reads an int, and drops a fraction after it.
fn parse_int(text: &str) -> Option<i64> {
    match text.split_once('.') {
        Some((_, fraction)) if !fraction.bytes().all(|byte| byte.is_ascii_digit()) => None,
        Some(("" | "+" | "-", _)) => Some(0),
        Some((whole, _)) => whole.parse().ok(),
        None => text.parse().ok(),
    }
}

/// A number with too many whole digits is an error, unless it gets them by rounding.
fn parse_decimal(text: &str, precision: u8, scale: u8) -> Option<Value> {
    let short = if precision <= 18 && text.len() <= 18 { Some(short_decimal(text)?) } else { None };
    let text = short.as_deref().unwrap_or(text.trim_matches(SPACES));
    let is_plain = |digits: &&str| digits.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let digits = float_digits(text).filter(is_plain).filter(|digits| digits.len() <= MAX_DECIMAL_TEXT)?;

    let number: BigDecimal = digits.parse().ok()?;
    let places = number.fractional_digit_count();
    let whole = number.digits().cast_signed().checked_sub(places)?;
    let is_zero = number == 0;

    let fits = places.unsigned_abs() <= MAX_DECIMAL_TEXT as u64 && (is_zero || whole <= i64::from(precision - scale));
    fits.then(|| fit(&number, precision, scale))
}

/// Rewrites a short decimal in the usual form. Flink's parser takes missing digits for 0, and skips any one byte after
/// the number.
fn short_decimal(text: &str) -> Option<String> {
    let (sign, digits, mut rest) = leading_number(text.trim_start_matches(SPACES), true)?;
    let mut number = format!("{sign}0{digits}");

    if let Some(exponent) = rest.strip_prefix(['e', 'E']).filter(|exponent| !exponent.is_empty()) {
        let (sign, digits, after) = leading_number(exponent, false)?;
        number += &format!("e{sign}0{digits}");
        rest = after;
    }

    let is_complete = rest.is_empty() || rest.get(1..).is_some_and(|end| end.trim_matches(SPACES).is_empty());
    is_complete.then_some(number)
}

/// Splits a text into a sign, the digits after it and the rest. Returns `None` if nothing follows the sign.
fn leading_number(text: &str, has_point: bool) -> Option<(&str, &str, &str)> {
    let (sign, unsigned) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let rest = unsigned.trim_start_matches(|letter: char| letter.is_ascii_digit() || (has_point && letter == '.'));

    (!unsigned.is_empty()).then(|| (sign, &unsigned[..unsigned.len() - rest.len()], rest))
}

fn sized(text: &str, least: usize, most: usize) -> Eval<Value> {
    if least == 0 && text.len() <= most {
        return text.into_value();
    }

    check_size(least)?;
    text.chars()
        .take(most)
        .chain(std::iter::repeat_n(' ', least.saturating_sub(text.chars().count())))
        .collect::<String>()
        .into_value()
}

/// The way in which a value is written as text.
pub(super) enum Form {
    Scalar(Kind),
    List(Kind),
    /// A map of text.
    Map,
}

impl Form {
    /// Returns `None` for a type that Flink does not have, and refuses one whose text is unknown.
    pub fn of(value: &Typed, nested: Option<DataType>) -> Result<Option<Self>, SqlError> {
        let span = value.operand.span;
        let form = match (nested.and_then(DataType::shape), value.operand.ty.item()) {
            (Some(Shape::Map(DataType::Text)), _) => Some(Self::Map),
            (Some(_), _) => {
                let error = SqlError::new("Flink's text of this nested value is not supported", span);
                return Err(error.help("cast its members, or write `::text` for JSON"));
            }
            (None, Some(item)) => Kind::of(item, value.narrow).map(Self::List),
            (None, None) => value.kind().map(Self::Scalar),
        };

        if let Some(Self::Scalar(Kind::Time(Narrow::None)) | Self::List(Kind::Time(Narrow::None))) = form {
            let error = SqlError::new("the text of a timestamp depends on its precision, which is unknown here", span);
            return Err(error.help("first cast it to a type such as TIMESTAMP(3)"));
        }
        Ok(form)
    }

    pub fn write(&self, value: &Value) -> Eval<CompactString> {
        let or_null = |value: &Value, kind| if value.is_null() { Ok("NULL".into()) } else { write(value, kind) };

        match *self {
            Self::Scalar(kind) => write(value, kind),
            Self::List(kind) => {
                let items = List::read(&(), value)?.iter().map(|item| or_null(item, kind));
                Ok(format_compact!("[{}]", items.collect::<Eval<Vec<_>>>()?.join(", ")))
            }
            Self::Map => {
                let entries = value.as_map().ok_or_else(|| mismatch(Type::Json, value))?;
                match entries.first_key_value() {
                    None => Ok("{}".into()),
                    Some((key, item)) if entries.len() == 1 => {
                        Ok(format_compact!("{{{key}={}}}", or_null(item, Kind::TEXT)?))
                    }
                    Some(_) => Err(invalid_in_flink("the order of a map's keys")),
                }
            }
        }
    }
}

fn write(value: &Value, kind: Kind) -> Eval<CompactString> {
    Ok(match kind {
        Kind::Bool => if Bool::read(&(), value)? { "TRUE" } else { "FALSE" }.into(),
        Kind::Int(_) => Int::read(&(), value)?.to_compact_string(),
        Kind::Real => float_text(double(value, kind)? as f32),
        Kind::Double => float_text(double(value, kind)?),
        Kind::Decimal(_, scale) => format_compact!("{:.1$}", Exact::read(&(), value)?, usize::from(scale)),
        Kind::Text { .. } => Text::read(&(), value)?.into(),
        Kind::Bytes => super::text::of_utf8(Bytes::read(&(), value)?).into(),
        Kind::Date => calendar::format(Time::read(&(), value)?, false)?[..10].into(),
        Kind::Time(narrow) => {
            let at = Time::read(&(), value)?;
            let seconds = calendar::format(at, false)?;
            let fraction = format_compact!(".{:06}000", at.micros().rem_euclid(1_000_000));

            match narrow {
                Narrow::Local(places @ 1..) | Narrow::Instant(places @ 1..) => {
                    format_compact!("{}{}", &seconds[..19], &fraction[..=usize::from(places)])
                }
                _ => seconds[..19].into(),
            }
        }
    })
}
