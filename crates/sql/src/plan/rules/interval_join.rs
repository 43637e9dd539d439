//! Finds bounds on the event times of a join, by which it can forget rows.

use sqlparser::ast::BinaryOperator;

use super::join_keys::with_keys;
use crate::plan::nodes::{Join, JoinKind, Node, Strategy};
use crate::plan::predicate::{Predicate, Shifted};

/// The bounds on the difference between the event times of a join's sides.
#[derive(Default)]
struct Interval {
    times: Option<(Shifted, Shifted)>,
    lower: Option<i64>,
    upper: Option<i64>,
}

/// Finds a lower and an upper bound on the event times. With `by_window`, every column that identifies a window stands
/// for the window's event time, which makes this the rule for window joins too.
pub(super) fn recognise_interval_join(
    left: &Node,
    right: &Node,
    kind: JoinKind,
    predicates: &[Predicate],
    by_window: bool,
) -> Option<Join> {
    if !matches!(kind, JoinKind::Inner | JoinKind::Left) {
        return None;
    }
    let (mut interval, mut rest) = (Interval::default(), Vec::new());
    for predicate in predicates {
        let mut add = |bound: &Option<_>| bound.as_ref().and_then(|it| interval.add(left, right, it, by_window));
        let added = predicate.bounds.iter().filter_map(&mut add).count();
        // Equal windows are also a key, which spreads the rows over the tasks.
        if added == 0 || added < predicate.bounds.len() || (by_window && predicate.equality.is_some()) {
            rest.push(predicate.clone());
        }
    }
    let (times, lower, upper) = (interval.times?, interval.lower?, interval.upper?);
    let strategy = Strategy::Interval { left: times.0, right: times.1, lower, upper };
    Some(Join { predicates: predicates.to_vec(), ..with_keys(left.width(), kind, strategy, rest) })
}

impl Interval {
    /// Adds `a op b`, if it compares the event times of the two sides.
    fn add(
        &mut self,
        left: &Node,
        right: &Node,
        (a, op, b): &(Shifted, BinaryOperator, Shifted),
        by_window: bool,
    ) -> Option<()> {
        // The bounds of `a - b`, where a and b include their offsets.
        let (lower, upper) = match op {
            BinaryOperator::Eq => (Some(0), Some(0)),
            BinaryOperator::GtEq => (Some(0), None),
            BinaryOperator::Gt => (Some(1), None),
            BinaryOperator::LtEq => (None, Some(0)),
            BinaryOperator::Lt => (None, Some(-1_i64)),
            _ => return None,
        };
        let negated = |bound: Option<i64>| bound.map(|bound| -bound);
        let (on_left, on_right, lower, upper) = match (a.0 < left.width(), b.0 < left.width()) {
            (false, true) => (b, a, lower, upper),
            (true, false) => (a, b, negated(upper), negated(lower)),
            _ => return None,
        };
        // Returns the side's event time, and the distance from it to the operand.
        let event_time = |plan: &Node, (column, offset): Shifted| match plan.times[column].window {
            Some(own) if by_window => {
                let first = plan.times.iter().enumerate().find_map(|(index, time)| Some((index, time.window?)))?;
                Some((first, offset - own))
            }
            _ => plan.times[column].is_event_time().then_some(((column, 0), offset)),
        };
        let (on_left, on_right) =
            (event_time(left, *on_left)?, event_time(right, (on_right.0 - left.width(), on_right.1))?);
        (*self.times.get_or_insert((on_left.0, on_right.0)) == (on_left.0, on_right.0)).then_some(())?;
        let shift = on_left.1 - on_right.1;
        self.lower = lower.map(|bound| bound + shift).into_iter().chain(self.lower).max();
        self.upper = upper.map(|bound| bound + shift).into_iter().chain(self.upper).min();
        Some(())
    }
}
