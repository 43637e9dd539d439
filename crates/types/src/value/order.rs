//! Total equality, order and hashing of values, including floats. [`Value`] documents the order.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use super::{Decimal, Value};

/// Returns the canonical form of a float: one zero, and one NaN that `total_cmp` sorts last.
#[inline]
fn canonical(number: f64) -> f64 {
    if number.is_nan() {
        f64::NAN.copysign(1.0)
    } else if number == 0.0 {
        0.0
    } else {
        number
    }
}

impl Value {
    /// Returns the variant's position in the order of types.
    #[inline]
    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Bool(_) => 1,
            Self::Int(_) => 2,
            Self::Float(_) => 3,
            Self::Str(_) => 4,
            Self::Bytes(_) => 5,
            Self::Timestamp(_) => 6,
            Self::List(_) => 7,
            Self::Map(_) => 8,
        }
    }

    /// Compares two values of which at least one is bytes, and so may be a wide decimal.
    fn cmp_with_bytes(&self, other: &Self) -> Ordering {
        let among_floats = |wide: Decimal, other: &Self| {
            let (nearest, side, _) = wide.sort_key();
            if let Self::Bytes(_) = other { Ordering::Less } else { Self::Float(nearest).cmp(other).then(side) }
        };
        match (Decimal::from_wide(self), Decimal::from_wide(other)) {
            (Some(a), Some(b)) => a.cmp(&b),
            (Some(wide), None) => among_floats(wide, other),
            (None, Some(wide)) => among_floats(wide, self).reverse(),
            (None, None) => (self.rank(), self.as_bytes()).cmp(&(other.rank(), other.as_bytes())),
        }
    }
}

impl Ord for Value {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => a.cmp(b),
            (Self::Timestamp(a), Self::Timestamp(b)) => a.cmp(b),
            _ => self.cmp_other(other),
        }
    }
}

impl Value {
    /// Compares two values that are neither both ints nor both timestamps.
    fn cmp_other(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) => canonical(*a).total_cmp(&canonical(*b)),
            (Self::Str(a), Self::Str(b)) => a.cmp(b),
            (Self::List(a), Self::List(b)) => a.cmp(b),
            (Self::Map(a), Self::Map(b)) => a.cmp(b),
            (Self::Bytes(_), _) | (_, Self::Bytes(_)) => self.cmp_with_bytes(other),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Int(a), Self::Int(b)) => a == b,
            (Self::Float(a), Self::Float(b)) => a == b || (a.is_nan() && b.is_nan()),
            (Self::Str(a), Self::Str(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::Timestamp(a), Self::Timestamp(b)) => a == b,
            (Self::List(a), Self::List(b)) => a == b,
            (Self::Map(a), Self::Map(b)) => a == b,
            _ => false,
        }
    }
}

impl Eq for Value {}

impl Hash for Value {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.rank().hash(state);
        match self {
            Self::Null => {}
            Self::Bool(truth) => truth.hash(state),
            Self::Int(number) => number.hash(state),
            Self::Float(number) => canonical(*number).to_bits().hash(state),
            Self::Str(text) => text.hash(state),
            Self::Bytes(bytes) => bytes.hash(state),
            Self::Timestamp(instant) => instant.hash(state),
            Self::List(items) => items.hash(state),
            Self::Map(entries) => entries.hash(state),
        }
    }
}
