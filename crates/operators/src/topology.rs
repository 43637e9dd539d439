//! Adds a bolt for each node of a query's physical plan, and chooses their parallelism.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall::{BoltDeclarer, CustomGrouping, LATE, REJECTED, SourceSettings, TaskId, TopologyBuilder, Value};
use squall_component::builder::SourceNeed;
use squall_sql::Query;
use squall_sql::physical::{Demand, Emit, Input, Operator, Origin, PhysicalNode, PhysicalPlan, Shuffle, Step, Window};
use squall_types::topology::settings::{EARLIER_STATE, SAME_KEY, STATE_LAYOUT};
use squall_types::topology::{Component, Execution, Fields, Kind};

use crate::aggregate::{ConvertingAggregate, Partial, PartialBolt, describe_result};
use crate::builtin::add;
use crate::call::CallBolt;
use crate::changes::{self, CHANGES, Constants, CurrentBolt, MapChanges, OverBolt, PairBolt, TemporalBolt};
use crate::clock::{ClockBolt, DropPastBolt};
use crate::combine::CombineBolt;
use crate::join::{AppendJoinBolt, JoinBolt};
use crate::keep::KeepBolt;
use crate::keyed::limit_lead;
use crate::map::{MapBolt, WatermarkBolt};
use crate::precompute::Precomputation;
use crate::setup::{Planned, Setup};
use crate::table::shared_tables;
use crate::top_n::TopNBolt;
use crate::window::{self, HeldWindowBolt, Panes, Sessions, WindowBolt};
use crate::{BatchFunction, Corrections, QueryOptions};

/// The components that were added to a topology.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Added {
    /// The component ids, each after its inputs. The last one emits the results.
    pub components: Vec<String>,
    /// The components and streams that carry rejected rows.
    pub rejected: Vec<(String, String)>,
    /// The components and streams that carry late rows. They have the same fields as rejected rows.
    pub late: Vec<(String, String)>,
}

impl Added {
    pub(crate) fn new(builder: &TopologyBuilder, components: Vec<String>) -> Self {
        let streams = |name: &str| {
            let declares =
                |id: &&String| find(builder, id).is_some_and(|it| it.streams.iter().any(|it| it.id.as_str() == name));
            components.iter().filter(declares).map(|id| (id.clone(), name.to_owned())).collect()
        };
        Self { rejected: streams(REJECTED), late: streams(LATE), components }
    }
}

/// Adds the bolts of a query. The results are the default stream of the component `id`, or its stream [`CHANGES`] if
/// they [have changes](squall_sql::StreamSchema::has_changes).
///
/// Other bolts are named after `id`, as in `id.combine`. Add the query's inputs first, so that the bolts can take
/// their parallelism and be chained to them. The topology fails to start if `options` lacks a table or a function, or if an input's
/// fields differ from the catalog's columns. It also fails if a source on the right side of a join `AS OF proctime()` has
/// not [chosen](SourceSettings::loads_first()) whether the join waits for its backlog.
pub fn add_query(builder: &mut TopologyBuilder, id: &str, query: &Query, options: QueryOptions) -> Added {
    let emit = if options.skips_unread_results { Emit::EachCheckpoint } else { Emit::EachRow };
    let plan = query.physical(Demand { emit, reads_changes: options.changes });

    let mut query = Instance::new(id, &plan, &options);
    query.open_choice = query.adapt_sources(builder).err();
    query.add(builder)
}

/// Like [`add_query`], for a plan that has been adapted to its readers. It leaves the sources' settings as they are.
///
/// `precomputed` has the work that sources do for the plan's nodes. Both then read one copy of each table.
pub fn add_plan(
    builder: &mut TopologyBuilder,
    id: &str,
    plan: &PhysicalPlan,
    options: &QueryOptions,
    precomputed: &[Arc<Precomputation>],
) -> Added {
    Instance { precomputed, ..Instance::new(id, plan, options) }.add(builder)
}

/// A plan that is being added to a topology.
pub(crate) struct Instance<'a> {
    pub plan: &'a PhysicalPlan,
    /// The component of each node.
    pub names: Vec<String>,
    pub options: &'a QueryOptions,
    /// A choice that a source must make before the query can start.
    open_choice: Option<String>,
    precomputed: &'a [Arc<Precomputation>],
}

