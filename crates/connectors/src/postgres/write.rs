//! Writes a batch in one transaction, and finds the rows that the server refuses.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::SinkExt;
use squall::{Column, Value};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error};

use super::connection::describe;
use super::encode::{self, Format};
use super::fault::{Cause, Suspect};
use super::partitions;

/// Deferred constraints are checked after each statement, so that their errors can be traced to a row. At a stricter
/// isolation level, the transaction would not see a change to the table for which it had to wait.
pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE";
/// The server parses one chunk of a `COPY` while the next is encoded.
const CHUNK_BYTES: usize = 64 << 10;

/// The index and the server's message of each row that the server refused.
pub(super) type Refused = Vec<(usize, String)>;

/// The result of a write.
pub(super) enum Written {
    /// The rows that were not refused are in the open transaction.
    Rows {
        refused: Refused,
        /// The number of suspect rows that were refused since the last written row.
        suspects: usize,
        /// Whether any refused row is a suspect.
        has_suspects: bool,
    },
    /// The table cannot take a row that may be valid. The text is the cause and the next step.
    Held(String),
}

/// A `COPY` or an upsert.
pub(super) struct Writer {
    /// `COPY` without a key; otherwise an upsert that takes one `text[]` per column.
    pub statement: String,
    /// The statement that deletes keys. If there is one, each row ends with a bool that says whether it is deleted.
    pub deletion: Option<String>,
    pub input: Vec<Column>,
    /// By input column.
    pub formats: Vec<Format>,
    /// The indexes of the key columns. Without any, rows are appended.
    pub key: Vec<usize>,
}

impl Writer {
    /// Runs the statement without rows. This finds a missing privilege or unique index.
    pub(super) async fn probe(&self, client: &Client) -> Result<(), Error> {
        client.batch_execute(BEGIN).await?;
        self.send(client, &[]).await?;
        client.batch_execute("ROLLBACK").await
    }

    /// Writes the rows that the server accepts in the open transaction, and leaves the savepoint `part` open.
    ///
    /// `suspects` comes from the previous batch, and `held` is the time for which this one has been held. After an
    /// error the connection must be closed.
    pub(super) async fn write(
        &self,
        client: &Client,
        rows: &[&[Value]],
        mut suspects: usize,
        held: Duration,
    ) -> Result<Written, Error> {
        let (mut refused, mut has_suspects) = (Vec::new(), false);
        // The next part is the last one, which keeps the rows in order.
        let mut parts = vec![(0, rows)];
        client.batch_execute("SAVEPOINT part").await?;
        while let Some((start, part)) = parts.pop() {
            let Err(error) = self.send(client, part).await else {
                suspects = 0;
                if !parts.is_empty() {
                    client.batch_execute("RELEASE part; SAVEPOINT part").await?;
                }
                continue;
            };
            let is_written = |name: &str| self.input.iter().any(|column| column.name == name);
            let classified = error.as_db_error().map(|details| (details, Cause::of(details, is_written)));
            let Some((details, cause)) = classified.filter(|(_, cause)| *cause != Cause::Target) else {
                return Err(error);
            };
            client.batch_execute("ROLLBACK TO part").await?;
            let [row] = part else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([(start + first.len(), second), (start, first)]);
                continue;
            };
            if cause != Cause::Row {
                let (suspect, help) = if cause == Cause::NoPartition {
                    let suspect = partitions::judge(client, details, &self.input, row).await?;
                    (suspect, "create the partition, or a DEFAULT partition")
                } else {
                    (Suspect::Doubtful, "correct the column's type, default or trigger")
                };
                if !suspect.is_rejected(suspects, held) {
                    return Ok(Written::Held(format!("{}; the rows are held until you {help}", describe(&error))));
                }
                (suspects, has_suspects) = (suspects + 1, true);
            }
            refused.push((start, describe(&error)));
        }
        Ok(Written::Rows { refused, suspects, has_suspects })
    }

    async fn send(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
        if self.key.is_empty() { self.copy(client, rows).await } else { self.upsert(client, rows).await }
    }

    async fn copy(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
        // The library prepares a named statement, and closes it before the transaction's next request.
        let mut copy = pin!(client.copy_in::<_, Bytes>(&self.statement).await?);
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

    /// Deletes first, so that a new row can take a value that another unique index has for a deleted one.
    async fn upsert(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
        let (deleted, written): (Vec<_>, Vec<_>) =
            self.last_by_key(rows).into_iter().partition(|row| self.is_deleted(row));
        if let Some(deletion) = self.deletion.as_ref().filter(|_| rows.is_empty() || !deleted.is_empty()) {
            self.execute(client, deletion, &self.key, &deleted).await?;
        }
        self.execute(client, &self.statement, &Vec::from_iter(0..self.input.len()), &written).await
    }

    /// Sends one array per column, so the number of parameters does not depend on the number of rows.
    async fn execute(&self, client: &Client, statement: &str, sent: &[usize], rows: &[&[Value]]) -> Result<(), Error> {
        let mut text = Vec::new();
        let mut spans = Vec::with_capacity(rows.len() * sent.len());
        for (column, format) in sent.iter().map(|column| (*column, &self.formats[*column])) {
            spans.extend(rows.iter().map(|row| &row[column]).map(|value| {
                let start = text.len();
                (!value.is_null()).then(|| {
                    encode::value(value, *format, &mut text);
                    start..text.len()
                })
            }));
        }
        let text = String::from_utf8_lossy(&text);
        let cells: Vec<Option<&str>> = spans.into_iter().map(|span| span.map(|span| &text[span])).collect();
        let columns: Vec<_> = (0..sent.len()).map(|column| &cells[column * rows.len()..][..rows.len()]).collect();
        let parameters: Vec<_> = columns.iter().map(|it| (it as &(dyn ToSql + Sync), Type::TEXT_ARRAY)).collect();
        client.execute_typed(statement, &parameters).await.map(drop)
    }

    /// Keeps the last row of each key, because one statement cannot update a row twice.
    fn last_by_key<'a>(&self, rows: &[&'a [Value]]) -> Vec<&'a [Value]> {
        let keys: Vec<&Value> = rows.iter().flat_map(|row| self.key.iter().map(|column| &row[*column])).collect();
        let mut seen = HashSet::with_capacity(rows.len());
        let newest_first = rows.iter().zip(keys.chunks(self.key.len())).rev();
        let mut kept: Vec<_> = newest_first.filter(|(_, key)| seen.insert(*key)).map(|(row, _)| *row).collect();
        kept.reverse();
        kept
    }
}
