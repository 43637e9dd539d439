//! A source task's replay in a rebuild's shadow, where the source has no live instance.

use std::time::Duration;

use super::replay::Replay;
use super::window::Root;
use crate::api::{Next, SpoutCollector};
use crate::checkpoint::format::TaskEntry;
use crate::checkpoint::{Rewindable, SaveOutcome};
use crate::clock::{Clock, nanos};

/// Delays each barrier until the replay has finished, or has run for one slice.
pub(super) struct Shadow {
    pub replay: Replay,
    clock: Clock,
    slice: Duration,
    /// The end of the current slice, once that has begun.
    until_ns: Option<u64>,
}

impl Shadow {
    pub fn new(replay: Replay, clock: Clock, slice: Duration) -> Self {
        Self { replay, clock, slice, until_ns: None }
    }

    pub fn next(&mut self, out: &mut SpoutCollector<'_, Root>) -> Next {
        self.until_ns.get_or_insert_with(|| self.clock.now_ns() + nanos(self.slice));
        self.replay.next(out)
    }

    fn has_work_in_slice(&self) -> bool {
        !self.replay.is_finished() && self.until_ns.is_none_or(|until_ns| self.clock.now_ns() < until_ns)
    }
}

impl Rewindable for Shadow {
    fn restore(&mut self, _: &[TaskEntry]) -> Result<(), String> {
        Ok(())
    }

    fn open_transaction(&self) -> Option<u64> {
        self.has_work_in_slice().then(|| self.replay.progress().0.max(1))
    }

    fn hold(&mut self) -> bool {
        !self.has_work_in_slice() && self.replay.hold()
    }

    fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome {
        self.until_ns = None;
        self.replay.save(entry)
    }

    fn commit(&mut self) {}
}
