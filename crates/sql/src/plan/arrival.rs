//! The number by which arrival breaks a tie in an order.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::nodes::{Kind, Plan, Time};
use super::transform::{Item, Transform};
use crate::released::Change;
use crate::{Environment, Expr};

thread_local! {
    /// Compiled items are shared between threads and get only the row, so the number is kept for each thread.
    static NUMBER: Cell<i64> = const { Cell::new(0) };
}

/// Sets the arrival number of the next row. It must grow with each row of a task.
#[inline]
pub fn set_arrival_number(number: i64) {
    NUMBER.set(number);
}

/// Returns the item that reads the number. With `is_negated`, later rows have smaller numbers.
pub(super) fn item(is_negated: bool) -> Item {
    Item::Expr(Expr::arrival(move || if is_negated { -NUMBER.get() } else { NUMBER.get() }))
}

/// Returns `true` if arrival breaks the ties of an order by `key`, for `work`.
///
/// A row that can be removed must sort by its values alone, because its removal has another number. That includes the
/// result of a window, which a correction can retract.
pub(super) fn breaks_ties(key: Time, updates: bool, work: &str, env: &Environment) -> bool {
    let is_rows_own_time = key.event && key.window.is_none() && !updates;
    is_rows_own_time && env.rules().applies(Change::ShapeAfter04, &format_args!("rows with equal times in {work}"))
}

/// Returns `true` if rows can be removed from `plan`, now or once a window before it is allowed to correct its results.
pub(super) fn may_be_removed(plan: &Plan) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = vec![plan];

    while let Some(node) = pending.pop() {
        if node.updates || matches!(node.kind, Kind::Aggregate(..)) {
            return true;
        }
        if seen.insert(Rc::as_ptr(node)) {
            pending.extend(node.kind.inputs());
        }
    }
    false
}

impl Transform {
    /// Returns `true` if the caller must [set an arrival number](set_arrival_number) before each row.
    pub fn reads_arrival(&self) -> bool {
        let computed = Vec::from_iter(self.steps.iter().flat_map(super::transform::Step::items));
        self.items.iter().chain(&computed).any(Item::reads_arrival)
    }
}

impl Item {
    /// Returns `true` if the item depends on the row's [arrival number](set_arrival_number).
    pub fn reads_arrival(&self) -> bool {
        match self {
            Self::Expr(expr) => expr.is_arrival(),
            Self::Filtered(_, item) => item.reads_arrival(),
            Self::Packed(items, _) => items.iter().any(Self::reads_arrival),
            _ => false,
        }
    }
}
