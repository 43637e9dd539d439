//! Plans a whole pipeline as one graph, from its sources to its sinks.
//!
//! The check has found the changelog, the event time and the boundedness of each stream, forwards from the sources.
//! [`Retractions`] adds the removals of corrected windows. One pass backwards from the sinks then chooses the form in which
//! each component reads its inputs, and from that the physical plan of each query. The builder only instantiates the result.

mod corrections;
mod first_loads;
mod reading;
mod refresh;
mod retractions;

use std::collections::BTreeMap;

use squall_operators::{Corrections, Delivery};
use squall_sql::Query;
use squall_sql::physical::{Demand, Emit, Operator, PhysicalPlan};

pub(crate) use self::reading::Reading;
pub(crate) use self::retractions::Retractions;
use crate::model::{Component, Kind, Pipeline};

/// The kind of run that a plan is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Run {
    /// Its state ends with the process.
    Transient,
    /// Its state may be restored by a pipeline with other readers.
    Durable,
    /// It reads recorded data, which is never idle, and the result of every row is observed.
    Replay,
}

/// The form in which a component reads one of its inputs.
#[derive(Clone)]
pub(crate) enum Edge {
    /// The rows as the input emits them: appended, or upserts.
    Rows,
    /// The complete results of windows that also emit additive ones.
    Complete,
    /// Changes with weights, which the component needs at this time.
    Changes(Emit),
    /// Changes, which a bolt before the component turns into this form.
    Delivered(Reading),
}

impl Edge {
    /// Returns the needs of the edge's reader.
    fn demand(&self) -> Demand {
        let changes = |emit| Demand { emit, reads_changes: true };

        match self {
            Self::Rows | Self::Complete => Demand { emit: Emit::EachRow, reads_changes: false },
            Self::Changes(emit) => changes(*emit),
            Self::Delivered(reading) if reading.is_final => changes(Emit::AtEnd),
            Self::Delivered(_) => changes(Emit::EachCheckpoint),
        }
    }
}

/// A query that has been adapted to its inputs and its readers.
pub(crate) struct PlannedQuery {
    pub physical: PhysicalPlan,
    pub corrections: Corrections,
}

/// The physical plan of a pipeline.
pub(crate) struct Plan {
    queries: BTreeMap<String, PlannedQuery>,
    /// By the id of the reader, and the name of the stream.
    edges: BTreeMap<(String, String), Edge>,
}

impl Plan {
    pub fn of(pipeline: &Pipeline, run: Run) -> Self {
        let retractions = if run == Run::Replay { Retractions::default() } else { Retractions::of(pipeline) };
        let mut plan = Self { queries: BTreeMap::new(), edges: BTreeMap::new() };

        for component in pipeline.components.iter().rev() {
            if let Kind::Query { query, keys, .. } = &component.kind {
                let query: &Query = retractions.queries.get(&component.id).unwrap_or(query);
                let demand = plan.demand(&component.id, run, keys.ttl.is_some());
                let planned =
                    PlannedQuery { physical: query.physical(demand), corrections: pipeline.corrections(component) };
                plan.queries.insert(component.id.clone(), planned);
            }

            for input in &component.inputs {
                let edge = plan.choose_edge(pipeline, &retractions, component, input);
                plan.edges.insert((component.id.clone(), input.clone()), edge);
            }
        }

        plan
    }

    /// Combines the needs of a stream's readers, all of which have been planned.
    fn demand(&self, stream: &str, run: Run, has_ttl: bool) -> Demand {
        let edges = self.edges.iter().filter(|((_, input), _)| input == stream);
        let demands: Vec<_> = edges.map(|(_, edge)| edge.demand()).collect();

        let latest = match run {
            Run::Replay => Emit::EachRow,
            // State in which nothing has been emitted would not fit a reader that an update adds. An expiry changes a
            // result while the input is read.
            Run::Transient if !has_ttl => Emit::AtEnd,
            Run::Transient | Run::Durable => Emit::EachCheckpoint,
        };

        Demand {
            emit: demands.iter().map(|demand| demand.emit).fold(latest, Emit::min),
            reads_changes: run == Run::Replay || demands.iter().any(|demand| demand.reads_changes),
        }
    }

    fn choose_edge(&self, pipeline: &Pipeline, retractions: &Retractions, reader: &Component, input: &str) -> Edge {
        // A row's removal comes from the same task as the row, so a view needs no bolt to order them.
        if retractions.views.contains(&reader.id) {
            return Edge::Changes(Emit::EachCheckpoint);
        }
        if let Some(reading) = retractions.readings.get(&reader.id).cloned().or_else(|| pipeline.reading(reader)) {
            return Edge::Delivered(reading);
        }

        let retracting = retractions.queries.get(input);
        let is_updating = retracting.map_or(&pipeline.streams[input], Query::output).is_updating();
        if let Some(query) = self.queries.get(&reader.id).filter(|_| is_updating) {
            return Edge::Changes(query.physical.needs_changes_of(input));
        }

        let has_both = pipeline.component(input).is_some_and(|it| pipeline.corrections(it) == Corrections::Both);
        if has_both && retracting.is_none() && pipeline.replaces_rows(reader) { Edge::Complete } else { Edge::Rows }
    }

    pub fn query(&self, component: &Component) -> &PlannedQuery {
        &self.queries[&component.id]
    }

    pub fn edge(&self, reader: &Component, input: &str) -> &Edge {
        &self.edges[&(reader.id.clone(), input.to_owned())]
    }

    /// Returns the form in which a component gets the changes of its input, if it needs a bolt for that.
    pub fn reading(&self, reader: &Component) -> Option<&Reading> {
        reader.inputs.iter().find_map(|input| match self.edge(reader, input) {
            Edge::Delivered(reading) => Some(reading),
            Edge::Rows | Edge::Complete | Edge::Changes(_) => None,
        })
    }

    /// Returns `true` if a component gets the net change between two barriers.
    pub fn delivers_net_changes(&self) -> bool {
        self.edges.values().any(|edge| matches!(edge, Edge::Delivered(reading) if reading.delivery != Delivery::Final))
    }

    /// Returns `true` if a join looks rows up in an updating result, which is consistent only at a barrier.
    pub fn looks_up_changes(&self) -> bool {
        let mut nodes = self.queries.values().flat_map(|query| &query.physical.nodes);
        nodes.any(|node| matches!(node.operator, Operator::Current(_)))
    }
}
