//! Tracks the age of an asynchronous lane's oldest call, to detect calls that hang.
//!
//! Time that the lane spends blocked or in restart backoff does not count.

use std::collections::VecDeque;

use squall_component::metrics::NodeMetrics;

/// The start times of the calls in flight.
#[derive(Debug, Default)]
pub struct Calls {
    /// The number of the call at the front of `began`.
    first: u64,
    /// The start time of each call, excluding pauses. `None` if the call has ended.
    began: VecDeque<Option<u64>>,
    /// The total time for which the lane has been paused, in nanoseconds.
    paused_ns: u64,
}

impl Calls {
    /// Records the start of a call, and returns its number.
    pub fn begin(&mut self, now_ns: u64, metrics: &NodeMetrics) -> u64 {
        self.began.push_back(Some(now_ns.saturating_sub(self.paused_ns)));
        self.publish(metrics);
        self.first + self.began.len() as u64 - 1
    }

    /// Records the end of a call.
    pub fn end(&mut self, number: u64, metrics: &NodeMetrics) {
        let at = usize::try_from(number - self.first).ok().and_then(|at| self.began.get_mut(at));
        at.into_iter().for_each(|began| *began = None);
        while let Some(None) = self.began.front() {
            self.began.pop_front();
            self.first += 1;
        }
        self.publish(metrics);
    }

    /// Reports no call in flight until `resume`, because the lane is blocked.
    pub fn pause(&self, metrics: &NodeMetrics) {
        metrics.set_call_since(0);
    }

    /// Ends a pause that lasted `waited_ns`.
    pub fn resume(&mut self, waited_ns: u64, metrics: &NodeMetrics) {
        self.paused_ns += waited_ns;
        self.publish(metrics);
    }

    fn publish(&self, metrics: &NodeMetrics) {
        let oldest = self.began.front().copied().flatten();
        // 0 means that no call is in flight.
        metrics.set_call_since(oldest.map_or(0, |began| began.saturating_add(self.paused_ns).max(1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_oldest_open_call_when_calls_end_out_of_order() {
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
    fn paused_time_does_not_count_towards_a_calls_age() {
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
