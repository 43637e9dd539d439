//! Parses SQL text, within limits that keep every later pass over the syntax tree on a normal thread stack.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Visit, Visitor};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Tokenizer};

use crate::{SqlError, syntax};

const MAX_BYTES: usize = 256 << 10;
/// The deepest syntax tree. Each operator in a chain such as `a + b + c` is one level.
const MAX_DEPTH: usize = 100;
/// The parser builds chains in a loop, so its recursion limit does not bound their depth. Each level needs a token
/// other than a literal or a comma, so this limit keeps a tree shallow enough to be dropped after it fails the depth
/// check.
const MAX_TOKENS: usize = 5_000;

/// Parses statements in PostgreSQL's dialect.
///
/// # Errors
/// Fails on a syntax error, or if the text is too long or too deeply nested.
pub fn parse(sql: &str) -> Result<Vec<ast::Statement>, SqlError> {
    parse_with(sql, Parser::parse_statements)
}

/// Parses one expression, with the same limits as [`parse`].
///
/// # Errors
/// Fails on a syntax error, or if the text is too long or too deeply nested.
pub fn parse_expr(sql: &str) -> Result<ast::Expr, SqlError> {
    parse_with(sql, Parser::parse_expr)
}

/// Parses an expression that the planner supplies. All its parts get `span`, so that errors point into the query.
pub(crate) fn parse_template(sql: &str, span: Span) -> Option<ast::Expr> {
    let tokens = tokenize(sql).ok()?.into_iter().map(|token| TokenWithSpan::new(token.token, span)).collect();
    Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens).parse_expr().ok()
}

fn parse_with<T: Visit>(sql: &str, read: fn(&mut Parser<'static>) -> Result<T, ParserError>) -> Result<T, SqlError> {
    if sql.len() > MAX_BYTES {
        return Err(too_large(format!("the query is longer than {} KiB", MAX_BYTES >> 10), None));
    }
    let tokens = syntax::rewrite(&tokenize(sql)?);
    let mut parser = Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens.clone());
    let tree = read(&mut parser)
        .map_err(|error| syntax::alternative(&tokens).into_iter().fold(syntax_error(error, &tokens), SqlError::help))?;
    // The parser stops without an error at `END`, and after one expression.
    let next = parser.peek_token();
    if next.token != Token::EOF {
        return Err(SqlError::new(format!("syntax error: unexpected `{}`", next.token), next.span));
    }
    match crate::visit::nodes(&tree, &mut Depth(0)) {
        ControlFlow::Break(()) => Err(too_deep()),
        ControlFlow::Continue(()) => Ok(tree),
    }
}

pub(crate) fn tokenize(sql: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    let read = |sql: &str| {
        Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location().map_err(|error| {
            let end = Location::new(error.location.line, error.location.column + 1);
            SqlError::new(format!("syntax error: {}", error.message), Span::new(error.location, end))
        })
    };
    let tokens = read(sql)?;
    check_tokens(&tokens)?;

    let tokens = syntax::without_backticks(sql, &tokens).map_or(Ok(tokens), |sql| read(&sql))?;
    Ok(tokens.into_iter().flat_map(|token| split_sign(&token).map_or_else(|| vec![token], Vec::from)).collect())
}

/// Splits an operator from the sign that follows it, as PostgreSQL does. The tokenizer reads `>-` in `n>-2` as one
/// operator.
fn split_sign(token: &TokenWithSpan) -> Option<[TokenWithSpan; 2]> {
    let Token::CustomBinaryOperator(text) = &token.token else { return None };
    let operator = match text.strip_suffix(['+', '-'])? {
        ">" => Token::Gt,
        ">=" => Token::GtEq,
        "<>" => Token::Neq,
        "-" => Token::Minus,
        "<<" => Token::ShiftLeft,
        ">>" => Token::ShiftRight,
        "->" => Token::Arrow,
        "->>" => Token::LongArrow,
        _ => return None,
    };
    let sign = if text.ends_with('+') { Token::Plus } else { Token::Minus };

    let Span { start, end } = token.span;
    let middle = Location::new(end.line, end.column - 1);
    Some([TokenWithSpan::at(operator, start, middle), TokenWithSpan::at(sign, middle, end)])
}

