//! Finds the column types that hold the values of an Avro schema.

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::{Name, RecordSchema};
use squall::{Column, DataType};
use squall_types::Shape;

use super::schema::AvroSchema;
use crate::schema::codec::Expansion;

/// Returns the fields of a schema, or nothing if it is not a record.
pub(super) fn columns(schema: &AvroSchema) -> Vec<Column> {
    let Schema::Record(record) = &schema.root else { return Vec::new() };
    let Ok(resolved) = schema.resolve() else { return Vec::new() };

    Names(resolved.get_names()).members(record, record.name.namespace(), &mut Expansion::default())
}

struct Names<'a>(&'a HashMap<Name, &'a Schema>);

impl Names<'_> {
    fn members(&self, record: &RecordSchema, namespace: Option<&str>, expansion: &mut Expansion) -> Vec<Column> {
        record.fields.iter().map(|it| Column::new(&it.name, self.data_type(&it.schema, namespace, expansion))).collect()
    }

    fn data_type(&self, schema: &Schema, namespace: Option<&str>, expansion: &mut Expansion) -> DataType {
        match schema {
            Schema::Ref { name } => {
                let name = name.fully_qualified_name(namespace);
                self.0.get(&*name).map_or(DataType::Json, |named| self.data_type(named, name.namespace(), expansion))
            }
            Schema::Record(record) => {
                let name = record.name.fully_qualified_name(namespace);
                expansion.record(&name.to_string(), |expansion| self.members(record, name.namespace(), expansion))
            }
            Schema::Array(array) => match self.data_type(&array.items, namespace, expansion) {
                DataType::Json => DataType::nested(Shape::List(DataType::Json)).unwrap_or(DataType::Json),
                item => DataType::any_list_of(item).unwrap_or(DataType::Json),
            },
            Schema::Map(map) => {
                DataType::nested(Shape::Map(self.data_type(&map.types, namespace, expansion))).unwrap_or(DataType::Json)
            }
            Schema::Union(union) => match union.variants() {
                [only] | [Schema::Null, only] | [only, Schema::Null] => self.data_type(only, namespace, expansion),
                _ => DataType::Json,
            },
            _ => scalar(schema),
        }
    }
}

fn scalar(schema: &Schema) -> DataType {
    match schema {
        Schema::Boolean => DataType::Bool,
        Schema::Int | Schema::Long => DataType::Int,
        Schema::Float | Schema::Double => DataType::Float,
        Schema::Bytes | Schema::Fixed(_) => DataType::Bytes,
        Schema::Date => DataType::Date,
        Schema::TimestampMillis
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMillis
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => DataType::Timestamp,
        Schema::Decimal(decimal) => {
            let digits = u8::try_from(decimal.precision.get()).ok().zip(u8::try_from(decimal.scale).ok());
            digits.and_then(|(precision, scale)| DataType::decimal(precision, scale)).unwrap_or(DataType::Text)
        }
        Schema::Duration(_) => DataType::Json,
        _ => DataType::Text,
    }
}
