//! The state of one aggregate for one group.

use serde::{Deserialize, Serialize};
use squall_types::Value;

use super::AggregateError;
use super::collections::{Cardinality, Digest, ValueSet};

/// The state of one aggregate for one group. Create it with [`Aggregate::start`](super::Aggregate::start).
#[derive(Clone, Serialize, Deserialize)]
pub struct Accumulator(pub(super) State);

/// This type is stored in keyed state. Add new variants at the end.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum State {
    Count(i64),
    /// 128 bits cannot overflow, so the result does not depend on the order of the rows.
    IntSum {
        sum: i128,
        count: i64,
    },
    FloatSum {
        sum: f64,
        count: i64,
    },
    Min(Value),
    Max(Value),
    /// `squares` is the sum of squared differences from the mean (Welford's method).
    Moments {
        count: i64,
        mean: f64,
        squares: f64,
    },
    Distinct(ValueSet),
    Cardinality(Cardinality),
    Digest(Digest),
}

impl Accumulator {
    /// Adds one argument. Nulls are ignored.
    #[inline]
    pub fn update(&mut self, value: &Value) {
        match &mut self.0 {
            _ if value.is_null() => {}
            State::Count(count) => *count += 1,
            _ => self.update_other(value),
        }
    }

    /// The plan checks the argument of a numeric aggregate before it gets here.
    fn update_other(&mut self, value: &Value) {
        let number = value.as_f64().unwrap_or(f64::NAN);
        match &mut self.0 {
            State::Count(count) => *count += 1,
            State::IntSum { sum, count } => {
                *sum += i128::from(value.as_i64().unwrap_or(0));
                *count += 1;
            }
            State::FloatSum { sum, count } => {
                *sum += number;
                *count += 1;
            }
            State::Min(least) if least.is_null() || value < least => *least = value.clone(),
            State::Max(greatest) if greatest.is_null() || value > greatest => *greatest = value.clone(),
            State::Min(_) | State::Max(_) => {}
            State::Moments { count, mean, squares } => {
                *count += 1;
                let difference = number - *mean;
                *mean += difference / *count as f64;
                *squares += difference * (number - *mean);
            }
            State::Distinct(set) => set.insert(value),
            State::Cardinality(sketch) => sketch.update(value),
            State::Digest(digest) => digest.update(number),
        }
    }

    /// Returns an upper bound on the memory that an update with `value` retains.
    #[inline]
    pub fn retained_bytes(&self, value: &Value) -> usize {
        match self.0 {
            State::Distinct(_) => size_of::<Value>() + value.payload_bytes(),
            State::Min(_) | State::Max(_) => value.payload_bytes(),
            State::Cardinality(_) | State::Digest(_) => 16,
            _ => 0,
        }
    }

    /// Adds the rows of `other`.
    ///
    /// # Errors
    /// Fails if `other` belongs to a different aggregate.
    pub fn merge(&mut self, other: &Self) -> Result<(), AggregateError> {
        match (&mut self.0, &other.0) {
            (State::Count(count), State::Count(more)) => *count += more,
            (State::IntSum { sum, count }, State::IntSum { sum: other_sum, count: other_count }) => {
                *sum += other_sum;
                *count += other_count;
            }
            (State::FloatSum { sum, count }, State::FloatSum { sum: other_sum, count: other_count }) => {
                *sum += other_sum;
                *count += other_count;
            }
            (State::Min(_), State::Min(value)) | (State::Max(_), State::Max(value)) => self.update(value),
            (State::Moments { .. }, State::Moments { count: 0, .. }) => {}
            (State::Moments { count: 0, .. }, State::Moments { .. }) => *self = other.clone(),
            (State::Moments { count, mean, squares }, State::Moments { count: n, mean: m, squares: s }) => {
                let (difference, share) = (m - *mean, *n as f64 / (*count + n) as f64);
                *squares += s + difference * difference * *count as f64 * share;
                *mean += difference * share;
                *count += n;
            }
            (State::Distinct(set), State::Distinct(more)) => more.0.iter().for_each(|value| set.insert(value)),
            (State::Cardinality(sketch), State::Cardinality(more)) => sketch.merge(more),
            (State::Digest(digest), State::Digest(more)) => digest.merge(more),
            _ => return Err(AggregateError::Malformed),
        }
        Ok(())
    }

    /// Returns the number of values that [`write`](Self::write) appends.
    pub fn width(&self) -> usize {
        match self.0 {
            State::IntSum { .. } | State::Moments { .. } => 3,
            State::FloatSum { .. } => 2,
            _ => 1,
        }
    }

    /// Appends the state to a row. Only sets and sketches allocate.
    pub fn write(self, row: &mut Vec<Value>) {
        use Value::{Float, Int};
        match self.0 {
            State::Count(count) => row.push(Int(count)),
            State::IntSum { sum, count } => row.extend([Int((sum >> 64) as i64), Int(sum as i64), Int(count)]),
            State::FloatSum { sum, count } => row.extend([Float(sum), Int(count)]),
            State::Min(value) | State::Max(value) => row.push(value),
            State::Moments { count, mean, squares } => row.extend([Int(count), Float(mean), Float(squares)]),
            State::Distinct(set) => row.push(Value::List(set.0.into_iter().collect())),
            State::Cardinality(sketch) => row.push(Value::Bytes(sketch.to_bytes().into())),
            State::Digest(digest) => row.push(Value::Bytes(digest.into_bytes().into())),
        }
    }

    /// Merges a state from the [`width`](Self::width) values that [`write`](Self::write) produced.
    ///
    /// # Errors
    /// Fails if the values come from a different aggregate.
    pub fn merge_written(&mut self, values: &[Value]) -> Result<(), AggregateError> {
        use Value::{Bytes, Float, Int, List};
        let other = match (&self.0, values) {
            (State::Count(_), [Int(count)]) => State::Count(*count),
            (State::IntSum { .. }, [Int(high), Int(low), Int(count)]) => {
                State::IntSum { sum: i128::from(*high) << 64 | i128::from(low.cast_unsigned()), count: *count }
            }
            (State::FloatSum { .. }, [Float(sum), Int(count)]) => State::FloatSum { sum: *sum, count: *count },
            (State::Min(_), [value]) => State::Min(value.clone()),
            (State::Max(_), [value]) => State::Max(value.clone()),
            (State::Moments { .. }, [Int(count), Float(mean), Float(squares)]) => {
                State::Moments { count: *count, mean: *mean, squares: *squares }
            }
            (State::Distinct(_), [List(values)]) => {
                values.iter().for_each(|value| self.update(value));
                return Ok(());
            }
            (State::Cardinality(_), [Bytes(bytes)]) => State::Cardinality(Cardinality::from_bytes(bytes)?),
            (State::Digest(_), [Bytes(bytes)]) => State::Digest(Digest::from_bytes(bytes)?),
            _ => return Err(AggregateError::Malformed),
        };
        self.merge(&Self(other))
    }
}