impl<'a> Instance<'a> {
    pub fn new(id: &str, plan: &'a PhysicalPlan, options: &'a QueryOptions) -> Self {
        Self { plan, names: plan.component_names(id), options, open_choice: None, precomputed: &[] }
    }

    fn add(self, builder: &mut TopologyBuilder) -> Added {
        for index in 0..self.plan.nodes.len() {
            self.add_node(builder, index);
        }
        Added::new(builder, self.names)
    }

    /// Gives the sources the defaults that the query's windows and joins need.
    fn adapt_sources(&self, builder: &mut TopologyBuilder) -> Result<(), String> {
        for node in &self.plan.nodes {
            if node.closes_windows() {
                let need = SourceNeed::Windows { can_correct: self.corrections() != Corrections::None };
                builder.adapt_sources(&self.origins(&node.inputs), need)?;
            }
            if node.sorts_by_event_time() || node.holds_windows() {
                builder.adapt_sources(&self.origins(&node.inputs), SourceNeed::Windows { can_correct: false })?;
            }
            if matches!(node.operator, Operator::Current(_)) {
                builder.adapt_sources(&self.origins(&node.inputs[1..]), SourceNeed::Backlog)?;
            }
        }
        Ok(())
    }

    /// Returns the components and streams outside the query whose rows reach `inputs`.
    fn origins(&self, inputs: &[Input]) -> Vec<(String, String)> {
        let mut origins = Vec::new();
        let mut visited = BTreeSet::new();
        let mut pending = Vec::from_iter(inputs);

        while let Some(input) = pending.pop() {
            match &input.from {
                Origin::Stream(name) => origins.extend(self.options.resolve(name)),
                Origin::Node(from) if visited.insert(*from) => pending.extend(&self.plan.nodes[*from].inputs),
                Origin::Node(_) => {}
            }
        }
        origins
    }

    fn add_node(&self, builder: &mut TopologyBuilder, index: usize) {
        let node = &self.plan.nodes[index];
        if let Operator::Values(rows) = &node.operator {
            let fields = node.fields.clone();
            let rows = rows.clone();
            let source = move || Constants::new(fields.clone(), rows.clone());
            builder.source(&self.names[index], SourceSettings::default(), source);
            return;
        }

        let inputs: Vec<_> = node.inputs.iter().flat_map(|input| self.streams(node, input)).collect();
        let is_sized = node.keys > 0 || self.plan.nodes.iter().all(|node| node.keys == 0);
        let (parallelism, tasks) = size(builder, &inputs, is_sized.then_some(self.options));
        // Each task opens its own callers, and an executor can use only one set at a time.
        let has_calls = matches!(node.operator, Operator::Call(_));
        let tasks = if has_calls { parallelism } else { tasks };

        let setup = self.setup(builder, index, &inputs);
        // The first rows must wait for the tables to load, which must not block a core.
        let is_blocking = has_calls || setup.tables.iter().any(Option::is_some);
        let is_chained = !is_blocking && can_chain_to(builder, &inputs, parallelism);
        let is_spread = self.spreads_calls(builder, node);

        let mut bolt = self.add_bolt(builder, index, setup).parallelism(parallelism).tasks(tasks);
        if is_blocking {
            bolt = bolt.blocking();
        }
        bolt = describe_state(bolt, node, index + 1 == self.plan.nodes.len());

        for input in &node.inputs {
            for (component, stream) in self.streams(node, input) {
                let stream = (component.as_str(), stream.as_str());
                bolt = match input.node().filter(|_| input.shuffle != Shuffle::None) {
                    Some(from) => bolt.fields(stream, &self.plan.nodes[from].fields[..node.keys]),
                    None if is_spread => bolt.shuffle(stream),
                    None if is_chained => bolt.local_or_shuffle(stream),
                    None => bolt.custom(stream, Pinned::default),
                };
                if input.shuffle == Shuffle::SameKey {
                    bolt = bolt.set(&SAME_KEY, component.as_str().to_owned());
                }
            }
        }
    }

