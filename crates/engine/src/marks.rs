//! Combines the watermarks and checkpoint barriers from all senders of a task.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::{Mark, Timestamp};

use crate::event_time::Grace;

/// The watermark of a receiver: the minimum over its active senders.
///
/// There is none until every sender has sent a watermark or gone idle, and only [`Mark::Rewind`] lowers it. A finished
/// sender is at [`Timestamp::MAX`]. When all unfinished senders are idle, the receiver is idle too. Its watermark is then the highest
/// finite one that it has received, so that the order in which senders go idle does not matter.
///
/// A [paused](Mark::Paused) sender holds the watermark like an active one, until its [`Grace`] period is over.
///
/// Senders over edges that close a cycle are not counted, because they would wait for themselves.
#[derive(Clone, Debug)]
pub struct Watermarks {
    /// Each sender's latest state, as an [event-time mark](Mark::is_event_time).
    senders: Box<[Option<Mark>]>,
    /// The senders whose state is [`Mark::Paused`].
    paused: BTreeMap<usize, Grace>,
    /// The grace period of the senders without a watermark. It begins once another has one.
    first_rows: Grace,
    /// The highest watermark below [`Timestamp::MAX`] from any sender.
    highest: Option<Timestamp>,
    /// The mark that was returned last.
    forwarded: Option<Mark>,
    /// The latest floor of each sender, and the lowest floor that was last returned to the caller.
    floors: Box<[Option<Timestamp>]>,
    floor: Option<Timestamp>,
}

const FINISHED: Mark = Mark::Watermark(Timestamp::MAX);

impl Watermarks {
    /// Creates the watermark of a receiver whose senders are numbered from 0.
    pub fn new(senders: usize) -> Self {
        Self {
            senders: vec![None; senders].into(),
            paused: BTreeMap::new(),
            first_rows: Grace::default(),
            highest: None,
            forwarded: None,
            floors: vec![None; senders].into(),
            floor: None,
        }
    }

    /// Records a sender's event-time mark. Returns the mark to forward if the receiver's watermark or floor changed, or
    /// if it became idle or active. An unknown sender is ignored.
    pub fn advance(&mut self, sender: usize, mark: Mark, now_ns: u64) -> Option<Mark> {
        self.advance_all([sender], mark, now_ns)
    }

    /// Like [`advance`](Self::advance), for several senders at once.
    pub fn advance_all(&mut self, senders: impl IntoIterator<Item = usize>, mark: Mark, now_ns: u64) -> Option<Mark> {
        match mark {
            Mark::Floor(floor) => self.set_floor(senders, floor),
            Mark::Rewind(to) => self.rewind(senders, to, now_ns),
            _ => self.raise(senders, mark, now_ns),
        }
    }

    fn set_floor(&mut self, senders: impl IntoIterator<Item = usize>, floor: Timestamp) -> Option<Mark> {
        for sender in senders {
            self.floors.get_mut(sender).into_iter().for_each(|known| *known = Some(floor));
        }
        let unfinished = self.floors.iter().zip(&self.senders).filter(|(_, mark)| **mark != Some(FINISHED));
        let lowest = unfinished.filter_map(|(floor, _)| *floor).min()?;
        (self.floor.replace(lowest) != Some(lowest)).then_some(Mark::Floor(lowest))
    }

    /// Applies a rewind from these senders. It is always forwarded, because downstream watermarks may have passed this
    /// receiver's while it was idle.
    fn rewind(&mut self, senders: impl IntoIterator<Item = usize>, to: Timestamp, now_ns: u64) -> Option<Mark> {
        let mut senders = senders.into_iter().peekable();
        senders.peek()?;
        for sender in senders {
            self.senders.get_mut(sender).into_iter().flatten().for_each(|known| *known = known.rewound(to));
            self.paused.remove(&sender);
        }
        self.begin_grace(now_ns);

        let known = self.senders.iter().flatten().filter_map(|mark| mark.watermark());
        self.highest = known.filter(|at| (Timestamp::MIN < *at) && *at < Timestamp::MAX).max();
        self.forwarded = self.forwarded.map(|mark| mark.rewound(to));
        Some(Mark::Rewind(to))
    }

