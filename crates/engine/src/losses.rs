//! Decides when a slot's ledgers fail pending roots after a peer slot or a connection is lost.
//!
//! Each sender stops sending to the lost slot, then notifies every slot that has spouts. Lost tuples belong to roots
//! opened before the notice, so failing all older roots on each notice would be correct. However, rows replayed after
//! one notice would fail again on the next. The ledger therefore waits for the last notice, with a timeout: the
//! affected senders are known only if the whole slot was lost, and a sender may itself have failed.
//!
//! Invariant: within [`GRACE_NS`] of each notice, every older root that can reach the lost tasks has been failed.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{SlotId, SlotIncarnation};

/// The longest time that a ledger waits for the remaining notices of a loss after the first one: 50 ms.
pub const GRACE_NS: u64 = 50_000_000;

/// A slot's notice that it has stopped sending to a lost slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossNotice {
    /// The sender of the notice.
    pub from: SlotId,
    /// The lost slot.
    pub lost: SlotId,
    /// The lost slot's incarnation.
    pub incarnation: SlotIncarnation,
    /// The components in the lost slot to which the sender sent.
    pub components: BTreeSet<usize>,
}

#[derive(Clone, Debug, Default)]
struct Loss {
    since_ns: u64,
    notified_by: BTreeSet<SlotId>,
    components: BTreeSet<usize>,
}

/// The losses for which notices are still expected.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    open: BTreeMap<(SlotId, SlotIncarnation), Loss>,
}

impl Losses {
    /// Records a notice. If it was the last one expected, returns the affected components. The roots that can reach
    /// those components must then be failed.
    ///
    /// `expected` holds the live slots that send to the lost slot.
    pub fn record(&mut self, notice: LossNotice, expected: &BTreeSet<SlotId>, now_ns: u64) -> Option<BTreeSet<usize>> {
        let key = (notice.lost, notice.incarnation);
        let loss = self.open.entry(key.clone()).or_insert_with(|| Loss { since_ns: now_ns, ..Loss::default() });
        loss.notified_by.insert(notice.from);
        loss.components.extend(notice.components);
        if expected.is_subset(&loss.notified_by) { self.open.remove(&key).map(|loss| loss.components) } else { None }
    }

    /// Returns the components of the losses whose grace period has ended.
    pub fn due(&mut self, now_ns: u64) -> Option<BTreeSet<usize>> {
        let is_due = |loss: &Loss| now_ns.saturating_sub(loss.since_ns) >= GRACE_NS;
        let due = self.open.extract_if(.., |_, loss| is_due(loss));
        due.map(|(_, loss)| loss.components).reduce(|all, more| &all | &more)
    }

    /// Returns the time at which to call [`due`](Self::due) next.
    pub fn next_deadline(&self) -> Option<u64> {
        self.open.values().map(|loss| loss.since_ns.saturating_add(GRACE_NS)).min()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slot(number: u16) -> SlotId {
        SlotId { worker: "w".parse().unwrap(), number }
    }

    fn slots(numbers: &[u16]) -> BTreeSet<SlotId> {
        numbers.iter().map(|number| slot(*number)).collect()
    }

    fn notice(from: u16, lost: u16, components: &[usize]) -> LossNotice {
        LossNotice {
            from: slot(from),
            lost: slot(lost),
            incarnation: SlotIncarnation::new(1),
            components: components.iter().copied().collect(),
        }
    }

    #[test]
    fn roots_fail_at_the_last_notice() {
        let (mut losses, expected) = (Losses::default(), slots(&[1, 2, 3]));
        assert_eq!(losses.record(notice(1, 9, &[4]), &expected, 0), None);
        assert_eq!(losses.record(notice(1, 9, &[4]), &expected, 1), None, "one slot is not two");
        assert_eq!(losses.record(notice(3, 9, &[5]), &expected, 2), None);
        assert_eq!(losses.record(notice(2, 9, &[4]), &expected, 3), Some([4, 5].into()));
        assert_eq!(losses.next_deadline(), None);
    }

    #[test]
    fn a_missing_notice_is_awaited_only_for_the_grace_period() {
        let (mut losses, expected) = (Losses::default(), slots(&[1, 2]));
        assert_eq!(losses.record(notice(1, 9, &[4]), &expected, 10), None);
        assert_eq!(losses.next_deadline(), Some(10 + GRACE_NS));
        assert_eq!(losses.due(9 + GRACE_NS), None);
        assert_eq!(losses.due(10 + GRACE_NS), Some([4].into()));
        // A late notice counts as a new loss, because rows may have been sent in between.
        assert_eq!(losses.record(notice(2, 9, &[4]), &expected, 11 + GRACE_NS), None);
        assert_eq!(losses.due(11 + 2 * GRACE_NS), Some([4].into()));
    }

    #[test]
    fn the_notice_of_the_only_sender_takes_effect_at_once() {
        let mut losses = Losses::default();
        assert_eq!(losses.record(notice(1, 9, &[4]), &slots(&[1]), 0), Some([4].into()));
        assert_eq!(losses.record(notice(1, 9, &[4]), &slots(&[]), 0), Some([4].into()), "it is lost again");
    }

    #[test]
    fn losses_of_two_slots_are_independent() {
        let (mut losses, expected) = (Losses::default(), slots(&[1, 2]));
        assert_eq!(losses.record(notice(1, 8, &[4]), &expected, 0), None);
        assert_eq!(losses.record(notice(2, 9, &[5]), &expected, 0), None);
        assert_eq!(losses.record(notice(2, 8, &[4]), &expected, 0), Some([4].into()));
        assert_eq!(losses.due(GRACE_NS), Some([5].into()));
    }

    proptest! {
        /// Every notice takes effect after it arrives, and within the grace period.
        #[test]
        fn every_notice_takes_effect_within_the_grace_period(
            words in prop::collection::vec((0..30u64, 1..5u16, 8..10u16, 0..4usize), 0..30),
            expected in prop::collection::btree_set(1..5u16, 0..4),
        ) {
            let expected: BTreeSet<SlotId> = expected.into_iter().map(slot).collect();
            let mut losses = Losses::default();
            let mut now = 0;
            let mut unapplied: Vec<(u64, usize)> = Vec::new();
            for (pause, from, lost, component) in words {
                now += pause * 1_000_000;
                let due = losses.due(now);
                unapplied.retain(|(_, of)| !due.as_ref().is_some_and(|due| due.contains(of)));
                unapplied.push((now, component));
                let outcome = losses.record(notice(from, lost, &[component]), &expected, now);
                unapplied.retain(|(_, of)| !outcome.as_ref().is_some_and(|outcome| outcome.contains(of)));
                let waits = losses.next_deadline();
                for (since, _) in &unapplied {
                    prop_assert!(waits.is_some_and(|deadline| deadline <= since + GRACE_NS));
                }
            }
            losses.due(now + GRACE_NS);
            prop_assert_eq!(losses.next_deadline(), None);
        }
    }
}
