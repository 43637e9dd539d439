//! Tracks the liveness of one monitored worker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::WorkerIncarnation;

use super::flaps::Flaps;
use super::{Known, Settings, Target};
use crate::plan::WorkerStatus;

/// The detector's view of whether a worker is alive.
#[derive(Clone, Debug)]
enum Liveness {
    /// The worker is not suspected.
    Healthy,
    /// The worker has missed heartbeats and is being probed.
    Suspect(ProbeResults),
    /// The worker was silent for the whole timeout, but it answers probes or no live worker can confirm its death.
    Unreachable(ProbeResults),
    /// Neither the daemon nor its slots respond.
    Dead,
    /// The worker shut down gracefully.
    Left,
}

/// The results of probing a silent worker.
#[derive(Clone, Debug)]
struct ProbeResults {
    began: Duration,
    next: Duration,
    rounds: u64,
    /// The time of each target's last response.
    responses: BTreeMap<Target, Duration>,
    /// The targets that failed a live worker's probe since their last response.
    failed: BTreeSet<Target>,
    /// The last time that a live worker received stream data from this worker.
    last_stream_data: Option<Duration>,
}

impl ProbeResults {
    const fn new(now: Duration) -> Self {
        Self {
            began: now,
            next: now,
            rounds: 0,
            responses: BTreeMap::new(),
            failed: BTreeSet::new(),
            last_stream_data: None,
        }
    }

    fn last_activity(&self) -> Option<Duration> {
        self.responses.values().copied().chain(self.last_stream_data).max()
    }

    fn has_recent_activity(&self, now: Duration, within: Duration) -> bool {
        self.last_activity().is_some_and(|last| now.saturating_sub(last) < within)
    }

    /// Returns `true` if probing has lasted the whole timeout without a verdict, as happens to the last worker in a
    /// cluster. Such a worker is not dead: probing continues until a live worker confirms the death.
    fn is_inconclusive(&self, now: Duration, settings: &Settings) -> bool {
        now.saturating_sub(self.began) >= settings.dead_after
    }

    fn silent_target(&self, target: Target, now: Duration, within: Duration) -> bool {
        let last = self.responses.get(&target).copied().unwrap_or(self.began);
        self.failed.contains(&target) && now.saturating_sub(last) >= within
    }
}

/// The liveness change that a tick detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Unchanged,
    Unreachable,
    Dead,
}

/// The detector's state for one worker.
#[derive(Clone, Debug)]
pub(super) struct MonitoredWorker {
    incarnation: WorkerIncarnation,
    slots: BTreeSet<u16>,
    /// The time of the last heartbeat or, before the first one, the start of the lease.
    last_heartbeat: Duration,
    /// Whether the worker has sent no heartbeat since the election.
    leased: bool,
    /// The latest time at which a live worker received data from this worker. It is recorded only during the lease that
    /// follows an election. If this time precedes the lease, the timeout counts from this time.
    witnessed: Option<Duration>,
    closed: Option<Duration>,
    liveness: Liveness,
    lost: BTreeSet<u16>,
    flaps: Flaps,
}

impl MonitoredWorker {
    pub fn new(now: Duration, incarnation: WorkerIncarnation, slots: BTreeSet<u16>) -> Self {
        let known = Known { incarnation, strikes: 0, slots };
        Self { leased: false, ..Self::leased(now, &known) }
    }

    pub fn leased(now: Duration, known: &Known) -> Self {
        Self {
            incarnation: known.incarnation,
            slots: known.slots.clone(),
            last_heartbeat: now,
            leased: true,
            witnessed: None,
            closed: None,
            liveness: Liveness::Healthy,
            lost: BTreeSet::new(),
            flaps: Flaps::new(now, known.strikes),
        }
    }

    pub const fn incarnation(&self) -> WorkerIncarnation {
        self.incarnation
    }

    pub const fn lost(&self) -> &BTreeSet<u16> {
        &self.lost
    }

    pub const fn status(&self) -> WorkerStatus {
        match self.liveness {
            Liveness::Healthy if self.leased => WorkerStatus::Unreported,
            Liveness::Healthy => WorkerStatus::Open,
            Liveness::Suspect(_) => WorkerStatus::Suspect,
            Liveness::Unreachable(_) => WorkerStatus::Unreachable,
            Liveness::Dead => WorkerStatus::Dead,
            Liveness::Left => WorkerStatus::Left,
        }
    }

    pub fn silent(&self, now: Duration) -> Duration {
        let since = self.witnessed.map_or(self.last_heartbeat, |witnessed| witnessed.min(self.last_heartbeat));
        now.saturating_sub(since)
    }

