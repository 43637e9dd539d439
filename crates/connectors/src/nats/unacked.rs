//! Finds the messages that a stream has removed after a delivery that nobody processed.
//!
//! The server treats a removed message as acknowledged, and keeps no trace of the difference. A position therefore
//! records how far the messages are *settled*: processed, reported as lost, or left to another task's position. A
//! session that starts behind the consumer *recovers*: it watches the messages in between until they are settled too.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::delivery::Delivery;
use super::note::Note;
use super::retention::Progress;

/// Messages that stay unacknowledged for this long may belong to a dead task. Checks are a second apart.
const STALL: Duration = Duration::from_millis(500);

/// The point up to which messages are settled once the position that holds it is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Settled {
    /// A sequence of the stream.
    pub sequence: u64,
    /// The number of a delivery.
    pub delivery: u64,
}

impl Settled {
    /// Returns the start of a task that has no saved position.
    fn without_position(note: Option<Note>, is_shared: bool, acks: &Acks) -> Self {
        let Progress { sequence, deliveries, .. } = acks.consumer;
        let all = Self { sequence, delivery: deliveries };

        // Nothing tells the messages of a dead task from those of running ones.
        if is_shared && acks.unacked > 0 {
            return all;
        }

        // A task acknowledges in order, so a floor above the removed messages shows that those were processed.
        if let Some(note) = note
            && acks.removed >= Some(acks.floor)
        {
            let since_note = deliveries.saturating_sub(note.progress.deliveries);
            return Self { sequence: sequence.saturating_sub(since_note), delivery: note.progress.deliveries };
        }

        if acks.unacked == 0 { all } else { Self { sequence: acks.floor, delivery: 0 } }
    }

    fn advance(&mut self, sequence: u64, delivery: u64) {
        self.sequence = self.sequence.max(sequence);
        self.delivery = self.delivery.max(delivery);
    }
}

/// The acknowledgements of a consumer, and the state of its stream a moment later.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acks {
    pub consumer: Progress,
    /// The messages up to this sequence are acknowledged or removed.
    pub floor: u64,
    pub unacked: u64,
    pub is_filtered: bool,
    /// The stream has removed all sequences up to this one. `None` if the user may not see it.
    pub removed: Option<u64>,
    /// Whether a message after the position may be gone without an acknowledgement.
    pub may_discard: bool,
    /// The consumer's `max_deliver`, after which the server gives up on a message.
    pub max_deliveries: Option<u64>,
}

impl Acks {
    /// Counts the sequences after `start` and up to `end` that the stream may have discarded.
    fn discarded(&self, start: u64, end: u64) -> u64 {
        if !self.may_discard {
            return 0;
        }
        self.removed.unwrap_or(self.floor).min(end).saturating_sub(start)
    }

    /// Returns `true` if a message after `settled` may have had its last delivery.
    fn may_have_given_up(&self, settled: Settled) -> bool {
        let deliveries = self.consumer.deliveries.saturating_sub(settled.delivery);
        let messages = if self.is_filtered { 1 } else { self.consumer.sequence.saturating_sub(settled.sequence) };
        self.max_deliveries.is_some_and(|max| deliveries.saturating_sub(messages) + 1 >= max)
    }
}

struct Recovery {
    /// The last sequence that was delivered before the session.
    end: u64,
    /// The messages that were unacknowledged then, and that this task has not received since.
    awaited: u64,
}

/// The unacknowledged messages, as one session knows them.
pub(super) struct Unacked {
    /// Whether other tasks use the consumer.
    is_shared: bool,
    settled: Settled,
    /// The consumer's progress at the last check.
    checked: Settled,
    /// The value of `settled` once the current pull has ended.
    pulled: Settled,
    recovery: Option<Recovery>,
    /// The floor at the last check.
    floor: u64,
    /// The time since which an unacknowledged message has held the floor.
    held_since: Option<Instant>,
    is_stalled: bool,
    /// A floor that the stream has overtaken. Another task may still be processing the removed messages.
    overtaken_at: Option<u64>,
}

