//! The shapes of the operators that take changes. Each of their input rows ends with a weight.

use super::stage::{Aggregate, SortOrder};
use crate::Expr;

/// The shape of an aggregation whose input or output has removals.
#[derive(Clone, Debug)]
pub struct Reduce {
    /// The aggregates, each with one argument column.
    pub aggregates: Vec<Aggregate>,
    /// Whether input rows can be removed.
    pub has_removals: bool,
    /// Whether the query has no keys, so that its one group exists even without rows.
    pub is_global: bool,
}

/// The rows that a join produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// The matching pairs.
    Inner,
    /// The pairs, and the left rows without a match.
    Left,
    /// The pairs, and the rows of both sides without a match.
    Full,
    /// The left rows with a match.
    Semi,
    /// The left rows without a match.
    Anti,
    /// Each left row, and a bool that says whether it has a match.
    Mark,
}

impl JoinKind {
    /// Returns `true` if the result has the right side's columns.
    pub fn has_pairs(self) -> bool {
        matches!(self, Self::Inner | Self::Left | Self::Full)
    }
}

/// The shape of a join without a time bound.
#[derive(Clone)]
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

/// The shape of `FOR SYSTEM_TIME AS OF`: each left row meets the newest right row that is not after it.
#[derive(Clone)]
pub struct TemporalJoin {
    /// The number of left columns.
    pub left_width: usize,
    /// The number of right columns.
    pub right_width: usize,
    /// Further conditions on the joined row.
    pub conditions: Vec<Expr>,
    /// Whether left rows without a match are emitted.
    pub outer: bool,
    /// Whether the right rows are the [versions](super::stage::VERSIONS) of a table. They are then in the order of their
    /// changes, whatever their times, and their last column is not true for a deletion.
    pub is_table: bool,
}

/// The shape of the calls that share a `PARTITION BY` and an `ORDER BY`.
#[derive(Clone, Debug)]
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

/// The time at which an [`Over`] emits its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverMode {
    /// At once. Later rows update them.
    Updating,
    /// When the partition's window closes.
    Window {
        /// The key column that identifies the window.
        key: usize,
        /// The microseconds from that column to `window_time`.
        offset: i64,
    },
    /// When no earlier row can arrive. The first sort key is an event time or a time of arrival, in ascending order.
    InOrder,
}

/// A way to number the rows of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ranking {
    /// `row_number`.
    Row,
    /// `rank`.
    Rank,
    /// `dense_rank`.
    Dense,
}

/// A range of ranks, from 1.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The numbering.
    pub ranking: Ranking,
    /// The first rank to emit.
    pub first: usize,
    /// The last rank to emit.
    pub last: usize,
}

/// A function with `OVER`. `A` stands for an argument: in a stage, it is a column of the row without its keys.
#[derive(Clone, Debug)]
pub enum OverCall<A> {
    /// A rank.
    Rank(Ranking),
    /// `lag` or `lead`: the first argument of the row that is this many rows later, or else the row's second argument.
    Shift(i64, A, A),
    /// `first_value`.
    First(Frame, A),
    /// `last_value`.
    Last(Frame, A),
    /// An aggregate over a frame.
    Aggregate(Aggregate, Frame, A),
    /// The row's place relative to the size of its partition.
    Relative(Relative),
}

/// A way to state a row's place relative to the size of its partition.
#[derive(Clone, Copy, Debug)]
pub enum Relative {
    /// `ntile`, with a number of buckets that is not zero.
    Bucket(usize),
    /// `percent_rank`.
    Rank,
    /// `cume_dist`.
    Cumulative,
}

impl<A> OverCall<A> {
    /// Returns the rows that the call reads, unless it is a rank.
    pub fn frame(&self) -> Option<Frame> {
        match self {
            Self::Rank(_) => None,
            Self::Relative(_) => Some(Frame { start: Edge::Unbounded, end: Edge::Unbounded }),
            Self::Shift(rows, ..) => Some(Frame { start: Edge::Rows(*rows), end: Edge::Rows(*rows) }),
            Self::First(frame, _) | Self::Last(frame, _) | Self::Aggregate(_, frame, _) => Some(*frame),
        }
    }

    /// Returns the first argument, if the call has one.
    pub(super) fn argument(&self) -> Option<&A> {
        match self {
            Self::Rank(_) | Self::Relative(_) => None,
            Self::Shift(_, value, _) | Self::First(_, value) | Self::Last(_, value) | Self::Aggregate(_, _, value) => {
                Some(value)
            }
        }
    }

    pub(super) fn map<B>(&self, mut convert: impl FnMut(&A) -> B) -> OverCall<B> {
        match self {
            Self::Rank(ranking) => OverCall::Rank(*ranking),
            Self::Relative(relative) => OverCall::Relative(*relative),
            Self::Shift(rows, value, default) => OverCall::Shift(*rows, convert(value), convert(default)),
            Self::First(frame, value) => OverCall::First(*frame, convert(value)),
            Self::Last(frame, value) => OverCall::Last(*frame, convert(value)),
            Self::Aggregate(aggregate, frame, value) => OverCall::Aggregate(*aggregate, *frame, convert(value)),
        }
    }
}

/// The rows of a partition that a call reads for the current row.
#[derive(Clone, Copy, Debug)]
pub struct Frame {
    /// The first row.
    pub start: Edge,
    /// The last row.
    pub end: Edge,
}

/// An end of a [`Frame`]. Negative distances precede the current row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edge {
    /// The partition's first or last row.
    Unbounded,
    /// A distance in rows.
    Rows(i64),
    /// A distance in the value of the sort key, in microseconds for a timestamp. Zero stands for the row's peers.
    Range(i64),
}
