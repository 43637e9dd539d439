//! Reconciles each slot's process with its desired state.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::SlotIncarnation;

use super::failures::Failures;
use super::packages::Wait;
use super::process::{Activity, Beat, Exit, Identity, Phase, Process, ProcessState};
use super::{Core, DesiredSlot, Effect, NotStarted, Orders, Target};

/// The interval between kill signals, and the minimum delay after a failed start.
const AGAIN: Duration = Duration::from_secs(1);

impl Core {
    pub(super) fn found(&mut self, now: Duration, number: u16, found: Option<(u32, Identity)>) {
        #[cfg(feature = "planted")]
        let found = found.filter(|_| !self.has(super::Planted::AdoptedTwice));
        let Some(slot) = self.slots.get_mut(&number).filter(|slot| matches!(slot.life, ProcessState::Unknown)) else {
            return;
        };
        let Some((pid, identity)) = found else {
            slot.life = ProcessState::Empty { not_before: now };
            return;
        };
        // The persisted counter may have been lost, and an incarnation must never be reused.
        let latest = self.memory.incarnations.entry(number).or_insert(identity.incarnation);
        self.dirty |= *latest < identity.incarnation;
        *latest = (*latest).max(identity.incarnation);
        slot.life = ProcessState::Alive(Box::new(Process {
            identity,
            pid: Some(pid),
            phase: Phase::Heard,
            since: now,
            heard: now,
            beat: None,
            ordered: true,
            told: None,
        }));
    }

    pub(super) fn started(
        &mut self,
        now: Duration,
        random: u64,
        number: u16,
        incarnation: SlotIncarnation,
        result: Result<u32, NotStarted>,
    ) {
        let Some(process) = self.process(number, incarnation) else { return };
        match result {
            Ok(pid) => process.pid = Some(pid),
            Err(NotStarted::Package(_)) => {
                let package = process.identity.program.package;
                self.slot(number, now).life = ProcessState::Empty { not_before: now };
                let wanted = self.memory.wanted.get(&number).into_iter().flat_map(DesiredSlot::blobs);
                package.into_iter().chain(wanted).for_each(|blob| self.packages.lost(blob));
            }
            Err(NotStarted::System(why)) => {
                let slot = self.slot(number, now);
                let wait = slot.failures.add(Duration::ZERO, why, random);
                // An immediate retry would hit the same system error.
                slot.life = ProcessState::Empty { not_before: now + wait.max(AGAIN) };
            }
            Err(NotStarted::NoRoom(why)) => {
                let slot = self.slot(number, now);
                (slot.no_room, slot.life) = (Some(why), ProcessState::Empty { not_before: now + AGAIN });
            }
        }
    }

    pub(super) fn greeted(&mut self, now: Duration, number: u16, incarnation: SlotIncarnation) {
        if let Some(process) = self.process(number, incarnation) {
            process.heard = now;
            if process.phase == Phase::Started {
                process.phase = Phase::Heard;
            }
        }
    }

    pub(super) fn heard(&mut self, now: Duration, number: u16, incarnation: SlotIncarnation, beat: Beat) {
        let Some(process) = self.process(number, incarnation) else { return };
        process.heard = now;
        let ran = now.saturating_sub(process.since);
        let port = beat.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        // A process that is still starting has not shown that it stays up.
        let runs = beat.doing != Activity::Starting;
        process.beat = Some(beat);
        if runs {
            self.slot(number, now).failures.ran(ran);
        }
        if let Some(port) = port.filter(|port| self.memory.ports.get(&number) != Some(port)) {
            self.memory.ports.insert(number, port);
            self.dirty = true;
        }
    }

    pub(super) fn exited(&mut self, now: Duration, random: u64, number: u16, incarnation: SlotIncarnation, exit: Exit) {
        let Some(process) = self.process(number, incarnation) else { return };
        let (ran, phase) = (now.saturating_sub(process.since), process.phase);
        let beat = process.beat.take();
        let stops = beat.as_ref().is_some_and(|beat| beat.doing == Activity::Stopping);
        let said = beat.map(|beat| beat.text).filter(|text| !text.is_empty());
        let slot = self.slot(number, now);
        let wait = match phase {
            Phase::Stopping { .. } => {
                slot.failures = Failures::default();
                Duration::ZERO
            }
            // The process chose to stop, for example because its executors moved away. An immediate stop still counts
            // as a failure.
            Phase::Started | Phase::Heard if stops && ran > AGAIN => Duration::ZERO,
            Phase::Started | Phase::Heard => slot.failures.add(ran, why(&exit, said.as_deref()), random),
            Phase::Killing { why, .. } => slot.failures.add(ran, why.to_owned(), random),
        };
        slot.life = ProcessState::Empty { not_before: now + wait };
    }

