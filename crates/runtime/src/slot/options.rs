//! Runtime options for a slot.

use std::sync::Arc;
use std::time::Duration;

use squall_component::inbox::Bound;
use squall_component::program::StartError;
use squall_component::tap::Tap;
use squall_types::Timestamp;

use crate::control::Phase;

/// Runtime options for a slot. The defaults use all cores.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of cores to run executors on.
    pub cores: usize,
    /// Runs everything, including blocking components, on the calling thread, for simulated time. A spout that always
    /// has more rows is called once per millisecond so that time can advance.
    pub one_thread: bool,
    /// Whether spouts emit from the start. Otherwise they wait until the slot is [activated](crate::Slot::activate).
    pub active: bool,
    /// The seed for edge IDs and hash maps. `None` uses a random seed.
    pub seed: Option<u64>,
    /// The wall-clock time at startup. `None` uses the system time.
    pub epoch: Option<Timestamp>,
    /// The capacity of each inbox.
    pub bound: Bound,
    /// Spouts pause while more than this many rows in total are on feedback edges.
    pub feedback_limit: usize,
    /// Logs a warning when a component occupies its core for longer than this.
    pub stuck_after: Duration,
    /// An observer of every row and root. `None` has no overhead.
    pub tap: Option<Arc<dyn Tap>>,
}

impl Options {
    /// Returns the number of cores that run lanes.
    pub(super) fn lane_cores(&self) -> usize {
        if self.one_thread { 1 } else { self.cores }
    }

    /// Returns the slot's phase after it is prepared.
    pub(super) fn phase(&self) -> Phase {
        if self.active { Phase::Active } else { Phase::Inactive }
    }

    /// Returns the seed, or a random one if none is set.
    pub(super) fn seed(&self) -> Result<u64, StartError> {
        self.seed.map_or_else(|| getrandom::u64().map_err(StartError::NoRandomness), Ok)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            one_thread: false,
            active: true,
            seed: None,
            epoch: None,
            bound: Bound::DEFAULT,
            feedback_limit: 65_536,
            stuck_after: Duration::from_millis(50),
            tap: None,
        }
    }
}
