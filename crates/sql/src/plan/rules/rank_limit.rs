//! Turns a condition on a rank into a Top N.

use crate::plan::frames::{Limit, OverCall};
use crate::plan::nodes::{Node, Over};
use crate::plan::predicate::Predicate;
use crate::plan::window::MAX_FAN_OUT;

/// Turns an upper bound on a rank into a limit, so that other rows need not be numbered. Returns the other predicates.
pub(super) fn recognise_top_n(input: &Node, over: &mut Over, mut predicates: Vec<Predicate>) -> Vec<Predicate> {
    let limit = |predicate: &Predicate| {
        let (column, first, last) = predicate.range?;
        let OverCall::Rank(ranking) = over.calls.get(column.checked_sub(input.width())?)?.0 else { return None };
        let (first, last) = (usize::try_from(first.max(1)).ok()?, usize::try_from(last).ok()?);
        (first..=MAX_FAN_OUT).contains(&last).then_some(Limit { ranking, first, last })
    };
    // Other calls can read the rows beyond the limit.
    let only_ranks = over.calls.iter().all(|(call, _)| matches!(call, OverCall::Rank(_)));
    let found = predicates.iter().enumerate().find_map(|(position, it)| Some((position, limit(it)?)));
    if let Some((position, limit)) = found.filter(|_| only_ranks && over.limit.is_none()) {
        over.limit = Some(limit);
        predicates.remove(position);
    }
    predicates
}
