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
    Quiet,
    /// The worker has missed heartbeats and is being probed.
    Suspect(ProbeResults),
    /// The worker was silent for the whole timeout, but it answers probes or no live worker can confirm its death.
    CutOff(ProbeResults),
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
    answers: BTreeMap<Target, Duration>,
    /// The targets that failed a live worker's probe since their last response.
    denied: BTreeSet<Target>,
    /// The last time that a live worker received stream data from this worker.
    streamed: Option<Duration>,
}

impl ProbeResults {
    const fn new(now: Duration) -> Self {
        Self { began: now, next: now, rounds: 0, answers: BTreeMap::new(), denied: BTreeSet::new(), streamed: None }
    }

    fn last_sign(&self) -> Option<Duration> {
        self.answers.values().copied().chain(self.streamed).max()
    }

    fn shows_life(&self, now: Duration, within: Duration) -> bool {
        self.last_sign().is_some_and(|sign| now.saturating_sub(sign) < within)
    }

    /// Returns `true` if probing has lasted the whole timeout without a verdict, as happens to the last worker in a
    /// cluster. Such a worker is not dead: probing continues until a live worker confirms the death.
    fn is_in_vain(&self, now: Duration, settings: &Settings) -> bool {
        now.saturating_sub(self.began) >= settings.dead_after
    }

    fn silent_target(&self, target: Target, now: Duration, within: Duration) -> bool {
        let last = self.answers.get(&target).copied().unwrap_or(self.began);
        self.denied.contains(&target) && now.saturating_sub(last) >= within
    }
}

/// The liveness change that a tick detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Nothing,
    CutOff,
    Dead,
}

/// The detector's state for one worker.
#[derive(Clone, Debug)]
pub(super) struct MonitoredWorker {
    incarnation: WorkerIncarnation,
    slots: BTreeSet<u16>,
    /// The time of the last heartbeat or, before the first one, the start of the lease.
    heard: Duration,
    /// Whether the worker has sent no heartbeat since the election.
    leased: bool,
    /// The latest time at which a live worker received data from this worker. Only recorded during the lease, which it
    /// shortens if it precedes the lease's start.
    witnessed: Option<Duration>,
    closed: Option<Duration>,
    liveness: Liveness,
    lost: BTreeSet<u16>,
    flaps: Flaps,
}

impl MonitoredWorker {
    pub fn new(now: Duration, incarnation: WorkerIncarnation, slots: BTreeSet<u16>) -> Self {
        let known = Known { incarnation, strikes: 0 };
        Self { slots, leased: false, ..Self::leased(now, &known) }
    }

