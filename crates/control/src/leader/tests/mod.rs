//! Tests of the whole state machine, in a host with ideal workers and a log that commits at once.

mod healing;
pub(crate) mod history;
mod losses;
mod rollouts;
mod scaling;
mod scenarios;
mod swaps;
mod workers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use squall_types::cluster::{SecretName, SlotId, TopologyName, WorkerIncarnation, WorkerName};

use super::planning::PlannerStatus;
use super::*;
use crate::detector::{self, Prober};
use crate::{Audit, Capacity, Command, Deployed, EventKind, Line, Registration, Supported};
use history::{History, START, topology, worker};

const STEP: Duration = Duration::from_millis(5);

/// A worker that completes each step of its desired state by its next heartbeat.
#[derive(Default)]
struct FakeWorker {
    slots: BTreeMap<u16, SlotReport>,
    started: u64,
    /// Whether the worker ignores its desired state.
    is_frozen: bool,
    desired: Option<DesiredState>,
}

impl FakeWorker {
    fn reports(&mut self, name: &WorkerName, has_input_ended: bool) -> Vec<SlotReport> {
        if let Some(desired) = self.desired.as_ref().filter(|_| !self.is_frozen) {
            let before = std::mem::take(&mut self.slots);
            for slot in &desired.slots {
                let running = before.get(&slot.number).filter(|it| it.topology_version == slot.version);
                self.started += u64::from(running.is_none());
                let upgraded = slot.upgrade.as_ref().map(|part| part.step).or(running.map(|it| it.upgraded));
                let report = SlotReport {
                    topology_version: slot.version,
                    assignment_version: slot.assignment.version,
                    done_version: slot.assignment.version,
                    incarnation: running.map_or(self.started, |it| it.incarnation),
                    address: format!("{name}:{}", slot.number),
                    upgraded: upgraded.unwrap_or_default(),
                    finished: has_input_ended,
                    ..history::running(slot.number, slot.topology.as_str())
                };
                self.slots.insert(slot.number, report);
            }
        }
        self.slots.values().cloned().collect()
    }
}

/// Hosts a leader.
struct Cluster {
    history: History,
    leader: Leader,
    /// The time since the cluster's start.
    now: Duration,
    /// The time at which the leader's term began.
    elected_at: Duration,
    /// The live workers.
    workers: BTreeMap<WorkerName, FakeWorker>,
    /// The addresses of the slots that still run although their daemon is down.
    orphans: BTreeSet<String>,
    /// The silent neighbours that each worker reports.
    witnessed: BTreeMap<WorkerName, Vec<Witnessed>>,
    /// The workers that cannot connect to any server.
    cut_off: BTreeSet<WorkerName>,
    assessment: Assessment,
    /// The state of the components that use each secret, by topology.
    secrets: BTreeMap<TopologyName, BTreeMap<SecretName, Opening>>,
    has_input_ended: bool,
    /// The number of executors that the keyed bolt keeps busy, if slots report metrics.
    busy: Option<f64>,
    /// The answer to requests for results.
    results: Option<Vec<(String, Vec<u8>)>>,
    /// While set, proposals are held here instead of being committed.
    held: Option<Vec<Proposal>>,
    /// The number of further losses that the log refuses.
    refused_losses: usize,
    status: PlannerStatus,
    forgotten: Vec<WorkerName>,
    plans: usize,
    collections: usize,
}

fn settings() -> Settings {
    let detector::Settings { heartbeat, dead_after, .. } = detector::Settings::default();
    Settings { heartbeat, dead_after, supported: Supported::newest() }
}

impl Cluster {
    /// Starts a cluster whose workers have four slots each.
    fn new(workers: &[&str]) -> Self {
        Self::with_history(History::new(1), workers)
    }

