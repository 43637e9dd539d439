//! Runs the failure detector, and turns its effects into probes and commands.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{Fingerprint, SlotId, WorkerIncarnation, WorkerName};

use super::protocol::{Action, Context, Probe, Settings, TICK, Witnessed};
use super::reports::{SlotReport, SlotReports, SlotState};
use super::workers::{Blame, WorkerView, Workers, effective_status};
use super::{losses, stranded};
use crate::detector::{self, Detector, Effect, Event, Known, ProbeId, Target};
use crate::{Command, LivenessChange, State, Worker, WorkerRecord};

/// The liveness of all workers.
pub(super) struct Liveness {
    detector: Detector,
    incarnations: BTreeMap<WorkerName, WorkerIncarnation>,
    connected: BTreeSet<WorkerName>,
    leaving: BTreeSet<WorkerName>,
    /// The slots occupied by a process from an earlier cluster epoch.
    kept: BTreeMap<WorkerName, BTreeSet<u16>>,
    /// The detector's effects since the last flush.
    effects: Vec<Effect>,
    /// Whether `leaving` or `kept` has changed since the last flush.
    changed: bool,
}

/// The changes since the last flush.
pub(super) struct Changes {
    /// Whether a worker has changed in a way that affects plans.
    pub affect_plans: bool,
    /// The commands that record lost keyed state.
    pub losses: Vec<Command>,
}

impl Liveness {
    pub fn new(state: &State, settings: Settings) -> Self {
        let settings =
            detector::Settings { heartbeat: settings.heartbeat, dead_after: settings.dead_after, tick: TICK };
        let known = state.workers().iter().map(|(name, worker)| (name.clone(), known(state, name, worker)));
        Self {
            detector: Detector::new(settings, Duration::ZERO, known),
            incarnations: BTreeMap::new(),
            connected: BTreeSet::new(),
            leaving: BTreeSet::new(),
            kept: BTreeMap::new(),
            effects: Vec::new(),
            changed: false,
        }
    }

    fn detect(&mut self, now: Duration, event: Event) {
        self.effects.extend(self.detector.handle(now, event));
    }

    pub fn connect(&mut self, worker: &WorkerName, incarnation: WorkerIncarnation) {
        self.incarnations.insert(worker.clone(), incarnation);
        self.connected.insert(worker.clone());
    }

    pub fn heartbeat(&mut self, now: Duration, worker: &WorkerName, slots: &[SlotReport], witnessed: Vec<Witnessed>) {
        let kept: BTreeSet<u16> = slots.iter().filter(|it| it.state == SlotState::Kept).map(|it| it.number).collect();
        self.changed |= match kept.is_empty() {
            true => self.kept.remove(worker).is_some(),
            false => self.kept.insert(worker.clone(), kept.clone()) != Some(kept),
        };
        let slots = slots.iter().filter(|it| !it.address.is_empty()).map(|it| it.number).collect();
        let incarnation = self.incarnations.get(worker).copied().unwrap_or_default();
        self.detect(now, Event::Heard { worker: worker.clone(), incarnation, slots });
        for Witnessed { worker: other, silent } in witnessed {
            self.detect(now, Event::Witnessed { by: worker.clone(), worker: other, silent });
        }
    }

    pub fn set_leaving(&mut self, worker: &WorkerName, leaving: bool) {
        self.changed |= if leaving { self.leaving.insert(worker.clone()) } else { self.leaving.remove(worker) };
    }

    pub fn probed(&mut self, now: Duration, id: ProbeId, answered: bool) {
        self.detect(now, Event::Probed { id, answered });
    }

    pub fn left(&mut self, now: Duration, worker: WorkerName) {
        self.detect(now, Event::Left(worker));
    }

    pub fn disconnect(&mut self, now: Duration, worker: WorkerName) {
        self.connected.remove(&worker);
        self.detect(now, Event::Closed(worker));
    }

    /// Follows the registrations in the replicated state and checks for missed heartbeats. Returns the workers that
    /// were removed from the cluster.
    pub fn tick(&mut self, cx: Context<'_>) -> Vec<WorkerName> {
        let new = cx.state.workers().iter().filter(|(name, _)| self.detector.status(name).is_none());
        let new: Vec<_> =
            new.map(|(name, worker)| Event::Registered(name.clone(), known(cx.state, name, worker))).collect();
        let removed: Vec<_> = self.detector.workers().filter(|name| cx.state.worker(name).is_none()).cloned().collect();
        new.into_iter().for_each(|event| self.detect(cx.now, event));
        for worker in &removed {
            // A worker that was removed while it connected must register again.
            if self.connected.contains(worker) {
                self.disconnect(cx.now, worker.clone());
            }
            self.incarnations.remove(worker);
            self.leaving.remove(worker);
            self.kept.remove(worker);
            self.detect(cx.now, Event::Forgotten(worker.clone()));
        }
        self.detect(cx.now, Event::Tick);
        removed
    }

