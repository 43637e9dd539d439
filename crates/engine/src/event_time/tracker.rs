//! Tracks the splits of one task in event time: the watermark, idleness, and which splits to pause.
//!
//! The cost of an update is linear in the number of splits, so the task updates periodically rather than per batch.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::{Mark, Timestamp};

use super::{Grace, SplitClock};

/// The most that one update adds to a split's quiet time. A longer gap between updates is caused by back-pressure or a
/// pause, and does not mean that the split is quiet.
const MAX_QUIET_STEP_NS: u64 = 250_000_000;
/// A split is ahead if it leads the slowest by this much event time, or by `max_delay` if that is longer.
const MAX_DRIFT: Duration = Duration::from_secs(60);
/// A split is paused if the slowest split takes this long to catch up with it. In old data, event time can advance by
/// hours between two updates. Without this allowance, splits that advance together would keep pausing each other.
const MAX_LEAD_NS: u64 = 500_000_000;
/// A split that has delivered nothing for this long no longer causes others to pause.
const STALE_NS: u64 = 2_000_000_000;
/// The task's watermark follows an unconfirmed jump once its split has been caught up for this long.
const UNCONFIRMED_NS: u64 = 1_000_000_000;
/// After a rewind, the watermark stands still for this long. The rewind can reach a bolt by several paths, and a later
/// watermark on the fastest path must not arrive before the rewind has arrived on the others.
const SETTLE_NS: u64 = 500_000_000;
/// The share of a split's records that are behind is measured over about this many records.
const RECENT_RECORDS: usize = 2_000;

/// The last state that a source reported for a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The split may hold unread records, but is not delivering any.
    Behind,
    /// The split is delivering records.
    Reading,
    /// The split's server has no more records at present.
    CaughtUp,
    /// The split has no further records.
    Finished,
}

/// The settings from which a task derives its watermark.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The distance of a split's watermark from its newest time.
    pub max_delay: Duration,
    /// The time after which a split that is caught up stops holding the watermark.
    pub idle_after: Duration,
    /// Whether the watermark follows the clock while all splits are idle. Otherwise it passes an idle split only if
    /// others have continued.
    pub advance_when_idle: bool,
    /// Whether the task's watermark is rewound when a split that it has passed delivers records again.
    pub rewinds: bool,
}

impl Rules {
    /// Returns the time that an idle split gets to resume after another has continued.
    fn grace(self) -> Duration {
        self.idle_after / 2
    }
}

#[derive(Clone, Copy, Debug)]
struct SplitTime {
    clock: SplitClock,
    /// The number of recent records, and how many of them were behind the split's watermark.
    recent: (usize, usize),
    status: Status,
    /// Whether the split does not exist at present, so that it holds no watermark back.
    is_gone: bool,
    /// After a rewind, the event time that caps the watermark, and the nanoseconds left until the cap is lifted.
    settling: Option<(Timestamp, u64)>,
    /// The time for which the source has been polled without any activity on this split.
    quiet_ns: u64,
    /// The period in which the split can resume, while it is idle.
    grace: Grace,
    /// Whether the split has had any activity since the last update.
    touched: bool,
    /// An event time that this split had reached earlier, and the time of that sample. The split is paused if the
    /// slowest split takes too long to reach it.
    lead: (Timestamp, u64),
    paused: bool,
}

fn lower(lowest: &mut Option<Timestamp>, to: Timestamp) {
    *lowest = Some(lowest.map_or(to, |lowest| lowest.min(to)));
}

/// The event time of one task.
#[derive(Debug)]
pub struct Tracker {
    rules: Option<Rules>,
    splits: Vec<SplitTime>,
    finished: usize,
    /// The task's watermark. It is [`Timestamp::MIN`] until every active split has a time.
    pub watermark: Timestamp,
    /// The lowest watermark of an unfinished split, idle or not. It is [`Timestamp::MAX`] without splits.
    pub floor: Timestamp,
    /// Whether receivers may be ahead of `watermark`, because the task has been idle or has just started.
    may_be_passed: bool,
    /// Whether the task is idle, because no split holds back its watermark.
    pub idle: bool,
    /// Whether the last update found all splits quiet.
    all_quiet: bool,
    /// Whether a split still holds the watermark, although the task is idle.
    is_awaited: bool,
    /// The grace period of the splits without rows. It begins once another has some.
    first_rows: Grace,
    /// Whether the task has delivered records since the last update.
    has_delivered: bool,
    updated_ns: u64,
}

