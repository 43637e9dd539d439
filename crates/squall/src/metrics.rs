//! Built-in task metrics and user-defined metrics.
//!
//! Counts are exact. Latencies are HDR histograms in nanoseconds with two significant digits. The clock is read once
//! per *run*, an uninterrupted sequence of calls to a component.

pub use squall_component::metrics::{
    ComponentSnapshot, Counter, Errors, Gauge, Histogram, InputSnapshot, LaneSnapshot, Latency, LatencySnapshot,
    NodeMetrics, Snapshot, TaskMetrics, TaskSnapshot, Text, UserMetrics, UserSnapshot,
};
