//! The physical plan. Each [`Stage`] runs as one bolt.
//!
//! This module is the interface between the planner and `squall-operators`. Topologies do not need it.

use std::collections::BTreeSet;

use squall_types::{DataType, Timestamp, Value};

pub use super::changes::{
    Edge, Frame, JoinKind, Limit, Over, OverCall, OverMode, Ranking, Reduce, RegularJoin, Relative, TemporalJoin,
};
pub use super::spans::Spans;
pub use super::window::{FixedWindow, MAX_EVENT_TIME, MAX_FAN_OUT, Window};
use crate::Expr;
pub use crate::aggregate::{Accumulator, Aggregate, AggregateError, DecimalSum};
use crate::expr::coerce::convert;
pub use crate::functions::BatchCalls;
use crate::functions::json_edit;

/// The last field of a row that has a weight.
pub const WEIGHT: &str = "squall.weight";

/// The stream on which a table with an event time emits its history. It only appends.
pub const VERSIONS: &str = "versions";
/// The last fields of [`VERSIONS`]: the time from which a version is valid, and `false` if it is a deletion.
pub const VERSION_COLUMNS: [&str; 2] = ["squall.valid_from", "squall.exists"];

/// Hashes a description of keyed state to a non-zero state version.
pub fn layout_version(layout: &str) -> u32 {
    // FNV-1a, because the hash must be the same in every release.
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    layout.bytes().fold(0x811c_9dc5, step).max(1)
}

/// One bolt of a query: an operator and a row transform.
#[derive(Clone)]
pub struct Stage {
    /// A word for the stage's job, used in its component name.
    pub role: &'static str,
    /// The streams that the stage reads.
    pub inputs: Vec<StageInput>,
    /// The number of leading input fields that rows are grouped by. It is 0 for a stage without keyed state.
    pub keys: usize,
    /// The position of the first input stage whose rows are already partitioned by those fields.
    pub same_key_input: Option<usize>,
    /// The operator.
    pub operator: Operator,
    /// Applied to the operator's results, except that [`Operator::Combine`] applies it to its input.
    pub transform: Transform,
    /// The names of the output fields.
    pub fields: Vec<String>,
    /// Whether the transform's rows have weights. It passes them on as the last field, and does not see them.
    pub is_weighted: bool,
    /// Whether the input of [`Operator::Group`] or [`Operator::TopN`] ends with a weight, because windows correct it.
    pub reads_retractions: bool,
    /// Describes the meaning of the keyed state.
    pub(super) layout: String,
    /// The layouts that the stage had without some of its aggregates or columns, each with the names of those.
    pub(super) earlier_layouts: Vec<(String, String)>,
}

impl Stage {
    /// Returns a non-zero hash of the keyed state's layout, or `None` if the stage has no keyed state.
    ///
    /// A stage can take over state that has this version, or one of its [earlier ones](Self::earlier_versions).
    pub fn state_version(&self) -> Option<u32> {
        (self.keys > 0).then(|| layout_version(&self.layout))
    }

    /// Returns the versions of the stage without some of its aggregates or columns, each with the names of those.
    pub fn earlier_versions(&self) -> impl Iterator<Item = (u32, &str)> {
        self.earlier_layouts.iter().map(|(layout, added)| (layout_version(layout), added.as_str()))
    }

    /// Returns `true` if the stage emits the results of a window when that closes.
    pub fn closes_windows(&self) -> bool {
        match &self.operator {
            Operator::Over(over) => matches!(over.mode, OverMode::Window { .. }),
            other => matches!(other, Operator::Window(..) | Operator::TopN(_)),
        }
    }

    /// Returns `true` if the stage keeps state by event time, so that a row can be too late for it.
    pub fn drops_late_rows(&self) -> bool {
        match &self.operator {
            Operator::Window(..) | Operator::TopN(_) | Operator::Join(_) | Operator::Temporal(_) => true,
            Operator::Over(over) => match over.mode {
                OverMode::Window { .. } => true,
                OverMode::InOrder => !over.by_arrival,
                OverMode::Updating => false,
            },
            _ => false,
        }
    }

