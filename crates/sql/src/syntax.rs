//! Rewrites the syntax of other streaming systems into tokens that PostgreSQL's grammar can parse.
//!
//! New tokens take the span of the text that they replace, so errors still point into the query.

mod nested;

use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use crate::SqlError;

/// The function that `* EXCLUDE (a, b)` becomes, as a separate item after the wildcard.
pub(crate) const EXCLUDE: &str = "squall.exclude";
/// The table function that `t FOR SYSTEM_TIME AS OF time` becomes.
pub(crate) const AS_OF: &str = "squall.as_of";
/// The name that `proctime()` becomes after `AS OF`.
pub(crate) const NOW: &str = "squall.now";
/// The name that becomes the first condition of an `ASOF JOIN`.
pub(crate) const ASOF_JOIN: &str = "squall.asof_join";
/// The named argument that holds the keys in `SESSION(TABLE t PARTITION BY keys, ...)`.
pub(crate) const PARTITION: &str = "squall.partition";

/// The named arguments that the clauses `ON EMPTY` and `ON ERROR` of `JSON_VALUE` become.
pub(crate) const ON_EMPTY: &str = "squall.on_empty";
pub(crate) const ON_ERROR: &str = "squall.on_error";

const WINDOWS: [&str; 4] = ["TUMBLE", "HOP", "SESSION", "CUMULATE"];
/// PostgreSQL reads these words after an interval as a column alias, and the amount as seconds.
const UNITS: [&str; 12] = [
    "years",
    "months",
    "weeks",
    "week",
    "days",
    "hours",
    "minutes",
    "seconds",
    "milliseconds",
    "millisecond",
    "microseconds",
    "microsecond",
];

/// Replaces the backticks around names with double quotes. Returns `None` if there are none.
pub(crate) fn without_backticks(sql: &str, tokens: &[TokenWithSpan]) -> Option<String> {
    let is_operator = |token: &&TokenWithSpan| match &token.token {
        Token::Char(letter) => *letter == '`',
        Token::CustomBinaryOperator(text) => text.contains('`'),
        _ => false,
    };
    let mut replaced = None;
    for token in tokens.iter().filter(is_operator) {
        let range = SqlError::new("", token.span).byte_range(sql)?;
        replaced.get_or_insert_with(|| sql.to_owned()).replace_range(range.clone(), &sql[range].replace('`', "\""));
    }
    replaced
}

/// Returns the tokens without white space, and with the other systems' forms replaced.
pub(crate) fn rewrite(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let is_space = |token: &&TokenWithSpan| matches!(token.token, Token::Whitespace(_));
    let mut tokens = Tokens(tokens.iter().filter(|token| !is_space(token)).cloned().collect());
    let mut at = 0;
    while at < tokens.0.len() {
        tokens.interval_unit(at);
        tokens.table_wrapper(at);
        tokens.table_argument(at);
        tokens.exclude(at);
        tokens.asof_join(at);
        tokens.system_time(at);
        tokens.json_pairs(at);
        tokens.json_fallbacks(at);
        tokens.nested_type(at);
        tokens.map_constructor(at);
        tokens.other_words(at);
        at += 1;
    }
    tokens.0
}

/// Returns an alternative if tokens that fail to parse contain a known form of another system.
pub(crate) fn alternative(tokens: &[TokenWithSpan]) -> Option<&'static str> {
    let tokens = Tokens(tokens.to_vec());
    (0..tokens.0.len()).find_map(|at| {
        if tokens.is_any(at, &["MATCH_RECOGNIZE"]) {
            Some("MATCH_RECOGNIZE is not supported; use a `pattern` bolt")
        } else if tokens.are(at, &["SESSION", "WITH", "GAP"]) {
            Some("a session cannot be a frame; group by SESSION(stream, time, gap)")
        } else {
            None
        }
    })
}

struct Tokens(Vec<TokenWithSpan>);

impl Tokens {
    fn token(&self, at: usize) -> &Token {
        self.0.get(at).map_or(&Token::EOF, |token| &token.token)
    }

