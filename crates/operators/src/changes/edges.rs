//! Finds the rows of a frame among the sorted rows of a partition.

use std::cmp::Ordering;
use std::ops::Range;

use squall::{Timestamp, Value};
use squall_sql::physical::{Edge, Frame, OverWindow, RangeUnit, SortOrder};
use squall_types::{Decimal, FromValue as _};

/// A number as its floor and its fraction. Unlike a [`Decimal`], it holds the sum of any key and distance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Exact {
    floor: i128,
    /// In units of 10<sup>-38</sup>.
    fraction: u128,
}

impl Exact {
    const ONE: u128 = 10_u128.pow(Decimal::MAX_DIGITS as u32);

    fn new(digits: i128, scale: u8) -> Self {
        if scale == 0 {
            return Self { floor: digits, fraction: 0 };
        }

        let unit = 10_i128.pow(scale.into());
        let fraction = digits.rem_euclid(unit).unsigned_abs() * (Self::ONE / unit.unsigned_abs());
        Self { floor: digits.div_euclid(unit), fraction }
    }

    fn of(value: &Value) -> Option<Self> {
        Decimal::from_value(value).map(|number| Self::new(number.digits(), number.scale()))
    }

    fn plus(self, other: Self) -> Self {
        let fraction = self.fraction + other.fraction;
        Self { floor: self.floor + other.floor + i128::from(fraction >= Self::ONE), fraction: fraction % Self::ONE }
    }
}

/// Compares two rows by their sort keys.
#[inline]
pub(super) fn compare(order: &[SortOrder], a: &[Value], b: &[Value]) -> Ordering {
    let by_key = |((a, b), order): ((&Value, &Value), &SortOrder)| match a.is_null().cmp(&b.is_null()) {
        Ordering::Equal if order.descending => b.cmp(a),
        Ordering::Equal => a.cmp(b),
        by_null if order.nulls_first => by_null.reverse(),
        by_null => by_null,
    };
    a.iter().zip(b).zip(order).map(by_key).find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
}

/// Returns the positions of the rows in the frame of the row at `current`.
pub(super) fn frame(
    over: &OverWindow,
    rows: &[impl AsRef<[Value]>],
    current: usize,
    frame: Frame,
    unit: RangeUnit,
) -> Range<usize> {
    let position = |edge: Edge, is_end: bool| {
        let is_before = |ordering: Ordering| if is_end { ordering.is_le() } else { ordering.is_lt() };

        match edge {
            Edge::Unbounded => usize::from(is_end) * rows.len(),
            Edge::Rows(distance) => {
                (current as i64 + distance + i64::from(is_end)).clamp(0, rows.len() as i64) as usize
            }
            Edge::Range(0) => {
                rows.partition_point(|row| is_before(compare(&over.order, row.as_ref(), rows[current].as_ref())))
            }
            Edge::Range(distance) => {
                let compare = comparison_with_bound(over, &rows[current].as_ref()[0], distance, unit);
                rows.partition_point(|row| is_before(compare(row.as_ref())))
            }
        }
    };

    let end = position(frame.end, true);
    position(frame.start, false).min(end)..end
}

/// Returns a function that compares a row with the point that follows `key` by `distance` in the sort order.
fn comparison_with_bound(
    over: &OverWindow,
    key: &Value,
    distance: i64,
    unit: RangeUnit,
) -> impl Fn(&[Value]) -> Ordering {
    let descending = over.order[0].descending;
    let distance = if descending { -distance } else { distance };

    // No released query has a distance with a fraction.
    let is_exact = unit.has_exact_key && (over.has_exact_frames || unit.scale > 0);
    let exact = is_exact.then(|| Exact::of(key)).flatten().map(|key| key.plus(Exact::new(distance.into(), unit.scale)));
    let rounded = [match key {
        // This serves only nulls, NaN and the infinities, which compare alike with every decimal.
        _ if exact.is_some() => key.clone(),
        Value::Int(number) if unit.scale == 0 => Value::Int(number.saturating_add(distance)),
        Value::Int(_) | Value::Float(_) => {
            let distance = Decimal::new(distance.into(), unit.scale.into());
            key.as_f64().zip(distance).map(|(number, distance)| number + distance.to_f64()).into()
        }
        Value::Timestamp(at) => Timestamp::from_micros(at.micros().saturating_add(distance)).into(),
        _ => Value::Null,
    }];

    move |row| match exact.and_then(|bound| Some(Exact::of(&row[0])?.cmp(&bound))) {
        Some(ordering) if descending => ordering.reverse(),
        Some(ordering) => ordering,
        None => compare(&over.order, row, &rounded),
    }
}
