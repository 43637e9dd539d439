//! A validated line of external text: bounded so that it cannot bloat the log, and printable so that it is safe in a
//! terminal.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The maximum length of a [`Line`], in bytes.
pub const MAX_LINE_BYTES: usize = 256;

/// A string of at most [`MAX_LINE_BYTES`] bytes without control characters, such as an address, zone, tag or request
/// origin.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Line(Arc<str>);

/// The text is too long, or has a control character.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid text of {bytes} bytes: expected at most {MAX_LINE_BYTES} bytes and no control characters")]
pub struct InvalidLine {
    bytes: usize,
}

impl Line {
    /// Creates a line from `text`.
    ///
    /// # Errors
    /// Fails if the text is too long or contains a control character.
    pub fn new(text: &str) -> Result<Self, InvalidLine> {
        if text.len() <= MAX_LINE_BYTES && !text.chars().any(char::is_control) {
            Ok(Self(text.into()))
        } else {
            Err(InvalidLine { bytes: text.len() })
        }
    }

    /// Shortens a message to fit. Line breaks and tabs become spaces, and other control characters are dropped.
    pub fn lossy(text: &str) -> Self {
        let mut kept = String::new();
        let spaced = text.chars().map(|character| if matches!(character, '\n' | '\t') { ' ' } else { character });
        for character in spaced.filter(|character| !character.is_control()) {
            if kept.len() + character.len_utf8() > MAX_LINE_BYTES {
                break;
            }
            kept.push(character);
        }
        Self(kept.into())
    }

    /// Like [`lossy`](Self::lossy), but leaves out the middle of a long message, because its advice is at the end.
    pub fn abridged(text: &str) -> Self {
        const GAP: &str = " … ";
        const END_BYTES: usize = 100;

        if text.len() <= MAX_LINE_BYTES {
            return Self::lossy(text);
        }
        let start = &text[..text.floor_char_boundary(MAX_LINE_BYTES - GAP.len() - END_BYTES)];
        let end = &text[text.ceil_char_boundary(text.len() - END_BYTES)..];
        Self::lossy(&[start, GAP, end].concat())
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Line {
    type Err = InvalidLine;

    fn from_str(text: &str) -> Result<Self, InvalidLine> {
        Self::new(text)
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl Serialize for Line {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Line {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_abridged_message_keeps_its_cause_and_its_advice() {
        let line = Line::abridged(&format!("the stream was trimmed: {}; use --since", "é".repeat(300)));
        assert!(line.as_str().starts_with("the stream was trimmed") && line.as_str().ends_with("; use --since"));
    }

    #[test]
    fn a_line_too_long_or_with_a_control_character_is_refused() {
        assert!(Line::new(&"x".repeat(256)).is_ok());
        for text in ["x".repeat(257), "a\nb".to_owned(), "\u{1b}[31m".to_owned()] {
            assert_eq!(Line::new(&text), Err(InvalidLine { bytes: text.len() }));
            assert!(postcard::from_bytes::<Line>(&postcard::to_vec(&text).unwrap()).is_err());
        }
    }

    #[test]
    fn line_breaks_become_spaces() {
        assert_eq!(Line::lossy("one\r\ntwo\u{1b}").as_str(), "one two");
    }

    proptest! {
        #[test]
        fn lossy_conversion_always_gives_a_valid_line(text: String) {
            let kept = Line::lossy(&text);
            prop_assert_eq!(Line::new(kept.as_str()), Ok(kept.clone()));
            prop_assert!(Line::new(&text).is_err() || kept.as_str() == text);
        }

        #[test]
        fn truncation_never_splits_a_character(text in "[é€𝄞]{130,200}") {
            prop_assert!(text.starts_with(Line::lossy(&text).as_str()));
            prop_assert!(Line::lossy(&text).as_str().len() > MAX_LINE_BYTES - 4);
        }
    }
}
