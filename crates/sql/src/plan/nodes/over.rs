//! Calls with `OVER`, Top N and sorting.

use squall_types::topology::{LayoutPart, LayoutValue, StateLayout};
use squall_types::{Column, Value};

use super::logical::{UNBOUNDED, describe_columns, list};
use super::lowering::{numbered, with};
use super::physical::{layout, storing_removable_rows, text};
use super::{
    Derived, Expiry, Flow, Kind, Logical, Lowering, Needed, Node, Operator, Passed, Physical, PhysicalNode, Plan, Time,
    unique_names,
};
use crate::expr::types::holds_timestamps;
use crate::plan::arrival;
use crate::plan::frames::{Edge, Limit, OverCall, OverMode, RangeUnit, Ranking, SortOrder};
use crate::plan::transform::Item;
use crate::released::Change;

/// The field of a layout that names the rule for rows with equal times.
const TIES: &str = "order of ties";

/// Appends the result of each call to the input row.
#[derive(Clone)]
pub(in crate::plan) struct Over {
    pub partition: Vec<Item>,
    pub order: Vec<(Item, SortOrder)>,
    pub calls: Vec<(OverCall<Item>, Column)>,
    /// The unit of each call. It may be empty if no call has a frame.
    pub units: Vec<RangeUnit>,
    pub limit: Option<Limit>,
    pub mode: OverMode,
    pub by_arrival: bool,
    /// The canonical text of the calls.
    pub text: String,
    /// For `QUALIFY` over a window: the canonical texts of the first input columns.
    pub selected: Vec<String>,
}

/// The shape of a `QUALIFY`.
#[derive(Clone, Debug)]
pub struct TopN {
    /// The key column that identifies the window.
    pub window_key: usize,
    /// The microseconds from that column to `window_time`.
    pub window_offset: i64,
    /// The direction of each sort key.
    pub order: Vec<SortOrder>,
    /// The first rank to emit, from 1.
    pub first: usize,
    /// The last rank to emit.
    pub last: usize,
}

/// The shape of the calls that share a `PARTITION BY` and an `ORDER BY`.
#[derive(Clone, Debug)]
pub struct OverWindow {
    /// The direction of each sort key.
    pub order: Vec<SortOrder>,
    /// The calls whose results are appended to each row.
    pub calls: Vec<OverCall<usize>>,
    /// The unit of each call.
    pub units: Vec<RangeUnit>,
    /// Whether the bounds of `RANGE` over ints and decimals, and the sums of long sliding frames, are exact. State of
    /// release 0.3 rounds them, and must go on doing so to remove the results that it has emitted.
    pub has_exact_frames: bool,
    /// The ranks to keep.
    pub limit: Option<Limit>,
    /// The time at which results are emitted.
    pub mode: OverMode,
    /// Whether the first sort key is a time of arrival, so that rows with equal times are in the order of arrival.
    pub by_arrival: bool,
    /// The name and position of each value with which a late or rejected row is shown.
    pub shown_columns: Vec<(String, usize)>,
}

impl OverWindow {
    /// Returns `true` for a Top N without a window, in which later rows replace earlier ones.
    pub fn is_updating_top_n(&self) -> bool {
        self.mode == OverMode::Updating && self.limit.is_some()
    }
}

impl Physical for TopN {
    fn closes_windows(&self) -> bool {
        true
    }

    fn accepts_retractions(&self) -> bool {
        true
    }

    fn key_columns(&self, _: usize, passed: Passed<'_>) -> Vec<usize> {
        passed(0, 0, 0)
    }
}

impl Physical for OverWindow {
    fn closes_windows(&self) -> bool {
        matches!(self.mode, OverMode::Window { .. })
    }

    fn drops_late_rows(&self) -> bool {
        match self.mode {
            OverMode::Window { .. } => true,
            OverMode::InOrder => !self.by_arrival,
            OverMode::Updating => false,
        }
    }

    fn expiry(&self, node: &PhysicalNode) -> Expiry {
        if self.mode == OverMode::InOrder && self.by_arrival {
            Expiry::Always
        } else if self.is_updating_top_n() && node.input.is_append() {
            Expiry::Otherwise
        } else {
            Expiry::Never
        }
    }

    fn takes_weights(&self, _: &PhysicalNode) -> bool {
        true
    }

    fn accepts_retractions(&self) -> bool {
        self.mode != OverMode::InOrder && !self.by_arrival
    }

