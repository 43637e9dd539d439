//! Reads the snapshot and the changes of one database, and reconnects after failures.
//!
//! The snapshot comes from a temporary slot of its own, so a snapshot can be repeated without replacing the slot that
//! streams. That one is older, and skips the transactions that the snapshot has.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use squall::metrics::Text;
use squall::{HealthReporter, Logger, RecordBatch, SpoutWaker};
use squall_types::Backoff;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};

use super::created::{Created, NewSlot, Object, drop_slot_statement};
use super::decoder::Decoder;
use super::login::{Mode, connect};
use super::pgoutput::Message;
use super::plan::Plan;
use super::position::{Loaded, Position, Server, Slot, format_lsn, parse_lsn};
use super::publication::{Origins, Published, renames};
use super::publish::{self, Publication};
use super::slot;
use super::snapshot;
use super::switchover::{self, Marker};
use super::takeover::take_over;
use super::watcher::{Checked, Gauges, Watcher};
use super::wire::{Client, Error, literal, number};
use crate::backoff::jittered;
use crate::io_thread::Stop;
use crate::outage::{Fault, SLOW, report_if_slow};
use crate::ownership::Ownership;
use crate::postgres::names::quote;

/// The interval at which the server is told the confirmed position.
const STATUS_EVERY: Duration = Duration::from_millis(500);
/// A stream that is silent for this long is reopened. Even a busy server sends keepalives.
const MAX_SILENCE: Duration = Duration::from_secs(120);
/// The time that a closing reader spends on its last status.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// The time that a reader spends on dropping the objects that it created. A topology that fails waits 3 s for it.
const UNDO_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The oldest supported release.
const MIN_VERSION: u32 = 130_000;
/// The first release whose standbys can keep a copy of a slot.
const FAILOVER_VERSION: u32 = 170_000;

/// A batch for the source's task.
pub(super) struct Chunk {
    pub batch: RecordBatch,
    /// The default position if the batch ends inside a transaction, where no checkpoint saves it.
    pub position: Position,
    /// The rows of the snapshot that have been read, and their estimated total.
    pub progress: (u64, u64),
}

/// The reader's connection to the source's task.
pub(super) struct Link {
    /// Whether a later run can resume from a checkpoint. Otherwise the slot is temporary.
    pub is_durable: bool,
    /// Whether a checkpoint may have a position that needs the slot and the publication.
    pub is_in_checkpoint: AtomicBool,
    /// The position of the newest durable checkpoint, or 0.
    pub confirmed: AtomicU64,
    /// The position of the last batch, or 0.
    pub read: AtomicU64,
    /// Whether the server has asked for a status. A server that shuts down does so until all its log is confirmed.
    pub is_awaited: AtomicBool,
    pub waker: SpoutWaker,
    /// `None` outside a cluster.
    pub ownership: Option<Ownership>,
    pub health: HealthReporter,
    pub logger: Logger,
    pub gauges: Gauges,
    pub left_behind: Text,
}

impl Link {
    /// Publishes the statements that drop the slot and the source's own publication, if they outlive the topology.
    pub fn announce(&self, slot: &str, publication: Option<&str>) {
        if self.is_durable && !slot.is_empty() {
            let mut statement = drop_slot_statement(slot);
            statement.extend(publication.map(|name| format!(" DROP PUBLICATION {};", quote(name))));
            self.left_behind
                .set(&format!("a replication slot, for which PostgreSQL keeps its log until you run: {statement}"));
        }
    }

    /// Records that a checkpoint has this position, or is about to have it.
    pub fn note_saved(&self, position: &Position) {
        if self.is_durable && !position.slot.is_empty() {
            self.is_in_checkpoint.store(true, Ordering::Release);
        }
    }
}

/// The objects on the server that one connection uses.
struct Setup {
    version: u32,
    system: String,
    timeline: u32,
    slot: String,
    marker: Option<Marker>,
    publication: String,
    /// The name for a snapshot's slot.
    snapshot: String,
    /// The indexes of the spouts whose tables must be loaded.
    stale: Vec<usize>,
    tables: Vec<Published>,
    /// The slot's position, which must not move back.
    confirmed: u64,
}

