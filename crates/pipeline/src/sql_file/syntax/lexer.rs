//! Splits a script into tokens. Any text can be split, so that secrets are also found in a script with errors.

use crate::problem::Span;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A keyword, an unquoted name or digits.
    Word,
    /// A name in double quotes or backticks.
    Name,
    String,
    Symbol,
    Comment,
    /// A quote or comment that is still open at the end of the text.
    Unclosed,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub kind: Kind,
    /// The token as it is written, with its quotes.
    pub text: &'a str,
    pub start: usize,
}

impl Token<'_> {
    pub fn span(&self) -> Span {
        self.start..self.start + self.text.len()
    }

    /// Returns `true` for this keyword or symbol, in any case.
    pub fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// Returns `true` if the token can refer to `name`.
    pub fn names(&self, name: &str) -> bool {
        self.is(name) || (self.kind == Kind::Name && self.value().eq_ignore_ascii_case(name))
    }

    /// Returns the text without its quotes. Escape strings and dollar quotes are left as they are written.
    pub fn value(&self) -> String {
        match self.text.get(..1) {
            Some(quote @ ("'" | "\"" | "`")) if self.kind != Kind::Unclosed => {
                self.text[1..self.text.len() - 1].replace(&quote.repeat(2), quote)
            }
            _ => self.text.to_owned(),
        }
    }
}

/// Returns all tokens, including comments.
pub(crate) fn tokens(text: &str) -> impl Iterator<Item = Token<'_>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        let (kind, length) = first_token(rest, rest.chars().next()?);
        let token = Token {
            kind: length.map_or(Kind::Unclosed, |_| kind),
            text: &rest[..length.unwrap_or(rest.len())],
            start: text.len() - rest.len(),
        };

        rest = &rest[token.text.len()..];
        Some(token)
    })
}

/// Returns the kind of the first token, and its length if it ends.
fn first_token(text: &str, first: char) -> (Kind, Option<usize>) {
    match first {
        '\'' => (Kind::String, quoted_length(text, false)),
        '"' | '`' => (Kind::Name, quoted_length(text, false)),
        'e' | 'E' if text[1..].starts_with('\'') => (Kind::String, quoted_length(&text[1..], true).map(|it| it + 1)),
        '-' if text.starts_with("--") => (Kind::Comment, text.find(['\r', '\n']).or(Some(text.len()))),
        '/' if text.starts_with("/*") => (Kind::Comment, text[2..].find("*/").map(|at| at + 4)),
        '$' if text[1 + word_length(&text[1..])..].starts_with('$') => {
            let (tag, body) = text.split_at(word_length(&text[1..]) + 2);
            (Kind::String, body.find(tag).map(|at| at + 2 * tag.len()))
        }
        _ if is_in_word(first) => (Kind::Word, Some(word_length(text))),
        _ => (Kind::Symbol, Some(first.len_utf8())),
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn word_length(text: &str) -> usize {
    text.find(|letter| !is_in_word(letter)).unwrap_or(text.len())
}

/// Returns the length of the literal whose opening quote starts `text`, or `None` if it is not closed.
pub(crate) fn quoted_length(text: &str, has_escapes: bool) -> Option<usize> {
    let bytes = text.as_bytes();
    let quote = bytes.first()?;

    let mut at = 1;
    loop {
        at += match bytes.get(at)? {
            b'\\' if has_escapes => 2,
            byte if byte != quote => 1,
            _ if bytes.get(at + 1) == Some(quote) => 2,
            _ => return Some(at + 1),
        };
    }
}
