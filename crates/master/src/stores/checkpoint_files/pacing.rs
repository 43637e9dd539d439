//! Divides the masters' capacity for small checkpoints among the topologies.
//!
//! A transaction of the Raft log writes about 40 KiB, however few heads it holds. Topologies therefore take their early
//! checkpoints in rounds. The interval that each is told ends just before the next round, and requests that arrive just
//! before a round wait for it. Only the leader's clock is used.

use std::time::Duration;

/// Each writer adds this to the time between rounds, so the cluster takes at most 40 early checkpoints a second.
const EARLY_PER_WRITER: Duration = Duration::from_millis(25);
/// Coordinators take no early checkpoints more often than this.
const MIN_EARLY: Duration = Duration::from_millis(100);
/// The default interval. Longer rounds would have no early checkpoints to gather.
const MAX_ROUND: Duration = Duration::from_secs(1);
/// The longest time for which a request waits for a round.
const MAX_WAIT: Duration = Duration::from_millis(25);
/// The time by which heads follow the files of their round.
const HEADS_AFTER: Duration = Duration::from_millis(15);
/// Each writer adds at least this to all intervals, so the cluster takes at most 1,000 checkpoints a second.
const LEAST_PER_WRITER: Duration = Duration::from_millis(1);
/// Intervals grow until this many files, and as many heads, wait on average, which leaves room for operators' commands.
const WAITING_STEPS: u32 = 100;
const MAX_LEAST_INTERVAL: Duration = Duration::from_secs(30);

/// The load of the masters' store at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacing {
    /// The number of topologies that have written recently.
    pub writers: u32,
    /// The average time that a small file or a head takes to become durable.
    pub step_time: Duration,
    /// The time since a fixed moment.
    pub now: Duration,
}

impl Pacing {
    /// Returns the shortest time between any two periodic checkpoints of a topology.
    pub(crate) fn least_interval(self) -> Duration {
        let per_writer = LEAST_PER_WRITER.max(self.step_time / WAITING_STEPS);
        (per_writer * self.writers).min(MAX_LEAST_INTERVAL)
    }

    /// Returns the time from a checkpoint that has just written its files to the next early one.
    pub(crate) fn early_interval(self) -> Duration {
        let round = self.round();
        if round <= MIN_EARLY || round >= MAX_ROUND {
            return round;
        }

        let least = MIN_EARLY.max(round / 2);
        least + until_multiple(self.now + least + MAX_WAIT / 2, round)
    }

    /// Returns the time for which a small file waits, so that it shares a sync.
    pub(crate) fn file_wait(self) -> Duration {
        self.wait(self.now)
    }

    /// Returns the time for which a head waits, so that it shares a transaction.
    pub(crate) fn head_wait(self) -> Duration {
        self.wait(self.now.saturating_sub(HEADS_AFTER))
    }

    fn round(self) -> Duration {
        EARLY_PER_WRITER * self.writers
    }

    fn wait(self, now: Duration) -> Duration {
        let round = self.round();
        if round <= MIN_EARLY {
            return Duration::ZERO;
        }

        let wait = until_multiple(now, if round < MAX_ROUND { round } else { MAX_WAIT });
        if wait <= MAX_WAIT { wait } else { Duration::ZERO }
    }
}

fn until_multiple(time: Duration, period: Duration) -> Duration {
    let period_ns = period.as_nanos();
    Duration::from_nanos(((period_ns - time.as_nanos() % period_ns) % period_ns) as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn at(writers: u32, now: Duration) -> Pacing {
        Pacing { writers, step_time: Duration::from_millis(5), now }
    }

    #[test]
    fn topologies_that_start_apart_soon_commit_together_at_the_same_rate() {
        for writers in [5, 12, 39] {
            let mut commits = BTreeSet::new();
            for topology in 0..writers {
                let mut arrives = Duration::from_millis(1_000 + 37 * u64::from(topology));
                while arrives < Duration::from_secs(14) {
                    let written = arrives + at(writers, arrives).file_wait() + Duration::from_millis(3);
                    let committed = written + at(writers, written).head_wait();
                    if (4..13).contains(&committed.as_secs()) {
                        commits.insert(committed);
                    }
                    arrives += at(writers, arrives).early_interval();
                }
            }

            let rounds = 9_000 / (25 * writers as usize);
            assert!((rounds..=rounds + 1).contains(&commits.len()), "{writers}: {commits:?}");
        }
    }

    #[test]
    fn a_few_topologies_never_wait() {
        for millis in 0..200 {
            let pacing = at(4, Duration::from_millis(millis));
            assert_eq!(pacing.file_wait() + pacing.head_wait(), Duration::ZERO);
            assert_eq!(pacing.early_interval(), MIN_EARLY);
        }
    }

    #[test]
    fn intervals_stretch_with_the_topologies_and_with_a_slow_log() {
        let least = |writers, step_ms| {
            let pacing = Pacing { writers, step_time: Duration::from_millis(step_ms), now: Duration::ZERO };
            pacing.least_interval().as_millis()
        };

        assert_eq!([least(12, 5), least(5_000, 5), least(1_000, 400), least(5_000, 9_000)], [12, 5_000, 4_000, 30_000]);
    }
}
