//! Finds the messages that a stream has removed before its consumer delivered them.
//!
//! The server skips them without notice. The source therefore compares successive states of the stream and the consumer.

use serde::{Deserialize, Serialize};

/// The state of a stream, and that of its consumer a moment later.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    /// The stream has removed all sequences up to this one.
    pub removed: u64,
    /// The stream's last sequence.
    pub last: u64,
    pub consumer: Progress,
    pub is_filtered: bool,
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

/// The number of lost messages. With a filter, the removed messages need not have been for the consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lost {
    pub at_least: u64,
    pub at_most: u64,
}

impl Observation {
    /// Returns the consumer's progress once it has skipped the removed messages.
    pub(super) fn progress(&self) -> Progress {
        let examined = if self.is_filtered && self.consumer.pending == 0 { self.last } else { 0 };
        Progress { sequence: self.consumer.sequence.max(self.removed).max(examined), ..self.consumer }
    }

    /// Counts the messages that were removed without a delivery since the consumer had this progress.
    pub(super) fn lost_since(&self, before: Progress) -> Lost {
        let Self { removed, consumer: now, .. } = *self;
        let passed = removed.saturating_sub(before.sequence);
        // The server is going to skip these, and it may have skipped others already.
        let ahead = removed.saturating_sub(now.sequence.max(before.sequence));
        let deliveries = now.deliveries.saturating_sub(before.deliveries);
        if self.is_filtered {
            let vanished = before.pending.saturating_sub(now.pending + deliveries).min(passed);
            return Lost { at_least: vanished, at_most: vanished.max(ahead) };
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
        Observation { removed, last: 600, consumer: Progress { sequence, deliveries, pending }, is_filtered }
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
