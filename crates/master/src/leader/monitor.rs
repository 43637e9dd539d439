//! The worker monitor: handles worker messages, runs the failure detector and sends workers their desired state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use squall_control::Command;
use squall_control::detector::Prober;
use squall_proto::v1;
use squall_proto::v1::master_message::Kind;
use squall_types::cluster::{Revision, TopologyName, WorkerName};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::desired::SentTopologies;
use super::monitored::{MonitoredWorkers, Probe};
use super::planner::as_decided;
use super::settings::{Settings, TICK};
use super::slot_tracker::SlotTracker;
use super::stats::Stats;
use crate::api::convert::message;
use crate::core::Core;
use crate::leader::handle::{Attached, LeaderMessage, Link, PlannerStatus};
use crate::soft_state::{AppliedRevisions, SlotMetrics, View, WorkerView};

/// How long decisions are gathered before workers are told of them.
const GATHER: Duration = Duration::from_millis(5);

/// A daemon that isn't let in tries again several times a second: one that hasn't for so long was stopped.
const TRIES_STILL: Duration = Duration::from_secs(5);

/// A desired state of this size is announced, so that the worker does not mistake its transfer for silence.
const LARGE_BYTES: usize = 256 << 10;

/// A worker's stream, downwards.
struct Stream {
    number: u64,
    down: mpsc::Sender<v1::MasterMessage>,
    ticket: String,
    /// Whether it has to be told its desired state as soon as there is room.
    untold: bool,
    /// Ends it where another takes its place: a worker that is heard no more has to find out.
    _replaced: DropGuard,
}

/// Monitors workers while this master leads.
pub(crate) struct WorkerMonitor {
    core: Arc<Core>,
    said: mpsc::Receiver<LeaderMessage>,
    seen: watch::Sender<Arc<BTreeMap<WorkerName, WorkerView>>>,
    planned: watch::Receiver<PlannerStatus>,
    records: mpsc::Sender<Command>,
    monitored: MonitoredWorkers,
    /// Probes that this master carries out itself.
    probing: JoinSet<(u64, bool)>,
    streams: BTreeMap<WorkerName, Stream>,
    streams_ever: u64,
    told: SentTopologies,
    known: SlotTracker,
    stats: Stats,
    applied: AppliedRevisions,
    concerns: BTreeMap<WorkerName, Vec<v1::Concern>>,
    /// Daemons that weren't let in: when they tried last, and why.
    turned_away: BTreeMap<WorkerName, (Instant, String)>,
    /// Topologies whose slots are to be found elsewhere now, which their workers haven't been told yet.
    moved: BTreeSet<TopologyName>,
    /// The first event that workers haven't been told of.
    untold_from: Revision,
}

impl WorkerMonitor {
    pub(super) fn new(
        core: Arc<Core>,
        settings: Settings,
        said: mpsc::Receiver<LeaderMessage>,
        seen: watch::Sender<Arc<BTreeMap<WorkerName, WorkerView>>>,
        planned: watch::Receiver<PlannerStatus>,
        records: mpsc::Sender<Command>,
    ) -> Self {
        let untold_from = core.read().revision().next();
        let monitored = MonitoredWorkers::new(&core.read(), settings, core.metrics.stalls.clone());
        Self {
            core,
            said,
            seen,
            planned,
            records,
            monitored,
            probing: JoinSet::new(),
            streams: BTreeMap::new(),
            streams_ever: 0,
            told: SentTopologies::default(),
            known: SlotTracker::default(),
            stats: Stats::default(),
            applied: AppliedRevisions::default(),
            concerns: BTreeMap::new(),
            turned_away: BTreeMap::new(),
            moved: BTreeSet::new(),
            untold_from,
        }
    }