    /// Returns `true` if the stage can forget rows after a time to live, without leaving a result that is never removed.
    pub fn can_expire(&self) -> bool {
        match &self.operator {
            Operator::Group(_) => true,
            Operator::Reduce(_) | Operator::Pair(_) => !self.is_weighted,
            Operator::Over(over) => over.mode == OverMode::InOrder && over.by_arrival,
            _ => false,
        }
    }
}

/// A stream that a stage reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StageInput {
    /// A stream of the catalog.
    Stream(String),
    /// The output of an earlier stage, by position.
    Stage(usize),
}

/// The work of a stage. The variants list the rows that each operator takes and produces.
#[derive(Clone)]
pub enum Operator {
    /// Only applies the transform.
    Map,
    /// Appends the current watermark to each row, or null before the first.
    Watermark,
    /// Applies a transform that calls these functions in batches. With keys, it follows [`Group`](Self::Group), and stores
    /// each key's last result in order to remove it.
    Call(BTreeSet<String>),
    /// Aggregates by pane before the shuffle: `keys, time, arguments` to `keys, first time, last time, states`.
    Combine(Aggregation, Window),
    /// Merges the output of `Combine` into `keys, window_start, window_end, window_time, results`.
    Window(Aggregation, Window),
    /// Aggregates without a window: `keys, arguments` to `keys, results`.
    Group(Aggregation),
    /// Ranks the rows of each window: `keys, sort keys, columns` to `sort keys, columns, rank`.
    TopN(TopN),
    /// Joins two streams: `keys, is left, time, columns` to `left columns, right columns`.
    Join(IntervalJoin),
    /// Joins a stream with the versions of another: `keys, is left, time, columns` to `left columns, right columns`.
    Temporal(TemporalJoin),
    /// Joins without a time bound: `keys, is left, columns, weight` to the columns of [`JoinKind`].
    Pair(RegularJoin),
    /// Joins a stream with the current rows of an updating result. Its rows are those of [`Pair`](Self::Pair).
    Current(RegularJoin),
    /// Aggregates changes: `keys, arguments, weight` to `keys, results`.
    Reduce(Reduce),
    /// Computes calls with `OVER`: `keys, sort keys, columns, weight` to `sort keys, columns, results`.
    Over(Over),
    /// Emits these rows once. The stage has no inputs and no transform.
    Values(Vec<Vec<Value>>),
}

/// The shape of a `GROUP BY`.
#[derive(Clone, Debug)]
pub struct Aggregation {
    /// The number of key columns. A query without keys gets one constant key.
    pub keys: usize,
    /// The positions of the keys that are JSON values.
    pub json_keys: Vec<usize>,
    /// The aggregates, each with one argument column.
    pub aggregates: Vec<Aggregate>,
}

impl Aggregation {
    /// Returns the accumulators of an empty group.
    pub fn start(&self) -> impl Iterator<Item = Accumulator> {
        self.aggregates.iter().map(Aggregate::start)
    }

    /// Returns a key in the form in which rows are grouped, where `1.0` in a JSON value is `1`.
    pub fn canonical(&self, key: &[Value]) -> Vec<Value> {
        let value =
            |(at, value)| if self.json_keys.contains(&at) { json_edit::canonical(value) } else { Value::clone(value) };
        key.iter().enumerate().map(value).collect()
    }

    /// Gives a stored group an empty accumulator for each aggregate that an update has added.
    #[inline]
    pub fn complete(&self, accumulators: &mut Vec<Accumulator>) {
        if accumulators.len() != self.aggregates.len() {
            let mut stored = std::mem::take(accumulators).into_iter().peekable();
            accumulators.extend(self.start().map(|empty| stored.next_if(|it| it.is_like(&empty)).unwrap_or(empty)));
        }
    }