impl Unacked {
    /// Starts a session. Also returns the number of messages that may have been lost since `saved`.
    pub(super) fn start(saved: Option<Settled>, note: Option<Note>, is_shared: bool, acks: &Acks) -> (Self, u64) {
        let Progress { sequence: end, deliveries, .. } = acks.consumer;
        let mut settled = saved.unwrap_or_else(|| Settled::without_position(note, is_shared, acks));
        settled.advance(note.map_or(0, |note| note.settled), 0);

        let mut lost = 0;
        let mut recovery = None;
        if settled.sequence < end && settled.delivery < deliveries {
            lost = acks.discarded(settled.sequence, end);

            // Some servers forget all unacknowledged messages at a purge, even those that it has spared.
            let has_forgotten = !is_shared && !acks.is_filtered && acks.unacked == 0 && acks.floor < end;
            if has_forgotten {
                lost += end.saturating_sub(acks.floor.max(settled.sequence + lost));
            }
            if acks.may_have_given_up(settled) {
                lost = end - settled.sequence;
            }

            settled.advance(acks.floor.max(settled.sequence + lost), 0);
            recovery = (acks.unacked > 0).then_some(Recovery { end, awaited: acks.unacked });
        }
        if recovery.is_none() {
            settled.advance(end, deliveries);
        }

        let unacked = Self {
            is_shared,
            settled,
            checked: settled,
            pulled: settled,
            floor: acks.floor,
            held_since: None,
            is_stalled: recovery.is_some(),
            recovery,
            overtaken_at: None,
        };
        (unacked, lost)
    }

    pub(super) fn settled(&self) -> Settled {
        self.settled
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.recovery.is_some()
    }

    pub(super) fn begin_pull(&mut self) {
        self.pulled.advance(self.checked.sequence, self.checked.delivery);
    }

    pub(super) fn receive(&mut self, delivery: Delivery) {
        self.pulled.advance(delivery.sequence, delivery.number);
        if let Some(recovery) = &mut self.recovery
            && delivery.sequence <= recovery.end
        {
            recovery.awaited = recovery.awaited.saturating_sub(1);
        }
    }

    /// Settles the messages of the pull, because the next position comes after them.
    pub(super) fn end_pull(&mut self) {
        self.recovery.take_if(|recovery| recovery.awaited == 0);
        if self.recovery.is_none() {
            self.settled.advance(self.pulled.sequence, self.pulled.delivery);
        }
    }

    /// Returns the number of messages of the recovery that may have been lost since the last call.
    pub(super) fn check(&mut self, acks: &Acks, now: Instant) -> u64 {
        self.checked.advance(acks.consumer.sequence, acks.consumer.deliveries);

        let is_overtaken = self.is_stalled && acks.discarded(self.floor, u64::MAX) > 0;
        if is_overtaken {
            self.overtaken_at.get_or_insert(self.floor);
        }

        self.watch_floor(acks, now);
        self.recover(acks, is_overtaken)
    }

    fn watch_floor(&mut self, acks: &Acks, now: Instant) {
        if acks.unacked == 0 || acks.floor != self.floor {
            self.held_since = None;
            self.is_stalled = false;
        }
        if acks.unacked > 0 {
            self.is_stalled |= now.duration_since(*self.held_since.get_or_insert(now)) >= STALL;
        }
        self.floor = acks.floor;
    }

    fn recover(&mut self, acks: &Acks, is_overtaken: bool) -> u64 {
        let Some(Recovery { end, awaited: awaited @ 1.. }) = self.recovery else { return 0 };
        let discarded = acks.discarded(self.settled.sequence, end);
        let is_over = acks.unacked == 0 || acks.floor >= end || acks.removed >= Some(end);

        let lost = if self.is_shared {
            // Other tasks may have processed the messages, but then the floor would have moved.
            if is_overtaken { discarded } else { 0 }
        } else if is_over {
            discarded.min(awaited)
        } else if discarded > 0 {
            // The task may have received the removed messages. The count will show that.
            return 0;
        } else {
            0
        };

        self.settled.advance(acks.floor.max(self.settled.sequence + lost).min(end), 0);
        if is_over {
            self.recovery = None;
        }
        lost
    }

