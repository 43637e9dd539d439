//! Hosts the leader's state machine: turns messages and timers into events, and performs the resulting actions.
//!
//! The shell never waits for an action. Each one that takes time runs as a task, whose result is the next event.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_control::Command;
use squall_control::detector::Prober;
use squall_control::leader::planning::{PlanOutcome, PlanRequest, PlannerStatus};
use squall_control::leader::{Action, Context, Event, Leader, Probe, Settings, TICK};
use squall_proto::v1;
use squall_proto::v1::master_message::Kind as Down;
use squall_types::cluster::{TopologyName, WorkerName};
use squall_types::codes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::handle::{Attached, LeaderHandle, LeaderMessage, LinkMessage};
use super::streams::Streams;
use super::{proposals, results};
use crate::api::convert::link;
use crate::core::Core;
use crate::health::symptoms::Evidence;
use crate::health::{assessment, dropped};
use crate::metrics::Kind;
use crate::soft_state::{AppliedRevisions, DaemonReport, SlotMetrics, Stats, View};

/// The capacity of the shell's queues.
pub(super) const QUEUE: usize = 4_096;
/// The most messages that are handled in one call of the state machine.
const BATCH: usize = 256;
/// A rejected daemon is reported for this long after its last attempt. It retries several times a second, so a longer
/// silence means that it has been stopped.
const REJECTION_SHOWN_FOR: Duration = Duration::from_secs(5);

/// The I/O of one leadership term.
pub(super) struct Shell {
    core: Arc<Core>,
    leader: Leader,
    began: Instant,
    inbox: mpsc::Receiver<LeaderMessage>,
    /// The events for the next call of the state machine.
    events: Vec<Event>,
    tasks: JoinSet<Event>,
    records: mpsc::Sender<Command>,
    streams: Streams,
    planner: watch::Sender<PlannerStatus>,
    #[cfg(feature = "simulation")]
    liveness: watch::Sender<squall_control::leader::Workers>,
    // The remaining fields only serve status and health.
    stats: Stats,
    applied: AppliedRevisions,
    issues: BTreeMap<WorkerName, Vec<v1::Concern>>,
    daemons: BTreeMap<WorkerName, Arc<DaemonReport>>,
    /// The time of each rejected daemon's last attempt, and the reason.
    rejected: BTreeMap<WorkerName, (Instant, String)>,
}