    /// Appends a group's results to `row`.
    ///
    /// # Errors
    /// Fails if a sum of integers overflows.
    pub fn finish(&self, accumulators: &[Accumulator], row: &mut Vec<Value>) -> Result<(), AggregateError> {
        let mut calls = self.aggregates.iter().zip(accumulators);
        calls.try_for_each(|(call, accumulator)| call.finish(accumulator).map(|result| row.push(result)))
    }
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

/// The direction of a sort key.
#[derive(Clone, Copy, Debug)]
pub struct SortOrder {
    /// Whether greater values come first.
    pub descending: bool,
    /// Whether nulls come before other values.
    pub nulls_first: bool,
}

/// The shape of a join of two streams.
#[derive(Clone)]
pub struct IntervalJoin {
    /// The least value of `right time - left time` that matches, in microseconds.
    pub lower: i64,
    /// The greatest such value.
    pub upper: i64,
    /// The number of left columns.
    pub left_width: usize,
    /// The number of right columns.
    pub right_width: usize,
    /// Further conditions on the joined row.
    pub conditions: Vec<Expr>,
    /// Whether left rows without a match are emitted.
    pub outer: bool,
}

/// A stateless function from one row to any number of rows.
#[derive(Clone)]
pub struct Transform {
    /// The names of the input columns.
    pub input: Vec<String>,
    /// The names of the columns that the steps append.
    pub appended: Vec<String>,
    /// Steps that drop the row or append columns to it.
    pub steps: Vec<Step>,
    /// The output columns, computed from the extended row.
    pub items: Vec<Item>,
}

/// One step of a [`Transform`].
#[derive(Clone)]
pub enum Step {
    /// Keeps the row if the condition is true.
    Filter(Expr),
    /// Produces one row for each element of a list, and appends the element.
    Unnest(Expr),
    /// Like [`Unnest`](Self::Unnest), but also appends the element's position, from 1.
    UnnestNumbered {
        /// The list.
        list: Expr,
        /// Whether a list without elements produces one row, with nulls.
        outer: bool,
    },
    /// Produces one row for each match in a table, and appends the table's columns.
    Lookup(Lookup),
    /// Appends `window_time`, which is a timestamp column plus an offset.
    WindowTime {
        /// The timestamp column.
        column: usize,
        /// The offset in microseconds.
        offset: i64,
    },
    /// Produces one row for each window of the row, and appends `window_start`, `window_end` and `window_time`.
    Windows {
        /// The event time column.
        time: usize,
        /// The windows.
        window: FixedWindow,
    },
    /// Like [`Windows`](Self::Windows), for windows that are not aligned to the epoch or differ in length.
    Spans {
        /// The timestamp column.
        time: usize,
        /// The windows.
        spans: Spans,
    },
    /// Appends a value.
    Compute(Item),
    /// Produces as many copies of the row as this int column says.
    Repeat(usize),
}

/// Returns the names that `find` reports for the expressions in some steps and items.
fn functions_in(steps: &[Step], items: &[Item], find: fn(&Expr) -> Vec<&str>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for item in steps.iter().flat_map(Step::items).chain(items.iter().cloned()) {
        item.rewrite(&mut |leaf| {
            if let Item::Expr(expr) = leaf {
                names.extend(find(expr).into_iter().map(str::to_owned));
            }
            leaf.clone()
        });
    }
    names
}

/// Returns the user-defined functions that some steps and items call.
pub(super) fn user_functions(steps: &[Step], items: &[Item]) -> BTreeSet<String> {
    functions_in(steps, items, |expr| expr.user_functions().collect())
}

/// Returns the functions that some steps and items call in batches.
pub(super) fn batch_functions(steps: &[Step], items: &[Item]) -> BTreeSet<String> {
    functions_in(steps, items, |expr| expr.batch_functions().collect())
}

impl Step {
    /// Returns the number of columns that the step appends.
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Filter(_) | Self::Repeat(_) => 0,
            Self::Unnest(_) | Self::WindowTime { .. } | Self::Compute(_) => 1,
            Self::UnnestNumbered { .. } => 2,
            Self::Windows { .. } | Self::Spans { .. } => 3,
            Self::Lookup(lookup) => lookup.width,
        }
    }

    /// Returns the values that the step computes.
    pub(super) fn items(&self) -> Vec<Item> {
        match self {
            Self::Filter(expr) | Self::Unnest(expr) | Self::UnnestNumbered { list: expr, .. } => {
                vec![Item::Expr(expr.clone())]
            }
            Self::Lookup(it) => {
                it.stream_keys.iter().cloned().chain(it.conditions.iter().cloned().map(Item::Expr)).collect()
            }
            Self::WindowTime { column, .. }
            | Self::Windows { time: column, .. }
            | Self::Spans { time: column, .. }
            | Self::Repeat(column) => vec![Item::Column(*column)],
            Self::Compute(item) => vec![item.clone()],
        }
    }

    /// Returns a text for plans and state versions. `names` are those of the row's columns.
    pub(super) fn describe(&self, names: &[String]) -> String {
        let items = Vec::from_iter(self.items().iter().map(|item| item.describe(names))).join(", ");
        match self {
            Self::Filter(_) => format!("filter {items}"),
            Self::Unnest(_) | Self::UnnestNumbered { outer: false, .. } => format!("unnest {items}"),
            Self::UnnestNumbered { outer: true, .. } => format!("left join unnest {items}"),
            Self::Lookup(it) => format!("{}join {} on {items}", if it.outer { "left " } else { "" }, it.table),
            Self::WindowTime { .. } => format!("derive window_time from {items}"),
            Self::Windows { window, .. } => format!("assign {items} to {}", Window::Fixed(*window)),
            Self::Spans { spans, .. } => format!("assign {items} to {spans}"),
            Self::Compute(_) => format!("compute {items}"),
            Self::Repeat(_) => format!("repeat {items} times"),
        }
    }
}

