//! The types of subexpressions, and the conversions that need no cast.

use std::fmt;

use squall_types::{DataType, Decimal, FromValue as _, ItemType, Value};

use super::cast;
use super::node::{Eval, Node, Operand};
use crate::SqlError;
use crate::functions::calendar::DAY;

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
    /// A list of text.
    List,
    /// A list of any other type.
    Array(ItemType),
    /// A decimal with any scale. As a parameter, it accepts every decimal.
    Numeric,
    /// A decimal with this precision and scale.
    Decimal(u8, u8),
    Date,
    /// The difference of two dates. It is an int, which also serves as an interval of that many days.
    Days,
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
            Self::Int | Self::Days => DataType::Int,
            Self::Float => DataType::Float,
            Self::Text | Self::Unknown => DataType::Text,
            Self::Bytes => DataType::Bytes,
            Self::Timestamp | Self::Local => DataType::Timestamp,
            Self::Json => DataType::Json,
            Self::List => DataType::TextList,
            Self::Array(item) => DataType::List(item),
            Self::Numeric => DataType::Numeric,
            Self::Decimal(precision, scale) => DataType::Decimal { precision, scale },
            Self::Date => DataType::Date,
            Self::Interval | Self::Calendar => return None,
        })
    }

    /// Returns the decimal type with these numbers of digits before and after the point, as far as 38 digits allow.
    pub fn decimal(whole: u8, scale: u8) -> Self {
        match scale {
            0..=Decimal::MAX_DIGITS => Self::Decimal((whole + scale).clamp(1, Decimal::MAX_DIGITS), scale),
            _ => Self::Numeric,
        }
    }

    /// Returns the numbers of digits before and after the point, if they are fixed.
    pub fn digits(self) -> Option<(u8, u8)> {
        match self {
            Self::Int | Self::Days => Some((19, 0)),
            Self::Decimal(precision, scale) => Some((precision.saturating_sub(scale), scale)),
            _ => None,
        }
    }

    pub fn is_decimal(self) -> bool {
        matches!(self, Self::Numeric | Self::Decimal(..))
    }

    /// Returns the type of a list's items.
    pub fn item(self) -> Option<Self> {
        self.data_type()?.item().map(Self::from)
    }

    /// Returns the type of a list of this type, unless this is a list or an interval.
    pub fn list(self) -> Option<Self> {
        DataType::list_of(self.data_type()?).map(Self::from)
    }

    /// Returns the type that holds the values of both types, if no cast is needed.
    pub fn common(self, other: Self) -> Option<Self> {
        let is_exact = |ty: Self| ty.is_decimal() || ty.digits().is_some();
        match (self.item().zip(other.item()), self.digits().zip(other.digits())) {
            _ if self == other => Some(self),
            (Some((a, b)), _) => a.common(b)?.list(),
            _ if !(is_exact(self) && is_exact(other) && (self.is_decimal() || other.is_decimal())) => {
                [(self, other), (other, self)].into_iter().find(|(from, to)| from.widens_to(*to)).map(|(_, to)| to)
            }
            (_, Some((a, b))) if a.0.max(b.0) + a.1.max(b.1) <= Decimal::MAX_DIGITS => {
                Some(Self::decimal(a.0.max(b.0), a.1.max(b.1)))
            }
            _ => Some(Self::Numeric),
        }
    }

    /// Returns the change of a value that widens to `target`, or `None` if the value stays as it is.
    pub fn widening(self, target: Self) -> Option<fn(&Value) -> Eval<Value>> {
        match (self, target) {
            (Self::Int | Self::Days | Self::Numeric | Self::Decimal(16.., _), Self::Float) => Some(cast::int_to_float),
            (Self::Int | Self::Days, Self::Numeric | Self::Decimal(..)) => Some(cast::exact_to_decimal),
            (Self::Days, Self::Interval | Self::Calendar) => Some(|days| Ok(days.as_i64().map(|it| it * DAY).into())),
            _ => None,
        }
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
        use Type::{Array, Calendar, Date, Days, Decimal, Float, Int, Interval, Local, Numeric, Timestamp, Unknown};
        match (self, target) {
            (Unknown, _)
            | (Int | Days | Numeric | Decimal(..), Float | Numeric | Decimal(..))
            | (Date | Local, Local | Timestamp)
            | (Days | Interval, Interval | Calendar)
            | (Days, Int) => true,
            (Array(_), Array(_)) => self.item().zip(target.item()).is_some_and(|(from, to)| from.widens_to(to)),
            _ => self == target,
        }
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
            DataType::List(item) => Self::Array(item),
            DataType::Numeric => Self::Numeric,
            DataType::Decimal { precision, scale } => Self::Decimal(precision, scale),
            DataType::Date => Self::Date,
            _ => Self::Json,
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.data_type() {
            Some(data_type) => data_type.fmt(f),
            None => f.write_str(if *self == Self::Calendar { "interval with months" } else { "interval" }),
        }
    }
}

