//! The delays between attempts to reach a server.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// A delay that doubles up to a maximum. Jitter keeps tasks that have lost a server together from returning together.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    /// The upper bound of the next delay.
    bound: Duration,
}

impl Backoff {
    /// Creates a backoff whose delays start at `first`.
    pub fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, bound: first }
    }

    /// Returns to the first delay, after an attempt that has worked.
    pub fn reset(&mut self) {
        self.bound = self.first;
    }

    /// Returns the next delay.
    pub fn delay(&mut self) -> Duration {
        self.delay_with(RandomState::new().hash_one(()) as u16)
    }

    /// Returns a delay between the bound and half of it.
    fn delay_with(&mut self, random: u16) -> Duration {
        let half = self.bound / 2;
        self.bound = (self.bound * 2).min(self.max);
        half + half * u32::from(random) / u32::from(u16::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_vary_by_half() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(300));
        assert_eq!(
            [u16::MAX, u16::MAX, u16::MAX, 0].map(|it| backoff.delay_with(it).as_millis()),
            [100, 200, 300, 150]
        );
        backoff.reset();
        assert_eq!(backoff.delay_with(0).as_millis(), 50);
    }
}