    /// Returns the sequence up to which the messages of all tasks are settled, once this task has reported its
    /// unprocessed messages that are gone.
    pub(super) fn settled_at_stop(&self, acks: &Acks) -> u64 {
        let acked = if acks.unacked == 0 { acks.consumer.sequence } else { acks.floor };
        if self.is_shared {
            return self.overtaken_at.unwrap_or(acked);
        }
        if self.is_recovering() { self.settled.sequence } else { acked }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVED: Option<Settled> = Some(Settled { sequence: 100, delivery: 100 });

    /// Observes a consumer that has delivered 110 messages.
    fn acks(floor: u64, removed: u64) -> Acks {
        let consumer = Progress { sequence: 110, deliveries: 110, pending: 0 };
        Acks {
            consumer,
            floor,
            unacked: 110 - floor,
            is_filtered: false,
            removed: Some(removed),
            may_discard: true,
            max_deliveries: None,
        }
    }

    fn redeliver(unacked: &mut Unacked, sequences: std::ops::RangeInclusive<u64>) {
        unacked.begin_pull();
        for sequence in sequences {
            unacked.receive(Delivery { is_repeat: true, sequence, number: sequence + 10, stored_at: 0 });
        }
        unacked.end_pull();
    }

    #[test]
    fn only_removed_messages_after_the_position_may_be_lost() {
        let note = Note { progress: acks(110, 0).consumer, settled: 110 };
        for (name, note, acks, lost) in [
            ("removed", None, acks(104, 104), 4),
            ("still stored", None, acks(110, 100), 0),
            ("other tasks have stopped", Some(note), acks(110, 110), 0),
            ("removed by acknowledgements", None, Acks { may_discard: false, ..acks(110, 110) }, 0),
            ("the stream is hidden", None, Acks { removed: None, ..acks(104, 0) }, 4),
            ("delivered for the last time", None, Acks { max_deliveries: Some(1), ..acks(100, 0) }, 10),
            ("a delivery is left", None, Acks { max_deliveries: Some(2), ..acks(100, 0) }, 0),
            ("forgotten", None, Acks { unacked: 0, ..acks(100, 100) }, 10),
        ] {
            assert_eq!(Unacked::start(SAVED, note, false, &acks).1, lost, "{name}");
        }
    }

    #[test]
    fn a_single_task_counts_the_messages_that_return() {
        let now = Instant::now();
        for (returned, lost) in [(101..=110, 0), (104..=110, 3)] {
            let (mut unacked, _) = Unacked::start(SAVED, None, false, &acks(100, 100));
            redeliver(&mut unacked, returned);

            assert_eq!(unacked.check(&acks(105, 105), now), 0);
            assert_eq!(unacked.check(&acks(110, 110), now), lost);
            assert_eq!(unacked.settled().sequence, 110);
        }
    }

    #[test]
    fn newer_messages_settle_nothing_during_a_recovery() {
        let (mut unacked, _) = Unacked::start(SAVED, None, false, &acks(100, 100));
        redeliver(&mut unacked, 111..=120);

        assert_eq!(Some(unacked.settled()), SAVED);
    }

    #[test]
    fn with_several_tasks_only_a_stalled_floor_is_overtaken() {
        let now = Instant::now();

        let (mut recovering, _) = Unacked::start(SAVED, None, true, &acks(100, 100));
        assert_eq!(recovering.check(&acks(110, 110), now), 10);

        for (waited, settled) in [(Duration::ZERO, 110), (STALL, 100)] {
            let (mut unacked, _) = Unacked::start(None, None, true, &acks(100, 100));
            for (acks, now) in [(acks(100, 100), now), (acks(100, 100), now + waited), (acks(110, 110), now + waited)] {
                assert_eq!(unacked.check(&acks, now), 0);
            }
            assert_eq!(unacked.settled_at_stop(&acks(110, 110)), settled);
        }
    }
}
