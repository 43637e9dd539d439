//! Converts the Avro values that can be invalid. Each error is the reason for rejecting the record.

use apache_avro::{BigDecimal, Uuid};
use squall::{Str, Timestamp, Value};

use super::layout::Length;
use super::wire::Wire;
use crate::convert::number::from_twos_complement;
use crate::convert::time::YEARS;
use crate::schema::tree::Tree;

/// Printing a decimal takes quadratic time in its length.
const MAX_DECIMAL_BITS: u64 = 1_024;
/// A decimal is printed with all the zeros that its scale implies.
const MAX_DECIMAL_SCALE: u64 = 1_024;

pub(super) fn boolean(byte: u8) -> Result<Tree, String> {
    match byte {
        0 | 1 => Ok(Tree::Scalar(Value::Bool(byte == 1))),
        _ => Err(format!("a boolean is {byte}")),
    }
}

#[inline]
pub(super) fn text(bytes: &[u8]) -> Result<Str, String> {
    simdutf8::basic::from_utf8(bytes).map(Str::packed).map_err(|_| "a string is not valid UTF-8".to_owned())
}

pub(super) fn uuid_of_text(text: &[u8]) -> Result<Tree, String> {
    let id = Uuid::try_parse_ascii(text).map_err(|_| "a UUID is invalid")?;
    Ok(Tree::text(id.to_string()))
}

pub(super) fn uuid_of_bytes(bytes: &[u8]) -> Result<Tree, String> {
    let id = Uuid::from_slice(bytes).map_err(|_| "a UUID does not have 16 bytes")?;
    Ok(Tree::text(id.to_string()))
}

/// Returns the months, days and milliseconds of a duration.
pub(super) fn duration(bytes: &[u8]) -> Result<Tree, String> {
    let (parts @ [_, _, _], []) = bytes.as_chunks() else {
        return Err("a duration does not have 12 bytes".to_owned());
    };
    Ok(Tree::List(parts.iter().map(|part| Tree::Scalar(Value::Int(u32::from_le_bytes(*part).into()))).collect()))
}

/// Returns the time of a `count` of some unit, which equals `micros`.
#[inline]
pub(super) fn time(count: i64, micros: i128) -> Result<Timestamp, String> {
    match i64::try_from(micros) {
        Ok(micros) if YEARS.contains(&micros) => Ok(Timestamp::from_micros(micros)),
        _ => Err(format!("the time {count} is outside the years -9999 to 9999")),
    }
}

pub(super) fn decimal(digits: &[u8], scale: i64) -> Result<Tree, String> {
    if !digits.is_empty()
        && let Ok(places) = u8::try_from(scale)
        && let Some(number) = from_twos_complement(digits, scale)
    {
        return Ok(Tree::Decimal(number, places));
    }

    let digits = apache_avro::Decimal::new(digits).map_err(|_| "a decimal has no digits")?;
    let number = BigDecimal::new(digits.into(), scale);
    if number.as_bigint_and_exponent().0.bits() > MAX_DECIMAL_BITS {
        return Err(format!("a decimal has more than {MAX_DECIMAL_BITS} bits"));
    }
    if scale.unsigned_abs() > MAX_DECIMAL_SCALE {
        return Err(format!("a decimal has a scale beyond {MAX_DECIMAL_SCALE}"));
    }

    // Zero with a negative scale would be printed as `000`, which is not JSON.
    Ok(Tree::Number(number.with_scale(scale.max(0)).to_plain_string()))
}

/// Converts a `big-decimal`, whose bytes hold its digits and then its scale.
pub(super) fn big_decimal(bytes: &[u8]) -> Result<Tree, String> {
    let mut wire = Wire(bytes);
    match (wire.bytes(Length::InData), wire.long()) {
        (Ok([]), Ok(scale)) => decimal(&[0], scale),
        (Ok(digits), Ok(scale)) => decimal(digits, scale),
        _ => Err("a decimal is incomplete".to_owned()),
    }
}
