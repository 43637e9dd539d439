//! Built-in task metrics and user-defined metrics.
//!
//! Counts are exact. Latencies are HDR histograms in nanoseconds with two significant digits. The clock is read once
//! per *run*, an uninterrupted sequence of calls to a component.

mod event_time;
mod keys;
mod snapshot;
mod state;
mod user;

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use squall_types::Spread;

pub use event_time::{ComponentStatus, EventTimes, TaskTime};
pub use keys::{KeySamples, TaskLoad};
pub use snapshot::{ComponentSnapshot, InputSnapshot, LaneSnapshot, LatencySnapshot, Snapshot, TaskSnapshot};
pub use state::StateMetrics;
pub use user::{Counter, Gauge, Histogram, Text, UserMetrics, UserMetricsExt, UserSnapshot, UserSnapshotExt};

/// A latency histogram that takes no memory before its first value.
#[derive(Clone, Debug, Default)]
pub struct Latency(Option<Box<hdrhistogram::Histogram<u64>>>);

impl Latency {
    /// Significant digits. With three, each of a task's three histograms would take 221 KB.
    const DIGITS: u8 = 2;

    /// Records a latency of `ns` nanoseconds for `count` rows.
    #[inline]
    pub fn record(&mut self, ns: u64, count: u64) {
        let histogram = self.0.get_or_insert_with(|| {
            Box::new(hdrhistogram::Histogram::new(Self::DIGITS).expect("two digits are a legal precision"))
        });
        // The histogram resizes itself, and saturates instead of overflowing.
        let _ = histogram.record_n(ns, count);
    }

    /// Adds the values of another histogram.
    pub fn merge(&mut self, other: &Self) {
        let Some(theirs) = &other.0 else { return };
        match &mut self.0 {
            Some(own) => {
                let _ = own.add(&**theirs);
            }
            none => *none = Some(theirs.clone()),
        }
    }

    /// Returns the values as a bucketed histogram.
    pub fn spread(&self) -> Spread {
        let mut spread = Spread::default();
        for value in self.histogram().into_iter().flat_map(|histogram| histogram.iter_recorded()) {
            spread.add(value.value_iterated_to(), value.count_at_value());
        }
        spread
    }

    /// Returns the HDR histogram, or `None` if no value was recorded.
    pub fn histogram(&self) -> Option<&hdrhistogram::Histogram<u64>> {
        self.0.as_deref()
    }
}

/// A task's error counts and its most recent error.
#[derive(Clone, Debug, Default)]
pub struct Errors {
    /// Calls that returned an error.
    pub failures: u64,
    /// Calls that panicked.
    pub panics: u64,
    /// Failures and panics in tick or watermark calls. These fail no root, so delivery statistics do not show them.
    pub outside: u64,
    /// The message of the most recent error.
    pub last: Option<String>,
    /// The backtrace of the most recent error, if captured.
    pub backtrace: Option<String>,
}

/// The built-in metrics of one task.
#[derive(Clone, Debug, Default)]
pub struct TaskMetrics {
    /// Rows given to `execute`; for a spout, calls of `next`.
    pub executed: u64,
    /// Rows emitted.
    pub emitted: u64,
    /// Copies of rows sent to other tasks.
    pub transferred: u64,
    /// Rows acked; for a spout, roots.
    pub acked: u64,
    /// Rows failed by the component; for a spout, roots failed.
    pub failed: u64,
    /// For a spout: roots that timed out.
    pub timed_out: u64,
    /// For a spout: roots lost with a task.
    pub lost: u64,
    /// For a spout: abandoned roots, which failed, timed out or were lost and will not be replayed.
    pub given_up: u64,
    /// For a spout: roots pending.
    pub pending: u64,
    /// For a spout: the emission time of the oldest pending root, in nanoseconds on the process clock.
    pub oldest_pending_ns: Option<u64>,
    /// Time in `execute`, in nanoseconds.
    pub busy_ns: u64,
    /// Restarts after a panic.
    pub restarts: u64,
    /// Time in `execute` per row.
    pub execute: Latency,
    /// Time from sending a row's batch to acking the row, including queueing.
    pub process: Latency,
    /// For a spout: time from emitting a root to its ack.
    pub complete: Latency,
    /// Error counts and the most recent error.
    pub errors: Errors,
}

/// The metrics of one component's tasks in one lane. The lane updates them once per run; any thread can read them.
#[derive(Debug, Default)]
pub struct NodeMetrics {
    tasks: Mutex<Vec<TaskMetrics>>,
    event_times: EventTimes,
    keys: KeySamples,
    /// Rows received, by input.
    taken: Box<[std::sync::atomic::AtomicU64]>,
    blocked_ns: std::sync::atomic::AtomicU64,
    /// The start time of the current run, or 0.
    running_since_ns: std::sync::atomic::AtomicU64,
    /// The duration of the longest slow run that has not been reported yet.
    held_ns: std::sync::atomic::AtomicU64,
    /// The start time of the oldest in-flight async call, adjusted for time it could not be polled, or 0.
    call_since_ns: std::sync::atomic::AtomicU64,
    /// The start time of the current call on a blocking spout's thread, or 0.
    thread_since_ns: std::sync::atomic::AtomicU64,
}

impl NodeMetrics {
    /// Creates metrics for `tasks` tasks.
    pub fn new(tasks: usize) -> Arc<Self> {
        Arc::new(Self { tasks: Mutex::new(vec![TaskMetrics::default(); tasks]), ..Self::default() })
    }

