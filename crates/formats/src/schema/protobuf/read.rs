//! Decodes Protobuf messages.

use protox::prost::encoding::{WireType, decode_key, decode_varint};
use protox::prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value as Proto};
use squall::{Decimal, Str, Timestamp, Value};

use crate::convert::number::from_twos_complement;
use crate::convert::time::YEARS;
use crate::schema::codec::{MAX_DEPTH, MAX_MEMORY};
use crate::schema::tree::{Selection, Tree};

/// One byte of a message can become a value of about 64 bytes.
const MAX_VALUES: usize = MAX_MEMORY / 64;

pub(super) fn decode(descriptor: &MessageDescriptor, data: &[u8], selection: &Selection) -> Result<Tree, String> {
    measure(&mut &data[..], Some(descriptor), 1, &mut 0)?;
    let message = DynamicMessage::decode(descriptor.clone(), data).map_err(|error| error.to_string())?;
    Builder::default().message(&message, selection)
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

/// Builds the tree of one message, within a limit on its memory.
#[derive(Default)]
struct Builder {
    bytes: usize,
}

impl Builder {
    /// Counts a value and its payload. Defaults make the tree of an empty message as large as its schema.
    fn count(&mut self, payload: usize) -> Result<(), String> {
        self.bytes += size_of::<Value>() + payload;
        if self.bytes > MAX_MEMORY {
            return Err(format!("the decoded message takes more than {} MiB", MAX_MEMORY >> 20));
        }

        Ok(())
    }

    fn field(&mut self, name: &str, value: Tree) -> Result<(Str, Tree), String> {
        let name = Str::new(name);
        self.count(name.heap_bytes())?;
        Ok((name, value))
    }

    fn message(&mut self, message: &DynamicMessage, selection: &Selection) -> Result<Tree, String> {
        let descriptor = message.descriptor();
        if let Some(result) = self.well_known(message, &descriptor, selection) {
            return result;
        }

        let mut fields = Vec::new();
        for field in descriptor.fields() {
            let Some(part) = selection.field(field.name()) else { continue };
            let has_default = field.field_descriptor_proto().default_value.is_some();
            let value = if field.supports_presence() && !has_default && !message.has_field(&field) {
                self.count(0).map(|()| Tree::NULL)?
            } else {
                self.value(&message.get_field(&field), &field.kind(), part)?
            };
            fields.push(self.field(field.name(), value)?);
        }

        Ok(Tree::Record(fields))
    }

    /// Converts a message that stands for one value. Returns `None` for other messages.
    fn well_known(
        &mut self,
        message: &DynamicMessage,
        descriptor: &MessageDescriptor,
        selection: &Selection,
    ) -> Option<Result<Tree, String>> {
        let int = |number| {
            let found = message.get_field_by_number(number);
            found.and_then(|it| it.as_i64().or(it.as_i32().map(i64::from))).unwrap_or_default()
        };
        let out_of_range = || format!("a {} is out of range", descriptor.full_name());

        Some(match (descriptor.package_name(), descriptor.name()) {
            ("google.protobuf", "Timestamp") => {
                let micros = int(1).saturating_mul(1_000_000).saturating_add(int(2).div_euclid(1_000));
                let time = YEARS.contains(&micros).then(|| Timestamp::from_micros(micros));
                time.map(|time| Tree::Scalar(Value::Timestamp(time))).ok_or_else(out_of_range)
            }
            ("google.protobuf", "Duration") => {
                let seconds = Decimal::new(i128::from(int(1)) * 1_000_000_000 + i128::from(int(2)), 9)?;
                Ok(Tree::Number(seconds.to_string()))
            }
            ("google.protobuf", "Value") => match message.fields().next() {
                Some((field, inner)) if field.number() > 1 => self.value(inner, &field.kind(), selection),
                _ => Ok(Tree::NULL),
            },
            ("google.protobuf", name) if is_wrapper(name) || name == "Struct" || name == "ListValue" => {
                let field = descriptor.get_field(1)?;
                self.value(&message.get_field(&field), &field.kind(), selection)
            }
            ("google.type", "Date") => Ok(Tree::text(format!("{:04}-{:02}-{:02}", int(1), int(2), int(3)))),
            ("confluent.type", "Decimal") => {
                let digits = message.get_field_by_number(1)?;
                let number = from_twos_complement(digits.as_bytes()?, int(3));
                number.map(|number| Tree::Number(number.to_string())).ok_or_else(out_of_range)
            }
            _ => return None,
        })
    }

    fn value(&mut self, proto: &Proto, kind: &Kind, selection: &Selection) -> Result<Tree, String> {
        let tree = match proto {
            Proto::Bool(truth) => Tree::Scalar(Value::Bool(*truth)),
            Proto::I32(number) => Tree::Scalar(Value::Int((*number).into())),
            Proto::U32(number) => Tree::Scalar(Value::Int((*number).into())),
            Proto::I64(number) => Tree::Scalar(Value::Int(*number)),
            Proto::U64(number) => match i64::try_from(*number) {
                Ok(number) => Tree::Scalar(Value::Int(number)),
                Err(_) => Tree::Number(number.to_string()),
            },
            // The shortest digits of 0.1 are those that its writer meant, unlike 0.10000000149.
            Proto::F32(number) => Tree::Scalar(Value::Float(number.to_string().parse().unwrap_or(f64::NAN))),
            Proto::F64(number) => Tree::Scalar(Value::Float(*number)),
            Proto::String(text) => Tree::text(text),
            Proto::Bytes(bytes) => Tree::Scalar(Value::Bytes(bytes[..].into())),
            Proto::EnumNumber(number) => match kind.as_enum().and_then(|symbols| symbols.get_value(*number)) {
                Some(symbol) => Tree::text(symbol.name()),
                None => Tree::Scalar(Value::Int((*number).into())),
            },
            Proto::Message(inner) => self.message(inner, selection)?,
            Proto::List(items) => {
                let items = items.iter().enumerate().map(|(index, item)| match selection.item(index) {
                    Some(part) => self.value(item, kind, part),
                    None => Ok(Tree::NULL),
                });
                Tree::List(items.collect::<Result<_, _>>()?)
            }
            Proto::Map(entries) => {
                let kind = kind.as_message().ok_or("a map has no entry type")?.map_entry_value_field().kind();
                let mut fields = Vec::new();
                for (key, item) in entries {
                    let key = key_text(key);
                    let Some(part) = selection.field(&key) else { continue };
                    let value = self.value(item, &kind, part)?;
                    fields.push(self.field(&key, value)?);
                }
                Tree::Record(fields)
            }
        };

        self.count(if let Tree::Scalar(value) = &tree { value.heap_bytes() } else { 0 })?;
        Ok(tree)
    }
}

/// Returns `true` if a type of the package `google.protobuf` only makes a scalar optional.
pub(super) fn is_wrapper(name: &str) -> bool {
    let scalars = ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes"];
    name.strip_suffix("Value").is_some_and(|scalar| scalars.contains(&scalar))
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