    fn is_any(&self, at: usize, words: &[&str]) -> bool {
        matches!(self.token(at), Token::Word(found)
            if found.quote_style.is_none() && words.iter().any(|word| found.value.eq_ignore_ascii_case(word)))
    }

    fn are(&self, at: usize, words: &[&str]) -> bool {
        words.iter().zip(at..).all(|(word, at)| self.is_any(at, &[word]))
    }

    /// Returns the position of the parenthesis that closes the one at `open`.
    fn closing(&self, open: usize) -> Option<usize> {
        let mut depth = 0_usize;
        let is_last = |at: &usize| {
            depth += usize::from(*self.token(*at) == Token::LParen);
            depth -= usize::from(*self.token(*at) == Token::RParen);
            depth == 0
        };
        (*self.token(open) == Token::LParen).then(|| (open..self.0.len()).find(is_last))?
    }

    /// Returns the position after a name such as `a.b`, or after a parenthesized list.
    fn after_operand(&self, mut at: usize) -> usize {
        while matches!(self.token(at), Token::Word(_)) && *self.token(at + 1) == Token::Period {
            at += 2;
        }
        self.closing(at).unwrap_or(at) + 1
    }

    fn replace(&mut self, range: std::ops::Range<usize>, span: Span, tokens: impl IntoIterator<Item = Token>) {
        let range = range.start.min(self.0.len())..range.end.min(self.0.len());
        self.0.splice(range, tokens.into_iter().map(|token| TokenWithSpan::new(token, span)));
    }

    /// `INTERVAL '30' MINUTES` becomes `INTERVAL '30 minutes'`.
    fn interval_unit(&mut self, at: usize) {
        if !(self.is_any(at, &["INTERVAL"]) && self.is_any(at + 2, &UNITS)) {
            return;
        }
        let (unit, span) =
            (self.token(at + 2).to_string().to_lowercase(), self.0[at + 1].span.union(&self.0[at + 2].span));
        match self.token(at + 1).clone() {
            Token::SingleQuotedString(amount) | Token::Number(amount, _) if amount.trim().parse::<f64>().is_ok() => {
                self.replace(at + 1..at + 3, span, [Token::SingleQuotedString(format!("{amount} {unit}"))]);
            }
            parameter @ Token::Placeholder(_) => {
                let (keyword, one) = (Token::make_keyword("INTERVAL"), Token::SingleQuotedString(format!("1 {unit}")));
                self.replace(at..at + 3, span, [Token::LParen, keyword, one, Token::Mul, parameter, Token::RParen]);
            }
            _ => {}
        }
    }

    /// Drops `EMIT ON WINDOW CLOSE`, which is how windows work anyway. Quotes `window` where it would start a
    /// clause, replaces the type name `TIMESTAMP_LTZ`, and moves `IGNORE NULLS` out of a call's parentheses.
    fn other_words(&mut self, at: usize) {
        let Some(span) = self.0.get(at).map(|token| token.span) else { return };
        if self.are(at, &["EMIT", "ON", "WINDOW", "CLOSE"]) {
            self.0.drain(at..at + 4);
        } else if self.is_any(at, &["WINDOW"])
            && (at > 0 && self.is_any(at - 1, &["SELECT", "DISTINCT"])
                || *self.token(at + 1) == Token::Period && self.is_any(at + 2, &["start", "end"]))
        {
            self.replace(at..at + 1, span, [Token::make_word("window", Some('"'))]);
        } else if self.are(at, &["AS", "TIMESTAMP_LTZ"]) && matches!(self.token(at + 2), Token::LParen | Token::RParen)
        {
            self.replace(at + 1..at + 2, self.0[at + 1].span, [Token::make_keyword("TIMESTAMPTZ")]);
        } else if self.is_any(at, &["IGNORE", "RESPECT"])
            && self.is_any(at + 1, &["NULLS"])
            && *self.token(at + 2) == Token::RParen
            && self.is_any(at + 3, &["OVER"])
        {
            self.0[at..at + 3].rotate_right(1);
        }
    }

