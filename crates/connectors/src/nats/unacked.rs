//! Finds the messages that a stream has removed after a delivery that nobody processed.
//!
//! The server treats a removed message as acknowledged, and keeps no trace of the difference. A position therefore
//! records how far the messages are *settled*: processed, reported as lost, or left to another task's position. A
//! session that starts behind the consumer *recovers*: it watches the messages in between until they are settled too.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::cursor::Predecessors;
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
    /// The task receives no message up to this sequence after the position. With several tasks, it can lie before
    /// `sequence`, because the task may yet receive the older messages of another.
    pub floor: u64,
}

impl Settled {
    /// Returns the point of a task that receives only later sequences.
    fn at(sequence: u64, delivery: u64) -> Self {
        Self { sequence, delivery, floor: sequence }
    }

    /// Returns the point of a task that has saved no position. `was_shared` tells that there may have been others.
    fn without_position(note: Option<Note>, was_shared: bool, acks: &Acks) -> Self {
        let Progress { sequence, deliveries, .. } = acks.consumer;

        // A single task acknowledges in order, so a floor above the removed messages shows that those were processed.
        if let Some(note) = note
            && (was_shared || acks.removed >= Some(acks.floor))
        {
            let since_note = deliveries.saturating_sub(note.progress.deliveries);
            return Self::at(sequence.saturating_sub(since_note), note.progress.deliveries);
        }

        if acks.unacked == 0 { Self::at(sequence, deliveries) } else { Self::at(acks.floor, 0) }
    }

    /// Returns the point that the predecessors of a task have all reached, unless it has none.
    pub(super) fn inherited(predecessors: &Predecessors, note: Option<Note>, acks: &Acks) -> Option<Self> {
        let unsaved = Self::without_position(note, predecessors.were_several, acks);
        predecessors.settled().map(|saved| saved.unwrap_or(unsaved)).reduce(|one, other| Self {
            sequence: one.sequence.min(other.sequence),
            delivery: one.delivery.min(other.delivery),
            floor: one.floor.min(other.floor),
        })
    }

    fn advance(&mut self, to: Self) {
        self.sequence = self.sequence.max(to.sequence);
        self.delivery = self.delivery.max(to.delivery);
        self.floor = self.floor.max(to.floor);
    }