    fn layout_with_retractions(&self, node: &PhysicalNode, layout: StateLayout) -> StateLayout {
        let keeps_only_top = node.input.is_append() && self.limit.is_some() && self.mode == OverMode::Updating;
        if keeps_only_top { storing_removable_rows(layout) } else { layout }
    }

    fn reads_final_rows(&self) -> bool {
        true
    }

    fn key_columns(&self, _: usize, passed: Passed<'_>) -> Vec<usize> {
        passed(0, 0, 0)
    }
}

pub(super) struct OverNode<'a> {
    pub input: &'a Plan,
    pub over: &'a Over,
}

impl<'a> Logical<'a> for OverNode<'a> {
    fn inputs(&self) -> Vec<&'a Plan> {
        vec![self.input]
    }

    fn derive(&self, derived: &mut Derived) {
        let Self { input, over } = *self;
        match (over.mode, over.order.first()) {
            (OverMode::InOrder, Some((Item::Column(column), _))) if !over.by_arrival => derived.keep_only(*column),
            (OverMode::InOrder, _) => derived.delay(),
            (OverMode::Window { .. }, _) => derived.times.iter_mut().for_each(|time| *time = time.windowed()),
            (OverMode::Updating, _) => {
                // Only a Top N over rows that append passes each new row on before the next watermark.
                let is_prompt = over.limit.is_some() && !input.updates;
                for time in &mut derived.times {
                    time.event_of_additions = is_prompt && time.is_event_time();
                }
                derived.updates = true;
            }
        }

        let number = over.calls.iter().position(|(call, _)| matches!(call, OverCall::Rank(Ranking::Row)));
        let is_single = over.limit.is_some_and(|it| it.ranking == Ranking::Row && it.first == it.last);
        for partition in partition_keys(input, over) {
            derived.keys.extend(number.map(|call| partition.iter().copied().chain([input.width() + call]).collect()));
            derived.keys.extend(is_single.then_some(partition));
        }

        for (call, column) in &over.calls {
            let is_time = holds_timestamps(column.data_type);
            let local = is_time && call.argument().is_some_and(|item| input.time_of(item).local);
            derived.times.push(Time { local, ..Time::default() });
            derived.columns.push(column.clone());
        }
    }

    fn explain(&self) -> String {
        let over = self.over;
        let names = unique_names(&self.input.columns);
        let show = |item: &Item| item.describe(&names);

        let work = match over.limit {
            Some(limit) => format!("top {}", limit.last),
            None if over.calls.is_empty() => "sort".to_owned(),
            None => format!("over [{}]", list(over.calls.iter().map(|(_, column)| &column.name))),
        };
        let order = over.order.iter().map(|(item, order)| show(item) + if order.descending { " DESC" } else { "" });

        format!("{work} by [{}] in the order of [{}]", list(over.partition.iter().map(show)), list(order))
    }

    fn explain_state(&self) -> Option<String> {
        let over = self.over;
        let looks_at_range =
            over.calls.iter().all(|(call, _)| call.frame().is_some_and(|it| matches!(it.start, Edge::Range(_))));

        Some(match (over.mode, over.limit) {
            (OverMode::Window { .. }, _) => "the rows of each open window, until the watermark closes it".to_owned(),
            (OverMode::InOrder, _) if looks_at_range => "each row until the watermark has passed its frames".to_owned(),
            (OverMode::InOrder, _) => {
                "running results and the last frame of each partition; grows with the keys".to_owned()
            }
            (OverMode::Updating, Some(_)) if !self.input.updates => {
                "the top rows of each partition; grows with the keys".to_owned()
            }
            (OverMode::Updating, _) => format!("all rows; {UNBOUNDED}"),
        })
    }

    fn lower(&self, lowering: &mut Lowering<'_>, plan: &Plan, needed: &Needed) -> Flow {
        let over = self.over;
        let stored = with(needed, self.input.width(), []);

        let tie_breaker = self.tie_breaker(lowering);

        match (over.mode, over.limit, over.calls.as_slice()) {
            (OverMode::Window { key, offset }, Some(limit), [(OverCall::Rank(Ranking::Row), _)]) => {
                let Limit { first, last, .. } = limit;
                let top = TopN { window_key: key, window_offset: offset, order: self.directions(), first, last };
                self.lower_top_n(lowering, plan, stored, top, tie_breaker)
            }
            _ => self.lower_calls(lowering, plan, stored, needed, tie_breaker),
        }
    }
}

