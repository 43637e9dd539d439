//! The measurements that the leader's host supplies. Counters are cumulative, so no burst between samples is missed.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::TaskId;
use squall_types::cluster::{SlotId, TopologyName};

/// The latest sample of each topology.
pub type Samples = BTreeMap<TopologyName, Sample>;

/// The latest counters of a topology's slots.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The slots that have recent metrics.
    pub slots: BTreeMap<SlotId, SlotCounters>,
    /// The checkpoint generation, which changes with each restore.
    pub generation: u64,
    /// A condition that makes the counters misleading, such as a failing sink or a restore.
    pub disturbance: Option<String>,
}

/// The counters of one slot.
#[derive(Clone, Debug, Default)]
pub struct SlotCounters {
    /// The incarnation of the slot's process.
    pub incarnation: u64,
    /// The time of the measurement, on the process's clock.
    pub at: Duration,
    /// The CPU time of the process and its children.
    pub cpu: Duration,
    /// The part of `cpu` that the sources' reader and decoding threads used.
    pub reader_cpu: Duration,
    /// The counters of each component, by its index in the topology.
    pub components: BTreeMap<usize, Counters>,
}

/// The counters of one component in one slot.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Rows received; for a spout, records read.
    pub rows: u64,
    /// Rows received on each input.
    pub inputs: Vec<u64>,
    /// Copies of rows sent to other components.
    pub sent: u64,
    /// Time in the component's code.
    pub busy: Duration,
    /// Time that an average lane waited for downstream queues, or paused for a slow sink.
    pub blocked: Duration,
    /// Time that senders waited for this component.
    pub senders_blocked: Duration,
    /// Whether the component is a sink. Each task of a sink has its own writer, so more executors add no capacity.
    pub is_sink: bool,
    /// A source's unread input.
    pub lag: u64,
    /// For a source whose lag is in bytes, the bytes that have arrived.
    pub arrived_bytes: Option<u64>,
    /// The counters of each task.
    pub tasks: BTreeMap<TaskId, TaskCounters>,
}

/// The counters of one task.
#[derive(Clone, Debug, Default)]
pub struct TaskCounters {
    /// Rows received; for a spout, rows emitted.
    pub rows: u64,
    /// Time in the component's code.
    pub busy: Duration,
    /// The key that most of the task's recent rows have, and its share of them.
    pub top_key: Option<(String, f64)>,
}
