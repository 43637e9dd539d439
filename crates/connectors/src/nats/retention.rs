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
    /// Whether other tasks use the consumer.
    pub is_shared: bool,
}

/// The sequences that a stream holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamState {
    /// The stream has removed all sequences up to this one.
    pub removed: u64,
    /// The stream's last sequence.
    pub last: u64,
    /// Whether a limit may have removed a message. In a work queue or an interest stream, acknowledgements do too.
    pub may_discard: bool,
}

/// The limits of a stream that removes acknowledged messages. Times are in nanoseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Whether the stream discards old messages, and is more than half full. Tasks may have drained it a little since
    /// it was full.
    pub is_crowded: bool,
    pub max_age: Option<u64>,
    /// The time at which the first message was stored, unless the stream is empty.
    pub first_stored_at: Option<u64>,
}

impl Limits {
    /// Returns `true` if a limit may have removed a message that was stored after `oldest`.
    pub(super) fn may_discard(&self, oldest: u64, now: u64) -> bool {
        self.is_crowded || self.max_age.is_some_and(|age| now.saturating_sub(oldest) >= age)
    }

    /// Returns a time before all present and future messages, if they expire.
    pub(super) fn oldest(&self, now: u64) -> Option<u64> {
        // Each change of the result causes a new position, so it moves in steps.
        let step = (self.max_age? / 4).max(1);
        Some(self.first_stored_at.unwrap_or(now) / step * step)
    }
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

    /// Returns `true` if this progress is at least as recent as `other`.
    pub(super) fn follows(self, other: Self) -> bool {
        self.sequence >= other.sequence && self.deliveries >= other.deliveries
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

    /// Counts the messages that were removed without a delivery since the consumer had this progress. The task has
    /// received `repeats` redeliveries in that time.
    fn lost_since(&self, before: Progress, repeats: u64) -> Lost {
        let mut lost = self.undelivered_since(before, repeats);

        // Other tasks then have redeliveries too, each of which hides one lost message.
        if self.is_shared && repeats > 0 && self.stream.is_none_or(|stream| stream.may_discard) {
            let removed = self.stream.map_or(self.consumer.sequence, |stream| stream.removed);
            lost.at_most = lost.at_most.max(removed.saturating_sub(before.sequence));
        }
        lost
    }

    fn undelivered_since(&self, before: Progress, repeats: u64) -> Lost {
        let now = self.consumer;
        let StreamState { removed, may_discard, .. } = self.stream.unwrap_or_default();
        // Without the state of the stream, any message that the consumer has skipped may have expired.
        let passed = if self.stream.is_some() { removed.saturating_sub(before.sequence) } else { u64::MAX };
        // The server is going to skip these, and it may have skipped others already.
        let ahead = removed.saturating_sub(now.sequence.max(before.sequence));
        let deliveries = now.deliveries.saturating_sub(before.deliveries + repeats);

        let advance = now.sequence.max(removed).saturating_sub(before.sequence);
        let skipped = advance.saturating_sub(deliveries).min(passed).max(ahead);

        // Before its first delivery, a consumer's sequence need not show where the stream starts.
        let lacks_start = self.stream.is_none() && before.deliveries == 0;
        if self.is_filtered || lacks_start {
            // New messages hide as many lost ones from this count.
            let vanished = before.pending.saturating_sub(now.pending + deliveries).min(passed);
            // The acknowledgements of other consumers may have removed the messages outside the filter.
            let at_most = if may_discard { vanished.max(skipped) } else { vanished };
            return Lost { at_least: vanished, at_most };
        }
        Lost { at_least: skipped, at_most: skipped }
    }
}

/// The redeliveries that a task has received. The server counts them like first deliveries.
#[derive(Default)]
pub(super) struct Repeats {
    /// The numbers of those that no check has covered.
    numbers: Vec<u64>,
    /// The count of those that an earlier session has left.
    inherited: u64,
    /// The arguments of the last check.
    last: Option<(Observation, Progress, u64)>,
}

impl Repeats {
    pub(super) fn inheriting(count: u64) -> Self {
        Self { inherited: count, ..Self::default() }
    }

    pub(super) fn add(&mut self, number: u64) {
        self.numbers.push(number);
    }

    /// Counts those that no check has covered.
    pub(super) fn unchecked(&self) -> u64 {
        self.inherited + self.numbers.len() as u64
    }

    fn take_until(&mut self, last: u64) -> u64 {
        self.numbers.extract_if(.., |number| *number <= last).count() as u64
    }

