//! Holds the latest report of each slot, taken from worker heartbeats.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::Message;
use squall_types::cluster::{
    AssignmentVersion, Fingerprint, Revision, SlotId, SlotIncarnation, TopologyName, TopologyVersion, WorkerName,
};

use crate::registry::{RegistryCommand, SlotAddress};
use crate::{Command, Deployed, Line, State};

/// The state of a slot's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SlotState {
    /// A state that this release does not know.
    #[default]
    Unknown,
    /// The process is starting.
    Starting,
    /// The process is running.
    Running,
    /// The process is stopping.
    Stopping,
    /// The process has exited.
    Exited,
    /// The package is downloading, or a restart is delayed.
    Waiting,
    /// The process belongs to an earlier cluster epoch, and runs until an operator intervenes.
    Kept,
}

/// A slot, as its worker reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotReport {
    /// The slot's number.
    pub number: u16,
    /// The topology's name.
    pub topology: String,
    /// The topology's version.
    pub topology_version: TopologyVersion,
    /// The newest assignment that the process knows.
    pub assignment_version: AssignmentVersion,
    /// The process's incarnation, or 0 between two processes.
    pub incarnation: u64,
    /// The process's state.
    pub state: SlotState,
    /// The process's ID, or 0 if none is running.
    pub pid: u32,
    /// The address on which the process answers peers and probes, or empty.
    pub address: String,
    /// The process's certificate, if it uses TLS.
    pub certificate: Option<Fingerprint>,
    /// Status details from the worker.
    pub text: String,
    /// The number of consecutive failures of the process.
    pub failures: u32,
    /// If the slot coordinates checkpoints, the number of generations that failed in a component since the last commit.
    pub failed_generations: u32,
    /// The newest assignment whose migration step the slot has completed.
    pub done_version: AssignmentVersion,
    /// The newest upgrade or kill step that the slot has completed.
    pub upgraded: Revision,
    /// The error from restoring the previous version's keyed state, or empty.
    pub restore_error: String,
    /// A counter that rises as the slot sends or receives state during a migration.
    pub transferred: u64,
    /// Whether a component is being prepared or cleaned up, within its deadline.
    pub lifecycle_busy: bool,
    /// Whether the slot lets its spouts emit. `None` until it runs, or if its SDK does not report this.
    pub active: Option<bool>,
    /// Whether the slot's spouts have ended and their tuples are complete.
    pub finished: bool,
}

impl SlotReport {
    /// The number of consecutive failures, of a process or of generations, at which a slot counts as failing.
    pub const FAILING: u32 = 3;

    /// Returns `true` if the process is running.
    pub fn is_running(&self) -> bool {
        self.state == SlotState::Running
    }

    /// Returns `true` if the process keeps failing.
    pub const fn is_failing(&self) -> bool {
        self.failures >= Self::FAILING
    }

    /// Returns `true` if the process keeps failing and is not running now, so that it has lost its state.
    pub fn is_down(&self) -> bool {
        self.is_failing() && !self.is_running()
    }

    /// Removes the text that the slot's process may have written, because it may quote rows.
    fn hide_rows(&mut self) {
        self.restore_error.clear();

        // Without a process or a failure of one, only the worker has something to say.
        let is_workers_text = self.state == SlotState::Kept || self.state == SlotState::Waiting && self.failures == 0;
        if is_workers_text || self.text.is_empty() {
            return;
        }

        self.text = match self.failures {
            0 if self.finished => "all its spouts are done".to_owned(),
            0 => Message::HIDDEN.to_owned(),
            1 => Message::with_hidden_details("failed once"),
            times => Message::with_hidden_details(&format!("failed {times} times in a row")),
        };
    }

    fn slot(&self, worker: &WorkerName) -> SlotId {
        SlotId { worker: worker.clone(), number: self.number }
    }

    /// Returns `true` if both reports have the same incarnation, address, topology and certificate, so that peers need
    /// no update.
    fn is_same_process(&self, other: &Self) -> bool {
        (self.incarnation, &self.address, &self.topology, self.certificate)
            == (other.incarnation, &other.address, &other.topology, other.certificate)
    }
}

/// The latest report of each slot. They are grouped by worker, so a heartbeat's cost is independent of the cluster's size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotReports {
    workers: BTreeMap<WorkerName, WorkerSlots>,
}