    fn raise(&mut self, senders: impl IntoIterator<Item = usize>, mark: Mark, now_ns: u64) -> Option<Mark> {
        let current = self.current();
        let mut may_change = false;
        let mut has_continued = false;

        for sender in senders {
            let Some(known) = self.senders.get_mut(sender) else { continue };
            // An active sender that is ahead of the watermark does not hold it.
            may_change |= !matches!(*known, Some(Mark::Watermark(at)) if Some(at) > current);
            has_continued |= known.is_some_and(|before| shows_new_rows(before, mark));

            let mark = mark.after(*known);
            if mark.watermark() == Some(Timestamp::MAX) {
                *known = Some(FINISHED);
            } else {
                *known = Some(mark);
                self.highest = self.highest.max(mark.watermark());
            }

            if let Some(Mark::Paused { .. }) = known {
                self.paused.entry(sender).or_default();
            } else {
                self.paused.remove(&sender);
            }
        }

        if self.highest > Some(Timestamp::MIN) {
            self.first_rows.begin(now_ns);
        }
        if has_continued {
            self.begin_grace(now_ns);
        }
        // If a paused sender holds the watermark, any other can be the last to go idle.
        may_change |= !self.paused.is_empty();
        self.pass_paused(now_ns);

        let mark = may_change.then(|| self.combined()).flatten()?.after(self.forwarded);
        (self.forwarded.replace(mark) != Some(mark)).then_some(mark)
    }

    fn begin_grace(&mut self, now_ns: u64) {
        for grace in self.paused.values_mut() {
            grace.begin(now_ns);
        }
    }

    /// Turns the paused senders whose grace period is over into idle ones.
    ///
    /// This needs no timer. The sender that has continued either goes on, or reports its own pause two grace periods later.
    fn pass_paused(&mut self, now_ns: u64) {
        self.paused.retain(|sender, grace| {
            let Some(mark @ Mark::Paused { at, grace_ms }) = self.senders[*sender] else { return false };
            let grace = if at == Timestamp::MIN { self.first_rows } else { *grace };

            let is_over = grace.is_over(Duration::from_millis(grace_ms.into()), now_ns);
            if is_over {
                self.senders[*sender] = Some(Mark::Idle(mark.watermark()));
            }
            !is_over
        });
    }

    /// Forgets the marks of a sender that has restarted elsewhere. It holds the watermark until it sends another.
    pub fn restart(&mut self, sender: usize) {
        if let Some(known) = self.senders.get_mut(sender) {
            *known = None;
        }
        self.paused.remove(&sender);
    }

    /// Returns the watermark, if there is one yet.
    #[inline]
    pub fn current(&self) -> Option<Timestamp> {
        self.forwarded.and_then(Mark::watermark)
    }

    /// Combines the senders' states. Returns `None` while one has sent nothing.
    fn combined(&self) -> Option<Mark> {
        let combined = Mark::combine(self.senders.iter().copied())?;
        let paused = self.paused.keys().filter_map(|sender| self.senders[*sender]);
        let oldest = paused.min_by_key(|mark| mark.watermark());

        Some(match (combined, oldest) {
            (Mark::Watermark(_), None) => combined,
            (Mark::Watermark(active), Some(oldest)) => oldest.rewound(active),
            _ if self.forwarded == Some(FINISHED) => FINISHED,
            (_, Some(oldest)) => oldest,
            (_, None) => Mark::Idle(self.highest),
        })
    }
}

/// Returns `true` if a sender's `next` mark shows that it has read rows since the one `before`.
///
/// An active sender's first watermark does not, because it also appears when a split without rows is passed.
fn shows_new_rows(before: Mark, next: Mark) -> bool {
    let Mark::Watermark(to) = next else { return false };
    let from = before.watermark().unwrap_or(Timestamp::MIN);

    from < to && to < Timestamp::MAX && before != Mark::Watermark(Timestamp::MIN)
}

