//! Converts between the values of columns and the members of nested values.
//!
//! A nested value is plain JSON, so everything that accepts `json` accepts it unchanged.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use compact_str::ToCompactString as _;

use super::DataType;
use crate::{Decimal, FromValue as _, Timestamp, Value};

impl DataType {
    /// Returns the JSON form of a column's value: a time is RFC 3339, bytes are base64, and a decimal is a number.
    pub fn encode_member(self, value: Value) -> Value {
        match (self, &value) {
            (Self::Timestamp, Value::Timestamp(time)) => time.to_string().as_str().into(),
            (Self::Date, Value::Timestamp(time)) => time.to_string().split('T').next().unwrap_or_default().into(),
            (Self::Bytes, Value::Bytes(bytes)) => BASE64_STANDARD.encode(bytes).as_str().into(),
            (_, Value::Float(number)) if !number.is_finite() => {
                number.to_string().replace("inf", "Infinity").as_str().into()
            }
            (Self::Numeric | Self::Decimal { .. }, Value::Float(number)) if number.fract() != 0.0 => value,
            (Self::Numeric | Self::Decimal { .. }, _) => Decimal::from_value(&value)
                .and_then(|number| Value::from_json_number(&number.to_compact_string()))
                .unwrap_or(value),
            (Self::List(_), Value::List(items)) => {
                let item_type = self.item().unwrap_or(Self::Json);
                Value::List(items.iter().map(|item| item_type.encode_member(item.clone())).collect())
            }
            _ => value,
        }
    }

    /// Reverses [`encode_member`](Self::encode_member). Returns `None` if the JSON is not a value of this type. The parts
    /// of a nested member are not checked.
    pub fn decode_member(self, json: &Value) -> Option<Value> {
        match (self, json) {
            (_, Value::Null)
            | (Self::Json | Self::Nested(_), _)
            | (Self::Bool, Value::Bool(_))
            | (Self::Int, Value::Int(_))
            | (Self::Text, Value::Str(_)) => Some(json.clone()),
            (Self::Int, _) => Decimal::from_value(json)?.unscaled(0)?.try_into().ok().map(Value::Int),
            (Self::Float, Value::Str(text)) => text.parse().ok().map(Value::Float),
            (Self::Float, _) => json.as_f64().map(Value::Float),
            (Self::Numeric, _) => Decimal::from_value(json).map(Value::from),
            (Self::Decimal { precision, scale }, _) => {
                Decimal::from_value(json).filter(|number| number.fits(precision, scale)).map(Value::from)
            }
            (Self::Bytes, Value::Str(text)) => Some(Value::Bytes(BASE64_STANDARD.decode(text.as_str()).ok()?.into())),
            (Self::Date, Value::Str(text)) => midnight(text).map(Value::Timestamp),
            (Self::Timestamp, Value::Str(text)) => {
                let in_utc = || format!("{text}Z").parse().ok();
                text.parse().ok().or_else(in_utc).or_else(|| midnight(text)).map(Value::Timestamp)
            }
            (_, Value::List(items)) => {
                let item_type = self.item()?;
                items.iter().map(|item| item_type.decode_member(item)).collect::<Option<_>>().map(Value::List)
            }
            _ => None,
        }
    }
}

fn midnight(date: &str) -> Option<Timestamp> {
    format!("{date}T00:00:00Z").parse().ok()
}