/// One worker's slots, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct WorkerSlots {
    reports: BTreeMap<u16, SlotReport>,
    /// The process that last ran in each slot. A process that never ran has no state to lose.
    last_running: BTreeMap<u16, Process>,
    /// The highest incarnation that each slot has reported. Between two processes, a slot reports 0.
    highest: BTreeMap<u16, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Process {
    topology: String,
    version: TopologyVersion,
    incarnation: u64,
}

impl Process {
    fn of(report: &SlotReport) -> Self {
        Self { topology: report.topology.clone(), version: report.topology_version, incarnation: report.incarnation }
    }

    fn has_version_of(&self, report: &SlotReport) -> bool {
        self.topology == report.topology && self.version == report.topology_version
    }

    /// Returns `true` if the report is of a later incarnation or of another program.
    fn is_replaced_by(&self, report: &SlotReport) -> bool {
        !self.has_version_of(report) || report.incarnation > self.incarnation
    }
}

impl SlotReports {
    /// Removes all text that may quote rows.
    pub fn hide_rows(&mut self) {
        for report in self.workers.values_mut().flat_map(|worker| worker.reports.values_mut()) {
            report.hide_rows();
        }
    }

    /// Returns the slots whose running process was replaced by a new incarnation of the same version. The replicated
    /// state supplies the incarnations from before this term. Call this before [`update`](Self::update).
    pub(super) fn restarted(
        &self,
        state: &State,
        worker: &WorkerName,
        reports: &[SlotReport],
    ) -> Vec<(SlotId, TopologyName)> {
        let known = self.workers.get(worker);
        let restarted = |report: &SlotReport| {
            let (slot, name) = (report.slot(worker), report.topology.parse().ok()?);
            let previous = match known.and_then(|known| known.last_running.get(&slot.number)) {
                Some(process) => process.has_version_of(report).then_some(process.incarnation)?,
                None => {
                    let recorded = state.running_incarnation(&name, report.topology_version, &slot)?.get();
                    let highest = known.and_then(|known| known.highest.get(&slot.number));
                    // Skip the loss if a later incarnation was already seen, so that each loss is reported once.
                    highest.is_none_or(|highest| *highest <= recorded).then_some(recorded)?
                }
            };
            (report.incarnation > previous).then_some((slot, name))
        };
        reports.iter().filter_map(restarted).collect()
    }

    /// Returns the commands that record newly running incarnations. Call this before [`update`](Self::update).
    pub(super) fn unrecorded(&self, state: &State, worker: &WorkerName, reports: &[SlotReport]) -> Vec<Command> {
        let known = self.workers.get(worker);
        let mut new: BTreeMap<(TopologyName, TopologyVersion), BTreeMap<SlotId, SlotIncarnation>> = BTreeMap::new();
        for report in reports.iter().filter(|report| report.is_running()) {
            let Ok(name) = report.topology.parse() else { continue };
            let (slot, version) = (report.slot(worker), report.topology_version);
            let incarnation = SlotIncarnation::new(report.incarnation);
            let process = known.and_then(|known| known.last_running.get(&slot.number));
            let is_known = process.is_some_and(|it| it.has_version_of(report) && it.incarnation == report.incarnation);
            let is_assigned = state.slots().get(&slot) == Some(&name);
            if !is_known && is_assigned && state.running_incarnation(&name, version, &slot) != Some(incarnation) {
                new.entry((name, version)).or_default().insert(slot, incarnation);
            }
        }
        new.into_iter()
            .map(|((name, version), incarnations)| Command::RecordIncarnations { name, version, incarnations })
            .collect()
    }

    /// Returns the command that records the addresses of newly running slots, if the state lacks any of them. Call this
    /// before [`update`](Self::update).
    pub(super) fn unrecorded_addresses(
        &self,
        state: &State,
        worker: &WorkerName,
        reports: &[SlotReport],
    ) -> Option<Command> {
        let unrecorded = |report: &SlotReport| {
            let slot = report.slot(worker);

            // The first report proposes the address. Later ones can arrive before that command is applied.
            if self.at(&slot).is_some_and(|last| last.is_running() && last.is_same_process(report)) {
                return None;
            }

            let address = SlotAddress { address: Line::new(&report.address).ok()?, certificate: report.certificate };
            let is_new = state.slots().contains_key(&slot) && state.slot_address(&slot) != Some(&address);
            is_new.then_some((slot, address))
        };
        let running = reports.iter().filter(|report| report.is_running() && !report.address.is_empty());
        let addresses: BTreeMap<_, _> = running.filter_map(unrecorded).collect();

        (!addresses.is_empty()).then(|| RegistryCommand::RecordSlotAddresses(addresses).into())
    }