pub(super) struct Reader {
    plan: Arc<Plan>,
    link: Arc<Link>,
    chunks: mpsc::Sender<Chunk>,
    /// The place that the decoder has reached, except for its `lsn` and `last`.
    position: Position,
    /// The position of the restored checkpoint, which the previous run may not have confirmed.
    restored: u64,
    /// The origins of the spouts, which outlast `position` during a snapshot, and the identifier of their system.
    origins: Origins,
    origin_system: String,
    decoder: Decoder,
    progress: (u64, u64),
    backoff: Backoff,
    /// The slot's position when the current stream began, if one is open.
    streams_from: Option<u64>,
    /// Whether the stream has reached the decoder's position, which shows that the server's log is the one that was
    /// read. The slot stays where it is until then, so that a later connection can repeat the check.
    is_verified: bool,
    /// The name for the publication of a run that cannot be resumed.
    temporary_name: String,
    created: Created,
}

impl Reader {
    pub fn new(plan: Arc<Plan>, link: Arc<Link>, chunks: mpsc::Sender<Chunk>, position: Position) -> Self {
        let decoder = Decoder::new(Arc::clone(&plan), position.lsn, position.last);
        let backoff = jittered(Duration::from_millis(100), Duration::from_secs(5));
        Self {
            plan,
            link,
            chunks,
            restored: position.lsn,
            origins: Loaded::origins(&position.tables),
            origin_system: position.system.clone(),
            position,
            decoder,
            progress: (0, 0),
            backoff,
            streams_from: None,
            is_verified: false,
            temporary_name: publish::temporary_name(),
            created: Created::default(),
        }
    }

    /// Reads until `stop` resolves, and then confirms the last checkpoint. Without one, drops what it created.
    pub async fn run(mut self, stop: Stop) {
        let mut client = None;
        tokio::select! {
            _ = stop => {}
            never = Box::pin(self.reconnect(&mut client)) => match never {},
        }
        if let Some(mut client) = client {
            // The next run confirms the position if this fails.
            let _ = timeout(CLOSE_TIMEOUT, self.send_status(&mut client)).await;
        }

        // The task has stopped, so no further checkpoint can take a position.
        self.undo().await;
    }

    /// Drops the objects that this reader created, unless a checkpoint may need them.
    async fn undo(&mut self) {
        if self.created.is_empty() || self.link.is_in_checkpoint.load(Ordering::Acquire) {
            return;
        }

        let had_slot = self.created.slot.is_some();
        let undo = async {
            let mut client = connect(&self.plan.url, self.plan.password.as_ref(), Mode::Plain).await?;
            self.created.undo(&mut client).await.map_err(Fault::from)
        };
        let result = timeout(UNDO_TIMEOUT, Box::pin(undo)).await;
        if had_slot && self.created.slot.is_none() {
            self.link.left_behind.set("");
        }

        let cause = match result {
            Ok(Ok(())) => return,
            Ok(Err(fault)) => fault.message,
            Err(_) => format!("the server has not answered for {} s", UNDO_TIMEOUT.as_secs_f32()),
        };
        let statements = self.created.undo_statements();
        self.link.logger.warn(&format!("cannot drop what this run created in PostgreSQL: {cause}; run: {statements}"));
    }

    /// Retries even after an error of the setup, which an operator can correct while a cluster's task runs.
    async fn reconnect(&mut self, open: &mut Option<Client>) -> Infallible {
        loop {
            let fault = match self.connect().await {
                Ok(client) => {
                    let client = open.insert(client);
                    let Err(fault) = self.read(client).await;
                    let message =
                        format!("cannot read changes from PostgreSQL at {}: {}", client.address, fault.message);
                    Fault { message, ..fault }
                }
                Err(fault) => fault,
            };
            (*open, self.streams_from) = (None, None);
            if fault.is_setup {
                // A cluster's task can wait for an operator for days, while the slot keeps all log. Once the task has a
                // position, a checkpoint can take it at any time.
                let has_position = !self.position.slot.is_empty() || self.link.read.load(Ordering::Relaxed) != 0;
                if !(self.link.is_durable && has_position) {
                    // The end of a slow request has cleared the report, and the source must not look healthy meanwhile.
                    self.link.health.begin_opening();
                    self.undo().await;
                }
            }
            fault.report(&self.link.health);

            let delay = self.backoff.delay();
            tracing::debug!(?delay, cause = fault.message, "reconnecting to PostgreSQL");
            sleep(delay).await;
        }
    }

    /// Connects, unless a later owner has been seen. That one would lose the slot whenever it has to reconnect.
    async fn connect(&self) -> Result<Client, Fault> {
        self.link.ownership.as_ref().map_or(Ok(()), Ownership::check)?;
        connect(&self.plan.url, self.plan.password.as_ref(), Mode::Replication).await
    }

