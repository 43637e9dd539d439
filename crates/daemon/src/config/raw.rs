//! Untyped configuration values, as read from a file, variable or flag.

use std::fmt;

use toml::de::DeValue;

/// The maximum number of characters shown in an error message.
const MAX_SHOWN_CHARS: usize = 60;
/// The maximum number of list items shown in an error message.
const MAX_SHOWN_ITEMS: usize = 8;

/// A value before it is parsed as a setting's type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Raw {
    /// A TOML string.
    Text(String),
    /// A TOML integer.
    Number(i64),
    /// A TOML boolean.
    Bool(bool),
    /// A TOML array.
    List(Vec<Raw>),
    /// A TOML type that no setting accepts, described for error messages.
    Other(&'static str),
    /// Untyped text from an environment variable or a flag.
    Word(String),
}

impl Raw {
    /// Converts a value from the file.
    pub fn of(value: &DeValue<'_>) -> Self {
        match value {
            DeValue::String(text) => Self::Text(text.to_string()),
            DeValue::Boolean(flag) => Self::Bool(*flag),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or(Self::Other("an out-of-range number"), Self::Number),
            DeValue::Array(items) => Self::List(items.iter().map(|item| Self::of(item.get_ref())).collect()),
            DeValue::Float(_) => Self::Other("a floating-point number"),
            DeValue::Datetime(_) => Self::Other("a date"),
            DeValue::Table(_) => Self::Other("a table"),
        }
    }

    /// Returns the text of a string or of an untyped value.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Word(text) => Some(text),
            Self::Number(_) | Self::Bool(_) | Self::List(_) | Self::Other(_) => None,
        }
    }
}

/// Formats the value for an error message, truncated if it is long.
impl fmt::Display for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) | Self::Word(text) => match text.char_indices().nth(MAX_SHOWN_CHARS) {
                None => write!(f, "{text:?}"),
                Some((end, _)) => write!(f, "{:?}…", &text[..end]),
            },
            Self::Number(number) => number.fmt(f),
            Self::Bool(flag) => flag.fmt(f),
            Self::List(items) => {
                f.write_str("[")?;
                for (at, item) in items.iter().take(MAX_SHOWN_ITEMS).enumerate() {
                    f.write_str(if at == 0 { "" } else { ", " })?;
                    item.fmt(f)?;
                }
                f.write_str(if items.len() > MAX_SHOWN_ITEMS { ", …]" } else { "]" })
            }
            Self::Other(what) => f.write_str(what),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_quotes_values_and_truncates_long_ones() {
        let text = |text: &str| Raw::Text(text.to_owned());
        assert_eq!(text("8 \"MB\"\n").to_string(), r#""8 \"MB\"\n""#);
        assert_eq!(Raw::Word("ä".repeat(61)).to_string(), format!("\"{}\"…", "ä".repeat(60)));
        let list = Raw::List(vec![Raw::Number(-7), Raw::Bool(true), Raw::List(vec![text("a")]), Raw::Other("a date")]);
        assert_eq!(list.to_string(), r#"[-7, true, ["a"], a date]"#);
        assert_eq!(Raw::List(vec![Raw::Number(1); 9]).to_string(), "[1, 1, 1, 1, 1, 1, 1, 1, …]");
    }
}
