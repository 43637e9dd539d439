//! Turns a relational tree into stages.
//!
//! Each node is asked only for the columns that its parent reads, so operators do not store or shuffle the others.
//! Stage roles and layouts decide component names and state versions, so those of released queries must not change.

mod additions;
mod calls;
mod flow;
mod keyed;
mod partitioning;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use squall_types::{Column, DataType, Value};

pub(super) use self::additions::describe_join;
use self::flow::Flow;
use super::stage::{
    Item, Lookup, Operator, Stage, StageInput, Step, Transform, WEIGHT, layout_version, user_functions,
};
use super::tree::{Grouping, Join, Kind, Node, Plan, Strategy, WATERMARK, unique_names};
use crate::{Environment, Expr, SqlError};

type Needed = BTreeSet<usize>;

/// The stages of a query.
pub(super) struct Lowered {
    pub stages: Vec<Stage>,
    /// The result's key columns, if the last stage emits a key's new result after each of its rows.
    pub update_key: Option<Vec<usize>>,
    /// A hash of the way in which the results are computed.
    pub lineage: u32,
    pub errors: Vec<SqlError>,
}

pub(super) fn lower(root: &Plan, fields: Vec<String>, env: &Environment) -> Lowered {
    let mut lowering = Lowering {
        env,
        stages: Vec::new(),
        lineages: Vec::new(),
        shared: BTreeMap::new(),
        running: None,
        constants: String::new(),
        errors: Vec::new(),
    };
    let update_key = running_aggregate(root).map(|(aggregate, key)| {
        lowering.running = Some(Rc::as_ptr(aggregate));
        key
    });
    lowering.find_shared(root, &mut BTreeSet::new());
    let flow = lowering.node(root, &(0..root.width()).collect());
    let items = flow.columns.clone();
    let last = lowering.add_stage(flow, items, fields, false);
    partitioning::skip_shuffles(&mut lowering.stages);
    Lowered { update_key, lineage: lowering.lineages[last], stages: lowering.stages, errors: lowering.errors }
}

/// Returns the aggregate and the positions of its keys, if the query only groups appended rows and selects every key.
fn running_aggregate(root: &Node) -> Option<(&Plan, Vec<usize>)> {
    let Kind::Project(input, items) = &root.kind else { return None };
    let aggregate = if let Kind::Filter(inner, _) = &input.kind { inner } else { input };
    let Kind::Aggregate(rows, aggregation) = &aggregate.kind else { return None };
    let position = |key| items.iter().position(|(item, _)| item.as_column() == Some(key));
    let key = (0..aggregation.keys.len()).map(position).collect::<Option<_>>()?;
    (matches!(aggregation.grouping, Grouping::Running) && !rows.updates).then_some((aggregate, key))
}

struct Lowering<'a> {
    env: &'a Environment,
    stages: Vec<Stage>,
    /// For each stage, a hash of the meaning of its output.
    lineages: Vec<u32>,
    /// The nodes with several parents, and the stage that emits each.
    shared: BTreeMap<*const Node, Option<usize>>,
    running: Option<*const Node>,
    /// The rows of `VALUES` so far. They are emitted once, so state that holds them cannot follow an edit.
    constants: String,
    errors: Vec<SqlError>,
}

/// Returns `true` if a plan needs stages of its own. Repeating any other plan is cheaper than sharing its rows.
fn has_stages(plan: &Node) -> bool {
    match &plan.kind {
        Kind::Scan(..) | Kind::Table(..) => false,
        Kind::Filter(input, _) | Kind::Project(input, _) | Kind::Extend(input, ..) => has_stages(input),
        Kind::Join(left, _, Join { strategy: Strategy::Lookup, .. }) => has_stages(left),
        _ => true,
    }
}

fn numbered(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (1..=count).map(move |number| format!("{prefix}{number}"))
}

/// Returns the needed columns of an input that has `width` columns, and those that the node itself reads.
fn with(needed: &Needed, width: usize, read: impl IntoIterator<Item = usize>) -> Needed {
    needed.iter().copied().chain(read).filter(|column| *column < width).collect()
}

fn columns_of(exprs: &[Expr]) -> impl Iterator<Item = usize> {
    exprs.iter().flat_map(Expr::columns).copied()
}

