//! Exponential backoff between the attempts of an operation.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

/// A delay that doubles with each retry, up to a maximum.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    seed: Option<u64>,
    retries: u32,
}

impl Backoff {
    /// Creates a backoff without jitter, whose delays start at `first`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, seed: None, retries: 0 }
    }

    /// Shortens each delay by up to half, so that clients that lose a server together do not all reconnect at once.
    ///
    /// Each client needs its own `seed`. The same seed gives the same delays, which keeps simulations repeatable.
    #[must_use]
    pub const fn with_jitter(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Returns to the first delay, after a successful attempt.
    pub fn reset(&mut self) {
        self.retries = 0;
    }

    /// Returns the next delay.
    pub fn delay(&mut self) -> Duration {
        let delay = self.delay_after(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Returns the delay that follows `retries` earlier delays, for callers that count their own failures.
    pub fn delay_after(&self, retries: u32) -> Duration {
        let bound = (0..retries.min(64)).fold(self.first, |delay, _| delay.saturating_mul(2)).min(self.max);
        let Some(seed) = self.seed else { return bound };
        let mut hasher = DefaultHasher::new();
        (seed, retries).hash(&mut hasher);
        bound.saturating_sub(bound / 2 / u32::from(u16::MAX) * u32::from(hasher.finish() as u16))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(300));

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut backoff = BACKOFF;
        let delays: Vec<_> = (0..4).map(|_| backoff.delay().as_millis()).collect();
        assert_eq!(delays, [100, 200, 300, 300]);
    }

    #[test]
    fn a_reset_returns_to_the_first_delay() {
        let mut backoff = BACKOFF;
        backoff.delay();
        backoff.delay();
        backoff.reset();
        assert_eq!(backoff.delay().as_millis(), 100);
    }

    #[test]
    fn many_retries_do_not_overflow() {
        assert_eq!(BACKOFF.delay_after(u32::MAX).as_millis(), 300);
        let unbounded = Backoff::new(Duration::from_secs(1), Duration::MAX);
        assert_eq!(unbounded.delay_after(u32::MAX), Duration::MAX);
        assert!(unbounded.with_jitter(1).delay_after(u32::MAX) >= Duration::MAX / 2);
    }

    #[test]
    fn jitter_shortens_a_delay_by_at_most_half() {
        for seed in 0..100 {
            for retries in 0..5 {
                let bound = BACKOFF.delay_after(retries);
                let delay = BACKOFF.with_jitter(seed).delay_after(retries);
                assert!((bound / 2..=bound).contains(&delay), "{delay:?} of {bound:?}");
            }
        }
    }

    #[test]
    fn clients_with_consecutive_seeds_retry_at_different_times() {
        let first_delay = |seed| BACKOFF.with_jitter(seed).delay_after(0).as_millis();
        let delays: BTreeSet<_> = (0..100).map(first_delay).collect();
        assert!(delays.len() > 25, "{delays:?}");
    }

    #[test]
    fn jitter_keeps_varying_at_the_maximum() {
        let mut backoff = BACKOFF.with_jitter(7);
        let delays: BTreeSet<_> = (0..100).map(|_| backoff.delay().as_millis()).collect();
        assert!(delays.len() > 25, "{delays:?}");
    }
}
