//! The streams, tables, parameters and functions that a query can use.

use std::collections::BTreeMap;

use squall_types::Column;

use crate::Environment;

/// The columns of a stream, and their roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamSchema {
    /// The columns, in the order of the stream's fields.
    pub columns: Vec<Column>,
    /// The timestamp column that the stream's watermark refers to.
    pub event_time: Option<usize>,
    /// The column that `proctime()` returns. If its name starts with `squall.`, `*` leaves it out.
    pub arrival_time: Option<usize>,
    /// The key columns, if each row replaces the previous row with the same key.
    pub update_key: Option<Vec<usize>>,
    /// For window results: the columns that identify the window, each with the microseconds from it to `window_time`.
    pub(super) window: Vec<(usize, i64)>,
}

impl StreamSchema {
    /// Creates the schema of an append-only stream without event time.
    pub fn new(columns: Vec<Column>) -> Self {
        Self { columns, ..Self::default() }
    }

    /// Sets the event time column by position.
    #[must_use]
    pub fn with_event_time(mut self, column: usize) -> Self {
        self.event_time = Some(column);
        self
    }
}

/// The names that a query can refer to.
#[derive(Clone, Default)]
pub struct Catalog {
    /// The streams. The name `a` is a component's default stream, and `a.b` is its stream `b`.
    pub streams: BTreeMap<String, StreamSchema>,
    /// The tables that streams can be joined with.
    pub tables: BTreeMap<String, Vec<Column>>,
    /// The parameters and user-defined functions.
    pub env: Environment,
}
