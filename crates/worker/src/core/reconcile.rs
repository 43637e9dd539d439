//! Reconciles each slot's process with its desired state.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::SlotIncarnation;

use super::failures::Failures;
use super::packages::Availability;
use super::process::{Activity, Beat, Exit, Identity, Phase, Process, ProcessState};
use super::{Core, DesiredSlot, Effect, Orders, StartError, Target};

/// The interval between kill signals, and the minimum delay after a failed start.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Core {
    pub(super) fn on_found(&mut self, now: Duration, number: u16, found: Option<(u32, Identity)>) {
        #[cfg(feature = "planted")]
        let found = found.filter(|_| !self.has(super::InjectedBug::AdoptedTwice));
        let Some(slot) = self.slots.get_mut(&number).filter(|slot| matches!(slot.state, ProcessState::Unknown)) else {
            return;
        };
        let Some((pid, identity)) = found else {
            slot.state = ProcessState::Empty { not_before: now };
            return;
        };
        // The persisted counter may have been lost, and an incarnation must never be reused.
        let latest = self.persisted.incarnations.entry(number).or_insert(identity.incarnation);
        self.dirty |= *latest < identity.incarnation;
        *latest = (*latest).max(identity.incarnation);
        slot.state = ProcessState::Alive(Box::new(Process {
            identity,
            pid: Some(pid),
            phase: Phase::Connected,
            since: now,
            last_seen: now,
            beat: None,
            has_orders: true,
            last_orders: None,
        }));
    }

    pub(super) fn on_started(
        &mut self,
        now: Duration,
        random: u64,
        number: u16,
        incarnation: SlotIncarnation,
        result: Result<u32, StartError>,
    ) {
        let Some(process) = self.process(number, incarnation) else { return };
        match result {
            Ok(pid) => process.pid = Some(pid),
            Err(StartError::Package(_)) => {
                let package = process.identity.program.package;
                self.slot(number, now).state = ProcessState::Empty { not_before: now };
                let wanted = self.persisted.wanted.get(&number).into_iter().flat_map(DesiredSlot::blobs);
                package.into_iter().chain(wanted).for_each(|blob| self.packages.lost(blob));
            }
            Err(StartError::System(why)) => {
                let slot = self.slot(number, now);
                let wait = slot.failures.add(Duration::ZERO, why, random);
                // Wait before retrying, because an immediate retry would hit the same system error.
                slot.state = ProcessState::Empty { not_before: now + wait.max(RETRY_INTERVAL) };
            }
            Err(StartError::DiskFull(why)) => {
                let slot = self.slot(number, now);
                (slot.disk_full, slot.state) = (Some(why), ProcessState::Empty { not_before: now + RETRY_INTERVAL });
            }
        }
    }

    pub(super) fn on_greeted(&mut self, now: Duration, number: u16, incarnation: SlotIncarnation) {
        if let Some(process) = self.process(number, incarnation) {
            process.last_seen = now;
            if process.phase == Phase::Started {
                process.phase = Phase::Connected;
            }
        }
    }

    pub(super) fn on_heartbeat(&mut self, now: Duration, number: u16, incarnation: SlotIncarnation, beat: Beat) {
        let Some(process) = self.process(number, incarnation) else { return };
        process.last_seen = now;
        let uptime = now.saturating_sub(process.since);
        let port = beat.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        // The failure count is reset only once the process has finished starting.
        let runs = beat.activity != Activity::Starting;
        process.beat = Some(beat);
        if runs {
            self.slot(number, now).failures.reset_if_stable(uptime);
        }
        if let Some(port) = port.filter(|port| self.persisted.ports.get(&number) != Some(port)) {
            self.persisted.ports.insert(number, port);
            self.dirty = true;
        }
    }

    pub(super) fn on_exited(
        &mut self,
        now: Duration,
        random: u64,
        number: u16,
        incarnation: SlotIncarnation,
        exit: Exit,
    ) {
        let Some(process) = self.process(number, incarnation) else { return };
        let (uptime, phase) = (now.saturating_sub(process.since), process.phase);
        let beat = process.beat.take();
        let stops = beat.as_ref().is_some_and(|beat| beat.activity == Activity::Stopping);
        let status = beat.map(|beat| beat.text).filter(|text| !text.is_empty());
        let slot = self.slot(number, now);
        if exit.how.ends_with(Exit::OUT_OF_MEMORY) {
            slot.out_of_memory_at = Some(now);
        }
        let failure = match phase {
            Phase::Stopping { .. } => {
                slot.failures = Failures::default();
                None
            }
            // The process chose to stop, for example because its executors moved away. That is no failure, unless it
            // stopped right after starting.
            Phase::Started | Phase::Connected if stops && uptime > RETRY_INTERVAL => None,
            Phase::Started | Phase::Connected => Some(failure_reason(&exit, status.as_deref())),
            Phase::Killing { why, .. } => Some(why.to_owned()),
        };
        let wait = failure.map(|why| slot.failures.add(uptime, why, random));
        slot.state = ProcessState::Empty { not_before: now + wait.unwrap_or_default() };
        self.failed_exits += u64::from(wait.is_some());
    }

    /// Excludes a stall of this daemon from the timeouts of its processes.
    pub(super) fn discount_stall(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.last_event);
        self.last_event = now;
        let Some(stall) = elapsed.checked_sub(self.timeouts.tick * 2) else { return };
        for slot in self.slots.values_mut() {
            if let ProcessState::Alive(process) = &mut slot.state {
                process.last_seen += stall;

                // After the handshake, this measures the uptime, which a stall of the daemon does not interrupt.
                if process.phase == Phase::Started {
                    process.since += stall;
                }
            }
        }
    }

    /// Reconciles every slot and returns the effects.
    pub(super) fn reconcile(&mut self, now: Duration) -> Vec<Effect> {
        let numbers: BTreeSet<u16> = self.slots.keys().chain(self.persisted.wanted.keys()).copied().collect();
        let effects = numbers.into_iter().flat_map(|number| self.reconcile_slot(now, number)).collect();
        let used = self.packages();
        self.packages.retain(|id| used.contains(id));
        effects
    }

    /// Returns `true` if the worker has had no contact with a master for longer than the slot's topology allows.
    pub(super) fn is_isolated(&self, wanted: &DesiredSlot, now: Duration) -> bool {
        wanted.isolated.is_some_and(|after| is_isolated(self.last_master_contact, now, after))
    }

    fn reconcile_slot(&mut self, now: Duration, number: u16) -> Vec<Effect> {
        self.slot(number, now);
        let Self { slots, persisted, timeouts, last_master_contact, started_at, startup_deadline, .. } = self;
        let wanted = persisted.wanted.get(&number);
        let isolated = |last_master_contact| {
            wanted.and_then(|it| it.isolated).is_some_and(|after| is_isolated(last_master_contact, now, after))
        };
        let target = Target {
            cluster: persisted.cluster,
            epoch: persisted.age.epoch,
            wanted,
            // An adopted process may have had contact with a master until this daemon started.
            isolated: isolated(Some(last_master_contact.unwrap_or(*started_at))),
            is_fresh: startup_deadline.is_none(),
        };
        let Some(slot) = slots.get_mut(&number) else { return Vec::new() };
        match (&mut slot.state, target.wanted) {
            (ProcessState::Unknown, _) => Vec::new(),
            (ProcessState::Empty { .. }, None) => {
                slots.remove(&number);
                Vec::new()
            }
            (ProcessState::Empty { .. }, Some(_)) if isolated(*last_master_contact) => Vec::new(),
            (ProcessState::Empty { not_before }, Some(_)) => {
                let not_before = startup_deadline.map_or(*not_before, |by| by.max(*not_before));
                if now < not_before { Vec::new() } else { self.start(now, number) }
            }
            (ProcessState::Alive(process), _) => {
                let port = persisted.ports.get(&number).copied().unwrap_or(0);
                supervise(process, &target, now, timeouts, (number, port))
            }
        }
    }

    fn start(&mut self, now: Duration, number: u16) -> Vec<Effect> {
        let (Some(wanted), Some(cluster)) = (self.persisted.wanted.get(&number), self.persisted.cluster) else {
            return Vec::new();
        };
        let (program, epoch, latest) = (wanted.program.clone(), self.persisted.age.epoch, wanted.latest);
        let Some(package) = program.package else { return Vec::new() };
        for blob in wanted.blobs() {
            match self.packages.want(blob, now) {
                Availability::Fetch => return vec![Effect::Fetch(blob)],
                Availability::Pending(_) => return Vec::new(),
                Availability::Ready => {}
            }
        }
        let incarnation = self.persisted.next_slot_incarnation(number, latest);
        self.dirty = true;
        let identity = Identity { cluster, epoch, incarnation, program };
        let slot = self.slot(number, now);
        slot.restarts = slot.restarts.saturating_add(1);
        slot.disk_full = None;
        slot.state = ProcessState::Alive(Box::new(Process {
            identity,
            pid: None,
            phase: Phase::Started,
            since: now,
            last_seen: now,
            beat: None,
            has_orders: false,
            last_orders: None,
        }));
        vec![Effect::Start { number, incarnation, package }]
    }
}

