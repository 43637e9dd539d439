//! Parses timestamps written as text or as epoch numbers.

use std::ops::Range;
use std::time::Duration;

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::fmt::{rfc2822, temporal};
use jiff::tz::{Offset, TimeZone};
use squall::Timestamp;

use crate::TimeUnit;
use crate::error::quote;

/// The start of Unix time, without a zone.
pub(crate) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The microseconds of the years -9999 to 9999.
pub(crate) const YEARS: Range<i64> = -377_705_116_800_000_000..253_402_300_800_000_000;
/// The calendar repeats after 400 years. jiff's instants end on 9999-12-30, so later times are resolved a cycle early.
const CYCLE: Duration = Duration::from_secs(146_097 * 86_400);

/// The end of the reason for rejecting text that has no known form.
pub(super) const INVALID: &str = "is not a valid timestamp; write it as RFC 3339, or set the field's `format`";

/// Unambiguous forms besides ISO 8601 and RFC 2822: Twitter, web server logs, and year-first or named-month dates.
const FORMATS: [&str; 14] = [
    "%a %b %d %H:%M:%S %z %Y",
    "%d/%b/%Y:%H:%M:%S %z",
    "%Y/%m/%d %H:%M:%S%.f",
    "%Y/%m/%d %H:%M",
    "%Y/%m/%d",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%d %I:%M:%S %p",
    "%Y-%m-%d %I:%M %p",
    "%d %b %Y %H:%M:%S%.f",
    "%d %b %Y",
    "%d-%b-%Y",
    "%b %d, %Y",
    "%B %d, %Y",
];

/// Writes a time of day. It does not wrap around: PostgreSQL allows 24:00:00, and MySQL -838:59:59 to 838:59:59.
pub(crate) fn clock(micros: i128) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let seconds = micros.unsigned_abs() / 1_000_000;
    let fraction = format!(".{:06}", micros.unsigned_abs() % 1_000_000);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// Parses the `timezone` option.
pub(crate) fn zone(name: &str) -> Result<TimeZone, String> {
    temporal::DateTimeParser::new().parse_time_zone(name).map_err(|_| {
        format!(
            "unknown time zone {}; use a name such as \"Europe/Paris\" or an offset such as \"+02:00\"",
            quote(name)
        )
    })
}

/// Checks that `format` is valid and includes a whole date.
pub(crate) fn check_format(format: &str) -> Result<(), String> {
    let example = jiff::Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
    let text = strtime::format(format, &example).map_err(|error| error.to_string())?;
    with_format(&text, format, None).map(drop)
}

/// Parses `text` with a `strptime` format.
pub(crate) fn with_format(text: &str, format: &str, zone: Option<&TimeZone>) -> Result<Timestamp, String> {
    if format == "%s"
        && let Some(time) = epoch(text, Some(TimeUnit::Seconds))
    {
        return time;
    }
    let parts = strtime::parse(format, text).map_err(|error| error.to_string())?;
    // `%Y` also matches fewer digits, which would read 04.03.26 as a date in the year 26.
    let year = parts.year().or(parts.iso_week_year()).map(i16::unsigned_abs);
    if year.is_some_and(|year| year < 1_000 && !text.contains(&format!("{year:04}"))) {
        return Err("the year must have four digits; use `%y` for two".to_owned());
    }
    let resolve_parts = |parts: BrokenDownTime| match (parts.timestamp(), parts.iana_time_zone()) {
        (Some(instant), _) => Ok(micros(instant)),
        (None, Some(name)) => resolve(parts.to_datetime()?, parts.offset(), Some(&TimeZone::get(name)?)),
        (None, None) => resolve(parts.to_datetime()?, parts.offset(), zone),
    };
    resolve_parts(parts).map_err(|error| error.to_string())
}

#[inline]
fn micros(instant: jiff::Timestamp) -> Timestamp {
    // jiff rounds towards the epoch. Rounding down keeps times before 1970 in their own second.
    Timestamp::from_micros(instant.as_microsecond() - i64::from(instant.subsec_nanosecond() % 1_000 < 0))
}

#[inline]
fn resolve(time: DateTime, offset: Option<Offset>, zone: Option<&TimeZone>) -> Result<Timestamp, jiff::Error> {
    match (offset, zone) {
        (None, Some(zone)) => zone.to_timestamp(time),
        _ => offset.unwrap_or(Offset::UTC).to_timestamp(time),
    }
    .map(micros)
    .or_else(|error| if time.year() == 9999 { resolve_last_days(time, offset, zone) } else { Err(error) })
}

#[cold]
fn resolve_last_days(
    time: DateTime,
    offset: Option<Offset>,
    zone: Option<&TimeZone>,
) -> Result<Timestamp, jiff::Error> {
    let earlier = DateTime::from_parts(Date::new(9599, time.month(), time.day())?, time.time());
    Ok(resolve(earlier, offset, zone)? + CYCLE)
}

