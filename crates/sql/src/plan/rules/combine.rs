//! Aggregates appended rows before they are shuffled, where no reader needs a result for each of them.
//!
//! Only aggregates whose states merge exactly are combined, so results do not depend on when the combiner is flushed.

use crate::aggregate::Aggregate;
use crate::plan::nodes::{Aggregation, Emit, Operator, PhysicalPlan};

/// Turns each stateless node that only feeds such an aggregate into an [`Operator::Partial`].
pub(in crate::plan) fn combine(plan: &mut PhysicalPlan) {
    for index in 0..plan.nodes.len() {
        if let Some(aggregation) = combinable(plan, index) {
            plan.nodes[index].operator = Operator::Partial(aggregation);
        }
    }
}

fn combinable(plan: &PhysicalPlan, index: usize) -> Option<Aggregation> {
    let readers: Vec<_> = plan.readers(index).collect();
    let [(_, reader)] = readers.as_slice() else { return None };
    let Operator::Aggregate(aggregate) = &reader.operator else { return None };

    // A result that only appends, such as that of `DISTINCT`, keeps the timing of its rows.
    let can_wait = reader.emit != Emit::EachRow && !reader.output.is_append();
    let is_stateless = matches!(plan.nodes[index].operator, Operator::Map);
    let is_exact = aggregate.aggregation.aggregates.iter().all(merges_exactly);

    (can_wait && is_stateless && is_exact && reader.input.is_append()).then(|| aggregate.aggregation.clone())
}

fn merges_exactly(aggregate: &Aggregate) -> bool {
    if aggregate.is_distinct() {
        return aggregate.counts_distinct();
    }

    aggregate.extreme().is_some() || aggregate.is_invertible() || aggregate.combines_as_list()
}
