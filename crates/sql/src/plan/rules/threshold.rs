//! Finds the joins that only compare their left rows with a changing value, as in `v > (SELECT avg(v) FROM t)`.
//!
//! When such a value is replaced, only the rows between its old and its new version have another result. This changes
//! neither the join's plan nor its state.

use std::ops::RangeInclusive;

use squall_types::Value;

use super::JoinRange;
use crate::Expr;
use crate::plan::nodes::{JoinKind, PairJoin};
use crate::plan::transform::{Item, Step, Transform};

/// An inequality between the two sides of a join, which is a condition of the join or a filter of its results.
#[derive(Clone)]
pub struct Threshold {
    /// Gives each row the value of its operand, as an interval of one point.
    points: JoinRange,
    /// The right columns that anything else reads.
    fixed: Vec<usize>,
}

impl Threshold {
    /// Returns the first such inequality of a join whose results pass through `transform`.
    pub fn find(join: &PairJoin, transform: &Transform) -> Option<Self> {
        // Otherwise a replacement could change which rows are emitted without a partner.
        let keeps_matches = join.kind == JoinKind::Left && join.conditions.is_empty();
        if join.kind != JoinKind::Inner && !keeps_matches {
            return None;
        }

        let right = join.left_width..join.left_width + join.right_width;
        let mut points = None;
        let mut others = transform.items.clone();
        let conditions = join.conditions.iter().cloned().map(Step::Filter);
        for step in conditions.chain(transform.steps.iter().cloned()) {
            let reads_pair = |test: &Expr| test.columns().iter().all(|column| *column < right.end);
            if let Step::Filter(test) = &step
                && points.is_none()
                && reads_pair(test)
                && let Some(found) = JoinRange::of_points(test, join.left_width)
            {
                points = Some(found);
            } else {
                others.extend(step.items());
            }
        }

        let read = others.iter().flat_map(Item::columns).filter(|column| right.contains(column));
        Some(Self { points: points?, fixed: read.map(|column| column - right.start).collect() })
    }

    /// Returns the range that gives each left row the interval which [`crossed`](Self::crossed) refers to.
    pub fn points(&self) -> &JoinRange {
        &self.points
    }

    /// Returns an interval that overlaps those of all left rows whose results differ for two right rows. Returns `None`
    /// if the results of any row may differ.
    pub fn crossed(&self, old: &[Value], new: &[Value]) -> Option<RangeInclusive<f64>> {
        if self.fixed.iter().any(|column| old[*column] != new[*column]) {
            return None;
        }

        // The interval of an operand that fails has no bounds.
        let old = self.points.interval(false, old)?;
        let new = self.points.interval(false, new)?;
        Some(old.start().min(*new.start())..=old.end().max(*new.end()))
    }
}