/// Returns `true` if the last contact with a master is older than `after`, or if there has been none.
fn is_isolated(last_master_contact: Option<Duration>, now: Duration, after: Duration) -> bool {
    last_master_contact.is_none_or(|contact| now.saturating_sub(contact) > after)
}

/// Returns the effects for a running process.
fn supervise(
    process: &mut Process,
    target: &Target<'_>,
    now: Duration,
    timeouts: &super::Timeouts,
    (number, port): (u16, u16),
) -> Vec<Effect> {
    // A restart is not urgent, so it gets the full time to drain.
    let is_needed = target.wanted.is_some_and(|wanted| !wanted.program.is_restart_of(&process.identity.program));
    if is_needed && let Phase::Stopping { kill_at } = &mut process.phase {
        // The slot is needed again, so shorten the deadline to that of a replaced process.
        *kill_at = (*kill_at).min(now + timeouts.replacement_drain + RETRY_INTERVAL);
    }
    // The slot enforces the cleanup deadline itself, so the worker waits while it keeps sending heartbeats.
    let cleaning_up =
        process.beat.as_ref().is_some_and(|beat| beat.activity == Activity::Stopping && beat.lifecycle_busy)
            && now.saturating_sub(process.last_seen) <= timeouts.silence;
    match process.phase {
        Phase::Stopping { kill_at } if now >= kill_at && !cleaning_up => {
            process.phase = Phase::Stopping { kill_at: now + RETRY_INTERVAL };
            return vec![Effect::Kill { number }];
        }
        Phase::Killing { again_at, why } if now >= again_at => {
            process.phase = Phase::Killing { again_at: now + RETRY_INTERVAL, why };
            return vec![Effect::Kill { number }];
        }
        Phase::Stopping { .. } | Phase::Killing { .. } => return Vec::new(),
        Phase::Started if now.saturating_sub(process.since) > timeouts.handshake => {
            return kill(process, now, number, "the process did not complete its handshake in time");
        }
        Phase::Connected if now.saturating_sub(process.last_seen) > timeouts.silence => {
            return kill(process, now, number, "the process stopped responding");
        }
        Phase::Started | Phase::Connected => {}
    }
    if target.isolated {
        // Other slots may have taken over its work already, so do not drain.
        process.phase = Phase::Stopping { kill_at: now + RETRY_INTERVAL };
        return vec![Effect::Stop { number, drain: Duration::ZERO }];
    }
    match target.wanted.filter(|wanted| process.identity.program.is_compatible_with(&wanted.program)) {
        Some(wanted) if process.phase == Phase::Connected => order(process, target, wanted, number, port),
        Some(_) => Vec::new(),
        None if target.is_fresh && process.belongs_to(target.cluster, target.epoch) => {
            // A replacement shortens the drain. Rows that are still in flight are replayed.
            let drain = if is_needed { timeouts.replacement_drain } else { timeouts.drain };
            process.phase = Phase::Stopping { kill_at: now + drain + RETRY_INTERVAL };
            vec![Effect::Stop { number, drain }]
        }
        None => Vec::new(),
    }
}