    pub const fn leased(now: Duration, known: &Known) -> Self {
        Self {
            incarnation: known.incarnation,
            slots: BTreeSet::new(),
            heard: now,
            leased: true,
            witnessed: None,
            closed: None,
            liveness: Liveness::Quiet,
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

    pub const fn standing(&self) -> WorkerStatus {
        match self.liveness {
            Liveness::Quiet if self.leased => WorkerStatus::Unheard,
            Liveness::Quiet => WorkerStatus::Open,
            Liveness::Suspect(_) => WorkerStatus::Suspect,
            Liveness::CutOff(_) => WorkerStatus::CutOff,
            Liveness::Dead => WorkerStatus::Dead,
            Liveness::Left => WorkerStatus::Left,
        }
    }

    pub fn silent(&self, now: Duration) -> Duration {
        let since = self.witnessed.map_or(self.heard, |witnessed| witnessed.min(self.heard));
        now.saturating_sub(since)
    }

    /// Records a heartbeat. Returns a quarantine if the worker has flapped too often.
    pub fn heard(
        &mut self,
        now: Duration,
        incarnation: WorkerIncarnation,
        slots: BTreeSet<u16>,
    ) -> Option<(Duration, u32)> {
        let died = matches!(self.liveness, Liveness::Dead);
        let restarted = incarnation > self.incarnation && !self.leased && !matches!(self.liveness, Liveness::Left);
        self.incarnation = incarnation;
        self.slots = slots;
        (self.heard, self.leased, self.witnessed, self.closed) = (now, false, None, None);
        self.liveness = Liveness::Quiet;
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

    pub fn answered(&mut self, now: Duration, target: Target) {
        if let Liveness::Suspect(inquiry) | Liveness::CutOff(inquiry) = &mut self.liveness {
            inquiry.answers.insert(target, now);
            inquiry.denied.remove(&target);
        }
    }

    pub fn denied(&mut self, target: Target) {
        if let Liveness::Suspect(inquiry) | Liveness::CutOff(inquiry) = &mut self.liveness {
            inquiry.denied.insert(target);
        }
    }

    /// Records that a live worker last received data from this worker at `moment`.
    pub fn witnessed(&mut self, moment: Duration) {
        if self.leased {
            self.witnessed = self.witnessed.max(Some(moment));
        }
        if let Liveness::Suspect(inquiry) | Liveness::CutOff(inquiry) = &mut self.liveness
            && moment >= inquiry.began
        {
            inquiry.streamed = inquiry.streamed.max(Some(moment));
        }
    }

    pub fn tick(&mut self, now: Duration, settings: &Settings) -> Verdict {
        let silent = self.silent(now);
        let overdue = silent >= settings.dead_after;
        let cut = self.closed.is_some_and(|closed| now.saturating_sub(closed) >= settings.heartbeat);
        match &self.liveness {
            Liveness::Quiet if silent >= settings.dead_after / 2 || cut => {
                self.liveness = Liveness::Suspect(ProbeResults::new(now));
                Verdict::Nothing
            }
            Liveness::Suspect(inquiry) if overdue && inquiry.shows_life(now, settings.dead_after) => {
                self.liveness = Liveness::CutOff(inquiry.clone());
                Verdict::CutOff
            }
            Liveness::Suspect(inquiry) | Liveness::CutOff(inquiry) if overdue && is_dead(inquiry, now, settings) => {
                self.liveness = Liveness::Dead;
                self.lost.clear();
                Verdict::Dead
            }
            Liveness::Suspect(inquiry) if overdue && inquiry.is_in_vain(now, settings) => {
                self.liveness = Liveness::CutOff(inquiry.clone());
                Verdict::CutOff
            }
            Liveness::CutOff(inquiry) => {
                self.lost = lost(inquiry, &self.slots, now, settings);
                Verdict::Nothing
            }
            Liveness::Quiet | Liveness::Suspect(_) | Liveness::Dead | Liveness::Left => Verdict::Nothing,
        }
    }

    /// Starts a round of probes if one is due, and returns its number.
    pub fn round(&mut self, now: Duration, settings: &Settings) -> Option<u64> {
        let (Liveness::Suspect(inquiry) | Liveness::CutOff(inquiry)) = &mut self.liveness else { return None };
        if now < inquiry.next {
            return None;
        }
        inquiry.next = now + settings.answer_within();
        inquiry.rounds += 1;
        Some(inquiry.rounds)
    }

    /// Returns the processes to probe: the daemon and each slot.
    pub fn targets(&self) -> Vec<Target> {
        [Target::Daemon].into_iter().chain(self.slots.iter().copied().map(Target::Slot)).collect()
    }
}

/// Returns `true` if nothing responded for the whole timeout, a live worker's probe of the daemon failed, and the
/// probes have had time to complete.
fn is_dead(inquiry: &ProbeResults, now: Duration, settings: &Settings) -> bool {
    !inquiry.shows_life(now, settings.dead_after)
        && inquiry.denied.contains(&Target::Daemon)
        && now.saturating_sub(inquiry.began) > settings.answer_within()
}

/// Returns the slots whose process is gone. Returns none while the daemon responds, because it restarts them itself.
fn lost(inquiry: &ProbeResults, slots: &BTreeSet<u16>, now: Duration, settings: &Settings) -> BTreeSet<u16> {
    let within = settings.dead_after;
    if !inquiry.silent_target(Target::Daemon, now, within) {
        return BTreeSet::new();
    }
    slots.iter().copied().filter(|slot| inquiry.silent_target(Target::Slot(*slot), now, within)).collect()
}
