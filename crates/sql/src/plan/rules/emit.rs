//! Decides when each node emits an updating result, backwards from the needs of the query's readers.

use crate::plan::changelog::Changelog;
use crate::plan::nodes::{Emit, PhysicalPlan};

/// The needs of a query's readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The earliest time at which any reader needs a change.
    pub emit: Emit,
    /// Whether any reader needs upserts as changes with weights.
    pub reads_changes: bool,
}

/// Sets [`emit`](crate::physical::PhysicalNode::emit) of each node to the latest time that its readers allow.
pub(in crate::plan) fn choose_emit(plan: &mut PhysicalPlan, demand: Demand) {
    for index in (0..plan.nodes.len()).rev() {
        let is_last = index + 1 == plan.nodes.len();
        let needed = plan.readers(index).map(|(_, reader)| reader.needs_input()).min().unwrap_or(demand.emit);

        let node = &mut plan.nodes[index];
        node.has_change_stream = is_last && demand.reads_changes && node.output.is_upsert();
        node.emit = match node.output {
            Changelog::Upsert { .. } if node.has_change_stream => needed,
            Changelog::Upsert { .. } => Emit::EachRow,
            // Readers sum weights, so none of them needs the steps between two checkpoints.
            Changelog::Retract => needed.max(Emit::EachCheckpoint),
            // No later row changes these results, so waiting for the end would save no work.
            Changelog::Append => Emit::EachCheckpoint,
        };
    }
}
