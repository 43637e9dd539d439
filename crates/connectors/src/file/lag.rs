//! The gauge `lag` of a source that reads files.
//!
//! The reading thread reports the unread bytes of each file in order with its records, so under back-pressure those
//! reports are old. The growth that listings have found since the last report is therefore added to them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use squall::metrics::{Counter, Gauge};
use squall::{SplitHandle, SpoutContext};

/// The lag of one task. Clones share it, and can be used from any thread.
#[derive(Clone)]
pub(crate) struct Lag(Arc<Mutex<State>>);

struct State {
    gauge: Gauge,
    /// This task's part of `growth`. It tells the autoscaler how fast the source reads, in the unit of the lag.
    arrived: Counter,
    tasks: u64,
    /// The unread bytes of the splits that have any, and their sum.
    unread: (HashMap<SplitHandle, u64>, u64),
    /// The size of the files that wait in lanes.
    queued: u64,
    /// All growth of the input so far, and the part of it that the other numbers include.
    growth: u64,
    included: u64,
}

impl Lag {
    pub fn new(context: &SpoutContext<'_>) -> Self {
        let (gauge, tasks) = (context.summed_gauge("lag"), context.tasks() as u64);
        Self(Arc::new(Mutex::new(State {
            gauge,
            arrived: context.counter("arrived_bytes"),
            tasks,
            unread: Default::default(),
            queued: 0,
            growth: 0,
            included: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        // Every task lists all files, and the gauge is the sum over the tasks.
        let lag = state.unread.1 + state.queued + (state.growth - state.included) / state.tasks;
        state.gauge.set(lag.try_into().unwrap_or(i64::MAX));
    }

    /// Returns the growth of the input so far, in bytes.
    pub fn growth(&self) -> u64 {
        self.lock().growth
    }

    /// Records the bytes that a listing has found in addition to the one before it.
    pub fn grow(&self, bytes: u64) {
        self.update(|state| {
            state.growth += bytes;
            state.arrived.add(bytes / state.tasks);
        });
    }

    /// Records the unread bytes of a split, as measured when the input had grown by `growth`.
    pub fn set_unread(&self, split: SplitHandle, bytes: u64, growth: u64) {
        self.update(|State { unread: (splits, sum), included, .. }| {
            let before = if bytes == 0 { splits.remove(&split) } else { splits.insert(split, bytes) };
            *sum = *sum + bytes - before.unwrap_or(0);
            *included = growth.max(*included);
        });
    }

    pub fn set_queued(&self, bytes: u64) {
        self.update(|state| state.queued = bytes);
    }

    /// Records that no report is waiting, so that the reports are current.
    pub fn set_current(&self) {
        self.update(|state| state.included = state.growth);
    }
}