fn rfc2822(text: &str) -> Option<Timestamp> {
    let parse = |text: &str| rfc2822::DateTimeParser::new().parse_timestamp(text).ok().map(micros);
    parse(text).or_else(|| {
        let (day, time) = text.split_once(" 9999 ")?;
        Some(parse(&format!("{day} 9599 {time}"))? + CYCLE)
    })
}

/// Parses the most common form, `2026-01-31T12:00:00.123Z`, in which the fraction and the `Z` are optional.
#[inline]
pub(crate) fn common(text: &str, zone: Option<&TimeZone>) -> Option<Timestamp> {
    common_bytes(text.as_bytes(), zone)
}

#[inline]
fn common_bytes(text: &[u8], zone: Option<&TimeZone>) -> Option<Timestamp> {
    let (head, mut rest) = text.split_first_chunk::<19>()?;
    if [head[4], head[7], head[13], head[16]] != *b"--::" || !matches!(head[10], b'T' | b' ') {
        return None;
    }
    let two = |at: usize| {
        let (tens, ones) = (head[at].wrapping_sub(b'0'), head[at + 1].wrapping_sub(b'0'));
        (tens < 10 && ones < 10).then(|| (tens * 10 + ones) as i8)
    };
    let mut nanos = 0;
    if let [b'.', b'0'..=b'9', ..] = rest {
        rest = &rest[1..];
        let mut unit = 100_000_000;
        while let [digit @ b'0'..=b'9', tail @ ..] = rest {
            nanos += i32::from(digit - b'0') * unit;
            unit /= 10;
            rest = tail;
        }
    }
    let offset = match rest {
        b"Z" | b"+00" | b"+00:00" => Some(Offset::UTC),
        b"" => None,
        _ => return None,
    };
    let year = i16::from(two(0)?) * 100 + i16::from(two(2)?);
    let (date, time) = (Date::new(year, two(5)?, two(8)?).ok()?, Time::new(two(11)?, two(14)?, two(17)?, nanos).ok()?);
    if offset.is_none() && zone.is_some() {
        return resolve(DateTime::from_parts(date, time), offset, zone).ok();
    }
    let midnight = date.duration_since(Date::constant(1970, 1, 1)).as_secs();
    let seconds = midnight + i64::from(time.hour()) * 3_600 + i64::from(time.minute()) * 60 + i64::from(time.second());
    Some(Timestamp::from_micros(seconds * 1_000_000 + i64::from(nanos / 1_000)))
}

/// Parses the most common form of a date, `2026-01-31`.
#[inline]
pub(crate) fn common_date(text: &str) -> Option<Timestamp> {
    let mut midnight = *b"0000-00-00T00:00:00";
    *midnight.first_chunk_mut::<10>()? = *text.as_bytes().as_array()?;
    common_bytes(&midnight, None)
}

/// The minute of a recent time, as text and in microseconds. The times of consecutive records usually share it.
#[derive(Clone, Copy)]
pub(crate) struct Minute([u8; 16], i64);

impl Minute {
    /// Returns the same as [`common`] without a zone. `recent` holds the minute of the previous call.
    #[inline(always)]
    pub fn parse(recent: &mut Option<Self>, text: &str) -> Option<Timestamp> {
        let (head, rest) = text.as_bytes().split_first_chunk()?;
        if let Some(Self(_, start)) = recent.filter(|minute| minute.0 == *head)
            && let Some(micros) = within_minute(rest)
        {
            return Some(Timestamp::from_micros(start + micros));
        }
        let time = common(text, None)?;
        *recent = Some(Self(*head, time.micros() - time.micros().rem_euclid(60_000_000)));
        Some(time)
    }
}

/// Parses `:SS`, `:SS.mmm` or `:SS.uuuuuu`, with an optional `Z`, as microseconds.
#[inline(always)]
fn within_minute(text: &[u8]) -> Option<i64> {
    #[inline(always)]
    fn number<const N: usize>(digits: [u8; N]) -> Option<i64> {
        digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
    }
    let micros = match *text.strip_suffix(b"Z").unwrap_or(text) {
        [b':', tens, ones] => number([tens, ones])? * 1_000_000,
        [b':', tens, ones, b'.', d1, d2, d3] => number([tens, ones, d1, d2, d3])? * 1_000,
        [b':', tens, ones, b'.', d1, d2, d3, d4, d5, d6] => number([tens, ones, d1, d2, d3, d4, d5, d6])?,
        _ => return None,
    };
    (micros < 60_000_000).then_some(micros)
}