impl OverNode<'_> {
    /// Calls without `PARTITION BY` get one constant key, because keyed state needs a field to group by.
    fn key_width(&self) -> usize {
        self.over.partition.len().max(1)
    }

    fn directions(&self) -> Vec<SortOrder> {
        self.over.order.iter().map(|(_, order)| *order).collect()
    }

    /// Returns the value that sorts rows with equal sort keys, in ascending order, if arrival decides their order.
    fn tie_breaker(&self, lowering: &Lowering<'_>) -> Option<Item> {
        let Self { input, over } = *self;

        let matters = over.calls.is_empty() || over.calls.iter().any(|(call, _)| depends_on_ties(call));
        if over.by_arrival || over.order.is_empty() || !matters {
            return None;
        }

        if let [(key, order)] = over.order.as_slice()
            && arrival::breaks_ties(input.time_of(key), input.updates, "ORDER BY", lowering.env)
        {
            return Some(arrival::item(order.descending));
        }

        // In any other order, Flink ranks the earlier row first.
        let keeps_first = lowering.env.is_flink() && !arrival::may_be_removed(input);
        keeps_first.then(|| arrival::item(false))
    }

    /// Returns the operator's input as `keys, sort keys, tie breaker, stored columns`, and the names of all but the keys.
    fn input_row(&self, stored: &Needed, tie_breaker: Option<&Item>) -> (Vec<Item>, Vec<String>) {
        let mut items = self.over.partition.clone();
        items.resize(self.key_width(), Item::Constant(Value::Null));
        items.extend(self.over.order.iter().map(|(item, _)| item.clone()));
        items.extend(tie_breaker.cloned());
        items.extend(stored.iter().copied().map(Item::Column));

        let mut names: Vec<_> = numbered("order", self.over.order.len()).collect();
        names.extend(tie_breaker.map(|_| "arrival_number".to_owned()));
        names.extend(stored.iter().map(|column| self.input.columns[*column].name.clone()));

        (items, names)
    }

    /// Returns the name and position of each input column among `items`, and then those of the computed arguments.
    fn shown_columns(&self, items: &[Item], first_argument: usize) -> Vec<(String, usize)> {
        let mut shown = Vec::new();
        for (index, column) in self.input.columns.iter().enumerate() {
            if let Some(position) = items.iter().position(|item| column_of(item) == Some(index)) {
                shown.push((column.name.clone(), position));
            }
        }

        for (position, item) in items.iter().enumerate().skip(first_argument) {
            if column_of(item).is_none() {
                shown.push((format!("argument{}", position - first_argument + 1), position));
            }
        }
        shown
    }

    fn feed(&self, lowering: &mut Lowering<'_>, items: &[Item]) -> usize {
        let flow = lowering.flow_for(self.input, items);
        lowering.feed(flow, items, numbered("field", items.len()).collect())
    }

    fn lower_top_n(
        &self,
        lowering: &mut Lowering<'_>,
        plan: &Node,
        stored: Needed,
        mut top: TopN,
        tie_breaker: Option<Item>,
    ) -> Flow {
        let over = self.over;
        let (items, mut names) = self.input_row(&stored, tie_breaker.as_ref());
        let node = self.feed(lowering, &items);
        names.push("row_number".to_owned());

        // Stored rows are padded with nulls, so new columns must come last.
        let part = |column: &usize| LayoutPart {
            id: over.selected.get(*column).cloned().unwrap_or_else(|| describe_columns(plan, [*column]).concat()),
            label: plan.columns[*column].name.clone(),
            kind: "column".to_owned(),
            can_be_added: true,
        };
        let mut layout = layout("window top N", 1)
            .with("call", text(&over.text))
            .with("last rank", text(top.last))
            .with("window column", LayoutValue::Opaque(top.window_offset.to_string()));
        layout.parts = stored.iter().map(part).collect();
        if tie_breaker.is_some() {
            // This operator compares only sort keys.
            top.order.push(SortOrder { descending: false, nulls_first: false });
            layout = layout.with(TIES, text("arrival"));
        }

        let held = stored.into_iter().chain([self.input.width()]);
        let flow = Flow::reading("rank", &[node], names).holding(plan.width(), top.order.len(), held);
        flow.keyed(self.key_width(), Operator::TopN(top), layout)
    }

    fn lower_calls(
        &self,
        lowering: &mut Lowering<'_>,
        plan: &Node,
        stored: Needed,
        needed: &Needed,
        tie_breaker: Option<Item>,
    ) -> Flow {
        let Self { input, over } = *self;
        let keys = self.key_width();
        let (mut items, mut names) = self.input_row(&stored, tie_breaker.as_ref());
        let first_argument = items.len();

        let results: Vec<_> = needed.range(input.width()..).copied().collect();
        let mut argument = |item: &Item| {
            items.push(item.clone());
            items.len() - keys - 1
        };
        let calls: Vec<_> =
            results.iter().map(|column| over.calls[column - input.width()].0.map(&mut argument)).collect();
        names.extend(numbered("argument", items.len() - keys - names.len()));
        let first_result = names.len();
        names.extend(results.iter().map(|column| plan.columns[*column].name.clone()));

        let node = self.feed(lowering, &items);
        let role = if over.limit.is_some() { "rank" } else { "over" };
        let ranks = over.limit.map(|limit| (limit.first, limit.last));
        let mut layout = lowering
            .with_input(layout(role, 1), &[node])
            .with("call", text(&over.text))
            .with("rank range", LayoutValue::Opaque(format!("{ranks:?}")))
            .with("result positions", LayoutValue::Opaque(format!("{results:?}")))
            .with("column list", text(format!("{:?}", describe_columns(plan, stored.iter().copied()))));

        if tie_breaker.is_some() {
            layout = layout.with(TIES, text("arrival"));
        }

        // The operator breaks ties by the columns after the sort keys, so peers stay peers.
        let first_stored = over.order.len() + usize::from(tie_breaker.is_some());
        let mut flow = Flow::reading(role, &[node], names).holding(plan.width(), first_stored, stored);
        for (column, position) in results.iter().zip(first_result..) {
            flow.columns[*column] = Item::Column(position);
        }

        let unit = |column: &usize| over.units.get(column - input.width()).copied().unwrap_or_default();
        let units: Vec<_> = results.iter().map(unit).collect();
        let has_exact_frames = calls.iter().zip(&units).any(|(call, unit)| call.needs_exact_frames(*unit))
            && lowering.env.rules().applies(Change::ShapeAfter03, &"the frame of OVER");

        let Over { limit, mode, by_arrival, .. } = *over;
        let operator = Operator::Over(OverWindow {
            order: self.directions(),
            calls,
            units,
            has_exact_frames,
            limit,
            mode,
            by_arrival,
            shown_columns: self.shown_columns(&items, first_argument),
        });
        flow.keyed(keys, operator, layout).updating(input.updates, plan.updates)
    }
}

