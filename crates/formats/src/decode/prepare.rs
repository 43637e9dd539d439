//! Checks, before records are queued for decoding, that none would be rejected for a cause outside itself.

use squall_types::strip_bom_bytes;

use super::{Decoder, field_error};
use crate::schema::json_of;
use crate::{Chunk, Format, RegistryError};

impl Decoder {
    /// Fetches the schemas of consecutive messages for all clones, and settles the values that can be read in several
    /// ways. Each message is a key and a value. Call this before the messages are decoded.
    ///
    /// This can block for 10 seconds, so do not call it on the [`pool`](crate::pool) or in an async task.
    ///
    /// # Errors
    /// Fails if the registry cannot be used, or a message cannot be read until the registry or the options change.
    /// The messages are not bad records: hold them, and call this again until it succeeds.
    pub fn prepare<'a>(
        &self,
        messages: impl Iterator<Item = (Option<&'a [u8]>, Option<&'a [u8]>)> + Clone,
    ) -> Result<(), RegistryError> {
        let plan = &*self.plan;
        let fits = |bytes: &&[u8]| bytes.len() <= plan.max_record_size;
        let values = messages.clone().filter_map(|(_, value)| value).filter(fits);

        if let Some(schemas) = &plan.schemas {
            let keys = messages.filter_map(|(key, _)| key).filter(|key| fits(key) && plan.is_framed_key(key));
            // A binary key may only look as if it had a schema id.
            schemas.load(keys, plan.holds && !plan.has_binary_key())?;
            schemas.load(values.clone(), plan.holds)?;
        }
        self.survey(values.map(json_of))
    }

    /// Like [`prepare`](Self::prepare), for the records of a file. This does not block.
    ///
    /// # Errors
    /// Fails if a record cannot be read until the options change.
    pub fn prepare_chunk(&self, chunk: &Chunk) -> Result<(), RegistryError> {
        let records = chunk.records.iter().map(|record| &chunk.data()[record.range.clone()]);
        let surveyed = self.survey(records.map(strip_bom_bytes));
        surveyed.map_err(|error| RegistryError::setup(format!("{}: {error}", chunk.name)))
    }

    /// Like [`prepare`](Self::prepare), for the value of one message.
    ///
    /// # Errors
    /// Fails as `prepare` does.
    pub fn load_schema(&self, message: &[u8]) -> Result<(), RegistryError> {
        self.prepare(std::iter::once((None, Some(message))))
    }

    /// Returns `false` if [`prepare`](Self::prepare) has nothing to do.
    pub fn needs_preparing(&self) -> bool {
        self.plan.has_registry || self.has_doubtful_decimals()
    }

    fn has_doubtful_decimals(&self) -> bool {
        self.plan.format == Format::DebeziumJson && self.plan.decimals.is_in_doubt()
    }

    fn survey<'a>(&self, events: impl Iterator<Item = &'a [u8]>) -> Result<(), RegistryError> {
        if !self.has_doubtful_decimals() {
            return Ok(());
        }

        let plan = &*self.plan;
        let events = events.filter_map(|event| simdutf8::basic::from_utf8(event).ok());
        match plan.decimals.survey(events, &plan.converters) {
            Err((field, cause)) if plan.holds => {
                Err(RegistryError::setup(field_error(plan, field, &cause).into_text()))
            }
            _ => Ok(()),
        }
    }
}
