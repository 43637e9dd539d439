//! Finds the inputs and the final clauses of a query.
//!
//! The scan reads tokens instead of a syntax tree, so it also finds the inputs of a query that is still being typed.

use squall_formats::Hints;
use squall_sql::physical::SortOrder;
use squall_sql::sqlparser::ast::Expr;
use squall_sql::sqlparser::keywords::RESERVED_FOR_COLUMN_ALIAS;
use squall_sql::sqlparser::tokenizer::{Token, Word};

use super::read_call;
use super::tokens::{Mistake, Tokens};
use super::usage::Usage;
use crate::problem::Span;

const WINDOWS: [&str; 4] = ["TUMBLE", "HOP", "SESSION", "CUMULATE"];
const SET_OPERATORS: [&str; 3] = ["UNION", "EXCEPT", "INTERSECT"];
const LIMITS: [&str; 3] = ["LIMIT", "OFFSET", "FETCH"];
const AFTER_FROM: [&str; 7] = ["WHERE", "GROUP", "HAVING", "QUALIFY", "WINDOW", "ORDER", "LIMIT"];

/// A name, a quoted path or a call such as `read_csv(...)` in the place of a table.
#[derive(Debug)]
pub(super) struct Mention {
    pub span: Span,
    pub text: String,
    pub is_path: bool,
    /// Whether it is the first item of its `FROM`, where a lookup table cannot stand.
    pub is_first: bool,
    pub hints: Result<Hints, Mistake>,
}

/// The way in which a key of `ORDER BY` names its value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyName {
    /// A position in the select list, from 1.
    Position(usize),
    Name(String),
    Expression,
}

/// A key of the final `ORDER BY`.
#[derive(Debug)]
pub(super) struct SortKey {
    pub span: Span,
    pub name: KeyName,
    pub order: SortOrder,
}

/// The parts of a query that an ad hoc run treats differently from a bolt.
#[derive(Debug, Default)]
pub(super) struct Statement {
    pub sql: String,
    /// The end of the last token other than a semicolon.
    pub end: usize,
    /// The place of a semicolon that has a statement after it.
    pub separator: Option<Span>,
    pub mentions: Vec<Mention>,
    /// The words that may refer to columns.
    pub words: Vec<Word>,
    /// The words that no dot follows.
    pub last_words: Vec<Word>,
    /// The words that follow a dot.
    pub dotted: Vec<Word>,
    pub usage: Usage,
    /// Whether the query is `SELECT * FROM input LIMIT n`.
    pub is_peek: bool,
    /// The names that `WITH` defines, in lower case.
    pub defined: Vec<String>,
    /// For each call of a window function, the names in its arguments.
    pub windows: Vec<Vec<String>>,
    /// The columns that follow `FOR SYSTEM_TIME AS OF`, without their qualifiers.
    pub version_times: Vec<String>,
    pub order: Vec<SortKey>,
    /// The place of an `ORDER BY` that only sorts the output. The planner sorts only by event time.
    pub sort_clause: Option<Span>,
    /// The place and the count of a `LIMIT` that has no `ORDER BY`.
    pub limit: Option<(Span, usize)>,
    /// The end of the select list, if a column can be added there without changing the rows.
    pub select_end: Option<usize>,
}

/// The state of the scan inside one pair of parentheses.
#[derive(Clone, Copy, Default)]
struct Frame {
    is_query: bool,
    is_in_from: bool,
}

impl Tokens {
    fn is_from(&self, at: usize) -> bool {
        self.is(at, &["FROM"]) && !self.is(at.wrapping_sub(1), &["DISTINCT"])
    }

    /// Returns the positions of the tokens that are outside all parentheses and brackets.
    fn outermost(&self) -> Vec<usize> {
        let mut depth = 0_usize;
        let is_outside = |at: &usize| {
            match self.token(*at) {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ => return depth == 0,
            }
            false
        };
        (0..self.0.len()).filter(is_outside).collect()
    }

