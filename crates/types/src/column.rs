//! Typed columns, shared by SQL, formats and connectors.

use std::fmt;

use serde::{Deserialize, Serialize};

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
    /// A JSON value, held as a bool, int, float, string, list or map. JSON's `null` is the null value.
    Json,
    /// A list of strings.
    TextList,
}

impl DataType {
    /// Returns the name used in topology files and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Float => "float",
            Self::Text => "text",
            Self::Bytes => "bytes",
            Self::Timestamp => "timestamp",
            Self::Json => "json",
            Self::TextList => "text_list",
        }
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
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
