//! The decoded form of an Avro or Protobuf record, and the selection of the parts to decode.

use std::sync::Arc;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use squall::{DataType, Decimal, Str, Timestamp, Value};

use crate::convert::time::EPOCH;
use crate::{write_json, write_typed_json};

/// The content of a message, without its schema id.
pub(crate) enum Payload<'a> {
    /// Text that is still to be parsed.
    Text(&'a [u8]),
    /// A decoded record, and the JSON of its schema if that is Avro.
    Tree(Tree, Option<Arc<str>>),
}

/// A decoded value. Unlike a [`Value`], it keeps the order of fields and every digit of a decimal.
pub(crate) enum Tree {
    /// Any value except a list or a map.
    Scalar(Value),
    /// A number in JSON's syntax, which an int or a float may not hold exactly.
    Number(String),
    /// An Avro decimal, and the number of places in its text.
    Decimal(Decimal, u8),
    /// An Avro timestamp. Its text has no trailing zeros, unlike that of a [`Value::Timestamp`].
    Instant(Timestamp),
    /// An Avro date, as its midnight in UTC. It has no zone, so it is converted like its text.
    Date(Timestamp),
    List(Vec<Self>),
    /// A record, a message or a map.
    Record(Vec<(Str, Self)>),
}

/// Returns the date and time in UTC of an instant in the years -9999 to 9999.
pub(crate) fn civil(time: Timestamp) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_micros(time.micros()))
}

impl Tree {
    pub const NULL: Self = Self::Scalar(Value::Null);

    pub fn text(text: impl Into<Str>) -> Self {
        Self::Scalar(Value::Str(text.into()))
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Scalar(Value::Null))
    }

    pub fn is_nested(&self) -> bool {
        matches!(self, Self::List(_) | Self::Record(_))
    }

    /// Returns the value at a path of keys and list indexes.
    pub fn get(&self, path: &[String]) -> Option<&Self> {
        path.iter().try_fold(self, |tree, key| match tree {
            Self::Record(fields) => fields.iter().rfind(|(name, _)| name.as_str() == key).map(|(_, value)| value),
            Self::List(items) => items.get(key.parse::<usize>().ok()?),
            _ => None,
        })
    }

    /// Returns the value as JSON.
    ///
    /// The saved position in an Avro file is an offset in the JSON of its records, so its length must not change.
    pub fn to_json(&self) -> String {
        let mut json = Vec::new();
        self.write_json(&mut json);
        String::from_utf8(json).expect("JSON is UTF-8")
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        match self {
            // Without the type, bytes that look like a wide decimal would be written as a number.
            Self::Scalar(value) => write_typed_json(value, DataType::Bytes, out),
            Self::Number(digits) => out.extend_from_slice(digits.as_bytes()),
            Self::Decimal(number, places) => out.extend(format!("{number:.*}", usize::from(*places)).bytes()),
            Self::Instant(time) => out.extend(format!("\"{}Z\"", civil(*time)).bytes()),
            Self::Date(day) => out.extend(format!("\"{}\"", civil(*day).date()).bytes()),
            Self::List(items) => {
                out.push(b'[');
                for (index, item) in items.iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    item.write_json(out);
                }
                out.push(b']');
            }
            Self::Record(fields) => {
                out.push(b'{');
                for (index, (name, value)) in fields.iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    write_json(&Value::Str(name.clone()), out);
                    out.push(b':');
                    value.write_json(out);
                }
                out.push(b'}');
            }
        }
    }
}

/// A field at the top level of a schema.
pub(crate) struct Member<'a> {
    pub name: &'a str,
    /// Whether its value can be a list or a record.
    pub can_nest: bool,
}

/// Decodes the members of records by their position, so that no name is compared or copied.
pub(crate) trait RecordReader: Send + Sync {
    fn members(&self) -> Vec<Member<'_>>;

    /// Writes the selected `parts` of each member to `values`, and leaves the other values as they are. Returns `false`
    /// if the data is invalid.
    fn read_members(&self, data: &[u8], parts: &[Option<Selection>], values: &mut [Tree]) -> bool;
}

/// The parts of a value to decode. Other fields are left out of the [`Tree`], and other items of a list are null.
#[derive(Default)]
pub(crate) struct Selection {
    is_whole: bool,
    parts: Vec<(String, Self)>,
}

impl Selection {
    /// Selects the whole value.
    pub const ALL: Self = Self { is_whole: true, parts: Vec::new() };

    /// Adds the value at a path of keys and list indexes.
    pub fn insert(&mut self, path: &[String]) {
        let Some((key, rest)) = path.split_first() else {
            self.is_whole = true;
            return;
        };

        let index = self.parts.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
            self.parts.push((key.clone(), Self::default()));
            self.parts.len() - 1
        });
        self.parts[index].1.insert(rest);
    }

    /// Returns the selection within a field of a record, or `None` if the field is not needed.
    pub fn field(&self, name: &str) -> Option<&Self> {
        self.part(|key| key == name)
    }

    /// Returns the selection within an item of a list, or `None` if the item is not needed.
    pub fn item(&self, index: usize) -> Option<&Self> {
        self.part(|key| key.parse() == Ok(index))
    }

    /// Returns `true` if every path starts with the name of a field, so that only a record can match.
    pub fn needs_record(&self) -> bool {
        !self.is_whole && self.parts.iter().all(|(key, _)| key.parse::<usize>().is_err())
    }

    fn part(&self, matches: impl Fn(&str) -> bool) -> Option<&Self> {
        if self.is_whole {
            return Some(self);
        }

        self.parts.iter().find(|(key, _)| matches(key)).map(|(_, part)| part)
    }
}
