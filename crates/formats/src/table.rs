//! Reads a whole file into memory.

use std::fs::File;
use std::path::Path;

use squall::{Timestamp, Value};

use crate::{DecodeOptions, Decoder, Output, Pushdown, ReadError, Reader, Step};

/// Reads all rows of a file into memory.
///
/// # Errors
/// Fails if the options are invalid, the file cannot be read, or any record is bad.
pub fn read_all(path: &Path, options: &DecodeOptions) -> Result<Vec<Vec<Value>>, ReadError> {
    let mut table = Table::new(usize::MAX);
    read_into(path, Decoder::new(&options.for_path(path), &Pushdown::default())?, &mut table)?;
    Ok(table.rows)
}

/// Rows that are collected in memory, up to the first bad record.
#[derive(Debug)]
pub struct Table {
    /// The rows so far.
    pub rows: Vec<Vec<Value>>,
    free_bytes: Option<usize>,
    error: Option<ReadError>,
}

impl Table {
    /// Creates a table whose rows may take about this much memory.
    pub fn new(max_bytes: usize) -> Self {
        Self { rows: Vec::new(), free_bytes: Some(max_bytes), error: None }
    }

    /// Checks the records of the file `name` so far.
    ///
    /// # Errors
    /// Fails if one was bad, or if they take too much memory.
    pub fn check(&mut self, name: &str) -> Result<(), ReadError> {
        if self.free_bytes.is_none() {
            return Err(ReadError::Content { position: name.to_owned(), reason: "the table is too large".to_owned() });
        }
        self.error.take().map_or(Ok(()), Err)
    }
}

impl Output for Table {
    fn row(&mut self, values: impl Iterator<Item = Value>) {
        let row = Vec::from_iter(values);
        let bytes = size_of_val(&row) + size_of_val(&*row) + row.iter().map(Value::heap_bytes).sum::<usize>();

        self.free_bytes = self.free_bytes.and_then(|free| free.checked_sub(bytes));
        self.rows.push(row);
    }

    fn skipped(&mut self, _: Option<Timestamp>) {}

    fn rejected(&mut self, _: &[u8], position: String, reason: squall_types::Message) {
        self.error.get_or_insert(ReadError::Content { position, reason: reason.into_text() });
    }
}

/// Adds the rows of a file to a table.
///
/// # Errors
/// Fails if the file cannot be read, or as [`Table::check`] does.
pub fn read_into(path: &Path, mut decoder: Decoder, table: &mut Table) -> Result<(), ReadError> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| ReadError::Io { name: name.clone(), error })?;
    let mut reader = Reader::new(file, &name, &decoder);
    while let Step::Chunk(chunk) = reader.next(false)? {
        decoder.chunk(&chunk, table);
        table.check(&name)?;
    }
    decoder.input_warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    decoder.warnings().iter().for_each(|warning| tracing::warn!("{name}: {warning}"));
    Ok(())
}
