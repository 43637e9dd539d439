//! Adds a query's stages to a topology, and chooses their parallelism and groupings.

use std::sync::Arc;

use squall::{BoltDeclarer, CustomGrouping, LATE, REJECTED, SourceSettings, TaskId, TopologyBuilder, Value};
use squall_sql::Query;
use squall_sql::stage::{Operator, Stage, StageInput, Step, Window};
use squall_types::topology::{Component, EARLIER_STATE_SETTING, Execution, Kind, SAME_KEY_SETTING};

use crate::call::CallBolt;
use crate::changes::{
    self, CHANGES, Constants, CurrentBolt, MapChanges, Output, OverBolt, PairBolt, ReduceBolt, TemporalBolt,
};
use crate::combine::CombineBolt;
use crate::group::GroupBolt;
use crate::join::{AppendJoinBolt, JoinBolt};
use crate::keyed::limit_lead;
use crate::map::{MapBolt, WatermarkBolt};
use crate::table::SharedTable;
use crate::top_n::TopNBolt;
use crate::transform::{Setup, Transformer};
use crate::window::{Panes, Plan, Sessions, WindowBolt};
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
/// fields differ from the catalog's columns.
pub fn add_query(builder: &mut TopologyBuilder, id: &str, query: &Query, options: QueryOptions) -> Added {
    let names = component_names(id, query.stages());
    for (index, (stage, name)) in query.stages().iter().zip(&names).enumerate() {
        if let Operator::Values(rows) = &stage.operator {
            let (fields, rows) = (stage.fields.clone(), rows.clone());
            builder.source(name, SourceSettings::default(), move || Constants::new(fields.clone(), rows.clone()));
            continue;
        }
        let streams = |input: &StageInput| match input {
            StageInput::Stream(stream) if stage.is_weighted => {
                options.resolve(stream).into_iter().map(|(component, _)| (component, CHANGES.to_owned())).collect()
            }
            StageInput::Stream(stream) => options.resolve(stream),
            StageInput::Stage(stage) => vec![(names[*stage].clone(), "default".to_owned())],
        };
        let inputs: Vec<_> = stage.inputs.iter().flat_map(streams).collect();
        let is_sized = stage.keys > 0 || !query.is_stateful();
        let (parallelism, tasks) = size(builder, &inputs, is_sized.then_some(&options));
        // Each task opens its own callers, and an executor can use only one set at a time.
        let has_calls = matches!(stage.operator, Operator::Call(_));
        let tasks = if has_calls { parallelism } else { tasks };
        let stream = if name == id && query.output().has_changes { CHANGES } else { "default" };
        let changes = options.changes && name == id;
        let setup = Setup { stream, changes, ..setup(builder, query, stage, &inputs, &options) };
        // The first rows must wait for the tables to load, which must not block a core.
        let is_blocking = has_calls || setup.tables.iter().any(Option::is_some);
        let is_chained = !is_blocking && can_chain_to(builder, &inputs, parallelism);
        let mut bolt = add_bolt(builder, &names, (query, index), setup, &options).parallelism(parallelism).tasks(tasks);
        if is_blocking {
            bolt = bolt.blocking();
        }
        if let Some(version) = stage.state_version() {
            bolt = bolt.state_version(version, version);
        }
        let earlier = stage.earlier_versions().map(|(version, added)| (version.to_string(), added.into()));
        if let Some(earlier) = Some(serde_json::Map::from_iter(earlier)).filter(|earlier| !earlier.is_empty()) {
            bolt = bolt.config(EARLIER_STATE_SETTING, earlier);
        }
        if let Some(input) = stage.same_key_input {
            bolt = bolt.config(SAME_KEY_SETTING, names[input].as_str());
        }
        for (input, (component, stream)) in inputs.iter().enumerate() {
            let stream = (component.as_str(), stream.as_str());
            bolt = match stage.inputs.get(input) {
                Some(StageInput::Stage(from)) if stage.keys > 0 => {
                    bolt.fields(stream, &query.stages()[*from].fields[..stage.keys])
                }
                _ if is_chained => bolt.local_or_shuffle(stream),
                _ => bolt.custom(stream, Pinned::default),
            };
        }
    }
    Added::new(builder, names)
}

