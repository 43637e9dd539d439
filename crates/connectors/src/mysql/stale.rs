//! Finds the rows of a table that a complete result lacks.
//!
//! The result's keys go into a temporary table that has the target's types. Unlike other definitions, that of a
//! temporary table does not commit the open transaction.

use std::sync::atomic::AtomicBool;

use mysql_async::Error;
use mysql_async::prelude::Queryable as _;
use squall::{Column, SinkError};
use squall_component::sink::CompleteResult;

use super::catalog::Table;
use super::connection::{Connection, convert};
use super::fault::{cause, fault};
use super::names::{TableName, quote, quote_all};
use super::target::Writer;
use super::write::{Failure, Sender};
use crate::database::held::Cause;
use crate::database::stale::{key_columns, window_times};
use crate::outage::Fault;

const KEYS: &str = "squall_keys";

/// One comparison of a table with a result, in the open transaction.
///
/// An error is fatal, which ends only the comparison, if the server would refuse it again. The transaction can then
/// continue. The statements that scan the table have no time limit.
pub(super) struct Comparison<'a> {
    connection: &'a mut Connection,
    result: &'a CompleteResult,
    target: &'a TableName,
    /// The temporary table.
    keys: TableName,
    key: Vec<Column>,
}

impl<'a> Comparison<'a> {
    /// Loads the keys of a result. `input` is that of the sink.
    pub(super) async fn load(
        connection: &'a mut Connection,
        table: &'a Table,
        input: &[Column],
        result: &'a CompleteResult,
        has_progress: &AtomicBool,
    ) -> Result<Self, SinkError> {
        let key = key_columns(result, input);
        let keys = table.name.beside(KEYS);

        let mut columns = Vec::new();
        for input in &key {
            let missing = || Fault::setup(format!("the table has no column {}", quote(&input.name))).into_fatal();
            columns.push((input.clone(), table.column(&input.name).ok_or_else(missing)?.clone()));
        }
        let writer =
            Writer { table: keys.clone(), columns, key: (0..key.len()).collect(), has_deletions: false, serial: None };

        let names = quote_all(key.iter().map(|column| &column.name));
        let create = format!(
            "CREATE TEMPORARY TABLE {keys} (PRIMARY KEY ({names})) ENGINE = InnoDB SELECT {names} FROM {} LIMIT 0",
            table.name
        );
        connection.run(&format!("DROP TEMPORARY TABLE IF EXISTS {keys}")).await.map_err(failure)?;
        connection.run(&create).await.map_err(failure)?;

        let mut parts = result.keys();
        while let Some(values) = parts.next().await? {
            // A key that the column's type refuses cannot be in the target either.
            match Sender::new(connection, &writer, None, has_progress).write(&values).await {
                Ok(_) => {}
                Err(Failure::Server(error)) => return Err(failure(error)),
                Err(Failure::Held(cause)) => return Err(Fault::outage(cause).into_retry()),
            }
        }
        Ok(Self { connection, result, target: &table.name, keys, key })
    }

    /// Deletes the stale rows.
    pub(super) async fn delete(&mut self) -> Result<(), SinkError> {
        let mut delete = format!("DELETE FROM {} WHERE {}", self.target, self.is_stale());

        // A statement can name a temporary table only once.
        for (index, time) in window_times(self.result, &self.key).into_iter().enumerate() {
            let name = quote(&time.name);
            let set = format!("SET @squall_first_{index} = (SELECT MIN({name}) FROM {})", self.keys);
            self.connection.client.query_drop(set).await.map_err(failure)?;
            delete += &format!(" AND {name} >= @squall_first_{index}");
        }

        self.connection.client.query_drop(delete).await.map_err(failure)
    }

    /// Returns the number of stale rows, and frees the keys.
    pub(super) async fn count(self) -> Result<u64, SinkError> {
        let count = format!("SELECT COUNT(*) FROM {} WHERE {}", self.target, self.is_stale());
        let row = self.connection.client.query_first(count).await.map_err(failure)?;
        let stale = row.map(convert).transpose().map_err(failure)?;

        self.connection.run(&format!("DROP TEMPORARY TABLE {}", self.keys)).await.map_err(failure)?;
        Ok(stale.unwrap_or_default())
    }

    fn is_stale(&self) -> String {
        let equal = self.key.iter().map(|column| format!("known.{0} = {1}.{0}", quote(&column.name), self.target));
        format!("NOT EXISTS (SELECT 1 FROM {} AS known WHERE {})", self.keys, Vec::from_iter(equal).join(" AND "))
    }
}

fn failure(error: Error) -> SinkError {
    let fault = fault(&error);
    let is_final = matches!(error, Error::Server(_)) && fault.is_setup || cause(&error) != Cause::Target;

    if is_final { fault.into_fatal() } else { fault.into_retry() }
}
