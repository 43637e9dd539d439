//! Holds the latest report of each slot, taken from worker heartbeats.

use std::collections::{BTreeMap, BTreeSet};

use squall_control::{Command, Deployed, State, Supported};
use squall_proto::v1;
use squall_types::cluster::{Fingerprint, SlotId, SlotIncarnation, TopologyName, TopologyVersion, WorkerName};

/// The last report of each slot, by worker: a heartbeat costs what its worker runs, however many there are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotReports {
    workers: BTreeMap<WorkerName, Slots>,
}

/// A worker's, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Slots {
    reports: BTreeMap<u16, v1::SlotReport>,
    /// The life in which each ran last. One that never ran can have kept nothing.
    ran: BTreeMap<u16, Ran>,
    /// The latest life that each has spoken of: between two lives it speaks of none.
    latest: BTreeMap<u16, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Ran {
    topology: String,
    version: u64,
    incarnation: u64,
}

impl SlotReports {
    /// The slots of a worker that have run their version of their topology in an earlier life, which has ended. What ran before this leader heard
    /// of the slot, the state says.
    pub(crate) fn renewed(
        &self,
        state: &State,
        worker: &WorkerName,
        reports: &[v1::SlotReport],
    ) -> Vec<(SlotId, TopologyName)> {
        let known = self.workers.get(worker);
        let renewed = |report: &v1::SlotReport| {
            let (slot, name) = (place(worker, report)?, report.topology.parse().ok()?);
            let before = match known.and_then(|known| known.ran.get(&slot.number)) {
                Some(ran) => ran.is_of(report).then_some(ran.incarnation)?,
                None => {
                    let ran = state.ran(&name, TopologyVersion::new(report.topology_version), &slot)?.get();
                    let latest = known.and_then(|known| known.latest.get(&slot.number));
                    // What has ended has ended once.
                    latest.is_none_or(|latest| *latest <= ran).then_some(ran)?
                }
            };
            (report.incarnation > before).then_some((slot, name))
        };
        reports.iter().filter_map(renewed).collect()
    }

    /// The lives that slots of a worker run, and that aren't on record: to be asked before they are [taken](Self::take).
    pub(crate) fn begun(&self, state: &State, worker: &WorkerName, reports: &[v1::SlotReport]) -> Vec<Command> {
        if state.level() < Supported::UPGRADES {
            return Vec::new();
        }
        let known = self.workers.get(worker);
        let mut begun: BTreeMap<(TopologyName, TopologyVersion), BTreeMap<SlotId, SlotIncarnation>> = BTreeMap::new();
        for report in reports.iter().filter(|report| report.state() == v1::SlotState::Running) {
            let Some((slot, name)) = place(worker, report).zip(report.topology.parse().ok()) else { continue };
            let (version, life) =
                (TopologyVersion::new(report.topology_version), SlotIncarnation::new(report.incarnation));
            let said = known.and_then(|known| known.ran.get(&slot.number));
            let is_said = said.is_some_and(|ran| ran.is_of(report) && ran.incarnation == report.incarnation);
            if !is_said && state.slots().get(&slot) == Some(&name) && state.ran(&name, version, &slot) != Some(life) {
                begun.entry((name, version)).or_default().insert(slot, life);
            }
        }
        begun.into_iter().map(|((name, version), lives)| Command::RecordLives { name, version, lives }).collect()
    }

    /// A worker has reported all its slots. Returns the topologies whose slots are to be found elsewhere now, or in another life.
    pub(crate) fn take(&mut self, worker: &WorkerName, reports: &[v1::SlotReport]) -> BTreeSet<TopologyName> {
        let numbered = |it: &v1::SlotReport| Some((u16::try_from(it.number).ok()?, it.clone()));
        let new: BTreeMap<u16, v1::SlotReport> = reports.iter().filter_map(numbered).collect();
        if new.is_empty() && self.workers.get(worker).is_none_or(|known| known.ran.is_empty()) {
            self.forget(worker);
            return BTreeSet::new();
        }
        let known = self.workers.entry(worker.clone()).or_default();
        let has_moved = |number, report| known.reports.get(number).is_none_or(|known| !is_same_process(known, report));
        let moved = new.iter().filter(|(number, report)| has_moved(number, report));
        let moved = moved.filter_map(|(_, report)| report.topology.parse().ok()).collect();
        // A daemon that has lost its memory says nothing of what ran: the next life shows that it is over.
        known.ran.retain(|number, ran| new.get(number).is_none_or(|report| ran.is_the_last_of(report)));
        let running = new.iter().filter(|(_, report)| report.state() == v1::SlotState::Running);
        known.ran.extend(running.map(|(number, report)| (*number, Ran::of(report))));
        let latest = |number| known.latest.get(number).copied().unwrap_or(0);
        known.latest = new.iter().map(|(number, report)| (*number, report.incarnation.max(latest(number)))).collect();
        known.reports = new;
        moved
    }

