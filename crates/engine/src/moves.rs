//! Computes the executors that each slot must start and release when the placement changes.
//!
//! An executor stays if its slot and tasks are unchanged. If an edge changes between local and remote, the lanes at
//! both ends are rebuilt, so their executors are released and started again in the same slot.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::TaskId;
use squall_types::cluster::{ExecutorId, Placement, SlotId, Step};
use squall_types::topology::Checked;

use crate::plan::local_edges;

/// The executors that leave and enter each slot in a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moves {
    leaving: BTreeMap<SlotId, BTreeSet<ExecutorId>>,
    arriving: BTreeMap<SlotId, BTreeSet<ExecutorId>>,
    local: Vec<bool>,
    local_after: Vec<bool>,
    parted: Vec<bool>,
}

impl Moves {
    /// Computes the moves of a placement's migration. They are empty if there is none.
    pub fn of(topology: &Checked, placement: &Placement) -> Self {
        let Some(step) = placement.step() else { return Self::default() };
        let other = placement.other_side();
        let (before, after) = match step {
            Step::Prepare => (placement, &other),
            Step::Switch => (&other, placement),
        };
        let (was_local, is_local) = (locals(topology, before), locals(topology, after));
        let restarted = rebuilt_components(topology, &was_local, &is_local);
        let is_restarted =
            |executor: &ExecutorId| topology.component_of(executor.first).is_some_and(|it| restarted[it]);
        let missing = |from: &Placement, to: &Placement| {
            let of = |slot: &SlotId| {
                let there = to.slots.get(slot).map(|peer| &peer.executors);
                let executors = from.slots.get(slot).into_iter().flat_map(|peer| &peer.executors);
                let stays = |executor: &ExecutorId| there.is_some_and(|there| there.contains(executor));
                executors.filter(|it| !stays(it) || is_restarted(it)).copied().collect::<BTreeSet<_>>()
            };
            let all = placement.slots.keys().map(|slot| (slot.clone(), of(slot)));
            all.filter(|(_, executors)| !executors.is_empty()).collect()
        };
        Self {
            leaving: missing(before, after),
            arriving: missing(after, before),
            local: was_local.iter().zip(&is_local).map(|(was, is)| *was && *is).collect(),
            parted: (0..is_local.len()).map(|it| restarted[it] && (was_local[it] || is_local[it])).collect(),
            local_after: is_local,
        }
    }

    /// Returns the executors that leave a slot.
    pub fn leaving(&self, slot: &SlotId) -> BTreeSet<ExecutorId> {
        self.leaving.get(slot).cloned().unwrap_or_default()
    }

    /// Returns the executors that enter a slot.
    pub fn arriving(&self, slot: &SlotId) -> BTreeSet<ExecutorId> {
        self.arriving.get(slot).cloned().unwrap_or_default()
    }

    /// Iterates over the tasks that leave each slot.
    pub fn all_leaving(&self) -> impl Iterator<Item = (&SlotId, BTreeSet<TaskId>)> {
        let tasks = |executors: &BTreeSet<ExecutorId>| executors.iter().flat_map(|it| it.tasks()).collect();
        self.leaving.iter().map(move |(slot, executors)| (slot, tasks(executors)))
    }

    /// Returns `true` if any executor leaves a slot.
    pub fn has_departures(&self, slot: &SlotId) -> bool {
        self.leaving.contains_key(slot)
    }

    /// Returns `true` if a task leaves a slot.
    pub fn leaves(&self, slot: &SlotId, task: TaskId) -> bool {
        self.leaving.get(slot).is_some_and(|executors| has(executors, task))
    }

    /// Returns the slot that a task leaves.
    pub fn old_owner(&self, task: TaskId) -> Option<&SlotId> {
        self.leaving.iter().find(|(_, executors)| has(executors, task)).map(|(slot, _)| slot)
    }

    /// Returns the slot that a task moves to.
    pub fn new_owner(&self, task: TaskId) -> Option<&SlotId> {
        self.arriving.iter().find(|(_, executors)| has(executors, task)).map(|(slot, _)| slot)
    }

    /// Returns `true` if any task moves from `from` to `to`.
    pub fn moves_between(&self, from: &SlotId, to: &SlotId) -> bool {
        let tasks = self.leaving.get(from).into_iter().flatten().flat_map(|executor| executor.tasks());
        tasks.into_iter().any(|task| self.new_owner(task) == Some(to))
    }

    /// Returns `true` if a component's input edge is local both before and after the migration.
    pub fn stays_local(&self, component: usize) -> bool {
        self.local.get(component).copied().unwrap_or(false)
    }

    /// Returns `true` if a component's input edge is local after the migration.
    pub fn is_local_after(&self, component: usize) -> bool {
        self.local_after.get(component).copied().unwrap_or(false)
    }

    /// Returns, for each component, whether the lanes at both ends of one of its input edges are rebuilt. On such an
    /// edge, old lanes send only to old lanes, and new lanes only to new ones. Empty if there is no migration.
    pub fn parted(&self) -> &[bool] {
        &self.parted
    }

    /// Returns `true` if nothing moves.
    pub fn is_empty(&self) -> bool {
        self.leaving.is_empty() && self.arriving.is_empty()
    }
}

/// Returns `true` if one of these executors runs the task.
fn has(executors: &BTreeSet<ExecutorId>, task: TaskId) -> bool {
    executors.iter().any(|executor| executor.first <= task && task <= executor.last)
}

/// Returns, for each component, whether its input edge is local under the placement's parallelism.
pub fn locals(topology: &Checked, placement: &Placement) -> Vec<bool> {
    local_edges(&topology.with_parallelism(&placement.parallelism), Some(placement))
}

/// Returns, for each component, whether its lanes are rebuilt because an edge changes between local and remote.
fn rebuilt_components(topology: &Checked, was: &[bool], is: &[bool]) -> Vec<bool> {
    let mut restarted = vec![false; was.len()];
    let parent = |component: usize| topology.source(component, 0).component;
    for component in (0..was.len()).filter(|it| was[*it] != is[*it]) {
        (restarted[component], restarted[parent(component)]) = (true, true);
    }
    // A lane can hold more than two components, so this repeats until nothing changes.
    loop {
        let before = restarted.clone();
        for component in (0..was.len()).filter(|it| was[*it] || is[*it]) {
            let either = restarted[component] || restarted[parent(component)];
            (restarted[component], restarted[parent(component)]) = (either, either);
        }
        if restarted == before {
            return restarted;
        }
    }
}

#[cfg(test)]
mod tests;
