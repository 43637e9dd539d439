//! The properties of aggregates that decide how their arguments can be removed again.

use std::cmp::Ordering;

use squall_types::{Decimal, FromValue as _, Value};

use super::accumulator::{State, add_decimals};
use super::{Accumulator, Aggregate, Collect, Function};

impl Aggregate {
    /// Returns `true` if the call has `DISTINCT` and duplicates affect its function.
    pub fn is_distinct(&self) -> bool {
        self.distinct
    }

    /// Returns the same call without `DISTINCT`.
    #[must_use]
    pub fn without_distinct(mut self) -> Self {
        self.distinct = false;
        self
    }

    /// Returns `true` if [`Accumulator::add`] can remove an argument. That is exact unless the call sums
    /// [floats](Self::sums_floats) or [decimals](Self::sums_decimals).
    pub fn is_invertible(&self) -> bool {
        self.sums_floats()
            || self.sums_decimals()
            || matches!(self.function, Function::Count | Function::SumInt | Function::AvgInt | Function::AvgExact)
    }

    /// Returns `true` for `sum` and `avg` of decimals. Their accumulator cannot recover from an overflow.
    pub fn sums_decimals(&self) -> bool {
        matches!(
            self.function,
            Function::SumDecimal | Function::AvgDecimal | Function::SumUnbounded | Function::AvgUnbounded
        )
    }

    /// Returns `true` for `sum` and `avg` of floats. Subtracting from a rounded sum would leave an error behind.
    pub fn sums_floats(&self) -> bool {
        matches!(
            self.function,
            Function::SumFloat | Function::AvgFloat | Function::SumCompensated | Function::AvgCompensated
        )
    }

    /// Returns `true` if a combiner passes on a list of the arguments. The states of these aggregates do not merge exactly,
    /// but a list saves the shuffle and the lookup of each row.
    pub fn combines_as_list(&self) -> bool {
        let is_statistic = self.is_variance() || self.is_regression();
        !self.distinct && (is_statistic || self.percentile_position(1).is_some())
    }

    /// Returns `true` for a statistic of two variables, which reads its arguments as pairs of floats.
    pub fn is_regression(&self) -> bool {
        matches!(self.function, Function::Regression(_))
    }

    /// Returns `true` for a variance or a standard deviation, which reads its arguments as floats.
    pub fn is_variance(&self) -> bool {
        matches!(self.function, Function::Variance { .. } | Function::Stddev { .. })
    }

    /// Returns `Some(true)` if the result is the greatest argument, and `Some(false)` if it is the least.
    pub fn extreme(&self) -> Option<bool> {
        matches!(self.function, Function::Min | Function::Max).then_some(self.function == Function::Max)
    }
}

/// These let an operator follow a moving frame without aggregating it again.
#[doc(hidden)]
impl Aggregate {
    /// Returns `true` if an accumulator rounds, so that its result can depend on the order of the arguments.
    pub fn rounds(&self) -> bool {
        self.sums_floats()
            || self.sums_decimals()
            || matches!(self.function, Function::Variance { .. } | Function::Stddev { .. } | Function::Regression(_))
    }

    /// Returns `true` for `mode`.
    pub fn is_mode(&self) -> bool {
        matches!(self.function, Function::Collect(Collect::Mode, _))
    }

    /// Returns `true` if a percentile or `mode` sorts its greatest argument first.
    pub fn sorts_descending(&self) -> bool {
        matches!(self.function, Function::Collect(_, order) if order.starts_descending())
    }

    /// Compares two arguments in the order in which the aggregate sorts them.
    pub fn compare_arguments(&self, a: &Value, b: &Value) -> Ordering {
        if let Function::Collect(_, order) = self.function { order.compare(a, b) } else { a.cmp(b) }
    }

    /// Returns the position of the result among `count` sorted arguments, rounded down, if this is an exact percentile.
    pub fn percentile_position(&self, count: usize) -> Option<usize> {
        if let Function::Collect(kind, _) = self.function { kind.position(count) } else { None }
    }

    /// Returns a percentile or the mode of `count` arguments, given the one that it selects and the next in order.
    pub fn select(&self, count: usize, selected: &Value, next: &Value) -> Value {
        if let Function::Collect(kind, _) = self.function { kind.select(count, selected, next) } else { Value::Null }
    }
}

impl Accumulator {
    /// Returns the arguments, if the state is a list or a set.
    #[doc(hidden)]
    pub fn arguments(&self) -> Vec<Value> {
        if let State::Items(items) = &self.0 { items.to_vec() } else { self.distinct_values() }
    }

    /// Returns the number of arguments if the state is a list, and otherwise 0.
    #[doc(hidden)]
    #[inline]
    pub fn list_len(&self) -> usize {
        if let State::Items(items) = &self.0 { items.len() } else { 0 }
    }

    /// Adds an argument `copies` times. That number may be negative for counts and sums.
    pub fn add(&mut self, value: &Value, copies: i64) {
        match &mut self.0 {
            _ if value.is_null() => {}
            State::Count(count) => *count += copies,
            State::IntSum { sum, count } => {
                *sum += i128::from(value.as_i64().unwrap_or(0)) * i128::from(copies);
                *count += copies;
            }
            State::FloatSum { sum, count } => {
                *count += copies;
                *sum = if *count == 0 { 0.0 } else { *sum + value.as_f64().unwrap_or(f64::NAN) * copies as f64 };
            }
            State::CompensatedSum(sum) => {
                let term = value.as_f64().unwrap_or(f64::NAN) * copies as f64;
                sum.merge(super::Compensated::of(term, copies));
            }
            State::DecimalSum { sum, count } if copies < 0 => {
                let negated = Decimal::from_value(value).map(|term| Value::from(-term));
                let negated = negated.unwrap_or_else(|| value.as_f64().map(|term| -term).into());
                (copies..0).for_each(|_| *sum = add_decimals(sum, &negated));
                *count += copies;
            }
            _ => (0..copies).for_each(|_| self.update(value)),
        }
    }

    /// Returns the total and the number of terms, if this is a sum of floats.
    #[doc(hidden)]
    pub fn float_sum(&self) -> Option<(f64, i64)> {
        match self.0 {
            State::FloatSum { sum, count } => Some((sum, count)),
            State::CompensatedSum(sum) => Some((sum.total(), sum.count)),
            _ => None,
        }
    }

    /// Replaces the total of a sum of floats, and changes its number of terms.
    pub fn set_float_sum(&mut self, total: f64, added: i64) {
        if let Some((_, count)) = self.float_sum() {
            self.0 = State::FloatSum { sum: total, count: count + added };
        }
    }
}
