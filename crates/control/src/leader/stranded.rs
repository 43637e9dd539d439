//! Finds the slots that must fail over although their processes are alive.
//!
//! A slot reaches the masters' store only through its daemon, so a topology with checkpoints can neither commit nor
//! recover on an unreachable worker. Its state is in the store, which also fences the old process, so moving it
//! loses nothing.

use std::collections::BTreeSet;

use squall_types::cluster::Platform;

use super::planning::input::planned_topology;
use super::workers::Workers;
use crate::plan::WorkerStatus;
use crate::{Admin, Deployed, State};

/// Marks the slots of topologies with checkpoints as lost on unreachable workers, if other workers have room.
pub(super) fn mark_lost(state: &State, workers: &mut Workers) {
    let unreachable = workers.iter().filter(|(_, it)| it.status == WorkerStatus::Unreachable);
    let slots = unreachable.flat_map(|(worker, _)| state.slots_on(worker));
    let stranded = slots.filter(|(slot, name)| {
        state.version_in(slot, name).is_some_and(|it| it.has_checkpoints() && has_room(state, workers, it))
    });
    for slot in stranded.map(|(slot, _)| slot.clone()).collect::<Vec<_>>() {
        workers.entry(slot.worker).and_modify(|worker| _ = worker.lost.insert(slot.number));
    }
}

/// Returns `true` if, for each component, some worker accepts work, has the component's tags and has a slot for the
/// topology.
pub(super) fn has_room(state: &State, workers: &Workers, topology: &Deployed) -> bool {
    let candidates = state.workers().iter().filter(|(name, worker)| {
        let is_open =
            worker.admin == Admin::Open && workers.get(*name).is_some_and(|it| it.status == WorkerStatus::Open);
        let has_free_slot = state.slots_on(name).count() < usize::from(worker.registration.slots);
        is_open && (has_free_slot || topology.slots().any(|slot| slot.worker == **name))
    });
    let tags: Vec<BTreeSet<String>> =
        candidates.map(|(_, worker)| worker.registration.tags.iter().map(ToString::to_string).collect()).collect();
    let planned = planned_topology(topology);
    let needs = |tag: &&String| Platform::from_tag(tag).is_none();
    planned.components.iter().all(|it| tags.iter().any(|has| it.tags.iter().filter(needs).all(|tag| has.contains(tag))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::tests::history::{History, slot, statuses, worker};

    #[test]
    fn only_slots_with_checkpoints_leave_an_unreachable_worker_and_only_for_an_open_one() {
        use WorkerStatus::{Open, Suspect, Unreachable};
        let mut history = History::new(1);
        ["w1", "w2"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("plain", None);
        history.submits_with_checkpoints("exact");
        history.assigns("plain", &[slot("w1", 0)]);
        history.assigns("exact", &[slot("w1", 1)]);
        let lost = |both: [WorkerStatus; 2]| {
            let mut workers = statuses(&[("w1", both[0]), ("w2", both[1])]);
            mark_lost(&history.state, &mut workers);
            Vec::from_iter(workers[&worker("w1")].lost.clone())
        };
        assert_eq!(lost([Unreachable, Open]), [1]);
        assert!(lost([Suspect, Open]).is_empty() && lost([Unreachable, Unreachable]).is_empty());
    }
}
