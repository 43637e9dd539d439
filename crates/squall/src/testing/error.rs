//! Errors returned by the test kit.

use std::time::Duration;

use squall_runtime::StartError;
use squall_types::topology::{Invalid, NoSuchComponent};
use squall_types::{Code, ComponentId, StreamId};

/// An error from running a topology under test or injecting faults into it.
#[derive(Debug, thiserror::Error)]
pub enum CompleteError {
    /// The topology is invalid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The test names an unknown component.
    #[error(transparent)]
    NoSuchComponent(#[from] NoSuchComponent),
    /// The topology failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A mock targets a bolt.
    #[error("{component} is a bolt: only a spout can be mocked")]
    NotASpout {
        /// The component.
        component: ComponentId,
    },
    /// A per-tuple fault targets a spout or a sink.
    #[error("{component} is a spout or sink: only a bolt's tuples can be failed, delayed or made to panic")]
    NotABolt {
        /// The component.
        component: ComponentId,
    },
    /// A mock row is on a stream that the spout doesn't declare.
    #[error(
        "row {row} of the mock for {component} is on stream {stream:?}, which is undeclared; declared streams: {known}"
    )]
    MockStream {
        /// The spout.
        component: ComponentId,
        /// The zero-based row index.
        row: usize,
        /// The row's stream.
        stream: StreamId,
        /// The declared streams.
        known: String,
    },
    /// A mock row has more or fewer values than its stream has fields.
    #[error("row {row} of the mock for {component} has {values} values, but stream {stream:?} has the fields {fields}")]
    MockRow {
        /// The spout.
        component: ComponentId,
        /// The zero-based row index.
        row: usize,
        /// The row's stream.
        stream: StreamId,
        /// The number of values in the row.
        values: usize,
        /// The stream's fields.
        fields: String,
    },
    /// A mock row has a receiver on a regular stream, or lacks one on a direct stream.
    #[error(
        "row {row} of the mock for {component} names {} receiver, but stream {stream:?} is {}direct",
        if *direct { "no" } else { "a" },
        if *direct { "" } else { "not " }
    )]
    MockDirect {
        /// The spout.
        component: ComponentId,
        /// The zero-based row index.
        row: usize,
        /// The row's stream.
        stream: StreamId,
        /// Whether the stream is direct.
        direct: bool,
    },
    /// The topology did not finish within the time limit.
    #[error("after {limit:?} of simulated time the topology is still running, with {pending} roots pending")]
    Unfinished {
        /// The limit, in simulated time.
        limit: Duration,
        /// The number of roots still pending.
        pending: u64,
    },
}

impl CompleteError {
    /// Returns the stable error code, or `None` for an invalid topology, where each problem has its own code.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Invalid(_) => None,
            Self::NoSuchComponent(error) => Some(error.code()),
            Self::Start(error) => Some(error.code()),
            Self::NotASpout { .. } | Self::NotABolt { .. } => Some(Code::new(2801)),
            Self::MockStream { .. } | Self::MockRow { .. } | Self::MockDirect { .. } => Some(Code::new(2802)),
            Self::Unfinished { .. } => Some(Code::new(2803)),
        }
    }
}