fn component_names(id: &str, stages: &[Stage]) -> Vec<String> {
    let name = |(index, stage): (usize, &Stage)| match stages[..index]
        .iter()
        .filter(|earlier| earlier.role == stage.role)
        .count()
    {
        _ if index + 1 == stages.len() => id.to_owned(),
        0 => format!("{id}.{}", stage.role),
        earlier => format!("{id}.{}{}", stage.role, earlier + 1),
    };
    stages.iter().enumerate().map(name).collect()
}

fn find<'a>(builder: &'a TopologyBuilder, id: &str) -> Option<&'a Component> {
    builder.topology().components.iter().find(|component| component.id.as_str() == id)
}

/// Returns `true` if a bolt with this parallelism can be chained to its inputs.
pub(crate) fn can_chain_to(builder: &TopologyBuilder, inputs: &[(String, String)], parallelism: u32) -> bool {
    let [(input, _)] = inputs else { return false };
    find(builder, input)
        .is_some_and(|it| it.parallelism == parallelism && (it.kind == Kind::Spout || it.execution == Execution::Sync))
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
        let Some(fields) = declared.map(|stream| stream.fields.iter().collect::<Vec<_>>()) else { continue };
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

pub(crate) fn setup(
    builder: &TopologyBuilder,
    query: &Query,
    stage: &Stage,
    inputs: &[(String, String)],
    options: &QueryOptions,
) -> Setup {
    let mut error = match stage.inputs.as_slice() {
        [StageInput::Stream(_)] if stage.is_weighted => {
            let fields: Vec<_> = changes::with_weight(&stage.transform.input).map(str::to_owned).collect();
            check_fields(builder, inputs, &fields).err()
        }
        [StageInput::Stream(_)] => check_fields(builder, inputs, &stage.transform.input).err(),
        _ => None,
    };
    if options.ttl.is_some() && !query.stages().iter().any(Stage::can_expire) {
        error = Some(
            "ttl applies only to GROUP BY without a window, and to joins and DISTINCT that append; remove it"
                .to_owned(),
        );
    }
    if let Operator::Call(names) = &stage.operator
        && let Some(name) = names.iter().find(|name| function(options, name).is_none())
    {
        error = Some(format!("the query calls {name:?}; add it to QueryOptions::functions"));
    }
    let table = |step: &Step| {
        let Step::Lookup(lookup) = step else { return None };
        let table = options.tables.get(&lookup.table);
        if table.is_none() {
            error = Some(format!("the query joins table {:?}; add it to QueryOptions::tables", lookup.table));
        }
        if stage.is_weighted && table.is_some_and(|table| table.refresh.is_some()) {
            error = Some(format!("an updating result cannot be joined with {:?}, which is refreshed", lookup.table));
        }
        Some(SharedTable::new(table?.clone(), lookup.clone()))
    };
    let tables = stage.transform.steps.iter().map(table).collect();
    Setup {
        stage: stage.clone(),
        on_error: options.on_error,
        changes: options.changes,
        skips_unread_results: options.skips_unread_results,
        stream: "default",
        tables,
        error,
    }
}

/// Returns the function with a name. As in a catalog, a later one replaces an earlier one.
fn function<'a>(options: &'a QueryOptions, name: &str) -> Option<&'a BatchFunction> {
    options.functions.iter().rfind(|function| function.name() == name)
}

