//! Turns a row into the destination and the payload of a message.

use squall::{Column, Value};
use squall_formats::{EncodeOptions, Encoder, Format};

use crate::columns::find_column;
use crate::connector::OptionError;

/// Returns the indices of the columns that `option` names.
pub(crate) fn find_columns(option: &str, names: &[String], input: &[Column]) -> Result<Vec<usize>, OptionError> {
    names.iter().map(|name| find_column(option, name, input, &[])).collect()
}

/// Encodes some of a row's columns.
#[derive(Clone)]
pub(crate) struct Payload {
    /// `None` for the whole row.
    columns: Option<Vec<usize>>,
    encoder: Encoder,
}

impl Payload {
    /// Encodes the columns of the option `value`, or all if it is empty.
    pub(crate) fn new(options: &EncodeOptions, value: &[String], input: &[Column]) -> Result<Self, OptionError> {
        if input.is_empty() {
            return Err(OptionError::new("input", "the input has no columns"));
        }
        let columns = Some(find_columns("value", value, input)?).filter(|columns| !columns.is_empty());
        let selected = match &columns {
            Some(columns) => columns.iter().map(|&column| input[column].clone()).collect(),
            None => input.to_vec(),
        };
        let encoder = Encoder::new(options, &selected).map_err(|error| OptionError::new(error.key, error.message))?;
        Ok(Self { columns, encoder })
    }

    /// Writes one column as plain text or bytes.
    pub(crate) fn plain(column: &Column, input: &[Column]) -> Result<Self, OptionError> {
        Self::new(&EncodeOptions::new(Format::Bytes), std::slice::from_ref(&column.name), input)
    }

    /// Appends a row to `out`, or returns the reason to reject it.
    pub(crate) fn write(&self, row: &[Value], out: &mut Vec<u8>) -> Result<(), String> {
        let written = match self.columns.as_deref() {
            None => self.encoder.row(row, out),
            Some(&[column]) => self.encoder.row(&row[column..=column], out),
            Some(columns) => self.encoder.row(&columns.iter().map(|&it| row[it].clone()).collect::<Vec<_>>(), out),
        };
        written.map_err(|error| error.to_string())
    }
}

/// A topic, subject or key that consists of a fixed name and the values of the option `key`.
#[derive(Clone)]
pub(crate) struct Destination {
    name: String,
    separator: u8,
    /// The name, index and encoder of each key column.
    parts: Vec<(String, usize, Payload)>,
}

impl Destination {
    pub(crate) fn new(name: &str, separator: u8, key: &[String], input: &[Column]) -> Result<Self, OptionError> {
        let part = |index: usize| Ok((input[index].name.clone(), index, Payload::plain(&input[index], input)?));
        let parts = find_columns("key", key, input)?.into_iter().map(part).collect::<Result<_, OptionError>>()?;
        Ok(Self { name: name.to_owned(), separator, parts })
    }

    /// Replaces `out` with the destination of a row, or returns the reason to reject it.
    ///
    /// `check` gets each key value, its text and whether it is the last, and returns the rule that it breaks.
    pub(crate) fn write(
        &self,
        row: &[Value],
        out: &mut Vec<u8>,
        check: impl Fn(&Value, &[u8], bool) -> Option<&'static str>,
    ) -> Result<(), String> {
        out.clear();
        out.extend_from_slice(self.name.as_bytes());
        for (number, (name, index, part)) in (1..).zip(&self.parts) {
            out.push(self.separator);
            let (start, value) = (out.len(), &row[*index]);
            part.write(row, out)?;
            let is_last = number == self.parts.len();
            if let Some(rule) = value.is_null().then_some("be null").or_else(|| check(value, &out[start..], is_last)) {
                return Err(format!("the key column `{name}` must not {rule}"));
            }
        }
        Ok(())
    }
}
