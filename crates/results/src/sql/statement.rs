//! Splits a text into statements, and decides how each runs.

use squall_sql::sqlparser::tokenizer::Token;

use super::command::Command;
use super::lookup::Lookup;
use super::system::SystemQuery;
use super::tokens::Tokens;
use crate::error::{Error, Kind, Result};

/// The size limit of a text, and of a statement with the values of its parameters.
pub(super) const MAX_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) enum Form {
    /// The text has only comments.
    Empty,
    Command(Command),
    System(SystemQuery),
    /// A query, which is a lookup if that fits the result.
    Query(Option<Box<Lookup>>),
}

/// One statement. It does not depend on the results that exist.
#[derive(Debug)]
pub(crate) struct Statement {
    pub(super) text: String,
    /// The place of the statement in the text that it came from.
    pub start: usize,
    pub(super) tokens: Tokens,
    pub(super) form: Form,
}

pub(super) fn too_long() -> Error {
    let cause = format!("the statement is longer than {} KiB", MAX_BYTES >> 10);
    Error::new(Kind::TooLarge, cause, "split it into several")
}

impl Statement {
    /// Returns the statements of a text, or one empty statement if it has none.
    pub fn split(text: &str) -> Result<Vec<Self>> {
        if text.len() > MAX_BYTES {
            return Err(too_long());
        }
        let unclosed = || Error::new(Kind::InvalidQuery, "a quote or a comment is not closed", "close it");
        let tokens = squall_pipeline::stored::tokens(text).ok_or_else(unclosed)?;

        let mut statements = Vec::new();
        for part in tokens.split(|(token, _)| *token == Token::SemiColon) {
            let Some(((_, first), (_, last))) = part.first().zip(part.last()) else { continue };
            let start = first.start;
            let tokens = Tokens(
                part.iter().map(|(token, span)| (token.clone(), span.start - start..span.end - start)).collect(),
            );

            let form = form_of(&tokens).map_err(|error| error.at(start))?;
            statements.push(Self { text: text[start..last.end].to_owned(), start, tokens, form });
        }

        if statements.is_empty() {
            statements.push(Self { text: String::new(), start: 0, tokens: Tokens::default(), form: Form::Empty });
        }
        Ok(statements)
    }

    pub fn single(text: &str) -> Result<Self> {
        let [statement] = <[Self; 1]>::try_from(Self::split(text)?)
            .map_err(|_| Error::new(Kind::InvalidQuery, "only one statement can run at a time", "remove the others"))?;
        Ok(statement)
    }

    /// Returns the number of parameters.
    pub fn parameters(&self) -> usize {
        (0..self.tokens.len()).filter_map(|at| self.tokens.parameter(at)).max().map_or(0, |index| index + 1)
    }

    pub fn command(&self) -> Option<&Command> {
        let Form::Command(command) = &self.form else { return None };
        Some(command)
    }

    /// Estimates the memory that it takes.
    pub fn memory(&self) -> usize {
        size_of::<Self>() + 3 * self.text.len() + size_of_val(self.tokens.0.as_slice())
    }
}

fn form_of(tokens: &Tokens) -> Result<Form> {
    if !tokens.is(0, &["select", "with", "values", "from"]) && *tokens.get(0) != Token::LParen {
        return Command::parse(tokens).map(Form::Command);
    }

    Ok(match SystemQuery::recognise(tokens) {
        Some(query) => Form::System(query),
        None => Form::Query(Lookup::parse(tokens).map(Box::new)),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn every_token_is_inside_its_statement(
            text in r#"(SELECT |FROM |WHERE |AND |SET |SHOW |DEALLOCATE |LIMIT |pg_catalog|a|\$1|\$0|é|[=*.,;()'"\-1 ]){0,12}"#,
        ) {
            for statement in Statement::split(&text).unwrap_or_default() {
                prop_assert!(text[statement.start..].starts_with(&statement.text));
                prop_assert!(statement.tokens.0.iter().all(|(_, span)| statement.text.get(span.clone()).is_some()));
            }
        }
    }
}