    /// Counts the messages that were removed without a delivery since the consumer had the progress `before`.
    pub(super) fn check(&mut self, observation: Observation, before: Progress) -> Lost {
        let late = self.take_until(before.deliveries);
        let repeats = self.take_until(observation.consumer.deliveries) + std::mem::take(&mut self.inherited);
        let mut lost = observation.lost_since(before, repeats);

        // A message can arrive after the check that has counted its delivery.
        if let Some((observation, before, repeats)) = self.last.replace((observation, before, repeats)) {
            let reported = observation.lost_since(before, repeats);
            let corrected = observation.lost_since(before, repeats + late);
            lost.at_least += corrected.at_least.saturating_sub(reported.at_least);
            lost.at_most += corrected.at_most.saturating_sub(reported.at_most);
        }

        Lost { at_most: lost.at_most.max(lost.at_least), ..lost }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(removed: u64, [sequence, deliveries, pending]: [u64; 3], is_filtered: bool) -> Observation {
        let stream = Some(StreamState { removed, last: 600, may_discard: true });
        Observation { stream, consumer: Progress { sequence, deliveries, pending }, is_filtered, is_shared: false }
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
            assert_eq!(now.lost_since(before.progress(), 0).at_most, lost, "{now:?}");
        }
    }

    #[test]
    fn a_filtered_consumer_of_a_work_queue_loses_only_the_messages_that_it_was_waiting_for() {
        let stream = Some(StreamState { removed: 500, last: 600, may_discard: false });
        let before = observe(0, [100, 10, 50], true).progress();

        for (pending, lost) in [(50, 0), (10, 40)] {
            let now = Observation { stream, ..observe(0, [100, 10, pending], true) };
            assert_eq!(now.lost_since(before, 0), Lost { at_least: lost, at_most: lost });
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
        assert_eq!([waiting, skipped].map(|it| it.lost_since(before, 0).at_least), [400, 400]);
        assert_eq!([waiting, skipped].map(|it| it.lost_since(waiting.progress(), 0)), [Lost::default(); 2]);
        assert_eq!(observe(600, [600, 600, 0], false).lost_since(before, 0), Lost::default(), "all were delivered");
    }

    #[test]
    fn redeliveries_hide_no_loss_even_if_they_arrive_after_the_check() {
        let before = observe(0, [100, 100, 500], false).progress();
        let now = observe(103, [110, 110, 490], false);

        for early in 0..=3 {
            let mut repeats = Repeats::default();
            for number in 101..101 + early {
                repeats.add(number);
            }
            let first = repeats.check(now, before);

            for number in 101 + early..104 {
                repeats.add(number);
            }
            let second = repeats.check(now, now.progress());
            assert_eq!([first.at_least, second.at_least], [early, 3 - early]);
        }
    }

    #[test]
    fn redeliveries_to_several_tasks_may_hide_the_messages_that_were_removed_meanwhile() {
        let before = observe(0, [100, 100, 500], false).progress();
        let shared = |removed| Observation { is_shared: true, ..observe(removed, [110, 120, 490], false) };

        assert_eq!(shared(103).lost_since(before, 1), Lost { at_least: 0, at_most: 3 });
        assert_eq!(shared(100).lost_since(before, 1), Lost::default());
    }

    #[test]
    fn a_work_queue_discards_only_at_a_limit() {
        let limits = Limits { is_crowded: false, max_age: Some(100), first_stored_at: Some(1_010) };

        assert_eq!(limits.oldest(1_050), Some(1_000));
        assert!(!limits.may_discard(1_000, 1_099));
        assert!(limits.may_discard(1_000, 1_100));
        assert!(Limits { is_crowded: true, ..limits }.may_discard(1_000, 1_000));
    }

    #[test]
    fn a_filter_makes_the_count_uncertain_but_its_gaps_are_no_loss() {
        let before = observe(0, [100, 10, 50], true).progress();
        assert_eq!(observe(500, [100, 10, 10], true).lost_since(before, 0), Lost { at_least: 40, at_most: 400 });
        assert_eq!(observe(100, [590, 60, 0], true).lost_since(before, 0), Lost::default());

        // As many messages have arrived as were removed, and the server has already skipped those.
        assert_eq!(observe(500, [590, 60, 0], true).lost_since(before, 0), Lost { at_least: 0, at_most: 400 });

        let idle = observe(0, [100, 10, 0], true).progress();
        assert_eq!(observe(500, [100, 10, 0], true).lost_since(idle, 0), Lost::default());
    }
}