    /// Settles all messages up to `sequence`.
    fn pass(&mut self, sequence: u64) {
        self.advance(Self::at(sequence, 0));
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
    pub(super) fn discarded(&self, start: u64, end: u64) -> u64 {
        if !self.may_discard {
            return 0;
        }
        self.removed.unwrap_or(self.floor).min(end).saturating_sub(start)
    }

    /// Returns `true` if the server has dropped messages up to `end` without an acknowledgement. Some servers forget
    /// all unacknowledged messages at a purge, even those that it has spared.
    fn has_forgotten(&self, end: u64) -> bool {
        !self.is_filtered && self.unacked == 0 && self.floor < end
    }

    /// Returns the point after which all later deliveries lie.
    fn reached(&self, is_shared: bool) -> Settled {
        let Progress { sequence, deliveries, .. } = self.consumer;
        let mut reached = Settled::at(sequence, deliveries);
        if is_shared && self.unacked > 0 {
            reached.floor = self.floor.max(self.removed.unwrap_or_default()).min(sequence);
        }
        reached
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
    /// Starts a session. Also returns the number of messages that may have been lost since the `inherited` point.
    pub(super) fn start(inherited: Option<Settled>, note: Option<Note>, is_shared: bool, acks: &Acks) -> (Self, u64) {
        let Progress { sequence: end, deliveries, .. } = acks.consumer;
        let mut settled = inherited.unwrap_or_else(|| acks.reached(is_shared));
        settled.pass(note.map_or(0, |note| note.settled));

        let mut lost = 0;
        let mut recovery = None;
        if settled.floor < end && settled.delivery < deliveries {
            lost = acks.discarded(settled.floor, end);
            if acks.has_forgotten(end) {
                lost += end.saturating_sub(acks.floor.max(settled.floor + lost));
            }
            if acks.may_have_given_up(settled) {
                lost = end - settled.floor;
            }

            settled.pass(acks.floor.max(settled.floor + lost));
            recovery = (acks.unacked > 0).then_some(Recovery { end, awaited: acks.unacked });
        }
        if recovery.is_none() {
            settled.advance(acks.reached(is_shared));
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
        self.pulled.advance(self.checked);
    }

    pub(super) fn receive(&mut self, delivery: Delivery) {
        let floor = if self.is_shared { 0 } else { delivery.sequence };
        self.pulled.advance(Settled { sequence: delivery.sequence, delivery: delivery.number, floor });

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
            self.settled.advance(self.pulled);
        }
    }

    /// Returns the number of messages of the recovery that may have been lost since the last call.
    pub(super) fn check(&mut self, acks: &Acks, now: Instant) -> u64 {
        self.checked.advance(acks.reached(self.is_shared));

        let is_overtaken = self.is_stalled && acks.discarded(self.floor, u64::MAX) > 0;
        if is_overtaken {
            self.overtaken_at.get_or_insert(self.floor);
        }

        self.watch_floor(acks, now);
        self.recover(acks)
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

    fn recover(&mut self, acks: &Acks) -> u64 {
        let Some(Recovery { end, awaited: awaited @ 1.. }) = self.recovery else { return 0 };
        let start = self.settled.floor;
        let discarded = if acks.has_forgotten(end) { end.saturating_sub(start) } else { acks.discarded(start, end) };
        let is_over = acks.unacked == 0 || acks.floor >= end || acks.removed >= Some(end);

        let lost = if self.is_shared {
            // Other tasks may have processed the messages since the last check, but nothing shows that.
            discarded
        } else if is_over {
            discarded.min(awaited)
        } else if discarded > 0 {
            // The task may have received the removed messages. The count will show that.
            return 0;
        } else {
            0
        };

        self.settled.pass(acks.floor.max(start + lost).min(end));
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
        if self.is_recovering() { self.settled.floor } else { acked }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVED: Option<Settled> = Some(Settled { sequence: 100, delivery: 100, floor: 100 });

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
    fn messages_that_the_server_forgets_are_lost() {
        let forgotten = Acks { unacked: 0, may_discard: false, ..acks(100, 90) };
        for is_shared in [false, true] {
            assert_eq!(Unacked::start(SAVED, None, is_shared, &forgotten).1, 10);

            let (mut unacked, _) = Unacked::start(SAVED, None, is_shared, &acks(100, 0));
            assert_eq!(unacked.check(&forgotten, Instant::now()), 10);
        }
    }

    #[test]
    fn newer_messages_settle_nothing_during_a_recovery() {
        let (mut unacked, _) = Unacked::start(SAVED, None, false, &acks(100, 100));
        redeliver(&mut unacked, 111..=120);

        assert_eq!(Some(unacked.settled()), SAVED);
    }

    #[test]
    fn a_position_covers_the_older_messages_of_other_tasks() {
        let (mut unacked, _) = Unacked::start(None, None, true, &acks(100, 100));
        redeliver(&mut unacked, 101..=102);

        let consumer = Progress { sequence: 110, deliveries: 120, pending: 0 };
        let removed = Acks { consumer, ..acks(110, 110) };
        assert_eq!(Unacked::start(Some(unacked.settled()), None, true, &removed).1, 10);
    }

    #[test]
    fn with_several_tasks_a_recovery_reports_the_messages_that_were_unacknowledged_at_the_last_check() {
        let now = Instant::now();
        for (floor, lost) in [(100, 10), (104, 6), (110, 0)] {
            let (mut unacked, _) = Unacked::start(SAVED, None, true, &acks(100, 100));

            assert_eq!(unacked.check(&acks(floor, 100), now), 0);
            assert_eq!(unacked.check(&acks(110, 110), now), lost);
        }
    }

    #[test]
    fn with_several_tasks_only_a_stalled_floor_is_overtaken() {
        let now = Instant::now();
        for (waited, settled) in [(Duration::ZERO, 110), (STALL, 100)] {
            let (mut unacked, _) = Unacked::start(None, None, true, &acks(100, 100));
            for (acks, now) in [(acks(100, 100), now), (acks(100, 100), now + waited), (acks(110, 110), now + waited)] {
                assert_eq!(unacked.check(&acks, now), 0);
            }
            assert_eq!(unacked.settled_at_stop(&acks(110, 110)), settled);
        }
    }
}
