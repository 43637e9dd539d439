//! The views of a session. A query reads them as if it had defined them with `WITH`.

use std::collections::{BTreeMap, BTreeSet};

use squall_sql::sqlparser::tokenizer::Token;

use super::statement::{Statement, identifier};
use super::tokens::{Mistake, Parser, Tokens};

const USAGE: &str =
    "this statement is not supported here; write CREATE [OR REPLACE] VIEW NAME AS SELECT ..., or DROP VIEW NAME";
/// The clauses and functions that follow the order of their input, unless they have their own.
const ORDERED: [&str; 9] = [
    "ARRAY_AGG",
    "FIRST_VALUE",
    "JSON_AGG",
    "JSON_ARRAYAGG",
    "JSONB_AGG",
    "LAST_VALUE",
    "LISTAGG",
    "OVER",
    "STRING_AGG",
];

#[derive(Clone)]
struct View {
    /// The names of the columns in parentheses, or nothing.
    columns: String,
    query: String,
    /// The views that the query names. They form no cycle.
    inputs: BTreeSet<String>,
}

#[derive(Clone, Default)]
pub(super) struct Views(BTreeMap<String, View>);

impl Views {
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Runs `CREATE VIEW` or `DROP VIEW`. Returns the name of a new view, whose query has not been checked.
    pub fn apply(&mut self, sql: &str, is_taken: impl Fn(&str) -> bool) -> Result<Option<String>, Mistake> {
        let tokens = Tokens::new(sql).ok_or_else(|| Mistake { span: None, message: USAGE.to_owned() })?;
        let mut parser = Parser { tokens: &tokens, at: 1 };
        let is_drop = tokens.is(0, &["DROP"]);
        let replaces = parser.eat_keyword(&["OR"]) && parser.eat_keyword(&["REPLACE"]);
        parser.eat_keyword(&["TEMP", "TEMPORARY"]);
        let is_view = parser.eat_keyword(&["VIEW"]);
        let is_optional =
            parser.eat_keyword(&["IF"]) && (is_drop || parser.eat_keyword(&["NOT"])) && parser.eat_keyword(&["EXISTS"]);

        let at = parser.at;
        let name = tokens.name(at).filter(|_| is_view).ok_or_else(|| tokens.mistake(at, USAGE))?;
        let fail = |message: String| Err(tokens.mistake(at, message));
        let exists = self.0.contains_key(&name);
        if is_drop {
            return match self.0.iter().find(|(_, view)| view.inputs.contains(&name)) {
                _ if *tokens.token(at + 1) != Token::EOF => Err(tokens.mistake(at + 1, USAGE)),
                Some((reader, _)) => fail(format!("the view `{reader}` reads `{name}`; drop that first")),
                None if !exists && !is_optional => fail(format!("unknown view `{name}`; list them with SHOW TABLES")),
                None => Ok(self.0.remove(&name).and(None)),
            };
        }

        let last = tokens.closing(at + 1).unwrap_or(at);
        if !tokens.is(last + 1, &["AS"]) || *tokens.token(last + 2) == Token::EOF {
            return Err(tokens.mistake(last + 1, USAGE));
        }
        let columns = if last > at { sql[tokens.span(at + 1, last)].to_owned() } else { String::new() };
        let query = sql[tokens.span(last + 2, tokens.0.len() - 1)].to_owned();
        let inputs = self.named_in(&query);

        if exists && is_optional {
            return Ok(None);
        }
        if is_taken(&name) || (exists && !replaces) {
            return fail(format!(
                "`{name}` already exists; choose another name, or for a view write CREATE OR REPLACE"
            ));
        }
        if inputs.iter().any(|input| self.reads(input, &name)) {
            return fail(format!("the view `{name}` would read itself; choose another name"));
        }
        self.0.insert(name.clone(), View { columns, query, inputs });
        Ok(Some(name))
    }

    fn reads(&self, view: &str, other: &str) -> bool {
        view == other || self.0[view].inputs.iter().any(|input| self.reads(input, other))
    }

