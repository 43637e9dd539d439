//! Event-time metrics: each node's watermark, and when each spout task last advanced its own.

use parking_lot::{Mutex, MutexGuard};
use squall_types::{Mark, TaskId};

use crate::health::{ComponentIssue, Report};

/// The event time of one spout task. Times are nanoseconds on the process clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskTime {
    /// The task's watermark or idle mark.
    pub mark: Option<Mark>,
    /// The time at which `mark` last changed.
    pub changed_ns: u64,
    /// The time of the change before that.
    pub previous_ns: u64,
}

#[derive(Debug, Default)]
struct Inner {
    mark: Option<Mark>,
    tasks: Vec<TaskTime>,
}

/// The event time of one component's tasks in one lane. Written once per mark, never per row.
#[derive(Debug, Default)]
pub struct EventTimes(Mutex<Inner>);

impl EventTimes {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Records the mark that the node has received.
    pub fn set(&self, mark: Mark) {
        self.lock().mark = Some(mark);
    }

    /// Returns the last mark that the node received.
    pub fn get(&self) -> Option<Mark> {
        self.lock().mark
    }

    /// Restarts the clocks of a spout's `tasks` tasks, so that a pause does not look like a stall.
    pub fn activate(&self, tasks: usize, now_ns: u64) {
        let fresh = TaskTime { mark: None, changed_ns: now_ns, previous_ns: now_ns };
        let mut inner = self.lock();
        inner.tasks.resize(tasks, fresh);
        inner.tasks.iter_mut().for_each(|task| *task = TaskTime { mark: task.mark, ..fresh });
    }

    /// Records a spout task's watermark or idle mark.
    pub fn advance(&self, task: usize, mark: Mark, now_ns: u64) {
        if let Some(task) = self.lock().tasks.get_mut(task) {
            let mark = match mark {
                Mark::Floor(_) => task.mark,
                Mark::Rewind(to) => task.mark.map(|mark| mark.rewound(to)),
                _ => Some(mark.after(task.mark)),
            };
            if mark != task.mark {
                *task = TaskTime { mark, changed_ns: now_ns, previous_ns: task.changed_ns };
            }
        }
    }

    /// Returns the watermark of each of a spout's tasks, or nothing if they have never been active.
    pub fn tasks(&self) -> Vec<TaskTime> {
        self.lock().tasks.clone()
    }
}

/// A component's event time, load and health in one slot.
#[derive(Clone, Debug, Default)]
pub struct ComponentStatus {
    /// The component's watermark or idle mark.
    pub mark: Option<Mark>,
    /// The event time of each spout task.
    pub task_times: Vec<(TaskId, TaskTime)>,
    /// The load of each task.
    pub task_loads: Vec<super::TaskLoad>,
    /// Whether a task has not finished its first attempt to open.
    pub is_opening: bool,
    /// Whether a row has proved the connection, or `None` if opening proves it.
    pub is_proven: Option<bool>,
    /// The reason to suspect a mistyped name.
    pub doubt: Option<String>,
    /// The most severe current health report.
    pub report: Option<Report>,
    /// The issues that were raised recently.
    pub issues: Vec<ComponentIssue>,
}

#[cfg(test)]
mod tests {
    use squall_types::Timestamp;

    use super::*;

    #[test]
    fn only_a_change_or_an_activation_restarts_a_task_s_clock() {
        let times = EventTimes::default();
        let at = |micros| Mark::Watermark(Timestamp::from_micros(micros));
        times.activate(1, 10);
        for (micros, now_ns) in [(5, 20), (6, 30), (6, 40), (2, 50)] {
            times.advance(0, at(micros), now_ns);
        }
        assert_eq!(times.tasks(), [TaskTime { mark: Some(at(6)), changed_ns: 30, previous_ns: 20 }]);
        times.activate(1, 60);
        assert_eq!(times.tasks(), [TaskTime { mark: Some(at(6)), changed_ns: 60, previous_ns: 60 }]);
    }
}
