//! Creates the replication slot, and watches the log that it retains.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use squall::HealthReporter;
use squall::metrics::{Counter, Gauge};
use tokio::time::{sleep, timeout};

use super::login::{Mode, connect};
use super::plan::Plan;
use super::position::{Loaded, Slot, parse_lsn};
use super::publication;
use super::wire::{Client, Error, literal, number};
use crate::outage::{Fault, SLOW, report_if_slow};

/// The interval at which the slot is read. The tables are read at every fifth time.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// The reader reconnects if a query of the watcher takes this long, because the server may have vanished.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);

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
            "the replication slot `{name}` is in use by the server's process {process}; if another topology or \
             another `url` reads this database, set `slot` to a new name"
        )));
    }
    Ok(Some(Slot { confirmed: parse_lsn(&confirmed)?, is_lost: is_lost == "t" }))
}

/// Creates a slot with the given options of the command, and returns its first position.
pub(super) async fn create(client: &mut Client, health: &HealthReporter, options: &str) -> Result<u64, Error> {
    let address = client.address.clone();
    let waiting = || {
        format!(
            "PostgreSQL at {address} has not created a replication slot after {} s; it waits for all open \
             transactions, which pg_stat_activity lists",
            SLOW.as_secs()
        )
    };
    let command = format!("CREATE_REPLICATION_SLOT {options}");
    let [_, lsn] = report_if_slow(Some(health), waiting, client.query_one(&command)).await?;
    parse_lsn(&lsn)
}

/// The metrics that follow the slot.
pub(super) struct Gauges {
    /// The bytes of log that the server keeps for the slot.
    pub retained: Gauge,
    /// The bytes of log that have not been read.
    pub lag: Gauge,
    /// The bytes by which the log has grown. It tells the autoscaler how fast the source reads, in the unit of the lag.
    pub arrived: Counter,
    /// 1 while the tables are loaded, which the autoscaler must not take for their rate of change.
    pub in_snapshot: Gauge,
}

/// Watches a slot and its tables on a connection of its own, which back-pressure does not hold up.
pub(super) struct Watcher<'a> {
    pub plan: &'a Plan,
    pub slot: &'a str,
    pub publication: &'a str,
    pub tables: &'a [Loaded],
    /// The position of the last batch, or 0 during the first snapshot.
    pub read: &'a AtomicU64,
    pub gauges: &'a Gauges,
    pub health: &'a HealthReporter,
}

impl Watcher<'_> {
    /// Returns the reason why the reader must reconnect. The log does not show a dropped table, its removal from the
    /// publication, or a change of its partitions or enums.
    pub async fn run(&self) -> Fault {
        let mut client = match connect(&self.plan.url, self.plan.password.as_ref(), Mode::Plain).await {
            Ok(client) => client,
            Err(fault) => return fault,
        };
        let slow = format!("PostgreSQL at {} has not answered for {} s", client.address, SLOW.as_secs());
        let (mut is_at_risk, mut log_end) = (false, None);
        for round in (0..5).cycle() {
            let check = timeout(WATCH_TIMEOUT, Box::pin(self.check(&mut client, &mut log_end, round == 4)));
            match report_if_slow(Some(self.health), || slow.clone(), check).await {
                Ok(Ok(true)) => {
                    is_at_risk = true;
                    self.health.problem(&format!(
                        "the replication slot `{}` is about to lose log; raise max_slot_wal_keep_size",
                        self.slot
                    ));
                }
                Ok(Ok(false)) if std::mem::take(&mut is_at_risk) => self.health.clear(),
                Ok(Ok(false)) => {}
                Ok(Err(fault)) => return fault,
                Err(_) => break,
            }
            sleep(WATCH_EVERY).await;
        }
        Fault::outage(format!("the server has not answered for {} s", WATCH_TIMEOUT.as_secs()))
    }

    /// Updates the gauges. Returns `true` if the server's next checkpoint would remove log that the slot needs.
    async fn check(&self, client: &mut Client, log_end: &mut Option<u64>, with_tables: bool) -> Result<bool, Fault> {
        let query = format!(
            "SELECT pg_current_wal_flush_lsn(), greatest(pg_current_wal_flush_lsn() - restart_lsn, 0), wal_status \
             FROM pg_replication_slots WHERE slot_name = {}",
            literal(self.slot)
        );
        let Some([end, retained, status]) = client.query(&query).await?.pop() else {
            return Err(Fault::outage(format!("the replication slot `{}` has disappeared", self.slot)));
        };
        let (end, retained, read) = (parse_lsn(&end)?, number(&retained)?, self.read.load(Ordering::Relaxed));
        let lag = if read == 0 { retained } else { end.saturating_sub(read).cast_signed() };
        self.gauges.retained.set(retained);
        self.gauges.lag.set(lag);
        self.gauges.arrived.add(log_end.replace(end).map_or(0, |before| end.saturating_sub(before)));
        if with_tables {
            let tables = publication::read(client, self.plan, self.publication).await?;
            if Loaded::of(&self.plan.spouts, &tables) != self.tables {
                return Err(Fault::outage("a table, its partitions or the publication has changed".to_owned()));
            }
        }
        Ok(status == "unreserved")
    }
}
