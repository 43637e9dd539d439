//! Finds the inequalities by which a join can search the rows of one key.
//!
//! The join still tests its whole condition on each row that it finds, so this changes neither its plan nor its state.

use std::ops::RangeInclusive;

use squall_types::{DataType, Value};

use crate::Expr;
use crate::plan::transform::{Step, Transform};

/// Gives each row of a join an interval. Two rows can match only if each interval starts no later than the other ends.
///
/// For `a.v BETWEEN b.low AND b.high`, the intervals are `a.v..=a.v` and `b.low..=b.high`.
#[derive(Clone)]
pub struct JoinRange {
    /// A left and a right operand, of which the left is at most the right. Each reads the row of its own side.
    below: Option<[Expr; 2]>,
    /// The same, where the left is at least the right.
    above: Option<[Expr; 2]>,
}

impl JoinRange {
    /// Returns `None` unless a condition compares a number or a timestamp of one side with one of the other.
    pub fn find(conditions: &[Expr], left_width: usize) -> Option<Self> {
        let is_left = |it: &Expr| it.columns().last().is_some_and(|column| *column < left_width);
        let is_right = |it: &Expr| it.columns().first().is_some_and(|column| *column >= left_width);
        let pair = |left: Expr, right: Expr| [left, right.remap(&|column| column - left_width)];

        // A user-defined function may give another result for the same row.
        let repeatable = conditions.iter().filter(|it| it.user_functions().next().is_none());
        let mut below = Vec::new();
        let mut above = Vec::new();
        for [less, greater] in repeatable.flat_map(Expr::inequalities).filter(have_one_unit) {
            if is_left(&less) && is_right(&greater) {
                below.push(pair(less, greater));
            } else if is_right(&less) && is_left(&greater) {
                above.push(pair(greater, less));
            }
        }

        // Two bounds on one column usually leave the fewest rows.
        let share_columns = |a: &[Expr; 2], b: &[Expr; 2]| a.iter().zip(b).any(|(a, b)| a.columns() == b.columns());
        let band = below.iter().find_map(|a| Some((a, above.iter().find(|b| share_columns(a, b))?)));
        let below = band.map(|it| it.0).or(below.first()).cloned();
        let above = band.map(|it| it.1).or(above.first()).cloned();

        (below.is_some() || above.is_some()).then_some(Self { below, above })
    }

    /// Returns a range in which each row's interval is the value of its operand, if `test` is one inequality.
    pub(super) fn of_points(test: &Expr, left_width: usize) -> Option<Self> {
        if test.inequalities().len() != 1 {
            return None;
        }

        let Self { below, above } = Self::find(std::slice::from_ref(test), left_width)?;
        let operands = below.or(above);
        Some(Self { below: operands.clone(), above: operands })
    }

    /// Like [`find`](Self::find), for a step that joins a table. The table is the right side.
    pub fn of_lookup(transform: &Transform, step: usize) -> Option<Self> {
        let Step::Lookup(lookup) = &transform.steps[step] else { return None };
        let appended: usize = transform.steps[..step].iter().map(Step::width).sum();

        Self::find(&lookup.conditions, transform.input.len() + appended)
    }

    /// Returns the interval of a row, or `None` if a null keeps it from matching. It may end before it starts.
    ///
    /// Rounding to floats never reverses the order of two values, so it loses no match.
    pub fn interval(&self, is_left: bool, row: &[Value]) -> Option<RangeInclusive<f64>> {
        let [start, end] = if is_left { [&self.below, &self.above] } else { [&self.above, &self.below] };
        let bound = |operands: &Option<[Expr; 2]>, unbounded: f64| {
            match operands.as_ref().map(|it| it[usize::from(!is_left)].eval(row)) {
                Some(Ok(Value::Null)) => None,
                Some(Ok(Value::Timestamp(at))) => Some(at.micros() as f64),
                // NaN is the greatest number in SQL.
                Some(Ok(Value::Float(number))) if number.is_nan() => Some(f64::INFINITY),
                Some(Ok(value)) => Some(value.as_f64().unwrap_or(unbounded)),
                // The join reports the error when it tests a pair.
                Some(Err(_)) | None => Some(unbounded),
            }
        };

        Some(bound(start, f64::NEG_INFINITY)?..=bound(end, f64::INFINITY)?)
    }
}

fn have_one_unit(operands: &[Expr; 2]) -> bool {
    let is_number = |it: &Expr| it.data_type() == DataType::Int || it.data_type().base() == DataType::Float;
    operands.iter().all(is_number) || operands.iter().all(|it| it.data_type().base() == DataType::Timestamp)
}
