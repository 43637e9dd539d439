//! The rewrite rules. Each one runs when a node is added on top of a tree, so every node has its final properties.

use sqlparser::ast::BinaryOperator;
use squall_types::{Column, DataType, Timestamp, Value};

use super::predicate::{Predicate, Shifted};
use super::stage::{Edge, Item, JoinKind, Limit, MAX_FAN_OUT, OverCall, OverMode, Ranking, SortOrder, Step};
use super::tree::{Aggregation, Grouping, Join, Kind, Node, Operand, Over, Plan, Strategy};
use crate::Expr;
use crate::expr::types::common_type;

/// Filters a plan. `whole` is the conjunction of `predicates`, if the query states it as one expression.
pub(super) fn filter(input: Plan, predicates: Vec<Predicate>, whole: Option<Expr>) -> Plan {
    match whole {
        // The source can apply a whole condition, and its parts keep guarding each other.
        Some(whole) if !absorbs_predicates(&input) => filter_early(input, whole),
        _ => push_predicates(input, predicates),
    }
}

/// Returns `true` if a predicate on top of this plan can change the way in which it runs.
fn absorbs_predicates(plan: &Node) -> bool {
    match &plan.kind {
        Kind::Filter(input, _) | Kind::Project(input, _) | Kind::Extend(input, ..) => absorbs_predicates(input),
        Kind::Join(left, _, join) => match join.strategy {
            Strategy::Regular => true,
            Strategy::Lookup => join.predicates.is_empty() || absorbs_predicates(left),
            Strategy::Interval { .. } | Strategy::Temporal { .. } | Strategy::Current => false,
        },
        Kind::Over(..) => true,
        _ => false,
    }
}

/// Runs a condition before the steps that only append columns which it does not read.
fn filter_early(input: Plan, condition: Expr) -> Plan {
    let reads_only = |plan: &Node| condition.columns().iter().all(|column| *column < plan.width());
    match &input.kind {
        Kind::Extend(inner, step, columns) if reads_only(inner) => {
            Kind::Extend(filter_early(inner.clone(), condition), step.clone(), columns.clone())
        }
        Kind::Join(left, table, join) if matches!(join.strategy, Strategy::Lookup) && reads_only(left) => {
            Kind::Join(filter_early(left.clone(), condition), table.clone(), join.clone())
        }
        _ => Kind::Filter(input, vec![condition]),
    }
    .plan()
}

fn reads_only(predicate: &Predicate, plan: &Node) -> bool {
    predicate.columns().all(|column| column < plan.width())
}

/// Moves each predicate as far down as its columns allow.
fn push_predicates(input: Plan, predicates: Vec<Predicate>) -> Plan {
    if predicates.is_empty() {
        return input;
    }
    // A join cannot wait for a function, so such a call stays above it, with the predicates that it may guard.
    let mut is_guarded = false;
    let (above, predicates): (Vec<_>, Vec<_>) = predicates.into_iter().partition(|predicate| {
        let calls = predicate.test.batch_functions().next().is_some();
        is_guarded |= calls;
        calls || (is_guarded && !cannot_fail(predicate))
    });
    if !above.is_empty() {
        return Kind::Filter(push_predicates(input, predicates), above.into_iter().map(|it| it.test).collect()).plan();
    }
    let (input, kept): (_, Vec<_>) = match &input.kind {
        _ if !absorbs_predicates(&input) => (input, predicates),
        // A later predicate may rely on these conditions, as `1 / n > 0` relies on `n <> 0`.
        Kind::Filter(inner, conditions) => {
            let (moved, kept) = predicates.into_iter().partition(cannot_fail);
            (Kind::Filter(push_predicates(inner.clone(), moved), conditions.clone()).plan(), kept)
        }
        Kind::Project(inner, items) => {
            let source = |column: usize| items[column].0.as_column();
            let (moved, kept): (Vec<_>, _) =
                predicates.into_iter().partition(|it| it.columns().all(|column| source(column).is_some()));
            let moved = moved.iter().map(|it| it.remap(&|column| source(column).unwrap_or(column))).collect();
            (Kind::Project(push_predicates(inner.clone(), moved), items.clone()).plan(), kept)
        }
        Kind::Extend(inner, step, columns) => {
            let (moved, kept) = predicates.into_iter().partition(|it| reads_only(it, inner));
            (Kind::Extend(push_predicates(inner.clone(), moved), step.clone(), columns.clone()).plan(), kept)
        }
        Kind::Join(left, right, it) if it.kind == JoinKind::Inner => {
            let (moved, own): (_, Vec<_>) = predicates.into_iter().partition(|it| reads_only(it, left));
            let all = it.predicates.iter().cloned().chain(own).collect();
            (join(push_predicates(left.clone(), moved), right.clone(), it.kind, all), Vec::new())
        }
        Kind::Join(left, right, it) if it.kind != JoinKind::Full => {
            let (moved, kept) = predicates.into_iter().partition(|it| reads_only(it, left));
            (join(push_predicates(left.clone(), moved), right.clone(), it.kind, it.predicates.clone()), kept)
        }
        Kind::Over(inner, spec) => {
            let mut spec = spec.clone();
            let kept = recognise_top_n(inner, &mut spec, predicates);
            (Kind::Over(inner.clone(), spec).plan(), kept)
        }
        _ => (input, predicates),
    };
    if kept.is_empty() { input } else { Kind::Filter(input, kept.into_iter().map(|it| it.test).collect()).plan() }
}

