//! Decides when old checkpoint files are deleted, and when a failing deletion is reported.

use std::time::Duration;

use squall_component::health::Issue;
use squall_component::store::StoreError;
use squall_types::codes;
use tokio::time::Instant;

/// Clean-up is reported once every attempt has failed for this long. An election of the masters takes less time.
const REPORTED_AFTER: Duration = Duration::from_secs(10);

/// Checkpoints up to this size share one deletion, which costs two requests.
const SMALL_BYTES: u64 = 64 << 10;
/// The number of small checkpoints that share a deletion.
const SMALL_PER_DELETION: u64 = 8;
/// A deletion lists all files, so each checkpoint pays for listing only this many.
const FILES_PER_CHECKPOINT: usize = 128;
/// A deletion is also due once checkpoints have written this fraction of the state, which bounds the unused space.
const WRITTEN_FRACTION: u64 = 16;

/// The facts about a committed checkpoint that decide whether a deletion follows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Committed {
    pub number: u64,
    pub bytes: u64,
    pub new_bytes: u64,
    pub has_run_files: bool,
    /// Whether the topology is idle, so that no checkpoint follows soon.
    pub is_idle: bool,
    /// The number of files that the last deletion has listed.
    pub stored_files: usize,
}

/// The checkpoints since the last deletion.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    checkpoints: usize,
    new_bytes: u64,
}

impl Backlog {
    /// Records a checkpoint. Returns `true` if a deletion is due.
    pub(super) fn add(&mut self, committed: Committed) -> bool {
        self.checkpoints += 1;
        self.new_bytes = self.new_bytes.saturating_add(committed.new_bytes);

        if committed.is_idle {
            return true;
        }
        // A deletion also detects lost runs.
        if committed.bytes <= SMALL_BYTES && !committed.has_run_files {
            return committed.number.is_multiple_of(SMALL_PER_DELETION);
        }
        self.checkpoints * FILES_PER_CHECKPOINT >= committed.stored_files
            || self.new_bytes >= committed.bytes / WRITTEN_FRACTION
    }
}

/// The outcome of the latest attempts to delete old files.
#[derive(Debug, Default)]
pub(super) enum Cleanup {
    /// The latest attempt succeeded, or there has been none.
    #[default]
    Working,
    /// Every attempt from `first` to `last` failed, the last one with `error`.
    Failing { first: Instant, last: Instant, error: StoreError },
}

impl Cleanup {
    /// Records an attempt that ended at `now`.
    pub(super) fn record(&mut self, result: Result<(), StoreError>, now: Instant) {
        let first = match self {
            Self::Working => now,
            Self::Failing { first, .. } => *first,
        };

        *self = match result {
            Ok(()) => Self::Working,
            Err(error) => Self::Failing { first, last: now, error },
        };
    }

    pub(super) fn is_failing(&self) -> bool {
        matches!(self, Self::Failing { .. })
    }

    /// Returns an issue if clean-up keeps failing.
    pub(super) fn issue(&self) -> Option<Issue> {
        let Self::Failing { first, last, error } = self else { return None };
        if last.duration_since(*first) < REPORTED_AFTER {
            return None;
        }

        let next_step = match error.code() {
            codes::CHECKPOINT_DAMAGED => error.next_step(),
            _ => {
                "check that the checkpoint store is reachable, and allows listing and deleting files; Squall keeps retrying"
            }
        };
        Some(Issue {
            code: codes::CHECKPOINT_CLEANUP_FAILED,
            cause: format!("old checkpoint files cannot be deleted, so the store keeps growing: {error}"),
            next_step,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_costs_each_checkpoint_a_bounded_number_of_files() {
        let terabyte = Committed {
            number: 1,
            bytes: 1 << 40,
            new_bytes: 1 << 20,
            has_run_files: true,
            is_idle: false,
            stored_files: 128_000,
        };

        for (committed, expected) in [
            (terabyte, 1_000),
            (Committed { stored_files: 100, ..terabyte }, 1),
            (Committed { new_bytes: 1 << 35, ..terabyte }, 2),
            (Committed { is_idle: true, ..terabyte }, 1),
        ] {
            let mut backlog = Backlog::default();
            assert_eq!((1..).find(|_| backlog.add(committed)), Some(expected), "{committed:?}");
        }
    }

    #[test]
    fn only_an_unbroken_series_of_failures_is_reported() {
        let start = Instant::now();
        let mut cleanup = Cleanup::default();
        let mut is_reported_after = |second, succeeds| {
            let result = if succeeds { Ok(()) } else { Err(StoreError::unavailable("denied")) };
            cleanup.record(result, start + Duration::from_secs(second));
            cleanup.issue().is_some()
        };

        assert!(!is_reported_after(0, false));
        assert!(!is_reported_after(8, true));
        assert!(!is_reported_after(12, false));
        assert!(!is_reported_after(21, false));
        assert!(is_reported_after(22, false));
        assert!(!is_reported_after(24, true));
    }
}
