//! The tokens of one statement.

use std::ops::Range;

use squall_sql::sqlparser::tokenizer::Token;

/// An identifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    /// In lower case, unless it is quoted.
    pub text: String,
    pub is_quoted: bool,
}

impl Name {
    /// Returns the position of the candidate that the name refers to. Without quotes, case only breaks ties.
    pub fn find<'a>(&self, mut candidates: impl Iterator<Item = &'a str> + Clone) -> Option<usize> {
        let exact = candidates.clone().position(|candidate| candidate == self.text);
        exact.or_else(|| candidates.position(|it| !self.is_quoted && squall_types::eq_ignore_case(it, &self.text)))
    }
}

/// The tokens other than white space and comments, each with its place in the statement.
#[derive(Debug, Default)]
pub(crate) struct Tokens(pub Vec<(Token, Range<usize>)>);

impl Tokens {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn get(&self, at: usize) -> &Token {
        self.0.get(at).map_or(&Token::EOF, |(token, _)| token)
    }

    pub fn start(&self, at: usize) -> usize {
        self.0.get(at).map_or(0, |(_, span)| span.start)
    }

    /// Returns `true` if the token is one of these words, without quotes.
    pub fn is(&self, at: usize, words: &[&str]) -> bool {
        let Token::Word(word) = self.get(at) else { return false };
        word.quote_style.is_none() && words.iter().any(|it| word.value.eq_ignore_ascii_case(it))
    }

    pub fn name(&self, at: usize) -> Option<Name> {
        let Token::Word(word) = self.get(at) else { return None };
        let is_quoted = word.quote_style.is_some();
        Some(Name { text: if is_quoted { word.value.clone() } else { word.value.to_lowercase() }, is_quoted })
    }

    /// Reads names with dots between them. Also returns the position after them.
    pub fn path(&self, mut at: usize) -> (Vec<Name>, usize) {
        let mut parts = Vec::from_iter(self.name(at));
        at += parts.len();

        while let Some(part) = self.name(at + 1).filter(|_| !parts.is_empty() && *self.get(at) == Token::Period) {
            parts.push(part);
            at += 2;
        }
        (parts, at)
    }

    pub fn string(&self, at: usize) -> Option<&str> {
        match self.get(at) {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the index of the parameter that a token such as `$1` names.
    pub fn parameter(&self, at: usize) -> Option<usize> {
        let Token::Placeholder(name) = self.get(at) else { return None };
        usize::from(name.strip_prefix('$')?.parse::<u16>().ok()?).checked_sub(1)
    }

    /// Returns the positions of the tokens that are outside all parentheses and brackets.
    pub fn outermost(&self) -> Vec<usize> {
        let mut positions = Vec::new();
        let mut depth = 0_usize;

        for at in 0..self.len() {
            match self.get(at) {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ if depth == 0 => positions.push(at),
                _ => {}
            }
        }
        positions
    }

    /// Returns the statement in lower case and with single spaces, without `pg_catalog.` and the contents of strings.
    pub fn shape(&self) -> String {
        let mut shape = String::new();
        for (at, (token, _)) in self.0.iter().enumerate() {
            let is_qualifier = self.is(at, &["pg_catalog"]) || self.is(at.wrapping_sub(1), &["pg_catalog"]);
            match token {
                _ if is_qualifier => {}
                _ if self.string(at).is_some() => shape += "? ",
                Token::Period => _ = shape.pop().map(|_| shape.push('.')),
                token => shape += &format!("{token} ").to_lowercase(),
            }
        }
        shape
    }
}
