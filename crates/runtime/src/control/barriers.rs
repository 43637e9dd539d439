//! Barriers for a topology that runs in one slot without checkpoints.
//!
//! These barriers save no state. They only mark points at which a bolt has received all changes for some prefix of each
//! input.

use parking_lot::{Mutex, MutexGuard};

/// The time between two barriers.
const INTERVAL_NS: u64 = 100_000_000;

/// The barriers that are due. Every spout lane must send each of them, because a receiver waits for all its senders.
#[derive(Default)]
pub struct LocalBarriers(Mutex<Schedule>);

#[derive(Default)]
struct Schedule {
    latest: u64,
    /// The time of the next barrier, or `None` before the first and after the last.
    next_ns: Option<u64>,
    is_closed: bool,
    /// The spout lanes that have not sent the last barrier.
    lanes: usize,
}

impl LocalBarriers {
    fn lock(&self) -> MutexGuard<'_, Schedule> {
        self.0.lock()
    }

    /// Counts a spout lane.
    pub fn add_lane(&self) {
        self.lock().lanes += 1;
    }

    /// Returns the number of the latest barrier that is due.
    pub fn due(&self, now_ns: u64) -> u64 {
        let mut schedule = self.lock();
        if !schedule.is_closed && schedule.next_ns.is_none_or(|next_ns| next_ns <= now_ns) {
            (schedule.latest, schedule.next_ns) = (schedule.latest + 1, Some(now_ns + INTERVAL_NS));
        }
        schedule.latest
    }

    /// Returns the time at which a lane that has sent the barrier `sent` must send the next.
    pub fn next_ns(&self, sent: u64) -> Option<u64> {
        let schedule = self.lock();
        if sent < schedule.latest { Some(0) } else { schedule.next_ns }
    }

    /// Records that a lane has sent a barrier.
    pub fn sent(&self, number: u64) {
        let mut schedule = self.lock();
        schedule.lanes -= usize::from(schedule.is_closed && number == schedule.latest);
    }

    /// Makes the last barrier due.
    pub fn close(&self) {
        let mut schedule = self.lock();
        (schedule.latest, schedule.next_ns, schedule.is_closed) = (schedule.latest + 1, None, true);
    }

    /// Returns `true` once all lanes have sent the last barrier.
    pub fn is_finished(&self) -> bool {
        self.lock().lanes == 0
    }
}
