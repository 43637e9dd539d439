//! Reads the schema id of a message, and caches schemas by id.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use super::client::{Registry, SchemaId};
use super::datum::WriterSchema;
use super::{RegistryError, SchemaRegistryOptions};
use crate::FormatError;

/// The limit on the text of all cached schemas. None is evicted, because a queued message may still need it.
const MAX_CACHED_BYTES: usize = 64 << 20;
/// The registry is asked again about an unknown id after this long.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);
const MAX_UNKNOWN_IDS: usize = 1_024;

/// The schemas of one source, shared by its tasks in a process.
pub(crate) struct Schemas {
    registry: Registry,
    known: RwLock<Known>,
    /// The ids that the registry did not have, and when it said so.
    unknown: Mutex<HashMap<SchemaId, Instant>>,
}

#[derive(Default)]
struct Known {
    /// Each schema, or the reason why it cannot be used.
    schemas: HashMap<SchemaId, Result<Arc<WriterSchema>, String>>,
    bytes: usize,
}

/// Splits a message into its schema id and its data.
fn unframe(message: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, data) = message.strip_prefix(&[0])?.split_first_chunk()?;
    Some((SchemaId(u32::from_be_bytes(*id)), data))
}

impl Schemas {
    pub(super) fn new(options: &SchemaRegistryOptions) -> Result<Self, FormatError> {
        Ok(Self { registry: Registry::new(options)?, known: RwLock::default(), unknown: Mutex::default() })
    }

    /// Fetches the schema of `message`, unless it is cached or the message has no id.
    pub fn load(&self, message: &[u8]) -> Result<(), RegistryError> {
        let Some((id, _)) = unframe(message) else { return Ok(()) };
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
        let (schema, bytes) = (WriterSchema::parse(&fetched).map(Arc::new), fetched.bytes());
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

    /// Converts a message whose schema has been loaded. The error is the reason for rejecting it.
    pub fn to_json(&self, message: &[u8]) -> Result<String, String> {
        let (id, data) = unframe(message).ok_or(
            "the message does not start with a zero byte and a schema id; check `format`, and that the producer uses \
             the schema registry",
        )?;
        let schema = self.known.read().unwrap_or_else(PoisonError::into_inner).schemas.get(&id).cloned();
        match schema {
            Some(Ok(schema)) => schema.to_json(data).map_err(|cause| format!("invalid Avro for schema {id}: {cause}")),
            Some(Err(cause)) => Err(format!("cannot use schema {id}: {cause}")),
            None => Err(format!("the registry has no schema {id}; check that the producer uses the same registry")),
        }
    }
}
