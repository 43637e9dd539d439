//! The physical plan. Each [`Stage`] runs as one bolt.
//!
//! This module is the interface between the planner and `squall-operators`. Topologies do not need it.

use squall_types::{DataType, Value};

pub use super::window::{FixedWindow, MAX_EVENT_TIME, MAX_FAN_OUT, Window};
use crate::Expr;
pub use crate::aggregate::{Accumulator, Aggregate, AggregateError};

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
    /// The operator.
    pub operator: Operator,
    /// Applied to the operator's results, except that [`Operator::Combine`] applies it to its input.
    pub transform: Transform,
    /// The names of the output fields.
    pub fields: Vec<String>,
    /// Describes the meaning of the keyed state.
    pub(super) layout: String,
}

impl Stage {
    /// Returns a non-zero hash of the keyed state's layout, or `None` if the stage has no keyed state.
    ///
    /// A stage can take over another stage's state only if their versions are equal.
    pub fn state_version(&self) -> Option<u32> {
        (self.keys > 0).then(|| layout_version(&self.layout))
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
}

/// The shape of a `GROUP BY`.
#[derive(Clone, Debug)]
pub struct Aggregation {
    /// The number of key columns. A query without keys gets one constant key.
    pub keys: usize,
    /// The aggregates, each with one argument column.
    pub aggregates: Vec<Aggregate>,
}

impl Aggregation {
    /// Returns the accumulators of an empty group.
    pub fn start(&self) -> impl Iterator<Item = Accumulator> {
        self.aggregates.iter().map(Aggregate::start)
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
}

impl From<Expr> for Item {
    fn from(expr: Expr) -> Self {
        expr.as_column().map_or(Self::Expr(expr), Self::Column)
    }
}

impl Item {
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
                (value, _) => Err(format!("an aggregate expected {expected}, but found {}", value.type_name())),
            },
        }
    }
}