    /// `JSON_OBJECT(KEY k VALUE v, ...)` becomes `jsonb_build_object(k, v, ...)`, and `JSON_OBJECTAGG` its aggregate.
    fn json_pairs(&mut self, at: usize) {
        if !self.is_any(at, &["JSON_OBJECT", "JSON_OBJECTAGG"]) || self.closing(at + 1).is_none() {
            return;
        }
        let name = if self.is_any(at, &["JSON_OBJECT"]) { "jsonb_build_object" } else { "jsonb_object_agg" };
        // The position of the current pair's key, until its `VALUE` is found.
        let (mut next, mut key) = (at + 2, Some(at + 2));
        while !matches!(self.token(next), Token::RParen | Token::EOF) {
            if *self.token(next) == Token::Comma {
                key = Some(next + 1);
            } else if self.is_any(next, &["VALUE"])
                && let Some(first) = key.take_if(|first| *first < next)
            {
                self.0[at].token = Token::make_word(name, None);
                self.0[next].token = Token::Comma;
                if first + 1 < next && self.is_any(first, &["KEY"]) {
                    self.0.remove(first);
                    next -= 1;
                }
            }
            next = self.closing(next).unwrap_or(next) + 1;
        }
    }

    /// In `JSON_VALUE`, `NULL ON EMPTY`, `DEFAULT x ON ERROR` and the like become named arguments before `RETURNING`.
    /// `ERROR` becomes empty bytes, which no default can be.
    fn json_fallbacks(&mut self, at: usize) {
        let Some(close) = self.is_any(at, &["JSON_VALUE"]).then(|| self.closing(at + 1)).flatten() else { return };

        let mut outer = Vec::new();
        let mut next = at + 2;
        while next < close {
            outer.push(next);
            next = self.closing(next).unwrap_or(next) + 1;
        }

        let mut arguments = Vec::new();
        let mut end = close;
        while end >= at + 5 && self.is_any(end - 2, &["ON"]) && self.is_any(end - 1, &["EMPTY", "ERROR"]) {
            let name = if self.is_any(end - 1, &["EMPTY"]) { ON_EMPTY } else { ON_ERROR };
            let span = self.0[end - 1].span;
            let spanned = |token| TokenWithSpan::new(token, span);
            arguments.extend([Token::Comma, Token::make_word(name, Some('"')), Token::RArrow].map(spanned));

            let is_word = self.is_any(end - 3, &["NULL", "ERROR"]) && !self.is_any(end - 4, &["DEFAULT"]);
            let default = outer.iter().copied().rfind(|start| *start < end - 3 && self.is_any(*start, &["DEFAULT"]));
            match default {
                _ if is_word && self.is_any(end - 3, &["ERROR"]) => {
                    let bytes =
                        [Token::SingleQuotedString(String::new()), Token::DoubleColon, Token::make_keyword("BYTEA")];
                    arguments.extend(bytes.map(spanned));
                    end -= 3;
                }
                _ if is_word => {
                    arguments.push(self.0[end - 3].clone());
                    end -= 3;
                }
                Some(start) => {
                    arguments.extend_from_slice(&self.0[start + 1..end - 2]);
                    end = start;
                }
                None => return,
            }
        }

        let returning = outer.into_iter().find(|start| *start < end && self.is_any(*start, &["RETURNING"]));
        self.0.drain(end..close);
        let place = returning.unwrap_or(end);
        self.0.splice(place..place, arguments);
    }

    /// `TABLE(TUMBLE(...))` becomes `TUMBLE(...)`.
    fn table_wrapper(&mut self, at: usize) {
        let wraps_window = self.is_any(at, &["TABLE"]) && self.is_any(at + 2, &WINDOWS);
        if wraps_window && let Some(close) = self.closing(at + 1) {
            self.0.remove(close);
            self.0.drain(at..at + 2);
        }
    }