impl Tracker {
    /// Creates a tracker without splits. Without rules, it only records which splits have finished.
    pub fn new(rules: Option<Rules>) -> Self {
        Self {
            rules,
            splits: Vec::new(),
            finished: 0,
            watermark: Timestamp::MIN,
            floor: Timestamp::MIN,
            may_be_passed: true,
            idle: false,
            all_quiet: false,
            is_awaited: false,
            first_rows: Grace::default(),
            has_delivered: false,
            updated_ns: 0,
        }
    }

    /// Adds the next split, with its clock from an earlier run.
    pub fn add(&mut self, clock: SplitClock) {
        let (lead, status) = ((Timestamp::MIN, 0), Status::Behind);
        self.splits.push(SplitTime {
            clock,
            recent: (0, 0),
            status,
            is_gone: false,
            settling: None,
            quiet_ns: 0,
            grace: Grace::default(),
            touched: true,
            lead,
            paused: false,
        });
        self.idle = false;
        self.floor = self.floor.min(self.split_watermark(self.splits.len() - 1));
    }

    /// Returns the clock of a split.
    pub fn clock(&self, split: usize) -> SplitClock {
        self.splits[split].clock
    }

    /// Returns the watermark of a split, computed only from its own rows.
    pub fn split_watermark(&self, split: usize) -> Timestamp {
        self.splits[split].clock.high() - self.rules.map_or(Duration::ZERO, |rules| rules.max_delay)
    }

    /// Returns `true` if most of a split's recent records were behind its watermark.
    pub fn is_mostly_behind(&self, split: usize) -> bool {
        let (records, behind) = self.splits[split].recent;
        behind * 2 > records
    }

    /// Prepares for a split's next records. Returns the time to which receivers must rewind before they get them.
    pub fn rewind_for(&mut self, split: usize) -> Option<Timestamp> {
        let own = self.split_watermark(split);
        if !self.rules?.rewinds || !self.may_be_passed && own >= self.watermark {
            return None;
        }
        if self.idle || self.watermark > Timestamp::MIN {
            self.splits[split].settling = Some((self.splits[split].clock.high(), SETTLE_NS));
        }
        self.set_status(split, Status::Reading);
        (self.watermark, self.may_be_passed) = (self.watermark.min(own), false);
        Some(self.watermark)
    }

    /// Records that a split has delivered `records`, of which `behind` were behind its watermark.
    pub fn read(&mut self, split: usize, clock: SplitClock, (records, behind): (usize, usize)) {
        self.set_status(split, Status::Reading);
        self.has_delivered |= records > 0;

        let split = &mut self.splits[split];
        let scale = if split.recent.0 >= RECENT_RECORDS { 2 } else { 1 };
        split.recent = (split.recent.0 / scale + records, split.recent.1 / scale + behind);
        (split.clock, split.touched) = (clock, true);
    }

    /// Records a split's state. A finished split stays finished.
    pub fn set_status(&mut self, split: usize, status: Status) {
        let split = &mut self.splits[split];
        if split.status != status && split.status != Status::Finished {
            (split.status, split.touched) = (status, true);
            split.is_gone = false;
            self.finished += usize::from(status == Status::Finished);
            self.idle &= status != Status::Reading;
        }
    }

    /// Records that a split does not exist until its status changes.
    pub fn set_gone(&mut self, split: usize) {
        self.set_status(split, Status::CaughtUp);
        self.splits[split].is_gone = true;
    }

    /// Records that a split has records which have not been read yet.
    pub fn touch(&mut self, split: usize) {
        self.splits[split].touched = true;
    }

    /// Returns the splits that are caught up, but whose own watermark is behind the task's.
    pub fn overtaken(&self) -> impl Iterator<Item = usize> {
        let is_caught_up = |split: &usize| self.splits[*split].status == Status::CaughtUp;
        (0..self.splits.len()).filter(is_caught_up).filter(|split| self.split_watermark(*split) < self.watermark)
    }

