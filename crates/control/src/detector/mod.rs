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

/// The failure detector's timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The interval between a worker's heartbeats.
    pub heartbeat: Duration,
    /// How long a worker may be silent before it can be declared dead.
    pub dead_after: Duration,
    /// The interval between [`Event::Tick`] events.
    pub tick: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        let millis = Duration::from_millis;
        Self { heartbeat: millis(500), dead_after: millis(3_000), tick: millis(100) }
    }
}

impl Settings {
    /// Returns the probe timeout, which is also the interval between rounds of probes.
    pub const fn probe_timeout(&self) -> Duration {
        Duration::from_nanos(self.dead_after.as_nanos() as u64 / 6)
    }
}

/// An input to the failure detector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A worker's daemon connected or sent a heartbeat.
    Heard {
        /// The worker.
        worker: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
        /// The worker's slots that can be probed.
        slots: BTreeSet<u16>,
    },
    /// A worker is registered but has sent no heartbeat yet, so it gets a lease.
    Registered(WorkerName, Known),
    /// A worker shut down gracefully.
    Left(WorkerName),
    /// A worker's stream closed without a graceful shutdown.
    Closed(WorkerName),
    /// A worker was removed from the cluster.
    Forgotten(WorkerName),
    /// A probe completed.
    Probed {
        /// The probe.
        id: ProbeId,
        /// Whether the target process responded.
        answered: bool,
    },
    /// A worker reports how long its data streams have received nothing from another worker.
    Witnessed {
        /// The reporting worker.
        by: WorkerName,
        /// The observed worker.
        worker: WorkerName,
        /// The time since data was last received.
        silent: Duration,
    },
    /// The periodic timer fired.
    Tick,
}

/// A probe's ID, unique within one detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeId(pub u64);

/// The sender of a probe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Prober {
    /// The leader itself.
    Leader,
    /// A live worker.
    Worker(WorkerName),
}

/// The process to probe. The process itself must respond; a response from the host's kernel does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The worker's daemon.
    Daemon,
    /// The process in a slot.
    Slot(u16),
}

/// An action for the detector's caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a probe, and report the result with [`Event::Probed`].
    Probe {
        /// The probe.
        id: ProbeId,
        /// The sender of the probe.
        by: Prober,
        /// The worker to probe.
        worker: WorkerName,
        /// The process to probe on that worker.
        target: Target,
        /// The probe timeout.
        within: Duration,
    },
    /// A worker's status or set of lost slots changed, so the caller must plan again.
    Changed(WorkerName),
    /// Record a change in a worker's liveness.
    Became {
        /// The worker.
        worker: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
        /// The liveness change.
        liveness_change: LivenessChange,
    },
    /// Record the loss of a slot's process on a worker that is not dead.
    SlotLost {
        /// The worker.
        worker: WorkerName,
        /// The slot's number.
        number: u16,
    },
    /// Quarantine a flapping worker.
    Quarantine {
        /// The worker.
        worker: WorkerName,
        /// The length of the quarantine, starting now.
        lasting: Duration,
        /// The number of consecutive quarantines.
        strikes: u32,
    },
}

/// A worker's replicated state at the time when monitoring starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// The daemon's incarnation.
    pub incarnation: WorkerIncarnation,
    /// The number of consecutive quarantines.
    pub strikes: u32,
    /// The worker's slots that can be probed.
    pub slots: BTreeSet<u16>,
}

/// Statistics on the detector's own stalls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// The number of late calls.
    pub count: u64,
    /// The total delay.
    pub total: Duration,
}

/// The maximum number of workers that probe a silent worker in one round.
const WITNESSES: usize = 3;
/// An offset added to all times, so that times before the election can be represented.
const TIME_OFFSET: Duration = Duration::from_secs(24 * 60 * 60);

/// Monitors all workers for the duration of one leadership term.
#[derive(Clone, Debug)]
pub struct Detector {
    settings: Settings,
    monitors: BTreeMap<WorkerName, MonitoredWorker>,
    probes: Probes,
    last_call: Duration,
    stalls: Stalls,
}

