//! Parses numbers written as text.

use std::borrow::Cow;

use squall::{DataType, Decimal, DecimalError, Value};

use crate::error::quote;

/// The largest magnitude below which every integer is exact as a float.
const EXACT: f64 = 9_007_199_254_740_992.0;

/// Returns `true` for text such as a postal code or a phone number, which would lose characters as a number.
#[inline]
pub(crate) fn is_code(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'-', b'0', b'0'..=b'9', ..] | [b'+', ..])
}

/// Parses an integer. `3.0` and `1e3` are accepted, but nothing is rounded.
#[inline]
pub(crate) fn int(text: &str, decimal: Option<char>) -> Result<i64, String> {
    text.parse().or_else(|_| unusual_int(text, decimal))
}

#[cold]
fn unusual_int(text: &str, decimal: Option<char>) -> Result<i64, String> {
    let plain = plain(text, decimal)?;
    let whole = match plain.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        _ => &plain,
    };
    match (whole.parse(), plain.parse::<f64>()) {
        (Ok(number), _) => Ok(number),
        (_, Ok(number)) if number.abs() >= EXACT => {
            Err(format!("{} cannot be held exactly as an int; declare the field as text or float", quote(text)))
        }
        (_, Ok(number)) if number.fract() == 0.0 && plain.contains(['e', 'E']) => Ok(number as i64),
        (_, Ok(_)) => Err(format!("{} is not a whole number; declare the field as float", quote(text))),
        _ => Err(not_a_number(text)),
    }
}

/// Parses a float. Infinity is accepted only if it is spelled out.
#[inline]
pub(crate) fn float(text: &str, decimal: Option<char>) -> Result<f64, String> {
    let number = match text.parse::<f64>() {
        Ok(number) if decimal != Some(',') => number,
        _ => plain(text, decimal)?.parse().map_err(|_| not_a_number(text))?,
    };
    if number.is_infinite() && text.contains(|c: char| c.is_ascii_digit()) {
        return Err(format!("{} is too large for a float; declare the field as text", quote(text)));
    }
    Ok(number)
}

/// The treatment of a decimal that has more places than its type.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Places {
    Exact,
    Rounded,
}

/// Parses a value of a decimal type.
pub(crate) fn exact(text: &str, decimal: Option<char>, data_type: DataType, places: Places) -> Result<Value, String> {
    let parse = |text: &str| match (text.parse::<Decimal>(), data_type, places) {
        (Ok(number), DataType::Decimal { scale, .. }, Places::Rounded) if number.scale() > scale => {
            number.round(scale.into()).ok_or(DecimalError::TooLong)
        }
        (Err(DecimalError::TooLong), DataType::Decimal { scale, .. }, Places::Rounded) => {
            round_long(text, scale).ok_or(DecimalError::TooLong)
        }
        (number, ..) => number,
    };

    let number = match parse(text) {
        Ok(number) if decimal != Some(',') => Ok(number),
        _ => parse(&plain(text, decimal)?),
    };
    match (number, data_type) {
        (Ok(number), DataType::Decimal { precision, scale }) if !number.fits(precision, scale) => Err(format!(
            "{} does not fit in {data_type}; declare more digits, or declare the field as decimal and round it in SQL",
            quote(text)
        )),
        (Ok(number), _) => Ok(number.into()),
        (Err(DecimalError::TooLong), _) => {
            Err(format!("{} has more than 38 digits; declare the field as float or text", quote(text)))
        }
        (Err(_), _) => Err(not_a_number(text)),
    }
}

/// Rounds a valid number that a [`Decimal`] cannot hold. Returns `None` if the result is still too long.
#[cold]
fn round_long(text: &str, scale: u8) -> Option<Decimal> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let whole = mantissa.split('.').next()?.trim_start_matches(['-', '+']);
    let kept = i64::try_from(whole.len()).ok()? + exponent.parse::<i64>().ok()? + i64::from(scale);
    let Ok(kept) = usize::try_from(kept) else { return Some(Decimal::default()) };

    let mut digits = mantissa.bytes().filter(u8::is_ascii_digit).map(|digit| i128::from(digit - b'0'));
    let truncated =
        digits.by_ref().take(kept).try_fold(0_i128, |sum, digit| sum.checked_mul(10)?.checked_add(digit))?;
    let rounded = Decimal::new(truncated.checked_add((digits.next()? >= 5).into())?, scale.into())?;
    Some(if text.starts_with('-') { -rounded } else { rounded })
}

/// Parses a number inside a `json` value.
pub(crate) fn json(text: &str) -> Result<Value, String> {
    match Value::from_json_number(text) {
        // An integer beyond 38 digits becomes text, so that no digit is lost.
        None | Some(Value::Float(_)) if !text.contains(['.', 'e', 'E']) => Ok(text.into()),
        Some(number) => Ok(number),
        None => float(text, None).map(Value::Float),
    }
}

