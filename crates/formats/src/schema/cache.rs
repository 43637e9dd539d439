//! Finds the schema of each message of a source.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use squall::Column;

use super::client::Registry;
use super::codec::{Codec, Definition};
use super::frame::{MessageType, SchemaId, unframe};
use super::options::{Location, NO_SCHEMA, RegistryError};
use super::parse::{parse, read_file};
use super::tree::{Payload, RecordReader, Selection};
use crate::{Format, FormatError};

/// The limit on the text of all cached schemas. None is evicted, because a queued message may still need it.
const MAX_CACHED_BYTES: usize = 64 << 20;
/// If messages are not held, the registry is asked again about an unknown id after this long.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);
const MAX_UNKNOWN_IDS: usize = 1_024;
const TO_REJECT: &str = "to reject such messages, set `on_error = \"reject\"`";

/// The schemas of one source, shared by its tasks in a process.
pub(crate) struct Schemas(Origin);

enum Origin {
    File(Arc<dyn Codec>),
    Registry(Box<Cache>),
}

/// The schemas of a registry, by id.
struct Cache {
    format: Format,
    registry: Registry,
    known: RwLock<Known>,
    /// The ids that the registry did not have, and when it said so.
    unknown: Mutex<HashMap<SchemaId, Instant>>,
}

#[derive(Default)]
struct Known {
    schemas: HashMap<SchemaId, Schema>,
    bytes: usize,
}

#[derive(Clone)]
enum Schema {
    Binary(Arc<dyn Codec>),
    /// A JSON Schema. Its messages can be read without it.
    Json,
    /// The reason why the schema cannot be used.
    Unusable(String),
}

impl Schemas {
    pub(super) fn new(location: Location<'_>) -> Result<Self, FormatError> {
        Ok(Self(match (location.file, location.registry) {
            (Some(path), _) => Origin::File(read_file(location, path)?.0),
            (None, Some(options)) => Origin::Registry(Box::new(Cache {
                format: location.format,
                registry: Registry::new(options)?,
                known: RwLock::default(),
                unknown: Mutex::default(),
            })),
            (None, None) => return Err(FormatError::new("format", NO_SCHEMA)),
        }))
    }

    /// Fetches the schemas of messages, unless they are cached.
    ///
    /// With `holds`, this also fails if a message cannot be read because of its schema. Otherwise
    /// [`read`](Self::read) rejects that message.
    pub fn load<'a>(&self, messages: impl Iterator<Item = &'a [u8]>, holds: bool) -> Result<(), RegistryError> {
        let Origin::Registry(cache) = &self.0 else { return Ok(()) };

        // A later message can settle an earlier one, so these are checked at the end.
        let mut ambiguous = Vec::new();
        let mut last_id = None;
        let mut schema = None;
        for (id, data) in messages.filter_map(unframe) {
            if last_id.replace(id) != Some(id) {
                schema = cache.load(id, holds)?;
            }

            match &schema {
                Some(Schema::Binary(codec)) if codec.observe(data) => ambiguous.push((id, codec.clone(), data)),
                Some(Schema::Unusable(cause)) if holds => {
                    return Err(RegistryError::setup(format!("{}; {TO_REJECT}", unusable(id, cause))));
                }
                // A replica of the registry may lag, and a deleted schema can be imported again.
                None if holds => {
                    let message = format!("{}; {TO_REJECT}", missing(id));
                    return Err(RegistryError { is_setup: false, ..RegistryError::setup(message) });
                }
                _ => {}
            }
        }

        for (id, codec, data) in ambiguous.into_iter().filter(|_| holds) {
            codec.check_settled(data).map_err(|cause| RegistryError::setup(format!("schema {id}: {cause}")))?;
        }
        Ok(())
    }

    /// Returns the codec of a registry's message, the id of that schema, and the data that follows the id.
    fn registered<'a>(&self, message: &'a [u8]) -> Option<(Arc<dyn Codec>, SchemaId, &'a [u8])> {
        let Origin::Registry(cache) = &self.0 else { return None };
        let (id, data) = unframe(message)?;
        let Schema::Binary(codec) = cache.get(id)? else { return None };
        Some((codec, id, data))
    }

    /// Returns the type of a registry's message, if that is Avro or Protobuf.
    pub fn type_of(&self, message: &[u8]) -> Option<MessageType> {
        self.registered(message).map(|(codec, id, data)| (id, codec.type_name(data)))
    }

    /// Returns the fields of that type.
    pub fn columns(&self, message: &[u8]) -> Vec<Column> {
        self.registered(message).map_or_default(|(codec, _, data)| codec.columns(data))
    }

    /// Returns the start of a message that selects its schema. It is empty if the schema is in a file.
    pub fn prefix<'a>(&self, message: &'a [u8]) -> Option<&'a [u8]> {
        match &self.0 {
            Origin::File(_) => Some(&[]),
            Origin::Registry(_) => unframe(message).map(|(_, data)| &message[..message.len() - data.len()]),
        }
    }

    /// Returns a reader of the data after that prefix, if the schema is loaded and has one.
    pub fn record_reader(&self, message: &[u8]) -> Option<Arc<dyn RecordReader>> {
        match &self.0 {
            Origin::File(codec) => codec.record_reader(),
            Origin::Registry(_) => self.registered(message)?.0.record_reader(),
        }
    }

    /// Decodes a message whose schema has been loaded. The error is the reason for rejecting it.
    pub fn read<'a>(&self, message: &'a [u8], selection: &Selection) -> Result<Payload<'a>, String> {
        match &self.0 {
            Origin::File(codec) => match codec.read(message, false, selection) {
                Ok(tree) => Ok(Payload::Tree(tree, codec.avro_json())),
                Err(cause) => Err(format!("invalid {}: {cause}", codec.name())),
            },
            Origin::Registry(cache) => cache.read(message, selection),
        }
    }
}

