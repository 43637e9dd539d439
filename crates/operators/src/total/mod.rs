//! The running result of one aggregate.

mod exact_sum;
mod nearby;
mod selection;

use serde::{Deserialize, Serialize};
use squall::Value;
use squall_sql::physical::{Accumulator, Aggregate, AggregateError, DecimalSum};

pub(crate) use self::exact_sum::ExactSum;
pub(crate) use self::nearby::Nearby;
pub(crate) use self::selection::Selection;

/// The running result of one aggregate, over the arguments that count. Sums are exact, so they depend neither on the
/// order of the rows nor on rows that were removed again.
///
/// Checkpoints store this type. Add new variants at the end.
#[derive(Serialize, Deserialize)]
pub(crate) enum Total {
    Plain(Accumulator),
    Floats { count: i64, sum: Box<ExactSum> },
    Decimals(Box<DecimalSum>),
    Selected(Box<Selection>),
}

impl Total {
    /// Returns the total of no arguments. It counts every argument that it gets, even if the call has `DISTINCT`.
    pub fn new(aggregate: &Aggregate) -> Self {
        if aggregate.sums_decimals() {
            Self::Decimals(Box::default())
        } else if aggregate.sums_floats() {
            Self::Floats { count: 0, sum: Box::default() }
        } else {
            Self::Plain(aggregate.without_distinct().start())
        }
    }

    /// Continues from an accumulator, with exactly its result. A reader may hold that result, and needs its removal.
    pub fn resume(accumulator: Accumulator) -> Self {
        if let Some((total, count)) = accumulator.float_sum() {
            let mut sum = Box::<ExactSum>::default();
            sum.add(total, 1);
            return Self::Floats { count, sum };
        }

        DecimalSum::resume(&accumulator).map_or(Self::Plain(accumulator), |sum| Self::Decimals(Box::new(sum)))
    }

    /// Returns the [kind](Accumulator::kind) of the accumulator that the total stands for.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Plain(accumulator) => accumulator.kind(),
            Self::Floats { .. } | Self::Decimals(_) => "sum",
            Self::Selected(_) => "items",
        }
    }

    /// Adds an argument `copies` times. That number may be negative if the aggregate is invertible, or the
    /// total is a selection.
    #[inline]
    pub fn add(&mut self, value: &Value, copies: i64) {
        match self {
            Self::Plain(accumulator) if copies == 1 => accumulator.update(value),
            Self::Plain(accumulator) => accumulator.add(value, copies),
            Self::Floats { count, sum } => {
                if let Some(term) = value.as_f64() {
                    sum.add(term, copies);
                    *count += copies;
                }
            }
            Self::Decimals(sum) => sum.add(value, copies),
            Self::Selected(_) if value.is_null() || copies == 0 => {}
            Self::Selected(selection) => selection.pending.push((value.clone(), copies)),
        }
    }

    /// Adds the state of some rows that a `PartialBolt` has combined.
    pub fn merge(&mut self, aggregate: &Aggregate, state: &Value) -> Result<(), AggregateError> {
        match (self, state.as_list()) {
            (total, _) if aggregate.is_variance() => {
                for bytes in state.as_bytes().ok_or(AggregateError::Malformed)?.as_chunks().0 {
                    total.add(&Value::Float(f64::from_le_bytes(*bytes)), 1);
                }
                Ok(())
            }
            (Self::Plain(accumulator), _) if aggregate.is_regression() => {
                let (numbers, _) = state.as_bytes().ok_or(AggregateError::Malformed)?.as_chunks();
                for [y, x] in numbers.as_chunks().0 {
                    accumulator.update_pair(f64::from_le_bytes(*y), f64::from_le_bytes(*x))?;
                }
                Ok(())
            }
            (total, Some(arguments)) if aggregate.combines_as_list() => {
                arguments.iter().for_each(|argument| total.add(argument, 1));
                Ok(())
            }
            (total, Some([Value::Int(count), terms @ ..])) if aggregate.sums_decimals() => {
                terms.iter().for_each(|term| total.add(term, 1));
                // Zeros make up the number of terms, which an average needs.
                total.add(&Value::Float(0.0), count - terms.len() as i64);
                Ok(())
            }
            (Self::Plain(accumulator), _) if accumulator.width() == 1 => {
                accumulator.merge_written(std::slice::from_ref(state))
            }
            (Self::Plain(accumulator), Some(values)) => accumulator.merge_written(values),
            (Self::Floats { count, sum }, Some([Value::Int(added), terms @ ..])) => {
                terms.iter().filter_map(Value::as_f64).for_each(|term| sum.add(term, 1));
                *count += added;
                Ok(())
            }
            _ => Err(AggregateError::Malformed),
        }
    }

    #[inline]
    pub fn finish(&self, aggregate: &Aggregate) -> Result<Value, AggregateError> {
        let aggregate = aggregate.without_distinct();

        match self {
            Self::Plain(accumulator) => aggregate.finish(accumulator),
            Self::Floats { count, sum } => {
                let mut accumulator = aggregate.start();
                accumulator.set_float_sum(sum.total(), *count);
                aggregate.finish(&accumulator)
            }
            Self::Decimals(sum) => aggregate.finish(&sum.accumulator()),
            Self::Selected(selection) => Ok(selection.result.clone()),
        }
    }
}
