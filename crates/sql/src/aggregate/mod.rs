//! Aggregate functions and their mergeable state.
//!
//! An [`Aggregate`] describes a function. An [`Accumulator`] holds its state for one group. Accumulators can be merged,
//! and written as row values, so that rows can be aggregated before they are shuffled.

mod accumulator;
mod collections;
mod removal;

use squall_types::{DataType, Value};

pub use accumulator::Accumulator;
use accumulator::State;
use collections::{Cardinality, Digest, ValueSet};

/// An aggregate function, resolved for its argument's type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Function {
    Count,
    SumInt,
    SumFloat,
    AvgInt,
    AvgFloat,
    Min,
    Max,
    Variance { sample: bool },
    Stddev { sample: bool },
    ApproxDistinct,
    ApproxQuantile(f64),
}

/// The names of the aggregate functions.
pub(crate) const NAMES: [&str; 15] = [
    "approx_count_distinct",
    "approx_quantile",
    "avg",
    "bool_and",
    "bool_or",
    "count",
    "max",
    "min",
    "stddev",
    "stddev_pop",
    "stddev_samp",
    "sum",
    "var_pop",
    "var_samp",
    "variance",
];

impl Function {
    /// Returns the function and its result type, or `None` if it does not accept the argument's type.
    pub(crate) fn resolve(name: &str, argument: DataType, quantile: f64) -> Option<(Self, DataType)> {
        use DataType::{Bool, Bytes, Float, Int, Text, Timestamp};
        Some(match (name, argument) {
            ("count", _) => (Self::Count, Int),
            ("approx_count_distinct", _) => (Self::ApproxDistinct, Int),
            ("sum", Int) => (Self::SumInt, Int),
            ("sum", Float) => (Self::SumFloat, Float),
            ("avg", Int) => (Self::AvgInt, Float),
            ("avg", Float) => (Self::AvgFloat, Float),
            ("min", Int | Float | Text | Bytes | Timestamp) | ("bool_and", Bool) => (Self::Min, argument),
            ("max", Int | Float | Text | Bytes | Timestamp) | ("bool_or", Bool) => (Self::Max, argument),
            ("stddev" | "stddev_samp", Int | Float) => (Self::Stddev { sample: true }, Float),
            ("stddev_pop", Int | Float) => (Self::Stddev { sample: false }, Float),
            ("variance" | "var_samp", Int | Float) => (Self::Variance { sample: true }, Float),
            ("var_pop", Int | Float) => (Self::Variance { sample: false }, Float),
            ("approx_quantile", Int | Float) => (Self::ApproxQuantile(quantile), Float),
            _ => return None,
        })
    }

    /// Returns `true` if the function can only process numbers.
    pub(crate) fn is_numeric(self) -> bool {
        !matches!(self, Self::Count | Self::Min | Self::Max | Self::ApproxDistinct)
    }

    fn start(self) -> State {
        match self {
            Self::Count => State::Count(0),
            Self::SumInt | Self::AvgInt => State::IntSum { sum: 0, count: 0 },
            Self::SumFloat | Self::AvgFloat => State::FloatSum { sum: 0.0, count: 0 },
            Self::Min => State::Min(Value::Null),
            Self::Max => State::Max(Value::Null),
            Self::Variance { .. } | Self::Stddev { .. } => State::Moments { count: 0, mean: 0.0, squares: 0.0 },
            Self::ApproxDistinct => State::Cardinality(Cardinality::new()),
            Self::ApproxQuantile(_) => State::Digest(Digest::default()),
        }
    }

