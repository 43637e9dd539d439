//! Decides which windows retract their results when they get more rows after idleness has closed them.
//!
//! A retraction must reach every reader, so a window does this only if all queries, sinks and views after it can remove rows.

use std::collections::{BTreeMap, BTreeSet};

use squall_operators::{Corrections, Delivery, ResultInput};
use squall_sql::physical::PhysicalNode;
use squall_sql::{Query, StreamSchema};

use super::Reading;
use crate::model::{Component, Kind, Pipeline};

/// The components that run differently from the way in which they were checked.
#[derive(Default)]
pub(crate) struct Retractions {
    /// The queries that emit or read retractions.
    pub(super) queries: BTreeMap<String, Query>,
    /// The sinks, results and alerts that get them.
    pub(super) readings: BTreeMap<String, Reading>,
    /// The views that get them. They read the changes at once, because a row's removal comes from the same task as the row.
    pub(super) views: BTreeSet<String>,
    /// For each query whose windows would retract, the component that prevents it.
    obstacles: BTreeMap<String, String>,
}

impl Retractions {
    pub fn of(pipeline: &Pipeline) -> Self {
        // Without checkpoints, the readers would store every result in order to replace it.
        let needs_them = |it: &&Component| {
            pipeline.has_checkpoints() && pipeline.can_reopen(it) && pipeline.corrections(it) == Corrections::None
        };
        let mut windows: BTreeSet<_> = pipeline.components.iter().filter(needs_them).map(|it| &it.id).collect();
        let mut obstacles = BTreeMap::new();
        loop {
            let mut plan = Self::default();
            let mut components = pipeline.components.iter();
            let Some(obstacle) = components.find(|it| plan.add(pipeline, it, windows.contains(&it.id)).is_none())
            else {
                return Self { obstacles, ..plan };
            };
            for cause in plan.causes(pipeline, obstacle).into_iter().filter(|id| windows.remove(id)) {
                obstacles.insert(cause.clone(), obstacle.id.clone());
            }
        }
    }

    /// Describes the output of a component's windows if they get more rows after idleness has closed them.
    pub fn describe(&self, pipeline: &Pipeline, component: &Component) -> Option<String> {
        pipeline.can_reopen(component).then_some(())?;
        if let Some(cause) = self.cause_of_drops(pipeline, component) {
            let mut times = pipeline.upstream(component).filter_map(|it| pipeline.event_time_of(it));
            let advice = if times.all(|time| !time.advance_when_idle) {
                "it therefore waits for a producer that stalls, and only a file or partition that pauses for idle_after \
                 while others continue can cause this"
            } else {
                "to wait instead, set advance_when_idle = false and a longer idle_after"
            };
            return Some(format!("drops them as late, because {cause}; {advice}"));
        }

        let description = match pipeline.corrections(component) {
            _ if self.queries.contains_key(&component.id) => {
                "retracts its result, and is emitted again with the complete result"
            }
            Corrections::Additive => "is emitted again for the new rows alone, so totals add up",
            Corrections::Both => {
                "is emitted again: complete for readers with a key, and for the new rows alone for others"
            }
            _ => "is emitted again with the complete result",
        };
        Some(description.to_owned())
    }

    /// Returns the reason why a component drops the rows of a window that idleness has closed, if it does.
    pub fn cause_of_drops(&self, pipeline: &Pipeline, component: &Component) -> Option<String> {
        let drops = pipeline.can_reopen(component)
            && pipeline.corrections(component) == Corrections::None
            && !self.queries.contains_key(&component.id);

        drops.then(|| match self.obstacles.get(&component.id) {
            Some(obstacle) if *obstacle == component.id => "the rest of the query cannot remove a result".to_owned(),
            Some(obstacle) => format!("`{obstacle}` cannot remove a result"),
            None => "checkpoints are off".to_owned(),
        })
    }

    /// Returns the schema of a stream if it has removals that the checked one lacks.
    fn changed(&self, pipeline: &Pipeline, stream: &str) -> Option<&StreamSchema> {
        let schema = self.queries.get(stream)?.output();
        (!pipeline.streams[stream].removes_rows() && schema.removes_rows()).then_some(schema)
    }

    /// Returns a component and the queries whose retractions reach it.
    fn causes<'a>(&self, pipeline: &'a Pipeline, component: &'a Component) -> BTreeSet<&'a String> {
        let mut causes = BTreeSet::from([&component.id]);
        for it in pipeline.components.iter().rev() {
            if causes.contains(&it.id) {
                causes.extend(it.inputs.iter().filter(|input| self.changed(pipeline, input).is_some()));
            }
        }
        causes
    }

    /// Adapts a component to the retractions of its inputs, and of its own windows. Returns `None` if that is impossible.
    fn add(&mut self, pipeline: &Pipeline, component: &Component, has_windows: bool) -> Option<()> {
        let (id, inputs) = (component.id.clone(), &component.inputs);
        let is_new = |input: &str| self.changed(pipeline, input).is_some() && !pipeline.streams[input].is_updating();
        if !has_windows && inputs.iter().all(|input| self.changed(pipeline, input).is_none()) {
            return Some(());
        }
        match &component.kind {
            // It already reads changes.
            Kind::Query { .. } if !has_windows && !inputs.iter().any(|input| is_new(input)) => {}
            Kind::Query { query, keys, .. } => {
                let query = query.with_retractions(is_new).filter(|_| keys.ttl.is_none())?;
                (!query.lowered().nodes.iter().any(|node| joins_refreshed(pipeline, node))).then_some(())?;
                self.queries.insert(id, query);
            }
            Kind::View(_) => _ = self.views.insert(id),
            Kind::Result(result) if result.input == ResultInput::Anonymous => return None,
            Kind::Result(result) => _ = self.readings.insert(id, Reading::of_result(result)),
            Kind::Source { .. } | Kind::Sink { reading: Some(_), .. } => {}
            Kind::Sink { connector, .. } => {
                let schema = |input: &String| self.changed(pipeline, input).unwrap_or(&pipeline.streams[input]);
                let (node, schemas) = (pipeline.root.get("sink")?.get(&id)?, Vec::from_iter(inputs.iter().map(schema)));
                let emit = node.get("emit").and_then(|emit| serde::Deserialize::deserialize(emit).ok());
                let reading = Reading::of_sink(connector.as_ref(), node, emit, &schemas).ok()?;
                let is_valid = connector.check(&Reading::columns(reading.as_ref(), &schemas[0].columns)).is_empty();
                (is_valid && reading.as_ref().is_none_or(|it| it.delivery != Delivery::Final)).then_some(())?;
                self.readings.extend(reading.map(|reading| (id, reading)));
            }
            Kind::Operator(operators) => operators.reading.as_ref().map(drop)?,
        }
        Some(())
    }
}

/// Returns `true` if a node joins changes with a table that may differ when a row is removed.
fn joins_refreshed(pipeline: &Pipeline, node: &PhysicalNode) -> bool {
    let is_refreshed =
        |name: &str| pipeline.tables.iter().any(|table| table.id == name && table.keys.refresh_interval().is_some());
    node.tables_joined_with_changes().any(is_refreshed)
}
