//! Builds the slot reports and health issues that a worker sends to the leader.

use std::time::Duration;

use squall_types::cluster::{AssignmentVersion, Revision, SlotIncarnation};
use squall_types::codes;

use super::desired::{DesiredSlot, Program};
use super::process::{Activity, HealthIssue, IssueSlot, Phase, Process, ProcessState};
use super::{Core, Slot};

/// An out-of-memory kill is reported for this long, because the restarted process looks healthy until its memory has
/// grown again.
const OUT_OF_MEMORY_SHOWN_FOR: Duration = Duration::from_secs(10 * 60);

/// A slot's reported state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The slot has no process yet.
    Waiting,
    /// The process has started but does not run the topology yet.
    Starting,
    /// The topology is running.
    Running,
    /// The process is stopping.
    Stopping,
    /// The process is an orphan from another cluster or epoch, which no desired state controls.
    Kept,
}

/// The status report of one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The slot number.
    pub number: u16,
    /// The running program, or the desired one if there is no process.
    pub program: Program,
    /// The assignment that the slot is using, or the desired one.
    pub version: AssignmentVersion,
    /// The newest assignment whose migration step the slot has completed.
    pub done: AssignmentVersion,
    /// The newest upgrade step that the slot has completed.
    pub upgraded: Revision,
    /// The error from restoring the previous version's keyed state. Empty if there was none.
    pub restore_error: String,
    /// A progress counter for state that is transferred to or from the slot during a migration.
    pub transfer_progress: u64,
    /// A component is being prepared or cleaned up, within its deadline.
    pub lifecycle_busy: bool,
    /// Whether the spouts may emit, if the slot reports it.
    pub active: Option<bool>,
    /// The number of generations that failed in a component since the last committed checkpoint.
    pub failed_generations: u32,
    /// The slot has reached the end of its input.
    pub finished: bool,
    /// The process's incarnation, or `None` if there is no process.
    pub incarnation: Option<SlotIncarnation>,
    /// The slot's state.
    pub state: State,
    /// The address that accepts tuples and probes. Empty if the slot is not listening.
    pub address: String,
    /// The process id.
    pub pid: Option<u32>,
    /// The number of consecutive failures.
    pub failures: u32,
    /// A status message.
    pub text: String,
}

impl Core {
    /// Returns the current reports of all slots.
    pub fn reports(&self, now: Duration) -> Vec<Report> {
        let of = |(number, slot): (&u16, &Slot)| {
            let wanted = self.persisted.wanted.get(number);
            match &slot.state {
                ProcessState::Alive(process) => Some(self.process_report(*number, slot, process, wanted)),
                ProcessState::Empty { not_before } => {
                    Some(self.empty_slot_report(*number, slot, wanted?, not_before.checked_sub(now), now))
                }
                ProcessState::Unknown => Some(Report {
                    text: "looking for the slot's process".to_owned(),
                    ..waiting_report(*number, slot, wanted?)
                }),
            }
        };
        self.slots.iter().filter_map(of).collect()
    }

    fn empty_slot_report(
        &self,
        number: u16,
        slot: &Slot,
        wanted: &DesiredSlot,
        wait: Option<Duration>,
        now: Duration,
    ) -> Report {
        let text = match wanted.program.package {
            None => "the topology was submitted without a program".to_owned(),
            Some(_) => {
                let failed = slot.failures.text(wait);
                let download = wanted.blobs().find_map(|blob| self.packages.text(blob)).map(str::to_owned);
                let isolated = wanted.isolated.filter(|_| self.is_isolated(wanted, now)).map(|after| {
                    let code = codes::SLOT_ISOLATED;
                    format!(
                        "{code}: no master is reachable, and the topology is set to stop after {:.1} s of isolation",
                        after.as_secs_f64()
                    )
                });
                isolated.or(download).or_else(|| slot.disk_full.clone()).unwrap_or(failed)
            }
        };
        Report { text, ..waiting_report(number, slot, wanted) }
    }

    fn process_report(&self, number: u16, slot: &Slot, process: &Process, wanted: Option<&DesiredSlot>) -> Report {
        let kept = self.is_kept(process, wanted);
        let beat = process.beat.as_ref();
        let state = match (process.phase, beat.map(|beat| beat.activity)) {
            _ if kept => State::Kept,
            (Phase::Stopping { .. } | Phase::Killing { .. }, _) | (_, Some(Activity::Stopping)) => State::Stopping,
            (Phase::Connected, Some(Activity::Running | Activity::Finished)) => State::Running,
            (Phase::Started | Phase::Connected, _) => State::Starting,
        };
        let mut text = beat.map(|beat| beat.text.clone()).filter(|text| !text.is_empty());
        if kept {
            text = Some(kept_text(process));
        }
        let failed = || slot.failures.text(None);
        let version = beat.map(|beat| beat.version).or_else(|| wanted.map(DesiredSlot::assignment)).unwrap_or_default();
        Report {
            number,
            program: process.identity.program.clone(),
            version,
            done: beat.map_or_default(|beat| beat.done),
            upgraded: beat.map_or_default(|beat| beat.upgraded),
            restore_error: beat.map_or_default(|beat| beat.restore_error.clone()),
            lifecycle_busy: beat.is_some_and(|beat| beat.lifecycle_busy),
            active: beat.and_then(|beat| beat.active),
            finished: beat.is_some_and(|beat| beat.activity == Activity::Finished),
            failed_generations: beat.map_or(0, |beat| beat.failed_generations),
            transfer_progress: beat.map_or_default(|beat| beat.transfer_progress),
            incarnation: Some(process.identity.incarnation),
            state,
            address: beat.map_or_default(|beat| beat.address.clone()),
            pid: process.pid,
            failures: slot.failures.count(),
            text: text.unwrap_or_else(failed),
        }
    }