    /// Watches until it is dropped.
    pub(crate) async fn run(mut self) {
        const AT_ONCE: usize = 256;
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut applied = self.core.shared.applied();
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick(), if self.has_somebody() => self.tick(),
                Ok(()) = applied.changed() => {
                    tokio::time::sleep(GATHER).await;
                    applied.mark_unchanged();
                    self.tell_touched();
                }
                Some(probed) = self.probing.join_next() => {
                    // A probe that panicked is no answer.
                    if let Ok((id, answered)) = probed {
                        self.monitored.probed(Instant::now(), id, answered);
                    }
                }
                count = self.said.recv_many(&mut batch, AT_ONCE) => {
                    if count == 0 {
                        return;
                    }
                    let now = Instant::now();
                    batch.drain(..).for_each(|said| self.take(now, said));
                }
            }
            self.tell_moved();
            self.record();
            if self.monitored.take_changed() {
                self.publish();
            }
        }
    }

    /// Whether there is anybody whose silence would be one. Workers come by their streams, or by what is applied: both wake this task.
    fn has_somebody(&self) -> bool {
        self.monitored.has_somebody() || !self.streams.is_empty() || !self.core.read().workers().is_empty()
    }

    fn take(&mut self, now: Instant, said: LeaderMessage) {
        match said {
            LeaderMessage::Attached(attached, answer) => {
                let link = self.attach(now, attached);
                // Who asked may be gone; then its stream is closed, which the next tick sees.
                let _ = answer.send(link);
            }
            LeaderMessage::Beat { link, reports, concerns, witnessed, applied, leaving } if self.is_current(&link) => {
                self.applied.reported(now, &link.worker, applied);
                self.concerns.insert(link.worker.clone(), concerns);
                self.reported(&link.worker, &reports);
                self.stats.look_at(&link.worker, &self.known.reported);
                self.monitored.beat(now, &link.worker, &reports);
                self.monitored.witnessed(now, &link.worker, witnessed);
                self.monitored.leaves(&link.worker, leaving);
            }
            LeaderMessage::Probed { id, answered } => self.monitored.probed(now, id, answered),
            LeaderMessage::Goodbye(link) if self.is_current(&link) => self.monitored.left(now, &link.worker),
            LeaderMessage::Closed(link) if self.is_current(&link) => self.close(now, &link.worker),
            LeaderMessage::Stats { link, stats } if self.is_current(&link) => {
                self.stats.take(now, &link.worker, stats, &self.known.reported);
            }
            LeaderMessage::Beat { .. }
            | LeaderMessage::Stats { .. }
            | LeaderMessage::Goodbye(_)
            | LeaderMessage::Closed(_) => {}
            LeaderMessage::TurnedAway(worker, why) => _ = self.turned_away.insert(worker, (now, why)),
            LeaderMessage::SlotMetrics(topology, answer) => {
                let _ = answer.send(self.counted(now, topology.as_ref()));
            }
            LeaderMessage::View(answer) => {
                let _ = answer.send(self.view());
            }
        }
    }

    /// What the slots do that a topology has now, or all topologies.
    fn counted(&self, now: Instant, topology: Option<&TopologyName>) -> SlotMetrics {
        let state = self.core.read();
        let slots = state.slots().iter().filter(|(_, name)| topology.is_none_or(|wanted| wanted == *name));
        self.stats.of(now, slots, &self.known.reported, |worker| self.streams.contains_key(worker))
    }

    fn attach(&mut self, now: Instant, attached: Attached) -> (Link, CancellationToken) {
        self.streams_ever += 1;
        let Attached { worker, incarnation, reports, witnessed, applied, down, ticket } = attached;
        self.applied.reported(now, &worker, applied);
        let replaced = CancellationToken::new();
        let guard = replaced.clone().drop_guard();
        let stream = Stream { number: self.streams_ever, down, ticket, untold: true, _replaced: guard };
        self.streams.insert(worker.clone(), stream);
        self.turned_away.remove(&worker);
        self.reported(&worker, &reports);
        self.monitored.attached(now, &worker, incarnation, &reports);
        self.monitored.witnessed(now, &worker, witnessed);
        self.tell(&worker);
        (Link { worker, number: self.streams_ever }, replaced)
    }

    fn reported(&mut self, worker: &WorkerName, reports: &[v1::SlotReport]) {
        let (moved, lost) = self.known.hear(&self.core.read(), worker, reports);
        self.moved.extend(moved);
        lost.into_iter().for_each(|command| self.put_on_record(command));
    }

    fn is_current(&self, link: &Link) -> bool {
        self.streams.get(&link.worker).is_some_and(|stream| stream.number == link.number)
    }

    fn close(&mut self, now: Instant, worker: &WorkerName) {
        self.streams.remove(worker);
        self.told.forget(worker);
        self.concerns.remove(worker);
        self.monitored.closed(now, worker);
    }

    fn tick(&mut self) {
        let now = Instant::now();
        let gone: Vec<_> = {
            let state = self.core.read();
            // One that was forgotten just as it came has to register anew.
            let is_gone = |(name, it): &(&WorkerName, &Stream)| it.down.is_closed() || state.worker(name).is_none();
            self.streams.iter().filter(is_gone).map(|(name, _)| name.clone()).collect()
        };
        gone.iter().for_each(|worker| self.close(now, worker));
        self.monitored.tick(now, &self.core.read());
        for worker in &self.monitored.take_forgotten() {
            self.known.reported.forget(worker);
            self.applied.forget(worker);
            self.stats.look_at(worker, &self.known.reported);
        }
        self.carry_out();
        self.monitored.take_probes().into_iter().for_each(|probe| self.probe(probe));
        let late: Vec<_> = self.streams.iter().filter(|(_, it)| it.untold).map(|(name, _)| name.clone()).collect();
        late.iter().for_each(|worker| self.tell(worker));
        self.turned_away.retain(|_, (at, _)| now.duration_since(*at) < TRIES_STILL);
    }

    /// Sees to what the failure detector wants done.
    fn carry_out(&mut self) {
        // It looks into the state, too.
        let at = self.core.cluster_time();
        self.monitored.carry_out(&self.core.read(), at, &self.known.reported);
    }

    /// Has something probed, by this master or by a worker.
    fn probe(&mut self, probe: Probe) {
        let Probe { id, by, address, slot, within } = probe;
        match by {
            Prober::Leader => {
                let prober = self.core.prober.clone();
                self.probing.spawn(async move { (id, prober.answers(&address, slot, within).await) });
            }
            Prober::Worker(worker) => {
                let timeout_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
                if let Some(stream) = self.streams.get(&worker) {
                    // A worker that takes no probe gives no answer: no witness of anything.
                    let certificate = slot.map(|slot| slot.as_bytes().to_vec()).unwrap_or_default().into();
                    let probe = v1::Probe { id, address, timeout_ms, certificate };
                    let _ = stream.down.try_send(message(Kind::Probe(probe)));
                }
            }
        }
    }

    /// Tells those workers what to run for whom it may have changed.
    fn tell_touched(&mut self) {
        let touched: BTreeSet<_> = {
            let state = self.core.read();
            let touched = match state.events_since(self.untold_from) {
                Ok(events) => self.told.touched(&state, events),
                Err(_) => self.streams.keys().cloned().collect(),
            };
            self.untold_from = state.revision().next();
            touched.iter().for_each(|worker| self.known.reported.let_go(worker, &state));
            touched
        };
        touched.iter().for_each(|worker| self.tell(worker));
    }

    /// Tells those workers whose slots send to others that are elsewhere now.
    fn tell_moved(&mut self) {
        let moved = std::mem::take(&mut self.moved);
        let workers: BTreeSet<_> = moved.iter().flat_map(|topology| self.told.of(topology)).cloned().collect();
        workers.iter().for_each(|worker| self.tell(worker));
    }

    fn tell(&mut self, worker: &WorkerName) {
        let Some(stream) = self.streams.get_mut(worker) else { return };
        let desired = self.known.desired(&self.core.read(), worker);
        self.told.tell(worker, &desired);
        self.applied.sent(Instant::now(), worker, Revision::new(desired.revision));
        let bytes = desired.encoded_len();
        if bytes >= LARGE_BYTES {
            // The notice must not take the last place in the queue.
            if stream.down.capacity() < 2 {
                stream.untold = true;
                return;
            }
            let notice = v1::MasterHeartbeat { next_bytes: bytes as u64, ..v1::MasterHeartbeat::default() };
            let _ = stream.down.try_send(message(Kind::Heartbeat(notice)));
        }
        stream.untold = stream.down.try_send(message(Kind::Desired(desired))).is_err();
    }

    /// Has put on record what became of workers. What there is no room for is left out: it is for people to read, and decides nothing.
    fn record(&mut self) {
        self.carry_out();
        for command in self.monitored.commands() {
            self.put_on_record(command);
        }
    }

    fn put_on_record(&self, command: Command) {
        if self.records.try_send(command).is_err() {
            tracing::warn!("too many worker status changes at once; some were not recorded");
        }
    }

    fn publish(&self) {
        let seen = self.monitored.seen(Instant::now(), &self.core.read());
        self.seen.send_replace(Arc::new(seen));
    }

    fn view(&self) -> View {
        let now = self.core.cluster_time();
        let seen = self.monitored.seen(Instant::now(), &self.core.read());
        let workers = as_decided(&self.core.read(), seen, now);
        let (reported, concerns) = (self.known.reported.clone(), self.concerns.clone());
        let turned_away = self.turned_away.iter().map(|(name, (_, why))| (name.clone(), why.clone())).collect();
        let PlannerStatus { broken, stuck, blocked, .. } = self.planned.borrow().clone();
        let tickets = self.streams.iter().map(|(name, it)| (name.clone(), it.ticket.clone())).collect();
        let roots = self.stats.roots(Instant::now());
        let components = self.stats.components(Instant::now());
        let (progress, applied) = (self.stats.progress(Instant::now()), self.applied.snapshot(Instant::now()));
        let clocks = self.core.clock_issues();
        let certificates = crate::health::certificates::all(&self.core);
        View {
            workers,
            reported,
            concerns,
            certificates,
            turned_away,
            tickets,
            roots,
            components,
            checkpoints: self.stats.checkpoints(Instant::now()),
            progress,
            applied,
            clocks,
            broken,
            stuck,
            blocked,
        }
    }
}
