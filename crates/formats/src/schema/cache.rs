//! Finds the schema of each message of a source.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use super::client::{Registry, SchemaId};
use super::codec::{Codec, unframe};
use super::options::{Location, NO_SCHEMA, RegistryError};
use super::parse::{parse, read_file};
use super::tree::{Selection, Tree};
use crate::{Format, FormatError};

/// The limit on the text of all cached schemas. None is evicted, because a queued message may still need it.
const MAX_CACHED_BYTES: usize = 64 << 20;
/// The registry is asked again about an unknown id after this long.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);
const MAX_UNKNOWN_IDS: usize = 1_024;

/// The schemas of one source, shared by its tasks in a process.
pub(crate) struct Schemas(Origin);

enum Origin {
    File(Format, Arc<dyn Codec>),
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
    /// Each schema, or the reason why it cannot be used.
    schemas: HashMap<SchemaId, Result<Arc<dyn Codec>, String>>,
    bytes: usize,
}

fn name(format: Format) -> &'static str {
    if format == Format::Protobuf { "Protobuf" } else { "Avro" }
}

impl Schemas {
    pub(super) fn new(location: Location<'_>) -> Result<Self, FormatError> {
        let format = location.format;
        Ok(Self(match (location.file, location.registry) {
            (Some(path), _) => Origin::File(format, read_file(location, path)?.0),
            (None, Some(options)) => {
                let (known, unknown) = Default::default();
                Origin::Registry(Box::new(Cache { format, registry: Registry::new(options)?, known, unknown }))
            }
            (None, None) => return Err(FormatError::new("format", NO_SCHEMA)),
        }))
    }

    /// Fetches the schema of `message`, unless it is cached or the message has no id.
    pub fn load(&self, message: &[u8]) -> Result<(), RegistryError> {
        match (&self.0, unframe(message)) {
            (Origin::Registry(cache), Some((id, _))) => cache.load(SchemaId(id)),
            _ => Ok(()),
        }
    }

    /// Decodes a message whose schema has been loaded. The error is the reason for rejecting it.
    pub fn read(&self, message: &[u8], selection: &Selection) -> Result<Tree, String> {
        match &self.0 {
            Origin::File(format, codec) => {
                codec.read(message, false, selection).map_err(|cause| format!("invalid {}: {cause}", name(*format)))
            }
            Origin::Registry(cache) => cache.read(message, selection),
        }
    }
}

impl Cache {
    fn load(&self, id: SchemaId) -> Result<(), RegistryError> {
        let unknown = || self.unknown.lock().unwrap_or_else(PoisonError::into_inner);
        let is_known = self.known.read().unwrap_or_else(PoisonError::into_inner).schemas.contains_key(&id);
        if is_known || unknown().get(&id).is_some_and(|since| since.elapsed() < UNKNOWN_FOR) {
            return Ok(());
        }
        let Some(fetched) = self.registry.fetch(id)? else {
            let mut unknown = unknown();
            if unknown.len() >= MAX_UNKNOWN_IDS {
                unknown.clear();
            }
            unknown.insert(id, Instant::now());
            return Ok(());
        };
        let location = Location { format: self.format, file: None, message_type: None, registry: None };
        let (schema, bytes) = (parse(location, &fetched), fetched.bytes());
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        if known.bytes + bytes > MAX_CACHED_BYTES {
            let limit = MAX_CACHED_BYTES >> 20;
            let message = format!("the source has read more than {limit} MiB of schemas; restart the topology");
            return Err(RegistryError { message, is_setup: true });
        }
        if known.schemas.insert(id, schema).is_none() {
            known.bytes += bytes;
        }
        Ok(())
    }

    fn read(&self, message: &[u8], selection: &Selection) -> Result<Tree, String> {
        let (id, data) = unframe(message).ok_or(
            "the message does not start with a zero byte and a schema id; check `format`, and that the producer uses \
             the schema registry",
        )?;
        let schema = self.known.read().unwrap_or_else(PoisonError::into_inner).schemas.get(&SchemaId(id)).cloned();
        match schema {
            Some(Ok(schema)) => schema
                .read(data, true, selection)
                .map_err(|cause| format!("invalid {} for schema {id}: {cause}", name(self.format))),
            Some(Err(cause)) => Err(format!("cannot use schema {id}: {cause}")),
            None => Err(format!("the registry has no schema {id}; check that the producer uses the same registry")),
        }
    }
}
