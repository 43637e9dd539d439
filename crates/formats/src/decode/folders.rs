//! Reads fields from the names of folders, such as `year=2026`.

use squall::Value;
use squall_types::Message;

use super::{Decoder, field_error};

/// The values with which Hive and Flink name the folder of null.
const NULL: [&str; 2] = ["__HIVE_DEFAULT_PARTITION__", "__DEFAULT_PARTITION__"];

/// Returns the keys and values in the folders of a file's path. A null value is empty.
pub(crate) fn pairs(path: &str) -> impl Iterator<Item = (&str, String)> {
    let folders = path.rsplit_once('/').map_or("", |(folders, _)| folders);
    let pairs = folders.split('/').filter_map(|folder| folder.split_once('=')).filter(|(key, _)| !key.is_empty());
    let decode = |value| percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned();
    pairs.map(move |(key, value)| (key, if NULL.contains(&value) { String::new() } else { decode(value) }))
}

impl Decoder {
    /// Returns the index and the value of each used field that has the option `folder`, for the file at `path`.
    ///
    /// # Errors
    /// Returns the reason if a value does not fit its field.
    pub fn folder_values(&self, path: &str) -> Result<Vec<(usize, Value)>, Message> {
        let read = |(field, key): &(usize, String)| {
            let converter = &self.plan.converters[*field];
            let text = pairs(path).filter(|(own, _)| own == key).last().filter(|(_, text)| !text.is_empty());
            let value = match text {
                Some((_, text)) => converter.text(&text),
                None if converter.required => Err(format!("a value is required, but no folder is named `{key}=VALUE`")),
                None => Ok(Value::Null),
            };
            value.map(|value| (*field, value)).map_err(|reason| field_error(&self.plan, *field, &reason))
        };
        self.plan.folders.iter().map(read).collect()
    }
}
