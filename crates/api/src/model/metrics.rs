//! Rates, latencies and queues.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use squall_proto::v1;
use squall_types::{Mark, Spread};

use super::{Health, all};
use crate::names::watermark;
use crate::rates;

/// Percentiles of the values since the previous report. They are null if there were none.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Percentiles {
    /// The number of values.
    pub count: u64,
    /// The median.
    pub p50: Option<u64>,
    /// The 99th percentile.
    pub p99: Option<u64>,
    /// The 99.9th percentile.
    pub p999: Option<u64>,
    /// The maximum.
    pub max: Option<u64>,
}

impl From<&Spread> for Percentiles {
    fn from(it: &Spread) -> Self {
        Self {
            count: it.count(),
            p50: it.quantile(0.5),
            p99: it.quantile(0.99),
            p999: it.quantile(0.999),
            max: it.quantile(1.0),
        }
    }
}

/// A component's input queues.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Queue {
    /// The number of queued rows.
    pub rows: u64,
    /// The capacity, or 0 if the component is chained and has no queue.
    pub bound: u64,
    /// The average number of blocked senders.
    pub senders_waiting: f64,
}

impl From<&rates::Queue> for Queue {
    fn from(it: &rates::Queue) -> Self {
        Self { rows: it.rows, bound: it.bound, senders_waiting: it.waiting }
    }
}

/// A problem that a task reports.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TaskProblem {
    /// The task.
    pub task: u32,
    /// The task needs an operator. Otherwise it is retrying.
    pub fatal: bool,
    /// The description of the problem.
    pub cause: String,
}

impl From<&v1::TaskProblem> for TaskProblem {
    fn from(it: &v1::TaskProblem) -> Self {
        Self { task: it.task, fatal: it.fatal, cause: it.cause.clone() }
    }
}

/// An issue that a working task has raised, such as dropped rows.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ComponentIssue {
    /// The severity.
    pub health: Health,
    /// The error code.
    pub code: String,
    /// The description of the issue.
    pub cause: String,
    /// A command or action that fixes it.
    pub next_step: String,
}

impl From<&v1::ComponentIssue> for ComponentIssue {
    fn from(it: &v1::ComponentIssue) -> Self {
        let (cause, next_step) = (it.cause.clone(), it.next_step.clone());
        Self { health: it.severity().into(), code: it.code_name(), cause, next_step }
    }
}

/// A component's metrics over all slots.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ComponentMetrics {
    /// The component's name.
    pub component: String,
    /// The component is a spout.
    pub is_spout: bool,
    /// The number of reporting tasks.
    pub tasks: u64,
    /// Rows received.
    pub executed_per_s: f64,
    /// Rows emitted.
    pub emitted_per_s: f64,
    /// Rows acked; for a spout, roots.
    pub acked_per_s: f64,
    /// Rows failed; for a spout, roots that failed, timed out or were lost.
    pub failed_per_s: f64,
    /// The share of time that its tasks spend in its code. Storm calls this capacity.
    pub busy: f64,
    /// The share of time that it is blocked by back-pressure.
    pub blocked: f64,
    /// The component's input queues.
    pub queue: Queue,
    /// Time in `execute` per row.
    pub execute_ns: Percentiles,
    /// Time from a row's delivery to its ack.
    pub process_ns: Percentiles,
    /// Time from a root's emission to its ack.
    pub complete_ns: Percentiles,
    /// The number of pending roots.
    pub pending: u64,
    /// The age of the oldest pending root.
    pub oldest_pending_ms: u64,
    /// Errors and panics since its processes started.
    pub errors: u64,
    /// The latest error, or empty.
    pub last_error: String,
    /// User-defined counters.
    pub counters: BTreeMap<String, u64>,
    /// User-defined gauges.
    pub gauges: BTreeMap<String, i64>,
    /// User-defined text metrics.
    pub texts: BTreeMap<String, String>,
    /// The watermark in RFC 3339, or `end`.
    pub watermark: Option<String>,
    /// The component does not hold back event time.
    pub idle: bool,
    /// A source's unread input plus its pending rows, or the rows of a checkpoint that a sink has yet to commit.
    pub lag: Option<i64>,
    /// A source's unread records or bytes.
    pub unread: Option<i64>,
    /// Records rejected since its processes started.
    pub rejected: u64,
    /// Bad records skipped since its processes started.
    pub skipped: u64,
    /// Late rows since its processes started.
    pub late: u64,
    /// The most severe problem that a task reports.
    pub problem: Option<TaskProblem>,
    /// The issues that its tasks have raised recently, most severe first.
    pub issues: Vec<ComponentIssue>,
}

impl From<&rates::Component> for ComponentMetrics {
    fn from(it: &rates::Component) -> Self {
        let count = |name: &str| it.counters.get(name).copied().unwrap_or(0);
        Self {
            component: it.id.clone(),
            is_spout: it.is_spout,
            tasks: it.tasks,
            executed_per_s: it.executed,
            emitted_per_s: it.emitted,
            acked_per_s: it.acked,
            failed_per_s: it.failed,
            busy: it.busy,
            blocked: it.blocked,
            queue: (&it.queue).into(),
            execute_ns: (&it.execute).into(),
            process_ns: (&it.process).into(),
            complete_ns: (&it.complete).into(),
            pending: it.pending,
            oldest_pending_ms: it.oldest_ms,
            errors: it.errors,
            last_error: it.last_error.clone(),
            counters: it.counters.clone(),
            gauges: it.gauges.clone(),
            texts: it.texts.clone(),
            watermark: it.mark().and_then(Mark::watermark).map(watermark),
            idle: it.mark().is_some_and(Mark::is_idle),
            lag: it.lag(),
            unread: it.unread(),
            rejected: count("rejected"),
            skipped: count("skipped"),
            late: count("late"),
            problem: it.problem.as_ref().map(TaskProblem::from),
            issues: all(&it.issues),
        }
    }
}

/// The metrics of a subscription.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct EdgeMetrics {
    /// The emitting component.
    pub from: String,
    /// The stream.
    pub stream: String,
    /// The receiving component.
    pub to: String,
    /// Rows received.
    pub rows_per_s: f64,
    /// The receiver's queues.
    pub queue: Queue,
}

impl From<&rates::Edge> for EdgeMetrics {
    fn from(it: &rates::Edge) -> Self {
        Self {
            from: it.from.clone(),
            stream: it.stream.clone(),
            to: it.to.clone(),
            rows_per_s: it.rows,
            queue: (&it.queue).into(),
        }
    }
}

/// A topology's metrics.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TopologyMetrics {
    /// The topology's name.
    pub topology: String,
    /// The number of reporting slots.
    pub processes: usize,
    /// The number of times that a slot lost a peer.
    pub slots_lost: u64,
    /// The number of peers and streams that its slots rejected.
    pub refused: u64,
    /// The components, in the order in which rows flow.
    pub components: Vec<ComponentMetrics>,
    /// The subscriptions, by receiver.
    pub edges: Vec<EdgeMetrics>,
}

impl From<&rates::Topology> for TopologyMetrics {
    fn from(it: &rates::Topology) -> Self {
        Self {
            topology: it.name.clone(),
            processes: it.slots,
            slots_lost: it.slots_lost,
            refused: it.refused,
            components: all(&it.components),
            edges: all(&it.edges),
        }
    }
}