impl Operand {
    /// Converts the operand to `target`, if that needs no cast. An untyped literal is parsed now.
    pub fn coerce(mut self, target: Type) -> Result<Self, SqlError> {
        if target.is_decimal() {
            self.make_exact();
        }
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
            (from, _) => {
                Ok(match (from.widening(target), from.item().zip(target.item()).and_then(|(a, b)| a.widening(b))) {
                    (Some(convert), _) => self.map(target, convert),
                    (_, Some(convert)) => self.map(target, move |list| crate::functions::list::map(list, convert)),
                    (None, None) => Self { ty: target, ..self },
                })
            }
        }
    }

    /// Turns a float constant, such as the literal `0.9`, into a decimal.
    fn make_exact(&mut self) {
        if let Some(number) = self.node.as_constant().filter(|_| self.ty == Type::Float).and_then(Decimal::from_value) {
            *self = Self::constant(number, Type::decimal(number.whole_digits(), number.scale()), self.span);
        }
    }
}

/// Returns the type of a column that holds the values of both types, if no cast is needed.
pub(crate) fn common_type(a: DataType, b: DataType) -> Option<DataType> {
    Type::from(a).common(b.into())?.data_type()
}

/// Converts a value to JSON, or to a type to which its own widens.
pub(crate) fn convert(value: Value, from: Type, to: Type) -> Eval<Value> {
    match (from.item().zip(to.item()), from.widening(to)) {
        _ if value.is_null() => Ok(value),
        _ if to == Type::Json => crate::functions::json_edit::to_json(&value, from),
        (Some((from, to)), _) => crate::functions::list::map(&value, |item| convert(item.clone(), from, to)),
        (None, Some(widen)) => widen(&value),
        (None, None) => Ok(value),
    }
}

/// Makes the float constants among the operands exact if another operand is a decimal.
pub(crate) fn adopt_literals(operands: &mut [Operand]) {
    if operands.iter().any(|operand| operand.ty.is_decimal()) {
        operands.iter_mut().for_each(Operand::make_exact);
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
        (_, Type::List | Type::Array(_)) => "build a list with ARRAY[...] or string_to_array(...)".into(),
        _ => format!("add a cast, such as `x::{to}`"),
    }
}

/// Converts all operands to their common type, and returns it. `context` names the construct in an error.
pub(crate) fn unify(operands: &mut [Operand], context: &str) -> Result<Type, SqlError> {
    let mut common = Type::Unknown;
    adopt_literals(operands);
    for operand in &*operands {
        // An int literal such as `0` needs no 19 digits.
        let literal = operand
            .node
            .as_constant()
            .and_then(Value::as_i64)
            .filter(|_| operand.ty == Type::Int && common.is_decimal());
        let ty = literal.map_or(operand.ty, |number| Type::decimal(Decimal::from(number).whole_digits(), 0));
        if let Some(both) = common.common(ty) {
            common = both;
        } else {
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
