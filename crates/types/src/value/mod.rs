//! The dynamically typed values of tuple fields.

pub(crate) mod appending;
mod binary;
mod convert;
mod decimal;
mod json;
mod memory;
mod octets;
mod order;
mod packed;
mod serial;
mod show;
mod text;
mod timestamp;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use convert::TypeMismatch;
pub use decimal::{Decimal, DecimalError};
pub use memory::{MAX_JSON_MEMORY, json_fits, json_memory};
pub use octets::Bytes;
pub use serial::MAX_DEPTH;
pub use text::Str;
pub use timestamp::{Timestamp, TimestampError};

/// A map, shared and ordered by key.
pub type Map = Arc<BTreeMap<Str, Value>>;

/// The value of a tuple field. It is 24 bytes and cheap to clone.
///
/// # Ordering
///
/// Values are totally ordered. Different types sort in variant order: null, bool, int, float, string, bytes, timestamp,
/// list, map. An int never equals a float, because they are different keys. Floats sort numerically; `-0.0 == 0.0`, and
/// NaN equals itself and sorts last. Lists and maps compare item by item. Bytes that hold a wide [`Decimal`] sort among
/// the floats.
///
/// # Serialization
///
/// JSON uses its native types where possible. Other values become single-key objects:
///
/// - `{"$timestamp": "2026-01-31T12:00:00Z"}`, or an integer of microseconds since the epoch
/// - `{"$bytes": "base64"}`
/// - `{"$float": "NaN"}`, `"inf"` or `"-inf"`
///
/// If a map's only key is one of these tags, the key is escaped with another `$`, so every value round-trips. Binary
/// formats use an enum with stable variant numbers, from 0 in the order above. Values nested deeper than [`MAX_DEPTH`]
/// cannot be serialized or deserialized.
#[derive(Clone, Default)]
pub enum Value {
    /// The absence of a value.
    #[default]
    Null,
    /// A boolean.
    Bool(bool),
    /// A signed 64-bit integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A UTF-8 string.
    Str(Str),
    /// A byte string.
    Bytes(Bytes),
    /// A point in time.
    Timestamp(Timestamp),
    /// A list.
    List(Arc<[Value]>),
    /// A map.
    Map(Map),
}

const _: () = assert!(size_of::<Value>() == 24);

impl Value {
    /// Returns the type name used in messages and JSON schemas.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float",
            Self::Str(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Timestamp(_) => "timestamp",
            Self::List(_) => "list",
            Self::Map(_) => "map",
        }
    }

    /// Returns `true` if the value is null.
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns a copy. Unlike a clone, it leaves [packed](Str::packed) text in its block.
    #[inline(always)]
    pub(crate) fn share(&self) -> Self {
        match self {
            Self::Int(number) => Self::Int(*number),
            Self::Float(number) => Self::Float(*number),
            Self::Timestamp(time) => Self::Timestamp(*time),
            Self::Str(text) => Self::Str(text.share()),
            other => other.clone(),
        }
    }

    /// Returns the number if the value is a float, an int or a [`Decimal`]. Digits that a float cannot hold are rounded.
    #[inline]
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Float(number) => Some(*number),
            Self::Int(number) => Some(*number as f64),
            Self::Bytes(_) => Decimal::from_wide(self).map(Decimal::to_f64),
            _ => None,
        }
    }
}

macro_rules! accessors {
    ($($(#[$doc:meta])* $name:ident: $variant:ident($payload:ident) => $type:ty, $result:expr;)+) => {
        impl Value {$(
            $(#[$doc])*
            #[inline]
            pub fn $name(&self) -> Option<$type> {
                match self {
                    Self::$variant($payload) => Some($result),
                    _ => None,
                }
            }
        )+}
    };
}

accessors! {
    /// Returns the boolean, or `None` for other types.
    as_bool: Bool(truth) => bool, *truth;
    /// Returns the integer, or `None` for other types.
    as_i64: Int(number) => i64, *number;
    /// Returns the string, or `None` for other types.
    as_str: Str(text) => &str, text;
    /// Returns the bytes, or `None` for other types.
    as_bytes: Bytes(bytes) => &[u8], bytes;
    /// Returns the timestamp, or `None` for other types.
    as_timestamp: Timestamp(instant) => Timestamp, *instant;
    /// Returns the list's items, or `None` for other types.
    as_list: List(items) => &[Value], items;
    /// Returns the map's entries, or `None` for other types.
    as_map: Map(entries) => &BTreeMap<Str, Value>, entries;
}
