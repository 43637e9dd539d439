//! Counters that a spout task accumulates between two metric updates.

use crate::metrics::{Errors, Latency};

/// What a task did since its figures were last written.
#[derive(Default)]
pub struct SpoutRun {
    pub calls: u64,
    pub emitted: u64,
    pub acked: u64,
    pub failed: u64,
    pub timed_out: u64,
    /// Lost with the instance that knew them.
    pub lost: u64,
    /// Lost with another slot: the instance is told, as of others that fail.
    pub lost_elsewhere: u64,
    pub restarts: u64,
    pub busy_ns: u64,
    pub complete: Latency,
    /// Completions of the same latency, until another comes.
    same: (u64, u64),
    pub errors: Errors,
}

impl SpoutRun {
    /// Records that a root of `rows` rows was acked.
    #[inline]
    pub fn acked(&mut self, latency_ns: u64, rows: u64) {
        self.acked += rows;
        if self.same.0 == latency_ns {
            self.same.1 += rows;
        } else {
            self.record_same();
            self.same = (latency_ns, rows);
        }
    }

    /// Has the latencies counted that came last.
    pub fn record_same(&mut self) {
        if self.same.1 > 0 {
            self.complete.record(self.same.0, self.same.1);
            self.same.1 = 0;
        }
    }
}