    /// In a window function, `TABLE t` becomes `t`, and its partition keys become the last argument.
    fn table_argument(&mut self, at: usize) {
        let Some(close) = self.is_any(at, &WINDOWS).then(|| self.closing(at + 1)).flatten() else { return };
        let table = if *self.token(at + 3) == Token::RArrow { at + 4 } else { at + 2 };
        if !self.is_any(table, &["TABLE"]) {
            return;
        }
        let (end, span) = (self.after_operand(table + 1), self.0[table].span);
        let keys_end = self.after_operand(end + 2);
        let is_partitioned = self.are(end, &["PARTITION", "BY"]) && keys_end <= close;
        if is_partitioned || self.is_any(at, &["SESSION"]) {
            let none = vec![TokenWithSpan::new(Token::make_keyword("NULL"), span)];
            let keys = if is_partitioned { self.0[end + 2..keys_end].to_vec() } else { none };
            self.0.splice(close..close, keys);
            self.replace(close..close, span, [Token::Comma, Token::make_word(PARTITION, Some('"')), Token::RArrow]);
        }
        if is_partitioned {
            self.0.drain(end..keys_end);
        }
        self.0.remove(table);
    }

    /// `* EXCLUDE (a)` and `* EXCEPT (a)` become two items.
    fn exclude(&mut self, at: usize) {
        let follows_list = at > 0
            && (matches!(self.token(at - 1), Token::Comma | Token::Period | Token::RParen)
                || self.is_any(at - 1, &["SELECT", "DISTINCT", "ALL"]));
        let has_list = *self.token(at + 2) == Token::LParen;
        if *self.token(at) == Token::Mul && follows_list && has_list && self.is_any(at + 1, &["EXCLUDE", "EXCEPT"]) {
            self.replace(at + 1..at + 2, self.0[at + 1].span, [Token::Comma, Token::make_word(EXCLUDE, Some('"'))]);
        }
    }

    /// `ASOF JOIN t ON condition` becomes a plain join whose first condition is [`ASOF_JOIN`].
    fn asof_join(&mut self, at: usize) {
        let is_alias = at > 0 && self.is_any(at - 1, &["AS"]);
        if !self.is_any(at, &["ASOF"]) || !self.is_any(at + 1, &["JOIN", "INNER", "LEFT"]) || is_alias {
            return;
        }
        let mut next = at + 1;
        while next < self.0.len() && !self.is_any(next, &["ON", "USING", "MATCH_CONDITION"]) {
            next = self.closing(next).unwrap_or(next) + 1;
        }
        if self.is_any(next, &["ON"]) {
            let marker = [Token::make_word(ASOF_JOIN, Some('"')), Token::make_keyword("AND")];
            self.replace(next + 1..next + 1, self.0[next].span, marker);
            self.0.remove(at);
        }
    }

    /// `t FOR SYSTEM_TIME AS OF time` becomes a call with `t` and `time`.
    fn system_time(&mut self, at: usize) {
        let is_subquery = *self.token(at) == Token::LParen && self.is_any(at + 1, &["SELECT", "WITH"]);
        if !is_subquery && !matches!(self.token(at), Token::Word(_)) {
            return;
        }
        let name_end = self.after_operand(at);
        if !self.are(name_end, &["FOR", "SYSTEM_TIME", "AS", "OF"]) {
            return;
        }
        if self.is_any(name_end + 4, &["PROCTIME", "NOW"]) && self.closing(name_end + 5) == Some(name_end + 6) {
            self.replace(name_end + 4..name_end + 7, self.0[name_end + 4].span, [Token::make_word(NOW, Some('"'))]);
        }
        let (end, span) = (self.after_operand(name_end + 4), self.0[name_end].span.union(&self.0[name_end + 3].span));
        let end = self.closing(end).map_or(end, |close| close + 1);
        self.replace(end..end, span, [Token::RParen]);
        self.replace(name_end..name_end + 4, span, [Token::Comma]);
        self.replace(at..at, span, [Token::make_word(AS_OF, Some('"')), Token::LParen]);
    }
}