/// Returns `true` if a call can give rows with equal sort keys different results.
fn depends_on_ties(call: &OverCall<Item>) -> bool {
    match call {
        OverCall::Rank(ranking) => *ranking == Ranking::Row,
        OverCall::Aggregate(aggregate, frame, _) => {
            aggregate.is_pick() || [frame.start, frame.end].iter().any(|edge| matches!(edge, Edge::Rows(_)))
        }
        _ => true,
    }
}

/// Returns the sets of columns that identify a partition.
fn partition_keys(input: &Node, over: &Over) -> Vec<Vec<usize>> {
    let Some(partition) = over.partition.iter().map(Item::as_column).collect::<Option<Vec<_>>>() else {
        return Vec::new();
    };
    // A projection can repeat a column, and the columns that identify a window determine each other.
    let first_copy = |column: usize| {
        let Kind::Project(_, items) = &input.kind else { return None };
        let source = items[column].0.as_column()?;
        items.iter().position(|(item, _)| item.as_column() == Some(source))
    };
    let is_window = |column: &usize| input.times[*column].window.is_some();
    let with_window = |window: usize| {
        let replace = |column: &usize| if is_window(column) { window } else { first_copy(*column).unwrap_or(*column) };
        partition.iter().map(replace).collect::<Vec<_>>()
    };
    (0..input.width()).filter(is_window).map(with_window).chain([partition.clone()]).collect()
}

/// Returns the input column whose value an item has.
fn column_of(item: &Item) -> Option<usize> {
    match item {
        Item::Column(column) => Some(*column),
        Item::Float(inner) | Item::Number(_, inner) => column_of(inner),
        _ => None,
    }
}
