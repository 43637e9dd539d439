//! Infers fields from the messages of a broker.

use std::collections::BTreeSet;
use std::io::Cursor;

use super::column::merge_members;
use super::head::Head;
use super::hints::Hints;
use super::sample::Sample;
use super::survey::Survey;
use crate::read::layout::MAX_HEAD;
use crate::schema::{self, Payload, Selection, json_of};
use crate::{DecodeOptions, Fields, Format, ReadError, SchemaRegistryOptions};

/// Infers the options of a source of messages. With a `registry`, they can also be Avro or Protobuf.
///
/// # Errors
/// Fails if the registry cannot be used, if the messages are not text, or if there are neither messages nor types.
pub fn infer_messages(
    messages: impl Iterator<Item = Vec<u8>>,
    name: &str,
    registry: Option<&SchemaRegistryOptions>,
    hints: &Hints,
) -> Result<Sample, ReadError> {
    let fail = |reason: String| ReadError::Content { position: name.to_owned(), reason };
    let schemas = schema::open(&DecodeOptions::new(Format::Json, Fields::new()), registry, true)?;

    let mut seen = BTreeSet::new();
    let mut columns = Vec::new();
    let mut has_text = false;
    let mut text_of = |message: &[u8]| {
        let Some(schemas) = &schemas else {
            let text = json_of(message);
            if text.len() < message.len() && !text.starts_with(b"{") {
                return Err(fail("the messages start with a schema id; set `schema_registry.url`".to_owned()));
            }
            return Ok(text.to_vec());
        };

        schemas.load(std::iter::once(message), true).map_err(|error| fail(error.to_string()))?;
        Ok(match schemas.read(message, &Selection::ALL) {
            Ok(Payload::Text(text)) => {
                has_text = true;
                text.to_vec()
            }
            Ok(Payload::Tree(tree, _)) => {
                merge_members(&mut columns, &schemas.new_columns(message, &mut seen).unwrap_or_default());
                tree.to_json().into_bytes()
            }
            // The source rejects the message.
            Err(_) => Vec::new(),
        })
    };

    let mut messages = messages.fuse();
    let mut next_lines = || -> Result<Vec<u8>, ReadError> {
        let mut lines = Vec::new();
        while lines.len() < MAX_HEAD
            && let Some(message) = messages.next()
        {
            let text = text_of(&message)?;
            lines.extend(text.trim_ascii().iter().map(|&it| if matches!(it, b'\n' | b'\r') { b' ' } else { it }));
            lines.push(b'\n');
        }
        Ok(lines)
    };

    let hints = Hints { header: Some(false), ..hints.clone() };
    let mut survey = match next_lines()? {
        lines if !lines.is_empty() => Survey::of_head(Head::of_messages(lines, name), &hints)?,
        _ if hints.types.is_empty() => return Err(fail("there are no messages to infer the fields from".to_owned())),
        _ => Survey::of_schema(Sample::empty(Format::Json), &hints),
    };
    loop {
        let lines = next_lines()?;
        if lines.is_empty() || !survey.needs_records() {
            break;
        }
        survey.read(Cursor::new(lines), name, &|_| true)?;
    }

    // The values decide only if some messages have no schema.
    let by_values = survey.sample()?;
    if has_text || columns.is_empty() {
        return Ok(by_values);
    }

    let mut sample = Survey::of_schema(Sample::of_record(Format::Json, &columns), &hints).sample()?;
    sample.disorder = by_values.disorder;
    Ok(sample)
}
