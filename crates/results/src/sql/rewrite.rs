//! Turns a client's query into one that the engine can plan.
//!
//! It replaces the names of results, the parameters and the session's functions. All other text stays as it is.

use std::ops::Range;

use squall_pipeline::stored;
use squall_sql::sqlparser::tokenizer::Token;
use squall_types::{DataType, Value};

use super::context::Context;
use super::lookup::Equalities;
use super::names::{Call, Source};
use super::parameter::{Parameter, missing};
use super::statement::{MAX_BYTES, Statement, too_long};
use super::tokens::{Name, Tokens};
use crate::error::{Error, Kind, Result};

const MAX_TABLES: usize = 32;
/// The longest name that the engine accepts, less room for a number.
const MAX_NAME_BYTES: usize = 60;

/// A table of a rewritten query.
pub(super) struct Input {
    /// The name that the engine knows it by.
    pub name: String,
    path: Vec<Name>,
    pub source: Source,
    /// The only key that the query reads.
    pub key: Option<Vec<Value>>,
}

#[derive(Default)]
pub(super) struct Rewritten {
    pub sql: String,
    pub inputs: Vec<Input>,
    /// The start of each part here, and its place in the statement.
    parts: Vec<(usize, Range<usize>)>,
    /// The end of the last part in the statement.
    copied: usize,
}

impl Rewritten {
    pub async fn new(context: &mut Context, statement: &Statement, parameters: &[Parameter]) -> Result<Self> {
        let tokens = &statement.tokens;
        let mut rewritten = Self::default();
        let mentions = rewritten.resolve(context, statement, parameters).await?;

        let outermost = tokens.outermost();
        let select_end = outermost.iter().copied().find(|at| tokens.is(*at, &["from"])).unwrap_or(tokens.len());
        let mut at = 0;
        while at < tokens.len() {
            let (path, next) = tokens.path(at);
            let owner = rewritten.inputs.iter().find(|input| path.len() > 2 && path[..2] == input.path[..]);

            let (text, next) = if let Some((_, input)) = mentions.iter().find(|(start, _)| *start == at) {
                (format!("\"{}\"", rewritten.inputs[*input].name), next)
            } else if let Some(input) = owner {
                (format!("\"{}\"", input.name), at + 3)
            } else if tokens.is(at, &["pg_catalog"]) && path.len() > 1 {
                (String::new(), at + 2)
            } else if let Some(index) = tokens.parameter(at) {
                let parameter = parameters.get(index).ok_or_else(|| missing(index).at(tokens.start(at)))?;
                (parameter_sql(tokens, at, parameter, &rewritten.inputs)?, at + 1)
            } else if let Some(call) = context.call(tokens, at).await? {
                let is_listed = at < select_end && outermost.binary_search(&at).is_ok();
                (call_sql(tokens, at, &call, is_listed)?, call.next)
            } else {
                at += 1;
                continue;
            };

            rewritten.replace(statement, tokens.start(at)..tokens.0[next - 1].1.end, &text)?;
            at = next;
        }

        rewritten.replace(statement, statement.text.len()..statement.text.len(), "")?;
        Ok(rewritten)
    }

    /// Finds the inputs. Returns the first token of each mention, with the index of its input.
    async fn resolve(
        &mut self,
        context: &mut Context,
        statement: &Statement,
        parameters: &[Parameter],
    ) -> Result<Vec<(usize, usize)>> {
        let tokens = &statement.tokens;
        let names = stored::names(&statement.text);
        let is_defined = |name: &str| names.defined.iter().any(|defined| defined.eq_ignore_ascii_case(name));

        let mut mentions = Vec::new();
        for at in (0..tokens.len()).filter(|at| names.tables.binary_search(&tokens.start(*at)).is_ok()) {
            let (path, next) = tokens.path(at);
            let Some(last) = path.last() else {
                let error =
                    Error::new(Kind::Unsupported, "a query here can read only results", "name one as PIPELINE.RESULT");
                return Err(error.at(tokens.start(at)));
            };
            if path.len() == 1 && is_defined(&last.text) || *tokens.get(next) == Token::LParen {
                continue;
            }

            let known = self.inputs.iter().position(|input| input.path == path);
            mentions.push((at, known.unwrap_or(self.inputs.len())));
            if known.is_some() {
                continue;
            }
            if self.inputs.len() == MAX_TABLES {
                return Err(Error::new(
                    Kind::TooLarge,
                    format!("a query reads at most {MAX_TABLES} results"),
                    "split it",
                ));
            }

            let source = context.source(&path).await.map_err(|error| error.at(tokens.start(at)))?;
            let key = match &source {
                Source::Result(table) if names.tables.len() == 1 => {
                    Equalities::of_query(tokens, next).key(&table.layout, parameters)
                }
                _ => None,
            };

            // The result's own name lets the query qualify its columns.
            let stem = &last.text[..last.text.floor_char_boundary(MAX_NAME_BYTES)];
            let is_taken =
                |name: &String| is_defined(name) || self.inputs.iter().any(|it| it.name.eq_ignore_ascii_case(name));
            let mut candidates = [last.text.clone()].into_iter().chain((2..).map(|number| format!("{stem}_{number}")));
            let name = candidates.find(|name| !is_taken(name)).unwrap_or_default();
            self.inputs.push(Input { name, path, source, key });
        }
        Ok(mentions)
    }

