//! Recognises the queries that need no engine, and the keys that limit the scan of other queries.
//!
//! Whatever is not recognised goes to the engine, which also reports all mistakes.

use squall_sql::sqlparser::tokenizer::Token;
use squall_types::result::Layout;
use squall_types::{Column, DataType, Value};

use super::parameter::Parameter;
use super::tokens::{Name, Tokens};

/// The words that end a `WHERE` clause.
const AFTER_WHERE: [&str; 8] = ["group", "having", "qualify", "window", "order", "limit", "offset", "fetch"];

/// A constant or a parameter.
#[derive(Debug)]
pub(super) enum Operand {
    Constant(Parameter),
    Parameter(usize),
}

impl Operand {
    /// Also returns the position after it.
    pub fn parse(tokens: &Tokens, at: usize) -> Option<(Self, usize)> {
        let constant = |text: String, data_type| Self::Constant(Parameter { text: Some(text), data_type });
        let number = |text: String| {
            let data_type = if text.parse::<i64>().is_ok() { DataType::Int } else { DataType::Numeric };
            constant(text, Some(data_type))
        };

        Some(match (tokens.get(at), tokens.get(at + 1)) {
            (Token::Number(digits, _), _) => (number(digits.clone()), at + 1),
            (Token::Minus, Token::Number(digits, _)) => (number(format!("-{digits}")), at + 2),
            (Token::Placeholder(_), _) => (Self::Parameter(tokens.parameter(at)?), at + 1),
            _ if tokens.is(at, &["true", "false"]) => (constant(tokens.name(at)?.text, Some(DataType::Bool)), at + 1),
            _ => (constant(tokens.string(at)?.to_owned(), None), at + 1),
        })
    }

    pub fn value<'a>(&'a self, parameters: &'a [Parameter]) -> Option<&'a Parameter> {
        match self {
            Self::Constant(value) => Some(value),
            Self::Parameter(index) => parameters.get(*index),
        }
    }
}

/// Conditions of the form `column = operand`, all of which a row must meet.
#[derive(Debug, Default)]
pub(super) struct Equalities(Vec<(Name, Operand)>);

impl Equalities {
    /// Reads one condition, and returns the position after it.
    fn read(&mut self, tokens: &Tokens, at: usize) -> Option<usize> {
        let column = tokens.name(at).filter(|_| *tokens.get(at + 1) == Token::Eq)?;
        let (operand, next) = Operand::parse(tokens, at + 2)?;

        let is_whole = next == tokens.len() || tokens.is(next, &["and"]) || tokens.is(next, &AFTER_WHERE);
        is_whole.then(|| self.0.push((column, operand)))?;
        Some(next)
    }

    /// Finds the conditions on the only table of a query, whose name ends before the token `at`.
    pub fn of_query(tokens: &Tokens, mut at: usize) -> Self {
        let mut found = Self::default();
        let mut alias = tokens.name(at - 1);
        if !tokens.is(at, &["where"]) {
            at += usize::from(tokens.is(at, &["as"]));
            alias = tokens.name(at);
            at += 1;
        }

        let outermost = tokens.outermost();
        let clause = outermost.iter().copied().skip_while(|it| *it < at).take_while(|it| !tokens.is(*it, &AFTER_WHERE));
        let clause = Vec::from_iter(clause);
        let is_conjunction = !clause.iter().any(|it| tokens.is(*it, &["or", "case", "union", "except", "intersect"]));
        if !tokens.is(at, &["where"]) || !outermost.contains(&at) || !is_conjunction {
            return found;
        }

        let mut is_in_range = false;
        for at in clause {
            is_in_range |= tokens.is(at, &["between"]);
            if tokens.is(at, &["where", "and"]) && !std::mem::take(&mut is_in_range) {
                let is_qualified = tokens.name(at + 1) == alias && *tokens.get(at + 2) == Token::Period;
                found.read(tokens, at + if is_qualified { 3 } else { 1 });
            }
        }
        found
    }