    /// Discounts a stall of this daemon, so that its processes do not time out because of it.
    pub(super) fn forgive_own_stall(&mut self, now: Duration) {
        let slept = now.saturating_sub(self.last_tick);
        self.last_tick = now;
        let Some(stall) = slept.checked_sub(self.timeouts.tick * 2) else { return };
        for slot in self.slots.values_mut() {
            if let ProcessState::Alive(process) = &mut slot.life {
                process.heard += stall;
                process.since += stall;
            }
        }
    }

    /// Reconciles every slot and returns the effects.
    pub(super) fn reconcile(&mut self, now: Duration) -> Vec<Effect> {
        let numbers: BTreeSet<u16> = self.slots.keys().chain(self.memory.wanted.keys()).copied().collect();
        let effects = numbers.into_iter().flat_map(|number| self.settle(now, number)).collect();
        let used = self.packages();
        self.packages.retain(|id| used.contains(id));
        effects
    }

    /// Returns `true` if the worker has had no contact with a master for longer than the slot's topology allows.
    pub(super) fn is_isolated(&self, wanted: &DesiredSlot, now: Duration) -> bool {
        wanted.isolated.is_some_and(|after| is_isolated(self.heard_at, now, after))
    }

    fn settle(&mut self, now: Duration, number: u16) -> Vec<Effect> {
        self.slot(number, now);
        let Self { slots, memory, timeouts, heard_at, began, word_by, .. } = self;
        let wanted = memory.wanted.get(&number);
        let isolated =
            |heard_at| wanted.and_then(|it| it.isolated).is_some_and(|after| is_isolated(heard_at, now, after));
        let word = Target {
            cluster: memory.cluster,
            epoch: memory.age.epoch,
            wanted,
            // An adopted process may have had contact with a master until this daemon started.
            isolated: isolated(Some(heard_at.unwrap_or(*began))),
            is_fresh: word_by.is_none(),
        };
        let Some(slot) = slots.get_mut(&number) else { return Vec::new() };
        match (&mut slot.life, word.wanted) {
            (ProcessState::Unknown, _) => Vec::new(),
            (ProcessState::Empty { .. }, None) => {
                slots.remove(&number);
                Vec::new()
            }
            (ProcessState::Empty { .. }, Some(_)) if isolated(*heard_at) => Vec::new(),
            (ProcessState::Empty { not_before }, Some(_)) => {
                let not_before = word_by.map_or(*not_before, |by| by.max(*not_before));
                if now < not_before { Vec::new() } else { self.start(now, number) }
            }
            (ProcessState::Alive(process), _) => {
                let port = memory.ports.get(&number).copied().unwrap_or(0);
                supervise(process, &word, now, timeouts, (number, port))
            }
        }
    }

    fn start(&mut self, now: Duration, number: u16) -> Vec<Effect> {
        let (Some(wanted), Some(cluster)) = (self.memory.wanted.get(&number), self.memory.cluster) else {
            return Vec::new();
        };
        let (program, epoch, latest) = (wanted.program.clone(), self.memory.age.epoch, wanted.latest);
        let Some(package) = program.package else { return Vec::new() };
        for blob in wanted.blobs() {
            match self.packages.want(blob, now) {
                Wait::Fetch => return vec![Effect::Fetch(blob)],
                Wait::Until(_) => return Vec::new(),
                Wait::No => {}
            }
        }
        let incarnation = self.memory.next_slot_incarnation(number, latest);
        self.dirty = true;
        let identity = Identity { cluster, epoch, incarnation, program };
        let slot = self.slot(number, now);
        slot.restarts = slot.restarts.saturating_add(1);
        slot.no_room = None;
        slot.life = ProcessState::Alive(Box::new(Process {
            identity,
            pid: None,
            phase: Phase::Started,
            since: now,
            heard: now,
            beat: None,
            ordered: false,
            told: None,
        }));
        vec![Effect::Start { number, incarnation, package }]
    }
}

