//! Reads a vector as a slice of one type. A row that is [null](Vector::nulls) has an arbitrary item.

use std::borrow::Cow;

use super::{DIGITS_LIMIT, Data, MAX_SCALE, Vector, unit};
use crate::{Decimal, FromValue as _, Timestamp, Value};

/// Floats with more places are rarely decimals, and each further place costs another attempt.
const MAX_FOUND_SCALE: u8 = 8;

fn repeated<T: Clone>(item: Option<T>, rows: usize) -> Option<Cow<'static, [T]>> {
    Some(Cow::Owned(vec![item?; rows]))
}

/// Returns the digits and the least scale of the decimals that some floats hold.
fn find_digits(numbers: &[f64]) -> Option<(Vec<i64>, u8)> {
    let mut digits = Vec::with_capacity(numbers.len());

    for scale in 0..=MAX_FOUND_SCALE {
        let unit = unit(scale);
        digits.clear();
        digits.extend(numbers.iter().map_while(|number| {
            let found = (number * unit + 0.5_f64.copysign(*number)) as i64;
            (is_short(found) && found as f64 / unit == *number).then_some(found)
        }));
        if digits.len() == numbers.len() {
            return Some((digits, scale));
        }
    }
    None
}

#[inline]
fn is_short(digits: i64) -> bool {
    digits.unsigned_abs() < DIGITS_LIMIT.unsigned_abs()
}

impl Vector {
    /// Returns a mark for each row that is null, or `None` if no row is.
    pub fn nulls(&self) -> Option<Cow<'_, [bool]>> {
        if matches!(self.data, Data::Constant(..) | Data::Values(_) | Data::Dictionary { .. })
            && !self.all(|value| !value.is_null())
        {
            Some((0..self.rows()).map(|row| self.get(row).is_null()).collect())
        } else {
            self.mask().map(Cow::Borrowed)
        }
    }

    /// Returns the value if all rows have it by construction.
    pub fn as_constant(&self) -> Option<&Value> {
        match (&self.data, &self.mask) {
            (Data::Constant(value, _), None) => Some(value),
            _ => None,
        }
    }

    /// Returns the booleans, if the data has that type.
    pub fn bools(&self) -> Option<Cow<'_, [bool]>> {
        match &self.data {
            Data::Bools(items) => Some(Cow::Borrowed(items)),
            Data::Constant(value, rows) => repeated(value.as_bool(), *rows),
            _ => None,
        }
    }

    /// Returns the ints, if the data has that type.
    pub fn ints(&self) -> Option<Cow<'_, [i64]>> {
        match &self.data {
            Data::Ints(items) => Some(Cow::Borrowed(items)),
            Data::Constant(value, rows) => repeated(value.as_i64(), *rows),
            _ => None,
        }
    }

    /// Returns the timestamps, if the data has that type.
    pub fn timestamps(&self) -> Option<Cow<'_, [Timestamp]>> {
        match &self.data {
            Data::Timestamps(items) => Some(Cow::Borrowed(items)),
            Data::Constant(value, rows) => repeated(value.as_timestamp(), *rows),
            _ => None,
        }
    }

    /// Returns the numbers, if the data stands for [`Value::Float`]s.
    pub fn floats(&self) -> Option<Cow<'_, [f64]>> {
        match &self.data {
            Data::Floats(items) => Some(Cow::Borrowed(items)),
            Data::Decimals { digits, scale } => {
                let unit = unit(*scale);
                Some(digits.iter().map(|digits| *digits as f64 / unit).collect())
            }
            Data::Constant(Value::Float(number), rows) => repeated(Some(*number), *rows),
            _ => None,
        }
    }

    /// Returns the digits and the scale of the exact numbers, if they fit [`Data::Decimals`].
    pub fn decimals(&self) -> Option<(Cow<'_, [i64]>, u8)> {
        match &self.data {
            Data::Decimals { digits, scale } => Some((Cow::Borrowed(digits), *scale)),
            Data::Ints(items) if items.iter().all(|item| is_short(*item)) => Some((Cow::Borrowed(items), 0)),
            Data::Floats(items) => find_digits(items).map(|(digits, scale)| (Cow::Owned(digits), scale)),
            Data::Constant(value, rows) => {
                let number = Decimal::from_value(value).filter(|number| number.scale() <= MAX_SCALE)?;
                let digits = i64::try_from(number.digits()).ok().filter(|digits| is_short(*digits));
                Some((repeated(digits, *rows)?, number.scale()))
            }
            _ => None,
        }
    }
}
