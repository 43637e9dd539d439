//! Builds a topology from a checked pipeline.

mod kept;
mod pushdown;
mod python;
mod result;
mod sink_output;
mod sinks;
mod spread;
mod upserts;

use std::collections::BTreeMap;
use std::sync::Arc;

use squall::{BoltDeclarer, Checkpoints, LATE_SETTING, SourceSettings, Timestamp, TopologyBuilder};
use squall_connectors::registry::OptionError;
use squall_operators::Precomputation;
use squall_operators::{
    Added, CHANGES, COMPLETE, Delivery, QueryOptions, StoppedClock, add_delivery, add_operator, add_plan,
};

use crate::codes;
use crate::connectors::AnySource;
use crate::fixtures::Fixture;
use crate::keys::{MAX_TASKS, SpoutKeys};
use crate::model::{Component, Kind, Pipeline};
use crate::plan::{Edge, Plan, Reading, Run};
use crate::problem::{InvalidFile, Problems};

/// On a cluster, a stateful bolt gets this many tasks per executor, so that a rebalance can spread it further.
const SPARE_TASKS: u32 = 4;
/// The highest default parallelism of sources and sinks on a cluster, because each task connects to a server. Stateless
/// bolts have it too, so that they keep the order of their source's rows.
const MAX_DEFAULT_CONNECTIONS: u32 = 16;

/// The place where a topology will run.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Local,
    /// A local run that takes checkpoints only for the readers of its results.
    Served,
    /// A local run with a state directory.
    Resumable,
    Cluster,
    /// A test, in which the fixture replaces all sources, tables and sinks.
    Test(&'a Fixture),
    /// A run over recorded data, in which sinks discard their rows.
    Backtest,
}

impl Target<'_> {
    fn takes_checkpoints(self) -> bool {
        matches!(self, Self::Served | Self::Resumable | Self::Cluster)
    }
}

impl Pipeline {
    /// Builds the topology for a run in this process on `cores` cores.
    ///
    /// `resumes` says whether the run has a state directory. Without one, it takes no checkpoints.
    ///
    /// # Errors
    /// Fails if `resumes` is set, a bolt has state and checkpoints are off, because that state would not be saved.
    pub fn local(&self, cores: usize, resumes: bool) -> Result<TopologyBuilder, InvalidFile> {
        let mut problems = Problems::default();
        for bolt in self.components.iter().filter(|it| resumes && it.is_stateful() && !self.has_checkpoints()) {
            let message = format!(
                "--state cannot resume `{}`: without checkpoints, its state is not saved, so a resumed run would \
                 give wrong results, such as partial windows",
                bolt.id
            );
            let problem = problems.at(&bolt.span, message).code(codes::STATE_NEEDS_CHECKPOINTS);
            problem.help("remove `enabled = false` from [checkpoints], or run without --state");
        }
        if !problems.is_empty() {
            return Err(problems.into_error(&self.quotable));
        }
        let target = if resumes { Target::Resumable } else { Target::Local };
        let mut topology = self.build(u32::try_from(cores).unwrap_or(MAX_TASKS), target)?;
        if resumes {
            let plan = self.edit_plan(topology.topology());
            topology.set(&squall_control::edit::PLAN, plan);
        }
        Ok(self.describe_local(topology))
    }

    /// Like [`local`](Self::local) for a run that does not resume, but with checkpoints from which its
    /// [results](Self::results) can be read. The run needs an empty state directory.
    ///
    /// # Errors
    /// Fails if a component cannot be built.
    pub fn local_with_results(&self, cores: usize) -> Result<TopologyBuilder, InvalidFile> {
        Ok(self.describe_local(self.build(u32::try_from(cores).unwrap_or(MAX_TASKS), Target::Served)?))
    }