fn add_bolt<'a>(
    builder: &'a mut TopologyBuilder,
    names: &[String],
    (query, index): (&Query, usize),
    setup: Setup,
    options: &QueryOptions,
) -> BoltDeclarer<'a> {
    let QueryOptions { ttl, keep_closed, .. } = *options;
    let id = names[index].as_str();
    let retracts = query.stages().iter().any(|stage| stage.closes_windows() && stage.is_weighted);
    let corrections = if retracts { Corrections::Complete } else { options.corrections };
    let (stage, setup) = (setup.stage.clone(), Arc::new(setup));
    let (keys, ttl) = (stage.keys, ttl.filter(|_| stage.can_expire()));
    let transformer = {
        let setup = Arc::clone(&setup);
        move || Transformer::new(Arc::clone(&setup))
    };
    match stage.operator {
        Operator::Map if stage.is_weighted => builder.bolt(id, move || MapChanges(Output::new(transformer()))),
        Operator::Map | Operator::Values(_) => match changes::combinable(query, index, options) {
            Some(shape) => {
                let names = names.to_vec();
                builder.bolt(id, move || changes::PartialBolt::new(transformer(), shape.clone(), &names))
            }
            None => builder.bolt(id, move || MapBolt(transformer())),
        },
        Operator::Watermark => builder.bolt(id, move || WatermarkBolt::new(transformer())),
        Operator::Call(names) => {
            let functions: Vec<_> = names.iter().filter_map(|name| function(options, name)).cloned().collect();
            builder.bolt(id, move || CallBolt::new(transformer(), functions.clone()))
        }
        Operator::Reduce(it) => {
            builder.bolt(id, move || ReduceBolt::new(Output::new(transformer()), keys, it.clone(), ttl))
        }
        Operator::Pair(it) if it.only_appends() => {
            builder.bolt(id, move || AppendJoinBolt::new(Output::new(transformer()), keys, it.clone(), ttl))
        }
        Operator::Pair(it) => {
            builder.bolt(id, move || PairBolt::new(Output::new(transformer()), keys, it.clone(), ttl))
        }
        Operator::Current(it) => {
            builder.bolt(id, move || CurrentBolt::new(Output::new(transformer()), keys, it.clone()))
        }
        Operator::Temporal(it) => {
            builder.bolt(id, move || TemporalBolt::new(Output::new(transformer()), keys, it.clone()))
        }
        Operator::Over(it) => {
            builder.bolt(id, move || OverBolt::new(Output::new(transformer()), keys, it.clone(), ttl, keep_closed))
        }
        Operator::Combine(groups, window) => {
            builder.bolt(id, move || CombineBolt::new(Arc::clone(&setup), groups.clone(), window, corrections))
        }
        Operator::Window(aggregation, window) => {
            let input = match stage.inputs.first() {
                Some(StageInput::Stage(combine)) => query.stages()[*combine].transform.input.clone(),
                _ => Vec::new(),
            };
            let plan = Plan { aggregation, window, input, output: stage.fields, corrections, keep_closed };
            let reach = plan.reach();
            let bolt = match window {
                Window::Fixed(shape) => {
                    builder.bolt(id, move || WindowBolt::<Panes>::new(transformer(), plan.clone(), shape))
                }
                Window::Session { gap } => {
                    builder.bolt(id, move || WindowBolt::<Sessions>::new(transformer(), plan.clone(), gap))
                }
            };
            limit_lead(bolt, reach)
        }
        Operator::Group(groups) => {
            let has_combiner = (0..index)
                .filter_map(|input| changes::combinable(query, input, options))
                .any(|combining| combining.group == Some(index));
            builder.bolt(id, move || GroupBolt::new(transformer(), groups.clone(), ttl).with_combiner(has_combiner))
        }
        Operator::TopN(top) => {
            let reach = top.window_offset;
            limit_lead(
                builder.bolt(id, move || TopNBolt::new(Output::new(transformer()), keys, top.clone(), keep_closed)),
                reach,
            )
        }
        Operator::Join(join) => {
            let reach = join.upper - join.lower;
            limit_lead(builder.bolt(id, move || JoinBolt::new(transformer(), keys, join.clone(), keep_closed)), reach)
        }
    }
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
