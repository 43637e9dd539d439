//! Exact decimal numbers, and the values that hold them.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use compact_str::format_compact;

use super::Value;
use crate::row::{FromValue, ToValue};

/// The first bytes of a wide decimal. They are not valid UTF-8.
const WIDE_TAG: [u8; 8] = *b"\xFFdec\x00\x9C\x1E\xF7";
/// The length of a wide decimal: the tag, the scale and the digits.
const WIDE_BYTES: usize = WIDE_TAG.len() + 1 + 16;
/// The smallest number with 16 digits. Floats distinguish all decimals with up to 15 significant digits.
const FLOAT_LIMIT: u64 = 10u64.pow(15);
/// The powers of ten that are exact as floats.
const POWERS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20,
    1e21, 1e22,
];

/// An exact number with at most 38 digits, of which at most 38 follow the point.
///
/// A `decimal` column holds a number with up to 15 significant digits as the [`Value::Float`] that prints as those
/// digits. A longer number is *wide*, and is held as tagged [`Value::Bytes`]. Equal numbers have equal values, and
/// values sort by number. Read a field as `Decimal` to get every digit, or as `f64` to get the nearest float.
///
/// ```
/// use squall_types::{Decimal, Value};
///
/// let price: Decimal = "19.90".parse()?;
/// assert_eq!((price.digits(), price.scale(), format!("{price:.2}")), (199, 1, "19.90".to_owned()));
/// assert_eq!(Value::from(price).get::<Decimal>()?, price);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Decimal {
    /// The digits, without the point. They do not end in a zero unless the scale is 0.
    digits: i128,
    scale: u8,
}

/// Text that is not a [`Decimal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecimalError {
    /// The text is not a number.
    #[error("not a decimal number")]
    Invalid,
    /// The number needs more than 38 digits.
    #[error("more than 38 digits")]
    TooLong,
}

fn power(exponent: u8) -> i128 {
    10i128.pow(exponent.into())
}

impl Decimal {
    /// The largest number of digits.
    pub const MAX_DIGITS: u8 = 38;

    /// Returns `digits` × 10<sup>-`scale`</sup>, or `None` if that needs more than 38 digits.
    #[inline]
    pub fn new(mut digits: i128, mut scale: u32) -> Option<Self> {
        // Division is much faster in 64 bits.
        if let Ok(mut short) = i64::try_from(digits) {
            scale = if short == 0 { 0 } else { scale };
            while scale > 0 && short % 10 == 0 {
                (short, scale) = (short / 10, scale - 1);
            }
            digits = short.into();
        } else {
            while scale > 0 && digits % 10 == 0 {
                (digits, scale) = (digits / 10, scale - 1);
            }
        }
        let scale = u8::try_from(scale).ok().filter(|scale| *scale <= Self::MAX_DIGITS)?;
        (digits.unsigned_abs() < 10u128.pow(38)).then_some(Self { digits, scale })
    }

    /// Returns the digits without the point.
    pub fn digits(self) -> i128 {
        self.digits
    }

    /// Returns the number of digits after the point, without trailing zeros.
    pub fn scale(self) -> u8 {
        self.scale
    }

    /// Returns the number of digits before the point, without leading zeros.
    pub fn whole_digits(self) -> u8 {
        self.digits.unsigned_abs().checked_ilog10().map_or(0, |log| (log as u8 + 1).saturating_sub(self.scale))
    }

    /// Returns `true` if a column of the type `decimal(precision, scale)` holds the number without rounding.
    pub fn fits(self, precision: u8, scale: u8) -> bool {
        self.scale <= scale && self.whole_digits() <= precision.saturating_sub(scale)
    }

    /// Returns the number times 10<sup>`scale`</sup>, or `None` if that has a fraction or overflows.
    #[inline]
    pub fn unscaled(self, scale: u8) -> Option<i128> {
        self.digits.checked_mul(10i128.checked_pow(scale.checked_sub(self.scale)?.into())?)
    }

    /// Rounds half away from zero. Negative `places` round to tens, hundreds and so on. Returns `None` on overflow.
    pub fn round(self, places: i64) -> Option<Self> {
        self.shorten(places, true)
    }

