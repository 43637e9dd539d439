//! Decodes a kept record again, under the current options of its source.

use squall::{RecordBatch, Value};
use squall_component::source::Redecoder;
use squall_types::rejected::{Content, Entry, FileOrigin, Origin, Undecoded};
use squall_types::strip_bom;
use squall_types::topology::Fields;

use super::csv::Header;
use super::{Decoded, Decoder, Output};

impl Decoder {
    /// Returns the function with which a source that uses this decoder resends its kept records.
    pub fn redecoder(&self) -> Redecoder {
        let plan = self.plan.clone();
        Redecoder::new(move |entry, fields| Self::with_plan(plan.clone()).decode_kept(entry, fields))
    }

    /// Returns the record's row with the source's `fields`, or its rejection. Fails if it cannot be tried.
    fn decode_kept(&mut self, entry: &Entry, fields: &[String]) -> Result<RecordBatch, String> {
        let Content::Undecoded(record) = &entry.content else {
            return Err("it is not a record of a source".to_owned());
        };
        let extras = extras(record, fields.get(self.width() - self.plan.precomputed_width()..).unwrap_or_default())?;
        let mut batch = RecordBatch::new(fields.len());

        match &record.origin {
            Origin::Message => {
                #[cfg(any(feature = "avro", feature = "protobuf"))]
                self.prepare(std::iter::once((None, Some(record.bytes.as_slice()))))
                    .map_err(|error| error.to_string())?;
                self.message(&record.bytes, &extras, || entry.position.clone(), &mut batch);
            }
            Origin::File(file) => {
                self.set_extra(&extras);
                if let Err(reason) = self.kept_line(&record.bytes, file, &mut batch) {
                    Output::rejected(&mut batch, &record.bytes, entry.position.clone(), reason);
                }
            }
        }

        // A record that is rejected again must stay complete.
        let data = extras.len().saturating_sub(self.plan.precomputed_width());
        batch.set_rejected_origin(record.origin.clone(), &extras[..data]);
        if let Some(key) = &record.key {
            batch.set_rejected_key(key);
        }
        Ok(batch)
    }

    /// Decodes a record of a file.
    fn kept_line(&mut self, bytes: &[u8], file: &FileOrigin, out: &mut RecordBatch) -> Decoded {
        // A reader converts a file to UTF-8, so other bytes are from before the source had an `encoding`.
        let encoding = self.plan.encoding.filter(|_| str::from_utf8(bytes).is_err()).unwrap_or(encoding_rs::UTF_8);
        let Some(text) = encoding.decode_without_bom_handling_and_without_replacement(bytes) else {
            return Err(self.bad_encoding());
        };

        for (field, value) in self.folder_values(&file.name)? {
            self.row[field] = value;
        }

        let header = file.header.as_ref().map(|header| {
            let mut dialect = self.plan.quoting.with_delimiter(header.delimiter);
            dialect.padded = header.is_padded;
            Header::new(dialect, "", &header.names, &self.plan.paths)
        });
        if let Some(header) = &header {
            self.plan.presence.check_columns(&header.names, &header.columns)?;
        }
        self.record(strip_bom(&text), header.as_ref(), out)
    }
}

/// Returns the values of the fields that follow the decoded ones.
fn extras(record: &Undecoded, fields: &[String]) -> Result<Vec<Value>, String> {
    let mut values = Vec::new();
    for field in fields {
        match record.extras.iter().find(|(name, _)| name == field) {
            // The source's reader computes these itself.
            _ if field.starts_with(Fields::PRECOMPUTED) => values.push(Value::Null),
            Some((_, value)) => values.push(value.clone()),
            None => return Err(format!("it was kept without the column `{field}`; rebuild")),
        }
    }
    Ok(values)
}