    /// Returns `true` if the task has resumed from a checkpoint that was taken after the final watermark.
    pub fn has_ended(&self) -> bool {
        self.rules.is_some() && self.watermark == Timestamp::MAX
    }

    /// Returns `true` while a recent rewind holds the watermark.
    pub fn is_settling(&self) -> bool {
        self.splits.iter().any(|split| split.settling.is_some())
    }

    /// Returns the number of splits that have not finished.
    pub fn unfinished(&self) -> usize {
        self.splits.len() - self.finished
    }

    /// Raises the splits that are caught up to `now`, for the next update. No later record may have an earlier time.
    ///
    /// Such a split does not become idle, so no other task's watermark can overtake its next record.
    pub fn follow_clock(&mut self, now: Timestamp) {
        for split in &mut self.splits {
            if split.status == Status::CaughtUp && !split.is_gone && !split.touched {
                split.clock.raise(now);
                split.touched = true;
            }
        }
    }

    /// Recomputes the watermark. Set `polled` if the source could deliver records since the last update.
    pub fn update(&mut self, now_ns: u64, polled: bool) {
        let Some(rules @ Rules { max_delay, idle_after, advance_when_idle, .. }) = self.rules else { return };
        let elapsed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.updated_ns, now_ns));
        let passed_ns = elapsed_ns.min(MAX_QUIET_STEP_NS);
        let elapsed_ns = if polled { elapsed_ns.min(MAX_QUIET_STEP_NS) } else { 0 };

        let has_delivered = std::mem::take(&mut self.has_delivered);
        let mut lowest = None;
        let mut highest = Timestamp::MIN;
        let mut floor = None;
        let mut all_quiet = true;
        self.idle = true;
        self.is_awaited = false;

        for split in &mut self.splits {
            let touched = std::mem::take(&mut split.touched);
            split.quiet_ns = if touched { 0 } else { split.quiet_ns + elapsed_ns };
            split.settling = split.settling.and_then(|(high, left_ns)| Some((high, left_ns.checked_sub(passed_ns)?)));

            let silence = Duration::from_nanos(split.quiet_ns);
            let at_end = matches!(split.status, Status::CaughtUp | Status::Finished);
            let quiet = split.settling.is_none() && at_end && !touched && silence >= idle_after;
            let follows_jumps = quiet || at_end && split.quiet_ns >= UNCONFIRMED_NS;
            let high = if follows_jumps { split.clock.newest() } else { split.clock.high() };
            highest = highest.max(high);
            all_quiet &= quiet;

            if let Some((high, _)) = split.settling {
                lower(&mut lowest, high);
                self.idle = false;
            }
            if split.status == Status::Finished || split.is_gone {
                continue;
            }

            lower(&mut floor, split.clock.high());
            self.idle &= quiet;

            if !quiet {
                split.grace = Grace::default();
            } else if has_delivered {
                split.grace.begin(now_ns);
            }

            let grace = if high == Timestamp::MIN { self.first_rows } else { split.grace };
            let is_awaited = !advance_when_idle && !grace.is_over(rules.grace(), now_ns);
            self.is_awaited |= is_awaited;
            if is_awaited || !quiet {
                lower(&mut lowest, high);
            }
        }

        if highest > Timestamp::MIN {
            self.first_rows.begin(now_ns);
        }
        self.floor = if self.splits.is_empty() { Timestamp::MAX } else { floor.unwrap_or(highest) - max_delay };
        self.may_be_passed |= self.idle;
        self.watermark = self.watermark.max(lowest.unwrap_or(highest) - max_delay);

        let was_quiet = std::mem::replace(&mut self.all_quiet, all_quiet);
        if advance_when_idle && all_quiet && was_quiet && self.watermark > Timestamp::MIN {
            self.watermark += Duration::from_nanos(elapsed_ns);
        }
    }

    /// Returns the mark that announces the watermark, and whether the task is idle.
    pub fn mark(&self) -> Mark {
        if !self.idle {
            return Mark::Watermark(self.watermark);
        }

        match self.rules {
            Some(rules) if self.is_awaited => {
                let grace_ms = u32::try_from(rules.grace().as_millis()).unwrap_or(u32::MAX);
                Mark::Paused { at: self.watermark, grace_ms }
            }
            _ => Mark::Idle((self.watermark > Timestamp::MIN).then_some(self.watermark)),
        }
    }

    /// Returns the event time of the slowest split that is delivering records.
    pub fn slowest(&self) -> Option<Timestamp> {
        let is_delivering = |split: &&SplitTime| {
            split.status == Status::Reading && split.clock.high() > Timestamp::MIN && split.quiet_ns < STALE_NS
        };
        self.splits.iter().filter(is_delivering).map(|split| split.clock.high()).min()
    }

    /// Calls `pause` for each split that must be paused or resumed. `slowest` is the minimum of
    /// [`slowest`](Self::slowest) over the slot's tasks.
    pub fn align(&mut self, slowest: Option<Timestamp>, mut pause: impl FnMut(usize, bool)) {
        let Some(Rules { max_delay, .. }) = self.rules else { return };
        let limit = slowest.map_or(Timestamp::MAX, |slowest| slowest + max_delay.max(MAX_DRIFT));
        for (index, split) in self.splits.iter_mut().enumerate() {
            if split.status != Status::Reading || split.lead.0 <= limit {
                split.lead = (split.clock.high(), self.updated_ns);
            }
            let paused = self.updated_ns - split.lead.1 >= MAX_LEAD_NS;
            // Count a paused split as active, so that its silence does not make it stale.
            split.touched |= paused;
            if std::mem::replace(&mut split.paused, paused) != paused {
                pause(index, paused);
            }
        }
    }
}