    async fn read(&mut self, client: &mut Client) -> Result<Infallible, Fault> {
        let (plan, link) = (Arc::clone(&self.plan), Arc::clone(&self.link));
        let setup = Box::pin(self.set_up(client)).await?;
        let tables = Loaded::of(&plan.spouts, &setup.tables);
        self.origins = Loaded::origins(&tables);
        self.origin_system.clone_from(&setup.system);

        let watcher = Watcher {
            client: Mutex::new(connect(&plan.url, plan.password.as_ref(), Mode::Plain).await?),
            plan: &plan,
            slot: &setup.slot,
            publication: &setup.publication,
            tables: &tables,
            read: &link.read,
            confirmed: &link.confirmed,
            gauges: &link.gauges,
            health: &link.health,
        };
        let read = async {
            self.decoder.connect(setup.tables.clone());
            if !setup.stale.is_empty() {
                self.load(client, &setup).await?;
            }
            self.position = Position {
                system: setup.system.clone(),
                timeline: Some(setup.timeline),
                slot: setup.slot.clone(),
                tables: tables.clone(),
                ..Position::default()
            };
            self.stream(client, &setup, &watcher).await
        };
        tokio::select! {
            fault = Box::pin(watcher.run(setup.marker.as_ref(), setup.confirmed)) => Err(fault),
            result = Box::pin(read) => result,
        }
    }

    /// Prepares the server for a stream, and creates the slot if needed.
    async fn set_up(&mut self, client: &mut Client) -> Result<Setup, Fault> {
        let link = Arc::clone(&self.link);
        let slow = format!(
            "PostgreSQL at {} has not answered for {} s; check the server, and the locks on its tables",
            client.address,
            SLOW.as_secs()
        );
        let inspect = Box::pin(self.inspect(client));
        let (mut setup, state) = report_if_slow(Some(&link.health), || Fault::silent(slow.clone()), inspect).await?;
        let slot = &setup.slot;
        setup.confirmed = match state {
            Some(state) if !state.is_lost => state.confirmed,
            _ => {
                if state.is_some() {
                    // No position depends on this slot.
                    client.execute(&format!("DROP_REPLICATION_SLOT {}", quote(slot))).await?;
                }
                self.create_slot(client, slot, setup.version).await?
            }
        };
        self.link.announce(slot, self.plan.publication.is_none().then_some(&setup.publication));
        Ok(setup)
    }

    /// Checks the server, publishes the tables, and decides which of them to load. Also returns the slot's state.
    async fn inspect(&mut self, client: &mut Client) -> Result<(Setup, Option<Slot>), Fault> {
        let plan = &*self.plan;
        let link = &*self.link;
        let (version, process) = check_settings(client).await?;
        let [system, timeline, lsn, database] = client.query_one("IDENTIFY_SYSTEM").await?;
        let publication = match link.is_durable {
            true => Publication::permanent(plan, &database),
            false => Publication::temporary(client, plan, &database, &self.temporary_name).await?,
        };
        let slot = match link.is_durable {
            true => plan.slot.clone().unwrap_or_else(|| plan.default_name(&database)),
            false => format!("squall_run_{process}"),
        };

        if let Some(ownership) = &link.ownership {
            take_over(client, ownership, &slot).await?;
        }
        self.created.set_session(client).await?;
        Object::Slot(&slot).hold(client).await?;
        Object::Publication(&publication.name).hold(client).await?;
        if !link.is_durable {
            for name in publish::abandoned(client, &self.temporary_name).await? {
                link.logger.warn(&format!("an earlier run has left a publication; run: DROP PUBLICATION {name};"));
            }
        }

        let timeline = number(&timeline)?;
        let state = slot::read(client, &slot).await?;
        let mut marker = Marker::find(client, &slot).await?;
        let position = Position { lsn: self.decoder.lsn(), ..self.position.clone() };
        let lacks_log = marker.is_some() || state.is_none_or(|it| it.is_lost);

        let mut resumes = link.is_durable && position.slot == slot;
        if resumes
            && lacks_log
            && position.system == system
            && switchover::was_promoted(client, &position, timeline).await?
        {
            link.logger.warn(&format!("a standby was promoted without a copy of the replication slot `{slot}`"));
            resumes = false;
            if marker.is_none() {
                marker = Some(Marker::create(client, &slot).await?);
            }
        } else if resumes {
            let server = Server { system: &system, lsn: parse_lsn(&lsn)?, slot: state };
            position.check_log(&server).map_err(Fault::setup)?;
        } else if link.is_durable && position.system == system {
            slot::check_not_ahead(client, &position.slot, self.restored).await?;
        }

        if self.origin_system != system {
            self.origins.clear();
        }
        let tables = publication.ensure(client, plan, &self.origins, &mut self.created).await?;
        for warning in publication.risks(client, &tables).await?.into_iter().chain(renames(plan, &tables)) {
            link.logger.warn(&warning);
        }

        let covered = position.covers(&plan.spouts, &tables);
        let stale = (0..tables.len()).filter(|it| !resumes || !covered[*it] || self.decoder.is_stale(*it)).collect();
        if resumes && self.restored == position.lsn {
            link.confirmed.fetch_max(self.restored, Ordering::Relaxed);
        }

        let snapshot = format!("squall_snapshot_{process}");
        let publication = publication.name;
        Ok((
            Setup { version, system, timeline, slot, marker, publication, snapshot, stale, tables, confirmed: 0 },
            state,
        ))
    }

