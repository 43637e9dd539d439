//! Turns rows into Kafka messages.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use squall::{Column, DataType, Value};
use squall_formats::{EncodeOptions, Encoder, Format, FormatError, SchemaEncoder};

use super::KafkaSinkOptions;
use super::markers::Routing;
use crate::columns::{find_column, split_deleted};
use crate::connector::OptionError;
use crate::outage::Fault;

#[derive(Clone)]
enum Encoding {
    Plain(Encoder),
    Schema(SchemaEncoder),
}

/// Encodes some of a row's columns.
#[derive(Clone)]
struct Part {
    columns: Vec<usize>,
    /// Whether `columns` is the whole row, in order.
    is_whole_row: bool,
    encoding: Encoding,
}

impl Part {
    fn new(
        columns: Vec<usize>,
        input: &[Column],
        encoding: impl FnOnce(&[Column]) -> Result<Encoding, FormatError>,
    ) -> Result<Self, OptionError> {
        let selected: Vec<_> = columns.iter().map(|&column| input[column].clone()).collect();
        let encoding = encoding(&selected).map_err(|error| OptionError::new(error.key, error.message))?;
        Ok(Self { is_whole_row: selected == input, columns, encoding })
    }

    /// Returns `None` if messages have no key.
    fn of_key(columns: Vec<usize>, input: &[Column]) -> Result<Option<Self>, OptionError> {
        let format = EncodeOptions::new(if columns.len() == 1 { Format::Bytes } else { Format::Json });
        let encoding = |selected: &[Column]| Encoder::new(&format, selected).map(Encoding::Plain);
        (!columns.is_empty()).then(|| Self::new(columns, input, encoding)).transpose()
    }

    fn of_value(columns: Vec<usize>, options: &KafkaSinkOptions, input: &[Column]) -> Result<Self, OptionError> {
        let mut registry = options.schema_registry.clone();
        if let Some(registry) = &mut registry {
            registry.subject.get_or_insert_with(|| format!("{}-value", options.client.topic));
        }
        let (format, file) = (options.encode.format.unwrap_or_default(), options.schema_file.as_deref());
        Self::new(columns, input, |selected| {
            let Some(encoder) =
                SchemaEncoder::new(format, file, options.message_type.as_deref(), registry.as_ref(), selected)?
            else {
                return Encoder::new(&options.encode, selected).map(Encoding::Plain);
            };
            // This refuses the options of CSV.
            let mut others = options.encode.clone();
            others.format = None;
            Encoder::new(&others, selected).map(|_| Encoding::Schema(encoder))
        })
    }

    /// Returns `None` for a single null that is written as plain text or bytes, which differs from an empty value.
    fn encode<'a>(
        &self,
        row: &[Value],
        values: &mut Vec<Value>,
        out: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>, String> {
        let row = if self.is_whole_row {
            row
        } else {
            values.clear();
            values.extend(self.columns.iter().map(|&column| row[column].clone()));
            values
        };
        out.clear();
        let written = match (&self.encoding, row) {
            (Encoding::Plain(encoder), [Value::Null]) if matches!(encoder.format(), Format::Text | Format::Bytes) => {
                return Ok(None);
            }
            (Encoding::Plain(encoder), _) => encoder.row(row, out),
            (Encoding::Schema(encoder), _) => encoder.row(row, out),
        };
        written.map_err(|error| error.to_string())?;
        Ok(Some(out))
    }
}

/// Memory that is reused for each message.
#[derive(Default)]
pub(super) struct Buffers {
    values: Vec<Value>,
    key: Vec<u8>,
    value: Vec<u8>,
}

/// The way rows become messages.
#[derive(Clone)]
pub(super) struct Layout {
    pub input: Vec<Column>,
    topic: String,
    key: Option<Part>,
    value: Part,
    timestamp: Option<usize>,
    headers: Option<usize>,
    partition: Option<usize>,
    tombstone: Option<usize>,
}

