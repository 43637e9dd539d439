//! The test that every change must pass: the sources and sinks of the changed topology open in time.

use std::time::Duration;

use squall_types::topology::settings::OPEN_TIMEOUT;

use crate::Deployed;

/// The time that a component has to open, unless its topology sets another.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The extra time for processes to start and restore their state.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// An error that waiting cannot cure fails the test after this long, because a report can outlast its cause by a retry.
pub(super) const CONFIRM: Duration = Duration::from_secs(3);

/// The state of the components that a change affects. The leader's host derives it from metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Opening {
    /// A slot has no metrics of running tasks yet.
    Starting,
    /// A component has not opened.
    Pending(Obstacle),
    /// No component has a problem, but one needs a row or an activation to show that it works.
    Unproven,
    /// All have opened.
    Opened,
}

/// The reason why a component has not opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// A description for operators.
    pub cause: String,
    /// Whether waiting does not help.
    pub is_final: bool,
    /// Whether a server has answered with an error.
    pub is_refusal: bool,
}

/// The result of the test so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Undecided,
    Unproven,
    Passed,
    Failed(String),
}

/// Applies the time limits to successive observations. A new leader starts them again.
#[derive(Debug, Default)]
pub(super) struct OpeningTimer {
    starting_since: Option<Duration>,
    pending_since: Option<Duration>,
    final_since: Option<Duration>,
}

impl OpeningTimer {
    pub fn observe(&mut self, now: Duration, version: &Deployed, opening: &Opening) -> Progress {
        let timeout = OPEN_TIMEOUT.get(&version.shape().checked().topology().config).unwrap_or(DEFAULT_TIMEOUT);
        let lasted = |since: &mut Option<Duration>| now.saturating_sub(*since.get_or_insert(now));

        match opening {
            Opening::Opened => {
                *self = Self::default();
                Progress::Passed
            }
            Opening::Unproven => {
                *self = Self::default();
                Progress::Unproven
            }
            // The other times keep running, so that a version cannot escape them by restarting.
            Opening::Starting => {
                let limit = START_TIMEOUT.saturating_add(timeout);
                if lasted(&mut self.starting_since) < limit {
                    return Progress::Undecided;
                }
                Progress::Failed(format!("its processes did not start within {} s", limit.as_secs()))
            }
            Opening::Pending(obstacle) => {
                if !obstacle.is_final {
                    self.final_since = None;
                } else if lasted(&mut self.final_since) >= CONFIRM {
                    return Progress::Failed(obstacle.cause.clone());
                }

                if lasted(&mut self.pending_since) < timeout {
                    return Progress::Undecided;
                }
                Progress::Failed(format!("after {} s, {}", timeout.as_secs(), obstacle.cause))
            }
        }
    }
}