    /// Creates the slot that streams, and returns its first position.
    async fn create_slot(&mut self, client: &mut Client, name: &str, version: u32) -> Result<u64, Error> {
        let is_durable = self.link.is_durable;
        let kind = match is_durable {
            true if version >= FAILOVER_VERSION => "LOGICAL pgoutput (SNAPSHOT 'nothing', FAILOVER true)",
            true => "LOGICAL pgoutput NOEXPORT_SNAPSHOT",
            false => "TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT",
        };
        let options = format!("{} {kind}", quote(name));
        let record = |start| is_durable.then(|| NewSlot { name: name.to_owned(), start });

        self.created.slot = record(None);
        let result = slot::create(client, &self.link.health, &options).await;

        // After an error, a slot of this name may be another reader's.
        self.created.slot = result.as_ref().ok().and_then(|start| record(Some(*start)));
        result
    }

    /// Replaces the rows of the stale tables with a snapshot.
    async fn load(&mut self, client: &mut Client, setup: &Setup) -> Result<(), Fault> {
        let slot = &setup.snapshot;
        let tables = Vec::from_iter(setup.stale.iter().map(|index| &setup.tables[*index]));
        if !self.position.slot.is_empty() {
            let names = Vec::from_iter(tables.iter().map(|it| it.table.name.as_str())).join(", ");
            self.link.logger.warn(&format!("reloading {names}, because the slot, a source or a table has changed"));
        }

        client.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
        let options = format!("{slot} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT");
        let lsn = slot::create(client, &self.link.health, &options).await?;
        let waiting =
            || Fault::outage("the snapshot waits for a lock on a table; pg_locks lists its holder".to_owned());
        for table in &tables {
            report_if_slow(Some(&self.link.health), waiting, snapshot::lock(client, table)).await?;
        }

        if tables.len() == setup.tables.len() {
            self.position = Position::default();
        }
        self.progress = (0, tables.iter().map(|it| it.table.estimated_rows).sum());
        self.decoder.begin_snapshot(&setup.stale);
        self.link.gauges.in_snapshot.set(1);
        for (index, Published { table, columns, .. }) in setup.stale.iter().copied().zip(tables) {
            client.start_copy(&table.copy_statement(columns), b'H').await?;
            self.link.health.clear();
            self.link.logger.info(&match table.estimated_rows {
                0 => format!("loading the rows of {}", table.name),
                rows => format!("loading about {rows} rows of {}", table.name),
            });
            loop {
                match client.buffered()? {
                    Some((b'd', line)) => {
                        self.decoder.snapshot_row(index, line);
                        self.progress.0 += 1;
                    }
                    Some((b'Z', _)) => break,
                    Some(_) => {}
                    None => client.fill().await?,
                }
                if self.decoder.is_full() {
                    self.hand_over().await;
                }
            }
        }
        client.execute("COMMIT").await?;
        client.execute(&format!("DROP_REPLICATION_SLOT {slot}")).await?;
        self.decoder.end_snapshot(lsn);
        self.link.gauges.in_snapshot.set(0);
        self.progress.1 = self.progress.0;
        Ok(())
    }

