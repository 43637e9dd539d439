//! Limits the rate of a source. The tasks in a slot share one budget, and each slot gets a share of the rate in
//! proportion to its splits.

use std::collections::BTreeSet;

/// One reservation covers the records of this much time, and at least one record.
const STEP_SECONDS: f64 = 0.01;
/// Budget that was not used within this time expires.
const BURST_NS: u64 = 20_000_000;

/// Permission to read records from a given time on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Permit {
    pub records: usize,
    pub from_ns: u64,
}

/// The budget of one source in one slot.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    /// The indices of the tasks that run in this slot.
    pub local_tasks: BTreeSet<usize>,
    /// The number of splits, by task index.
    pub splits: Vec<usize>,
    /// The end of the last reservation.
    free_ns: Option<u64>,
}

impl RateLimiter {
    /// Reserves the next records. `rate` is the limit for all slots together.
    pub fn reserve(&mut self, rate: f64, now_ns: u64) -> Permit {
        let local: usize = self.local_tasks.iter().filter_map(|task| self.splits.get(*task)).sum();
        let rate = rate * local.max(1) as f64 / self.splits.iter().sum::<usize>().max(1) as f64;
        let records = ((rate * STEP_SECONDS) as usize).max(1);
        let from_ns = self.free_ns.map_or(now_ns, |free_ns| free_ns.max(now_ns.saturating_sub(BURST_NS)));
        self.free_ns = Some(from_ns.saturating_add((records as f64 * 1e9 / rate) as u64));
        Permit { records, from_ns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_gets_its_splits_share_of_the_rate_and_a_small_burst() {
        let mut limiter = RateLimiter { local_tasks: [0, 2].into(), splits: vec![1, 3, 0], free_ns: None };
        assert_eq!(limiter.reserve(4_000.0, 0), Permit { records: 10, from_ns: 0 });
        assert_eq!(limiter.reserve(4_000.0, 0), Permit { records: 10, from_ns: 10_000_000 });
        assert_eq!(limiter.reserve(4.0, 1_000_000_000), Permit { records: 1, from_ns: 980_000_000 });
        assert_eq!(limiter.reserve(4.0, 1_000_000_000).from_ns, 1_980_000_000);
    }
}
