//! The statistics of a coordinator.

use std::time::Duration;

use tokio::time::Instant;

use super::error::LATE;
use crate::health::Issue;

/// The state of a topology's checkpoints. Until the first one commits, it describes the restored checkpoint.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CheckpointStats {
    /// The current generation.
    pub generation: u64,
    /// The number of the latest committed checkpoint, or 0.
    pub checkpoint: u64,
    /// The time at which it committed.
    pub committed_at: Option<Instant>,
    /// Its size in bytes.
    pub bytes: u64,
    /// The time from its barrier to its commit point.
    pub duration: Duration,
    /// The longest time for which it kept a task from processing rows.
    pub pause: Duration,
    /// The number of checkpoints that this generation has committed.
    pub completed: u64,
    /// Describes the checkpoint in progress and the task that it waits for, if it is late.
    pub late: Option<String>,
    /// A warning that checkpoints approach the store's size limit.
    pub warning: Option<Issue>,
    /// A warning that output is kept for a sink that was removed.
    pub kept: Option<Issue>,
}

impl CheckpointStats {
    /// Returns the problems that operators must see.
    pub fn issues(&self) -> Vec<Issue> {
        let next_step = "check the named task or store; output is not committed until the checkpoint completes";
        let late = self.late.clone().map(|cause| Issue { code: LATE, cause, next_step });
        late.into_iter().chain(self.warnings()).collect()
    }

    /// Returns the problems that do not concern the checkpoint in progress.
    pub fn warnings(&self) -> impl Iterator<Item = Issue> {
        [&self.warning, &self.kept].into_iter().flatten().cloned()
    }
}
