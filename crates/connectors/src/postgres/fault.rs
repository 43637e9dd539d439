//! Finds the cause of a write that the server has refused.

use tokio_postgres::error::DbError;

use crate::database::held::Cause;

/// Classifies an error. `is_written` tells whether the sink supplies a column.
pub(super) fn cause(error: &DbError, is_written: impl Fn(&str) -> bool) -> Cause {
    // Unlike the message, the name of the server's routine is not translated.
    match (error.code().code(), error.routine().unwrap_or_default()) {
        // A sequence is exhausted, or the server has stopped writes to prevent wraparound.
        ("2200H", _) | ("54000", "GetNewTransactionId" | "GetNewMultiXactId") => Cause::Target,
        ("42501", "ExecWithCheckOptions") => Cause::Policy,
        ("22P02", "enum_in") => Cause::NoLabel,
        ("23514", "ExecFindPartition") => Cause::NoPartition,
        // The sink's values are parsed from text, so this narrowing cast is in a default or a trigger.
        ("22003", "int84" | "int82") => Cause::Computed,
        ("23502", _) if error.column().is_some_and(|column| !is_written(column)) => Cause::Computed,
        ("22001" | "22003" | "23502", _) => Cause::Narrow,
        // 21000: two keys that only the server considers equal. 22: a bad value. 23: a constraint. 44: a view's
        // check. 54: a value that is too large. P0001: an exception that a trigger raised.
        (code, _) if ["21000", "22", "23", "44", "54", "P0001"].iter().any(|it| code.starts_with(it)) => Cause::Row,
        _ => Cause::Target,
    }
}
