//! Numbers tasks and distributes them among executors.

use std::ops::Range;

use super::Component;
use crate::TaskId;

/// A non-empty range of task ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tasks {
    first: u16,
    last: u16,
}

impl Tasks {
    /// Numbers the tasks of each component of a valid topology, starting at 1.
    pub(super) fn number(components: &[Component]) -> Vec<Self> {
        let mut before = 0;
        components
            .iter()
            .map(|component| {
                let first = before + 1;
                before += component.tasks;
                Self::between(first, before)
            })
            .collect()
    }

    fn between(first: u32, last: u32) -> Self {
        const TOO_MANY: &str = "a valid topology has at most 65,535 tasks";
        Self { first: u16::try_from(first).expect(TOO_MANY), last: u16::try_from(last).expect(TOO_MANY) }
    }

    /// Returns the tasks at `positions`, which must not be empty.
    pub(super) fn slice(self, positions: Range<u32>) -> Self {
        let first = u32::from(self.first);
        Self::between(first + positions.start, first + positions.end - 1)
    }

    /// Returns the lowest task id.
    pub const fn first(self) -> TaskId {
        TaskId::new(self.first)
    }

    /// Returns the highest task id.
    pub const fn last(self) -> TaskId {
        TaskId::new(self.last)
    }

    /// Returns the number of tasks, which is never 0.
    pub const fn count(self) -> u16 {
        self.last - self.first + 1
    }

    /// Returns `true` if the range contains `task`.
    pub fn contains(self, task: TaskId) -> bool {
        (self.first()..=self.last()).contains(&task)
    }

    /// Returns the task at a position.
    pub fn get(self, position: u16) -> Option<TaskId> {
        (position < self.count()).then(|| TaskId::new(self.first + position))
    }

    /// Returns the position of a task.
    pub fn position(self, task: TaskId) -> Option<u16> {
        self.contains(task).then(|| task.get() - self.first)
    }

    /// Iterates over the tasks in ascending order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = TaskId> + Clone {
        (self.first..=self.last).map(TaskId::new)
    }
}

/// Returns the positions of an executor's tasks. Executors get consecutive ranges whose lengths differ by at most one,
/// with the longer ones first. `executor` must be below `executors`.
pub fn executor_task_range(tasks: u32, executors: u32, executor: u32) -> Range<u32> {
    let (share, longer) = (tasks / executors, tasks % executors);
    let start = |executor: u32| executor * share + executor.min(longer);
    start(executor)..start(executor + 1)
}

/// Returns the executor to which [`executor_task_range`] assigns the task at `position`, which must be below `tasks`.
pub fn executor_of_task(tasks: u32, executors: u32, position: u32) -> u32 {
    let (share, longer) = (tasks / executors, tasks % executors);
    let in_longer = longer * (share + 1);
    if position < in_longer { position / (share + 1) } else { longer + (position - in_longer) / share }
}

/// Returns the key groups of the task at `position`. Tasks get consecutive ranges whose lengths differ by at most one.
/// `tasks` must not be 0.
pub fn key_groups_of_task(groups: u16, tasks: u16, position: u16) -> Range<u16> {
    let start = |position: u32| (position * u32::from(groups) / u32::from(tasks)) as u16;
    start(u32::from(position))..start(u32::from(position) + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_first_executors_get_the_extra_tasks() {
        let dealt: Vec<_> = (0..3).map(|executor| executor_task_range(8, 3, executor)).collect();
        assert_eq!(dealt, [0..3, 3..6, 6..8]);
    }

    #[test]
    fn equal_counts_give_each_executor_one_task() {
        assert!((0..65_535).all(|executor| executor_task_range(65_535, 65_535, executor) == (executor..executor + 1)));
    }

    #[test]
    fn positions_and_task_ids_convert_both_ways() {
        let tasks = Tasks { first: 3, last: 5 };
        assert_eq!(tasks.count(), 3);
        assert_eq!(tasks.iter().map(TaskId::get).collect::<Vec<_>>(), [3, 4, 5]);
        assert_eq!((tasks.get(0), tasks.get(2), tasks.get(3)), (Some(tasks.first()), Some(tasks.last()), None));
        assert_eq!((tasks.position(TaskId::new(4)), tasks.position(TaskId::new(6))), (Some(1), None));
        assert!(!tasks.contains(TaskId::new(2)));
    }

    proptest! {
        #[test]
        fn every_task_is_assigned_and_the_split_is_even(tasks in 1u32..65_536, executors in 1u32..200) {
            let executors = executors.min(tasks);
            let mut next = 0;
            for executor in 0..executors {
                let dealt = executor_task_range(tasks, executors, executor);
                prop_assert_eq!(dealt.start, next);
                prop_assert!(dealt.len() == (tasks / executors) as usize || dealt.len() == tasks.div_ceil(executors) as usize);
                for position in [dealt.start, dealt.end - 1] {
                    prop_assert_eq!(executor_of_task(tasks, executors, position), executor);
                }
                next = dealt.end;
            }
            prop_assert_eq!(next, tasks);
        }
    }
}
