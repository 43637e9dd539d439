//! The errors of this crate.

use std::io;

/// An invalid format option.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct FormatError {
    /// The option's key, such as `timezone`.
    pub key: String,
    /// The cause and the next step.
    pub message: String,
}

impl FormatError {
    pub(crate) fn new(key: &str, message: impl Into<String>) -> Self {
        Self { key: key.to_owned(), message: message.into() }
    }
}

/// A row that the output format cannot represent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EncodeError(pub(crate) String);

/// An input that cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// An option is invalid.
    #[error(transparent)]
    Options(#[from] FormatError),
    /// Reading or decompressing failed.
    #[error("cannot read {name}: {error}")]
    Io {
        /// The input's name.
        name: String,
        /// The cause.
        error: io::Error,
    },
    /// The content does not match the options.
    #[error("{position}: {reason}")]
    Content {
        /// The input's name, with a line number if one applies.
        position: String,
        /// The cause and the next step.
        reason: String,
    },
}

/// Quotes the start of `text` for a message, with control characters escaped.
pub(crate) fn quote(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
