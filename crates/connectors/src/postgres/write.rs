//! Sends rows to the server.

use std::collections::HashSet;
use std::ops::Range;
use std::pin::pin;

use bytes::Bytes;
use futures_util::SinkExt;
use squall::{Column, Value};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error};

use super::encode::{self, Format};
use super::fault;
use crate::database::held::Cause;

/// Deferred constraints are checked after each statement, so that their errors can be traced to a row. At a stricter
/// isolation level, the transaction would not see a change to the table for which it had to wait.
pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE";
/// The server parses one chunk of a `COPY` while the next is encoded.
const CHUNK_BYTES: usize = 64 << 10;

/// A statement that reads its rows from the relation `batch`, whose columns are `c1`, `c2` and so on.
pub(super) struct Statement {
    /// The SQL before that relation.
    pub head: String,
    /// The indexes of the input columns that make up the relation.
    pub columns: Vec<usize>,
    pub tail: String,
}

/// The statements that take keys.
pub(super) struct Deletion {
    pub delete: Statement,
    pub find: Statement,
    /// The statement for [`identify`].
    pub identify: Statement,
}

/// The statements for one table and input.
pub(super) struct Writer {
    /// The `COPY` statement, if it can replace `insertion`.
    pub copy: Option<String>,
    /// An upsert, or a plain `INSERT` without a key.
    pub insertion: Statement,
    /// If this is set, each row ends with a bool that says whether it is deleted.
    pub deletion: Option<Deletion>,
    pub input: Vec<Column>,
    /// By input column.
    pub formats: Vec<Format>,
    /// The indexes of the key columns. Without any, rows are appended.
    pub key: Vec<usize>,
}

/// A statement with its rows.
pub(super) struct Request<'a> {
    pub writer: &'a Writer,
    pub statement: &'a Statement,
    pub rows: Vec<&'a [Value]>,
}

impl Writer {
    /// Runs the statements without rows. This finds a missing privilege or unique index.
    pub(super) async fn probe(&self, client: &Client) -> Result<(), Error> {
        client.batch_execute(BEGIN).await?;
        self.send(client, &[]).await?;
        client.batch_execute("ROLLBACK").await
    }

    /// Writes rows in the open transaction.
    pub(super) async fn send(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
        if let Some(statement) = &self.copy {
            return self.copy(client, statement, rows).await;
        }

        // Deleting first lets a new row take a value that another unique index has for a deleted one.
        let (deletion, insertion) = self.requests(rows);
        for request in deletion.into_iter().chain([insertion]) {
            if rows.is_empty() || !request.rows.is_empty() {
                execute(client, &[request]).await?;
            }
        }
        Ok(())
    }

    /// Returns the deletion and the insertion that write `rows`.
    pub(super) fn requests<'a>(&'a self, rows: &[&'a [Value]]) -> (Option<Request<'a>>, Request<'a>) {
        // One statement cannot update a row twice.
        let last = self.last_by_key(rows).into_iter().map(|index| rows[index]);
        let (deleted, written) = last.partition(|row| self.is_deleted(row));

        let deletion = self.deletion.as_ref().map(|it| Request { writer: self, statement: &it.delete, rows: deleted });
        (deletion, Request { writer: self, statement: &self.insertion, rows: written })
    }

    async fn copy(&self, client: &Client, statement: &str, rows: &[&[Value]]) -> Result<(), Error> {
        // The library prepares a named statement, and closes it before the transaction's next request.
        let mut copy = pin!(client.copy_in::<_, Bytes>(statement).await?);
        let mut chunk = Vec::new();
        for row in rows {
            encode::copy_row(row, &self.formats, &mut chunk);
            if chunk.len() >= CHUNK_BYTES {
                copy.send(std::mem::replace(&mut chunk, Vec::with_capacity(2 * CHUNK_BYTES)).into()).await?;
            }
        }
        copy.send(chunk.into()).await?;
        copy.finish().await.map(drop)
    }

    /// Returns `true` if a row deletes its key.
    pub(super) fn is_deleted(&self, row: &[Value]) -> bool {
        row.get(self.input.len()) == Some(&Value::Bool(true))
    }

    /// Returns the index of each key's last row, in order. Without a key, returns all indexes.
    pub(super) fn last_by_key(&self, rows: &[&[Value]]) -> Vec<usize> {
        if self.key.is_empty() {
            return (0..rows.len()).collect();
        }

        let keys: Vec<&Value> = rows.iter().flat_map(|row| self.key.iter().map(|column| &row[*column])).collect();
        let mut seen = HashSet::with_capacity(rows.len());
        let newest_first = keys.chunks(self.key.len()).enumerate().rev();
        let mut kept: Vec<_> = newest_first.filter(|(_, key)| seen.insert(*key)).map(|(index, _)| index).collect();
        kept.reverse();
        kept
    }

