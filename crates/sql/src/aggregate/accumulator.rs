//! The state of one aggregate for one group.

use serde::{Deserialize, Serialize};
use squall_types::{Decimal, FromValue as _, Value};

use super::AggregateError;
use super::collections::{Cardinality, Digest, Items, ValueSet};
use super::compensated::Compensated;
use super::ordered::{Order, part};
use super::regression::Pairs;
use crate::functions::decimal;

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
    /// After an overflow, `sum` is a list that holds an [`estimate`], or null in the state of earlier releases.
    DecimalSum {
        sum: Value,
        count: i64,
    },
    Bits(BitOperator, Option<i64>),
    /// The first argument in an order, or the last.
    Pick {
        order: Order,
        is_last: bool,
        best: Value,
    },
    /// All arguments, in the order of their arrival.
    Items(Items),
    Pairs(Box<Pairs>),
    /// The number of distinct values that the operator stores itself. Such a state cannot be merged into another.
    Paged(i64),
    CompensatedSum(Compensated),
}

/// This type is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BitOperator {
    And,
    Or,
    Xor,
}

impl State {
    /// Converts the state of a sum of decimals that release 0.2.0 has kept as a float.
    pub(super) fn exact_sum(sum: f64, count: i64) -> Self {
        Self::DecimalSum { sum: decimal::from_float(sum), count }
    }
}

/// Adds two values of decimal columns. After an overflow, the result is not a number, and has only an [`estimate`].
#[inline]
pub(super) fn add_decimals(a: &Value, b: &Value) -> Value {
    let sum = if decimal::is_beyond(a) || decimal::is_beyond(b) {
        let convert = |sum| if decimal::is_too_small(sum) { Value::Float(sum) } else { decimal::from_float(sum) };
        a.as_f64().zip(b.as_f64()).map(|(a, b)| convert(a + b))
    } else {
        Decimal::from_value(a).zip(Decimal::from_value(b)).and_then(|(a, b)| decimal::add(a, b).ok()).map(Value::from)
    };

    sum.unwrap_or_else(|| estimate(a).zip(estimate(b)).map_or(Value::Null, |(a, b)| overflowed(a + b)))
}

/// Returns the stored form of a sum that has exceeded 38 digits.
pub(super) fn overflowed(estimate: f64) -> Value {
    Value::List([Value::Float(estimate)].into())
}

/// Returns a sum of decimals as a float, even if it has overflowed.
pub(super) fn estimate(sum: &Value) -> Option<f64> {
    sum.as_list().and_then(<[Value]>::first).unwrap_or(sum).as_f64()
}

impl Accumulator {
    /// Adds one argument. Nulls are ignored.
    #[inline(always)]
    pub fn update(&mut self, value: &Value) {
        match (&mut self.0, value) {
            (_, Value::Null) | (State::Paged(_), _) => {}
            (State::Count(count), _) => *count += 1,
            (State::IntSum { sum, count }, Value::Int(term)) => (*sum, *count) = (*sum + i128::from(*term), *count + 1),
            (State::Min(Value::Int(least)), Value::Int(number)) => *least = *number.min(least),
            (State::Max(Value::Int(greatest)), Value::Int(number)) => *greatest = *number.max(greatest),
            (State::Min(Value::Float(least)), Value::Float(number)) if *number >= *least => {}
            (State::Max(Value::Float(greatest)), Value::Float(number)) if *number <= *greatest => {}
            (State::Min(Value::Timestamp(least)), Value::Timestamp(time)) => *least = *time.min(least),
            (State::Max(Value::Timestamp(greatest)), Value::Timestamp(time)) => *greatest = *time.max(greatest),
            (State::Distinct(set), _) => set.insert(value),
            _ => self.update_other(value),
        }
    }

