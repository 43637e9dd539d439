//! Runs the statements and commands that work in the shell, in scripts and as arguments.

use std::io::{self, ErrorKind};

use squall::{Column, DataType};
use squall_formats::{EncodeOptions, Encoder, Format};
use squall_pipeline::{Session, split_statements};

use super::cluster;
use super::execute::Executor;
use super::printer::{Style, Target};
use crate::client::Settings;
use crate::error::{CliError, PipelineError};
use crate::file::{PartialFile, sync_name};
use crate::output::{Table, write, write_exact};

const HELP: &str = "\
End a statement with a semicolon. Tab completes names, Ctrl-R searches the history, and Ctrl-C stops a query.

SHOW TABLES, .tables             list the sources, tables, bolts, views and files
SHOW VIEWS                       list only the views
DESCRIBE NAME, .describe NAME    list the columns of one of them, or of a query; write a path in single quotes
EXPLAIN QUERY                    print the plan of a query
CREATE VIEW NAME AS QUERY        name a query, until DROP VIEW NAME or the end of the session
COPY (QUERY) TO 'FILE'           write a result as CSV or JSON
.functions                       list the functions
.save FILE                       write the last query as a pipeline file
.quit                            leave, as Ctrl-D does
";
const NO_TABLES: &str = "no data files in this folder; name others by their paths";

/// Returns the first word in lower case, and the rest. Comments before the word are skipped.
fn first_word(statement: &str) -> (String, &str) {
    let text = match split_statements(statement) {
        (earlier, Some(text)) if earlier.is_empty() => text.trim(),
        _ => statement.trim(),
    };
    let end = text.find(|c: char| !c.is_alphanumeric() && !matches!(c, '.' | '_')).unwrap_or(text.len());
    (text[..end].to_lowercase(), text[end..].trim_start())
}

/// Returns `true` if the text starts like a query.
pub(super) fn is_query(text: &str) -> bool {
    let (word, rest) = first_word(text);
    matches!(word.as_str(), "select" | "with" | "values" | "from") || (word.is_empty() && rest.starts_with('('))
}

/// Runs a statement or a command. Returns `false` if it was stopped.
pub(super) fn run(executor: &Executor<'_>, statement: &str) -> Result<bool, CliError> {
    let session = executor.session;
    let refuse = |cause: String| Err(PipelineError::Command(cause).into());
    let (command, argument) = first_word(statement);
    let style = if command.starts_with('.') { Style::Table { is_wide: true } } else { executor.style };
    if let Some(settings) = executor.cluster.as_ref().filter(|_| !matches!(command.as_str(), ".help" | ".functions")) {
        return run_on_cluster(settings, statement, style);
    }

    let printed = match command.as_str() {
        ".help" => HELP.to_owned(),
        ".functions" => session.functions().join("\n") + "\n",
        "show" if is_only(argument, "views") => {
            let views = session.inputs().into_iter().filter(|input| input.kind == "view");
            return list(["NAME", "KIND"], views.map(|view| [view.sql, view.kind.to_owned()]), "no views", style);
        }
        "show" if !is_only(argument, "tables") => {
            return refuse("only SHOW TABLES and SHOW VIEWS are supported".to_owned());
        }
        ".tables" | "show" => {
            let rows = session.inputs().into_iter().map(|input| [input.sql, input.kind.to_owned()]);
            return list(["NAME", "KIND"], rows, NO_TABLES, style);
        }
        ".describe" | "describe" | "desc" if argument.is_empty() => {
            return refuse("DESCRIBE takes a name, a quoted path or a query".to_owned());
        }
        ".describe" | "describe" | "desc" => {
            let rows = describe(executor, argument)?.into_iter().map(|it| [it.name, it.data_type.to_string()]);
            return list(["COLUMN", "TYPE"], rows, "no columns", style);
        }
        "explain" if !is_query(explained(argument)) => {
            return refuse("EXPLAIN takes a query, and no options".to_owned());
        }
        "explain" => match executor.prepare(explained(argument))?.explain()? {
            plan if style == Style::Json => format!("{}\n", serde_json::json!({ "plan": plan })),
            plan => plan,
        },
        "create" | "drop" => return executor.infer(|is_stopped| session.define(statement, is_stopped)).map(|()| true),
        "copy" => return copy(executor, statement),
        _ if command.starts_with('.') => return refuse(format!("the command {command:?} is not available here")),
        _ => return executor.execute(statement, None),
    };
    write(&printed).map(|()| true)
}

