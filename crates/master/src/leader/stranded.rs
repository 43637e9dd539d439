//! Finds the slots that must fail over although their processes are alive.
//!
//! A slot reaches the masters' store only through its daemon, so a topology with checkpoints can neither commit nor
//! recover on a worker that is cut off. Its state is in the store, which also fences the old process, so moving it
//! loses nothing.

use std::collections::{BTreeMap, BTreeSet};

use squall_control::plan::WorkerStatus;
use squall_control::{Admin, Deployed, State};
use squall_types::cluster::WorkerName;

use crate::soft_state::WorkerView;

/// Marks the slots of topologies with checkpoints as lost on workers that are cut off, if other workers have room.
pub(super) fn mark_lost(state: &State, seen: &mut BTreeMap<WorkerName, WorkerView>) {
    let cut_off = seen.iter().filter(|(_, it)| it.standing == WorkerStatus::CutOff);
    let slots = cut_off.flat_map(|(worker, _)| state.slots_on(worker));
    let stranded = slots.filter(|(slot, name)| {
        state.version_in(slot, name).is_some_and(|it| it.has_checkpoints() && has_room(state, seen, it))
    });
    for slot in stranded.map(|(slot, _)| slot.clone()).collect::<Vec<_>>() {
        seen.entry(slot.worker).and_modify(|worker| _ = worker.lost.insert(slot.number));
    }
}

/// Returns `true` if each component's tags are on an open worker that has a slot for the topology.
fn has_room(state: &State, seen: &BTreeMap<WorkerName, WorkerView>, topology: &Deployed) -> bool {
    let candidates = state.workers().iter().filter(|(name, worker)| {
        let is_open =
            worker.admin == Admin::Open && seen.get(*name).is_some_and(|it| it.standing == WorkerStatus::Open);
        let has_free_slot = state.slots_on(name).count() < usize::from(worker.registration.slots);
        is_open && (has_free_slot || topology.slots().any(|slot| slot.worker == **name))
    });
    let tags: Vec<BTreeSet<String>> =
        candidates.map(|(_, worker)| worker.registration.tags.iter().map(ToString::to_string).collect()).collect();
    let planned = super::planned_as_it_is(topology);
    let needs = |tag: &&String| squall_types::cluster::Platform::from_tag(tag).is_none();
    planned.components.iter().all(|it| tags.iter().any(|has| it.tags.iter().filter(needs).all(|tag| has.contains(tag))))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::{History, slot, worker};

    #[test]
    fn only_slots_with_checkpoints_leave_a_cut_off_worker_and_only_for_an_open_one() {
        use WorkerStatus::{CutOff, Open, Suspect};
        let mut history = History::new(1);
        ["w1", "w2"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("plain", None);
        history.submits_with_checkpoints("exact");
        history.assigns("plain", &[slot("w1", 0)]);
        history.assigns("exact", &[slot("w1", 1)]);
        let lost = |standings: [WorkerStatus; 2]| {
            let view = |standing| WorkerView {
                standing,
                silent: Duration::ZERO,
                lost: [].into(),
                kept: [].into(),
                leaving: false,
            };
            let mut seen: BTreeMap<_, _> = ["w1", "w2"].map(worker).into_iter().zip(standings.map(view)).collect();
            mark_lost(&history.state, &mut seen);
            Vec::from_iter(seen[&worker("w1")].lost.clone())
        };
        assert_eq!(lost([CutOff, Open]), [1]);
        assert!(lost([Suspect, Open]).is_empty() && lost([CutOff, CutOff]).is_empty());
    }
}
