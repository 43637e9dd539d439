//! Operators and functions on timestamps and intervals. They use UTC unless a zone is given.

use squall_types::Timestamp;

use super::Builtin;
use super::calendar::{self, DAY, HOUR, MINUTE, SECOND, Unit, Zone, checked, civil, out_of_range, shift};
use super::interval::{self, Interval, round};
use super::math::{division_by_zero, to_int};
use super::param::{Calendar, Compile, Compiled, Day, Float, Int, Local, Micros, Text, Time};
use super::template::{Reader, Template};
use crate::EvalError;
use crate::error::excerpt;
use crate::expr::node::Eval;

pub(super) const OPERATORS: &[Builtin] = &[
    builtin!("+", Date, |day: Day, days: Int| shift(day, days.saturating_mul(DAY))),
    builtin!("+", Date, |days: Int, day: Day| shift(day, days.saturating_mul(DAY))),
    builtin!("-", Date, |day: Day, days: Int| shift(day, days.saturating_mul(-DAY))),
    looped!("-", Days, |a: Day, b: Day| a.micros().div_euclid(DAY) - b.micros().div_euclid(DAY)),
    looped!("+", Timestamp, |at: Time, by: Calendar| add(at, by)),
    builtin!("+", Timestamp, |by: Calendar, at: Time| add(at, by)),
    looped!("-", Timestamp, |at: Time, by: Calendar| add(at, by.times(-1)?)),
    looped!("-", Interval, |a: Time, b: Time| length(a.micros().checked_sub(b.micros()))),
    looped!("+", Local, |at: Local, by: Calendar| add(at, by)),
    builtin!("+", Local, |by: Calendar, at: Local| add(at, by)),
    looped!("-", Local, |at: Local, by: Calendar| add(at, by.times(-1)?)),
    looped!("-", Interval, |a: Local, b: Local| length(a.micros().checked_sub(b.micros()))),
    builtin!("+", Interval, |a: Micros, b: Micros| length(a.checked_add(b))),
    builtin!("-", Interval, |a: Micros, b: Micros| length(a.checked_sub(b))),
    builtin!("-", Interval, |a: Micros| length(a.checked_neg())),
    builtin!("*", Interval, |a: Micros, n: Int| length(a.checked_mul(n))),
    builtin!("*", Interval, |n: Int, a: Micros| length(a.checked_mul(n))),
    builtin!("*", Interval, |a: Micros, n: Float| round(a as f64 * n)),
    builtin!("*", Interval, |n: Float, a: Micros| round(a as f64 * n)),
    builtin!("/", Interval, |a: Micros, n: Float| if n == 0.0 { Err(division_by_zero()) } else { round(a as f64 / n) }),
    builtin!("+", Calendar, |a: Calendar, b: Calendar| a.plus(b)?.into_value()),
    builtin!("-", Calendar, |a: Calendar, b: Calendar| a.plus(b.times(-1)?)?.into_value()),
    builtin!("-", Calendar, |a: Calendar| a.times(-1)?.into_value()),
    builtin!("*", Calendar, |a: Calendar, n: Int| a.times(n)?.into_value()),
    builtin!("*", Calendar, |n: Int, a: Calendar| a.times(n)?.into_value()),
];

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("timezone", Local, |zone: Compiled<Zone>, at: Time| zone.to_local(at)),
    builtin!("timezone", Timestamp, |zone: Compiled<Zone>, at: Local| zone.to_instant(at)),
    looped!("date_trunc", Timestamp, |step: Compiled<Step>, at: Time| step.truncate(at)),
    looped!("date_trunc", Local, |step: Compiled<Step>, at: Local| step.truncate(at)),
    builtin!("date_trunc", Timestamp, |step: Compiled<Step>, at: Time, zone: Compiled<Zone>| step
        .truncate_in(at, &zone)),
    looped!("date_bin", Timestamp, |stride: Micros, at: Time, origin: Time| bin(stride, at, origin.micros())),
    looped!("date_bin", Local, |stride: Micros, at: Local, origin: Local| bin(stride, at, origin.micros())),
    looped!("date_part", Float, |unit: Compiled<Unit>, at: Time| extract(*unit, at)),
    builtin!("date_part", Float, |field: Compiled<IntervalField>, micros: Micros| field.extract(micros)),
    builtin!("to_timestamp", Timestamp, |seconds: Float| from_epoch(seconds)),
    builtin!("to_date", Date, |text: Text, format: Compiled<Reader>| calendar::midnight(format.read(text, false)?)),
    builtin!("to_char", Text, |at: Time, format: Compiled<Template>| format.write(at, true)),
    builtin!("to_char", Text, |at: Local, format: Compiled<Template>| format.write(at, false)),
    builtin!("make_date", Date, |year: Int, month: Int, day: Int| calendar::date(year, month, day)
        .ok_or_else(|| EvalError::new("make_date: a field is out of range"))),
    builtin!("make_timestamp", Local, |year: Int, month: Int, day: Int, hour: Int, minute: Int, second: Float| {
        let fields = calendar::date(year, month, day).zip(calendar::time_of_day(hour, minute, round(second * 1e6)?));
        let (day, time) = fields.ok_or_else(|| EvalError::new("make_timestamp: a field is out of range"))?;
        shift(day, time)
    }),
];

