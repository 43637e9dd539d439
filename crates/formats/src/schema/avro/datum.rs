//! Converts Avro data to JSON.

use std::collections::HashMap;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{Name, ResolvedSchema};
use apache_avro::types::Value as Avro;
use apache_avro::{BigDecimal, Schema, util};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use squall::Value;

use super::tolerance::{accept_any_name, without_defaults};
use crate::convert::time::YEARS;
use crate::schema::codec::{Definition, MAX_DEPTH, MAX_MEMORY, MICROS_PER_DAY};
use crate::write_json;

/// Printing a decimal takes quadratic time in its length.
const MAX_DECIMAL_BITS: u64 = 1_024;
/// A decimal is printed with all the zeros that its scale implies.
const MAX_DECIMAL_SCALE: u64 = 1_024;

/// A schema with its references.
pub(in crate::schema) struct AvroSchema {
    pub(super) root: Schema,
    /// The schemas that `root` refers to, each after those that it needs itself.
    references: Vec<Schema>,
}

/// Returns the start of an error of the library, which can quote a whole value.
fn describe(error: apache_avro::Error) -> String {
    error.to_string().chars().take(200).collect()
}

impl AvroSchema {
    pub fn parse(fetched: &Definition) -> Result<Self, String> {
        // These limits are global, and only the first call in a process sets them.
        util::max_allocation_bytes(MAX_MEMORY);
        util::max_decode_recursion_depth(MAX_DEPTH);
        accept_any_name();
        let texts: Vec<_> =
            fetched.references.iter().map(|(_, text)| without_defaults(text)).collect::<Result<_, _>>()?;
        let (root, mut pending) =
            Schema::parse_str_with_list(&without_defaults(&fetched.schema)?, &texts).map_err(describe)?;
        // The library resolves names in one pass, so a schema can be added only after those that it needs.
        let mut references: Vec<Schema> = Vec::new();
        while let Some(next) = pending
            .iter()
            .position(|it| ResolvedSchema::new_with_schemata(references.iter().chain([it]).collect()).is_ok())
        {
            references.push(pending.swap_remove(next));
        }
        let schema = Self { root, references };
        schema.resolve()?;
        Ok(schema)
    }

    pub(super) fn resolve(&self) -> Result<ResolvedSchema<'_>, String> {
        ResolvedSchema::new_with_schemata(self.references.iter().chain([&self.root]).collect()).map_err(describe)
    }

    pub(super) fn reader(&self) -> Result<Reader<'_>, String> {
        let resolved = self.resolve()?;
        let names = resolved.get_names().clone();
        let datums = GenericDatumReader::builder(&self.root).resolved_writer_schemata(resolved).build();
        Ok(Reader { root: &self.root, names, datums: datums.map_err(describe)? })
    }
}

pub(super) struct Reader<'a> {
    root: &'a Schema,
    names: HashMap<Name, &'a Schema>,
    datums: GenericDatumReader<'a>,
}

impl Reader<'_> {
    /// Removes a record from the start of `data`, and returns it as JSON. After the inner error, the next record can
    /// still be read.
    pub fn next(&self, data: &mut &[u8]) -> Result<Result<String, String>, String> {
        let value = self.datums.read_value(data).map_err(describe)?;
        let mut writer = JsonWriter { names: &self.names, json: Vec::with_capacity(256) };
        let written = writer.write(value, self.root, None);
        Ok(written.and_then(|()| String::from_utf8(writer.json).map_err(|error| error.to_string())))
    }
}

struct JsonWriter<'a> {
    names: &'a HashMap<Name, &'a Schema>,
    json: Vec<u8>,
}

impl<'a> JsonWriter<'a> {
    /// Writes a value. It follows the schema too, because only that has the scale of a decimal.
    fn write(&mut self, value: Avro, schema: &'a Schema, namespace: Option<&str>) -> Result<(), String> {
        match (value, schema) {
            (value, Schema::Ref { name }) => {
                let name = name.fully_qualified_name(namespace);
                let schema = *self.names.get(&*name).ok_or_else(|| format!("the type {name} is not defined"))?;
                self.write(value, schema, name.namespace())
            }
            (Avro::Union(index, value), Schema::Union(union)) => {
                self.write(*value, union.variants().get(index as usize).ok_or("invalid union index")?, namespace)
            }
            (Avro::Record(values), Schema::Record(record)) => {
                let name = record.name.fully_qualified_name(namespace);
                let fields = values.into_iter().zip(&record.fields);
                self.members(*b"{}", fields.map(|((key, it), field)| (Some(key), it, &field.schema)), name.namespace())
            }
            (Avro::Map(values), Schema::Map(map)) => {
                self.members(*b"{}", values.into_iter().map(|(key, it)| (Some(key), it, &*map.types)), namespace)
            }
            (Avro::Array(values), Schema::Array(array)) => {
                self.members(*b"[]", values.into_iter().map(|it| (None, it, &*array.items)), namespace)
            }
            (Avro::Decimal(unscaled), Schema::Decimal(decimal)) => {
                let scale = i64::try_from(decimal.scale).map_err(|_| "the scale of a decimal is too large")?;
                self.decimal(&BigDecimal::new(unscaled.into(), scale))
            }
            (Avro::BigDecimal(number), _) => self.decimal(&number),
            (value, _) => scalar(value).map(|value| write_json(&value, &mut self.json)),
        }
    }