/// Aligns checkpoint barriers: a receiver forwards one once it has come from every sender.
///
/// Each sender's barriers ascend, and so do the forwarded ones. Senders over edges that close a cycle are not counted,
/// because they would wait for themselves.
#[derive(Clone, Debug)]
pub struct Barriers {
    /// The highest barrier of each sender.
    senders: Box<[Option<u64>]>,
    /// For each incomplete barrier, the number of senders that have sent it.
    waiting: BTreeMap<u64, usize>,
}

impl Barriers {
    /// Creates the alignment for a receiver whose senders are numbered from 0.
    pub fn new(senders: usize) -> Self {
        Self { senders: vec![None; senders].into(), waiting: BTreeMap::new() }
    }

    /// Records a sender's barrier. Returns `true` if it has now come from all senders, and must be forwarded.
    ///
    /// A barrier that does not ascend or has an unknown sender is ignored. Forwarding a barrier discards lower
    /// incomplete ones, which some sender has skipped.
    pub fn arrive(&mut self, sender: usize, barrier: u64) -> bool {
        let Some(highest) = self.senders.get_mut(sender) else { return false };
        if *highest >= Some(barrier) {
            return false;
        }
        *highest = Some(barrier);
        let sent = self.waiting.entry(barrier).or_default();
        *sent += 1;
        if *sent < self.senders.len() {
            return false;
        }
        self.waiting = self.waiting.split_off(&barrier);
        self.waiting.remove(&barrier);
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(micros: i64) -> Mark {
        Mark::Watermark(Timestamp::from_micros(micros))
    }

    fn idle(micros: i64) -> Mark {
        Mark::Idle(at(micros).watermark())
    }

    const IDLE: Mark = Mark::Idle(None);

    #[test]
    fn a_sender_that_returns_from_idle_holds_the_watermark_without_lowering_it() {
        let mut marks = Watermarks::new(2);
        assert_eq!(marks.advance(0, at(10), 0), None);
        assert_eq!(marks.advance(1, IDLE, 0), Some(at(10)));
        assert_eq!(marks.advance(0, at(20), 0), Some(at(20)));
        assert_eq!(marks.advance(1, at(5), 0), None);
        assert_eq!(marks.advance(0, at(30), 0), None);
        assert_eq!(marks.advance(1, at(25), 0), Some(at(25)));
    }

    #[test]
    fn a_rewind_holds_the_watermark_until_its_sender_has_caught_up() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, idle(10), 0);
        assert_eq!(marks.advance(1, at(50), 0), Some(at(50)));
        let rewind = Mark::Rewind(Timestamp::from_micros(8));
        assert_eq!(marks.advance(0, rewind, 0), Some(rewind));
        assert_eq!(marks.advance(1, at(60), 0), None);
        assert_eq!(marks.advance(0, at(9), 0), Some(at(9)));
        assert_eq!(marks.advance(0, at(70), 0), Some(at(60)));
    }

    #[test]
    fn the_floor_is_the_lowest_of_the_unfinished_senders() {
        let (mut marks, floor) = (Watermarks::new(3), |micros| Mark::Floor(Timestamp::from_micros(micros)));
        assert_eq!(marks.advance(0, floor(20), 0), Some(floor(20)));
        assert_eq!(marks.advance(1, floor(10), 0), Some(floor(10)));
        marks.advance(1, IDLE, 0);
        assert_eq!(marks.advance(0, floor(30), 0), None);
        marks.advance(1, FINISHED, 0);
        assert_eq!(marks.advance(0, floor(40), 0), Some(floor(40)));
    }

    #[test]
    fn the_order_in_which_senders_go_idle_does_not_matter() {
        for (first, second) in [(0, 1), (1, 0)] {
            let mut marks = Watermarks::new(2);
            marks.advance(0, at(10), 0);
            marks.advance(1, at(20), 0);
            marks.advance(first, IDLE, 0);
            assert_eq!(marks.advance(second, IDLE, 0), Some(idle(20)));
            assert_eq!(marks.advance(second, IDLE, 0), None);
            assert_eq!(marks.advance(0, at(11), 0), Some(at(20)), "receivers learn that it is active again");
        }
    }

    const SECOND: u64 = 1_000_000_000;

    fn paused(micros: i64) -> Mark {
        Mark::Paused { at: Timestamp::from_micros(micros), grace_ms: 15_000 }
    }

    #[test]
    fn the_oldest_of_the_senders_that_pause_together_holds_the_watermark() {
        for order in [[0, 1], [1, 0]] {
            let times = [10, 20];
            let mut marks = Watermarks::new(2);
            for sender in order {
                marks.advance(sender, at(times[sender]), 0);
            }

            assert_eq!(marks.advance(order[0], paused(times[order[0]]), 30 * SECOND), None);
            assert_eq!(marks.advance(order[1], paused(times[order[1]]), 50 * SECOND), Some(paused(10)));

            assert_eq!(marks.advance(1, at(21), 600 * SECOND), Some(at(10)));
            assert_eq!(marks.advance(1, at(22), 614 * SECOND), None);
            assert_eq!(marks.advance(0, at(11), 614 * SECOND), Some(at(11)));
            assert_eq!(marks.advance(1, at(23), 700 * SECOND), None);
        }
    }

    #[test]
    fn a_paused_sender_is_passed_once_its_grace_period_is_over() {
        let rewind = Mark::Rewind(Timestamp::from_micros(20));

        for (resumes, later, expected) in [(at(21), at(22), at(22)), (rewind, paused(20), paused(20))] {
            let mut marks = Watermarks::new(2);
            marks.advance(0, paused(10), 0);
            marks.advance(1, paused(20), 0);

            marks.advance(1, resumes, 100 * SECOND);
            assert_eq!(marks.current(), at(10).watermark());
            assert_eq!(marks.advance(1, later, 115 * SECOND), Some(expected));
        }
    }

    #[test]
    fn a_sender_without_rows_is_awaited_from_the_first_row_of_another() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, paused(i64::MIN), 0);
        assert_eq!(marks.advance(1, paused(i64::MIN), 0), Some(paused(i64::MIN)));

        assert_eq!(marks.advance(1, at(20), 100 * SECOND), Some(at(i64::MIN)));
        assert_eq!(marks.advance(1, paused(20), 130 * SECOND), Some(paused(20)));
    }

    #[test]
    fn the_clock_of_an_idle_sender_and_a_first_watermark_pass_no_paused_sender() {
        let mut marks = Watermarks::new(3);
        marks.advance(0, paused(10), 0);
        marks.advance(1, idle(20), 0);
        marks.advance(2, at(i64::MIN), 0);

        assert_eq!(marks.advance(2, at(30), SECOND), Some(at(10)));
        assert_eq!(marks.advance(1, idle(40), 20 * SECOND), None);
        assert_eq!(marks.advance(2, paused(30), 60 * SECOND), Some(paused(10)));
    }

    #[test]
    fn idle_and_finished_senders_do_not_end_the_input() {
        let mut marks = Watermarks::new(2);
        assert_eq!(marks.advance(0, FINISHED, 0), None);
        assert_eq!(marks.advance(1, IDLE, 0), Some(IDLE));
        assert_eq!(marks.advance(0, IDLE, 0), None);
        assert_eq!(marks.advance(1, idle(7), 0), Some(idle(7)));
        assert_eq!(marks.advance(1, FINISHED, 0), Some(FINISHED));
        marks.restart(1);
        assert_eq!(marks.advance(1, IDLE, 0), None);
    }

    #[test]
    fn there_is_no_watermark_until_every_sender_has_sent_one() {
        let mut marks = Watermarks::new(3);
        assert_eq!(marks.advance(0, at(50), 0), None);
        assert_eq!(marks.advance(1, at(10), 0), None);
        assert_eq!(marks.advance(1, at(20), 0), None);
        assert_eq!(marks.current(), None);
        assert_eq!(marks.advance(2, at(30), 0), Some(at(20)));
        assert_eq!(marks.current(), at(20).watermark());
    }

    #[test]
    fn the_watermark_rises_only_with_the_slowest_sender() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, at(10), 0);
        assert_eq!(marks.advance(1, at(20), 0), Some(at(10)));
        assert_eq!(marks.advance(1, at(30), 0), None);
        assert_eq!(marks.advance(0, at(25), 0), Some(at(25)));
        assert_eq!(marks.advance(0, at(99), 0), Some(at(30)));
    }

    #[test]
    fn two_senders_at_the_minimum_must_both_move() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, at(10), 0);
        marks.advance(1, at(10), 0);
        assert_eq!(marks.advance(0, at(20), 0), None);
        assert_eq!(marks.advance(1, at(15), 0), Some(at(15)));
    }

    #[test]
    fn a_lower_watermark_from_a_sender_is_ignored() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, at(10), 0);
        marks.advance(1, at(20), 0);
        assert_eq!(marks.advance(0, at(5), 0), None);
        assert_eq!(marks.advance(0, at(10), 0), None);
        assert_eq!(marks.current(), at(10).watermark());
        assert_eq!(marks.advance(1, at(4), 0), None);
        assert_eq!(marks.advance(0, at(20), 0), Some(at(20)));
    }

    #[test]
    fn a_finished_sender_does_not_hold_the_watermark() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, at(10), 0);
        assert_eq!(marks.advance(1, FINISHED, 0), Some(at(10)));
        assert_eq!(marks.advance(0, at(11), 0), Some(at(11)));
        assert_eq!(marks.advance(0, FINISHED, 0), Some(FINISHED));
    }

    #[test]
    fn a_restarted_sender_holds_the_watermark_until_it_has_caught_up() {
        let mut marks = Watermarks::new(2);
        marks.advance(0, at(10), 0);
        marks.advance(1, at(20), 0);
        marks.restart(0);
        assert_eq!(marks.advance(1, at(30), 0), None);
        assert_eq!(marks.advance(0, at(4), 0), None, "it repeats what was before the watermark");
        assert_eq!(marks.advance(1, at(40), 0), None);
        assert_eq!(marks.current(), at(10).watermark());
        assert_eq!(marks.advance(0, at(11), 0), Some(at(11)));
    }

    #[test]
    fn several_senders_that_advance_together_raise_it_once() {
        let mut marks = Watermarks::new(3);
        assert_eq!(marks.advance_all([0, 2], at(10), 0), None);
        assert_eq!(marks.advance(1, at(30), 0), Some(at(10)));
        assert_eq!(marks.advance_all([0, 2, 9], at(20), 0), Some(at(20)));
        assert_eq!(marks.advance_all([1], at(40), 0), None);
        assert_eq!(marks.advance_all([], at(50), 0), None);
    }

    #[test]
    fn the_minimum_timestamp_is_a_valid_watermark() {
        let mut marks = Watermarks::new(1);
        assert_eq!(marks.advance(0, at(i64::MIN), 0), Some(at(i64::MIN)));
        assert_eq!(marks.advance(0, at(i64::MIN), 0), None);
    }

    #[test]
    fn senders_that_are_not_counted_change_nothing() {
        assert_eq!(Watermarks::new(0).advance(0, at(1), 0), None);
        let mut marks = Watermarks::new(1);
        assert_eq!(marks.advance(1, at(1), 0), None);
        assert_eq!(marks.current(), None);
    }

    #[test]
    fn a_barrier_is_passed_on_once_it_has_come_from_every_sender() {
        let mut barriers = Barriers::new(3);
        assert_eq!(
            [(0, 0), (2, 0), (0, 1), (1, 0)].map(|(of, number)| barriers.arrive(of, number)),
            [false, false, false, true]
        );
        assert!(!barriers.arrive(1, 1));
        assert!(barriers.arrive(2, 1), "the first sender ran ahead");
        assert!(barriers.waiting.is_empty());
    }

    #[test]
    fn a_repeated_barrier_or_an_unknown_sender_is_ignored() {
        let mut barriers = Barriers::new(2);
        assert!(!barriers.arrive(0, 5));
        assert!(!barriers.arrive(0, 5), "one sender is not two");
        assert!(!barriers.arrive(0, 4));
        assert!(!barriers.arrive(2, 5));
        assert!(barriers.arrive(1, 5));
        assert!(!barriers.arrive(1, 5), "it was passed on");
        assert!(!Barriers::new(0).arrive(0, 1));
    }

    #[test]
    fn a_skipped_barrier_is_discarded_for_a_later_one() {
        let mut barriers = Barriers::new(2);
        assert!(!barriers.arrive(0, 1));
        assert!(!barriers.arrive(0, 3));
        assert!(!barriers.arrive(1, 2));
        assert!(barriers.arrive(1, 3));
        assert!(barriers.waiting.is_empty(), "1 and 2 can't come any more");
    }

    proptest! {
        #[test]
        fn complete_barriers_are_forwarded_in_order(
            senders in 1..5usize,
            steps in prop::collection::vec(0..5usize, 0..60),
        ) {
            let mut barriers = Barriers::new(senders);
            let mut sent = vec![0u64; senders];
            let mut passed = 0;
            for sender in steps.into_iter().filter(|sender| *sender < senders) {
                sent[sender] += 1;
                let on = barriers.arrive(sender, sent[sender]);
                passed += u64::from(on);
                prop_assert_eq!(passed, sent.iter().copied().min().unwrap_or(0));
                prop_assert!(!on || sent[sender] == passed);
            }
        }

        #[test]
        fn the_watermark_never_goes_back_and_is_idle_exactly_when_all_unfinished_senders_are(
            steps in prop::collection::vec((0..3usize, prop_oneof![
                6 => (0..20i64).prop_map(at), 3 => Just(IDLE), 2 => (0..20i64).prop_map(idle), 1 => Just(FINISHED),
            ]), 0..40),
        ) {
            let mut marks = Watermarks::new(3);
            let (mut senders, mut last) = ([None; 3], None::<Mark>);
            for (sender, mark) in steps {
                if senders[sender] != Some(FINISHED) {
                    senders[sender] = Some(mark.after(senders[sender]));
                }
                let before = marks.current();
                last = marks.advance(sender, mark, 0).or(last);
                prop_assert!(marks.current() >= before);
                let open: Vec<_> = senders.into_iter().filter(|mark| *mark != Some(FINISHED)).collect();
                let active = open.iter().filter(|mark| !matches!(mark, Some(Mark::Idle(_))));
                let minimum = active.map(|mark| mark.and_then(Mark::watermark)).min();
                prop_assert_eq!(last == Some(FINISHED), open.is_empty());
                prop_assert_eq!(matches!(last, Some(Mark::Idle(_))), !open.is_empty() && minimum.is_none());
                if let Some(minimum) = minimum {
                    prop_assert_eq!(marks.current(), minimum.max(before));
                }
            }
        }

        #[test]
        fn the_watermark_is_the_minimum_of_the_highest_marks(
            senders in 1..5usize,
            steps in prop::collection::vec((0..5usize, prop_oneof![-5..20i64, Just(i64::MIN), Just(i64::MAX)]), 0..60),
        ) {
            let mut marks = Watermarks::new(senders);
            let mut highest = vec![None; senders];
            let mut last = None;
            for (sender, micros) in steps {
                let advanced = marks.advance(sender, at(micros), 0);
                if let Some(highest) = highest.get_mut(sender) {
                    *highest = (*highest).max(Some(micros));
                }
                let naive = if highest.contains(&None) { None } else { highest.iter().copied().min().flatten().map(at) };
                prop_assert_eq!(advanced, if naive == last { None } else { naive });
                prop_assert_eq!(marks.current(), naive.and_then(Mark::watermark));
                last = naive;
            }
        }
    }
}
