//! Resolves the names of tables, and the functions that describe a session.

use std::sync::Arc;
use std::time::Duration;

use squall_sql::sqlparser::tokenizer::Token;
use squall_types::{Column, DataType, Value};

use super::context::Context;
use super::system::{self, Rows};
use super::tokens::{Name, Tokens};
use crate::error::{Error, Kind, Result, suggest};
use crate::table::Table;

const VERSION: &str = concat!("PostgreSQL 14.0 (Squall ", env!("CARGO_PKG_VERSION"), ")");

/// A table that a query names.
pub(super) enum Source {
    Result(Arc<Table>),
    Information(Rows),
}

impl Source {
    pub fn columns(&self) -> &[Column] {
        match self {
            Self::Result(table) => &table.layout.columns,
            Self::Information((columns, _)) => columns,
        }
    }
}

/// A call of a function that describes the session.
pub(super) struct Call {
    pub column: Column,
    pub value: Value,
    /// The position of the token after it.
    pub next: usize,
}

fn no_catalog(name: &str) -> Error {
    let next_step = "use psql's \\d, or read information_schema.tables and information_schema.columns";
    Error::new(
        Kind::Unsupported,
        format!("PostgreSQL's catalog is not available, so `{name}` cannot be read"),
        next_step,
    )
}

impl Context {
    pub async fn source(&mut self, path: &[Name]) -> Result<Source> {
        self.shared.catalog.listed().await?;

        let (pipeline, name) = match path {
            [.., schema, name] if schema.text == "information_schema" => {
                return system::information(self, &name.text)
                    .map(Source::Information)
                    .ok_or_else(|| no_catalog(&name.text));
            }
            [.., schema, name] if schema.text == "pg_catalog" => return Err(no_catalog(&name.text)),
            [schema, name] | [_, schema, name] => (self.pipeline(schema), name),
            [name] => (self.pipeline_of(name)?, name),
            _ => return Err(Error::new(Kind::InvalidQuery, "a name has too many parts", "write PIPELINE.RESULT")),
        };

        let view = self.view(&pipeline).await?;
        let found = view.table(&name.text, &self.scope).or_else(|error| {
            let names = view.names(&self.scope);
            view.table(names[name.find(names.iter().copied()).ok_or(error)?], &self.scope)
        });
        found.map(Source::Result)
    }

    /// Returns the name of the pipeline that a schema refers to, which may not exist.
    fn pipeline(&self, schema: &Name) -> String {
        let catalog = &self.shared.catalog;
        if schema.is_quoted || catalog.watch(&schema.text, &self.scope).is_ok() {
            return schema.text.clone();
        }

        let views = catalog.views(&self.scope);
        let found = schema.find(views.iter().map(|view| view.pipeline.as_str()));
        found.map_or(&schema.text, |position| &views[position].pipeline).clone()
    }

    /// Returns the first pipeline of the search path that has a result, or else the only one of all.
    fn pipeline_of(&self, name: &Name) -> Result<String> {
        let views = self.shared.catalog.views(&self.scope);
        let owners = views.iter().filter(|view| name.find(view.names(&self.scope).into_iter()).is_some());
        let owners = Vec::from_iter(owners.map(|view| view.pipeline.as_str()));
        if let Some(first) = self.search_path().into_iter().find(|pipeline| owners.contains(&pipeline.as_str())) {
            return Ok(first);
        }

        let name = &name.text;
        match owners.as_slice() {
            [only] => Ok((*only).to_owned()),
            [] if name.starts_with("pg_") => Err(no_catalog(name)),
            [] => {
                let known = views
                    .iter()
                    .flat_map(|view| view.names(&self.scope).into_iter().map(|it| format!("{}.{it}", view.pipeline)));
                let known = Vec::from_iter(known);
                let if_none = "apply a pipeline that has a [result.NAME] section";
                let next_step = suggest(name, known.iter().map(String::as_str), if_none);
                let quotes = if known.iter().any(|it| it.contains('-')) {
                    "; write a name with a hyphen in double quotes"
                } else {
                    ""
                };
                Err(Error::new(Kind::Unknown, format!("unknown result `{name}`"), next_step + quotes))
            }
            several => {
                let cause = format!("the pipelines {} all have a result `{name}`", several.join(", "));
                Err(Error::new(Kind::InvalidQuery, cause, format!("write PIPELINE.{name}")))
            }
        }
    }

    /// Evaluates the function whose name is the token `at`, if it describes the session.
    pub async fn call(&mut self, tokens: &Tokens, at: usize) -> Result<Option<Call>> {
        let Some(Name { text: name, is_quoted: false }) = tokens.name(at) else { return Ok(None) };
        let has_parentheses = *tokens.get(at + 1) == Token::LParen;
        let argument = tokens.string(at + 2).filter(|_| has_parentheses);

        let next = if has_parentheses { at + 3 + usize::from(argument.is_some()) } else { at + 1 };
        let is_name =
            *tokens.get(at.wrapping_sub(1)) == Token::Period && !tokens.is(at.wrapping_sub(2), &["pg_catalog"]);
        if is_name
            || tokens.is(at.wrapping_sub(1), &["as"])
            || has_parentheses && *tokens.get(next - 1) != Token::RParen
        {
            return Ok(None);
        }

        let text = |text: &str| (DataType::Text, Value::from(text));
        let (data_type, value) = match (name.as_str(), has_parentheses, argument) {
            ("now" | "statement_timestamp" | "transaction_timestamp", true, None)
            | ("current_timestamp" | "localtimestamp", _, None) => (DataType::Timestamp, Value::Timestamp(self.now())),
            ("current_date", false, _) => {
                (DataType::Date, Value::Timestamp(self.now().truncate(Duration::from_hours(24))))
            }
            ("version", true, None) => text(VERSION),
            ("current_database", true, None) | ("current_catalog", false, _) => text(&self.database),
            ("current_schema", _, None) => text(self.search_path().first().map_or("", String::as_str)),
            ("current_user" | "session_user", false, _) => text(&self.user),
            ("current_setting", true, Some(setting)) => text(&self.setting(setting)?),
            ("squall_position", true, Some(pipeline)) => text(&self.view(pipeline).await?.freshness().position),
            _ => return Ok(None),
        };
        Ok(Some(Call { column: Column::new(name, data_type), value, next }))
    }
}