impl Layout {
    pub(super) fn new(options: &KafkaSinkOptions, input: &[Column]) -> Result<Self, Vec<OptionError>> {
        let mut errors = Vec::new();
        let mut find = |option: &str, names: &[String], types: &[DataType]| -> Vec<usize> {
            let found = names.iter().map(|name| find_column(option, name, input, types));
            found.filter_map(|found| found.map_err(|error| errors.push(error)).ok()).collect()
        };
        let timestamp = find("timestamp_column", options.timestamp_column.as_slice(), &[DataType::Timestamp]).pop();
        let headers = find("headers_column", options.headers_column.as_slice(), &[DataType::Json]).pop();
        let partition = find("partition_column", options.partition_column.as_slice(), &[DataType::Int]).pop();
        let tombstone = find("tombstone_column", options.tombstone_column.as_slice(), &[DataType::Bool]).pop();
        let tombstone = tombstone.or(split_deleted(input).1);
        let (key, mut value) = (find("key", &options.key, &[]), find("value", &options.value, &[]));
        if input.is_empty() {
            errors.push(OptionError::new("input", "the input has no columns"));
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        if value.is_empty() {
            value.extend((0..input.len()).filter(|column| ![headers, tombstone].contains(&Some(*column))));
        }
        let key = Part::of_key(key, input).map_err(|error| vec![error])?;
        let value = Part::of_value(value, options, input).map_err(|error| vec![error])?;
        let (input, topic) = (input.to_vec(), options.client.topic.clone());
        Ok(Self { input, topic, key, value, timestamp, headers, partition, tombstone })
    }

    /// Returns the layout for rows that also have columns which an update has removed. A schema has no place for them.
    pub(super) fn widened(&self, options: &KafkaSinkOptions, input: &[Column]) -> Option<Self> {
        match &self.value.encoding {
            Encoding::Plain(_) => Self::new(options, input).ok(),
            Encoding::Schema(_) => {
                let partial = |part: &Part| Part { is_whole_row: false, ..part.clone() };
                let (key, value) = (self.key.as_ref().map(partial), partial(&self.value));
                Some(Self { input: input.to_vec(), key, value, ..self.clone() })
            }
        }
    }

    /// Finds or registers the schema of the values, if they have one. Blocks.
    pub(super) fn load_schema(&self) -> Result<(), Fault> {
        let Encoding::Schema(encoder) = &self.value.encoding else { return Ok(()) };
        encoder.load_schema().map_err(Fault::from)
    }

    pub(super) fn routing(&self) -> Routing {
        let name = |column: &usize| self.input[*column].name.clone();
        let key = self.key.iter().flat_map(|key| &key.columns).map(name).collect();
        Routing { key, partition_column: self.partition.as_ref().map(name) }
    }

    /// Returns this layout with the key and the partition of another version, unless the input lacks their columns.
    pub(super) fn with_routing(&self, routing: &Routing) -> Option<Self> {
        let find = |name: &String| self.input.iter().position(|column| column.name == *name);
        let key = Part::of_key(routing.key.iter().map(find).collect::<Option<_>>()?, &self.input).ok()?;
        let partition = routing.partition_column.iter().map(find).collect::<Option<Vec<_>>>()?.pop();
        Some(Self { key, partition, ..self.clone() })
    }

    /// Returns the key of a row's message.
    pub(super) fn key_bytes<'a>(&self, row: &[Value], buffers: &'a mut Buffers) -> Result<Option<&'a [u8]>, String> {
        match &self.key {
            Some(key) => key.encode(row, &mut buffers.values, &mut buffers.key),
            None => Ok(None),
        }
    }

    /// Returns the values of a row's key, or `None` if messages have no key.
    pub(super) fn key<'a>(&self, row: &'a [Value]) -> Option<Vec<&'a Value>> {
        self.key.as_ref().map(|key| key.columns.iter().map(|&column| &row[column]).collect())
    }

    pub(super) fn has_timestamp(&self) -> bool {
        self.timestamp.is_some()
    }

    /// Returns the partition that a row names, if any.
    pub(super) fn partition(&self, row: &[Value]) -> Option<i64> {
        match row[self.partition?] {
            Value::Int(number) => Some(number),
            _ => None,
        }
    }

    /// Returns `true` if a row certainly has a message of at most `limit` bytes. It does not encode the row.
    pub(super) fn certainly_fits(&self, row: &[Value], limit: u64) -> bool {
        /// The most that JSON needs for a value that owns no memory, with its punctuation.
        const INLINE_BYTES: usize = 64;
        /// An escape takes six bytes, and a column can be in both the key and the value.
        const GROWTH: usize = 12;

        let is_json = matches!(&self.value.encoding, Encoding::Plain(encoder) if encoder.format() == Format::Json);
        let sizes =
            self.input.iter().zip(row).map(|(column, value)| column.name.len() + INLINE_BYTES + value.payload_bytes());

        is_json
            && [self.timestamp, self.headers, self.partition] == [None; 3]
            && (sizes.sum::<usize>() * GROWTH) as u64 <= limit
    }

    /// Builds the message for a row, or returns the reason to reject it. `number` comes back in the delivery report.
    pub(super) fn message<'a>(
        &'a self,
        row: &[Value],
        number: usize,
        buffers: &'a mut Buffers,
    ) -> Result<BaseRecord<'a, [u8], [u8], usize>, String> {
        let cell = |column: Option<usize>| column.map_or(&Value::Null, |column| &row[column]);
        let mut message = BaseRecord::with_opaque_to(&self.topic, number);
        if let Some(key) = &self.key {
            message.key = key.encode(row, &mut buffers.values, &mut buffers.key)?;
        }
        if !matches!(cell(self.tombstone), Value::Bool(true)) {
            message.payload = self.value.encode(row, &mut buffers.values, &mut buffers.value)?;
        }
        if let Value::Timestamp(time) = cell(self.timestamp) {
            // librdkafka replaces 0 with the current time.
            let millis = Some(time.millis()).filter(|millis| *millis > 0);
            message.timestamp = Some(millis.ok_or("a Kafka timestamp must be after 1970-01-01T00:00:00Z")?);
        }
        if let Some(number) = self.partition(row) {
            let partition = i32::try_from(number).ok().filter(|partition| *partition >= 0);
            message.partition = Some(partition.ok_or_else(|| format!("the topic has no partition {number}"))?);
        }

        let shape = self.headers.and_then(|column| self.input[column].data_type.shape());
        let is_binary = matches!(shape, Some(squall_types::Shape::Map(DataType::Bytes)));
        message.headers = headers(cell(self.headers), is_binary)?;
        Ok(message)
    }
}

/// With `is_binary`, the value is a `map(bytes)`, which holds its bytes as base64.
fn headers(value: &Value, is_binary: bool) -> Result<Option<OwnedHeaders>, String> {
    let entries = match value {
        Value::Null => return Ok(None),
        Value::Map(entries) => entries,
        _ => return Err("the headers must be a JSON object".to_owned()),
    };
    let mut headers = OwnedHeaders::new_with_capacity(entries.len());
    let mut buffer = Vec::new();
    for (name, value) in entries.iter() {
        let value = match value {
            Value::Null => None,
            Value::Str(text) if is_binary => {
                buffer.clear();
                BASE64_STANDARD.decode_vec(text.as_bytes(), &mut buffer).map_err(|_| "a header is not valid base64")?;
                Some(&buffer[..])
            }
            Value::Str(text) => Some(text.as_bytes()),
            other => {
                buffer.clear();
                squall_formats::write_json(other, &mut buffer);
                Some(&buffer[..])
            }
        };
        headers = headers.insert(Header { key: name, value });
    }
    Ok(Some(headers))
}
