//! Finds the components that lose keyed state when a slot's process dies or a state transfer is interrupted.

use std::collections::BTreeSet;

use squall_types::cluster::{ExecutorId, SlotId, Step, TopologyName, WorkerName};

use super::reports::SlotReports;
use crate::{Audit, Command, Deployed, Line, Migration, State};

/// Returns the command that records the loss of a slot's process, or `None` if the slot held no keyed state.
pub fn of_slot(state: &State, slot: &SlotId, name: &TopologyName, reports: &SlotReports) -> Option<Command> {
    let topology = state.topology(name)?;
    let places = topology.assignment().into_iter().flat_map(|assignment| &assignment.places);
    let assigned = places.filter(|(_, place)| *place == slot).map(|(executor, _)| *executor);
    let leaving = state.migration(name).map_or_default(|it| untransferred(it, topology, slot, reports));
    loss(topology, slot, assigned.chain(leaving))
}

/// Like [`of_slot`], for the topology that holds the slot. Returns `None` if its process has never run.
pub(super) fn of_process(state: &State, slot: &SlotId, reports: &SlotReports) -> Option<Command> {
    let name = state.slots().get(slot).filter(|name| !reports.has_never_run(slot, name))?;

    of_slot(state, slot, name, reports)
}

/// Returns the commands that record the loss of all processes on a worker.
pub(super) fn of_worker(state: &State, worker: &WorkerName, reports: &SlotReports) -> Vec<Command> {
    state.slots_on(worker).filter_map(|(slot, _)| of_process(state, slot, reports)).collect()
}

/// Returns the commands that record lost state when a migration ends before the selected source slots have transferred
/// it.
pub(super) fn of_migration(
    state: &State,
    name: &TopologyName,
    reports: &SlotReports,
    select: impl Fn(&SlotId) -> bool,
) -> Vec<Command> {
    let (Some(topology), Some(migration)) = (state.topology(name), state.migration(name)) else { return Vec::new() };
    let sources: BTreeSet<&SlotId> = migration.other.places.values().filter(|slot| select(slot)).collect();
    let loss = |slot| loss(topology, slot, untransferred(migration, topology, slot, reports));
    sources.into_iter().filter_map(loss).collect()
}

/// Returns the executors that have left `slot` for target slots which have not finished receiving state.
fn untransferred(migration: &Migration, topology: &Deployed, slot: &SlotId, reports: &SlotReports) -> Vec<ExecutorId> {
    let Some(target) = topology.assignment().filter(|_| migration.step == Step::Switch) else { return Vec::new() };
    let is_done = |to: &SlotId| reports.of(to, topology.name()).is_some_and(|it| it.done_version >= target.version);
    let is_pending = |executor: &ExecutorId| {
        let overlaps = |it: &ExecutorId| it.first <= executor.last && executor.first <= it.last;
        target.places.iter().any(|(it, to)| overlaps(it) && (it, to) != (executor, slot) && !is_done(to))
    };
    let leaving = migration.other.places.iter().filter(|(_, from)| *from == slot);
    leaving.map(|(executor, _)| *executor).filter(is_pending).collect()
}

/// Returns the command that records a loss for the keyed components among `executors`, if there are any.
fn loss(topology: &Deployed, slot: &SlotId, executors: impl IntoIterator<Item = ExecutorId>) -> Option<Command> {
    let components = topology.shape().checked().unsaved_components(executors);
    if components.is_empty() {
        return None;
    }
    let components = Line::lossy(&components.into_iter().collect::<Vec<_>>().join(", "));
    Some(Command::Audit(Audit::StateLost { topology: topology.name().clone(), slot: slot.clone(), components }))
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::AssignmentVersion;
    use squall_types::topology::settings::GUARANTEES;

    use super::*;
    use crate::leader::SlotReport;
    use crate::leader::tests::history::{History, slot, topology, worker};

    fn words() -> History {
        let mut history = History::new(1);
        (1..=3).for_each(|number| history.registers(&format!("w{number}"), 1, &format!("w{number}:7500")));
        history.submits("words", None);
        history.assigns("words", &[slot("w1", 0)]);
        history
    }

    fn count_of(at: &SlotId) -> Command {
        Command::Audit(Audit::StateLost {
            topology: topology("words"),
            slot: at.clone(),
            components: Line::lossy("count"),
        })
    }

    #[test]
    fn only_slots_with_keyed_tasks_lose_state() {
        let (history, none) = (words(), SlotReports::default());
        let whole = of_slot(&history.state, &slot("w1", 0), &topology("words"), &none);
        assert_eq!(whole, Some(count_of(&slot("w1", 0))));
        assert_eq!(of_worker(&history.state, &worker("w1"), &none), whole.into_iter().collect::<Vec<_>>());
        assert_eq!(of_worker(&history.state, &worker("w2"), &none), []);
        let mut starting = SlotReports::default();
        starting.update(&worker("w1"), &[SlotReport { topology: "words".to_owned(), ..SlotReport::default() }]);
        assert_eq!(of_worker(&history.state, &worker("w1"), &starting), [], "a process that never ran has no state");
        assert_eq!(of_slot(&history.state, &slot("w2", 0), &topology("words"), &none), None);
    }

    #[test]
    fn a_pipelines_sink_with_a_key_has_no_state_to_lose() {
        let mut history = words();
        history.submits_edited("copy", None, &[], |it| it["config"][GUARANTEES.key()]["count"]["level"] = "any".into());
        history.assigns("copy", &[slot("w2", 0)]);

        assert_eq!(of_slot(&history.state, &slot("w2", 0), &topology("copy"), &SlotReports::default()), None);
    }

    #[test]
    fn a_slot_that_dies_during_a_transfer_loses_the_state_that_has_not_arrived() {
        let mut history = words();
        let (from, spout, to) = (slot("w1", 0), slot("w2", 0), slot("w3", 0));
        history.moves("words", &[spout, to.clone()]);
        let version = history.state.topology(&topology("words")).unwrap().parent().get();
        let mut reported = SlotReports::default();
        let of_all = |history: &History, reported: &SlotReports| {
            of_migration(&history.state, &topology("words"), reported, |slot| *slot == from)
        };
        assert_eq!(of_slot(&history.state, &from, &topology("words"), &reported), Some(count_of(&from)));
        assert_eq!(of_worker(&history.state, &worker("w1"), &reported), [count_of(&from)]);
        assert_eq!(of_all(&history, &reported), [count_of(&from)]);
        let done = |version| SlotReport {
            topology: "words".to_owned(),
            done_version: AssignmentVersion::new(version),
            ..SlotReport::default()
        };
        reported.update(&worker("w3"), &[done(version - 1)]);
        assert_eq!(of_all(&history, &reported), [count_of(&from)]);
        reported.update(&worker("w3"), &[done(version)]);
        assert_eq!(of_all(&history, &reported), [], "the target has received everything");
        assert_eq!(of_slot(&history.state, &from, &topology("words"), &reported), None);
        assert_eq!(
            of_slot(&history.state, &to, &topology("words"), &reported),
            Some(count_of(&to)),
            "the target holds the state now"
        );
    }
}
