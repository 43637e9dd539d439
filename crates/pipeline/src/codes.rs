//! The error codes of pipeline files. Each has a page in `docs/errors/`.

use squall::Code;

/// A pipeline file has invalid syntax, keys or values.
pub const INVALID_FILE: Code = Code::new(9001);
/// A query is invalid.
pub const INVALID_SQL: Code = Code::new(9002);
/// `--state` cannot resume a stateful file whose checkpoints are off.
pub const STATE_NEEDS_CHECKPOINTS: Code = Code::new(9003);
/// A file cannot run on this cluster.
pub const NOT_FOR_CLUSTER: Code = Code::new(9004);
/// A run rejected rows that no sink received.
pub const ROWS_REJECTED: Code = Code::new(9005);
/// The fields of a sample cannot be inferred.
pub const UNUSABLE_SAMPLE: Code = Code::new(9006);
/// An ad hoc query names an input that it must not or cannot read.
pub const INPUT_NOT_QUERYABLE: Code = Code::new(9007);
/// An ad hoc query ended without a complete result.
pub const QUERY_INCOMPLETE: Code = Code::new(9008);
/// A result of another pipeline does not exist, or does not fit its reader.
pub const UNREADABLE_RESULT: Code = Code::new(9024);
