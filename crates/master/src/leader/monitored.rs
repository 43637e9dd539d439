//! Feeds the failure detector with time, probe addresses and the workers that can run probes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use squall_control::detector::{self, Detector, Effect, Event, Known, ProbeId, Prober};
use squall_control::{Command, LivenessChange, State, WorkerRecord};
use squall_proto::v1;
use squall_types::cluster::{Fingerprint, UnixMillis, WorkerIncarnation, WorkerName};
use tokio::time::Instant;

use super::losses;
use super::settings::{Settings, TICK};
use crate::leader::handle::Witnessed;
use crate::soft_state::{SlotReports, WorkerView};

/// Something to be probed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub id: u64,
    pub by: Prober,
    /// `host:port`.
    pub address: String,
    /// By what a slot is known that has to answer.
    pub slot: Option<Fingerprint>,
    pub within: Duration,
}

/// The failure detector's state for all workers.
pub(super) struct MonitoredWorkers {
    detector: Detector,
    began: Instant,
    incarnations: BTreeMap<WorkerName, WorkerIncarnation>,
    connected: BTreeSet<WorkerName>,
    /// Those that are about to say goodbye.
    leaving: BTreeSet<WorkerName>,
    /// Slots where a process of an earlier life of the cluster runs on.
    kept: BTreeMap<WorkerName, BTreeSet<u16>>,
    /// What the detector wants done, and hasn't been seen to yet.
    effects: Vec<Effect>,
    probes: Vec<Probe>,
    commands: Vec<Command>,
    forgotten: Vec<WorkerName>,
    changed: bool,
    /// How often the detector was called late.
    stalls: Counter,
}

impl MonitoredWorkers {
    pub(super) fn new(state: &State, settings: Settings, stalls: Counter) -> Self {
        let settings =
            detector::Settings { heartbeat: settings.heartbeat, dead_after: settings.dead_after, tick: TICK };
        let known: Vec<_> = state.workers().iter().map(|(name, worker)| (name.clone(), known(worker))).collect();
        Self {
            detector: Detector::new(settings, Duration::ZERO, known),
            began: Instant::now(),
            incarnations: BTreeMap::new(),
            connected: BTreeSet::new(),
            leaving: BTreeSet::new(),
            kept: BTreeMap::new(),
            effects: Vec::new(),
            probes: Vec::new(),
            commands: Vec::new(),
            forgotten: Vec::new(),
            changed: true,
            stalls,
        }
    }

    fn tell(&mut self, now: Instant, event: Event) {
        let stalls = self.detector.stalls().count;
        let effects = self.detector.handle(now.saturating_duration_since(self.began), event);
        self.stalls.inc_by(self.detector.stalls().count - stalls);
        self.changed |= effects.iter().any(|effect| matches!(effect, Effect::Changed(_)));
        self.effects.extend(effects);
    }

    pub(super) fn attached(
        &mut self,
        now: Instant,
        worker: &WorkerName,
        incarnation: WorkerIncarnation,
        reports: &[v1::SlotReport],
    ) {
        self.incarnations.insert(worker.clone(), incarnation);
        self.connected.insert(worker.clone());
        self.beat(now, worker, reports);
    }

    pub(super) fn beat(&mut self, now: Instant, worker: &WorkerName, reports: &[v1::SlotReport]) {
        self.keeps(worker, reports);
        let answering = reports.iter().filter(|report| !report.address.is_empty());
        let numbers = answering.filter_map(|report| u16::try_from(report.number).ok()).collect();
        let incarnation = self.incarnations.get(worker).copied().unwrap_or_default();
        self.tell(now, Event::Heard { worker: worker.clone(), incarnation, slots: numbers });
    }

    /// Which slots of a worker have a process that the state doesn't know.
    fn keeps(&mut self, worker: &WorkerName, reports: &[v1::SlotReport]) {
        let kept = reports.iter().filter(|report| report.state() == v1::SlotState::Kept);
        let kept: BTreeSet<u16> = kept.filter_map(|report| u16::try_from(report.number).ok()).collect();
        self.changed |= match kept.is_empty() {
            true => self.kept.remove(worker).is_some(),
            false => self.kept.insert(worker.clone(), kept.clone()) != Some(kept),
        };
    }

    /// A worker says whether it is about to say goodbye.
    pub(super) fn leaves(&mut self, worker: &WorkerName, leaves: bool) {
        self.changed |= if leaves { self.leaving.insert(worker.clone()) } else { self.leaving.remove(worker) };
    }

