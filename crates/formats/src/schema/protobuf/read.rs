//! Converts Protobuf messages to JSON.

use protox::prost::encoding::{WireType, decode_key, decode_varint};
use protox::prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value as Proto};
use squall::{DataType, Decimal, Timestamp, Value};

use crate::convert::number::from_twos_complement;
use crate::convert::time::YEARS;
use crate::schema::codec::{MAX_DEPTH, MAX_MEMORY};
use crate::{write_json, write_typed_json};

/// One byte of a message can become a value of about 64 bytes.
const MAX_VALUES: usize = MAX_MEMORY / 64;

pub(super) fn to_json(descriptor: &MessageDescriptor, data: &[u8]) -> Result<String, String> {
    measure(&mut &data[..], Some(descriptor), 1, &mut 0)?;
    let decoded = DynamicMessage::decode(descriptor.clone(), data).map_err(|error| error.to_string())?;
    let mut json = Vec::with_capacity(data.len() * 4);
    message(&decoded, &mut json)?;
    String::from_utf8(json).map_err(|error| error.to_string())
}

/// Checks the nesting and the number of values, before the library allocates them.
fn measure(
    data: &mut &[u8],
    descriptor: Option<&MessageDescriptor>,
    depth: usize,
    values: &mut usize,
) -> Result<(), String> {
    if depth > MAX_DEPTH {
        return Err(format!("the message is nested more than {MAX_DEPTH} levels deep"));
    }
    while !data.is_empty() {
        let (number, wire_type) = decode_key(data).map_err(|error| error.to_string())?;
        let kind = descriptor.and_then(|it| it.get_field(number)).map(|field| field.kind());
        let inner = kind.as_ref().and_then(Kind::as_message);
        let length = match wire_type {
            WireType::Varint => decode_varint(data).map(|_| 0).map_err(|error| error.to_string())?,
            WireType::LengthDelimited => decode_varint(data).map_err(|error| error.to_string())? as usize,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::StartGroup => measure(data, inner, depth + 1, values).map(|()| 0)?,
            WireType::EndGroup => return Ok(()),
        };
        let mut body = data.split_off(..length).ok_or("the message is truncated")?;
        *values += match kind.as_ref().map(Kind::wire_type).filter(|_| wire_type == WireType::LengthDelimited) {
            Some(WireType::Varint) => body.iter().filter(|byte| **byte < 0x80).count(),
            Some(WireType::ThirtyTwoBit) => length / 4,
            Some(WireType::SixtyFourBit) => length / 8,
            Some(_) if inner.is_some() => measure(&mut body, inner, depth + 1, values).map(|()| 1)?,
            _ => 1,
        };
        if *values > MAX_VALUES {
            return Err(format!("the message has more than {MAX_VALUES} values"));
        }
    }
    Ok(())
}

fn text(text: &str, out: &mut Vec<u8>) {
    write_json(&Value::Str(text.into()), out);
}

/// Writes `items` between brackets, with commas between them.
fn list<T>(
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>) -> Result<(), String>,
) -> Result<(), String> {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        write(item, out)?;
        // Defaults make the JSON of an empty message as large as its schema.
        if out.len() > MAX_MEMORY {
            return Err(format!("the decoded message takes more than {} MiB", MAX_MEMORY >> 20));
        }
    }
    out.push(close);
    Ok(())
}

fn message(message: &DynamicMessage, out: &mut Vec<u8>) -> Result<(), String> {
    let descriptor = message.descriptor();
    if let Some(result) = well_known(message, &descriptor, out) {
        return result;
    }
    list(*b"{}", descriptor.fields(), out, |field, out| {
        text(field.name(), out);
        out.push(b':');
        let has_default = field.field_descriptor_proto().default_value.is_some();
        if field.supports_presence() && !has_default && !message.has_field(&field) {
            out.extend_from_slice(b"null");
            return Ok(());
        }
        value(&message.get_field(&field), &field.kind(), out)
    })
}