    /// Returns the only key whose rows can meet the conditions.
    pub fn key(&self, layout: &Layout, parameters: &[Parameter]) -> Option<Vec<Value>> {
        let value = |position: &usize| {
            let (_, operand) = self.0.iter().find(|(name, _)| position_of(name, &layout.columns) == Some(*position))?;
            operand.value(parameters)?.key(layout.columns[*position].data_type)
        };
        layout.key.iter().map(value).collect()
    }
}

fn position_of(name: &Name, columns: &[Column]) -> Option<usize> {
    name.find(columns.iter().map(|column| column.name.as_str()))
}

/// `SELECT columns FROM result [WHERE key = value] [ORDER BY order DESC] [LIMIT count]`.
#[derive(Debug)]
pub(super) struct Lookup {
    /// Each column with its alias. Empty for `*`.
    columns: Vec<(Name, Option<Name>)>,
    pub table: Vec<Name>,
    /// The place of the table's name.
    pub offset: usize,
    conditions: Equalities,
    descending: Option<Name>,
    limit: Option<Operand>,
}

/// A lookup in a particular result.
pub(super) struct Bound {
    /// The position of each of the answer's columns in a stored row.
    pub positions: Vec<usize>,
    /// `None` selects all rows.
    pub key: Option<Vec<Value>>,
    pub limit: u64,
}

impl Lookup {
    pub fn parse(tokens: &Tokens) -> Option<Self> {
        let (columns, at) = select_list(tokens)?;
        let (table, mut next) = tokens.path(at + 1);
        let offset = tokens.start(at + 1);

        let mut conditions = Equalities::default();
        while tokens.is(next, &[if conditions.0.is_empty() { "where" } else { "and" }]) {
            next = conditions.read(tokens, next + 1)?;
        }

        let mut descending = None;
        if tokens.is(next, &["order"]) && tokens.is(next + 1, &["by"]) && tokens.is(next + 3, &["desc"]) {
            descending = Some(tokens.name(next + 2)?);
            next += 4;
        }

        let mut limit = None;
        if tokens.is(next, &["limit"]) {
            let (operand, after) = Operand::parse(tokens, next + 1)?;
            limit = Some(operand);
            next = after;
        }

        let is_whole = next == tokens.len() && !table.is_empty();
        is_whole.then_some(Self { columns, table, offset, conditions, descending, limit })
    }

    /// Returns the columns of the answer, and their positions in a stored row.
    pub fn project(&self, layout: &Layout) -> Option<(Vec<Column>, Vec<usize>)> {
        if self.columns.is_empty() {
            let is_shown = |position: &usize| !layout.columns[*position].name.starts_with("squall.");
            let positions = Vec::from_iter((0..layout.columns.len()).filter(is_shown));
            return Some((positions.iter().map(|position| layout.columns[*position].clone()).collect(), positions));
        }

        let mut projected = (Vec::new(), Vec::new());
        for (name, alias) in &self.columns {
            let position = position_of(name, &layout.columns)?;
            let stored = &layout.columns[position];
            projected.0.push(Column::new(alias.as_ref().map_or(&stored.name, |alias| &alias.text), stored.data_type));
            projected.1.push(position);
        }
        Some(projected)
    }

    /// Returns the scan that answers the query, and the answer's columns.
    pub fn bind(&self, layout: &Layout, parameters: &[Parameter]) -> Option<(Vec<Column>, Bound)> {
        let (columns, positions) = self.project(layout)?;
        let key = self.conditions.key(layout, parameters);
        if self.conditions.0.len() != key.as_ref().map_or(0, Vec::len) {
            return None;
        }

        if let Some(name) = &self.descending {
            let is_alias = self.columns.iter().any(|(_, alias)| alias.as_ref().is_some_and(|it| it.text == name.text));
            let order = layout.order.filter(|order| position_of(name, &layout.columns) == Some(*order))?;

            // The engine has its own order for JSON and lists.
            let data_type = layout.columns[order].data_type;
            if is_alias || key.is_none() || data_type.base() == DataType::Json || data_type.item().is_some() {
                return None;
            }
        }

        let limit = match &self.limit {
            Some(limit) => limit.value(parameters)?.count().ok()?,
            None => None,
        };
        Some((columns, Bound { positions, key, limit: limit.unwrap_or(u64::MAX) }))
    }
}