    /// Returns `true` if a node calls functions, and its rows may go to any of its tasks.
    fn spreads_calls(&self, builder: &TopologyBuilder, node: &PhysicalNode) -> bool {
        let Operator::Call(names) = &node.operator else { return false };
        let is_plain =
            self.plan.nodes.iter().all(|node| node.keys == 0 && !node.input.is_retract() && !node.input.is_upsert());
        let is_divided = names.iter().filter_map(|name| self.function(name)).any(|function| function.divides_batches);

        let mut inputs = Vec::new();
        for node in &self.plan.nodes {
            let streams = node.inputs.iter().filter(|input| input.node().is_none());
            inputs.extend(streams.flat_map(|input| self.streams(node, input)));
        }
        is_plain && !is_divided && spreads_rows(builder, &inputs, self.options)
    }

    /// Returns the components and streams behind an input of a node.
    fn streams(&self, node: &PhysicalNode, input: &Input) -> Vec<(String, String)> {
        match &input.from {
            Origin::Stream(name) if node.input.is_retract() => {
                self.options.resolve(name).into_iter().map(|(component, _)| (component, CHANGES.to_owned())).collect()
            }
            Origin::Stream(name) => self.options.resolve(name),
            Origin::Node(from) => vec![(self.names[*from].clone(), "default".to_owned())],
        }
    }

    pub fn setup(&self, builder: &TopologyBuilder, index: usize, inputs: &[(String, String)]) -> Setup {
        let node = &self.plan.nodes[index];
        let is_last = index + 1 == self.plan.nodes.len();
        let precomputed = self.precomputed.iter().find(|work| work.node == index);

        Setup {
            node: node.clone(),
            sharing: node.transform.sharing_repeats(),
            is_precomputed: is_precomputed(builder, inputs),
            on_error: self.options.on_error,
            stream: if is_last && node.output.is_retract() { CHANGES } else { "default" },
            tables: precomputed
                .map_or_else(|| shared_tables(&node.transform, self.options), |work| work.tables.clone()),
            ttl: self.options.ttl.filter(|_| self.plan.expires(index)),
            keep_closed: self.options.keep_closed,
            // A key's time to live counts from its last row, so no row may wait.
            emits_at_checkpoints: self.options.emits_at_checkpoints
                && self.options.ttl.is_none()
                && !self.plan.orders_changes_by_watermark(),
            error: self.check(builder, node, inputs).err().or_else(|| self.open_choice.clone()),
        }
    }

    /// Checks that the options and the inputs fit a node.
    fn check(&self, builder: &TopologyBuilder, node: &PhysicalNode, inputs: &[(String, String)]) -> Result<(), String> {
        let tables = &self.options.tables;
        for step in &node.transform.steps {
            if let Step::Lookup(lookup) = step
                && !tables.contains_key(&lookup.table)
            {
                return Err(format!("the query joins table {:?}; add it to QueryOptions::tables", lookup.table));
            }
        }
        if let Some(name) = node.tables_joined_with_changes().find(|name| tables[*name].refresh.is_some()) {
            return Err(format!(
                "an updating result cannot be joined with {name:?}, which is refreshed; call Table::load_once, or \
                 Environment::declare_refreshed to store the joined rows"
            ));
        }

        if let Operator::Call(names) = &node.operator
            && let Some(name) = names.iter().find(|name| self.function(name).is_none())
        {
            return Err(format!("the query calls {name:?}; add it to QueryOptions::functions"));
        }

        if self.options.ttl.is_some() && !self.plan.can_expire() {
            let message =
                "ttl applies only to GROUP BY, DISTINCT, joins and Top N without a window, over rows that append";
            return Err(format!("{message}; remove it"));
        }

        match node.inputs.as_slice() {
            [Input { from: Origin::Stream(_), .. }] if node.input.is_retract() => {
                let fields: Vec<_> = changes::with_weight(&node.transform.input).map(str::to_owned).collect();
                check_fields(builder, inputs, &fields)
            }
            [Input { from: Origin::Stream(_), .. }] => check_fields(builder, inputs, &node.transform.input),
            _ => Ok(()),
        }
    }

    /// Returns the function with a name. As in a catalog, a later one replaces an earlier one.
    fn function(&self, name: &str) -> Option<BatchFunction> {
        let own = self.options.functions.iter().rfind(|function| function.name() == name);
        own.cloned().or_else(|| crate::volatile::function(name))
    }

