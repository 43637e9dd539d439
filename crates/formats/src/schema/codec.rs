//! The interface of a parsed schema, and the conversions that Avro and Protobuf share.

use std::sync::Arc;

use squall::{Column, DataType, Decimal, FromValue as _, Timestamp, Value};
use squall_types::Shape;

use super::tree::{RecordReader, Selection, Tree};
use crate::{parse_text, write_text};

/// The limit on nesting. Decoding recurses with large frames, which must fit the stack of a decoding thread.
pub(super) const MAX_DEPTH: usize = 32;
/// The memory that one decoded record may take.
pub(super) const MAX_MEMORY: usize = 64 << 20;
/// The most records of one schema that get a type.
const MAX_EXPANDED: usize = 1_024;
pub(super) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// The text of a schema and of those that it refers to.
pub(super) struct Definition {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub kind: String,
    pub schema: String,
    /// The name and the text of each reference.
    pub references: Vec<(String, String)>,
}

impl Definition {
    pub fn bytes(&self) -> usize {
        self.schema.len() + self.references.iter().map(|(_, text)| text.len()).sum::<usize>()
    }
}

/// A parsed schema. `is_framed` tells that the data follows a schema id. Each error is a reason for the user.
pub(super) trait Codec: Send + Sync {
    /// Returns the name of the format.
    fn name(&self) -> &'static str;

    fn read(&self, data: &[u8], is_framed: bool, selection: &Selection) -> Result<Tree, String>;

    /// Returns a faster reader, if all records have the same members.
    fn record_reader(&self) -> Option<Arc<dyn RecordReader>> {
        None
    }

    /// Learns the producer's conventions from framed data. Returns `true` if the meaning of this data depends on them.
    fn observe(&self, _data: &[u8]) -> bool {
        false
    }

    /// Fails if the conventions on which the data depends are not known.
    fn check_settled(&self, _data: &[u8]) -> Result<(), String> {
        Ok(())
    }

    /// Returns an Avro schema and its references as a JSON array.
    fn avro_json(&self) -> Option<Arc<str>> {
        None
    }

    /// Returns the name of the type of framed data, if the schema can have several.
    fn type_name(&self, _data: &[u8]) -> String {
        String::new()
    }

    /// Returns the fields of the type of framed data, or nothing if that is not a record.
    fn columns(&self, data: &[u8]) -> Vec<Column>;

    /// Checks that rows with these columns can be written.
    fn check_columns(&self, columns: &[Column]) -> Result<(), String>;

    fn write(&self, columns: &[Column], row: &[Value], is_framed: bool, out: &mut Vec<u8>) -> Result<(), String>;

    /// Returns the name of an imported file that a registry would need as a reference.
    fn first_import(&self) -> Option<String> {
        None
    }
}

/// Bounds the expansion of named records, which can be recursive or exponential.
#[derive(Default)]
pub(super) struct Expansion {
    /// The names of the records around the current field.
    open: Vec<String>,
    count: usize,
}

impl Expansion {
    /// Returns the type of a record with these `members`, or `json` if it contains itself or is too large.
    pub fn record(&mut self, name: &str, members: impl FnOnce(&mut Self) -> Vec<Column>) -> DataType {
        self.count += 1;
        if self.count > MAX_EXPANDED || self.open.len() >= MAX_DEPTH || self.open.iter().any(|open| open == name) {
            return DataType::Json;
        }

        self.open.push(name.to_owned());
        let members = members(self);
        self.open.pop();

        DataType::nested(Shape::Record(members)).unwrap_or(DataType::Json)
    }
}

/// Fails if a column has no field, because its values would be lost.
pub(super) fn check_names(columns: &[Column], fields: &[&str]) -> Result<(), String> {
    let Some(Column { name, .. }) = columns.iter().find(|it| !fields.contains(&it.name.as_str())) else {
        return Ok(());
    };
    Err(match squall_types::nearest(name, fields.iter().copied()) {
        Some(nearest) => format!("the schema has no field `{name}`; did you mean `{nearest}`?"),
        None => format!("the schema has no field `{name}`; add it, or list the other columns in `value`"),
    })
}

