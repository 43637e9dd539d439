//! Converts rows to Protobuf messages.

use jiff::SignedDuration;
use protox::prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value as Proto};
use squall::{DataType, Value};

use super::read::is_wrapper;
use crate::error::quote;
use crate::schema::codec::{Typed, twos_complement};

/// Builds a message. A null leaves its field unset.
pub(super) fn message(descriptor: &MessageDescriptor, members: &[(&str, Typed<'_>)]) -> Result<DynamicMessage, String> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, value) in members.iter().filter(|(_, value)| !value.0.is_null()) {
        let field = descriptor.get_field_by_name(name);
        let field = field.ok_or_else(|| format!("the schema has no field {}", quote(name)))?;
        let rival = field.containing_oneof().and_then(|oneof| oneof.fields().find(|it| message.has_field(it)));
        if let Some(rival) = rival {
            return Err(format!("only one of the fields `{}` and `{name}` may have a value", rival.name()));
        }
        let converted = field_value(*value, &field).map_err(|cause| format!("field `{name}`: {cause}"))?;
        message.try_set_field(&field, converted).map_err(|error| error.to_string())?;
    }
    match descriptor.fields().find(|field| field.is_required() && !message.has_field(field)) {
        Some(field) => Err(format!("field `{}`: a value is required", field.name())),
        None => Ok(message),
    }
}

fn field_value(value: Typed<'_>, field: &FieldDescriptor) -> Result<Proto, String> {
    let kind = field.kind();
    if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
        let (key_kind, value_kind) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
        let entry = |(key, value): (&str, Typed<'_>)| -> Result<_, String> {
            let key = single(Typed(&Value::Str(key.into()), DataType::Text), &key_kind)?;
            Ok((key.into_map_key().ok_or("the map's key has an invalid type")?, single(value, &value_kind)?))
        };
        value.members()?.into_iter().map(entry).collect::<Result<_, _>>().map(Proto::Map)
    } else if field.is_list() {
        value.items()?.into_iter().map(|item| single(item, &kind)).collect::<Result<_, _>>().map(Proto::List)
    } else {
        single(value, &kind)
    }
}

fn single(value: Typed<'_>, kind: &Kind) -> Result<Proto, String> {
    Ok(match kind {
        Kind::Message(descriptor) => Proto::Message(nested(value, descriptor)?),
        _ if value.0.is_null() => return Err("a list or a map cannot hold null".to_owned()),
        Kind::Double => Proto::F64(value.float()?),
        Kind::Float => Proto::F32(value.single()?),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Proto::I32(value.int()?),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Proto::I64(value.int()?),
        Kind::Uint32 | Kind::Fixed32 => Proto::U32(value.int()?),
        Kind::Uint64 | Kind::Fixed64 => Proto::U64(value.int()?),
        Kind::Bool => Proto::Bool(value.bool()?),
        Kind::String => Proto::String(value.text()),
        Kind::Bytes => Proto::Bytes(value.bytes()?.into()),
        Kind::Enum(symbols) => {
            let number = symbols.get_value_by_name(&value.text()).map(|it| it.number()).or_else(|| value.int().ok());
            Proto::EnumNumber(number.ok_or_else(|| value.mismatch(&format!("a value of {}", symbols.name())))?)
        }
    })
}

/// Builds a message from a JSON object, or from the one value that a well-known type stands for.
fn nested(value: Typed<'_>, descriptor: &MessageDescriptor) -> Result<DynamicMessage, String> {
    let of = |fields: &[(&str, Value, DataType)]| {
        message(descriptor, &Vec::from_iter(fields.iter().map(|(name, value, kind)| (*name, Typed(value, *kind)))))
    };
    let int = |name, number: i64| (name, Value::Int(number), DataType::Int);
    match (descriptor.package_name(), descriptor.name()) {
        ("google.protobuf", "Timestamp") => {
            let micros = value.time()?.micros();
            of(&[int("seconds", micros.div_euclid(1_000_000)), int("nanos", micros.rem_euclid(1_000_000) * 1_000)])
        }
        ("google.protobuf", "Duration") => {
            let nanos = value.decimal()?.unscaled(9).filter(|nanos| nanos.unsigned_abs() < 1 << 80);
            let nanos = nanos.ok_or_else(|| value.mismatch("a number of seconds"))?;
            of(&[int("seconds", (nanos / 1_000_000_000) as i64), int("nanos", (nanos % 1_000_000_000) as i64)])
        }
        ("google.protobuf", "Struct") => message(descriptor, &[("fields", value)]),
        ("google.protobuf", "ListValue") => message(descriptor, &[("values", value)]),
        ("google.protobuf", "Value") => {
            let name = match value.0 {
                Value::Null => return of(&[int("null_value", 0)]),
                Value::Bool(_) => "bool_value",
                Value::Map(_) => "struct_value",
                Value::List(_) => "list_value",
                number if value.1 != DataType::Bytes && number.as_f64().is_some() => "number_value",
                _ => "string_value",
            };
            message(descriptor, &[(name, value)])
        }
        ("google.protobuf", name) if is_wrapper(name) && !value.0.is_null() => message(descriptor, &[("value", value)]),
        ("google.type", "Date") => {
            let date = jiff::civil::date(1970, 1, 1).checked_add(SignedDuration::from_hours(24 * value.days()?));
            let date = date.map_err(|_| value.mismatch("a date"))?;
            of(&[int("year", date.year().into()), int("month", date.month().into()), int("day", date.day().into())])
        }
        ("confluent.type", "Decimal") => {
            let number = value.decimal()?;
            let digits = Value::Bytes(twos_complement(number.digits()).as_slice().into());
            of(&[("value", digits, DataType::Bytes), int("scale", number.scale().into())])
        }
        _ => message(descriptor, &value.members()?),
    }
}
