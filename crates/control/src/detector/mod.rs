//! The worker failure detector: a pure state machine that takes heartbeats, probe results and the time, and returns
//! probes to send and liveness changes.
//!
//! Missed heartbeats alone do not make a worker dead. After half the timeout, the leader and up to three live workers
//! probe its daemon and slots. If any of them responds, the worker is unreachable (`CutOff`) and keeps its executors.
//! The cluster therefore recovers when two of three workers die, but moves nothing when the masters are partitioned
//! from all workers.
//!
//! Invariants:
//! - a worker is dead only if it sent no heartbeat and answered no probe for the whole timeout, and a live worker
//!   confirms it;
//! - time during which the detector itself was stalled does not count towards a timeout;
//! - after an election, each worker counts as alive for one lease, less the silence that live workers have observed;
//! - a suspect that stays silent soon becomes unreachable or dead; without a live witness it is unreachable, and
//!   nothing moves;
//! - a graceful shutdown is not a failure.

mod flaps;
mod probes;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{WorkerIncarnation, WorkerName};

use crate::LivenessChange;
use crate::plan::WorkerStatus;
use probes::{PendingProbe, Probes};
use worker::{MonitoredWorker, Verdict};

/// How workers are watched over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How often a worker beats.
    pub heartbeat: Duration,
    /// How long it may be silent.
    pub dead_after: Duration,
    /// How often [`Event::Tick`] comes.
    pub tick: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        let millis = Duration::from_millis;
        Self { heartbeat: millis(500), dead_after: millis(3_000), tick: millis(100) }
    }
}

impl Settings {
    /// How long an answer may take, and how far apart a silent worker is asked.
    pub const fn answer_within(&self) -> Duration {
        Duration::from_nanos(self.dead_after.as_nanos() as u64 / 6)
    }
}

/// What happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A worker's daemon said hello, or beat.
    Heard {
        /// The worker.
        worker: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
        /// Those of its slots that can be asked.
        slots: BTreeSet<u16>,
    },
    /// A worker is on record, and has not been heard: it gets a lease.
    Registered(WorkerName, Known),
    /// A worker said goodbye.
    Left(WorkerName),
    /// A worker's stream ended without a goodbye.
    Closed(WorkerName),
    /// A worker isn't known any more.
    Forgotten(WorkerName),
    /// What came of a probe.
    Probed {
        /// The probe.
        id: ProbeId,
        /// Whether the program answered.
        answered: bool,
    },
    /// A worker says for how long its streams have had nothing from another.
    Witnessed {
        /// Who says it.
        by: WorkerName,
        /// Of whom.
        worker: WorkerName,
        /// For how long.
        silent: Duration,
    },
    /// Time passes.
    Tick,
}

/// A probe's number, never used twice by one detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeId(pub u64);

/// Who is to ask.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Prober {
    /// The leader itself.
    Leader,
    /// A worker that is heard.
    Worker(WorkerName),
}

/// What of a worker is to be asked. The program must answer, not its machine's kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// Its daemon.
    Daemon,
    /// The process in a slot.
    Slot(u16),
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Ask, and report with [`Event::Probed`].
    Probe {
        /// The probe.
        id: ProbeId,
        /// Who is to ask.
        by: Prober,
        /// Whom.
        worker: WorkerName,
        /// What of it.
        target: Target,
        /// How long the answer may take.
        within: Duration,
    },
    /// A worker stands otherwise than before, or has lost other slots: plan anew.
    Changed(WorkerName),
    /// Put on record what became of a worker.
    Became {
        /// The worker.
        worker: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
        /// What became of it.
        fate: LivenessChange,
    },
    /// Hold new work off a worker that comes and goes.
    Quarantine {
        /// The worker.
        worker: WorkerName,
        /// From now on, for so long.
        lasting: Duration,
        /// How often in a row.
        strikes: u32,
    },
}

/// A worker as it was decided when the detector began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// The daemon's incarnation.
    pub incarnation: WorkerIncarnation,
    /// How often it has been quarantined in a row.
    pub strikes: u32,
}

/// How the detector itself has been doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// How often it was called late.
    pub count: u64,
    /// How late, together.
    pub total: Duration,
}