    fn finish(self, state: &State) -> Result<Value, AggregateError> {
        let float = match (self, state) {
            (_, State::Count(count)) => return Ok(Value::Int(*count)),
            (_, State::Min(value) | State::Max(value)) => return Ok(value.clone()),
            (_, State::Cardinality(sketch)) => return Ok(Value::Int(sketch.estimate())),
            (_, State::Distinct(set)) => return self.finish_distinct(set),
            (_, State::IntSum { count: 0, .. } | State::FloatSum { count: 0, .. }) => None,
            (Self::SumInt, State::IntSum { sum, .. }) => {
                return i64::try_from(*sum).map(Value::Int).map_err(|_| AggregateError::Overflow);
            }
            (Self::AvgInt, State::IntSum { sum, count }) => Some(*sum as f64 / *count as f64),
            (Self::SumFloat, State::FloatSum { sum, .. }) => Some(*sum),
            (Self::AvgFloat, State::FloatSum { sum, count }) => Some(sum / *count as f64),
            (Self::Variance { sample }, State::Moments { count, squares, .. }) => variance(*squares, *count, sample),
            (Self::Stddev { sample }, State::Moments { count, squares, .. }) => {
                variance(*squares, *count, sample).map(f64::sqrt)
            }
            (Self::ApproxQuantile(rank), State::Digest(digest)) => digest.quantile(rank)?,
            _ => return Err(AggregateError::Malformed),
        };
        Ok(float.map_or(Value::Null, Value::Float))
    }

    fn finish_distinct(self, set: &ValueSet) -> Result<Value, AggregateError> {
        if self == Self::Count {
            return Ok(Value::Int(set.0.len() as i64));
        }
        let mut accumulator = Accumulator(self.start());
        // A float result must not depend on the order of the set, because its removal repeats it exactly.
        let mut values: Vec<_> = set.0.iter().collect();
        values.sort_unstable();
        values.into_iter().for_each(|value| accumulator.update(value));
        self.finish(&accumulator.0)
    }
}

fn variance(squares: f64, count: i64, sample: bool) -> Option<f64> {
    let divisor = count - i64::from(sample);
    (divisor > 0).then(|| squares / divisor as f64)
}

/// An error from computing an aggregate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AggregateError {
    /// A sum of integers does not fit in 64 bits.
    #[error("sum is out of range for int; cast the argument to float")]
    Overflow,
    /// The state was not produced by this aggregate.
    #[error("the aggregate's state does not match the query")]
    Malformed,
}

/// An aggregate call of a query. All aggregates ignore null arguments.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Aggregate {
    function: Function,
    distinct: bool,
}

impl Aggregate {
    pub(crate) fn new(function: Function, distinct: bool) -> Self {
        // Duplicates do not affect these functions.
        let distinct = distinct && !matches!(function, Function::Min | Function::Max | Function::ApproxDistinct);
        Self { function, distinct }
    }

    /// Returns the state of an empty group.
    pub fn start(&self) -> Accumulator {
        Accumulator(if self.distinct { State::Distinct(ValueSet::default()) } else { self.function.start() })
    }

    /// Checks that the result is still in range after `value` is added.
    ///
    /// # Errors
    /// Fails if a sum of integers would overflow.
    pub fn admits(&self, accumulator: &Accumulator, value: &Value) -> Result<(), AggregateError> {
        match (self.function, &accumulator.0, value) {
            (Function::SumInt, State::IntSum { sum, .. }, Value::Int(term)) => {
                i64::try_from(sum + i128::from(*term)).map(drop).map_err(|_| AggregateError::Overflow)
            }
            _ => Ok(()),
        }
    }

    /// Returns the aggregate's value for a group.
    ///
    /// # Errors
    /// Fails if a sum of integers overflows.
    pub fn finish(&self, accumulator: &Accumulator) -> Result<Value, AggregateError> {
        self.function.finish(&accumulator.0)
    }

    /// Returns `true` for a `sum` without `DISTINCT`.
    pub fn is_sum(&self) -> bool {
        !self.distinct && matches!(self.function, Function::SumInt | Function::SumFloat)
    }

    /// Returns `true` if the result over some rows is the sum of the results over their parts.
    pub fn is_additive(&self) -> bool {
        self.is_sum() || !self.distinct && self.function == Function::Count
    }

    /// Returns `true` if the state is a set or a sketch, which grows with its input and is expensive to copy.
    pub fn is_collection(&self) -> bool {
        self.distinct || matches!(self.function, Function::ApproxDistinct | Function::ApproxQuantile(_))
    }
}
