//! The `changes` bolt, which turns a change log into rows that only append.
//!
//! A row's version is the time at which the bolt gets it, or the previous version of its key group plus one if that is
//! higher. The stored version keeps a key's versions rising when its task moves to a machine with a slower clock. The time
//! keeps them rising when the state is lost, as in a reset or a new pipeline, where checkpoint numbers start again.
//!
//! A replay gives other versions. That is safe because the sinks after the bolt write only rows of durable checkpoints,
//! and a repeated commit reads its rows from the checkpoint.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{
    BoltContext, Collector, Column, DataType, Declarer, OnError, Result, Timestamp, Tuple, Value, ValueState,
};
use squall_sql::StreamSchema;
use squall_sql::physical::layout_version;

use super::Delivery;
use crate::builtin::{self, Builtin};
use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};
use crate::values::WithLast;

const VERSIONS: &str = "versions";

/// Emits each change of an updating result as an ordinary row, with its operation and a version.
///
/// In Rust, its input is the output of [`Delivery::Log`] with the same key, and each sink after it needs
/// [`DEFER_SETTING`](squall::DEFER_SETTING).
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[schemars(
    description = "Emits each change of an updating result as an ordinary row, with its operation and a version."
)]
#[non_exhaustive]
pub struct ChangesOptions {
    /// The columns that identify a row of the input. Defaults to the input's own key, if it has one.
    #[serde(default)]
    pub key: Vec<String>,
    /// The name of the added column that is `c`, `u` or `d`. Defaults to `"op"`.
    pub op_column: Option<String>,
    /// The name of the added column that rises with each change of a key. Defaults to `"version"`.
    pub version_column: Option<String>,
}

impl ChangesOptions {
    /// Returns the columns of the result, followed by the operation and the version.
    fn output(&self, result: &[Column]) -> Result<Vec<Column>, OperatorError> {
        let added = [
            ("op_column", self.op_column.as_deref().unwrap_or("op"), DataType::Text),
            ("version_column", self.version_column.as_deref().unwrap_or("version"), DataType::Int),
        ];

        let mut columns = result.to_vec();
        for (option, name, data_type) in added {
            if columns.iter().any(|column| column.name == name) {
                let message =
                    format!("the output would have two columns named `{name}`; set `{option}` to another name");
                return Err(OperatorError::new(option, message));
            }
            columns.push(Column::new(name, data_type));
        }
        Ok(columns)
    }

    /// Returns the columns by which the log is grouped. A row without a key is identified by all of its columns.
    fn key(&self, input: &OperatorInput<'_>, result: &[Column]) -> Result<Vec<usize>, OperatorError> {
        if self.key.is_empty() {
            return Ok(input.schema.update_key.clone().unwrap_or_else(|| (0..result.len()).collect()));
        }

        let schema = StreamSchema::new(result.to_vec());
        OperatorInput { schema: &schema, ..*input }.key(&self.key)
    }
}

impl OperatorOptions for ChangesOptions {
    const TYPE: &'static str = "changes";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let Some(result) = input.schema.columns.strip_suffix(Delivery::Log.columns().as_slice()) else {
            let message = "the input only appends rows, so it has no changes; remove this bolt, and read its input";
            return Err(OperatorError::new("input", message));
        };
        let key = self.key(input, result)?;
        let output = self.output(result)?;

        // Another key would move rows to key groups that do not know their versions.
        let key_columns = key.iter().map(|at| format!("{}:{}", result[*at].name, result[*at].data_type.base()));
        let layout = format!("changes by {}", Vec::from_iter(key_columns).join(", "));

        let names = |columns: &[Column]| Vec::from_iter(columns.iter().map(|column| column.name.clone()));
        let fields = names(&output);
        Ok(Operator {
            input: names(&input.schema.columns),
            is_single_task: key.is_empty(),
            key,
            output: StreamSchema::new(output),
            drops_late_rows: false,
            is_blocking: false,
            can_spread: false,
            state_version: Some(layout_version(&layout)),
            add_bolt: Arc::new(move |builder, id, on_error| {
                builtin::add::<ChangesBolt>(builder, id, (fields.clone(), on_error))
            }),
        })
    }
}

/// Returns the version of a change that follows the version `previous`.
///
/// Microseconds stay below 2⁵³ until the year 2255, so a reader that parses JSON numbers as floats gets them exactly.
fn next_version(previous: i64, now: Timestamp) -> i64 {
    now.micros().max(previous + 1)
}

struct ChangesBolt {
    /// The number of input fields that are copied: the result's columns and the operation.
    copied: usize,
    /// The latest version of each key group. One for each key would have to outlive its row for ever.
    versions: ValueState<i64>,
    /// The time of the first row since the last flush, which saves a clock read per row.
    now: Option<Timestamp>,
}

impl Builtin for ChangesBolt {
    type Spec = (Vec<String>, OnError);

    fn declare((fields, on_error): &Self::Spec, streams: &mut Declarer) {
        streams.stream("default", fields).rejected(*on_error).value_state::<i64>(VERSIONS);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self { copied: spec.0.len() - 1, versions: context.value_state(VERSIONS)?.compact(), now: None })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let now = *self.now.get_or_insert_with(|| out.now());
        let group = [Value::Int(out.key_group().get().into())];

        let latest = self.versions.get_or_insert_with(out, &group, || 0)?;
        *latest = next_version(*latest, now);

        let version = Value::Int(*latest);
        out.emit(WithLast(&tuple.values()[..self.copied], version));
        Ok(())
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        self.now = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_rises_when_the_clock_stands_still_or_goes_back() {
        let versions = [100, 100, 40, 500].into_iter().scan(0, |latest, now| {
            *latest = next_version(*latest, Timestamp::from_micros(now));
            Some(*latest)
        });
        assert_eq!(Vec::from_iter(versions), [100, 101, 102, 500]);
    }
}
