//! Ends the replication sessions of a source's earlier owners.
//!
//! A process that is cut off from the masters keeps its session, and with it the slot and the locks of a snapshot.
//! Each session therefore has a [label](crate::postgres::label).

use std::time::Duration;

use tokio::time::sleep;

use super::wire::{Client, number};
use crate::outage::Fault;
use crate::ownership::Ownership;
use crate::postgres::label::{KEY, Label};

/// The time between two checks whether the earlier sessions have ended.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Labels the session of `client`, and ends those of earlier owners. Fails if a later owner has a session.
pub(super) async fn take_over(client: &mut Client, ownership: &Ownership, slot: &str) -> Result<(), Fault> {
    let label = Label::new(ownership, &format!("slot {slot}"));
    client.execute(&format!("SELECT pg_advisory_lock_shared({})", label.key)).await?;

    let sessions = "FROM pg_locks JOIN pg_stat_activity USING (pid) \
                    WHERE backend_type = 'walsender' AND datname = current_database()";
    let [highest] = client.query_one(&format!("SELECT max({KEY}) {sessions} AND {}", label.any_owner())).await?;
    ownership.observe(label.version_of(number(&highest)?))?;

    let terminate = format!("SELECT pg_terminate_backend(pid) {sessions} AND {}", label.earlier_owner());
    while !client.query::<1>(&terminate).await?.is_empty() {
        sleep(POLL_EVERY).await;
    }
    Ok(())
}
