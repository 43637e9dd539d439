//! The error for a row that cannot be sent.

use squall_types::{Code, codes};

/// The reason why a row cannot be sent to another slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsendable {
    /// The row is too large.
    #[error("a tuple of over 64 MiB can't be sent to another slot")]
    Large,
    /// The row is nested too deeply.
    #[error("a tuple with a value that nests deeper than 64 levels can't be sent to another slot")]
    Deep,
    /// The row has too many anchors.
    #[error("a tuple anchored to over 65,536 others can't be sent to another slot")]
    Anchors,
}

impl Unsendable {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        codes::TUPLE_UNSENDABLE
    }

    /// Returns a suggested fix.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::Large => "split the value, or store it externally and emit a reference",
            Self::Deep => "flatten the value before it is emitted",
            Self::Anchors => "anchor to fewer tuples: join in stages, or use a window that stores state instead",
        }
    }
}
