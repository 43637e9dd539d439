//! Parses byte sizes such as `64MiB`, `1.5GB` or `512Mi`.
//!
//! A unit with `i` is a power of 1,024, and any other is a power of 1,000. Case does not matter, and the `B` of a
//! larger unit is optional. A fraction of a byte is dropped.

use bytesize::ByteSize;

/// An error parsing a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSize {
    /// The text is not a number with a unit.
    #[error("invalid size {0:?}; expected a number and a unit, such as 64MiB, 512Mi or 1GB")]
    Malformed(String),
    /// The size does not fit in 64 bits.
    #[error("size {0:?} is too large")]
    TooLarge(String),
}

/// Parses a size. A whole number without a unit is a number of bytes.
///
/// # Errors
/// Fails if the text is not a size, or the size does not fit in 64 bits.
pub fn parse(text: &str) -> Result<u64, InvalidSize> {
    let trimmed = text.trim_end();
    let ByteSize(bytes) = trimmed.parse().map_err(|_| InvalidSize::Malformed(text.to_owned()))?;

    // `ByteSize` would read a bare `1.5` as one byte, although its unit was probably forgotten.
    if trimmed.contains('.') && !trimmed.ends_with(char::is_alphabetic) {
        return Err(InvalidSize::Malformed(text.to_owned()));
    }

    // `ByteSize` saturates, so the largest value is valid only if the text spells it out.
    let number = trimmed.trim_end_matches(['b', 'B']).trim_end();
    if bytes == u64::MAX && number.parse() != Ok(u64::MAX) {
        return Err(InvalidSize::TooLarge(text.to_owned()));
    }

    Ok(bytes)
}

/// Like [`parse`], but requires a unit. Use this where a bare `512` could be meant as mebibytes.
///
/// # Errors
/// Fails if [`parse`] does, or the text has no unit.
pub fn parse_with_unit(text: &str) -> Result<u64, InvalidSize> {
    if !text.trim_end().ends_with(char::is_alphabetic) {
        return Err(InvalidSize::Malformed(text.to_owned()));
    }

    parse(text)
}
