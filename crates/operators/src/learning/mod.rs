//! Operators that learn from the stream. Each scores a row with its key's model, and then trains the model on it.

mod anomaly;
mod half_space;
mod regression;
mod z_score;

use std::time::Duration;

pub use anomaly::{AnomalyMethod, AnomalyOptions};
pub use regression::{LearnModel, LearnOptions};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall::{Column, DataType, Value};
use squall_sql::Expr;

use crate::events::positive_micros;
use crate::expression::{Rows, check_output};
use crate::operator::{Operator, OperatorError, OperatorInput};
use crate::ordered::{self, Logic, Step};

const MAX_FEATURES: usize = 256;
/// The largest usable magnitude. Sums of squares of such values cannot overflow.
const MAX_MAGNITUDE: f64 = 1e100;

/// An online learning algorithm.
trait Model: Send + Sync + 'static {
    /// The learned parameters of one key.
    type State: Default + Serialize + DeserializeOwned + Send + 'static;

    /// Scores the features, then trains on them. All inputs are finite. An error must leave the state unchanged.
    fn step(&self, state: &mut Self::State, features: &[f64], label: Option<f64>) -> Result<Option<f64>, String>;
}

/// The options that all learning operators have.
struct Common<'a> {
    key: &'a [String],
    features: &'a [String],
    label: Option<&'a str>,
    output: &'a str,
    ttl: Option<Duration>,
}

impl Common<'_> {
    /// Compiles an operator that appends the model's score to each row. `layout` describes the model's state.
    fn plan<M: Model>(&self, input: &OperatorInput<'_>, model: M, layout: &str) -> Result<Operator, OperatorError> {
        let key = input.key(self.key)?;
        let is_valid = (1..=MAX_FEATURES).contains(&self.features.len());
        OperatorError::require(is_valid, "features", "list 1 to 256 features")?;
        let number = |option: &str, sql: &str| compile_number(input, option, sql);
        let features = self.features.iter().enumerate().map(|(index, sql)| number(&format!("features.{index}"), sql));
        let scorer = Scorer {
            model,
            features: features.collect::<Result<_, _>>()?,
            label: self.label.map(|sql| number("label", sql)).transpose()?,
            ttl: self.ttl.map(|ttl| positive_micros("ttl", ttl)).transpose()?,
        };
        let mut output = input.schema.clone();
        output.columns.push(Column::new(self.output, DataType::Float));
        check_output("output", &output.columns)?;
        Ok(ordered::operator(
            scorer,
            input,
            key,
            output,
            &format!("{layout} of {:?} for {:?}", self.features, self.label),
        ))
    }
}

struct Scorer<M> {
    model: M,
    features: Vec<Expr>,
    label: Option<Expr>,
    ttl: Option<i64>,
}

#[derive(Default, Serialize, Deserialize)]
struct State<S> {
    /// The time of the key's last row. `None` until the model has seen one.
    last: Option<i64>,
    model: S,
}

/// Compiles an expression for [`number`].
pub(crate) fn compile_number(input: &OperatorInput<'_>, option: &str, sql: &str) -> Result<Expr, OperatorError> {
    let expr = Rows { input, rows: &[] }.compile(option, sql, None)?;
    let is_number = matches!(expr.data_type().base(), DataType::Bool | DataType::Int | DataType::Float);
    let message = format!("expected a number or a boolean, found {}; cast it or compare it", expr.data_type());
    OperatorError::require(is_number, option, &message).map(|()| expr)
}

/// Returns the expression's value, or `None` if it is NULL, NaN or too large.
#[inline]
pub(crate) fn number(expr: &Expr, row: &[Value]) -> Result<Option<f64>, String> {
    match expr.as_column().and_then(|column| row.get(column)) {
        Some(value) => Ok(usable(value)),
        None => expr.eval_ref(row).map(|value| usable(&value)).map_err(|error| error.to_string()),
    }
}

#[inline]
fn usable(value: &Value) -> Option<f64> {
    let number = match *value {
        Value::Bool(truth) => Some(f64::from(truth)),
        _ => value.as_f64(),
    };
    number.filter(|number| number.abs() <= MAX_MAGNITUDE)
}

impl<M: Model> Logic for Scorer<M> {
    type State = State<M::State>;

    const COUNTER: &'static str = "incomplete";

    fn row(&self, state: &mut Self::State, row: &[Value], time: i64, step: &mut Step<'_>) -> Result<(), String> {
        let mut features = smallvec::SmallVec::<f64, 32>::new();
        for feature in &self.features {
            if let Some(value) = number(feature, row)? {
                features.push(value);
            }
        }
        let label = self.label.as_ref().map_or(Ok(None), |label| number(label, row))?;
        let mut score = None;
        if features.len() == self.features.len() {
            score = self.model.step(&mut state.model, &features, label)?;
            state.last = Some(time);
        } else {
            *step.count += 1;
            state.last = state.last.map(|_| time);
        }
        step.output.extend_from_slice(row);
        step.output.push(score.map_or(Value::Null, Value::Float));
        Ok(())
    }

    fn is_empty(&self, state: &Self::State) -> bool {
        state.last.is_none()
    }

    fn deadline(&self, state: &Self::State) -> Option<i64> {
        Some(state.last? + self.ttl?)
    }

    fn forgets_next(&self, _: &Self::State) -> bool {
        true
    }

    fn ttl(&self) -> Option<i64> {
        self.ttl
    }

    fn expire(&self, state: &mut Self::State, _: i64, _: &mut Step<'_>) {
        *state = State::default();
    }
}