/// A selected column, and its alias.
type Selected = (Name, Option<Name>);

/// Reads `SELECT` and a list of columns. Also returns the position of `FROM`.
fn select_list(tokens: &Tokens) -> Option<(Vec<Selected>, usize)> {
    if !tokens.is(0, &["select"]) {
        return None;
    }
    if *tokens.get(1) == Token::Mul {
        return tokens.is(2, &["from"]).then_some((Vec::new(), 2));
    }

    let mut columns = Vec::new();
    let mut at = 1;
    loop {
        let alias = if tokens.is(at + 1, &["as"]) { Some(tokens.name(at + 2)?) } else { None };
        let next = at + if alias.is_some() { 3 } else { 1 };
        columns.push((tokens.name(at)?, alias));

        if *tokens.get(next) != Token::Comma {
            return tokens.is(next, &["from"]).then_some((columns, next));
        }
        at = next + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout() -> Layout {
        let columns = [("road", DataType::Text), ("lane", DataType::Int), ("at", DataType::Timestamp)];
        let columns = columns.map(|(name, data_type)| Column::new(name, data_type)).into();
        Layout { format: 1, columns, key: vec![0, 1], order: Some(2), identity: vec![0, 1, 2] }
    }

    fn tokens(sql: &str) -> Tokens {
        Tokens(squall_pipeline::stored::tokens(sql).unwrap())
    }

    #[test]
    fn only_a_query_that_a_scan_answers_exactly_is_a_lookup() {
        let parameters = [Parameter { text: Some("2".to_owned()), data_type: None }];
        let bind = |rest: &str| {
            let lookup = Lookup::parse(&tokens(&format!("SELECT at AS t, ROAD FROM a.b {rest}")))?;
            lookup.bind(&layout(), &parameters).map(|(_, bound)| (bound.key, bound.limit))
        };

        let key = Some(vec![Value::from("A7"), Value::Int(2)]);
        assert_eq!(bind("WHERE lane = $1 AND road = 'A7' ORDER BY at DESC LIMIT $1"), Some((key, 2)));
        assert_eq!(bind("LIMIT 5"), Some((None, 5)));

        for rest in [
            "WHERE road = 'A7'",
            "WHERE road = 'A7' AND lane = 2.5",
            "WHERE road = 7 AND lane = 2",
            "WHERE road = 'A7' AND lane = 2 AND lane = 3",
            "WHERE road = 'A7' AND lane = 2 + 1",
            "WHERE road = 'A7' AND lane = 2 OR true",
            "WHERE road = 'A7' AND lane = 2 ORDER BY at",
            "WHERE road = 'A7' AND lane = 2 ORDER BY at DESC NULLS LAST",
            "ORDER BY at DESC",
            "LIMIT 1 OFFSET 1",
        ] {
            assert_eq!(bind(rest), None, "{rest}");
        }
    }

    #[test]
    fn a_key_limits_the_scan_only_if_every_row_must_have_it() {
        let has_key = |rest: &str| {
            let tokens = tokens(&format!("SELECT max(at) FROM b {rest}"));
            Equalities::of_query(&tokens, 7).key(&layout(), &[]).is_some()
        };

        assert!(has_key("WHERE at > now() AND road = 'A7' AND (true OR false) AND b.lane = 1 GROUP BY 1"));
        assert!(has_key("AS s WHERE s.road = 'A7' AND at BETWEEN 1 AND 2 AND lane = 1"));
        for rest in [
            "WHERE road = 'A7' AND lane = 1 OR true",
            "WHERE NOT road = 'A7' AND lane = 1",
            "WHERE road = 'A7' AND lane = 1 IS FALSE",
            "WHERE road = 'A7' AND true BETWEEN false AND lane = 1",
            "WHERE road = 'A7' AND (lane = 1 AND true) = false",
            "WHERE road = 'A7' AND other.lane = 1",
            "s (lane, road) WHERE road = 'A7' AND lane = 1",
            "WHERE road = 'A7' GROUP BY 1 HAVING true AND lane = 1",
        ] {
            assert!(!has_key(rest), "{rest}");
        }
    }
}
