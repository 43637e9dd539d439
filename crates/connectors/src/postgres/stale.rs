//! Finds the rows of a table that a complete result lacks.
//!
//! The result's keys go into a temporary table that has the target's types. Only the server knows which values are equal.

use std::sync::atomic::{AtomicBool, Ordering};

use squall::{Column, SinkError, Value};
use squall_component::sink::CompleteResult;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use super::encode::replace_nul;
use super::group::OWN;
use super::names::{quote, quote_all, quote_table};
use super::session::Session;
use super::target::{Table, read_columns};
use super::write::{Writer, end_attempt};
use crate::database::stale::{key_columns, window_times};
use crate::outage::Fault;

const KEYS: &str = "pg_temp.squall_keys";

/// One comparison of a task's table with a result.
pub(super) struct Comparison<'a> {
    pub session: &'a Session,
    pub result: &'a CompleteResult,
    /// Set after each step, so that a long comparison is not reported as a stalled one.
    pub has_progress: &'a AtomicBool,
}

impl Comparison<'_> {
    /// Deletes the stale rows in the open transaction that writes the result, so that readers never see both.
    ///
    /// If the server refuses, or the rows that refer to them must go first, they are left to [`finish`](Self::finish).
    pub(super) async fn delete_in_commit(&self) -> Result<(), SinkError> {
        let catalog = &self.session.catalog;
        if catalog.group.is_referenced(catalog.oids[OWN]) {
            return Ok(());
        }

        self.session.execute("SAVEPOINT stale").await?;
        let deletion = async {
            self.load_keys().await?;
            self.run("DELETE").await.map_err(|error| self.failure(&error))
        };
        match deletion.await {
            Err(error) if error.is_fatal() => self.session.execute("ROLLBACK TO stale").await,
            deleted => deleted.map(drop),
        }
    }

    /// Deletes the stale rows if that was requested, and returns the number that remain. Runs a transaction of its own.
    ///
    /// With `may_wait`, a foreign key fails the call only for now, because another sink may be deleting its rows too.
    pub(super) async fn finish(&self, may_wait: bool) -> Result<u64, SinkError> {
        // The snapshot precedes the check, so a replaced process cannot see the rows of later checkpoints.
        self.session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SET CONSTRAINTS ALL IMMEDIATE; SELECT").await?;
        self.result.check_current().await?;
        self.load_keys().await?;

        if self.result.deletes_stale {
            self.run("DELETE").await.map_err(|error| match error.code() {
                Some(code) if may_wait && code.code().starts_with("23") => self.session.failure(OWN, &error),
                _ => self.failure(&error),
            })?;
        }

        // A policy or a trigger can skip a deletion without an error.
        let stale = self.run("SELECT").await.map_err(|error| self.failure(&error))?;
        self.session.execute("COMMIT").await?;
        Ok(stale)
    }

    /// Returns a fatal error, which ends only the comparison, if the server would refuse it again.
    fn failure(&self, error: &Error) -> SinkError {
        let is_transient = |code: &SqlState| ["08", "40", "57P"].iter().any(|class| code.code().starts_with(class));

        match error.as_db_error().filter(|details| !is_transient(details.code())) {
            Some(details) => Fault::setup(details.message().to_owned()).into_fatal(),
            None => self.session.failure(OWN, error),
        }
    }

    fn key(&self) -> Vec<Column> {
        key_columns(self.result, &self.session.sink(OWN).input)
    }

    async fn load_keys(&self) -> Result<(), SinkError> {
        let client = self.session.client();
        let fail = |error| self.failure(&error);
        let key = self.key();

        let names = quote_all(key.iter().map(|column| &column.name));
        let table = quote_table(&self.session.sink(OWN).table);
        let create = format!("CREATE TEMP TABLE {KEYS} ON COMMIT DROP AS SELECT {names} FROM {table} WITH NO DATA");
        client.batch_execute(&format!("{create}; SAVEPOINT part")).await.map_err(fail)?;

        let columns = read_columns(client, KEYS).await.map_err(fail)?;
        let table = Table { columns, has_row_security: false, has_null_keys: false };
        let writer = Writer::new(KEYS, &table, &key, &[]).map_err(|cause| Fault::setup(cause).into_fatal())?;

        let mut keys = self.result.keys();
        while let Some(values) = keys.next().await? {
            let values: Vec<_> = values.iter().map(replace_nul).collect();
            let rows: Vec<&[Value]> = values.chunks_exact(key.len()).collect();

            // A key that the column's type refuses cannot be in the target either.
            let mut ranges = vec![rows.as_slice()];
            while let Some(range) = ranges.pop() {
                let refusal = end_attempt(client, writer.send(client, range).await).await.map_err(fail)?;
                if refusal.is_some() && range.len() > 1 {
                    ranges.extend(range.chunks(range.len().div_ceil(2)));
                }
            }
            self.has_progress.store(true, Ordering::Relaxed);
        }

        client.batch_execute(&format!("ANALYZE {KEYS}")).await.map_err(fail)
    }

    /// Runs `SELECT` or `DELETE` on the stale rows, and returns their number.
    async fn run(&self, command: &str) -> Result<u64, Error> {
        let table = quote_table(&self.session.sink(OWN).table);
        let key = self.key();
        let times = if command == "DELETE" { window_times(self.result, &key) } else { Vec::new() };

        let mut rows = 0;
        for condition in conditions(&table, &key, &times) {
            let statement = format!("{command} FROM {table} AS target WHERE {condition}");
            rows += self.session.client().execute_typed(&statement, &[]).await?;
        }
        Ok(rows)
    }
}

/// Returns the conditions for stale rows without and with nulls in their keys. `IS NOT DISTINCT FROM` would cover
/// both, but allows no hash join.
fn conditions(table: &str, key: &[Column], times: &[&Column]) -> [String; 2] {
    let columns = |table: &str| Vec::from_iter(key.iter().map(|it| format!("{table}.{}", quote(&it.name)))).join(", ");
    let target = columns("target");
    let known = columns("known");

    let recent = times.iter().map(|it| format!(" AND target.{0} >= (SELECT min({0}) FROM {KEYS})", quote(&it.name)));
    let recent = Vec::from_iter(recent).concat();

    let with_nulls = format!("SELECT {target} FROM {table} AS target WHERE num_nulls({target}) > 0");
    let unknown = format!("{with_nulls} EXCEPT SELECT {known} FROM {KEYS} AS known WHERE num_nulls({known}) > 0");
    [
        format!(
            "num_nulls({target}) = 0 AND NOT EXISTS (SELECT FROM {KEYS} AS known WHERE ({known}) = ({target})){recent}"
        ),
        format!(
            "num_nulls({target}) > 0 AND ROW({target})::text IN (SELECT ROW(stale.*)::text FROM ({unknown}) AS stale){recent}"
        ),
    ]
}