    /// Rounds towards zero.
    #[must_use]
    pub fn truncate(self, places: i64) -> Self {
        self.shorten(places, false).unwrap_or(self)
    }

    fn shorten(self, places: i64, rounds: bool) -> Option<Self> {
        let dropped = i64::from(self.scale).saturating_sub(places);
        if dropped <= 0 {
            return Some(self);
        } else if dropped > Self::MAX_DIGITS.into() {
            return Some(Self::default());
        }
        let unit = power(dropped as u8);
        let is_half = rounds && (self.digits % unit).abs() >= unit / 2;
        let kept = self.digits / unit + i128::from(is_half) * self.digits.signum();
        match u32::try_from(places) {
            Ok(places) => Self::new(kept, places),
            Err(_) => Self::new(kept.checked_mul(power(places.unsigned_abs() as u8))?, 0),
        }
    }

    /// Returns the sum, or `None` if it needs more than 38 digits.
    #[inline]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        Self::new(self.unscaled(scale)?.checked_add(other.unscaled(scale)?)?, scale.into())
    }

    /// Returns the product, or `None` if it needs more than 38 digits before trailing zeros are removed.
    #[inline]
    pub fn checked_mul(self, other: Self) -> Option<Self> {
        Self::new(self.digits.checked_mul(other.digits)?, (self.scale + other.scale).into())
    }

    /// Returns the shortest number that parses to `number`, or `None` if there is none with 38 digits.
    #[inline]
    pub fn from_f64(number: f64) -> Option<Self> {
        for (scale, power) in (0..).zip(&POWERS[..8]) {
            // `round` would call a library function. This differs from it only next to a half, where the test fails.
            let digits = (number * power + 0.5_f64.copysign(number)) as i64;
            if digits.unsigned_abs() < FLOAT_LIMIT && digits as f64 / power == number {
                return Self::new(digits.into(), scale);
            }
        }
        format_compact!("{number:e}").parse().ok()
    }

    /// Returns the nearest float.
    #[inline]
    pub fn to_f64(self) -> f64 {
        match POWERS.get(usize::from(self.scale)) {
            // Both operands are exact, so the quotient is correctly rounded.
            Some(power) if self.digits.unsigned_abs() < FLOAT_LIMIT.into() => self.digits as i64 as f64 / power,
            _ => format_compact!("{}e-{}", self.digits, self.scale).parse().unwrap_or_default(),
        }
    }

    /// Returns the number as a wide value, even if a float could hold it. A `json` value keeps long numbers in this form.
    pub fn to_wide(self) -> Value {
        Value::Bytes([&WIDE_TAG[..], &[self.scale], &self.digits.to_be_bytes()].concat().into())
    }

    /// Returns the number if `value` is a wide decimal.
    #[inline]
    pub fn from_wide(value: &Value) -> Option<Self> {
        let bytes = value.as_bytes().filter(|bytes| bytes.len() == WIDE_BYTES)?;
        let (scale, digits) = bytes.strip_prefix(&WIDE_TAG)?.split_first()?;
        let number = Self::new(i128::from_be_bytes(digits.try_into().ok()?), (*scale).into())?;
        (number.scale == *scale).then_some(number)
    }

    /// Returns a key by which a wide decimal sorts among the floats. The key consists of the nearest float, whether the
    /// decimal is below or above that float (never `Equal`), and bytes that sort in numeric order.
    pub fn sort_key(self) -> (f64, Ordering, [u8; 32]) {
        let (nearest, (whole, fraction), mut bytes) = (self.to_f64(), self.parts(), [0; 32]);
        bytes[..16].copy_from_slice(&(whole ^ i128::MIN).to_be_bytes());
        bytes[16..].copy_from_slice(&fraction.to_be_bytes());
        // `from_f64` fails only for the largest numbers, whose nearest float has more than 38 digits.
        let side = Self::from_f64(nearest).map_or(0.cmp(&self.digits), |float| self.cmp(&float));
        (nearest, side.then(Ordering::Greater), bytes)
    }

    /// Returns the floor, and the rest in units of 10<sup>-38</sup>.
    fn parts(self) -> (i128, i128) {
        let unit = power(self.scale);
        (self.digits.div_euclid(unit), self.digits.rem_euclid(unit) * power(Self::MAX_DIGITS - self.scale))
    }
}