    fn corrections(&self) -> Corrections {
        let retracts = self.plan.nodes.iter().any(|node| node.closes_windows() && node.output.is_retract());
        if retracts { Corrections::Complete } else { self.options.corrections }
    }

    /// Adds the bolt that runs a node's operator.
    fn add_bolt<'b>(&self, builder: &'b mut TopologyBuilder, index: usize, setup: Setup) -> BoltDeclarer<'b> {
        let id = self.names[index].as_str();
        let node = &self.plan.nodes[index];

        match node.operator.clone() {
            Operator::Map if node.output.is_retract() => add::<MapChanges>(builder, id, setup),
            Operator::Map | Operator::Values(_) => add::<MapBolt>(builder, id, setup),
            Operator::Watermark => add::<WatermarkBolt>(builder, id, setup),
            Operator::Keep => add::<KeepBolt>(builder, id, setup),
            Operator::Held(it) => add::<HeldWindowBolt>(builder, id, planned(setup, it)),
            Operator::Call(names) => {
                let functions = names.iter().filter_map(|name| self.function(name)).collect();
                add::<CallBolt>(builder, id, planned(setup, functions))
            }
            Operator::Partial(aggregation) => {
                let upserts = self.plan.readers(index).find(|(_, reader)| reader.output.is_upsert());
                let upserts = upserts.map(|(reader, _)| self.names[reader].as_str().into());
                let is_final = self.plan.readers(index).all(|(_, reader)| reader.emit == Emit::AtEnd);
                add::<PartialBolt>(builder, id, planned(setup, Partial { aggregation, upserts, is_final }))
            }
            Operator::Aggregate(it) => add::<ConvertingAggregate>(builder, id, planned(setup, it)),
            Operator::Pair(it) if it.only_appends(node) => add::<AppendJoinBolt>(builder, id, planned(setup, it)),
            Operator::Pair(it) => add::<PairBolt>(builder, id, planned(setup, it)),
            Operator::Current(it) => add::<CurrentBolt>(builder, id, planned(setup, it.0)),
            Operator::Temporal(it) => add::<TemporalBolt>(builder, id, planned(setup, it)),
            Operator::Clock(it) => add::<ClockBolt>(builder, id, planned(setup, (it, self.options.stopped_clock))),
            Operator::DropPast(it) => {
                add::<DropPastBolt>(builder, id, planned(setup, (it, self.options.stopped_clock)))
            }
            Operator::Over(it) => add::<OverBolt>(builder, id, planned(setup, it)),
            Operator::Combine(it) => add::<CombineBolt>(builder, id, planned(setup, (it, self.corrections()))),
            Operator::Window(it) => {
                let combiners = node.inputs.iter().filter_map(Input::node);
                let input = combiners.flat_map(|from| self.plan.nodes[from].transform.input.clone()).collect();
                let plan = window::Plan {
                    aggregation: it.aggregation,
                    window: it.window,
                    input,
                    corrections: self.corrections(),
                    overlap: it.overlap,
                };

                let reach = plan.reach();
                let bolt = match it.window {
                    Window::Fixed(shape) => add::<WindowBolt<Panes>>(builder, id, planned(setup, (plan, shape))),
                    Window::Session { gap } => add::<WindowBolt<Sessions>>(builder, id, planned(setup, (plan, gap))),
                };
                limit_lead(bolt, reach)
            }
            Operator::TopN(it) => {
                let reach = it.window_offset;
                limit_lead(add::<TopNBolt>(builder, id, planned(setup, it)), reach)
            }
            Operator::Join(it) => {
                let reach = it.upper - it.lower;
                limit_lead(add::<JoinBolt>(builder, id, planned(setup, it)), reach)
            }
        }
    }
}

fn planned<T>(setup: Setup, shape: T) -> Planned<T> {
    Planned { setup: Arc::new(setup), shape }
}

/// Records the meaning of a node's keyed state, by which a restore or an update decides whether the state fits.
fn describe_state<'a>(mut bolt: BoltDeclarer<'a>, node: &PhysicalNode, is_last: bool) -> BoltDeclarer<'a> {
    let Some((mut layout, version)) = node.state_layout().zip(node.state_version()) else { return bolt };
    layout.result = describe_result(node, is_last);
    bolt = bolt.state_version(version, version).set(&STATE_LAYOUT, layout);

    let earlier = BTreeMap::from_iter(node.earlier_versions());
    if earlier.is_empty() { bolt } else { bolt.set(&EARLIER_STATE, earlier) }
}