/// A join with a table.
#[derive(Clone)]
pub struct Lookup {
    /// The table's name in the catalog.
    pub table: String,
    /// The number of table columns.
    pub width: usize,
    /// The key, computed from the stream's row.
    pub stream_keys: Vec<Item>,
    /// The key, computed from a table row.
    pub table_keys: Vec<Item>,
    /// Further conditions on the joined row.
    pub conditions: Vec<Expr>,
    /// Whether rows without a match are kept.
    pub outer: bool,
}

/// A value computed from a row.
#[derive(Clone)]
pub enum Item {
    /// A column of the row.
    Column(usize),
    /// An expression.
    Expr(Expr),
    /// A constant.
    Constant(Value),
    /// An int converted to a float.
    Float(Box<Item>),
    /// The item if the condition is true, and otherwise null. The item is evaluated only in the first case.
    Filtered(Expr, Box<Item>),
    /// The item, which must be null or a number of this type. A Rust component can emit other types than it declares.
    Number(DataType, Box<Item>),
    /// A timestamp plus a number of microseconds.
    Shifted(Box<Item>, i64),
    /// A JSON value in which whole numbers are ints, so that `1` and `1.0` are the same key.
    Json(Box<Item>),
    /// A value of the first type as the second, which is JSON or needs no cast.
    Converted(DataType, DataType, Box<Item>),
    /// A list of the items, or null if one of the first so many is null. It is the argument of some aggregates.
    Packed(Vec<Item>, usize),
}

impl From<Expr> for Item {
    fn from(expr: Expr) -> Self {
        expr.as_column().map_or(Self::Expr(expr), Self::Column)
    }
}

impl Item {
    /// Returns the position of the column, if the item is one.
    pub fn as_column(&self) -> Option<usize> {
        if let Self::Column(column) = self { Some(*column) } else { None }
    }

    /// Returns `true` if the item, or the value that an aggregate takes from it, is a date and time without a zone.
    /// `column_is_local` answers this for a column.
    pub(super) fn is_local(&self, column_is_local: &dyn Fn(usize) -> bool) -> bool {
        match self {
            Self::Column(column) => column_is_local(*column),
            Self::Expr(expr) => expr.is_local(),
            Self::Filtered(_, item) => item.is_local(column_is_local),
            Self::Packed(items, _) => items.first().is_some_and(|item| item.is_local(column_is_local)),
            _ => false,
        }
    }

    /// Converts the item to a type to which its own widens.
    pub(super) fn widened(self, from: DataType, to: DataType) -> Self {
        match (from, to) {
            _ if from == to || from.base() == DataType::Timestamp || from.is_decimal() && to.is_decimal() => self,
            (_, DataType::Float) => Self::Float(Box::new(self)),
            _ => Self::Converted(from, to, Box::new(self)),
        }
    }

    /// Returns the columns that the item reads.
    pub fn columns(&self) -> Vec<usize> {
        let mut columns = Vec::new();
        self.rewrite(&mut |leaf| {
            match leaf {
                Self::Expr(expr) => columns.extend(expr.columns()),
                other => columns.extend(other.as_column()),
            }
            leaf.clone()
        });
        columns
    }