    /// Records a heartbeat. Returns a quarantine if the worker has flapped too often.
    pub fn on_heartbeat(
        &mut self,
        now: Duration,
        incarnation: WorkerIncarnation,
        slots: BTreeSet<u16>,
    ) -> Option<(Duration, u32)> {
        let died = matches!(self.liveness, Liveness::Dead);
        let restarted = incarnation > self.incarnation && !self.leased && !matches!(self.liveness, Liveness::Left);
        self.incarnation = incarnation;
        self.slots = slots;
        (self.last_heartbeat, self.leased, self.witnessed, self.closed) = (now, false, None, None);
        self.liveness = Liveness::Healthy;
        self.lost.clear();
        if died || restarted { self.flaps.count(now) } else { None }
    }

    /// Records a graceful shutdown. Returns `false` if it was already recorded.
    pub fn leave(&mut self) -> bool {
        self.lost.clear();
        !matches!(std::mem::replace(&mut self.liveness, Liveness::Left), Liveness::Left)
    }

    pub fn closed(&mut self, now: Duration) {
        self.closed.get_or_insert(now);
    }

    pub fn probe_succeeded(&mut self, now: Duration, target: Target) {
        if let Liveness::Suspect(results) | Liveness::Unreachable(results) = &mut self.liveness {
            results.responses.insert(target, now);
            results.failed.remove(&target);
        }
    }

    pub fn probe_failed(&mut self, target: Target) {
        if let Liveness::Suspect(results) | Liveness::Unreachable(results) = &mut self.liveness {
            results.failed.insert(target);
        }
    }

    /// Records that a live worker last received data from this worker at `moment`.
    pub fn witnessed(&mut self, moment: Duration) {
        if self.leased {
            self.witnessed = self.witnessed.max(Some(moment));
        }
        if let Liveness::Suspect(results) | Liveness::Unreachable(results) = &mut self.liveness
            && moment >= results.began
        {
            results.last_stream_data = results.last_stream_data.max(Some(moment));
        }
    }

    pub fn tick(&mut self, now: Duration, settings: &Settings) -> Verdict {
        let silent = self.silent(now);
        let overdue = silent >= settings.dead_after;
        let disconnected = self.closed.is_some_and(|closed| now.saturating_sub(closed) >= settings.heartbeat);
        match &self.liveness {
            Liveness::Healthy if silent >= settings.dead_after / 2 || disconnected => {
                self.liveness = Liveness::Suspect(ProbeResults::new(now));
                Verdict::Unchanged
            }
            Liveness::Suspect(results) if overdue && results.has_recent_activity(now, settings.dead_after) => {
                self.liveness = Liveness::Unreachable(results.clone());
                Verdict::Unreachable
            }
            Liveness::Suspect(results) | Liveness::Unreachable(results)
                if overdue && is_dead(results, now, settings) =>
            {
                self.liveness = Liveness::Dead;
                self.lost.clear();
                Verdict::Dead
            }
            Liveness::Suspect(results) if overdue && results.is_inconclusive(now, settings) => {
                self.liveness = Liveness::Unreachable(results.clone());
                Verdict::Unreachable
            }
            Liveness::Unreachable(results) => {
                self.lost = lost(results, &self.slots, now, settings);
                Verdict::Unchanged
            }
            Liveness::Healthy | Liveness::Suspect(_) | Liveness::Dead | Liveness::Left => Verdict::Unchanged,
        }
    }

    /// Starts a round of probes if one is due, and returns its number.
    pub fn start_probe_round(&mut self, now: Duration, settings: &Settings) -> Option<u64> {
        let (Liveness::Suspect(results) | Liveness::Unreachable(results)) = &mut self.liveness else { return None };
        if now < results.next {
            return None;
        }
        results.next = now + settings.probe_timeout();
        results.rounds += 1;
        Some(results.rounds)
    }

    /// Returns the processes to probe: the daemon and each slot.
    pub fn targets(&self) -> Vec<Target> {
        [Target::Daemon].into_iter().chain(self.slots.iter().copied().map(Target::Slot)).collect()
    }
}

/// Returns `true` if nothing responded for the whole timeout, a live worker's probe of the daemon failed, and the
/// probes have had time to complete.
fn is_dead(results: &ProbeResults, now: Duration, settings: &Settings) -> bool {
    !results.has_recent_activity(now, settings.dead_after)
        && results.failed.contains(&Target::Daemon)
        && now.saturating_sub(results.began) > settings.probe_timeout()
}

/// Returns the slots whose process is gone. Returns no slots while the daemon responds, because the daemon restarts
/// such processes itself.
fn lost(results: &ProbeResults, slots: &BTreeSet<u16>, now: Duration, settings: &Settings) -> BTreeSet<u16> {
    let within = settings.dead_after;
    if !results.silent_target(Target::Daemon, now, within) {
        return BTreeSet::new();
    }
    slots.iter().copied().filter(|slot| results.silent_target(Target::Slot(*slot), now, within)).collect()
}
