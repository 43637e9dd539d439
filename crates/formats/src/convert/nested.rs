//! Converts the members of records, maps and lists to their declared types.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall::{DataType, Str, Value};
use squall_types::Shape;

use super::Converter;
use crate::error::quote;
use crate::{Size, write_json};

/// An estimate of the memory that a member takes in its record.
const MEMBER_BYTES: usize = 64;

/// Converts a value that is not nested, by the rules of its format.
type Leaf = fn(&Value, &Converter) -> Result<Value, String>;

impl Converter {
    /// Gives parsed JSON the field's nested type.
    pub(super) fn nested_json(&self, json: &Value) -> Result<Value, String> {
        self.nested(json, |value, converter| match (value, converter.data_type) {
            (_, DataType::Json) | (Value::Int(_), DataType::Int) => Ok(value.clone()),
            (Value::Str(text), _) => converter.text(text),
            _ => converter.json(&text_of(value), true),
        })
    }

    /// Gives a value the field's nested type. Each record gets exactly its declared members.
    pub fn nested(&self, value: &Value, leaf: Leaf) -> Result<Value, String> {
        Walk { field: self, member: self.clone(), leaf, bytes: 0 }.convert(value, self.data_type)
    }
}

fn text_of(value: &Value) -> String {
    let mut json = Vec::new();
    write_json(value, &mut json);
    String::from_utf8_lossy(&json).into_owned()
}

struct Walk<'a> {
    field: &'a Converter,
    /// The field's options, with the type of the current member.
    member: Converter,
    leaf: Leaf,
    /// The memory of the members so far. Absent ones take memory too, so the input's size does not bound it.
    bytes: usize,
}

impl Walk<'_> {
    fn convert(&mut self, value: &Value, data_type: DataType) -> Result<Value, String> {
        match (data_type.shape(), value) {
            (_, Value::Null) => Ok(Value::Null),
            (None, _) => {
                // A date is the same in every zone.
                let is_date = data_type.item().unwrap_or(data_type) == DataType::Date;
                self.member.zone = self.field.zone.clone().filter(|_| !is_date);
                self.member.data_type = data_type;

                (self.leaf)(value, &self.member).map(|value| data_type.encode_member(value))
            }
            (Some(Shape::Record(members)), Value::Map(entries)) => self.object(members.iter().map(|member| {
                let name = member.name.as_str();
                (name, entries.get(name).unwrap_or(&Value::Null), member.data_type)
            })),
            (Some(Shape::Map(value_type)), Value::Map(entries)) => {
                self.object(entries.iter().map(|(key, value)| (key.as_str(), value, *value_type)))
            }
            (Some(Shape::List(item_type)), Value::List(items)) => {
                let items = items.iter().zip(1_usize..).map(|(item, number)| {
                    self.convert(item, *item_type).map_err(|reason| format!("item {number}: {reason}"))
                });
                items.collect::<Result<_, _>>().map(Value::List)
            }
            (Some(shape), _) => {
                let expected = if matches!(shape, Shape::List(_)) { "an array" } else { "an object" };
                Err(format!("expected {expected}, found {}; declare it as json", quote(&text_of(value))))
            }
        }
    }

    fn object<'v>(&mut self, members: impl Iterator<Item = (&'v str, &'v Value, DataType)>) -> Result<Value, String> {
        let mut entries = BTreeMap::new();
        for (name, value, data_type) in members {
            self.bytes += MEMBER_BYTES + name.len();
            if self.bytes > self.field.max_memory {
                let limit = Size(self.field.max_memory as u64);
                return Err(format!("the value would take more than {limit} of memory; declare fewer members"));
            }

            let value = self.convert(value, data_type).map_err(|reason| format!("member {}: {reason}", quote(name)))?;
            entries.insert(Str::new(name), value);
        }

        Ok(Value::Map(Arc::new(entries)))
    }
}