fn too_large(message: String, span: Option<Span>) -> SqlError {
    SqlError::new(message, span).help("split the query into several bolts")
}

fn too_deep() -> SqlError {
    SqlError::new("the query is nested too deeply, or chains too many operators", None)
        .help("replace a chain of OR with IN (...), or split the query into several bolts")
}

fn check_tokens(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let limit = |max: usize, name: &str, counts: fn(&Token) -> bool| {
        let excess = tokens.iter().filter(|token| counts(&token.token)).nth(max);
        excess.map_or(Ok(()), |token| Err(too_large(format!("the query has more than {max} {name}"), Some(token.span))))
    };
    limit(MAX_TOKENS, "names, keywords and operators", |token| {
        !matches!(token, Token::Whitespace(_) | Token::Comma | Token::Number(..) | Token::SingleQuotedString(_))
    })?;
    // Set operations and array types also form chains, and the visitor has no hook for them.
    limit(MAX_DEPTH, "set operations", |token| {
        let operators = [Keyword::UNION, Keyword::EXCEPT, Keyword::INTERSECT, Keyword::MINUS];
        matches!(token, Token::Word(word) if operators.contains(&word.keyword))
    })?;
    limit(2 * MAX_DEPTH, "square brackets", |token| *token == Token::LBracket)
}

/// Turns the position at the end of the parser's message into a span. Without one, the error is at the last token.
fn syntax_error(error: ParserError, tokens: &[TokenWithSpan]) -> SqlError {
    let (ParserError::ParserError(text) | ParserError::TokenizerError(text)) = error else { return too_deep() };
    let located = text.rsplit_once(" at Line: ").and_then(|(message, position)| {
        let (line, column) = position.split_once(", Column: ")?;
        let start = Location::new(line.parse().ok()?, column.parse().ok()?);
        Some((message, tokens.iter().find(|token| token.span.start == start)))
    });
    let last = tokens.iter().rfind(|token| !matches!(token.token, Token::Whitespace(_)));
    let (message, token) = located.unwrap_or((&text, last));
    let message = message.replacen("Expected:", "expected", 1).replacen("found: EOF", "found the end of the query", 1);
    SqlError::new(format!("syntax error: {}", message.replacen("found:", "found", 1)), token.map(|token| token.span))
}

struct Depth(usize);

impl Depth {
    fn enter(&mut self) -> ControlFlow<()> {
        self.0 += 1;
        if self.0 > MAX_DEPTH { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn leave(&mut self) -> ControlFlow<()> {
        self.0 -= 1;
        ControlFlow::Continue(())
    }
}

impl Visitor for Depth {
    type Break = ();

    fn pre_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<()> {
        self.enter()
    }

    fn post_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<()> {
        self.leave()
    }

    fn pre_visit_table_factor(&mut self, _: &ast::TableFactor) -> ControlFlow<()> {
        self.enter()
    }

    fn post_visit_table_factor(&mut self, _: &ast::TableFactor) -> ControlFlow<()> {
        self.leave()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_needs_no_space_after_an_operator() {
        for operator in ["<", "<=", "=", ">=", ">", "<>", "+", "-", "*", "/", "<<", ">>", "->", "->>"] {
            // Two minus signs start a comment.
            for sign in ["+", "-"].into_iter().filter(|sign| (operator, *sign) != ("-", "-")) {
                let compact = format!("a * b{operator}{sign}2 + c");
                let spaced = format!("a * b {operator} {sign}2 + c");
                assert_eq!(parse_expr(&compact).unwrap(), parse_expr(&spaced).unwrap(), "{compact}");
            }
        }
    }
}
