//! The columns of a Kafka source, and how its messages fill them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rdkafka::Message;
use rdkafka::message::{BorrowedMessage, Headers};
use squall::{RecordBatch, Str, Timestamp, Value};
use squall_formats::{Decoder, RegistryError};

use super::position::{Fingerprint, Read};
use crate::chunk::{self, Keys};

const MAX_BYTES: usize = 256 << 10;
/// The headers in which Confluent's serializers can put a schema id, instead of before the data.
const KEY_SCHEMA_ID: &str = "__key_schema_id";
const VALUE_SCHEMA_ID: &str = "__value_schema_id";

/// The content of a column that follows the decoded fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extra {
    TextKey,
    BytesKey,
    Timestamp,
    TextHeaders,
    BytesHeaders,
    Topic,
    Partition,
    Offset,
    Tombstone,
    /// Null, because no component reads the column.
    Unused,
}

/// The way messages become rows.
pub(super) struct Layout {
    pub topic: String,
    pub decoder: Decoder,
    pub extras: Vec<Extra>,
    pub keeps_tombstones: bool,
    /// Whether the topic is read as a table, for which the decoder needs the keys of messages.
    pub is_keyed: bool,
    pub has_registry: bool,
    /// Whether the decoder or the stream of rejected records needs the keys of messages.
    pub keeps_keys: bool,
    /// Whether rows get a column with their arrival time.
    pub has_arrival_times: bool,
}

impl Layout {
    pub(super) fn width(&self) -> usize {
        self.decoder.width() + self.extras.len()
    }

    fn keys(&self) -> Keys {
        Keys { is_table: self.is_keyed, keeps_tombstones: self.keeps_tombstones }
    }
}

/// Consecutive messages of one partition.
pub(super) struct Chunk {
    pub partition: i32,
    layout: Arc<Layout>,
    messages: chunk::Chunk<Fingerprint>,
}

impl Chunk {
    pub(super) fn new(layout: Arc<Layout>, partition: i32) -> Self {
        Self { partition, layout, messages: chunk::Chunk::default() }
    }

    pub(super) fn push(&mut self, message: &BorrowedMessage<'_>) {
        let mut invalid = None;
        for extra in &self.layout.extras {
            let value = extra_value(*extra, message).unwrap_or_else(|reason| {
                invalid = Some(reason);
                Value::Null
            });
            self.messages.add_extra(value);
        }
        let value = message.payload().map(|payload| {
            self.messages.extra_bytes += self.layout.decoder.json_memory(payload);
            self.copy(message, VALUE_SCHEMA_ID, payload)
        });
        let key = message.key().filter(|_| self.layout.keeps_keys).map(|key| self.copy(message, KEY_SCHEMA_ID, key));
        let origin = Fingerprint::of(message);
        let appended_at = has_append_time(message).then(|| Timestamp::from_millis(origin.timestamp));
        self.messages.add(chunk::Message { origin, value, key, appended_at, invalid });
    }

    /// Copies a key or a value. If a header has its schema id, that becomes its prefix, which has the same form.
    fn copy(&mut self, message: &BorrowedMessage<'_>, header: &str, bytes: &[u8]) -> Range<usize> {
        let id = self.layout.has_registry.then(|| last_header(message, header)).flatten();
        let start = self.messages.copy(id.unwrap_or_default()).start;
        start..self.messages.copy(bytes).end
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.is_full(MAX_BYTES)
    }

    /// Returns the number of tombstones that [`decode`](Self::decode) skips.
    pub(super) fn skipped_tombstones(&self) -> u64 {
        self.messages.messages().iter().filter(|entry| entry.value.is_none() && !self.layout.keeps_tombstones).count()
            as u64
    }

    /// Returns `false` if the topic has switched to or from `LogAppendTime`. A batch's arrival time cannot be unset.
    pub(super) fn fits(&self, message: &BorrowedMessage<'_>) -> bool {
        self.partition == message.partition()
            && self.messages.messages().last().is_none_or(|last| last.appended_at.is_some() == has_append_time(message))
    }

    pub(super) fn last(&self) -> Option<Fingerprint> {
        self.messages.messages().last().map(|entry| entry.origin)
    }

