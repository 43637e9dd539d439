//! The interface between the query editor's routes and the program that runs its queries.

use serde::Serialize;
use serde_json::Value;

/// Checks and runs the editor's queries. The methods may block.
pub trait QueryEditor: Send + Sync + 'static {
    /// Returns the names that a query can use.
    fn catalog(&self) -> Catalog;

    /// Checks a query without running it.
    fn check(&self, sql: &str) -> QueryCheck;

    /// Runs a query until it ends or `viewer` has left, and returns the last snapshot.
    ///
    /// # Errors
    /// Fails if the query is invalid, or its topology fails.
    fn preview(&self, sql: &str, viewer: &dyn PreviewViewer) -> Result<QueryRows, QueryError>;
}

/// The page that shows a preview.
pub trait PreviewViewer {
    /// Returns `true` if the page has closed the stream.
    fn has_left(&self) -> bool;

    /// Sends a snapshot, unless the page has not read the previous one.
    fn show(&self, rows: &QueryRows);
}

/// The names that completion offers.
#[derive(Clone, Debug, Serialize)]
pub struct Catalog {
    /// The streams, tables and files.
    pub tables: Vec<QueryTable>,
    /// The names of the functions.
    pub functions: Vec<String>,
    /// The keywords, in upper case.
    pub keywords: &'static [&'static str],
    /// The text with which the editor starts.
    pub query: String,
}

/// A stream, table or file.
#[derive(Clone, Debug, Serialize)]
pub struct QueryTable {
    /// The name or the path.
    pub name: String,
    /// The name as it is written in a query.
    pub sql: String,
    /// `source`, `bolt`, `table` or `file`.
    pub kind: &'static str,
    /// The columns, if they are known.
    pub columns: Vec<QueryColumn>,
}

/// A column of a table or a result.
#[derive(Clone, Debug, Serialize)]
pub struct QueryColumn {
    /// The column's name.
    pub name: String,
    /// The name of its type.
    #[serde(rename = "type")]
    pub type_name: String,
}

/// The result of checking a query.
#[derive(Clone, Debug, Serialize)]
pub struct QueryCheck {
    /// The columns of the result of a valid query.
    pub columns: Vec<QueryColumn>,
    /// The inputs that the query names.
    pub tables: Vec<QueryTable>,
    /// The problems, in the order of the text.
    pub errors: Vec<QueryError>,
}

/// A problem of a query.
#[derive(Clone, Debug, Serialize)]
pub struct QueryError {
    /// A stable code, such as `SQ9002`.
    pub code: String,
    /// The cause.
    pub message: String,
    /// The suggested fix.
    pub help: Option<String>,
    /// The start of the text at fault, in UTF-16 code units.
    pub start: Option<usize>,
    /// The end of that text.
    pub end: Option<usize>,
}

/// The state of a preview.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PreviewState {
    /// More snapshots follow.
    Running,
    /// The result is complete.
    Finished,
    /// The query was stopped before its input ended.
    Stopped,
}

/// A snapshot of a query's result.
#[derive(Clone, Debug, Serialize)]
pub struct QueryRows {
    /// The columns.
    pub columns: Vec<QueryColumn>,
    /// The rows that are shown.
    pub rows: Vec<Vec<Value>>,
    /// The number of rows in the whole result.
    pub total: usize,
    /// The number of input records that have been read.
    pub read: u64,
    /// Whether more snapshots follow.
    pub state: PreviewState,
    /// Problems that affect the result, such as rejected records.
    pub warnings: Vec<String>,
}
