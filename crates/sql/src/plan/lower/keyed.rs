//! Lowers the nodes that keep state: aggregates, joins of two streams, and calls with `OVER`.

use std::rc::Rc;

use squall_types::{DataType, Value};

use super::additions::{added_aggregates, added_sets, partition};
use super::flow::Flow;
use super::{Lowering, Needed, columns_of, numbered, with};
use crate::SqlError;
use crate::plan::predicate::Shifted;
use crate::plan::stage::{
    self, FixedWindow, IntervalJoin, Item, JoinKind, Operator, OverCall, OverMode, Ranking, Reduce, RegularJoin,
    StageInput, TemporalJoin, TopN, WEIGHT, Window,
};
use crate::plan::tree::{
    Aggregation, Grouping, Join, Node, Operand, Over, Plan, Strategy, WINDOW_COLUMNS, unique_names,
};

fn shifted((column, offset): Shifted) -> Item {
    if offset == 0 { Item::Column(column) } else { Item::Shifted(Box::new(Item::Column(column)), offset) }
}

/// Describes columns independently of aliases.
fn describe(plan: &Node, columns: impl IntoIterator<Item = usize>) -> Vec<String> {
    let names = unique_names(&plan.columns);
    columns.into_iter().map(|column| format!("{}:{}", names[column], plan.columns[column].data_type.base())).collect()
}

/// Describes the keys and the calls of an aggregation, except for the calls at the positions `added`. Also returns a list
/// of those.
fn describe_groups(it: &Aggregation, added: &[usize]) -> (String, String) {
    let (texts, labels): (Vec<_>, Vec<_>) = it.calls.iter().map(|(_, call)| (&*call.text, &*call.label)).unzip();
    let (calls, added) = partition(&texts, &labels, added);
    let operands = Vec::from_iter(it.keys.iter().map(|key| key.text.clone()).chain(calls));
    (format!("{} keys of {}", it.keys.len().max(1), operands.join(", ")), added)
}

/// Returns the layout of a Top N that stores some columns, and those that it had without its last columns.
fn top_n_layouts(ranking: &str, texts: &[String], names: &[String]) -> (String, Vec<(String, String)>) {
    let layout = |count: usize| format!("{ranking} of {}", texts[..count].join(", "));
    let earlier = added_sets(texts.len(), |_, _| false).into_iter().map(|added| texts.len() - added.len());
    (layout(texts.len()), earlier.map(|count| (layout(count), names[count..].join(", "))).collect())
}

/// Gives the flow of an aggregation the layouts that it had without each of these sets of calls.
fn with_earlier_layouts(flow: Flow, it: &Aggregation, sets: &[Vec<usize>]) -> Flow {
    let (current, _) = describe_groups(it, &[]);
    let earlier = sets.iter().map(|added| describe_groups(it, added));
    let earlier_layouts = earlier.map(|(groups, added)| (flow.layout.replacen(&current, &groups, 1), added)).collect();
    Flow { earlier_layouts, ..flow }
}

