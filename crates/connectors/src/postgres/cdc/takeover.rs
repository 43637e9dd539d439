//! Ends the replication sessions of a source's earlier owners.
//!
//! A process that is cut off from the masters keeps its session, and with it the slot. Each session therefore holds a
//! shared advisory lock as a label. Its first key identifies the source, and its second is the assignment version.

use std::time::Duration;

use squall::Fencing;
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::wire::{Client, number};
use crate::outage::Fault;

/// The time between two checks whether the earlier sessions have ended.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Labels the session of `client`, and ends those of earlier owners. Fails if a later owner has a session.
pub(super) async fn take_over(client: &mut Client, fencing: &Fencing, slot: &str) -> Result<(), Fault> {
    let Some(scope) = fencing.scope() else { return Ok(()) };

    // Both keys are signed 32-bit integers. All releases must agree on them.
    let source = xxh3_64_with_seed(slot.as_bytes(), scope) >> 33;
    let version = i32::try_from(fencing.token().number() >> 64).unwrap_or(i32::MAX);
    client.execute(&format!("SELECT pg_advisory_lock_shared({source}, {version})")).await?;

    let sessions = format!(
        "FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' AND objsubid = 2 \
         AND classid = {source} AND backend_type = 'walsender' AND datname = current_database()"
    );
    let [later] = client.query_one(&format!("SELECT count(*) {sessions} AND objid > {version}")).await?;
    if number::<u32>(&later)? > 0 {
        return Err(Fault::outage(format!("another worker has taken over the replication slot `{slot}`")));
    }

    let terminate = format!("SELECT pg_terminate_backend(pid) {sessions} AND objid < {version}");
    while !client.query::<1>(&terminate).await?.is_empty() {
        sleep(POLL_EVERY).await;
    }
    Ok(())
}