    fn with_history(history: History, workers: &[&str]) -> Self {
        let mut cluster = Self {
            leader: Leader::new(&history.state, settings()),
            history,
            now: Duration::ZERO,
            elected_at: Duration::ZERO,
            workers: BTreeMap::new(),
            orphans: BTreeSet::new(),
            witnessed: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            secrets: BTreeMap::new(),
            assessment: Assessment {
                verdict: Verdict::Passed,
                opening: Opening::Opened,
                secrets: BTreeMap::new(),
                may_reject_more: false,
                may_have_uncommitted_output: false,
                has_problem: false,
            },
            has_input_ended: false,
            busy: None,
            results: Some(Vec::new()),
            held: None,
            refused_losses: 0,
            status: PlannerStatus::default(),
            forgotten: Vec::new(),
            plans: 0,
            collections: 0,
        };
        workers.iter().for_each(|name| cluster.join(name, 4, &[]));
        cluster
    }

    /// Starts a cluster that runs `words`.
    fn running(workers: &[&str]) -> Self {
        let mut cluster = Self::new(workers);
        cluster.history.submits("words", None);
        cluster.run_for(1);
        cluster
    }

    /// Starts or restarts a worker's daemon. Its processes keep running.
    fn join(&mut self, name: &str, slots: u16, tags: &[&str]) {
        let incarnation = self.history.state.worker(&worker(name)).map_or(0, |it| it.registration.incarnation.get());
        let registration = Registration {
            incarnation: WorkerIncarnation::new(incarnation + 1),
            address: Line::lossy(&format!("{name}:7500")),
            zone: Line::lossy(""),
            tags: tags.iter().map(|tag| Line::lossy(tag)).collect(),
            slots,
            capacity: Capacity { cpu_percent: 800, memory_mib: 8_192 },
        };
        self.history.done(Command::RegisterWorker { name: worker(name), registration });
        self.workers.entry(worker(name)).or_default();
        let event = self.connect(worker(name));
        self.handle(vec![event]);
    }

    fn connect(&mut self, worker: WorkerName) -> Event {
        let incarnation = self.history.state.workers()[&worker].registration.incarnation;
        let slots = self.workers.get_mut(&worker).unwrap().reports(&worker, self.has_input_ended);
        Event::Connected { worker, incarnation, slots, witnessed: Vec::new() }
    }

    /// Kills a worker's daemon. Its processes keep running.
    fn kill_daemon(&mut self, worker: &WorkerName) {
        let daemon = self.workers.remove(worker).unwrap();
        self.orphans.extend(daemon.slots.into_values().map(|slot| slot.address));
    }

    /// Replaces the leader, and reconnects all live workers.
    fn elect(&mut self) {
        (self.leader, self.elected_at) = (Leader::new(&self.history.state, settings()), self.now);
        let names: Vec<_> = self.workers.keys().cloned().collect();
        let events = names.into_iter().map(|name| self.connect(name)).collect();
        self.handle(events);
    }

