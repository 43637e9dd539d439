//! Reads and creates replication slots.

use squall::HealthReporter;

use super::position::{Slot, behind_slot, parse_lsn};
use super::wire::{Client, Error, literal};
use crate::outage::{Fault, SLOW, report_if_slow};

/// Returns the state of a slot, if it exists. Fails if the source cannot use it.
pub(super) async fn read(client: &mut Client, name: &str) -> Result<Option<Slot>, Fault> {
    let query = format!(
        "SELECT plugin = 'pgoutput' AND database = current_database(), active_pid, \
         coalesce(confirmed_flush_lsn, '0/0'), wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' <> '' \
         FROM pg_replication_slots s WHERE slot_name = {}",
        literal(name)
    );
    let Some([is_usable, process, confirmed, is_lost]) = client.query(&query).await?.pop() else { return Ok(None) };
    if is_usable != "t" {
        let cause =
            format!("the replication slot `{name}` is for another database or plugin; set `slot` to a new name");
        return Err(Fault::setup(cause));
    }
    if !process.is_empty() {
        return Err(Fault::outage(format!(
            "the replication slot `{name}` is in use by the server's process {process}; a process that has \
             died frees it within 10 s; if another topology or another `url` reads this database, set `slot` to a new \
             name"
        )));
    }
    Ok(Some(Slot { confirmed: parse_lsn(&confirmed)?, is_lost: is_lost == "t" }))
}

/// Fails if the slot of a checkpoint at `lsn` still exists, and has confirmed a later position.
pub(super) async fn check_not_ahead(client: &mut Client, name: &str, lsn: u64) -> Result<(), Fault> {
    let query = format!(
        "SELECT coalesce(confirmed_flush_lsn, '0/0') FROM pg_replication_slots \
         WHERE slot_name = {} AND database = current_database()",
        literal(name)
    );
    let Some([confirmed]) = client.query(&query).await?.pop() else { return Ok(()) };

    let confirmed = parse_lsn(&confirmed)?;
    if confirmed > lsn { Err(Fault::setup(behind_slot(name, confirmed, lsn))) } else { Ok(()) }
}

/// Creates a slot with the given options of the command, and returns its first position.
pub(super) async fn create(client: &mut Client, health: &HealthReporter, options: &str) -> Result<u64, Error> {
    let address = client.address.clone();
    let waiting = || {
        Fault::outage(format!(
            "PostgreSQL at {address} has not created a replication slot after {} s; it waits for all open \
             transactions, which pg_stat_activity lists",
            SLOW.as_secs()
        ))
    };
    let command = format!("CREATE_REPLICATION_SLOT {options}");
    let [_, lsn] = report_if_slow(Some(health), waiting, client.query_one(&command)).await?;
    parse_lsn(&lsn)
}
