//! Finds the column types that hold the values of a Protobuf message.

use protox::prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use squall::{Column, DataType};
use squall_types::Shape;

use super::read::is_wrapper;
use crate::schema::codec::Expansion;

pub(super) fn columns(message: &MessageDescriptor) -> Vec<Column> {
    members(message, &mut Expansion::default())
}

fn members(message: &MessageDescriptor, expansion: &mut Expansion) -> Vec<Column> {
    message.fields().map(|field| Column::new(field.name(), field_type(&field, expansion))).collect()
}

fn field_type(field: &FieldDescriptor, expansion: &mut Expansion) -> DataType {
    let single = match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let value = field_type(&entry.map_entry_value_field(), expansion);
            DataType::nested(Shape::Map(value)).unwrap_or(DataType::Json)
        }
        Kind::Message(message) => message_type(&message, expansion),
        other => scalar(&other),
    };

    if field.is_list() { DataType::any_list_of(single).unwrap_or(DataType::Json) } else { single }
}

fn message_type(message: &MessageDescriptor, expansion: &mut Expansion) -> DataType {
    match (message.package_name(), message.name()) {
        ("google.protobuf", "Timestamp") => DataType::Timestamp,
        ("google.type", "Date") => DataType::Date,
        ("google.protobuf", "Duration") | ("confluent.type", "Decimal") => DataType::Numeric,
        ("google.protobuf", "Struct" | "Value" | "ListValue") => DataType::Json,
        ("google.protobuf", name) if is_wrapper(name) => {
            message.get_field(1).map_or(DataType::Json, |value| scalar(&value.kind()))
        }
        _ => expansion.record(message.full_name(), |expansion| members(message, expansion)),
    }
}

fn scalar(kind: &Kind) -> DataType {
    match kind {
        Kind::Bool => DataType::Bool,
        Kind::Float | Kind::Double => DataType::Float,
        Kind::String | Kind::Enum(_) => DataType::Text,
        Kind::Bytes => DataType::Bytes,
        Kind::Uint64 | Kind::Fixed64 => DataType::Numeric,
        Kind::Message(_) => DataType::Json,
        _ => DataType::Int,
    }
}
