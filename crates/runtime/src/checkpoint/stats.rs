//! The statistics of a coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_component::checkpoint::format::Manifest;
use squall_component::checkpoint::{LATE, LONG_PAUSES};
use squall_component::health::Issue;
use squall_types::result::SOURCE_ROWS;
use squall_types::topology::Checked;
use squall_types::topology::rebuild::ReplayProgress;
use tokio::time::Instant;

/// An extended interval is reported once it is at least this long and at least twice the configured interval.
const REPORTED_INTERVAL: Duration = Duration::from_secs(10);

/// Returns a warning if pauses have extended the interval so far that output is noticeably delayed.
pub(super) fn extension_warning(configured: Duration, effective: Duration, pause: Duration) -> Option<Issue> {
    (effective >= REPORTED_INTERVAL.max(configured.saturating_mul(2))).then(|| Issue {
        code: LONG_PAUSES,
        cause: format!(
            "a task pauses for {:.1} s to save its state, so checkpoints are {} s apart instead of {} s",
            pause.as_secs_f64(),
            effective.as_secs(),
            configured.as_secs_f64()
        ),
        next_step: "raise the parallelism or keep less state; to accept the delay, set a longer checkpoint interval",
    })
}

/// The state of a topology's checkpoints. Until the first one commits, it describes the restored checkpoint.
#[derive(Clone, Debug, Default)]
pub struct CheckpointStats {
    /// The current generation.
    pub generation: u64,
    /// The number of the latest committed checkpoint, or 0.
    pub checkpoint: u64,
    /// The time at which the checkpoint committed.
    pub committed_at: Option<Instant>,
    /// The checkpoint's size in bytes.
    pub bytes: u64,
    /// The time from its barrier to its commit point.
    pub duration: Duration,
    /// The longest time for which the checkpoint kept a task from processing rows.
    pub pause: Duration,
    /// The number of checkpoints that this generation has committed.
    pub completed: u64,
    /// Whether periodic checkpoints are being skipped. The output of the latest one is then committed.
    pub idle: bool,
    /// The number of the latest rebuild that has finished, or 0.
    pub rebuild: u64,
    /// Whether a sink has rows in the latest checkpoint that its target lacks, besides those that it has just staged.
    pub has_backlog: bool,
    /// The records or stored rows that a rebuild would read, for each source that knows.
    pub history: BTreeMap<String, u64>,
    /// The progress of the replay, in a rebuild's shadow.
    pub replay: Option<ReplayProgress>,
    /// Describes the checkpoint in progress and the task that it waits for, if it is late.
    pub late: Option<String>,
    /// A warning that checkpoints approach the store's size limit.
    pub warning: Option<Issue>,
    /// A warning that output is kept for a sink that was removed.
    pub kept: Option<Issue>,
    /// A warning that long pauses have extended the interval.
    pub extended: Option<Issue>,
    /// A warning that the deletion of old files keeps failing.
    pub cleanup: Option<Issue>,
}

/// Returns the value of [`CheckpointStats::history`] at a checkpoint.
pub(super) fn history(manifest: &Manifest, topology: &Checked) -> BTreeMap<String, u64> {
    let mut history = BTreeMap::new();

    for component in topology.components() {
        let tasks = manifest.tasks_of(component.stored_name());
        let count = if SOURCE_ROWS.is_set(&component.config) {
            tasks.iter().map(|task| task.runs.keys()).sum()
        } else {
            tasks.iter().flat_map(|task| task.splits.values()).flat_map(|it| &it.history).map(|it| it.records).sum()
        };

        if count > 0 {
            history.insert(component.id.to_string(), count);
        }
    }
    history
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
        [&self.warning, &self.kept, &self.extended, &self.cleanup].into_iter().flatten().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_reported_once_it_is_long_and_twice_the_configured_one() {
        let [pause, second] = [6, 1].map(Duration::from_secs);
        let warning = |configured, effective| extension_warning(second * configured, second * effective, pause);
        assert!(warning(1, 9).is_none() && warning(100, 120).is_none());
        let stats = CheckpointStats { extended: warning(1, 120), ..CheckpointStats::default() };
        let causes: Vec<_> = stats.issues().into_iter().map(|issue| issue.cause).collect();
        assert_eq!(
            causes,
            ["a task pauses for 6.0 s to save its state, so checkpoints are 120 s apart instead of 1 s"]
        );
    }
}
