//! Decides when a lane may accept watermarks from a migrated task's new location.
//!
//! During a migration, the old and new locations send on separate channels, so a new watermark could overtake the last
//! old rows. A receiving lane is notified once that is impossible: the old location is in this slot and has released
//! the task, has ended its channel to the lane, or has died.
//!
//! Invariant: each lane is notified once per task, on the first of these events.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::TaskId;
use squall_types::cluster::{SlotId, SlotIncarnation};

use crate::handover::Giver;

/// What lanes of a slot are still to be told of one change. Lanes are known by numbers.
#[derive(Clone, Debug, Default)]
pub struct Succession {
    /// The tasks that leave each slot.
    leave: BTreeMap<SlotId, BTreeSet<TaskId>>,
    /// Which life of each slot they leave.
    givers: BTreeMap<SlotId, Giver>,
    /// What each lane that takes their rows has to be told, by the slot that they leave.
    owed: BTreeMap<u16, BTreeMap<SlotId, BTreeSet<TaskId>>>,
    /// Tasks of this slot that have been let go, and tasks that leave a life that is over.
    over: BTreeSet<TaskId>,
    /// What lanes have been told.
    told: BTreeSet<(u16, TaskId)>,
}

impl Succession {
    /// Tasks leave a slot, which lives this life (none: the first that is heard of).
    pub fn leaves(&mut self, slot: &SlotId, life: Option<SlotIncarnation>, tasks: BTreeSet<TaskId>) {
        self.givers.entry(slot.clone()).or_insert_with(|| Giver { slot: slot.clone(), incarnation: life });
        self.leave.entry(slot.clone()).or_default().extend(tasks);
    }

    /// A lane takes rows of some of the tasks. To be said again when more tasks leave.
    pub fn takes(&mut self, lane: u16, of: impl Fn(TaskId) -> bool) {
        let told = &self.told;
        let owed = |task: &TaskId| of(*task) && !told.contains(&(lane, *task));
        let taken = |tasks: &BTreeSet<TaskId>| tasks.iter().copied().filter(owed).collect::<BTreeSet<_>>();
        let owed = self.leave.iter().map(|(slot, tasks)| (slot.clone(), taken(tasks)));
        self.owed.insert(lane, owed.filter(|(_, tasks)| !tasks.is_empty()).collect());
    }

    /// This slot has let a task go: its lanes have all that it sent.
    pub fn released(&mut self, task: TaskId) {
        self.over.insert(task);
    }

    /// What lanes are to be told now. `ended` says whether a slot has told a lane that nothing follows of what leaves it; `life` tells a slot's
    /// latest life that is known, none: the slot is in no placement any more.
    pub fn due(
        &mut self,
        ended: impl Fn(u16, &SlotId) -> bool,
        life: impl Fn(&SlotId) -> Option<Option<SlotIncarnation>>,
    ) -> Vec<(u16, TaskId)> {
        for (slot, giver) in &mut self.givers {
            if giver.is_lost(life(slot)) {
                self.over.extend(&self.leave[slot]);
            }
        }
        let mut due = Vec::new();
        for (lane, owed) in &mut self.owed {
            for (slot, tasks) in owed.iter_mut() {
                let all = ended(*lane, slot);
                due.extend(tasks.extract_if(.., |task| all || self.over.contains(task)).map(|task| (*lane, task)));
            }
            owed.retain(|_, tasks| !tasks.is_empty());
        }
        self.owed.retain(|_, owed| !owed.is_empty());
        self.told.extend(&due);
        due
    }

