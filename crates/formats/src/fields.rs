//! Field declarations: the name, type and location of each column of a source.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall::{Column, DataType, ItemType, NestedType};

/// The type of a declared field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FieldType {
    /// `true` or `false`.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// A 64-bit floating-point number.
    Float,
    /// A UTF-8 string.
    Text,
    /// A byte string. JSON and CSV hold it as base64.
    Bytes,
    /// An instant, in microseconds.
    Timestamp,
    /// Any JSON value.
    Json,
    /// A day.
    Date,
    /// An exact number with up to 38 digits and any scale, written `decimal`.
    Numeric,
    /// An exact number with a fixed scale, written `decimal(10, 2)`.
    Decimal {
        /// The largest number of digits, from 1 to 38.
        precision: u8,
        /// The number of digits after the point.
        scale: u8,
    },
    /// A list of strings, written `text[]`.
    TextList,
    /// A list of another type, written like `int[]`. Create it with [`list`](Self::list).
    List(ItemType),
    /// A record, a map or a list of those, written like `record(id int, tags text[])[]` or `map(int)`.
    Nested(NestedType),
}

/// The types that have no parameters, and their names.
const TYPES: [FieldType; 9] = {
    use FieldType as T;
    [T::Bool, T::Int, T::Float, T::Text, T::Bytes, T::Timestamp, T::Json, T::Date, T::Numeric]
};
const NAMES: &[&str] = &["bool", "int", "float", "text", "bytes", "timestamp", "json", "date", "decimal"];
/// The words with which nested types start.
const NESTED: [&str; 3] = ["record", "map", "list"];

impl FieldType {
    /// Returns the type of a field that fills a column of `data_type`.
    pub fn of(data_type: DataType) -> Self {
        match data_type {
            DataType::Decimal { precision, scale } => Self::Decimal { precision, scale },
            DataType::TextList => Self::TextList,
            DataType::List(item) => Self::List(item),
            DataType::Nested(nested) => Self::Nested(nested),
            _ => TYPES.into_iter().find(|kind| DataType::from(*kind) == data_type).unwrap_or(Self::Json),
        }
    }

    /// Returns the type of a list of this type, or `None` if this is a list or is nested.
    pub fn list(self) -> Option<Self> {
        DataType::list_of(self.into()).map(Self::of)
    }

    fn parse<E: de::Error>(text: &str) -> Result<Self, E> {
        if NESTED.iter().any(|word| text.starts_with(word)) {
            return text.parse().map(Self::of).map_err(E::custom);
        }

        let name = text.strip_suffix("[]").unwrap_or(text);
        let kind = match name.strip_prefix("decimal(") {
            Some(rest) => Self::parse_digits(rest).ok_or_else(|| {
                E::custom(format!(
                    "invalid type `{text}`; write decimal(PRECISION, SCALE), with a precision from 1 to 38 and a scale \
                     of at most the precision"
                ))
            })?,
            None => TYPES[NAMES.iter().position(|it| *it == name).ok_or_else(|| E::unknown_variant(text, NAMES))?],
        };
        Ok(kind.list().filter(|_| name != text).unwrap_or(kind))
    }

    /// Parses `10, 2)` or `10)`.
    fn parse_digits(text: &str) -> Option<Self> {
        let numbers = text.strip_suffix(')')?;
        let (precision, scale) = numbers.split_once(',').unwrap_or((numbers, "0"));
        let (precision, scale) = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
        DataType::decimal(precision, scale).map(|_| Self::Decimal { precision, scale })
    }
}

impl Serialize for FieldType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::TextList => serializer.serialize_str("text[]"),
            _ => serializer.collect_str(&DataType::from(*self)),
        }
    }
}

impl<'de> Deserialize<'de> for FieldType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?)
    }
}

impl JsonSchema for FieldType {
    fn schema_name() -> Cow<'static, str> {
        "FieldType".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names = NAMES.iter().map(|name| (*name).to_owned()).chain(NAMES.iter().map(|name| format!("{name}[]")));
        schemars::json_schema!({
            "description": "The type of a declared field.",
            "anyOf": [
                { "type": "string", "enum": Vec::from_iter(names) },
                { "type": "string", "pattern": r"^decimal\( *\d+ *(, *\d+ *)?\)(\[\])?$" },
                { "type": "string", "pattern": r"^record\s*\(" },
                { "type": "string", "pattern": r"^map\s*\(" },
                { "type": "string", "pattern": r"^list\s*\(" },
            ],
        })
    }
}

impl From<FieldType> for DataType {
    fn from(kind: FieldType) -> Self {
        match kind {
            FieldType::Bool => Self::Bool,
            FieldType::Int => Self::Int,
            FieldType::Float => Self::Float,
            FieldType::Text => Self::Text,
            FieldType::Bytes => Self::Bytes,
            FieldType::Timestamp => Self::Timestamp,
            FieldType::Json => Self::Json,
            FieldType::Date => Self::Date,
            FieldType::Numeric => Self::Numeric,
            FieldType::Decimal { precision, scale } => Self::Decimal { precision, scale },
            FieldType::TextList => Self::TextList,
            FieldType::List(item) => Self::List(item),
            FieldType::Nested(nested) => Self::Nested(nested),
        }
    }
}