impl Lowering<'_> {
    /// Adds a stage that computes `items` from the rows of a node.
    fn feed(&mut self, mut flow: Flow, items: &[Item], needs_weight: bool) -> usize {
        let items: Vec<_> = items.iter().map(|item| flow.item(item)).collect();
        let fields = numbered("field", items.len()).collect();
        self.add_stage(flow, items, fields, needs_weight)
    }

    fn flow_for(&mut self, input: &Plan, items: &[Item]) -> Flow {
        self.node(input, &items.iter().flat_map(Item::columns).collect())
    }

    /// Starts the flow of an operator that takes changes.
    fn changes(&self, role: &'static str, stages: &[usize], names: Vec<String>, layout: &str, plan: &Node) -> Flow {
        let lineages = Vec::from_iter(stages.iter().map(|stage| self.lineages[*stage]));
        let flow = Flow::stateless(role, stages.iter().copied().map(StageInput::Stage).collect(), names);
        Flow {
            layout: format!("{role} {layout} from {lineages:?}{}", self.constants),
            is_weighted: plan.updates,
            ..flow
        }
    }

    pub(super) fn aggregate(&mut self, plan: &Plan, input: &Plan, it: &Aggregation) -> Flow {
        let keys = it.keys.len().max(1);
        let json_keys = (0..it.keys.len()).filter(|key| it.keys[*key].data_type == DataType::Json).collect();
        let aggregation =
            stage::Aggregation { keys, json_keys, aggregates: it.calls.iter().map(|(call, _)| *call).collect() };
        let key = |key: &Operand| match key.data_type {
            DataType::Json => Item::Json(Box::new(key.item.clone())),
            _ => key.item.clone(),
        };
        let mut items: Vec<_> = it.keys.iter().map(key).collect();
        items.resize(keys, Item::Constant(Value::Null));
        let window = match it.grouping {
            Grouping::Window(window, time) => Some((window, Item::Column(time))),
            // All rows of a group have one `window_time`, so the shortest window ends when theirs does.
            Grouping::WindowKey(key, offset) => {
                Some((Window::Fixed(FixedWindow::new(1, 1)), Item::Shifted(Box::new(items[key].clone()), offset)))
            }
            Grouping::Running | Grouping::All => None,
        };
        items.extend(window.iter().map(|(_, time)| time.clone()));
        items.extend(it.calls.iter().map(|(_, call)| call.item.clone()));
        let ((layout, _), added) = (describe_groups(it, &[]), added_aggregates(&aggregation.aggregates));
        let mut names: Vec<_> = plan.columns.iter().map(|column| column.name.clone()).collect();
        let mut fields: Vec<_> = numbered("key", keys).collect();
        let mut flow = self.flow_for(input, &items);
        let Some((window, _)) = window else {
            fields.extend(numbered("argument", it.calls.len()));
            let (items, is_running) =
                (items.iter().map(|item| flow.item(item)).collect(), self.running == Some(Rc::as_ptr(plan)));
            let mut stages = vec![self.add_stage(flow, items, fields.clone(), !is_running)];
            if is_running {
                let flow = Flow::stateless("group", vec![StageInput::Stage(stages[0])], names);
                let flow = Flow { keys, operator: Operator::Group(aggregation), layout, ..flow };
                return with_earlier_layouts(flow, it, &added);
            }
            // A row without weight makes the one group exist, although the input may stay empty.
            let is_global = it.keys.is_empty();
            let seed = vec![Value::Null; fields.len()].into_iter().chain([Value::Int(0)]).collect();
            fields.push(WEIGHT.to_owned());
            stages.extend(is_global.then(|| self.values(vec![seed], fields)));
            let reduce = Reduce { aggregates: aggregation.aggregates, has_removals: input.updates, is_global };
            let flow = self.changes("reduce", &stages, names, &layout, plan);
            let flow = Flow { keys, operator: Operator::Reduce(reduce), ..flow };
            if input.updates {
                // A new aggregate would get the removals of rows that it has not seen.
                return flow;
            }
            // Arguments are stored by the position of their call, so new calls must come last.
            let flow = Flow { layout: format!("reduce {layout}{}", self.constants), ..flow };
            return with_earlier_layouts(flow, it, &added_sets(it.calls.len(), |_, _| false));
        };
        if !matches!(flow.operator, Operator::Map) {
            flow = self.restart(flow, input, &items.iter().flat_map(Item::columns).collect());
        }
        let states: usize = aggregation.start().map(|accumulator| accumulator.width()).sum();
        fields.extend(["first_time".to_owned(), "last_time".to_owned()].into_iter().chain(numbered("state", states)));
        let items = items.iter().map(|item| flow.item(item)).collect();
        let combine = Flow { role: "combine", operator: Operator::Combine(aggregation.clone(), window), ..flow };
        let inputs = vec![StageInput::Stage(self.add_stage(combine, items, fields, false))];
        let layout = match window {
            Window::Fixed(window) => format!("window {} {} with {layout}", window.size, window.slide),
            Window::Session { gap } => format!("session {gap} with {layout}"),
        };
        let hides_window = matches!(it.grouping, Grouping::WindowKey(..));
        if hides_window {
            names.splice(keys..keys, WINDOW_COLUMNS.map(str::to_owned));
        }
        let mut flow = Flow::stateless("window", inputs, names);
        if hides_window {
            flow.columns.drain(keys..keys + WINDOW_COLUMNS.len());
        }
        with_earlier_layouts(Flow { keys, operator: Operator::Window(aggregation, window), layout, ..flow }, it, &added)
    }

    /// Adds the stages that emit `keys, is left, time, columns` for both sides. A regular join has no time.
    fn sides(&mut self, sides: [&Plan; 2], join: &Join, times: Option<[Shifted; 2]>, stored: &Needed) -> [usize; 2] {
        let width = sides[0].width();
        [true, false].map(|is_left| {
            let side = usize::from(!is_left);
            let mut items: Vec<_> = join.keys.iter().map(|key| if is_left { &key.0 } else { &key.1 }.clone()).collect();
            items.extend(join.keys.is_empty().then_some(Item::Constant(Value::Bool(true))));
            items.push(Item::Constant(Value::Bool(is_left)));
            items.extend(times.map(|times| shifted(times[side])));
            let own = stored.iter().filter(|column| (**column < width) == is_left);
            items.extend(own.map(|column| Item::Column(column - side * width)));
            let flow = self.flow_for(sides[side], &items);
            let role = if flow.keys > 0 { flow.role } else { ["left", "right"][side] };
            self.feed(Flow { role, ..flow }, &items, times.is_none())
        })
    }

    pub(super) fn join(&mut self, plan: &Node, sides: [&Plan; 2], join: &Join, needed: &Needed) -> Flow {
        let (width, keys) = (sides[0].width(), join.keys.len().max(1));
        let (full_width, outer) = (width + sides[1].width(), join.kind == JoinKind::Left);
        let key_text = Vec::from_iter(join.keys.iter().map(|(.., text)| text.as_str())).join(", ");
        self.refuse_batch_calls(&join.others, &[]);
        if let Strategy::Interval { left, right, lower, upper } = join.strategy {
            if lower > upper {
                self.errors.push(SqlError::new("no rows can match: the join's time range is empty", None));
            }
            let stages = self.sides(sides, join, Some([left, right]), &(0..full_width).collect());
            let (times, columns) =
                (format!("{} {}", left.0, width + right.0), describe(plan, 0..full_width).join(", "));
            let layout = format!("join on {key_text} at {times} within {lower} {upper} outer {outer} of {columns}");
            let (right_width, conditions) = (sides[1].width(), join.others.clone());
            let operator =
                Operator::Join(IntervalJoin { lower, upper, left_width: width, right_width, conditions, outer });
            let flow = Flow::stateless("join", stages.map(StageInput::Stage).into(), unique_names(&plan.columns));
            return Flow { keys, operator, layout, ..flow };
        }
        let emitted = with(needed, if join.kind.has_pairs() { full_width } else { width }, []);
        let stored = with(&emitted, full_width, columns_of(&join.others));
        let (left_width, right_width) = (stored.range(..width).count(), stored.range(width..).count());
        let conditions: Vec<_> =
            join.others.iter().map(|it| it.remap(&|column| stored.range(..column).count())).collect();
        if sides.iter().any(|side| side.updates) || plan.updates {
            self.refuse_user_functions(&[], &Vec::from_iter(conditions.iter().cloned().map(Item::Expr)));
        }
        let texts = Vec::from_iter(conditions.iter().map(ToString::to_string)).join(" AND ");
        let (kind, has_removals) = (join.kind, sides.iter().any(|side| side.updates));
        let (times, operator) = match join.strategy {
            Strategy::Temporal { left, right, is_table } => (
                Some([(left, 0), (right, 0)]),
                Operator::Temporal(TemporalJoin { left_width, right_width, conditions, outer, is_table }),
            ),
            Strategy::Current => {
                (None, Operator::Current(RegularJoin { kind, left_width, right_width, conditions, has_removals }))
            }
            _ => (None, Operator::Pair(RegularJoin { kind, left_width, right_width, conditions, has_removals })),
        };
        let stages = self.sides(sides, join, times, &stored);
        let mut held: Vec<_> =
            stored.iter().copied().filter(|column| join.kind.has_pairs() || *column < width).collect();
        held.extend((join.kind == JoinKind::Mark).then_some(width));
        let layout =
            format!("{:?} on {key_text} if {texts} at {times:?} of {:?}", join.kind, describe(plan, held.clone()));
        let layout = match &operator {
            Operator::Current(_) => format!("current {layout}"),
            Operator::Pair(join) if join.only_appends() => format!("paged {layout}"),
            _ => layout,
        };
        let names = unique_names(held.iter().map(|column| &plan.columns[*column]));
        Flow { keys, operator, ..self.changes("join", &stages, names, &layout, plan).holding(plan.width(), 0, held) }
    }

    pub(super) fn over(&mut self, plan: &Node, input: &Plan, over: &Over, needed: &Needed) -> Flow {
        let (width, keys) = (input.width(), over.partition.len().max(1));
        let stored = with(needed, width, []);
        let mut items = over.partition.clone();
        items.resize(keys, Item::Constant(Value::Null));
        items.extend(over.order.iter().map(|(item, _)| item.clone()));
        items.extend(stored.iter().copied().map(Item::Column));
        let order: Vec<_> = over.order.iter().map(|(_, order)| *order).collect();
        let mut names: Vec<_> = numbered("order", order.len()).collect();
        names.extend(stored.iter().map(|column| plan.columns[*column].name.clone()));
        if let (OverMode::Window { key, offset }, Some(limit), [(OverCall::Rank(Ranking::Row), _)]) =
            (over.mode, over.limit, over.calls.as_slice())
        {
            let text = |column: &usize| {
                over.selected.get(*column).cloned().unwrap_or_else(|| describe(plan, [*column]).concat())
            };
            let (layout, earlier_layouts) = top_n_layouts(
                &format!("top {} by {} offset {offset}", limit.last, over.text),
                &Vec::from_iter(stored.iter().map(text)),
                &names[order.len()..],
            );
            let flow = self.flow_for(input, &items);
            let inputs = vec![StageInput::Stage(self.feed(flow, &items, false))];
            names.push("row_number".to_owned());
            let flow = Flow::stateless("rank", inputs, names).holding(
                plan.width(),
                order.len(),
                stored.into_iter().chain([width]),
            );
            let top = TopN { window_key: key, window_offset: offset, order, first: limit.first, last: limit.last };
            return Flow { keys, operator: Operator::TopN(top), layout, earlier_layouts, ..flow };
        }
        let results: Vec<_> = needed.range(width..).copied().collect();
        let mut argument = |item: &Item| {
            items.push(item.clone());
            items.len() - keys - 1
        };
        let calls: Vec<_> = results.iter().map(|column| over.calls[column - width].0.map(&mut argument)).collect();
        names.extend(numbered("argument", items.len() - keys - names.len()));
        let first_result = names.len();
        names.extend(results.iter().map(|column| plan.columns[*column].name.clone()));
        let flow = self.flow_for(input, &items);
        let stages = [self.feed(flow, &items, true)];
        let ranks = over.limit.map(|limit| (limit.first, limit.last));
        let layout = format!("{} {ranks:?} {results:?} of {:?}", over.text, describe(plan, stored.iter().copied()));
        let role = if over.limit.is_some() { "rank" } else { "over" };
        let mut flow = self.changes(role, &stages, names, &layout, plan).holding(plan.width(), order.len(), stored);
        results
            .iter()
            .zip(first_result..)
            .for_each(|(column, position)| flow.columns[*column] = Item::Column(position));
        let Over { limit, mode, by_arrival, .. } = *over;
        let operator =
            Operator::Over(stage::Over { order, calls, limit, mode, has_removals: input.updates, by_arrival });
        Flow { keys, operator, ..flow }
    }
}