    fn mentions(&self) -> Vec<Mention> {
        let (mut mentions, mut outer, mut frame) = (Vec::new(), Vec::new(), Frame::default());
        // Set where a table can stand, to `true` if it is the first.
        let mut place: Option<bool> = None;
        for (at, (token, span)) in self.0.iter().enumerate() {
            let current = place.take();
            let mut mention = |text: &str, is_path, is_first| {
                mentions.push(Mention {
                    span: span.clone(),
                    text: text.to_owned(),
                    is_path,
                    is_first,
                    hints: Ok(Hints::default()),
                });
            };
            match (token, current) {
                (Token::LParen, _) => {
                    outer.push(frame);
                    (frame, place) = (Frame::default(), current);
                }
                (Token::RParen, _) => frame = outer.pop().unwrap_or_default(),
                (Token::Comma, _) if frame.is_in_from => place = Some(false),
                (Token::SingleQuotedString(path), Some(is_first)) => mention(path, true, is_first),
                _ if self.is(at, &["SELECT"]) => frame = Frame { is_query: true, is_in_from: false },
                _ if frame.is_query && self.is_from(at) => (frame.is_in_from, place) = (true, Some(true)),
                _ if self.is(at, &["JOIN"]) => place = Some(false),
                _ if self.is(at, &AFTER_FROM) => frame.is_in_from = false,
                _ if self.is(at, &["TABLE", "LATERAL"]) => place = current,
                (_, Some(is_first)) if *self.token(at + 1) == Token::LParen => {
                    if let Some(read_call::Call { span, path, hints }) = read_call::parse(self, at) {
                        mentions.push(Mention { span, text: path, is_path: true, is_first, hints });
                    }
                    place = current.filter(|_| self.is(at, &WINDOWS));
                }
                (Token::Word(word), Some(is_first)) => mention(&word.value, false, is_first),
                _ => {}
            }
        }
        mentions
    }

    /// Returns the names in the arguments of the call at `at`.
    fn argument_names(&self, at: usize) -> Vec<String> {
        let mut depth = 0_usize;
        let is_inside = |at: &usize| {
            depth += usize::from(*self.token(*at) == Token::LParen);
            depth -= usize::from(*self.token(*at) == Token::RParen);
            depth > 0
        };
        (at + 1..self.0.len()).take_while(is_inside).filter_map(|at| self.name(at)).collect()
    }

    /// Returns the last part of the column name that starts at `at`, or `None` for a call.
    fn column_name(&self, mut at: usize) -> Option<String> {
        while *self.token(at + 1) == Token::Period {
            at += 2;
        }
        self.name(at).filter(|_| *self.token(at + 1) != Token::LParen)
    }

    /// Reads a key of `ORDER BY` from the tokens `first..end`.
    fn sort_key(&self, first: usize, mut end: usize) -> Option<SortKey> {
        let has_nulls = end >= first + 3 && self.is(end - 2, &["NULLS"]) && self.is(end - 1, &["FIRST", "LAST"]);
        let nulls_first = has_nulls.then(|| self.is(end - 1, &["FIRST"]));
        end -= 2 * usize::from(has_nulls);
        let descending = self.is(end - 1, &["DESC"]);
        end -= usize::from(self.is(end - 1, &["ASC", "DESC"]));
        let name = match self.token(first) {
            _ if end <= first => return None,
            _ if end > first + 1 => None,
            Token::Number(digits, _) => digits.parse().ok().map(KeyName::Position),
            _ => self.name(first).map(KeyName::Name),
        };
        let order = SortOrder { descending, nulls_first: nulls_first.unwrap_or(descending) };
        Some(SortKey { span: self.span(first, end - 1), name: name.unwrap_or(KeyName::Expression), order })
    }
}