impl Detector {
    /// Starts monitoring the `known` workers. Their leases start at `now`, the time at which the first entry of this
    /// leader's term was applied. All times are relative to an origin that the caller chooses.
    pub fn new(settings: Settings, now: Duration, known: impl IntoIterator<Item = (WorkerName, Known)>) -> Self {
        let last_call = now + TIME_OFFSET;
        let monitor = |(name, known): (WorkerName, Known)| (name, MonitoredWorker::leased(last_call, &known));
        let monitors = known.into_iter().map(monitor).collect();
        Self { settings, monitors, probes: Probes::default(), last_call, stalls: Stalls::default() }
    }

    /// Handles an event and returns the actions to perform.
    pub fn handle(&mut self, now: Duration, event: Event) -> Vec<Effect> {
        let at = self.active_time(now + TIME_OFFSET);
        match event {
            Event::Heard { worker, incarnation, slots } => self.on_heartbeat(at, worker, incarnation, slots),
            Event::Registered(worker, known) => self.registered(at, worker, &known),
            Event::Left(worker) => self.on_left(&worker),
            Event::Closed(worker) => self.closed(at, &worker),
            Event::Forgotten(worker) => self.on_forgotten(&worker),
            Event::Probed { id, answered } => self.probed(at, id, answered),
            Event::Witnessed { by, worker, silent } => self.witnessed(at, &by, &worker, silent),
            Event::Tick => self.tick(at),
        }
    }

    /// Returns a worker's liveness status, ignoring drains and quarantines.
    pub fn status(&self, worker: &WorkerName) -> Option<WorkerStatus> {
        self.monitors.get(worker).map(MonitoredWorker::status)
    }

    /// Returns all monitored workers.
    pub fn workers(&self) -> impl Iterator<Item = &WorkerName> {
        self.monitors.keys()
    }

    /// Returns how long a worker has been silent.
    pub fn silent(&self, now: Duration, worker: &WorkerName) -> Option<Duration> {
        let active_time = (now + TIME_OFFSET).saturating_sub(self.stalls.total);
        self.monitors.get(worker).map(|monitor| monitor.silent(active_time))
    }

    /// Returns the worker's slots whose process is lost and has no daemon to restart it.
    pub fn lost(&self, worker: &WorkerName) -> BTreeSet<u16> {
        self.monitors.get(worker).map_or_default(|monitor| monitor.lost().clone())
    }

    /// Returns the number and total length of the detector's stalls.
    pub const fn stalls(&self) -> Stalls {
        self.stalls
    }

    /// Records a call at `now`, and returns the time excluding stalls. Heartbeats sent during a stall may still be
    /// queued, so a stall must not count as silence.
    fn active_time(&mut self, now: Duration) -> Duration {
        let gap = now.saturating_sub(self.last_call);
        self.last_call = self.last_call.max(now);
        // Without workers to monitor, the caller need not tick, so a gap is not a stall.
        if gap > self.settings.tick * 2 && !self.monitors.is_empty() {
            self.stalls.count += 1;
            self.stalls.total += gap - self.settings.tick;
        }
        self.last_call - self.stalls.total
    }