    async fn stream(&mut self, client: &mut Client, setup: &Setup, watcher: &Watcher<'_>) -> Result<Infallible, Fault> {
        // The next connection's checks decide whether an error from the server needs an operator.
        let lost = Error::into_outage;
        let (start, decoded) = (self.decoder.begin_stream(setup.confirmed), self.decoder.lsn());
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {})",
            quote(&setup.slot),
            format_lsn(start),
            literal(&quote(&setup.publication))
        );
        client.start_copy(&command, b'W').await.map_err(lost)?;
        tracing::debug!(slot = setup.slot, from = format_lsn(start), "streaming changes");
        self.link.health.end_opening();
        (self.streams_from, self.is_verified) = (Some(setup.confirmed), false);
        let (mut ticks, mut received_at) = (interval(STATUS_EVERY), Instant::now());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut checked, mut transaction) = (Checked::default(), (0, 0));
        loop {
            while let Some((tag, body)) = client.buffered().map_err(lost)? {
                let message = match tag {
                    b'd' => Message::parse(body)?,
                    b'c' | b'C' => return Err(Fault::outage("the server has ended the stream".to_owned())),
                    _ => continue,
                };
                // The last byte of a keepalive asks for a reply.
                if matches!(message, Message::Keepalive(_)) && body.last() == Some(&1) {
                    self.link.is_awaited.store(true, Ordering::Relaxed);
                    self.link.waker.wake();
                }
                // Until the stream has reached the decoder, the cause of the last failure may come again.
                let has_passed = matches!(message, Message::Keepalive(lsn) | Message::Commit(lsn) if lsn >= decoded);
                if let Message::Begin(commit, id) = message {
                    transaction = (id, commit.lsn);
                }
                let describes_table = matches!(message, Message::Relation(_));
                self.decoder.apply(message)?;
                // A description does not show a dropped key or a replaced column, after which rows would be wrong.
                if describes_table && !checked.has_seen(transaction.0, transaction.1) {
                    let mut check = Box::pin(watcher.check_after(transaction.0, transaction.1));
                    checked = loop {
                        tokio::select! {
                            biased;
                            _ = ticks.tick() => self.send_status(client).await.map_err(lost)?,
                            checked = &mut check => break checked?,
                        }
                    };
                    received_at = Instant::now();
                }
                if has_passed && !std::mem::replace(&mut self.is_verified, true) {
                    self.link.health.clear();
                    self.backoff.reset();
                }
                if self.decoder.is_full() {
                    self.hand_over_with_status(client, &mut ticks).await.map_err(lost)?;
                    received_at = Instant::now();
                }
            }
            if self.decoder.is_ready() {
                self.hand_over_with_status(client, &mut ticks).await.map_err(lost)?;
                received_at = Instant::now();
            }
            tokio::select! {
                biased;
                _ = ticks.tick() => self.send_status(client).await.map_err(lost)?,
                filled = client.fill() => received_at = filled.map(|()| Instant::now()).map_err(lost)?,
            }
            if received_at.elapsed() >= MAX_SILENCE {
                return Err(Fault::silent(format!("the server has sent nothing for {} s", MAX_SILENCE.as_secs())));
            }
        }
    }

    /// Passes the decoder's batch to the task. This is cancel safe.
    async fn hand_over(&mut self) {
        // The task closes the channel only after it has stopped the reader.
        let Ok(permit) = self.chunks.reserve().await else { return };
        let (batch, lsn) = self.decoder.take();
        let last = self.decoder.last();
        let position = lsn.map_or_default(|lsn| Position { lsn, last, ..self.position.clone() });
        lsn.into_iter().for_each(|lsn| self.link.read.store(lsn, Ordering::Relaxed));
        permit.send(Chunk { batch, position, progress: (self.progress.0, self.progress.1.max(self.progress.0)) });
        self.link.waker.wake();
    }

    /// Keeps sending the status under back-pressure, because the server drops a silent client.
    async fn hand_over_with_status(&mut self, client: &mut Client, ticks: &mut Interval) -> Result<(), Error> {
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.send_status(client).await?,
                () = self.hand_over() => return Ok(()),
            }
        }
    }

    async fn send_status(&self, client: &mut Client) -> Result<(), Error> {
        let Some(floor) = self.streams_from else { return Ok(()) };
        let confirmed = if self.is_verified { self.link.confirmed.load(Ordering::Relaxed).max(floor) } else { floor };
        client.send_status(self.decoder.lsn(), confirmed).await
    }
}

/// Checks the server's version and `wal_level`, and returns the version and the ID of the session's process.
async fn check_settings(client: &mut Client) -> Result<(u32, String), Fault> {
    let query = "SELECT current_setting('server_version_num'), current_setting('wal_level'), pg_backend_pid()";
    let [version, level, process] = client.query_one(query).await?;
    let version: u32 = number(&version)?;
    if version < MIN_VERSION {
        return Err(Fault::setup(format!("the source needs PostgreSQL {} or later", MIN_VERSION / 10_000)));
    }
    if level != "logical" {
        let fix = "run ALTER SYSTEM SET wal_level = logical; and restart the server";
        return Err(Fault::setup(format!("wal_level is {level}; {fix}")));
    }
    Ok((version, process))
}
