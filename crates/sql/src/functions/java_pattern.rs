//! Splits a Java pattern for dates and times into its fields and its text.

use super::regexp::check_length;
use crate::EvalError;
use crate::error::excerpt;
use crate::expr::node::Eval;

/// A part of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// One or more repetitions of an ASCII letter.
    Field(&'a str),
    /// Any other character outside quotes. It stands for itself unless the dialect reserves it.
    Symbol(char),
    /// A character in quotes, or a doubled quote.
    Quoted(char),
}

/// Returns the parts of a pattern. A quote that is not closed lasts until the end.
pub(super) fn tokens(pattern: &str) -> Eval<Vec<Token<'_>>> {
    check_length(pattern)?;
    let mut tokens = Vec::new();
    let mut rest = pattern;
    let mut is_quoted = false;

    while let Some(first) = rest.chars().next() {
        let mut length = first.len_utf8();
        if rest.starts_with("''") {
            tokens.push(Token::Quoted(first));
            length = 2;
        } else if first == '\'' {
            is_quoted = !is_quoted;
        } else if is_quoted {
            tokens.push(Token::Quoted(first));
        } else if first.is_ascii_alphabetic() {
            length = rest.len() - rest.trim_start_matches(first).len();
            tokens.push(Token::Field(&rest[..length]));
        } else {
            tokens.push(Token::Symbol(first));
        }
        rest = &rest[length..];
    }
    Ok(tokens)
}

/// Returns the error for a field or a reserved symbol that has no meaning here.
pub(super) fn unsupported(part: &str) -> EvalError {
    let part = excerpt(part);
    EvalError::new(format!(
        "unsupported pattern {part}; write one such as 'yyyy-MM-dd HH:mm:ss', and quote other letters"
    ))
}
