//! Decides when a lane may accept watermarks from a migrated task's new location.
//!
//! During a migration, the old and new locations send on separate channels, so a new watermark could overtake the last
//! old rows. A receiving lane is notified once that can no longer happen, which is when any of these occurs: this slot
//! was the old location and has released the task, the old slot has ended its channel to the lane, or the old slot has
//! died.
//!
//! Invariant: each lane is notified once per task, on the first of these events.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::TaskId;
use squall_types::cluster::{SlotId, SlotIncarnation};

use crate::handover::SourceSlot;

/// The notifications that a slot has yet to send to its lanes in one migration. Lanes are identified by number.
#[derive(Clone, Debug, Default)]
pub struct Succession {
    /// The tasks that leave each slot.
    leave: BTreeMap<SlotId, BTreeSet<TaskId>>,
    /// The incarnation of each source slot.
    source_slots: BTreeMap<SlotId, SourceSlot>,
    /// For each receiving lane, the tasks of which it must still be notified, by source slot.
    pending: BTreeMap<u16, BTreeMap<SlotId, BTreeSet<TaskId>>>,
    /// Tasks that this slot has released, and tasks whose source process has died.
    over: BTreeSet<TaskId>,
    /// The notifications already made.
    notified: BTreeSet<(u16, TaskId)>,
}

impl Succession {
    /// Records that tasks leave a slot with this incarnation, or with the first that becomes known if it is `None`.
    pub fn leaves(&mut self, slot: &SlotId, slot_incarnation: Option<SlotIncarnation>, tasks: BTreeSet<TaskId>) {
        self.source_slots
            .entry(slot.clone())
            .or_insert_with(|| SourceSlot { slot: slot.clone(), incarnation: slot_incarnation });
        self.leave.entry(slot.clone()).or_default().extend(tasks);
    }

    /// Records which migrating tasks send to a lane. Call it again when more tasks leave.
    pub fn takes(&mut self, lane: u16, of: impl Fn(TaskId) -> bool) {
        let notified = &self.notified;
        let pending = |task: &TaskId| of(*task) && !notified.contains(&(lane, *task));
        let taken = |tasks: &BTreeSet<TaskId>| tasks.iter().copied().filter(pending).collect::<BTreeSet<_>>();
        let pending = self.leave.iter().map(|(slot, tasks)| (slot.clone(), taken(tasks)));
        self.pending.insert(lane, pending.filter(|(_, tasks)| !tasks.is_empty()).collect());
    }

    /// Records that this slot has released a task, so its lanes have all the task's rows.
    pub fn released(&mut self, task: TaskId) {
        self.over.insert(task);
    }

    /// Returns the notifications that are due. `ended` tells whether a source slot has ended its channel to a lane.
    /// `slot_incarnation` returns a slot's latest known incarnation, or `None` if the slot has left the placement.
    pub fn due(
        &mut self,
        ended: impl Fn(u16, &SlotId) -> bool,
        slot_incarnation: impl Fn(&SlotId) -> Option<Option<SlotIncarnation>>,
    ) -> Vec<(u16, TaskId)> {
        for (slot, source_slot) in &mut self.source_slots {
            if source_slot.is_lost(slot_incarnation(slot)) {
                self.over.extend(&self.leave[slot]);
            }
        }
        let mut due = Vec::new();
        for (lane, pending) in &mut self.pending {
            for (slot, tasks) in pending.iter_mut() {
                let all = ended(*lane, slot);
                due.extend(tasks.extract_if(.., |task| all || self.over.contains(task)).map(|task| (*lane, task)));
            }
            pending.retain(|_, tasks| !tasks.is_empty());
        }
        self.pending.retain(|_, pending| !pending.is_empty());
        self.notified.extend(&due);
        due
    }