    /// Advances the time. Like a real host, it calls the leader only when it has to.
    fn run_for(&mut self, seconds: u64) {
        self.handle(Vec::new());
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now += STEP;
            let mut events = Vec::new();
            if self.now.as_millis().is_multiple_of(TICK.as_millis()) && self.leader.needs_ticks(&self.history.state) {
                for (name, fake) in &mut self.workers {
                    let slots = fake.reports(name, self.has_input_ended);
                    events.push(Event::Heartbeat {
                        worker: name.clone(),
                        slots,
                        witnessed: self.witnessed.get(name).cloned().unwrap_or_default(),
                        leaving: false,
                    });
                }
                events.push(Event::Tick);
            }
            if !events.is_empty() || self.leader.deadline().is_some_and(|at| self.elected_at + at <= self.now) {
                self.handle(events);
            }
        }
    }

    /// Calls the leader until it has no more actions.
    fn handle(&mut self, events: Vec<Event>) {
        let mut calls = VecDeque::from([events]);
        while let Some(events) = calls.pop_front() {
            self.history.now = self.history.now.max(START.plus(self.now));
            let cx =
                Context { state: &self.history.state, now: self.now - self.elected_at, cluster_time: self.history.now };
            let actions = self.leader.handle(cx, events);
            if !actions.is_empty() {
                calls.push_back(actions.into_iter().filter_map(|action| self.perform(action)).collect());
            }
        }
        assert!(self.leader.deadline().is_none_or(|at| self.elected_at + at > self.now), "a host would spin");
    }

    fn perform(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::Send(worker, desired) => self.workers.get_mut(&worker)?.desired = Some(desired),
            Action::Probe(Probe { id, by, address, .. }) => {
                let is_delivered = matches!(&by, Prober::Leader)
                    || matches!(&by, Prober::Worker(name) if self.workers.contains_key(name));
                let answered =
                    self.workers.contains_key(&worker(address.split(':').next()?)) || self.orphans.contains(&address);
                return is_delivered.then_some(Event::Probed { id, answered });
            }
            Action::ProbeServer(ServerProbe { by, address, .. }) => {
                let connected = !self.cut_off.contains(&by);
                return Some(Event::ServerProbed { by, address, connected });
            }
            Action::Forget(worker) => self.forgotten.push(worker),
            Action::Record(command) => self.history.done(command),
            Action::Propose(proposal) => match &mut self.held {
                Some(held) => held.push(proposal),
                None => return Some(self.commit(proposal)),
            },
            Action::Plan(request) => {
                self.plans += 1;
                let plan = request.run();
                assert_eq!(plan.violations(), [""; 0]);
                return Some(Event::Planned(Box::new(plan)));
            }
            Action::PlanEnded(_) => {}
            Action::Measure => return Some(Event::Measured(self.samples())),
            Action::PlannerStatus(status) => self.status = status,
            Action::Assess(names) => {
                let assess = |name: TopologyName| {
                    let secrets = self.secrets.get(&name).cloned().unwrap_or_default();
                    (name, Assessment { secrets, ..self.assessment.clone() })
                };
                return Some(Event::Assessed(names.into_iter().map(assess).collect()));
            }
            Action::CollectResults(_) => {
                self.collections += 1;
                return Some(Event::ResultsCollected(self.results.clone()));
            }
        }
        None
    }

    fn commit(&mut self, Proposal { job, sequences }: Proposal) -> Event {
        let mut succeeded = true;
        for sequence in sequences {
            succeeded &= sequence.into_iter().all(|command| self.apply(command));
        }
        Event::Proposed { job, succeeded }
    }

    /// Returns `false` if the command is refused.
    fn apply(&mut self, command: Command) -> bool {
        if self.refused_losses > 0 && matches!(command, Command::Audit(Audit::StateLost { .. })) {
            self.refused_losses -= 1;
            return false;
        }

        self.history.run(command).reply.is_ok()
    }

    fn topology(&self, name: &str) -> &Deployed {
        self.history.state.topology(&topology(name)).unwrap()
    }

    fn slots(&self, name: &str) -> BTreeSet<SlotId> {
        self.topology(name).slots().cloned().collect()
    }

    /// Returns the slot of the keyed bolt in `words`.
    fn bolt_slot(&self) -> SlotId {
        self.topology("words").slots().last().unwrap().clone()
    }

    fn count_events(&self, matches: impl Fn(&EventKind) -> bool) -> usize {
        let state = &self.history.state;
        state.events_since(state.oldest_event()).unwrap().filter(|event| matches(&event.what)).count()
    }

    fn losses(&self) -> usize {
        self.count_events(|event| matches!(event, EventKind::Audited(Audit::StateLost { .. })))
    }

    /// Counts the immediate assignments, which restart any executor that they move.
    fn assignments(&self) -> usize {
        self.count_events(|event| matches!(event, EventKind::TopologyAssigned { .. }))
    }
}
