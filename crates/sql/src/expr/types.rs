//! The types of subexpressions, and the conversions that need no cast.

use std::fmt;

use squall_types::{DataType, Value};

use super::cast;
use super::node::{Node, Operand};
use crate::SqlError;

/// A column type, or one of the types that exist only inside an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    Int,
    Float,
    Text,
    Bytes,
    Timestamp,
    Json,
    List,
    /// A date and time without a zone, held as the timestamp that has these fields in UTC.
    Local,
    /// A fixed length of time, held as an int of microseconds.
    Interval,
    /// An interval that may have months, held as an `Interval` or as the list `[months, microseconds]`.
    Calendar,
    /// A quoted literal, a text parameter or NULL. Always a constant, which takes its type from its context.
    Unknown,
}

impl Type {
    /// Returns the type of a column that holds values of this type.
    pub fn data_type(self) -> Option<DataType> {
        Some(match self {
            Self::Bool => DataType::Bool,
            Self::Int => DataType::Int,
            Self::Float => DataType::Float,
            Self::Text | Self::Unknown => DataType::Text,
            Self::Bytes => DataType::Bytes,
            Self::Timestamp | Self::Local => DataType::Timestamp,
            Self::Json => DataType::Json,
            Self::List => DataType::TextList,
            Self::Interval | Self::Calendar => return None,
        })
    }

    /// Returns the type of a value. A string is untyped.
    pub fn of(value: &Value) -> Self {
        match value {
            Value::Null | Value::Str(_) => Self::Unknown,
            Value::Bool(_) => Self::Bool,
            Value::Int(_) => Self::Int,
            Value::Float(_) => Self::Float,
            Value::Bytes(_) => Self::Bytes,
            Value::Timestamp(_) => Self::Timestamp,
            Value::List(items) if items.iter().all(|item| matches!(item, Value::Str(_) | Value::Null)) => Self::List,
            Value::List(_) | Value::Map(_) => Self::Json,
        }
    }

    /// Returns `true` if values of this type convert to `target` without a cast.
    pub fn widens_to(self, target: Self) -> bool {
        use Type::{Calendar, Float, Int, Interval, Local, Timestamp, Unknown};
        self == target
            || matches!((self, target), (Unknown, _) | (Int, Float) | (Local, Timestamp) | (Interval, Calendar))
    }
}

impl From<DataType> for Type {
    fn from(data_type: DataType) -> Self {
        match data_type {
            DataType::Bool => Self::Bool,
            DataType::Int => Self::Int,
            DataType::Float => Self::Float,
            DataType::Text => Self::Text,
            DataType::Bytes => Self::Bytes,
            DataType::Timestamp => Self::Timestamp,
            DataType::TextList => Self::List,
            _ => Self::Json,
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Calendar => "interval with months",
            other => other.data_type().map_or("interval", DataType::name),
        })
    }
}

impl Operand {
    /// Converts the operand to `target`, if that needs no cast. An untyped literal is parsed now.
    pub fn coerce(self, target: Type) -> Result<Self, SqlError> {
        if !self.ty.widens_to(target) {
            let error = SqlError::new(format!("expected {target}, found {}", self.ty), self.span);
            return Err(error.help(conversion_help(self.ty, target)));
        }
        match (self.ty, &self.node) {
            (Type::Unknown, Node::Constant(Value::Str(text))) => match cast::parse(text, target) {
                Ok(value) => Ok(Self::constant(value, target, self.span)),
                Err(error) if target == Type::Json => Err(error.at(self.span).help(JSON_HELP)),
                Err(error) => Err(error.at(self.span)),
            },
            (Type::Int, _) if target == Type::Float => Ok(self.map(target, cast::int_to_float)),
            _ => Ok(Self { ty: target, ..self }),
        }
    }
}

pub(crate) const JSON_HELP: &str = "`->` returns JSON; use `->>` to get text, or a cast such as `(x->'n')::int`";

fn conversion_help(from: Type, to: Type) -> String {
    match (from, to) {
        (Type::Calendar, _) => "months and years have no fixed length; use days".into(),
        (Type::Json, _) | (_, Type::Json) => JSON_HELP.into(),
        (_, Type::Interval | Type::Calendar) => "write an interval, such as INTERVAL '1 minute'".into(),
        (Type::Int | Type::Float, Type::Timestamp | Type::Local) => "convert epoch seconds with to_timestamp(x)".into(),
        (_, Type::Bool) => "write a condition, such as `x > 0` or `x IS NOT NULL`".into(),
        (_, Type::List) => "build a list with ARRAY[...] or string_to_array(...)".into(),
        _ => format!("add a cast, such as `x::{to}`"),
    }
}

/// Converts all operands to their common type, and returns it. `context` names the construct in an error.
pub(crate) fn unify(operands: &mut [Operand], context: &str) -> Result<Type, SqlError> {
    let mut common = Type::Unknown;
    for operand in &*operands {
        if common.widens_to(operand.ty) {
            common = operand.ty;
        } else if !operand.ty.widens_to(common) {
            let span = operands[0].span.union(&operand.span);
            let error = SqlError::new(format!("{context} cannot combine {common} and {}", operand.ty), span);
            let (from, to) = if common == Type::Text { (common, operand.ty) } else { (operand.ty, common) };
            return Err(error.help(conversion_help(from, to)));
        }
    }
    if common == Type::Unknown {
        common = Type::Text;
    }
    for operand in operands {
        *operand = operand.clone().coerce(common)?;
    }
    Ok(common)
}
