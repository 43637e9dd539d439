//! Point-in-time copies of a slot's metrics.

use squall_types::{ComponentId, StreamId, TaskId};

use super::{Latency, TaskMetrics, UserSnapshot};
use crate::health::ComponentIssue;

/// The metrics of a slot at one point in time.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The time of the snapshot, in nanoseconds on the process clock.
    pub at_ns: u64,
    /// The components, in declaration order.
    pub components: Vec<ComponentSnapshot>,
}

/// The metrics of one component.
#[derive(Clone, Debug)]
pub struct ComponentSnapshot {
    /// The component ID.
    pub id: ComponentId,
    /// Whether the component is a spout.
    pub is_spout: bool,
    /// The totals over all tasks, including tasks that have left the slot.
    pub total: TaskMetrics,
    /// The tasks of the current lanes.
    pub tasks: Vec<TaskSnapshot>,
    /// The current lanes.
    pub lanes: Vec<LaneSnapshot>,
    /// The input streams.
    pub inputs: Vec<InputSnapshot>,
    /// The total time senders were blocked on this component's inboxes, in nanoseconds.
    pub senders_blocked_ns: u64,
    /// The total time this component's lanes were blocked by backpressure, in nanoseconds.
    pub blocked_ns: u64,
    /// The user-defined metrics.
    pub user: UserSnapshot,
}

/// The metrics of one task.
#[derive(Clone, Debug)]
pub struct TaskSnapshot {
    /// The task.
    pub task: TaskId,
    /// The task's metrics.
    pub metrics: TaskMetrics,
}

/// The metrics of one input stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputSnapshot {
    /// The upstream component.
    pub from: ComponentId,
    /// The stream ID.
    pub stream: StreamId,
    /// The number of rows received.
    pub taken: u64,
}

/// The queue metrics of one lane.
#[derive(Clone, Debug)]
pub struct LaneSnapshot {
    /// The component's tasks in the lane.
    pub tasks: Vec<TaskId>,
    /// Whether the component is chained, and therefore has no queue of its own.
    pub chained: bool,
    /// Rows queued or being worked on.
    pub queued_rows: u32,
    /// The queue's capacity in rows.
    pub bound_rows: u32,
    /// The total time senders were blocked on this queue, in nanoseconds.
    pub senders_blocked_ns: u64,
    /// The time this lane was blocked by backpressure, in nanoseconds.
    pub blocked_ns: u64,
}

/// Summary statistics of a latency histogram, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LatencySnapshot {
    /// The number of values.
    pub count: u64,
    /// The mean.
    pub mean: f64,
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p999: u64,
    /// The maximum.
    pub max: u64,
}

impl LatencySnapshot {
    /// Summarizes a histogram.
    pub fn of(latency: &Latency) -> Self {
        let Some(histogram) = latency.histogram() else { return Self::default() };
        Self {
            count: histogram.len(),
            mean: histogram.mean(),
            p50: histogram.value_at_quantile(0.5),
            p99: histogram.value_at_quantile(0.99),
            p999: histogram.value_at_quantile(0.999),
            max: histogram.max(),
        }
    }
}

impl TaskMetrics {
    /// Adds another task's metrics.
    pub fn add(&mut self, other: &Self) {
        self.executed += other.executed;
        self.emitted += other.emitted;
        self.transferred += other.transferred;
        self.acked += other.acked;
        self.failed += other.failed;
        self.timed_out += other.timed_out;
        self.lost += other.lost;
        self.given_up += other.given_up;
        self.pending += other.pending;
        self.oldest_pending_ns = [self.oldest_pending_ns, other.oldest_pending_ns].into_iter().flatten().min();
        self.busy_ns += other.busy_ns;
        self.restarts += other.restarts;
        self.execute.merge(&other.execute);
        self.process.merge(&other.process);
        self.complete.merge(&other.complete);
        self.errors.failures += other.errors.failures;
        self.errors.panics += other.errors.panics;
        self.errors.outside += other.errors.outside;
        if other.errors.last.is_some() {
            self.errors.last.clone_from(&other.errors.last);
            self.errors.backtrace.clone_from(&other.errors.backtrace);
        }
    }
}

impl ComponentSnapshot {
    /// Returns the fraction of time the component's tasks were busy between two snapshots, averaged over the tasks.
    pub fn capacity_since(&self, earlier: &Self, between_ns: u64) -> f64 {
        let busy = self.total.busy_ns.saturating_sub(earlier.total.busy_ns);
        busy as f64 / (between_ns.max(1) as f64 * self.tasks.len().max(1) as f64)
    }
}

impl Snapshot {
    /// Returns a component's metrics, if it exists.
    pub fn component(&self, id: &str) -> Option<&ComponentSnapshot> {
        self.components.iter().find(|component| component.id.as_str() == id)
    }

    /// Returns the [open issues](UserSnapshot::issues) of all components.
    pub fn issues(&self) -> Vec<(&ComponentId, ComponentIssue)> {
        let issues = self.components.iter().flat_map(|it| it.user.issues().into_iter().map(|issue| (&it.id, issue)));
        issues.collect()
    }

    /// Returns the totals over all spouts.
    pub fn spouts(&self) -> TaskMetrics {
        let mut sum = TaskMetrics::default();
        self.components.iter().filter(|component| component.is_spout).for_each(|spout| sum.add(&spout.total));
        sum
    }
}
