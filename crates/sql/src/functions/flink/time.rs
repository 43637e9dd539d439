//! Flink's functions of dates and times, with the session in UTC. Most work in milliseconds.

use bigdecimal::{BigDecimal, RoundingMode, ToPrimitive as _};
use squall_types::{Timestamp, Value};

use super::cast::truncate;
use super::number::{big, double, shortest, wrap};
use super::pattern::{Fields, LenientReader, LenientWriter, Reader, Writer};
use super::types::{Kind, Narrow, Typed};
use super::{Call, Compiled as Result, invalid_in_flink, strict};
use crate::expr::node::Eval;
use crate::expr::types::Type;
use crate::functions::calendar::{self, Cursor, DAY, HOUR, MINUTE, SECOND, Unit, Zone, civil, shift};
use crate::functions::interval::Interval;
use crate::functions::param::{Compile as _, Compiled, Exact, Int, Micros, Param as _, Text, Time};
use crate::functions::time::add;
use crate::functions::{self, Builtin};
use crate::{EvalError, SqlError};

const MILLISECOND: i64 = 1_000;
const DEFAULT_PATTERN: &str = "yyyy-MM-dd HH:mm:ss";

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("date_format", Text, |at: Time, pattern: Compiled<Writer>| pattern.write(at)),
    builtin!("date_format", Text, |text: Text, pattern: Compiled<LenientWriter>| {
        read_leniently(text)?.map(|at| pattern.write(at))
    }),
    builtin!("from_unixtime", Text, |seconds: Int| LenientWriter::compile(DEFAULT_PATTERN)?.write(of_seconds(seconds))),
    builtin!("from_unixtime", Text, |seconds: Int, pattern: Compiled<LenientWriter>| pattern
        .write(of_seconds(seconds))),
    builtin!("unix_timestamp", Int, |text: Text| seconds(read_leniently(text)?)),
    builtin!("unix_timestamp", Int, |text: Text, pattern: Compiled<LenientReader>| {
        seconds(pattern.read(text).map(Fields::lenient).transpose()?)
    }),
    builtin!("to_date", Date, |text: Text| if is_in_year_zero(text) { Err(year_zero())? } else { parse_date(text) }),
    builtin!("to_date", Date, |text: Text, pattern: Compiled<LenientReader>| {
        calendar::midnight(
            pattern.read(text).ok_or_else(|| invalid_in_flink("a date that does not fit its pattern"))?.lenient()?,
        )
    }),
    builtin!("to_timestamp", Local, |text: Text| parse_timestamp(text).map(|at| truncate(at, Narrow::Local(3)))),
    builtin!("to_timestamp", Local, |text: Text, pattern: Compiled<Reader>| {
        pattern.read(text).and_then(Fields::strict).or_else(|| parse_jdbc(text))
    }),
    builtin!("convert_tz", Text, |text: Text, from: Compiled<Zone>, to: Compiled<Zone>| {
        let local = read_leniently(text)?.map(|at| to.to_local(from.to_instant(at)?)).transpose()?;
        local.map(|local| calendar::format(local, false))
    }),
];

/// Reads a timestamp as milliseconds since the epoch.
pub(super) fn millis(value: &Value) -> Eval<i64> {
    Ok(Time::read(&(), value)?.micros().div_euclid(MILLISECOND))
}

fn of_seconds(seconds: i64) -> Timestamp {
    Timestamp::from_micros(seconds.saturating_mul(SECOND))
}

/// Flink documents the smallest int as the result for invalid text.
fn seconds(at: Option<Timestamp>) -> i64 {
    at.map_or(i64::MIN, |at| at.micros() / SECOND)
}

fn read_leniently(text: &str) -> Eval<Option<Timestamp>> {
    LenientReader::compile(DEFAULT_PATTERN)?.read(text).map(Fields::lenient).transpose()
}

/// Reads a date, whose day or month may be missing. Text after a space is ignored.
pub(super) fn parse_date(text: &str) -> Option<Timestamp> {
    let [year, month, day] = date_fields(text)?;
    calendar::date(year, month, day)
}

/// Returns `true` for a date that is valid in Flink, but is before the first year of a timestamp.
pub(super) fn is_in_year_zero(text: &str) -> bool {
    // Both are leap years.
    matches!(date_fields(text), Some([0, month, day]) if calendar::date(2000, month, day).is_some())
}