impl Statement {
    /// Scans a query. The planner reports its syntax errors later.
    pub fn new(sql: &str) -> Self {
        let mut statement = Self { sql: sql.to_owned(), end: sql.len(), ..Self::default() };
        let Some(mut tokens) = Tokens::new(sql) else { return statement };
        while tokens.0.pop_if(|(token, _)| *token == Token::SemiColon).is_some() {}
        statement.end = tokens.0.last().map_or(0, |(_, span)| span.end);
        statement.separator = tokens.0.iter().find(|(token, _)| *token == Token::SemiColon).map(|it| it.1.clone());
        statement.mentions = tokens.mentions();
        statement.usage = Usage::new(&tokens);
        for at in 0..tokens.0.len() {
            if let Token::Word(word) = tokens.token(at)
                && !tokens.is(at.wrapping_sub(1), &["AS"])
            {
                statement.words.push(word.clone());
                if *tokens.token(at.wrapping_sub(1)) == Token::Period {
                    statement.dotted.push(word.clone());
                }
                if *tokens.token(at + 1) != Token::Period {
                    statement.last_words.push(word.clone());
                }
            }
            if tokens.is(at + 1, &["AS"]) && *tokens.token(at + 2) == Token::LParen {
                statement.defined.extend(tokens.name(at).map(|name| name.to_ascii_lowercase()));
            }
            if tokens.is(at, &WINDOWS) && *tokens.token(at + 1) == Token::LParen {
                statement.windows.push(tokens.argument_names(at));
            }
            if tokens.is(at, &["SYSTEM_TIME"]) && tokens.is(at + 2, &["OF"]) {
                statement.version_times.extend(tokens.column_name(at + 3));
            }
            if tokens.is(at, &["ASOF"]) {
                let mut rest = at..tokens.0.len();
                let comparison = rest.find(|at| matches!(tokens.token(*at), Token::GtEq | Token::LtEq));
                let operands = comparison.into_iter().flat_map(|at| [at - 1, at + 1]);
                statement.version_times.extend(operands.filter_map(|at| tokens.column_name(at)));
            }
        }
        statement.read_final_clauses(&tokens);
        if let ([input], Some((limit, _))) = (&statement.mentions[..], &statement.limit) {
            let is_unfiltered = sql.get(input.span.end..limit.start).is_some_and(|between| between.trim().is_empty());
            statement.is_peek = *tokens.token(1) == Token::Mul && tokens.is_from(2) && is_unfiltered;
        }
        statement
    }

    fn read_final_clauses(&mut self, tokens: &Tokens) {
        let (outermost, count) = (tokens.outermost(), tokens.0.len());
        let find = |test: &dyn Fn(usize) -> bool| outermost.iter().copied().find(|at| test(*at));
        let select = find(&|at| tokens.is(at, &["SELECT"]));
        let is_distinct = select.is_some_and(|at| tokens.is(at + 1, &["DISTINCT"]));
        let is_distinct_on = is_distinct && select.is_some_and(|at| tokens.is(at + 2, &["ON"]));
        // `* EXCEPT (a)` is not a set operation.
        let combines = find(&|at| tokens.is(at, &SET_OPERATORS) && *tokens.token(at.wrapping_sub(1)) != Token::Mul);
        if combines.is_none() && is_distinct == is_distinct_on {
            self.select_end = find(&|at| tokens.is_from(at)).map(|at| tokens.0[at].1.start);
        }
        let Some(order) = find(&|at| tokens.is(at, &["ORDER"]) && tokens.is(at + 1, &["BY"])) else {
            let limit = count.wrapping_sub(2);
            if let (true, Token::Number(digits, _)) =
                (tokens.is(limit, &["LIMIT"]), tokens.token(count.wrapping_sub(1)))
                && !tokens.is(limit.wrapping_sub(2), &["OFFSET"])
            {
                self.limit = digits.parse().ok().map(|rows| (tokens.span(limit, count - 1), rows));
            }
            return;
        };
        let limit = find(&|at| at > order + 2 && tokens.is(at, &LIMITS));
        let end = limit.unwrap_or(count);
        let commas = outermost.iter().copied().filter(|at| (order..end).contains(at));
        let commas: Vec<_> = commas.filter(|at| *tokens.token(*at) == Token::Comma).collect();
        let starts = [order + 2].into_iter().chain(commas.iter().map(|at| at + 1));
        let keys = starts.zip(commas.iter().copied().chain([end])).map(|(first, end)| tokens.sort_key(first, end));
        let Some(keys) = keys.collect() else { return };
        self.order = keys;
        self.sort_clause =
            (limit.is_none() && (!is_distinct_on || combines.is_some())).then(|| tokens.span(order, end - 1));
    }
}

