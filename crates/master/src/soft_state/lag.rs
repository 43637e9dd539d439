//! Detects a source whose lag keeps growing.

use std::collections::VecDeque;
use std::time::Duration;

use squall_proto::v1;
use tokio::time::Instant;

/// The lag is judged by its lowest value in each period, so that bursts do not count.
const PERIOD: Duration = Duration::from_secs(15);
/// The lag is growing if each of this many periods has a higher minimum than the one before.
const PERIODS: usize = 4;
/// A lag is ignored if the source can read it within this many seconds.
const NOISE_SECONDS: u64 = 5;

/// The rise of a source's lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Growth {
    pub from: u64,
    pub to: u64,
}

/// The recent lag of a source in one slot.
#[derive(Debug)]
pub(super) struct LagHistory {
    /// The minima of the latest complete periods.
    minima: VecDeque<u64>,
    /// The records read per second in the latest complete period.
    rate: u64,
    /// The start of the current period, the records read before it, and its minimum so far.
    current: (Instant, u64, u64),
    /// The number of acked rows, and the number of rows that were pending when the acked count last rose.
    ///
    /// Pending rows normally pile up between two checkpoints. Only those that remain after a commit show that the
    /// topology is falling behind.
    committed: (u64, u64),
    /// The unread input at the start of the current period. A source measures this only when it is polled, which is
    /// rare under back-pressure. A period therefore lasts until the value has changed.
    unread: u64,
}

impl LagHistory {
    pub(super) fn new(now: Instant) -> Self {
        Self { minima: VecDeque::new(), rate: 0, current: (now, 0, u64::MAX), committed: (0, 0), unread: 0 }
    }

    /// Adds a sample.
    pub(super) fn add(&mut self, now: Instant, stats: &v1::ComponentStats) {
        let Some(unread) = stats.unread() else { return };
        if stats.acked > self.committed.0 || stats.pending < self.committed.1 {
            self.committed = (stats.acked, stats.pending);
        }
        let (began, read_before, minimum) = &mut self.current;
        *minimum = unread.saturating_add(self.committed.1).min(*minimum);
        let elapsed = now.duration_since(*began);
        if elapsed >= PERIOD && (unread == 0 || unread != self.unread) {
            if self.minima.len() == PERIODS {
                self.minima.pop_front();
            }
            self.minima.push_back(*minimum);
            let records = stats.counters.get("records").copied().unwrap_or(stats.emitted);
            self.rate = records.saturating_sub(*read_before) / elapsed.as_secs();
            (self.current, self.unread) = ((now, records, u64::MAX), unread);
        }
    }

    /// Returns the growth if the lag has been rising for at least a minute and still is. `stats` is the latest sample.
    pub(super) fn growth(&self, stats: &v1::ComponentStats) -> Option<Growth> {
        let (from, last) = (*self.minima.front()?, *self.minima.back()?);
        let is_rising = self.minima.len() == PERIODS && self.minima.iter().is_sorted_by(|one, next| one < next);
        let is_significant = last > self.rate.saturating_mul(NOISE_SECONDS);
        (is_rising && is_significant && self.current.2 >= last).then_some(Growth { from, to: stats.lag()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays five minutes of a source that reads 100 records a second, and returns the seconds in which its lag counts
    /// as growing. `sample` gives the unread, acked and pending rows.
    fn growing(sample: fn(u64) -> (u64, u64, u64)) -> Vec<u64> {
        let start = Instant::now();
        let mut history = LagHistory::new(start);
        let is_growing = |second: &u64| {
            let (unread, acked, pending) = sample(*second);
            let (gauges, emitted) = ([("lag".to_owned(), i64::try_from(unread).unwrap())].into(), second * 100);
            let stats = v1::ComponentStats { is_spout: true, gauges, emitted, acked, pending, ..Default::default() };
            history.add(start + Duration::from_secs(*second), &stats);
            history.growth(&stats).is_some()
        };
        (0..300).filter(is_growing).collect()
    }

    #[test]
    fn lag_that_rises_for_a_minute_is_growing_until_it_falls() {
        assert_eq!(growing(|at| (at * 50, at, 0)), Vec::from_iter(60..300));
        assert_eq!(growing(|at| (0, at, at * 50)), Vec::from_iter(60..300), "commits fall behind");
        assert_eq!(growing(|at| (at / 50 * 5_000, at, 0)), Vec::from_iter(200..300), "it is measured rarely");
        assert_eq!(growing(|at| (if at < 100 { at * 50 } else { 0 }, at, 0)), Vec::from_iter(60..100));
    }

    #[test]
    fn lag_that_does_not_rise_steadily_is_not_reported_as_growing() {
        type Sample = fn(u64) -> (u64, u64, u64);
        let cases: [(&str, Sample); 5] = [
            ("a backlog that shrinks", |at| (1_000_000 - at * 100, at, 0)),
            ("a steady backlog", |at| (1_000_000, at, 0)),
            ("bursts", |at| (at % 10 * at * 100, at, 0)),
            ("a drift that is read in a moment", |at| (at, at, 0)),
            ("rare checkpoints", |at| (0, at / 120 * 12_000, at % 120 * 100)),
        ];
        for (case, sample) in cases {
            assert_eq!(growing(sample), [0; 0], "{case}");
        }
    }
}