/// Parses every unambiguous form.
pub(crate) fn any(text: &str, zone: Option<&TimeZone>) -> Result<Timestamp, String> {
    if let Some(time) = iso(text, zone) {
        return Ok(time);
    }
    if let Some(local) = text.strip_suffix(" UTC").or(text.strip_suffix(" GMT")).or(text.strip_suffix(" Z"))
        && let Some(time) = iso(local, None)
    {
        return Ok(time);
    }
    if let Some((local, offset)) = text.rsplit_once(' ')
        && offset.starts_with(['+', '-'])
        && let Some(time) = iso(&format!("{local}{offset}"), zone)
    {
        return Ok(time);
    }
    // RFC 2822 reads an unknown zone name, such as CET, as UTC.
    let named = text.rsplit(' ').next().filter(|word| word.bytes().all(|byte| byte.is_ascii_alphabetic()));
    let known = ["GMT", "UT", "UTC", "Z", "EST", "EDT", "CST", "CDT", "MST", "MDT", "PST", "PDT"];
    if named.is_none_or(|name| known.contains(&name))
        && let Some(time) = rfc2822(text)
    {
        return Ok(time);
    }
    // Every format needs a year of four digits, so other text is not tried.
    let has_year = text.split(|c: char| !c.is_ascii_digit()).any(|number| number.len() == 4);
    let parsed = FORMATS.iter().filter(|_| has_year).find_map(|format| with_format(text, format, zone).ok());
    parsed.ok_or_else(|| {
        if is_ambiguous_date(text) {
            format!("{} is ambiguous; set the field's `format`, such as \"%d/%m/%Y\" or \"%m/%d/%Y\"", quote(text))
        } else {
            format!("{} {INVALID}", quote(text))
        }
    })
}

fn iso(text: &str, zone: Option<&TimeZone>) -> Option<Timestamp> {
    let pieces = temporal::Pieces::parse(text).ok()?;
    let time = DateTime::from_parts(pieces.date(), pieces.time().unwrap_or(Time::midnight()));
    resolve(time, pieces.to_numeric_offset(), pieces.to_time_zone().ok()?.as_ref().or(zone)).ok()
}

/// Returns `true` if `text` starts with a date whose first number may be the day or the month.
pub(crate) fn is_ambiguous_date(text: &str) -> bool {
    let date = text.split([' ', 'T', ',']).next().unwrap_or(text);
    let parts: Vec<&str> = date.split(['/', '.', '-']).collect();
    matches!(parts.as_slice(), [a, b, c] if matches!((a.len(), b.len(), c.len()), (1 | 2, 1 | 2, 2 | 4)))
        && parts.iter().all(|part| part.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Parses a number of `unit`s since the Unix epoch. Returns `None` if `text` is not a number.
pub(crate) fn epoch(text: &str, unit: Option<TimeUnit>) -> Option<Result<Timestamp, String>> {
    let whole = text.parse::<i64>().ok();
    let number = whole.map(|it| it as f64).or_else(|| text.parse().ok().filter(|it: &f64| it.is_finite()))?;
    let nanos_per_unit: i64 = match unit {
        Some(TimeUnit::Seconds) => 1_000_000_000,
        Some(TimeUnit::Millis) => 1_000_000,
        Some(TimeUnit::Micros) => 1_000,
        Some(TimeUnit::Days) => 86_400_000_000_000,
        // These are RisingWave's limits.
        Some(TimeUnit::Auto) if number.abs() < 1e11 => 1_000_000_000,
        Some(TimeUnit::Auto) if number.abs() < 1e14 => 1_000_000,
        Some(TimeUnit::Auto) if number.abs() < 1e17 => 1_000,
        Some(TimeUnit::Nanos | TimeUnit::Auto) => 1,
        None => {
            let help = "set the field's `unit` to \"s\", \"ms\", \"us\" or \"ns\", or set its `format`";
            return Some(Err(format!("the unit of {} is ambiguous; {help}", quote(text))));
        }
    };
    let micros = match whole {
        Some(whole) if nanos_per_unit == 1 => whole.div_euclid(1_000).into(),
        Some(whole) => i128::from(whole) * i128::from(nanos_per_unit / 1_000),
        None => (number * (nanos_per_unit as f64 / 1e3)).round() as i128,
    };
    let valid = i64::try_from(micros).ok().filter(|micros| YEARS.contains(micros));
    let out_of_range = || format!("{} is outside the years -9999 to 9999; check the field's `unit`", quote(text));
    Some(valid.map(Timestamp::from_micros).ok_or_else(out_of_range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_minute_changes_no_result() {
        for minute in ["2026-01-31T12:34", "1969-12-31 23:59"] {
            for rest in [":50", ":50Z", ":50.7", ":50.789", ":50.789Z", ":50.789012Z", ":50.789012345", ":50+00:00"] {
                let valid = format!("{minute}{rest}");
                for (at, byte) in (0..valid.len()).flat_map(|at| (0..128u8).map(move |byte| (at, byte))) {
                    let mut recent = None;
                    assert!(Minute::parse(&mut recent, &valid).is_some());
                    let changed = format!("{}{}{}", &valid[..at], char::from(byte), &valid[at + 1..]);
                    for text in [&valid[..at], &changed, &valid] {
                        assert_eq!(Minute::parse(&mut recent, text), common(text, None), "{text:?}");
                    }
                }
            }
        }
    }
}
