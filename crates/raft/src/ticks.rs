//! Counts Raft ticks without waking for each one.

use std::time::Duration;

use tokio::time::Instant;

/// Raft's unit of time. Heartbeats are sent every 4 ticks, and elections start after 9 to 16.
const TICK: Duration = Duration::from_millis(50);

/// A tick counter. The caller sets how many ticks it will sleep, and asks how many have passed when it wakes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticks {
    /// The time of the last counted tick.
    last: Instant,
    /// The number of ticks in the current sleep.
    sleep_ticks: u32,
}

impl Ticks {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { last: now, sleep_ticks: 1 }
    }

    /// Sets the number of ticks to sleep, and returns the wake-up time.
    pub(crate) fn sleep_for(&mut self, ticks: u64) -> Instant {
        self.sleep_ticks = u32::try_from(ticks).unwrap_or(u32::MAX).max(1);
        self.due()
    }

    /// Returns the wake-up time.
    pub(crate) fn due(&self) -> Instant {
        self.last + TICK * self.sleep_ticks
    }

    /// Returns the number of ticks since the last call.
    ///
    /// A stall counts as no more than the planned sleep, because messages that arrived during it are still unread.
    pub(crate) fn passed(&mut self, now: Instant) -> u32 {
        let passed = u32::try_from(now.duration_since(self.last).as_nanos() / TICK.as_nanos()).unwrap_or(u32::MAX);
        if passed > self.sleep_ticks {
            self.last = now;
            return self.sleep_ticks;
        }
        self.last += TICK * passed;
        passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_tick_is_lost_between_calls() {
        let begun = Instant::now();
        let at = |millis| begun + Duration::from_millis(millis);
        let mut ticks = Ticks::new(begun);
        assert_eq!(ticks.sleep_for(10), at(500));
        assert_eq!([ticks.passed(at(49)), ticks.passed(at(120)), ticks.passed(at(199))], [0, 2, 1]);
        assert_eq!(ticks.sleep_for(2), at(250));
        assert_eq!([ticks.passed(at(251)), ticks.passed(at(260))], [2, 0]);
        assert_eq!(ticks.sleep_for(0), at(300), "a sleep lasts at least one tick");
    }

    #[test]
    fn a_stall_counts_as_at_most_the_planned_sleep() {
        let begun = Instant::now();
        let at = |millis| begun + Duration::from_millis(millis);
        let mut ticks = Ticks::new(begun);
        ticks.sleep_for(10);
        assert_eq!(ticks.passed(at(3_000)), 10);
        assert_eq!(ticks.sleep_for(1), at(3_050));
        assert_eq!(ticks.passed(at(3_050)), 1);
        ticks.sleep_for(1);
        assert_eq!(ticks.passed(at(3_200)), 1, "time advances even if every sleep stalls");
    }
}