pub(super) fn year_zero() -> EvalError {
    EvalError::new("timestamp out of range: the year is 0")
}

fn date_fields(text: &str) -> Option<[i64; 3]> {
    let date = text.split_once(' ').filter(|(date, _)| !date.is_empty()).map_or(text, |(date, _)| date);

    let mut fields = [1; 3];
    for (field, digits) in fields.iter_mut().zip(date.splitn(3, '-')) {
        let mut cursor = Cursor(digits.trim());
        *field = cursor.number(1, 9).filter(|_| cursor.0.is_empty())?;
    }
    Some(fields)
}

/// Reads `2026-1-31`, which ` 1:2:3` and a fraction may follow. The time's fields may have `digits` digits.
fn parse_fields(text: &str, digits: usize) -> Option<Fields> {
    let mut cursor = Cursor(text);
    let mut fields = Fields { year: Some(cursor.number(4, 4)?), ..Fields::default() };
    let next = |cursor: &mut Cursor<'_>, separator, most| cursor.eat(separator).then(|| cursor.number(1, most))?;

    fields.month = Some(next(&mut cursor, "-", 2)?);
    fields.day = Some(next(&mut cursor, "-", 2)?);
    if !cursor.0.is_empty() {
        fields.hour = Some(next(&mut cursor, " ", digits)?);
        fields.minute = next(&mut cursor, ":", digits)?;
        fields.second = next(&mut cursor, ":", digits)?;
    }

    if cursor.eat(".") {
        let before = cursor.0.len();
        let fraction = cursor.number(1, 9)?;
        fields.micros = fraction * 10_i64.pow(9 - (before - cursor.0.len()) as u32) / 1_000;
    }
    cursor.0.is_empty().then_some(fields)
}

pub(super) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    parse_fields(text, 2)?.strict()
}

/// Reads the form of JDBC, which Flink tries if a pattern does not fit.
fn parse_jdbc(text: &str) -> Option<Timestamp> {
    let fields = parse_fields(text.trim(), 6)?;
    let is_in = |field: Option<i64>, most| field.is_some_and(|field| (1..=most).contains(&field));

    (is_in(fields.month, 12) && is_in(fields.day, 31)).then(|| fields.lenient().ok())?
}

fn unit(call: &Call<'_>) -> std::result::Result<Unit, SqlError> {
    let name = call.args.first().and_then(|unit| unit.operand.node.as_constant()?.as_str());
    Unit::compile(name.unwrap_or_default()).map_err(|error| error.at(call.span))
}

/// Returns the call without its unit.
fn after_unit<'a>(call: &Call<'a>) -> Call<'a> {
    Call { args: call.args[1..].to_vec(), ..*call }
}

/// Compiles `EXTRACT`, whose first argument is the unit, and the functions that are named after a unit.
pub(super) fn extract(call: &Call<'_>) -> Result {
    let (unit, call) = match call.name {
        "EXTRACT" => (unit(call)?, after_unit(call)),
        "dayofmonth" => (Unit::Day, call.clone()),
        "dayofweek" => (Unit::Dow, call.clone()),
        "dayofyear" => (Unit::Doy, call.clone()),
        name => (Unit::compile(name).map_err(|error| error.at(call.span))?, call.clone()),
    };
    let [Some(kind @ (Kind::Date | Kind::Time(_)))] = call.kinds()[..] else { return Ok(None) };
    if kind == Kind::Date && matches!(unit, Unit::Second | Unit::Millisecond | Unit::Microsecond) {
        let error = SqlError::new("Flink's seconds of a date are not supported", call.span);
        return Err(error.help("Flink reads the number of days as milliseconds; cast the date to TIMESTAMP"));
    }

    Ok(Some(strict(&call, Kind::Int(64), move |[at]| {
        let micros = Time::read(&(), at)?.micros();
        // Flink divides towards 1970, so the fields of an earlier time can be negative.
        let rounded = millis(at)? * MILLISECOND;
        let day = rounded / DAY * DAY;
        // It reads a date's number of days as milliseconds.
        let time = if kind == Kind::Date { rounded / DAY * MILLISECOND } else { rounded % DAY };

        Ok(Value::Int(match unit {
            Unit::Epoch => rounded / SECOND,
            Unit::Microsecond => time % SECOND + micros.rem_euclid(MILLISECOND),
            Unit::Millisecond => time % SECOND / MILLISECOND,
            Unit::Second => time % MINUTE / SECOND,
            Unit::Minute => time % HOUR / MINUTE,
            Unit::Hour => time / HOUR,
            _ => functions::time::extract(unit, Timestamp::from_micros(day))? as i64 + i64::from(unit == Unit::Dow),
        }))
    })))
}