    fn members(
        &mut self,
        [open, close]: [u8; 2],
        members: impl Iterator<Item = (Option<String>, Avro, &'a Schema)>,
        namespace: Option<&str>,
    ) -> Result<(), String> {
        self.json.push(open);
        for (index, (key, value, schema)) in members.enumerate() {
            if index > 0 {
                self.json.push(b',');
            }
            if let Some(key) = key {
                write_json(&Value::Str(key.into()), &mut self.json);
                self.json.push(b':');
            }
            self.write(value, schema, namespace)?;
        }
        self.json.push(close);
        Ok(())
    }

    fn decimal(&mut self, number: &BigDecimal) -> Result<(), String> {
        if number.as_bigint_and_exponent().0.bits() > MAX_DECIMAL_BITS {
            return Err(format!("a decimal has more than {MAX_DECIMAL_BITS} bits"));
        }
        if number.fractional_digit_count().unsigned_abs() > MAX_DECIMAL_SCALE {
            return Err(format!("a decimal has a scale beyond {MAX_DECIMAL_SCALE}"));
        }
        // Zero with a negative scale would be printed as `000`, which is not JSON.
        let number = number.with_scale(number.fractional_digit_count().max(0));
        self.json.extend_from_slice(number.to_plain_string().as_bytes());
        Ok(())
    }
}

fn scalar(value: Avro) -> Result<Value, String> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let local = |count: i64, micros: i64| {
        let micros = count.checked_mul(micros).filter(|micros| YEARS.contains(micros));
        let time = micros.and_then(|micros| EPOCH.checked_add(SignedDuration::from_micros(micros)).ok());
        time.ok_or_else(|| format!("the time {count} is outside the years -9999 to 9999"))
    };
    let instant = |count: i64, micros: i64| local(count, micros).map(|time| format!("{time}Z"));
    let text = match value {
        Avro::Null => return Ok(Value::Null),
        Avro::Boolean(truth) => return Ok(Value::Bool(truth)),
        Avro::Int(number) => return Ok(Value::Int(number.into())),
        Avro::Long(number) => return Ok(Value::Int(number)),
        Avro::Float(number) => return Ok(Value::Float(number.into())),
        Avro::Double(number) => return Ok(Value::Float(number)),
        Avro::Bytes(bytes) | Avro::Fixed(_, bytes) => return Ok(Value::Bytes(bytes.as_slice().into())),
        Avro::Duration(it) => {
            let parts: [u32; 3] = [it.months().into(), it.days().into(), it.millis().into()];
            return Ok(Value::List(parts.map(|part| Value::Int(part.into())).into()));
        }
        Avro::String(text) | Avro::Enum(_, text) => text,
        Avro::Uuid(id) => id.to_string(),
        Avro::Date(days) => local(days.into(), MICROS_PER_DAY)?.date().to_string(),
        Avro::TimeMillis(millis) => local(millis.into(), 1_000)?.time().to_string(),
        Avro::TimeMicros(micros) => local(micros, 1)?.time().to_string(),
        Avro::TimestampMillis(millis) => instant(millis, 1_000)?,
        Avro::TimestampMicros(micros) => instant(micros, 1)?,
        Avro::TimestampNanos(nanos) => instant(nanos.div_euclid(1_000), 1)?,
        Avro::LocalTimestampMillis(millis) => local(millis, 1_000)?.to_string(),
        Avro::LocalTimestampMicros(micros) => local(micros, 1)?.to_string(),
        Avro::LocalTimestampNanos(nanos) => local(nanos.div_euclid(1_000), 1)?.to_string(),
        Avro::Union(..) | Avro::Record(_) | Avro::Map(_) | Avro::Array(_) | Avro::Decimal(_) | Avro::BigDecimal(_) => {
            return Err("a value does not match its schema".to_owned());
        }
    };
    Ok(Value::Str(text.into()))
}
