//! The parts of exactly-once commits that the sinks for Kafka and databases share.
//!
//! A checkpoint holds the staged rows. A commit writes them in one transaction with a *marker*, which records the
//! checkpoint's number in the target. A repeated commit finds the marker and writes nothing.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall::{Column, CommitId, DataType, ProblemKind, SinkError, Value};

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
            ))
            .with_kind(ProblemKind::Refused)),
        }
    }
}

/// A batch of rows.
#[derive(Serialize, Deserialize)]
pub(crate) struct StagedRows {
    columns: Vec<String>,
    values: Arc<Vec<Value>>,
}

/// Rows that were staged with other columns than the sink's input has now.
#[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "only databases write them as they are"))]
pub(crate) struct EarlierRows<'a> {
    /// The staged columns that are still in the input, or that hold a value.
    pub columns: Vec<Column>,
    /// For each of `columns`, the input column that has taken its place under another name.
    pub renamed: Vec<Option<&'a Column>>,
    pub values: Vec<Value>,
}

impl StagedRows {
    pub(crate) fn new(input: &[Column], values: Vec<Value>) -> Self {
        Self { columns: input.iter().map(|column| column.name.clone()).collect(), values: Arc::new(values) }
    }

    #[cfg(any(feature = "mysql", feature = "postgres"))]
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    fn has_columns(&self, input: &[Column]) -> bool {
        self.columns.iter().eq(input.iter().map(|column| &column.name))
    }

    fn rows(&self) -> std::slice::ChunksExact<'_, Value> {
        self.values.chunks_exact(self.columns.len().max(1))
    }

    /// Returns, for each staged column, the index of the input column that continues it.
    ///
    /// Names are matched first. If the number of columns is the same, a new name at the position of an old one
    /// is a renamed column.
    fn successors(&self, input: &[Column]) -> Vec<Option<usize>> {
        let is_new = |index: &usize| input.len() == self.columns.len() && !self.columns.contains(&input[*index].name);
        let successor = |(index, name): (usize, &String)| {
            input.iter().position(|it| it.name == *name).or(Some(index).filter(is_new))
        };
        self.columns.iter().enumerate().map(successor).collect()
    }

    /// Returns the values in the order of `input`, one row after another.
    ///
    /// Another version of the topology may have staged them. A renamed column keeps its values, and a new one is null.
    pub(crate) fn values(&self, input: &[Column]) -> Cow<'_, [Value]> {
        if self.has_columns(input) {
            return Cow::Borrowed(&self.values);
        }
        let successors = self.successors(input);
        let places: Vec<_> =
            (0..input.len()).map(|index| successors.iter().position(|it| *it == Some(index))).collect();
        let mut values = Vec::new();
        for row in self.rows() {
            values.extend(places.iter().map(|place| place.map_or(Value::Null, |place| row[place].clone())));
        }
        Cow::Owned(values)
    }

    /// Like [`values`](Self::values), for another thread.
    #[cfg(feature = "kafka")]
    pub(crate) fn shared_values(&self, input: &[Column]) -> Arc<Vec<Value>> {
        if self.has_columns(input) { self.values.clone() } else { Arc::new(self.values(input).into_owned()) }
    }

    /// Like [`values`](Self::values), but appends the staged columns that `input` lacks and that hold a value. Returns
    /// `None` if there are none.
    #[cfg(feature = "kafka")]
    pub(crate) fn with_removed(&self, input: &[Column]) -> Option<(Vec<Column>, Vec<Value>)> {
        let removed = self.successors(input).into_iter().enumerate().filter(|(_, successor)| successor.is_none());
        let typed = |(index, _): (usize, _)| Some((index, common_type(self.rows().map(|row| &row[index]))?));
        let removed: Vec<_> = removed.filter_map(typed).collect();
        removed.first()?;
        let more = removed.iter().map(|(index, data_type)| Column::new(self.columns[*index].clone(), *data_type));
        let mut values = Vec::new();
        for (current, staged) in self.values(input).chunks(input.len()).zip(self.rows()) {
            values.extend(current.iter().chain(removed.iter().map(|(index, _)| &staged[*index])).cloned());
        }
        Some((input.iter().cloned().chain(more).collect(), values))
    }

    /// Returns the rows with their own columns, or `None` if those are the columns of `input`.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "only databases write them as they are"))]
    pub(crate) fn of_earlier_version<'a>(&self, input: &'a [Column]) -> Option<EarlierRows<'a>> {
        if self.has_columns(input) {
            return None;
        }
        let (mut kept, mut columns, mut renamed) = (Vec::new(), Vec::new(), Vec::new());
        for (index, (name, successor)) in self.columns.iter().zip(self.successors(input)).enumerate() {
            let successor = successor.map(|successor| &input[successor]);
            let found = common_type(self.rows().map(|row| &row[index]));
            // Only the declared type can tell JSON from text, a date from a timestamp, or a list from JSON.
            let holds = |it: DataType| match found {
                Some(DataType::Numeric) => it.is_decimal(),
                Some(DataType::Json) => it.item().is_some(),
                found => found.is_none_or(|found| found == it.base()),
            };
            let declared = successor.map(|it| it.data_type).filter(|it| it.base() == DataType::Json || holds(*it));
            if let Some(data_type) = declared.or(found) {
                kept.push(index);
                columns.push(Column::new(name.clone(), data_type));
                renamed.push(successor.filter(|it| it.name != *name));
            }
        }
        let values = self.rows().flat_map(|row| kept.iter().map(|index| row[*index].clone())).collect();
        (!kept.is_empty()).then_some(EarlierRows { columns, renamed, values })
    }
}

/// Returns the type that holds all values, or `None` if they are all null. Checkpoints do not store the types.
fn common_type<'a>(values: impl Iterator<Item = &'a Value>) -> Option<DataType> {
    let types = values.filter(|value| !value.is_null()).map(|value| match value {
        Value::Bool(_) => DataType::Bool,
        Value::Int(_) => DataType::Int,
        Value::Float(_) => DataType::Float,
        Value::Str(_) => DataType::Text,
        Value::Bytes(_) if value.as_f64().is_some() => DataType::Numeric,
        Value::Bytes(_) => DataType::Bytes,
        Value::Timestamp(_) => DataType::Timestamp,
        _ => DataType::Json,
    });
    types.reduce(|all, next| match (all, next) {
        _ if all == next => all,
        (DataType::Float, DataType::Numeric) | (DataType::Numeric, DataType::Float) => DataType::Numeric,
        _ => DataType::Json,
    })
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
        assert_eq!(*staged.values(&columns(["a", "renamed"])), [1, 2, 3, 4].map(Value::Int));
    }
}
