//! Frees the slots of a topology whose input has ended, after saving the results that users can still read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{AssignmentVersion, ExecutorId, SlotId, TopologyName, WorkerName};
use squall_types::topology::{Delivery, Kind};

use super::reports::SlotReports;
use super::{cells, kills};
use crate::{Assign, Assignment, Command, Deployed, State};

/// The time for which slots stay after the end of input, so that their last metrics arrive.
const LINGER: Duration = Duration::from_secs(3);
/// The pause after a topology could not be finished.
const RETRY: Duration = Duration::from_secs(30);

/// Finishes one topology at a time.
#[derive(Debug, Default)]
pub(super) struct Finishing {
    /// The time at which each topology whose input has ended may be finished.
    due: BTreeMap<(TopologyName, AssignmentVersion), Duration>,
    /// The topology that is being finished, as it was when its slots reported the end of input.
    current: Option<Deployed>,
}

impl Finishing {
    /// Considers all topologies that may be finished, and returns the one whose results must be collected now.
    pub fn next<'a>(&mut self, now: Duration, ended: impl Iterator<Item = &'a Deployed>) -> Option<&'a Deployed> {
        let (earlier, mut first_due) = (std::mem::take(&mut self.due), None);
        for topology in ended {
            let key = (topology.name().clone(), topology.parent());
            let at = earlier.get(&key).copied().unwrap_or(now + LINGER);
            first_due = first_due.or((at <= now).then_some(topology));
            self.due.insert(key, at);
        }
        let next = first_due.filter(|_| self.current.is_none())?;
        self.current = Some(next.clone());
        Some(next)
    }

    /// Returns the commands that save the current topology's results and then free its slots.
    pub fn commands(&self, state: &State, results: Vec<(String, Vec<u8>)>) -> Option<Vec<Command>> {
        let topology = self.current.as_ref()?;
        let writes = results.into_iter().filter_map(|(key, value)| cells::write(state, topology, &key, value));
        // If the topology has changed since its slots reported, the replicated state refuses this assignment.
        let empty = Assignment {
            version: topology.parent().next(),
            parent: topology.parent(),
            topology: topology.current().version,
            places: BTreeMap::new(),
            unplaced: BTreeMap::new(),
        };
        let assign = Assign { planned_at: state.revision(), assignments: [(topology.name().clone(), empty)].into() };
        Some(writes.chain([Command::Assign(assign)]).collect())
    }

    /// Ends the attempt to finish the current topology.
    pub fn end(&mut self, now: Duration, succeeded: bool) {
        if let Some(topology) = self.current.take().filter(|_| !succeeded) {
            self.due.insert((topology.name().clone(), topology.parent()), now + RETRY);
        }
    }
}

/// Returns `true` if a topology's input has ended, and stopping its processes loses no state.
pub(super) fn has_ended(
    state: &State,
    reports: &SlotReports,
    connected: &BTreeSet<WorkerName>,
    topology: &Deployed,
) -> bool {
    let Some(assignment) = topology.assignment() else { return false };
    let checked = topology.shape().checked();
    // Without checkpoints, only acks show that the bolts are done, and keyed state exists only in the processes.
    let is_stateless = || {
        checked.topology().delivery == Delivery::AtLeastOnce
            && checked.components().iter().all(|it| it.keeps.is_empty() && it.tick.is_none())
    };
    let is_done = |(executor, slot): (&ExecutorId, &SlotId)| {
        let is_spout = checked.component_of(executor.first).is_some_and(|it| checked.component(it).kind == Kind::Spout);
        let report = reports.of_version(slot, topology).filter(|_| connected.contains(&slot.worker));
        report.is_some_and(|it| it.is_running() && (it.finished || !is_spout))
    };
    !assignment.places.is_empty()
        && assignment.unplaced.is_empty()
        && assignment.places.iter().all(is_done)
        && (topology.has_checkpoints() || is_stateless())
        && !kills::is_killed(topology)
        && state.may_finish(topology)
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::FeatureLevel;

    use super::*;
    use crate::Supported;
    use crate::leader::SlotReport;
    use crate::leader::tests::history::{History, running, slot, topology, worker};

    /// Runs `words` with its spout in slot 0 and its bolt in slot 1.
    fn placed(level: FeatureLevel, submit: fn(&mut History)) -> History {
        let mut history = History::at_level(1, level);
        history.registers("w", 1, "w:7500");
        submit(&mut history);
        history.assigns("words", &[slot("w", 0), slot("w", 1)]);
        history
    }

    const STATELESS: fn(&mut History) = |it| it.submits("words", None);

    #[test]
    fn a_topology_is_finished_only_if_that_loses_no_state() {
        let ends = |level, submit, finished| {
            let (history, mut reports) = (placed(level, submit), SlotReports::default());
            reports.update(&worker("w"), &[SlotReport { finished, ..running(0, "words") }, running(1, "words")]);
            let words = history.state.topology(&topology("words")).unwrap();
            has_ended(&history.state, &reports, &[worker("w")].into(), words)
        };
        assert!(ends(Supported::FINISHED, STATELESS, true));
        assert!(ends(Supported::FINISHED, |it| it.submits_with_checkpoints("words"), true));
        assert!(!ends(Supported::FINISHED, STATELESS, false));
        assert!(!ends(Supported::FINISHED, |it| it.submits_keeping("words", None, &["counts"]), true));
        assert!(!ends(FeatureLevel::new(7), STATELESS, true));
    }

    #[test]
    fn finishing_frees_the_slots_from_level_8_and_survives_a_snapshot() {
        for (level, finishes) in [(Supported::FINISHED, true), (FeatureLevel::new(7), false)] {
            let mut history = placed(level, STATELESS);
            let finishing = Finishing { current: history.state.topology(&topology("words")).cloned(), due: [].into() };
            let commands = finishing.commands(&history.state, Vec::new()).unwrap();
            commands.into_iter().for_each(|command| drop(history.run(command)));
            let state = State::decode(&history.state.encode(), Supported::newest()).unwrap();
            let is_finished = state.topology(&topology("words")).unwrap().is_finished();
            assert_eq!((is_finished, state.slots().is_empty()), (finishes, finishes));
        }
    }
}