/// Most workers that are asked to ask after one that is silent.
const WITNESSES: usize = 3;
/// Added to all times, so that what was before the election can be told.
const BEFORE: Duration = Duration::from_secs(24 * 60 * 60);

/// Monitors all workers for the duration of one leadership term.
#[derive(Clone, Debug)]
pub struct Detector {
    settings: Settings,
    monitors: BTreeMap<WorkerName, MonitoredWorker>,
    probes: Probes,
    called: Duration,
    stalls: Stalls,
}

impl Detector {
    /// Begins to watch. `now` is when the first entry of this leader's term was applied: leases run from there. All times are since a moment
    /// of the caller's choice.
    pub fn new(settings: Settings, now: Duration, known: impl IntoIterator<Item = (WorkerName, Known)>) -> Self {
        let called = now + BEFORE;
        let monitor = |(name, known): (WorkerName, Known)| (name, MonitoredWorker::leased(called, &known));
        let monitors = known.into_iter().map(monitor).collect();
        Self { settings, monitors, probes: Probes::default(), called, stalls: Stalls::default() }
    }

    /// Takes in what happened, and says what is to be done.
    pub fn handle(&mut self, now: Duration, event: Event) -> Vec<Effect> {
        let at = self.felt(now + BEFORE);
        match event {
            Event::Heard { worker, incarnation, slots } => self.heard(at, worker, incarnation, slots),
            Event::Registered(worker, known) => self.registered(at, worker, &known),
            Event::Left(worker) => self.left(&worker),
            Event::Closed(worker) => self.closed(at, &worker),
            Event::Forgotten(worker) => self.forgotten(&worker),
            Event::Probed { id, answered } => self.probed(at, id, answered),
            Event::Witnessed { by, worker, silent } => self.witnessed(at, &by, &worker, silent),
            Event::Tick => self.tick(at),
        }
    }

    /// How a worker stands, apart from what was decided about it.
    pub fn standing(&self, worker: &WorkerName) -> Option<WorkerStatus> {
        self.monitors.get(worker).map(MonitoredWorker::standing)
    }

    /// All workers that it watches over.
    pub fn workers(&self) -> impl Iterator<Item = &WorkerName> {
        self.monitors.keys()
    }

    /// For how long a worker has not been heard.
    pub fn silent(&self, now: Duration, worker: &WorkerName) -> Option<Duration> {
        let felt = (now + BEFORE).saturating_sub(self.stalls.total);
        self.monitors.get(worker).map(|monitor| monitor.silent(felt))
    }

    /// Slots of a worker whose process is lost while nobody is left there to start it again.
    pub fn lost(&self, worker: &WorkerName) -> BTreeSet<u16> {
        self.monitors.get(worker).map(|monitor| monitor.lost().clone()).unwrap_or_default()
    }

    /// How often, and how late, it was called late.
    pub const fn stalls(&self) -> Stalls {
        self.stalls
    }

    /// The time less that in which nobody called: what workers said in it waits to be heard.
    fn felt(&mut self, now: Duration) -> Duration {
        let gap = now.saturating_sub(self.called);
        self.called = self.called.max(now);
        // Where there is nobody to be heard, nobody has to call.
        if gap > self.settings.tick * 2 && !self.monitors.is_empty() {
            self.stalls.count += 1;
            self.stalls.total += gap - self.settings.tick;
        }
        self.called - self.stalls.total
    }

    fn heard(
        &mut self,
        at: Duration,
        worker: WorkerName,
        incarnation: WorkerIncarnation,
        slots: BTreeSet<u16>,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Some(monitor) = self.monitors.get_mut(&worker) else {
            self.monitors.insert(worker.clone(), MonitoredWorker::new(at, incarnation, slots));
            return vec![Effect::Changed(worker)];
        };
        if incarnation < monitor.incarnation() {
            return effects;
        }
        let (stood, lost) = (monitor.standing(), !monitor.lost().is_empty());
        let quarantine = monitor.heard(at, incarnation, slots);
        if matches!(stood, WorkerStatus::CutOff | WorkerStatus::Dead | WorkerStatus::Left) {
            effects.push(Effect::Became { worker: worker.clone(), incarnation, fate: LivenessChange::Back });
        }
        if stood != monitor.standing() || lost {
            self.probes.drop_of(&worker);
            effects.push(Effect::Changed(worker.clone()));
        }
        let quarantine = quarantine.map(|(lasting, strikes)| Effect::Quarantine { worker, lasting, strikes });
        effects.extend(quarantine);
        effects
    }

