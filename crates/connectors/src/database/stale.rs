//! Decides which rows of a table count as stale.

use std::sync::atomic::AtomicBool;

use squall::{Column, DataType};
use squall_component::sink::CompleteResult;

/// A request to compare a table with a complete result, after the result's commit.
#[derive(Clone, Copy)]
pub(crate) struct Reconcile<'a> {
    pub result: &'a CompleteResult,
    /// Whether another sink may still be deleting rows that refer to the stale ones.
    pub may_wait: bool,
    /// Set after each step, so that a long comparison is not reported as a stalled one.
    pub has_progress: &'a AtomicBool,
}

/// Returns the input columns that make up the keys of a result.
pub(crate) fn key_columns(result: &CompleteResult, input: &[Column]) -> Vec<Column> {
    result.key.iter().map(|column| input[*column].clone()).collect()
}

/// Returns the key columns that limit a deletion. A row stays if its value in one of them precedes all of the result's,
/// because the target can have windows from before the input's start.
pub(crate) fn window_times<'a>(result: &CompleteResult, key: &'a [Column]) -> Vec<&'a Column> {
    if !result.has_windows {
        return Vec::new();
    }

    key.iter().filter(|column| column.data_type.base() == DataType::Timestamp).collect()
}
