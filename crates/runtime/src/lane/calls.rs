//! Tracks the age of an asynchronous lane's oldest call, to detect calls that hang.
//!
//! Time that the lane spends blocked or in restart backoff does not count.

use std::collections::VecDeque;

use crate::metrics::NodeMetrics;

/// The calls under way, by when they began.
#[derive(Debug, Default)]
pub struct Calls {
    /// The number of the first that is kept.
    first: u64,
    /// When each began, by the lane's own time; `None`: it has ended.
    began: VecDeque<Option<u64>>,
    /// How long calls couldn't go on so far, in nanoseconds.
    paused_ns: u64,
}

impl Calls {
    /// A call begins. Its number.
    pub fn begin(&mut self, now_ns: u64, metrics: &NodeMetrics) -> u64 {
        self.began.push_back(Some(now_ns.saturating_sub(self.paused_ns)));
        self.publish(metrics);
        self.first + self.began.len() as u64 - 1
    }

    /// A call has ended.
    pub fn end(&mut self, number: u64, metrics: &NodeMetrics) {
        let at = usize::try_from(number - self.first).ok().and_then(|at| self.began.get_mut(at));
        at.into_iter().for_each(|began| *began = None);
        while let Some(None) = self.began.front() {
            self.began.pop_front();
            self.first += 1;
        }
        self.publish(metrics);
    }

    /// The lane waits: until it says for how long it has, no call is under way.
    pub fn pause(&self, metrics: &NodeMetrics) {
        metrics.set_call_since(0);
    }

    /// The lane has waited for so long.
    pub fn resume(&mut self, waited_ns: u64, metrics: &NodeMetrics) {
        self.paused_ns += waited_ns;
        self.publish(metrics);
    }

    fn publish(&self, metrics: &NodeMetrics) {
        let oldest = self.began.front().copied().flatten();
        // 0 says that there is none.
        metrics.set_call_since(oldest.map_or(0, |began| began.saturating_add(self.paused_ns).max(1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_call_that_has_not_ended_counts_in_whatever_order_they_end() {
        let (mut calls, metrics) = (Calls::default(), NodeMetrics::default());
        assert_eq!(metrics.call_since(), None);
        let numbers: Vec<u64> = [10, 20, 30].into_iter().map(|now| calls.begin(now, &metrics)).collect();
        let mut since = |ended: usize| {
            calls.end(numbers[ended], &metrics);
            metrics.call_since()
        };
        assert_eq!([since(1), since(0), since(2)], [Some(10), Some(30), None]);
        calls.begin(40, &metrics);
        assert_eq!(metrics.call_since(), Some(40));
    }

    #[test]
    fn the_time_that_the_lane_waits_is_nobodys() {
        let (mut calls, metrics) = (Calls::default(), NodeMetrics::default());
        let first = calls.begin(10, &metrics);
        calls.pause(&metrics);
        assert_eq!(metrics.call_since(), None);
        calls.resume(500, &metrics);
        assert_eq!(metrics.call_since(), Some(510));
        calls.begin(600, &metrics);
        calls.end(first, &metrics);
        assert_eq!(metrics.call_since(), Some(600));
    }
}