fn run_on_cluster(settings: &Settings, statement: &str, style: Style) -> Result<bool, CliError> {
    let (command, argument) = first_word(statement);
    if command == ".tables" || command == "show" && (is_only(argument, "tables") || is_only(argument, "views")) {
        let rows =
            cluster::list(settings)?.into_iter().map(|it| [format!("{}.{}", it.pipeline, it.name), it.key.join(", ")]);
        return list(["NAME", "KEY"], rows, "no pipeline has results", style);
    }
    if !matches!(command.as_str(), ".describe" | "describe" | "desc") {
        return cluster::execute(settings, statement, style);
    }

    let Some((columns, _)) = cluster::query(settings, &format!("SELECT * FROM {argument} LIMIT 0"))? else {
        return Ok(false);
    };
    list(["COLUMN", "TYPE"], columns.into_iter().map(|it| [it.name, it.data_type.to_string()]), "no columns", style)
}

/// Returns the argument of `EXPLAIN` without Flink's `PLAN FOR`.
fn explained(argument: &str) -> &str {
    let (first, rest) = first_word(argument);
    let (second, query) = first_word(rest);
    if first == "plan" && second == "for" { query } else { argument }
}

fn is_only(text: &str, keyword: &str) -> bool {
    let (word, rest) = first_word(text);
    word == keyword && split_statements(rest).1.is_none()
}

fn describe(executor: &Executor<'_>, argument: &str) -> Result<Vec<Column>, CliError> {
    if is_query(argument) {
        return Ok(executor.prepare(argument)?.columns().to_vec());
    }

    let (word, rest) = first_word(argument);
    let sql = format!("SELECT * FROM {}", if word == "table" && !rest.is_empty() { rest } else { argument });
    // A pipeline's source has columns even if a query may not read it.
    match executor.session.inputs_of(&sql).pop().filter(|input| input.kind != "file") {
        Some(input) => Ok(input.columns),
        None => {
            let query = executor.prepare(&sql)?;
            executor.print_notes(&query);
            Ok(query.columns().to_vec())
        }
    }
}

fn list(
    headings: [&str; 2],
    rows: impl Iterator<Item = [String; 2]>,
    empty: &str,
    style: Style,
) -> Result<bool, CliError> {
    if matches!(style, Style::Table { .. }) {
        let mut table = Table::new(headings);
        rows.for_each(|row| table.row(row));
        return write(&table.text(empty)).map(|()| true);
    }

    let mut options = EncodeOptions::new(if style == Style::Json { Format::Json } else { Format::Csv });
    options.escape_formulas = style == Style::Csv { escape_formulas: true };
    let columns = headings.map(|heading| Column::new(heading.to_lowercase(), DataType::Text));
    let encoder = Encoder::new(&options, &columns).expect("JSON and CSV can hold text");

    let mut bytes = encoder.header().map_or_default(|line| [line, vec![b'\n']].concat());
    for row in rows {
        encoder.line(&row.map(Into::into), &mut bytes).expect("the row has a value for each column");
    }
    write_exact(&bytes)
}

/// Writes a result to a new file, which appears only if the query succeeds.
fn copy(executor: &Executor<'_>, statement: &str) -> Result<bool, CliError> {
    let (sql, path, mut options) = Session::parse_copy(statement)?;
    options.escape_formulas = executor.args.escape_formulas && options.format == Some(Format::Csv);
    let failed = |source: io::Error| match source.kind() {
        ErrorKind::AlreadyExists => CliError::Exists(path.clone()),
        _ => CliError::File { what: "write", path: path.clone(), source },
    };

    let partial = PartialFile::begin(&path, false).map_err(failed)?;
    let target = Target { file: partial.handle().map_err(failed)?, path: path.clone(), options };
    let is_finished = executor.execute(&sql, Some(target))?;

    partial.keep().map_err(failed)?;
    sync_name(&path);
    Ok(is_finished)
}