    /// Returns the views that a query names, unless its own `WITH` hides them.
    fn named_in(&self, sql: &str) -> BTreeSet<String> {
        let statement = Statement::new(sql);
        let names = statement.mentions.iter().filter(|it| !it.is_path).map(|it| {
            if sql[it.span.clone()].starts_with('"') { it.text.clone() } else { it.text.to_ascii_lowercase() }
        });
        names.filter(|name| self.0.contains_key(name) && !statement.defined.contains(name)).collect()
    }

    /// Returns a query with the definitions of the views that it reads, or `None` if that is longer than `max_bytes`.
    pub fn expand(&self, sql: &str, max_bytes: usize) -> Option<String> {
        self.with_views(self.in_view_order(sql).as_deref().unwrap_or(sql), false, max_bytes)
    }

    /// Replaces `SELECT * FROM view [LIMIT n]` with the view's query if that sorts, because only the outermost query can.
    fn in_view_order(&self, sql: &str) -> Option<String> {
        let outer = Statement::new(sql);
        let tokens = Tokens::new(&sql[..outer.limit.as_ref().map_or(outer.end, |(span, _)| span.start)])?;
        let selects_all = tokens.0.len() == 4
            && *tokens.token(1) == Token::Mul
            && tokens.is(0, &["SELECT"])
            && tokens.is(2, &["FROM"]);
        let view = self.0.get(&tokens.name(3)?).filter(|view| selects_all && view.columns.is_empty())?;

        let inner = Statement::new(&view.query);
        match outer.limit {
            Some((_, rows)) => inner.sort_clause.map(|_| format!("{} LIMIT {rows}", view.query)),
            None => (!inner.order.is_empty()).then(|| view.query.clone()),
        }
    }

    /// A view keeps its `ORDER BY` only if this query depends on it, or an outer one does, as `needs_order` tells.
    fn with_views(&self, sql: &str, needs_order: bool, max_bytes: usize) -> Option<String> {
        let mut room = max_bytes.checked_sub(sql.len())?;
        let mut definitions = Vec::new();
        for name in self.named_in(sql) {
            let View { columns, query, inputs } = &self.0[&name];
            let needs_order = needs_order || depends_on_order(sql);
            let unused_order = Statement::new(query).sort_clause.filter(|_| !needs_order);
            let query = &query[..unused_order.map_or(query.len(), |clause| clause.start)];

            // Each view carries its own inputs, so that the names of the outer query cannot hide them.
            let query = if inputs.is_empty() { query.to_owned() } else { self.with_views(query, needs_order, room)? };
            let definition = format!("{}{columns} AS ({query})", identifier(&name));
            room = room.checked_sub(definition.len())?;
            definitions.push(definition);
        }
        Some(prepend(&definitions, sql))
    }
}

/// Returns `true` if a query's rows may depend on the order of its input.
fn depends_on_order(sql: &str) -> bool {
    let Some(tokens) = Tokens::new(sql) else { return false };
    let has_own_order = !Statement::new(sql).order.is_empty();

    let mut depth = 0;
    (0..tokens.0.len()).any(|at| {
        depth += i32::from(*tokens.token(at) == Token::LParen) - i32::from(*tokens.token(at) == Token::RParen);
        if tokens.is(at, &["FETCH", "LIMIT", "OFFSET"]) || (tokens.is(at, &["DISTINCT"]) && tokens.is(at + 1, &["ON"]))
        {
            return depth > 0 || !has_own_order;
        }
        tokens.is(at, &ORDERED)
            && tokens.closing(at + 1).is_none_or(|close| !(at..close).any(|it| tokens.is(it, &["ORDER"])))
    })
}

/// Adds definitions of the form `name AS (query)` to the start of a query's `WITH`.
pub(super) fn prepend(definitions: &[String], sql: &str) -> String {
    if definitions.is_empty() {
        return sql.to_owned();
    }

    let definitions = definitions.join(",\n");
    match Tokens::new(sql).filter(|tokens| tokens.is(0, &["WITH"])) {
        Some(tokens) => format!("WITH {definitions},\n{}", &sql[tokens.span(0, 0).end..]),
        None => format!("WITH {definitions}\n{sql}"),
    }
}
