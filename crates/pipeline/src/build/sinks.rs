//! Adds sinks, and tells each about the others.

use squall::{DEFER_SETTING, TopologyBuilder};
use squall_connectors::registry::{DeclaredSink, OptionError};
use squall_operators::Pinned;
use squall_types::topology::settings::{EARLY_COMMIT, STAGE_AT_DESTINATION};

use super::{Builder, Target};
use crate::connectors::AnySink;
use crate::model::{Component, Kind, Pipeline};
use crate::plan::{Plan, Reading, Run};

impl Pipeline {
    /// Returns `true` if waiting output may bring a checkpoint forward.
    pub(super) fn commits_early(&self) -> bool {
        // Each checkpoint costs such a sink a request or a file, and its rows appear no sooner.
        let rolls_files = |it: &Component| it.sink_facts().is_some_and(|facts| facts.rolls_files);

        let has_interval = self.checkpoints.as_ref().is_some_and(|keys| keys.interval.is_some());
        self.has_checkpoints() && !has_interval && !self.components.iter().any(rolls_files)
    }

    /// Returns `true` if a sink's output would pass through the masters, although all workers reach its destination.
    fn stages_at_destination(&self, sink: &Component) -> bool {
        let uses_masters = self.has_checkpoints() && self.checkpoints.as_ref().is_none_or(|keys| keys.s3.is_none());
        let is_reachable = sink.local_path().is_none_or(|(_, shared)| shared);
        uses_masters && is_reachable && sink.sink_facts().is_some_and(|facts| facts.stages)
    }

    /// Turns on checkpoints for a local run that does not resume, if its sinks must commit together.
    ///
    /// This asks the sinks' servers and blocks, so do not call it from an async task.
    pub fn add_required_checkpoints(&self, topology: &mut TopologyBuilder) {
        let Some(checkpoints) = self.checkpoints() else { return };

        let sinks = self.declared_sinks(&Plan::of(self, Run::Transient));
        if sinks.iter().any(|(connector, sink)| connector.needs_checkpoints(sink, &sinks)) {
            topology.checkpoints(checkpoints);
        }
    }

    fn declared_sinks(&self, plan: &Plan) -> Vec<(&dyn AnySink, DeclaredSink)> {
        let sinks = self.components.iter().filter_map(|component| match &component.kind {
            Kind::Sink { connector, .. } => Some((&**connector, self.declare_sink(component, plan))),
            _ => None,
        });
        sinks.collect()
    }

    fn declare_sink(&self, sink: &Component, plan: &Plan) -> DeclaredSink {
        let input = Reading::columns(plan.reading(sink), &self.schema_of(sink).columns);
        let section = self.root.get(sink.section()).and_then(|section| section.get(&sink.id));

        let mut declared = DeclaredSink::new(&sink.id, sink.common.on_error.into(), input);
        declared.has_explicit_on_error = section.is_some_and(|section| section.get("on_error").is_some());
        declared
    }
}

impl Builder<'_> {
    pub(super) fn sink(&mut self, component: &Component, connector: &dyn AnySink) -> Result<(), OptionError> {
        let (parallelism, tasks) = self.counts(component);
        let inputs: Vec<_> = component.inputs.iter().flat_map(|input| self.input(component, input)).collect();
        let declared = self.pipeline.declare_sink(component, self.plan);
        let is_spread = component.sink_facts().is_some_and(|facts| facts.can_spread) && self.spreads_rows(component);

        let mut sink = match self.target {
            Target::Test(_) | Target::Backtest => crate::fixtures::add_sink(&mut self.topology, &component.id),
            _ => connector.add(&mut self.topology, &declared, &self.pipeline.declared_sinks(self.plan))?,
        };
        sink = sink.parallelism(parallelism).tasks(tasks);
        if self.plan.reading(component).is_some() || self.pipeline.follows_changes(component) {
            // After a rollback, nothing would remove a row that was written before its checkpoint.
            sink = sink.config(DEFER_SETTING, true);
        }
        if self.target.takes_checkpoints() && self.pipeline.commits_early() {
            sink = sink.set(&EARLY_COMMIT, true);
        }
        if matches!(self.target, Target::Cluster) && self.pipeline.stages_at_destination(component) {
            sink = sink.set(&STAGE_AT_DESTINATION, true);
        }

        for (from, stream) in &inputs {
            let stream = (from.as_str(), stream.as_str());
            sink = match connector.key() {
                _ if connector.is_single_task() => sink.global(stream),
                [] if is_spread => sink.shuffle(stream),
                [] => sink.custom(stream, Pinned::default),
                key => sink.fields(stream, key),
            };
        }
        Ok(())
    }
}
