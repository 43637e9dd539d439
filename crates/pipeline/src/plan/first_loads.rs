//! Finds the sources whose backlog a join `AS OF proctime()` waits for at the first start.

use std::collections::BTreeSet;

use squall_connectors::facts::{History, Replay};
use squall_sql::physical::{Input, Operator, Origin, PhysicalPlan};

use crate::model::{Component, Kind, Pipeline, producers};

impl Pipeline {
    /// Returns `true` if a source must read the rows that its input already has before the first barrier.
    pub(crate) fn loads_first(&self, source: &Component) -> bool {
        let mut streams = Vec::new();
        for component in &self.components {
            if let Kind::Query { query, .. } = &component.kind {
                streams.extend(looked_up_streams(query.lowered()));
            }
        }

        reaches_end(source) && producers(&self.components, &streams).iter().any(|it| it.id == source.id)
    }
}

/// Returns `true` if a source can tell that it has read its backlog: a table's snapshot, files, or a log such as a topic.
///
/// A broker that waits for acknowledgements cannot, because those need a checkpoint.
fn reaches_end(source: &Component) -> bool {
    let is_recorded = |history| source.is_bounded && history == History::Rewinds;

    source.source_facts().is_some_and(|facts| {
        facts.history == History::Snapshot
            || facts.reads_files
            || facts.replay == Replay::Since
            || is_recorded(facts.history)
    })
}

/// Returns the streams that feed the right side of a join `AS OF proctime()`.
fn looked_up_streams(plan: &PhysicalPlan) -> Vec<String> {
    let mut streams = Vec::new();
    let mut right_nodes = BTreeSet::new();

    for (index, node) in plan.nodes.iter().enumerate().rev() {
        let inputs: &[Input] = match node.operator {
            _ if right_nodes.contains(&index) => &node.inputs,
            Operator::Current(_) => &node.inputs[1..],
            _ => &[],
        };

        for input in inputs {
            match &input.from {
                Origin::Stream(name) => streams.push(name.clone()),
                Origin::Node(from) => _ = right_nodes.insert(*from),
            }
        }
    }
    streams
}