    /// Turns the pending effects into actions and losses.
    pub fn flush(&mut self, cx: Context<'_>, reports: &SlotReports, actions: &mut Vec<Action>) -> Changes {
        let mut lost = Vec::new();

        for effect in self.effects.drain(..) {
            match effect {
                Effect::Changed(_) => self.changed = true,
                Effect::Probe { id, by, worker, target, within } => {
                    let target = match target {
                        Target::Daemon => cx.state.worker(&worker).map(|it| (it.registration.address.as_str(), None)),
                        Target::Slot(number) => slot_address(cx.state, reports, &SlotId { worker, number }),
                    };
                    if let Some((address, certificate)) = target.filter(|(address, _)| !address.is_empty()) {
                        let address = address.to_owned();
                        actions.push(Action::Probe(Probe { id, by, address, certificate, timeout: within }));
                    }
                }
                Effect::Became { worker, incarnation, liveness_change } => {
                    if matches!(liveness_change, LivenessChange::Dead { .. } | LivenessChange::Left) {
                        lost.extend(losses::of_worker(cx.state, &worker, reports));
                    }
                    let record = WorkerRecord { worker, incarnation, liveness_change };
                    actions.push(Action::Record(Command::RecordWorkers(vec![record])));
                }
                Effect::SlotLost { worker, number } => {
                    lost.extend(losses::of_process(cx.state, &SlotId { worker, number }, reports));
                }
                Effect::Quarantine { worker, lasting, strikes } => {
                    let until = Some(cx.cluster_time.plus(lasting));
                    actions.push(Action::Record(Command::Quarantine { worker, until, strikes }));
                }
            }
        }

        Changes { affect_plans: std::mem::take(&mut self.changed), losses: lost }
    }

    /// Returns `true` if no worker is monitored.
    pub fn is_empty(&self) -> bool {
        self.detector.workers().next().is_none()
    }

    /// Returns the workers that have a stream to this leader.
    pub const fn connected(&self) -> &BTreeSet<WorkerName> {
        &self.connected
    }

    pub const fn stalls(&self) -> u64 {
        self.detector.stalls().count
    }

    /// Returns the workers' status as the failure detector sees it.
    pub fn detected(&self, cx: Context<'_>) -> Workers {
        let view = |name: &WorkerName| {
            let (status, silent) = (self.detector.status(name)?, self.detector.silent(cx.now, name)?);
            let (lost, leaving) = (self.detector.lost(name), self.leaving.contains(name));
            let kept = self.kept.get(name).cloned().unwrap_or_default();
            Some((
                name.clone(),
                WorkerView { status, silent, lost, kept, leaving, usage: BTreeMap::new(), blame: Blame::default() },
            ))
        };
        let mut workers = self.detector.workers().filter_map(view).collect();
        stranded::mark_lost(cx.state, &mut workers);
        workers
    }

    /// Returns the workers' status, including drains and quarantines.
    pub fn effective(&self, cx: Context<'_>) -> Workers {
        let mut workers = self.detected(cx);
        for (name, view) in &mut workers {
            if let Some(worker) = cx.state.worker(name) {
                view.status = effective_status(worker, Some(view), cx.cluster_time);
            }
        }
        workers
    }
}

/// Returns a slot's reported address or, if its daemon has not reported to this leader, the recorded one.
fn slot_address<'a>(
    state: &'a State,
    reports: &'a SlotReports,
    slot: &SlotId,
) -> Option<(&'a str, Option<Fingerprint>)> {
    let recorded = || state.slot_address(slot).map(|it| (it.address.as_str(), it.certificate));

    reports.address(&slot.worker, slot.number).or_else(recorded)
}

fn known(state: &State, name: &WorkerName, worker: &Worker) -> Known {
    let slots = state.slots_on(name).filter(|(slot, _)| state.slot_address(slot).is_some());

    Known {
        slots: slots.map(|(slot, _)| slot.number).collect(),
        incarnation: worker.registration.incarnation,
        strikes: worker.quarantine.map_or(0, |quarantine| quarantine.strikes),
    }
}
