//! Decides which flushes make an operator emit the changes that it has collected.

use squall::{BoltContext, Collector, Timestamp};

use crate::setup::Setup;

/// The times at which an operator emits. It also does so whenever it has collected as much as it may hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    EachFlush,
    /// Before each barrier, and at the end of input. A key then has one change for all its rows in a checkpoint.
    EachCheckpoint,
    /// At the end of input, in a run without checkpoints.
    AtEnd,
}

impl Pace {
    /// Returns the pace of an operator whose results update.
    pub fn of(setup: &Setup, context: &BoltContext<'_>) -> Self {
        if setup.emits_at_checkpoints && context.has_checkpoints() { Self::EachCheckpoint } else { Self::EachFlush }
    }

    /// Returns `true` if the current flush must emit. The call for the last watermark must always do so.
    pub fn is_due(self, out: &Collector<'_>) -> bool {
        let is_due = match self {
            Self::EachFlush => true,
            Self::EachCheckpoint => out.is_at_barrier(),
            Self::AtEnd => false,
        };
        is_due || out.current_watermark() == Some(Timestamp::MAX)
    }
}