fn missing(id: SchemaId) -> String {
    format!("the registry has no schema {id}; check that the producer uses the same registry")
}

fn unusable(id: SchemaId, cause: &str) -> String {
    format!("cannot use schema {id}: {cause}")
}

impl Cache {
    fn get(&self, id: SchemaId) -> Option<Schema> {
        self.known.read().schemas.get(&id).cloned()
    }

    /// Returns a schema from the cache or the registry, or `None` if the registry lacks it.
    fn load(&self, id: SchemaId, holds: bool) -> Result<Option<Schema>, RegistryError> {
        if let Some(schema) = self.get(id) {
            return Ok(Some(schema));
        }
        if !holds && self.unknown.lock().get(&id).is_some_and(|since| since.elapsed() < UNKNOWN_FOR) {
            return Ok(None);
        }

        let Some(fetched) = self.registry.fetch(id)? else {
            let mut unknown = self.unknown.lock();
            if unknown.len() >= MAX_UNKNOWN_IDS {
                unknown.clear();
            }
            unknown.insert(id, Instant::now());
            return Ok(None);
        };
        let schema = self.parse(&fetched);

        let known = &mut *self.known.write();
        if known.bytes + fetched.bytes() > MAX_CACHED_BYTES {
            let limit = MAX_CACHED_BYTES >> 20;
            let message = format!("the source has read more than {limit} MiB of schemas; restart the topology");
            return Err(RegistryError::setup(message));
        }
        // Another task may have fetched it meanwhile. Its codec is kept, because it has observed messages.
        let cached = known.schemas.entry(id).or_insert_with(|| {
            known.bytes += fetched.bytes();
            schema
        });
        Ok(Some(cached.clone()))
    }

    /// Parses a schema of any type. Keys and values often differ in type, and so can the messages of a topic.
    fn parse(&self, definition: &Definition) -> Schema {
        let format = match definition.kind.as_str() {
            "JSON" => return Schema::Json,
            // Kafka Connect's converter writes a null as the field's default.
            "PROTOBUF" if self.format.is_debezium() => {
                return Schema::Unusable("Debezium's events must be Avro or JSON, not Protobuf".to_owned());
            }
            "PROTOBUF" => Format::Protobuf,
            _ => Format::Avro,
        };

        let location = Location { format, file: None, message_type: None, registry: Some(self.registry.options()) };
        parse(location, definition).map_or_else(Schema::Unusable, Schema::Binary)
    }

    fn read<'a>(&self, message: &'a [u8], selection: &Selection) -> Result<Payload<'a>, String> {
        let Some((id, data)) = unframe(message) else {
            let reason = "the message does not start with a zero byte and a schema id; check `format`, and that the \
                          producer uses the schema registry";
            return if self.format.is_json() { Ok(Payload::Text(message)) } else { Err(reason.to_owned()) };
        };

        match self.get(id).ok_or_else(|| missing(id))? {
            Schema::Binary(codec) => match codec.read(data, true, selection) {
                Ok(tree) => Ok(Payload::Tree(tree, codec.avro_json())),
                Err(cause) => Err(format!("invalid {} for schema {id}: {cause}", codec.name())),
            },
            Schema::Json => Ok(Payload::Text(data)),
            Schema::Unusable(cause) => Err(unusable(id, &cause)),
        }
    }
}
