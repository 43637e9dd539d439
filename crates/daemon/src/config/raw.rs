//! Untyped configuration values, as read from a file, variable or flag.

use std::fmt;

use toml::de::DeValue;

/// So many characters of a text, and items of a list, stand in a message.
const LONGEST: usize = 60;
const SEVERAL: usize = 8;

/// A value from the file, or a word from elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Raw {
    /// TOML's text.
    Text(String),
    /// TOML's whole number.
    Number(i64),
    /// TOML's `true` and `false`.
    Bool(bool),
    /// TOML's list.
    List(Vec<Raw>),
    /// Something of TOML that no setting takes.
    Other(&'static str),
    /// From the environment or the command line, where all is text.
    Word(String),
}

impl Raw {
    /// A value of the file.
    pub fn of(value: &DeValue<'_>) -> Self {
        match value {
            DeValue::String(text) => Self::Text(text.to_string()),
            DeValue::Boolean(truth) => Self::Bool(*truth),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or(Self::Other("an out-of-range number"), Self::Number),
            DeValue::Array(items) => Self::List(items.iter().map(|item| Self::of(item.get_ref())).collect()),
            DeValue::Float(_) => Self::Other("a floating-point number"),
            DeValue::Datetime(_) => Self::Other("a date"),
            DeValue::Table(_) => Self::Other("a table"),
        }
    }

    /// The text, if it is one or may stand for one.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Word(text) => Some(text),
            Self::Number(_) | Self::Bool(_) | Self::List(_) | Self::Other(_) => None,
        }
    }
}

/// For a message: what is long is cut.
impl fmt::Display for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) | Self::Word(text) => match text.char_indices().nth(LONGEST) {
                None => write!(f, "{text:?}"),
                Some((end, _)) => write!(f, "{:?}…", &text[..end]),
            },
            Self::Number(number) => number.fmt(f),
            Self::Bool(truth) => truth.fmt(f),
            Self::List(items) => {
                f.write_str("[")?;
                for (at, item) in items.iter().take(SEVERAL).enumerate() {
                    f.write_str(if at == 0 { "" } else { ", " })?;
                    item.fmt(f)?;
                }
                f.write_str(if items.len() > SEVERAL { ", …]" } else { "]" })
            }
            Self::Other(what) => f.write_str(what),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_shows_what_was_written_and_cuts_what_is_long() {
        let text = |text: &str| Raw::Text(text.to_owned());
        assert_eq!(text("8 \"MB\"\n").to_string(), r#""8 \"MB\"\n""#);
        assert_eq!(Raw::Word("ä".repeat(61)).to_string(), format!("\"{}\"…", "ä".repeat(60)));
        let list = Raw::List(vec![Raw::Number(-7), Raw::Bool(true), Raw::List(vec![text("a")]), Raw::Other("a date")]);
        assert_eq!(list.to_string(), r#"[-7, true, ["a"], a date]"#);
        assert_eq!(Raw::List(vec![Raw::Number(1); 9]).to_string(), "[1, 1, 1, 1, 1, 1, 1, 1, …]");
    }
}
