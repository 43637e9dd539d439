//! Limits a source to the rate of its sinks under checkpoints.
//!
//! A barrier waits until an at-least-once sink has committed all rows before it. Queues are sized for fast sinks, and
//! can hold hours of work for a slow one. Each sink lane therefore publishes its [`Backlog`], and the sources upstream
//! of it in the same slot stop reading while the backlog is at its limit.
//!
//! Rows take time to reach the sink, and a source can fill every queue in a millisecond. It therefore starts with a
//! small burst, and doubles that every few milliseconds until a sink is at its limit.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use squall_types::Batch;

use crate::inbox::Inbox;
use crate::metrics::Counter;
use crate::output::BATCH;

/// A sink may have as many rows queued as it commits in this time.
const TARGET_NS: u64 = 1_000_000_000;
/// A task reads one burst in this time. It is also the interval at which a paused task checks its sinks.
const STEP_NS: u64 = 5_000_000;
/// The longest time between two checks that counts as a pause. A longer gap probably means that the task was inactive.
const MAX_PAUSE_NS: u64 = 20 * STEP_NS;

/// The rows that wait for one sink lane.
pub struct Backlog {
    inbox: Arc<Inbox<Batch>>,
    /// The rows that the lane has taken from its inbox and not committed.
    held: AtomicUsize,
    limit: AtomicUsize,
}

/// The state of all sinks that a source feeds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pressure {
    /// The lowest limit.
    limit: usize,
    /// Whether any sink is at its limit.
    is_full: bool,
}

impl Pressure {
    /// Combines the backlogs of several sinks. Returns `None` if there are none.
    pub fn of(backlogs: &[Arc<Backlog>]) -> Option<Self> {
        let each = backlogs.iter().map(|backlog| {
            let limit = backlog.limit.load(Relaxed);
            Self { limit, is_full: backlog.inbox.queued_rows() as usize + backlog.held.load(Relaxed) >= limit }
        });
        each.reduce(|a, b| Self { limit: a.limit.min(b.limit), is_full: a.is_full || b.is_full })
    }
}

/// Keeps a sink lane's backlog up to date.
pub struct BacklogMeter {
    /// The measurements that the sources read.
    pub backlog: Arc<Backlog>,
    min_limit: usize,
    /// The start of the current measurement.
    began_ns: u64,
    /// The rows committed during the current measurement.
    committed: usize,
    /// The rows per [`TARGET_NS`] in the previous measurement.
    rate: usize,
}

impl BacklogMeter {
    /// Creates a meter for a lane whose tasks together commit up to `batch_rows` rows at once.
    pub fn new(inbox: Arc<Inbox<Batch>>, batch_rows: usize, now_ns: u64) -> Self {
        // Allow at least two full batches. A commit may take equally long for any number of rows, so the next batch
        // must be able to fill up meanwhile.
        let min_limit = batch_rows.max(1).saturating_mul(2);
        let backlog = Arc::new(Backlog { inbox, held: AtomicUsize::new(0), limit: AtomicUsize::new(min_limit) });
        Self { backlog, min_limit, began_ns: now_ns, committed: 0, rate: 0 }
    }

    /// Records rows that the lane has taken from its inbox.
    pub fn taken(&self, rows: usize) {
        self.backlog.held.fetch_add(rows, Relaxed);
    }

    /// Records that the lane no longer holds rows.
    pub fn released(&self, rows: usize) {
        self.backlog.held.fetch_sub(rows, Relaxed);
    }

    /// Records committed rows, and adapts the limit.
    pub fn committed(&mut self, rows: usize, now_ns: u64) {
        self.committed += rows;
        let elapsed_ns = now_ns.saturating_sub(self.began_ns);
        if elapsed_ns >= TARGET_NS {
            self.rate = (self.committed as f64 * TARGET_NS as f64 / elapsed_ns as f64) as usize;
            (self.began_ns, self.committed) = (now_ns, 0);
        }
        self.backlog.limit.store(self.min_limit.max(self.rate).max(self.committed), Relaxed);
        self.released(rows);
    }
}

/// Decides how many records one source task may read.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The records that may be read in one step, or 0 after a pause.
    burst: usize,
    /// The records read in the current step.
    pub read: usize,
    /// The end of the current step.
    until_ns: u64,
    /// The time of the last check, if it found a sink at its limit.
    paused_at_ns: Option<u64>,
    paused_us: Counter,
}

impl Throttle {
    /// Creates a throttle that adds the time of its pauses to `paused_us`.
    pub fn new(paused_us: Counter) -> Self {
        Self { paused_us, ..Self::default() }
    }
    /// Returns the most records that the caller may read at once. The caller adds the number that it reads to `read`.
    /// If it must wait, returns the time to ask again as an error.
    pub fn admit(&mut self, pressure: Option<Pressure>, now_ns: u64) -> Result<usize, u64> {
        let Some(Pressure { limit, is_full }) = pressure else { return Ok(usize::MAX) };
        if let Some(at_ns) = self.paused_at_ns.take() {
            self.paused_us.add(now_ns.saturating_sub(at_ns).min(MAX_PAUSE_NS) / 1_000);
        }
        if is_full {
            (self.burst, self.until_ns, self.paused_at_ns) = (0, now_ns + STEP_NS, Some(now_ns));
            return Err(self.until_ns);
        }
        if now_ns >= self.until_ns {
            let factor = if self.read >= self.burst { 2 } else { 1 };
            self.burst = self.burst.saturating_mul(factor).max(limit);
            (self.read, self.until_ns) = (0, now_ns + STEP_NS);
        }
        if self.read >= self.burst {
            return Err(self.until_ns);
        }
        // A barrier waits for all records that have been read, so a large batch is read in pieces.
        Ok(self.burst.min(limit.max(BATCH)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::Bound;

    #[test]
    fn the_burst_doubles_while_it_is_used_and_restarts_after_a_pause() {
        let mut throttle = Throttle::default();
        let mut read_step = |step: u64, is_full| {
            let mut total = 0;
            while let Ok(records) = throttle.admit(Some(Pressure { limit: 8, is_full }), step * STEP_NS) {
                assert!(records <= BATCH);
                (throttle.read, total) = (throttle.read + records, total + records);
            }
            total
        };
        (0..14).for_each(|step| assert_eq!(read_step(step, false), 8 << step));
        assert_eq!([read_step(14, true), read_step(15, false), read_step(16, false)], [0, 8, 16]);
    }

    #[test]
    fn only_pauses_for_a_full_sink_are_counted() {
        let paused_us = Counter::default();
        let mut throttle = Throttle::new(paused_us.clone());
        for (now_ms, is_full) in [(0, false), (5, true), (7, true), (12, false), (50, true), (9_000, false)] {
            let _ = throttle.admit(Some(Pressure { limit: 8, is_full }), now_ms * 1_000_000);
        }
        assert_eq!(paused_us.get(), 7_000 + MAX_PAUSE_NS / 1_000);
    }

    #[test]
    fn the_limit_follows_the_commit_rate_down_to_two_batches() {
        let mut meter = BacklogMeter::new(Arc::new(Inbox::new(Bound::DEFAULT)), 4, 0);
        let mut commit = |rows, now_ms: u64| {
            meter.taken(rows);
            meter.committed(rows, now_ms * 1_000_000);
            meter.backlog.limit.load(Relaxed)
        };
        assert_eq!([commit(4, 1), commit(96, 10), commit(900, 1_000)], [8, 100, 1_000]);
        assert_eq!([commit(4, 1_500), commit(36, 3_000), commit(4, 9_000)], [1_000, 20, 8]);
    }
}
