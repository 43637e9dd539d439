//! Typed columns, shared by SQL, formats and connectors.

mod member;
mod nested;
mod parse;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::nested::{NestedType, Shape, TypeError};
use crate::Decimal;

/// The type of a column. Every column may also hold [`Value::Null`](crate::Value::Null).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DataType {
    /// `true` or `false`.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// A 64-bit floating-point number.
    Float,
    /// A UTF-8 string.
    Text,
    /// A byte string.
    Bytes,
    /// An instant, in microseconds.
    Timestamp,
    /// A JSON value, held as a bool, int, float, string, list or map. JSON's `null` is the null value. A number
    /// with more digits than an int or a float keeps is a [wide decimal](Decimal::to_wide).
    Json,
    /// A list of strings.
    TextList,
    /// A day, held as the timestamp of its midnight in UTC.
    Date,
    /// A [`Decimal`] with any scale. Pipeline files call it `decimal`.
    Numeric,
    /// A [`Decimal`] with a fixed scale. Create it with [`decimal`](Self::decimal).
    Decimal {
        /// The largest number of digits, from 1 to 38.
        precision: u8,
        /// The number of digits after the point.
        scale: u8,
    },
    /// A list of anything but strings. Create it with [`list_of`](Self::list_of).
    List(ItemType),
    /// A length of time, held as an int of microseconds. Only the planner uses it: a query emits it as a float of seconds.
    #[doc(hidden)]
    Interval,
    /// A record, a map or a list, held as a [`Json`](Self::Json) value of a known [`Shape`]. Create it with
    /// [`nested`](Self::nested), or parse text such as `record(id int, tags text[])`.
    Nested(NestedType),
}

/// The type of the items of a [`DataType::List`]. [`DataType::item`] returns it as a `DataType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ItemType(Item);

/// An item type other than text or a list. It is stored in this form, so add new variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Item {
    Bool,
    Int,
    Float,
    Bytes,
    Timestamp,
    Json,
    Date,
    Numeric,
    Decimal(u8, u8),
}

impl DataType {
    /// Returns the type `decimal(precision, scale)`, unless the precision is not from 1 to 38 or the scale exceeds it.
    pub fn decimal(precision: u8, scale: u8) -> Option<Self> {
        ((1..=Decimal::MAX_DIGITS).contains(&precision) && scale <= precision)
            .then_some(Self::Decimal { precision, scale })
    }

    /// Returns the type of a list of `item`, or `None` if `item` is a list or is nested.
    pub const fn list_of(item: Self) -> Option<Self> {
        Some(Self::List(ItemType(match item {
            Self::Text => return Some(Self::TextList),
            Self::TextList | Self::List(_) | Self::Interval | Self::Nested(_) => return None,
            Self::Bool => Item::Bool,
            Self::Int => Item::Int,
            Self::Float => Item::Float,
            Self::Bytes => Item::Bytes,
            Self::Timestamp => Item::Timestamp,
            Self::Json => Item::Json,
            Self::Date => Item::Date,
            Self::Numeric => Item::Numeric,
            Self::Decimal { precision, scale } => Item::Decimal(precision, scale),
        })))
    }

    /// Returns the type of a list's items, or `None` for other types.
    pub fn item(self) -> Option<Self> {
        let Self::List(ItemType(item)) = self else { return (self == Self::TextList).then_some(Self::Text) };
        Some(match item {
            Item::Bool => Self::Bool,
            Item::Int => Self::Int,
            Item::Float => Self::Float,
            Item::Bytes => Self::Bytes,
            Item::Timestamp => Self::Timestamp,
            Item::Json => Self::Json,
            Item::Date => Self::Date,
            Item::Numeric => Self::Numeric,
            Item::Decimal(precision, scale) => Self::Decimal { precision, scale },
        })
    }

    /// Returns `true` for both kinds of decimal.
    pub fn is_decimal(self) -> bool {
        matches!(self, Self::Numeric | Self::Decimal { .. })
    }

    /// Returns the closest type that has fewer rules: `Float` for a decimal, `Timestamp` for a date, `Json` for a
    /// nested type, and otherwise the type itself. A column's values can also be read as that type.
    #[must_use]
    pub fn base(self) -> Self {
        match self {
            Self::Date => Self::Timestamp,
            Self::Numeric | Self::Decimal { .. } => Self::Float,
            Self::Interval => Self::Int,
            Self::Nested(_) => Self::Json,
            other => other,
        }
    }

    /// Returns the name used in pipeline files and messages, without the parameters that `Display` adds.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Float => "float",
            Self::Text => "text",
            Self::Bytes => "bytes",
            Self::Timestamp => "timestamp",
            Self::Json | Self::Nested(_) => "json",
            Self::TextList => "text_list",
            Self::Date => "date",
            Self::Numeric | Self::Decimal { .. } => "decimal",
            Self::List(_) => "list",
            Self::Interval => "interval",
        }
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.item()) {
            (Self::Decimal { precision, scale }, _) => write!(f, "decimal({precision}, {scale})"),
            (Self::List(_), Some(item)) => write!(f, "{item}[]"),
            (Self::Nested(nested), _) => nested.fmt(f),
            _ => f.write_str(self.name()),
        }
    }
}

/// A named, typed field of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Column {
    /// The field name.
    pub name: String,
    /// The type of the field's values.
    pub data_type: DataType,
}

impl Column {
    /// Creates a column.
    pub fn new(name: impl Into<String>, data_type: DataType) -> Self {
        Self { name: name.into(), data_type }
    }
}
