//! The error for a malformed frame.

use squall_types::{Code, codes};

/// An error decoding a frame from another slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame ends too early.
    #[error("the frame is truncated")]
    Truncated,
    /// The frame has trailing bytes.
    #[error("the frame has trailing bytes")]
    Trailing,
    /// The frame has a newer format.
    #[error("the frame is of format {0}, and this release reads format 1")]
    Version(u8),
    /// The frame's kind is unknown, or not allowed here.
    #[error("unexpected frame kind {0}")]
    Kind(u8),
    /// The header is invalid.
    #[error("the frame's header has unknown bits set")]
    Header,
    /// A count exceeds its limit.
    #[error("the frame has too many {0}")]
    Over(&'static str),
    /// A value has an unknown type.
    #[error("a value in the frame is of type {0}, which doesn't exist")]
    Type(u8),
    /// Text that isn't UTF-8.
    #[error("a string in the frame is not UTF-8")]
    Text,
    /// A value is nested too deeply.
    #[error("a value in the frame nests deeper than 64 levels")]
    Depth,
    /// A map's keys, or the rows of the additional anchors, are out of order.
    #[error("the frame's {0} are not in order")]
    Order(&'static str),
    /// An ack record has an unknown kind of failure.
    #[error("the frame has an unknown failure kind ({0})")]
    Failure(u8),
    /// A name is invalid.
    #[error("the frame has an invalid worker name")]
    Name,
    /// The compressed data is invalid.
    #[error("the frame can't be decompressed")]
    Packed,
}

impl FrameError {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::Version(_) => codes::FRAME_NEWER,
            _ => codes::FRAME_MALFORMED,
        }
    }

    /// Returns a suggested fix.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::Version(_) => {
                "build the topology once and submit that package, so that all its slots run the same binary"
            }
            _ => "check which program connects to this port; if it is a slot of this topology, report a bug",
        }
    }
}
