//! Decides whether a topology may write checkpoints with large files.
//!
//! Whatever may have to restore such a checkpoint must be able to: each master, each worker, and the topology's other
//! version during an update.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_control::{State, Supported};
use squall_proto::slot::LARGE_FILES_LEVEL;
use squall_types::cluster::checkpoint_files::{FORMAT_WITH_LARGE_FILES, NEWEST_FORMAT};
use squall_types::cluster::{TopologyName, WorkerName};
use tokio::time::Instant;

/// The time within which the live workers connect to a new leader.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// The workers that cannot relay large files, as one leader has seen them.
pub(crate) struct OldWorkers {
    term_began: Instant,
    names: BTreeSet<WorkerName>,
}

impl OldWorkers {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { term_began: now, names: BTreeSet::new() }
    }

    /// Records the level of the slot protocol with which a worker has connected.
    pub(crate) fn record(&mut self, worker: &WorkerName, slot_level: u32) {
        if slot_level < LARGE_FILES_LEVEL {
            self.names.insert(worker.clone());
        } else {
            self.names.remove(worker);
        }
    }
}

/// Returns `true` if a topology may write large files.
pub(crate) fn allows_large_files(state: &State, topology: &TopologyName, workers: &OldWorkers, now: Instant) -> bool {
    let other = state.standby(topology).map(|standby| &standby.other().shape().checked().topology().config);
    let is_other_new = other.is_none_or(|config| NEWEST_FORMAT.get(config) >= Some(FORMAT_WITH_LARGE_FILES));

    state.level() >= Supported::LARGE_FILES
        && is_other_new
        && now >= workers.term_began + RECONNECT_TIME
        && workers.names.iter().all(|name| state.worker(name).is_none())
}
