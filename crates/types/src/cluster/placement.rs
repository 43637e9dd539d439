//! The placement of a topology's executors in slots, as sent to each slot.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{AssignmentVersion, ExecutorId, SlotId, SlotIncarnation};
use crate::TaskId;

/// All slots of one topology. Within an assignment version, only addresses and incarnations change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The version of the assignment.
    pub version: AssignmentVersion,
    /// The topology's slots, including the one that receives this placement.
    pub slots: BTreeMap<SlotId, Peer>,
    /// The number of executors of each component. If empty, the topology's own parallelism applies.
    pub parallelism: Vec<u32>,
    /// The migration in progress, if any.
    pub change: Option<Change>,
}

/// A live migration of executors. During it, tuples are routed to the [`executors`](Peer::executors) that each slot
/// lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The current step.
    pub step: Step,
    /// Each slot's executors on the other side of the migration: its future executors before the switch, and its
    /// previous ones after it (see [`step`](Self::step)). All these slots are also in the placement.
    pub others: BTreeMap<SlotId, BTreeSet<ExecutorId>>,
    /// The number of executors of each component on the other side. If empty, the topology's own parallelism applies.
    pub parallelism: Vec<u32>,
}

/// The steps of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Step {
    /// New executors start and connect, but receive no tuples yet. The other side is the future placement.
    Prepare,
    /// Tuples go to the new executors, and the old ones transfer their state. The other side is the previous placement.
    Switch,
}

/// A slot, as seen by the other slots of its topology.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The executors that the slot runs.
    pub executors: BTreeSet<ExecutorId>,
    /// The zone of the slot's worker, or empty if it has none.
    pub zone: String,
    /// The slot's latest known incarnation.
    pub incarnation: Option<SlotIncarnation>,
    /// The host and port at which its process accepts tuples, once known.
    pub address: Option<String>,
}

impl Placement {
    /// Creates a placement with the topology's own parallelism and no migration.
    pub const fn new(version: AssignmentVersion, slots: BTreeMap<SlotId, Peer>) -> Self {
        Self { version, slots, parallelism: Vec::new(), change: None }
    }

    /// Returns the step of the migration in progress.
    pub fn step(&self) -> Option<Step> {
        self.change.as_ref().map(|change| change.step)
    }

    /// Returns the placement on the other side of the migration, or this one if there is no migration.
    #[must_use]
    pub fn other_side(&self) -> Self {
        let Some(change) = &self.change else { return self.clone() };
        let mut other = Self { parallelism: change.parallelism.clone(), change: None, ..self.clone() };
        for (slot, peer) in &mut other.slots {
            peer.executors = change.others.get(slot).cloned().unwrap_or_default();
        }
        other
    }

    /// Iterates over a slot's executors on the other side of the migration.
    pub fn others(&self, slot: &SlotId) -> impl Iterator<Item = &ExecutorId> {
        self.change.iter().filter_map(|change| change.others.get(slot)).flatten()
    }

    /// Returns `true` if `slot` runs each of `tasks` on at least one side of the migration.
    pub fn has(&self, slot: &SlotId, tasks: impl IntoIterator<Item = TaskId>) -> bool {
        let other = |task| self.others(slot).any(|executor| executor.first <= task && task <= executor.last);
        self.slots.get(slot).is_some_and(|peer| tasks.into_iter().all(|task| peer.runs(task) || other(task)))
    }

    /// Returns the slot that runs `task`.
    pub fn slot_of(&self, task: TaskId) -> Option<&SlotId> {
        self.slots.iter().find(|(_, peer)| peer.runs(task)).map(|(slot, _)| slot)
    }

    /// Returns `true` if `slot` runs all of `tasks`.
    pub fn owns(&self, slot: &SlotId, tasks: impl IntoIterator<Item = TaskId>) -> bool {
        self.slots.get(slot).is_some_and(|peer| tasks.into_iter().all(|task| peer.runs(task)))
    }
}

