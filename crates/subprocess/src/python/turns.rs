//! Divides a slot's processes among the tasks that have rows for them.
//!
//! Rows are rarely spread evenly over a bolt's tasks, so a task may borrow the processes that the others leave idle. Calls
//! take turns in the order of their tickets, which gives a borrowed process back after one request.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use squall::TaskId;

use super::policy::Share;

/// A task that has had no rows for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The use of one slot's processes.
#[derive(Default)]
pub(super) struct Turns {
    /// The time at which each task last had rows.
    used_at: BTreeMap<TaskId, Instant>,
    /// The number of calls that may run at once.
    capacity: usize,
    issued: usize,
    finished: usize,
}

impl Turns {
    /// Records that `task` has rows, and returns the number of processes among which to divide them.
    ///
    /// `tasks` counts the bolt's tasks in the slot. Unless the function `is_slow`, dividing costs more than a process that is
    /// idle for a moment, so the task borrows only if all others are idle.
    pub fn processes(&mut self, task: TaskId, share: Share, tasks: usize, is_slow: bool, now: Instant) -> usize {
        self.used_at.insert(task, now);
        self.capacity = self.capacity.max(share.in_slot(tasks, self.used_at.len()));

        let is_alone = self.used_at.iter().all(|(other, at)| *other == task || now - *at >= IDLE_AFTER);
        if !is_slow && !is_alone {
            return share.own;
        }
        self.capacity.saturating_sub(self.issued - self.finished).clamp(share.own, share.most())
    }

    /// Returns the ticket of a new call, which must be [finished](Self::finish).
    pub fn ticket(&mut self) -> usize {
        self.issued += 1;
        self.issued
    }

    pub fn may_run(&self, ticket: usize) -> bool {
        ticket <= self.finished + self.capacity.max(1)
    }

    pub fn finish(&mut self) {
        self.finished += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_borrows_idle_processes_and_the_others_wait_for_their_turn() {
        let share = Share::spread_over(4);
        let [busy, quiet] = [1, 2].map(TaskId::new);
        let now = Instant::now();
        let mut turns = Turns::default();
        assert_eq!(turns.processes(busy, share, 4, false, now), 4);
        let tickets = [(); 4].map(|()| turns.ticket());
        assert!(tickets.into_iter().all(|ticket| turns.may_run(ticket)));

        assert_eq!(turns.processes(quiet, share, 4, true, now), 1);
        let ticket = turns.ticket();
        assert!(!turns.may_run(ticket));
        for _ in tickets {
            turns.finish();
            assert!(turns.may_run(ticket));
        }

        assert_eq!(turns.processes(busy, share, 4, true, now), 3);
        turns.finish();
        assert_eq!(turns.processes(busy, share, 4, true, now), 4);
        assert_eq!(turns.processes(busy, share, 4, false, now), 1);
        assert_eq!(turns.processes(busy, share, 4, false, now + IDLE_AFTER), 4);
    }
}
