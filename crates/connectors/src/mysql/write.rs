//! Writes rows in the open transaction, and finds those that the server refuses.
//!
//! The server undoes a statement that a row has failed and keeps the transaction, so the search needs no savepoints.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::atomic::{self, AtomicBool};

use mysql_async::{Error, Value as Param};
use squall::Value;

use super::connection::Connection;
use super::encode::{self, Misfit};
use super::fault::{cause, describe, is_duplicate, is_serial_exhausted};
use super::names::quote;
use super::target::Writer;
use crate::database::held::{Cause, Circumstances};

/// The limits of one statement. The server keeps each prepared statement in memory, with all its parameters.
const MAX_PARAMETERS: usize = 16_384;
const MAX_INSERTED: usize = 1_024;
const MAX_BYTES: usize = 1 << 20;
/// For a longer list of keys, the server may scan the table instead of using its index.
const MAX_DELETED: usize = 512;
/// The part of `max_allowed_packet` that is left for a request's header.
pub(super) const HEADER_BYTES: usize = 256;

/// The reason why no further row can be written.
pub(super) enum Failure {
    /// The table cannot take a row that may be valid. The text has the cause and the next step.
    Held(String),
    Server(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Server(error)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Insert,
    Delete,
}

/// Encoded rows that wait for their statement.
#[derive(Default)]
struct Pending {
    indexes: Vec<usize>,
    params: Vec<Param>,
    bytes: usize,
}

/// Writes one batch of rows.
pub(super) struct Sender<'a> {
    connection: &'a mut Connection,
    writer: &'a Writer,
    /// `None` if no row is ever held.
    circumstances: Option<Circumstances>,
    has_progress: &'a AtomicBool,
    /// The reason for each rejected row, by its index.
    refused: BTreeMap<usize, String>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(
        connection: &'a mut Connection,
        writer: &'a Writer,
        circumstances: Option<Circumstances>,
        has_progress: &'a AtomicBool,
    ) -> Self {
        Self { connection, writer, circumstances, has_progress, refused: BTreeMap::new() }
    }

    /// Writes the rows whose values follow each other in `values`. Returns the reason for each rejected row, by its index.
    pub(super) async fn write(mut self, values: &[Value]) -> Result<BTreeMap<usize, String>, Failure> {
        let writer = self.writer;
        let rows: Vec<_> = values.chunks_exact(writer.width()).collect();
        let compare = |a: &usize, b: &usize| compare_keys(&writer.key, rows[*a], rows[*b]);

        // Transactions that lock their keys in the same order do not deadlock. The sort keeps the order within a key.
        let mut order: Vec<_> = (0..rows.len()).collect();
        order.sort_by(compare);
        let mut keys: Vec<_> = order.chunk_by(|a, b| !writer.key.is_empty() && compare(a, b).is_eq()).collect();

        // Only the last row of a key is written. If that is rejected, the one before it takes its place.
        while !keys.is_empty() {
            let last_rows = keys.iter().filter_map(|indexes| indexes.last().copied());
            let (deleted, inserted): (Vec<_>, Vec<_>) = last_rows.partition(|index| writer.is_deleted(rows[*index]));
            self.send_all(Action::Delete, &rows, &deleted).await?;
            self.send_all(Action::Insert, &rows, &inserted).await?;

            keys.retain_mut(|indexes| {
                let is_refused = indexes.split_off_last().is_some_and(|last| self.refused.contains_key(last));
                is_refused && !indexes.is_empty()
            });
        }
        Ok(self.refused)
    }

    async fn send_all(&mut self, action: Action, rows: &[&[Value]], indexes: &[usize]) -> Result<(), Failure> {
        let max_request = self.connection.max_packet.saturating_sub(HEADER_BYTES);
        let max_rows = match action {
            Action::Insert => floor_power_of_two(MAX_INSERTED.min(MAX_PARAMETERS / self.writer.width())),
            Action::Delete => MAX_DELETED,
        };

        let mut pending = Pending::default();
        let mut params = Vec::new();
        for &index in indexes {
            params.clear();
            let bytes = match self.encode(action, rows[index], max_request, &mut params) {
                Ok(bytes) => bytes,
                // The table cannot have a key that it could not store.
                Err(_) if action == Action::Delete && !self.writer.key.is_empty() => continue,
                Err(misfit) => {
                    self.refuse(index, misfit)?;
                    continue;
                }
            };

            if pending.indexes.len() == max_rows || pending.bytes + bytes > MAX_BYTES.min(max_request) {
                self.send(action, std::mem::take(&mut pending)).await?;
            }
            pending.indexes.push(index);
            pending.params.append(&mut params);
            pending.bytes += bytes;
        }
        self.send(action, pending).await
    }