/// The unit of a timestamp that is written as a number since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum TimeUnit {
    /// Seconds.
    #[serde(rename = "s")]
    Seconds,
    /// Milliseconds.
    #[serde(rename = "ms")]
    Millis,
    /// Microseconds.
    #[serde(rename = "us")]
    Micros,
    /// Nanoseconds.
    #[serde(rename = "ns")]
    Nanos,
    /// Days.
    #[serde(rename = "d")]
    Days,
    /// The first of the units from seconds to nanoseconds in which the number is before the year 5138.
    #[serde(rename = "auto")]
    Auto,
}

/// The declaration of one field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Field {
    /// The field's type.
    #[serde(rename = "type")]
    pub kind: FieldType,
    /// The JSON path, such as `user.name`, or the CSV column. With a list, the first that is present wins.
    /// The default is the field's name.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "OneOrMany")]
    pub path: Vec<String>,
    /// The `strptime` format of a timestamp, such as `%d/%m/%Y %H:%M`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// The unit of a timestamp that is written as a number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<TimeUnit>,
    /// With `true`, a record in which the field is absent or null is rejected. With `false`, a CSV or Parquet
    /// file may lack the column, and there is no warning if JSON lacks the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<bool>,
    /// With `false`, a number that is written with a leading zero or plus sign, such as the postal code `01234`, is
    /// rejected. Types other than numbers ignore the option.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leading_zeros: Option<bool>,
    /// With `true`, a decimal with more places than its type is rounded half away from zero, instead of being rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub round: bool,
    /// With `true`, a JSON record that lacks the field's key may have it in another ASCII case.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// With `true`, an invalid value is null, instead of making its record invalid. Nothing reports it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub null_if_invalid: bool,
    /// Text values that mean null in this field, besides the source's `null_values`.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "OneOrMany")]
    pub null_values: Vec<String>,
    /// Takes the value from the file's path: with `year`, from a folder such as `year=2026`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// With `true`, a nested field keeps its JSON as it is written, including undeclared keys. A member is then
    /// checked only when it is read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verbatim: bool,
}

impl Field {
    /// Declares a field that is found by its name.
    pub fn new(kind: FieldType) -> Self {
        Self {
            kind,
            path: Vec::new(),
            format: None,
            unit: None,
            required: None,
            leading_zeros: None,
            round: false,
            ignore_case: false,
            null_if_invalid: false,
            null_values: Vec::new(),
            folder: None,
            verbatim: false,
        }
    }

    /// Sets the alternative paths. The first that is present and not null wins.
    #[must_use]
    pub fn paths(mut self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.path = paths.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the `strptime` format of a timestamp.
    #[must_use]
    pub fn format(mut self, format: impl Into<String>) -> Self {
        self.format = Some(format.into());
        self
    }

    /// Sets the unit of a timestamp that is written as a number.
    #[must_use]
    pub fn unit(mut self, unit: TimeUnit) -> Self {
        self.unit = Some(unit);
        self
    }

    /// Rejects records in which the field is absent or null. Records that a pushed-down filter drops are not checked,
    /// unless the filter reads the field.
    #[must_use]
    pub fn required(mut self) -> Self {
        self.required = Some(true);
        self
    }

    /// Lets the input lack the field, which is then null.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.required = Some(false);
        self
    }
}

impl From<FieldType> for Field {
    fn from(kind: FieldType) -> Self {
        Self::new(kind)
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "`path` and `null_values` must be a string or a list of strings")]
#[schemars(inline)]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(match OneOrMany::deserialize(deserializer)? {
        OneOrMany::One(path) => vec![path],
        OneOrMany::Many(paths) => paths,
    })
}

/// A field's type, or a table with its type and options.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum FieldDeclaration {
    Type(FieldType),
    Table(Field),
}

// A derived implementation would replace every error with "did not match any variant".
impl<'de> Deserialize<'de> for FieldDeclaration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = FieldDeclaration;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a type such as \"text\", or a table such as { type = \"text\", path = \"user.name\" }")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
                FieldType::parse(text).map(FieldDeclaration::Type)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                Field::deserialize(MapAccessDeserializer::new(map)).map(FieldDeclaration::Table)
            }
        }
        deserializer.deserialize_any(Either)
    }
}

/// The declared fields of a source, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(Vec<(String, Field)>);

impl Fields {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a field.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, field: impl Into<Field>) -> Self {
        self.0.push((name.into(), field.into()));
        self
    }

    /// Returns the names and declarations.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Field)> {
        self.0.iter().map(|(name, field)| (name.as_str(), field))
    }

    /// Returns `true` if no field is declared.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns one column for each field.
    pub fn columns(&self) -> Vec<Column> {
        self.iter().map(|(name, field)| Column::new(name, field.kind.into())).collect()
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(name, field)| {
            if *field == Field::new(field.kind) {
                (name, FieldDeclaration::Type(field.kind))
            } else {
                (name, FieldDeclaration::Table(field.clone()))
            }
        }))
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;
        impl<'de> Visitor<'de> for InOrder {
            type Value = Fields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table of fields, such as { device = \"text\", temp = \"float\" }")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
                let mut fields = Fields::new();
                while let Some((name, declaration)) = map.next_entry::<String, _>()? {
                    fields = match declaration {
                        FieldDeclaration::Type(kind) => fields.with(name, kind),
                        FieldDeclaration::Table(field) => fields.with(name, field),
                    };
                }
                Ok(fields)
            }
        }
        deserializer.deserialize_map(InOrder)
    }
}

impl JsonSchema for Fields {
    fn schema_name() -> Cow<'static, str> {
        "Fields".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        BTreeMap::<String, FieldDeclaration>::json_schema(generator)
    }
}
