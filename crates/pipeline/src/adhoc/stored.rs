//! Prepares queries over rows that the caller supplies. Such a query can name nothing else: no file, URL or pipe.

use std::collections::BTreeSet;
use std::io::Read;

use squall::Column;
use squall_sql::sqlparser::tokenizer::Token;

use super::input::Input;
use super::query::{AdHocQuery, Inference, Sources, invalid};
use super::statement::Statement;
use super::tokens::Tokens;
use crate::codes;
use crate::problem::{InvalidFile, Span};

/// A table that a query can read.
pub struct SuppliedTable {
    /// Its name in the query, which is a valid name of a component.
    pub name: String,
    /// Its columns.
    pub columns: Vec<Column>,
    /// Its rows, as lines of JSON. The key of a value is `c` and the column's position.
    pub lines: Box<dyn Read + Send>,
}

/// The names in a query.
pub struct Names {
    /// The start of each name or path that stands in the place of a table.
    pub tables: Vec<usize>,
    /// The names that `WITH` defines, in lower case.
    pub defined: Vec<String>,
}

/// Returns the tokens of a text other than white space and comments, or `None` if a quote or a comment is not closed.
pub fn tokens(text: &str) -> Option<Vec<(Token, Span)>> {
    Tokens::new(text).map(|tokens| tokens.0)
}

/// Finds the names in a query, which need not be valid.
pub fn names(sql: &str) -> Names {
    let statement = Statement::new(sql);
    Names { tables: statement.mentions.iter().map(|mention| mention.span.start).collect(), defined: statement.defined }
}

/// Checks a query. Also returns the columns that it reads from each table. Any error in a row ends its run.
///
/// # Errors
/// Fails if the query is invalid, or names anything but the `tables`.
pub fn prepare(sql: &str, tables: Vec<SuppliedTable>) -> Result<(AdHocQuery, Vec<BTreeSet<usize>>), InvalidFile> {
    let named = squall_sql::inputs(sql).map_err(|error| {
        let span = error.byte_range(sql);
        invalid(sql, codes::INVALID_SQL, span.as_ref(), error.message, error.help.as_deref().unwrap_or_default())
    })?;
    for (name, span) in &named {
        if tables.iter().all(|table| !table.name.eq_ignore_ascii_case(name)) {
            let message = format!("unknown result `{name}`");
            return Err(invalid(sql, codes::INVALID_SQL, span.as_ref(), message, "name it as PIPELINE.RESULT"));
        }
    }

    let statement = Statement::new(sql);
    let mut sources = Sources { fails_on_errors: true, ..Sources::default() };
    sources.taken.extend(statement.defined.iter().cloned());
    for table in tables {
        sources.taken.insert(table.name.to_ascii_lowercase());
        sources.inputs.push(Input::supplied(table.name, &table.columns, table.lines));
    }
    if named.is_empty() {
        let id = sources.free_name("nothing");
        sources.inputs.push(Input::nothing(id));
    }

    let mut query = AdHocQuery::new(statement, sources, Inference::First, &|| false)?;
    query.skip_partial_results();
    let used = query.used_columns();
    Ok((query, used))
}
