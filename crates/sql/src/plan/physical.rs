//! The physical plan, in which each [`PhysicalNode`] runs as one bolt.
//!
//! This module is the interface between the planner and Squall's other crates. It can change in any release.

pub use super::answer::{Presentation, Request, TimeKind, TimeKinds};
pub use super::arrival::set_arrival_number;
pub use super::changelog::{Changelog, WEIGHT};
pub use super::column_ranges::ColumnRanges;
pub use super::frames::{Edge, Frame, Limit, OverCall, OverMode, RangeUnit, Ranking, Relative, SortOrder};
pub use super::key_ranges::{Access, Bounds};
pub use super::lookup::{BoundLookup, Constants, KeyLookup, Shortcut};
pub use super::nodes::{
    Aggregation, ClockBound, ClockFilter, CurrentJoin, Emit, GroupAggregate, HeldBounds, HeldWindow, Input,
    IntervalJoin, JoinKind, Operator, Origin, OverWindow, PairJoin, PhysicalNode, PhysicalPlan, Shuffle, Stay,
    TemporalJoin, TopN, WindowAggregate, WindowClock,
};
pub use super::planner::INSERT_ALIAS;
pub use super::reads::{JoinKeys, Read, ReadSource, StoredFacts};
pub use super::removals::RemovalSteps;
pub use super::rules::{Demand, JoinRange, Threshold};
pub use super::schema::{VERSION_COLUMNS, VERSIONS};
pub use super::spans::Spans;
pub use super::state_version::layout_version;
pub use super::traces::{InputValue, Traces, ValueUse};
pub use super::transform::{Item, Lookup, Step, Transform};
pub use super::volatile::{CURRENT_TIME, PROCESSING_TIME, RANDOM, UUID};
pub use super::window::{FixedWindow, MAX_EVENT_TIME, MAX_FAN_OUT, Window};
pub use crate::aggregate::{Accumulator, Aggregate, AggregateError, DecimalSum};
pub use crate::expr::order::json_key;
pub use crate::expr::repeats::forget_repeats;
pub use crate::functions::BatchCalls;
pub use crate::functions::interval::format as interval_text;