    /// Adds the arguments of a [statistic of two variables](super::Aggregate::is_regression).
    ///
    /// # Errors
    /// Fails if the accumulator belongs to another aggregate.
    #[inline]
    pub fn update_pair(&mut self, y: f64, x: f64) -> Result<(), AggregateError> {
        let State::Pairs(pairs) = &mut self.0 else { return Err(AggregateError::Malformed) };
        pairs.merge(&Pairs::one(y, x));
        Ok(())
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
            State::CompensatedSum(sum) => sum.merge(Compensated::of(number, 1)),
            State::Min(least) if least.is_null() || value < least => *least = value.clone(),
            State::Max(greatest) if greatest.is_null() || value > greatest => *greatest = value.clone(),
            State::Min(_) | State::Max(_) | State::Paged(_) => {}
            State::Moments { count, mean, squares } => {
                *count += 1;
                let difference = number - *mean;
                *mean += difference / *count as f64;
                *squares += difference * (number - *mean);
            }
            State::Distinct(set) => set.insert(value),
            State::Cardinality(sketch) => sketch.update(value),
            State::Digest(digest) => digest.update(number),
            State::DecimalSum { sum, count } => (*sum, *count) = (add_decimals(sum, value), *count + 1),
            State::Bits(operator, bits) => {
                let new = value.as_i64().unwrap_or(0);
                *bits = Some(bits.map_or(new, |old| match operator {
                    BitOperator::And => old & new,
                    BitOperator::Or => old | new,
                    BitOperator::Xor => old ^ new,
                }));
            }
            State::Pick { order, is_last, best } => {
                if best.is_null() || order.compare(value, best).is_ge() == *is_last {
                    *best = value.clone();
                }
            }
            State::Items(items) => items.push(value.clone()),
            State::Pairs(pairs) => {
                let number = |index| part(value, index).as_f64().unwrap_or(f64::NAN);
                pairs.merge(&Pairs::one(number(0), number(1)));
            }
        }
    }

    /// Returns the kind of the state. States of one kind could belong to the same aggregate. Layouts store these names.
    #[doc(hidden)]
    pub fn kind(&self) -> &'static str {
        match self.0 {
            State::Count(_) => "count",
            State::IntSum { .. } => "int sum",
            // Release 0.2.0 kept sums of decimals as floats.
            State::FloatSum { .. } | State::CompensatedSum(_) | State::DecimalSum { .. } => "sum",
            State::Min(_) => "min",
            State::Max(_) => "max",
            State::Moments { .. } => "moments",
            State::Distinct(_) | State::Paged(_) => "set",
            State::Cardinality(_) => "cardinality",
            State::Digest(_) => "digest",
            State::Bits(..) => "bits",
            State::Pick { .. } => "pick",
            State::Items(_) => "items",
            State::Pairs(_) => "pairs",
        }
    }

    /// Returns `true` if the state has the same kind as `other`.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.kind() == other.kind()
    }

    /// Returns an upper bound on the memory that an update with `value` retains.
    #[inline(always)]
    pub fn retained_bytes(&self, value: &Value) -> usize {
        match self.0 {
            State::Distinct(_) | State::Items(_) => size_of::<Value>() + value.payload_bytes(),
            State::Min(_) | State::Max(_) | State::Pick { .. } => value.payload_bytes(),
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
            (State::CompensatedSum(sum), State::CompensatedSum(more)) => sum.merge(*more),
            (State::CompensatedSum(own), &State::FloatSum { sum, count }) => own.merge(Compensated::of(sum, count)),
            // An earlier release or version has written one of the two.
            (&mut State::FloatSum { sum, count }, State::CompensatedSum(_)) => {
                self.0 = State::CompensatedSum(Compensated::of(sum, count));
                self.merge(other)?;
            }
            (State::CompensatedSum(own), State::DecimalSum { .. }) => {
                self.0 = State::exact_sum(own.total(), own.count);
                self.merge(other)?;
            }
            (State::DecimalSum { .. }, State::CompensatedSum(more)) => {
                self.merge(&Self(State::exact_sum(more.total(), more.count)))?;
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
            (State::Distinct(set), State::Distinct(more)) => more.values().for_each(|value| set.insert(&value)),
            (State::Cardinality(sketch), State::Cardinality(more)) => sketch.merge(more),
            (State::Digest(digest), State::Digest(more)) => digest.merge(more),
            (State::DecimalSum { sum, count }, State::DecimalSum { sum: other_sum, count: other_count }) => {
                (*sum, *count) = (add_decimals(sum, other_sum), *count + other_count);
            }
            (State::DecimalSum { .. }, &State::FloatSum { sum, count }) => {
                self.merge(&Self(State::exact_sum(sum, count)))?;
            }
            (&mut State::FloatSum { sum, count }, State::DecimalSum { .. }) => {
                self.0 = State::exact_sum(sum, count);
                self.merge(other)?;
            }
            (State::Bits(..), State::Bits(_, bits)) => self.update(&(*bits).into()),
            (State::Pick { .. }, State::Pick { best, .. }) => self.update(best),
            (State::Items(items), State::Items(more)) => more.iter().for_each(|item| items.push(item.clone())),
            (State::Pairs(pairs), State::Pairs(more)) => pairs.merge(more),
            _ => return Err(AggregateError::Malformed),
        }
        Ok(())
    }

    /// Returns the number of values that [`write`](Self::write) appends.
    pub fn width(&self) -> usize {
        match self.0 {
            State::IntSum { .. } | State::Moments { .. } => 3,
            State::FloatSum { .. } | State::CompensatedSum(_) | State::DecimalSum { .. } => 2,
            State::Pairs(_) => Pairs::WIDTH,
            _ => 1,
        }
    }

    /// Appends the state to a row. Only sets and sketches allocate.
    pub fn write(self, row: &mut Vec<Value>) {
        use Value::{Float, Int};
        match self.0 {
            State::Count(count) | State::Paged(count) => row.push(Int(count)),
            State::IntSum { sum, count } => row.extend([Int((sum >> 64) as i64), Int(sum as i64), Int(count)]),
            State::FloatSum { sum, count } => row.extend([Float(sum), Int(count)]),
            State::CompensatedSum(sum) => row.extend(sum.write()),
            State::Min(value) | State::Max(value) => row.push(value),
            State::Moments { count, mean, squares } => row.extend([Int(count), Float(mean), Float(squares)]),
            State::Distinct(set) => row.push(Value::List(set.values().collect())),
            State::Cardinality(sketch) => row.push(Value::Bytes(sketch.to_bytes().into())),
            State::Digest(digest) => row.push(Value::Bytes(digest.into_bytes().into())),
            // The count is negative, so that a restored sum of floats can tell that this one is exact.
            State::DecimalSum { sum, count } => row.extend([sum, Int(!count)]),
            State::Bits(_, bits) => row.push(bits.into()),
            State::Pick { best, .. } => row.push(best),
            State::Items(items) => row.push(Value::List(items[..].into())),
            State::Pairs(pairs) => pairs.write(row),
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
            (State::FloatSum { .. } | State::CompensatedSum(_) | State::DecimalSum { .. }, [sum, Int(count @ ..0)]) => {
                State::DecimalSum { sum: sum.clone(), count: !count }
            }
            (State::CompensatedSum(_), [total, Int(count)])
            | (State::FloatSum { .. } | State::DecimalSum { .. }, [total @ List(_), Int(count)]) => {
                State::CompensatedSum(Compensated::read(total, *count).ok_or(AggregateError::Malformed)?)
            }
            (State::Bits(..) | State::Pick { .. }, [value]) => {
                self.update(value);
                return Ok(());
            }
            (State::Pairs(_), _) => State::Pairs(Pairs::read(values).ok_or(AggregateError::Malformed)?.into()),
            (State::FloatSum { .. }, [Float(sum), Int(count)]) => State::FloatSum { sum: *sum, count: *count },
            (State::Min(_), [value]) => State::Min(value.clone()),
            (State::Max(_), [value]) => State::Max(value.clone()),
            (State::Moments { .. }, [Int(count), Float(mean), Float(squares)]) => {
                State::Moments { count: *count, mean: *mean, squares: *squares }
            }
            (State::Distinct(_) | State::Items(_), [List(values)]) => {
                values.iter().for_each(|value| self.update(value));
                return Ok(());
            }
            (State::Paged(_), [List(_)]) => return Ok(()),
            (State::Cardinality(_), [Bytes(bytes)]) => State::Cardinality(Cardinality::from_bytes(bytes)?),
            (State::Digest(_), [Bytes(bytes)]) => State::Digest(Digest::from_bytes(bytes)?),
            _ => return Err(AggregateError::Malformed),
        };
        self.merge(&Self(other))
    }
}
