//! The event loop that talks to the worker and supervises the topology.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use squall_component::clock::Clock;
use squall_component::program::ProgramExt as _;
use squall_component::public_log;
use squall_proto::internal::from_slot::Kind as Up;
use squall_proto::internal::to_slot::Kind as Down;
use squall_proto::{internal, slot};
use squall_runtime::{Membership, Monitor, MonitorExt as _, Options, Slot, SlotExt as _, Traffic};
use squall_types::cluster::{Attachments, TopologyVersion};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tracing::Level;

use crate::controller::{ControllerEvent, SlotController};
use crate::grpc::{Credential, Known, Security, fingerprint};
use crate::logs::Logs;
use crate::orders::Orders;
use crate::port::Port;
use crate::service::Attached;
use crate::store::{Call, Relay};
use crate::{Build, ControllerChange, Ended, HostError, LiveSlot, SetLogLevel, Setup, stats};

/// The interval between heartbeats to the daemon.
const BEAT: Duration = Duration::from_millis(500);
/// The number of heartbeats per metrics report.
const STATS: u32 = 2;
/// The time for which a process waits for its first desired state.
const ORDERS_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that rows in flight get to finish after a signal.
const DRAIN: Duration = Duration::from_secs(10);
/// The time allowed for the final messages to the daemon.
const LAST_WORDS: Duration = Duration::from_millis(500);

/// A slot exits once its folder has been missing for this long. A daemon removes a folder only after its slot has
/// exited.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(5);

/// After this long without a daemon, the masters may have restarted a topology with checkpoints on another worker.
const STRANDED: Duration = Duration::from_secs(5);

/// The state of the process's main thread.
pub(super) struct Control<'a> {
    build: &'a Build<'a>,
    set_log_level: &'a SetLogLevel<'a>,
    attached: mpsc::Receiver<Attached>,
    daemon: Option<Attached>,
    /// The last time at which a daemon was attached.
    attached_at: Instant,
    /// Whether the attached daemon has sent its hello.
    greeted: bool,
    /// The protocol level in the daemon's latest hello.
    daemon_level: u32,
    relay: Relay,
    attachments: PathBuf,
    orders: Option<Orders>,
    address: String,
    port: Option<Port>,
    /// The certificates of the topology's slots.
    known: Known,
    /// The last time at which the daemon reported contact with a master, or the topology's start.
    last_contact: Instant,
    began: Instant,
    controller: SlotController,
    /// The socket at which the daemon finds this slot.
    socket: PathBuf,
    /// The time since which the socket has been missing.
    orphaned_at: Option<Instant>,
    /// The topology's metrics, once it has started.
    monitor: Option<Monitor>,
    live: LiveSlot,
    beaten: u32,
    logs: Logs,
    beats: Interval,
    terminate: Signal,
    /// Two terminal signals, which are ignored because a slot has no terminal.
    ignored: [Signal; 2],
}

/// An input of the event loop.
#[expect(clippy::large_enum_variant, reason = "only one event exists at a time")]
enum Event {
    Attached(Attached),
    Received(Option<Down>),
    Controller(ControllerEvent),
    Call(Call),
    Signal,
    Beat,
}