impl Peer {
    /// Returns `true` if the slot runs `task`.
    pub fn runs(&self, task: TaskId) -> bool {
        // Executors are disjoint task ranges, so only the last one that starts at or before the task can contain it.
        let upto = ExecutorId { first: task, last: TaskId::new(TaskId::MAX) };
        self.executors.range(..=upto).next_back().is_some_and(|executor| executor.last >= task)
    }

    /// Iterates over the slot's tasks in ascending order.
    pub fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.executors.iter().flat_map(|executor| executor.tasks())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn executor(first: u16, last: u16) -> ExecutorId {
        ExecutorId { first: TaskId::new(first), last: TaskId::new(last) }
    }

    fn slot(number: u16) -> SlotId {
        SlotId { worker: "w".parse().unwrap(), number }
    }

    #[test]
    fn a_task_is_found_in_the_slot_that_runs_its_executor_and_nowhere_else() {
        let peer =
            |executors: &[ExecutorId]| Peer { executors: executors.iter().copied().collect(), ..Peer::default() };
        let slots = [(slot(0), peer(&[executor(1, 2), executor(6, 6)])), (slot(1), peer(&[executor(4, 5)]))];
        let placement = Placement::new(AssignmentVersion::new(1), slots.into());
        let found: Vec<Option<u16>> =
            (0..=7).map(|task| placement.slot_of(TaskId::new(task)).map(|slot| slot.number)).collect();
        assert_eq!(found, [None, Some(0), Some(0), None, Some(1), Some(1), Some(0), None]);
        assert!(placement.owns(&slot(0), [1, 2, 6].map(TaskId::new)));
        assert!(!placement.owns(&slot(0), [1, 4].map(TaskId::new)));
        assert!(!placement.owns(&slot(2), [1].map(TaskId::new)));
    }

    #[test]
    fn empty_and_unknown_slots_own_no_tasks() {
        let slots = [(slot(0), Peer::default())].into();
        let placement = Placement::new(AssignmentVersion::new(1), slots);
        assert_eq!(placement.slot_of(TaskId::new(1)), None);
        assert!(placement.owns(&slot(0), []), "of nothing, everybody owns all");
        assert!(!placement.owns(&slot(1), []), "but who isn't there");
    }

    #[test]
    fn a_migration_has_two_sides() {
        let peer =
            |executors: &[ExecutorId]| Peer { executors: executors.iter().copied().collect(), ..Peer::default() };
        let slots = [(slot(0), peer(&[executor(1, 2)])), (slot(1), peer(&[]))].into();
        let others = [(slot(0), [executor(1, 1)].into()), (slot(1), [executor(2, 2)].into())].into();
        let change = Change { step: Step::Prepare, others, parallelism: vec![2] };
        let placement = Placement { change: Some(change), ..Placement::new(AssignmentVersion::new(1), slots) };
        let other = placement.other_side();
        assert_eq!(other.slot_of(TaskId::new(2)), Some(&slot(1)));
        assert_eq!((other.slot_of(TaskId::new(1)), &*other.parallelism), (Some(&slot(0)), &[2][..]));
        assert!(placement.has(&slot(1), [TaskId::new(2)]) && !placement.owns(&slot(1), [TaskId::new(2)]));
        assert!(!placement.has(&slot(1), [TaskId::new(1)]));
        assert_eq!(other.other_side(), other);
    }

    #[test]
    fn placements_round_trip_through_json() {
        let peer = Peer {
            executors: [executor(1, 2), executor(6, 6)].into(),
            zone: "east".to_owned(),
            incarnation: Some(SlotIncarnation::new(4)),
            address: Some("10.0.0.1:7001".to_owned()),
        };
        let slots = [(slot(0), peer), (slot(3), Peer::default())].into();
        let change =
            Change { step: Step::Switch, others: [(slot(3), [executor(1, 2)].into())].into(), parallelism: vec![2] };
        let placement = Placement { change: Some(change), ..Placement::new(AssignmentVersion::new(9), slots) };
        let bytes = postcard::to_vec(&placement).unwrap();
        assert_eq!(postcard::from_bytes::<Placement>(&bytes).unwrap(), placement);
    }

