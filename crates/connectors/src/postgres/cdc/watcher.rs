//! Watches the slot and the catalog while the reader streams.
//!
//! The log does not show every change of a table's definition. The watcher therefore reads the catalog at intervals,
//! and whenever the stream describes a table, which it does before the first change that follows an `ALTER TABLE`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use squall::HealthReporter;
use squall::metrics::{Counter, Gauge};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::plan::Plan;
use super::position::{Loaded, parse_lsn};
use super::publication;
use super::switchover::Marker;
use super::wire::{Client, literal, number};
use crate::outage::{Fault, SLOW, report_if_slow};

/// The interval at which the slot is read. The tables are read at every fifth time.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// The reader reconnects if a query of the watcher takes this long, because the server may have vanished.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two checks while a streamed transaction is not yet visible in the catalog.
const RETRY_AFTER: Duration = Duration::from_millis(50);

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

/// The transactions whose changes of the catalog a check has seen.
#[derive(Default)]
pub(super) struct Checked {
    /// The end of the log before the check.
    lsn: u64,
    /// The transactions that may have been altering a table. The server streams a commit slightly before other
    /// sessions see it, or long before if it waits for a synchronous standby.
    altering: Vec<u32>,
}

impl Checked {
    /// Returns `true` if the check saw the transaction `id`, whose commit record is at `lsn`.
    pub fn has_seen(&self, id: u32, lsn: u64) -> bool {
        lsn < self.lsn && !self.altering.contains(&id)
    }
}

/// Watches a slot and its tables on a connection of its own, which back-pressure does not hold up.
pub(super) struct Watcher<'a> {
    pub client: Mutex<Client>,
    pub plan: &'a Plan,
    pub slot: &'a str,
    pub publication: &'a str,
    pub tables: &'a [Loaded],
    /// The position of the last batch, or 0 during the first snapshot.
    pub read: &'a AtomicU64,
    /// The position of the newest durable checkpoint, or 0.
    pub confirmed: &'a AtomicU64,
    pub gauges: &'a Gauges,
    pub health: &'a HealthReporter,
}

impl Watcher<'_> {
    /// Returns the reason why the reader must reconnect. Drops `marker` once a checkpoint has reached `slot_lsn`.
    pub async fn run(&self, mut marker: Option<&Marker>, slot_lsn: u64) -> Fault {
        let (mut is_at_risk, mut log_end, mut round) = (false, None, 0_u64);
        loop {
            round += 1;
            let mut client = self.client.lock().await;
            let slow = slow_message(&client);
            let check = async {
                let is_at_risk = self.check_slot(&mut client, &mut log_end).await?;
                if let Some(marker) = marker.take_if(|_| self.confirmed.load(Ordering::Relaxed) >= slot_lsn) {
                    marker.remove(&mut client).await?;
                }
                if round % 5 == 0 {
                    self.check_tables(&mut client).await?;
                }
                Ok(is_at_risk)
            };
            match self.limited(slow, Box::pin(check)).await {
                Ok(true) => {
                    is_at_risk = true;
                    let message = format!(
                        "the replication slot `{}` is about to lose log; raise max_slot_wal_keep_size",
                        self.slot
                    );
                    Fault::outage(message).report(self.health);
                }
                Ok(false) if std::mem::take(&mut is_at_risk) => self.health.clear(),
                Ok(false) => {}
                Err(fault) => return fault,
            }
            drop(client);
            sleep(WATCH_EVERY).await;
        }
    }

    /// Fails unless the tables are unchanged after the transaction `id`, whose commit record is at `lsn`.
    pub async fn check_after(&self, id: u32, lsn: u64) -> Result<Checked, Fault> {
        const ALTERING: &str = "SELECT transactionid FROM pg_locks WHERE locktype = 'transactionid' AND granted \
            AND virtualtransaction IN (SELECT virtualtransaction FROM pg_locks WHERE locktype = 'relation' \
            AND mode = 'AccessExclusiveLock' AND granted)";
        loop {
            let mut client = self.client.lock().await;
            let slow = slow_message(&client);
            let check = async {
                let [end] = client.query_one("SELECT pg_current_wal_flush_lsn()").await?;
                let altering = client.query(ALTERING).await?.into_iter().map(|[id]| number(&id));
                let checked = Checked { lsn: parse_lsn(&end)?, altering: altering.collect::<Result<_, _>>()? };
                self.check_tables(&mut client).await?;
                Ok(checked)
            };
            let checked = self.limited(slow, Box::pin(check)).await?;
            if checked.has_seen(id, lsn) {
                return Ok(checked);
            }
            drop(client);
            sleep(RETRY_AFTER).await;
        }
    }

    /// Reports `slow` while a check takes long, and fails if it times out.
    async fn limited<T>(&self, slow: String, check: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let result =
            report_if_slow(Some(self.health), || Fault::silent(slow.clone()), timeout(WATCH_TIMEOUT, check)).await;
        result.map_err(|_| Fault::silent(format!("the server has not answered for {} s", WATCH_TIMEOUT.as_secs())))?
    }

    /// Updates the gauges. Returns `true` if the server's next checkpoint would remove log that the slot needs.
    async fn check_slot(&self, client: &mut Client, log_end: &mut Option<u64>) -> Result<bool, Fault> {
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
        Ok(status == "unreserved")
    }

    /// Fails if a table differs from the one that was loaded. The next connection decides whether to reload or stop.
    async fn check_tables(&self, client: &mut Client) -> Result<(), Fault> {
        // A migration that commits between two queries can look like an error of the setup.
        let tables = publication::read(client, self.plan, &Loaded::origins(self.tables), self.publication).await;
        let tables = tables.map_err(|fault| Fault { is_setup: false, ..fault })?;

        match Loaded::of(&self.plan.spouts, &tables).iter().zip(self.tables).all(|(now, then)| now.is_like(then)) {
            true => Ok(()),
            false => Err(Fault::outage("a table, its partitions or the publication has changed".to_owned())),
        }
    }
}

fn slow_message(client: &Client) -> String {
    format!("PostgreSQL at {} has not answered for {} s", client.address, SLOW.as_secs())
}
