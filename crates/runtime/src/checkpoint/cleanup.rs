//! Decides when a failing deletion of old checkpoint files is reported.

use std::time::Duration;

use squall_component::health::Issue;
use squall_component::store::StoreError;
use squall_types::codes;
use tokio::time::Instant;

/// Clean-up is reported once every attempt has failed for this long. An election of the masters takes less time.
const REPORTED_AFTER: Duration = Duration::from_secs(10);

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
