//! The worker's event loop, which feeds events to the state machine and performs its effects.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::certs::DaemonCertificate;
use squall_daemon::http::Readiness;
use squall_daemon::{Clock, Random, chain};
use squall_proto::v1;
use squall_types::cluster::{BlobId, ClusterId, Platform, SlotIncarnation, WorkerName};
use squall_types::codes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::cells::{Cells, Scope};
use crate::config::WorkerConfig;
use crate::core::{
    Beat, Core, DesiredSlot, Effect, Event, HealthIssue, Neighbours, Orders, PersistedState, StartError, Timeouts,
};
use crate::drain::DesiredSlots;
use crate::error::WorkerError;
use crate::keys::Keys;
use crate::limits::Cgroups;
use crate::link::{LinkEvent, WorkerStatus};
use crate::metrics::{Kind, Metrics, SLOT_STATES};
use crate::packages::Packages;
use crate::slots::{self, Handle, Launch, SlotContext};
use crate::store::Store;
use crate::user::SlotUser;
use crate::wire::{self, Reach};

/// The capacity of the event queues.
pub(crate) const EVENT_QUEUE_CAPACITY: usize = 1_024;
/// The interval between garbage collections of the package cache.
const GC_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between attempts to persist the state at startup while the disk is full.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long slot processes may take to stop at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// The dependencies of the event loop.
pub(crate) struct Parts {
    pub config: WorkerConfig,
    pub name: WorkerName,
    /// The daemon's advertised address.
    pub address: String,
    pub reach: Reach,
    pub capacity: v1::Resources,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub store: Arc<Store>,
    pub packages: Packages,
    pub cells: Arc<Cells>,
    pub keys: Keys,
    pub certificate: Option<DaemonCertificate>,
    /// The user to run slots as. `None` means the daemon's user.
    pub user: Option<SlotUser>,
    pub limits: Option<Cgroups>,
    /// The error, if the configured resource limits cannot be enforced.
    pub limits_error: Option<String>,
    pub metrics: Metrics,
    pub readiness: watch::Sender<Readiness>,
    pub status: watch::Sender<Arc<WorkerStatus>>,
    pub neighbours: watch::Sender<Arc<Neighbours>>,
    pub desired_slots: watch::Sender<DesiredSlots>,
    pub link_events: mpsc::Receiver<LinkEvent>,
    pub stats: mpsc::Sender<v1::SlotStats>,
    pub leave: CancellationToken,
    /// Cancelled once the slots have stopped, which makes the link say goodbye. The masters then reassign the slots, so
    /// an earlier goodbye would keep sources from saving their last positions.
    pub drained: CancellationToken,
}

impl Parts {
    /// Persists the worker's new incarnation, which is required before it can start. Returns `false` if the worker is
    /// shut down first.
    ///
    /// Retries while the disk is full: the slots keep running, and exiting would not help.
    async fn persist_incarnation(&self, persisted: &PersistedState) -> Result<bool, WorkerError> {
        loop {
            let error = match self.store.write(persisted) {
                Ok(()) => return Ok(true),
                Err(error) => error,
            };
            if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                return Err(WorkerError::disk(&self.config.data_dir)(error));
            }
            let reason = format!(
                "{}: waiting for free disk space in {}: {}",
                codes::WORKER_DISK,
                self.config.data_dir.display(),
                chain(&error)
            );
            let not_ready = Readiness::NotReady { reason: reason.clone() };
            if self.readiness.send_if_modified(|now| std::mem::replace(now, not_ready.clone()) != not_ready) {
                tracing::error!("{reason}");
            }
            tokio::select! {
                () = self.leave.cancelled() => return Ok(false),
                () = tokio::time::sleep(DISK_RETRY_INTERVAL) => {}
            }
        }
    }
}

/// The state of the event loop.
pub(crate) struct Daemon {
    parts: Parts,
    core: Core,
    started_at: Instant,
    slots: BTreeMap<u16, Handle>,
    /// The last heartbeat of each slot.
    beats: BTreeMap<u16, Beat>,
    events: (mpsc::Sender<Event>, mpsc::Receiver<Event>),
    tasks: JoinSet<()>,
    /// The error, if the last attempt to persist the state failed.
    persist_error: Option<String>,
    linked: bool,
    /// The topologies whose logs are archived when their slots are reused.
    finished: BTreeSet<String>,
}