/// Returns `true` if the last contact with a master is older than `after`, or if there has been none.
fn is_isolated(heard_at: Option<Duration>, now: Duration, after: Duration) -> bool {
    heard_at.is_none_or(|heard| now.saturating_sub(heard) > after)
}

/// Returns the effects for a running process.
fn supervise(
    process: &mut Process,
    word: &Target<'_>,
    now: Duration,
    timeouts: &super::Timeouts,
    (number, port): (u16, u16),
) -> Vec<Effect> {
    if let (Phase::Stopping { kill_at }, Some(_)) = (&mut process.phase, word.wanted) {
        // The slot is needed again, so shorten the deadline to that of a replaced process.
        *kill_at = (*kill_at).min(now + timeouts.replaced + AGAIN);
    }
    // The slot enforces the cleanup deadline itself, so the worker waits while it keeps sending heartbeats.
    let cleaning_up = process.beat.as_ref().is_some_and(|beat| beat.doing == Activity::Stopping && beat.lifecycle_busy)
        && now.saturating_sub(process.heard) <= timeouts.silence;
    match process.phase {
        Phase::Stopping { kill_at } if now >= kill_at && !cleaning_up => {
            process.phase = Phase::Stopping { kill_at: now + AGAIN };
            return vec![Effect::Kill { number }];
        }
        Phase::Killing { again_at, why } if now >= again_at => {
            process.phase = Phase::Killing { again_at: now + AGAIN, why };
            return vec![Effect::Kill { number }];
        }
        Phase::Stopping { .. } | Phase::Killing { .. } => return Vec::new(),
        Phase::Started if now.saturating_sub(process.since) > timeouts.hello => {
            return kill(process, now, number, "the process did not complete its handshake in time");
        }
        Phase::Heard if now.saturating_sub(process.heard) > timeouts.silence => {
            return kill(process, now, number, "the process stopped responding");
        }
        Phase::Started | Phase::Heard => {}
    }
    if word.isolated {
        // Other slots may have taken over its work already, so do not drain.
        process.phase = Phase::Stopping { kill_at: now + AGAIN };
        return vec![Effect::Stop { number, drain: Duration::ZERO }];
    }
    match word.wanted.filter(|wanted| process.identity.program.may_become(&wanted.program)) {
        Some(wanted) if process.phase == Phase::Heard => order(process, word, wanted, number, port),
        Some(_) => Vec::new(),
        None if word.is_fresh && process.belongs(word.cluster, word.epoch) => {
            // A replacement shortens the drain. Rows that are still in flight are replayed.
            let drain = if word.wanted.is_some() { timeouts.replaced } else { timeouts.drain };
            process.phase = Phase::Stopping { kill_at: now + drain + AGAIN };
            vec![Effect::Stop { number, drain }]
        }
        None => Vec::new(),
    }
}

fn kill(process: &mut Process, now: Duration, number: u16, why: &'static str) -> Vec<Effect> {
    process.phase = Phase::Killing { again_at: now + AGAIN, why };
    vec![Effect::Kill { number }]
}

/// Sends instructions to a process, unless it already has the same ones.
fn order(process: &mut Process, word: &Target<'_>, wanted: &DesiredSlot, number: u16, port: u16) -> Vec<Effect> {
    let is_told = process.told.as_ref().is_some_and(|(epoch, told)| *epoch == word.epoch && told == wanted);
    let Some(cluster) = word.cluster.filter(|_| !is_told) else { return Vec::new() };
    (process.told, process.ordered) = (Some((word.epoch, wanted.clone())), true);
    (process.identity.cluster, process.identity.epoch) = (cluster, word.epoch);
    process.identity.program.executors.clone_from(&wanted.program.executors);
    let orders = Orders { identity: process.identity.clone(), wanted: wanted.clone(), port };
    vec![Effect::Order { number, orders: Box::new(orders) }]
}

fn why(exit: &Exit, said: Option<&str>) -> String {
    let Exit { how, stderr } = exit;
    match (said, stderr.is_empty()) {
        (Some(said), _) => format!("{said} ({how})"),
        (None, true) => how.clone(),
        (None, false) => format!("{how}; last lines of stderr:\n{stderr}"),
    }
}
