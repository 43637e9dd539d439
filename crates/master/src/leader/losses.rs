//! Finds the components that lose keyed state when a slot's process dies or a state transfer is interrupted.

use std::collections::BTreeSet;

use squall_control::{Audit, Change, Command, Deployed, Line, State};
use squall_types::cluster::{ExecutorId, SlotId, Step, TopologyName, WorkerName};
use squall_types::topology::Keying;

use crate::soft_state::SlotReports;

/// What is put on record of a slot's process that is gone. None: no task there could have kept state by key.
pub(crate) fn of_slot(state: &State, slot: &SlotId, name: &TopologyName, reported: &SlotReports) -> Option<Command> {
    let topology = state.topology(name)?;
    let places = topology.assignment().into_iter().flat_map(|assignment| &assignment.places);
    let here = places.filter(|(_, place)| *place == slot).map(|(executor, _)| *executor);
    let leaving = state.change(name).map(|change| held(change, topology, slot, name, reported)).unwrap_or_default();
    lost(topology, slot, name, here.chain(leaving))
}

/// The same for all that a worker ran.
pub(crate) fn of_worker(state: &State, worker: &WorkerName, reported: &SlotReports) -> Vec<Command> {
    let ran = state.slots_on(worker).filter(|(slot, topology)| !reported.has_never_run(slot, topology));
    ran.filter_map(|(slot, topology)| of_slot(state, slot, topology, reported)).collect()
}

/// What is put on record of slots that are cut off while they hand over.
pub(crate) fn of_change(
    state: &State,
    name: &TopologyName,
    reported: &SlotReports,
    cut_off: impl Fn(&SlotId) -> bool,
) -> Vec<Command> {
    let (Some(topology), Some(change)) = (state.topology(name), state.change(name)) else { return Vec::new() };
    let givers: BTreeSet<&SlotId> = change.other.places.values().filter(|slot| cut_off(slot)).collect();
    let of = |slot| lost(topology, slot, name, held(change, topology, slot, name, reported));
    givers.into_iter().filter_map(of).collect()
}

/// What a slot has yet to hand over, as far as is known: executors that have left it for slots which haven't taken all that comes to them.
fn held(
    change: &Change,
    topology: &Deployed,
    slot: &SlotId,
    name: &TopologyName,
    reported: &SlotReports,
) -> Vec<ExecutorId> {
    let Some(now) = topology.assignment().filter(|_| change.step == Step::Switch) else { return Vec::new() };
    let done = |to: &SlotId| reported.of(to, name).is_some_and(|report| report.done_version >= now.version.get());
    let waits = |executor: &ExecutorId| {
        let shares = |it: &ExecutorId| it.first <= executor.last && executor.first <= it.last;
        now.places.iter().any(|(it, to)| shares(it) && (it, to) != (executor, slot) && !done(to))
    };
    let here = change.other.places.iter().filter(|(_, from)| *from == slot);
    here.map(|(executor, _)| *executor).filter(waits).collect()
}

/// That the components of these executors have lost what they kept by key, if they keep any.
fn lost(
    topology: &Deployed,
    slot: &SlotId,
    name: &TopologyName,
    executors: impl IntoIterator<Item = ExecutorId>,
) -> Option<Command> {
    if topology.has_checkpoints() {
        return None;
    }
    let checked = topology.shape().checked();
    let here = executors.into_iter().filter_map(|executor| checked.component_of(executor.first));
    let keyed = here.filter(|index| !matches!(checked.keying(*index), Keying::No(_)));
    let components: BTreeSet<String> = keyed.map(|index| checked.component(index).id.to_string()).collect();
    if components.is_empty() {
        return None;
    }
    let components = Line::lossy(&components.into_iter().collect::<Vec<_>>().join(", "));
    Some(Command::Audit(Audit::StateLost { topology: name.clone(), slot: slot.clone(), components }))
}

#[cfg(test)]
mod tests {
    use squall_proto::v1;

    use super::*;
    use crate::testing::{History, slot, topology, worker};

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
        starting.take(&worker("w1"), &[v1::SlotReport { topology: "words".to_owned(), ..v1::SlotReport::default() }]);
        assert_eq!(of_worker(&history.state, &worker("w1"), &starting), [], "what never ran has kept nothing");
        assert_eq!(of_slot(&history.state, &slot("w2", 0), &topology("words"), &none), None);
    }

    #[test]
    fn a_slot_that_is_lost_while_it_hands_over_loses_what_nobody_has_taken() {
        let mut history = words();
        let (from, spout, to) = (slot("w1", 0), slot("w2", 0), slot("w3", 0));
        history.moves("words", &[spout, to.clone()]);
        let version = history.state.topology(&topology("words")).unwrap().parent().get();
        let mut reported = SlotReports::default();
        let of_all = |history: &History, reported: &SlotReports| {
            of_change(&history.state, &topology("words"), reported, |slot| *slot == from)
        };
        assert_eq!(of_slot(&history.state, &from, &topology("words"), &reported), Some(count_of(&from)));
        assert_eq!(of_worker(&history.state, &worker("w1"), &reported), [count_of(&from)]);
        assert_eq!(of_all(&history, &reported), [count_of(&from)]);
        let says =
            |done_version| v1::SlotReport { topology: "words".to_owned(), done_version, ..v1::SlotReport::default() };
        reported.take(&worker("w3"), &[says(version - 1)]);
        assert_eq!(of_all(&history, &reported), [count_of(&from)]);
        reported.take(&worker("w3"), &[says(version)]);
        assert_eq!(of_all(&history, &reported), [], "it has been handed everything");
        assert_eq!(of_slot(&history.state, &from, &topology("words"), &reported), None);
        assert_eq!(of_slot(&history.state, &to, &topology("words"), &reported), Some(count_of(&to)), "it is there now");
    }
}