    /// Placements are stored and sent in this form, so later releases must be able to read it.
    #[test]
    fn the_format_of_a_migration_is_stable() {
        for (step, number) in [(Step::Prepare, 0), (Step::Switch, 1)] {
            let change =
                Change { step, others: [(slot(3), [executor(1, 2)].into())].into(), parallelism: vec![2, 300] };
            let bytes = postcard::to_vec(&change).unwrap();
            assert_eq!(bytes, [number, 1, 1, b'w', 3, 1, 1, 2, 2, 2, 0xac, 0x02]);
            assert_eq!(postcard::from_bytes::<Change>(&bytes).unwrap(), change);
        }
        assert!(postcard::from_bytes::<Step>(&[2]).is_err());
        let still = Placement::new(AssignmentVersion::new(9), BTreeMap::new());
        assert_eq!(postcard::to_vec(&still).unwrap(), [9, 0, 0, 0]);
    }

    #[test]
    fn without_a_migration_the_other_side_equals_the_placement() {
        let peer = Peer { executors: [executor(1, 2)].into(), ..Peer::default() };
        let still = Placement::new(AssignmentVersion::new(1), [(slot(0), peer)].into());
        assert_eq!((still.step(), still.others(&slot(0)).count()), (None, 0));
        assert_eq!(still.other_side(), still);
    }

    proptest! {
        /// Checks each task. A slot that is not in the placement has no tasks.
        #[test]
        fn a_slot_has_its_tasks_from_both_sides_of_a_migration(
            now in prop::collection::vec(0..3u16, 1..9),
            other in prop::collection::vec(0..3u16, 1..9),
        ) {
            let places = |on: &[u16], number: u16| -> BTreeSet<ExecutorId> {
                (1..).zip(on).filter(|(_, at)| **at == number).map(|(task, _)| executor(task, task)).collect()
            };
            let peer = |number| Peer { executors: places(&now, number), zone: "z".to_owned(), ..Peer::default() };
            let slots = (0..3).map(|number| (slot(number), peer(number))).collect();
            let others = (0..3).map(|number| (slot(number), places(&other, number))).collect();
            let change = Change { step: Step::Switch, others, parallelism: vec![1] };
            let placement = Placement { change: Some(change), ..Placement::new(AssignmentVersion::new(4), slots) };
            let turned = placement.other_side();
            prop_assert_eq!((turned.version, turned.step()), (placement.version, None));
            for task in (0..10).map(TaskId::new) {
                for number in 0..4 {
                    let either = placement.owns(&slot(number), [task]) || turned.owns(&slot(number), [task]);
                    prop_assert_eq!(placement.has(&slot(number), [task]), either);
                    let listed = placement.others(&slot(number)).any(|it| it.tasks().any(|it| it == task));
                    prop_assert_eq!(turned.owns(&slot(number), [task]), listed);
                }
            }
        }

        /// Compares the placement's lookups with a plain list of assignments.
        #[test]
        fn each_task_is_found_where_it_was_put(
            executors in prop::collection::vec((0..3u16, 1..4u16, 0..3u16), 0..12),
        ) {
            let (mut next, mut owners) = (1, Vec::new());
            let mut slots = BTreeMap::<SlotId, Peer>::new();
            for (gap, tasks, owner) in executors {
                let first = next + gap;
                next = first + tasks;
                slots.entry(slot(owner)).or_default().executors.insert(executor(first, next - 1));
                owners.extend((first..next).map(|task| (TaskId::new(task), slot(owner))));
            }
            let placement = Placement::new(AssignmentVersion::new(1), slots);
            for task in (0..=next).map(TaskId::new) {
                let owner = owners.iter().find(|(of, _)| *of == task).map(|(_, owner)| owner);
                prop_assert_eq!(placement.slot_of(task), owner);
                for number in 0..3 {
                    prop_assert_eq!(placement.owns(&slot(number), [task]), owner == Some(&slot(number)));
                }
            }
            let tasks: usize = placement.slots.values().map(|peer| peer.tasks().count()).sum();
            prop_assert_eq!(tasks, owners.len());
        }
    }
}
