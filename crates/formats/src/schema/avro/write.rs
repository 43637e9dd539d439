//! Writes rows as Avro records.

use std::collections::{BTreeSet, HashMap};

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, Name, RecordSchema, UuidSchema};
use serde_json::{Value as Json, json};
use squall::{Column, DataType, Value};
use squall_types::Shape;

use super::schema::AvroSchema;
use crate::schema::codec::{Definition, Typed, check_names, twos_complement};

/// Bounds the attempts to find the branches of nested unions, whose number can be exponential.
const MAX_FAILED_BRANCHES: usize = 1 << 20;

/// Returns a schema with an optional field for each column. Adding or removing a column is then a compatible change.
pub(in crate::schema) fn derive(columns: &[Column]) -> Result<Definition, String> {
    let schema = derive_record("Row", columns, &mut BTreeSet::new())?;
    Ok(Definition { kind: "AVRO".to_owned(), schema: schema.to_string(), references: Vec::new() })
}

/// A record is named after its path, so that other columns do not affect its name. `taken` has the names in use.
fn derive_record(path: &str, columns: &[Column], taken: &mut BTreeSet<String>) -> Result<Json, String> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    if let Some(Column { name, .. }) = columns.iter().find(|column| !is_name(&column.name)) {
        return Err(format!("`{name}` is not an Avro name; rename the column with letters, digits and `_`"));
    }

    let mut name = path.to_owned();
    while !taken.insert(name.clone()) {
        name.push('_');
    }

    let mut fields = Vec::new();
    for column in columns {
        let kind = derive_optional(&format!("{name}_{}", column.name), column.data_type, taken)?;
        fields.push(json!({ "name": column.name, "type": kind, "default": null }));
    }
    Ok(json!({ "type": "record", "name": name, "namespace": "squall", "fields": fields }))
}