/// Parses a number such as `-12.5` that has at most 15 digits. Returns `None` for any other text.
///
/// The digits and the power of ten are both exact as floats, so their quotient is correctly rounded.
#[inline]
pub(crate) fn short_decimal(text: &str) -> Option<f64> {
    const POWERS: [f64; 15] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14];
    let (sign, bytes) = text.as_bytes().strip_prefix(b"-").map_or((1.0, text.as_bytes()), |rest| (-1.0, rest));
    if !(1..=POWERS.len()).contains(&bytes.len()) || bytes == b"." {
        return None;
    }
    let (mut digits, mut decimals) = (0, None);
    for (index, byte) in bytes.iter().enumerate() {
        match byte {
            b'0'..=b'9' => digits = 10 * digits + i64::from(byte - b'0'),
            b'.' if decimals.is_none() => decimals = Some(bytes.len() - index - 1),
            _ => return None,
        }
    }
    Some(sign * (digits as f64 / POWERS[decimals.unwrap_or(0)]))
}

/// Returns `true` if a number such as `-12.5` is written with no more digits than `decimal(precision, scale)` has.
#[inline]
pub(crate) fn fits(text: &str, precision: u8, scale: u8) -> bool {
    let unsigned = text.as_bytes().strip_prefix(b"-").unwrap_or(text.as_bytes());
    let whole = unsigned.iter().position(|byte| *byte == b'.').unwrap_or(unsigned.len());

    whole <= precision.saturating_sub(scale).into() && unsigned.len() - whole <= usize::from(scale) + 1
}

fn not_a_number(text: &str) -> String {
    format!("{} is not a number; declare the field as text, or list the value in `null_values`", quote(text))
}

fn is_group_separator(c: char) -> bool {
    matches!(c, ',' | '.' | ' ' | '\'' | '\u{2019}' | '\u{a0}' | '\u{202f}')
}

/// Removes thousands separators and makes the decimal separator a point.
pub(crate) fn plain(text: &str, decimal: Option<char>) -> Result<Cow<'_, str>, String> {
    let (sign, digits) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    if !digits.chars().all(|c| c.is_ascii_digit() || is_group_separator(c) || "eE+-".contains(c)) {
        return Ok(text.into());
    }
    if decimal.is_none() && (digits.contains(',') || digits.matches('.').count() > 1) {
        return Err(format!("{} is ambiguous; set `decimal_separator` to \".\" or \",\"", quote(text)));
    }
    let decimal = decimal.unwrap_or('.');
    let (whole, fraction) = digits.split_once(decimal).map_or((digits, None), |(a, b)| (a, Some(b)));
    let groups: Vec<&str> = whole.split(is_group_separator).collect();
    if let [first, middle @ .., last] = groups.as_slice() {
        // Groups of two are the Indian convention.
        let regular = (1..=3).contains(&first.len()) && middle.iter().all(|group| matches!(group.len(), 2 | 3));
        if !regular || last.len() != 3 || first.starts_with('0') {
            return Err(format!("{} is not a number with `decimal_separator = \"{decimal}\"`", quote(text)));
        }
    }
    let whole = groups.concat();
    Ok(fraction.map_or_else(|| format!("{sign}{whole}"), |fraction| format!("{sign}{whole}.{fraction}")).into())
}

/// Returns the decimal whose digits are a big-endian two's complement, unless it has more than 38.
pub(crate) fn from_twos_complement(bytes: &[u8], scale: i64) -> Option<squall::Decimal> {
    let sign: i128 = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
    let digits = bytes.iter().try_fold(sign, |digits, byte| digits.checked_mul(256)?.checked_add((*byte).into()))?;
    let zeros = u32::try_from(scale.min(0).unsigned_abs()).ok()?;
    let scale = u8::try_from(scale.max(0)).ok()?;
    squall::Decimal::new(digits.checked_mul(10_i128.checked_pow(zeros)?)?, scale.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn short_decimals_equal_the_standard_parser(
            valid in "-?[0-9]{1,7}(\\.[0-9]{0,7})?",
            any in "[-+.e 09]{0,4}|-?[0-9]{0,10}\\.?[0-9]{0,10}",
        ) {
            let parsed = |text: &str| text.parse().ok().map(f64::to_bits);
            prop_assert_eq!(super::short_decimal(&valid).map(f64::to_bits), parsed(&valid));
            prop_assert!(super::short_decimal(&any).is_none_or(|it| Some(it.to_bits()) == parsed(&any)));
        }

        #[test]
        fn a_short_decimal_that_fits_equals_the_exact_one(text in "-?[0-9]{0,5}\\.?[0-9]{0,4}", scale in 0..4_u8) {
            let data_type = squall::DataType::Decimal { precision: 5, scale };

            if let Some(number) = super::short_decimal(&text).filter(|_| super::fits(&text, 5, scale)) {
                prop_assert_eq!(super::exact(&text, None, data_type, super::Places::Exact), Ok(number.into()));
            }
        }
    }
}
