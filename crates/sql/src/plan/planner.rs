//! The planner's state, and the planning of `UNION ALL`.

use std::collections::{BTreeMap, BTreeSet};

use sqlparser::ast;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan, Tokenizer};
use squall_types::{Column, DataType};

use super::relation::Time;
use super::{Catalog, Item, Operator, Query, Stage, StageInput, Step, StreamSchema, Transform};
use crate::SqlError;

/// The most stages in a query. Each one is a bolt.
const MAX_STAGES: usize = 100;

pub(super) fn error(message: impl Into<String>, span: Span) -> SqlError {
    SqlError::new(message, span)
}

/// A stage whose output columns are not known yet.
pub(super) struct Flow {
    pub role: &'static str,
    pub inputs: Vec<StageInput>,
    pub keys: usize,
    pub operator: Operator,
    pub layout: String,
    /// The names of the columns that the steps start with.
    pub columns: Vec<String>,
    pub steps: Vec<Step>,
}

impl Flow {
    pub fn stateless(role: &'static str, inputs: Vec<StageInput>, columns: Vec<String>) -> Self {
        Self { role, inputs, keys: 0, operator: Operator::Map, layout: String::new(), columns, steps: Vec::new() }
    }
}

/// A result column of one `SELECT`.
#[derive(Clone)]
pub(super) struct Output {
    pub column: Column,
    pub time: Time,
    /// Whether it is the literal `NULL`, which fits any type in a union.
    pub untyped: bool,
    pub span: Span,
}

/// A planned `SELECT` or union.
pub(super) struct Branch {
    pub stage: usize,
    pub outputs: Vec<Output>,
    pub update_key: Option<Vec<usize>>,
    pub span: Span,
}

/// Collects stages and errors. A method that returns `None` has recorded at least one error.
pub(super) struct Planner<'a> {
    pub catalog: &'a Catalog,
    pub streams: BTreeMap<String, BTreeSet<usize>>,
    pub tables: BTreeSet<String>,
    tokens: Vec<TokenWithSpan>,
    stages: Vec<Stage>,
    errors: Vec<SqlError>,
}

impl<'a> Planner<'a> {
    pub fn new(sql: &str, catalog: &'a Catalog) -> Self {
        let tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location().unwrap_or_default();
        let (streams, tables) = Default::default();
        Self { catalog, streams, tables, tokens, stages: Vec::new(), errors: Vec::new() }
    }

    /// Records an error and returns `None`.
    pub fn fail<T>(&mut self, error: SqlError) -> Option<T> {
        self.report(error);
        None
    }

    pub fn report(&mut self, error: SqlError) {
        if !self.errors.iter().any(|known| (&known.message, known.span) == (&error.message, error.span)) {
            self.errors.push(error);
        }
    }

    pub fn check<T>(&mut self, result: Result<T, SqlError>) -> Option<T> {
        result.map_err(|error| self.report(error)).ok()
    }

