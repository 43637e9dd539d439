//! A monotonic nanosecond clock that also maps its readings to wall-clock time.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::FutureExt as _;
use squall_types::Timestamp;
use tokio::time::{Duration, Instant};

/// Corrections of the system clock that are smaller than this are ignored, so that jitter between readings has no
/// effect.
const MIN_STEP_MICROS: i64 = 1_000_000;

/// The highest offset of the system clock from the monotonic clock that this process has seen, in microseconds.
static OFFSET: AtomicI64 = AtomicI64::new(i64::MIN);

/// A monotonic clock that can be simulated. On a paused tokio runtime, it advances only when all tasks are idle.
///
/// The wall-clock time of a [`system`](Self::system) clock jumps forward when the system clock does. It never goes
/// back, because watermarks and timers must not.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
    epoch: Timestamp,
    /// The highest offset seen between the system clock and the monotonic clock, and that offset at `start`. `None` if
    /// the clock was created with a fixed epoch.
    follows: Option<(&'static AtomicI64, i64)>,
}

impl Clock {
    /// Creates a clock whose current wall-clock time is `epoch`.
    pub fn starting_at(epoch: Timestamp) -> Self {
        Self { start: Instant::now(), epoch, follows: None }
    }

    /// Creates a clock that starts at the system time.
    pub fn system() -> Self {
        let (now, offset) = read_system();
        Self::following(now, &OFFSET, offset)
    }

    fn following(epoch: Timestamp, highest: &'static AtomicI64, offset: i64) -> Self {
        Self { follows: Some((highest, record(highest, offset))), ..Self::starting_at(epoch) }
    }

    /// Returns the nanoseconds since the clock was created.
    #[inline]
    pub fn now_ns(&self) -> u64 {
        // A process that runs for 584 years may wrap.
        self.start.elapsed().as_nanos() as u64
    }

    /// Returns the current wall-clock time.
    #[inline]
    pub fn now(&self) -> Timestamp {
        self.timestamp(self.now_ns())
    }

    /// Converts a [`now_ns`](Self::now_ns) reading to wall-clock time.
    #[inline]
    pub fn timestamp(&self, ns: u64) -> Timestamp {
        let step = self.follows.map_or(0, |(highest, at_start)| highest.load(Ordering::Relaxed) - at_start);
        Timestamp::from_micros(self.epoch.micros().saturating_add((ns / 1_000) as i64).saturating_add(step))
    }

    /// Converts a [`now_ns`](Self::now_ns) reading to an instant for timers.
    pub fn instant(&self, ns: u64) -> Instant {
        self.start + Duration::from_nanos(ns)
    }
}

/// Returns the system time, and its offset from the monotonic clock.
fn read_system() -> (Timestamp, i64) {
    static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    let micros = |duration: Duration| i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
    let origin = *ORIGIN;
    // Read the system clock first. If the thread is descheduled between the two readings, the offset is then too low,
    // and a lower offset is ignored.
    let now = micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    (Timestamp::from_micros(now), now - micros(origin.elapsed()))
}

/// Records a reading of the offset, and returns the highest so far.
fn record(highest: &AtomicI64, offset: i64) -> i64 {
    let raise = |known: i64| (offset >= known.saturating_add(MIN_STEP_MICROS)).then_some(offset);
    highest.try_update(Ordering::Relaxed, Ordering::Relaxed, raise).map_or_else(|known| known, |_| offset)
}

/// Converts a duration to nanoseconds, saturating.
pub fn nanos(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The methods of [`Clock`] that only the runtime calls.
pub trait ClockExt {
    /// Returns `true` if the wall-clock time can jump forward. Each call of [`Clock::system`] checks for that.
    fn can_jump(&self) -> bool;
}

impl ClockExt for Clock {
    fn can_jump(&self) -> bool {
        self.follows.is_some()
    }
}

/// Advances a paused runtime's clock. It has no effect in real time.
pub fn advance(by: Duration) {
    // The clock advances at the first poll. The rest of the future only yields.
    let _ = tokio::time::advance(by).now_or_never();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_clock_follows_a_correction_forward_but_not_back() {
        const HOUR: i64 = 3_600_000_000;
        static HIGHEST: AtomicI64 = AtomicI64::new(i64::MIN);
        let clock = Clock::following(Timestamp::from_micros(0), &HIGHEST, 7);
        for (offset, expected) in [(5_000, 0), (7 + HOUR, HOUR), (7, HOUR)] {
            record(&HIGHEST, offset);
            assert_eq!((clock.now().micros(), clock.now_ns()), (expected, 0));
        }
    }
}