    /// Whether a slot is known to have been given to a topology, and not to have run it yet.
    pub(crate) fn has_never_run(&self, slot: &SlotId, topology: &TopologyName) -> bool {
        let ran = || self.workers.get(&slot.worker).is_some_and(|known| known.ran.contains_key(&slot.number));
        self.of(slot, topology).is_some() && !ran()
    }

    /// Forgets what has run in slots of a worker that are another topology's now, or none's: what comes there later has lost nothing.
    pub(crate) fn let_go(&mut self, worker: &WorkerName, state: &State) {
        let Some(known) = self.workers.get_mut(worker) else { return };
        known.ran.retain(|number, ran| {
            let slot = SlotId { worker: worker.clone(), number: *number };
            state.slots().get(&slot).is_some_and(|topology| topology.as_str() == ran.topology)
        });
    }

    /// A worker is none any more.
    pub(crate) fn forget(&mut self, worker: &WorkerName) {
        self.workers.remove(worker);
    }

    /// What a slot said last, if it ran this topology.
    pub(crate) fn of(&self, slot: &SlotId, topology: &TopologyName) -> Option<&v1::SlotReport> {
        self.at(slot).filter(|report| report.topology == topology.as_str())
    }

    /// What a slot said last, if it ran this version of the topology.
    pub(crate) fn of_version(&self, slot: &SlotId, topology: &Deployed) -> Option<&v1::SlotReport> {
        let version = topology.current().version.get();
        self.of(slot, topology.name()).filter(|report| report.topology_version == version)
    }

    /// What a slot said last.
    pub(crate) fn at(&self, slot: &SlotId) -> Option<&v1::SlotReport> {
        self.report(&slot.worker, slot.number)
    }

    /// Returns the latest reports of a worker's slots.
    pub(crate) fn on(&self, worker: &WorkerName) -> impl Iterator<Item = (SlotId, &v1::SlotReport)> {
        let reports = self.workers.get(worker).into_iter().flat_map(|slots| &slots.reports);
        reports.map(move |(number, report)| (SlotId { worker: worker.clone(), number: *number }, report))
    }

    fn report(&self, worker: &WorkerName, number: u16) -> Option<&v1::SlotReport> {
        self.workers.get(worker)?.reports.get(&number)
    }

    /// Where a worker's slots answer, and by what certificate they are known.
    pub(crate) fn address(&self, worker: &WorkerName, number: u16) -> Option<(&str, Option<Fingerprint>)> {
        let report = self.report(worker, number).filter(|report| !report.address.is_empty())?;
        Some((&report.address, Fingerprint::read(&report.certificate)))
    }
}

impl Ran {
    fn of(report: &v1::SlotReport) -> Self {
        let (topology, version) = (report.topology.clone(), report.topology_version);
        Self { topology, version, incarnation: report.incarnation }
    }

    /// Whether a report speaks of the same program.
    fn is_of(&self, report: &v1::SlotReport) -> bool {
        self.topology == report.topology && self.version == report.topology_version
    }

    /// Whether no other life has begun since, nor another program come. While a slot waits for its next start it has no life.
    fn is_the_last_of(&self, report: &v1::SlotReport) -> bool {
        self.is_of(report) && report.incarnation <= self.incarnation
    }
}

/// Which slot a report is of.
fn place(worker: &WorkerName, report: &v1::SlotReport) -> Option<SlotId> {
    Some(SlotId { worker: worker.clone(), number: u16::try_from(report.number).ok()? })
}