/// A value to write, and the type of its column. A value inside a `json` column has that type too.
#[derive(Clone, Copy)]
pub(super) struct Typed<'a>(pub &'a Value, pub DataType);

impl<'a> Typed<'a> {
    pub fn text(self) -> String {
        let mut text = Vec::new();
        let is_plain = self.1 == DataType::Json && matches!(self.0, Value::Str(_) | Value::Timestamp(_));
        write_text(self.0, if is_plain { DataType::Text } else { self.1 }, &mut text);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Converts the value as a source would convert its text. Nothing is rounded.
    fn convert<T>(self, target: DataType, get: impl Fn(&Value) -> Option<T>) -> Result<T, String> {
        let same = (self.1 == target).then(|| get(self.0)).flatten();
        let converted = || parse_text(&self.text(), target).ok().as_ref().and_then(&get);
        same.or_else(converted).ok_or_else(|| self.mismatch(target.name()))
    }

    pub fn mismatch(self, expected: &str) -> String {
        let found = if self.0.is_null() { "null".to_owned() } else { crate::error::quote(&self.text()) };
        format!("expected {expected}, found {found}")
    }

    pub fn bool(self) -> Result<bool, String> {
        self.convert(DataType::Bool, |value| if let Value::Bool(truth) = value { Some(*truth) } else { None })
    }

    pub fn int<T: TryFrom<i128>>(self) -> Result<T, String> {
        let number = match self.0 {
            Value::Int(number) => Some((*number).into()),
            _ => self.decimal().ok().and_then(|number| number.unscaled(0)),
        };
        number.and_then(|it| T::try_from(it).ok()).ok_or_else(|| self.mismatch("an integer in the field's range"))
    }

    pub fn float(self) -> Result<f64, String> {
        self.convert(DataType::Float, Value::as_f64)
    }

    pub fn single(self) -> Result<f32, String> {
        let number = self.float()?;
        let narrow = Some(number as f32).filter(|narrow| narrow.is_finite() || !number.is_finite());
        narrow.ok_or_else(|| self.mismatch("a 32-bit float"))
    }

    pub fn decimal(self) -> Result<Decimal, String> {
        self.convert(DataType::Numeric, |value| Some(value).and_then(Decimal::from_value))
    }

    pub fn time(self) -> Result<Timestamp, String> {
        self.0.as_timestamp().map_or_else(|| self.convert(DataType::Timestamp, Value::as_timestamp), Ok)
    }

    /// Returns the number of days since 1970.
    pub fn days(self) -> Result<i64, String> {
        let micros = self.time().map(Timestamp::micros).ok().filter(|micros| micros % MICROS_PER_DAY == 0);
        micros.map(|micros| micros / MICROS_PER_DAY).ok_or_else(|| self.mismatch("a date"))
    }

    pub fn bytes(self) -> Result<Vec<u8>, String> {
        let get = |value: &Value| if let Value::Bytes(bytes) = value { Some(bytes.as_slice().to_vec()) } else { None };
        match (self.0, self.1) {
            (Value::Str(text), DataType::Text) => Ok(text.as_bytes().to_vec()),
            _ => self.convert(DataType::Bytes, get),
        }
    }

    pub fn items(self) -> Result<Vec<Self>, String> {
        let Value::List(items) = self.0 else { return Err(self.mismatch("a list")) };
        Ok(items.iter().map(|item| Self(item, self.1.item().unwrap_or(DataType::Json))).collect())
    }

    pub fn members(self) -> Result<Vec<(&'a str, Self)>, String> {
        let Value::Map(entries) = self.0 else { return Err(self.mismatch("a JSON object")) };
        Ok(entries.iter().map(|(name, value)| (&**name, Self(value, DataType::Json))).collect())
    }

    /// Returns the columns of a row in the form of [`members`](Self::members).
    pub fn of_row(columns: &'a [Column], row: &'a [Value]) -> Vec<(&'a str, Self)> {
        columns.iter().zip(row).map(|(column, value)| (column.name.as_str(), Self(value, column.data_type))).collect()
    }
}

/// Returns the shortest big-endian two's complement of a number.
pub(super) fn twos_complement(number: i128) -> Vec<u8> {
    let sign_bits = if number < 0 { number.leading_ones() } else { number.leading_zeros() };
    number.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
}