    fn registered(&mut self, at: Duration, worker: WorkerName, known: &Known) -> Vec<Effect> {
        if self.monitors.contains_key(&worker) {
            return Vec::new();
        }
        self.monitors.insert(worker.clone(), MonitoredWorker::leased(at, known));
        vec![Effect::Changed(worker)]
    }

    fn left(&mut self, worker: &WorkerName) -> Vec<Effect> {
        let Some(monitor) = self.monitors.get_mut(worker) else { return Vec::new() };
        if !monitor.leave() {
            return Vec::new();
        }
        self.probes.drop_of(worker);
        let became =
            Effect::Became { worker: worker.clone(), incarnation: monitor.incarnation(), fate: LivenessChange::Left };
        vec![became, Effect::Changed(worker.clone())]
    }

    fn closed(&mut self, at: Duration, worker: &WorkerName) -> Vec<Effect> {
        if let Some(monitor) = self.monitors.get_mut(worker) {
            monitor.closed(at);
        }
        Vec::new()
    }

    fn forgotten(&mut self, worker: &WorkerName) -> Vec<Effect> {
        self.probes.drop_of(worker);
        self.monitors.remove(worker).map(|_| Effect::Changed(worker.clone())).into_iter().collect()
    }

    /// A no counts only from a worker that is itself heard; a yes from anybody.
    fn probed(&mut self, at: Duration, id: ProbeId, answered: bool) -> Vec<Effect> {
        let Some(PendingProbe { by, worker, target, .. }) = self.probes.take(id) else { return Vec::new() };
        let credible = match &by {
            Prober::Leader => false,
            Prober::Worker(name) => self.standing(name) == Some(WorkerStatus::Open),
        };
        if let Some(monitor) = self.monitors.get_mut(&worker) {
            match (answered, credible) {
                (true, _) => monitor.answered(at, target),
                (false, true) => monitor.denied(target),
                (false, false) => {}
            }
        }
        Vec::new()
    }

    fn witnessed(&mut self, at: Duration, by: &WorkerName, worker: &WorkerName, silent: Duration) -> Vec<Effect> {
        if self.standing(by) == Some(WorkerStatus::Open)
            && let Some(monitor) = self.monitors.get_mut(worker).filter(|_| by != worker)
        {
            monitor.witnessed(at.saturating_sub(silent));
        }
        Vec::new()
    }

    fn tick(&mut self, at: Duration) -> Vec<Effect> {
        self.probes.expire(at, self.settings.dead_after);
        let mut effects = Vec::new();
        let mut to_ask = Vec::new();
        for (name, monitor) in &mut self.monitors {
            let (stood, lost) = (monitor.standing(), monitor.lost().clone());
            let fate = match monitor.tick(at, &self.settings) {
                Verdict::Nothing => None,
                Verdict::CutOff => Some(LivenessChange::CutOff),
                Verdict::Dead => {
                    let silent_ms = u64::try_from(monitor.silent(at).as_millis()).unwrap_or(u64::MAX);
                    Some(LivenessChange::Dead { silent_ms })
                }
            };
            let incarnation = monitor.incarnation();
            effects.extend(fate.map(|fate| Effect::Became { worker: name.clone(), incarnation, fate }));
            if stood != monitor.standing() || lost != *monitor.lost() {
                effects.push(Effect::Changed(name.clone()));
            }
            if let Some(round) = monitor.round(at, &self.settings) {
                to_ask.push((name.clone(), round, monitor.targets()));
            }
        }
        let live: Vec<_> = self
            .monitors
            .iter()
            .filter(|(_, it)| it.standing() == WorkerStatus::Open)
            .map(|(name, _)| name.clone())
            .collect();
        for (worker, round, targets) in to_ask {
            let witnesses = probes::witnesses(&live, &worker, round, WITNESSES).map(Prober::Worker);
            for by in [Prober::Leader].into_iter().chain(witnesses) {
                let within = self.settings.answer_within();
                effects.extend(targets.iter().filter_map(|target| self.probes.ask(at, &by, &worker, *target, within)));
            }
        }
        effects
    }
}
