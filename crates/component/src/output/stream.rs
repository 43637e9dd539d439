//! Output stream handles, and errors from emitting and routing rows.

use std::sync::Arc;

use squall_types::{Code, Schema};

/// A handle to one of a component's output streams. Get one from the context's `stream` method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StreamHandle(u16);

impl StreamHandle {
    /// The first declared stream.
    pub const DEFAULT: Self = Self(0);

    pub(crate) fn new(index: usize) -> Self {
        Self(u16::try_from(index).expect("a component has fewer than 65,536 streams"))
    }

    #[inline]
    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// An emitted row does not match its stream. This fails the call that emitted it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EmitError {
    /// The component declares no such stream.
    #[error("emitted on stream number {stream}, but the component declares no such stream")]
    NoSuchStream {
        /// The stream's number.
        stream: usize,
    },
    /// The row has more or fewer values than the stream has fields.
    #[error("emitted {values} values on stream {stream:?}, which has the fields {fields}")]
    WrongWidth {
        /// The stream.
        stream: String,
        /// The stream's fields.
        fields: String,
        /// The number of values in the row.
        values: usize,
    },
    /// The row type's fields differ from the stream's.
    #[error("emitted a row with fields {found} on stream {stream:?}, which has the fields {fields}")]
    OtherFields {
        /// The stream.
        stream: String,
        /// The stream's fields.
        fields: String,
        /// The row's fields.
        found: String,
    },
    /// The row has a receiver on a regular stream, or lacks one on a direct stream.
    #[error("stream {stream:?} is {}direct: use {}", if *direct { "" } else { "not " }, if *direct { "emit_direct" } else { "emit" })]
    Directness {
        /// The stream.
        stream: String,
        /// Whether the stream is direct.
        direct: bool,
    },
    /// The receiving task does not subscribe to the stream.
    #[error("task {task} does not subscribe to stream {stream:?}")]
    NoSuchReceiver {
        /// The stream.
        stream: String,
        /// The receiving task.
        task: u16,
    },
}

impl EmitError {
    #[cold]
    pub(crate) fn other_fields(schema: &Arc<Schema>, found: &[&str]) -> Self {
        Self::OtherFields { stream: schema.stream().to_string(), fields: names(schema), found: found.join(", ") }
    }

    #[cold]
    pub(crate) fn wrong_width(schema: &Arc<Schema>, values: usize) -> Self {
        Self::WrongWidth { stream: schema.stream().to_string(), fields: names(schema), values }
    }

    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::NoSuchStream { .. } => Code::new(2101),
            Self::WrongWidth { .. } => Code::new(2102),
            Self::OtherFields { .. } => Code::new(2103),
            Self::Directness { .. } => Code::new(2104),
            Self::NoSuchReceiver { .. } => Code::new(2105),
        }
    }
}

/// A custom grouping failed to route a row. Routing happens after the emitting call returns, so the error fails the
/// row's roots, if any, rather than the call.
#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    /// The grouping chose an index that is out of range.
    #[error(
        "a custom grouping of stream {stream:?} chose index {index}, but its bolt has {tasks} task(s), from index 0"
    )]
    PastTheEnd {
        /// The stream.
        stream: String,
        /// The index chosen.
        index: usize,
        /// The number of receiving tasks.
        tasks: usize,
    },
    /// The grouping panicked.
    #[error("a custom grouping of stream {stream:?} {panic}")]
    Panicked {
        /// The stream.
        stream: String,
        /// The panic message.
        panic: String,
    },
}

impl RouteError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::PastTheEnd { .. } | Self::Panicked { .. } => Code::new(2106),
        }
    }
}

fn names(schema: &Schema) -> String {
    schema.fields().iter().collect::<Vec<_>>().join(", ")
}
