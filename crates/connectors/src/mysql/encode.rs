//! Converts values to the parameters of a statement.
//!
//! A parameter has the kind of its column. The server compares a number with text as two floats, so a parameter of
//! another kind could delete the row of another key.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use mysql_async::Value as Param;
use squall::{DataType, Decimal, FromValue as _, Timestamp, Value};

use super::catalog::TableColumn;
use super::names::quote;
use super::types::{Kind, MAX_SCALE, sql_type};
use crate::database::held::Cause;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const MICROS_PER_DAY: i64 = 86_400_000_000;

/// The reason why a row cannot be written.
pub(super) struct Misfit {
    pub cause: Cause,
    pub reason: String,
    /// The clause of `ALTER TABLE` after which the row fits, if that is known.
    pub cure: Option<String>,
}

impl Misfit {
    pub(super) fn new(cause: Cause, reason: String) -> Self {
        Self { cause, reason, cure: None }
    }

    fn of(cause: Cause, column: &TableColumn, problem: &str) -> Self {
        Self::new(cause, format!("the column {} of the type {} {problem}", quote(&column.name), column.declared))
    }

    fn rounded(column: &TableColumn, value: &str, better_type: &str) -> Self {
        let problem = format!("would change the key {value}, and so merge it with others");
        Self { cure: Some(column.modify(better_type)), ..Self::of(Cause::RoundedKey, column, &problem) }
    }
}

/// Converts a value of an input column.
pub(super) fn value(value: &Value, input: DataType, column: &TableColumn) -> Result<Param, Misfit> {
    let is_numeric = matches!(column.kind, Kind::Integer | Kind::Decimal { .. } | Kind::OtherNumber);

    match (value, column.kind) {
        (Value::Null, _) => Ok(Param::NULL),
        (Value::Str(text), _) if input == DataType::Text => Ok(Param::Bytes(text.as_bytes().to_vec())),
        (Value::Bytes(bytes), Kind::Binary) if input == DataType::Bytes => Ok(Param::Bytes(bytes.to_vec())),
        (Value::Bool(truth), _) if is_numeric => Ok(Param::Int(i64::from(*truth))),
        (Value::Int(number), _) if is_numeric => Ok(Param::Int(*number)),
        _ if is_numeric => number(value, column),
        (Value::Timestamp(time), Kind::DateTime { .. } | Kind::Date) => date_time(*time, column),
        (_, kind) => {
            let write = if kind == Kind::Json { squall_formats::write_typed_json } else { squall_formats::write_text };
            let mut text = Vec::new();
            write(value, input, &mut text);
            Ok(Param::Bytes(text))
        }
    }
}

/// Converts a float or a decimal.
fn number(value: &Value, column: &TableColumn) -> Result<Param, Misfit> {
    let Some(float) = value.as_f64().filter(|float| float.is_finite()) else {
        return Err(Misfit::of(Cause::Row, column, "cannot store NaN or an infinity; replace it in the query"));
    };
    if column.kind == Kind::OtherNumber {
        return Ok(Param::Double(float));
    }

    match (Decimal::from_value(value), column.kind) {
        (Some(exact), Kind::Decimal { .. }) => Ok(Param::Bytes(exact.to_string().into_bytes())),
        (None, Kind::Decimal { .. }) => Ok(Param::Double(float)),
        (exact, _) => {
            // The server would round a fraction without an error.
            let whole = exact.filter(|exact| exact.scale() == 0).map(Decimal::digits);
            let signed = whole.and_then(|whole| i64::try_from(whole).ok()).map(Param::Int);
            let param = signed.or_else(|| u64::try_from(whole?).ok().map(Param::UInt));
            param.ok_or_else(|| Misfit::of(Cause::Narrow, column, &format!("cannot store {float:?}")))
        }
    }
}

fn date_time(time: Timestamp, column: &TableColumn) -> Result<Param, Misfit> {
    let civil = EPOCH.checked_add(SignedDuration::from_micros(time.micros()));
    let Some(civil) = civil.ok().filter(|civil| civil.year() >= 1) else {
        return Err(Misfit::of(
            Cause::Row,
            column,
            &format!("cannot store {time}, which is outside the years 1 to 9999"),
        ));
    };

    Ok(Param::Date(
        civil.year().unsigned_abs(),
        civil.month().unsigned_abs(),
        civil.day().unsigned_abs(),
        civil.hour().unsigned_abs(),
        civil.minute().unsigned_abs(),
        civil.second().unsigned_abs(),
        civil.subsec_nanosecond().unsigned_abs() / 1_000,
    ))
}

/// Converts a value of a key column, unless the server would store another value without an error.
pub(super) fn key(key: &Value, input: DataType, column: &TableColumn) -> Result<Param, Misfit> {
    match (key, column.kind) {
        // A unique index treats nulls as distinct, so a replay would add a second row.
        (Value::Null, _) => {
            let name = quote(&column.name);
            let reason = format!("the key column {name} is null; filter such rows out, or use coalesce");
            return Err(Misfit::new(Cause::Row, reason));
        }
        (Value::Timestamp(time), Kind::Date) => check_time(*time, MICROS_PER_DAY, column)?,
        (Value::Timestamp(time), Kind::DateTime { digits }) => {
            check_time(*time, 10_i64.pow(6_u32.saturating_sub(digits.into())), column)?;
        }
        (Value::Float(_) | Value::Bytes(_), Kind::Integer) => check_scale(key, 0, column)?,
        (Value::Float(_) | Value::Bytes(_), Kind::Decimal { scale }) => check_scale(key, scale, column)?,
        (Value::Bytes(bytes), Kind::Binary) if column.data_type == "binary" && bytes.len() < column.length => {
            let value = format!("of {} bytes", bytes.len());
            return Err(Misfit::rounded(column, &value, &format!("VARBINARY({})", column.length)));
        }
        _ => {}
    }

    let param = value(key, input, column)?;

    // The server cuts off trailing spaces that do not fit, even in strict mode.
    if let (Param::Bytes(text), Kind::Text) = (&param, column.kind)
        && text.len() > column.length
        && String::from_utf8_lossy(text).chars().count() > column.length
    {
        return Err(Misfit::of(Cause::Narrow, column, "is too short for the key"));
    }
    Ok(param)
}

fn check_time(time: Timestamp, unit_micros: i64, column: &TableColumn) -> Result<(), Misfit> {
    if time.micros() % unit_micros == 0 {
        return Ok(());
    }

    let better_type = if column.data_type == "timestamp" { "TIMESTAMP(6)" } else { "DATETIME(6)" };
    Err(Misfit::rounded(column, &time.to_string(), better_type))
}

fn check_scale(number: &Value, scale: u8, column: &TableColumn) -> Result<(), Misfit> {
    match Decimal::from_value(number) {
        Some(exact) if exact.scale() <= scale => Ok(()),
        Some(exact) if exact.scale() <= MAX_SCALE => {
            Err(Misfit::rounded(column, &exact.to_string(), &sql_type(DataType::Numeric)))
        }
        _ => Err(Misfit::of(Cause::Row, column, "cannot store the key exactly; round it in the query")),
    }
}

/// Returns an upper bound on the bytes that a parameter adds to a request.
pub(super) fn request_bytes(param: &Param) -> usize {
    const TYPE_AND_LENGTH: usize = 16;

    match param {
        Param::Bytes(bytes) => TYPE_AND_LENGTH + bytes.len(),
        _ => TYPE_AND_LENGTH,
    }
}