    /// Replaces each column, expression and constant. An expression must stay one.
    pub(super) fn rewrite(&self, leaf: &mut dyn FnMut(&Self) -> Self) -> Self {
        match self {
            Self::Column(_) | Self::Expr(_) | Self::Constant(_) => leaf(self),
            Self::Float(item) => Self::Float(Box::new(item.rewrite(leaf))),
            Self::Filtered(condition, item) => {
                let condition = match leaf(&Self::Expr(condition.clone())) {
                    Self::Expr(replaced) => replaced,
                    _ => condition.clone(),
                };
                Self::Filtered(condition, Box::new(item.rewrite(leaf)))
            }
            Self::Number(data_type, item) => Self::Number(*data_type, Box::new(item.rewrite(leaf))),
            Self::Shifted(item, offset) => Self::Shifted(Box::new(item.rewrite(leaf)), *offset),
            Self::Json(item) => Self::Json(Box::new(item.rewrite(leaf))),
            Self::Converted(from, to, item) => Self::Converted(*from, *to, Box::new(item.rewrite(leaf))),
            Self::Packed(items, required) => {
                Self::Packed(items.iter().map(|item| item.rewrite(leaf)).collect(), *required)
            }
        }
    }

    /// Returns the same item for a row in which each column has moved to `position(column)`.
    pub(super) fn remap(&self, position: &dyn Fn(usize) -> usize) -> Self {
        self.rewrite(&mut |leaf| match leaf {
            Self::Column(column) => Self::Column(position(*column)),
            Self::Expr(expr) => Self::Expr(expr.remap(position)),
            other => other.clone(),
        })
    }

    /// Returns a text for plans and state versions. `names` are those of the row's columns.
    pub(super) fn describe(&self, names: &[String]) -> String {
        let mut leaves = Vec::new();
        self.rewrite(&mut |leaf| {
            leaves.push(match leaf {
                Self::Expr(expr) => expr.to_string(),
                Self::Constant(value) => value.to_string(),
                other => other.as_column().and_then(|column| names.get(column).cloned()).unwrap_or_default(),
            });
            leaf.clone()
        });
        leaves.join(" then ")
    }

    /// Computes the value.
    ///
    /// # Errors
    /// Returns the reason to reject the row.
    #[inline]
    pub fn eval(&self, row: &[Value]) -> Result<Value, String> {
        match self {
            Self::Column(column) => Ok(row[*column].clone()),
            Self::Expr(expr) => expr.eval(row).map_err(|error| error.to_string()),
            Self::Constant(value) => Ok(value.clone()),
            Self::Float(item) => item.eval(row).map(|value| value.as_f64().map_or(value, Value::Float)),
            Self::Filtered(condition, item) => {
                if condition.test(row).map_err(|error| error.to_string())? {
                    item.eval(row)
                } else {
                    Ok(Value::Null)
                }
            }
            Self::Number(expected, item) => match (item.eval(row)?, expected) {
                (value @ (Value::Null | Value::Int(_)), _) | (value @ Value::Float(_), DataType::Float) => Ok(value),
                (value, _) if expected.is_decimal() && value.as_f64().is_some() => Ok(value),
                (value, _) => Err(format!("an aggregate expected {expected}, but found {}", value.type_name())),
            },
            Self::Shifted(item, offset) => item.eval(row).map(|value| match value {
                Value::Timestamp(at) => Value::Timestamp(Timestamp::from_micros(at.micros().saturating_add(*offset))),
                other => other,
            }),
            Self::Json(item) => item.eval(row).map(|value| json_edit::canonical(&value)),
            Self::Converted(from, to, item) => {
                convert(item.eval(row)?, (*from).into(), (*to).into()).map_err(|error| error.to_string())
            }
            Self::Packed(items, required) => {
                let values = items.iter().map(|item| item.eval(row)).collect::<Result<std::sync::Arc<[_]>, _>>()?;
                Ok(if values.iter().take(*required).any(Value::is_null) { Value::Null } else { Value::List(values) })
            }
        }
    }
}