impl<'a> Control<'a> {
    pub(super) fn new(
        folder: &Path,
        build: &'a Build<'a>,
        set_log_level: &'a SetLogLevel<'a>,
        attached: mpsc::Receiver<Attached>,
        live: LiveSlot,
    ) -> io::Result<Self> {
        let mut beats = interval(BEAT);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            build,
            set_log_level,
            attached,
            daemon: None,
            attached_at: Instant::now(),
            greeted: false,
            daemon_level: 0,
            relay: Relay::new(),
            attachments: folder.join(Attachments::FOLDER),
            orders: None,
            address: String::new(),
            port: None,
            known: Known::default(),
            last_contact: Instant::now(),
            began: Instant::now(),
            controller: SlotController::default(),
            socket: folder.join(slot::SOCKET),
            orphaned_at: None,
            monitor: None,
            live,
            beaten: 0,
            logs: Logs::of(folder),
            beats,
            terminate: signal(SignalKind::terminate())?,
            ignored: [signal(SignalKind::hangup())?, signal(SignalKind::interrupt())?],
        })
    }

    pub(super) async fn run(mut self) -> Result<Ended, HostError> {
        loop {
            let event = self.next().await;
            match self.take(event).await {
                Ok(None) => {}
                Ok(Some(ended)) => return Ok(ended),
                Err(error) => {
                    public_log::write(Level::ERROR, &error.public_line());
                    let beat = self.controller.beat_with(internal::Phase::Failed, &error.line());
                    self.beat(beat);
                    self.last_words().await;
                    return Err(error);
                }
            }
        }
    }

    async fn next(&mut self) -> Event {
        let [hangup, interrupt] = &mut self.ignored;
        let received = OptionFuture::from(self.daemon.as_mut().map(|daemon| daemon.down.message()));
        tokio::select! {
            biased;
            _ = self.terminate.recv() => Event::Signal,
            Some(attached) = self.attached.recv() => Event::Attached(attached),
            next_event = self.controller.next() => Event::Controller(next_event),
            Some(received) = received => Event::Received(received.ok().flatten().and_then(|message| message.kind)),
            _ = self.beats.tick() => Event::Beat,
            Some(call) = self.relay.next() => Event::Call(call),
            _ = hangup.recv() => Event::Beat,
            _ = interrupt.recv() => Event::Beat,
        }
    }

    async fn take(&mut self, event: Event) -> Result<Option<Ended>, HostError> {
        match event {
            Event::Attached(attached) => {
                tracing::debug!("the worker has connected");
                self.daemon = Some(attached);
                self.greeted = false;
                self.relay.disconnect();
            }
            Event::Received(Some(Down::Hello(hello))) => self.greet(hello.level),
            Event::Received(Some(Down::Cell(response))) => self.relay.receive(response),
            Event::Call(call) => {
                let daemon = self.daemon.as_ref().filter(|_| self.greeted);
                self.relay.send(call, daemon.map(|daemon| &daemon.up));
            }
            Event::Received(Some(Down::Orders(orders))) => self.apply_orders(orders).await?,
            Event::Received(Some(Down::MastersHeard(_))) => self.last_contact = Instant::now(),
            Event::Received(Some(Down::Stop(stop))) => return Ok(self.stop(Duration::from_millis(stop.drain_ms))),
            // The daemon is gone, or sent a message that this build does not know. It reconnects and sends its orders
            // again.
            Event::Received(None) => {
                tracing::debug!("the worker has disconnected");
                (self.daemon, self.attached_at) = (None, Instant::now());
                self.relay.disconnect();
            }
            Event::Controller(next_event) => match self.controller.take(next_event)? {
                Some(ControllerChange::Runs { acceptor, monitor }) => {
                    self.live.set(monitor.clone());
                    self.monitor = Some(monitor);
                    if let (Some(port), Some(acceptor)) = (&self.port, acceptor) {
                        port.set_acceptor(acceptor);
                    }
                }
                Some(ControllerChange::Ended(ended)) => {
                    if ended == Ended::Hung {
                        self.send_beat();
                    }
                    self.send_stats();
                    self.last_words().await;
                    return Ok(Some(ended));
                }
                None => {}
            },
            Event::Signal => return Ok(self.stop(DRAIN)),
            Event::Beat => {
                let now = Clock::system().now().micros();
                self.logs.maintain(u64::try_from(now / 1_000).unwrap_or(0));
                self.beaten = self.beaten.wrapping_add(1);
                if self.beaten.is_multiple_of(STATS) {
                    #[cfg(target_os = "linux")]
                    squall_runtime::huge_pages::enable_if_grown();
                    self.send_stats();
                }
                if self.controller.waits() && self.began.elapsed() > ORDERS_TIMEOUT {
                    return Err(HostError::Forgotten);
                }
                self.check_calls()?;
                if self.is_orphaned() || self.is_isolated() || self.is_stranded() {
                    return Ok(self.stop(Duration::ZERO));
                }
            }
        }
        self.send_beat();
        Ok(None)
    }

    /// Fails if a call has exceeded the topology's `stuck_after`, which ends the process.
    fn check_calls(&self) -> Result<(), HostError> {
        let limit = self.orders.as_ref().and_then(|orders| orders.topology.stuck_after);
        let (Some(limit), Some(slot)) = (limit, self.controller.slot()) else { return Ok(()) };
        match slot.longest_call() {
            Some((component, tasks, held)) if held > limit => Err(HostError::Stuck { component, tasks, held }),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns `true` if the topology must stop because no master is reachable. It then stops without draining, because
    /// its work may already have moved to other slots.
    fn is_isolated(&self) -> bool {
        let limit = self.orders.as_ref().and_then(|orders| orders.topology.isolated);
        let isolated = self.controller.runs() && limit.is_some_and(|limit| self.last_contact.elapsed() > limit);
        if isolated {
            let code = squall_types::codes::SLOT_ISOLATED;
            tracing::warn!(%code, "no contact with a master for {:.1} s; stopping the slot", self.last_contact.elapsed().as_secs_f64());
        }
        isolated
    }

    /// Returns `true` if the topology cannot commit because the daemon is gone, and nothing else would stop this
    /// process.
    ///
    /// If the masters have restarted the topology elsewhere, this process would repeat the output of at-least-once
    /// sinks. The check is needed only if all slots are on this worker and use the masters' store. Otherwise another
    /// slot ends the sessions, or the external store fences this process.
    fn is_stranded(&self) -> bool {
        let is_unfenced = |orders: &Orders| {
            orders.topology.checkpoints.as_ref().is_some_and(|it| it.store.url().is_none())
                && orders.wanted.placement.slots.keys().all(|slot| slot.worker == orders.own.worker)
        };
        let is_alone = self.daemon.is_none() && self.attached_at.elapsed() > STRANDED;
        let stranded = is_alone && self.controller.runs() && self.orders.as_ref().is_some_and(is_unfenced);
        if stranded {
            tracing::warn!("stopping the slot, because it cannot reach its checkpoints without the worker daemon");
        }
        stranded
    }

    /// Returns `true` if the slot's folder was removed. No daemon can find the slot again, so nothing else would stop
    /// it.
    fn is_orphaned(&mut self) -> bool {
        if self.socket.exists() {
            self.orphaned_at = None;
            return false;
        }
        let since = *self.orphaned_at.get_or_insert_with(Instant::now);
        let is_orphaned = since.elapsed() > ORPHAN_TIMEOUT && !self.controller.ends();
        if is_orphaned {
            let code = squall_types::codes::SLOT_HOMELESS;
            tracing::warn!(%code, socket = %self.socket.display(), "the slot's directory was deleted, so its worker cannot reach it; stopping");
        }
        is_orphaned
    }

    fn greet(&mut self, level: u32) {
        (self.greeted, self.daemon_level) = (true, level);
        let identity = self.orders.as_ref().map(|orders| orders.identity.clone());
        let credential = self.orders.as_ref().and_then(|orders| orders.credential.as_ref());
        let shown = credential.map(|it| fingerprint(&it.certificate).as_bytes().to_vec());
        let certificate = shown.unwrap_or_default().into();
        self.send_up(Up::Hello(internal::SlotHello {
            level: slot::LEVEL,
            pid: std::process::id(),
            identity,
            certificate,
        }));
    }

    /// Applies the daemon's orders. The first orders start the topology, and later ones update it.
    async fn apply_orders(&mut self, orders: internal::Orders) -> Result<(), HostError> {
        let orders = Orders::try_from(orders).map_err(HostError::Misfit)?;
        (self.logs.bytes, self.logs.files) = (orders.log_bytes, orders.log_files);
        if orders.log_level != self.orders.as_ref().and_then(|earlier| earlier.log_level) {
            (self.set_log_level)(orders.log_level);
        }
        self.known.are(orders.certificates.clone());
        // With checkpoints, start even during an upgrade, because the state is in the store and not in the process.
        let restores = orders.topology.checkpoints.is_some() && self.controller.waits();
        if self.controller.want(orders.wanted.clone()) || restores {
            self.begin(&orders).await?;
        }
        self.orders = Some(orders);
        Ok(())
    }

    async fn begin(&mut self, orders: &Orders) -> Result<(), HostError> {
        if self.daemon_level < slot::OLDEST_LEVEL {
            return Err(HostError::OldWorker);
        }
        if let Some((name, _)) = orders.attachments.iter().find(|(name, _)| !self.attachments.join(name).is_file()) {
            return Err(HostError::NoAttachment(name.to_owned()));
        }
        let program = (self.build)(orders.topology.clone()).map_err(HostError::Misfit)?;
        let program = program.with_store(self.relay.store()).with_fencing_scope(orders.fencing_scope());
        self.last_contact = Instant::now();
        let security = match orders.credential.clone() {
            Some(internal::Credential { certificate, key, authorities }) => {
                let authorities = authorities.iter().map(|it| it.to_vec()).collect();
                let credential = Credential { certificate: certificate.to_vec(), key: key.to_vec(), authorities };
                Security::pinned(credential, &self.known).map_err(HostError::Certificate)?
            }
            None => Security::Plain,
        };
        let port = Port::open(&orders.listen, security).await.map_err(HostError::Port)?;
        self.address = format!("{}:{}", orders.advertised_host, port.number());
        tracing::info!(topology = %orders.name, slot = %orders.own, incarnation = %orders.incarnation, "starting");
        public_log::write(Level::INFO, &format!("starting incarnation {} of slot {}", orders.incarnation, orders.own));
        let membership = Membership {
            cluster: orders.cluster,
            topology: orders.name.clone(),
            own: orders.own.clone(),
            incarnation: orders.incarnation,
            placement: orders.wanted.placement.clone(),
            transport: Arc::new(port.transport()),
        };
        let port = self.port.insert(port);
        // The slot starts inactive, and applies the latest desired state once it runs, so the spouts of an inactive
        // topology are never polled.
        let options = Options { active: false, ..Options::default() };
        if orders.topology.checkpoints.is_some() {
            let internal::SlotIdentity { topology_version, package, shape, .. } = &orders.identity;
            let (address, version) = (self.address.clone(), TopologyVersion::new(*topology_version));
            let fingerprint = format!("{version}:{package}:{shape:x}");
            let setup = Setup { program, options, membership, address, version, fingerprint };
            port.set_acceptor(self.controller.begin_generations(setup, orders.wanted.clone()));
            return Ok(());
        }
        let health = self.controller.health.clone();
        let work = async move { Slot::join_with_health(&program, &options, membership, health).await };
        self.controller.begin(orders.wanted.placement.clone(), work);
        Ok(())
    }

    /// Stops the topology. Returns `None` if that takes time.
    fn stop(&mut self, drain: Duration) -> Option<Ended> {
        let ended = self.controller.stop(drain);
        if ended.is_none() {
            self.send_beat();
        }
        ended
    }

    fn send_beat(&mut self) {
        if let Some(beat) = self.controller.next_beat() {
            self.beat(beat);
        }
    }

    fn beat(&mut self, mut beat: internal::Beat) {
        // Reading the system clock first lets the slot's clock catch up with a correction.
        let system = Clock::system().now();
        let clocks = self.controller.slot().map(|slot| (slot.clock().now(), system));
        beat.issues.extend(clocks.and_then(|(slot, system)| super::clock::skew(slot, system)));
        self.send_up(Up::Beat(internal::Beat { address: self.address.clone(), ..beat }));
    }

    /// Sends a message without waiting. A daemon that reads nothing is treated as gone.
    fn send_up(&mut self, kind: Up) {
        if let Some(daemon) = self.daemon.as_ref().filter(|_| self.greeted) {
            let _ = daemon.up.try_send(internal::FromSlot { kind: Some(kind) });
        }
    }

    fn send_stats(&mut self) {
        let stats = self.controller.generation_stats().or_else(|| {
            let monitor = self.monitor.as_ref().filter(|_| self.greeted)?;
            let traffic = self.controller.slot().map_or_else(Traffic::default, Slot::traffic);
            Some(stats::of(&monitor.totals(), &monitor.statuses(), traffic))
        });
        let Some(mut stats) = stats else { return };

        // The sources of an inactive topology are not polled, so they make no attempt to open.
        if self.orders.as_ref().is_some_and(|orders| !orders.wanted.active) {
            stats.components.iter_mut().filter(|it| it.is_spout).for_each(|it| it.opening = false);
        }
        self.send_up(Up::Stats(stats));
    }

    /// Waits briefly for the final messages to arrive.
    async fn last_words(&mut self) {
        if let Some(Attached { up, mut down }) = self.daemon.take() {
            drop(up);
            // Wait until the daemon has read all messages, which it shows by closing its side.
            let _ = tokio::time::timeout(LAST_WORDS, async { while let Ok(Some(_)) = down.message().await {} }).await;
        }
    }
}
