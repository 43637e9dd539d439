//! A description of a query as a list of [`Stage`]s. Topologies do not need it.

#![expect(deprecated, reason = "this module defines the deprecated description")]

use std::collections::BTreeSet;

use squall_types::Value;

pub use super::physical::{
    Accumulator, Aggregate, AggregateError, Aggregation, BatchCalls, DecimalSum, Edge, FixedWindow, Frame,
    IntervalJoin, Item, JoinKind, Limit, Lookup, MAX_EVENT_TIME, MAX_FAN_OUT, OverCall, OverMode, Ranking, Relative,
    SortOrder, Spans, Step, TemporalJoin, TopN, Transform, VERSION_COLUMNS, VERSIONS, WEIGHT, Window, layout_version,
};
use super::{legacy, physical};
use crate::Expr;

/// One bolt of a query: an operator and a row transform.
#[derive(Clone)]
#[deprecated(since = "0.4.0", note = "this only describes a query; use `Query::explain` or `Query::output`")]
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
    state_version: Option<u32>,
    earlier_versions: Vec<(u32, String)>,
    closes_windows: bool,
    drops_late_rows: bool,
    can_expire: bool,
}

impl Stage {
    pub(super) fn describe(node: &physical::PhysicalNode) -> Self {
        let operator = Operator::describe(node);
        let same_key_input = node.inputs.iter().find(|input| input.shuffle == physical::Shuffle::SameKey);
        let input = |input: &physical::Input| match &input.from {
            physical::Origin::Stream(name) => StageInput::Stream(name.clone()),
            physical::Origin::Node(index) => StageInput::Stage(*index),
        };

        Self {
            role: node.role,
            inputs: node.inputs.iter().map(input).collect(),
            keys: node.keys,
            same_key_input: same_key_input.and_then(physical::Input::node),
            transform: node.transform.clone(),
            fields: node.fields.clone(),
            is_weighted: node.output.is_retract(),
            reads_retractions: node.input.is_retract() && matches!(operator, Operator::Group(_) | Operator::TopN(_)),
            operator,
            state_version: node.layout.as_ref().map(legacy::released_version),
            earlier_versions: node.layout.iter().flat_map(|it| legacy::versions_before_additions(it, 1)).collect(),
            closes_windows: node.closes_windows(),
            drops_late_rows: node.drops_late_rows(),
            can_expire: node.always_expires(),
        }
    }

    /// Returns a non-zero hash of the keyed state's layout, or `None` if the stage has no keyed state.
    ///
    /// A stage can take over state that has this version, or one of its [earlier ones](Self::earlier_versions).
    pub fn state_version(&self) -> Option<u32> {
        self.state_version
    }

    /// Returns the versions of the stage without some of its aggregates or columns, each with the names of those.
    pub fn earlier_versions(&self) -> impl Iterator<Item = (u32, &str)> {
        self.earlier_versions.iter().map(|(version, added)| (*version, added.as_str()))
    }

    /// Returns `true` if the stage emits the results of a window when that closes.
    pub fn closes_windows(&self) -> bool {
        self.closes_windows
    }

    /// Returns `true` if the stage keeps state by event time, so that a row can be too late for it.
    pub fn drops_late_rows(&self) -> bool {
        self.drops_late_rows
    }

    /// Returns `true` if the stage can forget rows after a time to live, without leaving a result that is never removed.
    pub fn can_expire(&self) -> bool {
        self.can_expire
    }
}

/// A stream that a stage reads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(since = "0.4.0", note = "this only describes a query; use `Query::explain` or `Query::output`")]
pub enum StageInput {
    /// A stream of the catalog.
    Stream(String),
    /// The output of an earlier stage, by position.
    Stage(usize),
}

/// The work of a stage. The variants list the rows that each operator takes and produces.
#[derive(Clone)]
#[deprecated(since = "0.4.0", note = "this only describes a query; use `Query::explain` or `Query::output`")]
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

impl Operator {
    /// An operator that this description has no variant for is a [`Map`](Self::Map).
    fn describe(node: &physical::PhysicalNode) -> Self {
        let has_removals = node.input.is_retract();
        let regular = |join: physical::PairJoin| {
            let physical::PairJoin { kind, left_width, right_width, conditions } = join;
            RegularJoin { kind, left_width, right_width, conditions, has_removals }
        };

        match node.operator.clone() {
            physical::Operator::Watermark => Self::Watermark,
            physical::Operator::Call(functions) => Self::Call(functions),
            physical::Operator::Values(rows) => Self::Values(rows),
            physical::Operator::Combine(it) => Self::Combine(it.aggregation, it.window),
            physical::Operator::Window(it) => Self::Window(it.aggregation, it.window),
            physical::Operator::Aggregate(it) if node.output.is_upsert() => Self::Group(it.aggregation),
            physical::Operator::Aggregate(it) => {
                Self::Reduce(Reduce { aggregates: it.aggregation.aggregates, has_removals, is_global: it.is_global })
            }
            physical::Operator::TopN(top) => Self::TopN(top),
            physical::Operator::Join(join) => Self::Join(join),
            physical::Operator::Temporal(join) => Self::Temporal(join),
            physical::Operator::Pair(join) => Self::Pair(regular(join)),
            physical::Operator::Current(join) => Self::Current(regular(join.0)),
            physical::Operator::Over(physical::OverWindow { order, calls, limit, mode, by_arrival, .. }) => {
                Self::Over(Over { order, calls, limit, mode, has_removals, by_arrival })
            }
            _ => Self::Map,
        }
    }
}

/// The shape of an aggregation whose input or output has removals.
#[derive(Clone, Debug)]
#[deprecated(since = "0.4.0", note = "this only describes a query; use `Query::explain` or `Query::output`")]
pub struct Reduce {
    /// The aggregates, each with one argument column.
    pub aggregates: Vec<Aggregate>,
    /// Whether input rows can be removed.
    pub has_removals: bool,
    /// Whether the query has no keys, so that its one group exists even without rows.
    pub is_global: bool,
}

/// The shape of a join without a time bound.
#[derive(Clone)]
#[deprecated(since = "0.4.0", note = "this only describes a query; use `Query::explain` or `Query::output`")]
pub struct RegularJoin {
    /// The rows to produce.
    pub kind: JoinKind,
    /// The number of left columns.
    pub left_width: usize,
    /// The number of right columns.
    pub right_width: usize,
    /// Further conditions on the left columns followed by the right ones.
    pub conditions: Vec<Expr>,
    /// Whether rows can be removed from either side.
    pub has_removals: bool,
}

impl RegularJoin {
    /// Returns `true` if no stored row ever changes, so that the state needs no index of its rows.
    pub fn only_appends(&self) -> bool {
        self.kind == JoinKind::Inner && !self.has_removals
    }
}

/// The shape of the calls that share a `PARTITION BY` and an `ORDER BY`.
#[derive(Clone, Debug)]
#[deprecated(since = "0.4.0", note = "this only describes a query; use `Query::explain` or `Query::output`")]
pub struct Over {
    /// The direction of each sort key.
    pub order: Vec<SortOrder>,
    /// The calls whose results are appended to each row.
    pub calls: Vec<OverCall<usize>>,
    /// The ranks to keep.
    pub limit: Option<Limit>,
    /// The time at which results are emitted.
    pub mode: OverMode,
    /// Whether input rows can be removed.
    pub has_removals: bool,
    /// Whether the first sort key is a time of arrival, so that rows with equal times are in the order of arrival.
    pub by_arrival: bool,
}