    /// Replaces all reports of a worker. Returns the topologies in which a slot has a new address or incarnation.
    pub fn update(&mut self, worker: &WorkerName, reports: &[SlotReport]) -> BTreeSet<TopologyName> {
        let new: BTreeMap<u16, SlotReport> = reports.iter().map(|it| (it.number, it.clone())).collect();
        if new.is_empty() && self.workers.get(worker).is_none_or(|known| known.last_running.is_empty()) {
            self.forget(worker);
            return BTreeSet::new();
        }
        let known = self.workers.entry(worker.clone()).or_default();
        let is_new =
            |report: &&SlotReport| known.reports.get(&report.number).is_none_or(|it| !it.is_same_process(report));
        let changed = new.values().filter(is_new).filter_map(|report| report.topology.parse().ok()).collect();
        // A daemon that has lost its data omits its slots. Their entries stay, so the next incarnation reveals the loss.
        known.last_running.retain(|number, process| new.get(number).is_none_or(|it| !process.is_replaced_by(it)));
        known.last_running.extend(new.values().filter(|it| it.is_running()).map(|it| (it.number, Process::of(it))));
        let highest = |number| known.highest.get(number).copied().unwrap_or(0);
        known.highest = new.iter().map(|(number, report)| (*number, report.incarnation.max(highest(number)))).collect();
        known.reports = new;
        changed
    }

    /// Returns `true` if a slot reports this topology, but has not run it yet.
    pub(super) fn has_never_run(&self, slot: &SlotId, topology: &TopologyName) -> bool {
        let has_run = || self.workers.get(&slot.worker).is_some_and(|it| it.last_running.contains_key(&slot.number));
        self.of(slot, topology).is_some() && !has_run()
    }

    /// Forgets the processes in slots that their topology no longer holds, so that the slot's next process does not
    /// count as a restart.
    pub(super) fn release(&mut self, worker: &WorkerName, state: &State) {
        let Some(known) = self.workers.get_mut(worker) else { return };
        known.last_running.retain(|number, process| {
            let slot = SlotId { worker: worker.clone(), number: *number };
            state.slots().get(&slot).is_some_and(|topology| topology.as_str() == process.topology)
        });
    }

    pub(super) fn forget(&mut self, worker: &WorkerName) {
        self.workers.remove(worker);
    }

    /// Returns a slot's latest report.
    pub fn at(&self, slot: &SlotId) -> Option<&SlotReport> {
        self.workers.get(&slot.worker)?.reports.get(&slot.number)
    }

    /// Returns a slot's latest report, if it is about this topology.
    pub fn of(&self, slot: &SlotId, topology: &TopologyName) -> Option<&SlotReport> {
        self.at(slot).filter(|report| report.topology == topology.as_str())
    }

    /// Returns a slot's latest report, if it is about this version of the topology.
    pub fn of_version(&self, slot: &SlotId, topology: &Deployed) -> Option<&SlotReport> {
        self.of(slot, topology.name()).filter(|report| report.topology_version == topology.current().version)
    }

    /// Returns the latest reports of a worker's slots.
    pub fn on(&self, worker: &WorkerName) -> impl Iterator<Item = (SlotId, &SlotReport)> {
        let reports = self.workers.get(worker).into_iter().flat_map(|slots| slots.reports.values());
        reports.map(move |report| (report.slot(worker), report))
    }

