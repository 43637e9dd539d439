//! The errors that end a generation, and the retrying of store operations.

use std::time::Duration;

use squall_types::{Backoff, Code};

use crate::store::StoreError;

/// The topology cannot run with checkpoints.
pub(crate) const UNSUPPORTED: Code = Code::new(2901);
/// A failure has ended a generation.
const ROLLED_BACK: Code = Code::new(2902);
/// A checkpoint is late.
pub(super) const LATE: Code = Code::new(2903);
/// A task's state cannot be saved or restored.
pub(crate) const STATE_FAILED: Code = Code::new(2904);
/// A newer generation has begun.
const SUPERSEDED: Code = Code::new(2905);
/// Long pauses have extended the interval.
pub(super) const LONG_PAUSES: Code = Code::new(2906);

/// The prefix of the cause of a checkpoint that is late because its store is full.
pub(crate) const PAUSED_CAUSE: &str = "the sources are paused until the store has room";
/// The prefix of the cause of a checkpoint whose barrier waits for a source. The remaining text changes while the
/// source makes progress.
pub(crate) const TRANSACTION_CAUSE: &str = "a source is inside a snapshot or transaction";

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
}

impl CheckpointError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Failed(_) => ROLLED_BACK,
            Self::Superseded => SUPERSEDED,
            Self::Store(error) => error.code(),
        }
    }

    /// Returns a suggested fix.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Failed(_) => "fix the reported error if it repeats; the topology restarts from its last checkpoint",
            Self::Superseded => "make sure that only one topology uses this checkpoint store",
            Self::Store(error) => error.next_step(),
        }
    }

    /// Returns `true` if another coordinator has taken over.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Superseded)
    }

    /// Returns `true` if a new generation would fail in the same way until an operator acts.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::Store(_))
    }
}

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(800));

/// Counts the failures of a store operation, and waits between its attempts.
#[derive(Default)]
pub(crate) struct Retries {
    failures: u32,
}

impl Retries {
    /// Waits before the next attempt. The first failure is logged.
    pub async fn wait(&mut self, error: &(dyn std::fmt::Display + Sync)) {
        if self.failures == 0 {
            tracing::warn!(%error, "the checkpoint store is unavailable; retrying");
        }
        let delay = BACKOFF.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        tokio::time::sleep(delay).await;
    }
}

/// Repeats a store operation until it succeeds or fails permanently. `$seen` is called with each transient error.
macro_rules! retry {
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
pub(crate) use retry;
