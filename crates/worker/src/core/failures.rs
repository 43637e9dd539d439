//! Counts a slot's consecutive failures and computes its restart backoff.

use std::time::Duration;

use squall_types::Backoff;

/// The restart delays for the second and later failures.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// A process that runs this long resets the failure count.
const STABLE_UPTIME: Duration = Duration::from_secs(60);
/// The number of consecutive failures that is reported as a crash loop.
const CRASH_LOOP_THRESHOLD: u32 = 3;

/// A slot's consecutive failures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    count: u32,
    last: String,
}

impl Failures {
    /// Records the failure of a process that was up for `uptime`, and returns the backoff.
    ///
    /// The first restart is immediate. Later ones back off exponentially, with 25% jitter so that slots do not restart
    /// together.
    pub fn add(&mut self, uptime: Duration, why: String, random: u64) -> Duration {
        if uptime >= STABLE_UPTIME {
            self.count = 0;
        }
        self.count = self.count.saturating_add(1);
        self.last = why;
        let Some(doublings) = self.count.checked_sub(2) else { return Duration::ZERO };
        let backoff = BACKOFF.delay_after(doublings);
        let jitter = u32::try_from(random % 1_000).unwrap_or(0);
        backoff.mul_f64(0.75 + f64::from(jitter) / 2_000.0)
    }

    /// Resets the failures if the current process has been up long enough.
    pub fn reset_if_stable(&mut self, uptime: Duration) {
        if self.count > 0 && uptime >= STABLE_UPTIME {
            *self = Self::default();
        }
    }

    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Describes the failures for a status report. Returns an empty string if there are none.
    pub fn text(&self, wait: Option<Duration>) -> String {
        if self.count == 0 {
            return String::new();
        }
        let name = if self.count >= CRASH_LOOP_THRESHOLD { "crash loop: failed" } else { "failed" };
        let times = if self.count == 1 { "once".to_owned() } else { format!("{} times in a row", self.count) };
        let next = wait.filter(|wait| !wait.is_zero());
        let next = next.map_or_else(String::new, |wait| format!("; next start in {:.1} s", wait.as_secs_f64()));
        format!("{name} {times}, last: {}{next}", self.last)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn failed(times: u32, random: u64) -> (Failures, Duration) {
        let mut failures = Failures::default();
        let mut wait = Duration::ZERO;
        for _ in 0..times {
            wait = failures.add(Duration::ZERO, "exit code 1".to_owned(), random);
        }
        (failures, wait)
    }

    #[test]
    fn first_restart_is_immediate_and_later_ones_back_off() {
        let waits: Vec<_> = (1..=9).map(|times| failed(times, 500).1.as_millis()).collect();
        assert_eq!(waits, [0, 500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
    }

    #[test]
    fn stable_uptime_resets_the_failure_count() {
        let (mut failures, _) = failed(8, 0);
        assert_eq!(failures.add(STABLE_UPTIME, "x".to_owned(), 0), Duration::ZERO);
        assert_eq!(failures.count(), 1);
        failures.reset_if_stable(STABLE_UPTIME - Duration::from_secs(1));
        assert_eq!(failures.count(), 1);
        failures.reset_if_stable(STABLE_UPTIME);
        assert_eq!((failures.count(), failures.text(None)), (0, String::new()));
    }

    #[test]
    fn three_failures_are_reported_as_a_crash_loop() {
        assert_eq!(Failures::default().text(None), "");
        assert_eq!(failed(1, 0).0.text(Some(Duration::ZERO)), "failed once, last: exit code 1");
        let text = failed(3, 0).0.text(Some(Duration::from_millis(1_500)));
        assert_eq!(text, "crash loop: failed 3 times in a row, last: exit code 1; next start in 1.5 s");
    }

    proptest! {
        #[test]
        fn jitter_is_at_most_25_percent(times in 2_u32..200, random: u64) {
            let (middle, jittered) = (failed(times, 500).1, failed(times, random).1);
            prop_assert!(jittered >= middle.mul_f64(0.75) && jittered <= middle.mul_f64(1.25));
        }
    }
}
