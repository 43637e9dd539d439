//! Decodes the messages of a keyed topic. Each row ends with its [`Change`].

use std::iter::once;

use squall::{Change, DataType, Timestamp, Value};
use squall_types::Message;

use super::json::Members;
use super::plan::Plan;
use super::{Decoder, KEPT_PREFIX, Output, field_error};
use crate::error::quote;
use crate::schema::{Payload, Selection, json_of};

/// Appends a change to each row, and replaces its key.
struct Changed<'a, O> {
    out: &'a mut O,
    key: Vec<(usize, Value)>,
    change: Value,
}

impl<O: Output> Output for Changed<'_, O> {
    fn row(&mut self, values: impl Iterator<Item = Value>) {
        let key = &self.key;
        let keyed = |(field, value)| key.iter().find(|it| it.0 == field).map_or(value, |it| it.1.clone());
        self.out.row(values.enumerate().map(keyed).chain(once(self.change.clone())));
    }

    fn skipped(&mut self, time: Option<Timestamp>) {
        self.out.skipped(time);
    }

    fn rejected(&mut self, record: &[u8], position: String, reason: Message) {
        self.out.rejected(record, position, reason);
    }
}

impl Decoder {
    /// Decodes a message of a keyed topic as an upsert, or as a deletion if it has no value. The key's fields come from
    /// the message's key.
    ///
    /// `out` receives exactly one call. In Debezium's formats, this is like [`message`](Self::message), and the key
    /// only identifies a MongoDB document that the event lacks.
    pub fn upsert(
        &mut self,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        extra: &[Value],
        position: impl Fn() -> String,
        out: &mut impl Output,
    ) {
        if self.plan.format.is_debezium() {
            return self.keyed_message(key, value.unwrap_or_default(), extra, position, out);
        }

        match (
            key.ok_or_else(|| Message::public("the message has no key")).and_then(|key| self.message_key(key)),
            value,
        ) {
            (Err(reason), _) => {
                let record = value.or(key).unwrap_or_default();
                let kept = if record.len() > self.plan.max_record_size { KEPT_PREFIX } else { usize::MAX };
                out.rejected(&record[..record.len().min(kept)], position(), reason);
            }
            (Ok(key), None) => self.null_message(extra, &mut Changed { out, key, change: Change::Delete.into() }),
            (Ok(key), Some(value)) => {
                self.message(value, extra, position, &mut Changed { out, key, change: Change::Upsert.into() });
            }
        }
    }

    /// Returns the key's fields with their values.
    fn message_key(&self, key: &[u8]) -> Result<Vec<(usize, Value)>, Message> {
        let plan = &*self.plan;
        let fields = plan.key.as_deref().unwrap_or_default();
        match fields {
            [] => return Ok(Vec::new()),
            [field] if plan.has_binary_key() && !plan.is_framed_key(key) && key.len() <= plan.max_record_size => {
                return Ok(vec![(*field, Value::Bytes(key.into()))]);
            }
            _ => {}
        }

        let text = &plan.key_json(key)?;
        let members = Members::parse(text).ok();
        let convert = |&field: &usize| -> Result<(usize, Value), Message> {
            let (converter, mut names) = (&plan.converters[field], once(&plan.names[field]).chain(&plan.paths[field]));
            let get = if converter.ignores_case { Members::get_any_case } else { Members::get };
            let value = match members.as_ref().map(|members| names.find_map(|name| get(members, name))) {
                Some(Some(json)) => converter.json(json, true),
                None if fields.len() == 1 && serde_json::from_str::<String>(text).is_ok() => {
                    converter.json(text.trim(), true)
                }
                None if fields.len() == 1 => converter.text(text),
                _ => Ok(Value::Null),
            };
            match value.map_err(|reason| field_error(plan, field, &format!("in the message's key, {reason}")))? {
                Value::Null => Err(field_error(plan, field, &format!("the message's key {} lacks it", quote(text)))),
                value => Ok((field, value)),
            }
        };
        fields.iter().map(convert).collect()
    }
}

impl Plan {
    /// Returns `true` if the key is one declared field of bytes.
    pub(super) fn has_binary_key(&self) -> bool {
        matches!(self.key.as_deref(), Some([field]) if self.converters[*field].data_type == DataType::Bytes)
    }

    /// Returns `true` if a message's key is decoded with a schema from the registry.
    pub(super) fn is_framed_key(&self, key: &[u8]) -> bool {
        let is_decoded = self.key.as_ref().is_some_and(|fields| !fields.is_empty());
        let has_id = key.first() == Some(&0) || (key.first() == Some(&1) && !self.has_binary_key());
        self.has_registry && is_decoded && has_id
    }

    /// Returns a message's key as JSON or as text, without its schema.
    pub(super) fn key_json(&self, key: &[u8]) -> Result<String, String> {
        let payload = match &self.schemas {
            _ if key.len() > self.max_record_size => return Err(self.too_large()),
            Some(schemas) if self.is_framed_key(key) => {
                schemas.read(key, &Selection::ALL).map_err(|reason| format!("cannot read the key: {reason}"))?
            }
            // A binary integer also starts with zeros, so only an object or a string is taken for framed JSON.
            _ if matches!(json_of(key).first(), Some(b'{' | b'"')) => Payload::Text(json_of(key)),
            _ => Payload::Text(key),
        };
        let decoded = match payload {
            Payload::Tree(tree, _) => tree.to_json(),
            Payload::Text(text) => String::from_utf8(text.to_vec())
                .map_err(|_| "the key is not text; use a `key_column` of bytes as `key`".to_owned())?,
        };

        let wrapper = Members::parse(&decoded).ok().filter(Members::is_wrapper);
        let unwrapped = wrapper.and_then(|wrapper| wrapper.get("payload")).map(str::to_owned);
        Ok(unwrapped.unwrap_or(decoded))
    }
}
