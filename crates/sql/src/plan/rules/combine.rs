//! Aggregates appended rows before they are shuffled, where no reader needs a result for each of them.
//!
//! Only aggregates whose states merge exactly are combined, so results do not depend on when the combiner is flushed.

use crate::aggregate::Aggregate;
use crate::plan::nodes::{Aggregation, Emit, Operator, PhysicalPlan};
use crate::plan::transform::Item;

/// Turns each stateless node that only feeds such an aggregate into an [`Operator::Partial`].
pub(in crate::plan) fn combine(plan: &mut PhysicalPlan) {
    for index in 0..plan.nodes.len() {
        if let Some(aggregation) = combinable(plan, index) {
            if plan.readers(index).all(|(_, reader)| reader.emit == Emit::AtEnd) {
                unpack_percentiles(&mut plan.nodes[index].transform.items[aggregation.keys..], &aggregation.aggregates);
            }
            plan.nodes[index].operator = Operator::Partial(aggregation);
        }
    }
}

/// Passes each percentile a plain number, which saves an allocation for each row. Stored state needs the lists.
fn unpack_percentiles(arguments: &mut [Item], aggregates: &[Aggregate]) {
    for (argument, aggregate) in arguments.iter_mut().zip(aggregates) {
        let argument = match argument {
            Item::Filtered(_, filtered) => &mut **filtered,
            other => other,
        };

        if aggregate.percentile_position(1).is_some()
            && let Item::Packed(items, _) = argument
            && let [number @ Item::Number(..)] = items.as_slice()
        {
            *argument = number.clone();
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