impl Shell {
    /// Starts a term. The caller commits the commands from `records`, and cancels `ended` when the term ends.
    pub fn new(
        core: Arc<Core>,
        settings: Settings,
        records: mpsc::Sender<Command>,
        ended: CancellationToken,
    ) -> (Self, LeaderHandle) {
        let (sender, inbox) = mpsc::channel(QUEUE);
        let leader = Leader::new(&core.read(), settings);
        let shell = Self {
            core,
            leader,
            began: Instant::now(),
            inbox,
            events: Vec::new(),
            tasks: JoinSet::new(),
            records,
            streams: Streams::default(),
            planner: watch::Sender::default(),
            #[cfg(feature = "simulation")]
            liveness: watch::Sender::default(),
            stats: Stats::default(),
            applied: AppliedRevisions::default(),
            issues: BTreeMap::new(),
            daemons: BTreeMap::new(),
            rejected: BTreeMap::new(),
        };
        let handle = LeaderHandle {
            inbox: sender,
            planner: shell.planner.subscribe(),
            plan_requests: 0.into(),
            ended,
            heartbeat: settings.heartbeat,
            #[cfg(feature = "simulation")]
            liveness: shell.liveness.subscribe(),
        };
        (shell, handle)
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut applied, mut batch) = (self.core.shared.applied(), Vec::new());
        loop {
            self.step();
            let (needs_ticks, deadline) = (self.leader.needs_ticks(&self.core.read()), self.leader.deadline());
            // The last two branches may be starved without harm, because every step checks the deadline and the
            // replicated state.
            tokio::select! {
                biased;
                _ = ticks.tick(), if needs_ticks => self.tick(),
                Some(ended) = self.tasks.join_next() => match ended.map_err(tokio::task::JoinError::try_into_panic) {
                    Ok(event) => self.events.push(event),
                    Err(Ok(panic)) => std::panic::resume_unwind(panic),
                    // The runtime is shutting down.
                    Err(Err(_)) => {}
                },
                count = self.inbox.recv_many(&mut batch, BATCH) => {
                    if count == 0 {
                        return;
                    }
                    batch.drain(..).for_each(|message| self.receive(message));
                }
                () = tokio::time::sleep_until(self.began + deadline.unwrap_or_default()), if deadline.is_some() => {}
                Ok(()) = applied.changed() => {}
            }
        }
    }

    /// Passes the pending events to the state machine, and performs its actions.
    fn step(&mut self) {
        self.step_with(|_| None);
    }

    /// Like [`step`](Self::step), but appends an event that is computed from the replicated state, under the same lock
    /// as the step.
    fn step_with(&mut self, last: impl FnOnce(Context<'_>) -> Option<Event>) {
        let (core, stalls) = (self.core.clone(), self.leader.stalls());
        let events = std::mem::take(&mut self.events);
        let reporting: Vec<WorkerName> = events.iter().filter_map(reporting_worker).cloned().collect();
        let actions = with_context(&core, self.began, |cx| {
            let actions = self.leader.handle(cx, events.into_iter().chain(last(cx)));
            #[cfg(feature = "simulation")]
            self.liveness.send_replace(self.leader.liveness(cx));
            actions
        });
        core.metrics.stalls.inc_by(self.leader.stalls() - stalls);
        reporting.iter().for_each(|worker| self.stats.retain_reported(worker, self.leader.reports()));
        actions.into_iter().for_each(|action| self.perform(action));
    }

    fn tick(&mut self) {
        self.streams.closed().into_iter().for_each(|worker| self.disconnect(worker));
        self.streams.flush();
        self.rejected.retain(|_, (at, _)| at.elapsed() < REJECTION_SHOWN_FOR);
        self.events.push(Event::Tick);
    }

    fn disconnect(&mut self, worker: WorkerName) {
        self.streams.remove(&worker);
        self.issues.remove(&worker);
        self.daemons.remove(&worker);
        self.events.push(Event::Disconnected(worker));
    }

    fn receive(&mut self, message: LeaderMessage) {
        // Errors from sending replies are ignored, because the caller has gone. If the caller was a worker's stream,
        // the next tick finds it closed.
        match message {
            LeaderMessage::Attached(attached, reply) => {
                let Attached { worker, incarnation, slots, witnessed, applied, outbound, ticket } = attached;
                self.applied.reported(Instant::now(), &worker, applied);
                self.rejected.remove(&worker);
                let _ = reply.send(self.streams.open(worker.clone(), outbound, ticket));
                self.events.push(Event::Connected { worker, incarnation, slots, witnessed });
            }
            LeaderMessage::Link(link, message) if self.streams.is_current(&link) => self.on_link(link.worker, message),
            LeaderMessage::Link(..) => {}
            LeaderMessage::Event(event) => self.events.push(event),
            LeaderMessage::Rejected(worker, reason) => _ = self.rejected.insert(worker, (Instant::now(), reason)),
            LeaderMessage::View(reply) => {
                self.step();
                let _ = reply.send(self.view());
            }
            LeaderMessage::SlotMetrics(topology, sees_rows, reply) => {
                self.step();
                let _ = reply.send(self.slot_metrics(topology.as_ref(), sees_rows));
            }
        }
    }

    fn on_link(&mut self, worker: WorkerName, message: LinkMessage) {
        match message {
            LinkMessage::Heartbeat { slots, issues, daemon, witnessed, applied, leaving } => {
                self.applied.reported(Instant::now(), &worker, applied);
                self.issues.insert(worker.clone(), issues);
                let is_new_usage = self.daemons.get(&worker).is_none_or(|known| known.usage != daemon.usage);
                if is_new_usage && let Some(usage) = &daemon.usage {
                    self.events.push(Event::Usage(worker.clone(), link::slot_usage(usage)));
                    self.events.push(Event::Writable(worker.clone(), usage.write_error.is_empty()));
                }
                self.daemons.insert(worker.clone(), daemon);
                self.events.push(Event::Heartbeat { worker, slots, witnessed, leaving });
            }
            LinkMessage::Stats(stats) => {
                // Metrics are matched against the worker's reports, so those must be up to date.
                if self.events.iter().filter_map(reporting_worker).any(|it| *it == worker) {
                    self.step();
                }
                self.stats.add(Instant::now(), &worker, *stats, self.leader.reports());
            }
            LinkMessage::Goodbye => self.events.push(Event::Left(worker)),
            LinkMessage::Closed => self.disconnect(worker),
        }
    }

    fn perform(&mut self, action: Action) {
        let core = self.core.clone();
        match action {
            Action::Send(worker, desired) => {
                self.applied.sent(Instant::now(), &worker, desired.revision);
                self.streams.send_desired(&worker, link::desired_state(&desired));
            }
            Action::Probe(probe) => match probe.by.clone() {
                Prober::Leader => _ = self.tasks.spawn(run_probe(core, probe)),
                Prober::Worker(worker) => self.streams.send_probe(&worker, Down::Probe(link::probe(probe))),
            },
            Action::ProbeServer(probe) => {
                self.streams.send_probe(&probe.by, Down::ServerProbe(link::server_probe(&probe)));
            }
            Action::Forget(worker) => {
                self.streams.remove(&worker);
                self.issues.remove(&worker);
                self.daemons.remove(&worker);
                self.applied.forget(&worker);
                self.stats.retain_reported(&worker, self.leader.reports());
            }
            Action::Record(command) => {
                if self.records.try_send(command).is_err() {
                    tracing::warn!("too many worker status changes at once; some were not recorded");
                }
            }
            Action::Propose(proposal) => _ = self.tasks.spawn(proposals::commit(core, proposal)),
            Action::Plan(request) => _ = self.tasks.spawn(run_planner(core, request)),
            Action::PlanEnded(outcome) => {
                let kind = match outcome {
                    PlanOutcome::Refused => "refused",
                    PlanOutcome::Unchanged => "unchanged",
                    PlanOutcome::Stale => "stale",
                    PlanOutcome::Committed => "committed",
                };
                core.metrics.plans.get_or_create(&Kind { kind }).inc();
            }
            Action::PlannerStatus(status) => _ = self.planner.send_replace(status),
            Action::Assess(names) => {
                let view = self.view();
                self.step_with(|cx| {
                    Some(Event::Assessed(assessment::assess(cx.state, &view, &names, cx.cluster_time)))
                });
            }
            Action::Measure => {
                let samples = self.stats.samples(Instant::now(), &core.read());
                let diagnoses = self.evidence().diagnose(&core.read());
                self.events.push(Event::Diagnosed(diagnoses));
                self.step_with(|_| Some(Event::Measured(samples)));
            }
            Action::CollectResults(topology) => {
                let dropped = dropped::save(&topology, &self.view());
                self.tasks.spawn(results::collect(core, topology, dropped));
            }
        }
    }

    fn evidence(&self) -> Evidence<'_> {
        let reported = self.leader.reports();
        let metrics = self.stats.current(Instant::now(), reported);
        Evidence { reported, issues: &self.issues, daemons: &self.daemons, metrics }
    }

    fn slot_metrics(&self, topology: Option<&TopologyName>, sees_rows: bool) -> SlotMetrics {
        let state = self.core.read();
        let slots = state.slots().iter().filter(|(_, name)| topology.is_none_or(|wanted| wanted == *name));
        let is_linked = |worker: &WorkerName| self.streams.contains(worker);
        if sees_rows {
            return self.stats.of(Instant::now(), slots, self.leader.reports(), is_linked);
        }

        let mut reported = self.leader.reports().clone();
        reported.hide_rows();
        let mut metrics = self.stats.of(Instant::now(), slots, &reported, is_linked);
        for stats in &mut metrics.slots {
            stats.hide_rows();
        }
        metrics
    }

    fn view(&self) -> View {
        let now = Instant::now();
        let PlannerStatus { violations, stuck, blocked, .. } = self.planner.borrow().clone();
        let workers = with_context(&self.core, self.began, |cx| self.leader.workers(cx));
        let bucket = self.core.bucket_files.lock().issue(now);
        View {
            hides_rows: false,
            workers,
            reported: self.leader.reports().clone(),
            concerns: self.issues.clone(),
            daemons: self.daemons.clone(),
            certificates: crate::health::certificates::all(&self.core),
            result_servers: self
                .core
                .results
                .all_issues(|id| self.core.log.status().borrow().members.get(id).is_some()),
            shortfalls: self.core.shortfalls.all(),
            rejected: self.rejected.iter().map(|(name, (_, reason))| (name.clone(), reason.clone())).collect(),
            tickets: self.streams.tickets(),
            roots: self.stats.roots(now),
            components: self.stats.components(now),
            checkpoints: self.stats.checkpoints(now),
            shadows: self.stats.shadows(now),
            progress: self.stats.progress(now),
            applied: self.applied.snapshot(now),
            clocks: self.core.clock_issues(),
            bucket,
            violations,
            stuck,
            blocked,
            scaling: self.leader.scaling().clone(),
        }
    }
}

