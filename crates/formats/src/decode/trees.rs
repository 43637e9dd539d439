//! Converts Avro and Protobuf messages to the declared fields.

use squall::{DataType, Value};

use super::coverage::Tally;
use super::local_time::Order;
use super::plan::Plan;
use super::typed::has_type;
use super::{Decoded, Decoder, Output, emit, field_error, names_in};
use crate::convert::Converter;
use crate::schema::{Payload, Schemas, Selection, Tree};

impl Decoder {
    /// Decodes a message whose schema is in a file or a registry.
    pub(super) fn schema_message(&mut self, key: Option<&[u8]>, message: &[u8], out: &mut impl Output) -> Decoded {
        let plan = &*self.plan;
        let Some(schemas) = &plan.schemas else { return self.text_message(key, message, out) };
        let row = Row {
            plan,
            schemas,
            values: &mut self.row,
            order: &mut self.order,
            tally: &mut self.tally,
            all_fields_seen: &mut self.all_fields_seen,
        };

        // An invalid message is read again below, for the reason.
        if !plan.format.is_debezium()
            && let Some(projection) = self.projections.read(plan, schemas, message)
        {
            return row.decode(|field| projection.values(field), message, out);
        }

        match schemas.read(message, &plan.selection)? {
            Payload::Text(text) => self.text_message(key, text, out),
            Payload::Tree(event, schema) if plan.format.is_debezium() => {
                self.debezium(&event.to_json(), schema.as_deref(), key, out)
            }
            Payload::Tree(record, _) => {
                if !matches!(record, Tree::Record(_)) && plan.selection.needs_record() {
                    let reason =
                        "the message is not a record; to read it as one value, set the field's `path` to \"$\"";
                    return Err(reason.into());
                }
                row.decode(|field| plan.split_paths[field].iter().filter_map(|path| record.get(path)), message, out)
            }
        }
    }
}

/// The parts of a decoder that build a row.
struct Row<'a> {
    plan: &'a Plan,
    schemas: &'a Schemas,
    values: &'a mut [Value],
    order: &'a mut Order,
    tally: &'a mut Tally,
    all_fields_seen: &'a mut bool,
}

impl Row<'_> {
    /// Emits the row of a message. `found` returns the values at those paths of a field that the message has.
    fn decode<'t, I>(self, found: impl Fn(usize) -> I, message: &[u8], out: &mut impl Output) -> Decoded
    where
        I: Iterator<Item = &'t Tree>,
    {
        let plan = self.plan;
        let has = |field: usize| found(field).next().is_some();
        if plan.presence.watched().all(has) {
            self.tally.add_complete();
        } else {
            self.tally.add_partial(plan.names.len(), has);
        }

        if !*self.all_fields_seen {
            // Suggestions come from the fields that were not selected.
            let names = || match self.schemas.read(message, &Selection::ALL) {
                Ok(Payload::Tree(whole, _)) => names_in(&whole.to_json()),
                _ => Vec::new(),
            };
            *self.all_fields_seen = plan.presence.observe(has, names);
        }

        let find = |field: usize| found(field).find(|value| !value.is_null());
        for &field in &plan.skipped_text {
            if let Some(nested) = find(field).filter(|value| value.is_nested()) {
                convert(nested, &plan.converters[field]).map_err(|reason| field_error(plan, field, &reason))?;
            }
        }

        emit(plan, self.values, self.order, out, |field, converter| {
            find(field).map_or(Ok(Value::Null), |value| convert(value, converter))
        })
    }
}

/// Keeps a value that has the field's type, and converts any other as if it had been read from JSON.
///
/// Unlike for a typed file, bytes and text convert to each other as base64, a `json` field does not parse text, and
/// `null_values` and `format` apply to every type.
fn convert(tree: &Tree, converter: &Converter) -> Result<Value, String> {
    let is_plain = converter.null_values.is_empty() && converter.format.is_none();

    match (tree, converter.data_type) {
        (Tree::Scalar(value), _) if is_plain && has_type(value, converter) => Ok(value.clone()),
        (Tree::Scalar(Value::Str(text)), DataType::Json) => Ok(Value::Str(text.clone())),
        (Tree::Scalar(Value::Str(text)), _) => converter.text(text),
        (Tree::Instant(time), DataType::Timestamp) | (Tree::Date(time), DataType::Date) if is_plain => {
            Ok(Value::Timestamp(*time))
        }
        (Tree::Decimal(number, _), DataType::Numeric) => Ok((*number).into()),
        (Tree::Decimal(number, _), DataType::Decimal { precision, scale }) if number.fits(precision, scale) => {
            Ok((*number).into())
        }
        (Tree::Number(digits), _) => converter.json(digits, false),
        // A list of `json` values is converted as a whole, so that its memory is limited.
        (Tree::List(items), list) if list.item().is_some_and(|item| item != DataType::Json) => {
            let converter = Converter { data_type: list.item().unwrap_or(list), ..converter.clone() };
            let items = items.iter().enumerate().map(|(index, item)| {
                convert(item, &converter).map_err(|reason| format!("item {}: {reason}", index + 1))
            });
            items.collect::<Result<_, _>>().map(Value::List)
        }
        _ => converter.json(&tree.to_json(), true),
    }
}