    pub(super) fn read(&self) -> Option<Read> {
        let own = |origin: Fingerprint| Read { first: origin.offset, newest: origin.timestamp };
        self.messages.messages().iter().map(|entry| own(entry.origin)).reduce(Read::then)
    }

    /// Estimates the memory of the chunk or of its rows, whichever is larger.
    pub(super) fn bytes(&self) -> usize {
        self.messages.memory(self.layout.width())
    }

    /// Fetches the schemas that [`decode`](Self::decode) needs. After an error, the chunk must be held.
    pub(super) fn prepare(&self) -> Result<(), RegistryError> {
        self.messages.prepare(&self.layout.decoder, self.layout.keys())
    }

    /// Returns the decoder of this chunk. Call this for a partition's chunks in their order.
    pub(super) fn decoder(&self) -> Decoder {
        self.messages.decoder(&self.layout.decoder, self.partition.unsigned_abs().into())
    }

    /// Returns the records and the message of each. A blank message may have no record.
    pub(super) fn decode(self, mut decoder: Decoder) -> (RecordBatch, Vec<Fingerprint>) {
        let messages = self.messages.messages();
        let position =
            |index: usize| format!("{}/{}@{}", self.layout.topic, self.partition, messages[index].origin.offset);

        let mut origins = Vec::with_capacity(messages.len());
        let note_origin = |origin: &Fingerprint, records| origins.resize(records, *origin);
        let batch = self.messages.decode(&mut decoder, self.layout.keys(), position, note_origin);
        (batch, origins)
    }
}

fn has_append_time(message: &BorrowedMessage<'_>) -> bool {
    matches!(message.timestamp(), rdkafka::Timestamp::LogAppendTime(_))
}

fn last_header<'a>(message: &'a BorrowedMessage<'_>, name: &str) -> Option<&'a [u8]> {
    let headers = message.headers()?;
    // rdkafka panics on a name that is not UTF-8.
    let get = |index| catch_unwind(AssertUnwindSafe(|| headers.try_get(index))).ok().flatten();
    (0..headers.count()).rev().filter_map(get).find(|header| header.key == name)?.value
}

fn extra_value(extra: Extra, message: &BorrowedMessage<'_>) -> Result<Value, &'static str> {
    let value = match extra {
        Extra::TextKey => {
            let key = message.key().map(str::from_utf8).transpose();
            key.map_err(|_| "the key is not valid UTF-8; set `key_type = \"bytes\"`")?.map(|key| Value::Str(key.into()))
        }
        Extra::Topic => Some(message.topic().into()),
        Extra::BytesKey => message.key().map(|key| Value::Bytes(key.into())),
        Extra::Timestamp => message.timestamp().to_millis().map(|it| Value::Timestamp(Timestamp::from_millis(it))),
        Extra::TextHeaders => Some(headers(message, |value| Value::Str(escape(value)))?),
        // A nested value holds bytes as base64.
        Extra::BytesHeaders => Some(headers(message, |value| Value::Str(BASE64_STANDARD.encode(value).into()))?),
        Extra::Partition => Some(Value::Int(message.partition().into())),
        Extra::Offset => Some(Value::Int(message.offset())),
        Extra::Tombstone => Some(Value::Bool(message.payload().is_none())),
        Extra::Unused => None,
    };
    Ok(value.unwrap_or_default())
}

fn headers(message: &BorrowedMessage<'_>, read: fn(&[u8]) -> Value) -> Result<Value, &'static str> {
    let collect = || {
        let mut entries = BTreeMap::new();
        for header in message.headers().into_iter().flat_map(Headers::iter) {
            entries.insert(Str::new(header.key), header.value.map_or(Value::Null, read));
        }
        Value::Map(Arc::new(entries))
    };

    // rdkafka panics on a name that is not UTF-8, and has no other way to read it.
    catch_unwind(AssertUnwindSafe(collect)).map_err(|_| "a header's name is not valid UTF-8")
}

/// Writes each byte that is not part of valid UTF-8 as `\xNN`.
fn escape(bytes: &[u8]) -> Str {
    if let Ok(text) = str::from_utf8(bytes) {
        return Str::new(text);
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text.into()
}