fn find<'a>(builder: &'a TopologyBuilder, id: &str) -> Option<&'a Component> {
    builder.topology().components.iter().find(|component| component.id.as_str() == id)
}

/// Returns `true` if the only input is a source that evaluates its reader's expressions.
fn is_precomputed(builder: &TopologyBuilder, inputs: &[(String, String)]) -> bool {
    let [(input, stream)] = inputs else { return false };
    let declared = find(builder, input).and_then(|it| it.streams.iter().find(|it| it.id.as_str() == stream));

    declared.is_some_and(|stream| stream.fields.position(Fields::PRECOMPUTED).is_some())
}

/// Returns `true` if a bolt with this parallelism can be chained to its inputs.
pub(crate) fn can_chain_to(builder: &TopologyBuilder, inputs: &[(String, String)], parallelism: u32) -> bool {
    let [(input, _)] = inputs else { return false };
    find(builder, input)
        .is_some_and(|it| it.parallelism == parallelism && (it.kind == Kind::Spout || it.execution == Execution::Sync))
}

/// Resolves [`QueryOptions::spreads_rows`] for a bolt with these inputs.
pub(crate) fn spreads_rows(builder: &TopologyBuilder, inputs: &[(String, String)], options: &QueryOptions) -> bool {
    let (inherited, _) = size(builder, inputs, None);
    options.spreads_rows.unwrap_or_else(|| options.parallelism.is_some_and(|parallelism| parallelism > inherited))
}

/// Returns the number of executors and tasks: those in `options`, or else those of the largest input.
pub(crate) fn size(
    builder: &TopologyBuilder,
    inputs: &[(String, String)],
    options: Option<&QueryOptions>,
) -> (u32, u32) {
    let inputs = || inputs.iter().filter_map(|(component, _)| find(builder, component));
    let (parallelism, tasks) = options.map_or((None, None), |options| (options.parallelism, options.tasks));
    let inherited = inputs().map(|input| input.parallelism).max().unwrap_or(1);
    let parallelism = parallelism.unwrap_or_else(|| inherited.min(tasks.unwrap_or(u32::MAX)));
    (parallelism, tasks.or_else(|| inputs().map(|input| input.tasks).max()).unwrap_or(1).max(parallelism))
}

/// Checks that the declared inputs have these columns. Rows are read by position.
pub(crate) fn check_fields(
    builder: &TopologyBuilder,
    inputs: &[(String, String)],
    columns: &[String],
) -> Result<(), String> {
    for (component, stream) in inputs {
        let declared = find(builder, component).and_then(|it| it.streams.iter().find(|it| it.id.as_str() == stream));
        let Some(fields) = declared.map(|stream| stream.fields.visible().collect::<Vec<_>>()) else { continue };
        let is_misplaced = |(column, field): (&String, &&str)| column != field && fields.contains(&column.as_str());
        if fields.len() != columns.len() || columns.iter().zip(&fields).any(is_misplaced) {
            let (fields, columns) = (fields.join(", "), columns.join(", "));
            return Err(format!(
                "{component} emits the fields {fields}, but its schema lists {columns}; make them equal"
            ));
        }
    }
    Ok(())
}

/// A grouping that sends all rows of a sender to one task, which keeps their order where chaining is not possible.
///
/// Use it with `.custom(stream, Pinned::default)`.
#[derive(Debug, Default)]
pub struct Pinned {
    sender: usize,
    senders: usize,
    receiver: usize,
}

impl CustomGrouping for Pinned {
    fn set_sender(&mut self, index: usize, tasks: usize) {
        (self.sender, self.senders) = (index, tasks);
    }

    fn prepare(&mut self, tasks: &[TaskId]) {
        // An executor has consecutive tasks, so scaling the index spreads senders over the executors.
        self.receiver = self.sender * tasks.len() / self.senders.max(1);
    }

    fn choose(&mut self, _: &[Value], chosen: &mut Vec<usize>) {
        chosen.push(self.receiver);
    }
}