/// Whether others reach it as before.
fn is_same_process(known: &v1::SlotReport, now: &v1::SlotReport) -> bool {
    known.incarnation == now.incarnation
        && known.address == now.address
        && known.topology == now.topology
        && known.certificate == now.certificate
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, slot};

    fn report(number: u32, topology: &str, incarnation: u64, address: &str) -> v1::SlotReport {
        let (topology, address) = (topology.to_owned(), address.to_owned());
        v1::SlotReport { number, topology, incarnation, address, ..v1::SlotReport::default() }
    }

    #[test]
    fn those_are_told_whose_slots_are_elsewhere_now() {
        let (worker, mut reported) = ("w".parse().unwrap(), SlotReports::default());
        let names = |moved: BTreeSet<TopologyName>| moved.iter().map(ToString::to_string).collect::<Vec<_>>();
        let both = [report(0, "a", 1, ""), report(1, "b", 1, "h:1")];
        assert_eq!(names(reported.take(&worker, &both)), ["a", "b"]);
        assert_eq!(names(reported.take(&worker, &both)), [""; 0]);
        assert_eq!(names(reported.take(&worker, &[report(0, "a", 1, "h:2"), both[1].clone()])), ["a"]);
        assert_eq!(names(reported.take(&worker, &[report(0, "a", 2, "h:2"), both[1].clone()])), ["a"]);
        assert_eq!(reported.address(&worker, 1), Some(("h:1", None)));
        let slot = SlotId { worker: worker.clone(), number: 0 };
        assert!(reported.of(&slot, &"a".parse().unwrap()).is_some());
        assert!(reported.of(&slot, &"b".parse().unwrap()).is_none());
        reported.take(&worker, &[]);
        assert_eq!(reported, SlotReports::default());
    }

    #[test]
    fn a_daemon_that_has_lost_its_memory_hides_no_loss_and_another_topology_of_the_name_has_none() {
        let (mut history, worker, mut reported) = (History::new(1), "w".parse().unwrap(), SlotReports::default());
        history.registers("w", 1, "w:7500");
        history.submits("a", None);
        history.assigns("a", &[slot("w", 0)]);
        let running = |life| [v1::SlotReport { state: v1::SlotState::Running.into(), ..report(0, "a", life, "") }];
        reported.take(&worker, &running(1));
        reported.take(&worker, &[]);
        reported.let_go(&worker, &history.state);
        assert_eq!(reported.renewed(&history.state, &worker, &running(2)).len(), 1);
        history.assigns("a", &[slot("w", 1)]);
        reported.let_go(&worker, &history.state);
        assert!(reported.renewed(&history.state, &worker, &running(2)).is_empty());
        reported.take(&worker, &[]);
        assert_eq!(reported, SlotReports::default());
    }

    #[test]
    fn only_a_life_that_has_run_has_ended_with_what_it_kept() {
        let (worker, mut reported, cluster) = ("w".parse().unwrap(), SlotReports::default(), History::new(1).state);
        let slot = SlotId { worker, number: 0 };
        let mut says = |state: v1::SlotState, topology, life| {
            let report = [v1::SlotReport { state: state.into(), ..report(0, topology, life, "") }];
            let renewed = reported.renewed(&cluster, &slot.worker, &report).len();
            reported.take(&slot.worker, &report);
            (renewed, reported.has_never_run(&slot, &topology.parse().unwrap()))
        };
        use v1::SlotState::{Running, Starting, Waiting};
        for (state, life) in [(Waiting, 0), (Starting, 1), (Waiting, 0), (Starting, 2)] {
            assert_eq!(says(state, "a", life), (0, true), "it fails before it runs");
        }
        assert_eq!([says(Running, "a", 3), says(Waiting, "a", 0)], [(0, false); 2]);
        assert_eq!([says(Starting, "a", 4), says(Starting, "a", 5)], [(1, true), (0, true)], "one life, one loss");
        assert_eq!([says(Running, "a", 6), says(Running, "a", 7)], [(0, false), (1, false)]);
        assert_eq!(says(Starting, "b", 8), (0, true), "another topology has lost nothing");
    }

    #[test]
    fn a_life_that_has_ended_while_nobody_led_is_known_by_what_is_on_record_and_said_once() {
        let (mut history, worker) = (History::new(1), "w".parse().unwrap());
        history.registers("w", 1, "w:7500");
        history.submits("a", None);
        history.assigns("a", &[slot("w", 0)]);
        let says = |state: v1::SlotState, life| {
            [v1::SlotReport { state: state.into(), topology_version: 1, ..report(0, "a", life, "") }]
        };
        let first = SlotReports::default();
        let recorded = first.begun(&history.state, &worker, &says(v1::SlotState::Running, 5));
        assert_eq!(recorded.len(), 1);
        recorded.into_iter().for_each(|command| history.done(command));
        assert!(first.begun(&history.state, &worker, &says(v1::SlotState::Running, 5)).is_empty(), "it is on record");
        for lives in [[6, 6, 6], [0, 6, 6], [6, 0, 7]] {
            let mut next_leader = SlotReports::default();
            let lost = lives.map(|life| {
                let report = says(v1::SlotState::Starting, life);
                let renewed = next_leader.renewed(&history.state, &worker, &report).len();
                next_leader.take(&worker, &report);
                renewed
            });
            assert_eq!(lost.iter().sum::<usize>(), 1, "{lives:?}");
        }
        let unhurt = SlotReports::default();
        assert!(unhurt.renewed(&history.state, &worker, &says(v1::SlotState::Running, 5)).is_empty(), "it runs on");
    }
}
