//! Writes a batch in one transaction, and finds the rows that the server refuses.

use std::collections::HashSet;
use std::pin::pin;

use bytes::Bytes;
use futures_util::SinkExt;
use squall::Value;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Statement};

use super::connection::describe;
use super::encode::{self, Format};

/// Deferred constraints are checked after each statement, so that their errors can be traced to a row.
pub(super) const BEGIN: &str = "BEGIN; SET CONSTRAINTS ALL IMMEDIATE";
/// The server parses one chunk of a `COPY` while the next is encoded.
const CHUNK_BYTES: usize = 64 << 10;

/// The index and the server's message of each row that the server refused.
pub(super) type Refused = Vec<(usize, String)>;

/// A prepared `COPY` or upsert.
pub(super) struct Writer {
    pub statement: Statement,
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

    /// Writes the rows that the server accepts in the open transaction, and returns the others.
    ///
    /// After an error the connection must be closed.
    pub(super) async fn write(&self, client: &Client, rows: &[&[Value]]) -> Result<Refused, Error> {
        let mut refused = Vec::new();
        // The next part is the last one, which keeps the rows in order.
        let mut parts = vec![(0, rows)];
        client.batch_execute("SAVEPOINT part").await?;
        while let Some((start, part)) = parts.pop() {
            match self.send(client, part).await {
                Ok(()) if parts.is_empty() => {}
                Ok(()) => client.batch_execute("RELEASE part; SAVEPOINT part").await?,
                Err(error) if is_caused_by_a_row(&error) => {
                    client.batch_execute("ROLLBACK TO part").await?;
                    if part.len() > 1 {
                        let (first, second) = part.split_at(part.len() / 2);
                        parts.extend([(start + first.len(), second), (start, first)]);
                    } else {
                        refused.push((start, describe(&error)));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(refused)
    }

    async fn send(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
        if self.key.is_empty() { self.copy(client, rows).await } else { self.upsert(client, rows).await }
    }

    async fn copy(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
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

    /// Sends one array per column, so the number of parameters does not depend on the number of rows.
    async fn upsert(&self, client: &Client, rows: &[&[Value]]) -> Result<(), Error> {
        let rows = self.last_by_key(rows);
        let mut text = Vec::new();
        let mut spans = Vec::with_capacity(rows.len() * self.formats.len());
        for (column, format) in self.formats.iter().enumerate() {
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
        let columns: Vec<_> =
            (0..self.formats.len()).map(|column| &cells[column * rows.len()..][..rows.len()]).collect();
        let parameters: Vec<_> = columns.iter().map(|column| column as &(dyn ToSql + Sync)).collect();
        client.execute(&self.statement, &parameters).await.map(drop)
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

/// Returns `true` if a smaller batch may succeed.
fn is_caused_by_a_row(error: &Error) -> bool {
    // 21000: two keys that only the server considers equal. 22: a bad value. 23: a constraint. 44: a view's check.
    // 54: a value that is too large. P0001: an exception that a trigger raised.
    let states = ["21000", "22", "23", "44", "54", "P0001"];
    error.code().is_some_and(|state| states.iter().any(|prefix| state.code().starts_with(prefix)))
}