impl Lowering<'_> {
    fn find_shared(&mut self, plan: &Plan, seen: &mut BTreeSet<*const Node>) {
        if seen.insert(Rc::as_ptr(plan)) {
            plan.kind.inputs().into_iter().for_each(|input| self.find_shared(input, seen));
        } else if has_stages(plan) {
            self.shared.insert(Rc::as_ptr(plan), None);
        }
    }

    /// Completes a stage and returns its position. With `needs_weight`, appended rows get the weight 1.
    fn add_stage(&mut self, flow: Flow, items: Vec<Item>, mut fields: Vec<String>, needs_weight: bool) -> usize {
        let (flow, mut items) = self.lift_calls(flow, items);
        let Flow { role, inputs, keys, operator, layout, mut names, input_width, steps, is_weighted, lineage, .. } =
            flow;
        let mut meaning: Vec<_> = items.iter().map(|item| item.describe(&names)).collect();
        // A removal must repeat the row that a later operator has stored, so its state depends on every step.
        if is_weighted || (keys > 0 && matches!(operator, Operator::Group(_) | Operator::Call(_))) {
            meaning.extend(steps.iter().map(|step| step.describe(&names)).chain([lineage, layout.clone()]));
            let params =
                self.env.params.iter().filter(|(name, _)| meaning.iter().any(|it| it.contains(&format!("${name}"))));
            meaning.push(params.map(|(name, value)| format!("{name}={value};")).collect());
        }
        self.lineages.push(layout_version(&meaning.join("; ")));
        if is_weighted {
            self.refuse_user_functions(&steps, &items);
        } else if needs_weight {
            items.push(Item::Constant(Value::Int(1)));
        }
        fields.extend((is_weighted || needs_weight).then(|| WEIGHT.to_owned()));
        let columns = Vec::from_iter(names.iter().map(|name| Column::new(name.as_str(), DataType::Json)));
        let appended = unique_names(&columns).split_off(input_width);
        names.truncate(input_width);
        self.stages.push(Stage {
            role,
            inputs,
            keys,
            same_key_input: None,
            operator,
            transform: Transform { input: names, appended, steps, items },
            fields,
            is_weighted,
            reads_retractions: false,
            layout,
            earlier_layouts: flow.earlier_layouts,
        });
        self.stages.len() - 1
    }

    fn refuse_user_functions(&mut self, steps: &[Step], items: &[Item]) {
        self.errors.extend(user_functions(steps, items).first().map(|name| {
            SqlError::new(format!("the user-defined function `{name}` cannot read an updating result"), None).help(
                "it could give another value when a row is removed; call it before the rows are grouped or joined",
            )
        }));
    }

    /// Completes a flow with these columns of its node, and starts one that reads them.
    fn restart(&mut self, flow: Flow, plan: &Node, needed: &Needed) -> Flow {
        let stage = self.emit(flow, plan, needed, false);
        self.read("select", vec![stage], plan, needed)
    }

    fn emit(&mut self, flow: Flow, plan: &Node, needed: &Needed, needs_weight: bool) -> usize {
        let items = needed.iter().map(|column| flow.columns[*column].clone()).collect();
        let names = unique_names(needed.iter().map(|column| &plan.columns[*column]));
        // The name of an intermediate column need not be a valid field name.
        let is_valid = names.iter().all(|name| super::schema::is_plain_name(name))
            && names.iter().collect::<BTreeSet<_>>().len() == names.len();
        let fields = if is_valid { names } else { numbered("field", needed.len()).collect() };
        self.add_stage(flow, items, fields, needs_weight)
    }

    /// Starts a flow that reads stages which emit these columns of a node.
    fn read(&self, role: &'static str, stages: Vec<usize>, plan: &Node, needed: &Needed) -> Flow {
        let names = unique_names(needed.iter().map(|column| &plan.columns[*column]));
        let lineage = format!("{:?}", Vec::from_iter(stages.iter().map(|stage| self.lineages[*stage])));
        let flow = Flow::stateless(role, stages.into_iter().map(StageInput::Stage).collect(), names);
        Flow { is_weighted: plan.updates, lineage, ..flow.holding(plan.width(), 0, needed.iter().copied()) }
    }

    /// Returns a flow that computes at least the needed columns of a node.
    fn node(&mut self, plan: &Plan, needed: &Needed) -> Flow {
        let Some(stage) = self.shared.get(&Rc::as_ptr(plan)).copied() else { return self.unshared(plan, needed) };
        let all = (0..plan.width()).collect();
        let stage = stage.unwrap_or_else(|| {
            let flow = self.unshared(plan, &all);
            self.emit(flow, plan, &all, false)
        });
        self.shared.insert(Rc::as_ptr(plan), Some(stage));
        self.read("select", vec![stage], plan, &all)
    }

    fn unshared(&mut self, plan: &Plan, needed: &Needed) -> Flow {
        match &plan.kind {
            Kind::Scan(stream, schema) => {
                self.errors.extend(schema.unrepeatable_call.iter().map(|name| {
                    let message =
                        format!("the rows of `{stream}` cannot be removed, because it calls `{name}` on them");
                    SqlError::new(message, None).help("call the function before the rows are grouped")
                }));
                let flow =
                    Flow::stateless("select", vec![StageInput::Stream(stream.clone())], unique_names(&plan.columns));
                Flow { is_weighted: plan.updates, lineage: format!("{stream} {}", schema.lineage), ..flow }
            }
            Kind::Table(..) => unreachable!("a table is only the right side of a lookup"),
            Kind::Values(_, rows) => {
                self.constants.extend(rows.iter().flatten().map(|value| format!("{value};")));
                let stage = self.values(rows.clone(), numbered("field", plan.width()).collect());
                self.read("select", vec![stage], plan, &(0..plan.width()).collect())
            }
            Kind::Filter(input, conditions) => {
                let mut flow = self.node(input, &with(needed, input.width(), columns_of(conditions)));
                for condition in conditions {
                    let condition = flow.expr(condition);
                    flow.steps.push(Step::Filter(condition));
                }
                flow
            }
            Kind::Project(input, items) => {
                let mut flow = self.node(input, &needed.iter().flat_map(|column| items[*column].0.columns()).collect());
                let mut columns = vec![Item::Constant(Value::Null); items.len()];
                needed.iter().for_each(|column| columns[*column] = flow.item(&items[*column].0));
                Flow { columns, ..flow }
            }
            Kind::Extend(input, Step::WindowTime { .. }, _) if !needed.contains(&input.width()) => {
                let mut flow = self.node(input, needed);
                flow.columns.push(Item::Constant(Value::Null));
                flow
            }
            Kind::Extend(input, step, columns) => {
                let read = step.items().into_iter().flat_map(|item| item.columns());
                let mut flow = self.node(input, &with(needed, input.width(), read));
                let mut step = step.clone();
                match &mut step {
                    Step::Filter(expr) | Step::Unnest(expr) | Step::UnnestNumbered { list: expr, .. } => {
                        *expr = flow.expr(expr);
                    }
                    Step::Compute(item) => *item = flow.item(item),
                    Step::WindowTime { column, .. }
                    | Step::Windows { time: column, .. }
                    | Step::Spans { time: column, .. }
                    | Step::Repeat(column) => *column = flow.position(*column),
                    Step::Lookup(_) => unreachable!("a lookup is a join"),
                }
                flow.extend(step, columns.iter().map(|column| column.name.clone()));
                flow
            }
            Kind::Watermark(input) => {
                // A stream needs at least one field.
                let kept = with(needed, input.width(), [0]);
                let flow = self.node(input, &kept);
                let mut flow = self.restart(flow, input, &kept);
                flow.columns.push(Item::Column(flow.names.len()));
                flow.names.push(WATERMARK.to_owned());
                Flow { role: "watermark", operator: Operator::Watermark, input_width: flow.names.len(), ..flow }
            }
            Kind::Union(inputs) => self.union(plan, inputs, needed),
            Kind::Aggregate(input, aggregation) => self.aggregate(plan, input, aggregation),
            Kind::Join(left, right, join) => match &right.kind {
                Kind::Table(name, _) => self.lookup(left, (name, right), join, needed),
                _ => self.join(plan, [left, right], join, needed),
            },
            Kind::Over(input, over) => self.over(plan, input, over, needed),
        }
    }

    /// Adds a source that emits constant rows once.
    fn values(&mut self, rows: Vec<Vec<Value>>, fields: Vec<String>) -> usize {
        let flow = Flow { operator: Operator::Values(rows), ..Flow::stateless("values", Vec::new(), fields.clone()) };
        let items = flow.columns.clone();
        self.add_stage(flow, items, fields, false)
    }

    fn union(&mut self, plan: &Node, inputs: &[Plan], needed: &Needed) -> Flow {
        // A stream needs at least one field.
        let needed = with(needed, plan.width(), needed.is_empty().then_some(0));
        let branch = |input: &Plan| {
            let flow = self.node(input, &needed);
            self.emit(flow, plan, &needed, plan.updates)
        };
        let stages = inputs.iter().map(branch).collect();
        self.read("union", stages, plan, &needed)
    }

    fn lookup(&mut self, left: &Plan, (name, table): (&str, &Node), join: &Join, needed: &Needed) -> Flow {
        let (width, keys) = (left.width(), || join.keys.iter());
        let read = with(&keys().flat_map(|(key, ..)| key.columns()).collect(), width, columns_of(&join.others));
        let mut flow = self.node(left, &with(needed, width, read));
        let stream_keys = keys().map(|(key, ..)| flow.item(key)).collect();
        columns_of(&join.others).filter(|column| *column < width).for_each(|column| _ = flow.position(column));
        let position = |column: usize| match column.checked_sub(width) {
            Some(column) => flow.names.len() + column,
            None => flow.columns[column].as_column().unwrap_or(column),
        };
        let lookup = Lookup {
            table: name.to_owned(),
            width: table.width(),
            stream_keys,
            table_keys: keys().map(|(_, key, _)| key.clone()).collect(),
            conditions: join.others.iter().map(|condition| condition.remap(&position)).collect(),
            outer: join.kind == super::stage::JoinKind::Left,
        };
        self.refuse_batch_calls(&lookup.conditions, &lookup.table_keys);
        flow.extend(Step::Lookup(lookup), table.columns.iter().map(|column| column.name.clone()));
        flow
    }
}
