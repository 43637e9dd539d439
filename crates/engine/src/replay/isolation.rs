//! Finds the row that crashes a process, so that the rows lost with it are not dead-lettered too.
//!
//! A crash loses every pending row. Rows that have nearly used up their attempts this way become suspects. While there
//! are suspects, they are replayed one at a time and nothing else is emitted. Only a row that is lost alone is blamed.

use std::collections::BTreeSet;

use super::ReplayId;

/// After this long without a loss, suspects are replayed in groups that double in size. This lets a bolt that waits for
/// a full batch finish.
const WIDEN_NS: u64 = 5_000_000_000;

/// The suspects and the schedule for replaying them.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// Suspects that are not in flight.
    waiting: BTreeSet<ReplayId>,
    /// The suspects of the current group that are in flight.
    in_flight: BTreeSet<ReplayId>,
    /// The number of suspects sent in the current group. `width` is the group's maximum size.
    sent: usize,
    width: usize,
    resume_ns: u64,
    /// The time at which the group size doubles. Set once a group has completed since the last loss.
    widen_ns: Option<u64>,
}

impl Isolation {
    pub(super) fn is_active(&self) -> bool {
        !self.waiting.is_empty() || !self.in_flight.is_empty()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Adds a lost row, and pauses replays until `resume_ns`.
    pub(super) fn suspect(&mut self, id: ReplayId, resume_ns: u64) {
        self.waiting.insert(id);
        (self.sent, self.width, self.resume_ns, self.widen_ns) = (0, 1, resume_ns, None);
    }

    /// Removes a row that was acked or has failed. Returns `true` if it was in flight alone.
    pub(super) fn settle(&mut self, id: ReplayId) -> bool {
        self.waiting.remove(&id);
        self.in_flight.remove(&id) && self.sent == 1
    }

    /// Returns the time at which the next suspect row may be sent, given the number of all rows in flight.
    pub(super) fn next_due(&self, in_flight: usize) -> Option<u64> {
        let has_room = in_flight == 0 || (1..self.width).contains(&self.sent);
        (has_room && !self.waiting.is_empty()).then_some(self.resume_ns)
    }

    /// Takes the next suspect, if it may go out now.
    pub(super) fn take_due(&mut self, in_flight: usize, now_ns: u64) -> Option<ReplayId> {
        self.next_due(in_flight).filter(|due_ns| *due_ns <= now_ns)?;
        if in_flight == 0 && std::mem::take(&mut self.sent) > 0 {
            if self.widen_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
                self.width = self.width.saturating_mul(2);
            }
            self.widen_ns.get_or_insert(now_ns.saturating_add(WIDEN_NS));
        }
        let id = self.waiting.pop_first()?;
        self.in_flight.insert(id);
        self.sent += 1;
        Some(id)
    }

    /// Ends the pause after a loss.
    pub(super) fn retry_now(&mut self) {
        self.resume_ns = 0;
    }

    /// Ends the isolation and returns the suspects that were waiting.
    pub(super) fn end(&mut self) -> BTreeSet<ReplayId> {
        std::mem::take(self).waiting
    }
}