/// The slowest split of each task in a slot.
#[derive(Debug, Default)]
pub struct Alignment(BTreeMap<usize, (Timestamp, u64)>);

impl Alignment {
    /// Records a task's slowest split, and returns the slowest of all tasks that have reported recently.
    pub fn report(&mut self, task: usize, slowest: Option<Timestamp>, now_ns: u64) -> Option<Timestamp> {
        self.0.retain(|other, (_, at_ns)| *other != task && now_ns.saturating_sub(*at_ns) < STALE_NS);
        self.0.extend(slowest.map(|slowest| (task, (slowest, now_ns))));
        self.0.values().map(|(slowest, _)| *slowest).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_NS: u64 = 100_000_000;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_millis(seconds * 1_000)
    }

    fn tracker(splits: usize) -> Tracker {
        let [max_delay, idle_after] = [5, 1].map(Duration::from_secs);
        let mut tracker = Tracker::new(Some(Rules { max_delay, idle_after, advance_when_idle: true, rewinds: true }));
        (0..splits).for_each(|_| tracker.add(SplitClock::new(Timestamp::MIN, [])));
        tracker
    }

    fn read(tracker: &mut Tracker, split: usize, high: Timestamp) {
        tracker.read(split, SplitClock::new(high, []), (1, 0));
    }

    /// Updates `steps` times, and returns the pause calls.
    fn run(tracker: &mut Tracker, steps: u64) -> Vec<(usize, bool)> {
        let mut calls = Vec::new();
        for _ in 0..steps {
            tracker.update(tracker.updated_ns + STEP_NS, true);
            tracker.align(tracker.slowest(), |split, paused| calls.push((split, paused)));
        }
        calls
    }

    #[test]
    fn only_a_split_without_unread_records_follows_the_clock() {
        let mut tracker = tracker(2);
        read(&mut tracker, 0, at(100));
        tracker.set_status(0, Status::CaughtUp);
        tracker.set_status(1, Status::CaughtUp);
        run(&mut tracker, 1);

        for now in 101..=120 {
            tracker.follow_clock(at(now));
            run(&mut tracker, 1);
            assert_eq!((tracker.watermark, tracker.idle), (at(now - 5), false));
        }

        tracker.touch(1);
        tracker.follow_clock(at(200));
        run(&mut tracker, 1);
        assert_eq!(tracker.watermark, at(115));
    }

