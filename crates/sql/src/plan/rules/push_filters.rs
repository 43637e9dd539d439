//! Moves each condition as far down the tree as its columns allow, and into the joins that can use it.

use super::interval_join::recognise_interval_join;
use super::join_keys::with_keys;
use super::rank_limit::recognise_top_n;
use crate::Expr;
use crate::plan::nodes::{JoinKind, Kind, Node, Plan, Strategy};
use crate::plan::predicate::Predicate;

/// Filters a plan. `whole` is the conjunction of `predicates`, if the query states it as one expression.
pub(in crate::plan) fn filter(input: Plan, predicates: Vec<Predicate>, whole: Option<Expr>) -> Plan {
    match whole {
        // The source can apply a whole condition, and its parts keep guarding each other.
        Some(whole) if !absorbs_predicates(&input) => filter_early(input, whole),
        _ => push_predicates(input, predicates),
    }
}

/// Returns `true` if a predicate on top of this plan can change the way in which it runs.
fn absorbs_predicates(plan: &Node) -> bool {
    match &plan.kind {
        Kind::Filter(input, _) | Kind::Project(input, _) | Kind::Extend(input, ..) => absorbs_predicates(input),
        Kind::Join(left, _, join) => match join.strategy {
            Strategy::Regular => true,
            Strategy::Lookup => join.predicates.is_empty() || absorbs_predicates(left),
            Strategy::Interval { .. } | Strategy::Temporal { .. } | Strategy::Current => false,
        },
        Kind::Over(..) => true,
        _ => false,
    }
}

/// Runs a condition before the steps that only append columns which it does not read.
fn filter_early(input: Plan, condition: Expr) -> Plan {
    let reads_only = |plan: &Node| condition.columns().iter().all(|column| *column < plan.width());
    match &input.kind {
        Kind::Extend(inner, step, columns) if reads_only(inner) => {
            Kind::Extend(filter_early(inner.clone(), condition), step.clone(), columns.clone())
        }
        Kind::Join(left, table, join) if matches!(join.strategy, Strategy::Lookup) && reads_only(left) => {
            Kind::Join(filter_early(left.clone(), condition), table.clone(), join.clone())
        }
        _ => Kind::Filter(input, vec![condition]),
    }
    .plan()
}

fn reads_only(predicate: &Predicate, plan: &Node) -> bool {
    predicate.columns().all(|column| column < plan.width())
}

/// Moves each predicate as far down as its columns allow.
fn push_predicates(input: Plan, predicates: Vec<Predicate>) -> Plan {
    if predicates.is_empty() {
        return input;
    }
    // A join cannot wait for a function, so such a call stays above it, with the predicates that it may guard.
    let mut is_guarded = false;
    let (above, predicates): (Vec<_>, Vec<_>) = predicates.into_iter().partition(|predicate| {
        let calls = predicate.test.batch_functions().next().is_some();
        is_guarded |= calls;
        calls || (is_guarded && !cannot_fail(predicate))
    });
    if !above.is_empty() {
        return Kind::Filter(push_predicates(input, predicates), above.into_iter().map(|it| it.test).collect()).plan();
    }
    let (input, kept): (_, Vec<_>) = match &input.kind {
        _ if !absorbs_predicates(&input) => (input, predicates),
        // A later predicate may rely on these conditions, as `1 / n > 0` relies on `n <> 0`.
        Kind::Filter(inner, conditions) => {
            let (moved, kept) = predicates.into_iter().partition(cannot_fail);
            (Kind::Filter(push_predicates(inner.clone(), moved), conditions.clone()).plan(), kept)
        }
        Kind::Project(inner, items) => {
            let source = |column: usize| items[column].0.as_column();
            let (moved, kept): (Vec<_>, _) =
                predicates.into_iter().partition(|it| it.columns().all(|column| source(column).is_some()));
            let moved = moved.iter().map(|it| it.remap(&|column| source(column).unwrap_or(column))).collect();
            (Kind::Project(push_predicates(inner.clone(), moved), items.clone()).plan(), kept)
        }
        Kind::Extend(inner, step, columns) => {
            let (moved, kept) = predicates.into_iter().partition(|it| reads_only(it, inner));
            (Kind::Extend(push_predicates(inner.clone(), moved), step.clone(), columns.clone()).plan(), kept)
        }
        Kind::Join(left, right, it) if it.kind == JoinKind::Inner => {
            let (moved, own): (_, Vec<_>) = predicates.into_iter().partition(|it| reads_only(it, left));
            let all = it.predicates.iter().cloned().chain(own).collect();
            (join(push_predicates(left.clone(), moved), right.clone(), it.kind, all), Vec::new())
        }
        Kind::Join(left, right, it) if it.kind != JoinKind::Full => {
            let (moved, kept) = predicates.into_iter().partition(|it| reads_only(it, left));
            (join(push_predicates(left.clone(), moved), right.clone(), it.kind, it.predicates.clone()), kept)
        }
        Kind::Over(inner, spec) => {
            let mut spec = spec.clone();
            let kept = recognise_top_n(inner, &mut spec, predicates);
            (Kind::Over(inner.clone(), spec).plan(), kept)
        }
        _ => (input, predicates),
    };
    if kept.is_empty() { input } else { Kind::Filter(input, kept.into_iter().map(|it| it.test).collect()).plan() }
}

fn cannot_fail(predicate: &Predicate) -> bool {
    predicate.range.is_some()
        || predicate.equality.as_ref().is_some_and(|operands| operands.iter().all(|it| it.0.as_column().is_some()))
        || (!predicate.bounds.is_empty() && predicate.bounds.iter().all(Option::is_some))
}

/// Joins two plans with the strategy that keeps the least state.
pub(in crate::plan) fn join(left: Plan, right: Plan, kind: JoinKind, predicates: Vec<Predicate>) -> Plan {
    let width = left.width();
    if matches!(right.kind, Kind::Table(..)) {
        return Kind::Join(left, right, with_keys(width, kind, Strategy::Lookup, predicates)).plan();
    }
    let bounded = |by_window| recognise_interval_join(&left, &right, kind, &predicates, by_window);
    if let Some(join) = bounded(false).or_else(|| bounded(true)) {
        return Kind::Join(left, right, join).plan();
    }
    // A row that fails a condition on its own side need not be stored, unless it is emitted without a match.
    let (mut on_left, mut on_right, mut both) = (Vec::new(), Vec::new(), Vec::new());
    for predicate in predicates {
        if matches!(kind, JoinKind::Inner | JoinKind::Semi) && reads_only(&predicate, &left) {
            on_left.push(predicate);
        } else if kind != JoinKind::Full && predicate.columns().all(|column| column >= width) {
            on_right.push(predicate.remap(&|column| column - width));
        } else {
            both.push(predicate);
        }
    }
    let join = with_keys(width, kind, Strategy::Regular, both);
    Kind::Join(push_predicates(left, on_left), push_predicates(right, on_right), join).plan()
}
