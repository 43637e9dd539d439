//! Adds sinks, and tells each about the others.

use squall::{DEFER_SETTING, TopologyBuilder};
use squall_connectors::registry::{DeclaredSink, OptionError};
use squall_control::edit;
use squall_operators::Delivery;
use squall_operators::Pinned;
use squall_types::topology::rebuild::BACKLOG_LIMIT;
use squall_types::topology::settings::{EARLY_COMMIT, STAGE_AT_DESTINATION};

use super::{Builder, Target};
use crate::connectors::AnySink;
use crate::model::{Component, Kind, Pipeline};
use crate::plan::{Plan, Reading, Run};

/// The default of `backlog`.
const DEFAULT_BACKLOG: u64 = 256 << 20;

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

    /// Prepares the sinks for the deletions of the rebuilds in a reviewed plan. Returns `true` if that changes any, so
    /// that the topology must be built again.
    pub fn allow_deletions(&mut self, plan: &edit::Plan) -> bool {
        self.deleting_sinks =
            plan.nodes.iter().filter(|node| node.adds_deleted()).map(|node| node.name.clone()).collect();
        !self.deleting_sinks.is_empty()
    }

    /// Returns the size of the rows that a sink keeps while its target is down, or `None` if the pipeline waits for it.
    fn backlog_of(&self, sink: &Component) -> Option<u64> {
        let Kind::Sink { backlog, .. } = &sink.kind else { return None };
        let is_output = |it: &&Component| matches!(it.kind, Kind::Sink { .. } | Kind::View(_) | Kind::Result(_));
        let has_other_output = self.components.iter().filter(is_output).count() > 1;
        let is_remote = sink.local_path().is_none() && sink.sink_facts().is_some_and(|facts| !facts.is_stdio);

        let default = (has_other_output && is_remote).then_some(DEFAULT_BACKLOG);
        backlog.or(default).filter(|bytes| *bytes > 0 && self.has_checkpoints())
    }

    fn declared_sinks(&self, plan: &Plan) -> Vec<(&dyn AnySink, DeclaredSink)> {
        let sinks = self.components.iter().filter_map(|component| match &component.kind {
            Kind::Sink { connector, .. } => Some((&**connector, self.declare_sink(component, plan))),
            _ => None,
        });
        sinks.collect()
    }

    fn declare_sink(&self, sink: &Component, plan: &Plan) -> DeclaredSink {
        let mut input = Reading::columns(plan.reading(sink), &self.schema_of(sink).columns);
        if self.deleting_sinks.contains(&sink.id) {
            input.extend(Delivery::Upserts.columns());
        }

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

        let is_durable = matches!(self.target, Target::Cluster | Target::Resumable | Target::Served);
        if let Some(bytes) = self.pipeline.backlog_of(component).filter(|_| is_durable) {
            sink = sink.set(&BACKLOG_LIMIT, bytes);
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
