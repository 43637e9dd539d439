//! The table in which each sink task records the last checkpoint that it has committed.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};
use xxhash_rust::xxh3::xxh3_64;

use super::names::quote_table;
use super::write::BEGIN;
use crate::database::commit::{MARKER_TABLE, Refused, StoredMarker};
use crate::marker::Marker;

/// A session that holds a task's lock for longer is taken to belong to a frozen or partitioned process.
const LOCK_TIMEOUT: &str = "3s";

/// The marker table in the schema of a sink's table.
pub(super) struct Markers {
    table: String,
}

/// Returns the two keys of the advisory lock for `name`.
fn lock_keys(name: &str) -> (u64, u64) {
    let hash = xxh3_64(name.as_bytes());
    (hash >> 33, hash & 0x7fff_ffff)
}

impl Markers {
    pub(super) fn beside(table: &str) -> Self {
        let table =
            table.split_once('.').map_or(MARKER_TABLE.to_owned(), |(schema, _)| format!("{schema}.{MARKER_TABLE}"));
        Self { table: quote_table(&table) }
    }

    fn definition(&self) -> String {
        format!(
            "{} (writer text PRIMARY KEY, checkpoint bigint NOT NULL, rejected text NOT NULL, committed_at \
             timestamptz NOT NULL)",
            self.table
        )
    }

    /// Returns the advice for a role that cannot create or write the table.
    pub(super) fn help(&self) -> String {
        format!(
            "exactly-once output needs the table {0}; set `exactly_once = false`, or run: CREATE TABLE IF NOT EXISTS \
             {1}; GRANT SELECT, INSERT, UPDATE ON {0} TO ROLE_NAME;",
            self.table,
            self.definition()
        )
    }

    /// Creates the table if it is missing, and checks that it can be written.
    pub(super) async fn create(&self, client: &Client) -> Result<(), Error> {
        // Even `IF NOT EXISTS` needs the privilege to create tables.
        let found = client
            .query_typed_one("SELECT pg_catalog.to_regclass($1) IS NOT NULL", &[(&self.table, Type::TEXT)])
            .await?;
        if !found.try_get::<_, bool>(0)? {
            // Without the lock, concurrent statements collide in the catalog.
            let (high, low) = lock_keys(MARKER_TABLE);
            let definition = self.definition();
            let lock = format!("SELECT pg_catalog.pg_advisory_xact_lock({high}, {low})");
            client.batch_execute(&format!("BEGIN; {lock}; CREATE TABLE IF NOT EXISTS {definition}; COMMIT")).await?;
        }
        client.batch_execute(&self.upsert("SELECT '', 0, '', now() WHERE false")).await
    }

    fn upsert(&self, rows: &str) -> String {
        format!(
            "INSERT INTO {} AS marker (writer, checkpoint, rejected, committed_at) {rows} ON CONFLICT (writer) DO UPDATE SET \
             checkpoint = EXCLUDED.checkpoint, rejected = EXCLUDED.rejected, committed_at = EXCLUDED.committed_at \
             WHERE marker.checkpoint < EXCLUDED.checkpoint",
            self.table
        )
    }

    /// Begins a transaction that excludes all other instances of the task.
    pub(super) async fn begin(client: &Client, marker: &Marker) -> Result<(), Error> {
        let (high, low) = lock_keys(&marker.writer);
        let begin = format!(
            "{BEGIN}; SET LOCAL lock_timeout = '{LOCK_TIMEOUT}'; \
             SELECT pg_catalog.pg_advisory_xact_lock({high}, {low}); SET LOCAL lock_timeout TO DEFAULT"
        );
        match client.batch_execute(&begin).await {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                // The holder's transaction would block this one until TCP gives up on its client.
                let terminate = format!(
                    "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_locks WHERE locktype = 'advisory' \
                     AND granted AND classid = {high} AND objid = {low} AND objsubid = 2"
                );
                client.batch_execute("ROLLBACK").await?;
                client.batch_execute(&terminate).await?;
                client.batch_execute(&begin).await?;
            }
            result => result?,
        }
        Ok(())
    }

    /// Takes the lock `name` until the transaction ends. Returns `false` if another session has it.
    pub(super) async fn try_lock(client: &Client, name: &str) -> Result<bool, Error> {
        let (high, low) = lock_keys(name);
        let select = format!("SELECT pg_catalog.pg_try_advisory_xact_lock({high}, {low})");
        client.query_typed_one(&select, &[]).await?.try_get(0)
    }

    /// Returns the last checkpoint that a task has committed, and the rows that were refused in it.
    pub(super) async fn get(&self, client: &Client, marker: &Marker) -> Result<Option<StoredMarker>, Error> {
        let select = format!("SELECT checkpoint, rejected FROM {} WHERE writer = $1", self.table);
        let Some(row) = client.query_typed_opt(&select, &[(&marker.writer, Type::TEXT)]).await? else {
            return Ok(None);
        };
        Ok(Some(StoredMarker::new(row.try_get(0)?, row.try_get(1)?)))
    }

    /// Sets the marker in the open transaction. Returns `false` if another task has committed this output.
    pub(super) async fn set(&self, client: &Client, marker: &Marker, refused: &Refused) -> Result<bool, Error> {
        let upsert = self.upsert("VALUES ($1, $2, $3, now())");
        let refused = StoredMarker::rejected(refused);
        client
            .execute_typed(
                &upsert,
                &[(&marker.writer, Type::TEXT), (&marker.checkpoint, Type::INT8), (&refused, Type::TEXT)],
            )
            .await
            .map(|rows| rows == 1)
    }

    /// Records in the open transaction that the marker's checkpoint has no refused rows any more.
    pub(super) async fn clear_refused(&self, client: &Client, marker: &Marker) -> Result<(), Error> {
        let update = format!("UPDATE {} SET rejected = '[]', committed_at = now() WHERE writer = $1", self.table);
        client.execute_typed(&update, &[(&marker.writer, Type::TEXT)]).await.map(drop)
    }
}