    /// Returns the address and certificate that a slot has reported to this leader.
    pub fn address(&self, worker: &WorkerName, number: u16) -> Option<(&str, Option<Fingerprint>)> {
        let report = self.workers.get(worker)?.reports.get(&number).filter(|report| !report.address.is_empty())?;
        Some((&report.address, report.certificate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::tests::history::{History, slot};

    fn report(number: u16, topology: &str, incarnation: u64, address: &str) -> SlotReport {
        let (topology, address) = (topology.to_owned(), address.to_owned());
        SlotReport { number, topology, incarnation, address, ..SlotReport::default() }
    }

    #[test]
    fn an_update_returns_the_topologies_whose_processes_have_changed() {
        let (worker, mut reported) = ("w".parse().unwrap(), SlotReports::default());
        let names = |moved: BTreeSet<TopologyName>| moved.iter().map(ToString::to_string).collect::<Vec<_>>();
        let both = [report(0, "a", 1, ""), report(1, "b", 1, "h:1")];
        assert_eq!(names(reported.update(&worker, &both)), ["a", "b"]);
        assert_eq!(names(reported.update(&worker, &both)), [""; 0]);
        assert_eq!(names(reported.update(&worker, &[report(0, "a", 1, "h:2"), both[1].clone()])), ["a"]);
        assert_eq!(names(reported.update(&worker, &[report(0, "a", 2, "h:2"), both[1].clone()])), ["a"]);
        assert_eq!(reported.address(&worker, 1), Some(("h:1", None)));
        let slot = SlotId { worker: worker.clone(), number: 0 };
        assert!(reported.of(&slot, &"a".parse().unwrap()).is_some());
        assert!(reported.of(&slot, &"b".parse().unwrap()).is_none());
        reported.update(&worker, &[]);
        assert_eq!(reported, SlotReports::default());
    }

    #[test]
    fn a_restart_is_detected_after_a_daemon_loses_its_data_but_not_after_a_reassignment() {
        let (mut history, worker, mut reported) = (History::new(1), "w".parse().unwrap(), SlotReports::default());
        history.registers("w", 1, "w:7500");
        history.submits("a", None);
        history.assigns("a", &[slot("w", 0)]);
        let running = |incarnation| [SlotReport { state: SlotState::Running, ..report(0, "a", incarnation, "") }];
        reported.update(&worker, &running(1));
        reported.update(&worker, &[]);
        reported.release(&worker, &history.state);
        assert_eq!(reported.restarted(&history.state, &worker, &running(2)).len(), 1);
        history.assigns("a", &[slot("w", 1)]);
        reported.release(&worker, &history.state);
        assert!(reported.restarted(&history.state, &worker, &running(2)).is_empty());
        reported.update(&worker, &[]);
        assert_eq!(reported, SlotReports::default());
    }

    #[test]
    fn only_the_end_of_a_process_that_has_run_counts_as_a_restart() {
        let (worker, mut reported, cluster) = ("w".parse().unwrap(), SlotReports::default(), History::new(1).state);
        let slot = SlotId { worker, number: 0 };
        let mut reports = |state: SlotState, topology, incarnation| {
            let report = [SlotReport { state, ..report(0, topology, incarnation, "") }];
            let restarted = reported.restarted(&cluster, &slot.worker, &report).len();
            reported.update(&slot.worker, &report);
            (restarted, reported.has_never_run(&slot, &topology.parse().unwrap()))
        };
        use SlotState::{Running, Starting, Waiting};
        for (state, incarnation) in [(Waiting, 0), (Starting, 1), (Waiting, 0), (Starting, 2)] {
            assert_eq!(reports(state, "a", incarnation), (0, true), "it fails before it runs");
        }
        assert_eq!([reports(Running, "a", 3), reports(Waiting, "a", 0)], [(0, false); 2]);
        assert_eq!(
            [reports(Starting, "a", 4), reports(Starting, "a", 5)],
            [(1, true), (0, true)],
            "each restart counts once"
        );
        assert_eq!([reports(Running, "a", 6), reports(Running, "a", 7)], [(0, false), (1, false)]);
        assert_eq!(reports(Starting, "b", 8), (0, true), "another topology has lost nothing");
    }

    #[test]
    fn a_restart_between_two_terms_is_detected_once_from_the_recorded_incarnation() {
        let (mut history, worker) = (History::new(1), "w".parse().unwrap());
        history.registers("w", 1, "w:7500");
        history.submits("a", None);
        history.assigns("a", &[slot("w", 0)]);
        let reports = |state: SlotState, incarnation| {
            [SlotReport { state, topology_version: TopologyVersion::new(1), ..report(0, "a", incarnation, "") }]
        };
        let first = SlotReports::default();
        let recorded = first.unrecorded(&history.state, &worker, &reports(SlotState::Running, 5));
        assert_eq!(recorded.len(), 1);
        recorded.into_iter().for_each(|command| history.done(command));
        assert!(
            first.unrecorded(&history.state, &worker, &reports(SlotState::Running, 5)).is_empty(),
            "it is already recorded"
        );
        for incarnations in [[6, 6, 6], [0, 6, 6], [6, 0, 7]] {
            let mut next_leader = SlotReports::default();
            let lost = incarnations.map(|incarnation| {
                let report = reports(SlotState::Starting, incarnation);
                let restarted = next_leader.restarted(&history.state, &worker, &report).len();
                next_leader.update(&worker, &report);
                restarted
            });
            assert_eq!(lost.iter().sum::<usize>(), 1, "{incarnations:?}");
        }
        let fresh = SlotReports::default();
        assert!(
            fresh.restarted(&history.state, &worker, &reports(SlotState::Running, 5)).is_empty(),
            "it is still running"
        );
    }
}
