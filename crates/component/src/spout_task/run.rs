//! Counters that a spout task accumulates between two metric updates.

use std::sync::Arc;

use squall_engine::admission::Admission;
use squall_engine::checkpoint::FinishedRoots;
use squall_engine::ledger::{FailureKind, Outcome, Settled};
use squall_types::TaskId;

use crate::api::Spout;
use crate::metrics::{Errors, Latency};
use crate::tap::Tap;

/// A task's counters since its metrics were last written.
#[derive(Default)]
pub struct SpoutRun {
    pub calls: u64,
    pub emitted: u64,
    pub acked: u64,
    pub failed: u64,
    pub timed_out: u64,
    /// Rows that were pending when their spout instance was replaced.
    pub lost: u64,
    /// Rows lost with another slot. The spout is notified, as for any other failure.
    pub lost_elsewhere: u64,
    pub restarts: u64,
    pub busy_ns: u64,
    pub complete: Latency,
    /// The value and number of consecutive equal latencies, which are recorded in the histogram with one call.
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

    /// Adds the current run of equal latencies to the histogram.
    pub fn record_same(&mut self) {
        if self.same.1 > 0 {
            self.complete.record(self.same.0, self.same.1);
            self.same.1 = 0;
        }
    }
}

/// Counts the roots that the ledger settles, and tells the spout.
pub struct Settle<'a, S: Spout> {
    pub run: &'a mut SpoutRun,
    pub admission: &'a mut Admission,
    pub spout: &'a mut S,
    /// Takes the acked roots instead of the spout, if they must wait for a checkpoint.
    pub finished: Option<&'a mut FinishedRoots<S::Id>>,
    pub now_ns: u64,
    pub task: TaskId,
    pub tap: Option<&'a dyn Tap>,
    /// The message of the error that fails the root.
    pub error: Option<Arc<str>>,
}

impl<S: Spout> Settle<'_, S> {
    #[inline]
    pub fn on(&mut self, settled: Settled<Option<S::Id>>) {
        let Some(id) = settled.id else { return };
        if let Some(finished) = &mut self.finished
            && settled.outcome == Outcome::Acked
        {
            // The bolts are done with the row, so the wait is no reason to admit fewer.
            self.admission.completed(settled.emitted_ns);
            return finished.push(id, settled.emitted_ns);
        }
        if let Some(tap) = self.tap {
            tap.settled(self.task, settled.outcome, settled.emitted_ns);
        }
        let rows = S::root_rows(&id) as u64;
        match settled.outcome {
            Outcome::Acked => {
                (0..rows).for_each(|_| self.admission.completed(settled.emitted_ns));
                self.run.acked(self.now_ns.saturating_sub(settled.emitted_ns), rows);
                self.spout.ack(id);
            }
            Outcome::Failed(kind) => {
                match kind {
                    FailureKind::Failed => {
                        self.run.failed += rows;
                        (0..rows).for_each(|_| self.admission.completed(settled.emitted_ns));
                    }
                    FailureKind::TimedOut => {
                        self.run.timed_out += rows;
                        (0..rows).for_each(|_| self.admission.timed_out(settled.emitted_ns, self.now_ns));
                    }
                    FailureKind::Lost => {
                        self.run.lost_elsewhere += rows;
                        (0..rows).for_each(|_| self.admission.lost(settled.emitted_ns));
                    }
                }
                self.spout.fail_with(id, kind, self.error.take());
            }
        }
    }
}