fn cannot_fail(predicate: &Predicate) -> bool {
    predicate.range.is_some()
        || predicate.equality.as_ref().is_some_and(|operands| operands.iter().all(|it| it.0.as_column().is_some()))
        || (!predicate.bounds.is_empty() && predicate.bounds.iter().all(Option::is_some))
}

/// Turns an upper bound on a rank into a limit, so that other rows need not be numbered. Returns the other predicates.
fn recognise_top_n(input: &Node, over: &mut Over, mut predicates: Vec<Predicate>) -> Vec<Predicate> {
    let limit = |predicate: &Predicate| {
        let (column, first, last) = predicate.range?;
        let OverCall::Rank(ranking) = over.calls.get(column.checked_sub(input.width())?)?.0 else { return None };
        let (first, last) = (usize::try_from(first.max(1)).ok()?, usize::try_from(last).ok()?);
        (first..=MAX_FAN_OUT).contains(&last).then_some(Limit { ranking, first, last })
    };
    // Other calls can read the rows beyond the limit.
    let only_ranks = over.calls.iter().all(|(call, _)| matches!(call, OverCall::Rank(_)));
    let found = predicates.iter().enumerate().find_map(|(position, it)| Some((position, limit(it)?)));
    if let Some((position, limit)) = found.filter(|_| only_ranks && over.limit.is_none()) {
        over.limit = Some(limit);
        predicates.remove(position);
    }
    predicates
}

/// Joins two plans with the strategy that keeps the least state.
pub(super) fn join(left: Plan, right: Plan, kind: JoinKind, predicates: Vec<Predicate>) -> Plan {
    let width = left.width();
    if matches!(right.kind, Kind::Table(..)) {
        return Kind::Join(left, right, with_keys(width, kind, Strategy::Lookup, predicates)).plan();
    }
    let bounded = |by_window| recognise_interval_join(&left, &right, kind, &predicates, by_window);
    if let Some(join) = bounded(false).or_else(|| bounded(true)) {
        return Kind::Join(left, right, join).plan();
    }
    // A row that fails a condition on its own side need not be stored, unless it is emitted without a match.
    let (mut on_left, mut on_right, mut both) = (Vec::new(), Vec::new(), Vec::new());
    for predicate in predicates {
        if matches!(kind, JoinKind::Inner | JoinKind::Semi) && reads_only(&predicate, &left) {
            on_left.push(predicate);
        } else if kind != JoinKind::Full && predicate.columns().all(|column| column >= width) {
            on_right.push(predicate.remap(&|column| column - width));
        } else {
            both.push(predicate);
        }
    }
    let join = with_keys(width, kind, Strategy::Regular, both);
    Kind::Join(push_predicates(left, on_left), push_predicates(right, on_right), join).plan()
}

/// Splits a join's condition into keys and other conditions.
pub(super) fn with_keys(width: usize, kind: JoinKind, strategy: Strategy, predicates: Vec<Predicate>) -> Join {
    let (mut keys, mut others) = (Vec::new(), Vec::new());
    let takes_json = matches!(strategy, Strategy::Regular | Strategy::Temporal { .. } | Strategy::Current);
    for predicate in &predicates {
        match as_key(predicate, width, takes_json) {
            Some(key) => keys.push(key),
            None => others.push(predicate.test.clone()),
        }
    }
    Join { kind, predicates, strategy, keys, others }
}

