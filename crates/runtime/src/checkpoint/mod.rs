//! Checkpoints: consistent copies of a topology's state, from which it restarts after a failure.
//!
//! A *generation* runs from one restore to the next failure or stop. It has one [`Coordinator`], and one
//! [`Participant`] in each slot. They exchange [`Command`]s and [`Report`]s over channels: directly in a [`LocalRun`],
//! and over the network in a cluster. Starting a new generation from the newest committed checkpoint is always correct.

mod coordinator;
mod error;
pub mod format;
mod local;
mod message;
mod participant;
mod rewind;
mod serve;
mod splits;
mod stats;
pub mod storage;
#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, CoordinatorHandle, claim};
pub use error::CheckpointError;
pub(crate) use error::{PAUSED_CAUSE, Retries, STATE_FAILED, TRANSACTION_CAUSE, UNSUPPORTED, retry};
pub use local::LocalRun;
pub use message::{Command, Generation, Report};
pub use participant::Participant;
pub(crate) use participant::{LaneReport, LaneStatus, Progress, SealedTask};
pub use rewind::{Rewindable, SaveOutcome};
pub use squall_engine::checkpoint::Ended;
pub use stats::CheckpointStats;