    fn on_heartbeat(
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
        let (previous_status, lost) = (monitor.status(), !monitor.lost().is_empty());
        let quarantine = monitor.on_heartbeat(at, incarnation, slots);
        if matches!(previous_status, WorkerStatus::Unreachable | WorkerStatus::Dead | WorkerStatus::Left) {
            effects.push(Effect::Became { worker: worker.clone(), incarnation, liveness_change: LivenessChange::Back });
        }
        if previous_status != monitor.status() || lost {
            self.probes.cancel_for(&worker);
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

    fn on_left(&mut self, worker: &WorkerName) -> Vec<Effect> {
        let Some(monitor) = self.monitors.get_mut(worker) else { return Vec::new() };
        if !monitor.leave() {
            return Vec::new();
        }
        self.probes.cancel_for(worker);
        let liveness_change = Effect::Became {
            worker: worker.clone(),
            incarnation: monitor.incarnation(),
            liveness_change: LivenessChange::Left,
        };
        vec![liveness_change, Effect::Changed(worker.clone())]
    }

    fn closed(&mut self, at: Duration, worker: &WorkerName) -> Vec<Effect> {
        if let Some(monitor) = self.monitors.get_mut(worker) {
            monitor.closed(at);
        }
        Vec::new()
    }

    fn on_forgotten(&mut self, worker: &WorkerName) -> Vec<Effect> {
        self.probes.cancel_for(worker);
        self.monitors.remove(worker).map(|_| Effect::Changed(worker.clone())).into_iter().collect()
    }

    /// Records a probe result. A success counts whoever sent the probe, but a failure counts only if a live worker sent
    /// it.
    fn probed(&mut self, at: Duration, id: ProbeId, answered: bool) -> Vec<Effect> {
        let Some(PendingProbe { by, worker, target, .. }) = self.probes.take(id) else { return Vec::new() };
        let is_trusted = match &by {
            Prober::Leader => false,
            Prober::Worker(name) => self.status(name) == Some(WorkerStatus::Open),
        };
        if let Some(monitor) = self.monitors.get_mut(&worker) {
            match (answered, is_trusted) {
                (true, _) => monitor.probe_succeeded(at, target),
                (false, true) => monitor.probe_failed(target),
                (false, false) => {}
            }
        }
        Vec::new()
    }

    fn witnessed(&mut self, at: Duration, by: &WorkerName, worker: &WorkerName, silent: Duration) -> Vec<Effect> {
        if self.status(by) == Some(WorkerStatus::Open)
            && let Some(monitor) = self.monitors.get_mut(worker).filter(|_| by != worker)
        {
            monitor.witnessed(at.saturating_sub(silent));
        }
        Vec::new()
    }

    fn tick(&mut self, at: Duration) -> Vec<Effect> {
        self.probes.expire(at, self.settings.dead_after);
        let mut effects = Vec::new();
        let mut to_probe = Vec::new();
        for (name, monitor) in &mut self.monitors {
            let (previous_status, lost) = (monitor.status(), monitor.lost().clone());
            let liveness_change = match monitor.tick(at, &self.settings) {
                Verdict::Unchanged => None,
                Verdict::Unreachable => Some(LivenessChange::Unreachable),
                Verdict::Dead => {
                    let silent_ms = u64::try_from(monitor.silent(at).as_millis()).unwrap_or(u64::MAX);
                    Some(LivenessChange::Dead { silent_ms })
                }
            };
            let incarnation = monitor.incarnation();
            effects.extend(liveness_change.map(|liveness_change| Effect::Became {
                worker: name.clone(),
                incarnation,
                liveness_change,
            }));
            let newly_lost = monitor.lost().difference(&lost);
            effects.extend(newly_lost.map(|&number| Effect::SlotLost { worker: name.clone(), number }));
            if previous_status != monitor.status() || lost != *monitor.lost() {
                effects.push(Effect::Changed(name.clone()));
            }
            if let Some(round) = monitor.start_probe_round(at, &self.settings) {
                to_probe.push((name.clone(), round, monitor.targets()));
            }
        }
        let live: Vec<_> = self
            .monitors
            .iter()
            .filter(|(_, it)| it.status() == WorkerStatus::Open)
            .map(|(name, _)| name.clone())
            .collect();
        for (worker, round, targets) in to_probe {
            let witnesses = probes::witnesses(&live, &worker, round, WITNESSES).map(Prober::Worker);
            for by in [Prober::Leader].into_iter().chain(witnesses) {
                let within = self.settings.probe_timeout();
                effects
                    .extend(targets.iter().filter_map(|target| self.probes.start(at, &by, &worker, *target, within)));
            }
        }
        effects
    }
}