    /// The change is over: all that lanes have not been told yet.
    pub fn rest(&mut self) -> Vec<(u16, TaskId)> {
        let owed = std::mem::take(&mut self.owed).into_iter();
        owed.flat_map(|(lane, owed)| owed.into_values().flatten().map(move |task| (lane, task))).collect()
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

    /// Tasks 1 and 2 leave slot 1, task 3 leaves slot 2; lanes 7 and 8 take rows of all of them.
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

    fn told(due: &[(u16, TaskId)]) -> Vec<(u16, u16)> {
        due.iter().map(|(lane, task)| (*lane, task.get())).collect()
    }

    #[test]
    fn a_lane_is_told_once_the_old_slot_has_said_so_to_it_and_no_other() {
        let mut succession = succession();
        assert!(succession.due(|_, _| false, as_it_was).is_empty());
        let said = |lane: u16, from: &SlotId| lane == 8 && *from == slot(1);
        assert_eq!(told(&succession.due(said, as_it_was)), [(8, 1), (8, 2)]);
        assert!(succession.due(said, as_it_was).is_empty(), "once");
        assert_eq!(told(&succession.rest()), [(7, 1), (7, 2), (7, 3), (8, 3)]);
        assert!(succession.rest().is_empty());
    }

    #[test]
    fn what_this_slot_has_let_go_is_told_to_all_its_lanes_task_by_task() {
        let mut succession = succession();
        succession.released(TaskId::new(2));
        assert_eq!(told(&succession.due(|_, _| false, as_it_was)), [(7, 2), (8, 2)]);
        succession.takes(9, |task| task.get() < 3);
        assert_eq!(told(&succession.due(|_, _| false, as_it_was)), [(9, 2)], "a lane that is new is told too");
    }

    #[test]
    fn what_comes_to_leave_while_others_do_is_owed_too() {
        let mut succession = succession();
        let said = |_: u16, from: &SlotId| *from == slot(1);
        assert_eq!(told(&succession.due(said, as_it_was)).len(), 4);
        succession.leaves(&slot(1), None, tasks(&[1, 2, 4]));
        [7, 8].into_iter().for_each(|lane| succession.takes(lane, |_| true));
        assert_eq!(told(&succession.due(said, as_it_was)), [(7, 4), (8, 4)]);
        assert_eq!(told(&succession.rest()), [(7, 3), (8, 3)]);
    }

    #[test]
    fn nothing_more_comes_of_a_life_that_is_over() {
        let lives = |one: Option<u64>, two: Option<Option<u64>>| {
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
            succession.due(|_, _| false, lives(Some(4), Some(Some(9)))).is_empty(),
            "the first life that is heard of"
        );
        assert_eq!(
            told(&succession.due(|_, _| false, lives(Some(5), Some(Some(9))))),
            [(7, 1), (7, 2), (8, 1), (8, 2)]
        );
        assert_eq!(told(&succession.due(|_, _| false, lives(Some(5), None))), [(7, 3), (8, 3)], "in no placement");
    }

    proptest! {
        /// Whatever ends in whatever order, a lane is told of a task when the first of it does, and once.
        #[test]
        fn each_lane_is_told_of_each_task_once(steps in prop::collection::vec((0..3u16, 7..9u16, 1..4u16), 0..40)) {
            let (mut succession, mut told) = (succession(), BTreeSet::new());
            let (mut ended, mut gone) = (BTreeSet::new(), BTreeSet::new());
            let leaves = |task: u16| if task == 3 { 2 } else { 1 };
            for (kind, lane, task) in steps {
                match kind {
                    0 => _ = ended.insert((lane, leaves(task))),
                    1 => succession.released(TaskId::new(task)),
                    _ => _ = gone.insert(leaves(task)),
                }
                let life = |of: &SlotId| (!gone.contains(&of.number)).then_some(Some(SlotIncarnation::new(4)));
                for (lane, task) in succession.due(|lane, from| ended.contains(&(lane, from.number)), life) {
                    prop_assert!(told.insert((lane, task.get())));
                }
                let now = |lane, task| ended.contains(&(lane, leaves(task))) || gone.contains(&leaves(task));
                for (lane, task) in (7..9).flat_map(|lane| (1..4).map(move |task| (lane, task))) {
                    prop_assert!(!now(lane, task) || told.contains(&(lane, task)));
                }
            }
            for (lane, task) in succession.rest() {
                prop_assert!(told.insert((lane, task.get())));
            }
            prop_assert_eq!(told.len(), 6);
        }
    }
}
