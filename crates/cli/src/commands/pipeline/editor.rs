//! Checks and runs the queries of the dashboard's editor.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value as Json;
use squall::{Cause, Code, Column, Runner, Value};
use squall_dashboard::editor::{
    Catalog, PreviewState, PreviewViewer, QueryCheck, QueryColumn, QueryEditor, QueryError, QueryRows, QueryTable,
};
use squall_pipeline::{AdHocQuery, Form, InvalidFile, KEYWORDS, NamedInput, Results, Session, codes};

use super::progress::counter;
use super::runtime_options;
use super::summary::Summary;

/// The most rows in a snapshot of a query's result.
const MAX_ROWS: usize = 200;
/// Longer values are truncated in a snapshot.
const MAX_VALUE_BYTES: usize = 1_024;
/// The memory for the result of a preview that sorts or updates its rows.
const MAX_RESULT_BYTES: usize = 128 << 20;
const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The interval between snapshots.
const REFRESH: Duration = Duration::from_millis(250);

/// The editor's session, and the query with which it starts.
#[derive(Default)]
pub(super) struct Editor(Mutex<(Session, String)>);

impl Editor {
    /// Replaces the session, and the query with which the editor starts.
    pub fn set(&self, session: Session, query: &str) {
        *self.0.lock() = (session.for_editor(), query.to_owned());
    }

    fn get(&self) -> (Session, String) {
        self.0.lock().clone()
    }
}

impl QueryEditor for Editor {
    fn catalog(&self) -> Catalog {
        let (session, query) = self.get();
        Catalog { tables: tables(session.inputs()), functions: session.functions(), keywords: KEYWORDS, query }
    }

    fn check(&self, sql: &str) -> QueryCheck {
        let session = self.get().0;
        let start = Instant::now();
        let (columns, errors) = match session.prepare_until(sql, &|| start.elapsed() > REFRESH) {
            Ok(query) => (columns(query.columns()), Vec::new()),
            Err(invalid) => (Vec::new(), errors(sql, &invalid)),
        };
        QueryCheck { columns, tables: tables(session.inputs_of(sql)), errors }
    }

    fn preview(&self, sql: &str, viewer: &dyn PreviewViewer) -> Result<QueryRows, QueryError> {
        let first = |invalid: InvalidFile| errors(sql, &invalid).swap_remove(0);
        let deadline = Instant::now() + TIME_LIMIT;
        let is_stopped = || Instant::now() > deadline || viewer.has_left();
        let mut query = self.get().0.prepare_until(sql, &is_stopped).map_err(first)?;
        run(&mut query, viewer, deadline, &first)
    }
}

fn run(
    query: &mut AdHocQuery,
    viewer: &dyn PreviewViewer,
    deadline: Instant,
    first: &dyn Fn(InvalidFile) -> QueryError,
) -> Result<QueryRows, QueryError> {
    let options = runtime_options(None);
    let (topology, outline, mut results) = query.build(options.cores, false, false).map_err(first)?;
    results.set_max_bytes(MAX_RESULT_BYTES);
    let program = topology.build().map_err(|invalid| failed(invalid.code(), invalid.to_string(), None))?;
    let read = AtomicU64::new(0);
    let runner = Runner::new(program).options(options).without_signals().drain_timeout(Duration::from_secs(1));
    let runner = runner.run_for(deadline.saturating_duration_since(Instant::now()));
    let runner = runner.every(REFRESH, |now| read.store(counter(now.snapshot, "records"), Relaxed));
    let (mut kept, mut shown_at, is_live) = (Vec::<Vec<Value>>::new(), Instant::now(), query.is_live());
    let outcome = results.run(runner, |results| {
        // The preview of a live query keeps the newest rows. Any other preview keeps the first rows.
        if is_live {
            kept.extend(results.new_rows().skip(results.new_rows().len().saturating_sub(MAX_ROWS)).map(<[_]>::to_vec));
            kept.drain(..kept.len().saturating_sub(MAX_ROWS));
        } else {
            let room = MAX_ROWS - kept.len();
            kept.extend(results.new_rows().take(room).map(<[_]>::to_vec));
        }
        if shown_at.elapsed() >= REFRESH {
            viewer.show(&snapshot(results, &kept, read.load(Relaxed)));
            shown_at = Instant::now();
        }
        !viewer.has_left()
    });
    let outcome = outcome.map_err(|error| failed(error.code(), error.to_string(), Some(error.next_step())))?;
    if let Some(cause) = results.failure().map(str::to_owned).or_else(|| outcome.fatal()) {
        return Err(failed(codes::QUERY_INCOMPLETE, cause, None));
    }
    let summary = Summary::new(&outline, &outcome, false);
    let mut warnings: Vec<_> = summary.problems().lines().map(str::to_owned).collect();
    warnings.extend(summary.lost_rejects().map(|error| error.to_string()));
    warnings.extend(query.notes().map(str::to_owned));
    let is_complete = outcome.cause == Cause::Finished || results.has_reached_limit();
    let state = if is_complete { PreviewState::Finished } else { PreviewState::Stopped };
    Ok(QueryRows { state, warnings, ..snapshot(&results, &kept, counter(&outcome.last, "records")) })
}