/// Splits a text at its semicolons. Returns the statements that are not empty, and the rest, unless it has only white
/// space and comments.
pub fn split_statements(text: &str) -> (Vec<&str>, Option<&str>) {
    let Some(tokens) = Tokens::new(text) else { return (Vec::new(), Some(text)) };
    let (mut statements, mut start) = (Vec::new(), None);
    for (token, span) in &tokens.0 {
        match token {
            Token::SemiColon => statements.extend(start.take().map(|start| &text[start..span.start])),
            _ => start = start.or(Some(span.start)),
        }
    }
    (statements, start.map(|start| &text[start..]))
}

/// Returns a name as SQL, in double quotes if it needs them.
pub(crate) fn identifier(name: &str) -> String {
    let is_reserved =
        || matches!(Token::make_keyword(name), Token::Word(word) if RESERVED_FOR_COLUMN_ALIAS.contains(&word.keyword));
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
        && matches!(squall_sql::parse_expr(name), Ok(Expr::Identifier(_)))
        && !is_reserved();
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn paths(sql: &str) -> Vec<String> {
        let mentions = Statement::new(sql).mentions.into_iter().filter(|it| it.is_path);
        mentions.map(|it| sql[it.span].to_owned()).collect()
    }

    #[test]
    fn only_text_in_the_place_of_a_table_is_a_path() {
        for (sql, expected) in [
            ("SELECT 'é', 'x'\r\nFROM /* 'y' */ 'a', 'b' JOIN 'c' ON k IN ('x', 'y'), 'it''s'", "'a' 'b' 'c' 'it''s'"),
            ("SELECT substring(s FROM 'x'), a IS DISTINCT FROM 'y' FROM 'a' ORDER BY 1, 'z'", "'a'"),
            ("SELECT * FROM TUMBLE('a', at, INTERVAL '1 day', 'UTC') JOIN unnest('x') ON true", "'a'"),
            ("SELECT * FROM TABLE(HOP(TABLE 'a', DESCRIPTOR(at), '1s', '2s'))", "'a'"),
            ("WITH t AS (SELECT 'x' FROM 'a') SELECT * FROM ('b' JOIN (VALUES ('y'), ('z')) ON true)", "'a' 'b'"),
            ("SELECT FROM 'a' UNION SELECT 'x', 'y' FROM 'b' WHERE", "'a' 'b'"),
        ] {
            assert_eq!(paths(sql).join(" "), expected, "{sql}");
        }
    }

    #[test]
    fn the_final_order_and_limit_are_found() {
        let sql = "SELECT rank() OVER (ORDER BY a) FROM t ORDER BY 2 DESC, \"N\" NULLS FIRST, f(a, b) DESC NULLS LAST;";
        let statement = Statement::new(sql);
        let keys = statement.order.iter().map(|it| (&sql[it.span.clone()], it.order.descending, it.order.nulls_first));
        assert_eq!(keys.collect::<Vec<_>>(), [("2", true, true), ("\"N\"", false, true), ("f(a, b)", true, false)]);
        assert_eq!(statement.sort_clause, Some(39..sql.len() - 1));
        assert_eq!(Statement::new("SELECT a FROM t ORDER BY a LIMIT 3").sort_clause, None);
        assert_eq!(Statement::new("SELECT a FROM t LIMIT 3").limit, Some((16..23, 3)));
        assert_eq!(Statement::new("SELECT a FROM t OFFSET 1 LIMIT 3").limit, None);
    }

    #[test]
    fn statements_end_at_semicolons_outside_quotes_and_comments() {
        assert_eq!(split_statements("a ';' ; ; b; -- c;"), (vec!["a ';' ", "b"], None));
        assert_eq!(split_statements("a; b"), (vec!["a"], Some("b")));
        assert_eq!(split_statements("a 'b;"), (Vec::new(), Some("a 'b;")));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn every_place_is_inside_the_text(
            sql in r"(SELECT |FROM |ORDER BY |LIMIT |DESC |NULLS LAST |TUMBLE|FROM read_csv\('a',|types=|[(),;'1é{}:\[\]\n]){0,12}",
        ) {
            let it = Statement::new(&sql);
            let spans = it.mentions.iter().map(|it| &it.span).chain(it.order.iter().map(|it| &it.span));
            for span in spans.chain(&it.sort_clause) {
                prop_assert!(span.end <= it.end && sql.get(span.clone()).is_some());
            }
        }
    }
}
