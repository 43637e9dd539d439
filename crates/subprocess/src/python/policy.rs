//! The way in which a bolt calls Python, as far as it depends on settings outside the function's own options.

use serde::{Deserialize, Serialize};
use squall::BoltContext;
use squall_types::topology::Grouping;

/// Adjusts a Python bolt, or a query that calls Python functions. Store it in the bolt's [`SETTING`](Self::SETTING).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CallPolicy {
    /// Whether the bolt's `on_error` also applies to connection errors and timeouts. By default, those hold the row.
    pub has_explicit_on_error: bool,
    /// Whether a held row is rejected after `retry_for`, even if no other row succeeds.
    pub is_test: bool,
    /// The number of processes to keep busy, however few of the bolt's tasks get rows. A bolt with a key ignores it.
    pub processes: Option<u32>,
}

impl CallPolicy {
    /// The key of the component setting.
    pub const SETTING: &'static str = "squall.python";
}

/// One task's share of its bolt's processes.
#[derive(Clone, Copy)]
pub(super) struct Share {
    /// The number of processes that the task can always use.
    pub own: usize,
    /// The number of processes of the whole bolt, or 1 if its tasks do not borrow from each other.
    total: usize,
    tasks: usize,
}

impl Share {
    pub const ONE: Self = Self { own: 1, total: 1, tasks: 1 };

    /// Returns the share of a bolt with a process for each of its tasks.
    #[cfg(test)]
    pub fn spread_over(tasks: usize) -> Self {
        Self { own: 1, total: tasks, tasks }
    }

    pub fn of(context: &BoltContext<'_>, policy: &CallPolicy) -> Self {
        let Some(topology) = context.topology() else { return Self::ONE };
        let Some(index) = topology.index_of(context.component()) else { return Self::ONE };
        let bolt = topology.component(index);

        // The grouping that keeps rows in order sends all rows of a sender to one task, so the other tasks get none.
        let is_pinned = bolt.inputs.iter().all(|input| matches!(input.grouping, Grouping::Custom(_)));
        let senders: usize = bolt.inputs.iter().map(|input| context.tasks_of(input.from.as_str()).len()).sum();
        let fed = if is_pinned { senders.clamp(1, context.tasks()) } else { context.tasks() };

        // A rebalance can raise the parallelism beyond the policy's number.
        let wanted = policy.processes.unwrap_or(1).max(bolt.parallelism) as usize;
        let total = if policy.processes.is_some() { wanted } else { 1 };
        Self { own: (wanted / fed).max(1), total, tasks: context.tasks() }
    }

    /// Returns the most processes that the task can ever use.
    pub fn most(self) -> usize {
        self.own.max(self.total)
    }

    /// Returns the number of processes that may run in a slot with `tasks` of the bolt's tasks, of which `fed` have had rows.
    pub fn in_slot(self, tasks: usize, fed: usize) -> usize {
        (self.total * tasks / self.tasks).min(self.total).max(self.own * fed)
    }
}
