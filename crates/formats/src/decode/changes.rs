//! Decodes the records of a source that follows a table. Each row ends with its [`Change`].

use std::iter::once;

use squall::{Change, DataType, Timestamp, Value};

use super::debezium::{self, Encoding, Members};
use super::{Decoded, Decoder, KEPT_PREFIX, Output, field_error};
use crate::error::quote;
use crate::schema::Selection;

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

    fn rejected(&mut self, record: &[u8], position: String, reason: String) {
        self.out.rejected(record, position, reason);
    }
}

impl Decoder {
    /// Decodes a message of a keyed topic as an upsert, or as a deletion if it has no value. The key's fields come from
    /// the message's key.
    ///
    /// `out` receives exactly one call. With a registry, pass the key to [`load_schema`](Self::load_schema) too.
    pub fn upsert(
        &mut self,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        extra: &[Value],
        position: impl Fn() -> String,
        out: &mut impl Output,
    ) {
        match (key.ok_or_else(|| "the message has no key".to_owned()).and_then(|key| self.message_key(key)), value) {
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
    fn message_key(&self, key: &[u8]) -> Result<Vec<(usize, Value)>, String> {
        let plan = &*self.plan;
        let fields = plan.key.as_deref().unwrap_or_default();
        let schemas = plan.schemas.as_ref().filter(|_| plan.has_registry && key.first() == Some(&0));
        let decoded = match (fields, schemas) {
            ([], _) => return Ok(Vec::new()),
            _ if key.len() > plan.max_record_size => return Err(plan.too_large()),
            ([field], None) if plan.converters[*field].data_type == DataType::Bytes => {
                return Ok(vec![(*field, Value::Bytes(key.into()))]);
            }
            (_, Some(schemas)) => {
                let tree = schemas.read(key, &Selection::ALL);
                tree.map_err(|reason| format!("cannot read the key: {reason}"))?.to_json()
            }
            (_, None) => String::from_utf8(key.to_vec())
                .map_err(|_| "the key is not text; use a `key_column` of bytes as `key`".to_owned())?,
        };
        let wrapper = Members::parse(&decoded).ok().filter(Members::is_wrapper);
        let text = wrapper.and_then(|wrapper| wrapper.get("payload")).unwrap_or(&decoded);
        let members = Members::parse(text).ok();
        let convert = |&field: &usize| -> Result<(usize, Value), String> {
            let (converter, mut names) = (&plan.converters[field], once(&plan.names[field]).chain(&plan.paths[field]));
            let value = match members.as_ref().map(|members| names.find_map(|name| members.get(name))) {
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

    /// Decodes a change event. An update of the key gives two rows.
    pub(super) fn debezium(&mut self, text: &str, out: &mut impl Output) -> Decoded {
        let is_tombstone = matches!(text.trim(), "" | "null");
        let (mut event, mut schema) = ((!is_tombstone).then(|| Members::parse(text)).transpose()?, "");
        if let Some(wrapper) = event.take_if(|event| event.is_wrapper()) {
            schema = wrapper.get("schema").unwrap_or_default();
            event = wrapper.get("payload").map(Members::parse).transpose()?;
        }
        let Some(event) = event.filter(|event| event.get("op") != Some("\"m\"")) else {
            // Tombstones and a database's own messages change no row.
            out.skipped(None);
            return Ok(());
        };
        if self.encodings.1.is_empty() || self.encodings.0 != schema {
            self.encodings = (schema.to_owned(), debezium::encodings(schema, &self.plan.paths));
        }
        let (before, after) = (event.get("before"), event.get("after"));
        let mut changes = Vec::with_capacity(2);
        match event.get("op").map(|op| op.trim_matches('"')) {
            Some("c" | "r" | "u") => {
                let (row, change) = self.image(after.ok_or("the event has no `after`")?, false)?;
                let key = self.plan.key.clone().unwrap_or_default();
                // Without the whole old row, `before` is absent or holds only the table's own key.
                let old = before.and_then(|before| self.image(before, true).ok());
                changes.extend(old.filter(|(old, _)| key.iter().any(|&field| old[field] != row[field])));
                changes.push((row, change));
            }
            Some("d") => changes.push(self.image(before.ok_or("the deletion has no `before`")?, true)?),
            Some("t") => changes.push((vec![Value::Null; self.plan.names.len()], Change::Truncate)),
            Some(other) => return Err(format!("the event has the unknown `op` {}", quote(other))),
            None => return Err("the record has no `op`, so it is not a change event; check `format`".to_owned()),
        }
        let extra = &self.row[self.plan.names.len()..];
        for (row, change) in changes {
            out.row(row.into_iter().chain(extra.iter().cloned()).chain(once(change.into())));
        }
        Ok(())
    }

    /// Converts the `after` of an upsert, or the key in the `before` of a deletion.
    fn image(&mut self, json: &str, is_deleted: bool) -> Result<(Vec<Value>, Change), String> {
        let plan = &*self.plan;
        plan.tree.scan(json, &mut self.slots)?;
        let slots = &self.slots;
        if !self.all_fields_seen && !is_deleted {
            let has = |field: usize| plan.slots[field].iter().any(|&slot| !slots[slot].is_empty());
            let names = || Members::parse(json).into_iter().flat_map(|it| it.0).map(|(name, _)| name).collect();
            self.all_fields_seen = plan.presence.observe(has, names);
        }
        let (mut row, mut unchanged) = (vec![Value::Null; plan.names.len()], Vec::new());
        for (field, converter) in plan.converters.iter().enumerate() {
            let is_key = plan.key.as_ref().is_some_and(|key| key.contains(&field));
            let mut values = plan.slots[field].iter().filter_map(|&slot| json.get(slots[slot].clone()));
            let encoding = self.encodings.1.get(field).copied().unwrap_or(Encoding::Unknown);
            let converted = match values.find(|value| !matches!(*value, "" | "null")) {
                _ if is_deleted && !is_key => continue,
                Some(value) if debezium::is_unavailable(value) && !is_key => {
                    unchanged.push(field);
                    continue;
                }
                Some(value) if !debezium::is_unavailable(value) => debezium::convert(value, encoding, converter),
                _ => Ok(Value::Null),
            };
            row[field] = match converted.map_err(|reason| field_error(plan, field, &reason))? {
                Value::Null if is_key => {
                    return Err(field_error(plan, field, "it is in `key`, but the event lacks it"));
                }
                Value::Null if converter.required => return Err(field_error(plan, field, "a value is required")),
                value => value,
            };
        }
        let change = match (is_deleted, unchanged.is_empty()) {
            (true, _) => Change::Delete,
            (false, true) => Change::Upsert,
            (false, false) => Change::Partial { unchanged, invalid: Vec::new() },
        };
        Ok((row, change))
    }
}
