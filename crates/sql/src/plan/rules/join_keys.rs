//! Finds the equalities by which a join can partition its rows.

use squall_types::DataType;

use crate::Expr;
use crate::expr::types::common_type;
use crate::plan::nodes::{Join, JoinKind, Strategy};
use crate::plan::predicate::Predicate;
use crate::plan::transform::Item;

/// Splits a join's condition into keys and other conditions.
pub(in crate::plan) fn with_keys(width: usize, kind: JoinKind, strategy: Strategy, predicates: Vec<Predicate>) -> Join {
    let (mut keys, mut others) = (Vec::new(), Vec::new());
    let takes_json = matches!(strategy, Strategy::Regular | Strategy::Temporal { .. } | Strategy::Current);
    for predicate in &predicates {
        match as_key(predicate, width, takes_json) {
            Some(key) => keys.push(key),
            None => others.push(predicate.test.clone()),
        }
    }
    Join { kind, predicates, strategy, keys, others }
}

/// Reads an equality in which each operand reads only one side.
pub(in crate::plan) fn as_key(predicate: &Predicate, width: usize, takes_json: bool) -> Option<(Item, Item, String)> {
    let [a, b] = predicate.equality.as_ref()?;
    let is_side = |expr: &Expr, is_left: bool| {
        !expr.columns().is_empty() && expr.columns().iter().all(|column| (*column < width) == is_left)
    };
    let (left, right) = [(a, b), (b, a)].into_iter().find(|(a, b)| is_side(&a.0, true) && is_side(&b.0, false))?;
    let common =
        common_type(left.0.data_type(), right.0.data_type()).filter(|it| takes_json || it.base() != DataType::Json)?;
    let [left_key, right_key] = [left.0.clone(), right.0.remap(&|column| column - width)].map(|key| match common {
        DataType::Json | DataType::Nested(_) => Item::Json(Box::new(key.into())),
        // A Rust component can emit ints in a float column.
        DataType::Float => Item::Float(Box::new(key.into())),
        _ => Item::from(key.clone()).widened(key.data_type(), common),
    });
    Some((left_key, right_key, format!("{} = {}", left.1, right.1)))
}
