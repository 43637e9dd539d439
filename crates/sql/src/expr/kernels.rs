//! The column forms of conditions and choices.
//!
//! They get the values of all operands for all rows, where the row form stops at the operand that decides.

use std::borrow::Cow;
use std::sync::Arc;

use squall_types::Value;
use squall_types::vector::{Data, Vector};

use super::order::Comparison;
use crate::functions::columns::any_null;

fn truths(truths: Vec<bool>, nulls: Option<Vec<bool>>) -> Vector {
    Vector::new(Data::Bools(truths)).with_nulls(nulls)
}

/// This has no branch, which rows in random order would mispredict.
fn compare_each<T: Copy>(left: &[T], right: &[T], comparison: Comparison, is_less: impl Fn(T, T) -> bool) -> Vec<bool> {
    left.iter().zip(right).map(|(a, b)| comparison.holds_for(is_less(*a, *b), is_less(*b, *a))).collect()
}

pub(super) fn compare(left: &Arc<Vector>, right: &Arc<Vector>, comparison: Comparison) -> Option<Vector> {
    let results = if let Some(a) = left.ints()
        && let Some(b) = right.ints()
    {
        compare_each(&a, &b, comparison, |a, b| a < b)
    } else if let Some(a) = left.timestamps()
        && let Some(b) = right.timestamps()
    {
        compare_each(&a, &b, comparison, |a, b| a < b)
    } else if let Some(a) = left.floats()
        && let Some(b) = right.floats()
    {
        // NaN equals itself and sorts last.
        compare_each(&a, &b, comparison, |a, b| (a < b) | (b.is_nan() & !a.is_nan()))
    } else if let Data::Texts(texts) = left.data()
        && let Some(Value::Str(constant)) = right.as_constant()
    {
        (0..left.rows()).map(|row| comparison.holds(texts.get(row).cmp(constant))).collect()
    } else if let Some(constant) = right.as_constant() {
        return left.map(&mut |value| Some(comparison.apply(value, constant).into()));
    } else {
        return Vector::compute(left.rows(), &mut |row| Some(comparison.apply(&left.get(row), &right.get(row)).into()));
    };

    Some(truths(results, any_null(&[Arc::clone(left), Arc::clone(right)])))
}

/// Marks the rows in which a condition has the value `wanted`, which NULL never has.
pub(crate) fn is(condition: &Vector, wanted: bool) -> Option<Vec<bool>> {
    if condition.as_constant().is_some_and(Value::is_null) {
        return Some(vec![false; condition.rows()]);
    }

    let mut marks = Vec::from_iter(condition.bools()?.iter().map(|truth| *truth == wanted));
    for (mark, is_null) in marks.iter_mut().zip(condition.mask().unwrap_or_default()) {
        *mark &= !is_null;
    }
    Some(marks)
}

pub(super) fn not(condition: &Vector) -> Option<Vector> {
    Some(truths(is(condition, false)?, condition.nulls().map(Cow::into_owned)))
}

pub(super) fn is_null(vector: &Vector) -> Vector {
    truths(vector.nulls().map_or_else(|| vec![false; vector.rows()], Cow::into_owned), None)
}

/// Computes `OR` if `decisive` is true, and `AND` otherwise.
pub(super) fn connect(sides: &[Arc<Vector>], decisive: bool) -> Option<Vector> {
    let mut decided = is(&sides[0], decisive)?;
    for (decided, by_right) in decided.iter_mut().zip(is(&sides[1], decisive)?) {
        *decided |= by_right;
    }

    let mut nulls = any_null(sides);
    for (is_null, decided) in nulls.iter_mut().flatten().zip(&decided) {
        *is_null &= !decided;
    }
    Some(truths(decided.into_iter().map(|decided| decided == decisive).collect(), nulls))
}

/// Computes `CASE`. `results` has one more item than `conditions`.
pub(super) fn case(results: &[Arc<Vector>], conditions: &[Arc<Vector>]) -> Option<Vector> {
    let mut choices = vec![conditions.len(); results[0].rows()];
    for (arm, condition) in conditions.iter().enumerate().rev() {
        for (choice, holds) in choices.iter_mut().zip(is(condition, true)?) {
            *choice = if holds { arm } else { *choice };
        }
    }

    // Numbering constants, such as the labels of ranges, copies none of them.
    let constants: Option<Vec<_>> = results.iter().map(|result| result.as_constant().cloned()).collect();
    match constants {
        Some(constants) => {
            Some(Vector::from_iter(constants).gather(&Vec::from_iter(choices.iter().map(|it| *it as u32))))
        }
        None => Vector::compute(choices.len(), &mut |row| Some(results[choices[row]].value(row))),
    }
}

pub(super) fn coalesce(vectors: &[Arc<Vector>]) -> Option<Vector> {
    Vector::compute(vectors.first()?.rows(), &mut |row| {
        Some(vectors.iter().map(|vector| vector.value(row)).find(|value| !value.is_null()).unwrap_or_default())
    })
}