/// Reads an equality in which each operand reads only one side.
pub(super) fn as_key(predicate: &Predicate, width: usize, takes_json: bool) -> Option<(Item, Item, String)> {
    let [a, b] = predicate.equality.as_ref()?;
    let is_side = |expr: &Expr, is_left: bool| {
        !expr.columns().is_empty() && expr.columns().iter().all(|column| (*column < width) == is_left)
    };
    let (left, right) = [(a, b), (b, a)].into_iter().find(|(a, b)| is_side(&a.0, true) && is_side(&b.0, false))?;
    let common =
        common_type(left.0.data_type(), right.0.data_type()).filter(|it| takes_json || *it != DataType::Json)?;
    let [left_key, right_key] = [left.0.clone(), right.0.remap(&|column| column - width)].map(|key| match common {
        DataType::Json => Item::Json(Box::new(key.into())),
        // A Rust component can emit ints in a float column.
        DataType::Float => Item::Float(Box::new(key.into())),
        _ => Item::from(key.clone()).widened(key.data_type(), common),
    });
    Some((left_key, right_key, format!("{} = {}", left.1, right.1)))
}

/// The bounds on the difference between the event times of a join's sides.
#[derive(Default)]
struct Interval {
    times: Option<(Shifted, Shifted)>,
    lower: Option<i64>,
    upper: Option<i64>,
}

/// Finds a lower and an upper bound on the event times. With `by_window`, every column that identifies a window stands
/// for the window's event time, which makes this the rule for window joins too.
fn recognise_interval_join(
    left: &Node,
    right: &Node,
    kind: JoinKind,
    predicates: &[Predicate],
    by_window: bool,
) -> Option<Join> {
    if !matches!(kind, JoinKind::Inner | JoinKind::Left) {
        return None;
    }
    let (mut interval, mut rest) = (Interval::default(), Vec::new());
    for predicate in predicates {
        let mut add = |bound: &Option<_>| bound.as_ref().and_then(|it| interval.add(left, right, it, by_window));
        let added = predicate.bounds.iter().filter_map(&mut add).count();
        // Equal windows are also a key, which spreads the rows over the tasks.
        if added == 0 || added < predicate.bounds.len() || (by_window && predicate.equality.is_some()) {
            rest.push(predicate.clone());
        }
    }
    let (times, lower, upper) = (interval.times?, interval.lower?, interval.upper?);
    let strategy = Strategy::Interval { left: times.0, right: times.1, lower, upper };
    Some(Join { predicates: predicates.to_vec(), ..with_keys(left.width(), kind, strategy, rest) })
}

impl Interval {
    /// Adds `a op b`, if it compares the event times of the two sides.
    fn add(
        &mut self,
        left: &Node,
        right: &Node,
        (a, op, b): &(Shifted, BinaryOperator, Shifted),
        by_window: bool,
    ) -> Option<()> {
        // The bounds of `a - b`, where a and b include their offsets.
        let (lower, upper) = match op {
            BinaryOperator::Eq => (Some(0), Some(0)),
            BinaryOperator::GtEq => (Some(0), None),
            BinaryOperator::Gt => (Some(1), None),
            BinaryOperator::LtEq => (None, Some(0)),
            BinaryOperator::Lt => (None, Some(-1_i64)),
            _ => return None,
        };
        let negated = |bound: Option<i64>| bound.map(|bound| -bound);
        let (on_left, on_right, lower, upper) = match (a.0 < left.width(), b.0 < left.width()) {
            (false, true) => (b, a, lower, upper),
            (true, false) => (a, b, negated(upper), negated(lower)),
            _ => return None,
        };
        // Returns the side's event time, and the distance from it to the operand.
        let event_time = |plan: &Node, (column, offset): Shifted| match plan.times[column].window {
            Some(own) if by_window => {
                let first = plan.times.iter().enumerate().find_map(|(index, time)| Some((index, time.window?)))?;
                Some((first, offset - own))
            }
            _ => plan.times[column].is_event_time().then_some(((column, 0), offset)),
        };
        let (on_left, on_right) =
            (event_time(left, *on_left)?, event_time(right, (on_right.0 - left.width(), on_right.1))?);
        (*self.times.get_or_insert((on_left.0, on_right.0)) == (on_left.0, on_right.0)).then_some(())?;
        let shift = on_left.1 - on_right.1;
        self.lower = lower.map(|bound| bound + shift).into_iter().chain(self.lower).max();
        self.upper = upper.map(|bound| bound + shift).into_iter().chain(self.upper).min();
        Some(())
    }
}

