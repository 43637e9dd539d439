//! Tracks the splits of one task in event time: the watermark, idleness, and which splits to pause.
//!
//! The cost of an update is linear in the number of splits, so the task updates periodically rather than per batch.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::Timestamp;

use super::{EventTime, nanos};

/// One update adds at most this much to a split's quiet time. Longer gaps come from back-pressure or a pause, and say
/// nothing about the split.
const MAX_QUIET_STEP_NS: u64 = 250_000_000;
/// A split is ahead if it leads the slowest by this much event time, or by `max_delay` if that is longer.
const MAX_DRIFT: Duration = Duration::from_secs(60);
/// A split is paused if the slowest takes this long to catch up with it. Old data can span hours between two updates,
/// so without this allowance, splits that advance together would take turns.
const MAX_LEAD_NS: u64 = 500_000_000;
/// A split that has delivered nothing for this long no longer causes others to pause.
const STALE_NS: u64 = 2_000_000_000;

/// The last state that a source reported for a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// It may hold unread records, but is not delivering any.
    Behind,
    Reading,
    CaughtUp,
    Finished,
}

#[derive(Clone, Copy, Debug)]
struct SplitTime {
    /// The highest event time so far, or [`Timestamp::MIN`].
    high: Timestamp,
    status: Status,
    /// The time for which the source was polled without news of this split.
    quiet_ns: u64,
    /// Whether there was news since the last update.
    touched: bool,
    /// An earlier value of `high` that the slowest split must reach, and the time at which it was taken.
    lead: (Timestamp, u64),
    paused: bool,
}

/// The event time of one task.
#[derive(Debug)]
pub(super) struct Tracker {
    settings: Option<EventTime>,
    splits: Vec<SplitTime>,
    finished: usize,
    /// No row before this time is accepted. [`Timestamp::MIN`] until every active split has a time.
    pub watermark: Timestamp,
    /// Whether no split holds the watermark.
    pub idle: bool,
    /// Whether the last update found all splits quiet.
    all_quiet: bool,
    updated_ns: u64,
}

impl Tracker {
    pub fn new(settings: Option<EventTime>) -> Self {
        let watermark = Timestamp::MIN;
        Self { settings, splits: Vec::new(), finished: 0, watermark, idle: false, all_quiet: false, updated_ns: 0 }
    }

    /// Adds the next split, with the highest event time of an earlier run.
    pub fn add(&mut self, high: Timestamp) {
        let lead = (Timestamp::MIN, 0);
        self.splits.push(SplitTime { high, status: Status::Behind, quiet_ns: 0, touched: true, lead, paused: false });
        self.idle = false;
    }

    /// Returns the highest event time of a split.
    pub fn high(&self, split: usize) -> Timestamp {
        self.splits[split].high
    }

    /// Records that a split has delivered records, and that its highest event time is now `high`.
    pub fn read(&mut self, split: usize, high: Timestamp) {
        self.set_status(split, Status::Reading);
        (self.splits[split].high, self.splits[split].touched) = (high, true);
    }

    /// Records a split's state. A finished split stays finished.
    pub fn set_status(&mut self, split: usize, status: Status) {
        let split = &mut self.splits[split];
        if split.status != status && split.status != Status::Finished {
            (split.status, split.touched) = (status, true);
            self.finished += usize::from(status == Status::Finished);
            self.idle &= status != Status::Reading;
        }
    }

    /// Records that a split has records which have not been read yet.
    pub fn touch(&mut self, split: usize) {
        self.splits[split].touched = true;
    }

    /// Returns the splits that are caught up, but whose own watermark is behind the task's.
    pub fn overtaken(&self) -> impl Iterator<Item = usize> {
        let max_delay = self.settings.as_ref().map_or(Duration::ZERO, |settings| settings.max_delay);
        let is_overtaken =
            move |split: &SplitTime| split.status == Status::CaughtUp && split.high - max_delay < self.watermark;
        (0..).zip(&self.splits).filter_map(move |(index, split)| is_overtaken(split).then_some(index))
    }

    /// Returns `true` if the task has resumed from a checkpoint that was taken after the final watermark.
    pub fn has_ended(&self) -> bool {
        self.settings.is_some() && self.watermark == Timestamp::MAX
    }

    pub fn all_finished(&self) -> bool {
        self.finished == self.splits.len()
    }