fn kill(process: &mut Process, now: Duration, number: u16, why: &'static str) -> Vec<Effect> {
    process.phase = Phase::Killing { again_at: now + RETRY_INTERVAL, why };
    vec![Effect::Kill { number }]
}

/// Sends instructions to a process, unless it already has the same ones.
fn order(process: &mut Process, target: &Target<'_>, wanted: &DesiredSlot, number: u16, port: u16) -> Vec<Effect> {
    let is_current = process
        .last_orders
        .as_ref()
        .is_some_and(|(epoch, last_orders)| *epoch == target.epoch && last_orders == wanted);
    let Some(cluster) = target.cluster.filter(|_| !is_current) else { return Vec::new() };
    (process.last_orders, process.has_orders) = (Some((target.epoch, wanted.clone())), true);
    (process.identity.cluster, process.identity.epoch) = (cluster, target.epoch);
    process.identity.program.executors.clone_from(&wanted.program.executors);
    let orders = Orders { identity: process.identity.clone(), wanted: wanted.clone(), port };
    vec![Effect::Order { number, orders: Box::new(orders) }]
}

fn failure_reason(exit: &Exit, status: Option<&str>) -> String {
    let Exit { how, stderr } = exit;
    match (status, stderr.is_empty()) {
        (Some(status), _) => format!("{status} ({how})"),
        (None, true) => how.clone(),
        (None, false) => format!("{how}; last lines of stderr:\n{stderr}"),
    }
}