/// Calls `call` with the replicated state locked for reading.
fn with_context<T>(core: &Core, began: Instant, call: impl FnOnce(Context<'_>) -> T) -> T {
    // Reading the cluster time takes the same lock.
    let cluster_time = core.cluster_time();
    call(Context { state: &core.read(), now: began.elapsed(), cluster_time })
}

/// Returns the worker whose slots an event reports.
const fn reporting_worker(event: &Event) -> Option<&WorkerName> {
    match event {
        Event::Connected { worker, .. } | Event::Heartbeat { worker, .. } => Some(worker),
        _ => None,
    }
}

async fn run_probe(core: Arc<Core>, probe: Probe) -> Event {
    let answered = core.prober.answers(&probe.address, probe.certificate, probe.timeout).await;
    Event::Probed { id: probe.id, answered }
}

async fn run_planner(core: Arc<Core>, request: Box<PlanRequest>) -> Event {
    let timed = move || {
        let began = Instant::now();
        (request.run(), began.elapsed())
    };
    let (plan, elapsed) = core.env.run_blocking(timed).await;
    core.metrics.plan_seconds.observe(elapsed.as_secs_f64());
    for rule in plan.violations() {
        tracing::error!(code = %codes::PLAN_BREAKS_RULES, "rejected a plan that violates a placement rule: {rule}");
    }
    Event::Planned(Box::new(plan))
}
