//! The options and the limits of a lookup table that is read from a database.

use std::time::Duration;

use squall::Value;
use squall_formats::{Field, Fields};

use crate::connector::OptionError;

/// The limit on the time of one load.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
const MAX_BYTES: usize = 256 << 20;

/// A server's rule for a name. The error has the cause and the next step.
type NameCheck = fn(&str) -> Result<(), String>;

/// The options that select a table's rows.
pub(crate) struct Selection<'a> {
    pub table: Option<&'a str>,
    pub query: Option<&'a str>,
    pub fields: &'a Fields,
}

impl Selection<'_> {
    /// Returns every invalid option.
    pub(crate) fn check(&self, check_table: NameCheck, check_column: NameCheck) -> Vec<OptionError> {
        let mut errors = Vec::new();
        match (self.table, self.query) {
            (Some(table), None) => errors.extend(check_table(table).err().map(|it| OptionError::new("table", it))),
            (None, Some(_)) => {}
            _ => errors.push(OptionError::new("table", "set either `table` or `query`")),
        }

        if self.fields.is_empty() {
            errors.push(OptionError::new("fields", "declare at least one field, such as { id = \"int\" }"));
        }
        for (name, field) in self.fields.iter() {
            errors.extend(check_column(name).err().map(|error| OptionError::new("fields", error)));
            if *field != Field::new(field.kind) {
                let message = format!("the field `{name}` can only have a type; rename or convert it in `query`");
                errors.push(OptionError::new("fields", message));
            }
        }
        errors
    }

    /// Returns a statement that selects `values` from the rows, whose alias is `source`.
    pub(crate) fn select(&self, values: &[String], quote_table: fn(&str) -> String) -> String {
        let source = match self.table {
            Some(table) => quote_table(table),
            // The line break ends any comment on the query's last line.
            None => format!("({}\n)", self.query.unwrap_or_default().trim_end().trim_end_matches(';')),
        };
        format!("SELECT {} FROM {source} AS source", values.join(", "))
    }
}

/// The rows of a load so far.
#[derive(Default)]
pub(crate) struct Loaded {
    pub rows: Vec<Vec<Value>>,
    bytes: usize,
}

impl Loaded {
    /// Adds a row, unless the rows would take too much memory.
    pub(crate) fn push(&mut self, row: Vec<Value>) -> Result<(), String> {
        self.bytes += size_of_val(&row) + row.iter().map(|it| size_of::<Value>() + it.heap_bytes()).sum::<usize>();
        if self.bytes > MAX_BYTES {
            return Err(format!("the rows take more than {} MiB; select fewer with `query`", MAX_BYTES >> 20));
        }

        self.rows.push(row);
        Ok(())
    }
}

/// Runs a load on a runtime of its own.
pub(crate) fn block_on<T>(load: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start a runtime: {error}"))?.block_on(load)
}

/// Awaits the rows from `server` for at most [`TIMEOUT`].
pub(crate) async fn read_in_time<T>(server: &str, read: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let rows = tokio::time::timeout(TIMEOUT, read).await;
    rows.unwrap_or_else(|_| Err(format!("no result within {} s", TIMEOUT.as_secs())))
        .map_err(|cause| format!("cannot load the table from {server}: {cause}"))
}
