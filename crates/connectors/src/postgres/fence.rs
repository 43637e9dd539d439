//! Keeps the earlier owners of a sink task from writing, in transactions that have no marker.
//!
//! A task labels its session when it first writes, and not when it connects, because the next version of a topology
//! connects while the current one still writes. It writes only within a lease, which begins when it finds no label of
//! a later owner. A new owner waits for the leases of earlier ones to end, and then ends their open transactions.
//!
//! The session's label outlives its transaction. Behind a pooler it therefore stays on some server connection, which is
//! harmless: it blocks nobody, and still shows a version that has written. For the same reason, only the label of a
//! transaction identifies a process to terminate.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_postgres::{Client, Error};

use super::connection::is_setup;
use super::label::{KEY, Label};
use crate::ownership::Ownership;

/// The time for which a task writes without reading `pg_locks`, which briefly blocks the server's lock manager. All
/// releases must agree on it.
const LEASE: Duration = Duration::from_millis(500);

/// Selects no row, but needs the privileges of all statements of a fence.
const PROBE: &str = "SELECT pg_catalog.pg_advisory_lock_shared(pid), pg_catalog.pg_advisory_unlock_shared(pid), \
    pg_catalog.pg_advisory_xact_lock_shared(pid), pg_catalog.pg_terminate_backend(pid) \
    FROM pg_catalog.pg_locks WHERE pid < 0";

/// The fence of one connection.
pub(super) struct Fence {
    ownership: Arc<Ownership>,
    lease: Mutex<Option<Lease>>,
}

#[derive(Clone, Copy)]
struct Lease {
    label: Label,
    began: Instant,
}

impl Fence {
    /// Returns the fence, or `None` if the server or the role lacks advisory locks or `pg_locks`.
    pub(super) async fn new(client: &Client, ownership: &Arc<Ownership>) -> Result<Option<Self>, Error> {
        match client.batch_execute(PROBE).await {
            Ok(()) => Ok(Some(Self { ownership: Arc::clone(ownership), lease: Mutex::new(None) })),
            Err(error) if is_setup(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Begins a transaction with the statements `begin`. It may write only if [`Ownership::check`] then succeeds.
    pub(super) async fn begin(&self, client: &Client, begin: &str) -> Result<(), Error> {
        let transaction = Label::new(&self.ownership, "transaction");
        let label = Label::new(&self.ownership, "session");
        client
            .batch_execute(&format!("{begin}; SELECT pg_catalog.pg_advisory_xact_lock_shared({})", transaction.key))
            .await?;

        // The lease is checked after the transaction has its label, so a new owner that has waited finds that label.
        let last = *self.lease.lock();
        if last.is_some_and(|it| it.label == label && it.began.elapsed() < LEASE) {
            return Ok(());
        }

        let began = Instant::now();
        let keys = show(client, label).await?;
        if keys.iter().any(|key| self.ownership.observe(label.version_of(*key)).is_err()) {
            return Ok(());
        }

        let last_key = last.map(|it| it.label.key);
        if last_key != Some(label.key) {
            if keys.iter().any(|key| *key < label.key && Some(*key) != last_key) {
                sleep(LEASE).await;
            }
            end_earlier(client, label, transaction).await?;
        }

        *self.lease.lock() = Some(Lease { label, began });
        Ok(())
    }
}

/// Takes a label unless the server has it. Returns the keys of all owners' labels, as read after that.
async fn show(client: &Client, label: Label) -> Result<Vec<i64>, Error> {
    let select = format!("SELECT {KEY} FROM pg_catalog.pg_locks WHERE {}", label.any_owner());
    let read = async || -> Result<Vec<i64>, Error> {
        client.query_typed(&select, &[]).await?.iter().map(|row| row.try_get(0)).collect()
    };

    let keys = read().await?;
    if keys.contains(&label.key) {
        return Ok(keys);
    }

    client.batch_execute(&format!("SELECT pg_catalog.pg_advisory_lock_shared({})", label.key)).await?;
    read().await
}

/// Terminates the open transactions of earlier owners, and releases the earlier labels of this server connection.
async fn end_earlier(client: &Client, session: Label, transaction: Label) -> Result<(), Error> {
    let statements = format!(
        "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_locks WHERE {}; \
         SELECT pg_catalog.pg_advisory_unlock_shared({KEY}) FROM pg_catalog.pg_locks \
         WHERE {} AND pid = pg_catalog.pg_backend_pid()",
        transaction.earlier_owner(),
        session.earlier_owner()
    );
    client.batch_execute(&statements).await
}
