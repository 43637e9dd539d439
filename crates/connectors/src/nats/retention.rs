//! Finds the messages that a stream has removed before its consumer delivered them.
//!
//! The server skips them without notice. The source therefore compares successive states of the stream and the consumer.

use serde::{Deserialize, Serialize};

/// The state of a stream, and that of its consumer a moment later.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    /// `None` if the user may not see it.
    pub stream: Option<StreamState>,
    pub consumer: Progress,
    pub is_filtered: bool,
}

/// The sequences that a stream holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamState {
    /// The stream has removed all sequences up to this one.
    pub removed: u64,
    /// The stream's last sequence.
    pub last: u64,
    /// Whether an acknowledgement removes a message, as in a work queue or an interest stream.
    pub removes_acked: bool,
}

/// The progress of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The last sequence of the stream that needs no delivery any more.
    pub sequence: u64,
    /// The number of deliveries, including repeated ones.
    pub deliveries: u64,
    /// The number of messages that the consumer has not delivered.
    pub pending: u64,
}

impl Progress {
    /// Returns `true` if this can be the progress of the consumer that had `before`.
    ///
    /// Some servers report another time of creation after a restart, so that alone does not show a new consumer.
    pub(super) fn continues(self, before: Self, has_same_creation_time: bool) -> bool {
        has_same_creation_time || self.deliveries >= before.deliveries
    }
}

/// The number of lost messages. With a filter, the removed messages need not have been for the consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lost {
    pub at_least: u64,
    pub at_most: u64,
}

impl Observation {
    /// Returns the consumer's progress once it has skipped the removed messages.
    pub(super) fn progress(&self) -> Progress {
        let StreamState { removed, last, .. } = self.stream.unwrap_or_default();
        let examined = if self.is_filtered && self.consumer.pending == 0 { last } else { 0 };
        Progress { sequence: self.consumer.sequence.max(removed).max(examined), ..self.consumer }
    }

    /// Counts the messages that were removed without a delivery since the consumer had this progress.
    pub(super) fn lost_since(&self, before: Progress) -> Lost {
        let now = self.consumer;
        let StreamState { removed, removes_acked, .. } = self.stream.unwrap_or_default();
        // Without the state of the stream, any message that the consumer has skipped may have expired.
        let passed = if self.stream.is_some() { removed.saturating_sub(before.sequence) } else { u64::MAX };
        // The server is going to skip these, and it may have skipped others already.
        let ahead = removed.saturating_sub(now.sequence.max(before.sequence));
        let deliveries = now.deliveries.saturating_sub(before.deliveries);

        // Before its first delivery, a consumer's sequence need not show where the stream starts.
        let lacks_start = self.stream.is_none() && before.deliveries == 0;
        if self.is_filtered || lacks_start {
            let vanished = before.pending.saturating_sub(now.pending + deliveries).min(passed);
            // The acknowledgements of other consumers may have removed the messages outside the filter.
            let at_most = if removes_acked { vanished } else { vanished.max(ahead) };
            return Lost { at_least: vanished, at_most };
        }

        let advance = now.sequence.max(removed).saturating_sub(before.sequence);
        let count = advance.saturating_sub(deliveries).min(passed).max(ahead);
        Lost { at_least: count, at_most: count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(removed: u64, [sequence, deliveries, pending]: [u64; 3], is_filtered: bool) -> Observation {
        let stream = Some(StreamState { removed, last: 600, removes_acked: false });
        Observation { stream, consumer: Progress { sequence, deliveries, pending }, is_filtered }
    }

    #[test]
    fn the_consumer_alone_shows_a_loss() {
        for (before, now, is_filtered, lost) in [
            ([100, 100, 500], [550, 150, 50], false, 400),
            ([100, 100, 500], [150, 150, 450], false, 0),
            ([0, 0, 100], [550, 50, 50], false, 0),
            ([100, 10, 50], [100, 10, 10], true, 40),
            ([100, 10, 50], [590, 60, 0], true, 0),
        ] {
            let [before, now] = [before, now].map(|it| Observation { stream: None, ..observe(0, it, is_filtered) });
            assert_eq!(now.lost_since(before.progress()).at_most, lost, "{now:?}");
        }
    }

    #[test]
    fn a_filtered_consumer_of_a_work_queue_loses_only_the_messages_that_it_was_waiting_for() {
        let stream = Some(StreamState { removed: 500, last: 600, removes_acked: true });
        let before = observe(0, [100, 10, 50], true).progress();

        for (pending, lost) in [(50, 0), (10, 40)] {
            let now = Observation { stream, ..observe(0, [100, 10, pending], true) };
            assert_eq!(now.lost_since(before), Lost { at_least: lost, at_most: lost });
        }
    }

    #[test]
    fn another_time_of_creation_alone_keeps_the_earlier_progress() {
        let before = Progress { sequence: 100, deliveries: 100, pending: 500 };

        assert!(Progress { sequence: 500, ..before }.continues(before, false));
        assert!(!Progress { deliveries: 0, ..before }.continues(before, false));
    }

    #[test]
    fn a_loss_is_counted_once_whether_or_not_the_server_has_skipped_it() {
        let before = observe(0, [100, 100, 500], false).progress();
        let (waiting, skipped) = (observe(500, [100, 100, 100], false), observe(500, [550, 150, 50], false));
        assert_eq!([waiting, skipped].map(|it| it.lost_since(before).at_least), [400, 400]);
        assert_eq!([waiting, skipped].map(|it| it.lost_since(waiting.progress())), [Lost::default(); 2]);
        assert_eq!(observe(600, [600, 600, 0], false).lost_since(before), Lost::default(), "all were delivered");
    }

    #[test]
    fn a_filter_makes_the_count_uncertain_but_its_gaps_are_no_loss() {
        let before = observe(0, [100, 10, 50], true).progress();
        assert_eq!(observe(500, [100, 10, 10], true).lost_since(before), Lost { at_least: 40, at_most: 400 });
        assert_eq!(observe(500, [590, 60, 0], true).lost_since(before), Lost::default());
        let idle = observe(0, [100, 10, 0], true).progress();
        assert_eq!(observe(500, [100, 10, 0], true).lost_since(idle), Lost::default());
    }
}