impl Daemon {
    /// Loads the persisted state and starts adopting slot processes. Returns `None` if the worker is shut down while it
    /// waits for disk space.
    pub(crate) async fn begin(parts: Parts) -> Result<Option<Self>, WorkerError> {
        let (persisted, folders) = (parts.store.read()?, parts.store.slots()?);
        let now_ms = parts.clock.now().get();
        let mut core =
            Core::new(Timeouts::DEFAULT, Duration::ZERO, now_ms, persisted, folders.iter().copied().collect());
        if !parts.persist_incarnation(core.memory()).await? {
            return Ok(None);
        }
        core.take_dirty();
        let mut daemon = Self {
            parts,
            core,
            started_at: Instant::now(),
            slots: BTreeMap::new(),
            beats: BTreeMap::new(),
            events: mpsc::channel(EVENT_QUEUE_CAPACITY),
            tasks: JoinSet::new(),
            persist_error: None,
            linked: false,
            finished: BTreeSet::new(),
        };
        daemon.parts.cells.set_masters(daemon.masters());
        for number in folders {
            let (handle, work) = slots::adopt(daemon.slot_context(number));
            daemon.slots.insert(number, handle);
            daemon.tasks.spawn(work);
        }
        daemon.publish();
        daemon.publish_placement();
        Ok(Some(daemon))
    }

