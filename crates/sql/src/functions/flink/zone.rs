//! Flink's session time zone. The other modules compute in UTC, so this one converts the values around their calls.

use sqlparser::tokenizer::Span;
use squall_types::{Timestamp, Value};

use super::table::Entry;
use super::types::{Kind, Narrow, Typed};
use super::{Call, Compiled, invalid_in_flink, strict};
use crate::SqlError;
use crate::expr::types::Type;
use crate::functions::calendar::{SECOND, Zone, shift};
use crate::functions::param::{Compile as _, Int, Param as _, Time};

/// The functions that read the date or the time of day of an instant.
const CIVIL: [&str; 12] = [
    "EXTRACT",
    "year",
    "quarter",
    "month",
    "week",
    "dayofyear",
    "dayofmonth",
    "dayofweek",
    "hour",
    "minute",
    "second",
    "date_format",
];

/// The letters of a pattern that stand for a zone or an offset.
const ZONE_LETTERS: [char; 6] = ['X', 'x', 'Z', 'z', 'V', 'O'];

/// The first days of January and July 2026, on which a zone has its two offsets.
const SEASONS: [i64; 2] = [1_767_225_600, 1_782_864_000];

/// The start of 1900. Java's two kinds of time zone give earlier instants different offsets.
const FIRST_OFFSET: i64 = -2_208_988_800;

/// A zone other than UTC.
#[derive(Clone)]
pub(crate) struct SessionZone {
    pub name: String,
    rules: Zone,
}

pub(crate) fn is_instant(value: &Typed) -> bool {
    matches!(value.kind(), Some(Kind::Time(Narrow::Instant(_))))
}

/// Returns `true` if some types are instants and others are local times.
pub(crate) fn are_mixed(mut types: impl Iterator<Item = Narrow> + Clone) -> bool {
    types.clone().any(|it| matches!(it, Narrow::Instant(_))) && types.any(|it| matches!(it, Narrow::Local(_)))
}

/// Refuses an operation on both kinds of time. Flink converts them by their order and precision, or not at all.
pub(crate) fn refuse_mixed(
    operation: &str,
    types: impl Iterator<Item = Narrow> + Clone,
    span: Span,
) -> Result<(), SqlError> {
    if !are_mixed(types) {
        return Ok(());
    }
    let message = format!("in a zone other than UTC, {operation} cannot combine TIMESTAMP and TIMESTAMP_LTZ");
    Err(SqlError::new(message, span).help("cast them to one type"))
}

impl SessionZone {
    pub fn named(name: &str) -> Result<Self, SqlError> {
        let rules = Zone::compile(name).map_err(|error| error.at(Span::empty()))?;
        Ok(Self { name: name.to_owned(), rules })
    }

    /// Returns `true` if periods of this many microseconds start at the same instants as they do in UTC.
    pub fn is_aligned(&self, period: i64) -> bool {
        let offset = |seconds: i64| self.rules.offset(Timestamp::from_micros(seconds * SECOND));
        SEASONS.into_iter().all(|season| offset(season).is_ok_and(|offset| offset % period == 0))
    }

    /// Converts an instant to local time. Other values stay.
    pub fn to_local(&self, value: Typed) -> Typed {
        let Some(Kind::Time(Narrow::Instant(places))) = value.kind() else { return value };

        let zone = self.rules.clone();
        let operand = value.operand.map(Type::Local, move |at| Ok(zone.to_local(Time::read(&(), at)?)?.into()));
        Typed { operand, narrow: Narrow::Local(places) }
    }

    /// Converts a local time to an instant. Other values stay.
    fn to_instant(&self, value: Typed) -> Typed {
        let Some(Kind::Time(Narrow::Local(places))) = value.kind() else { return value };

        let zone = self.rules.clone();
        let convert = move |at: &Value| Ok(zone.to_first_instant(Time::read(&(), at)?)?.into());
        Typed { operand: value.operand.map(Type::Timestamp, convert), narrow: Narrow::Instant(places) }
    }

    /// Converts the local times among some values if another one is an instant.
    pub fn unify(&self, values: &mut [Typed]) {
        if values.iter().any(is_instant) {
            for value in values {
                *value = self.to_instant(value.clone());
            }
        }
    }

