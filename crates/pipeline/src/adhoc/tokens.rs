//! Splits a statement into tokens.

use squall_sql::sqlparser::dialect::PostgreSqlDialect;
use squall_sql::sqlparser::tokenizer::{Location, Token, Tokenizer};

use crate::problem::Span;

/// The tokens of a text other than white space and comments, with their places.
pub(super) struct Tokens(pub Vec<(Token, Span)>);

impl Tokens {
    /// Returns `None` if a quote or a comment is not closed.
    pub fn new(text: &str) -> Option<Self> {
        let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location().ok()?;
        let mut letters = text.chars();
        let mut at = Location::new(1, 1);
        let mut offset = 0;
        let mut advance = |to: Location| {
            while at < to
                && let Some(letter) = letters.next()
            {
                offset += letter.len_utf8();
                at = if letter == '\n' { Location::new(at.line + 1, 1) } else { Location::new(at.line, at.column + 1) };
            }
            offset
        };
        let tokens = tokens.into_iter().filter(|it| !matches!(it.token, Token::Whitespace(_)));
        Some(Self(tokens.map(|it| (it.token, advance(it.span.start)..advance(it.span.end))).collect()))
    }

    pub fn token(&self, at: usize) -> &Token {
        self.0.get(at).map_or(&Token::EOF, |(token, _)| token)
    }

    pub fn is(&self, at: usize, keywords: &[&str]) -> bool {
        matches!(self.token(at), Token::Word(word)
            if word.quote_style.is_none() && keywords.iter().any(|it| word.value.eq_ignore_ascii_case(it)))
    }

    /// Returns the name that the token at `at` refers to.
    pub fn name(&self, at: usize) -> Option<String> {
        let Token::Word(word) = self.token(at) else { return None };
        Some(if word.quote_style.is_some() { word.value.clone() } else { word.value.to_ascii_lowercase() })
    }

    pub fn span(&self, first: usize, last: usize) -> Span {
        self.0[first].1.start..self.0[last].1.end
    }

    /// Returns the position of the parenthesis that closes the one at `open`.
    pub fn closing(&self, open: usize) -> Option<usize> {
        if *self.token(open) != Token::LParen {
            return None;
        }

        let mut depth = 0_usize;
        (open..self.0.len()).find(|at| {
            depth += usize::from(*self.token(*at) == Token::LParen);
            depth -= usize::from(*self.token(*at) == Token::RParen);
            depth == 0
        })
    }

    /// Returns a mistake at a token, or at the last one if the text ends before it.
    pub fn mistake(&self, at: usize, message: impl Into<String>) -> Mistake {
        Mistake { span: self.0.get(at).or(self.0.last()).map(|(_, span)| span.clone()), message: message.into() }
    }
}

/// An error in a part of a statement that the planner does not see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mistake {
    pub span: Option<Span>,
    pub message: String,
}

/// A cursor in the tokens.
pub(super) struct Parser<'a> {
    pub tokens: &'a Tokens,
    pub at: usize,
}

impl Parser<'_> {
    /// Moves past `token` and returns `true`, if it is next.
    pub fn eat(&mut self, token: &Token) -> bool {
        let is_next = self.tokens.token(self.at) == token;
        self.at += usize::from(is_next);
        is_next
    }

    /// Moves past one of the keywords and returns `true`, if it is next.
    pub fn eat_keyword(&mut self, keywords: &[&str]) -> bool {
        let is_next = self.tokens.is(self.at, keywords);
        self.at += usize::from(is_next);
        is_next
    }

    pub fn expect(&mut self, token: &Token) -> Result<(), Mistake> {
        if self.eat(token) { Ok(()) } else { Err(self.tokens.mistake(self.at, format!("expected `{token}`"))) }
    }

    /// Returns a mistake at the token that was read last.
    pub fn mistake(&self, message: impl Into<String>) -> Mistake {
        self.tokens.mistake(self.at - 1, message)
    }

    /// Reads a string, a word or a number.
    pub fn text(&mut self) -> Result<String, Mistake> {
        self.at += 1;
        match self.tokens.token(self.at - 1) {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::Number(text, _) => {
                Ok(text.clone())
            }
            Token::Word(word) => Ok(word.value.clone()),
            _ => Err(self.mistake("expected a name, or text in single quotes")),
        }
    }

    pub fn flag(&mut self) -> Result<bool, Mistake> {
        match self.text()?.to_lowercase().as_str() {
            "true" | "on" | "1" => Ok(true),
            "false" | "off" | "0" => Ok(false),
            _ => Err(self.mistake("expected true or false")),
        }
    }

    pub fn character(&mut self) -> Result<char, Mistake> {
        self.text()?.replace("\\t", "\t").parse().map_err(|_| self.mistake("expected one character, or '\\t'"))
    }

    /// Reads items with commas between them, and the token `end`.
    pub fn items<T>(
        &mut self,
        end: &Token,
        mut item: impl FnMut(&mut Self) -> Result<T, Mistake>,
    ) -> Result<Vec<T>, Mistake> {
        let mut items = Vec::new();
        while !self.eat(end) {
            items.push(item(self)?);
            if !self.eat(&Token::Comma) {
                self.expect(end)?;
                break;
            }
        }
        Ok(items)
    }
}