fn derive_optional(path: &str, data_type: DataType, taken: &mut BTreeSet<String>) -> Result<Json, String> {
    let kind = match (data_type, data_type.any_item(), data_type.shape()) {
        (_, Some(item), _) => json!({ "type": "array", "items": derive_optional(path, item, taken)? }),
        (.., Some(Shape::Map(value))) => json!({ "type": "map", "values": derive_optional(path, *value, taken)? }),
        (.., Some(Shape::Record(members))) => derive_record(path, members, taken)?,
        (DataType::Bool, ..) => json!("boolean"),
        (DataType::Int, ..) => json!("long"),
        (DataType::Float, ..) => json!("double"),
        (DataType::Bytes, ..) => json!("bytes"),
        (DataType::Timestamp, ..) => json!({ "type": "long", "logicalType": "timestamp-micros" }),
        (DataType::Date, ..) => json!({ "type": "int", "logicalType": "date" }),
        (DataType::Decimal { precision, scale }, ..) => {
            json!({ "type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale })
        }
        _ => json!("string"),
    };

    Ok(json!(["null", kind]))
}

fn record_of(schema: &AvroSchema) -> Result<&RecordSchema, String> {
    if let Schema::Record(record) = &schema.root { Ok(record) } else { Err("the schema is not a record".to_owned()) }
}

pub(super) fn check_columns(schema: &AvroSchema, columns: &[Column]) -> Result<(), String> {
    let fields = &record_of(schema)?.fields;
    check_names(columns, &Vec::from_iter(fields.iter().map(|field| field.name.as_str())))?;
    let is_optional = |schema: &Schema| matches!(schema, Schema::Union(union) if union.is_nullable());
    match fields.iter().find(|field| !is_optional(&field.schema) && columns.iter().all(|it| it.name != field.name)) {
        Some(field) => Err(format!("the field `{}` cannot be null, so the input needs such a column", field.name)),
        None => Ok(()),
    }
}

pub(super) fn row(schema: &AvroSchema, columns: &[Column], row: &[Value], out: &mut Vec<u8>) -> Result<(), String> {
    let mut writer = Writer { schema, names: None, failed_branches: 0, out };
    writer.record(&Typed::of_row(columns, row), record_of(schema)?, None)
}

struct Writer<'a> {
    schema: &'a AvroSchema,
    /// The named types, once a reference has needed them.
    names: Option<HashMap<Name, &'a Schema>>,
    failed_branches: usize,
    out: &'a mut Vec<u8>,
}

impl<'a> Writer<'a> {
    fn long(&mut self, number: i64) {
        let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
        while zigzag >= 0x80 {
            self.out.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.out.push(zigzag as u8);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    fn record(
        &mut self,
        members: &[(&str, Typed<'_>)],
        record: &'a RecordSchema,
        namespace: Option<&str>,
    ) -> Result<(), String> {
        if let Some((name, _)) = members.iter().find(|(name, _)| !record.lookup.contains_key(*name)) {
            return Err(format!("the schema has no field {}", crate::error::quote(name)));
        }
        let (name, null) = (record.name.fully_qualified_name(namespace), Value::Null);
        record.fields.iter().try_for_each(|field| {
            let value = members.iter().find(|it| it.0 == field.name).map_or(Typed(&null, DataType::Json), |it| it.1);
            let written = self.value(value, &field.schema, name.namespace());
            written.map_err(|cause| format!("field `{}`: {cause}", field.name))
        })
    }

    /// Writes an array or a map as one block.
    fn block(
        &mut self,
        entries: Vec<(Option<&str>, Typed<'_>)>,
        schema: &'a Schema,
        namespace: Option<&str>,
    ) -> Result<(), String> {
        if !entries.is_empty() {
            self.long(entries.len() as i64);
        }
        for (key, value) in entries {
            key.into_iter().for_each(|key| self.bytes(key.as_bytes()));
            self.value(value, schema, namespace)?;
        }
        self.long(0);
        Ok(())
    }

    fn union(&mut self, value: Typed<'_>, branches: &'a [Schema], namespace: Option<&str>) -> Result<(), String> {
        // Most values can be converted to several types, so the branch of their own type is tried first.
        let is_natural = |branch: &Schema| match value.0 {
            Value::Null => matches!(branch, Schema::Null),
            Value::Bool(_) => matches!(branch, Schema::Boolean),
            Value::Str(_) => matches!(branch, Schema::String | Schema::Enum(_)),
            _ => !matches!(branch, Schema::Null | Schema::Boolean | Schema::String),
        };
        let numbered = || (0..).zip(branches);
        let others = numbered().filter(|(_, branch)| !is_natural(branch) && !matches!(branch, Schema::Null));
        let (start, mut first_error) = (self.out.len(), None);
        for (index, branch) in numbered().filter(|(_, branch)| is_natural(branch)).chain(others) {
            self.long(index);
            let Err(error) = self.value(value, branch, namespace) else { return Ok(()) };
            first_error.get_or_insert(error);
            self.out.truncate(start);
            self.failed_branches += 1;
            if self.failed_branches > MAX_FAILED_BRANCHES {
                break;
            }
        }
        Err(first_error.unwrap_or_else(|| value.mismatch("null")))
    }

    fn value(&mut self, value: Typed<'_>, schema: &'a Schema, namespace: Option<&str>) -> Result<(), String> {
        match schema {
            Schema::Union(union) => self.union(value, union.variants(), namespace),
            Schema::Null if value.0.is_null() => Ok(()),
            _ if value.0.is_null() => Err("the value is null, which the schema does not allow".to_owned()),
            Schema::Ref { name } => {
                let name = name.fully_qualified_name(namespace);
                if self.names.is_none() {
                    self.names = Some(self.schema.resolve()?.get_names().clone());
                }
                let named = self.names.as_ref().and_then(|names| names.get(&*name).copied());
                self.value(value, named.ok_or_else(|| format!("the type {name} is not defined"))?, name.namespace())
            }
            Schema::Record(record) => self.record(&value.members()?, record, namespace),
            Schema::Array(array) => {
                self.block(value.items()?.into_iter().map(|item| (None, item)).collect(), &array.items, namespace)
            }
            Schema::Map(map) => {
                let entries = value.members()?.into_iter().map(|(key, value)| (Some(key), value));
                self.block(entries.collect(), &map.types, namespace)
            }
            _ => self.scalar(value, schema),
        }
    }

    fn scalar(&mut self, value: Typed<'_>, schema: &Schema) -> Result<(), String> {
        let micros = || value.time().map(squall::Timestamp::micros);
        match schema {
            Schema::Boolean => self.out.push(value.bool()?.into()),
            Schema::Int => self.long(value.int::<i32>()?.into()),
            Schema::Long => self.long(value.int()?),
            Schema::Float => self.out.extend(value.single()?.to_le_bytes()),
            Schema::Double => self.out.extend(value.float()?.to_le_bytes()),
            Schema::Bytes => self.bytes(&value.bytes()?),
            Schema::String => self.bytes(value.text().as_bytes()),
            Schema::Uuid(UuidSchema::String) => {
                let id = apache_avro::Uuid::parse_str(&value.text()).map_err(|_| value.mismatch("a UUID"))?;
                self.bytes(id.to_string().as_bytes());
            }
            Schema::Fixed(fixed) => {
                let bytes = Some(value.bytes()?).filter(|bytes| bytes.len() == fixed.size);
                self.out.extend(bytes.ok_or_else(|| value.mismatch(&format!("{} bytes", fixed.size)))?);
            }
            Schema::Enum(symbols) => {
                let text = value.text();
                let index = symbols.symbols.iter().position(|symbol| *symbol == text);
                self.long(index.ok_or_else(|| value.mismatch("a symbol of the enum"))? as i64);
            }
            Schema::Date => self.long(value.days()?),
            Schema::TimestampMillis | Schema::LocalTimestampMillis => self.long(micros()?.div_euclid(1_000)),
            Schema::TimestampMicros | Schema::LocalTimestampMicros => self.long(micros()?),
            Schema::TimestampNanos | Schema::LocalTimestampNanos => {
                self.long(micros()?.checked_mul(1_000).ok_or_else(|| value.mismatch("a time from 1678 to 2261"))?);
            }
            Schema::TimeMillis | Schema::TimeMicros => {
                let time: jiff::civil::Time = value.text().parse().map_err(|_| value.mismatch("a time of day"))?;
                let micros = time.duration_since(jiff::civil::Time::midnight()).as_micros() as i64;
                self.long(if matches!(schema, Schema::TimeMillis) { micros / 1_000 } else { micros });
            }
            Schema::Decimal(decimal) => {
                let mismatch = || value.mismatch(&format!("decimal({}, {})", decimal.precision, decimal.scale));
                let (number, scale) = (value.decimal()?, u8::try_from(decimal.scale).map_err(|_| mismatch())?);
                let fits = |digits: &i128| {
                    digits.unsigned_abs().checked_ilog10().unwrap_or(0) < decimal.precision.get() as u32
                };
                let digits = number.unscaled(scale).filter(fits).ok_or_else(mismatch)?;
                let bytes = twos_complement(digits);
                if let InnerDecimalSchema::Fixed(fixed) = &decimal.inner {
                    let padding = fixed.size.checked_sub(bytes.len()).filter(|it| *it <= 256).ok_or_else(mismatch)?;
                    self.out.extend(std::iter::repeat_n(if digits < 0 { 0xFF_u8 } else { 0 }, padding).chain(bytes));
                } else {
                    self.bytes(&bytes);
                }
            }
            _ => return Err("a sink cannot write this Avro type".to_owned()),
        }
        Ok(())
    }
}
