//! The clock for commands that the cluster issues itself, where no client request cross-checks the leader's wall clock.
//!
//! It advances from the replicated state's time by a monotonic clock. A leader with a wrong wall clock therefore
//! neither acts early nor moves the state's time. The clock stops while all masters are down.

use parking_lot::Mutex;
use squall_types::cluster::UnixMillis;
use tokio::time::Instant;

/// The replicated state's time, advanced between commands.
#[derive(Debug, Default)]
pub(crate) struct ClusterTime(Mutex<Option<(UnixMillis, Instant)>>);

impl ClusterTime {
    /// Returns the cluster time, given the replicated state's time.
    pub(crate) fn read(&self, state: UnixMillis, now: Instant) -> UnixMillis {
        // After a panic the lock holds an earlier reading, which is still valid.
        let mut known = self.0.lock();
        let passed = known.map(|(time, at)| time.plus(now.saturating_duration_since(at)));
        match passed {
            Some(passed) if passed >= state => passed,
            _ => {
                *known = Some((state, now));
                state
            }
        }
    }

    /// Restarts from the state's time, after that was rewound.
    pub(crate) fn reset(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const START: UnixMillis = UnixMillis::new(1_790_000_000_000);

    #[test]
    fn the_clock_advances_from_the_states_time_and_never_goes_back() {
        let (own, begun) = (ClusterTime::default(), Instant::now());
        let after = |seconds| begun + Duration::from_secs(seconds);
        let at = |seconds| START.plus(Duration::from_secs(seconds));
        assert_eq!(own.read(START, begun), START);
        assert_eq!(own.read(START, after(600)), at(600), "nothing was decided for ten minutes");
        assert_eq!(own.read(at(605), after(601)), at(605), "who asked had a faster clock");
        assert_eq!(own.read(at(605), after(603)), at(607));
        assert_eq!(own.read(START, after(604)), at(608), "an older reading of the state changes nothing");
        own.reset();
        assert_eq!(own.read(START, after(605)), START);
    }
}
