//! Timing of worker monitoring.

use std::time::Duration;

/// Worker monitoring settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// Time without a heartbeat before a worker may be declared dead.
    pub dead_after: Duration,
}

/// Interval between checks for missed heartbeats.
pub(super) const TICK: Duration = Duration::from_millis(100);
