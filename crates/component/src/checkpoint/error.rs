//! The errors that end a generation, and the retrying of store operations.

use std::time::Duration;

use squall_types::{Backoff, Code, codes};

use super::storage::ClaimError;
use crate::store::StoreError;

/// The error code for a topology that cannot run with checkpoints.
pub(crate) const UNSUPPORTED: Code = Code::new(2901);
/// The error code for a failure that has ended a generation.
const ROLLED_BACK: Code = Code::new(2902);
/// The error code for a late checkpoint.
pub const LATE: Code = Code::new(2903);
/// The error code for a task whose state cannot be saved or restored.
pub const STATE_FAILED: Code = Code::new(2904);
/// The error code for a generation that a newer one has superseded.
const SUPERSEDED: Code = Code::new(2905);
/// The error code for an interval that long pauses have extended.
pub const LONG_PAUSES: Code = Code::new(2906);

/// The prefix of the message that explains a checkpoint which is late because its store is full.
pub const PAUSED_CAUSE: &str = "the sources are paused until the store has room";
/// The prefix of the message that explains a checkpoint whose barrier waits for a source. The rest of the message
/// changes as the source makes progress.
pub const TRANSACTION_CAUSE: &str = "a source is inside a snapshot or transaction";

/// The reason a generation cannot begin or continue.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// A task or a slot failed.
    #[error("{0}")]
    Failed(String),
    /// Another coordinator has claimed a newer generation.
    #[error("another process has taken over the topology's checkpoints")]
    Superseded,
    /// The store returned a permanent error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A rebuild would delete keys whose rows its edit may have rejected.
    #[error("`{rejecter}` rejects rows of the history after the edit, and `{sink}` would delete {keys} keys")]
    DoubtfulDeletion {
        /// The name of the source or bolt.
        rejecter: String,
        /// The name of the sink.
        sink: String,
        /// The number of keys.
        keys: u64,
    },
}

impl CheckpointError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Failed(_) => ROLLED_BACK,
            Self::Superseded => SUPERSEDED,
            Self::Store(error) => error.code(),
            Self::DoubtfulDeletion { .. } => codes::REBUILD_REJECTS_ROWS,
        }
    }

    /// Returns a suggested fix.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Failed(_) => "fix the reported error if it repeats; the topology restarts from its last checkpoint",
            Self::Superseded => "make sure that only one topology uses this checkpoint store",
            Self::Store(error) => error.next_step(),
            Self::DoubtfulDeletion { .. } => "correct the edit, or set on_error = \"skip\" to leave those rows out",
        }
    }

    /// Returns `true` if another coordinator has taken over.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Superseded)
    }

    /// Returns `true` if a new generation would fail in the same way until an operator acts.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::Store(_) | Self::DoubtfulDeletion { .. })
    }
}

impl From<ClaimError> for CheckpointError {
    fn from(error: ClaimError) -> Self {
        match error {
            ClaimError::Superseded => Self::Superseded,
            ClaimError::Store(error) => Self::Store(error),
        }
    }
}

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(800));

/// Counts the failures of a store operation, and waits between its attempts.
#[derive(Default)]
pub struct Retries {
    failures: u32,
}

impl Retries {
    /// Waits before the next attempt. The first failure is logged.
    pub async fn wait(&mut self, error: &(dyn std::fmt::Display + Sync)) {
        if self.failures == 0 {
            tracing::warn!(%error, "the checkpoint store is unavailable; retrying");
        } else {
            tracing::debug!(%error, failures = self.failures, "the checkpoint store is still unavailable");
        }
        let delay = BACKOFF.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        tokio::time::sleep(delay).await;
    }
}

/// Repeats a store operation until it succeeds or fails permanently. `$seen` is called with each transient error.
#[macro_export]
macro_rules! retry_store_operation {
    ($operation:expr) => {
        $crate::checkpoint::retry!($operation, |_: &_| {})
    };
    ($operation:expr, $seen:expr) => {{
        let mut retries = $crate::checkpoint::Retries::default();
        loop {
            match $operation.await {
                Err(error) if !error.is_permanent() => {
                    ($seen)(&error);
                    retries.wait(&error).await;
                }
                result => break result,
            }
        }
    }};
}