    #[test]
    fn a_split_that_is_gone_holds_the_watermark_only_once_it_is_back() {
        let mut tracker = tracker(2);
        read(&mut tracker, 0, at(100));
        read(&mut tracker, 1, at(10));

        tracker.set_gone(1);
        run(&mut tracker, 1);
        assert_eq!(tracker.watermark, at(95));

        tracker.set_status(1, Status::Behind);
        read(&mut tracker, 0, at(200));
        run(&mut tracker, 1);
        assert_eq!(tracker.watermark, at(95));
    }

    #[test]
    fn a_silent_split_holds_the_watermark_until_it_has_been_caught_up_for_long_enough() {
        let mut tracker = tracker(2);
        read(&mut tracker, 0, at(100));
        run(&mut tracker, 50);
        tracker.set_status(1, Status::CaughtUp);
        run(&mut tracker, 10);
        assert_eq!(tracker.watermark, Timestamp::MIN);
        run(&mut tracker, 1);
        assert_eq!((tracker.watermark, tracker.idle), (at(95), false));
    }

    #[test]
    fn the_watermark_goes_back_for_a_split_that_idleness_has_passed() {
        let mut tracker = tracker(1);
        assert_eq!([tracker.rewind_for(0), tracker.rewind_for(0)], [Some(Timestamp::MIN), None]);
        read(&mut tracker, 0, at(100));
        tracker.set_status(0, Status::CaughtUp);
        run(&mut tracker, 111);
        assert_eq!((tracker.watermark, tracker.floor), (at(105), at(95)));
        assert_eq!([tracker.rewind_for(0), tracker.rewind_for(0)], [Some(at(95)), None]);
        assert!(!tracker.idle);
        read(&mut tracker, 0, at(200));
        run(&mut tracker, 5);
        assert_eq!((tracker.watermark, tracker.is_settling()), (at(95), true));
        run(&mut tracker, 1);
        assert_eq!((tracker.watermark, tracker.is_settling()), (at(195), false));
    }

    #[test]
    fn back_pressure_makes_no_split_idle() {
        let mut tracker = tracker(1);
        tracker.set_status(0, Status::CaughtUp);
        run(&mut tracker, 1);
        tracker.update(3_600 * 10 * STEP_NS, true);
        (1..100).for_each(|_| tracker.update(tracker.updated_ns + STEP_NS, false));
        assert!(!tracker.idle);
    }

    #[test]
    fn quiet_splits_follow_the_clock_until_one_is_disconnected() {
        let mut tracker = tracker(2);
        for (split, high) in [(0, 100), (1, 110)] {
            read(&mut tracker, split, at(high));
            tracker.set_status(split, Status::CaughtUp);
        }
        run(&mut tracker, 11);
        assert_eq!((tracker.watermark, tracker.idle), (at(105), true));
        run(&mut tracker, 30);
        assert_eq!(tracker.watermark, at(108));
        tracker.set_status(0, Status::Behind);
        run(&mut tracker, 30);
        assert_eq!((tracker.watermark, tracker.idle), (at(108), false));
    }

    #[test]
    fn event_time_does_not_follow_the_clock_across_a_pause() {
        let mut tracker = tracker(1);
        read(&mut tracker, 0, at(100));
        tracker.set_status(0, Status::CaughtUp);
        run(&mut tracker, 21);
        assert_eq!(tracker.watermark, at(96));
        tracker.update(tracker.updated_ns + 600 * STEP_NS, true);
        assert!(tracker.watermark < at(97));
    }

    #[test]
    fn a_split_is_paused_only_while_a_slower_one_delivers() {
        let mut tracker = tracker(3);
        read(&mut tracker, 0, at(0));
        read(&mut tracker, 1, at(1_000));
        assert_eq!(run(&mut tracker, 6), [(1, true)]);
        read(&mut tracker, 0, at(2_000));
        assert_eq!(run(&mut tracker, 6), [(1, false), (0, true)]);
        assert_eq!(run(&mut tracker, 25), [(0, false)]);
    }

    #[test]
    fn splits_that_advance_together_are_not_paused() {
        let mut tracker = tracker(2);
        for hour in 1..100 {
            read(&mut tracker, 0, at(hour * 3_600));
            read(&mut tracker, 1, at((hour + 2) * 3_600));
            assert_eq!(run(&mut tracker, 1), []);
        }
    }
}