    /// Compiles a cast with `cast`, which computes in UTC.
    pub fn cast(&self, value: Typed, to: Kind, cast: &dyn Fn(&Typed, Kind) -> Compiled) -> Compiled {
        match to {
            Kind::Time(Narrow::Instant(_)) if is_instant(&value) => cast(&value, to),
            Kind::Time(Narrow::Instant(places)) if value.kind() != Some(Kind::Time(Narrow::None)) => {
                Ok(cast(&value, Kind::Time(Narrow::Local(places)))?.map(|local| self.to_instant(local)))
            }
            // Before 1970, the date of an instant is found in another way than that of a local time.
            Kind::Date => cast(&Typed { narrow: value.narrow, ..self.to_local(value) }, to),
            _ => cast(&self.to_local(value), to),
        }
    }

    /// Compiles a call of the dialect's table.
    pub fn call(&self, entry: &Entry, mut call: Call<'_>) -> Compiled {
        let has_instant = call.args.iter().any(is_instant);
        if matches!(call.name, "date_format" | "from_unixtime" | "unix_timestamp") {
            refuse_zone_letters(&call)?;
        }

        match call.name {
            name if has_instant && CIVIL.contains(&name) => {
                call.args = call.args.into_iter().map(|arg| self.to_local(arg)).collect();
                entry.compile(&call)
            }
            "FLOOR" | "CEIL" if has_instant => self.round(entry, call),
            "from_unixtime" => self.format_seconds(entry, call),
            "unix_timestamp" => Ok(entry.compile(&call)?.map(|seconds| self.parsed_seconds(seconds))),
            "greatest" | "least" | "timestampdiff" => {
                refuse_mixed(call.name, call.args.iter().map(|arg| arg.narrow), call.span)?;
                entry.compile(&call)
            }
            _ => entry.compile(&call),
        }
    }

    /// Rounds an instant as a local time. Flink converts the result back with the offset of the argument, even if the
    /// clocks change between the two.
    fn round(&self, entry: &Entry, mut call: Call<'_>) -> Compiled {
        let Some(instant) = call.args.pop() else { return Ok(None) };
        call.args.push(self.to_local(instant.clone()));
        let Some(rounded) = entry.compile(&call)? else { return Ok(None) };

        let zone = self.rules.clone();
        let result = Kind::Time(instant.narrow);
        call.args = vec![instant, rounded];
        Ok(Some(strict(&call, result, move |[instant, rounded]| {
            let instant = Time::read(&(), instant)?;
            if instant.micros() < FIRST_OFFSET * SECOND {
                return Err(invalid_in_flink("rounding an instant before 1900 in a zone"));
            }
            Ok(shift(Time::read(&(), rounded)?, -zone.offset(instant)?)?.into())
        })))
    }

    fn format_seconds(&self, entry: &Entry, mut call: Call<'_>) -> Compiled {
        if let Some(seconds) = call.args.first_mut().filter(|seconds| seconds.operand.ty == Type::Int) {
            let zone = self.rules.clone();
            seconds.operand = seconds.operand.clone().map(Type::Int, move |seconds| {
                let at = Timestamp::from_micros(Int::read(&(), seconds)?.saturating_mul(SECOND));
                Ok(Value::Int(zone.to_local(at)?.micros() / SECOND))
            });
        }
        entry.compile(&call)
    }

    /// Converts the seconds of a local time. Java's lenient parser takes the later of two instants.
    fn parsed_seconds(&self, seconds: Typed) -> Typed {
        let zone = self.rules.clone();
        let operand = seconds.operand.map(Type::Int, move |seconds| match Int::read(&(), seconds)? {
            i64::MIN => Ok(seconds.clone()),
            local => Ok(Value::Int(zone.to_instant(Timestamp::from_micros(local * SECOND))?.micros() / SECOND)),
        });
        Typed { operand, ..seconds }
    }
}

fn refuse_zone_letters(call: &Call<'_>) -> Result<(), SqlError> {
    let Some(pattern) = call.args.get(1) else { return Ok(()) };
    let text = pattern.operand.node.as_constant().and_then(Value::as_str);

    // Every second part is in quotes.
    if text.is_some_and(|text| text.split('\'').step_by(2).all(|part| !part.contains(ZONE_LETTERS))) {
        return Ok(());
    }
    let message = format!("in a zone other than UTC, `{}` needs a constant pattern without a zone", call.name);
    Err(SqlError::new(message, pattern.operand.span).help("append the offset as text"))
}