    /// Copies the statement up to `span`, and writes `text` in place of that.
    fn replace(&mut self, statement: &Statement, span: Range<usize>, text: &str) -> Result<()> {
        self.parts.push((self.sql.len(), self.copied..span.start));
        self.sql += &statement.text[self.copied..span.start];

        // The spaces keep the text from forming one token with a neighbour.
        self.parts.push((self.sql.len(), span.start..span.start));
        self.sql += &format!(" {text} ");
        self.copied = span.end;

        if self.sql.len() > MAX_BYTES { Err(too_long()) } else { Ok(()) }
    }

    /// Returns the place in the statement of a byte of the rewritten query.
    pub fn origin(&self, offset: usize) -> Option<usize> {
        let (start, span) = self.parts.iter().rfind(|(start, _)| *start <= offset)?;
        Some(span.end.min(span.start + offset - start))
    }
}

fn is_count(tokens: &Tokens, at: usize) -> bool {
    tokens.is(at.wrapping_sub(1), &["limit", "offset"]) || tokens.is(at.wrapping_sub(2), &["fetch"])
}

fn is_array(tokens: &Tokens, at: usize) -> bool {
    tokens.is(at.wrapping_sub(2), &["any", "all"])
        && *tokens.get(at - 1) == Token::LParen
        && *tokens.get(at + 1) == Token::RParen
}

fn parameter_sql(tokens: &Tokens, at: usize, parameter: &Parameter, inputs: &[Input]) -> Result<String> {
    if is_count(tokens, at) {
        let none = if tokens.is(at - 1, &["offset"]) { 0 } else { i32::MAX as u64 };
        return Ok(parameter.count()?.unwrap_or(none).to_string());
    }
    if !is_array(tokens, at) {
        return parameter.sql();
    }

    // Unlike a single string, the items of an array do not take their type from the context.
    let data_type = parameter.data_type.or_else(|| guess_type(tokens, tokens.parameter(at)?, inputs));
    Parameter { text: parameter.text.clone(), data_type }.array()
}

/// `is_listed` says that the call is in the outermost select list, where it may be a whole column.
fn call_sql(tokens: &Tokens, at: usize, call: &Call, is_listed: bool) -> Result<String> {
    let mut text = Vec::new();
    squall_formats::write_text(&call.value, call.column.data_type, &mut text);
    let value =
        Parameter { text: Some(String::from_utf8_lossy(&text).into_owned()), data_type: Some(call.column.data_type) };

    let starts_item = tokens.is(at.wrapping_sub(1), &["select"]) || *tokens.get(at.wrapping_sub(1)) == Token::Comma;
    let ends_item = matches!(tokens.get(call.next), Token::Comma | Token::EOF) || tokens.is(call.next, &["from"]);
    let alias =
        if is_listed && starts_item && ends_item { format!(" AS \"{}\"", call.column.name) } else { String::new() };
    Ok(value.sql()? + &alias)
}

/// Guesses the type of a parameter from the tokens before it, for a client that asks.
pub(super) fn guess_type(tokens: &Tokens, index: usize, inputs: &[Input]) -> Option<DataType> {
    let of_column = |at: usize| {
        let name = tokens.name(at)?;
        let columns = Vec::from_iter(inputs.iter().flat_map(|input| input.source.columns()));
        let data_type = columns[name.find(columns.iter().map(|column| column.name.as_str()))?].data_type;
        Some(if data_type.is_decimal() { DataType::Numeric } else { data_type })
    };

    (0..tokens.len()).filter(|at| tokens.parameter(*at) == Some(index)).find_map(|at| {
        match tokens.get(at.checked_sub(1)?) {
            _ if is_count(tokens, at) => Some(DataType::Int),
            _ if is_array(tokens, at) => DataType::list_of(of_column(at.checked_sub(4)?)?),
            Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq => of_column(at.checked_sub(2)?),
            _ if tokens.is(at - 1, &["between"]) => of_column(at.checked_sub(2)?),
            _ if tokens.is(at.wrapping_sub(3), &["between"]) => of_column(at.checked_sub(4)?),
            _ => None,
        }
    })
}