fn length(micros: Option<i64>) -> Eval<i64> {
    micros.ok_or_else(interval::out_of_range)
}

/// Adds the months first. A day that the resulting month lacks becomes its last day.
#[inline]
pub(super) fn add(mut at: Timestamp, by: Interval) -> Eval<Timestamp> {
    if by.months != 0 {
        let date = civil(at)?.date();
        let months = jiff::Span::new().try_months(by.months).map_err(|_| out_of_range())?;
        let moved = date.checked_add(months).map_err(|_| out_of_range())?;
        at = shift(at, moved.duration_since(date).as_secs() * SECOND)?;
    }
    shift(at, by.micros)
}

pub(super) fn from_epoch(seconds: f64) -> Eval<Timestamp> {
    // The fraction is scaled separately, so that a large number of seconds loses no microseconds.
    let whole = to_int(seconds.trunc()).ok().and_then(|whole| whole.checked_mul(SECOND));
    checked(whole.and_then(|whole| whole.checked_add((seconds.fract() * 1e6).round_ties_even() as i64)))
}

pub(super) fn bin(stride: i64, at: Timestamp, origin: i64) -> Eval<Timestamp> {
    if stride <= 0 {
        return Err(EvalError::new("the stride of date_bin must be positive"));
    }
    shift(at, -at.micros().checked_sub(origin).ok_or_else(out_of_range)?.rem_euclid(stride))
}

/// A unit for `date_trunc`.
#[derive(Clone)]
pub(super) struct Step(Interval);

impl Compile for Step {
    fn compile(name: &str) -> Eval<Self> {
        let error = || EvalError::new(format!("cannot truncate a timestamp to {}", excerpt(name)));
        Unit::compile(name)?.length().map(Self).ok_or_else(error)
    }
}

impl Step {
    fn truncate(&self, at: Timestamp) -> Eval<Timestamp> {
        /// 1970-01-05, the first Monday after the epoch.
        const MONDAY: i64 = 4 * DAY;
        if self.0.months == 0 {
            return bin(self.0.micros, at, MONDAY);
        }
        let time = civil(at)?;
        let month = i64::from(time.year()) * 12 + i64::from(time.month()) - 1;
        // Centuries start in years that end in 01, and decades in years that end in 0.
        let first = if self.0.months == 1200 { 12 } else { 0 };
        let month = month - (month - first) % self.0.months;
        calendar::date(month / 12, month % 12 + 1, 1).ok_or_else(out_of_range)
    }

    /// A unit below a day keeps the offset, so that the two runs of a repeated hour stay apart.
    pub fn truncate_in(&self, at: Timestamp, zone: &Zone) -> Eval<Timestamp> {
        let offset = zone.offset(at)?;
        let local = self.truncate(shift(at, offset)?)?;
        if (1..DAY).contains(&self.0.micros) { shift(local, -offset) } else { zone.to_instant(local) }
    }
}

pub(super) fn extract(unit: Unit, at: Timestamp) -> Eval<f64> {
    let micros = at.micros();
    let whole: i16 = match unit {
        Unit::Epoch => return Ok(micros as f64 / 1e6),
        Unit::Microsecond | Unit::Millisecond | Unit::Second | Unit::Minute | Unit::Hour => {
            return Ok(IntervalField(unit).extract(micros.rem_euclid(DAY)));
        }
        Unit::Day => civil(at)?.day().into(),
        Unit::Week => civil(at)?.iso_week_date().week().into(),
        Unit::Month => civil(at)?.month().into(),
        Unit::Quarter => ((civil(at)?.month() + 2) / 3).into(),
        Unit::Year => civil(at)?.year(),
        Unit::Decade => civil(at)?.year() / 10,
        Unit::Century => (civil(at)?.year() + 99) / 100,
        Unit::Dow => civil(at)?.weekday().to_sunday_zero_offset().into(),
        Unit::IsoDow => civil(at)?.weekday().to_monday_one_offset().into(),
        Unit::Doy => civil(at)?.day_of_year(),
        Unit::IsoYear => civil(at)?.iso_week_date().year(),
    };
    Ok(whole.into())
}

/// A field that can be extracted from an interval.
#[derive(Clone)]
struct IntervalField(Unit);

impl Compile for IntervalField {
    fn compile(name: &str) -> Eval<Self> {
        let unit = Unit::compile(name)?;
        if unit == Unit::Epoch || unit.length().is_some_and(|length| (1..=DAY).contains(&length.micros)) {
            return Ok(Self(unit));
        }
        Err(EvalError::new(format!("cannot extract {} from an interval; use epoch, or day or smaller", excerpt(name))))
    }
}

impl IntervalField {
    fn extract(&self, micros: i64) -> f64 {
        match self.0 {
            Unit::Microsecond => (micros % MINUTE) as f64,
            Unit::Millisecond => (micros % MINUTE) as f64 / 1e3,
            Unit::Second => (micros % MINUTE) as f64 / 1e6,
            Unit::Minute => (micros % HOUR / MINUTE) as f64,
            Unit::Hour => (micros % DAY / HOUR) as f64,
            Unit::Day => (micros / DAY) as f64,
            _ => micros as f64 / 1e6,
        }
    }
}
