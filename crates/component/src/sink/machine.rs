//! The state machine that decides when a transactional sink stages, commits and asks for a checkpoint.
//!
//! It does no I/O and reads no clock. Each event is a method, and decisions are return values, so that a chunk costs no
//! allocation.
//!
//! The caller must [`release`](Machine::release) a barrier's output before it passes on the next barrier.
//!
//! Invariants:
//! - a barrier's output is released once, and only after its checkpoint is durable or the slot closes;
//! - the sink closes only when no output waits;
//! - a part is full only while an announced barrier has yet to arrive;
//! - an early commit is requested at most once between barriers, and only for rows that no announced barrier covers.

use std::time::Duration;

use tokio::time::Instant;

use super::reconcile::REPORT_EVERY;

/// Output is split into parts if this many full batches arrive between a barrier's announcement and the barrier itself.
/// A task's queues hold fewer, so a barrier that only waits behind queued rows causes no split. Each further part is
/// one batch, because encoding and committing a part needs several times its size in memory.
const BATCHES_BEFORE_PARTS: usize = 3;

/// A task's action once a checkpoint is durable or its slot closes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Release<T> {
    /// Commit the output of this checkpoint.
    Commit(u64, T),
    /// Close the sink, because all output is committed.
    Close,
}

/// The outcome of a commit.
pub(super) struct Committed {
    /// Whether the latest barrier is the generation's last one.
    pub is_last: bool,
    /// Whether the commit produced rows for the `rejected` stream.
    pub has_rejected: bool,
    /// Whether the output has staged files at its destination.
    pub has_files: bool,
}

impl Committed {
    /// Returns `true` if the task must ask for a further checkpoint. Only that can commit rejected rows and release
    /// staged files.
    pub const fn needs_checkpoint(&self) -> bool {
        self.is_last && (self.has_rejected || self.has_files)
    }
}

/// The decisions of one task of a transactional sink. `T` is the output of a checkpoint.
pub(super) struct Machine<T> {
    commits_early: bool,
    /// Whether the rows since the last barrier may still ask for an early commit.
    may_request: bool,
    /// The last barrier that has arrived, or 0.
    arrived: u64,
    /// The size of the rows since the next barrier was announced, or since the last part.
    late_bytes: usize,
    /// Whether a part has been staged since the last barrier.
    has_parts: bool,
    /// The output that waits for the checkpoint `arrived`.
    waiting: Option<T>,
    commit_due_at: Option<Instant>,
    stale_report_at: Instant,
}

impl<T> Machine<T> {
    pub fn new(now: Instant, commits_early: bool) -> Self {
        Self {
            commits_early,
            may_request: commits_early,
            arrived: 0,
            late_bytes: 0,
            has_parts: false,
            waiting: None,
            commit_due_at: None,
            stale_report_at: now + REPORT_EVERY,
        }
    }

    /// Returns `true` if the task must now ask for an early commit of the rows since the last barrier.
    ///
    /// `announced` returns the latest announced barrier. It takes a lock, so it is called only if the answer needs it.
    pub fn poll_early_commit(&mut self, open_rows: usize, announced: impl FnOnce() -> u64) -> bool {
        if !self.may_request || open_rows == 0 {
            return false;
        }

        // Rows that precede an announced barrier need no further checkpoint.
        if announced() > self.arrived {
            return false;
        }

        self.may_request = false;
        true
    }

    /// Records written rows. `announced` is the latest barrier that was announced before the write.
    pub const fn on_rows(&mut self, bytes: usize, announced: u64) {
        if announced > self.arrived {
            self.late_bytes += bytes;
        } else {
            self.late_bytes = 0;
        }
    }

    /// Returns `true` if a sink that supports parts must stage one now.
    pub const fn is_part_full(&self, batch_bytes: usize) -> bool {
        let batches = if self.has_parts { 1 } else { BATCHES_BEFORE_PARTS };
        self.late_bytes > batch_bytes.saturating_mul(batches)
    }

    /// Records that the rows so far were staged as a part.
    pub const fn on_part_staged(&mut self) {
        self.has_parts = true;
        self.late_bytes = 0;
    }

