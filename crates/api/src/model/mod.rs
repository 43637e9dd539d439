//! The JSON types that `squall -o json` and the dashboard's API share. Keys may be added, but never changed or removed.

mod cluster;
mod metrics;
mod topology;

pub use cluster::{Concern, Event, Health, Master, Resources, Status, Usage, Worker, WorkerUsage};
pub use metrics::{ComponentIssue, ComponentMetrics, EdgeMetrics, Percentiles, Queue, TaskProblem, TopologyMetrics};
pub use topology::{Executor, Guarantee, Move, Slot, SlotStatus, TopologySummary, Upgrade, Version, Versions};

/// Converts each item of a list to its JSON type.
pub fn all<'a, T: 'a, U: From<&'a T>>(items: impl IntoIterator<Item = &'a T>) -> Vec<U> {
    items.into_iter().map(U::from).collect()
}
