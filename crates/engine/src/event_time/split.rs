//! The event time of one split.

use std::time::Duration;

use squall_types::Timestamp;

/// A jump in event time takes effect once this many rows, including the first, have confirmed it.
const CONFIRMATIONS: usize = 3;

/// The newest event time of a split, ignoring rows that are far ahead of their neighbours.
///
/// A row *jumps* if it is more than `max_delay` ahead, so that it would make the rows before it late. A jump counts
/// only once later rows confirm it. Each later row that is on time, and does not jump or jumps less far, cancels one
/// unconfirmed jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitClock {
    high: Timestamp,
    /// The times of the unconfirmed jumps, in ascending order.
    jumps: [Timestamp; CONFIRMATIONS],
    count: usize,
}

impl SplitClock {
    /// Creates a clock from the values of [`high`](Self::high) and [`jumps`](Self::jumps).
    pub fn new(high: Timestamp, jumps: impl IntoIterator<Item = Timestamp>) -> Self {
        let mut clock = Self { high, jumps: [Timestamp::MIN; CONFIRMATIONS], count: 0 };
        jumps.into_iter().take(CONFIRMATIONS - 1).for_each(|at| clock.add_jump(at));
        clock
    }

    /// Returns the newest confirmed time, or [`Timestamp::MIN`].
    #[inline]
    pub fn high(&self) -> Timestamp {
        self.high
    }

    /// Returns the times of the unconfirmed jumps.
    pub fn jumps(&self) -> &[Timestamp] {
        &self.jumps[..self.count]
    }

    /// Returns the newest time, confirmed or not.
    pub fn newest(&self) -> Timestamp {
        self.jumps().last().map_or(self.high, |last| self.high.max(*last))
    }

    /// Records a row's time at once, without waiting for other rows to confirm it.
    #[inline]
    pub fn raise(&mut self, at: Timestamp) {
        self.high = self.high.max(at);
    }

    /// Records the time of a row that is not behind the split's watermark.
    #[inline]
    pub fn observe(&mut self, at: Timestamp, max_delay: Duration) {
        if at <= self.high + max_delay {
            self.raise(at);
            self.count = self.count.saturating_sub(1);
        } else {
            self.jump(at, max_delay);
        }
    }

    fn jump(&mut self, at: Timestamp, max_delay: Duration) {
        // In sparse data every row jumps, so a shorter jump must also be able to cancel an outlier.
        self.count -= usize::from(self.jumps().last().is_some_and(|last| *last > at + max_delay));
        self.add_jump(at);
        while self.count == CONFIRMATIONS || self.count > 0 && self.jumps[0] <= self.high + max_delay {
            self.raise(self.jumps[0]);
            self.jumps.rotate_left(1);
            self.count -= 1;
        }
    }

    fn add_jump(&mut self, at: Timestamp) {
        self.jumps[self.count] = at;
        self.count += 1;
        self.jumps[..self.count].sort_unstable();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DELAY: Duration = Duration::from_micros(5);

    /// Returns the confirmed time after these rows, and the rows that were behind.
    fn read(times: impl IntoIterator<Item = i64>) -> (i64, Vec<i64>) {
        let (mut clock, mut behind) = (SplitClock::new(Timestamp::MIN, []), Vec::new());
        for at in times.into_iter().map(Timestamp::from_micros) {
            if at < clock.high() - DELAY {
                behind.push(at.micros());
            } else {
                clock.observe(at, DELAY);
            }
            clock = SplitClock::new(clock.high(), clock.jumps().to_vec());
        }
        (clock.high().micros(), behind)
    }

    #[test]
    fn a_sparse_stream_advances_two_rows_behind() {
        assert_eq!(read([100, 200, 300, 400, 150]), (200, vec![150]));
    }

    #[test]
    fn stray_times_do_not_add_up_in_a_sparse_stream() {
        assert_eq!(read([100, 9_000, 200, 9_100, 300, 9_200, 400, 500]).1, [0; 0]);
    }

    #[test]
    fn a_jump_in_event_time_takes_effect_despite_older_rows_in_between() {
        assert_eq!(read([1, 2, 3, 100, -50, 101, -50, 102]), (102, vec![-50, -50]));
    }

    proptest! {
        #[test]
        fn two_wrong_times_in_a_row_make_no_other_row_late(
            steps in prop::collection::vec((0..4i64, prop::collection::vec(50..1_000i64, 0..3)), 1..30),
        ) {
            let (mut times, mut now) = (Vec::new(), 0);
            for (step, outliers) in steps {
                times.extend(outliers.iter().map(|ahead| now + ahead));
                for _ in 0..3 {
                    now += step;
                    times.push(now);
                }
            }
            prop_assert_eq!(read(times), (now, vec![]));
        }
    }
}