    /// Takes the output that was staged at a barrier. `has_files` tells whether some of it is at the destination.
    pub fn on_barrier(&mut self, checkpoint: u64, output: T, has_files: bool) {
        self.arrived = checkpoint;
        self.waiting = Some(output);
        self.late_bytes = 0;
        self.has_parts = false;

        // The coordinator cannot see the cost of output at the destination.
        self.may_request = self.commits_early && !has_files;
    }

    /// Returns `true` if the caller must call [`release`](Self::release). `durable` is the latest durable checkpoint.
    pub const fn can_release(&self, durable: u64, is_closing: bool) -> bool {
        is_closing || (self.waiting.is_some() && durable >= self.arrived)
    }

    /// Returns the next step, once [`can_release`](Self::can_release) holds.
    pub fn release(&mut self) -> Release<T> {
        match self.waiting.take() {
            Some(output) => Release::Commit(self.arrived, output),
            None => Release::Close,
        }
    }

    /// Records a finished commit. The sink needs the next one after `due_in`, even if no row arrives.
    pub fn on_committed(&mut self, now: Instant, due_in: Option<Duration>) {
        self.commit_due_at = due_in.and_then(|delay| now.checked_add(delay));
    }

    /// Returns the time at which the sink needs a commit without new rows.
    pub const fn commit_due_at(&self) -> Option<Instant> {
        self.commit_due_at
    }

    /// Records that the task has told the coordinator of the due commit.
    pub const fn on_commit_due(&mut self) {
        self.commit_due_at = None;
    }

    /// Returns the time at which stale keys, if there are any, must be reported again.
    pub const fn stale_report_at(&self) -> Instant {
        self.stale_report_at
    }