/// Compiles `FLOOR` and `CEIL` to a unit, which is the first argument. A week starts on Sunday.
pub(super) fn round(call: &Call<'_>) -> Result {
    /// 1970-01-04, the first Sunday after the epoch.
    const SUNDAY: i64 = 3 * DAY;
    /// Before this year, Flink mixes the Julian calendar with the Gregorian one.
    const GREGORIAN_YEAR: i16 = 1583;

    let is_floor = call.name == "FLOOR";
    let length = unit(call)?.length().filter(|length| length.months <= 12 && length.micros != 1);
    let call = after_unit(call);
    let (Some(length), [Some(kind @ (Kind::Date | Kind::Time(_)))]) = (length, &call.kinds()[..]) else {
        return Ok(None);
    };

    let is_date = *kind == Kind::Date;

    Ok(Some(strict(&call, *kind, move |[at]| {
        let rounded = millis(at)? * MILLISECOND;
        let at = match length.micros {
            MILLISECOND => Time::read(&(), at)?,
            1..=DAY => Timestamp::from_micros(rounded),
            // For longer units, Flink looks only at the date, which it rounds towards 1970.
            _ => Timestamp::from_micros(rounded / DAY * DAY),
        };

        if !(1..=DAY).contains(&length.micros) && civil(at)?.year() < GREGORIAN_YEAR {
            return Err(invalid_in_flink("rounding a date before 1583"));
        }

        let floor = if length.months > 0 {
            let time = civil(at)?;
            let month = i64::from(time.month()) - 1;
            calendar::date(time.year().into(), month - month % length.months + 1, 1).unwrap_or(at)
        } else {
            shift(at, -(at.micros() - SUNDAY).rem_euclid(length.micros))?
        };

        // Flink takes the next day as the ceiling of a date, and the next quarter as that of any but a year's first.
        let always_moves = (is_date && length.micros == DAY) || (length.months == 3 && civil(at)?.month() > 1);
        Ok(if is_floor || (floor == at && !always_moves) { floor } else { add(floor, length)? }.into())
    })))
}

fn whole_months(from: Timestamp, to: Timestamp) -> Eval<i64> {
    let plus = |at: Timestamp, months| add(calendar::midnight(at), Interval { months, micros: 0 });
    let number = |at: Timestamp| civil(at).map(|time| i64::from(time.year()) * 12 + i64::from(time.month()));

    let earlier = from.min(to);
    let later = from.max(to);
    let mut months = number(later)? - number(earlier)?;
    months -= i64::from(plus(earlier, months)? > later);
    months *= if from <= to { 1 } else { -1 };

    let time = |at: Timestamp| at.micros().rem_euclid(DAY) / MILLISECOND;
    Ok(months - i64::from(plus(from, months)? == calendar::midnight(to) && time(to) < time(from)))
}

/// Compiles `TIMESTAMPDIFF`.
pub(super) fn difference(call: &Call<'_>) -> Result {
    let length = unit(call)?.length().filter(|length| length.months > 0 || length.micros >= SECOND);
    let call = after_unit(call);
    let (Some(length), [Some(Kind::Date | Kind::Time(_)), Some(Kind::Date | Kind::Time(_))]) =
        (length, &call.kinds()[..])
    else {
        return Ok(None);
    };

    Ok(Some(strict(&call, Kind::Int(32), move |[from, to]| {
        let count = match length.months {
            // Flink counts weeks from the seconds, which it holds in 32 bits.
            0 if length.micros > DAY => wrap((millis(to)? - millis(from)?) / 1_000, 32) / (length.micros / SECOND),
            0 => (millis(to)? - millis(from)?) / (length.micros / MILLISECOND),
            months => whole_months(Time::read(&(), from)?, Time::read(&(), to)?)? / months,
        };
        Ok(Value::Int(wrap(count, 32)))
    })))
}

