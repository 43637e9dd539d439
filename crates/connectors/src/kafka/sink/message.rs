//! Turns rows into Kafka messages.

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use squall::{Column, DataType, Value};
use squall_formats::{EncodeOptions, Encoder, Format};

use super::KafkaSinkOptions;
use crate::columns::{find_column, split_deleted};
use crate::connector::OptionError;

/// Encodes some of a row's columns.
struct Part {
    columns: Vec<usize>,
    /// Whether `columns` is the whole row, in order.
    is_whole_row: bool,
    encoder: Encoder,
}

impl Part {
    fn new(columns: Vec<usize>, options: &EncodeOptions, input: &[Column]) -> Result<Self, OptionError> {
        let selected: Vec<_> = columns.iter().map(|&column| input[column].clone()).collect();
        let encoder = Encoder::new(options, &selected).map_err(|error| OptionError::new(error.key, error.message))?;
        Ok(Self { is_whole_row: selected == input, columns, encoder })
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
        if matches!((self.encoder.format(), row), (Format::Text | Format::Bytes, [Value::Null])) {
            return Ok(None);
        }
        out.clear();
        self.encoder.row(row, out).map_err(|error| error.to_string())?;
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
        let key_format = EncodeOptions::new(if key.len() == 1 { Format::Bytes } else { Format::Json });
        let key = (!key.is_empty()).then(|| Part::new(key, &key_format, input)).transpose().map_err(|it| vec![it])?;
        let value = Part::new(value, &options.encode, input).map_err(|error| vec![error])?;
        let (input, topic) = (input.to_vec(), options.client.topic.clone());
        Ok(Self { input, topic, key, value, timestamp, headers, partition, tombstone })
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
        message.headers = headers(cell(self.headers))?;
        Ok(message)
    }
}

fn headers(value: &Value) -> Result<Option<OwnedHeaders>, String> {
    let entries = match value {
        Value::Null => return Ok(None),
        Value::Map(entries) => entries,
        _ => return Err("the headers must be a JSON object".to_owned()),
    };
    let mut headers = OwnedHeaders::new_with_capacity(entries.len());
    let mut json = Vec::new();
    for (name, value) in entries.iter() {
        let value = match value {
            Value::Null => None,
            Value::Str(text) => Some(text.as_bytes()),
            other => {
                json.clear();
                squall_formats::write_json(other, &mut json);
                Some(&json[..])
            }
        };
        headers = headers.insert(Header { key: name, value });
    }
    Ok(Some(headers))
}
