//! The parts of exactly-once commits that the Kafka and PostgreSQL sinks share.
//!
//! A checkpoint holds the staged rows. A commit writes them in one transaction with a *marker*, which records the
//! checkpoint's number in the target. A repeated commit finds the marker and writes nothing.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use squall::{Column, CommitId, SinkError, Value};

use crate::OUTPUT_AHEAD;

/// The default of the option `exactly_once`.
pub(crate) fn enabled() -> bool {
    true
}

/// The marker that a commit must set.
#[derive(Clone, Debug)]
pub(crate) struct Marker {
    /// The name of the sink task that staged the rows. It is the same in every generation.
    pub writer: String,
    pub checkpoint: i64,
}

impl Marker {
    pub(crate) fn new(id: &CommitId) -> Self {
        Self {
            writer: format!("squall-{}-{}-{}", id.lineage(), id.component(), id.task_index()),
            checkpoint: i64::try_from(id.checkpoint()).unwrap_or(i64::MAX),
        }
    }

    /// Returns `true` if the marker that `target` holds shows that this commit is done.
    ///
    /// A later checkpoint cannot begin before this commit ends. If the marker is ahead, either this task has been
    /// replaced, or the checkpoint store has lost checkpoints. The task must stop in both cases.
    pub(crate) fn is_committed(&self, stored: Option<i64>, target: &str) -> Result<bool, SinkError> {
        match stored.map(|stored| (stored.cmp(&self.checkpoint), stored)) {
            None | Some((Ordering::Less, _)) => Ok(false),
            Some((Ordering::Equal, _)) => Ok(true),
            Some((Ordering::Greater, stored)) => Err(SinkError::fatal(format!(
                "{target} has the output of checkpoint {stored} from `{}`, but this task is at checkpoint {}, so it \
                 would write rows twice; see `squall explain {OUTPUT_AHEAD}`",
                self.writer, self.checkpoint
            ))),
        }
    }
}

/// A batch of rows.
#[derive(Serialize, Deserialize)]
pub(crate) struct StagedRows {
    columns: Vec<String>,
    values: Vec<Value>,
}

impl StagedRows {
    pub(crate) fn new(input: &[Column], values: Vec<Value>) -> Self {
        Self { columns: input.iter().map(|column| column.name.clone()).collect(), values }
    }

    /// Returns the values of the rows, one row after another.
    ///
    /// Another version of the topology may have staged them, so columns are matched by name. A new column is null.
    pub(crate) fn values(&self, input: &[Column]) -> Cow<'_, [Value]> {
        if self.columns.iter().eq(input.iter().map(|column| &column.name)) {
            return Cow::Borrowed(&self.values);
        }
        let places: Vec<_> = input.iter().map(|it| self.columns.iter().position(|name| *name == it.name)).collect();
        let mut values = Vec::new();
        for row in self.values.chunks_exact(self.columns.len().max(1)) {
            values.extend(places.iter().map(|place| place.map_or(Value::Null, |place| row[place].clone())));
        }
        Cow::Owned(values)
    }
}

#[cfg(test)]
mod tests {
    use squall::DataType;

    use super::*;

    #[test]
    fn rows_from_another_version_are_matched_by_column_name() {
        let columns = |names: [&str; 2]| names.map(|name| Column::new(name, DataType::Int));
        let staged = StagedRows::new(&columns(["a", "b"]), [1, 2, 3, 4].map(Value::Int).into());
        assert_eq!(*staged.values(&columns(["b", "c"])), [Value::Int(2), Value::Null, Value::Int(4), Value::Null]);
    }
}