    /// Classifies an error from one of this writer's statements.
    pub(super) fn cause(&self, error: &Error) -> Cause {
        let is_written = |name: &str| self.input.iter().any(|column| column.name == name);
        error.as_db_error().map_or(Cause::Target, |details| fault::cause(details, is_written))
    }
}

/// Runs requests in order, as one statement. For a single request, returns the number of rows that it affected.
pub(super) async fn execute(client: &Client, requests: &[Request<'_>]) -> Result<u64, Error> {
    let query = Query::new(requests, "");
    client.execute_typed(&query.sql, &parameters(&query.arrays())).await
}

/// Returns the index and the stored key of each row of the request that the table has.
pub(super) async fn identify(client: &Client, request: Request<'_>) -> Result<Vec<(usize, String)>, Error> {
    let query = Query::new(&[request], " WITH ORDINALITY");
    let rows = client.query_typed(&query.sql, &parameters(&query.arrays())).await?;
    rows.iter().map(|row| Ok((row.try_get::<_, u32>(0)? as usize - 1, row.try_get(1)?))).collect()
}

/// Encoded requests. Each column is one array, so the number of parameters does not depend on the number of rows.
struct Query {
    sql: String,
    text: String,
    /// The places of each array's values in `text`.
    spans: Vec<Vec<Option<Range<usize>>>>,
}

impl Query {
    fn new(requests: &[Request<'_>], ordinality: &str) -> Self {
        let mut text = Vec::new();
        let mut arrays = Vec::new();
        let mut statements = Vec::new();
        for Request { writer, statement: Statement { head, columns, tail }, rows } in requests {
            let parameters = numbered(columns.len(), |number| format!("${}::text[]", arrays.len() + number));
            let names = numbered(columns.len(), |number| format!("c{number}"));
            statements.push(format!("{head} unnest({parameters}){ordinality} AS batch({names}) {tail}"));

            for &column in columns {
                let spans = rows.iter().map(|row| &row[column]).map(|value| {
                    let start = text.len();
                    (!value.is_null()).then(|| {
                        encode::value(value, writer.formats[column], &mut text);
                        start..text.len()
                    })
                });
                arrays.push(spans.collect::<Vec<_>>());
            }
        }

        let text = String::from_utf8(text).unwrap_or_else(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
        Self { sql: combine(&statements), text, spans: arrays }
    }

    fn arrays(&self) -> Vec<Vec<Option<&str>>> {
        let value = |span: &Option<Range<usize>>| span.clone().map(|span| &self.text[span]);
        self.spans.iter().map(|spans| spans.iter().map(value).collect()).collect()
    }
}

fn parameters<'a>(arrays: &'a [Vec<Option<&str>>]) -> Vec<(&'a (dyn ToSql + Sync), Type)> {
    arrays.iter().map(|it| (it as &(dyn ToSql + Sync), Type::TEXT_ARRAY)).collect()
}

/// Joins statements into one. The server checks foreign keys and deferrable constraints, and runs cascades, at its end.
fn combine(statements: &[String]) -> String {
    if let [only] = statements {
        return only.clone();
    }

    let steps = numbered(statements.len(), |number| format!("s{number} AS ({} RETURNING 1)", statements[number - 1]));
    // Counting a step's rows completes it before the next one begins.
    let counts = numbered(statements.len(), |number| format!("(SELECT count(*) FROM s{number})"));
    format!("WITH {steps} SELECT {counts}")
}

fn numbered(count: usize, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect::<Vec<_>>().join(", ")
}

/// Keeps or undoes the statements since the savepoint `part`, which stays open.
///
/// Returns the error in `result` if rows may have caused it. After any other error, the connection must be closed.
pub(super) async fn end_attempt(client: &Client, result: Result<(), Error>) -> Result<Option<Error>, Error> {
    match result {
        Ok(()) => client.batch_execute("RELEASE part; SAVEPOINT part").await.map(|()| None),
        Err(error) if error.as_db_error().is_none_or(|it| fault::cause(it, |_| true) == Cause::Target) => Err(error),
        Err(error) => client.batch_execute("ROLLBACK TO part").await.map(|()| Some(error)),
    }
}

/// Returns the memory that a row takes.
pub(super) fn row_bytes(row: &[Value]) -> usize {
    size_of_val(row) + row.iter().map(Value::payload_bytes).sum::<usize>()
}