    /// Creates metrics for `tasks` tasks that receive `inputs` inputs through the lane's inbox.
    pub fn with_inputs(tasks: usize, inputs: usize) -> Arc<Self> {
        let taken = (0..inputs).map(|_| std::sync::atomic::AtomicU64::default()).collect();
        Arc::new(Self { tasks: Mutex::new(vec![TaskMetrics::default(); tasks]), taken, ..Self::default() })
    }

    /// Records rows received on an input.
    #[inline]
    pub fn take_rows(&self, input: u16, rows: u32) {
        if let Some(taken) = self.taken.get(usize::from(input)) {
            taken.fetch_add(rows.into(), std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Returns the rows received per input. Empty if the component has no inbox.
    pub fn taken(&self) -> impl Iterator<Item = u64> {
        self.taken.iter().map(|taken| taken.load(std::sync::atomic::Ordering::Relaxed))
    }

    /// Locks and returns the per-task metrics.
    #[inline]
    pub fn tasks(&self) -> MutexGuard<'_, Vec<TaskMetrics>> {
        // Only additions happen under the lock, so the data is valid after a panic.
        self.tasks.lock()
    }

    /// Adds to the time the lane was blocked by backpressure.
    pub fn add_blocked_ns(&self, ns: u64) {
        self.blocked_ns.fetch_add(ns, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the time the lane was blocked by backpressure, in nanoseconds.
    pub fn blocked_ns(&self) -> u64 {
        self.blocked_ns.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Records the start of a run.
    #[inline]
    pub fn run_begins(&self, now_ns: u64) {
        self.running_since_ns.store(now_ns, std::sync::atomic::Ordering::Relaxed);
    }

    /// Records the end of the current run, and remembers its duration if it was slow.
    #[inline]
    pub fn run_ends(&self, now_ns: u64) {
        /// A run counts as slow after this long, which is about 100 times the duration of a normal run.
        const SLOW_CALL_NS: u64 = 10_000_000;
        let Some(since_ns) = self.running_since() else { return };
        self.running_since_ns.store(0, std::sync::atomic::Ordering::Relaxed);
        let took_ns = now_ns.saturating_sub(since_ns);
        if took_ns >= SLOW_CALL_NS {
            self.held_ns.fetch_max(took_ns, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Returns the duration of the current run or of the longest slow run since the last call, whichever is greater.
    pub fn take_held_ns(&self, now_ns: u64) -> u64 {
        let ended = self.held_ns.swap(0, std::sync::atomic::Ordering::Relaxed);
        ended.max(self.running_since().map_or(0, |since| now_ns.saturating_sub(since)))
    }

    /// Records the start time of a call on a blocking spout's thread. Pass 0 when the call ends.
    pub fn set_thread_since(&self, ns: u64) {
        self.thread_since_ns.store(ns, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the start time of the current call on a blocking spout's thread, in nanoseconds on the process clock.
    pub fn thread_since(&self) -> Option<u64> {
        Some(self.thread_since_ns.load(std::sync::atomic::Ordering::Relaxed)).filter(|ns| *ns != 0)
    }

    /// Records the start time of the oldest in-flight async call. Pass 0 if there is none.
    #[inline]
    pub fn set_call_since(&self, ns: u64) {
        self.call_since_ns.store(ns, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the start time of the oldest in-flight async call, in nanoseconds on the process clock.
    pub fn call_since(&self) -> Option<u64> {
        Some(self.call_since_ns.load(std::sync::atomic::Ordering::Relaxed)).filter(|ns| *ns != 0)
    }

    /// Returns whether user code is running.
    pub fn is_running(&self) -> bool {
        self.thread_since().is_some() || self.running_since().is_some()
    }

    /// Returns the start time of the current run in nanoseconds on the process clock, or `None` between runs.
    #[inline]
    pub fn running_since(&self) -> Option<u64> {
        Some(self.running_since_ns.load(std::sync::atomic::Ordering::Relaxed)).filter(|ns| *ns != 0)
    }
}

/// The methods of [`NodeMetrics`] that only the runtime calls.
pub trait NodeMetricsExt {
    /// Returns the event time of the tasks.
    fn event_times(&self) -> &EventTimes;

    /// Returns the keys of recent rows.
    fn keys(&self) -> &KeySamples;
}

impl NodeMetricsExt for NodeMetrics {
    #[inline]
    fn event_times(&self) -> &EventTimes {
        &self.event_times
    }

    #[inline]
    fn keys(&self) -> &KeySamples {
        &self.keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_call_is_reported_once_whether_or_not_it_has_ended() {
        const MS: u64 = 1_000_000;
        let metrics = NodeMetrics::default();
        for (from, to) in [(100, 160), (200, 220), (300, 301)] {
            metrics.run_begins(from * MS);
            metrics.run_ends(to * MS);
        }
        assert_eq!(metrics.take_held_ns(400 * MS), 60 * MS, "the longest that has ended");
        assert_eq!(metrics.take_held_ns(500 * MS), 0);
        metrics.run_begins(500 * MS);
        assert_eq!(metrics.take_held_ns(570 * MS), 70 * MS, "the one under way");
        metrics.run_ends(580 * MS);
        assert_eq!(metrics.take_held_ns(600 * MS), 80 * MS);
    }
}
