//! Identifiers of slots and executors.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::WorkerName;
use crate::TaskId;

/// Identifies a slot: a place on a worker for one process of one topology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotId {
    /// The slot's worker.
    pub worker: WorkerName,
    /// The slot's number on its worker, from 0.
    pub number: u16,
}

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.worker, self.number)
    }
}

/// An executor within its topology: it runs the tasks `first` to `last` of one component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ExecutorId {
    /// The lowest of its tasks.
    pub first: TaskId,
    /// The highest of its tasks.
    pub last: TaskId,
}

impl ExecutorId {
    /// Iterates over the executor's tasks in ascending order.
    pub fn tasks(self) -> impl Iterator<Item = TaskId> {
        (self.first.get()..=self.last.get()).map(TaskId::new)
    }
}

/// Uses Storm's format: `[3 5]`.
impl fmt::Display for ExecutorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} {}]", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_and_executors_have_stable_display_formats() {
        let slot = SlotId { worker: "node-1".parse().unwrap(), number: 2 };
        assert_eq!(slot.to_string(), "node-1/2");
        let executor = ExecutorId { first: TaskId::new(3), last: TaskId::new(5) };
        assert_eq!(executor.to_string(), "[3 5]");
        assert_eq!(executor.tasks().map(TaskId::get).collect::<Vec<_>>(), [3, 4, 5]);
    }
}