/// Compiles `TIMESTAMPADD`.
pub(super) fn add_units(call: &Call<'_>) -> Result {
    let length = unit(call)?.length();
    let call = after_unit(call);
    let (Some(length), [Some(Kind::Int(_)), Some(kind)]) = (length, &call.kinds()[..]) else { return Ok(None) };

    let result = match kind {
        Kind::Date if (1..DAY).contains(&length.micros) => Kind::Time(Narrow::Local(6)),
        Kind::Date | Kind::Time(_) => *kind,
        _ => return Ok(None),
    };
    Ok(Some(strict(&call, result, move |[count, at]| {
        Ok(add(Time::read(&(), at)?, length.times(Int::read(&(), count)?)?)?.into())
    })))
}

/// Compiles the sum or the difference of a time and an interval. It has the time's type, so a date moves by whole days.
pub(super) fn shifted(call: &Call<'_>) -> Result {
    let Some(time) = call.args.iter().position(|arg| matches!(arg.kind(), Some(Kind::Date | Kind::Time(_)))) else {
        return Ok(None);
    };
    let mut operands = call.operands();
    let [_, _] = operands[..] else { return Ok(None) };

    let is_date = operands[time].ty == Type::Date;
    let interval = &mut operands[1 - time];
    match interval.ty {
        Type::Interval if is_date => {
            *interval =
                interval.clone().map(Type::Interval, |micros| Ok(Value::Int(Micros::read(&(), micros)? / DAY * DAY)));
        }
        Type::Interval | Type::Calendar => {}
        _ => return Ok(None),
    }

    let mut operand = functions::call(call.name, operands, call.span)?;
    if is_date {
        operand.ty = Type::Date;
    }
    Ok(Some(Typed { operand, narrow: call.args[time].narrow }))
}

/// Compiles `TO_TIMESTAMP_LTZ`. A time outside the years 1 to 9999 is NULL.
pub(super) fn from_epoch(call: &Call<'_>) -> Result {
    let places = match &call.args[..] {
        [text] if text.kind() == Some(Kind::TEXT) => {
            return super::cast::cast(text, None, Kind::Time(Narrow::Instant(3)), false);
        }
        [_] => Some(3),
        [_, places] => places.operand.node.as_constant().and_then(Value::as_i64),
        _ => None,
    };
    let (Some(places @ 0..=9), Some(kind)) = (places, call.args[0].kind().filter(|kind| kind.is_number())) else {
        let error = SqlError::new("`to_timestamp_ltz` takes a number and a constant precision from 0 to 9", call.span);
        return Err(error.help("for text with a pattern, use to_timestamp"));
    };

    let number = Call { args: call.args[..1].to_vec(), ..*call };
    Ok(Some(strict(&number, Kind::Time(Narrow::Instant(places.max(3) as u8)), move |[number]| {
        let micros = match kind {
            Kind::Int(_) => {
                Some((i128::from(Int::read(&(), number)?) * 1_000_000).div_euclid(10_i128.pow(places as u32)))
            }
            Kind::Decimal(..) => {
                scaled(&big(Exact::read(&(), number)?).with_scale_round(0, RoundingMode::Down), places)
            }
            _ if double(number, kind)?.is_nan() => Some(0),
            _ => shortest(double(number, kind)?).ok().and_then(|number| scaled(&number, places)),
        };
        let Ok(at) = calendar::checked(micros.and_then(|micros| micros.try_into().ok())) else {
            return Ok(Value::Null);
        };

        // Flink converts a float to nanoseconds in 64 bits.
        if matches!(kind, Kind::Real | Kind::Double) && at.micros().checked_mul(1_000).is_none() {
            return Err(invalid_in_flink("a float that is more than 292 years from 1970"));
        }
        Ok(at.into())
    })))
}

/// Converts a number of units with this many places to microseconds.
fn scaled(number: &BigDecimal, places: i64) -> Option<i128> {
    let nanos = (number * BigDecimal::new(1.into(), places - 9)).with_scale_round(0, RoundingMode::Down);
    Some(nanos.to_i128()?.div_euclid(1_000))
}