/// Aggregates a plan. If a key identifies the rows' window, each group is emitted once, when that window closes.
pub(super) fn aggregate(input: Plan, mut aggregation: Aggregation) -> Plan {
    let window = |(index, key): (usize, &Operand)| Some(Grouping::WindowKey(index, input.time_of(&key.item).window?));
    aggregation.grouping = aggregation.keys.iter().enumerate().find_map(window).unwrap_or(aggregation.grouping);
    Kind::Aggregate(input, aggregation).plan()
}

/// Removes duplicate rows.
pub(super) fn distinct(input: Plan) -> Plan {
    if !input.keys.is_empty() {
        return input;
    }
    let keys = (0..input.width()).map(|column| Operand::of_column(&input, column)).collect();
    aggregate(input, Aggregation { keys, calls: Vec::new(), grouping: Grouping::All })
}

/// Adds calls with `OVER`. Their results only append if the partition is a window, or if each call looks back in time.
pub(super) fn over(input: Plan, mut over: Over) -> Plan {
    let only_numbers = over.calls.iter().all(|(call, _)| matches!(call, OverCall::Rank(Ranking::Row)));
    let window = |(key, item): (usize, &Item)| Some(OverMode::Window { key, offset: input.time_of(item).window? });
    let window = over.partition.iter().enumerate().find_map(window);
    let first = over.order.first().map(|(item, order)| (input.time_of(item), order.descending));
    let looks_back = |edge| matches!(edge, Edge::Rows(..=0) | Edge::Range(..=0));
    let all_look_back = over.calls.iter().all(|(call, _)| call.frame().is_none_or(|frame| looks_back(frame.end)));
    over.by_arrival = first.is_some_and(|(time, _)| time.arrival && !time.event) && over.order.len() == 1;
    over.mode = match (window, first) {
        (Some(window), _) => window,
        (None, Some((time, false))) if all_look_back && (time.is_event_time() || over.by_arrival) => OverMode::InOrder,
        // Without an order, any numbering is right, and the order of arrival needs no updates.
        (None, None) if only_numbers && !input.updates => {
            let constant = Item::Constant(Value::Timestamp(Timestamp::from_micros(0)));
            (over.order, over.by_arrival) =
                (vec![(constant, SortOrder { descending: false, nulls_first: false })], true);
            OverMode::InOrder
        }
        _ => OverMode::Updating,
    };
    Kind::Over(input, over).plan()
}

/// Emits the rows in order as the watermark passes them. Returns `None` unless the first key ascends with the event time.
pub(super) fn sort(input: &Plan, mut order: Vec<(Item, SortOrder)>) -> Option<Plan> {
    let text = format!("in the order of {:?}", describe_order(input, &order));
    let (first, _) = order.first_mut().filter(|(_, direction)| !direction.descending)?;
    let (column, width, mut timed) = (first.as_column()?, input.width(), input.clone());
    if !input.times[column].is_event_time() {
        let step = Step::WindowTime { column, offset: input.times[column].window? };
        timed = Kind::Extend(timed, step, vec![Column::new("window_time", DataType::Timestamp)]).plan();
        *first = Item::Column(width);
    }
    let (partition, calls, selected) = Default::default();
    let spec =
        Over { partition, order, calls, limit: None, mode: OverMode::InOrder, by_arrival: false, text, selected };
    Some(super::tree::select(Kind::Over(timed, spec).plan(), 0..width))
}

fn describe(input: &Node, item: &Item) -> String {
    item.describe(&input.columns.iter().map(|it| it.name.clone()).collect::<Vec<_>>())
}

fn describe_order(input: &Node, order: &[(Item, SortOrder)]) -> Vec<String> {
    order.iter().map(|(item, order)| describe(input, item) + if order.descending { " DESC" } else { "" }).collect()
}

/// Keeps some ranks of each partition, without adding a column.
pub(super) fn top_n(input: Plan, partition: Vec<Item>, order: Vec<(Item, SortOrder)>, limit: Limit) -> Plan {
    let keys = Vec::from_iter(partition.iter().map(|key| describe(&input, key)));
    let text = format!("by {keys:?} in the order of {:?}", describe_order(&input, &order));
    let calls = vec![(OverCall::Rank(limit.ranking), Column::new("rank", DataType::Int))];
    let (limit, mode, width) = (Some(limit), OverMode::Updating, input.width());
    let spec = Over { partition, order, calls, limit, mode, by_arrival: false, text, selected: Vec::new() };
    super::tree::select(over(input, spec), 0..width)
}
