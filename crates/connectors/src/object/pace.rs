//! Decides how long a sink without checkpoints waits for more rows, since each of its batches becomes a file.
//!
//! The wait follows the pauses in the input. A fixed one would stall a source that sends more only after an ack, and
//! delay the end of every bounded run.

use std::time::{Duration, Instant};

/// The longest time for which a batch collects rows. Its rows must be acked well before they time out.
pub(super) const MAX_AGE: Duration = Duration::from_secs(10);
/// A batch waits for this multiple of the longest recent pause.
const MARGIN: u32 = 3;

/// The pauses between a sink's writes.
#[derive(Default)]
pub(super) struct Pace {
    /// The end of the last write or commit.
    idle_since: Option<Instant>,
    /// The longest pause before a write of the current batch, and that of earlier batches, which halves with each.
    longest: Duration,
    previous: Duration,
}

impl Pace {
    /// Returns the time since the last write or commit. A pause that is longer than any batch counts as none, because
    /// waiting is then unlikely to gain a row.
    fn pause(&self, now: Instant) -> Duration {
        self.idle_since.map(|since| now - since).filter(|pause| *pause < MAX_AGE).unwrap_or_default()
    }

    pub(super) fn wrote(&mut self, now: Instant) {
        (self.longest, self.idle_since) = (self.longest.max(self.pause(now)), Some(now));
    }

    pub(super) fn committed(&mut self, now: Instant) {
        (self.previous, self.idle_since) = (std::mem::take(&mut self.longest).max(self.previous / 2), Some(now));
    }

    /// Returns the pause that ends the batch which begins `now`.
    pub(super) fn linger(&self, now: Instant) -> Duration {
        self.previous.max(self.pause(now)) * MARGIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_outlasts_the_pauses_of_a_trickle_and_ends_with_them() {
        let (mut pace, start) = (Pace::default(), Instant::now());
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!(pace.linger(at(0)), Duration::ZERO);
        [0, 100, 150].into_iter().for_each(|millis| pace.wrote(at(millis)));
        pace.committed(at(200));
        assert_eq!(pace.linger(at(201)), Duration::from_millis(300));

        // The source now sends as soon as it has an ack.
        for millis in 201..212 {
            pace.wrote(at(millis));
            pace.committed(at(millis));
        }
        assert_eq!([212, 60_000].map(|millis| pace.linger(at(millis))), [Duration::from_millis(3); 2]);
    }
}