    /// Runs the event loop until the worker has shut down.
    pub(crate) async fn run(mut self) -> Result<(), WorkerError> {
        let mut ticks = interval(Timeouts::DEFAULT.tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut collects = interval(GC_INTERVAL);
        let leave = self.parts.leave.clone();
        let mut leave_by = None;
        loop {
            let event = tokio::select! {
                biased;
                () = leave.cancelled(), if leave_by.is_none() => {
                    leave_by = Some(Instant::now() + SHUTDOWN_TIMEOUT);
                    Some(Event::Leave)
                }
                Some(event) = self.events.1.recv() => Some(event),
                Some(event) = self.parts.link_events.recv() => self.on_link_event(event),
                Some(ended) = self.tasks.join_next() => {
                    if ended.is_err() {
                        return Err(WorkerError::Part { part: "a slot supervisor", panicked: true });
                    }
                    None
                }
                _ = ticks.tick() => Some(Event::Tick),
                _ = collects.tick() => {
                    self.collect();
                    None
                }
            };
            if let Some(event) = event {
                self.handle(event).await;
            }
            if leave_by.is_some_and(|by| self.core.is_empty() || Instant::now() >= by) {
                self.parts.drained.cancel();
                return Ok(());
            }
        }
    }

    fn on_link_event(&mut self, event: LinkEvent) -> Option<Event> {
        match event {
            LinkEvent::Welcome { masters } => {
                self.core.set_masters(masters);
                self.parts.cells.set_masters(self.masters());
                self.linked = true;
                self.parts.metrics.linked.set(1);
                self.parts.readiness.send_replace(Readiness::Ready);
                self.forward_master_contact();
                Some(Event::MasterContact)
            }
            LinkEvent::Beat => {
                self.forward_master_contact();
                Some(Event::MasterContact)
            }
            LinkEvent::Incarnation(incarnation) => {
                self.core.raise_incarnation(incarnation);
                Some(Event::Tick)
            }
            LinkEvent::Desired(desired, finished) => {
                crate::logs::archive::retain(&self.parts.store, &finished);
                self.finished = finished;
                Some(Event::Desired(desired))
            }
            LinkEvent::Lost(why) => {
                self.linked = false;
                self.parts.metrics.linked.set(0);
                let reason = format!("{}: no master is reachable; last error: {why}", codes::NO_MASTER_HEARD);
                self.parts.readiness.send_replace(Readiness::NotReady { reason });
                None
            }
        }
    }

    /// Forwards contact with a master to the slots whose topologies stop when isolated.
    fn forward_master_contact(&self) {
        let wanted = self.core.memory().wanted.iter().filter(|(_, wanted)| wanted.isolated.is_some());
        wanted.filter_map(|(number, _)| self.slots.get(number)).for_each(Handle::master_contact);
    }

    async fn handle(&mut self, event: Event) {
        if let Event::Found { number, found: None } = &event {
            self.slots.remove(number);
        }
        if let Event::Exited { number, incarnation, exit } = &event {
            tracing::info!("slot {number}, incarnation {incarnation}: {}", exit.how);
            self.slots.remove(number);
        }
        let may_change_placement = matches!(event, Event::Desired(_) | Event::Leave);
        let is_repeated = match &event {
            Event::Beat { number, beat, .. } => self.beats.insert(*number, beat.clone()).as_ref() == Some(beat),
            _ => false,
        };
        let failed_before = self.core.failed_exits();
        let effects = self.core.handle(self.started_at.elapsed(), self.parts.random.number(), event);
        self.parts.metrics.failures.inc_by(self.core.failed_exits() - failed_before);
        // Persist first, so that the next daemon does not repeat these effects.
        self.persist().await;
        for effect in effects {
            self.perform(effect).await;
        }

        // Publishing takes time for each slot, and the next tick does it anyway.
        if !is_repeated {
            self.publish();
        }
        if may_change_placement {
            self.publish_placement();
        }
    }

    fn publish_placement(&self) {
        let neighbours = crate::core::neighbours(&self.parts.name, &self.core.memory().wanted);
        self.parts.neighbours.send_replace(Arc::new(neighbours));
        self.parts.desired_slots.send_replace(Arc::new(self.core.memory().wanted.clone()));
    }

    async fn persist(&mut self) {
        if !self.core.take_dirty() {
            return;
        }
        let (store, persisted) = (self.parts.store.clone(), self.core.memory().clone());
        let written = tokio::task::spawn_blocking(move || store.write(&persisted)).await;
        match written.map_err(std::io::Error::other).flatten() {
            Ok(()) => self.persist_error = None,
            Err(error) => {
                self.core.mark_dirty();
                let why = format!("cannot persist the worker's state: {}", chain(&error));
                if self.persist_error.replace(why.clone()).is_none() {
                    tracing::error!(code = %codes::WORKER_DISK, "{why}");
                }
            }
        }
    }

    async fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Fetch(package) => self.fetch(package),
            Effect::Start { number, incarnation, package } => self.start(number, incarnation, package).await,
            Effect::Order { number, orders } => self.order(number, &orders),
            Effect::Stop { number, drain } => {
                if let Some(handle) = self.slots.get(&number) {
                    handle.stop(drain);
                }
            }
            Effect::Kill { number } => {
                tracing::warn!("killing slot {number}");
                if let Some(handle) = self.slots.get(&number) {
                    handle.kill();
                }
            }
        }
    }

    fn fetch(&mut self, package: BlobId) {
        let (packages, events) = (self.parts.packages.clone(), self.events.0.clone());
        let masters = self.masters();
        self.tasks.spawn(async move {
            let fetched = packages.fetch(package, masters).await;
            let result = fetched.map_err(|error| error.to_string());
            let _ = events.send(Event::Fetched { package, result }).await;
        });
    }

    /// Returns the addresses of the configured and the discovered masters.
    fn masters(&self) -> Vec<String> {
        let configured = self.parts.config.masters.iter().map(ToString::to_string).collect();
        crate::core::Masters::new(configured, self.core.memory().masters.clone()).all()
    }

    async fn start(&mut self, number: u16, incarnation: SlotIncarnation, package: BlobId) {
        crate::logs::archive::save(&self.parts.store, number, &self.finished);
        let context = self.slot_context(number);
        let made = std::fs::create_dir_all(&context.folder).map_err(|error| slots::start_error(&error));
        let launch = match made {
            Ok(()) => launch(&self.parts.packages, package, self.core.memory().wanted.get(&number)).await,
            Err(error) => Err(error),
        };
        let tags = &self.parts.config.tags;
        match launch.and_then(|launch| slots::check_platform(&launch.program, tags).map(|()| launch)) {
            Ok(launch) => {
                self.parts.metrics.starts.inc();
                let (handle, work) = slots::start(context, incarnation, launch);
                self.slots.insert(number, handle);
                self.tasks.spawn(work);
            }
            Err(error) => {
                let event = Event::Started { number, incarnation, result: Err(error) };
                let events = self.events.0.clone();
                self.tasks.spawn(async move { drop(events.send(event).await) });
            }
        }
    }

    fn slot_context(&self, number: u16) -> SlotContext {
        let slots = &self.parts.config.slots;
        let mut environment = slots::environment(&self.parts.config, std::env::vars_os(), crate::java::HOME.as_deref());
        environment.extend(slots::cluster_environment(&self.masters(), self.parts.certificate.as_ref()));

        SlotContext {
            number,
            folder: self.parts.store.slot(number),
            owner: self.parts.store.owner(number),
            user: self.parts.user,
            limits: self.parts.limits.clone(),
            environment,
            cells: self.parts.cells.clone(),
            logs: (slots.log_size.get(), slots.log_files),
            worker: self.parts.name.clone(),
            keys: self.parts.keys.clone(),
            events: self.events.0.clone(),
            stats: self.parts.stats.clone(),
        }
    }

    fn order(&self, number: u16, orders: &Orders) {
        let Parts { name, reach, config, keys, .. } = &self.parts;
        if let Some(handle) = self.slots.get(&number) {
            handle.order(wire::orders(name, number, orders, reach, &config.slots, keys), scope(&orders.wanted));
        }
    }

    /// Publishes the worker's current status and metrics.
    fn publish(&self) {
        let Parts { name, address, config, capacity, status, metrics, keys, .. } = &self.parts;
        let (persisted, reports) = (self.core.memory(), self.core.reports(self.started_at.elapsed()));
        for (kind, state) in SLOT_STATES {
            let count = reports.iter().filter(|report| report.state == state).count();
            metrics.slots.get_or_create(&Kind { kind }).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        metrics.revision.set(i64::try_from(persisted.age.revision.get()).unwrap_or(i64::MAX));
        let hello = v1::Hello {
            name: name.to_string(),
            incarnation: persisted.incarnation.get(),
            cluster_id: persisted.cluster.as_ref().map_or_else(String::new, ClusterId::to_string),
            zone: config.zone.clone(),
            tags: crate::java::tags(&config.tags),
            address: address.clone(),
            slots: config.slots.count_for(capacity.memory_mib),
            capacity: Some(*capacity),
            epoch: persisted.age.epoch.get(),
            revision: persisted.age.revision.get(),
            reports: reports
                .iter()
                .map(|it| wire::report(it, keys.fingerprint(name, it.number, &it.program)))
                .collect(),
            // The link fills these in when it connects.
            witnessed: Vec::new(),
            started_ms: 0,
            platform: Platform::host().to_string(),
            slot_level: squall_proto::slot::LEVEL,
        };
        let persist_error = self.persist_error.iter().map(|cause| HealthIssue {
            code: codes::WORKER_DISK,
            cause: cause.clone(),
            next_step: "free disk space in the worker's data directory, or repair its disk".to_owned(),
            slot: None,
        });
        let limits_error = self.parts.limits_error.iter().map(|why| HealthIssue {
            code: codes::LIMITS_NOT_KEPT,
            cause: format!("cannot enforce slot CPU and memory limits: {why}"),
            next_step:
                "delegate a cgroup to the worker (systemd's Delegate=), or unset slots.cpu_percent and slots.memory"
                    .to_owned(),
            slot: None,
        });
        let concerns = self.core.health_issues().into_iter().chain(persist_error).chain(limits_error);
        let new = WorkerStatus { hello, concerns: concerns.map(|it| wire::concern(name, &it)).collect() };
        status.send_if_modified(|status| {
            let changed = **status != new;
            if changed {
                *status = Arc::new(new);
            }
            changed
        });
    }

    fn collect(&self) {
        self.parts.cells.retain(&self.core.memory().wanted.values().map(scope).collect());
        let mut used = self.core.packages();
        used.extend(self.slots.keys().flat_map(|number| slots::linked_blobs(&self.parts.store.slot(*number))));
        match self.parts.packages.collect(&used, Instant::now()) {
            Ok((packages, bytes)) => {
                self.parts.metrics.packages.set(i64::try_from(packages).unwrap_or(i64::MAX));
                self.parts.metrics.package_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
            Err(error) => tracing::warn!(error = chain(&error), "cannot scan the package cache"),
        }
    }
}

/// Verifies the cached files that a slot needs.
async fn launch(packages: &Packages, package: BlobId, wanted: Option<&DesiredSlot>) -> Result<Launch, StartError> {
    let lost = |error: std::io::Error| StartError::Package(error.to_string());
    let program = packages.program(package).await.map_err(lost)?;
    let wanted = wanted.ok_or_else(|| StartError::System("the slot has no assignment".to_owned()))?;
    let listed: Vec<_> = wanted.attachments.iter().map(|(name, id)| (name.to_owned(), id)).collect();
    let mut attachments = Vec::new();
    for (name, id) in listed {
        attachments.push((name, packages.program(id).await.map_err(lost)?));
    }

    let secrets = wanted.has_secrets.then(|| (scope(wanted), wanted.program.shape));
    Ok(Launch { topology: wanted.program.topology.clone(), program, attachments, secrets })
}

fn scope(wanted: &DesiredSlot) -> Scope {
    Scope { topology: wanted.program.topology.clone(), store_id: wanted.store_id }
}