    /// Returns the plan from which the pipeline's edits are classified. Its relative paths are not resolved.
    ///
    /// # Errors
    /// Fails if a component cannot be built.
    pub fn plan(&self) -> Result<squall_control::edit::Plan, InvalidFile> {
        Ok(self.edit_plan(self.build(1, Target::Resumable)?.topology()))
    }

    /// Applies the runtime's own validation, which also covers the names of fields.
    pub(crate) fn validate_topology(&self) -> Result<(), InvalidFile> {
        let invalid = self.build(1, Target::Local)?.build().err();
        invalid.map_or(Ok(()), |invalid| Err(self.invalid_topology(&invalid)))
    }

    pub(crate) fn invalid_topology(&self, invalid: &squall::Invalid) -> InvalidFile {
        let mut problems = Problems::default();
        for problem in invalid.problems() {
            problems.general(problem.to_string()).code(problem.code()).help(problem.next_step());
        }
        problems.into_error(&self.quotable)
    }

    /// Builds the topology. Its description depends only on the file and the arguments.
    pub(crate) fn build(&self, cores: u32, target: Target<'_>) -> Result<TopologyBuilder, InvalidFile> {
        let run = match target {
            Target::Local => Run::Transient,
            Target::Served | Target::Resumable | Target::Cluster => Run::Durable,
            Target::Test(_) | Target::Backtest => Run::Replay,
        };
        let plan = Plan::of(self, run);

        let mut builder = Builder {
            pipeline: self,
            plan: &plan,
            target,
            parallelism: self.top.parallelism.unwrap_or(cores).clamp(1, MAX_TASKS),
            topology: TopologyBuilder::new(self.name()),
            streams: BTreeMap::new(),
            precomputed: BTreeMap::new(),
            began: Timestamp::from_micros(0) + std::time::UNIX_EPOCH.elapsed().unwrap_or_default(),
        };
        if let Some(checkpoints) = self.checkpoints().filter(|_| target.takes_checkpoints()) {
            // A local run must not touch the bucket of the same file's topology on a cluster.
            let s3 =
                self.checkpoints.as_ref().and_then(|it| it.s3.clone()).filter(|_| matches!(target, Target::Cluster));
            builder.topology.checkpoints(s3.into_iter().fold(checkpoints, Checkpoints::store));
        }
        if let Some(groups) = self.top.key_groups {
            builder.topology.key_groups(groups);
        }
        if let Some(memory) = &self.state_memory {
            builder.topology.config(squall::STATE_MEMORY_SETTING, memory.as_str());
        }
        for component in &self.components {
            builder.add(component).map_err(|error| {
                let mut problems = Problems::default();
                problems.at(&self.root.span_of([component.section(), &component.id, &error.key]), error.message);
                problems.into_error(&self.quotable)
            })?;
        }
        builder.keep_rejected();

        if (plan.delivers_net_changes() && matches!(target, Target::Local | Target::Resumable))
            || (plan.looks_up_changes() && !matches!(target, Target::Cluster))
        {
            // Without checkpoints, these let readers get net changes all the same.
            builder.topology.set(&squall_types::topology::settings::BARRIERS, true);
        }
        Ok(builder.topology)
    }
}

fn delivery_id(reader: &Component) -> String {
    format!("{}.changes", reader.id)
}

struct Builder<'a> {
    pipeline: &'a Pipeline,
    plan: &'a Plan,
    target: Target<'a>,
    /// The parallelism of components that do not set their own.
    parallelism: u32,
    topology: TopologyBuilder,
    /// For each stream of the file, the runtime's components and streams that make it up.
    streams: BTreeMap<String, Vec<(String, String)>>,
    /// For each query that has not been added yet, the work that its sources do for it.
    precomputed: BTreeMap<String, Vec<Arc<Precomputation>>>,
    /// The time at which the topology was built.
    began: Timestamp,
}