    /// Returns the worker's health issues.
    pub fn health_issues(&self) -> Vec<HealthIssue> {
        let refused = self.refused.iter().map(|cause| HealthIssue {
            code: codes::STATE_REFUSED,
            cause: cause.clone(),
            next_step: "point the worker at its own cluster's masters; if they lost data, restore them from a \
                        backup, which starts a new epoch that workers accept"
                .to_owned(),
            slot: None,
        });
        let packages = self.packages.failures().map(|(_, why)| HealthIssue {
            code: codes::PACKAGE_NOT_HAD,
            cause: why.to_owned(),
            next_step: "free disk space on the worker, or check that it can reach the masters".to_owned(),
            slot: None,
        });
        refused
            .chain(packages)
            .chain(self.unreachable_issues())
            .chain(self.kept_issues())
            .chain(self.memory_issues())
            .chain(self.slot_issues())
            .collect()
    }

    /// Returns the number of processes that have failed. Requested stops do not count.
    pub const fn failed_exits(&self) -> u64 {
        self.failed_exits
    }

    /// Returns an issue for each slot that was recently killed for using too much memory.
    fn memory_issues(&self) -> impl Iterator<Item = HealthIssue> {
        self.slots.iter().filter_map(|(number, slot)| {
            slot.out_of_memory_at.filter(|at| self.last_event.saturating_sub(*at) < OUT_OF_MEMORY_SHOWN_FOR)?;
            let topology = &self.persisted.wanted.get(number)?.program.topology;
            Some(HealthIssue {
                code: codes::SLOT_OUT_OF_MEMORY,
                cause: format!("slot {number} of {topology} was killed because it ran out of memory"),
                next_step: "raise slots.memory, spread the topology over more slots, or reduce its state".to_owned(),
                slot: Some(IssueSlot::new(*number, topology)),
            })
        })
    }

    /// Returns the problems that slots have reported themselves.
    fn slot_issues(&self) -> Vec<HealthIssue> {
        let mut issues = Vec::new();
        for (number, slot) in &self.slots {
            let ProcessState::Alive(process) = &slot.state else { continue };
            for issue in process.beat.iter().flat_map(|beat| &beat.issues) {
                let topology = &process.identity.program.topology;
                let cause = format!("slot {number} of {topology}: {}", issue.cause);
                issues.push(HealthIssue { cause, slot: Some(IssueSlot::new(*number, topology)), ..issue.clone() });
            }
        }
        issues
    }

    /// Returns `true` if the process is an orphan: it runs for an earlier epoch or another cluster, and no desired slot
    /// matches it.
    fn is_kept(&self, process: &Process, wanted: Option<&DesiredSlot>) -> bool {
        let is_wanted = wanted.is_some_and(|wanted| process.identity.program.is_compatible_with(&wanted.program));
        // A daemon without persisted state cannot identify orphans until it gets a desired state. It must not guess,
        // because the masters reassign the work of a reported orphan.
        let can_report = self.persisted.cluster.is_some();
        can_report
            && !is_wanted
            && process.is_active()
            && !process.belongs_to(self.persisted.cluster, self.persisted.age.epoch)
    }

    /// Returns an issue for each orphaned process.
    fn kept_issues(&self) -> impl Iterator<Item = HealthIssue> {
        let kept = |(number, slot): (&u16, &Slot)| {
            let ProcessState::Alive(process) = &slot.state else { return None };
            self.is_kept(process, self.persisted.wanted.get(number)).then(|| HealthIssue {
                code: codes::SLOT_KEPT,
                cause: format!("slot {number} runs {}", kept_text(process)),
                next_step:
                    "check that the topology is running correctly, then `kill` the process on the worker's machine"
                        .to_owned(),
                slot: None,
            })
        };
        self.slots.iter().filter_map(kept)
    }

    /// Returns an issue for each slot that cannot reach its peers.
    fn unreachable_issues(&self) -> impl Iterator<Item = HealthIssue> {
        let cut = |(number, slot): (&u16, &Slot)| {
            let ProcessState::Alive(process) = &slot.state else { return None };
            let beat = process.beat.as_ref().filter(|beat| !beat.unreachable_peers.is_empty())?;
            let topology = &process.identity.program.topology;
            let next_step = "check the network between the two workers; rows wait until the link returns or the leader moves the work";

            Some(HealthIssue {
                code: codes::SLOT_UNREACHED,
                cause: format!("slot {number} of {topology} cannot reach {}", beat.unreachable_peers.join(", ")),
                next_step: next_step.to_owned(),
                slot: Some(IssueSlot { peers: beat.unreachable_slots.clone(), ..IssueSlot::new(*number, topology) }),
            })
        };
        self.slots.iter().filter_map(cut)
    }
}

fn waiting_report(number: u16, slot: &Slot, wanted: &DesiredSlot) -> Report {
    Report {
        number,
        program: wanted.program.clone(),
        version: wanted.assignment(),
        done: AssignmentVersion::ZERO,
        upgraded: Revision::ZERO,
        restore_error: String::new(),
        transfer_progress: 0,
        lifecycle_busy: false,
        active: None,
        failed_generations: 0,
        finished: false,
        incarnation: None,
        state: State::Waiting,
        address: String::new(),
        pid: None,
        failures: slot.failures.count(),
        text: String::new(),
    }
}

fn kept_text(process: &Process) -> String {
    let Program { topology, version, .. } = &process.identity.program;
    let pid = process.pid.map_or_else(String::new, |pid| format!(" (process {pid})"));
    format!("{topology}@{version} from epoch {}, which is unknown to the masters{pid}", process.identity.epoch)
}