    /// Records a report of stale keys.
    pub fn on_stale_report(&mut self, now: Instant) {
        self.stale_report_at = now + REPORT_EVERY;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::test_runner::{Config, RngSeed};
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::*;

    const BATCH: usize = 100;

    fn machine() -> Machine<u64> {
        Machine::new(Instant::now(), true)
    }

    #[test]
    fn an_early_commit_is_requested_once_between_barriers() {
        let mut machine = machine();
        assert!(machine.poll_early_commit(1, || 0));
        assert!(!machine.poll_early_commit(2, || 0));

        machine.on_barrier(1, 10, false);
        assert!(machine.poll_early_commit(1, || 1));
    }

    #[test]
    fn rows_before_an_announced_barrier_request_no_early_commit() {
        assert!(!machine().poll_early_commit(1, || 1));
    }

    #[test]
    fn the_announced_barrier_is_not_read_if_no_early_commit_is_possible() {
        let unread = || -> u64 { panic!("the announced barrier was read") };
        assert!(!machine().poll_early_commit(0, unread));

        let mut disabled = Machine::new(Instant::now(), false);
        assert!(!disabled.poll_early_commit(1, unread));
        disabled.on_barrier(1, 10, false);
        assert!(!disabled.poll_early_commit(1, unread));
    }

    #[test]
    fn files_at_the_destination_suspend_early_commits_for_one_checkpoint() {
        let mut machine = machine();
        machine.on_barrier(1, 10, true);
        assert!(!machine.poll_early_commit(1, || 1));

        machine.release();
        machine.on_barrier(2, 20, false);
        assert!(machine.poll_early_commit(1, || 2));
    }

    #[test]
    fn the_first_part_of_a_checkpoint_takes_three_batches_and_later_parts_take_one() {
        let mut machine = machine();

        for checkpoint in 1..=2 {
            for batches in [3, 1, 1] {
                machine.on_rows(batches * BATCH, checkpoint);
                assert!(!machine.is_part_full(BATCH));

                machine.on_rows(1, checkpoint);
                assert!(machine.is_part_full(BATCH));
                machine.on_part_staged();
            }

            machine.on_rows(1, checkpoint);
            machine.on_barrier(checkpoint, 10, false);
            machine.release();
        }
    }

    #[test]
    fn only_rows_after_an_announcement_fill_a_part() {
        let mut machine = machine();
        machine.on_rows(10 * BATCH, 0);
        machine.on_rows(1, 1);
        assert!(!machine.is_part_full(BATCH));
        assert!(!machine.is_part_full(usize::MAX));
    }

    #[test]
    fn output_is_released_once_its_checkpoint_is_durable() {
        let mut machine = machine();
        machine.on_barrier(2, 20, false);
        assert!(!machine.can_release(1, false));
        assert!(machine.can_release(2, false));

        assert_eq!(machine.release(), Release::Commit(2, 20));
        assert!(!machine.can_release(2, false));
    }

    #[test]
    fn a_closing_slot_commits_waiting_output_first() {
        let mut machine = machine();
        machine.on_barrier(1, 10, false);
        assert!(machine.can_release(0, true));
        assert_eq!(machine.release(), Release::Commit(1, 10));

        assert!(machine.can_release(0, true));
        assert_eq!(machine.release(), Release::Close);
    }

    #[test]
    fn rejected_rows_and_files_need_a_checkpoint_after_the_last_one() {
        assert!(Committed { is_last: true, has_rejected: true, has_files: false }.needs_checkpoint());
        assert!(Committed { is_last: true, has_rejected: false, has_files: true }.needs_checkpoint());
        assert!(!Committed { is_last: true, has_rejected: false, has_files: false }.needs_checkpoint());
        assert!(!Committed { is_last: false, has_rejected: true, has_files: true }.needs_checkpoint());
    }

    #[test]
    fn each_commit_replaces_the_due_time_which_fires_once() {
        let now = Instant::now();
        let delay = Duration::from_secs(5);
        let mut machine = machine();
        assert_eq!(machine.commit_due_at(), None);

        for never in [None, Some(Duration::MAX)] {
            machine.on_committed(now, Some(delay));
            assert_eq!(machine.commit_due_at(), Some(now + delay));

            machine.on_committed(now, never);
            assert_eq!(machine.commit_due_at(), None);
        }

        machine.on_committed(now, Some(delay));
        machine.on_commit_due();
        assert_eq!(machine.commit_due_at(), None);
    }

    #[test]
    fn stale_keys_are_reported_one_interval_after_the_last_report() {
        let start = Instant::now();
        let mut machine = Machine::<u64>::new(start, true);
        assert_eq!(machine.stale_report_at(), start + REPORT_EVERY);

        let late = start + 3 * REPORT_EVERY;
        machine.on_stale_report(late);
        assert_eq!(machine.stale_report_at(), late + REPORT_EVERY);
    }

    proptest! {
        #![proptest_config(Config { cases: 64, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

        #[test]
        fn invariants_hold_in_any_order_of_events(events in vec((0..7_u8, 1..3 * BATCH), 0..200)) {
            let mut machine = machine();
            let mut announced = 0;
            let mut arrived = 0;
            let mut durable = 0;
            let mut committed = 0;
            let mut open_rows = 0;
            let mut has_requested = false;

            for (kind, bytes) in events {
                match kind {
                    0 if announced == committed => announced += 1,
                    // A barrier from another slot can arrive before its announcement.
                    1 if arrived == committed => {
                        arrived += 1;
                        open_rows = 0;
                        has_requested = false;
                        machine.on_barrier(arrived, 10 * arrived, bytes < BATCH);
                    }
                    2 => durable = arrived.min(announced),
                    3 if machine.can_release(durable, false) => {
                        committed += 1;
                        prop_assert!(committed <= durable);
                        prop_assert_eq!(machine.release(), Release::Commit(committed, 10 * committed));
                    }
                    _ => {
                        open_rows += 1;
                        machine.on_rows(bytes, announced);
                    }
                }
                prop_assert_eq!(machine.can_release(durable, false), committed < durable);

                if machine.is_part_full(BATCH) {
                    prop_assert!(announced > arrived);
                    machine.on_part_staged();
                }

                if machine.poll_early_commit(open_rows, || announced) {
                    prop_assert!(!has_requested && open_rows > 0 && announced <= arrived);
                    has_requested = true;
                }
            }

            if committed < arrived {
                prop_assert_eq!(machine.release(), Release::Commit(arrived, 10 * arrived));
            }
            prop_assert_eq!(machine.release(), Release::Close);
        }
    }
}