/// Writes a message that stands for one value. Returns `None` for other messages.
fn well_known(
    message: &DynamicMessage,
    descriptor: &MessageDescriptor,
    out: &mut Vec<u8>,
) -> Option<Result<(), String>> {
    let int = |number| {
        let found = message.get_field_by_number(number);
        found.and_then(|it| it.as_i64().or(it.as_i32().map(i64::from))).unwrap_or_default()
    };
    let out_of_range = || Some(Err(format!("a {} is out of range", descriptor.full_name())));
    match (descriptor.package_name(), descriptor.name()) {
        ("google.protobuf", "Timestamp") => {
            let micros = int(1).saturating_mul(1_000_000).saturating_add(int(2).div_euclid(1_000));
            if !YEARS.contains(&micros) {
                return out_of_range();
            }
            write_json(&Value::Timestamp(Timestamp::from_micros(micros)), out);
        }
        ("google.protobuf", "Duration") => {
            let seconds = Decimal::new(i128::from(int(1)) * 1_000_000_000 + i128::from(int(2)), 9)?;
            out.extend(seconds.to_string().into_bytes());
        }
        ("google.protobuf", "Value") => match message.fields().next() {
            Some((field, inner)) if field.number() > 1 => return Some(value(inner, &field.kind(), out)),
            _ => out.extend_from_slice(b"null"),
        },
        ("google.protobuf", name) if is_wrapper(name) || name == "Struct" || name == "ListValue" => {
            let field = descriptor.get_field(1)?;
            return Some(value(&message.get_field(&field), &field.kind(), out));
        }
        ("google.type", "Date") => text(&format!("{:04}-{:02}-{:02}", int(1), int(2), int(3)), out),
        ("confluent.type", "Decimal") => {
            let digits = message.get_field_by_number(1)?;
            let Some(number) = from_twos_complement(digits.as_bytes()?, int(3)) else { return out_of_range() };
            out.extend(number.to_string().into_bytes());
        }
        _ => return None,
    }
    Some(Ok(()))
}

/// Returns `true` if a type of the package `google.protobuf` only makes a scalar optional.
pub(super) fn is_wrapper(name: &str) -> bool {
    let scalars = ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes"];
    name.strip_suffix("Value").is_some_and(|scalar| scalars.contains(&scalar))
}

fn value(proto: &Proto, kind: &Kind, out: &mut Vec<u8>) -> Result<(), String> {
    match proto {
        Proto::Bool(truth) => write_json(&Value::Bool(*truth), out),
        Proto::I32(number) => write_json(&Value::Int((*number).into()), out),
        Proto::U32(number) => write_json(&Value::Int((*number).into()), out),
        Proto::I64(number) => write_json(&Value::Int(*number), out),
        Proto::U64(number) => out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes()),
        // The shortest digits of 0.1 are those that its writer meant, unlike 0.10000000149.
        Proto::F32(number) => write_json(&Value::Float(number.to_string().parse().unwrap_or(f64::NAN)), out),
        Proto::F64(number) => write_json(&Value::Float(*number), out),
        Proto::String(string) => text(string, out),
        Proto::Bytes(bytes) => write_typed_json(&Value::Bytes(bytes[..].into()), DataType::Bytes, out),
        Proto::EnumNumber(number) => match kind.as_enum().and_then(|symbols| symbols.get_value(*number)) {
            Some(symbol) => text(symbol.name(), out),
            None => write_json(&Value::Int((*number).into()), out),
        },
        Proto::Message(inner) => return message(inner, out),
        Proto::List(items) => return list(*b"[]", items, out, |item, out| value(item, kind, out)),
        Proto::Map(entries) => {
            let kind = kind.as_message().ok_or("a map has no entry type")?.map_entry_value_field().kind();
            return list(*b"{}", entries, out, |(key, item), out| {
                text(&key_text(key), out);
                out.push(b':');
                value(item, &kind, out)
            });
        }
    }
    Ok(())
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(truth) => truth.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}
