//! The metrics of a task's stored state. They are reported as ordinary gauges and counters of the component.

use squall_state::StateStats;
use squall_types::TaskId;

use super::{Counter, Gauge, UserMetrics, UserMetricsExt as _};

/// The gauges and counters of one task's stored state.
pub struct StateMetrics {
    keys: Gauge,
    memory: Gauge,
    disk: Gauge,
    download: Gauge,
    reads: Counter,
    disk_reads: Counter,
    published: StateStats,
}

impl StateMetrics {
    /// Registers the task's metrics.
    pub fn new(metrics: &UserMetrics, task: TaskId) -> Self {
        Self {
            keys: metrics.summed_gauge("state_keys", task),
            memory: metrics.summed_gauge("state_memory_bytes", task),
            disk: metrics.summed_gauge("state_disk_bytes", task),
            download: metrics.summed_gauge("state_download_bytes", task),
            reads: metrics.counter("state_reads"),
            disk_reads: metrics.counter("state_disk_reads"),
            published: StateStats::default(),
        }
    }

    /// Updates the metrics from the store's current statistics.
    pub fn publish(&mut self, stats: StateStats) {
        let before = std::mem::replace(&mut self.published, stats);
        if before != stats {
            self.keys.set(stats.keys as i64);
            self.memory.set(stats.memory_bytes as i64);
            self.disk.set(stats.disk_bytes as i64);
            self.download.set(stats.download_bytes as i64);
            self.reads.add(stats.reads - before.reads);
            self.disk_reads.add(stats.disk_reads - before.disk_reads);
        }
    }
}