    fn keywords(&self, word: &str) -> impl DoubleEndedIterator<Item = Span> {
        let is_word = move |token: &&TokenWithSpan| match &token.token {
            Token::Word(found) => found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word),
            _ => false,
        };
        self.tokens.iter().filter(is_word).map(|token| token.span)
    }

    /// Extends a clause's span back to its keyword. The parser's spans leave keywords out, and some are empty.
    pub fn with_keyword(&self, word: &str, clause: Span) -> Span {
        let keyword = self.keywords(word).rfind(|span| clause == Span::empty() || span.start <= clause.start);
        keyword.map_or(clause, |keyword| keyword.union(&clause))
    }

    /// Returns the span of the first `word` from the start of `from`, or `from` if there is none.
    pub fn next_keyword(&self, word: &str, from: Span) -> Span {
        self.keywords(word).find(|span| span.start >= from.start).unwrap_or(from)
    }

    /// Completes a stage and returns its position.
    pub fn add_stage(&mut self, flow: Flow, items: Vec<Item>, fields: Vec<String>) -> usize {
        let Flow { role, inputs, keys, operator, layout, columns, steps } = flow;
        let transform = Transform { input: columns, steps, items };
        self.stages.push(Stage { role, inputs, keys, operator, transform, fields, layout });
        self.stages.len() - 1
    }

    /// Plans a whole query.
    pub fn query(&mut self, query: &ast::Query) -> Option<Branch> {
        let selects = self.selects(query);
        let branches: Vec<_> = selects.iter().map(|select| self.select(select.as_ref()?)).collect();
        let mut branches = branches.into_iter().collect::<Option<Vec<_>>>()?;
        if branches.len() == 1 { branches.pop() } else { self.union(&branches) }
    }

    fn union(&mut self, branches: &[Branch]) -> Option<Branch> {
        let first = branches.first()?;
        let mut outputs = first.outputs.clone();
        for branch in branches {
            if branch.update_key.is_some() {
                let message = "UNION ALL cannot read the updates of a GROUP BY without a window";
                self.report(error(message, branch.span).help("add a window, or send each query to its own sink"));
            }
            if branch.outputs.len() != outputs.len() {
                let (found, expected) = (branch.outputs.len(), outputs.len());
                let message = format!("this SELECT has {found} column(s), but the first in the UNION has {expected}");
                self.report(error(message, branch.span));
                continue;
            }
            for (output, other) in outputs.iter_mut().zip(&branch.outputs) {
                let result = unify(output, other);
                self.check(result);
            }
        }
        for branch in branches {
            let items = &mut self.stages[branch.stage].transform.items;
            for ((item, own), output) in items.iter_mut().zip(&branch.outputs).zip(&outputs) {
                if (own.column.data_type, output.column.data_type) == (DataType::Int, DataType::Float) {
                    *item = Item::Float(Box::new(item.clone()));
                }
            }
        }
        let names: Vec<_> = outputs.iter().map(|output| output.column.name.clone()).collect();
        for branch in branches.iter().filter(|branch| branch.outputs.len() == names.len()) {
            self.stages[branch.stage].fields.clone_from(&names);
        }
        let inputs = branches.iter().map(|branch| StageInput::Stage(branch.stage)).collect();
        let items = (0..names.len()).map(Item::Column).collect();
        let stage = self.add_stage(Flow::stateless("union", inputs, names.clone()), items, names);
        Some(Branch { stage, outputs, update_key: None, span: first.span })
    }

    /// Checks that the result columns can be the fields of a stream.
    fn check_names(&mut self, outputs: &[Output]) {
        let mut seen = BTreeSet::new();
        for Output { column: Column { name, .. }, span, .. } in outputs {
            let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
            if !(1..=128).contains(&name.len()) || name.starts_with(['-', '.']) || !name.bytes().all(allowed) {
                let help = "use AS with 1 to 128 ASCII letters, digits and underscores";
                self.report(error(format!("{name:?} is not a valid column name"), *span).help(help));
            } else if !seen.insert(name) {
                self.report(
                    error(format!("the result has two columns named {name:?}"), *span).help("rename one with AS"),
                );
            }
        }
    }

    pub fn into_query(mut self, branch: Option<Branch>) -> Result<Query, Vec<SqlError>> {
        if let Some(branch) = &branch {
            self.check_names(&branch.outputs);
            if self.stages.len() > MAX_STAGES {
                let message = format!("the query needs {} bolts, but the limit is {MAX_STAGES}", self.stages.len());
                self.report(error(message, branch.span).help("split it into several queries"));
            }
        }
        let Some(Branch { outputs, update_key, .. }) = branch.filter(|_| self.errors.is_empty()) else {
            self.errors.sort_by_key(|error| error.span.map(|span| span.start));
            return Err(self.errors);
        };
        // A join stores whole rows, in which a source may have left the unused columns null.
        for stage in self.stages.iter_mut().filter(|stage| matches!(stage.operator, Operator::Join(_))) {
            stage.layout += &format!(" using {:?}", self.streams.values().collect::<Vec<_>>());
        }
        let output = StreamSchema {
            event_time: outputs.iter().position(|output| output.time.is_event_time()),
            window: outputs.iter().enumerate().filter_map(|(at, output)| Some((at, output.time.window?))).collect(),
            columns: outputs.into_iter().map(|output| output.column).collect(),
            arrival_time: None,
            update_key,
        };
        Ok(Query { stages: self.stages, output, streams: self.streams, tables: self.tables })
    }
}

/// Widens a union's column so that it can also hold `other`.
fn unify(output: &mut Output, other: &Output) -> Result<(), SqlError> {
    output.time = Time {
        event: output.time.is_event_time() && other.time.is_event_time(),
        window: output.time.window.filter(|offset| other.time.window == Some(*offset)),
    };
    match (output.column.data_type, other.column.data_type) {
        _ if other.untyped => {}
        (_, found) if output.untyped => (output.column.data_type, output.untyped) = (found, false),
        (DataType::Int, DataType::Float) | (DataType::Float, DataType::Int) => {
            output.column.data_type = DataType::Float;
        }
        (expected, found) if expected == found => {}
        (expected, found) => {
            let message = format!("UNION ALL cannot combine {expected} and {found} in column {:?}", output.column.name);
            return Err(error(message, other.span).help("cast one of them"));
        }
    }
    Ok(())
}