    /// Returns all remaining notifications, at the end of the migration.
    pub fn rest(&mut self) -> Vec<(u16, TaskId)> {
        let pending = std::mem::take(&mut self.pending).into_iter();
        pending.flat_map(|(lane, pending)| pending.into_values().flatten().map(move |task| (lane, task))).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slot(number: u16) -> SlotId {
        SlotId { worker: "w".parse().unwrap(), number }
    }

    fn tasks(numbers: &[u16]) -> BTreeSet<TaskId> {
        numbers.iter().copied().map(TaskId::new).collect()
    }

    /// Builds a migration in which tasks 1 and 2 leave slot 1, and task 3 leaves slot 2. Lanes 7 and 8 receive from all
    /// three.
    fn succession() -> Succession {
        let mut succession = Succession::default();
        succession.leaves(&slot(1), Some(SlotIncarnation::new(4)), tasks(&[1, 2]));
        succession.leaves(&slot(2), None, tasks(&[3]));
        [7, 8].into_iter().for_each(|lane| succession.takes(lane, |_| true));
        succession
    }

    fn as_it_was(_: &SlotId) -> Option<Option<SlotIncarnation>> {
        Some(Some(SlotIncarnation::new(4)))
    }

    fn notified(due: &[(u16, TaskId)]) -> Vec<(u16, u16)> {
        due.iter().map(|(lane, task)| (*lane, task.get())).collect()
    }

    #[test]
    fn a_lane_is_notified_only_when_the_old_slot_ends_its_own_channel() {
        let mut succession = succession();
        assert!(succession.due(|_, _| false, as_it_was).is_empty());
        let has_notified = |lane: u16, from: &SlotId| lane == 8 && *from == slot(1);
        assert_eq!(notified(&succession.due(has_notified, as_it_was)), [(8, 1), (8, 2)]);
        assert!(succession.due(has_notified, as_it_was).is_empty(), "once");
        assert_eq!(notified(&succession.rest()), [(7, 1), (7, 2), (7, 3), (8, 3)]);
        assert!(succession.rest().is_empty());
    }

    #[test]
    fn a_local_release_notifies_all_lanes_for_each_task() {
        let mut succession = succession();
        succession.released(TaskId::new(2));
        assert_eq!(notified(&succession.due(|_, _| false, as_it_was)), [(7, 2), (8, 2)]);
        succession.takes(9, |task| task.get() < 3);
        assert_eq!(notified(&succession.due(|_, _| false, as_it_was)), [(9, 2)], "a lane that is new is told too");
    }

    #[test]
    fn tasks_that_start_leaving_later_are_notified_too() {
        let mut succession = succession();
        let has_notified = |_: u16, from: &SlotId| *from == slot(1);
        assert_eq!(notified(&succession.due(has_notified, as_it_was)).len(), 4);
        succession.leaves(&slot(1), None, tasks(&[1, 2, 4]));
        [7, 8].into_iter().for_each(|lane| succession.takes(lane, |_| true));
        assert_eq!(notified(&succession.due(has_notified, as_it_was)), [(7, 4), (8, 4)]);
        assert_eq!(notified(&succession.rest()), [(7, 3), (8, 3)]);
    }

    #[test]
    fn lanes_are_notified_of_all_tasks_of_a_dead_source_slot() {
        let incarnations = |one: Option<u64>, two: Option<Option<u64>>| {
            move |of: &SlotId| {
                if *of == slot(1) {
                    Some(one.map(SlotIncarnation::new))
                } else {
                    two.map(|it| it.map(SlotIncarnation::new))
                }
            }
        };
        let mut succession = succession();
        assert!(
            succession.due(|_, _| false, incarnations(Some(4), Some(Some(9)))).is_empty(),
            "the first life that is heard of"
        );
        assert_eq!(
            notified(&succession.due(|_, _| false, incarnations(Some(5), Some(Some(9))))),
            [(7, 1), (7, 2), (8, 1), (8, 2)]
        );
        assert_eq!(
            notified(&succession.due(|_, _| false, incarnations(Some(5), None))),
            [(7, 3), (8, 3)],
            "in no placement"
        );
    }

    proptest! {
        /// For any order of events, a lane is notified once of each task, at the first event that ends the task's old
        /// route.
        #[test]
        fn each_lane_is_notified_of_each_task_once(steps in prop::collection::vec((0..3u16, 7..9u16, 1..4u16), 0..40)) {
            let (mut succession, mut notified) = (succession(), BTreeSet::new());
            let (mut ended, mut gone) = (BTreeSet::new(), BTreeSet::new());
            let leaves = |task: u16| if task == 3 { 2 } else { 1 };
            for (kind, lane, task) in steps {
                match kind {
                    0 => _ = ended.insert((lane, leaves(task))),
                    1 => succession.released(TaskId::new(task)),
                    _ => _ = gone.insert(leaves(task)),
                }
                let slot_incarnation = |of: &SlotId| (!gone.contains(&of.number)).then_some(Some(SlotIncarnation::new(4)));
                for (lane, task) in succession.due(|lane, from| ended.contains(&(lane, from.number)), slot_incarnation) {
                    prop_assert!(notified.insert((lane, task.get())));
                }
                let now = |lane, task| ended.contains(&(lane, leaves(task))) || gone.contains(&leaves(task));
                for (lane, task) in (7..9).flat_map(|lane| (1..4).map(move |task| (lane, task))) {
                    prop_assert!(!now(lane, task) || notified.contains(&(lane, task)));
                }
            }
            for (lane, task) in succession.rest() {
                prop_assert!(notified.insert((lane, task.get())));
            }
            prop_assert_eq!(notified.len(), 6);
        }
    }
}