impl Value {
    /// Parses the text of a JSON number. Returns `None` if it is invalid, or too large for a float.
    ///
    /// A number that neither an int nor a float keeps becomes a [wide decimal](Decimal::to_wide), if it has at most 38
    /// digits.
    pub fn from_json_number(text: &str) -> Option<Self> {
        if let Ok(number) = text.parse() {
            return Some(Self::Int(number));
        }
        let number = text.parse().ok().filter(|number: &f64| number.is_finite())?;
        let is_longer = |exact: &Decimal| !text.contains(['.', 'e', 'E']) || Some(*exact) != Decimal::from_f64(number);
        let longer = if text.len() > 15 { text.parse().ok().filter(is_longer) } else { None };
        Some(longer.map_or(Self::Float(number), Decimal::to_wide))
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.scale == other.scale { self.digits.cmp(&other.digits) } else { self.parts().cmp(&other.parts()) }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl std::ops::Neg for Decimal {
    type Output = Self;

    fn neg(self) -> Self {
        Self { digits: -self.digits, ..self }
    }
}

impl From<i64> for Decimal {
    fn from(number: i64) -> Self {
        Self { digits: number.into(), scale: 0 }
    }
}

/// Parses `-12.50` or `1.25e3`. Nothing is rounded.
impl FromStr for Decimal {
    type Err = DecimalError;

    fn from_str(text: &str) -> Result<Self, DecimalError> {
        let (mantissa, exponent) = match text.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().map_err(|_| DecimalError::Invalid)?),
            None => (text, 0),
        };
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = || whole.bytes().chain(fraction.bytes());
        if all().next().is_none() || !all().all(|byte| byte.is_ascii_digit()) {
            return Err(DecimalError::Invalid);
        }
        let zeros = all().rev().take_while(|byte| *byte == b'0').count();
        let push = |digits: i128, byte: u8| digits.checked_mul(10)?.checked_add((byte - b'0').into());
        let scale = fraction.len() as i64 - zeros as i64 - i64::from(exponent);
        let number =
            all().take(whole.len() + fraction.len() - zeros).try_fold(0, push).and_then(|digits| match scale {
                _ if digits == 0 => Some(Self::default()),
                0.. => Self::new(digits, scale.try_into().ok()?),
                _ => Self::new(digits.checked_mul(10i128.checked_pow((-scale).try_into().ok()?)?)?, 0),
            });
        number.map(|it| if mantissa.starts_with('-') { -it } else { it }).ok_or(DecimalError::TooLong)
    }
}

/// Writes every digit, without an exponent. A precision, as in `{:.2}`, adds trailing zeros and never rounds.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scale, sign) = (usize::from(self.scale), if self.digits < 0 { "-" } else { "" });
        let digits = format_compact!("{:01$}", self.digits.unsigned_abs(), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        match f.precision().unwrap_or(0).max(scale) {
            0 => write!(f, "{sign}{whole}"),
            places => write!(f, "{sign}{whole}.{fraction:0<places$}"),
        }
    }
}

impl fmt::Debug for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ToValue for Decimal {
    #[inline]
    fn to_value(self) -> Value {
        let mut significant = self.digits.unsigned_abs();
        while significant >= FLOAT_LIMIT.into() && significant.is_multiple_of(10) {
            significant /= 10;
        }
        if significant < FLOAT_LIMIT.into() { Value::Float(self.to_f64()) } else { self.to_wide() }
    }
}

impl From<Decimal> for Value {
    #[inline]
    fn from(number: Decimal) -> Self {
        number.to_value()
    }
}

impl FromValue<'_> for Decimal {
    fn expected() -> &'static str {
        "decimal"
    }

    #[inline]
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Float(number) => Self::from_f64(*number),
            Value::Int(number) => Some((*number).into()),
            other => Self::from_wide(other),
        }
    }
}