    /// A worker says for how long it has had nothing from others.
    pub(super) fn witnessed(&mut self, now: Instant, by: &WorkerName, witnessed: Vec<Witnessed>) {
        for Witnessed { worker, silent } in witnessed {
            self.tell(now, Event::Witnessed { by: by.clone(), worker, silent });
        }
    }

    /// What came of a probe, whoever carried it out.
    pub(super) fn probed(&mut self, now: Instant, id: u64, answered: bool) {
        self.tell(now, Event::Probed { id: ProbeId(id), answered });
    }

    pub(super) fn left(&mut self, now: Instant, worker: &WorkerName) {
        self.tell(now, Event::Left(worker.clone()));
    }

    /// Its stream has ended.
    pub(super) fn closed(&mut self, now: Instant, worker: &WorkerName) {
        self.connected.remove(worker);
        self.tell(now, Event::Closed(worker.clone()));
    }

    /// Whether it watches over anybody.
    pub(super) fn has_somebody(&self) -> bool {
        self.detector.workers().next().is_some()
    }

    pub(super) fn tick(&mut self, now: Instant, state: &State) {
        self.keep_up(now, state);
        self.tell(now, Event::Tick);
    }

    /// Workers that the log lists and nobody has heard of here, and those that it lists no more.
    fn keep_up(&mut self, now: Instant, state: &State) {
        let new = state.workers().iter().filter(|(name, _)| self.detector.standing(name).is_none());
        let new: Vec<_> = new.map(|(name, worker)| (name.clone(), known(worker))).collect();
        let watched = self.detector.workers().filter(|name| !self.connected.contains(*name));
        let forgotten: Vec<_> = watched.filter(|name| state.worker(name).is_none()).cloned().collect();
        for (worker, known) in new {
            self.tell(now, Event::Registered(worker, known));
        }
        for worker in forgotten {
            self.incarnations.remove(&worker);
            self.leaving.remove(&worker);
            self.kept.remove(&worker);
            self.forgotten.push(worker.clone());
            self.tell(now, Event::Forgotten(worker));
        }
    }

    /// Sees to what the detector wants done, at this time of the cluster's.
    pub(super) fn carry_out(&mut self, state: &State, at: UnixMillis, reported: &SlotReports) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Changed(_) => {}
                Effect::Probe { id, by, worker, target, within } => {
                    let address = match target {
                        detector::Target::Daemon => {
                            state.worker(&worker).map(|it| (it.registration.address.to_string(), None))
                        }
                        detector::Target::Slot(number) => {
                            reported.address(&worker, number).map(|(address, slot)| (address.to_owned(), slot))
                        }
                    };
                    let address = address.filter(|(address, _)| !address.is_empty());
                    self.probes.extend(address.map(|(address, slot)| Probe { id: id.0, by, address, slot, within }));
                }
                Effect::Became { worker, incarnation, fate } => {
                    if matches!(fate, LivenessChange::Dead { .. } | LivenessChange::Left) {
                        self.commands.extend(losses::of_worker(state, &worker, reported));
                    }
                    self.commands.push(Command::RecordWorkers(vec![WorkerRecord { worker, incarnation, fate }]));
                }
                Effect::Quarantine { worker, lasting, strikes } => {
                    let until = Some(at.plus(lasting));
                    self.commands.push(Command::Quarantine { worker, until, strikes });
                }
            }
        }
    }

    /// Workers that are none any more.
    pub(super) fn take_forgotten(&mut self) -> Vec<WorkerName> {
        std::mem::take(&mut self.forgotten)
    }

    pub(super) fn take_probes(&mut self) -> Vec<Probe> {
        std::mem::take(&mut self.probes)
    }

    pub(super) fn commands(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.commands)
    }

    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn seen(&self, now: Instant, state: &State) -> BTreeMap<WorkerName, WorkerView> {
        let now = now.saturating_duration_since(self.began);
        let seen = |name: &WorkerName| {
            let (standing, silent) = (self.detector.standing(name)?, self.detector.silent(now, name)?);
            let (lost, leaving) = (self.detector.lost(name), self.leaving.contains(name));
            let kept = self.kept.get(name).cloned().unwrap_or_default();
            Some((name.clone(), WorkerView { standing, silent, lost, kept, leaving }))
        };
        let mut workers = self.detector.workers().filter_map(seen).collect();
        super::stranded::mark_lost(state, &mut workers);
        workers
    }
}

fn known(worker: &squall_control::Worker) -> Known {
    Known {
        incarnation: worker.registration.incarnation,
        strikes: worker.quarantine.map_or(0, |quarantine| quarantine.strikes),
    }
}