impl Builder<'_> {
    fn add(&mut self, component: &Component) -> Result<(), OptionError> {
        let id = &component.id;
        let own = |stream: &str| vec![(id.clone(), stream.to_owned())];
        let added = |added: Added| (added.rejected, added.late);
        // Only checkpoints can be read.
        if component.result().is_some() && !self.target.takes_checkpoints() {
            return Ok(());
        }
        if let Some(reading) = self.plan.reading(component) {
            self.delivery(component, reading);
        }
        let (rejected, late) = match &component.kind {
            Kind::Query { .. } if self.replace_query(component) => (Vec::new(), Vec::new()),
            Kind::Source { connector, .. } if connector.change_key().is_some() => {
                (self.updating_source(component, connector.as_ref())?, Vec::new())
            }
            Kind::Source { connector, keys } => {
                self.source(component, connector.as_ref(), keys)?;
                (
                    own(squall::REJECTED),
                    self.pipeline.streams.get(&format!("{id}.late")).map_or_else(Vec::new, |_| own("late")),
                )
            }
            Kind::Query { keys, .. } => {
                let query = self.plan.query(component);
                let mut options = self.query_options(component);
                options.ttl = keys.ttl.map(|it| it.0);
                options.keep_closed = keys.keep_closed.map(|it| it.0);
                options.corrections = query.corrections;
                options.stopped_clock = self.stopped_clock();
                // Changes leave a pipeline's queries only through a delivery.
                options.emits_at_checkpoints = true;
                options.tables = self.tables_of(component);

                let precomputed = self.precomputed.remove(id).unwrap_or_default();
                let parts = add_plan(&mut self.topology, id, &query.physical, &options, &precomputed);
                self.set_call_policy(component, &parts)?;
                added(parts)
            }
            Kind::Operator(operators) => {
                let operator = if self.reads_recorded_data() { &operators.recorded } else { &operators.live };
                let (input, options) = (&component.inputs[0], self.query_options(component));
                let result = add_operator(&mut self.topology, id, input, operator, &options);
                let parts = result.map_err(|error| OptionError::new(error.option, error.message))?;
                self.set_call_policy(component, &parts)?;
                added(parts)
            }
            Kind::Sink { connector, .. } => {
                self.sink(component, connector.as_ref())?;
                self.describe_output(component, connector.as_ref());
                (own(squall::REJECTED), Vec::new())
            }
            Kind::Result(result) => {
                self.result(component, result);
                return Ok(());
            }
            Kind::View(view) => {
                let streams = self.input(component, &component.inputs[0]);
                let mut inputs = streams.iter().map(|it| (it.0.as_str(), it.1.as_str()));
                if let Some(first) = inputs.next() {
                    inputs.fold(self.topology.view(id, (**view).clone(), first), BoltDeclarer::global);
                }
                return Ok(());
            }
        };
        self.streams.insert(id.clone(), own("default"));
        self.streams.insert(format!("{id}.rejected"), rejected);
        // A test checks its late rows itself.
        let setting = self.pipeline.late_setting(component).filter(|_| !matches!(self.target, Target::Test(_)));
        for ((part, _), setting) in late.iter().zip(setting.into_iter().cycle()) {
            let result = self.topology.set_config(Some(part), LATE_SETTING, setting.into());
            result.map_err(|error| OptionError::new("", error.to_string()))?;
        }
        self.streams.insert(format!("{id}.late"), late);
        Ok(())
    }

    /// Returns the runtime's components and streams from which `reader` gets the stream `name`.
    fn input(&self, reader: &Component, name: &str) -> Vec<(String, String)> {
        match self.plan.edge(reader, name) {
            Edge::Rows => self.streams[name].clone(),
            Edge::Complete => vec![(name.to_owned(), COMPLETE.to_owned())],
            Edge::Changes(_) => vec![(name.to_owned(), CHANGES.to_owned())],
            Edge::Delivered(_) => vec![(delivery_id(reader), "default".to_owned())],
        }
    }

    /// Adds the bolt that turns the changes of a component's input into the rows that it reads.
    fn delivery(&mut self, reader: &Component, Reading { delivery, key, .. }: &Reading) {
        let (input, id) = (&reader.inputs[0], delivery_id(reader));
        let (schema, inputs) = (&self.pipeline.streams[input], [(input.clone(), CHANGES.to_owned())]);
        let is_single = key.as_ref().is_some_and(Vec::is_empty);
        let producer = self.pipeline.component(input).filter(|_| !is_single);
        let (parallelism, tasks) = producer.map_or((1, 1), |producer| self.counts(producer));
        let bolt = add_delivery(&mut self.topology, &id, &inputs, (&schema.columns, key.as_deref()), *delivery);
        let bolt = bolt.parallelism(parallelism).tasks(tasks);
        if *delivery == Delivery::Final {
            bolt.state_version(schema.version(), schema.version());
        }
    }

    /// In a test that gives the changes of a query, emits those instead. Returns `false` otherwise.
    fn replace_query(&mut self, component: &Component) -> bool {
        let Target::Test(fixture) = self.target else { return false };
        fixture.add_changes(&mut self.topology, &component.id, self.pipeline.schema_of(component))
    }

    /// Returns `true` if no source delivers rows as they happen. Standard input ends, but can be a live pipe.
    fn reads_recorded_data(&self) -> bool {
        let is_live = |it: &Component| match &it.kind {
            Kind::Source { connector, .. } => !(connector.is_bounded() && connector.is_replayable()),
            _ => false,
        };
        matches!(self.target, Target::Test(_) | Target::Backtest) || !self.pipeline.components.iter().any(is_live)
    }

    /// Returns the clock of a run over recorded data that saves no state. All its rows are compared with one time.
    fn stopped_clock(&self) -> Option<StoppedClock> {
        match self.target {
            Target::Test(fixture) => Some(fixture.clock(&self.pipeline.streams)),
            Target::Local | Target::Served | Target::Backtest if self.reads_recorded_data() => {
                Some(StoppedClock::at(self.began))
            }
            _ => None,
        }
    }

    /// Returns the number of executors and of tasks.
    fn counts(&self, component: &Component) -> (u32, u32) {
        if component.is_single_task() {
            return (1, 1);
        }
        let common = &component.common;
        let parallelism = common.parallelism.unwrap_or_else(|| self.default_parallelism(component));

        // Spare source tasks would crowd the first splits onto one executor, and spare sink tasks hold connections.
        let spare = if matches!(self.target, Target::Cluster) && component.is_stateful() { SPARE_TASKS } else { 1 };
        let tasks = (parallelism * spare).min(self.most_keyed_tasks()).max(parallelism);
        (parallelism, common.tasks.unwrap_or(tasks))
    }

    fn default_parallelism(&self, component: &Component) -> u32 {
        let skips_repeats = self.target.takes_checkpoints() && self.pipeline.prefers_one_task(component);
        if skips_repeats || self.pipeline.loads_from_broker(component) {
            return 1;
        }

        let mut parallelism = self.parallelism.min(component.common.tasks.unwrap_or(MAX_TASKS));
        if self.pipeline.top.parallelism.is_some() {
            return parallelism;
        }

        let is_stateful_bolt = component.is_stateful() && component.source_facts().is_none();
        if matches!(self.target, Target::Cluster) && !is_stateful_bolt {
            parallelism = parallelism.min(MAX_DEFAULT_CONNECTIONS);
        }
        parallelism.min(self.most_keyed_tasks())
    }

    fn most_keyed_tasks(&self) -> u32 {
        self.pipeline.top.key_groups.map_or(MAX_TASKS, u32::from).min(MAX_TASKS)
    }

    fn source(
        &mut self,
        component: &Component,
        connector: &dyn AnySource,
        keys: &SpoutKeys,
    ) -> Result<(), OptionError> {
        let mut settings = self.source_settings(component);
        settings.event_time = self.pipeline.event_time_of(component);
        settings.rejected_bytes = keys.rejected_bytes;
        // A replayed row would be counted twice. A cluster accepts that in order to keep running.
        let is_stateful = self.pipeline.components.iter().any(Component::is_stateful);
        if is_stateful && matches!(self.target, Target::Local | Target::Test(_)) {
            settings = settings.replay(false);
        }
        settings.continues_after_end = !is_stateful && matches!(self.target, Target::Resumable);
        if let Target::Test(fixture) = self.target {
            fixture.add_source(&mut self.topology, &component.id, settings, self.pipeline.schema_of(component));
            return Ok(());
        }
        settings.arrival_field.clone_from(&keys.arrival_column);
        settings.loads_first = self.pipeline.loads_first(component);
        if let Some(rate) = keys.rate {
            settings = settings.rate(rate);
        }
        let (parallelism, tasks) = self.counts(component);
        let mut pushdown = pushdown::plan(self.pipeline, component);
        if connector.precomputes() {
            pushdown.precompute = self.precomputation(component).map(|work| work as _);
        }

        connector.add(&mut self.topology, &component.id, settings, &pushdown)?.parallelism(parallelism).tasks(tasks);
        Ok(())
    }

    /// Returns the work that a source does for its reader, and keeps it for that reader's bolts.
    fn precomputation(&mut self, source: &Component) -> Option<Arc<Precomputation>> {
        let (reader, node) = pushdown::only_reader(self.pipeline, self.plan, source)?;
        let mut options = QueryOptions::default();
        options.tables = self.tables_of(reader);

        let work = Arc::new(Precomputation::of(&self.plan.query(reader).physical, node, &options)?);
        self.precomputed.entry(reader.id.clone()).or_default().push(Arc::clone(&work));
        Some(work)
    }

    fn tables_of(&self, query: &Component) -> BTreeMap<String, squall_operators::Table> {
        let Kind::Query { tables, .. } = &query.kind else { return BTreeMap::new() };
        tables.iter().filter_map(|name| Some((name.clone(), self.table(name)?))).collect()
    }

    fn has_explicit_on_error(&self, component: &Component) -> bool {
        let section = self.pipeline.root.get(component.section()).and_then(|section| section.get(&component.id));
        section.is_some_and(|section| section.get("on_error").is_some())
    }

    /// Returns the default settings, with the spout's `on_error` if it has one.
    fn source_settings(&self, spout: &Component) -> SourceSettings {
        let settings = SourceSettings::default();
        if self.has_explicit_on_error(spout) { settings.on_error(spout.common.on_error.into()) } else { settings }
    }

    fn query_options(&self, component: &Component) -> QueryOptions {
        let mut options = QueryOptions::default();
        options.functions.clone_from(&self.pipeline.functions);
        // Without a count, a stateless query takes that of its input and is chained to it, which keeps the order.
        if component.is_stateful() || component.common.parallelism.or(component.common.tasks).is_some() {
            let (parallelism, tasks) = self.counts(component);
            (options.parallelism, options.tasks) = (Some(parallelism), Some(tasks));
        }
        options.spreads_rows = Some(self.spreads_rows(component));
        options.on_error = component.common.on_error.into();
        options.inputs = component.inputs.iter().map(|name| (name.clone(), self.input(component, name))).collect();
        options
    }

    fn table(&self, name: &str) -> Option<squall_operators::Table> {
        if let Target::Test(fixture) = self.target {
            let rows = fixture.table(name);
            return Some(squall_operators::Table::new(move || Ok(rows.clone())).load_once());
        }
        let declared = self.pipeline.tables.iter().find(|table| table.id == name)?;
        let connector = Arc::clone(&declared.connector);
        let table = squall_operators::Table::new(move || connector.load());
        Some(match self.plan.refresh(self.pipeline, declared) {
            Some(every) => table.refresh(every),
            None => table.load_once(),
        })
    }
}
