//! Collects rows into batches, and emits them with the model's outputs.

use std::sync::Arc;

use squall::metrics::Counter;
use squall::{BoltContext, Collector, Declarer, OnError, Result, StreamHandle, Token, Tuple, Value};
use squall_sql::{Expr, StreamSchema};

use super::OnnxOptions;
use super::model::Model;
use crate::builtin::{self, Builtin};
use crate::expression::check_output;
use crate::learning::{compile_number, number};
use crate::operator::{Operator, OperatorError, OperatorInput};
use crate::values::Values;

const DEFAULT_BATCH_SIZE: usize = 256;
const MAX_BATCH_SIZE: usize = 4_096;
const MAX_FEATURES: usize = 4_096;

pub(super) fn plan(options: &OnnxOptions, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
    let (require, key) = (OperatorError::require, input.key(&[])?);
    let batch_size = options.batch_size.unwrap_or(DEFAULT_BATCH_SIZE);
    require((1..=MAX_BATCH_SIZE).contains(&batch_size), "batch_size", "`batch_size` must be from 1 to 4096")?;
    require((1..=MAX_FEATURES).contains(&options.features.len()), "features", "list 1 to 4096 features")?;
    require(!options.outputs.is_empty(), "outputs", "list a column to add, such as { risk = \"probabilities[1]\" }")?;
    let compile = |(index, sql): (usize, &String)| compile_number(input, &format!("features.{index}"), sql);
    let features = options.features.iter().enumerate().map(compile).collect::<Result<Vec<_>, _>>()?;
    let model = Model::load(options)?;
    let mut output = input.schema.clone();
    output.columns.extend(model.columns());
    check_output("outputs", &output.columns)?;
    let names = |schema: &StreamSchema| schema.columns.iter().map(|it| it.name.clone()).collect::<Vec<_>>();
    let batch_size = batch_size.min(model.max_rows());
    let plan = Arc::new(Plan { input: names(input.schema), output: names(&output), features, model, batch_size });
    Ok(Operator {
        input: plan.input.clone(),
        key,
        output,
        is_single_task: false,
        drops_late_rows: false,
        is_blocking: false,
        can_spread: true,
        state_version: None,
        add_bolt: Arc::new(move |builder, id, on_error| {
            builtin::add::<OnnxBolt>(builder, id, (Arc::clone(&plan), on_error))
        }),
    })
}

struct Plan {
    input: Vec<String>,
    output: Vec<String>,
    features: Vec<Expr>,
    model: Model,
    batch_size: usize,
}

/// The rows that wait for the model. Incomplete rows wait too, which keeps the order.
#[derive(Default)]
struct Batch {
    rows: Vec<Waiting>,
    /// The output rows, one after another. The added columns are null so far.
    values: Vec<Value>,
    /// The features of the complete rows.
    features: Vec<f64>,
}

struct Waiting {
    /// Delays the row's ack until its result is emitted.
    token: Token,
    is_complete: bool,
    /// The reason why the model failed on the row.
    error: Option<String>,
}

struct OnnxBolt {
    plan: Arc<Plan>,
    on_error: OnError,
    incomplete: Counter,
    batch: Batch,
}

/// Returns `true` if a feature is NULL or NaN. One that is too large is not missing, so it must not be imputed.
fn is_missing(feature: &Expr, row: &[Value]) -> bool {
    feature.eval_ref(row).is_ok_and(|value| value.is_null() || value.as_f64().is_some_and(f64::is_nan))
}

impl Batch {
    /// Appends a row's features. Returns `false`, and appends none, if one of them is unusable.
    fn push_features(&mut self, plan: &Plan, row: &[Value]) -> Result<bool, String> {
        let start = self.features.len();
        let pushed = plan.features.iter().enumerate().try_for_each(|(index, feature)| {
            if let Some(value) = number(feature, row)?.filter(|it| plan.model.accepts(*it)) {
                self.features.push(value);
            } else if plan.model.imputes(index) && is_missing(feature, row) {
                self.features.push(f64::NAN);
            }
            Ok(())
        });
        let is_complete = self.features.len() == start + plan.features.len();
        if !is_complete {
            self.features.truncate(start);
        }
        pushed.map(|()| is_complete)
    }

    /// Fills in the added columns of the complete rows.
    fn score(&mut self, plan: &Plan) {
        if self.features.is_empty() {
            return;
        }
        let fill = |values: &mut [Value], columns: &mut [Vec<Value>], row: usize| {
            for (value, column) in values[plan.input.len()..].iter_mut().zip(columns) {
                *value = std::mem::take(&mut column[row]);
            }
        };
        let rows = self.rows.iter_mut().zip(self.values.chunks_mut(plan.output.len()));
        let rows = rows.filter(|(row, _)| row.is_complete);
        if let Ok(mut columns) = plan.model.run(&self.features) {
            return rows.enumerate().for_each(|(index, (_, values))| fill(values, &mut columns, index));
        }
        // Scoring each row alone finds the ones at fault.
        for ((row, values), features) in rows.zip(self.features.chunks(plan.features.len())) {
            match plan.model.run(features) {
                Ok(mut columns) => fill(values, &mut columns, 0),
                Err(reason) => row.error = Some(reason),
            }
        }
    }
}

impl Builtin for OnnxBolt {
    type Spec = (Arc<Plan>, OnError);

    fn declare((plan, on_error): &Self::Spec, streams: &mut Declarer) {
        streams.stream("default", &plan.output).rejected(*on_error);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let (plan, on_error) = Self::Spec::clone(spec);
        Ok(Self { plan, on_error, incomplete: context.counter("incomplete"), batch: Batch::default() })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (plan, batch, row) = (&*self.plan, &mut self.batch, tuple.values());
        let is_complete = match batch.push_features(plan, row) {
            Ok(is_complete) => is_complete,
            Err(reason) => {
                out.reject(reason);
                return Ok(());
            }
        };
        if !is_complete {
            self.incomplete.increment();
        }
        batch.rows.push(Waiting { token: out.keep(), is_complete, error: None });
        batch.values.extend_from_slice(row);
        batch.values.resize(batch.rows.len() * plan.output.len(), Value::Null);
        if batch.rows.len() < plan.batch_size { Ok(()) } else { self.flush(out) }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let (plan, batch) = (&*self.plan, &mut self.batch);
        batch.score(plan);
        // Under this policy a rejection can discard the call's output, so no row of the batch may be acked.
        let fails = self.on_error == OnError::Fail && batch.rows.iter().any(|row| row.error.is_some());
        for (row, values) in batch.rows.drain(..).zip(batch.values.chunks_mut(plan.output.len())) {
            match &row.error {
                Some(reason) => out.reject_row(&plan.input, &values[..plan.input.len()], reason),
                None if fails => {}
                None => {
                    out.emit_kept(StreamHandle::DEFAULT, &row.token, Values(values.iter_mut().map(std::mem::take)));
                }
            }
            if fails { row.token.fail() } else { row.token.ack() }
        }
        batch.values.clear();
        batch.features.clear();
        Ok(())
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}
