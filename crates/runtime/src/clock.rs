//! A monotonic nanosecond clock that also maps its readings to wall-clock time.

use squall_types::Timestamp;
use tokio::time::{Duration, Instant};

/// A monotonic clock that can be simulated. On a paused tokio runtime, it advances only when all tasks are idle.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
    epoch: Timestamp,
}

impl Clock {
    /// Creates a clock whose current wall-clock time is `epoch`.
    pub fn starting_at(epoch: Timestamp) -> Self {
        Self { start: Instant::now(), epoch }
    }

    /// Creates a clock that starts at the system time.
    pub fn system() -> Self {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Self::starting_at(Timestamp::from_micros(i64::try_from(since.as_micros()).unwrap_or(i64::MAX)))
    }

    /// Returns the nanoseconds since the clock was created.
    #[inline]
    pub fn now_ns(&self) -> u64 {
        // A process that runs for 584 years may wrap.
        self.start.elapsed().as_nanos() as u64
    }

    /// Returns the current wall-clock time.
    pub fn now(&self) -> Timestamp {
        self.timestamp(self.now_ns())
    }

    /// Converts a [`now_ns`](Self::now_ns) reading to wall-clock time.
    pub fn timestamp(&self, ns: u64) -> Timestamp {
        Timestamp::from_micros(self.epoch.micros().saturating_add((ns / 1_000) as i64))
    }

    /// Converts a [`now_ns`](Self::now_ns) reading to an instant for timers.
    pub fn instant(&self, ns: u64) -> Instant {
        self.start + Duration::from_nanos(ns)
    }
}