    /// Recomputes the watermark. `polled` tells whether the source could deliver records since the last update.
    pub fn update(&mut self, now_ns: u64, polled: bool) {
        let Some(EventTime { max_delay, idle_after, advance_when_idle, .. }) = self.settings else { return };
        let elapsed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.updated_ns, now_ns));
        let elapsed_ns = if polled { elapsed_ns.min(MAX_QUIET_STEP_NS) } else { 0 };
        let (mut lowest, mut highest, mut all_quiet) = (None::<Timestamp>, Timestamp::MIN, true);
        for split in &mut self.splits {
            let touched = std::mem::take(&mut split.touched);
            split.quiet_ns = if touched { 0 } else { split.quiet_ns + elapsed_ns };
            let at_end = matches!(split.status, Status::CaughtUp | Status::Finished);
            let quiet = at_end && !touched && split.quiet_ns >= nanos(idle_after);
            if !quiet && split.status != Status::Finished {
                lowest = Some(lowest.map_or(split.high, |lowest| lowest.min(split.high)));
            }
            highest = highest.max(split.high);
            all_quiet &= quiet;
        }
        self.idle = lowest.is_none();
        self.watermark = self.watermark.max(lowest.unwrap_or(highest) - max_delay);
        let was_quiet = std::mem::replace(&mut self.all_quiet, all_quiet);
        if advance_when_idle && all_quiet && was_quiet && self.watermark > Timestamp::MIN {
            self.watermark += Duration::from_nanos(elapsed_ns);
        }
    }

    /// Returns the event time of the slowest split that is delivering records.
    pub fn slowest(&self) -> Option<Timestamp> {
        let is_delivering = |split: &&SplitTime| {
            split.status == Status::Reading && split.high > Timestamp::MIN && split.quiet_ns < STALE_NS
        };
        self.splits.iter().filter(is_delivering).map(|split| split.high).min()
    }

    /// Calls `pause` for each split that must be paused or resumed. `slowest` is the minimum of
    /// [`slowest`](Self::slowest) over the slot's tasks.
    pub fn align(&mut self, slowest: Option<Timestamp>, mut pause: impl FnMut(usize, bool)) {
        let Some(EventTime { max_delay, .. }) = self.settings else { return };
        let limit = slowest.map_or(Timestamp::MAX, |slowest| slowest + max_delay.max(MAX_DRIFT));
        for (index, split) in self.splits.iter_mut().enumerate() {
            if split.status != Status::Reading || split.lead.0 <= limit {
                split.lead = (split.high, self.updated_ns);
            }
            let paused = self.updated_ns - split.lead.1 >= MAX_LEAD_NS;
            // A paused split is silent, but it is not stale.
            split.touched |= paused;
            if std::mem::replace(&mut split.paused, paused) != paused {
                pause(index, paused);
            }
        }
    }
}

/// The slowest split of each task in a slot.
#[derive(Debug, Default)]
pub(super) struct Alignment(BTreeMap<usize, (Timestamp, u64)>);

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
        let settings = EventTime::new("at", Duration::from_secs(5)).idle_after(Duration::from_secs(1));
        let mut tracker = Tracker::new(Some(settings));
        (0..splits).for_each(|_| tracker.add(Timestamp::MIN));
        tracker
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
    fn a_silent_split_holds_the_watermark_until_it_has_been_caught_up_for_long_enough() {
        let mut tracker = tracker(2);
        tracker.read(0, at(100));
        run(&mut tracker, 50);
        tracker.set_status(1, Status::CaughtUp);
        run(&mut tracker, 10);
        assert_eq!(tracker.watermark, Timestamp::MIN);
        run(&mut tracker, 1);
        assert_eq!((tracker.watermark, tracker.idle), (at(95), false));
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
            tracker.read(split, at(high));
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
        tracker.read(0, at(100));
        tracker.set_status(0, Status::CaughtUp);
        run(&mut tracker, 21);
        assert_eq!(tracker.watermark, at(96));
        tracker.update(tracker.updated_ns + 600 * STEP_NS, true);
        assert!(tracker.watermark < at(97));
    }

    #[test]
    fn a_split_is_paused_only_while_a_slower_one_delivers() {
        let mut tracker = tracker(3);
        tracker.read(0, at(0));
        tracker.read(1, at(1_000));
        assert_eq!(run(&mut tracker, 6), [(1, true)]);
        tracker.read(0, at(2_000));
        assert_eq!(run(&mut tracker, 6), [(1, false), (0, true)]);
        assert_eq!(run(&mut tracker, 25), [(0, false)]);
    }

    #[test]
    fn splits_that_advance_together_are_not_paused() {
        let mut tracker = tracker(2);
        for hour in 1..100 {
            tracker.read(0, at(hour * 3_600));
            tracker.read(1, at((hour + 2) * 3_600));
            assert_eq!(run(&mut tracker, 1), []);
        }
    }
}