fn snapshot(results: &Results, kept: &[Vec<Value>], read: u64) -> QueryRows {
    let rows = match results.form() {
        Form::Table => results.table(MAX_ROWS),
        Form::Rows | Form::Changes => kept.iter().map(Vec::as_slice).collect(),
    };
    let rows = rows.iter().map(|row| row.iter().zip(results.columns()).map(cell).collect()).collect();
    let (columns, total) = (columns(results.columns()), results.total());
    QueryRows { columns, rows, total, read, state: PreviewState::Running, warnings: Vec::new() }
}

/// Returns a value as JSON, or as text if it is long or a number that JavaScript would round.
fn cell((value, column): (&Value, &Column)) -> Json {
    let mut bytes = Vec::new();
    squall_formats::write_typed_json(value, column.data_type, &mut bytes);
    let is_exact = matches!(value, Value::Int(number) if number.unsigned_abs() >= 1 << 53)
        || (column.data_type.is_decimal() && !value.is_null());
    let json = serde_json::from_slice(&bytes).ok().filter(|_| !is_exact && bytes.len() <= MAX_VALUE_BYTES);
    json.unwrap_or_else(|| {
        bytes.clear();
        squall_formats::write_text(value, column.data_type, &mut bytes);
        let text = String::from_utf8_lossy(&bytes);
        let end = text.floor_char_boundary(MAX_VALUE_BYTES);
        format!("{}{}", &text[..end], if end < text.len() { "…" } else { "" }).into()
    })
}

fn columns(columns: &[Column]) -> Vec<QueryColumn> {
    columns.iter().map(|it| QueryColumn { name: it.name.clone(), type_name: it.data_type.to_string() }).collect()
}

fn tables(inputs: Vec<NamedInput>) -> Vec<QueryTable> {
    let table =
        |it: NamedInput| QueryTable { columns: columns(&it.columns), name: it.name, sql: it.sql, kind: it.kind };
    inputs.into_iter().map(table).collect()
}

fn failed(code: Code, message: String, help: Option<&str>) -> QueryError {
    QueryError { code: code.to_string(), message, help: help.map(str::to_owned), start: None, end: None }
}

fn errors(sql: &str, invalid: &InvalidFile) -> Vec<QueryError> {
    let units = |offset: usize| sql[..sql.floor_char_boundary(offset)].encode_utf16().count();
    let error = |problem: &squall_pipeline::Problem| {
        let (start, end) = problem.range().map(|range| (units(range.start), units(range.end))).unzip();
        QueryError { start, end, ..failed(problem.code, problem.message.clone(), problem.help.as_deref()) }
    };
    invalid.problems().iter().map(error).collect()
}
