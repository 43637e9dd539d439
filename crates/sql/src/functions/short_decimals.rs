//! Adds, subtracts and multiplies columns of decimals as ints, while all results have at most 15 digits.

use std::sync::Arc;

use squall_types::vector::{DIGITS_LIMIT, Data, MAX_SCALE, Vector};

use super::columns::any_null;
use crate::expr::node::Node;

/// Gives the call of a binary operator on exact numbers its column form, if it has one.
pub(super) fn with_kernel(call: Node, operator: &str, arguments: &[Node]) -> Node {
    match (operator, arguments) {
        ("+", [_, _]) => call.with_kernel(arguments, |vectors| sum(vectors, 1)),
        ("-", [_, _]) => call.with_kernel(arguments, |vectors| sum(vectors, -1)),
        ("*", [_, _]) => call.with_kernel(arguments, product),
        _ => call,
    }
}

/// Returns the greatest magnitude, but at least 1.
fn greatest(digits: &[i64]) -> i64 {
    digits.iter().fold(1, |greatest, digits| greatest.max(digits.abs()))
}

fn sum(vectors: &[Arc<Vector>], sign: i64) -> Option<Vector> {
    let (left, left_scale) = vectors[0].decimals()?;
    let (right, right_scale) = vectors[1].decimals()?;

    let scale = left_scale.max(right_scale);
    let left_factor = 10_i64.pow((scale - left_scale).into());
    let right_factor = 10_i64.pow((scale - right_scale).into());
    let bound = greatest(&left).checked_mul(left_factor)?.checked_add(greatest(&right).checked_mul(right_factor)?)?;
    if bound >= DIGITS_LIMIT {
        return None;
    }

    let digits = left.iter().zip(right.iter()).map(|(a, b)| a * left_factor + b * right_factor * sign).collect();
    Some(Vector::new(Data::Decimals { digits, scale }).with_nulls(any_null(vectors)))
}

fn product(vectors: &[Arc<Vector>]) -> Option<Vector> {
    let (left, left_scale) = vectors[0].decimals()?;
    let (right, right_scale) = vectors[1].decimals()?;

    let scale = left_scale + right_scale;
    if scale > MAX_SCALE || greatest(&left).checked_mul(greatest(&right))? >= DIGITS_LIMIT {
        return None;
    }

    let digits = left.iter().zip(right.iter()).map(|(a, b)| a * b).collect();
    Some(Vector::new(Data::Decimals { digits, scale }).with_nulls(any_null(vectors)))
}