    /// Fills `params` with a row's parameters, and returns their size.
    fn encode(
        &self,
        action: Action,
        row: &[Value],
        max_bytes: usize,
        params: &mut Vec<Param>,
    ) -> Result<usize, Misfit> {
        let Writer { columns, key, .. } = self.writer;

        match action {
            Action::Insert => {
                for (index, (input, column)) in columns.iter().enumerate() {
                    let encode = if key.contains(&index) { encode::key } else { encode::value };
                    params.push(encode(&row[index], input.data_type, column)?);
                }
            }
            Action::Delete if key.is_empty() => {
                let reason = "an earlier version of the topology staged this deletion without the columns of `key`";
                return Err(Misfit::new(Cause::Row, reason.to_owned()));
            }
            Action::Delete => {
                for &index in key {
                    let (input, column) = &columns[index];
                    params.push(encode::key(&row[index], input.data_type, column)?);
                }
            }
        }

        // The server would close the connection, and so refuse every other row too.
        let bytes = params.iter().map(encode::request_bytes).sum();
        if bytes > max_bytes {
            let reason = format!("the row takes {bytes} bytes, which exceeds the server's max_allowed_packet");
            return Err(Misfit::new(Cause::Narrow, reason));
        }
        Ok(bytes)
    }

    /// Writes the rows that the server accepts, and splits a refused statement until it finds the others.
    async fn send(&mut self, action: Action, pending: Pending) -> Result<(), Failure> {
        let Some(width) = pending.params.len().checked_div(pending.indexes.len()) else { return Ok(()) };

        // The next range is the last one, which keeps the rows in order.
        let mut ranges = Vec::new();
        ranges.push(0..pending.indexes.len());
        while let Some(range) = ranges.pop() {
            // Each number of rows needs its own prepared statement, so only a few numbers are used.
            let count = floor_power_of_two(range.len());
            let start = range.start;
            if count < range.len() {
                ranges.push(start + count..range.end);
            }

            let statement = match action {
                Action::Insert => self.writer.insertion(count),
                Action::Delete => self.writer.deletion(count),
            };
            let params = pending.params[start * width..][..count * width].to_vec();
            let result = self.connection.execute(&statement, params).await;
            self.has_progress.store(true, atomic::Ordering::Relaxed);

            match result {
                Ok(()) => {}
                Err(error) if cause(&error) == Cause::Target => {
                    self.check_serial(&error).await?;
                    return Err(error.into());
                }
                Err(error) if count == 1 => {
                    self.check_serial(&error).await?;
                    self.refuse(pending.indexes[start], Misfit::new(cause(&error), describe(&error)))?;
                }
                Err(_) => ranges.extend([start + count / 2..start + count, start..start + count / 2]),
            }
        }
        Ok(())
    }

    /// Holds the rows if the table has run out of `AUTO_INCREMENT` values, which MySQL can also report as a duplicate.
    async fn check_serial(&mut self, error: &Error) -> Result<(), Failure> {
        let Some(serial) = &self.writer.serial else { return Ok(()) };
        let table = &self.writer.table;
        let name = quote(&serial.name);

        let mut is_exhausted = is_serial_exhausted(error);
        if is_duplicate(error) {
            let select = format!("SELECT 1 FROM {table} WHERE {name} = ? LIMIT 1");
            is_exhausted = !self.connection.select::<i64>(&select, (serial.max_integer(),)).await?.is_empty();
        }
        if !is_exhausted {
            return Ok(());
        }

        Err(Failure::Held(format!(
            "the column {name} has run out of numbers; the rows are held until you run: ALTER TABLE {table} {} \
             AUTO_INCREMENT;",
            serial.modify("BIGINT UNSIGNED")
        )))
    }

    /// Rejects a row that has failed alone, or holds all rows if the table may be at fault.
    fn refuse(&mut self, index: usize, misfit: Misfit) -> Result<(), Failure> {
        let Misfit { cause, reason, cure } = misfit;
        if self.circumstances.and_then(|sink| cause.suspect(sink)).is_none() {
            self.refused.insert(index, reason);
            return Ok(());
        }

        let repair = match (cure, cause) {
            (Some(cure), _) => format!("run: ALTER TABLE {} {cure};", self.writer.table),
            (None, Cause::NoPartition) => "add the partition".to_owned(),
            (None, _) => "make room for the value".to_owned(),
        };
        Err(Failure::Held(format!("{reason}; the rows are held until you set `on_error`, or {repair}")))
    }
}

fn compare_keys(key: &[usize], a: &[Value], b: &[Value]) -> Ordering {
    key.iter().map(|column| &a[*column]).cmp(key.iter().map(|column| &b[*column]))
}

fn floor_power_of_two(number: usize) -> usize {
    1 << number.max(1).ilog2()
}
