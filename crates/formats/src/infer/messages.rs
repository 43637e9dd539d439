//! Infers fields from the messages of a broker.

use std::collections::BTreeSet;
use std::io::Cursor;

use squall::Column;

use super::column::merge_members;
use super::head::Head;
use super::hints::Hints;
use super::sample::Sample;
use super::survey::Survey;
use crate::read::layout::MAX_HEAD;
use crate::schema::{self, MessageType, Payload, Schemas, Selection, json_of};
use crate::{DecodeOptions, Fields, Format, ReadError, SchemaRegistryOptions};

/// The values of some messages, which can be read again.
pub trait Messages {
    /// Returns the next value, or `None` from the end on.
    fn next_value(&mut self) -> Option<Vec<u8>>;

    /// Goes back to the first message.
    fn rewind(&mut self);
}

/// Infers the options of a source of messages. With a `registry`, they can also be Avro or Protobuf.
///
/// # Errors
/// Fails if the registry cannot be used, if the messages are not text, or if there are neither messages nor types.
pub fn infer_messages(
    messages: &mut dyn Messages,
    name: &str,
    registry: Option<&SchemaRegistryOptions>,
    hints: &Hints,
) -> Result<Sample, ReadError> {
    let schemas = schema::open(&DecodeOptions::new(Format::Json, Fields::new()), registry, true)?;
    let hints = Hints { header: Some(false), ..hints.clone() };
    let mut lines = Lines {
        messages,
        name,
        schemas,
        seen: BTreeSet::new(),
        columns: Vec::new(),
        has_text: false,
        has_skipped: false,
    };

    // The values decide only if some messages have no schema. Usually the first message shows that.
    let mut by_values = lines.survey(&hints)?;
    if lines.has_text && lines.has_skipped {
        lines.messages.rewind();
        by_values = lines.survey(&hints)?;
    }
    if lines.has_text || lines.columns.is_empty() {
        return Ok(by_values);
    }

    let mut sample = Survey::of_schema(Sample::of_record(Format::Json, &lines.columns), &hints).sample()?;
    sample.disorder = by_values.disorder;
    Ok(sample)
}

/// Turns messages into lines of text, and collects the fields of their schemas.
struct Lines<'a> {
    messages: &'a mut dyn Messages,
    name: &'a str,
    schemas: Option<Schemas>,
    seen: BTreeSet<MessageType>,
    columns: Vec<Column>,
    /// Whether a message of a registry's topic has no binary schema.
    has_text: bool,
    /// Whether a message was left out, because its schema seemed to be enough.
    has_skipped: bool,
}

impl Lines<'_> {
    fn error(&self, reason: String) -> ReadError {
        ReadError::Content { position: self.name.to_owned(), reason }
    }

    /// Infers fields from the values of the messages.
    fn survey(&mut self, hints: &Hints) -> Result<Sample, ReadError> {
        // The head is read whole, because it shows the order of times.
        let mut survey = match self.next_lines(false)? {
            lines if !lines.is_empty() => Survey::of_head(Head::of_messages(lines, self.name), hints)?,
            _ if hints.types.is_empty() => {
                return Err(self.error("there are no messages to infer the fields from".to_owned()));
            }
            _ => Survey::of_schema(Sample::empty(Format::Json), hints),
        };

        loop {
            let lines = self.next_lines(true)?;
            if lines.is_empty() || !survey.needs_records() {
                return survey.sample();
            }
            survey.read(Cursor::new(lines), self.name, &|_| true)?;
        }
    }

    fn next_lines(&mut self, may_skip: bool) -> Result<Vec<u8>, ReadError> {
        let mut lines = Vec::new();
        while lines.len() < MAX_HEAD
            && let Some(message) = self.messages.next_value()
        {
            let Some(text) = self.text_of(&message, may_skip)? else { continue };
            lines.extend(text.trim_ascii().iter().map(|&it| if matches!(it, b'\n' | b'\r') { b' ' } else { it }));
            lines.push(b'\n');
        }
        Ok(lines)
    }

    /// Returns the text of a message, unless it is skipped.
    fn text_of(&mut self, message: &[u8], may_skip: bool) -> Result<Option<Vec<u8>>, ReadError> {
        let Some(schemas) = &self.schemas else {
            let text = json_of(message);
            if text.len() < message.len() && !text.starts_with(b"{") {
                return Err(self.error("the messages start with a schema id; set `schema_registry.url`".to_owned()));
            }
            return Ok(Some(text.to_vec()));
        };

        schemas.load(std::iter::once(message), true).map_err(|error| self.error(error.to_string()))?;
        let message_type = schemas.type_of(message);
        let is_known = message_type.as_ref().is_some_and(|it| self.seen.contains(it));
        if may_skip && is_known && !self.has_text && !self.columns.is_empty() {
            self.has_skipped = true;
            return Ok(None);
        }

        Ok(Some(match schemas.read(message, &Selection::ALL) {
            Ok(Payload::Text(text)) => {
                self.has_text = true;
                text.to_vec()
            }
            Ok(Payload::Tree(tree, _)) => {
                if !is_known {
                    merge_members(&mut self.columns, &schemas.columns(message));
                    self.seen.extend(message_type);
                }
                tree.to_json().into_bytes()
            }
            // The source rejects the message.
            Err(_) => Vec::new(),
        }))
    }
}
