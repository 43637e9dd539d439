//! Decides when a rebuild's shadow has caught up with the running version.
//!
//! Each round reads the input that has arrived during the one before. The rounds therefore shrink if the shadow is faster
//! than its input, and the length of the last one predicts the pause at the switch.

use std::time::Duration;

use squall_proto::v1;
use squall_types::topology::rebuild::ReplayProgress;

/// A shadow has caught up after a round this short.
const SHORT: Duration = Duration::from_secs(2);
/// Up to this length, rounds that have stopped shrinking count as caught up, because their fixed cost prevails.
const TOLERABLE: Duration = Duration::from_secs(10);

/// The standing of a shadow after a round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Distance {
    #[default]
    Closing,
    CaughtUp,
    /// The input arrives as fast as the shadow reads it.
    Stuck,
}

fn distance(round: Duration, before: Option<Duration>) -> Distance {
    let shrinks = before.is_none_or(|before| round * 10 < before * 9);

    if round <= SHORT || round <= TOLERABLE && !shrinks {
        Distance::CaughtUp
    } else if shrinks {
        Distance::Closing
    } else {
        Distance::Stuck
    }
}

/// The rounds that this process has coordinated.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    count: u32,
    last: Option<Duration>,
    pub distance: Distance,
    /// The progress after the last round.
    finished: ReplayProgress,
}

impl Rounds {
    pub fn record(&mut self, length: Duration, progress: ReplayProgress) {
        self.count += 1;
        self.distance = distance(length, self.last.replace(length));
        self.finished = progress;
    }

    /// `running` is the progress of the current round, if that has a checkpoint.
    pub fn stats(&self, running: Option<ReplayProgress>) -> v1::ShadowStats {
        let latest = running.unwrap_or(self.finished);
        v1::ShadowStats {
            read: latest.read,
            left: latest.left,
            writes: latest.writes,
            deletions: latest.deletions,
            rounds: self.count,
            cannot_catch_up: self.distance == Distance::Stuck,
            problem: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(lengths: &[u64]) -> Distance {
        let mut rounds = Rounds::default();
        for length in lengths {
            rounds.record(Duration::from_secs(*length), ReplayProgress::default());
        }
        rounds.distance
    }

    #[test]
    fn a_shadow_catches_up_once_its_rounds_are_short_or_as_short_as_they_get() {
        assert_eq!(after(&[1]), Distance::CaughtUp);
        assert_eq!(after(&[300, 30]), Distance::Closing);
        assert_eq!(after(&[300, 30, 5]), Distance::Closing);
        assert_eq!(after(&[300, 30, 5, 5]), Distance::CaughtUp);
        assert_eq!(after(&[300, 60, 70]), Distance::Stuck);
        assert_eq!(after(&[300, 60, 70, 20]), Distance::Closing);
    }
}
