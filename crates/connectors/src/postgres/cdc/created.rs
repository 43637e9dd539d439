//! Drops the slot and the publication that a reader created, if no checkpoint needs them.
//!
//! Another reader may have begun to use them, such as the task's successor on another worker. Each reader therefore
//! holds shared advisory locks on the names that it uses, and an object is dropped only under its exclusive lock.

use std::time::Duration;

use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use super::position::parse_lsn;
use super::wire::{Client, Error, literal};
use crate::postgres::names::quote;

/// The time between two checks whether the reader's own sessions have ended.
const POLL_EVERY: Duration = Duration::from_millis(10);
/// Identifies a row of `pg_stat_activity`, also if its process ID is reused.
const SESSION: &str = "concat(pid, ' ', backend_start)";

/// A named object on the server.
#[derive(Clone, Copy)]
pub(super) enum Object<'a> {
    Slot(&'a str),
    Publication(&'a str),
}

impl Object<'_> {
    /// Returns the key of the advisory lock. All releases must agree on it.
    fn key(self) -> u64 {
        let name = match self {
            Self::Slot(name) => format!("squall slot {name}"),
            Self::Publication(name) => format!("squall publication {name}"),
        };
        xxh3_64(name.as_bytes()) >> 1
    }

    /// Keeps other readers from dropping the object until this connection ends.
    pub async fn hold(self, client: &mut Client) -> Result<(), Error> {
        client.execute(&format!("SELECT pg_advisory_lock_shared({})", self.key())).await
    }

    /// Takes the exclusive lock until the transaction ends. Returns `false` if another connection holds the object.
    pub async fn try_lock(self, client: &mut Client) -> Result<bool, Error> {
        let [is_locked] = client.query_one(&format!("SELECT pg_try_advisory_xact_lock({})", self.key())).await?;
        Ok(is_locked == "t")
    }
}

/// A permanent slot that the reader created.
pub(super) struct NewSlot {
    pub name: String,
    /// The slot's first position, or `None` until the server has answered.
    pub start: Option<u64>,
}

/// A publication that the reader created, or to which it added tables.
pub(super) struct NewPublication {
    pub name: String,
    /// The added tables as SQL lists them, or `None` if the whole publication is new.
    pub tables: Option<String>,
}

impl NewPublication {
    fn undo_statement(&self) -> String {
        let name = quote(&self.name);
        match &self.tables {
            Some(tables) => format!("ALTER PUBLICATION {name} DROP TABLE {tables};"),
            None => format!("DROP PUBLICATION IF EXISTS {name};"),
        }
    }
}

/// The changes that a reader has made on the server. Each is recorded before its statement is sent, because the server
/// can complete a statement whose client has gone.
#[derive(Default)]
pub(super) struct Created {
    /// The reader's latest session.
    session: String,
    pub slot: Option<NewSlot>,
    pub publication: Option<NewPublication>,
}

impl Created {
    pub fn is_empty(&self) -> bool {
        self.slot.is_none() && self.publication.is_none()
    }

    /// Records the session that makes the next changes.
    pub async fn set_session(&mut self, client: &mut Client) -> Result<(), Error> {
        let query = format!("SELECT {SESSION} FROM pg_stat_activity WHERE pid = pg_backend_pid()");
        [self.session] = client.query_one(&query).await?;
        Ok(())
    }

    /// Returns the statements with which an operator can undo the changes.
    pub fn undo_statements(&self) -> String {
        let slot = self.slot.iter().map(|slot| drop_slot_statement(&slot.name));
        let publication = self.publication.iter().map(NewPublication::undo_statement);
        Vec::from_iter(slot.chain(publication)).join(" ")
    }

    /// Undoes the changes on a new connection, except for objects that another reader uses. It can be repeated after an
    /// error or a cancellation.
    pub async fn undo(&mut self, client: &mut Client) -> Result<(), Error> {
        self.end_session(client).await?;
        client.execute("BEGIN").await?;

        if let Some(slot) = &self.slot
            && !drop_unused(client, slot).await?
        {
            // The reader that took over the slot also needs the publication.
            self.publication = None;
        }
        self.slot = None;

        if let Some(publication) = &self.publication
            && Object::Publication(&publication.name).try_lock(client).await?
        {
            client.execute(&publication.undo_statement()).await?;
        }
        client.execute("COMMIT").await?;
        self.publication = None;
        Ok(())
    }

    /// Ends the reader's session, which does not notice its closed socket while it waits for a lock or a transaction.
    async fn end_session(&self, client: &mut Client) -> Result<(), Error> {
        let session = literal(&self.session);
        let query = format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {SESSION} = {session}");
        while !client.query::<1>(&query).await?.is_empty() {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }
}

/// Drops a slot if it exists. Returns `false` if another reader uses it or has used it.
async fn drop_unused(client: &mut Client, slot: &NewSlot) -> Result<bool, Error> {
    if !Object::Slot(&slot.name).try_lock(client).await? {
        return Ok(false);
    }

    let query = format!(
        "SELECT active, coalesce(confirmed_flush_lsn, '0/0') FROM pg_replication_slots WHERE slot_name = {}",
        literal(&slot.name)
    );
    let Some([is_active, confirmed]) = client.query(&query).await?.pop() else { return Ok(true) };

    // Only a checkpoint moves a slot, and this reader has had none.
    let confirmed = parse_lsn(&confirmed)?;
    if is_active == "t" || slot.start.is_some_and(|start| start != confirmed) {
        return Ok(false);
    }

    client.execute(&drop_slot_statement(&slot.name)).await?;
    Ok(true)
}

pub(super) fn drop_slot_statement(slot: &str) -> String {
    format!("SELECT pg_drop_replication_slot({});", literal(slot))
}
